//! Registers the series of the catalogue. A counter that first appears with its first event has no
//! earlier sample, so `increase()` would miss that event.

use metrics::Label;
use topology::World;
use wire::{NodeId, NodeRole};

use super::help::{Kind, METRICS, Nodes};
use super::labels::QUEUES;

/// Registers the help text of every metric with the global recorder.
pub(super) fn describe() {
    for (name, kind, _, _, help) in METRICS {
        match kind {
            Kind::Counter => metrics::describe_counter!(*name, *help),
            Kind::Gauge => metrics::describe_gauge!(*name, *help),
            Kind::Histogram => metrics::describe_histogram!(*name, *help),
        }
    }
}

/// Registers every series of `nodes` in the current scope, at 0. Existing series keep their values.
pub fn declare(world: &World, nodes: &[NodeId]) {
    describe();
    for (name, kind, exported_by, labels, _) in METRICS {
        let is_exported = match exported_by {
            Nodes::All => true,
            Nodes::Edge => nodes.iter().any(|node| node.role == NodeRole::Edge),
            Nodes::Core => nodes.iter().any(|node| node.role != NodeRole::Edge),
            Nodes::Local => nodes.len() > 1,
        };
        if !is_exported {
            continue;
        }
        let mut series: Vec<Vec<Label>> = vec![Vec::new()];
        for (key, values) in *labels {
            let prefixes = std::mem::take(&mut series);
            for value in values.resolve(world, nodes) {
                let label = [Label::new(*key, value)];
                series.extend(prefixes.iter().map(|prefix| [&prefix[..], &label[..]].concat()));
            }
        }
        for labels in series {
            match kind {
                Kind::Counter => drop(metrics::counter!(*name, labels)),
                Kind::Gauge => drop(metrics::gauge!(*name, labels)),
                Kind::Histogram => drop(metrics::histogram!(*name, labels)),
            }
        }
    }
}

/// Updates the gauges of all queues.
pub(super) fn sample_queues() {
    let samples = telemetry::queue::sample();
    for &queue in QUEUES {
        let sample = samples.get(queue).copied().unwrap_or_default();
        metrics::gauge!("hearth_queue_depth", "queue" => queue).set(sample.depth);
        metrics::gauge!("hearth_queue_capacity", "queue" => queue).set(sample.capacity);
        metrics::gauge!("hearth_queue_utilization_ratio", "queue" => queue).set(sample.utilization);
    }
}
