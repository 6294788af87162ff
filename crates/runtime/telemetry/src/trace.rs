//! Spans for distributed tracing, following the
//! [OpenTelemetry data model](https://opentelemetry.io/docs/specs/otel/trace/api/).
//!
//! An edge decides once whether to sample a request. The spans of an unsampled request are null
//! pointers, which allocate nothing and read no clock. Finished spans go to a bounded queue, which
//! the server exports.
//!
//! Names and attribute values are static strings, numbers or shard IDs, so a span cannot contain
//! message text, user IDs or tokens.

use std::sync::OnceLock;
use std::time::Duration;

use rand::Rng as _;
use tasks::clock::unix_time;
use tokio::sync::mpsc;
use wire::trace::{TraceContext, TraceParent};
use wire::{NodeId, ShardId};

/// Maximum number of finished spans that wait for export. Further spans are dropped.
pub const QUEUE_SPANS: usize = 16_384;

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Option<TraceContext>;
}

struct Tracer {
    sampler: Sampler,
    finished: mpsc::Sender<Box<SpanData>>,
}

/// The fractions of requests to trace, from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub struct Sampler {
    /// Applies to requests that the client does not record.
    pub ratio: f64,
    /// Applies to requests whose `traceparent` has the sampled flag.
    pub client_ratio: f64,
}

impl Sampler {
    /// The decision does not depend on the trace ID, which a client could choose to force it.
    fn samples(self, parent: Option<TraceParent>) -> bool {
        let is_requested = parent.is_some_and(|parent| parent.is_sampled);
        rand::rng().random::<f64>() < if is_requested { self.client_ratio } else { self.ratio }
    }
}

/// Enables tracing in this process and returns the queue of finished spans, or `None` if tracing is
/// already enabled.
#[must_use]
pub fn install(sampler: Sampler) -> Option<mpsc::Receiver<Box<SpanData>>> {
    let (finished, queue) = mpsc::channel(QUEUE_SPANS);
    TRACER.set(Tracer { sampler, finished }).ok().map(|()| queue)
}

/// Returns the context of the enclosing [`scope`].
#[must_use]
pub fn current() -> Option<TraceContext> {
    CURRENT.try_with(|context| *context).ok().flatten()
}

/// Makes `context` [current] while `work` runs. Tasks that it spawns do not inherit the context.
pub fn scope<F: Future>(context: Option<TraceContext>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(context, work)
}

/// The role of a span in a call between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Internal,
    Server,
    Client,
    Consumer,
}

/// The value of an attribute.
#[derive(Clone, Copy, Debug)]
pub enum Value {
    Text(&'static str),
    Number(u64),
    Shard(ShardId),
}

/// The contents of a sampled span. Times are measured from the Unix epoch.
#[derive(Debug)]
pub struct SpanData {
    pub name: &'static str,
    pub kind: Kind,
    pub node: NodeId,
    pub context: TraceContext,
    pub parent_id: Option<[u8; 8]>,
    pub start: Duration,
    pub end: Duration,
    pub attributes: Vec<(&'static str, Value)>,
    /// The error code, if the operation failed.
    pub error: Option<&'static str>,
}

/// An operation in progress, which ends when the span is dropped. All methods of an unsampled span
/// do nothing.
#[derive(Debug)]
#[must_use]
pub struct Span(Option<Box<SpanData>>);

impl Span {
    /// Decides whether to sample a client's request, and starts its first span.
    pub fn request(name: &'static str, node: &NodeId, parent: Option<TraceParent>) -> Self {
        if !TRACER.get().is_some_and(|tracer| tracer.sampler.samples(parent)) {
            return Self(None);
        }
        Self::start(name, Kind::Server, node, parent.map(|parent| parent.context))
    }

    /// Starts a span under `parent`, which may be on another node. It is unsampled if there is no
    /// parent.
    #[inline]
    pub fn child_of(
        parent: Option<TraceContext>,
        name: &'static str,
        kind: Kind,
        node: &NodeId,
    ) -> Self {
        if parent.is_none() { Self(None) } else { Self::start(name, kind, node, parent) }
    }

    /// Starts a span under this one, on the same node.
    pub fn child(&self, name: &'static str, kind: Kind) -> Self {
        let Some(data) = &self.0 else { return Self(None) };
        Self::start(name, kind, &data.node, Some(data.context))
    }

    fn start(name: &'static str, kind: Kind, node: &NodeId, parent: Option<TraceContext>) -> Self {
        let (mut random, start) = (rand::rng(), unix_time());
        let trace_id = parent.map_or_else(|| random.random(), |parent| parent.trace_id);
        Self(Some(Box::new(SpanData {
            name,
            kind,
            node: node.clone(),
            context: TraceContext { trace_id, span_id: random.random() },
            parent_id: parent.map(|parent| parent.span_id),
            start,
            end: start,
            attributes: Vec::new(),
            error: None,
        })))
    }

    /// Returns the context to pass to child spans, or `None` if the span is unsampled.
    #[inline]
    #[must_use]
    pub fn context(&self) -> Option<TraceContext> {
        self.0.as_ref().map(|data| data.context)
    }

    /// Moves the start back, for an operation that began `elapsed` ago.
    pub fn backdated(mut self, elapsed: Duration) -> Self {
        if let Some(data) = &mut self.0 {
            data.start = data.start.saturating_sub(elapsed);
        }
        self
    }

    /// Adds an attribute.
    #[inline]
    pub fn set(&mut self, key: &'static str, value: Value) {
        if let Some(data) = &mut self.0 {
            data.attributes.push((key, value));
        }
    }

    /// Sets or clears the error code.
    #[inline]
    pub fn set_error(&mut self, code: Option<&'static str>) {
        if let Some(data) = &mut self.0 {
            data.error = code;
        }
    }
}

impl Drop for Span {
    #[inline]
    fn drop(&mut self) {
        if let Some(data) = self.0.take() {
            finish(data);
        }
    }
}

fn finish(mut data: Box<SpanData>) {
    let Some(tracer) = TRACER.get() else { return };
    data.end = unix_time().max(data.start);
    if tracer.finished.try_send(data).is_err() {
        metrics::counter!("hearth_spans_total", "outcome" => "dropped").increment(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: TraceContext = TraceContext { trace_id: [1; 16], span_id: [2; 8] };

    fn parent(is_sampled: bool) -> Option<TraceParent> {
        Some(TraceParent { context: CLIENT, is_sampled })
    }

    #[test]
    fn a_client_influences_sampling_only_as_far_as_configured() {
        for (ratio, client_ratio, expected) in
            [(0.0, 0.0, [false; 3]), (1.0, 1.0, [true; 3]), (0.0, 1.0, [false, false, true])]
        {
            let sampler = Sampler { ratio, client_ratio };
            assert_eq!([None, parent(false), parent(true)].map(|it| sampler.samples(it)), expected);
        }
    }

    #[test]
    fn only_sampled_spans_are_queued_and_the_queue_is_bounded() {
        let node: NodeId = "r1/edge/1".parse().unwrap();
        let queue = install(Sampler { ratio: 0.0, client_ratio: 1.0 }).unwrap();
        drop(Span::request("unsampled", &node, None).child("child", Kind::Internal));
        assert_eq!(queue.len(), 0);
        (0..=QUEUE_SPANS).for_each(|_| drop(Span::request("sampled", &node, parent(true))));
        assert_eq!(queue.len(), QUEUE_SPANS);
    }
}
