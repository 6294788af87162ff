//! Counts a sender's messages in a conversation by their times in the log. So a consumer that
//! catches up sees no flood where there was none.

use lru::LruCache;
use wire::{ConversationId, UserId};

/// The highest count that a rule may name.
pub(super) const MESSAGES_MAX: usize = 100;
/// Senders of one shard. When full, the sender who was silent longest starts from zero.
const SENDERS_MAX: usize = 4_096;

/// The times of the last messages of each sender.
pub(crate) struct RecentSends(LruCache<(ConversationId, UserId), Vec<u64>>);

impl RecentSends {
    pub(crate) fn new() -> Self {
        // A cache with a capacity would allocate it at once, in every shard.
        Self(LruCache::unbounded())
    }

    /// Notes a message, in log order. Returns the times of the sender's messages before it.
    pub(crate) fn note(&mut self, id: ConversationId, sender: &UserId, ts_ms: u64) -> Vec<u64> {
        let times = self.0.get_or_insert_mut((id, sender.clone()), Vec::new);
        let earlier = times.clone();
        if times.len() == MESSAGES_MAX {
            times.remove(0);
        }
        times.push(ts_ms);
        if self.0.len() > SENDERS_MAX {
            self.0.pop_lru();
        }
        earlier
    }
}

/// How many of these times lie in the window that ends at `ts_ms`.
pub(super) fn within(earlier_ms: &[u64], ts_ms: u64, window_ms: u64) -> usize {
    earlier_ms.iter().filter(|earlier| ts_ms.saturating_sub(**earlier) < window_ms).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_are_counted_apart_and_within_bounds() {
        let id = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let (mut sends, ann) = (RecentSends::new(), UserId::new("ann").unwrap());
        for ts_ms in 0..150 {
            sends.note(id, &ann, ts_ms);
        }
        assert_eq!(sends.note(id, &ann, 150), (50..150).collect::<Vec<_>>());
        for other in 0..SENDERS_MAX {
            assert!(sends.note(id, &UserId::new(other.to_string()).unwrap(), 151).is_empty());
        }
        assert!(sends.note(id, &ann, 152).is_empty());
    }
}
