//! The samples of all nodes, summed per second. Backs `/v1/mesh/history` and `/v1/mesh/latency`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::histogram::{Histogram, Quantiles};
use super::report::{HISTORY_S, LATENCY_S, LIST_MAX, Sample};

/// Number of most recent seconds that are omitted, because some nodes have not reported them yet.
const INCOMPLETE_S: u64 = 2;
/// Samples that are more than this many seconds in the future are dropped.
const FUTURE_S_MAX: u64 = 60;

/// An edge's region and a home region.
type Path = (String, String);

#[derive(Default)]
pub(super) struct History {
    sums: BTreeMap<u64, Sample>,
    paths: BTreeMap<u64, BTreeMap<Path, Durations>>,
}

#[derive(Default)]
struct Durations {
    ack: Histogram,
    deliver: Histogram,
}

/// One second of metrics for the whole mesh.
#[derive(Serialize)]
pub(super) struct MeshSample {
    at_ms: u64,
    sessions: u64,
    commits: u64,
    commit_ms: Option<Quantiles>,
    acks: u64,
    ack_ms: Option<Quantiles>,
    deliveries: u64,
    behind: u64,
    refused: BTreeMap<String, u64>,
    lag: u64,
}

/// Latency over the last minute between the edges of one region and one home region.
#[derive(Serialize)]
pub(super) struct Latency {
    from: String,
    home: String,
    ack_ms: Option<Quantiles>,
    deliver_ms: Option<Quantiles>,
    /// Number of acknowledged messages.
    n: u64,
}

impl History {
    /// Adds the samples of a node in region `from`, and evicts expired samples.
    pub(super) fn add(&mut self, from: &str, samples: &[Sample], now_s: u64) {
        for sample in samples.iter().filter(|sample| sample.at_s <= now_s + FUTURE_S_MAX) {
            add(self.sums.entry(sample.at_s).or_default(), sample);
            let paths = self.paths.entry(sample.at_s).or_default();
            for (home, ack) in &sample.ack_by_home {
                paths.entry((from.to_owned(), home.clone())).or_default().ack.add(ack);
            }
            for (home, deliver) in &sample.deliver_by_home {
                paths.entry((from.to_owned(), home.clone())).or_default().deliver.add(deliver);
            }
        }
        self.sums = self.sums.split_off(&now_s.saturating_sub(HISTORY_S as u64));
        self.paths = self.paths.split_off(&now_s.saturating_sub(LATENCY_S as u64));
    }

    pub(super) fn seconds(&self, window_s: u64, now_s: u64) -> Vec<MeshSample> {
        let end = (now_s + 1).saturating_sub(INCOMPLETE_S);
        let seconds =
            self.sums.range(end.saturating_sub(window_s)..end).map(|(at_s, sum)| MeshSample {
                at_ms: at_s * 1_000,
                sessions: sum.sessions,
                commits: sum.commit.count(),
                commit_ms: sum.commit.quantiles(),
                acks: sum.ack.count(),
                ack_ms: sum.ack.quantiles(),
                deliveries: sum.deliveries,
                behind: sum.behind,
                refused: sum.refused.iter().cloned().collect(),
                lag: sum.lag,
            });
        seconds.collect()
    }

    pub(super) fn latencies(&self, now_s: u64) -> Vec<Latency> {
        let mut sums = BTreeMap::<&Path, Durations>::new();
        let recent = self.paths.range(now_s.saturating_sub(LATENCY_S as u64)..);
        for (path, durations) in recent.flat_map(|(_, paths)| paths) {
            let sum = sums.entry(path).or_default();
            sum.ack.add(&durations.ack);
            sum.deliver.add(&durations.deliver);
        }
        let latencies = sums.into_iter().map(|((from, home), sum)| Latency {
            from: from.clone(),
            home: home.clone(),
            ack_ms: sum.ack.quantiles(),
            deliver_ms: sum.deliver.quantiles(),
            n: sum.ack.count(),
        });
        latencies.collect()
    }
}

fn add(sum: &mut Sample, sample: &Sample) {
    sum.sessions = sum.sessions.saturating_add(sample.sessions);
    sum.deliveries = sum.deliveries.saturating_add(sample.deliveries);
    sum.behind = sum.behind.saturating_add(sample.behind);
    sum.lag = sum.lag.max(sample.lag);
    sum.commit.add(&sample.commit);
    sum.ack.add(&sample.ack);
    for (code, count) in &sample.refused {
        if let Some((_, total)) = sum.refused.iter_mut().find(|(known, _)| known == code) {
            *total = total.saturating_add(*count);
        } else if sum.refused.len() < LIST_MAX {
            sum.refused.push((code.clone(), *count));
        }
    }
}
