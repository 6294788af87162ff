//! A raw client for the media routes, used by their tests.

pub mod servers;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use crate::http::HttpResponse;
use crate::user::User;
use crate::{HANG_TIMEOUT, eventually, eventually_within};

impl User {
    /// Announces an upload, and returns the media id and the `upload` object.
    pub async fn announce(&self, query: &str, body: Value) -> (String, Value) {
        let created = self.request_ok("POST", &format!("/v1/media{query}"), body).await;
        (created["media_id"].as_str().unwrap().to_owned(), created["upload"].clone())
    }

    /// Announces a file and uploads its content. Returns the media id.
    pub async fn put(&self, content: &[u8]) -> String {
        let (id, upload) = self.announce("", announcement(content.len())).await;
        put(&upload["url"], content).await;
        id
    }

    /// Completes an upload and waits for the scan result.
    pub async fn complete(&self, id: &str) -> Value {
        eventually_within(3 * HANG_TIMEOUT, "the scan result", || async {
            let media =
                self.request_ok("POST", &format!("/v1/media/{id}/complete"), Value::Null).await;
            (media["state"] != "scanning").then_some(media)
        })
        .await
    }

    /// Uploads a file, waits until it is ready, and returns its id.
    pub async fn upload(&self, content: &[u8]) -> String {
        let id = self.put(content).await;
        let media = self.complete(&id).await;
        assert_eq!(media["state"], "ready", "{media}");
        id
    }

    pub async fn metadata(&self, id: &str) -> HttpResponse {
        self.request("GET", &format!("/v1/media/{id}"), Value::Null).await
    }

    pub async fn download(&self, id: &str) -> Response<Bytes> {
        let media = self.request_ok("GET", &format!("/v1/media/{id}"), Value::Null).await;
        let response = fetch("GET", &media["url"], &[], b"").await;
        assert_eq!(response.status(), 200, "{response:?}");
        response
    }
}

/// Returns an upload announcement whose name and type claim PNG, regardless of the content.
#[must_use]
pub fn announcement(bytes: usize) -> Value {
    json!({"name": "lamp ä.png", "content_type": "image/png", "bytes": bytes})
}

/// Returns content of no known file type. It repeats with a prime period, so that misordered parts
/// are detected.
#[must_use]
pub fn filler(bytes: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).rev().collect();
    let mut content = period.repeat(bytes.div_ceil(period.len()));
    content.truncate(bytes);
    content
}

/// Returns the bytes for one entry of `upload.parts`.
#[must_use]
pub fn slice<'a>(content: &'a [u8], part: &Value) -> &'a [u8] {
    let [offset, bytes] = ["offset", "bytes"].map(|name| part[name].as_u64().unwrap() as usize);
    &content[offset..offset + bytes]
}

/// Sends a `PUT` request that must succeed.
pub async fn put(url: &Value, content: &[u8]) {
    let response =
        fetch("PUT", url, &[("content-type", "application/octet-stream")], content).await;
    assert_eq!(response.status(), 200, "{response:?}");
}

/// Sends a request to a signed URL, without a token. Retries after a 5xx response or a connection
/// error.
pub async fn fetch(
    method: &str,
    url: &Value,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response<Bytes> {
    eventually("a response from a signed URL", || async {
        let (stream, host, path) = connect(url).await;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        let request = Request::builder().method(method).uri(path).header("host", host);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        let request = request.body(Full::new(Bytes::copy_from_slice(body))).unwrap();
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let response = Response::from_parts(head, body.collect().await.ok()?.to_bytes());
        (!response.status().is_server_error()).then_some(response)
    })
    .await
}

/// Connects to the host of a URL. Returns the connection, the host, and the path including the
/// query.
pub async fn connect(url: &Value) -> (net::Stream, String, String) {
    let url: Uri = url.as_str().expect("a URL").parse().unwrap();
    let host = url.authority().unwrap().to_string();
    let stream = net::Net::connect(&net::OsNet, host.parse().unwrap()).await.unwrap();
    (stream, host, url.path_and_query().unwrap().to_string())
}
