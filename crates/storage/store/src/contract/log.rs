//! The fence and the log of a shard. Appending to the log is the only commit point.

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use wire::{Epoch, Position, ShardId, Slot};

use super::{Purge, PurgeOutcome, StoreError};

/// The durable log of each shard, and the fence that guards it.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Log: Send + Sync {
    /// Raises the fence to `epoch` at the shard's quorum. A lower epoch has no effect.
    async fn write_fence(&self, shard: ShardId, epoch: Epoch) -> Result<(), StoreError>;

    /// Returns the highest fence known to the shard's quorum, or 0 if there is none.
    async fn fence(&self, shard: ShardId) -> Result<Epoch, StoreError>;

    /// Writes a log row. Returns `Ok` once the row is fsynced at the shard's quorum. The caller may
    /// write the same frame to the same position again.
    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError>;

    /// Returns at most `limit` log rows starting at slot `from`, merged from the shard's quorum and
    /// ordered by (slot, epoch). Rows of all epochs are included. The lease's `starts` determine
    /// which epoch owns a slot. The read may end at a gap of
    /// [`SLOTS_PER_CHUNK`](wire::limits::SLOTS_PER_CHUNK) slots.
    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError>;

    /// Permanently trims the log rows before this slot. Each replica deletes them asynchronously,
    /// and an offline replica does so when it returns, so reads may return some trimmed rows for a
    /// while. A lower slot has no effect. The write is as durable as an append.
    ///
    /// The slot must come from [`conversation::trim`] or a [`SettledLog`](super::SettledLog),
    /// because a takeover cannot distinguish a trimmed row from a gap.
    async fn trim_log(&self, shard: ShardId, before: Slot) -> Result<(), StoreError>;

    /// Returns the slot before which the log is trimmed. No row disappears in any other way.
    async fn trimmed(&self, shard: ShardId) -> Result<Slot, StoreError>;

    /// Deletes from the files of all replicas of a zone what no read returns: trimmed and void log
    /// rows, overwritten and removed projection rows, and expired dedupe rows. The store keeps
    /// serving. The time taken is proportional to its size. If nothing has been deleted or replaced
    /// since the last purge, it may keep its files, and with them copies of live data.
    async fn purge(&self, request: &Purge) -> Result<PurgeOutcome, StoreError>;
}
