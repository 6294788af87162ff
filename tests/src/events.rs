//! A client for server-sent events.

use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::task::JoinHandle;

/// A stream of server-sent events.
pub struct Events {
    body: Incoming,
    /// Received text that has not been parsed yet.
    text: String,
    /// The `id` of the last event.
    pub last_id: String,
    driver: JoinHandle<()>,
}

impl Drop for Events {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Events {
    /// Opens `GET /v1/events`, starting after the event `last` or at the current time.
    pub async fn open(base: &str, token: &str, last: Option<&str>) -> Self {
        Self::open_with(base, "", token, last).await
    }

    /// Like [`Events::open`], with a query string that starts with `?`.
    pub async fn open_with(base: &str, query: &str, token: &str, last: Option<&str>) -> Self {
        let host = base.trim_start_matches("http://");
        let stream = net::Net::connect(&net::OsNet, host.parse().unwrap()).await.unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        let driver = tokio::spawn(async move {
            // Connection errors surface when the body is read.
            let _ = connection.await;
        });
        let request = Request::get(format!("/v1/events{query}")).header("host", host);
        let request = request.header("authorization", format!("Bearer {token}"));
        let request = match last {
            Some(last) => request.header("last-event-id", last),
            None => request,
        };
        let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await;
        let response = response.expect("the server responds");
        assert_eq!(response.status(), 200);
        let last = last.unwrap_or_default().to_owned();
        Self { body: response.into_body(), text: String::new(), last_id: last, driver }
    }

    /// Returns the next event, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<Value> {
        // Heartbeats must not extend the wait.
        let deadline = tokio::time::Instant::now() + crate::HANG_TIMEOUT;
        loop {
            while let Some((event, rest)) = self.text.split_once("\n\n") {
                let (event, rest) = (event.to_owned(), rest.to_owned());
                self.text = rest;
                let fields = |name: &str| {
                    let prefix = format!("{name}: ");
                    event.lines().filter_map(|line| line.strip_prefix(&prefix)).collect::<String>()
                };
                let data = fields("data");
                if !data.is_empty() {
                    self.last_id = fields("id");
                    return Some(serde_json::from_str(&data).expect("JSON"));
                }
            }
            let frame = tokio::time::timeout_at(deadline, self.body.frame()).await;
            let data = frame.expect("timed out waiting for an event")?.ok()?.into_data().ok()?;
            self.text.push_str(std::str::from_utf8(&data).expect("each frame is valid UTF-8"));
        }
    }
}
