//! A user who calls one edge through the raw protocol, without the SDK.
//!
//! The submodules and [`crate::media`] add the requests of each feature.

mod compliance;
mod conversations;
pub mod moderation;
mod presence;
mod push;
pub mod search;

use serde_json::Value;

use crate::eventually;
use crate::http::{self, HttpResponse};
use crate::mesh::Mesh;
use crate::socket::Socket;

/// A user with a token at one edge.
#[derive(Clone)]
pub struct User {
    pub edge: String,
    pub token: String,
    pub retry: Retry,
    /// The value of the `Hearth-User` header.
    pub acting_user: Option<String>,
}

/// The failures that [`User::request`] retries. Each level includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retry {
    Never,
    /// Status 503.
    Unavailable,
    /// Connection errors, which cause a panic at lower levels. This is the default.
    Disconnected,
    /// Status 429.
    RateLimited,
}

impl User {
    #[must_use]
    pub fn new(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> Self {
        Self::with_token(mesh.edge(region), mesh.tenant_token(tenant, name))
    }

    /// Returns a user in `eu-west` whose token has these roles.
    #[must_use]
    pub fn with_roles(mesh: &Mesh, tenant: &str, name: &str, roles: &[&str]) -> Self {
        Self::with_token(mesh.edge("eu-west"), mesh.token_with_roles(tenant, name, roles))
    }

    #[must_use]
    pub fn with_token(edge: String, token: String) -> Self {
        Self { edge, token, retry: Retry::Disconnected, acting_user: None }
    }

    #[must_use]
    pub fn retrying(self, retry: Retry) -> Self {
        Self { retry, ..self }
    }

    /// Returns the same user at the current edge of `region`.
    #[must_use]
    pub fn in_region(&self, mesh: &Mesh, region: &str) -> Self {
        Self { edge: mesh.edge(region), ..self.clone() }
    }

    /// Returns the same caller with this percent-encoded id in `Hearth-User`.
    #[must_use]
    pub fn acting_as(&self, user: &str) -> Self {
        Self { acting_user: Some(user.to_owned()), ..self.clone() }
    }

    /// Opens a WebSocket session.
    pub async fn connect(&self) -> Socket {
        Socket::session(&self.edge, &self.token).await
    }

    /// Sends a request once. Returns `None` for a failure that this user retries.
    pub async fn attempt(&self, method: &str, path: &str, body: &Value) -> Option<HttpResponse> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut headers = vec![("authorization", format!("Bearer {}", self.token))];
        headers.extend(self.acting_user.clone().map(|user| ("hearth-user", user)));
        match http::request_with(method, &self.edge, path, headers, body.into()).await {
            Ok(response) if response.status == 503 && self.retry >= Retry::Unavailable => None,
            Ok(response) if response.status == 429 && self.retry >= Retry::RateLimited => None,
            Ok(response) => Some(response),
            Err(_) if self.retry >= Retry::Disconnected => None,
            Err(error) => panic!("{method} {path}: {error}"),
        }
    }

    /// Sends a request, with retries. A `null` body is not sent.
    pub async fn request(&self, method: &str, path: &str, body: Value) -> HttpResponse {
        eventually(path, || self.attempt(method, path, &body)).await
    }

    /// Sends a request that must succeed, and returns the response body.
    pub async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.request(method, path, body).await;
        assert!(response.status < 300, "{method} {path}: {response:?}");
        response.body
    }

    pub async fn get(&self, path: &str) -> Value {
        self.request_ok("GET", path, Value::Null).await
    }

    pub async fn delete(&self, path: &str) {
        self.request_ok("DELETE", path, Value::Null).await;
    }

    pub async fn status(&self, method: &str, path: &str, body: Value) -> u16 {
        self.request(method, path, body).await.status
    }

    /// Returns the error code of a request, or `ok`.
    pub async fn code(&self, method: &str, path: &str, body: Value) -> String {
        let response = self.request(method, path, body).await;
        if response.status < 300 { "ok".to_owned() } else { response.code().to_owned() }
    }

    /// Fetches all pages of a list.
    pub async fn list(&self, path_and_query: &str, field: &str) -> Vec<Value> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let page =
                self.request_ok("GET", &format!("{path_and_query}{cursor}"), Value::Null).await;
            all.extend(page[field].as_array().unwrap().iter().cloned());
            let Some(next) = page["next"].as_str() else { return all };
            cursor = format!("&cursor={next}");
        }
    }
}

/// Returns a JSON value that must be a string.
#[must_use]
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

fn random_id() -> String {
    rand::random::<u64>().to_string()
}
