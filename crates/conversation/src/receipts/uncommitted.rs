//! Receipts on their way into the log.

use std::collections::{BTreeMap, VecDeque};

use wire::receipt::Receipt;
use wire::{ConversationId, ConversationKind, UserId};

use super::device_number;

/// So many of a shard wait at most. More are refused; their devices say more later.
const WAITING_MAX: usize = 8_192;
/// So many go with one frame. They delay no message.
const PER_FRAME: usize = 64;

/// Of each user, and of each device, the highest of a conversation. They gather until
/// [`Uncommitted::release`], and leave with the frames after that.
#[derive(Debug, Default)]
pub struct Uncommitted {
    gathering: BTreeMap<(ConversationId, UserId, Option<u8>), Receipt>,
    leaving: VecDeque<Receipt>,
}

impl Uncommitted {
    /// Takes a receipt. Returns false when there is no room for it.
    pub fn add(&mut self, receipt: Receipt) -> bool {
        let device = (!receipt.read).then(|| device_number(receipt.device.as_ref()));
        let key = (receipt.conversation, receipt.user.clone(), device);
        // The readers of channels leave half of the room to everybody else.
        let is_channel = receipt.conversation.kind == ConversationKind::Channel;
        let room = if is_channel { WAITING_MAX / 2 } else { WAITING_MAX };
        let has_room = self.gathering.len() + self.leaving.len() < room;
        match self.gathering.get_mut(&key) {
            Some(there) if there.seq < receipt.seq => *there = receipt,
            Some(_) => {}
            None if has_room => drop(self.gathering.insert(key, receipt)),
            None => return false,
        }
        true
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.gathering.is_empty() && self.leaving.is_empty()
    }

    /// Whether some wait for the next frame, whatever else it holds.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// All that has gathered leaves with the next frames. Returns how many frames it takes.
    pub fn release(&mut self) -> usize {
        self.leaving.extend(std::mem::take(&mut self.gathering).into_values());
        self.leaving.len().div_ceil(PER_FRAME)
    }

    /// Those that go with the next frame. All of a conversation that leaves the shard go with it, so
    /// that its next owner finds them.
    pub fn take(&mut self, moved_out: &[ConversationId]) -> Vec<Receipt> {
        let count = self.leaving.len().min(PER_FRAME);
        let mut taken: Vec<Receipt> = self.leaving.drain(..count).collect();
        if !moved_out.is_empty() {
            let leaves = |receipt: &Receipt| moved_out.contains(&receipt.conversation);
            let (last, stay) = self.leaving.drain(..).partition::<Vec<_>, _>(&leaves);
            self.leaving.extend(stay);
            taken.extend(last);
            taken.extend(
                self.gathering.extract_if(.., |_, receipt| leaves(receipt)).map(|(_, r)| r),
            );
        }
        taken
    }
}
