//! A bare client of the media routes, for their stories and their benchmark.

pub mod servers;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use crate::http::{self, Answer};
use crate::mesh::Mesh;
use crate::{HANG_TIMEOUT, eventually, eventually_within};

/// A user at one edge.
pub struct User {
    pub edge: String,
    pub token: String,
}

impl User {
    #[must_use]
    pub fn new(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> Self {
        Self { edge: mesh.edge(region), token: mesh.token_of(tenant, name) }
    }

    /// Repeats the request while the answer is 503, as a client does.
    pub async fn ask(&self, method: &str, path: &str, body: Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        eventually(path, || async {
            let answer = http::request(method, &self.edge, path, Some(&self.token), body.clone());
            answer.await.ok().filter(|answer| answer.status != 503)
        })
        .await
    }

    /// The body of an answer that must be a success.
    pub async fn must(&self, method: &str, path: &str, body: Value) -> Value {
        let answer = self.ask(method, path, body).await;
        assert!(answer.status < 300, "{method} {path}: {answer:?}");
        answer.body
    }

    /// The media id and the `upload`.
    pub async fn announce(&self, query: &str, declared: Value) -> (String, Value) {
        let created = self.must("POST", &format!("/v1/media{query}"), declared).await;
        (created["media_id"].as_str().unwrap().to_owned(), created["upload"].clone())
    }

    /// Announces a file and sends its bytes. Returns its id.
    pub async fn put(&self, content: &[u8]) -> String {
        let (id, upload) = self.announce("", declared(content.len())).await;
        put(&upload["url"], content).await;
        id
    }

    /// Completes an upload and waits for the verdict.
    pub async fn complete(&self, id: &str) -> Value {
        eventually_within(3 * HANG_TIMEOUT, "a verdict", || async {
            let media = self.must("POST", &format!("/v1/media/{id}/complete"), Value::Null).await;
            (media["state"] != "scanning").then_some(media)
        })
        .await
    }

    /// The id of a ready file.
    pub async fn upload(&self, content: &[u8]) -> String {
        let id = self.put(content).await;
        let media = self.complete(&id).await;
        assert_eq!(media["state"], "ready", "{media}");
        id
    }

    pub async fn show(&self, id: &str) -> Answer {
        self.ask("GET", &format!("/v1/media/{id}"), Value::Null).await
    }

    pub async fn download(&self, id: &str) -> Response<Bytes> {
        let media = self.must("GET", &format!("/v1/media/{id}"), Value::Null).await;
        let response = fetch("GET", &media["url"], &[], b"").await;
        assert_eq!(response.status(), 200, "{response:?}");
        response
    }
}

/// Name and type say PNG, whatever the content is.
#[must_use]
pub fn declared(bytes: usize) -> Value {
    json!({"name": "lamp ä.png", "content_type": "image/png", "bytes": bytes})
}

/// Content of no known type. Its period is a prime, so parts in the wrong order show.
#[must_use]
pub fn filler(bytes: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).rev().collect();
    let mut content = period.repeat(bytes.div_ceil(period.len()));
    content.truncate(bytes);
    content
}

/// The bytes of one entry of `upload.parts`.
#[must_use]
pub fn slice<'a>(content: &'a [u8], part: &Value) -> &'a [u8] {
    let [offset, bytes] = ["offset", "bytes"].map(|name| part[name].as_u64().unwrap() as usize);
    &content[offset..offset + bytes]
}

/// A `PUT` that must succeed.
pub async fn put(url: &Value, content: &[u8]) {
    let response =
        fetch("PUT", url, &[("content-type", "application/octet-stream")], content).await;
    assert_eq!(response.status(), 200, "{response:?}");
}

/// A request to a signed URL, without a token. Repeats it after a 5xx or a broken connection.
pub async fn fetch(
    method: &str,
    url: &Value,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Response<Bytes> {
    eventually("an answer to a signed URL", || async {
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

/// A connection to a URL's host; the host; and the path with its query.
pub async fn connect(url: &Value) -> (net::Stream, String, String) {
    let url: Uri = url.as_str().expect("a URL").parse().unwrap();
    let host = url.authority().unwrap().to_string();
    let stream = net::Net::connect(&net::OsNet, host.parse().unwrap()).await.unwrap();
    (stream, host, url.path_and_query().unwrap().to_string())
}
