//! The incremental backups of `--backup-every`. Each is the same as a `hearth backup create`.

use std::sync::Arc;
use std::time::Duration;

use backup::{Check, CreateOptions, Location};
use store::Mark;
use wire::Position;
use wire::client::http::BackupsResponse;

use super::backups;
use super::resources::Resources;
use crate::backup_zone::BackupRequest;

/// Never returns. A failure is repeated at the next interval, and the running backup continues.
pub(super) async fn run(resources: Arc<Resources>, to: Location, interval: Duration) {
    let mut backed_up = None;
    loop {
        tokio::time::sleep(interval).await;
        // The running backup makes the full one.
        let is_working = |it: &BackupsResponse| it.last_success_ms.is_some() && it.error.is_none();
        if !resources.backups.lock().values().all(is_working) {
            continue;
        }
        let ends = Some(Box::pin(log_ends(&resources)).await);
        if ends != backed_up && Box::pin(back_up_all(&resources, &to)).await {
            backed_up = ends;
        }
    }
}

/// An unreadable shard counts as changed when it is readable again.
async fn log_ends(resources: &Resources) -> Vec<Option<Position>> {
    let mut ends = Vec::new();
    for shard in resources.world.all_shards() {
        let store = resources.store.store(shard.home);
        ends.push(store.mark(shard, &Mark::Committed).await.ok().flatten());
    }
    ends
}

/// Returns whether every zone has a new backup.
async fn back_up_all(resources: &Resources, to: &Location) -> bool {
    let options = CreateOptions {
        id: backup::new_id(),
        zones: resources.world.zones.iter().map(|zone| zone.name.clone()).collect(),
        // The running backup verifies the checksums of the chain.
        extend: Some(Check::Sizes),
        ..CreateOptions::default()
    };
    let mut has_succeeded = true;
    for zone in &options.zones {
        let request =
            BackupRequest { zone: zone.clone(), to: to.clone(), options: options.clone() };
        if let Err(error) = Box::pin(backups::serve(resources, request)).await {
            let error = backup::concise(error);
            tracing::error!(%zone, %error, "the backup of --backup-every failed, retrying");
            metrics::counter!("hearth_backup_failures_total", "zone" => zone.clone()).increment(1);
            has_succeeded = false;
        }
    }
    has_succeeded
}
