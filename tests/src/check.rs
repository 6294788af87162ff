//! An application's endpoint for send checks and webhooks. The message's body selects the response:
//!
//! | prefix | response |
//! |---|---|
//! | `refuse` | a refusal with the reason `no phone numbers` |
//! | `slow` | an approval after 300 ms |
//! | `hang` | none |
//! | `garbage` | 200 without a verdict |
//! | `status N` | that status |
//! | any other | an approval |

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use net::Net as _;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::task::{JoinHandle, JoinSet};

/// The initial content of the secret file.
pub const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// The endpoint. It stops when dropped.
pub struct Checker {
    pub url: String,
    pub secret_file: NamedTempFile,
    state: Arc<Mutex<State>>,
    server: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    requests: Vec<Seen>,
    connections: usize,
    forced: Option<&'static str>,
}

/// A request that the endpoint has received.
#[derive(Clone, Debug)]
pub struct Seen {
    pub headers: HeaderMap,
    pub raw: Bytes,
    pub json: Value,
}

impl Checker {
    pub async fn start() -> Self {
        let listener = net::OsNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let url = format!("http://{}/check", listener.local_addr().unwrap());
        let secret_file = NamedTempFile::new().unwrap();
        std::fs::write(&secret_file, format!("{SECRET}\n")).unwrap();
        let state = Arc::<Mutex<State>>::default();
        let server = tokio::spawn(serve(listener, state.clone()));
        Self { url, secret_file, state, server }
    }

    /// Returns the lines for a `[[tenant]]` section.
    #[must_use]
    pub fn settings(&self) -> String {
        let file = self.secret_file.path().display();
        format!("check_url = '{}'\ncheck_secret_file = '{file}'\n", self.url)
    }

    /// Responds as if every message had this body.
    pub fn force(&self, body: Option<&'static str>) {
        self.state.lock().forced = body;
    }

    /// Returns the requests about a conversation.
    #[must_use]
    pub fn seen(&self, conversation: &str) -> Vec<Seen> {
        let state = self.state.lock();
        state
            .requests
            .iter()
            .filter(|it| it.json["conversation_id"] == conversation)
            .cloned()
            .collect()
    }

    #[must_use]
    pub fn connections(&self) -> usize {
        self.state.lock().connections
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn serve(mut listener: net::Listener, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        state.lock().connections += 1;
        let state = state.clone();
        let service = service_fn(move |request| respond(state.clone(), request));
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let raw = body.collect().await.unwrap_or_default().to_bytes();
    let json: Value = serde_json::from_slice(&raw).unwrap_or_default();
    let text = state.lock().forced.or(json["payload"]["body"].as_str()).unwrap_or("").to_owned();
    state.lock().requests.push(Seen { headers: head.headers, raw, json });
    let (mut status, mut verdict) = ("200", r#"{"allow":true}"#);
    match text.split_once(' ').unwrap_or((&text, "")) {
        ("refuse", _) => verdict = r#"{"allow":false,"reason":"no phone numbers"}"#,
        ("slow", _) => tokio::time::sleep(Duration::from_millis(300)).await,
        ("hang", _) => std::future::pending().await,
        ("garbage", _) => verdict = "ok",
        ("status", code) => status = code,
        _ => {}
    }
    Ok(Response::builder().status(status).body(verdict.into()).unwrap())
}
