use serde::{Deserialize, Serialize};
use wire::receipt::Receipt;
use wire::{ConversationId, DeviceId, Position, Slot, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};
use crate::receipts::device_number;

/// The stamp of a receipt is its seq: of two the one that says more counts, whoever wrote it and
/// when. So a cursor never moves back.
#[must_use]
pub fn stamp_of_receipt(seq: u64) -> Position {
    Position { slot: Slot(seq), ..Position::default() }
}

/// How far a user says that they have read a conversation. See also
/// [`ReadCursorRow`](super::ReadCursorRow).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadReceiptRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub seq: u64,
    /// Others are not shown it.
    pub private: bool,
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

/// How far a device has got a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredRow {
    pub conversation: ConversationId,
    pub user: UserId,
    /// None: those without a name of their own.
    pub device: Option<DeviceId>,
    pub seq: u64,
}

impl DeliveredRow {
    /// Where the rows of a conversation lie: so that those of one user can be read alone.
    #[must_use]
    pub fn place(conversation: ConversationId) -> Partition {
        Partition::Bucket(conversation, 0)
    }
}

impl WholeRow for DeliveredRow {
    const KIND: Kind = Kind::Delivered;

    fn partition(&self) -> Partition {
        Self::place(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Device(self.user.clone(), device_number(self.device.as_ref()))
    }
}

impl From<ReadReceiptRow> for Receipt {
    fn from(row: ReadReceiptRow) -> Self {
        let ReadReceiptRow { conversation, user, seq, private } = row;
        Self { conversation, user, read: true, device: None, seq, private }
    }
}

impl From<DeliveredRow> for Receipt {
    fn from(row: DeliveredRow) -> Self {
        let DeliveredRow { conversation, user, device, seq } = row;
        Self { conversation, user, read: false, device, seq, private: false }
    }
}
