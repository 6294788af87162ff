use serde::{Deserialize, Serialize};
use wire::receipt::Receipt;
use wire::{ConversationId, DeviceId, Durability, Epoch, Position, Slot, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};
use crate::receipts::device_number;

/// Returns the stamp of a receipt, which is its seq. The receipt with the higher seq wins
/// regardless of writer and time, so a cursor never moves backwards.
#[must_use]
pub fn stamp_of_receipt(seq: u64) -> Position {
    Position { slot: Slot(seq), ..Position::default() }
}

/// Like [`stamp_of_receipt`], but a receipt for a message that was lost with its region ranks below
/// those for all later messages. Epochs never decrease with seq, so other receipts keep their order.
pub(super) fn stamp_across_forks(receipt: &Receipt) -> Position {
    let epoch = match receipt.conversation.shard.durability {
        // One less, so that a removal in the message's own epoch wins at any slot.
        Durability::Region => Epoch(receipt.epoch.0.saturating_sub(1)),
        Durability::MultiRegion => Epoch(0),
    };
    Position { epoch, ..stamp_of_receipt(receipt.seq) }
}

/// The seq up to which a user has reported reading a conversation. See also
/// [`ReadCursorRow`](super::ReadCursorRow).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadReceiptRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub seq: u64,
    pub visibility: ReceiptVisibility,
    /// See [`Receipt::epoch`].
    pub epoch: Epoch,
}

/// Whether other users can see a read receipt. Of two rows with the same seq, the one with the
/// later variant wins, so a private receipt can be shared by sending it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptVisibility {
    Private,
    Shared,
}

impl WholeRow for ReadReceiptRow {
    const KIND: Kind = Kind::ReadReceipt;

    fn partition(&self) -> Partition {
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}

/// The seq up to which a device has received a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredRow {
    pub conversation: ConversationId,
    pub user: UserId,
    /// `None` for all devices without an ID.
    pub device: Option<DeviceId>,
    pub seq: u64,
    /// See [`Receipt::epoch`].
    pub epoch: Epoch,
    /// The opposite of [`Receipt::away`], because the greater bytes win between equal stamps.
    pub is_attended: bool,
}

impl DeliveredRow {
    /// Returns the partition that holds these rows for a conversation. It allows reading the rows
    /// of a single user.
    #[must_use]
    pub fn partition_of(conversation: ConversationId) -> Partition {
        Partition::Bucket(conversation, 0)
    }
}

impl WholeRow for DeliveredRow {
    const KIND: Kind = Kind::Delivered;

    fn partition(&self) -> Partition {
        Self::partition_of(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Device(self.user.clone(), device_number(self.device.as_ref()))
    }
}

impl From<ReadReceiptRow> for Receipt {
    fn from(row: ReadReceiptRow) -> Self {
        let ReadReceiptRow { conversation, user, seq, visibility, epoch } = row;
        let private = visibility == ReceiptVisibility::Private;
        Self { conversation, user, read: true, device: None, seq, private, away: false, epoch }
    }
}

impl From<DeliveredRow> for Receipt {
    fn from(row: DeliveredRow) -> Self {
        let DeliveredRow { conversation, user, device, seq, is_attended, epoch } = row;
        Self {
            conversation,
            user,
            read: false,
            device,
            seq,
            private: false,
            away: !is_attended,
            epoch,
        }
    }
}
