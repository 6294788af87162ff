//! The metrics that the console shows. A [`MirrorRecorder`] wraps the Prometheus recorder and
//! copies them to the node's [`Meters`], so that edges and cores do not depend on the console.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};

use metrics::{Counter, CounterFn, Gauge, Histogram, HistogramFn};
use metrics::{Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::Mutex;

use super::histogram::AtomicHistogram;
use super::report::Sample;

thread_local! {
    static THREAD_METERS: OnceCell<Arc<Meters>> = const { OnceCell::new() };
}

/// The metrics that one node has accumulated since its last sample.
#[derive(Default)]
pub struct Meters {
    commit: Arc<AtomicHistogram>,
    ack: Labelled<AtomicHistogram>,
    deliver: Labelled<AtomicHistogram>,
    refused: Labelled<AtomicU64>,
    behind: Arc<AtomicU64>,
    fenced: Arc<AtomicU64>,
}

impl Meters {
    /// Returns the meters attached to this thread, or else the process-wide meters.
    #[must_use]
    pub fn current() -> Arc<Self> {
        static PROCESS_METERS: LazyLock<Arc<Meters>> = LazyLock::new(Arc::default);
        THREAD_METERS.with(|cell| Arc::clone(cell.get().unwrap_or(&PROCESS_METERS)))
    }

    /// Directs this thread's metrics to these meters. Nodes that share a process each attach their
    /// own threads.
    pub fn attach_thread(self: &Arc<Self>) {
        THREAD_METERS.with(|cell| _ = cell.set(Arc::clone(self)));
    }

    /// Returns the accumulated metrics as a sample and resets them.
    pub(super) fn take(&self) -> Sample {
        let durations =
            |histogram: &AtomicHistogram| Some(histogram.take()).filter(|taken| !taken.is_empty());
        let mut sample = Sample {
            commit: self.commit.take(),
            behind: self.behind.swap(0, Relaxed),
            refused: self.refused.take(|count| Some(count.swap(0, Relaxed)).filter(|n| *n > 0)),
            ack_by_home: self.ack.take(durations),
            deliver_by_home: self.deliver.take(durations),
            ..Sample::default()
        };
        sample.ack_by_home.iter().for_each(|(_, acks)| sample.ack.add(acks));
        sample.deliveries = sample.deliver_by_home.iter().map(|(_, all)| all.count()).sum();
        sample
    }

    /// Returns the number of terms fenced since the last call.
    pub(super) fn take_fenced(&self) -> u64 {
        self.fenced.swap(0, Relaxed)
    }
}

/// One meter per label value. The values are regions and error codes, so cardinality is low.
#[derive(Default)]
struct Labelled<T>(Mutex<BTreeMap<String, Arc<T>>>);

impl<T: Default> Labelled<T> {
    fn get_or_create(&self, label: &str) -> Arc<T> {
        let mut all = self.0.lock();
        Arc::clone(all.entry(label.to_owned()).or_default())
    }

    fn take<V>(&self, take: impl Fn(&T) -> Option<V>) -> Vec<(String, V)> {
        let all = self.0.lock();
        all.iter().filter_map(|(label, meter)| take(meter).map(|it| (label.clone(), it))).collect()
    }
}

/// Forwards every metric to the inner recorder, and copies those that the console shows.
pub(crate) struct MirrorRecorder<R>(pub(crate) R);

impl<R: Recorder> Recorder for MirrorRecorder<R> {
    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let counter = self.0.register_counter(key, metadata);
        let refused = |code| Meters::current().refused.get_or_create(code);
        let copy = match key.name() {
            "hearth_edge_sessions_lagged_total" => Arc::clone(&Meters::current().behind),
            "hearth_terms_fenced_total" => Arc::clone(&Meters::current().fenced),
            "hearth_edge_auth_failures_total" => refused(label(key)),
            "hearth_edge_home_unavailable_total" => refused("home_unavailable"),
            "hearth_edge_overloaded_total" | "hearth_requests_shed_total" => refused("overloaded"),
            "hearth_edge_rate_limited_total" => refused("rate_limited"),
            "hearth_residency_rejections_total" => refused("wrong_zone"),
            _ => return counter,
        };
        Counter::from_arc(Arc::new(Mirrored(counter, copy)))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let histogram = self.0.register_histogram(key, metadata);
        let copy = match key.name() {
            "hearth_commit_seconds" => Arc::clone(&Meters::current().commit),
            "hearth_edge_ack_seconds" => Meters::current().ack.get_or_create(label(key)),
            "hearth_edge_feed_latency_seconds" => {
                Meters::current().deliver.get_or_create(label(key))
            }
            _ => return histogram,
        };
        Histogram::from_arc(Arc::new(Mirrored(histogram, copy)))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_gauge(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_histogram(name, unit, help);
    }
}

fn label(key: &Key) -> &str {
    key.labels().next().map_or("", |label| label.value())
}

/// A metric and the console's copy of it.
struct Mirrored<M, C>(M, Arc<C>);

impl CounterFn for Mirrored<Counter, AtomicU64> {
    fn increment(&self, by: u64) {
        self.0.increment(by);
        self.1.fetch_add(by, Relaxed);
    }

    /// Does not update the copy, which counts only increments.
    fn absolute(&self, value: u64) {
        self.0.absolute(value);
    }
}

impl HistogramFn for Mirrored<Histogram, AtomicHistogram> {
    fn record(&self, seconds: f64) {
        self.0.record(seconds);
        self.1.record(seconds);
    }
}
