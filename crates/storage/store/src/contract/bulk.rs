//! Bulk export and import of one zone, for backups.

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use conversation::shard::Lease;
use serde::{Deserialize, Serialize};
use wire::change::RowPartition;
use wire::{ConversationId, Durability, Position, ShardId};

use super::StoreError;

/// A projection row in the form that all stores share. Backups contain these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedRow {
    /// The conversation, user stream or table.
    pub conversation: ConversationId,
    /// The code of the row's [`Kind`].
    pub kind: u8,
    /// The partition and the encoded clustering key. It is `None` for a deduplication row of whose
    /// key the store has only a hash: see [`recover_key`](crate::recover_key).
    pub key: Option<(RowPartition, Bytes)>,
    /// See [`StampedRow`].
    pub stamp: Position,
    /// The stored value, which may be encrypted.
    pub value: Bytes,
}

impl ExportedRow {
    /// Returns the row to import, or `None` if its key or its kind is unknown.
    #[must_use]
    pub fn into_row(self) -> Option<StampedRow> {
        let (partition, key) = self.key?;
        let partition = match partition {
            RowPartition::Conversation => Partition::Conversation(self.conversation),
            RowPartition::Bucket(n) => Partition::Bucket(self.conversation, n),
            RowPartition::Sender(user) => Partition::Sender(self.conversation, user),
        };
        let key = ClusteringKey::Encoded(key[..].into());
        let id = RowId { partition, kind: Kind::from_code(self.kind)?, key };
        Some(StampedRow { id, stamp: self.stamp, value: self.value })
    }
}

/// One page of an export.
#[derive(Clone, Debug)]
pub struct ExportPage {
    /// May be empty even if more pages follow.
    pub rows: Vec<ExportedRow>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<Vec<u8>>,
}

/// Access to the stored form of a zone's data. Encrypted values stay encrypted.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Bulk: Send + Sync {
    /// Returns a page of the projection rows of one durability class, without removed rows.
    /// Single-region rows are read in the handle's region. An export is not a snapshot: it may or
    /// may not reflect concurrent writes, and it may repeat rows.
    async fn export(
        &self,
        durability: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError>;

    /// Writes the rows of any store, with their stamps, to every region of the zone. Not fsynced.
    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError>;

    /// Replaces a lease. No node may be using the zone.
    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError>;
}
