//! How long messages take between this edge and one home. Each message is measured once, however
//! many sessions get it. Nothing is decided by these times.

use std::time::{Duration, Instant};

use metrics::Histogram;
use wire::change::Event;
use wire::command::{Answer, Delivery, Refusal};

/// The histograms of one home region, looked up once for each link.
pub(super) struct Latency {
    ack: Histogram,
    deliver: Histogram,
}

impl Latency {
    pub(super) fn to(home: String) -> Self {
        Self {
            ack: metrics::histogram!("hearth_edge_ack_seconds", "home" => home.clone()),
            deliver: metrics::histogram!("hearth_edge_deliver_seconds", "home" => home),
        }
    }

    /// Measures a message until its acknowledgement, across takeovers.
    pub(super) fn until_ack<F: FnOnce(Result<Answer, Refusal>)>(
        &self,
        started: Instant,
        to: F,
    ) -> impl FnOnce(Result<Answer, Refusal>) + use<F> {
        let ack = self.ack.clone();
        move |result| {
            if result.is_ok() {
                ack.record(started.elapsed());
            }
            to(result);
        }
    }

    /// Measures from the owner's stamp, so the difference of the two clocks is in it.
    pub(super) fn arrived(&self, deliveries: &[Delivery], now_ms: u64) {
        for Delivery { change, .. } in deliveries {
            if matches!(change.event, Event::Message(_)) {
                self.deliver.record(Duration::from_millis(now_ms.saturating_sub(change.ts_ms)));
            }
        }
    }
}
