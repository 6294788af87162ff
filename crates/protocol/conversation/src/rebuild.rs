//! Reconstructs a trimmed range of a shard's log from the projections, for a consumer whose cursor
//! is older than the start of the log.
//!
//! The projections store each change with its log position. Reading one conversation at a time in
//! `ver` order turns the changes in the range back into frames, each for a single conversation. The
//! order within a conversation is preserved, but the order across conversations is not, and the
//! consumer may receive a frame that it has already processed. At-least-once delivery allows both.

use wire::change::{Event, Recorded};
use wire::receipt::Receipt;
use wire::{ConversationId, Position, ShardId, Slot};

use crate::log::LogFrame;
use crate::projection::HeadRow;
use crate::shard::Starts;

const RECEIPTS_PER_FRAME: usize = 256;

/// A range of slots that has been trimmed from a shard's log. All of them are projected.
#[derive(Clone, Debug)]
pub struct Gap {
    /// The shard whose log was trimmed.
    pub shard: ShardId,
    /// The shard's epoch starts.
    pub starts: Starts,
    /// The first slot of the gap.
    pub from: Slot,
    /// The first slot after the gap.
    pub until: Slot,
}

impl Gap {
    /// Returns whether a conversation that has never moved and has this head may have changes in
    /// the gap.
    #[must_use]
    pub fn may_contain(&self, head: &HeadRow) -> bool {
        !self.is_before(head.at)
    }

    /// Returns whether all of a conversation's changes up to position `at` precede the gap.
    #[must_use]
    pub fn is_before(&self, at: Position) -> bool {
        self.starts.owns(at) && at.slot < self.from
    }

    /// Returns whether `at` is in the gap.
    fn contains(&self, at: Position) -> bool {
        self.starts.owns(at) && self.from <= at.slot && at.slot < self.until
    }

    /// Packs receipts into frames at the last slot of the gap. Receipts are ordered by their own
    /// seq, so their position does not matter.
    pub fn receipt_frames(
        &self,
        mut receipts: Vec<Receipt>,
    ) -> impl Iterator<Item = LogFrame> + use<> {
        let slot = Slot(self.until.0.saturating_sub(1));
        let epoch = self.end().epoch;
        std::iter::from_fn(move || {
            let rest = receipts.split_off(receipts.len().min(RECEIPTS_PER_FRAME));
            let receipts = std::mem::replace(&mut receipts, rest);
            let frame = LogFrame { epoch, slot, ts_ms: 0, changes: vec![], receipts };
            (!frame.receipts.is_empty()).then_some(frame)
        })
    }

    /// Returns the position at which the consumer resumes reading the log.
    #[must_use]
    pub fn end(&self) -> Position {
        let before = self.until.0.checked_sub(1).and_then(|slot| self.starts.owner_of(Slot(slot)));
        Position { epoch: before.unwrap_or_default(), slot: self.until }
    }
}

/// Groups the changes of one conversation into frames.
#[derive(Debug)]
pub struct FrameRebuilder {
    /// The conversation's shard as of the last change processed.
    shard: ShardId,
    /// The current frame, to which more changes may be added.
    open: Option<LogFrame>,
}

impl FrameRebuilder {
    /// Creates a rebuilder for a conversation. If the conversation has ever moved, its changes must
    /// be supplied from the beginning.
    #[must_use]
    pub fn new(conversation: ConversationId) -> Self {
        Self { shard: conversation.shard, open: None }
    }

    /// Adds the next change in `ver` order, with its log position. Returns the previous frame if it
    /// is now complete and lies in the gap.
    pub fn push(&mut self, gap: &Gap, at: Position, change: Recorded) -> Option<LogFrame> {
        if let Event::MovedIn(moved) = &change.event {
            self.shard = moved.here.shard;
        }
        if self.shard != gap.shard || !gap.contains(at) {
            return self.open.take();
        }
        if let Some(open) = self.open.as_mut().filter(|open| open.at() == at) {
            open.changes.push(change);
            return None;
        }
        let Position { epoch, slot } = at;
        self.open.replace(LogFrame {
            epoch,
            slot,
            ts_ms: change.ts_ms,
            changes: vec![change],
            receipts: vec![],
        })
    }

    /// Returns the last frame, once all changes have been supplied.
    #[must_use]
    pub fn finish(self) -> Option<LogFrame> {
        self.open
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use wire::change::{Change, Home, MovedIn, MovedOut};
    use wire::codec::Unknown;
    use wire::{ConversationKind, Durability, Epoch, RegionId, ZoneId};

    use super::*;

    fn shard(n: u16) -> ShardId {
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n }
    }

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    /// Returns a gap of slots 5 to 14 in shard 1, where epoch 1 starts at slot 0 and epoch 2 at
    /// slot 10.
    fn gap() -> Gap {
        let starts = [(Epoch(1), Slot(0)), (Epoch(2), Slot(10))].into_iter().collect();
        Gap { shard: shard(1), starts, from: Slot(5), until: Slot(15) }
    }

    fn id() -> ConversationId {
        ConversationId { kind: ConversationKind::Group, shard: shard(1), unique: [7; 16] }
    }

    fn change(ver: u64, event: Option<Event>) -> Recorded {
        let event = event.unwrap_or(Event::Unknown(Unknown::new(99, Bytes::new())));
        Change { conversation: id(), ver, epoch: Epoch(1), ts_ms: 1_000 + ver, event }.into()
    }

    /// Returns the position of each rebuilt frame and the `ver`s in it.
    fn frames(changes: Vec<(Position, Recorded)>) -> Vec<(Position, Vec<u64>)> {
        let mut rebuilder = FrameRebuilder::new(id());
        let mut frames: Vec<_> = changes
            .into_iter()
            .filter_map(|(at, change)| rebuilder.push(&gap(), at, change))
            .collect();
        frames.extend(rebuilder.finish());
        frames
            .iter()
            .map(|frame| (frame.at(), frame.changes.iter().map(|change| change.ver).collect()))
            .collect()
    }

    #[test]
    fn changes_at_one_position_form_one_frame_and_only_the_gap_is_rebuilt() {
        let positions = [
            at(1, 3),
            at(1, 4),
            at(1, 5),
            at(1, 5),
            at(1, 9),
            at(2, 10),
            at(2, 14),
            at(2, 14),
            at(2, 15),
        ];
        let changes = (1..).zip(positions).map(|(ver, at)| (at, change(ver, None))).collect();
        let expected = vec![
            (at(1, 5), vec![3, 4]),
            (at(1, 9), vec![5]),
            (at(2, 10), vec![6]),
            (at(2, 14), vec![7, 8]),
        ];
        assert_eq!(frames(changes), expected);
    }

    #[test]
    fn rows_of_a_lost_term_are_skipped() {
        let positions = [at(1, 12), at(2, 12)];
        let changes = (1..).zip(positions).map(|(ver, at)| (at, change(ver, None))).collect();
        assert_eq!(frames(changes), vec![(at(2, 12), vec![2])]);
    }

    #[test]
    fn only_changes_from_this_shards_log_are_rebuilt_for_a_moved_conversation() {
        let home = |n, shard| Home { generation: n, shard };
        let moved_out = |n, to| {
            Some(Event::MovedOut(MovedOut {
                to: home(n, shard(to)),
                head_seq: 0,
                tenures: vec![],
                followed_ms: None,
            }))
        };
        let moved_in = |n, from, here| {
            let here = home(n, shard(here));
            Some(Event::MovedIn(MovedIn {
                here,
                from: shard(from),
                epoch_base: Epoch(1),
                tenures: vec![],
                followed_ms: None,
            }))
        };
        let changes = vec![
            (at(1, 5), change(1, None)),
            (at(1, 6), change(2, moved_out(1, 2))),
            // The same slot numbers in the other shard's log are unrelated.
            (at(1, 7), change(3, moved_in(1, 1, 2))),
            (at(1, 8), change(4, moved_out(2, 1))),
            (at(2, 11), change(5, moved_in(2, 2, 1))),
            (at(2, 11), change(6, None)),
        ];
        assert_eq!(
            frames(changes),
            vec![(at(1, 5), vec![1]), (at(1, 6), vec![2]), (at(2, 11), vec![5, 6])]
        );
    }

    #[test]
    fn a_conversation_unchanged_since_before_the_gap_is_skipped() {
        let head = |at| HeadRow { conversation: id(), head_ver: 3, epoch: Epoch(1), ts_ms: 1, at };
        assert!(!gap().may_contain(&head(at(1, 4))));
        assert!(gap().may_contain(&head(at(1, 5))));
        assert!(gap().may_contain(&head(at(2, 20))), "it may also have earlier changes");
        assert!(
            gap().may_contain(&head(at(2, 4))),
            "a head from a lost term proves nothing about earlier changes"
        );
        assert_eq!(gap().end(), at(2, 15));
    }
}
