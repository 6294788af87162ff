//! Counts a sender's messages in a conversation by their timestamps in the log, so that a consumer
//! that is catching up does not detect a false flood.

use std::num::NonZeroUsize;

use lru::LruCache;
use wire::{ConversationId, UserId};

/// The highest message count that a rule may specify.
pub(super) const MESSAGES_MAX: usize = 100;
/// Maximum number of senders tracked per shard. The least recently active sender is evicted and
/// starts again from zero.
const SENDERS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).expect("the value is non-zero");

/// The timestamps of each sender's most recent messages.
pub(crate) struct RecentSends(LruCache<(ConversationId, UserId), Vec<u64>>);

impl RecentSends {
    pub(crate) fn new() -> Self {
        Self(LruCache::sparse(SENDERS_MAX))
    }

    /// Records a message and returns the timestamps of the sender's earlier messages. Must be
    /// called in log order.
    pub(crate) fn record(&mut self, id: ConversationId, sender: &UserId, ts_ms: u64) -> Vec<u64> {
        let times = self.0.get_or_insert_mut((id, sender.clone()), Vec::new);
        let earlier = times.clone();
        if times.len() == MESSAGES_MAX {
            times.remove(0);
        }
        times.push(ts_ms);
        earlier
    }

    pub(crate) fn forget(&mut self, id: ConversationId, sender: &UserId) {
        self.0.pop(&(id, sender.clone()));
    }
}

/// Returns the number of timestamps within the window that ends at `ts_ms`.
pub(super) fn count_within(earlier_ms: &[u64], ts_ms: u64, window_ms: u64) -> usize {
    let earlier_ms = earlier_ms.iter().filter(|ms| !conversation::dates::is_future(**ms, ts_ms));
    earlier_ms.filter(|earlier| ts_ms.saturating_sub(**earlier) < window_ms).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_are_counted_separately_with_bounded_memory() {
        let id = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let (mut sends, ann) = (RecentSends::new(), UserId::new("ann").unwrap());
        for ts_ms in 0..150 {
            sends.record(id, &ann, ts_ms);
        }
        assert_eq!(sends.record(id, &ann, 150), (50..150).collect::<Vec<_>>());
        for other in 0..SENDERS_MAX.get() {
            assert!(sends.record(id, &UserId::new(other.to_string()).unwrap(), 151).is_empty());
        }
        assert!(sends.record(id, &ann, 152).is_empty());
    }
}
