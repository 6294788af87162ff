use bytes::Bytes;
use wire::change::{Change, Recorded};
use wire::{ConversationId, Epoch, Position};

use super::row::{ClusteringKey, Kind, Partition, Projection};

/// A message, for reading pages of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageRow {
    pub conversation: ConversationId,
    pub seq: u64,
    /// The change that sent the message, encoded as [`Recorded::bytes`].
    pub change: Bytes,
}

impl Projection for MessageRow {
    const KIND: Kind = Kind::Message;
    type Read = Recorded;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.seq)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.seq)
    }

    fn value(&self) -> Bytes {
        self.change.clone()
    }

    fn read(value: &[u8]) -> Option<Recorded> {
        Recorded::from_bytes(Bytes::copy_from_slice(value)).ok()
    }
}

/// Returns whether a row with this stamp is older than a message that was sent in `sent_epoch`.
/// Such a row describes an earlier message with the same seq, which was lost with its region (R5).
#[must_use]
pub fn is_from_before(stamp: Position, sent_epoch: Epoch) -> bool {
    stamp.epoch < sent_epoch
}

/// Returns the seq of a change if it is a message.
pub(super) fn seq_of(change: &Change) -> Option<u64> {
    change.event.message().map(|message| message.seq)
}
