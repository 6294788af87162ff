//! A batch of committed frames that are waiting to be projected.

use std::sync::Arc;

use conversation::log::{LogFrame, change_bytes, receipt_bytes};
use wire::Slot;

/// Size limits of a batch. The number of changes is below a conversation's in-memory deduplication
/// window, so the lookup of an older send never waits for a batch.
const CHANGES_MAX: usize = 512;
const BYTES_MAX: usize = 1024 * 1024;
/// A batch holds at most the term's limit of unprojected changes divided by this number.
const LIMIT_DIVISOR: usize = 4;

/// The frames of the next batch, in slot order.
pub(super) struct FrameBatch {
    frames: Vec<Arc<LogFrame>>,
    changes: usize,
    changes_max: usize,
    bytes: usize,
}

impl FrameBatch {
    /// Creates an empty batch. `unprojected_max` is the term's limit of unprojected changes.
    pub(super) fn new(unprojected_max: usize) -> Self {
        let changes_max = (unprojected_max / LIMIT_DIVISOR).clamp(1, CHANGES_MAX);
        Self { frames: Vec::new(), changes: 0, changes_max, bytes: 0 }
    }

    pub(super) fn add(&mut self, frame: Arc<LogFrame>) {
        self.changes += frame.weight();
        self.bytes += frame.changes.iter().map(change_bytes).sum::<usize>()
            + frame.receipts.iter().map(receipt_bytes).sum::<usize>();
        self.frames.push(frame);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.changes >= self.changes_max || self.bytes >= BYTES_MAX
    }

    pub(super) fn first(&self) -> Option<Slot> {
        self.frames.first().map(|frame| frame.slot)
    }

    pub(super) fn take(&mut self) -> Vec<Arc<LogFrame>> {
        (self.changes, self.bytes) = (0, 0);
        std::mem::take(&mut self.frames)
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Event, Left, UserEvent};
    use wire::{ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, ZoneId};

    use super::*;

    fn frame(slot: u64) -> Arc<LogFrame> {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::User, shard, unique: [1; 16] };
        let left = Left { conversation, at_ver: slot, since: Default::default() };
        let event = Event::User(UserEvent::Left(left));
        let change = Change { conversation, ver: slot, epoch: Epoch(1), ts_ms: slot, event };
        Arc::new(LogFrame {
            epoch: Epoch(1),
            slot: Slot(slot),
            ts_ms: slot,
            changes: vec![change.into()],
            receipts: vec![],
        })
    }

    #[test]
    fn a_batch_holds_a_fraction_of_the_unprojected_limit() {
        let mut batch = FrameBatch::new(8);
        batch.add(frame(4));
        assert!(!batch.is_full());
        batch.add(frame(5));
        assert!(batch.is_full());
        assert_eq!((batch.first(), batch.take().len()), (Some(Slot(4)), 2));
        assert!(batch.is_empty() && !batch.is_full());
    }
}
