//! Connects to the store, validates its schema, and monitors its health for `/readyz`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::store::{Store, StoreError};
use anyhow::{Context as _, anyhow, bail};
use kms::{KeyError, Kms};
use parking_lot::Mutex;
use store_cql::schema::{SchemaError, SchemaIssue};
use store_cql::{OpenError, Scylla, ScyllaOptions};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use topology::{Founding, MeshId, World};
use wire::{Epoch, RegionId, ShardId};

use super::config::CoreConfig;
use super::context::NodeContext;
use super::store_credentials;
use crate::founding::cluster::ClusterRecord;
use crate::services::Services;

/// Delay between attempts to connect to an unavailable cluster.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between quorum health probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The health of the store, as observed by this node.
#[derive(Default)]
pub(crate) struct Health {
    state: Mutex<HealthState>,
}

#[derive(Default)]
struct HealthState {
    opened: bool,
    /// The current errors, keyed by the operation or shard kind that fails. Empty if all quorums
    /// are available.
    failing: BTreeMap<String, Problem>,
}

struct Problem {
    why: String,
    /// False if the servers respond, but reject a statement.
    is_outage: bool,
}

impl Health {
    /// Returns the store problems that make the node unready.
    pub(crate) fn problems(&self) -> Vec<String> {
        let current = self.state.lock();
        let opening = (!current.opened && current.failing.is_empty())
            .then(|| "store: not connected yet".to_owned());
        let failing = current.failing.iter().map(|(key, it)| format!("store: {key}: {}", it.why));
        opening.into_iter().chain(failing).collect()
    }

    /// Returns whether the last probe of a kind of [shard](probe_shards) has found an outage.
    pub(crate) fn is_failing(&self, kind: &str) -> bool {
        self.state.lock().failing.get(kind).is_some_and(|problem| problem.is_outage)
    }

    fn set(&self, what: &str, result: Result<(), Problem>) {
        let mut current = self.state.lock();
        match result {
            Ok(()) => {
                if current.failing.remove(what).is_some() {
                    tracing::info!(what, "the store is available again");
                }
            }
            Err(problem) => {
                let (why, is_outage) = (problem.why.clone(), problem.is_outage);
                let previous = current.failing.insert(what.to_owned(), problem);
                // The store logs rejections itself.
                if is_outage && previous.is_none_or(|it| !it.is_outage) {
                    tracing::warn!(what, why, "the store is unavailable");
                }
            }
        }
    }

    fn mark_opened(&self) {
        *self.state.lock() = HealthState { opened: true, failing: BTreeMap::new() };
    }
}

/// Builds the store's connection options from a core's configuration and the world.
///
/// # Errors
/// Fails if the datacenters do not match the regions, or a password or certificate file cannot be
/// read.
pub(crate) fn options(
    config: &CoreConfig,
    world: &World,
    region: RegionId,
) -> anyhow::Result<ScyllaOptions> {
    let (store, file) = (&config.store, config.common.file.display());
    let mut datacenters = Vec::new();
    for (name, datacenter) in &store.datacenters {
        if world.retired.iter().any(|region| region.name == *name) {
            continue;
        }
        let Some(region) = world.region_by_name(name) else {
            bail!(
                "{file}: [store] datacenters: the world has no region {name:?}: remove it, \
                 or use the name from the world file"
            );
        };
        datacenters.push((region.id, datacenter.clone()));
    }
    let zone_regions = world.zones.iter().flat_map(|zone| &zone.regions);
    if let Some(missing_region) =
        zone_regions.chain([&region]).find(|id| !datacenters.iter().any(|(known, _)| known == *id))
    {
        let name = world.region_name(*missing_region);
        bail!(
            "{file}: [store] datacenters is missing region {name}: add {name} = \
             \"<datacenter name>\""
        );
    }
    let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
    Ok(ScyllaOptions {
        standby: world.zones.iter().find_map(|zone| zone.standby),
        retired: world.retired.iter().map(|region| region.id).collect(),
        log_retention: world.zones.iter().map(|zone| (zone.id, zone.log_kept)).collect(),
        replication_factor: store.replication_factor.get(),
        prefix: store.prefix.as_str().into(),
        access: store_credentials::read(store).with_context(|| file.to_string())?,
        in_flight_max: store.in_flight_max.get(),
        queued_max: store.queued_max.get(),
        ..ScyllaOptions::new(store.contact_points.clone(), region, datacenters, zones)
    })
}

/// Returns the names of the configured datacenters, except those of retired regions.
pub(super) fn datacenters_in_use(config: &CoreConfig, world: &World) -> Vec<String> {
    let all = config.store.datacenters.iter();
    let in_use = all.filter(|(region, _)| world.retired.iter().all(|it| it.name != **region));
    in_use.map(|(_, datacenter)| datacenter.clone()).collect()
}

/// The store of a core or worker.
pub(crate) struct Opened {
    pub(crate) connection: Scylla,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) mesh_id: MeshId,
}

/// Connects to the store, validates it and opens it. Retries for up to `startup_timeout_s` while
/// the cluster is unavailable.
///
/// # Errors
/// Fails if the cluster does not become available in time, or is misconfigured.
pub(crate) async fn open(
    config: &CoreConfig,
    context: &NodeContext,
    health: &Health,
) -> anyhow::Result<Opened> {
    let options = options(config, &context.world, context.node.region)?;
    let kms = kms(config, &context.world)?;
    let deadline = Instant::now() + Duration::from_secs(config.store.startup_timeout_s);
    loop {
        match Box::pin(try_to_open(&options, config, &context.world, &kms)).await {
            Ok(opened) => {
                health.mark_opened();
                return Ok(opened);
            }
            Err(OpenFailure::Permanent(error)) => return Err(error),
            Err(OpenFailure::Unavailable(error)) if Instant::now() >= deadline => {
                let (file, points) =
                    (config.common.file.display(), config.store.contact_points.join(", "));
                let waited = config.store.startup_timeout_s;
                return Err(error.context(format!(
                    "{file}: [store] contact_points {points}: the store is still \
                     unavailable after {waited} s; check that the cluster is running"
                )));
            }
            Err(OpenFailure::Unavailable(error)) => {
                health
                    .set("connecting", Err(Problem { why: format!("{error:#}"), is_outage: true }));
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// An error opening the store.
enum OpenFailure {
    /// A retry cannot succeed.
    Permanent(anyhow::Error),
    /// A retry may succeed.
    Unavailable(anyhow::Error),
}

impl From<SchemaError> for OpenFailure {
    fn from(error: SchemaError) -> Self {
        match error {
            SchemaError::Forbidden { .. }
            | SchemaError::Rejected { .. }
            | SchemaError::OtherFormat { .. }
            | SchemaError::Outdated { .. } => Self::Permanent(error.into()),
            SchemaError::Cluster { .. }
            | SchemaError::Datacenters(_)
            | SchemaError::UnexpectedResult { .. } => Self::Unavailable(error.into()),
        }
    }
}

impl OpenFailure {
    fn of_founding(error: anyhow::Error) -> Self {
        error.downcast::<SchemaError>().map_or_else(Self::Permanent, Self::from)
    }

    fn unless_rejected(error: anyhow::Error) -> Self {
        if is_rejection(&error) { Self::Permanent(error) } else { Self::Unavailable(error) }
    }
}

/// Returns whether the servers responded, but rejected a statement.
pub(super) fn is_rejection(error: &anyhow::Error) -> bool {
    use SchemaError::{Forbidden, Rejected};
    matches!(error.downcast_ref(), Some(Forbidden { .. } | Rejected { .. }))
        || matches!(error.downcast_ref(), Some(StoreError::Rejected { .. }))
        || matches!(
            error.downcast_ref(),
            Some(KeyError::Store { error: StoreError::Rejected { .. }, .. })
        )
}

async fn try_to_open(
    options: &ScyllaOptions,
    config: &CoreConfig,
    world: &World,
    kms: &Kms,
) -> Result<Opened, OpenFailure> {
    let connection = connect(options, config).await?;
    let file = config.common.file.display();
    // This comes first, because the schema check would ask to create the keyspaces of a wrong world.
    let record = ClusterRecord { cluster: &connection, world, region: options.region };
    record.check().await.map_err(OpenFailure::of_founding)?;
    if config.store.check {
        let mut issues = connection.schema().check().await?;
        for issue in issues.extract_if(.., |issue| issue.is_caused_by_purge()) {
            tracing::warn!(%issue, "starting during a purge");
        }
        if !issues.is_empty() {
            return Err(OpenFailure::Permanent(anyhow!(
                "the store check failed: {}",
                format_issues(&issues, &file.to_string())
            )));
        }
    }
    let store = connection.store().await.map_err(|error| match error {
        OpenError::NoSchema { .. } => OpenFailure::Permanent(
            anyhow::Error::from(error)
                .context(format!("hearth admin schema apply --config {file}")),
        ),
        OpenError::Version(error) => error.into(),
    })?;
    for zone in world.zones_of(options.region) {
        // A node that waits here starts as soon as the restore has finished.
        backup::status::ensure_restored(&*store, zone)
            .await
            .map_err(OpenFailure::unless_rejected)?;
    }
    let mesh_id = record.save(None).await.map_err(OpenFailure::of_founding)?.mesh_id;
    let store =
        kms::unlock(store, world, options.region, kms).await.map_err(|error| match error {
            KeyError::Store { .. } => OpenFailure::unless_rejected(error.into()),
            KeyError::Rejected { .. } => OpenFailure::Permanent(error.into()),
        })?;
    Ok(Opened { connection, store, mesh_id })
}

/// Returns the KMS settings of a core or worker.
pub(crate) fn kms(config: &CoreConfig, world: &World) -> anyhow::Result<Kms> {
    let egress = Services::read(config.services.file.as_deref())?.egress_client(world)?;
    Ok(Kms { file: config.store.kms_file.clone(), generated_keys: None, egress })
}

async fn connect(options: &ScyllaOptions, config: &CoreConfig) -> Result<Scylla, OpenFailure> {
    use store_cql::ConnectError;
    Scylla::connect(options.clone()).await.map_err(|error| match error {
        ConnectError::Unreachable(_) => OpenFailure::Unavailable(error.into()),
        ConnectError::NoDatacenter { .. }
        | ConnectError::BadName { .. }
        | ConnectError::Access(_)
        | ConnectError::Refused(_) => OpenFailure::Permanent(
            anyhow::Error::from(error).context(config.common.file.display().to_string()),
        ),
    })
}

/// Connects without retrying, for command-line tools.
///
/// # Errors
/// Fails if no server responds, or the options are inconsistent.
pub(crate) async fn connect_once(
    options: &ScyllaOptions,
    config: &CoreConfig,
) -> anyhow::Result<Scylla> {
    let points = options.contact_points.join(", ");
    connect(options, config).await.map_err(|failure| match failure {
        OpenFailure::Permanent(error) => error,
        OpenFailure::Unavailable(error) => {
            error.context(format!("[store] contact_points {points}"))
        }
    })
}

/// Like [`connect_once`], and compares the world with the founding record. Also returns the record,
/// unless no node has started yet.
pub(crate) async fn connect_checked(
    options: &ScyllaOptions,
    config: &CoreConfig,
    world: &World,
) -> anyhow::Result<(Scylla, Option<Founding>)> {
    let cluster = Box::pin(connect_once(options, config)).await?;
    let founding =
        ClusterRecord { cluster: &cluster, world, region: options.region }.check().await?;
    Ok((cluster, founding))
}

/// Formats all schema issues and their fixes as one line.
pub(super) fn format_issues(issues: &[SchemaIssue], file: &str) -> String {
    // Most issues of a new cluster have the same fix, so they are summarized as a count.
    let missing = issues.iter().filter(|issues| issues.hint == "apply the schema").count();
    let mut all: Vec<_> = issues
        .iter()
        .filter(|issues| issues.hint != "apply the schema")
        .map(|issues| format!("{}: {}", issues.problem, issues.hint))
        .collect();
    if missing > 0 {
        let subject = if missing == 1 { "keyspace or table is" } else { "keyspaces or tables are" };
        all.insert(
            0,
            format!("{missing} {subject} missing: run hearth admin schema apply --config {file}"),
        );
    }
    all.join(" | ")
}

/// Returns one shard for each combination of zone and durability class homed in `region`, keyed by
/// a display name.
pub(crate) fn probe_shards(world: &World, region: RegionId) -> BTreeMap<String, ShardId> {
    let mut kinds = BTreeMap::new();
    for shard in world.shards_homed_in(region) {
        let Some(zone) = world.zone(shard.zone) else { continue };
        let durability = world.durability_of(&shard);
        // In a zone of two regions, both classes have `region` durability but different quorums.
        let kind = if durability != shard.durability && zone.regions.len() > 1 {
            format!("zone {}, all regions", zone.name)
        } else {
            format!("zone {}, {durability}", zone.name)
        };
        kinds.insert(kind, ShardId { n: 0, ..shard });
    }
    kinds
}

/// Probes the store periodically by reading and writing the fence of one shard of each kind, at the
/// quorum needed for acknowledgements. The write is necessary because a server with a full disk may
/// still serve reads.
pub(crate) async fn watch(
    store: Arc<dyn Store>,
    kinds: BTreeMap<String, ShardId>,
    health: Arc<Health>,
    stop: CancellationToken,
) {
    let mut tick = tokio::time::interval(PROBE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        for (kind, shard) in &kinds {
            let started = Instant::now();
            let result: Result<_, StoreError> = store.fence(*shard).await;
            let seconds = started.elapsed().as_secs_f64();
            metrics::histogram!("hearth_store_quorum_read_seconds", "kind" => kind.clone())
                .record(seconds);
            let result = match result {
                // The highest epoch wins, so writing epoch 0 changes nothing.
                Ok(_) => store.write_fence(*shard, Epoch(0)).await,
                Err(error) => Err(error),
            };
            let is_outage = !matches!(result, Ok(()) | Err(StoreError::Rejected { .. }));
            metrics::gauge!("hearth_store_available", "kind" => kind.clone())
                .set(u8::from(!is_outage));
            health.set(kind, result.map_err(|error| Problem { why: error.to_string(), is_outage }));
        }
    }
}

#[cfg(test)]
mod tests;
