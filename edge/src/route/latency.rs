//! Message latency metrics between this edge and one home region. Each message is measured once,
//! regardless of the number of recipients.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lru::LruCache;
use metrics::Histogram;
use parking_lot::Mutex;
use wire::ConversationId;
use wire::change::Event;
use wire::command::{Answer, Delivery, Refusal};

/// The number of acknowledged messages whose delivery is awaited. The oldest is then forgotten,
/// because a conversation without a session at this edge is never delivered here.
const UNDELIVERED_MAX: NonZeroUsize = NonZeroUsize::new(2_048).expect("the value is non-zero");

/// The histograms of one home region, resolved once per link.
pub(super) struct Latency {
    ack: Histogram,
    deliver: Histogram,
    send_to_deliver: Histogram,
    /// The times at which this edge received its own clients' messages, by conversation and seq.
    undelivered: Mutex<LruCache<(ConversationId, u64), Instant>>,
    /// The times of deliveries whose ack may follow, because a voter delivers before the owner replies.
    unacknowledged: Mutex<LruCache<(ConversationId, u64), Instant>>,
}

impl Latency {
    pub(super) fn new(home: String, is_local: bool) -> Self {
        let scope = if is_local { "local" } else { "remote" };
        Self {
            ack: metrics::histogram!("hearth_edge_ack_seconds", "home" => home.clone()),
            deliver: metrics::histogram!("hearth_edge_feed_latency_seconds", "home" => home),
            send_to_deliver: metrics::histogram!("hearth_delivery_seconds", "scope" => scope),
            undelivered: Mutex::new(LruCache::sparse(UNDELIVERED_MAX)),
            unacknowledged: Mutex::new(LruCache::sparse(UNDELIVERED_MAX)),
        }
    }

    /// Wraps a callback to measure the time until a message is acknowledged, including takeovers.
    pub(super) fn until_ack<F: FnOnce(Result<Answer, Refusal>)>(
        self: &Arc<Self>,
        conversation: ConversationId,
        started: Instant,
        reply: F,
    ) -> impl FnOnce(Result<Answer, Refusal>) + use<F> {
        let latency = self.clone();
        move |result| {
            if result.is_ok() {
                latency.ack.record(started.elapsed());
            }
            if let Ok(Answer::Ack(ack)) = &result
                && !ack.duplicate
            {
                latency.on_ack((conversation, ack.seq), started);
            }
            reply(result);
        }
    }

    fn on_ack(&self, message: (ConversationId, u64), sent_at: Instant) {
        let delivered_at = self.unacknowledged.lock().pop(&message);
        match delivered_at.and_then(|at| at.checked_duration_since(sent_at)) {
            Some(elapsed) => self.send_to_deliver.record(elapsed),
            None => _ = self.undelivered.lock().put(message, sent_at),
        }
    }

    fn on_delivery(&self, message: (ConversationId, u64), has_requests: bool) {
        let sent_at = self.undelivered.lock().pop(&message);
        match sent_at {
            Some(sent_at) => self.send_to_deliver.record(sent_at.elapsed()),
            None if has_requests => _ = self.unacknowledged.lock().put(message, Instant::now()),
            None => self.unacknowledged.lock().clear(),
        }
    }

    /// Records the delay since the owner's timestamp, which includes the clock skew between the
    /// nodes. For a message that was sent through this edge, also records the time since the send.
    pub(super) fn record_deliveries(
        &self,
        deliveries: &[Delivery],
        now_ms: u64,
        has_requests: bool,
    ) {
        for Delivery { change, .. } in deliveries {
            if let Event::Message(message) = &change.event {
                self.on_delivery((change.conversation, message.seq), has_requests);
                self.deliver.record(Duration::from_millis(now_ms.saturating_sub(change.ts_ms)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Samples(Mutex<Vec<f64>>);

    impl metrics::HistogramFn for Samples {
        fn record(&self, value: f64) {
            self.0.lock().push(value);
        }
    }

    #[test]
    fn a_delivery_is_measured_whether_it_precedes_or_follows_its_ack() {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let (samples, sent_at) = (Arc::new(Samples::default()), Instant::now());
        let mut latency = Latency::new("far".into(), false);
        latency.send_to_deliver = Histogram::from_arc(samples.clone());
        latency.on_ack((group, 1), sent_at);
        for seq in 1..=3 {
            latency.on_delivery((group, seq), true);
        }
        assert_eq!(samples.0.lock().len(), 1);
        latency.on_ack((group, 2), sent_at);
        assert_eq!(samples.0.lock().len(), 2);
    }
}
