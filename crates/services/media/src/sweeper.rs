//! Removes unused files and restarts checks that were interrupted by a crash or an unavailable
//! scanner.
//!
//! Markers in the storage list the pending work, so a sweep never reads the records of files that
//! need none. Every node of a region sweeps, and the steps are idempotent.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use objects::{Storage, failed};
use service::jobs::{self, Job, Next};
use tasks::clock::unix_ms;
use topology::world::Tenant;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::pipeline;
use crate::record::Record;
use crate::removal::{DEFERRED, review, review_deferred};
use crate::shared::{File, Shared, cutoff_ms};
use crate::storage::{COPIES, DUE_MARKERS, SCAN_MARKERS};

pub(crate) const CONCURRENT_REVIEWS_MAX: usize = 8;

pub(crate) fn start(shared: &Arc<Shared>) {
    let interval = Duration::from_secs(shared.config.sweep_interval_s.into());
    let sweeper = Sweeper { shared: shared.clone(), interval };
    jobs::sweep(&shared.context.tasks, "media sweeper", interval, sweeper);
}

struct Sweeper {
    shared: Arc<Shared>,
    interval: Duration,
}

#[boxed_async]
impl Job for Sweeper {
    async fn run(&mut self) -> Next {
        self.shared.bandwidth.evict_expired(std::time::Instant::now());
        for tenant in &tenants_with_media(&self.shared).await {
            if let Err(error) = sweep(&self.shared, tenant).await {
                tracing::warn!(%error, tenant = %tenant.id, "media sweep failed, retrying in the next sweep");
            }
        }
        Next::After(self.interval)
    }
}

/// Returns this region's tenants, except for those that are known to have no records and no objects.
pub(crate) async fn tenants_with_media(shared: &Shared) -> Vec<Tenant> {
    let (world, region) = (&shared.context.world, shared.context.node.region);
    let zones: Vec<ZoneId> = world.zones_of(region).map(|zone| zone.id).collect();
    let mut used = HashSet::new();
    for zone in zones {
        let listed = Box::pin(list_tenants(shared, zone)).await;
        used.extend(listed.unwrap_or_else(|_| world.tenants_in(zone)));
    }
    let mut tenants = world.current_tenants();
    tenants.retain(|tenant| used.contains(&tenant.id));
    tenants
}

async fn list_tenants(shared: &Shared, zone: ZoneId) -> Result<Vec<TenantId>, Refusal> {
    let Some(storage) = shared.existing_storage(zone).await? else { return Ok(Vec::new()) };
    // After a restore, objects can exist without records.
    let mut directories = HashSet::new();
    for area in [COPIES, DUE_MARKERS, SCAN_MARKERS] {
        directories.extend(storage.directories(&area.into()).await?);
    }
    let mut tenants = shared.context.world.tenants_in(zone);
    tenants.retain(|it| directories.contains(&Path::from_iter([it.as_str()]).to_string()));
    tenants.extend(shared.context.tenants_with_table(zone, DEFERRED).await?);
    Ok(tenants)
}

async fn sweep(shared: &Arc<Shared>, tenant: &Tenant) -> Result<(), Refusal> {
    let Some(storage) = shared.existing_storage(tenant.zone).await? else { return Ok(()) };
    let older_than =
        |area, age_s| marked_files(shared, storage, &tenant.id, area, cutoff_ms(age_s));
    let mut unfinished = older_than(SCAN_MARKERS, shared.config.sweep_interval_s);
    while let Some(file) = unfinished.try_next().await? {
        pipeline::begin(&file, None);
    }
    let due = older_than(DUE_MARKERS, shared.config.orphan_ttl_s);
    due.try_for_each_concurrent(CONCURRENT_REVIEWS_MAX, |file| async move {
        if let Err(error) = process_due(&file).await {
            tracing::warn!(%error, media = %file.id, "media review failed, retrying in the next sweep");
        }
        Ok(())
    })
    .await?;
    review_deferred(shared, &tenant.id).await
}

/// Streams the files whose markers were written at or before the cutoff. A marker with a future date is
/// written again, so that it ages from now.
pub(crate) fn marked_files(
    shared: &Arc<Shared>,
    storage: &Storage,
    tenant: &TenantId,
    area: &str,
    cutoff_ms: u64,
) -> BoxStream<'static, Result<File, Refusal>> {
    let markers = storage.objects.list(Some(&Path::from_iter([area, tenant.as_str()])));
    let (shared, tenant) = (shared.clone(), tenant.clone());
    let files = markers.map_err(failed).try_filter_map(move |marker| {
        let marked_ms = marker.last_modified.timestamp_millis().unsigned_abs();
        let file = marker.location.filename().and_then(|id| shared.file(&tenant, id).ok());
        async move {
            if marked_ms <= cutoff_ms {
                return Ok(file);
            }
            if let Some(file) = file
                && conversation::dates::is_future(marked_ms, unix_ms())
            {
                file.own_storage().await?.mark(&marker.location).await?;
            }
            Ok::<_, Refusal>(None)
        }
    });
    files.boxed()
}

/// Processes a file whose marker is due. A posted file needs no marker, because deleting its last
/// message requests a review in every region that its record lists.
async fn process_due(file: &File) -> Result<(), Refusal> {
    let record = file.record().await?;
    // The marker proves an age that dates in the future would deny.
    let existed_ms = cutoff_ms(file.shared.config.orphan_ttl_s);
    let redate = |record: &mut Record| !record.is_posted() && record.redate(unix_ms(), existed_ms);
    if record.clone().as_mut().is_some_and(redate) {
        let update = |mut stored: Option<Record>| {
            _ = stored.as_mut().map(redate);
            Ok(stored)
        };
        Box::pin(file.table().update(&file.id.to_string(), update)).await?;
    }
    let posted = record.filter(Record::is_posted);
    if let Some(content) = posted.as_ref().and_then(Record::content)
        && file.regions(Some(content)).contains(&file.shared.context.node.region)
    {
        let storage = file.own_storage().await?;
        storage.delete_under(&file.keys.incoming).await?;
        file.keys.keep_only(storage, &content.attempt).await?;
        storage.delete(&file.keys.due_marker).await?;
        // A concurrent deletion may have renewed the marker.
        if file.record().await?.is_some_and(|record| record.is_posted()) {
            return Ok(());
        }
    }
    Box::pin(review(file)).await
}
