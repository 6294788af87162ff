//! Bulk export and import of one zone, for backups.

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::shard::Lease;
use wire::{Durability, ShardId};

use super::StoreError;

/// One page of an export.
#[derive(Clone, Debug)]
pub struct ExportPage {
    /// The rows in the store's own [format](Bulk::format). Empty if the page has none.
    pub rows: Bytes,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<Vec<u8>>,
}

/// Access to the stored form of a zone's data. Encrypted values stay encrypted.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Bulk: Send + Sync {
    /// Names the encoding of exported rows. Only a store with the same format can import them.
    fn format(&self) -> &'static str;

    /// Returns a page of the projection rows of one durability class, without removed rows.
    /// Single-region rows are read in the handle's region. An export is not a snapshot: it may or
    /// may not reflect concurrent writes, and it may repeat rows.
    async fn export(
        &self,
        durability: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError>;

    /// Writes exported rows with their original stamps to every region of the zone. Not fsynced.
    async fn import(&self, rows: Bytes) -> Result<(), StoreError>;

    /// Replaces a lease. No node may be using the zone.
    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError>;
}
