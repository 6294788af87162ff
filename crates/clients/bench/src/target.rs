//! The mesh under test: its edges and the users that the benchmark connects as.

mod team;
mod temporary;
mod tenant;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::Trust;
use control_api::access;
use control_api::client::Control;
use control_api::discovery::{LocalMesh, LocalRegion};
use topology::world::ServeDecision;
use topology::{Fence, World};

pub(super) use self::team::TeamServer;
use self::temporary::TemporaryMesh;
use self::tenant::Users;
pub(super) use self::tenant::{Group, Tenant};
use super::admin::AdminClient;
use super::distances::Distances;
use super::options::{Common, MeshDefaults, TemporaryMeshOptions};
use super::sessions::{self, Login};

/// A local mesh that does not respond within this time is assumed to have been killed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The source of the mesh under test: local, deployed or temporary.
pub(super) struct Source<'a> {
    common: &'a Common,
    kind: Kind,
}

enum Kind {
    Local(PathBuf),
    Deployment,
    Temporary(MeshDefaults),
}

pub(super) struct Target {
    /// The name of the world.
    pub(super) world: String,
    /// A human-readable description of the mesh.
    pub(super) description: String,
    /// At least one tenant. Only a temporary mesh can have a second, for the other fence mode.
    pub(super) tenants: Vec<Tenant>,
    pub(super) admins: AdminClient,
    /// `None` for a deployment.
    pub(super) local: Option<Local>,
    temporary: Option<TemporaryMesh>,
}

/// A mesh on this machine.
pub(super) struct Local {
    pub(super) dir: PathBuf,
    pub(super) pid: u32,
    pub(super) distances: Distances,
    pub(super) places: Vec<Place>,
}

/// A region whose edges serve the first tenant, whether or not it is in the tenant's zone.
pub(crate) struct Place {
    pub(super) name: String,
    pub(super) edge: String,
    /// The least network time of a message between two users here, with the best possible home.
    pub(super) best_floor_ms: f64,
}

/// A region of a tenant's zone.
#[derive(Clone)]
pub(crate) struct Region {
    pub(super) name: String,
    /// URLs of the region's edges. There is at least one.
    pub(super) edges: Vec<String>,
}

impl<'a> Source<'a> {
    /// Selects the mesh to measure from the options.
    ///
    /// # Errors
    /// Fails if `--data` or `--tenant` is given and no local mesh is running.
    pub(super) async fn choose(common: &'a Common, defaults: MeshDefaults) -> anyhow::Result<Self> {
        let kind = if !common.deployment.edge.is_empty() {
            Kind::Deployment
        } else if common.own != TemporaryMeshOptions::default() {
            Kind::Temporary(defaults)
        } else {
            match find_running(common).await {
                Ok(dir) => Kind::Local(dir),
                Err(error) if common.data.is_given() || common.tenant.is_some() => {
                    return Err(error);
                }
                Err(_) => Kind::Temporary(defaults),
            }
        };
        Ok(Self { common, kind })
    }

    /// Returns one entry per mesh to measure: whether to start it with TLS.
    pub(super) fn transports(&self) -> Vec<bool> {
        match (&self.kind, self.common.own.tls) {
            (Kind::Temporary(_), Some(tls)) => vec![tls],
            (Kind::Temporary(defaults), None) => defaults.transports.to_vec(),
            (Kind::Local(_) | Kind::Deployment, _) => vec![false],
        }
    }

    pub(super) fn progress_label(&self) -> &'static str {
        match self.kind {
            Kind::Local(_) => "connecting to the local mesh",
            Kind::Deployment => "connecting to the deployment",
            Kind::Temporary(_) => "starting a temporary mesh",
        }
    }

    /// Connects to the mesh, starting it first if it is temporary.
    ///
    /// # Errors
    /// Fails if the mesh does not start or does not respond.
    pub(super) async fn open(&self, tls: bool) -> anyhow::Result<Target> {
        match &self.kind {
            Kind::Local(dir) => {
                let tenant = LocalMesh::find(dir)?.tenant(self.common.tenant.as_deref())?.clone();
                let target = local(dir, &[tenant.name]).await?;
                let fence = target.tenant().fence();
                let fence_matches =
                    self.common.fence.as_deref().is_none_or(|requested| requested == fence);
                ensure!(
                    fence_matches,
                    "the tenant's zone uses fence mode {fence}; use --world to start a mesh \
                     with a different mode"
                );
                Ok(target)
            }
            Kind::Deployment => deployment(self.common).await,
            Kind::Temporary(defaults) => {
                let temporary = TemporaryMesh::start(self.common, *defaults, tls).await?;
                let target = local(temporary.dir(), &temporary.tenants).await?;
                Ok(Target {
                    description: temporary.description.clone(),
                    temporary: Some(temporary),
                    ..target
                })
            }
        }
    }
}

impl Target {
    /// Returns the tenant for benchmarks that need only one.
    pub(super) fn tenant(&self) -> &Tenant {
        &self.tenants[0]
    }

    /// Returns whether this is a temporary mesh that stops when the run ends.
    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.local.as_ref().map(|local| local.pid)
    }
}

async fn find_running(common: &Common) -> anyhow::Result<PathBuf> {
    let dir = common.data.path()?;
    let control = Control::open(&dir)?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, control.regions()).await;
    response.context("the local mesh is not responding")??;
    Ok(dir)
}

async fn local(dir: &Path, names: &[String]) -> anyhow::Result<Target> {
    let mesh = LocalMesh::find(dir)?;
    let file = dir.join("world.toml");
    let text = control_api::text::read(&file)?;
    let world = World::parse(&text).map_err(|errors| anyhow::anyhow!("{errors}"))?;
    let mut tenants = Vec::new();
    for name in names {
        let zone = &mesh.tenant(Some(name))?.zone;
        let in_zone = mesh.regions.iter().filter(|region| region.zones.contains(zone));
        let regions = in_zone.map(|it| Region { name: it.name.clone(), edges: it.edge_urls() });
        let fence = world.zone_by_name(zone).map_or(Fence::Votes, |zone| zone.fence);
        let users = Users::signed(access::issuer(dir)?, name.parse()?)?;
        tenants.push(Tenant::new(regions.collect(), fence, access::trust(&mesh)?, users).await?);
    }
    let ids = tenants[0].regions.iter().map(|it| Some(world.region_by_name(&it.name)?.id));
    let ids: Vec<_> =
        ids.collect::<Option<_>>().context("the world file lacks a running region")?;
    let distances = Distances::of_world(&world, &ids, mesh.wan);
    let tenant = world.tenant(&names[0].parse()?).context("the world file lacks the tenant")?;
    let place = |running: &LocalRegion| {
        let region = world.region_by_name(&running.name)?.id;
        let with_place = Distances::of_world(&world, &[&ids[..], &[region]].concat(), mesh.wan);
        (world.edge_serves(region, tenant.zone) == ServeDecision::Yes).then(|| Place {
            name: running.name.clone(),
            edge: running.edge.clone(),
            best_floor_ms: with_place.best_floor_of_last(tenant.durability),
        })
    };
    let places = mesh.regions.iter().filter_map(place).collect();
    Ok(Target {
        world: world.name,
        description: "the local mesh, on the embedded store".into(),
        tenants,
        admins: AdminClient::new(mesh.regions.iter().map(|it| it.admin.clone()).collect()),
        local: Some(Local { dir: dir.to_owned(), pid: mesh.pid, distances, places }),
        temporary: None,
    })
}

async fn deployment(common: &Common) -> anyhow::Result<Target> {
    let options = &common.deployment;
    let read = |file: &PathBuf| control_api::text::read(file);
    let trust = match &options.ca {
        Some(file) => {
            Trust::authorities(&read(file)?).with_context(|| file.display().to_string())?
        }
        None => Trust::system(),
    };
    let text = options.token_file.as_ref().map(read).transpose()?.unwrap_or_default();
    let tokens: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
    let Some(token) = tokens.first() else { bail!("the token file is empty") };
    let mut regions: Vec<Region> = Vec::new();
    for url in options.edge.iter().cloned() {
        let login = Login { url: url.clone(), token: token.clone() };
        let name = match sessions::dial(&trust, &login).await {
            Err(error) if format!("{error:#}").contains("UnknownIssuer") => {
                return Err(error.context("use --ca to specify the CA certificate of the edges"));
            }
            dialled => dialled?.hello.region,
        };
        match regions.iter_mut().find(|region| region.name == name) {
            Some(region) => region.edges.push(url),
            None => regions.push(Region { name, edges: vec![url] }),
        }
    }
    let users = Users::from_tokens(tokens, &regions[0].edges[0], &trust).await?;
    let is_read = common.fence.as_deref() == Some(Fence::Read.name());
    let fence = if is_read { Fence::Read } else { Fence::Votes };
    let admins = AdminClient::new(options.admin.clone());
    ensure!(
        options.admin.is_empty() || admins.is_reachable().await,
        "none of the --admin endpoints responded"
    );
    Ok(Target {
        world: "deployment".into(),
        description: format!("a deployment, with edges given for {} regions", regions.len()),
        tenants: vec![Tenant::new(regions, fence, trust, users).await?],
        admins,
        local: None,
        temporary: None,
    })
}
