//! The catalogue of a conversation's cold history. The archiver writes these rows directly.

use serde::{Deserialize, Serialize};
use wire::ConversationId;

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// Describes an immutable object with message rows of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdObjectRow {
    pub conversation: ConversationId,
    /// The lowest seq in the object.
    pub first: u64,
    /// The highest seq in the object.
    pub last: u64,
    /// The time of that message, which dates the placeholders if the object is lost.
    pub last_ts_ms: u64,
    /// The revision of the zone's cold history at which the object was created.
    pub revision: u64,
    /// A random number, so that no name is used twice.
    pub nonce: u64,
    /// The hash of the object before encryption.
    pub sha256: [u8; 32],
    pub state: ColdState,
}

/// The states of an object, in the order in which they replace each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ColdState {
    /// It is being written. It must be neither read nor deleted.
    Pending,
    /// Every region had an intact copy.
    Active,
    /// Other objects have replaced it, so it may be deleted.
    Retired { since_ms: u64 },
}

impl ColdObjectRow {
    /// Returns the partition with all of a conversation's rows of this type.
    #[must_use]
    pub fn partition_of(conversation: ConversationId) -> Partition {
        Partition::Bucket(conversation, 0)
    }

    /// Returns the key prefix of the objects that start at a seq.
    #[must_use]
    pub fn key_prefix(first: u64) -> Vec<u8> {
        first.to_be_bytes().to_vec()
    }
}

impl WholeRow for ColdObjectRow {
    const KIND: Kind = Kind::ColdObject;

    fn partition(&self) -> Partition {
        Self::partition_of(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        let mut key = Self::key_prefix(self.first);
        key.extend(self.nonce.to_be_bytes());
        ClusteringKey::Encoded(key.into())
    }
}
