//! Message latency metrics between this edge and one home region. Each message is measured once,
//! regardless of the number of recipients.

use std::time::{Duration, Instant};

use metrics::Histogram;
use wire::change::Event;
use wire::command::{Answer, Delivery, Refusal};

/// The histograms of one home region, resolved once per link.
pub(super) struct Latency {
    ack: Histogram,
    deliver: Histogram,
}

impl Latency {
    pub(super) fn new(home: String) -> Self {
        Self {
            ack: metrics::histogram!("hearth_edge_ack_seconds", "home" => home.clone()),
            deliver: metrics::histogram!("hearth_edge_deliver_seconds", "home" => home),
        }
    }

    /// Wraps a callback to measure the time until a message is acknowledged, including takeovers.
    pub(super) fn until_ack<F: FnOnce(Result<Answer, Refusal>)>(
        &self,
        started: Instant,
        reply: F,
    ) -> impl FnOnce(Result<Answer, Refusal>) + use<F> {
        let ack = self.ack.clone();
        move |result| {
            if result.is_ok() {
                ack.record(started.elapsed());
            }
            reply(result);
        }
    }

    /// Records the delay since the owner's timestamp, which includes the clock skew between the
    /// nodes.
    pub(super) fn record_deliveries(&self, deliveries: &[Delivery], now_ms: u64) {
        for Delivery { change, .. } in deliveries {
            if matches!(change.event, Event::Message(_)) {
                self.deliver.record(Duration::from_millis(now_ms.saturating_sub(change.ts_ms)));
            }
        }
    }
}
