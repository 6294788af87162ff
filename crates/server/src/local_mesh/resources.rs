//! What the nodes of a local mesh are made of: one world, one CA, one set of keys, one store with a
//! replica a region.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, bail};
use auth::{DevIssuer, Keys, Verifier};
use control_api::discovery::LocalMesh;
use mesh::Identity;
use net::{ConditionedNet, Conditions, Net};
use region_cache::{RedisOptions, Regional};
use store::embedded::{Embedded, EmbeddedOptions, OpenReport};
use topology::World;
use wire::{NodeId, RegionId, ZoneId};

use super::certificates::{self, Certificates};
use super::data::{Data, Ports};
use crate::limits::UpLimits;
use crate::services::Services;
use crate::{assembly, authority};

/// Everything that outlives a single node.
pub(super) struct Resources {
    pub(super) world: Arc<World>,
    pub(super) ports: Ports,
    pub(super) verifier: Arc<Verifier>,
    /// Signs tokens for whoever is on this machine.
    pub(super) dev: DevIssuer,
    pub(super) store: Arc<Embedded>,
    pub(super) conditions: Conditions,
    /// The edges that take clients now, with their URLs: where the others send those that they may
    /// not serve.
    pub(super) open_edges: Mutex<BTreeMap<NodeId, String>>,
    /// What the edges show to clients; none: no TLS.
    pub(super) certificates: Option<Certificates>,
    identities: BTreeMap<NodeId, Identity>,
    /// What the edges of each region share.
    regional: BTreeMap<RegionId, Regional>,
    /// The servers that keep it instead.
    redis: BTreeMap<ZoneId, RedisOptions>,
    wan: bool,
    pub(super) limits: UpLimits,
    pub(super) services: Services,
    /// Absolute.
    data_dir: PathBuf,
}

/// How the mesh was asked for.
pub(super) struct ResourceOptions<'a> {
    /// Where the key files that the world names are.
    pub(super) world_dir: &'a Path,
    /// Whether distance takes time.
    pub(super) wan: bool,
    /// Whether edges speak TLS.
    pub(super) tls: bool,
    /// Regions that may start although acknowledged records in them are destroyed.
    pub(super) accept_loss: &'a [String],
    pub(super) limits: UpLimits,
    pub(super) services: Services,
    /// Zones whose soft state is in a Redis, and where that is.
    pub(super) redis: &'a [(String, String)],
}

impl Resources {
    /// Opens the store and makes or loads the keys.
    ///
    /// # Errors
    /// When the data folder holds what it should not, or cannot be written.
    pub(super) fn gather(
        data: &Data,
        world: World,
        ports: Ports,
        settings: &ResourceOptions<'_>,
    ) -> anyhow::Result<(Self, OpenReport)> {
        let keys_dir = LocalMesh::keys(data.dir());
        let keys = Keys::load_or_create(&keys_dir).context("the development keys")?;
        let verifier = assembly::verifier(
            &world,
            settings.world_dir,
            Some(keys.dev.public_key()),
            keys.stream,
        )?;
        let ca = authority::load_or_create(&keys_dir)?;
        let certificates = settings.tls.then(|| certificates::gather(&keys_dir)).transpose()?;
        let mut identities = BTreeMap::new();
        for node in world.nodes() {
            let identity = ca.issue(&node).with_context(|| format!("a certificate for {node}"))?;
            identities.insert(node, identity);
        }
        let world = Arc::new(world);
        let conditions = Conditions::new(0);
        if settings.wan {
            every_pair(&world, |a, b, delay, loss| {
                conditions.set_delay(a.0, b.0, delay);
                conditions.set_loss(a.0, b.0, loss);
            });
        }
        let (store, found) = open_store(data, &world, settings)?;
        let open_edges = Mutex::default();
        let regional = world.regions.iter().map(|region| (region.id, Regional::in_process()));
        let regional = regional.collect();
        let redis = servers(&world, settings.redis)?;
        let (verifier, wan, limits) = (Arc::new(verifier), settings.wan, settings.limits.clone());
        let resources = Self {
            world,
            ports,
            verifier,
            dev: keys.dev,
            store,
            conditions,
            open_edges,
            certificates,
            identities,
            regional,
            redis,
            wan,
            limits,
            services: settings.services.clone(),
            data_dir: std::path::absolute(data.dir())?,
        };
        Ok((resources, found))
    }

    /// The services of a core. Their files rest in the folder of its region.
    pub(super) fn services(&self, core: &NodeId) -> Services {
        let first =
            self.identities.keys().find(|it| (it.region, it.role) == (core.region, core.role));
        let dir = self.data_dir.join(self.world.region_name(core.region)).join("services");
        self.services.of_local_core(dir, first == Some(core))
    }

    /// The sockets of a region's nodes, under the weather of the world.
    pub(super) fn net(&self, region: RegionId) -> Arc<dyn Net> {
        Arc::new(ConditionedNet::new(self.conditions.clone(), region.0, self.wan))
    }

    /// What an edge shares with the others of its region. A zone's data rests only in regions of that
    /// zone.
    ///
    /// # Errors
    /// When the address of a server is none.
    pub(super) fn regional(&self, region: RegionId) -> anyhow::Result<Regional> {
        let here = self.regional.get(&region).cloned().unwrap_or_default();
        let zones: Vec<_> = self.world.zones_of(region).map(|zone| zone.id).collect();
        let servers = self.redis.iter().filter(|(zone, _)| zones.contains(zone));
        let servers = servers.map(|(zone, server)| (*zone, server.clone())).collect();
        here.with_redis(region, servers).context("--redis")
    }

    pub(super) fn identity(&self, node: &NodeId) -> Identity {
        self.identities.get(node).expect("every node of the world has one").clone()
    }

    /// The public URL of an edge.
    pub(super) fn edge_url(&self, node: &NodeId) -> String {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.ports.edge(node))
    }

    /// The edges that take clients now.
    pub(super) fn edges_open(&self) -> Vec<(RegionId, String)> {
        let open = self.open_edges.lock().unwrap_or_else(PoisonError::into_inner);
        open.iter().map(|(node, url)| (node.region, url.clone())).collect()
    }
}

fn servers(
    world: &World,
    named: &[(String, String)],
) -> anyhow::Result<BTreeMap<ZoneId, RedisOptions>> {
    let mut servers = BTreeMap::new();
    for (name, address) in named {
        let zone = world.zone_by_name(name);
        let zone = zone.with_context(|| format!("--redis: the world has no zone {name:?}"))?.id;
        if named.iter().any(|(other, same)| other != name && same == address) {
            bail!("--redis: {address} is named for two zones; each has a server of its own");
        }
        let (name, servers_of_it) = (name.clone(), vec![address.clone()]);
        let options = RedisOptions { name, servers: servers_of_it, ..RedisOptions::default() };
        servers.insert(zone, options);
    }
    Ok(servers)
}

fn every_pair(world: &World, mut each: impl FnMut(RegionId, RegionId, Duration, f64)) {
    for (n, a) in world.regions.iter().enumerate() {
        for b in &world.regions[n + 1..] {
            each(a.id, b.id, world.delay(a.id, b.id), world.loss(a.id, b.id));
        }
    }
}

fn open_store(
    data: &Data,
    world: &Arc<World>,
    settings: &ResourceOptions<'_>,
) -> anyhow::Result<(Arc<Embedded>, OpenReport)> {
    let between = Arc::clone(world);
    let regions = world.regions.iter().map(|region| (region.id, region.name.clone())).collect();
    let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
    let mut options = EmbeddedOptions::new(data.dir(), regions, zones);
    options.reserve = settings.limits.reserve;
    for name in settings.accept_loss {
        let region = world
            .region_by_name(name)
            .with_context(|| format!("--accept-loss: no region {name:?}"))?;
        options.accept_loss.push(region.id);
    }
    if settings.wan {
        options.delay = Some(Arc::new(move |a, b| between.delay(a, b)));
    }
    Ok(Embedded::open(options)?)
}
