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
/// The slots of these marks are in seconds since the Unix epoch.
const COMPLETE: &str = "last-purge";
const UNCOMPACTED: &str = "last-uncompacted-purge";

/// The end of a run without problems.
pub(super) enum Outcome {
    Complete {
        started_ms: u64,
    },
    /// The operator has yet to compact the database.
    Uncompacted {
        started_ms: u64,
    },
    /// The operator has completed the last uncompacted run.
    Compacted,
}

/// Records a run. A failure is only logged, because it makes the purge look older than it is.
pub(super) async fn record(shared: &Shared, zone: &Zone, outcome: Outcome) {
    let recorded = async {
        let (name, seconds) = match outcome {
            Outcome::Complete { started_ms } => (COMPLETE, started_ms / 1000),
            Outcome::Uncompacted { started_ms } => (UNCOMPACTED, started_ms / 1000),
            Outcome::Compacted => (COMPLETE, read(shared, zone, UNCOMPACTED).await?.unwrap_or(0)),
        };
        write(shared, zone, name, seconds).await?;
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
    let recorded = read(shared, zone, COMPLETE).await?;
    // The first period of a zone begins with its first start.
    let seconds = recorded.unwrap_or(unix_ms() / 1000);
    if recorded.is_none() {
        write(shared, zone, COMPLETE, seconds).await?;
    }
    metrics::gauge!("hearth_purge_last_success_timestamp_seconds", "zone" => zone.name.clone())
        .set(seconds as f64);
    Ok(())
}

async fn read(shared: &Shared, zone: &Zone, name: &str) -> Result<Option<u64>, StoreError> {
    let mark = shared.context.store.mark(status_shard(zone), &Mark::Consumer(name.into())).await?;
    Ok(mark.map(|at| at.slot.0))
}

async fn write(shared: &Shared, zone: &Zone, name: &str, seconds: u64) -> Result<(), StoreError> {
    let at = Position { epoch: Epoch(0), slot: Slot(seconds) };
    shared.context.store.write_mark(status_shard(zone), &Mark::Consumer(name.into()), at).await
}
