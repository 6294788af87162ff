//! A minimal HTTP client that opens one connection per request.

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::Value;

/// An HTTP response with any status code.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub content_type: String,
    /// The parsed body if it is JSON, and otherwise the body as a string.
    pub body: Value,
}

impl HttpResponse {
    /// Returns the error code of a problem response.
    #[must_use]
    pub fn code(&self) -> &str {
        self.body["code"].as_str().unwrap_or_default()
    }
}

/// Reads a counter from a node's metrics. `name` includes the labels. Returns 0 if the counter does
/// not exist yet.
pub async fn counter(admin: &str, name: &str) -> u64 {
    let metrics = request("GET", admin, "/metrics", None, "").await.unwrap();
    let lines = metrics.body.as_str().expect("metrics are text").lines();
    let counted = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    counted.map(|count| count.parse::<u64>().expect("a number")).next().unwrap_or_default()
}

/// Returns the value of every series that an admin listener exports.
pub async fn series(admin: &str) -> std::collections::BTreeMap<String, f64> {
    let metrics = request("GET", admin, "/metrics", None, "").await.unwrap();
    let lines = metrics.body.as_str().expect("metrics are text").lines();
    let samples = lines.filter(|line| !line.starts_with('#')).filter_map(|it| it.rsplit_once(' '));
    samples.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

/// Sends a request to `base` (such as `http://127.0.0.1:4000`) and reads the whole response.
///
/// # Errors
/// Returns an error if the connection is refused or closed before the response is complete.
pub async fn request(
    method: &str,
    base: &str,
    path: &str,
    token: Option<&str>,
    body: impl Into<Bytes>,
) -> Result<HttpResponse, String> {
    let headers = Vec::from_iter(token.map(|token| ("authorization", format!("Bearer {token}"))));
    request_with(method, base, path, headers, body.into()).await
}

/// Like [`request`], with any headers.
///
/// # Errors
/// See [`request`].
pub async fn request_with(
    method: &str,
    base: &str,
    path: &str,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
) -> Result<HttpResponse, String> {
    let host = base.trim_start_matches("http://");
    let stream =
        net::Net::connect(&net::OsNet, host.parse().unwrap()).await.map_err(|e| e.to_string())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|e| e.to_string())?;
    let driver = tokio::spawn(connection);
    let mut request =
        Request::builder().method(Method::from_bytes(method.as_bytes()).unwrap()).uri(path);
    request = request.header("host", host).header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let response = sender.send_request(request.body(Full::new(body)).unwrap()).await;
    let (head, body) = response.map_err(|e| e.to_string())?.into_parts();
    let body = body.collect().await.map_err(|e| e.to_string())?.to_bytes();
    driver.abort();
    let body = serde_json::from_slice(&body)
        .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&body).into()));
    let content_type = head
        .headers
        .get("content-type")
        .and_then(|v| v.to_str().ok())
        .unwrap_or_default()
        .to_owned();
    Ok(HttpResponse { status: head.status.as_u16(), content_type, body })
}

/// Like [`request`], with a token and a JSON body. `null` stands for no body.
///
/// # Errors
/// See [`request`].
pub async fn try_call(
    method: &str,
    base: &str,
    path: &str,
    token: &str,
    body: &Value,
) -> Result<HttpResponse, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    request(method, base, path, Some(token), body).await
}

/// Like [`try_call`], but panics if there is no response.
pub async fn call(method: &str, base: &str, path: &str, token: &str, body: Value) -> HttpResponse {
    try_call(method, base, path, token, &body).await.expect("the server responds")
}

/// Sends a `GET` request. Panics if there is no response.
pub async fn get(base: &str, path: &str, token: &str) -> HttpResponse {
    request("GET", base, path, Some(token), "").await.expect("the server responds")
}

/// Sends a `POST` request with a JSON body. Panics if there is no response.
#[allow(clippy::needless_pass_by_value, reason = "callers pass an inline json! value")]
pub async fn post(base: &str, path: &str, token: &str, body: Value) -> HttpResponse {
    request("POST", base, path, Some(token), body.to_string()).await.expect("the server responds")
}

/// Fetches all pages of a conversation's history.
pub async fn history(base: &str, conversation: &str, token: &str) -> Vec<Value> {
    history_as_of(base, conversation, token, 0).await
}

/// Like [`history`], but includes at least the changes up to `ver`.
pub async fn history_as_of(base: &str, conversation: &str, token: &str, ver: u64) -> Vec<Value> {
    let mut messages: Vec<Value> = Vec::new();
    loop {
        let after = messages.last().map_or(0, |message| message["seq"].as_u64().unwrap());
        let query = format!("after={after}&limit=200&at_least_ver={ver}");
        let path = format!("/v1/conversations/{conversation}/messages?{query}");
        let page = get(base, &path, token).await;
        assert_eq!(page.status, 200, "{}", page.body);
        messages.extend(page.body["messages"].as_array().unwrap().iter().cloned());
        if page.body["has_more"] == false {
            return messages;
        }
    }
}
