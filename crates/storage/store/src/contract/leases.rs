//! Shard leases, timed leases of processes, region failover flags and wrapped encryption keys.

use std::collections::BTreeSet;

use boxed_async::boxed_async;
use conversation::shard::{Beat, Cas, CoreLease, FenceMode, Lease, Nonce};
use wire::{Epoch, NodeId, RegionId, ShardId, Slot, ZoneId};

use super::StoreError;

/// The key of the timed lease of one incarnation of a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CoreKey {
    /// The zone. A region has independent leases for each of its zones.
    pub zone: ZoneId,
    /// The core's region.
    pub region: RegionId,
    /// Identifies the current run of the process.
    pub incarnation: Nonce,
}

/// The rows that are only written conditionally.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Leases: Send + Sync {
    /// Reads the lease row serially, which means that the read observes every conditional write
    /// completed before it. Returns the default row if the shard has never been claimed.
    async fn lease(&self, shard: ShardId) -> Result<Lease, StoreError>;

    /// Claims the term after `observed`, if `observed` is still the latest term
    /// ([`Lease::claimed`]). After [`StoreError::Unknown`], read the lease again and continue only
    /// if it has the caller's nonce.
    async fn claim(
        &self,
        shard: ShardId,
        observed: Epoch,
        owner: &NodeId,
        nonce: Nonce,
        fence_mode: FenceMode,
    ) -> Result<Cas, StoreError>;

    /// Records that `epoch` starts at `start`, including any resulting fork, if that claim is still
    /// current and unsealed ([`Lease::sealed_at`]). After [`StoreError::Unknown`], the lease shows
    /// whether the seal was applied.
    async fn seal(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        start: Slot,
    ) -> Result<Cas, StoreError>;

    /// Replaces the row with `next`, if there has been no claim or seal since `observed`
    /// ([`Lease::is_unchanged_since`]). The row must exist.
    async fn swap_lease(
        &self,
        shard: ShardId,
        observed: &Lease,
        next: &Lease,
    ) -> Result<Cas, StoreError>;

    /// Records that the owner released the shard, and that everything it acknowledged lies before
    /// `end` ([`Lease::released_at`]).
    async fn release(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        end: Slot,
    ) -> Result<Cas, StoreError>;

    /// Records that the frames stranded by the fork at term `fork` have been salvaged, if `epoch`
    /// is still the latest term ([`Lease::closed`]).
    async fn close_fork(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        fork: Epoch,
    ) -> Result<Cas, StoreError>;

    /// Returns the timed leases of all incarnations of a region's cores that were registered before
    /// the call. Each lease is read serially. A store may omit processes that are known to have
    /// exited.
    async fn core_leases(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<Vec<CoreLease>, StoreError>;

    /// Reads one timed lease serially.
    async fn core_lease(&self, key: CoreKey) -> Result<Option<CoreLease>, StoreError>;

    /// Creates a timed lease if it does not exist yet ([`CoreLease::registered`]).
    async fn register_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
    ) -> Result<Cas, StoreError>;

    /// Advances a timed lease to the next beat, if it is at `beat` and not broken
    /// ([`CoreLease::renewed`]).
    async fn renew_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
        beat: Beat,
    ) -> Result<Cas, StoreError>;

    /// Permanently breaks (revokes) a timed lease, if it is at `beat` ([`CoreLease::revoked_at`]).
    async fn break_core(&self, key: CoreKey, beat: Beat) -> Result<Cas, StoreError>;

    /// Serially reads the record that holds a zone's wrapped encryption keys. A
    /// [local](super::Store::local) view may return an earlier state, but never an uncommitted one.
    async fn key_record(&self, zone: ZoneId) -> Result<Option<Vec<u8>>, StoreError>;

    /// Writes a zone's key record, if it still equals `observed`.
    async fn swap_key_record(
        &self,
        zone: ZoneId,
        observed: Option<Vec<u8>>,
        record: Vec<u8>,
    ) -> Result<Cas, StoreError>;

    /// Serially reads the regions of a zone that are failed over, meaning that other regions serve
    /// their single-region shards or are about to.
    async fn failed_over(&self, zone: ZoneId) -> Result<BTreeSet<RegionId>, StoreError>;

    /// Sets whether a region is failed over. The write is only applied if it changes the value.
    async fn set_failed_over(
        &self,
        zone: ZoneId,
        region: RegionId,
        failed_over: bool,
    ) -> Result<Cas, StoreError>;
}
