//! Loads the files that a node's configuration refers to: the world, the node addresses, and the
//! node's certificate.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use mesh::{Admission, Identity, InvalidSerial};
use topology::World;
use topology::{Address, Addresses, HostPort};
use wire::{NodeId, NodeRole};

use super::config::{Common, MeshSection};
use crate::authority;

/// The mesh port of an edge that joins by pattern and has no `[mesh] bind`.
const DEFAULT_PORT: u16 = 7400;

/// The node's settings, read at startup. [`super::reload`] rereads the parts that can change.
pub(crate) struct NodeContext {
    pub(crate) common: Common,
    /// The world loaded at startup. Only its tenants can change afterwards.
    pub(crate) world: Arc<World>,
    pub(crate) node: NodeId,
    /// The node's display name, such as `eu-west/core/1`.
    pub(crate) name: String,
    /// The name of the node's region.
    pub(crate) region: String,
    /// The node's own entry in `nodes.toml`, or its equivalent for an edge that joins by pattern.
    pub(crate) address: Address,
    /// The address that the node announces to its peers.
    pub(crate) advertised: HostPort,
}

impl NodeContext {
    /// Reads the world and looks up this node in it.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the node has another role or no address.
    pub(crate) fn read(common: &Common, role: NodeRole) -> anyhow::Result<Self> {
        let world = Arc::new(read_world(&common.who.world)?);
        let file = common.file.display();
        let name = common.who.node.clone();
        let node = world.parse_node_name(&name).with_context(|| format!("{file}: node"))?;
        if node.role != role {
            let [role_name, subcommand] = match node.role {
                NodeRole::Core => ["a core", "core"],
                NodeRole::Edge => ["an edge", "edge"],
                NodeRole::Worker => ["a worker", "worker"],
            };
            bail!(
                "{file}: {name} is {role_name}: start it with `hearth {subcommand} --config {file}`"
            );
        }
        let addresses = Addresses::read(&common.who.nodes, &world)?;
        let address = own_address(common, &node, &addresses)?;
        let advertised =
            advertised(&common.mesh, address.mesh.port)?.unwrap_or_else(|| address.mesh.clone());
        let region = world.region_name(node.region);
        let context =
            Self { common: common.clone(), world, node, name, region, address, advertised };
        // Check that the certificate belongs to this node before anything is started.
        context.check_certificate()?;
        Ok(context)
    }

    /// Rereads the world file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub(crate) fn read_world(&self) -> anyhow::Result<World> {
        read_world(&self.common.who.world)
    }

    /// Reads the current node addresses from `nodes.toml`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub(crate) fn addresses(&self) -> anyhow::Result<Addresses> {
        Ok(Addresses::read(&self.common.who.nodes, &self.world)?)
    }

    /// Reads the node's current certificate, key and CA certificates.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or other users can read the key.
    pub(crate) fn identity(&self) -> anyhow::Result<Identity> {
        let MeshSection { ca, cert, key, .. } = &self.common.mesh;
        let pem = |path: &Path, setting: &str| {
            let hint = "create it with `hearth admin ca issue`";
            config::text::read(path).with_context(|| {
                format!("[mesh] {setting}: cannot read {} ({hint})", path.display())
            })
        };
        let (chain, key_pem, ca) = (pem(cert, "cert")?, pem(key, "key")?, pem(ca, "ca")?);
        authority::ensure_private(key)?;
        Identity::from_pem(&chain, &key_pem, &ca)
            .with_context(|| format!("[mesh] {}", cert.display()))
    }

    /// Returns the mesh's admission policy: only the nodes in `addresses`, and only with
    /// certificates that are not revoked.
    ///
    /// # Errors
    /// Fails if the revocation list is unreadable or invalid.
    pub(crate) fn admission(&self, addresses: &Addresses) -> anyhow::Result<Admission> {
        let revoked = match &self.common.mesh.revoked {
            Some(file) => read_revoked(file)?,
            None => BTreeSet::new(),
        };
        Ok(admission_of(addresses, revoked))
    }

    fn check_certificate(&self) -> anyhow::Result<()> {
        let cert = self.common.mesh.cert.display();
        let certified =
            self.identity()?.subject().with_context(|| format!("[mesh] cert: {cert}"))?;
        if !certified.matches(&self.node) {
            let (certified, name) = (self.world.name_of_pattern(&certified), &self.name);
            bail!(
                "[mesh] cert: {cert} belongs to {certified}, not to {name}: issue one with \
                 `hearth admin ca issue --node {name}`"
            );
        }
        Ok(())
    }

    /// Returns the directory against which paths in the world file are resolved.
    pub(crate) fn world_dir(&self) -> &Path {
        self.common.who.world.parent().unwrap_or(Path::new(""))
    }

    /// Returns the listen address of the mesh endpoint.
    pub(crate) fn mesh_bind(&self, mesh: &MeshSection) -> SocketAddr {
        let any = if self.advertised.host.contains(':') {
            IpAddr::V6(Ipv6Addr::UNSPECIFIED)
        } else {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED)
        };
        mesh.bind.unwrap_or(SocketAddr::new(any, self.address.mesh.port))
    }
}

pub(super) fn admission_of(addresses: &Addresses, revoked: BTreeSet<String>) -> Admission {
    let listed = addresses.iter().map(|(node, _)| node.clone()).collect();
    Admission { allowlist: Some(listed), edge_pools: addresses.pools().collect(), revoked }
}

/// Returns the node's entry in `addresses`, or builds one if it is an edge that joins by pattern.
pub(super) fn own_address(
    common: &Common,
    node: &NodeId,
    addresses: &Addresses,
) -> anyhow::Result<Address> {
    if let Some(address) = addresses.get(node) {
        return Ok(address.clone());
    }
    let (name, nodes) = (&common.who.node, common.who.nodes.display());
    let Some(url) = addresses.url_of(node) else {
        bail!(
            "{nodes} has no address for {name}: add [[node]] id = \"{name}\" and mesh = \
             \"host:port\""
        );
    };
    let bound = common.mesh.bind.filter(|bind| !bind.ip().is_unspecified());
    let bound = bound.map(|bind| HostPort { host: bind.ip().to_string(), port: bind.port() });
    let Some(mesh) = advertised(&common.mesh, DEFAULT_PORT)?.or(bound) else {
        bail!("{name} joins by pattern and must announce its address: pass --advertise IP");
    };
    Ok(Address { mesh, url: Some(url.to_owned()) })
}

/// Parses `[mesh] advertise`. `default_port` applies if neither it nor `bind` has a port.
fn advertised(mesh: &MeshSection, default_port: u16) -> anyhow::Result<Option<HostPort>> {
    let Some(text) = &mesh.advertise else { return Ok(None) };
    let address = if text.parse::<IpAddr>().is_ok() {
        HostPort { host: text.clone(), port: mesh.bind.map_or(default_port, |bind| bind.port()) }
    } else {
        text.parse::<HostPort>()
            .with_context(|| format!("advertise: {text:?} is not an IP address"))?
    };
    if address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
        bail!("advertise: other nodes cannot connect to {text}; use this machine's address");
    }
    Ok(Some(address))
}

/// Reads the file that the configuration key `key` names.
pub(super) fn read_text(path: &Path, key: &str) -> anyhow::Result<String> {
    config::text::read(path).with_context(|| format!("{key}: cannot read {}", path.display()))
}

/// Reads and validates a world file.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid world.
pub fn read_world(path: &Path) -> anyhow::Result<World> {
    let file = path.display();
    let text =
        config::text::read(path).with_context(|| format!("cannot read the world file {file}"))?;
    World::parse(&text).map_err(|errors| anyhow::anyhow!("{file}: {errors}"))
}

/// Reads the serial numbers from a certificate revocation list.
pub(super) fn read_revoked(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    let file = path.display();
    let text = read_text(path, "[mesh] revoked")?;
    Admission::parse_revoked(&text).map_err(|InvalidSerial { line, text }| {
        anyhow::anyhow!(
            "[mesh] revoked: {file}:{line}: {text:?} is not a hexadecimal serial number, as \
             printed by `openssl x509 -serial`"
        )
    })
}

/// Reads a secret from a file and trims surrounding whitespace.
///
/// # Errors
/// Fails if the file cannot be read, other users can read it, or the secret is too short.
pub(crate) fn read_secret(path: &Path) -> anyhow::Result<String> {
    authority::ensure_private(path)?;
    let name = path.display();
    let text = config::text::read(path).with_context(|| format!("cannot read {name}"))?;
    let secret = text.trim();
    if secret.len() < SECRET_BYTES_MIN {
        bail!(
            "{name}: the secret must have at least {SECRET_BYTES_MIN} characters; generate \
             one with `openssl rand -hex 32`"
        );
    }
    Ok(secret.to_owned())
}

const SECRET_BYTES_MIN: usize = 16;

#[cfg(test)]
mod tests;
