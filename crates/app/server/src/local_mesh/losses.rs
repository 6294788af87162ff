//! Prepares the zones that were rolled back, or whose loss of data was accepted.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use backup::ZoneAccess;
use backup::rollback::{self, Rollback};
use compliance::backup_owner::Identity;
use control_api::out;
use futures_util::future::join_all;
use store::embedded::OpenReport;
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::{TenantId, ZoneId};

use super::backups::LocalData;
use super::resources::Resources;
use super::witnesses;

const FILE: &str = "losses.json";
/// An unreachable backup destination or bucket delays the start for this long.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The time of each tenant's last loss.
type Losses = BTreeMap<TenantId, u64>;

/// Starts a new era in each zone that has lost data, prints what is left of it, and makes the
/// compliance service repeat the lost decisions. Must be called before any node starts.
/// `accepted` has the arguments of `--accept-loss`.
pub(super) async fn settle(
    resources: &mut Resources,
    report: &OpenReport,
    accepted: &[String],
) -> anyhow::Result<()> {
    let file = resources.data_dir.join(FILE);
    let mut losses = read(&file).with_context(|| format!("cannot use {}", file.display()))?;
    let unsettled = Box::pin(check_backups(resources, report, &losses, accepted)).await?;
    for zone in resources.world.zones.iter().filter(|it| unsettled.contains(&it.id)) {
        // This comes first, because the store reports a zone only until it is settled.
        for tenant in resources.world.tenants.iter().filter(|it| it.zone == zone.id) {
            let lost_ms = losses.entry(tenant.id.clone()).or_default();
            *lost_ms = unix_ms().max(*lost_ms + 1);
        }
        auth::private::replace(&file, &serde_json::to_vec_pretty(&losses)?).context(FILE)?;
        let recovered = Box::pin(recover(resources, zone)).await;
        recovered.with_context(|| format!("cannot recover zone {}", zone.name))?;
    }
    let copied_ms = witnesses::detach_copy(&resources.data_dir)?;
    if let Some(compliance) = &mut resources.services.compliance {
        compliance.losses = losses;
        compliance.copied_ms = copied_ms;
    }
    Ok(())
}

async fn recover(resources: &Resources, zone: &Zone) -> anyhow::Result<()> {
    backup::merge_ledgers(&LocalData::of_running(resources)?.ledgers(zone).await?).await?;
    let store = resources.region_store(zone.regions[0]);
    let settled = resources.store.settle(zone.id, store, &resources.world.all_shards()).await?;
    out::note(format_args!("zone {} has lost data: {settled}", zone.name));
    out::note(format_args!(
        "zone {}: the decisions in the ledgers are repeated, and pending erasures and retention \
         policies start their grace periods again. If a ledger was lost too, repeat recent \
         cancellations, legal holds, policy changes, deletions and bans before those end",
        zone.name
    ));
    Ok(())
}

/// Compares the zones with their backup destinations, and returns all zones that have lost data.
async fn check_backups(
    resources: &Resources,
    report: &OpenReport,
    losses: &Losses,
    accepted: &[String],
) -> anyhow::Result<Vec<ZoneId>> {
    let (world, mut unsettled) = (&resources.world, report.unsettled.clone());
    let checks = world.zones.iter().map(|zone| find_rollbacks(resources, zone, losses));
    let found: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    let unexplained = found.iter().filter(|(access, _)| !unsettled.contains(&access.zone.id));
    let missing: Vec<_> = unexplained.flat_map(|(_, all)| all).map(|it| &*it.missing).collect();
    if !missing.is_empty() {
        let regions: Vec<_> = world.regions.iter().map(|it| it.name.clone()).collect();
        ensure!(
            regions.iter().all(|region| accepted.contains(region)),
            "{} is an older copy: it lacks {}. Fix: restore the newest backup; or restart with \
             `hearth up --accept-loss {}`, which repeats the decisions but loses the later messages",
            resources.data_dir.display(),
            missing.join(", and "),
            regions.join(" --accept-loss ")
        );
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
async fn find_rollbacks(
    resources: &Resources,
    zone: &Zone,
    losses: &Losses,
) -> Option<(ZoneAccess, Vec<Rollback>)> {
    let dir = &resources.data_dir;
    let warn = |place: &str, error: anyhow::Error| {
        out::note(format_args!(
            "warning: cannot check that zone {} is not older than {place}: {error:#}",
            zone.name
        ));
    };
    let list = async {
        if Identity::read(&*resources.store.store(zone.regions[0]), zone).await?.is_none() {
            return Ok(None);
        }
        let access = LocalData::of_running(resources)?.ledgers(zone).await?;
        let urls = rollback::destinations(&access, witnesses::copied_ms(dir)).await?;
        Ok(Some((access, urls)))
    };
    let listed = in_time(Box::pin(list)).await;
    let (access, urls) = listed.map_err(|error| warn("its backups", error)).ok()??;
    let tenants = resources.world.tenants.iter().filter(|it| it.zone == zone.id);
    let lost_ms = tenants.filter_map(|it| losses.get(&it.id).copied()).max();
    let known_ms = witnesses::last_decision_ms(dir, &resources.world).max(lost_ms).unwrap_or(0);
    let checks = urls.iter().map(|url| in_time(Box::pin(rollback::detect(&access, url, known_ms))));
    let outcomes = urls.iter().zip(join_all(checks).await);
    let found =
        outcomes.filter_map(|(url, outcome)| outcome.map_err(|error| warn(url, error)).ok()?);
    let found = found.collect();
    Some((access, found))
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
