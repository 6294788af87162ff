use bytes::Bytes;
use wire::change::{Change, Event, Recorded};
use wire::message::{Draft, Message};
use wire::{ConversationId, Epoch, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, Projection};
use crate::redact::anonymize::users_of_message;
use crate::redact::{send_id, tombstone};

/// A message, for reading pages of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageRow {
    pub conversation: ConversationId,
    pub seq: u64,
    /// The change that sent the message, encoded as [`Recorded::bytes`].
    pub change: Bytes,
}

impl MessageRow {
    /// Returns the placeholder of a lost message: a deleted one without an author.
    #[must_use]
    pub fn lost(
        conversation: ConversationId,
        seq: u64,
        ver: u64,
        epoch: Epoch,
        ts_ms: u64,
    ) -> Self {
        let message = Message {
            seq,
            sender: UserId::erased(),
            device: None,
            draft: Draft::text(send_id(seq), ""),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        };
        let event = Event::Message(tombstone(&message, ts_ms));
        let change = Change { conversation, ver, epoch, ts_ms, event }.to_bytes().into();
        Self { conversation, seq, change }
    }

    /// Returns whether an edit, a deletion or an erasure may have produced this value.
    #[must_use]
    pub fn is_rewritten(value: &[u8]) -> bool {
        let sent = Self::read(value);
        let message = sent.as_ref().and_then(|sent| sent.event.message());
        message
            .is_none_or(|it| it.revision.is_some() || users_of_message(it).any(UserId::is_erased))
    }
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
