//! Selects the tenants whose ledger a starting node must compare with the store, and runs those
//! checks. A tenant that has neither a ledger entry nor an erasure needs none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::future::{join, join_all};
use service::table_index;
use tokio::time::{sleep, timeout};
use wire::command::Refusal;
use wire::service::LateJoin;
use wire::{TenantId, ZoneId};

use crate::decisions::Area;
use crate::zone_scan::unreadable;
use crate::{Shared, erasure, jobs, replay};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3_600);
const MARK_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// After this time, the region's own replica is read. A region that is cut off must still start.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the checks. Edges withhold a tenant's data until its lost erasures are hidden again. Must
/// be called before the node accepts calls.
pub(crate) fn start(shared: &Arc<Shared>) {
    let context = &shared.context;
    let mut checks = Vec::new();
    for zone in context.world.zones_of(context.node.region) {
        shared.restores.insert_zone(zone.id);
        checks.push(check(shared.clone(), zone.id));
        context.tasks.spawn_until_stop("erasure ledger refill", maintain(shared.clone(), zone.id));
    }
    context.is_restoring.store(true, Ordering::Relaxed);
    let shared = shared.clone();
    context.tasks.spawn_until_stop("erasure ledger", async move {
        join_all(checks).await;
        shared.context.is_restoring.store(false, Ordering::Relaxed);
        while Box::pin(erasure::mark_checked(&shared.context)).await.is_err() {
            sleep(MARK_RETRY_INTERVAL).await;
        }
    });
}

#[boxed_async]
async fn check(shared: Arc<Shared>, zone: ZoneId) {
    // The bucket can also fail between the probe and the listing.
    let watch = async {
        while !shared.ledgers.is_unreachable(zone).await {
            sleep(MARK_RETRY_INTERVAL).await;
        }
        shared.restores.set_unreachable(zone);
        shared.context.is_restoring.store(false, Ordering::Relaxed);
        std::future::pending().await
    };
    let tenants = tokio::select! {
        tenants = select(&shared, zone) => tenants,
        never = watch => never,
    };
    // Each tenant is withheld before its zone no longer is.
    let checked = erasure::check_ledgers(&shared, &tenants);
    shared.restores.narrow(zone, &tenants);
    replay::start(&shared, tenants);
    checked.await;
}

async fn maintain(shared: Arc<Shared>, zone: ZoneId) {
    sleep(MAINTENANCE_INTERVAL).await;
    loop {
        let tenants = select(&shared, zone).await;
        // A tenant that keeps failing must not delay the next round of the others.
        let round = timeout(MAINTENANCE_INTERVAL, erasure::maintain_ledgers(&shared, &tenants));
        _ = join(round, sleep(MAINTENANCE_INTERVAL)).await;
    }
}

/// Retries for as long as the ledger is unreadable, because a restore cannot be ruled out.
async fn select(shared: &Shared, zone: ZoneId) -> Vec<TenantId> {
    while let Some(any) = shared.context.world.any_tenant_in(zone) {
        let attempt = || try_select(shared, zone, &any);
        if let Some(tenants) = jobs::retry(shared, "erasure-ledger", &any, attempt).await {
            return tenants;
        }
    }
    Vec::new()
}

/// `any` is any tenant of the zone.
#[boxed_async]
async fn try_select(
    shared: &Shared,
    zone: ZoneId,
    any: &TenantId,
) -> Result<Vec<TenantId>, Refusal> {
    let mut selected = in_ledger(shared, zone, any).await.inspect_err(|error| {
        tracing::error!(zone = zone.0, %error, "failed to read the erasure ledger");
    })?;
    selected.extend(with_erasures(shared, zone).await?);
    selected.extend(shared.config.losses.keys().cloned());
    let world = &shared.context.world;
    selected.retain(|tenant| world.tenancy(tenant).is_some_and(|it| it.zone == zone));
    Ok(Vec::from_iter(selected))
}

async fn in_ledger(
    shared: &Shared,
    zone: ZoneId,
    any: &TenantId,
) -> Result<BTreeSet<TenantId>, Refusal> {
    let ledger = shared.ledgers.for_reading(any).await?;
    let mut tenants = BTreeSet::new();
    for area in ["ledger".to_owned(), Area::Decisions.of_zone(zone), Area::Restores.of_zone(zone)] {
        tenants.extend(ledger.tenants(&area).await?);
    }
    Ok(tenants)
}

/// Reads the store, so that an ordinary start does not wait for the owner of the zone's table.
async fn with_erasures(shared: &Shared, zone: ZoneId) -> Result<Vec<TenantId>, Refusal> {
    let store = &shared.context.store;
    let Some(id) = shared.context.world.zone_table_id(zone) else { return Ok(Vec::new()) };
    let rows = match timeout(QUORUM_TIMEOUT, store.conversation(id)).await {
        Ok(Ok(rows)) => rows,
        Ok(Err(_)) | Err(_) => store.local().conversation(id).await.map_err(unreadable)?,
    };
    let entries = rows.unwrap_or_default().entries.into_iter();
    Ok(entries
        .flat_map(|row| table_index::tenants_in_row(&row.stored, Some(LateJoin::TABLE)))
        .collect())
}
