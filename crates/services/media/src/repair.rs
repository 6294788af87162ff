//! Replicates the files that only this region has, daily and after each purge. This covers a region
//! that has lost its storage. Before a region is removed, it also copies that region's files to
//! the others. The daily run also verifies a part of the files.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use objects::{Path, failed};
use service::{Call, Reply};
use topology::world::Tenant;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{RegionId, TenantId, ZoneId};

use crate::id::{DAY_MS, MediaId};
use crate::record::{Record, State};
use crate::shared::{File, SERVICE, Shared, not_found, unavailable};
use crate::storage::{COPIES, id_in_key};
use crate::ticket::Variant;
use crate::{healing, index, removal, replicas, sweeper};

pub(crate) const LIST: &str = "list_replicas.admin";
/// Each stored file is verified once in this many days.
const VERIFICATION_DAYS: u64 = 32;

pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        // A fixed time of day keeps restarts from postponing the repair.
        let until_midnight = Duration::from_millis(DAY_MS - tasks::clock::unix_ms() % DAY_MS);
        let day = tasks::clock::unix_ms() / DAY_MS;
        let requested = shared.repair_requested.notified();
        let is_daily = tokio::time::timeout(until_midnight, requested).await.is_err();
        for tenant in &sweeper::tenants_with_media(&shared).await {
            if let Err(error) = Box::pin(repair_tenant(&shared, tenant)).await {
                tracing::warn!(%error, tenant = %tenant.id, "media repair failed, retrying within a day");
            }
            if let Err(error) = Box::pin(index::rebuild(&shared, tenant.zone, &tenant.id)).await {
                tracing::warn!(%error, tenant = %tenant.id, "media index rebuild failed, retrying within a day");
            }
            if is_daily && let Err(error) = Box::pin(verify_tenant(&shared, tenant, day)).await {
                tracing::warn!(%error, tenant = %tenant.id, "media verification failed, skipping the rest");
            }
        }
    }
}

/// Heals this day's share of the files. Downloads read only the nearest copy, or bypass the service.
async fn verify_tenant(shared: &Arc<Shared>, tenant: &Tenant, day: u64) -> Result<(), Refusal> {
    for id in stored_ids(shared, tenant.zone, &tenant.id).await? {
        let [.., random] = id.to_bytes();
        if u64::from(random) % VERIFICATION_DAYS == day % VERIFICATION_DAYS {
            healing::heal(&shared.file(&tenant.id, &id.to_string())?).await?;
        }
    }
    Ok(())
}

/// Handles [`LIST`]. The reply is the concatenation of the ids.
pub(crate) async fn list(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let zone = shared.context.world.zone_of(&call.head.tenant).ok_or_else(not_found)?.id;
    let ids = stored_ids(shared, zone, &call.head.tenant).await?;
    let bytes: Vec<u8> = ids.into_iter().flat_map(MediaId::to_bytes).collect();
    Ok(Reply::stream(200, service::body(bytes)))
}

pub(crate) async fn stored_ids(
    shared: &Shared,
    zone: ZoneId,
    tenant: &TenantId,
) -> Result<HashSet<MediaId>, Refusal> {
    let mut ids = HashSet::new();
    let Some(storage) = shared.existing_storage(zone).await? else { return Ok(ids) };
    let mut objects = storage.objects.list(Some(&Path::from_iter([COPIES, tenant.as_str()])));
    while let Some(object) = objects.try_next().await.map_err(failed)? {
        if object.location.filename() == Some(Variant::Full.name()) {
            ids.extend(id_in_key(&object.location));
        }
    }
    Ok(ids)
}

/// Returns the other regions that are reachable. A region that is away may never return, so its
/// replicas do not count.
fn peers(Shared { context, .. }: &Shared, zone: ZoneId) -> Vec<RegionId> {
    let mut regions = context.world.zone(zone).map(|it| it.regions.clone()).unwrap_or_default();
    regions.retain(|region| *region != context.node.region && context.can_call(SERVICE, *region));
    regions.retain(|region| !context.world.is_leaving(*region));
    regions
}

/// Tries every file, and returns the last error.
pub(crate) async fn repair_tenant(shared: &Arc<Shared>, tenant: &Tenant) -> Result<(), Refusal> {
    let is_leaving = shared.context.world.is_leaving(shared.context.node.region);
    let zone = shared.context.world.zone(tenant.zone).ok_or_else(not_found)?;
    if !zone.replicates_files() && !is_leaving {
        return Ok(());
    }
    let mut ids = stored_ids(shared, tenant.zone, &tenant.id).await?;
    let regions = peers(shared, tenant.zone);
    if ids.is_empty() || (regions.is_empty() && !is_leaving) {
        return Ok(());
    }
    for &region in &regions {
        let head =
            CallHead { region: Some(region), ..CallHead::new(SERVICE, LIST, tenant.id.clone()) };
        let body = shared.context.call_long(head, service::body("")).await?.body;
        let listed = object_store::collect_bytes(body, None).await?;
        for id in listed.as_chunks::<16>().0 {
            let id = MediaId::from_bytes(*id);
            // An interrupted repair leaves a replica that no reader would look for.
            if !is_leaving || (ids.contains(&id) && is_recorded(shared, tenant, id, region).await?)
            {
                ids.remove(&id);
            }
        }
    }
    let mut result = Ok(());
    for id in ids {
        // A region that has returned may have the remaining files.
        if peers(shared, tenant.zone) != regions {
            shared.repair_requested.notify_one();
            return Err(unavailable());
        }
        let Ok(file) = shared.file(&tenant.id, &id.to_string()) else { continue };
        if let Err(error) = Box::pin(repair_file(&file)).await {
            tracing::warn!(%error, media = %id, "media repair failed, retrying within a day");
            result = Err(error);
        }
    }
    result
}

/// Returns whether the file's record lists a replica in the region.
async fn is_recorded(
    shared: &Arc<Shared>,
    tenant: &Tenant,
    id: MediaId,
    region: RegionId,
) -> Result<bool, Refusal> {
    let file = shared.file(&tenant.id, &id.to_string())?;
    let record = Box::pin(file.record()).await?;
    Ok(file.regions(record.as_ref().and_then(Record::content)).contains(&region))
}

async fn repair_file(file: &File) -> Result<(), Refusal> {
    let Some(record) = file.record().await? else { return Ok(()) };
    let Some(content) = record.content() else { return Ok(()) };
    let (source, name) = (file.shared.context.node.region, &record.declared.name);
    let Some(region) = replicas::replicate(file, source, name, content).await? else {
        return Ok(());
    };
    let add = |record: &mut Record| {
        if let State::Ready(content) = &mut record.state {
            content.replicas.extend([source, region]);
            content.replicas.remove(&file.id.region());
        }
        Ok(())
    };
    match file.update(add).await? {
        Some(record) if record.is_posted() => Ok(()),
        // The file may have been deleted during the transfer.
        Some(_) | None => removal::request(file, removal::REVIEW, region).await,
    }
}
