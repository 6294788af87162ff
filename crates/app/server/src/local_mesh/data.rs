//! The data directory of a local mesh. It is used by one process at a time, is bound to one world,
//! and records the ports to reuse after a restart.
//!
//! | path in `DATA` | contents |
//! |---|---|
//! | `REGION/` | the data stored in that region, and none from other regions; a point of presence has no directory |
//! | `keys/` | the token keys, the mesh CA, the ACME state and the KMS keys of encrypted zones; no user data |
//! | `app/` | a demo's application key |
//! | `kms.toml` | optional: other KMS keys for encrypted zones |
//! | `world.toml` | the world that the mesh was last started with |
//! | `url` | the last `--url`, which keeps the directory from being started as a demo |
//! | `backup-schedule.json` | the backup destination, or the choice to have none |
//! | `founding` | the founding record, of which each region has a copy |
//! | `files-copied` | exists once the files have been copied to added regions |
//! | `external-witness`, `decisions.witness/` | the records that reveal an older copy |
//! | `losses.json` | the time of each tenant's last rollback or accepted loss |
//! | `ports.json` | the ports of all nodes, so that clients can reconnect after a restart |
//! | `external-files.json` | the paths of the other configuration files of the last start |
//! | `restore-unfinished` | exists while a backup is being restored, and keeps a mesh from starting |
//! | `hearth.lock`, `hearth.json` | the lock of the running process, and its discovery file |

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use compliance::backup_owner::OWNERS;
use control_api::discovery::{LocalMesh, URL_FILE, data_argument, world_text};
use net::{Net as _, OsNet};
use serde::{Deserialize, Serialize};
use topology::World;
use wire::{NodeId, NodeRole};

use super::external_files;
use crate::founding::directory::LoadedWorld;

const TEAM_WORLD: &str = include_str!("../../../../../topology/worlds/team.toml");

pub(super) const RESTORE_MARKER: &str = "restore-unfinished";

/// Number of consecutive ports that a mesh reserves at a time.
const BLOCK_PORTS: u16 = 32;

/// The blocks that new ports come from. They lie below the ephemeral port range, so that no
/// outgoing connection takes a port before its node has started or while the node is down.
const BLOCKS: Range<u16> = 16_000 / BLOCK_PORTS..32_000 / BLOCK_PORTS;

/// An open data directory, locked by this process.
pub(super) struct Data {
    dir: PathBuf,
    _lock: File,
    reserved: PortReservations,
}

impl Data {
    /// Creates the directory if necessary and locks it.
    ///
    /// # Errors
    /// Fails if another mesh is using the directory, or it is not writable. A directory of another
    /// format is rejected before anything is written.
    pub(super) fn open(dir: &Path) -> anyhow::Result<Self> {
        Self::try_open(dir)?.with_context(|| {
            let dir = dir.display();
            format!(
                "another mesh is running in {dir}: stop it first, or use a different --data DIR"
            )
        })
    }

    /// Like [`Data::open`], but returns `None` if another process is using the directory.
    pub(super) fn try_open(dir: &Path) -> anyhow::Result<Option<Self>> {
        store::embedded::check_format(dir)?;
        create_private_dir(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let path = dir.join("hearth.lock");
        let lock = File::options().create(true).truncate(false).write(true).open(&path);
        let lock = lock.with_context(|| format!("cannot write {}", path.display()))?;
        match lock.try_lock() {
            Ok(()) => {
                auth::private::remove_temp_files(dir)
                    .and_then(|()| auth::private::remove_temp_files(&LocalMesh::keys(dir)))
                    .with_context(|| format!("cannot write {}", dir.display()))?;
                let reserved = PortReservations::default();
                Ok(Some(Self { dir: dir.to_owned(), _lock: lock, reserved }))
            }
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", path.display()))
            }
        }
    }

    /// Returns whether a process is using a data directory.
    pub(super) fn is_locked(dir: &Path) -> bool {
        let lock = File::open(dir.join("hearth.lock"));
        lock.is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns whether no mesh has been founded or restored here.
    pub(super) fn is_new(&self) -> bool {
        let files = [crate::founding::directory::FILE, external_files::FILE, RESTORE_MARKER];
        !files.iter().any(|file| self.dir.join(file).exists())
    }

    /// Keeps demos and production servers out of each other's directories. `url` is that of `--url`.
    pub(super) fn check_purpose(&self, url: Option<&str>) -> anyhow::Result<()> {
        let dir = self.dir.display();
        let marker = self.dir.join(URL_FILE);
        let is_production = marker.try_exists()?;
        if url.is_none() {
            ensure!(
                !is_production,
                "{dir} belongs to a production server, and a demo would let anyone sign in to it: \
                 run `hearth up --url {}{}` with any other options of its last start, or give \
                 the demo another --data DIR",
                fs::read_to_string(&marker).unwrap_or_default().trim(),
                data_argument(&self.dir)
            );
            return Ok(());
        }
        // Deleting the key does not remove the accounts and bots that were created with it.
        let has_run_demo = !is_production && self.dir.join(external_files::FILE).exists();
        ensure!(
            !has_run_demo && !LocalMesh::keys(&self.dir).join("dev.pem").exists(),
            "{dir} has the data of a demo, whose development key may be known to others: give this \
             server a new directory with --data DIR"
        );
        Ok(())
    }

    /// Like [`Data::world`] with a team's default world, and marks the directory as a production server's.
    pub(super) fn production_world(
        &self,
        given: Option<&Path>,
        url: &str,
    ) -> anyhow::Result<LoadedWorld> {
        let opened = self.world_or(given, TEAM_WORLD)?;
        let marker = self.dir.join(URL_FILE);
        auth::private::replace(&marker, url.as_bytes())
            .with_context(|| format!("cannot write {}", marker.display()))?;
        Ok(opened)
    }

    /// Returns the world from the given file, or else the one saved in this directory, or else the
    /// default, and saves it. Also returns the founding record with the world's additions.
    ///
    /// # Errors
    /// Fails if the file is not a valid world, or contradicts the founding record.
    pub(super) fn world(&self, given: Option<&Path>) -> anyhow::Result<LoadedWorld> {
        self.world_or(given, topology::world::SHIPPED[0].1)
    }

    fn world_or(&self, given: Option<&Path>, default: &str) -> anyhow::Result<LoadedWorld> {
        if self.dir.join(RESTORE_MARKER).exists() {
            let dir = self.dir.display();
            bail!("the restore into {dir} has not finished: run `hearth backup restore` again");
        }
        let saved_path = self.dir.join("world.toml");
        let saved = match config::text::read(&saved_path) {
            Ok(text) => Some(text),
            // The given file replaces the saved one, even if another user has made that unreadable.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound || given.is_some() => None,
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", saved_path.display()));
            }
        };
        let text = match (given, &saved) {
            (Some(path), _) => world_text(path)?,
            (None, Some(saved)) => saved.clone(),
            (None, None) => default.to_owned(),
        };
        let name = given
            .map_or_else(|| saved_path.display().to_string(), |path| path.display().to_string());
        let world = World::parse(&text).map_err(|errors| anyhow::anyhow!("{name}: {errors}"))?;
        if let Some(region) = world.retired.first() {
            anyhow::bail!(
                "{name}: region {} is retired, which only a deployment supports",
                region.name
            );
        }
        let founding = crate::founding::directory::open(&self.dir, &world)
            .with_context(|| format!("cannot use {name} with {}", self.dir.display()))?;
        if saved.as_deref() != Some(text.as_str()) {
            auth::private::replace(&saved_path, text.as_bytes())
                .with_context(|| format!("cannot write {}", saved_path.display()))?;
        }
        Ok(LoadedWorld { world: Arc::new(world), text, founding })
    }

    /// Assigns a port to every node and listener, reusing the ports of the previous run if they are
    /// free. No other mesh is assigned these ports until `self` is dropped.
    ///
    /// # Errors
    /// Fails if the machine has no free ports.
    pub(super) async fn ports(&mut self, world: &World) -> anyhow::Result<Ports> {
        let path = self.dir.join("ports.json");
        let last: Ports = fs::read(&path)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        let reserved = &mut self.reserved;
        let control = reserved.assign(Some(&last.control)).await?;
        let mut ports = Ports { control, ..Ports::default() };
        for region in &world.regions {
            let admin = reserved.assign(last.admin.get(&region.name)).await?;
            ports.admin.insert(region.name.clone(), admin);
            for node in region.nodes() {
                let key = node.to_string();
                ports.mesh.insert(key.clone(), reserved.assign(last.mesh.get(&key)).await?);
                if node.role == NodeRole::Edge {
                    ports.edge.insert(key.clone(), reserved.assign(last.edge.get(&key)).await?);
                    ports.mqtt.insert(key.clone(), reserved.assign(last.mqtt.get(&key)).await?);
                }
            }
        }
        auth::private::replace(&path, &serde_json::to_vec_pretty(&ports)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(ports)
    }
}

/// Refuses to found a mesh among the files of another mesh or of a backup. Writes nothing.
pub(super) fn check_location(dir: &Path) -> anyhow::Result<()> {
    let has_record = |dir: &Path| dir.join(crate::founding::directory::FILE).is_file();
    // The directory of a region has a copy of the record.
    let is_founded = has_record(dir) && !dir.join("format").exists();
    if is_founded || dir.join(external_files::FILE).exists() || dir.join(RESTORE_MARKER).exists() {
        return Ok(());
    }
    let absolute = std::path::absolute(dir)?;
    let existing = absolute.ancestors().find_map(|it| it.canonicalize().ok()).unwrap_or_default();
    let is_mesh = |dir: &Path| has_record(dir) && dir.join("hearth.lock").exists();
    if let Some(mesh) = existing.ancestors().find(|it| is_mesh(it)) {
        bail!("{} is inside the data directory {}: check --data", dir.display(), mesh.display());
    }
    let has_backups = |zone: &Path| zone.join(OWNERS).is_dir() && zone.join("backups").is_dir();
    let mut children = fs::read_dir(dir).into_iter().flatten().flatten();
    ensure!(
        !existing.ancestors().any(has_backups) && !children.any(|it| has_backups(&it.path())),
        "{} belongs to a backup destination: check --data, or run `hearth backup restore` with an \
         empty data directory",
        dir.display()
    );
    Ok(())
}

/// Creates a directory that only its owner can access. An existing empty directory is restricted
/// too, on the assumption that it was created for the mesh.
pub(super) fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let is_empty = fs::read_dir(dir)?.next().is_none();
    if is_empty { fs::set_permissions(dir, fs::Permissions::from_mode(0o700)) } else { Ok(()) }
}

/// Loopback ports, keyed by node ID (`r1/core/2`) or region name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ports {
    control: u16,
    admin: BTreeMap<String, u16>,
    mesh: BTreeMap<String, u16>,
    edge: BTreeMap<String, u16>,
    mqtt: BTreeMap<String, u16>,
}

impl Ports {
    pub(super) fn control(&self) -> SocketAddr {
        loopback(self.control)
    }

    pub(super) fn admin(&self, region: &str) -> SocketAddr {
        loopback(self.admin.get(region).copied().unwrap_or_default())
    }

    pub(super) fn mesh(&self, node: &NodeId) -> SocketAddr {
        loopback(self.mesh.get(&node.to_string()).copied().unwrap_or_default())
    }

    pub(super) fn edge(&self, node: &NodeId) -> SocketAddr {
        loopback(self.edge.get(&node.to_string()).copied().unwrap_or_default())
    }

    pub(super) fn mqtt(&self, node: &NodeId) -> SocketAddr {
        loopback(self.mqtt.get(&node.to_string()).copied().unwrap_or_default())
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// The ports that this mesh has reserved.
#[derive(Default)]
struct PortReservations {
    /// A socket on the first port of each reserved block. Other meshes skip a block if they cannot
    /// bind that port.
    blocks: BTreeMap<u16, net::Udp>,
    assigned: BTreeSet<u16>,
}

impl PortReservations {
    /// Assigns `previous` if possible, and otherwise a port of a reserved block or of a new one.
    async fn assign(&mut self, previous: Option<&u16>) -> anyhow::Result<u16> {
        // The first block follows the clock, so it is unlikely to be that of a stopped mesh, least
        // of all one that a concurrent test has just created.
        let skipped = (tasks::clock::unix_ms() / 200) as usize % BLOCKS.len();
        let mut blocks: Vec<u16> = self.blocks.keys().copied().collect();
        blocks.extend(BLOCKS.cycle().skip(skipped).take(BLOCKS.len()));
        blocks.retain(|block| BLOCKS.contains(block));
        if let Some(&port) = previous
            && self.reserve(port).await
        {
            return Ok(port);
        }
        for block in blocks {
            for port in block * BLOCK_PORTS..(block + 1) * BLOCK_PORTS {
                if self.reserve(port).await {
                    return Ok(port);
                }
            }
        }
        bail!("no free port on loopback")
    }

    /// Reserves `port` if it is free for both TCP and UDP and no other mesh holds its block.
    async fn reserve(&mut self, port: u16) -> bool {
        if port.is_multiple_of(BLOCK_PORTS) {
            return false;
        }
        if let Entry::Vacant(block) = self.blocks.entry(port / BLOCK_PORTS) {
            let Ok(socket) = OsNet.udp(loopback(block.key() * BLOCK_PORTS)) else { return false };
            block.insert(socket);
        }
        let is_free = OsNet.udp(loopback(port)).is_ok();
        is_free && OsNet.listen(loopback(port)).await.is_ok() && self.assigned.insert(port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_data_directory_is_locked_and_keeps_its_world_and_ports() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let mut data = Data::open(dir.path()).unwrap();
        assert!(Data::open(dir.path()).is_err());
        let mode = |dir: &Path| fs::metadata(dir).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(dir.path()), 0o700);
        let LoadedWorld { world, founding, .. } = data.world(None).unwrap();
        assert_eq!(*world, World::default_world());
        // The saved ports then differ from those that a new mesh would take from the same block.
        data.reserved.assign(None).await.unwrap();
        let first = data.ports(&world).await.unwrap();
        let other = data.world(Some(Path::new("one-region"))).map(drop).unwrap_err();
        assert!(other.is::<topology::FoundingMismatch>(), "{other}");
        let saved = data.world(None).unwrap();
        assert_eq!((saved.world, saved.founding), (world.clone(), founding));
        // A concurrent test would take a block that is released even briefly.
        let blocks = std::mem::take(&mut data.reserved.blocks);
        drop(data);
        let mut data = Data::open(dir.path()).unwrap();
        data.reserved.blocks = blocks;
        let again = data.ports(&world).await.unwrap();
        assert_eq!((first.control(), first.mesh), (again.control(), again.mesh));
    }

    #[tokio::test]
    async fn unbound_ports_are_safe_from_outgoing_connections_and_other_meshes() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [mut first, mut second] = dirs.each_ref().map(|dir| Data::open(dir.path()).unwrap());
        let world = World::default_world();
        let all = |Ports { control, admin, mesh, edge, mqtt }: Ports| -> BTreeSet<u16> {
            [admin, mesh, edge, mqtt]
                .into_iter()
                .flat_map(BTreeMap::into_values)
                .chain([control])
                .collect()
        };
        let ports = all(first.ports(&world).await.unwrap());
        assert!(ports.iter().all(|port| *port < 32_768), "{ports:?} are ephemeral");

        // The second mesh had the same ports in its previous run.
        fs::copy(first.dir().join("ports.json"), second.dir().join("ports.json")).unwrap();
        let others = all(second.ports(&world).await.unwrap());
        assert_eq!(others.len(), ports.len());
        assert!(others.is_disjoint(&ports), "{others:?} overlap {ports:?}");
    }
}
