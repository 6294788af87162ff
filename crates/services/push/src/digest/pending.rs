//! The messages that wait for a user's next digest. Performs no I/O and stores no content.

use conversation::dates;
use serde::{Deserialize, Serialize};
use wire::{ConversationId, UserId};

/// A digest covers this many of a conversation's newest messages.
const PER_CONVERSATION_MAX: usize = 5;
/// Maximum number of messages. A further one evicts the oldest.
const ITEMS_MAX: usize = 100;
/// A timer holds back a log cursor, so a longer wait is split.
const TIMER_MS_MAX: u64 = 60 * 60 * 1000;
const INTERVAL_MS_MAX: u64 = 8 * 60 * 60 * 1000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) user: UserId,
    /// The time of the next check, or `None` if nothing is waiting.
    pub(crate) due_ms: Option<u64>,
    /// The number of failed attempts in a row.
    pub(super) failures: u32,
    pub(super) streak: Streak,
    /// Oldest first. The items of the last digest stay, so that a replayed log cannot repeat it.
    pub(super) items: Vec<Item>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) conversation: ConversationId,
    pub(super) seq: u64,
    /// The time from which the message may be reported.
    pub(super) ready_ms: u64,
    pub(super) needs_email: bool,
    pub(super) needs_webhook: bool,
}

/// The digests that were sent during the user's current absence.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Streak {
    count: u32,
    last_ms: u64,
    /// The fingerprint of the edges when the user could last have been present. `None` once their
    /// absence is certain, so that frequent restarts cannot postpone a digest for ever.
    #[serde(default)]
    pub(super) edges: Option<u64>,
}

impl Streak {
    /// Returns the time until another digest may be sent. The interval doubles with each one, and
    /// starts over after the user's return or a long silence.
    pub(super) fn wait_ms(&mut self, delay_ms: u64, idle_ms: u64, edges: u64, now_ms: u64) -> u64 {
        // Only an edge's memory has the end of a session, which may have lasted until it stopped.
        let may_be_forgotten = self.edges.is_some_and(|known| known != edges);
        let absent_ms = if may_be_forgotten { 0 } else { idle_ms };
        self.edges = (idle_ms < delay_ms).then_some(edges);
        let elapsed_ms = now_ms.abs_diff(self.last_ms);
        if elapsed_ms > idle_ms.min(2 * INTERVAL_MS_MAX) {
            self.count = 0;
        }
        let interval_ms = self.count.checked_sub(1).map_or(0, |count| delay_ms << count.min(16));
        let backoff_ms = interval_ms.min(INTERVAL_MS_MAX).saturating_sub(elapsed_ms);
        backoff_ms.max(delay_ms.saturating_sub(absent_ms))
    }

    pub(super) fn record(&mut self, now_ms: u64) {
        *self = Self { count: self.count + 1, last_ms: now_ms, edges: None };
    }
}

impl Item {
    pub(super) fn is_waiting(&self) -> bool {
        self.needs_email || self.needs_webhook
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.conversation, self.seq) == (other.conversation, other.seq)
    }
}

impl Pending {
    pub(crate) const KEY: &str = "push/digest";

    pub(super) fn new(user: UserId) -> Self {
        Self { user, due_ms: None, failures: 0, streak: Streak::default(), items: Vec::new() }
    }

    pub(super) fn add(&mut self, new: Item, now_ms: u64) {
        if self.items.iter().any(|it| it.is_same(&new)) {
            return;
        }
        // Later times are those of a clock that was ahead.
        for item in &mut self.items {
            if dates::is_future(item.ready_ms, new.ready_ms) {
                item.ready_ms = new.ready_ms;
            }
        }
        self.due_ms.take_if(|due_ms| dates::is_future(*due_ms, now_ms + TIMER_MS_MAX));
        self.items.push(new);
        self.due_ms.get_or_insert(new.ready_ms.min(now_ms + TIMER_MS_MAX));
        let mut group: Vec<usize> = (0..self.items.len()).collect();
        group.retain(|index| self.items[*index].conversation == new.conversation);
        if group.len() > PER_CONVERSATION_MAX {
            self.evict(group[0], group[1]);
        } else if self.items.len() > ITEMS_MAX {
            self.evict(0, 1);
        }
    }

    /// The heir takes over the time, so that a flood cannot postpone the digest for ever.
    fn evict(&mut self, index: usize, heir: usize) {
        if self.items[index].is_waiting() {
            self.items[heir].ready_ms = self.items[index].ready_ms;
        }
        self.items.remove(index);
    }

    /// Stores the result of a check, and sets the next timer no earlier than `not_before_ms`.
    pub(super) fn finish(&mut self, checked: &[Item], not_before_ms: u64, now_ms: u64) {
        self.items.retain(Item::is_waiting);
        for item in &mut self.items {
            *item = checked.iter().find(|it| it.is_same(item)).copied().unwrap_or(*item);
        }
        let ready_ms = self.items.iter().filter(|it| it.is_waiting()).map(|it| it.ready_ms).min();
        // The time must change, because only a write sets a timer.
        self.due_ms =
            ready_ms.map(|it| it.max(not_before_ms).clamp(now_ms + 1, now_ms + TIMER_MS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{conversation, user};

    fn item(conversation: ConversationId, seq: u64) -> Item {
        Item { conversation, seq, ready_ms: 900 + seq, needs_email: true, needs_webhook: false }
    }

    #[test]
    fn the_interval_doubles_until_the_user_returns() {
        let (mut streak, mut now_ms) = (Streak::default(), 0);
        let waits = [(); 8].map(|()| {
            let wait_ms = streak.wait_ms(900_000, u64::MAX, 0, now_ms);
            now_ms += wait_ms;
            streak.record(now_ms);
            wait_ms / 60_000
        });
        assert_eq!(waits, [0, 15, 30, 60, 120, 240, 480, 480]);
        assert_eq!(streak.wait_ms(900_000, 100_000, 0, now_ms + 200_000), 800_000);
    }

    #[test]
    fn an_absence_starts_over_once_if_an_edge_may_have_forgotten_the_user() {
        let (mut streak, unknown) = (Streak::default(), u64::MAX);
        for (idle_ms, edges, wait_ms) in
            [(0, 1, 900), (unknown, 2, 900), (unknown, 3, 0), (800, 3, 100), (900, 3, 0)]
        {
            assert_eq!(streak.wait_ms(900, idle_ms, edges, 0), wait_ms, "{idle_ms} at {edges}");
        }
    }

    #[test]
    fn a_flood_neither_postpones_the_digest_nor_evicts_other_conversations() {
        let (mut pending, [busy, quiet]) = (Pending::new(user("bob")), [1, 2].map(conversation));
        for seq in 1..=500 {
            pending.add(item(if seq == 7 { quiet } else { busy }, seq), seq);
        }
        pending.finish(&[], 0, 500);
        let seqs: Vec<_> = pending.items.iter().map(|it| it.seq).collect();
        assert_eq!((seqs, pending.due_ms), (vec![7, 496, 497, 498, 499, 500], Some(901)));
    }

    #[test]
    fn a_digest_does_not_wait_for_the_times_of_a_fast_clock() {
        const AHEAD_MS: u64 = 365 * 86_400_000;
        let (mut pending, id) = (Pending::new(user("bob")), conversation(1));
        pending.streak.record(AHEAD_MS);
        pending.add(Item { ready_ms: AHEAD_MS, ..item(id, 1) }, AHEAD_MS);
        pending.add(item(id, 2), 2);
        assert_eq!((pending.due_ms, pending.items[0].ready_ms), (Some(902), 902));
        assert_eq!(pending.streak.wait_ms(900, u64::MAX, 0, 902), 0);
    }

    #[test]
    fn a_replayed_message_is_not_reported_again_and_a_concurrent_one_is_not_lost() {
        let (mut pending, id) = (Pending::new(user("bob")), conversation(1));
        let sent = |seq| [Item { needs_email: false, ..item(id, seq) }];
        pending.add(item(id, 1), 1);
        pending.add(item(id, 2), 2);
        pending.finish(&sent(1), 0, 901);
        assert_eq!(pending.due_ms, Some(902));
        pending.finish(&sent(2), 0, 902);
        pending.add(item(id, 2), 903);
        assert_eq!(pending.due_ms, None);
    }
}
