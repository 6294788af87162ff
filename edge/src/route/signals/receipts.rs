//! Coalesces and rate-limits the receipts for the owner of one shard. Only the highest receipt per
//! session and conversation is sent.
//!
//! An owner commits receipts within about a second. Recent receipts are resent to the next owner in
//! case the previous one failed before that.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::{Duration, Instant};

use limits::{Capacity, Pool, PoolPermit};
use telemetry::queue;
use wire::command::Actor;
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::{ConversationId, TenantId, UserId};

/// Minimum interval between the receipts of one session in one conversation.
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a sent receipt is kept for resending. This exceeds the owner's commit delay.
const RETENTION: Duration = Duration::from_secs(10);
/// Maximum number of session and conversation pairs. Receipts for further pairs are dropped.
const ENTRIES: Capacity = Capacity::new(20_480).per_user(2_048);

pub(crate) struct Receipts {
    cursors: HashMap<(ConversationId, Option<u64>, Actor), Cursors>,
    entries: Pool<TenantId, UserId>,
}

impl Default for Receipts {
    fn default() -> Self {
        Self {
            cursors: HashMap::new(),
            entries: queue::pool("edge_receipts", Pool::reserving(ENTRIES)),
        }
    }
}

/// The receipts of one session, or of one device's HTTP requests, in one conversation.
struct Cursors {
    read: Cursor,
    delivered: Cursor,
    sent_at: Option<Instant>,
    _permit: PoolPermit<TenantId, UserId>,
}

/// A reported `seq`, whether it is hidden from other members, and whether the device was unattended.
type Report = (u64, bool, bool);

/// A report is never compared with one that was already sent. That one may have been beyond the
/// head, in which case the owner has lowered it.
#[derive(Clone, Copy, Default)]
struct Cursor {
    unsent: Option<Report>,
    sent: Option<Report>,
}

impl Cursor {
    /// Returns the highest report since the last call.
    fn take(&mut self) -> Option<Report> {
        self.sent = self.unsent.or(self.sent);
        self.unsent.take()
    }

    fn resend(&mut self) {
        self.unsent = self.unsent.or(self.sent);
    }
}

impl Receipts {
    /// Records a receipt. Returns false if the user, the tenant or the table has no room.
    pub(super) fn push(
        &mut self,
        session: Option<u64>,
        actor: &Actor,
        conversation: ConversationId,
        signal: Signal,
    ) -> bool {
        let Signal::Receipt { read, seq, private, away } = signal else { return false };
        let cursors = match self.cursors.entry((conversation, session, actor.clone())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let permit = self.entries.try_acquire(actor.tenant.clone(), actor.user.clone(), 1);
                let Ok(permit) = permit else { return false };
                let (read, delivered) = Default::default();
                entry.insert(Cursors { read, delivered, sent_at: None, _permit: permit })
            }
        };
        let cursor = if read { &mut cursors.read } else { &mut cursors.delivered };
        if cursor.unsent.is_none_or(|(unsent, ..)| unsent <= seq) {
            cursor.unsent = Some((seq, private, away));
        }
        true
    }

    /// Takes the receipts that are due, and evicts those past their retention.
    pub(super) fn take(&mut self, now: Instant) -> Vec<ToOwner> {
        let mut frames = Vec::new();
        self.cursors.retain(|(conversation, _, actor), cursors| {
            let elapsed = cursors.sent_at.map(|at| now.saturating_duration_since(at));
            if elapsed.is_some_and(|elapsed| elapsed < SEND_INTERVAL) {
                return true;
            }
            // A read receipt implies delivery, so it goes first and makes the other redundant. A
            // hidden read receipt goes last, so that the delivery is still announced.
            let mut updates = [(true, cursors.read.take()), (false, cursors.delivered.take())];
            if matches!(updates[0], (_, Some((_, true, _)))) {
                updates.reverse();
            }
            let updates = updates.into_iter().filter_map(|(read, report)| Some((read, report?)));
            let before = frames.len();
            frames.extend(updates.map(|(read, (seq, private, away))| ToOwner::Signal {
                actor: actor.clone(),
                conversation: *conversation,
                signal: Signal::Receipt { read, seq, private, away },
            }));
            if frames.len() > before {
                cursors.sent_at = Some(now);
            }
            frames.len() > before || elapsed.is_some_and(|elapsed| elapsed < RETENTION)
        });
        frames
    }

    /// Marks all receipts for resending, because a new owner may not have them.
    pub(super) fn begin_stream(&mut self) {
        for cursors in self.cursors.values_mut() {
            cursors.read.resend();
            cursors.delivered.resend();
            cursors.sent_at = None;
        }
    }

    /// Removes the receipts of a conversation that has moved to another shard.
    pub(super) fn take_conversation(&mut self, conversation: &ConversationId) -> Self {
        let cursors = self.cursors.extract_if(|(id, ..), _| id == conversation).collect();
        let mut taken = Self { cursors, entries: self.entries.clone() };
        taken.begin_stream();
        taken
    }

    pub(super) fn put(&mut self, taken: Self) {
        self.cursors.extend(taken.cursors);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cursors.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ShardId, TenantId, UserId, ZoneId};

    use super::*;

    fn conversation(n: u8) -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
    }

    fn push(receipts: &mut Receipts, session: u64, n: u8, read: bool, seq: u64) {
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new("ann").unwrap());
        let actor = Actor { tenant, user, device: None };
        let signal = Signal::Receipt { read, seq, private: false, away: false };
        assert!(receipts.push(Some(session), &actor, conversation(n), signal));
    }

    fn take_sorted(receipts: &mut Receipts, now: Instant) -> Vec<(u8, bool, u64)> {
        let mut taken: Vec<_> = receipts
            .take(now)
            .into_iter()
            .map(|frame| match frame {
                ToOwner::Signal {
                    conversation, signal: Signal::Receipt { read, seq, .. }, ..
                } => (conversation.unique[0], read, seq),
                other => panic!("{other:?}"),
            })
            .collect();
        taken.sort_unstable();
        taken
    }

    #[test]
    fn one_user_cannot_fill_the_table() {
        let mut receipts = Receipts::default();
        let mut push = |user: &str, session| {
            let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new(user).unwrap());
            let signal = Signal::Receipt { read: true, seq: 1, private: false, away: false };
            receipts.push(
                Some(session),
                &Actor { tenant, user, device: None },
                conversation(1),
                signal,
            )
        };
        assert_eq!(
            (0..30_000).filter(|session| push("mallory", *session)).count(),
            ENTRIES.per_user
        );
        assert!(push("ann", 30_000));
    }

    #[test]
    fn receipts_are_coalesced_per_second_and_resent_to_a_new_owner() {
        let (mut receipts, start) = (Receipts::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        push(&mut receipts, 1, 1, true, 5);
        assert_eq!(take_sorted(&mut receipts, at(0)), [(1, true, 5)]);
        for seq in [6, 9, 7] {
            push(&mut receipts, 1, 1, true, seq);
        }
        push(&mut receipts, 2, 1, false, 3);
        assert_eq!(take_sorted(&mut receipts, at(999)), [(1, false, 3)], "another session");
        assert_eq!(take_sorted(&mut receipts, at(1_000)), [(1, true, 9)]);
        assert!(take_sorted(&mut receipts, at(2_000)).is_empty());
        receipts.begin_stream();
        assert_eq!(take_sorted(&mut receipts, at(2_100)), [(1, false, 3), (1, true, 9)]);
        assert!(take_sorted(&mut receipts, at(12_099)).is_empty() && !receipts.is_empty());
        assert!(take_sorted(&mut receipts, at(12_100)).is_empty() && receipts.is_empty());
    }

    #[test]
    fn a_receipt_beyond_the_head_does_not_suppress_later_ones() {
        let (mut receipts, start) = (Receipts::default(), Instant::now());
        for (second, seq) in [(0, 999), (1, 4), (2, 999)] {
            push(&mut receipts, 1, 1, true, seq);
            let now = start + Duration::from_secs(second);
            assert_eq!(take_sorted(&mut receipts, now), [(1, true, seq)]);
        }
    }

    #[test]
    fn receipts_follow_a_conversation_that_moves() {
        let (mut old_link, mut new_link) = (Receipts::default(), Receipts::default());
        let now = Instant::now();
        push(&mut old_link, 1, 1, true, 5);
        push(&mut old_link, 1, 2, true, 6);
        old_link.take(now);
        new_link.put(old_link.take_conversation(&conversation(1)));
        assert_eq!(take_sorted(&mut new_link, now), [(1, true, 5)]);
        old_link.begin_stream();
        assert_eq!(take_sorted(&mut old_link, now), [(2, true, 6)]);
    }
}
