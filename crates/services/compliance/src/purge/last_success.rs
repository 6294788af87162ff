//! Publishes the start of a zone's last complete purge. On CQL, that includes the compaction.
//!
//! The time is a progress mark in the store, so it does not depend on the node that ran the purge.

use std::sync::Arc;
use std::time::Duration;

use store::{Mark, StoreError};
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::{Epoch, Position, Slot};

use crate::Shared;
use crate::backup_owner::status_shard;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The slot of this mark is in seconds since the Unix epoch.
const COMPLETE: &str = "last-purge";

/// Records a run. A failure is only logged, because it makes the purge look older than it is.
pub(super) async fn record(shared: &Shared, zone: &Zone, started_ms: u64) {
    let recorded = async {
        write(shared, zone, started_ms / 1000).await?;
        publish(shared, zone).await
    };
    if let Err(error) = recorded.await {
        tracing::warn!(%error, zone = zone.name, "failed to record the success of a purge");
    }
}

/// Keeps the metrics current. Never returns.
pub(super) async fn watch(shared: Arc<Shared>, zone: Zone) {
    metrics::gauge!("hearth_purge_period_seconds", "zone" => zone.name.clone())
        .set(zone.purge_within.as_secs_f64());
    loop {
        if let Err(error) = publish(&shared, &zone).await {
            tracing::debug!(%error, zone = zone.name, "failed to read the time of the last purge");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn publish(shared: &Shared, zone: &Zone) -> Result<(), StoreError> {
    let recorded = read(shared, zone).await?.map(|at| at.slot.0);
    // The first period of a zone begins with its first start.
    let seconds = recorded.unwrap_or(unix_ms() / 1000);
    if recorded.is_none() {
        write(shared, zone, seconds).await?;
    }
    metrics::gauge!("hearth_purge_last_success_timestamp_seconds", "zone" => zone.name.clone())
        .set(seconds as f64);
    Ok(())
}

async fn read(shared: &Shared, zone: &Zone) -> Result<Option<Position>, StoreError> {
    shared.context.store.mark(status_shard(zone), &Mark::Consumer(COMPLETE.into())).await
}

async fn write(shared: &Shared, zone: &Zone, seconds: u64) -> Result<(), StoreError> {
    // A mark falls only with a new epoch, and a future date would silence the alert for late purges.
    let last = read(shared, zone).await?.unwrap_or_default();
    let is_future = conversation::dates::is_future(last.slot.0 * 1_000, unix_ms());
    let at = Position { epoch: Epoch(last.epoch.0 + u64::from(is_future)), slot: Slot(seconds) };
    shared.context.store.write_mark(status_shard(zone), &Mark::Consumer(COMPLETE.into()), at).await
}
