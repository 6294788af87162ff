//! Converts spans to OTLP messages. Each node is a separate resource, also in `hearth up`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use prost::Message as _;
use telemetry::trace::{Kind, SpanData, Value};
use topology::World;
use wire::{NodeId, NodeRole};

/// The W3C trace flag of a recorded span.
const SAMPLED: u32 = 1;

pub(super) fn request(spans: impl Iterator<Item = SpanData>, world: &World) -> Bytes {
    let mut by_node: BTreeMap<NodeId, Vec<Span>> = BTreeMap::new();
    for data in spans {
        by_node.entry(data.node.clone()).or_default().push(span(&data));
    }
    let resources = by_node.into_iter().map(|(node, spans)| {
        let scope = Some(InstrumentationScope { name: "hearth".into(), ..Default::default() });
        ResourceSpans {
            resource: Some(resource(&node, world)),
            scope_spans: vec![ScopeSpans { scope, spans, ..Default::default() }],
            ..Default::default()
        }
    });
    ExportTraceServiceRequest { resource_spans: resources.collect() }.encode_to_vec().into()
}

fn resource(node: &NodeId, world: &World) -> Resource {
    let service = match node.role {
        NodeRole::Edge => "hearth-edge",
        NodeRole::Core => "hearth-core",
        NodeRole::Worker => "hearth-worker",
    };
    let attributes = vec![
        text("service.name", service),
        text("service.version", env!("CARGO_PKG_VERSION")),
        text("service.instance.id", world.name_of(node)),
        text("cloud.region", world.region_name(node.region)),
    ];
    Resource { attributes, ..Default::default() }
}

fn span(data: &SpanData) -> Span {
    let kind = match data.kind {
        Kind::Internal => SpanKind::Internal,
        Kind::Server => SpanKind::Server,
        Kind::Client => SpanKind::Client,
        Kind::Consumer => SpanKind::Consumer,
    };
    let attributes = data.attributes.iter().map(|&(key, value)| match value {
        Value::Text(value) => text(key, value),
        Value::Shard(shard) => text(key, shard.to_string()),
        Value::Number(number) => attribute(key, any_value::Value::IntValue(number.cast_signed())),
    });
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    Span {
        trace_id: data.context.trace_id.into(),
        span_id: data.context.span_id.into(),
        parent_span_id: data.parent_id.map(Vec::from).unwrap_or_default(),
        flags: SAMPLED,
        name: data.name.into(),
        kind: kind.into(),
        start_time_unix_nano: nanos(data.start),
        end_time_unix_nano: nanos(data.end),
        attributes: attributes.chain(data.error.map(|code| text("error.type", code))).collect(),
        status: data
            .error
            .map(|code| Status { message: code.into(), code: StatusCode::Error.into() }),
        ..Default::default()
    }
}

fn text(key: &str, value: impl Into<String>) -> KeyValue {
    attribute(key, any_value::Value::StringValue(value.into()))
}

fn attribute(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..Default::default() }
}
