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
}

impl Latency {
    pub(super) fn new(home: String, is_local: bool) -> Self {
        let scope = if is_local { "local" } else { "remote" };
        Self {
            ack: metrics::histogram!("hearth_edge_ack_seconds", "home" => home.clone()),
            deliver: metrics::histogram!("hearth_edge_feed_latency_seconds", "home" => home),
            send_to_deliver: metrics::histogram!("hearth_delivery_seconds", "scope" => scope),
            undelivered: Mutex::new(LruCache::sparse(UNDELIVERED_MAX)),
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
                latency.undelivered.lock().put((conversation, ack.seq), started);
            }
            reply(result);
        }
    }

    /// Records the delay since the owner's timestamp, which includes the clock skew between the
    /// nodes. For a message that was sent through this edge, also records the time since the send.
    pub(super) fn record_deliveries(&self, deliveries: &[Delivery], now_ms: u64) {
        let mut undelivered = self.undelivered.lock();
        for Delivery { change, .. } in deliveries {
            if let Event::Message(message) = &change.event {
                if let Some(sent_at) = undelivered.pop(&(change.conversation, message.seq)) {
                    self.send_to_deliver.record(sent_at.elapsed());
                }
                self.deliver.record(Duration::from_millis(now_ms.saturating_sub(change.ts_ms)));
            }
        }
    }
}
