//! A bounded timeline of a run's events, from the simulator and from the logs of the production
//! code.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::outcome::Entry;

/// Maximum number of entries without `verbose`. The oldest are dropped first.
const LINES_MAX: usize = 4_000;
/// Maximum number of entries with `verbose`.
const VERBOSE_LINES_MAX: usize = 400_000;

thread_local! {
    static CURRENT_MACHINE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Attributes subsequent log lines to the named machine.
pub fn enter(name: &str) {
    CURRENT_MACHINE.with_borrow_mut(|source| {
        source.clear();
        source.push_str(name);
    });
}

/// Attributes subsequent log lines to the simulator itself.
pub fn leave() {
    enter("simulator");
}

/// The timeline of one run. Cheap to clone.
#[derive(Clone, Default)]
pub struct Timeline {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    now_ms: u64,
    origin_ms: u64,
    verbose: bool,
    lines: VecDeque<Entry>,
}

impl Timeline {
    /// Creates an empty timeline. With `verbose`, it also records each message and debug logs.
    #[must_use]
    pub fn new(verbose: bool) -> Self {
        let timeline = Self::default();
        timeline.lock().verbose = verbose;
        timeline
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Sets the current virtual time.
    pub fn set_now(&self, now_ms: u64) {
        self.lock().now_ms = now_ms;
    }

    /// Sets the time from which the times of later entries are measured.
    pub fn set_origin(&self, origin_ms: u64) {
        self.lock().origin_ms = origin_ms;
    }

    /// Adds an event at the current time.
    pub fn add(&self, source: impl Into<String>, text: impl Into<String>) {
        let mut inner = self.lock();
        let at_ms = inner.now_ms.saturating_sub(inner.origin_ms);
        let limit = if inner.verbose { VERBOSE_LINES_MAX } else { LINES_MAX };
        if inner.lines.len() >= limit {
            inner.lines.pop_front();
        }
        inner.lines.push_back(Entry { at_ms, who: source.into(), what: text.into() });
    }

    /// Adds an event only if `verbose` is set.
    pub fn detail(&self, source: &str, text: impl FnOnce() -> String) {
        if self.lock().verbose {
            self.add(source, text());
        }
    }

    /// Returns the entries, oldest first.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry> {
        self.lock().lines.iter().cloned().collect()
    }
}

/// Adds the log events of the production code to the timeline.
impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Timeline {
    /// Libraries would otherwise create spans and events for every packet.
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.target().starts_with("hearth_")
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut shard = SpanShard::default();
        attributes.record(&mut shard);
        if let (SpanShard(Some(shard)), Some(span)) = (shard, context.span(id)) {
            span.extensions_mut().insert(SpanShard(Some(shard)));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let limit = if self.lock().verbose { Level::DEBUG } else { Level::INFO };
        if *event.metadata().level() > limit {
            return;
        }
        let mut text = EventText::default();
        event.record(&mut text);
        let spans = context.event_scope(event).into_iter().flatten();
        let shard =
            spans.into_iter().find_map(|span| span.extensions().get::<SpanShard>()?.0.clone());
        if let Some(shard) = shard {
            text.fields.push_str(" of ");
            text.fields.push_str(&shard);
        }
        let source = CURRENT_MACHINE.with_borrow(String::clone);
        self.add(source, text.message + &text.fields);
    }
}

/// The `shard` field of a tracing span.
#[derive(Default)]
struct SpanShard(Option<String>);

impl Visit for SpanShard {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        if field.name() == "shard" {
            self.0 = Some(format!("{value:?}"));
        }
    }
}

#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
