use bytes::Bytes;
use wire::{ClientMsgId, ConversationId, UserId};

use super::row::{ClusteringKey, Kind, Partition, Projection};
use super::value;
use crate::dedupe::DedupeEntry;

/// The result of the request with a given `client_msg_id`. May expire 30 days after `entry.ts_ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupeRow {
    pub conversation: ConversationId,
    pub sender: UserId,
    pub client_msg_id: ClientMsgId,
    pub entry: DedupeEntry,
}

impl DedupeRow {
    /// The key of the row with which a store records that it cannot list a sender's rows. No
    /// `client_msg_id` contains this byte.
    pub const OVERFLOW_MARKER: [u8; 1] = [0xff];
}

impl Projection for DedupeRow {
    const KIND: Kind = Kind::Dedupe;
    type Read = DedupeEntry;

    fn partition(&self) -> Partition {
        Partition::Sender(self.conversation, self.sender.clone())
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Send(self.client_msg_id.clone())
    }

    fn value(&self) -> Bytes {
        value::encode(&self.entry)
    }

    fn read(value: &[u8]) -> Option<DedupeEntry> {
        value::decode(value)
    }
}
