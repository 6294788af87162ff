//! LRU cache of a shard's conversations, bounded by count and by bytes. A conversation is loaded
//! from the projections on first use, and can be evicted once it is fully projected.
//!
//! The ID of a nonexistent conversation does not count toward the limits, and is removed as soon as
//! its requests have been served. Requests for guessed IDs therefore cannot evict anything. Only
//! the last few direct conversations and tables stay, because a creation or another query usually
//! follows.

use std::collections::VecDeque;

use conversation::request_queue::RequestQueue;
use lru::LruCache;
use tokio::sync::oneshot;
use wire::{ConversationId, ShardId};

use super::early_reads::EarlyReads;
use super::entry::Entry;
use super::queued::QueuedRequest;
use super::relocation::PendingOffer;

/// Maximum number of busy entries that one eviction pass skips. If that many are in use, the cache
/// exceeds its limits instead.
const CANDIDATES_MAX: usize = 8;
/// Maximum number of nonexistent conversations that are kept for their creation.
const UNCREATED_MAX: usize = 128;

/// The cached state and the request queue of one conversation.
pub(super) struct CacheSlot {
    /// `None` while the conversation is being loaded from the store.
    pub(super) entry: Option<Entry>,
    pub(super) queue: RequestQueue<QueuedRequest>,
    /// Present while the conversation is loaded ahead of a takeover or a move.
    pub(super) early: Option<Box<EarlyLoad>>,
    /// The last measured size, or 0 if the conversation is not known to exist.
    bytes: usize,
}

pub(super) struct EarlyLoad {
    pub(super) reads: EarlyReads,
    /// For a move, its generation.
    pub(super) generation: Option<u64>,
    /// Passes the offer of that move to the load, which is waiting for it.
    pub(super) offer: Option<oneshot::Sender<PendingOffer>>,
}

impl CacheSlot {
    fn new(incarnation: u32) -> Self {
        Self { entry: None, queue: RequestQueue::new(incarnation), early: None, bytes: 0 }
    }

    /// Returns whether the conversation is moving to `shard`, or was announced to do so.
    pub(super) fn awaits_arrival(&self, shard: ShardId) -> bool {
        let location = self.entry.as_ref().map(|entry| entry.conversation.location());
        let first = self.queue.first().zip(self.entry.as_ref());
        self.is_announced()
            || first.is_some_and(|(first, entry)| first.awaits_move(&entry.conversation, shard))
            || location.is_some_and(|it| !it.arrived && it.placement.shard == shard)
    }

    pub(super) fn is_announced(&self) -> bool {
        self.early.as_ref().is_some_and(|early| early.generation.is_some())
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.entry.as_ref().is_some_and(Entry::is_fully_projected)
    }

    fn estimated_bytes(&self) -> usize {
        let existing = self.entry.as_ref().filter(|entry| entry.conversation.head_ver() > 0);
        existing.map_or(0, |it| it.conversation.estimated_bytes() + it.recent.estimated_bytes())
    }
}

pub(super) struct ConversationCache {
    slots: LruCache<ConversationId, CacheSlot>,
    count_max: usize,
    bytes_max: usize,
    /// The sum of the measured sizes of all slots.
    bytes: usize,
    /// The number of slots whose conversation exists.
    existing: usize,
    /// The conversations that were last kept for their creation, oldest first.
    uncreated: VecDeque<ConversationId>,
    last_incarnation: u32,
}

impl ConversationCache {
    pub(super) fn new(count_max: usize, bytes_max: usize) -> Self {
        Self {
            // Only idle conversations may be evicted, so `evict_idle` enforces the bounds.
            slots: LruCache::unbounded(),
            count_max,
            bytes_max,
            bytes: 0,
            existing: 0,
            uncreated: VecDeque::new(),
            last_incarnation: 0,
        }
    }

    /// Returns the slot of a conversation, creating it if necessary, and whether it already
    /// existed.
    pub(super) fn slot(&mut self, id: ConversationId) -> (&mut CacheSlot, bool) {
        let new = !self.slots.contains(&id);
        if new {
            self.last_incarnation = self.last_incarnation.wrapping_add(1);
        }
        let incarnation = self.last_incarnation;
        (self.slots.get_or_insert_mut(id, || CacheSlot::new(incarnation)), !new)
    }

    /// Returns the slot of a conversation, if any, without updating the LRU order.
    pub(super) fn peek(&mut self, id: &ConversationId) -> Option<&mut CacheSlot> {
        self.slots.peek_mut(id)
    }

    /// Like [`Self::peek`], but returns the loaded conversation.
    pub(super) fn entry(&mut self, id: &ConversationId) -> Option<&mut Entry> {
        self.peek(id)?.entry.as_mut()
    }

    /// Resets the slot of a conversation that is being reloaded. Queued requests are kept, but
    /// their lookup results are discarded as stale.
    pub(super) fn reset(&mut self, id: ConversationId) -> &mut CacheSlot {
        let old = self.pop(&id);
        let (slot, _) = self.slot(id);
        if let Some(old) = old {
            slot.entry = old.entry;
            slot.queue.adopt(old.queue, QueuedRequest::reset_lookup);
        }
        slot
    }

    pub(super) fn remove(&mut self, id: &ConversationId) {
        self.pop(id);
    }

    fn pop(&mut self, id: &ConversationId) -> Option<CacheSlot> {
        let slot = self.slots.pop(id)?;
        self.subtract_slot(&slot);
        Some(slot)
    }

    fn subtract_slot(&mut self, slot: &CacheSlot) {
        self.bytes -= slot.bytes;
        self.existing -= usize::from(slot.bytes > 0);
    }

    /// Updates the size of a conversation, and evicts others if a limit is exceeded.
    pub(super) fn measure(&mut self, id: &ConversationId) {
        let Some(slot) = self.slots.peek_mut(id) else { return };
        let before = slot.bytes;
        let now = slot.estimated_bytes();
        slot.bytes = now;
        self.bytes = self.bytes - before + now;
        self.existing = self.existing - usize::from(before > 0) + usize::from(now > 0);
        self.evict_idle();
    }

    /// Removes the slot of a nonexistent conversation once it has no queued requests.
    pub(super) fn remove_if_nonexistent(&mut self, id: &ConversationId) {
        if self.slots.peek(id).is_some_and(|slot| slot.is_idle() && slot.estimated_bytes() == 0) {
            self.pop(id);
        }
    }

    /// Like [`Self::remove_if_nonexistent`], but only after [`UNCREATED_MAX`] others have been kept.
    pub(super) fn keep_for_creation(&mut self, id: ConversationId) {
        let is_uncreated = self.slots.peek(&id).is_some_and(|slot| slot.estimated_bytes() == 0);
        if is_uncreated && !self.uncreated.contains(&id) {
            self.uncreated.push_back(id);
        }
        if self.uncreated.len() > UNCREATED_MAX
            && let Some(oldest) = self.uncreated.pop_front()
        {
            self.remove_if_nonexistent(&oldest);
        }
    }

    pub(super) fn slots(&mut self) -> impl Iterator<Item = &mut CacheSlot> {
        self.slots.iter_mut().map(|(_, slot)| slot)
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns an upper estimate of the memory used by all cached conversations.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_over_limit(&self) -> bool {
        self.existing > self.count_max || self.bytes > self.bytes_max
    }

    /// Evicts idle conversations in LRU order until the cache is within its limits.
    fn evict_idle(&mut self) {
        let mut candidates = CANDIDATES_MAX;
        // The conversation in use is kept regardless of its size.
        while self.is_over_limit() && self.existing > 1 && candidates > 0 {
            let Some((id, slot)) = self.slots.pop_lru() else { return };
            if slot.is_idle() {
                self.subtract_slot(&slot);
            } else {
                candidates -= 1;
                self.slots.put(id, slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use conversation::sequencer::Conversation;
    use wire::change::{Change, Created, Event, Role};
    use wire::{
        ConversationKind, Durability, Epoch, Position, RegionId, ShardId, Slot, TenantId, UserId,
        ZoneId,
    };

    use super::*;

    fn id(n: u8) -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
    }

    fn created(n: u8) -> Conversation {
        let (tenant, by) = (TenantId::new("t").unwrap(), UserId::new("ann").unwrap());
        let members = vec![(by.clone(), Role::Owner)];
        let event =
            Event::Created(Created { tenant, name: None, by, members, follows_members: false });
        let created = Change { conversation: id(n), ver: 1, epoch: Epoch(1), ts_ms: 1, event };
        let mut conversation = Conversation::empty(id(n));
        conversation.apply(&created, Position::default()).unwrap();
        conversation
    }

    fn load_as(cache: &mut ConversationCache, n: u8, conversation: Conversation) {
        let (slot, _) = cache.slot(id(n));
        slot.entry = Some(Entry::new(conversation, Slot(0)));
        cache.measure(&id(n));
        cache.remove_if_nonexistent(&id(n));
    }

    fn load(cache: &mut ConversationCache, n: u8) {
        load_as(cache, n, created(n));
    }

    #[test]
    fn guessed_ids_evict_nothing_and_leave_no_entries() {
        let mut cache = ConversationCache::new(2, usize::MAX);
        load(&mut cache, 1);
        load(&mut cache, 2);
        for guess in 3..=250 {
            load_as(&mut cache, guess, Conversation::empty(id(guess)));
        }
        assert!(cache.peek(&id(1)).is_some() && cache.peek(&id(2)).is_some());
        assert_eq!((cache.len(), cache.existing), (2, 2));
    }

    #[test]
    fn least_recently_used_entries_are_evicted_over_the_byte_limit() {
        let one = created(1).estimated_bytes();
        let mut cache = ConversationCache::new(1_000, 3 * one);
        for n in 1..=3 {
            load(&mut cache, n);
        }
        assert_eq!((cache.len(), cache.bytes()), (3, 3 * one));
        cache.slot(id(1));
        load(&mut cache, 4);
        assert!(cache.bytes() <= 3 * one, "{}", cache.bytes());
        assert!(cache.peek(&id(2)).is_none(), "the least recently used entry is evicted");
        assert!(cache.peek(&id(1)).is_some() && cache.peek(&id(4)).is_some());
    }

    #[test]
    fn a_loading_entry_or_the_only_entry_is_not_evicted() {
        let mut cache = ConversationCache::new(1_000, 1);
        load(&mut cache, 1);
        assert_eq!(cache.len(), 1);
        cache.slot(id(2));
        load(&mut cache, 3);
        assert!(cache.peek(&id(1)).is_none());
        assert!(cache.peek(&id(2)).is_some(), "being loaded");
    }

    #[test]
    fn the_count_is_bounded_and_removed_entries_are_not_counted() {
        let mut cache = ConversationCache::new(2, usize::MAX);
        for n in 1..=5 {
            load(&mut cache, n);
        }
        assert_eq!(cache.len(), 2);
        cache.remove(&id(4));
        cache.remove(&id(5));
        assert_eq!((cache.len(), cache.bytes()), (0, 0));
    }
}
