//! Publishes the start of a zone's last complete purge. On CQL, that includes the compaction.
//!
//! The time is a progress mark in the store, so it does not depend on the node that ran the purge.

use std::sync::Arc;
use std::time::Duration;

use store::StoreError;
use tasks::clock::unix_ms;
use topology::world::Zone;

use crate::Shared;
use crate::upkeep::{LAST_PURGE, Marks};

const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Records a run. A failure is only logged, because it makes the purge look older than it is.
pub(super) async fn record(shared: &Shared, zone: &Zone, started_ms: u64) {
    let marks = Marks { store: &*shared.context.store, zone };
    let recorded = async {
        marks.set_time(LAST_PURGE, started_ms / 1000).await?;
        publish(marks).await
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
        if let Err(error) = publish(Marks { store: &*shared.context.store, zone: &zone }).await {
            tracing::debug!(%error, zone = zone.name, "failed to read the time of the last purge");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn publish(marks: Marks<'_>) -> Result<(), StoreError> {
    let recorded = marks.time(LAST_PURGE).await?;
    // The first period of a zone begins with its first start.
    let seconds = recorded.unwrap_or(unix_ms() / 1000);
    if recorded.is_none() {
        marks.set_time(LAST_PURGE, seconds).await?;
    }
    let zone = marks.zone.name.clone();
    metrics::gauge!("hearth_purge_last_success_timestamp_seconds", "zone" => zone)
        .set(seconds as f64);
    Ok(())
}
