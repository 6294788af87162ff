//! Buffers receipts until they are written to the log.

use std::collections::{BTreeMap, VecDeque};

use wire::receipt::Receipt;
use wire::{ConversationId, ConversationKind, UserId};

use super::device_number;

/// Maximum number of pending receipts per shard. Further receipts are rejected; a later receipt
/// from the same device supersedes them.
const WAITING_MAX: usize = 8_192;
/// Maximum number of receipts per frame, so that receipts do not delay messages.
const PER_FRAME: usize = 64;

/// The highest pending receipt of each user and each device in each conversation. Receipts
/// accumulate until [`Uncommitted::release`], and are written with the frames that follow.
#[derive(Debug, Default)]
pub struct Uncommitted {
    buffered: BTreeMap<(ConversationId, UserId, Option<u8>), Receipt>,
    released: VecDeque<Receipt>,
}

impl Uncommitted {
    /// The maximum number of receipts.
    pub const CAPACITY: usize = WAITING_MAX;

    #[must_use]
    pub fn len(&self) -> usize {
        self.buffered.len() + self.released.len()
    }

    /// Adds a receipt. Returns `false` if the buffer is full.
    pub fn add(&mut self, receipt: Receipt) -> bool {
        let device = (!receipt.read).then(|| device_number(receipt.device.as_ref()));
        let key = (receipt.conversation, receipt.user.clone(), device);
        // Channel receipts may use only half of the buffer, leaving the rest for other
        // conversations.
        let is_channel = receipt.conversation.kind == ConversationKind::Channel;
        let limit = if is_channel { WAITING_MAX / 2 } else { WAITING_MAX };
        let has_room = self.len() < limit;
        let rank = |receipt: &Receipt| (receipt.seq, !receipt.private, !receipt.away);
        match self.buffered.get_mut(&key) {
            Some(existing) if rank(existing) < rank(&receipt) => *existing = receipt,
            Some(_) => {}
            None if has_room => drop(self.buffered.insert(key, receipt)),
            None => return false,
        }
        true
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.buffered.is_empty() && self.released.is_empty()
    }

    /// Returns whether any released receipts are waiting for the next frame.
    #[must_use]
    pub fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Releases all accumulated receipts for writing. Returns the number of frames needed.
    pub fn release(&mut self) -> usize {
        self.released.extend(std::mem::take(&mut self.buffered).into_values());
        self.released.len().div_ceil(PER_FRAME)
    }

    /// Removes and returns the receipts for the next frame. This includes all receipts of the
    /// conversations in `moved_out`, so that their next owner can load them.
    pub fn take(&mut self, moved_out: &[ConversationId]) -> Vec<Receipt> {
        let count = self.released.len().min(PER_FRAME);
        let mut taken: Vec<Receipt> = self.released.drain(..count).collect();
        if !moved_out.is_empty() {
            let is_moved = |receipt: &Receipt| moved_out.contains(&receipt.conversation);
            let (moved, rest) = self.released.drain(..).partition::<Vec<_>, _>(&is_moved);
            self.released.extend(rest);
            taken.extend(moved);
            taken.extend(
                self.buffered.extract_if(.., |_, receipt| is_moved(receipt)).map(|(_, r)| r),
            );
        }
        taken
    }
}
