//! Finds the mirrors. A backup registers its destination only in the ledgers that it can access, so
//! their nodes publish it in the zone's table for those whose ledger is new or on another machine.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use super::registry;
use crate::Shared;
use crate::archive::Archive;

const KEY: &str = "backup-destinations";
/// Only the most recently used destinations are updated.
const MIRRORS_MAX: usize = 16;
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Registration {
    pub(super) key: String,
    pub(super) url: String,
    used_ms: u64,
}

/// This node's copy of the published registrations, most recently used first.
#[derive(Default)]
pub(crate) struct Published(Mutex<HashMap<ZoneId, Vec<Registration>>>);

pub(super) fn start(shared: &Arc<Shared>) {
    shared.context.tasks.spawn_until_stop("backup destinations", run(shared.clone()));
}

/// Returns a ledger's registrations, or else the published ones that may still have a backup.
#[boxed_async]
pub(super) async fn of(
    shared: &Shared,
    ledger: &Archive,
    zone: &Zone,
) -> Result<Vec<Registration>, Refusal> {
    let own = registered(ledger, zone.id).await?;
    if !own.is_empty() {
        return Ok(own);
    }
    let mut published = shared.destinations.0.lock().get(&zone.id).cloned().unwrap_or_default();
    published.retain(|it| {
        Duration::from_millis(unix_ms().saturating_sub(it.used_ms)) < zone.backups_kept
    });
    Ok(published)
}

async fn run(shared: Arc<Shared>) {
    let (world, region) = (&shared.context.world, shared.context.node.region);
    let zones: Vec<ZoneId> = world.zones_of(region).map(|zone| zone.id).collect();
    loop {
        for &zone in &zones {
            if let Some(tenant) = world.any_tenant_in(zone)
                && let Err(error) = exchange(&shared, zone, &tenant).await
            {
                tracing::debug!(%error, "failed to exchange the backup destinations");
            }
        }
        tokio::time::sleep(EXCHANGE_INTERVAL).await;
    }
}

/// Publishes this ledger's registrations if they are newer. `tenant` is any tenant of the zone.
#[boxed_async]
async fn exchange(shared: &Shared, zone: ZoneId, tenant: &TenantId) -> Result<(), Refusal> {
    let own = registered(&shared.ledgers.for_reading(tenant).await?, zone).await?;
    let newest = |stored: Option<Vec<Registration>>| {
        let stored_ms = stored.as_ref().and_then(|all| all.first()).map(|it| it.used_ms);
        Ok(if own.first().map(|it| it.used_ms) > stored_ms { Some(own.clone()) } else { stored })
    };
    let published = shared.context.zone_table(zone).update(KEY, newest).await?;
    shared.destinations.0.lock().insert(zone, published.unwrap_or_default());
    Ok(())
}

async fn registered(ledger: &Archive, zone: ZoneId) -> Result<Vec<Registration>, Refusal> {
    let mut objects = ledger.storage.list(&registry(zone).into()).await?;
    objects.sort_by_key(|it| Reverse(it.last_modified));
    objects.truncate(MIRRORS_MAX);
    let mut all = Vec::new();
    for object in objects {
        let key = String::from(object.location);
        let Some(url) = ledger.get(&key).await? else { continue };
        let used_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0);
        all.push(Registration { key, url: String::from_utf8_lossy(&url).into_owned(), used_ms });
    }
    Ok(all)
}
