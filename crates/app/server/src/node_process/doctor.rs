//! The checks of `hearth doctor` for a deployed node. They run in their own process with the node's
//! files, so most of them also work if the node does not start.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use admin::console::RegionHealth;
use anyhow::{Context as _, anyhow, ensure};
use client::http::Plain;
use compliance::backup_state::BackupState;
use compliance::upkeep::Marks;
use http::Method;
use mesh::Prober;
use net::OsNet;
use serde::Deserialize;
use service::Egress;
use store_cql::clocks::{BLOCKED_LEASES, Clock};
use topology::world::Zone;
use topology::{FoundingMismatch, MeshId};
use wire::NodeRole;

use super::config::{CoreConfig, EdgeConfig, Role};
use super::context::{NodeContext, read_secret, read_world};
use super::trust::TrustAnchors;
use super::{peers, redis, store, tls, upkeep};
use crate::doctor::{self, Check, Checks};
use crate::services::Services;

const STORE_HINT: &str = "check that the cluster is running, and the settings in [store]";

/// Runs all checks.
///
/// # Errors
/// Fails if one of the node's files is unreadable or invalid.
pub(crate) async fn run(
    file: &Path,
    node: Option<&str>,
    advertise: Option<String>,
) -> anyhow::Result<Vec<Check>> {
    let mut role = read_role(file, node)?;
    if advertise.is_some() {
        role.common_mut().mesh.advertise = advertise;
    }
    let context = NodeContext::read(role.common(), role.node_role())?;
    let (world, region) = (&*context.world, context.node.region);
    context.common.admin.token_file.as_deref().map(read_secret).transpose()?;
    let (services, egress);
    let mut checks = Checks::default();
    checks.record(Check::passed("config", format!("the files of {} are valid", context.name)));
    let hint = "start the node or read its log, and run this command on its machine";
    checks.add_many("node", context.name.clone(), hint, check_node(&context));
    check_mesh(&mut checks, &context)?;
    match &role {
        Role::Core(config) | Role::Worker(config) => {
            let test = Box::pin(check_store(config, &context));
            checks.add_many("store", "the cluster".into(), STORE_HINT, test);
            let read = Services::read(config.services.file.as_deref())?;
            services = Services { world_dir: context.world_dir().to_owned(), ..read };
            egress = services.egress_client(world)?;
            let mesh_id = Box::pin(check_founding(&mut checks, config, &context)).await;
            doctor::check_services(&mut checks, world, mesh_id, &context.node, &services, &egress);
            // Without a mesh ID, the store is empty or another check has failed.
            for zone in world.zones_of(region).filter(|_| mesh_id.is_some()) {
                let open = open_cold_history(config, &context, &services, &egress, zone);
                doctor::check_cold_history(&mut checks, world, zone, open);
                let (subject, test) = (
                    format!("zone {}", zone.name),
                    check_backup(config, &context, &services, zone),
                );
                checks.add_many("bucket", subject, STORE_HINT, Box::pin(test));
            }
        }
        Role::Edge(config) => {
            if let Some(tls) = tls::read(&config.edge, &context)? {
                checks.record(doctor::check_expiry(
                    "the edge certificate",
                    tls.expires_at(),
                    tls.lifetime_s(),
                ));
            }
            TrustAnchors::load(&config.auth, &context)?;
            doctor::check_issuers(&mut checks, world);
            doctor::check_redis(&mut checks, region, redis::servers(&config.redis, world, region)?);
        }
    }
    Ok(checks.run().await)
}

pub(crate) fn read_role(file: &Path, node: Option<&str>) -> anyhow::Result<Role> {
    let core = match (CoreConfig::read_as(file, node), EdgeConfig::read_as(file, node)) {
        (Ok(core), _) => core,
        (Err(_), Ok(edge)) => return Ok(Role::Edge(edge)),
        (Err(core), Err(edge)) => {
            let has_store = std::fs::read_to_string(file).is_ok_and(|it| it.contains("[store]"));
            return Err(if has_store { core.into() } else { edge.into() });
        }
    };
    let identity = &core.common.who;
    let id = read_world(&identity.world)?.parse_node_name(&identity.node).context("node")?;
    Ok(if id.role == NodeRole::Worker { Role::Worker(core) } else { Role::Core(core) })
}

/// Returns the URL of an admin listener on its own machine.
pub(crate) fn admin_url(mut bind: SocketAddr) -> String {
    if bind.ip().is_unspecified() {
        let (v4, v6) = (IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST));
        bind.set_ip(if bind.is_ipv4() { v4 } else { v6 });
    }
    format!("http://{bind}")
}

/// Like [`check_readiness`], but also fails for a warning that needs an operator, and if the node's
/// console does not show its region as up.
async fn check_node(context: &NodeContext) -> anyhow::Result<Vec<Check>> {
    #[derive(Deserialize)]
    struct Mesh {
        regions: Vec<RegionHealth>,
    }
    let url = admin_url(context.common.admin.bind);
    let readiness = check_readiness(url.clone()).await?;
    ensure!(!readiness.contains(BLOCKED_LEASES), "{readiness}");
    let response = Plain::new(Arc::new(OsNet)).call(Method::GET, &url, "/v1/mesh", "none").await;
    let (_, body) = response.map_err(anyhow::Error::msg)?;
    let Mesh { regions } = serde_json::from_slice(&body).context("cannot read its console")?;
    let own = context.world.region_name(context.node.region);
    let health = regions.iter().find(|it| it.name == own).context("its world lacks its region")?;
    Ok(vec![
        Check::passed("node", format!("{}: {readiness}", context.name)),
        doctor::check_region_health(health, "see the Nodes view of `hearth console`"),
    ])
}

pub(crate) async fn check_readiness(url: String) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Readiness {
        ready: bool,
        reasons: Vec<String>,
    }
    let response = Plain::new(Arc::new(OsNet)).call(Method::GET, &url, "/readyz", "none").await;
    let (_, body) = response.map_err(|error| anyhow!("not responding at {url}: {error}"))?;
    let Readiness { ready, reasons } =
        serde_json::from_slice(&body).with_context(|| format!("{url} is not a Hearth node"))?;
    let reasons = reasons.join(", ");
    ensure!(ready, "not ready: {reasons}");
    Ok(if reasons.is_empty() { "ready".to_owned() } else { format!("ready, but {reasons}") })
}

fn check_mesh(checks: &mut Checks<'_>, context: &NodeContext) -> anyhow::Result<()> {
    let (identity, addresses) = (context.identity()?, context.addresses()?);
    context.admission(&addresses)?;
    if let Err(error) = identity.verify() {
        let hint = "correct the clock, or renew it: see docs/runbooks/certificate-expiring.md";
        checks.record(Check::failed("certificates", format!("[mesh] cert: {error}"), hint));
        checks.record(Check::failed("reachability", "peers would reject the certificate", hint));
        return Ok(());
    }
    checks.record(doctor::check_expiry(
        "the mesh certificate",
        identity.expires_at(),
        identity.lifetime_s(),
    ));
    let (node, bind) = (&context.node, context.mesh_bind(&context.common.mesh));
    let prober = Arc::new(Prober::new(node.clone(), identity, Arc::new(OsNet), bind.ip())?);
    for (peer, address) in addresses.iter().filter(|(peer, _)| *peer != node) {
        let host = address.mesh.clone();
        let address = async move { peers::look_up(&OsNet, &host, bind).await };
        doctor::check_peer(checks, &context.world, (node, &prober), peer.clone(), address);
    }
    Ok(())
}

/// Compares the world with the founding record, and returns the mesh ID if that succeeds.
async fn check_founding(
    checks: &mut Checks<'_>,
    config: &CoreConfig,
    context: &NodeContext,
) -> Option<MeshId> {
    let read = async {
        let options = store::options(config, &context.world, context.node.region)?;
        store::connect_checked(&options, config, &context.world).await
    };
    let read = tokio::time::timeout(doctor::TIMEOUT, read).await.map_err(anyhow::Error::from);
    let error = match read.flatten() {
        Ok((_, record)) => return record.map(|record| record.mesh_id),
        Err(error) => error,
    };
    checks.record(if error.is::<FoundingMismatch>() {
        Check::failed("config", error, doctor::FOUNDING_HINT)
    } else {
        store_failure(error.context("cannot read the founding record"), STORE_HINT)
    });
    None
}

fn store_failure(error: anyhow::Error, outage_hint: &str) -> Check {
    let rejection_hint = "see \"Rejected statements\" in docs/guides/database.md";
    let hint = if store::is_rejection(&error) { rejection_hint } else { outage_hint };
    Check::failed("store", error, hint)
}

/// Reads only this region's copies, because a node has no credentials for the others.
async fn open_cold_history(
    config: &CoreConfig,
    context: &NodeContext,
    services: &Services,
    egress: &Egress,
    zone: &Zone,
) -> anyhow::Result<Option<Arc<dyn ::store::Store>>> {
    let (world, region) = (&context.world, context.node.region);
    let mut buckets = services.buckets(world, region).into_iter();
    let found = buckets.find(|(service, id, _)| *service == "compliance" && *id == zone.id);
    let Some((_, _, bucket)) = found else { return Ok(None) };
    let options = store::options(config, world, region)?;
    let cluster = Box::pin(store::connect_once(&options, config)).await?;
    // The `store` check reports an outdated schema.
    let Ok(locked) = Box::pin(cluster.store()).await else { return Ok(None) };
    if !doctor::has_cold_history(&locked, zone).await {
        return Ok(None);
    }
    let kms = store::kms(config, world)?;
    let unlocked = Box::pin(kms::unlock(locked, world, region, &kms)).await?;
    let bucket = objects::open_bucket(bucket, egress, zone.id).map_err(anyhow::Error::msg)?;
    Ok(Some(compliance::cold::through_storage(unlocked, zone.id, vec![bucket])))
}

/// Only a node with a destination or with the compliance service is expected to know of a backup.
async fn check_backup(
    config: &CoreConfig,
    context: &NodeContext,
    services: &Services,
    zone: &Zone,
) -> anyhow::Result<Vec<Check>> {
    let has_destination = services.backup_location(&context.world, zone)?.is_some();
    if !has_destination && (services.no_backups || services.compliance.is_none()) {
        return Ok(Vec::new());
    }
    let options = store::options(config, &context.world, context.node.region)?;
    let cluster = Box::pin(store::connect_once(&options, config)).await?;
    // The `store` check reports an outdated schema.
    let Ok(store) = Box::pin(cluster.store()).await else { return Ok(Vec::new()) };
    let status = BackupState::read(&*store, zone).await?.report();
    if has_destination || (status.configured && status.error.is_none()) {
        return Ok(doctor::check_backup(zone, &status));
    }
    let hint = "add a [[backup]] entry to the services file, or `no_backups = true` to do without";
    Ok(vec![Check::failed("bucket", format!("zone {} has no running backup", zone.name), hint)])
}

async fn check_store(config: &CoreConfig, context: &NodeContext) -> anyhow::Result<Vec<Check>> {
    let options = store::options(config, &context.world, context.node.region)?;
    let connection = Box::pin(store::connect_once(&options, config)).await?;
    let mut results = vec![Check::passed("store", "servers, settings and schema are in order")];
    for (name, servers) in connection.datacenters() {
        if servers.up < servers.total && config.store.datacenters.values().any(|it| *it == name) {
            let detail = format!("{} of {} servers in {name} respond", servers.up, servers.total);
            results.push(Check::failed("store", detail, "see `nodetool status` and the firewall"));
        }
    }
    let schema = connection.schema();
    match Box::pin(schema.check()).await {
        Ok(issues) if issues.is_empty() => {}
        Ok(issues) => {
            let detail = store::format_issues(&issues, &config.common.file.display().to_string());
            let hint = "make the changes that `hearth admin schema check` prints";
            results.push(Check::failed("store", detail, hint));
        }
        Err(error) => {
            results.push(store_failure(error.into(), "check that a majority of the servers is up"));
        }
    }
    if results.iter().all(|it| it.ok) && !Box::pin(schema.plan()).await?.is_empty() {
        let hint = "run `hearth admin schema apply`";
        results.push(Check::failed("store", "a schema migration is pending", hint));
    }
    if results.iter().all(|it| it.ok) {
        let store = Box::pin(connection.store()).await?;
        for zone in context.world.zones_of(context.node.region) {
            let marks = Marks { store: &*store, zone };
            results.extend(Box::pin(upkeep::check(&connection, marks)).await?);
        }
    }
    let hint = "see docs/runbooks/store-clock-skewed.md";
    let clocks = Box::pin(connection.clocks()).await;
    let skewed = clocks.iter().filter_map(Clock::problem);
    results.extend(skewed.map(|problem| Check::failed("clocks", problem, hint)));
    Ok(results)
}
