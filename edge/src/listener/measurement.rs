//! The metrics of an HTTP request. They are recorded outside the router, so that they include the
//! requests that never reach a handler.

use std::sync::Arc;

use http::{Method, Request, Response, StatusCode};
use telemetry::requests::{HTTP, Outcome, Timer};
use telemetry::sends::SendOutcome;
use wire::ErrorCode;

use crate::send_metrics::{SendAttempt, SendMetrics};

pub(super) struct Measurement {
    timer: Timer,
    send: Option<Arc<SendAttempt>>,
}

impl Measurement {
    /// Starts measuring. The handler of a send finds its [`SendAttempt`] in the extensions.
    pub(super) fn start<B>(request: &mut Request<B>, sends: &Arc<SendMetrics>) -> Self {
        let operation = operation(request);
        let send = (operation == "send").then(|| Arc::new(sends.start()));
        if let Some(send) = &send {
            request.extensions_mut().insert(send.clone());
        }
        Self { timer: HTTP.start(operation), send }
    }

    pub(super) fn finish<B>(self, response: &Response<B>) {
        let (status, code) = (response.status(), response.extensions().get::<ErrorCode>().copied());
        self.timer.finish(code.map_or(Outcome::of_status(status.as_u16()), Outcome::from));
        let Some(send) = self.send else { return };
        send.finish(match (code, status) {
            (Some(code), _) => code.into(),
            (None, StatusCode::CREATED) => SendOutcome::Acked,
            (None, StatusCode::OK) => SendOutcome::Duplicate,
            (None, _) if status.is_server_error() => SendOutcome::Internal,
            (None, _) => SendOutcome::Rejected,
        });
    }
}

/// Returns the group of routes that a request belongs to.
pub(super) fn operation<B>(request: &Request<B>) -> &'static str {
    let path = request.uri().path().strip_prefix("/v1/").unwrap_or_default();
    let is_page = || path.ends_with("/messages") || path.ends_with("/changes");
    match path.split('/').next().unwrap_or_default() {
        "messages" if path == "messages" && request.method() == Method::POST => "send",
        "conversations" if is_page() => "history",
        "conversations" => "conversations",
        "groups" | "invites" => "groups",
        "inbox" | "unread" => "inbox",
        "users" | "blocks" | "devices" | "presence" => "users",
        "stream" | "mqtt" | "events" | "ws" => "connect",
        "poll" => "poll",
        "search" => "search",
        "media" => "media",
        "blobs" | "takeout-files" => "files",
        "hooks" | "subscriptions" | "bots" => "hooks",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_send_route_counts_as_a_send() {
        let post = |path: &str| operation(&Request::post(path).body(()).unwrap());
        assert_eq!(["/v1/messages", "/v1/messages/1"].map(post), ["send", "other"]);
    }
}
