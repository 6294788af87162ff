//! Prepares the zones that were rolled back, or whose loss of data was accepted.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use backup::ZoneAccess;
use backup::rollback::{self, Comparison, Destination, Rollback};
use compliance::backup_owner::Identity;
use compliance::ledger_mirror;
use control_api::out;
use futures_util::future::join_all;
use store::embedded::OpenReport;
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::{ConversationId, TenantId, ZoneId};

use super::backups::LocalData;
use super::resources::{Resources, store_options};
use super::{copies, witnesses};

const FILE: &str = "losses.json";
/// An unreachable backup destination or bucket delays the start for this long.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The time of each tenant's last loss.
type Losses = BTreeMap<TenantId, u64>;

/// Starts a new era in each zone that has lost data, prints what is left of it, and makes the
/// compliance service repeat the lost decisions. Must be called before any node starts.
/// `accepted` has the arguments of `--accept-loss`, and `cold_losses` those of `--accept-cold-loss`.
pub(super) async fn settle(
    resources: &mut Resources,
    report: &OpenReport,
    accepted: &[String],
    cold_losses: &[ConversationId],
) -> anyhow::Result<()> {
    let file = resources.data_dir.join(FILE);
    let mut losses = read(&file).with_context(|| format!("cannot use {}", file.display()))?;
    let unsettled = Box::pin(check_backups(resources, report, accepted)).await?;
    let (dir, world) = (&resources.data_dir, &resources.world);
    // This comes first, because the store reports a zone only until it is settled.
    let regained = witnesses::regained_decisions(&store_options(dir, world));
    if !unsettled.is_empty() || !regained.is_empty() {
        let is_affected = |zone: ZoneId| unsettled.contains(&zone) || !regained.is_empty();
        for tenant in world.tenants.iter().filter(|it| is_affected(it.zone)) {
            let lost_ms = losses.entry(tenant.id.clone()).or_default();
            *lost_ms = unix_ms().max(*lost_ms + 1);
        }
        auth::private::replace(&file, &serde_json::to_vec_pretty(&losses)?).context(FILE)?;
        for zone in world.zones.iter().filter(|it| is_affected(it.id)) {
            let access = Box::pin(LocalData::of_running(resources)?.ledgers(zone)).await?;
            backup::merge_ledgers(&access).await?;
        }
        regained.iter().try_for_each(fs::remove_file)?;
    }
    for zone in world.zones.iter().filter(|it| unsettled.contains(&it.id)) {
        let recovered = Box::pin(recover(resources, zone, cold_losses)).await;
        recovered.with_context(|| format!("cannot recover zone {}", zone.name))?;
    }
    copies::detach(dir)?;
    if let Some(compliance) = &mut resources.services.compliance {
        compliance.losses = losses;
    }
    Ok(())
}

/// Cold history is read through the compliance service, so it would appear lost without that.
pub(super) async fn warn_of_unserved_history(resources: &Resources) {
    if resources.services.compliance.is_some() {
        return;
    }
    for zone in &resources.world.zones {
        let store = resources.region_store(zone.regions[0]).local();
        if compliance::cold::revision(&store, zone).read().await.is_ok_and(|it| it > 0) {
            out::note(format_args!(
                "warning: the cold history of zone {} is unreadable without the compliance service",
                zone.name
            ));
        }
    }
}

async fn recover(
    resources: &Resources,
    zone: &Zone,
    cold_losses: &[ConversationId],
) -> anyhow::Result<()> {
    let access = Box::pin(LocalData::of_running(resources)?.ledgers(zone)).await?;
    let store = access.with_cold_history(resources.region_store(zone.regions[0]));
    let settled =
        resources.store.settle(zone.id, store, &resources.world.all_shards(), cold_losses).await?;
    out::note(format_args!("zone {} has lost data: {settled}", zone.name));
    out::note(format_args!(
        "zone {}: the erasures, legal holds and retention policies in the ledgers are repeated, and \
         their grace periods start again. Repeat recent deletions, bans and revocations yourself. If \
         a ledger was lost too, also repeat cancellations, holds and policies before those periods end",
        zone.name
    ));
    Ok(())
}

/// Compares the zones with their backup destinations, and returns all zones that have lost data.
async fn check_backups(
    resources: &Resources,
    report: &OpenReport,
    accepted: &[String],
) -> anyhow::Result<Vec<ZoneId>> {
    let (world, mut unsettled) = (&resources.world, report.unsettled.clone());
    let checks = world.zones.iter().map(|zone| find_rollbacks(resources, zone));
    let found: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    let all = || found.iter().flat_map(|(access, all)| all.iter().map(|it| (access.zone.id, it)));
    let regions: Vec<_> = world.core_regions().map(|it| it.name.clone()).collect();
    let is_undetected = all().any(|(zone, _)| !unsettled.contains(&zone));
    let may_start = if is_undetected {
        regions.iter().all(|region| accepted.contains(region))
    } else {
        !accepted.is_empty() || all().next().is_none()
    };
    ensure!(
        may_start,
        "{} is an older copy: it lacks {}. Fix: move it away and run `hearth backup restore`; or \
         add `--accept-loss {}`, which loses them, including their erasures, deletions and bans",
        resources.data_dir.display(),
        all().map(|(_, it)| &*it.missing).collect::<Vec<_>>().join(", and "),
        regions.join(" --accept-loss ")
    );
    if is_undetected {
        // The other zones are in the same directory, so they were rolled back too.
        unsettled = world.zones.iter().map(|zone| zone.id).collect();
        for &zone in &unsettled {
            resources.store.accept_loss(zone).await?;
        }
    }
    for (access, rollbacks) in &found {
        for rollback in rollbacks {
            Box::pin(rollback.catch_up(access)).await?;
        }
    }
    Ok(unsettled)
}

/// A destination that cannot be read only causes a warning, because its outage must not stop the mesh.
async fn find_rollbacks(resources: &Resources, zone: &Zone) -> Option<(ZoneAccess, Vec<Rollback>)> {
    let (dir, name) = (&resources.data_dir, &zone.name);
    let listed = in_time(Box::pin(destinations(resources, zone))).await.inspect_err(|error| {
        out::note(format_args!("warning: cannot compare zone {name} with its backups: {error:#}"));
    });
    let (access, destinations) = listed.ok()??;
    let (copy, mut found) = (copies::id(dir), Vec::new());
    let checks =
        destinations.iter().map(|it| in_time(Box::pin(rollback::compare(&access, it, copy))));
    for (Destination { url, keys }, outcome) in destinations.iter().zip(join_all(checks).await) {
        let problem = match outcome {
            Ok(Comparison::Current) => continue,
            Ok(Comparison::Behind(rollback)) => {
                found.push(*rollback);
                continue;
            }
            Ok(Comparison::Foreign) => format!(
                "{url} belongs to another copy of this mesh. This one may serve what was erased \
                 there, and a restore from there would undo what is erased here"
            ),
            Err(error) => format!(
                "cannot compare zone {name} with {url}: {error:#}. Check that its disk is mounted \
                 or its bucket is reachable"
            ),
        };
        out::note(format_args!(
            "warning: {problem}. If this mesh no longer uses that destination, delete {} in each region",
            Vec::from_iter(keys.iter().cloned()).join(" and ")
        ));
    }
    Some((access, found))
}

/// Opens no bucket if the zone was never backed up.
async fn destinations(
    resources: &Resources,
    zone: &Zone,
) -> anyhow::Result<Option<(ZoneAccess, Vec<Destination>)>> {
    let mut homes = resources.world.regions.iter().map(|it| resources.data_dir.join(&it.name));
    if !homes.any(|home| home.join(ledger_mirror::registry(zone.id)).exists())
        && Identity::read(&*resources.store.store(zone.regions[0]), zone).await?.is_none()
    {
        return Ok(None);
    }
    let access = LocalData::of_running(resources)?.ledgers(zone).await?;
    let destinations = rollback::destinations(&access).await?;
    Ok(Some((access, destinations)))
}

async fn in_time<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(DESTINATION_TIMEOUT, work).await.context("timed out")?
}

fn read(file: &Path) -> anyhow::Result<Losses> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Losses::new()),
        content => serde_json::from_slice(&content?)
            .context("it is damaged: delete it, and check the pending erasures after the start"),
    }
}
