use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;
use wire::ConversationId;
use wire::command::Actor;
use wire::limits::TYPING_INTERVAL_MS;

/// Maximum number of devices in [`HttpTyping`]. The least recently active one is evicted.
const DEVICES_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");

/// The [`Typing`] state of the devices that send typing signals over HTTP.
pub(crate) struct HttpTyping(Mutex<LruCache<Actor, Typing>>);

impl Default for HttpTyping {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(DEVICES_MAX)))
    }
}

impl HttpTyping {
    /// See [`Typing::should_forward`]. The first signal of a device is always forwarded, because a
    /// stop may follow a start that went to another edge.
    pub(crate) fn should_forward(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        active: bool,
        now_ms: u64,
    ) -> bool {
        let mut devices = self.0.lock();
        let is_first = !devices.contains(actor);
        let typing = devices.get_or_insert_mut(actor.clone(), Typing::default);
        typing.should_forward(conversation, active, now_ms) || is_first
    }

    /// Forgets the devices that are no longer throttled.
    pub(crate) fn evict_expired(&self, now_ms: u64) {
        let mut devices = self.0.lock();
        while let Some((_, Typing(last))) = devices.peek_lru()
            && last.is_none_or(|(_, sent_ms)| sent_ms + TYPING_INTERVAL_MS <= now_ms)
        {
            devices.pop_lru();
        }
    }
}

/// The conversation and time of a session's last forwarded typing signal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Typing(Option<(ConversationId, u64)>);

impl Typing {
    /// Returns whether to forward a typing signal. Starts are forwarded at most once per
    /// [`TYPING_INTERVAL_MS`], and a stop only after a start.
    pub(crate) fn should_forward(
        &mut self,
        conversation: ConversationId,
        active: bool,
        now_ms: u64,
    ) -> bool {
        let last = self.0.filter(|(last, _)| *last == conversation).map(|(_, sent_ms)| sent_ms);
        self.0 = if active { Some((conversation, now_ms)) } else { None };
        match (last, active) {
            (Some(sent_ms), true) if now_ms.saturating_sub(sent_ms) < TYPING_INTERVAL_MS => {
                self.0 = Some((conversation, sent_ms));
                false
            }
            (last, active) => active || last.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

    use super::*;

    fn conversation(n: u8) -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
    }

    #[test]
    fn typing_is_forwarded_every_two_seconds_and_its_end_once() {
        let mut typing = Typing::default();
        let mut should_forward =
            |n, active, now_ms| typing.should_forward(conversation(n), active, now_ms);
        assert!(!should_forward(1, false, 0), "typing has not started");
        assert!(should_forward(1, true, 0));
        assert!(!should_forward(1, true, 1_999));
        assert!(should_forward(1, true, 2_000));
        assert!(should_forward(2, true, 2_001), "another conversation");
        assert!(should_forward(2, false, 2_002));
        assert!(!should_forward(2, false, 2_003));
        assert!(should_forward(2, true, 2_004));
    }
}
