//! Client access to the local mesh: edge discovery that survives restarts, and tokens signed with
//! the mesh's development key.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use async_trait::async_trait;
use client::http::Plain;
use client::{Endpoints, TokenError, Tokens, Trust};
use http::Method;
use tasks::clock;
use topology::world::Transit;
use topology::{MeshId, World};
use wire::{DeviceId, TenantId, UserId};

use crate::client::Control;
use crate::discovery::{FindError, LocalMesh, URL_FILE};

/// Lifetime of the tokens that a command signs for its own connections. It can be short, because
/// each connection gets a new token.
const TOKEN_TTL_S: u64 = 15 * 60;

/// Interval at which a client that is connected to another region checks whether its preferred
/// region is ready again.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

/// Access to one tenant of the local mesh.
#[derive(Clone, Debug)]
pub struct Access {
    dir: PathBuf,
    mesh_id: MeshId,
    tenant: TenantId,
    /// The regions of the tenant's zone, in world file order.
    regions: Vec<String>,
    trust: Trust,
    issuer: auth::DevIssuer,
    /// The mesh's clock minus that of this process, modulo 2^64.
    clock_offset_ms: u64,
}

impl Access {
    /// Opens access to the given tenant, or to the first tenant if `None`.
    ///
    /// # Errors
    /// Fails if no mesh is running in `dir`, the tenant does not exist, or the keys cannot be read.
    pub fn open(dir: &Path, tenant: Option<&str>) -> anyhow::Result<Self> {
        let mesh = LocalMesh::find(dir)?;
        let tenant = mesh.tenant(tenant)?;
        let in_zone = mesh.regions.iter().filter(|region| region.zones.contains(&tenant.zone));
        let regions = in_zone.map(|region| region.name.clone()).collect();
        Ok(Self {
            dir: dir.to_owned(),
            mesh_id: mesh.mesh_id,
            tenant: TenantId::new(&tenant.name)?,
            regions,
            trust: trust(&mesh)?,
            issuer: issuer(dir)?,
            clock_offset_ms: 0,
        })
    }

    /// Dates tokens by the mesh's clock if this process has a different one, for example in a
    /// virtual machine. Does nothing if the mesh does not respond promptly.
    pub async fn adopt_mesh_clock(&mut self) {
        /// A `Date` header is too coarse to correct less than this.
        const OFFSET_MS_MIN: u64 = 30_000;
        let mesh_ms = tokio::time::timeout(Duration::from_secs(3), self.mesh_ms()).await;
        if let Ok(Some(mesh_ms)) = mesh_ms
            && mesh_ms.abs_diff(clock::unix_ms()) >= OFFSET_MS_MIN
        {
            self.clock_offset_ms = mesh_ms.wrapping_sub(clock::unix_ms());
        }
    }

    async fn mesh_ms(&self) -> Option<u64> {
        let control = LocalMesh::find(&self.dir).ok()?.control;
        let request = http::Request::head(control).body(Vec::new().into()).ok()?;
        let response = Plain::new(Arc::new(net::OsNet)).send(request).await.ok()?;
        let date = response.headers().get(http::header::DATE)?.to_str().ok()?;
        let time = httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?;
        time.as_millis().try_into().ok()
    }

    pub fn mesh_id(&self) -> MeshId {
        self.mesh_id
    }

    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns the regions in which the tenant's data may be stored. Never empty.
    pub fn regions(&self) -> &[String] {
        &self.regions
    }

    /// Returns access that starts only in the regions that can serve now, unless there is none.
    pub async fn in_serving_regions(&self) -> Self {
        let Ok(control) = Control::open(&self.dir) else { return self.clone() };
        let mut unable = control.regions().await.unwrap_or_default();
        unable.retain(|region| !matches!(&*region.health, "up" | "degraded"));
        let mut regions = self.regions.clone();
        regions.retain(|name| unable.iter().all(|region| region.name != *name));
        if regions.is_empty() { self.clone() } else { Self { regions, ..self.clone() } }
    }

    /// Returns whether the edges of a region serve the tenant, as part of its zone or in transit.
    #[must_use]
    pub fn is_served_in(&self, region: &str) -> bool {
        let allows_transit = || {
            let text = config::text::read(self.dir.join("world.toml")).ok()?;
            Some(World::parse(&text).ok()?.zone_of(&self.tenant)?.transit == Transit::Allow)
        };
        self.regions.iter().any(|it| it == region) || allows_transit() == Some(true)
    }

    /// Returns all edges in order of preference: those of region `first`, then those of the zone's
    /// other regions (in file order, starting after `first`), then the rest. The discovery file is
    /// read on every lookup, because a restarted mesh may listen on other ports.
    pub fn edges_from(&self, first: &str) -> Arc<dyn Endpoints> {
        let (dir, mut zone_regions) = (self.dir.clone(), self.regions.clone());
        zone_regions.extend(self.is_served_in(first).then(|| first.to_owned()));
        Arc::new(EdgesFrom { dir, zone_regions, first: first.to_owned() })
    }

    /// Returns the edges of `region` only.
    pub fn edges_of(&self, region: &str) -> Arc<dyn Endpoints> {
        let (dir, region) = (self.dir.clone(), region.to_owned());
        Arc::new(move || {
            let mesh = LocalMesh::find(&dir).ok();
            let found =
                mesh.and_then(|mesh| mesh.region(&region).map(|region| region.edge_urls()).ok());
            std::future::ready(found.unwrap_or_default())
        })
    }

    /// Returns a token source for a user.
    pub fn tokens(&self, user: &UserId, device: Option<&DeviceId>) -> Arc<dyn Tokens> {
        let (issuer, tenant, user, device) =
            (self.issuer.clone(), self.tenant.clone(), user.clone(), device.cloned());
        let offset_ms = self.clock_offset_ms;
        Arc::new(move || {
            let now_ms = clock::unix_ms().wrapping_add(offset_ms);
            let token = issuer.issue(&tenant, &user, device.as_ref(), TOKEN_TTL_S, now_ms);
            std::future::ready(Ok::<_, TokenError>(token))
        })
    }

    /// Returns SDK client options for a user, who stays in `region` while it is available.
    pub fn options(
        &self,
        user: &UserId,
        device: Option<&DeviceId>,
        region: &str,
    ) -> client::Options {
        let (net, edges) = (Arc::new(net::OsNet), self.edges_from(region));
        let options = client::Options::new(net, edges, self.tokens(user, device));
        client::Options { trust: self.trust.clone(), discovery: false, ..options }
    }
}

/// See [`Access::edges_from`].
struct EdgesFrom {
    dir: PathBuf,
    /// The regions of the tenant's zone, and `first` if it serves the tenant in transit.
    zone_regions: Vec<String>,
    first: String,
}

#[async_trait]
impl Endpoints for EdgesFrom {
    async fn edges(&self) -> Vec<String> {
        let mesh = LocalMesh::find(&self.dir);
        mesh.map(|mesh| ordered_edges(&mesh, &self.zone_regions, &self.first)).unwrap_or_default()
    }

    /// Resolves when the preferred region is ready again after an outage, so that its users return
    /// to it.
    async fn better_than(&self, current: &str) -> String {
        let http = Plain::new(Arc::new(net::OsNet));
        loop {
            tokio::time::sleep(RETURN_INTERVAL).await;
            let Ok(mesh) = LocalMesh::find(&self.dir) else { continue };
            let Ok(region) = mesh.region(&self.first) else { continue };
            let edges = region.edge_urls();
            if !self.zone_regions.contains(&self.first) || edges.iter().any(|edge| edge == current)
            {
                continue;
            }
            let ready = http.call(Method::GET, &region.admin, "/readyz", "").await;
            if ready.is_ok_and(|(status, _)| status.is_success())
                && let Some(edge) = edges.into_iter().next()
            {
                return edge;
            }
        }
    }
}

/// Returns the trust anchors for the edges' TLS certificates.
pub fn trust(mesh: &LocalMesh) -> anyhow::Result<Trust> {
    let Some(ca) = &mesh.ca else { return Ok(Trust::system()) };
    let name = ca.display();
    let pem = config::text::read(ca).with_context(|| format!("cannot read {name}"))?;
    Trust::authorities(&pem).with_context(|| name.to_string())
}

fn ordered_edges(mesh: &LocalMesh, zone_regions: &[String], first: &str) -> Vec<String> {
    let start = mesh.regions.iter().position(|region| region.name == first).unwrap_or(0);
    let mut regions: Vec<_> =
        mesh.regions.iter().cycle().skip(start).take(mesh.regions.len()).collect();
    regions.sort_by_key(|region| (region.name != first, !zone_regions.contains(&region.name)));
    regions.into_iter().flat_map(|region| region.edge_urls()).collect()
}

/// Loads the mesh's development key.
///
/// # Errors
/// Fails if the key is missing or cannot be read.
pub fn issuer(dir: &Path) -> anyhow::Result<auth::DevIssuer> {
    anyhow::ensure!(
        !dir.join(URL_FILE).exists(),
        "the server in {} was started with --url, so it has no development key: sign in with an \
         account, or create a bot",
        dir.display()
    );
    auth::DevIssuer::load(&LocalMesh::keys(dir))
        .context("cannot load the development key of the mesh")
}

/// Returns the tenant names of the running mesh, or of the mesh that last ran in this directory.
///
/// # Errors
/// Fails if no mesh was ever started in `dir`.
pub fn tenants(dir: &Path) -> anyhow::Result<Vec<String>> {
    match LocalMesh::find(dir) {
        Ok(mesh) => Ok(mesh.tenants.into_iter().map(|tenant| tenant.name).collect()),
        Err(FindError::NotRunning { dir: dir_name }) => {
            let saved_world = config::text::read(dir.join("world.toml")).ok();
            let world = saved_world.and_then(|text| topology::World::parse(&text).ok());
            let world = world.ok_or(FindError::NotRunning { dir: dir_name })?;
            Ok(world.tenants.iter().map(|tenant| tenant.id.to_string()).collect())
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::LocalRegion;

    #[test]
    fn edges_come_in_rotated_order_with_the_zone_first() {
        let region = |name: &str| LocalRegion {
            mqtt: String::new(),
            name: name.into(),
            zones: Vec::new(),
            edge: format!("http://{name}"),
            edges: Vec::new(),
            admin: String::new(),
        };
        let regions = ["a", "b", "c", "d"].map(region).to_vec();
        let mesh = LocalMesh {
            pid: 1,
            mesh_id: MeshId(1),
            control: String::new(),
            control_token: String::new(),
            regions,
            tenants: vec![],
            ca: None,
            wan: false,
        };
        let zone_regions = ["a", "c", "d"].map(str::to_owned);
        assert_eq!(
            ordered_edges(&mesh, &zone_regions, "c"),
            ["http://c", "http://d", "http://a", "http://b"]
        );
        assert_eq!(
            ordered_edges(&mesh, &zone_regions, "b"),
            ["http://b", "http://c", "http://d", "http://a"]
        );
    }
}
