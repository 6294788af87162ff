//! One registry of metrics for each [`Scope`]. A deployed node uses only the default one.
//!
//! A thread without a scope works for the whole process. Its events are counted once, in the default
//! scope, and its gauges are set in all scopes.

use std::sync::{Arc, OnceLock};

use ::telemetry::{SCOPES_MAX, Scope};
use metrics::{Counter, Gauge, GaugeFn, Histogram};
use metrics::{Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusRecorder};

use super::SECONDS_BUCKETS;

static REGISTRIES: [OnceLock<PrometheusRecorder>; SCOPES_MAX] =
    [const { OnceLock::new() }; SCOPES_MAX];

/// Returns the registry of this thread's scope.
pub(super) fn current() -> &'static PrometheusRecorder {
    REGISTRIES[Scope::current().unwrap_or_default().index()].get_or_init(|| {
        PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS_BUCKETS)
            .expect("the bucket list is not empty")
            .build_recorder()
    })
}

pub(super) struct ScopedRecorder;

impl Recorder for ScopedRecorder {
    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        current().register_counter(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        current().register_histogram(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        if Scope::current().is_some() || REGISTRIES[1].get().is_none() {
            return current().register_gauge(key, metadata);
        }
        let registries = REGISTRIES.iter().filter_map(OnceLock::get);
        let gauges = registries.map(|registry| registry.register_gauge(key, metadata));
        Gauge::from_arc(Arc::new(Gauges(gauges.collect())))
    }

    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        current().describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        current().describe_gauge(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        current().describe_histogram(name, unit, help);
    }
}

struct Gauges(Vec<Gauge>);

impl GaugeFn for Gauges {
    fn increment(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.increment(value));
    }

    fn decrement(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.decrement(value));
    }

    fn set(&self, value: f64) {
        self.0.iter().for_each(|gauge| gauge.set(value));
    }
}
