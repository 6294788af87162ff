//! A request that an edge has passed on, and its reply.

use async_trait::async_trait;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard_client::calls::{self, Body};
use wire::ErrorCode;
use wire::client::request::truncate_middle;
use wire::command::{Actor, Refusal};
use wire::limits::HTTP_BODY_BYTES;
use wire::service::CallHead;

/// Answers the calls to one service.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// It runs to its end even when the client has gone.
    ///
    /// # Errors
    /// The problem that the client gets.
    async fn call(&self, call: Call) -> Result<Reply, Refusal>;
}

pub struct Call {
    pub head: CallHead,
    pub body: Body,
}

impl Call {
    #[must_use]
    pub fn operation(&self) -> &str {
        &self.head.operation
    }

    /// The user of the token; `unauthenticated` without one.
    pub fn actor(&self) -> Result<Actor, Refusal> {
        let actor = self.head.caller.as_ref().map(|caller| caller.actor.clone());
        actor.ok_or_else(|| Refusal::new(ErrorCode::Unauthenticated, "this needs a token"))
    }

    /// `forbidden` unless the token has one of these roles.
    pub fn require(&self, roles: &[&str]) -> Result<(), Refusal> {
        let mut held = self.head.caller.iter().flat_map(|caller| &caller.roles);
        if held.any(|role| roles.contains(&role.as_str())) {
            return Ok(());
        }
        Err(Refusal::new(
            ErrorCode::Forbidden,
            format!("this needs the role {}", roles.join(" or ")),
        ))
    }

    /// A parameter of the path, counted from 0.
    pub fn path(&self, index: usize) -> Result<&str, Refusal> {
        self.head.path.get(index).map(String::as_str).ok_or_else(|| self.unknown())
    }

    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.iter().find(|(it, _)| it == name).map(|(_, value)| value.as_str())
    }

    /// The parameters after the question mark; `bad_request` when they do not fit.
    pub fn parameters<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_urlencoded::from_str(&self.head.query).map_err(|error| unwanted("query", error))
    }

    /// The body; `too_large` past the limit of HTTP bodies.
    pub async fn bytes(&mut self) -> Result<Bytes, Refusal> {
        calls::read(&mut self.body, HTTP_BODY_BYTES).await
    }

    /// The body, a JSON object; `bad_request` when it does not fit. An empty body counts as `{}`.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Refusal> {
        let body = self.bytes().await?;
        let body = if body.is_empty() { b"{}" } else { body.trim_ascii_start() };
        // A list would be taken for the fields of a type in their order.
        if !body.starts_with(b"{") {
            return Err(unwanted("body", "it is no JSON object"));
        }
        serde_json::from_slice(body).map_err(|error| unwanted("body", error))
    }

    /// The refusal of an operation that only a newer service knows.
    #[must_use]
    pub fn unknown(&self) -> Refusal {
        Refusal::new(ErrorCode::NotFound, "the service does not know this request")
    }
}

fn unwanted(part: &str, why: impl ToString) -> Refusal {
    let message =
        format!("the {part} is not what is wanted: {}", truncate_middle(&why.to_string()));
    Refusal::new(ErrorCode::BadRequest, message)
}

pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Body,
}

impl Reply {
    #[must_use]
    pub fn json(status: u16, value: &impl Serialize) -> Self {
        let body = serde_json::to_vec(value).expect("plain data in memory always serializes");
        Self::stream(status, calls::body(body)).header("content-type", "application/json")
    }

    /// 204.
    #[must_use]
    pub fn empty() -> Self {
        Self::stream(204, calls::body(Bytes::new()))
    }

    #[must_use]
    pub fn stream(status: u16, body: Body) -> Self {
        Self { status, headers: Vec::new(), body }
    }

    #[must_use]
    pub fn header(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }
}
