//! The resources that the nodes of a local mesh share: the world, the CA, the keys, and a store
//! with one replica per region.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use auth::{DevIssuer, StreamKey, Verifier};
use control_api::discovery::LocalMesh;
use kms::Kms;
use mesh::Identity;
use net::{ConditionedNet, Conditions, DistantClients, Net};
use parking_lot::Mutex;
use region_cache::{RedisOptions, RegionCache};
use store::Store;
use store::embedded::{Embedded, EmbeddedOptions, OpenReport};
use topology::world::Zone;
use topology::{Founding, World};
use wire::client::http::BackupsResponse;
use wire::{NodeId, NodeRole, RegionId, ZoneId};

use super::certificates::{self, Certificates};
use super::city::City;
use super::data::{Data, Ports};
use super::demo_app::DemoApp;
use super::site::{self, Site};
use super::witnesses::{self, WitnessedStore};
use crate::founding::directory::{LoadedWorld, Writer};
use crate::limits::UpLimits;
use crate::services::Services;
use crate::{assembly, authority};

/// The state that outlives individual nodes.
pub(super) struct Resources {
    pub(super) world: Arc<World>,
    /// The argument of `--world`, which the next start probably has too.
    pub(super) world_file: Option<PathBuf>,
    pub(super) founding: Founding,
    /// The founding record and the world with the changes since the start.
    pub(super) record: Writer,
    pub(super) ports: Ports,
    /// See [`mesh::Timings::origin`].
    pub(super) timer_origin: tokio::time::Instant,
    /// `None` for a demo.
    pub(super) site: Option<Arc<Site>>,
    /// The edge that serves the site. The others stay on loopback.
    pub(super) public_edge: Option<NodeId>,
    pub(super) backups: edge::Backups,
    pub(super) trust: Trust,
    pub(super) verifier: Mutex<Arc<Verifier>>,
    /// Signs development tokens for clients on this machine, unless that is disabled.
    pub(super) dev_login: Option<DevIssuer>,
    pub(super) store: Arc<Embedded>,
    pub(super) kms: Kms,
    /// Each region's handle on `store`, with the keys of its own zones.
    unlocked: BTreeMap<RegionId, Arc<dyn Store>>,
    pub(super) conditions: Conditions,
    /// The edges that are running and not draining. Other edges redirect clients to these.
    pub(super) open_edges: Mutex<BTreeMap<NodeId, edge::Edge>>,
    /// The certificates of `--tls`.
    pub(super) certificates: Option<Certificates>,
    identities: BTreeMap<NodeId, Identity>,
    /// The in-process state that the edges of each region share.
    regional: BTreeMap<RegionId, RegionCache>,
    /// The Redis servers that hold this state instead, by zone.
    redis: BTreeMap<ZoneId, RedisOptions>,
    pub(super) wan: bool,
    pub(super) city: Option<City>,
    pub(super) limits: UpLimits,
    pub(super) services: Services,
    /// Absolute path of the data directory.
    pub(super) data_dir: PathBuf,
}

/// The keys whose tokens are accepted, besides those of the world's identity providers.
pub(super) struct Trust {
    /// A production server has none.
    dev: Option<DevIssuer>,
    pub(super) demo_app: Option<DemoApp>,
    stream: StreamKey,
    world_dir: PathBuf,
}

impl Trust {
    fn load_or_create(
        data_dir: &Path,
        world: &World,
        settings: &ResourceOptions<'_>,
    ) -> anyhow::Result<Self> {
        let dir = &LocalMesh::keys(data_dir);
        let is_demo = settings.site.is_none();
        Ok(Self {
            dev: is_demo.then(|| DevIssuer::load_or_create(dir)).transpose()?,
            demo_app: if is_demo { DemoApp::load_or_create(data_dir, world)? } else { None },
            stream: StreamKey::load_or_create(dir)?,
            world_dir: settings.world_dir.to_owned(),
        })
    }

    pub(super) fn verifier(&self, world: &World) -> anyhow::Result<Arc<Verifier>> {
        let dev = self.dev.as_ref().map(DevIssuer::public_key);
        let demo_app = self.demo_app.as_ref().map(|app| app.issuer.clone());
        assembly::verifier(world, &self.world_dir, dev, demo_app, self.stream.clone()).map(Arc::new)
    }
}

/// The command-line settings of the mesh.
pub(super) struct ResourceOptions<'a> {
    /// The directory against which key file paths in the world file are resolved.
    pub(super) world_dir: &'a Path,
    pub(super) world_file: Option<&'a Path>,
    pub(super) site: Option<Arc<Site>>,
    /// Whether to simulate inter-region latency and packet loss.
    pub(super) wan: bool,
    /// The simulated location of all clients.
    pub(super) city: Option<City>,
    /// Whether edges serve clients over TLS.
    pub(super) tls: bool,
    /// Whether edges issue development tokens to local clients.
    pub(super) dev_login: bool,
    /// Regions that may start even though their replica has lost acknowledged records.
    pub(super) accept_loss: &'a [String],
    pub(super) limits: UpLimits,
    pub(super) services: Services,
    /// Pairs of a zone name and the address of the Redis server that holds its soft state.
    pub(super) redis: &'a [(String, String)],
}

impl Resources {
    /// Opens the store, and loads or creates the keys.
    ///
    /// # Errors
    /// Fails if the data directory has invalid contents or is not writable.
    pub(super) fn open(
        data: &Data,
        loaded: LoadedWorld,
        ports: Ports,
        settings: &ResourceOptions<'_>,
    ) -> anyhow::Result<(Self, OpenReport)> {
        let LoadedWorld { world, text, founding } = loaded;
        let keys_dir = LocalMesh::keys(data.dir());
        let trust = Trust::load_or_create(data.dir(), &world, settings)
            .context("cannot load or create the token keys")?;
        let verifier = Mutex::new(trust.verifier(&world)?);
        let public_edge = settings.site.is_some().then(|| site::public_edge(&world)).transpose()?;
        let ca = authority::load_or_create(&keys_dir)?;
        let certificates =
            settings.tls.then(|| certificates::load_or_create(&keys_dir)).transpose()?;
        let mut identities = BTreeMap::new();
        for node in world.nodes() {
            let identity = ca
                .issue(&node)
                .with_context(|| format!("cannot issue a certificate for {node}"))?;
            identities.insert(node, identity);
        }
        let conditions = Conditions::new(0);
        if settings.wan {
            for_each_pair(&world, |a, b, delay, loss| {
                conditions.set_delay(a.0, b.0, delay);
                conditions.set_loss(a.0, b.0, loss);
            });
        }
        let WitnessedStore { store, report, decisions } =
            open_store(data, &world, &founding, settings)?;
        let mut services = settings.services.clone();
        if let Some(compliance) = &mut services.compliance {
            compliance.witnesses = decisions;
        }
        let open_edges = Mutex::default();
        let backups =
            world.zones.iter().map(|zone| (zone.id, BackupsResponse::default())).collect();
        let regional = world.regions.iter().map(|region| (region.id, RegionCache::in_process()));
        let regional = regional.collect();
        let redis = servers(&world, settings.redis)?;
        let data_dir = std::path::absolute(data.dir())?;
        let (wan, limits) = (settings.wan, settings.limits.clone());
        let egress = settings.services.egress_client(&world)?;
        crate::founding::directory::save(data.dir(), &world, &founding)?;
        let resources = Self {
            kms: Kms { file: data.dir().join("kms.toml"), generated_keys: Some(keys_dir), egress },
            unlocked: BTreeMap::new(),
            record: Writer::new(data_dir.clone(), Arc::clone(&world), text),
            world,
            world_file: settings.world_file.map(Path::to_owned),
            founding,
            ports,
            timer_origin: tokio::time::Instant::now(),
            verifier,
            site: settings.site.clone(),
            public_edge,
            backups: Arc::new(Mutex::new(backups)),
            dev_login: trust.dev.clone().filter(|_| settings.dev_login),
            trust,
            store,
            conditions,
            open_edges,
            certificates,
            identities,
            regional,
            redis,
            wan,
            city: settings.city,
            limits,
            services,
            data_dir,
        };
        Ok((resources, report))
    }

    /// Unwraps the keys of the encrypted zones. Must be called before any node starts.
    ///
    /// # Errors
    /// Fails if a key is wrong or missing.
    pub(super) async fn unlock(&mut self) -> anyhow::Result<()> {
        let (world, store) = (&self.world, &self.store);
        for region in world.core_regions() {
            let unlocked = kms::unlock(store.store(region.id), world, region.id, &self.kms).await?;
            self.unlocked.insert(region.id, unlocked);
        }
        Ok(())
    }

    /// Changes the response to `GET /v1/backups` for a zone's tenants.
    pub(super) fn update_backup_status(
        &self,
        zone: &Zone,
        change: impl FnOnce(&mut BackupsResponse),
    ) {
        change(self.backups.lock().entry(zone.id).or_default());
    }

    /// Returns the store as the nodes of a region use it.
    pub(super) fn region_store(&self, region: RegionId) -> Arc<dyn Store> {
        self.unlocked.get(&region).expect("every region with cores was unlocked at startup").clone()
    }

    /// Returns the services of a core. Their files are stored in the directory of its region.
    pub(super) fn services(&self, core: &NodeId) -> Services {
        let first =
            self.identities.keys().find(|it| (it.region, it.role) == (core.region, core.role));
        let dir = self.data_dir.join(self.world.region_name(core.region)).join("services");
        self.services.for_local_core(dir, first == Some(core), self.limits.reserve.bytes)
    }

    /// Returns the network for a region's nodes, with simulated latency, loss and cut links.
    pub(super) fn net(&self, region: RegionId) -> Arc<dyn Net> {
        let net = Arc::new(ConditionedNet::new(self.conditions.clone(), region.0, self.wan));
        match self.city.zip(self.world.region(region)) {
            Some((city, region)) => {
                Arc::new(DistantClients { net, delay: city.delay_to(&self.world, region) })
            }
            None => net,
        }
    }

    /// Returns the state that the edges of `region` share. A zone's Redis is used only by regions
    /// in that zone.
    ///
    /// # Errors
    /// Fails if a server address is invalid.
    pub(super) fn regional(&self, region: RegionId) -> anyhow::Result<RegionCache> {
        let local = self.regional.get(&region).cloned().unwrap_or_default();
        local.with_redis(region, self.redis_servers(region)).context("--redis")
    }

    pub(super) fn redis_servers(&self, region: RegionId) -> BTreeMap<ZoneId, RedisOptions> {
        let zones: Vec<_> = self.world.zones_of(region).map(|zone| zone.id).collect();
        let servers = self.redis.iter().filter(|(zone, _)| zones.contains(zone));
        servers.map(|(zone, server)| (*zone, server.clone())).collect()
    }

    pub(super) fn identity(&self, node: &NodeId) -> Identity {
        self.identities.get(node).expect("every node of the world has an identity").clone()
    }

    /// Returns the current TLS configuration of the site, or that of `--tls`.
    pub(super) fn tls(&self) -> Option<edge::Tls> {
        match &self.site {
            Some(site) => site.tls.lock().clone(),
            None => self.certificates.as_ref().map(|certificates| certificates.tls.clone()),
        }
    }

    /// Returns whether a node is an edge that clients are sent to.
    pub(super) fn is_advertised(&self, node: &NodeId) -> bool {
        node.role == NodeRole::Edge && self.public_edge.as_ref().is_none_or(|it| it == node)
    }

    /// Returns the URL at which an edge is reached.
    pub(super) fn edge_url(&self, node: &NodeId) -> String {
        if let Some(site) = self.site.as_ref().filter(|_| self.is_advertised(node)) {
            return site.url.origin.clone();
        }
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.ports.edge(node))
    }

    /// Returns the address of the MQTT listener of the edge with this URL.
    pub(super) fn mqtt_address(&self, url: &str) -> Option<String> {
        if self.site.is_some() {
            return None;
        }
        let mut edges = self.identities.keys().filter(|node| node.role == NodeRole::Edge);
        edges.find(|edge| self.edge_url(edge) == url).map(|edge| self.ports.mqtt(edge).to_string())
    }

    /// Returns the edges that currently accept clients.
    pub(super) fn edges_open(&self) -> Vec<(RegionId, String)> {
        let open = self.open_edges.lock();
        let serving = open.iter().filter(|(_, edge)| !edge.is_isolated());
        serving.map(|(node, _)| (node.region, self.edge_url(node))).collect()
    }

    /// Returns all edges, including those that are down.
    pub(super) fn edges_configured(&self) -> Vec<(RegionId, String)> {
        let edges = self.identities.keys().filter(|node| node.role == NodeRole::Edge);
        edges.map(|node| (node.region, self.edge_url(node))).collect()
    }
}

fn servers(
    world: &World,
    pairs: &[(String, String)],
) -> anyhow::Result<BTreeMap<ZoneId, RedisOptions>> {
    let mut servers = BTreeMap::new();
    for (name, address) in pairs {
        let zone = world.zone_by_name(name);
        let zone = zone.with_context(|| format!("--redis: the world has no zone {name:?}"))?.id;
        if pairs.iter().any(|(other, other_address)| other != name && other_address == address) {
            bail!("--redis: {address} is used for two zones; each zone needs its own server");
        }
        let (name, addresses) = (name.clone(), vec![address.clone()]);
        let options = RedisOptions { name, servers: addresses, ..RedisOptions::default() };
        servers.insert(zone, options);
    }
    Ok(servers)
}

fn for_each_pair(world: &World, mut f: impl FnMut(RegionId, RegionId, Duration, f64)) {
    for (n, a) in world.regions.iter().enumerate() {
        for b in &world.regions[n + 1..] {
            f(a.id, b.id, world.delay(a.id, b.id), world.loss(a.id, b.id));
        }
    }
}

pub(super) fn store_options(dir: &Path, world: &World) -> EmbeddedOptions {
    let regions = world.core_regions().map(|region| (region.id, region.name.clone())).collect();
    let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
    EmbeddedOptions::new(dir, regions, zones)
}

fn open_store(
    data: &Data,
    world: &Arc<World>,
    founding: &Founding,
    settings: &ResourceOptions<'_>,
) -> anyhow::Result<WitnessedStore> {
    let topology = Arc::clone(world);
    let mut options = store_options(data.dir(), world);
    options.reserve = settings.limits.reserve;
    for name in settings.accept_loss {
        let region = world
            .region_by_name(name)
            .with_context(|| format!("--accept-loss: no region {name:?}"))?;
        options.accept_loss.push(region.id);
    }
    if settings.wan {
        options.delay = Some(Arc::new(move |a, b| topology.delay(a, b)));
    }
    witnesses::open(options, founding.mesh_id)
}
