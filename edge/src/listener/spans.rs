//! The span of an HTTP request. It omits the path, which may contain user IDs and secrets.

use http::{Request, StatusCode};
use telemetry::trace::{Span, Value};
use wire::NodeId;
use wire::trace::TraceParent;

const METHODS: [&str; 7] = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"];

pub(super) fn start<B>(request: &Request<B>, node: &NodeId) -> Span {
    let header = request.headers().get("traceparent").and_then(|value| value.to_str().ok());
    let operation = super::measurement::operation(request);
    let name = if operation == "send" { "message.send" } else { "http.request" };
    let mut span = Span::request(name, node, header.and_then(TraceParent::parse));
    let method = METHODS.into_iter().find(|method| *method == request.method().as_str());
    span.set("http.request.method", Value::Text(method.unwrap_or("_OTHER")));
    span.set("hearth.operation", Value::Text(operation));
    span
}

pub(super) fn finish(mut span: Span, status: StatusCode) {
    span.set("http.response.status_code", Value::Number(status.as_u16().into()));
    span.set_error(status.canonical_reason().filter(|_| status.is_server_error()));
}
