//! Whether a region has all of a part of a conversation. Rows reach the regions of a zone in any
//! order, and a region that was away may lack some for long. A page that is read in one region alone
//! shows that nothing is missing by the changes behind it, which are numbered without a gap.

use std::collections::BTreeMap;

use wire::Epoch;
use wire::change::Recorded;

use crate::projection::{ChangeEntry, What};
use crate::shard::Starts;

/// Some changes of a conversation, one after the other. A region that has all of them keeps them: no
/// row is ever deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Exclusive.
    pub after_ver: u64,
    /// Inclusive.
    pub to_ver: u64,
}

impl Part {
    /// How many changes it has.
    #[must_use]
    pub fn count(self) -> u64 {
        self.to_ver.saturating_sub(self.after_ver)
    }

    /// What is missing here of another part, before this one and behind it, and both together. None:
    /// there would be a gap between them.
    #[must_use]
    pub fn join(self, other: Self) -> Option<([Self; 2], Self)> {
        let touches = other.after_ver <= self.to_ver && self.after_ver <= other.to_ver;
        let before = Self { after_ver: other.after_ver, to_ver: self.after_ver };
        let behind = Self { after_ver: self.to_ver, to_ver: other.to_ver };
        let together = Self {
            after_ver: self.after_ver.min(other.after_ver),
            to_ver: self.to_ver.max(other.to_ver),
        };
        touches.then_some(([before, behind], together))
    }
}

/// What the changes of a part say of its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// When each message was edited or deleted last, by seq; milliseconds since 1970.
    last_ms: BTreeMap<u64, u64>,
}

impl Revisions {
    /// Of `count` changes, if these entries are all of them. They are dense from the first on.
    ///
    /// `valid`: for single-region durability the starts of the shard, and the epoch of the last
    /// change. Of a log that has forked, the region may still have the part that was abandoned.
    #[must_use]
    pub fn of_all(
        entries: &[ChangeEntry],
        count: usize,
        valid: Option<(&Starts, Epoch)>,
    ) -> Option<Self> {
        let entries = entries.get(..count)?;
        if let Some((starts, epoch)) = valid {
            let is_last = entries.last().is_none_or(|last| last.at.epoch == epoch);
            if !is_last || !entries.iter().all(|entry| starts.owns(entry.at)) {
                return None;
            }
        }
        let mut last_ms = BTreeMap::new();
        for entry in entries {
            if let What::Revised(seq, change) = &entry.what {
                last_ms.insert(*seq, change.ts_ms);
            }
        }
        Some(Self { last_ms })
    }

    /// The messages that were edited or deleted, ascending.
    #[must_use]
    pub fn seqs(&self) -> Vec<u64> {
        self.last_ms.keys().copied().collect()
    }

    /// Whether the rows of these messages, which are those of [`Revisions::seqs`], say so.
    #[must_use]
    pub fn are_in(&self, messages: &[Recorded]) -> bool {
        let revised = messages.iter().filter_map(|change| {
            let message = change.event.message()?;
            Some((message.seq, message.revision.as_ref()?.ts_ms))
        });
        let revised: BTreeMap<u64, u64> = revised.collect();
        self.last_ms.iter().all(|(seq, ts_ms)| revised.get(seq).is_some_and(|now| now >= ts_ms))
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Event, Message, Revised};
    use wire::codec::UnknownFields;
    use wire::message::{Draft, Revision};
    use wire::{
        ClientMsgId, ConversationId, ConversationKind, Durability, Position, RegionId, ShardId,
        Slot, UserId, ZoneId,
    };

    use super::*;

    fn message(seq: u64, revised_ms: Option<u64>) -> Message {
        let (sender, client_msg_id) = (UserId::new("ann").unwrap(), ClientMsgId::new("c").unwrap());
        let revision = revised_ms.map(|ts_ms| Revision {
            by: sender.clone(),
            ts_ms,
            deleted: false,
            sent_fingerprint: 0,
        });
        Message {
            seq,
            sender,
            device: None,
            draft: Draft::text(client_msg_id, "hello"),
            recovered: false,
            reply_no: None,
            revision,
            unknown: UnknownFields::default(),
        }
    }

    fn change(ver: u64, ts_ms: u64, event: Event) -> Recorded {
        let home = RegionId(1);
        let shard = ShardId { zone: ZoneId(1), home, durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        Change { conversation, ver, epoch: Epoch(1), ts_ms, event }.into()
    }

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    fn sent(at: Position, seq: u64) -> ChangeEntry {
        ChangeEntry { at, what: What::Message(seq) }
    }

    fn edited(at: Position, seq: u64, ts_ms: u64) -> ChangeEntry {
        let revised = Revised {
            message: message(seq, Some(ts_ms)),
            sent_ver: 1,
            sent_epoch: Epoch(1),
            sent_ts_ms: 1,
            client_msg_id: ClientMsgId::new("e").unwrap(),
            fingerprint: 0,
            pins: None,
            detached: Vec::new(),
        };
        let change = Box::new(change(9, ts_ms, Event::Revised(revised)));
        ChangeEntry { at, what: What::Revised(seq, change) }
    }

    #[test]
    fn what_was_looked_at_is_not_looked_at_again() {
        let part = |after_ver, to_ver| Part { after_ver, to_ver };
        let known = part(10, 20);
        let looked_at = |other: Part| {
            let (missing, together) = known.join(other)?;
            Some((missing.map(Part::count), together))
        };
        assert_eq!(looked_at(part(5, 22)), Some(([5, 2], part(5, 22))));
        assert_eq!(looked_at(part(12, 15)), Some(([0, 0], known)));
        assert_eq!(looked_at(part(20, 21)), Some(([0, 1], part(10, 21))));
        assert_eq!(looked_at(part(0, 10)), Some(([10, 0], part(0, 20))));
        assert_eq!((looked_at(part(21, 22)), looked_at(part(0, 9))), (None, None), "a gap");
    }

    #[test]
    fn a_part_with_a_change_missing_is_not_there() {
        let entries = [sent(at(1, 0), 1), sent(at(1, 1), 2)];
        assert!(Revisions::of_all(&entries, 2, None).is_some());
        assert_eq!(Revisions::of_all(&entries, 3, None), None);
    }

    #[test]
    fn a_message_must_show_its_last_edit() {
        let entries = [sent(at(1, 0), 1), edited(at(1, 1), 1, 50), edited(at(1, 2), 1, 70)];
        let revisions = Revisions::of_all(&entries, 3, None).unwrap();
        assert_eq!(revisions.seqs(), vec![1]);
        let shown = |revised_ms| {
            let row = change(1, 1, Event::Message(message(1, revised_ms)));
            revisions.are_in(&[row])
        };
        assert!(shown(Some(70)) && shown(Some(90)), "a newer one is as good");
        assert!(!shown(Some(50)) && !shown(None) && !revisions.are_in(&[]));
    }

    #[test]
    fn what_a_fork_has_abandoned_proves_nothing() {
        let starts: Starts = [(Epoch(1), Slot(0)), (Epoch(2), Slot(5))].into_iter().collect();
        let valid = |entries: &[ChangeEntry], epoch| {
            Revisions::of_all(entries, entries.len(), Some((&starts, Epoch(epoch)))).is_some()
        };
        assert!(valid(&[sent(at(1, 4), 1), sent(at(2, 5), 2)], 2));
        assert!(!valid(&[sent(at(1, 5), 1), sent(at(2, 6), 2)], 2), "the first one was lost");
        assert!(!valid(&[sent(at(1, 3), 1), sent(at(1, 4), 2)], 2), "another stands there now");
        assert!(!valid(&[sent(at(3, 6), 1)], 3), "of a term that these starts do not know");
    }
}
