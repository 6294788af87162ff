//! Keeps the frames that the running backup has not shipped yet in their logs.
//!
//! The backup stores a cursor in each shard, and renews a deadline while it is caught up. Trimming
//! and purges respect the cursor only until that deadline, so a lost destination cannot stop them.

use std::time::Duration;

use smol_str::SmolStr;
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

use crate::contract::{Mark, Store, StoreError};

/// The name of the backup's cursor.
pub const CURSOR: &str = "backup";
/// The time for which the logs wait after the backup was last caught up.
pub const HOLD: Duration = Duration::from_secs(3_600);
/// Its slot is in Unix seconds. Its epoch rises when the slot must fall.
const DEADLINE: Mark = Mark::Consumer(SmolStr::new_static("backup-deadline"));

/// Returns the shard that has the deadline for the shards of a home. It does not exist.
fn deadline_shard(zone: ZoneId, home: RegionId) -> ShardId {
    ShardId { zone, home, durability: Durability::MultiRegion, n: u16::MAX }
}

/// Sets the deadline for the shards of a home, in Unix seconds. 0 releases them.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn set_deadline(
    store: &dyn Store,
    zone: ZoneId,
    home: RegionId,
    seconds: u64,
) -> Result<(), StoreError> {
    let (shard, mark) = (deadline_shard(zone, home), DEADLINE);
    let last = store.mark(shard, &mark).await?.unwrap_or_default();
    if last.slot.0 == seconds {
        return Ok(());
    }
    let epoch = Epoch(last.epoch.0 + u64::from(last.slot.0 > seconds));
    store.write_mark(shard, &mark, Position { epoch, slot: Slot(seconds) }).await
}

/// Returns the position from which the backup still needs a log, or `None` if it is not awaited.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn held_from(
    store: &dyn Store,
    shard: ShardId,
    now_ms: u64,
) -> Result<Option<Position>, StoreError> {
    let (cursor, deadline) = (Mark::Consumer(SmolStr::new_static(CURSOR)), DEADLINE);
    let Some(cursor) = store.mark(shard, &cursor).await? else { return Ok(None) };
    let deadline = store.mark(deadline_shard(shard.zone, shard.home), &deadline).await?;
    // A much later deadline was set by a clock that was ahead.
    let believed = now_ms / 1_000..now_ms / 1_000 + 2 * HOLD.as_secs();
    Ok(deadline.is_some_and(|it| believed.contains(&it.slot.0)).then_some(cursor))
}
