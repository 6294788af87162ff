//! Distributed traces, as an OTLP receiver sees them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::{Request, StatusCode};
use bytes::Bytes;
use client::http::Plain;
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use net::{Net as _, OsNet};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::group;

const CLIENT_SPAN: [u8; 8] = [0xcc; 8];

/// The spans of a message from ap-south to us-east whose home is eu-west.
const MESSAGE_TRACE: [&str; 8] = [
    "client > message.send in ap-south",
    "mesh.request > shard.commit in eu-west",
    "message.send > mesh.request in ap-south",
    "shard.commit > message.deliver in ap-south",
    "shard.commit > message.deliver in us-east",
    "shard.commit > shard.queue in eu-west",
    "shard.commit > store.append in eu-west",
    "shard.commit > store.fence in eu-west",
];

/// An OTLP receiver that keeps all spans. It is unavailable for the first request.
#[derive(Default)]
struct Backend {
    is_available: AtomicBool,
    received: Mutex<Vec<ResourceSpans>>,
}

impl Backend {
    async fn start() -> (Arc<Self>, String) {
        let listener = OsNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let backend = Arc::new(Self::default());
        let shared = backend.clone();
        let receive = axum::routing::post(|body: Bytes| async move { shared.receive(body) });
        let router = Router::new().route("/v1/traces", receive);
        tokio::spawn(admin::serve(listener, router, CancellationToken::new()));
        (backend, url)
    }

    fn receive(&self, body: Bytes) -> StatusCode {
        if !self.is_available.swap(true, Ordering::Relaxed) {
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        self.received
            .lock()
            .extend(ExportTraceServiceRequest::decode(body).unwrap().resource_spans);
        StatusCode::OK
    }

    /// Describes each span of a trace by its parent, name, region and error.
    fn describe(&self, trace: u8) -> Vec<String> {
        let received = self.received.lock();
        let mut spans: Vec<(&Span, &String)> = Vec::new();
        for node in &*received {
            let mut attributes = node.resource.iter().flat_map(|resource| &resource.attributes);
            let region = attributes.find(|it| it.key == "cloud.region").unwrap().value.as_ref();
            let Some(StringValue(region)) = &region.unwrap().value else { panic!("{node:?}") };
            let all = node.scope_spans.iter().flat_map(|scope| &scope.spans);
            spans
                .extend(all.filter(|span| span.trace_id == [trace; 16]).map(|span| (span, region)));
        }
        let mut lines = Vec::new();
        for (span, region) in &spans {
            let parent = spans.iter().find(|(other, _)| other.span_id == span.parent_span_id);
            let outside = if span.parent_span_id == CLIENT_SPAN { "client" } else { "missing" };
            let parent = parent.map_or(outside, |(parent, _)| &parent.name);
            let error = span.status.as_ref().map_or("", |status| &status.message);
            lines.push(format!("{parent} > {} in {region} {error}", span.name).trim().to_owned());
        }
        lines.sort();
        lines
    }

    async fn assert_trace(&self, trace: u8, expected: &[&str]) {
        let complete =
            || async { Some(self.describe(trace)).filter(|it| it.len() >= expected.len()) };
        assert_eq!(eventually("all spans of the trace", complete).await, expected);
    }
}

fn traceparent(trace: u8) -> String {
    format!("00-{}-{}-01", format!("{trace:02x}").repeat(16), "cc".repeat(8))
}

/// Sends messages through a mesh that exports to `otlp`. Every user-supplied string contains
/// "secret".
async fn check_traces(otlp: &str, backend: &Backend) {
    let mesh = Mesh::in_world_with(&small_world(), &["--otlp", otlp, "--trace-ratio", "1"]);
    let (edge, ann) = (mesh.edge("ap-south"), mesh.token("secret-ann"));
    let mut sender = Socket::session(&edge, &ann).await;
    let mut receiver = Socket::session(&mesh.edge("us-east"), &mesh.token("secret-bob")).await;
    let id = group(&mesh.edge("eu-west"), &ann, "secret name", &["secret-bob"]).await;
    let frame = |key: &str, parent| {
        json!({"type": "message.send", "conversation_id": id, "client_msg_id": key,
            "payload": {"body": "secret text"}, "traceparent": parent})
    };
    // The first message also ensures that both edges are on the live feed.
    for (key, parent) in [("secret-0", json!(["invalid"])), ("secret-1", json!(traceparent(1)))] {
        sender.send(frame(key, parent)).await.unwrap();
        sender.next_of("message.new").await;
        receiver.next_of("message.new").await;
    }
    backend.assert_trace(1, &MESSAGE_TRACE).await;

    let body = json!({"conversation_id": id, "client_msg_id": "secret-2", "body": "secret text"});
    let request = Request::post(format!("{edge}/v1/messages"))
        .header("authorization", format!("Bearer {ann}"))
        .header("content-type", "application/json")
        .header("traceparent", traceparent(2));
    let request = request.body(body.to_string().into()).unwrap();
    assert_eq!(Plain::new(Arc::new(OsNet)).send(request).await.unwrap().status(), 201);
    backend.assert_trace(2, &MESSAGE_TRACE).await;

    let mut outsider = Socket::session(&edge, &mesh.token("secret-eve")).await;
    outsider.send(frame("secret-3", json!(traceparent(3)))).await.unwrap();
    let code = crate::text(&outsider.next_of("error").await["payload"]["code"]);
    let [send, request] = [0, 2].map(|index| format!("{} {code}", MESSAGE_TRACE[index]));
    backend.assert_trace(3, &[&send, &request]).await;

    let everything = format!("{:?}", backend.received.lock());
    for private in ["secret", &id, &ann] {
        assert!(!everything.contains(private), "{private} is in a span");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_continues_the_clients_trace_across_regions_without_content() {
    let (backend, url) = Backend::start().await;
    check_traces(&url, &backend).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: traces"]
async fn the_opentelemetry_collector_receives_connected_traces() {
    let (backend, url) = Backend::start().await;
    let address = OsNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap().local_addr().unwrap();
    let config = json!({
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}},
        "exporters": {"otlp_http": {"endpoint": url, "compression": "none"}},
        "service": {
            "telemetry": {"metrics": {"level": "none"}, "logs": {"level": "warn"}},
            "pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["otlp_http"]}},
        },
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), config.to_string()).unwrap();
    let mut command = tokio::process::Command::new("otelcol");
    let Ok(_collector) = command.arg("--config").arg(file.path()).kill_on_drop(true).spawn() else {
        return test_cluster::skip(
            "the test with an OpenTelemetry Collector: install otelcol or Go",
        );
    };
    eventually("the collector listens", || async { OsNet.connect(address).await.ok() }).await;
    check_traces(&format!("http://{address}"), &backend).await;
}
