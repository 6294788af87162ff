//! The checks of `hearth doctor` for the local mesh. They run in its process, which alone knows its
//! command line, environment and simulated network.

use std::sync::Arc;
use std::time::Duration;

use admin::console::RegionHealth;
use control_api::RegionState;
use mesh::Prober;
use store::Store;
use topology::world::Zone;
use wire::client::http::BackupsResponse;
use wire::{NodeId, NodeRole};

use super::LocalWorld;
use super::backup_choice::Choice;
use super::backups::LocalData;
use super::region::Region;
use super::resources::Resources;
use crate::doctor::{self, Check, Checks};

/// Gives running regions time to become ready, because a takeover in progress is not a fault. Nor is
/// a backup that has only just started.
pub(super) async fn settle(mesh: &LocalWorld) {
    let is_starting = |it: &BackupsResponse| {
        let is_recent = it.last_success_ms.is_some_and(|ms| ms + 60_000 > tasks::clock::unix_ms());
        it.configured && it.error.is_none() && !is_recent
    };
    for _ in 0..50 {
        let mut regions = mesh.regions.iter();
        let is_ready =
            regions.all(|it| it.status().state != RegionState::Up || it.problems().is_empty());
        if is_ready && !mesh.resources.backups.lock().values().any(is_starting) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Runs the checks on a runtime of their own, so that no connection outlives them. Blocks.
pub(super) fn run(mesh: &LocalWorld, healths: &[RegionHealth]) -> anyhow::Result<Vec<Check>> {
    let (resources, world) = (&*mesh.resources, &*mesh.resources.world);
    let egress = resources.services.egress_client(world)?;
    // The first core of a region runs all of its services.
    let cores = world
        .regions
        .iter()
        .filter_map(|region| region.nodes().filter(|node| node.role == NodeRole::Core).min());
    let cores: Vec<_> = cores.map(|core| (resources.services(&core), core)).collect();
    let mut checks = Checks::default();
    checks.record(Check::passed("config", "accepted by the running mesh"));
    if let Some(failed) =
        doctor::check_world_file(&resources.data_dir, resources.world_file.as_deref())
    {
        checks.record(failed);
    }
    for health in healths {
        let hint = "see `hearth region status`, then undo the fault with `hearth region restore \
                    REGION`, `hearth node restore NODE` or `hearth region degrade A B --loss 0`; \
                    measured loss takes some seconds to fall";
        checks.record(doctor::check_region_health(health, hint));
    }
    for region in &mesh.regions {
        check_region(&mut checks, region);
        doctor::check_redis(&mut checks, region.id, resources.redis_servers(region.id));
    }
    for (services, core) in &cores {
        doctor::check_services(
            &mut checks,
            world,
            Some(resources.founding.mesh_id),
            core,
            services,
            &egress,
        );
        if mesh.region_of(core)?.status().state != RegionState::Killed {
            check_peers(&mut checks, resources, core)?;
        }
    }
    for zone in &world.zones {
        doctor::check_cold_history(&mut checks, world, zone, open_cold_history(resources, zone));
    }
    if let Some(tls) = resources.tls() {
        if tls.expires_at() == 0 {
            let hint =
                "the server's log has the error of the last order, and `hearth reload` retries it";
            checks.record(Check::failed("certificates", "the edge has no certificate yet", hint));
        } else {
            checks.record(doctor::check_expiry(
                "the edge certificate",
                tls.expires_at(),
                tls.lifetime_s(),
            ));
        }
    }
    check_backups(&mut checks, resources);
    doctor::check_issuers(&mut checks, world);
    let mut results = Vec::new();
    control_api::runtime::block_on(async {
        results = checks.run().await;
        Ok(())
    })?;
    Ok(results)
}

fn check_backups(checks: &mut Checks<'_>, resources: &Resources) {
    let statuses = resources.backups.lock().clone();
    for zone in &resources.world.zones {
        let Some(status) = statuses.get(&zone.id).filter(|it| it.configured) else { continue };
        doctor::check_backup(zone, status).into_iter().for_each(|check| checks.record(check));
    }
    if resources.site.is_some() && !matches!(Choice::load(&resources.data_dir), Ok(Some(_))) {
        let hint = "restart it once with --backup-to, or with --no-backups to do without";
        checks.record(Check::failed("bucket", "the server makes no backups", hint));
    }
}

/// Reads the copies of all regions, and the catalogue of the first region that responds.
async fn open_cold_history(
    resources: &Resources,
    zone: &Zone,
) -> anyhow::Result<Option<Arc<dyn Store>>> {
    for &region in &zone.regions {
        let store = resources.region_store(region);
        if doctor::has_cold_history(&store, zone).await {
            let access = Box::pin(LocalData::of_running(resources)?.ledgers(zone)).await?;
            return Ok(Some(access.with_cold_history(store)));
        }
    }
    Ok(None)
}

fn check_region(checks: &mut Checks<'_>, region: &Region) {
    let (name, status) = (&region.info.name, region.status());
    for other in &status.cut_from {
        let detail = format!("the link from {name} to {other} is cut");
        checks.record(Check::failed("reachability", detail, "run `hearth link heal`"));
    }
    let Some(replica) = status.store else { return };
    let detail = format!("the replica in {name} is {}", replica.state);
    if replica.state == "open" {
        checks.record(Check::passed("store", detail));
    } else {
        let hint = "restore the region, or free or repair its disk";
        checks.record(Check::failed("store", detail, hint));
    }
    if let Some(free) = replica.free_bytes {
        let detail = format!("the replica in {name} has {} MiB free", free >> 20);
        checks.record(if free >= replica.reserve_bytes && replica.state != "full" {
            Check::passed("disk", detail)
        } else {
            Check::failed(
                "disk",
                detail,
                "free disk space, or lower [store] reserve_bytes in --limits",
            )
        });
    }
}

fn check_peers(
    checks: &mut Checks<'_>,
    resources: &Resources,
    core: &NodeId,
) -> anyhow::Result<()> {
    let (identity, source) = (resources.identity(core), resources.ports.mesh(core).ip());
    checks.record(doctor::check_expiry(
        "the mesh certificate",
        identity.expires_at(),
        identity.lifetime_s(),
    ));
    let prober = Arc::new(Prober::new(core.clone(), identity, resources.net(core.region), source)?);
    // This covers every node and every region's link to each region with cores. All pairs of nodes
    // could overload the one machine that they share.
    let is_probed = |peer: &NodeId| {
        let is_counterpart = peer.role == core.role && peer.name == core.name;
        let is_remote = peer.region != core.region;
        is_counterpart == is_remote || resources.world.is_point_of_presence(peer.region)
    };
    for peer in resources.world.nodes().into_iter().filter(is_probed) {
        let address = std::future::ready(Ok(vec![resources.ports.mesh(&peer)]));
        doctor::check_peer(checks, &resources.world, (core, &prober), peer, address);
    }
    Ok(())
}
