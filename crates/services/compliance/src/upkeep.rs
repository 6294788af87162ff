//! The marks through which this service, the nodes and `hearth upkeep` coordinate the repairs and
//! purges of a zone on CQL.

use std::time::Duration;

use store::{Mark, Store, StoreError};
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::{Epoch, Position, Slot};

use crate::backup_owner::status_shard;

/// Identifies the latest purge that needs a compaction. It rises with each one.
pub const PURGE_REQUESTED: &str = "purge-requested";
/// The value of [`PURGE_REQUESTED`] for which every server has been compacted.
pub const PURGE_COMPACTED: &str = "purge-compacted";
/// The time by which the requested purge had written all its tombstones.
pub const PURGE_SETTLED: &str = "purge-settled";
/// The time at which the last complete purge started.
pub const LAST_PURGE: &str = "last-purge";
/// The time at which a restore brought back data whose purge is attested.
pub const PURGE_UNDONE: &str = "purge-undone";
/// The time at which the last complete repair started.
pub const LAST_REPAIR: &str = "last-repair";
/// The time at which the leading `hearth upkeep` was last running.
pub const LEADER_SEEN: &str = "upkeep-leader";
/// The time at which it last failed.
pub const LEADER_FAILED: &str = "upkeep-failed";

/// A process that has not written its mark for this long counts as stopped.
const SILENCE_MAX: Duration = Duration::from_secs(600);

/// The marks of one zone. Times are in Unix seconds.
#[derive(Clone, Copy)]
pub struct Marks<'a> {
    pub store: &'a dyn Store,
    pub zone: &'a Zone,
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if the store is unavailable")]
impl Marks<'_> {
    /// Returns the default position for a mark that was never written.
    pub async fn read(self, name: &str) -> Result<Position, StoreError> {
        let at = self.store.mark(status_shard(self.zone), &Mark::Consumer(name.into())).await?;
        Ok(at.unwrap_or_default())
    }

    /// Has no effect if the mark is already higher.
    pub async fn write(self, name: &str, at: Position) -> Result<(), StoreError> {
        self.store.write_mark(status_shard(self.zone), &Mark::Consumer(name.into()), at).await
    }

    pub async fn time(self, name: &str) -> Result<Option<u64>, StoreError> {
        Ok(Some(self.read(name).await?.slot.0).filter(|&seconds| seconds > 0))
    }

    /// Raises a time, or replaces one that a wrong clock has put in the future.
    pub async fn set_time(self, name: &str, seconds: u64) -> Result<(), StoreError> {
        let last = self.read(name).await?;
        let is_future = conversation::dates::is_future(last.slot.0 * 1_000, unix_ms());
        let epoch = Epoch(last.epoch.0 + u64::from(is_future));
        self.write(name, Position { epoch, slot: Slot(seconds) }).await
    }

    /// Returns whether the process that keeps setting this time is running.
    pub async fn is_recent(self, name: &str) -> Result<bool, StoreError> {
        let now = unix_ms() / 1_000;
        Ok(self.time(name).await?.is_some_and(|it| it.abs_diff(now) < SILENCE_MAX.as_secs()))
    }
}

/// Returns the name of the time at which `hearth upkeep` was last running for a server.
#[must_use]
pub fn server_seen(host_id: &str) -> String {
    format!("upkeep-seen-{host_id}")
}
