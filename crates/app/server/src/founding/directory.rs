//! The founding record of a local mesh. It is a file in the data directory, with a copy in each
//! region's directory that omits the tenants of other zones.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use boxed_async::boxed_async;
use parking_lot::Mutex;
use topology::{Founding, World};
use wire::TenantId;

use super::{StoredCopy, compare, decode, encode, found};

pub(crate) const FILE: &str = "founding";

/// Compares a world with the record, and returns the record unless the directory is new. Writes
/// nothing.
pub(crate) fn check(dir: &Path, world: &World) -> anyhow::Result<Option<Founding>> {
    // The world may have lost or renamed a region, so it cannot be used to find the replicas.
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut replicas: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    replicas.retain(|path| path.join("format").is_file());
    replicas.sort();
    let mut copies = Vec::<StoredCopy>::new();
    for parent in std::iter::once(dir).chain(replicas.iter().map(PathBuf::as_path)) {
        let path = parent.join(FILE);
        let place = path.display().to_string();
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            bytes => bytes.with_context(|| format!("cannot read {place}"))?,
        };
        // With many tenants, decoding a copy takes a noticeable part of a start.
        if copies.iter().all(|copy| copy.text.as_bytes() != bytes) {
            copies.push(StoredCopy { place, text: String::from_utf8_lossy(&bytes).into_owned() });
        }
    }
    ensure!(
        !copies.is_empty() || replicas.is_empty(),
        "{} and all its copies are missing: put one back, or restore a backup",
        dir.join(FILE).display()
    );
    let Some(mut record) = compare(&copies, world)? else { return Ok(None) };
    if !record.has_erasures() {
        return Ok(Some(record));
    }
    // A directory that was put back may have the data of a tenant that has since been erased.
    for older in copies.iter().filter_map(|copy| decode(&copy.text)) {
        for zone in &world.zones {
            record.restore_tenants(&older, &zone.name);
        }
    }
    record.check(world).context("a region's directory is older than the erasure of a tenant")?;
    Ok(Some(record))
}

/// Like [`check`], and founds a mesh in a new directory. Returns the record for the world, which
/// must be [saved](save) before any node starts.
pub(crate) fn open(dir: &Path, world: &World) -> anyhow::Result<Founding> {
    if let Some(stored) = check(dir, world)? {
        return Ok(stored.extended(world));
    }
    let record = found(world)?;
    write(dir, &encode(&record))?;
    Ok(record)
}

/// Brings all copies up to date. The store must have created the regions' directories.
pub(crate) fn save(dir: &Path, world: &World, record: &Founding) -> anyhow::Result<()> {
    let whole = encode(record);
    write(dir, &whole)?;
    // Regions with the same zones have the same copy, which is slow to build for many tenants.
    let all_zones: Vec<_> = world.zones.iter().map(|zone| zone.id).collect();
    let mut copies = BTreeMap::from([(all_zones, whole)]);
    for region in world.core_regions() {
        let zones = world.zones_of(region.id).map(|zone| zone.id).collect();
        let copy =
            copies.entry(zones).or_insert_with(|| encode(&record.for_region(world, region.id)));
        // The other regions can run while this one's disk is full or read-only.
        if let Err(error) = write(&dir.join(&region.name), copy) {
            tracing::warn!(error = format!("{error:#}"), "cannot copy the founding record");
        }
    }
    Ok(())
}

/// A world that is in effect, which its file may no longer describe, and the record that matches it.
pub(crate) struct LoadedWorld {
    pub(crate) world: Arc<World>,
    pub(crate) text: String,
    pub(crate) founding: Founding,
}

/// Changes the record while the mesh runs.
#[derive(Clone)]
pub(crate) struct Writer {
    dir: PathBuf,
    /// The world as last reloaded. The lock also guards the files, which all nodes share.
    current: Arc<Mutex<Current>>,
}

struct Current {
    world: Arc<World>,
    text: String,
}

impl Writer {
    pub(crate) fn new(dir: PathBuf, world: Arc<World>, text: String) -> Self {
        Self { dir, current: Arc::new(Mutex::new(Current { world, text })) }
    }

    pub(crate) fn world(&self) -> Arc<World> {
        self.current.lock().world.clone()
    }

    /// Returns the content of the world file in effect.
    pub(crate) fn text(&self) -> String {
        self.current.lock().text.clone()
    }

    /// Returns the current world and record.
    pub(crate) fn read(&self) -> anyhow::Result<LoadedWorld> {
        let current = self.current.lock();
        let founding = self.extended(&current.world)?;
        Ok(LoadedWorld { world: current.world.clone(), text: current.text.clone(), founding })
    }

    /// Records and saves a reloaded world, unless it contradicts the record.
    pub(crate) fn replace_world(&self, world: &Arc<World>, text: &str) -> anyhow::Result<()> {
        let mut current = self.current.lock();
        let record = self.extended(world)?;
        auth::private::replace(&self.dir.join("world.toml"), text.as_bytes())?;
        save(&self.dir, world, &record)?;
        *current = Current { world: Arc::clone(world), text: text.to_owned() };
        Ok(())
    }

    fn extended(&self, world: &World) -> anyhow::Result<Founding> {
        let stored = check(&self.dir, world)?.context("the data directory has been emptied")?;
        Ok(stored.extended(world))
    }
}

#[boxed_async]
impl service::FoundingRecord for Writer {
    async fn mark_erased(&self, tenant: &TenantId) -> Result<(), String> {
        let (Self { dir, current }, tenant) = (self.clone(), tenant.clone());
        let mark = move || {
            let current = current.lock();
            let mut record = open(&dir, &current.world)?;
            record.mark_erased(&current.world, &tenant);
            save(&dir, &current.world, &record)
        };
        let marked = tokio::task::spawn_blocking(mark).await.map_err(|error| error.to_string())?;
        marked.map_err(|error| format!("{error:#}"))
    }
}

fn write(dir: &Path, text: &str) -> anyhow::Result<()> {
    let path = dir.join(FILE);
    if fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    auth::private::remove_temp_files(dir)
        .and_then(|()| auth::private::replace(&path, text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founded(world: &World) -> (tempfile::TempDir, Founding) {
        let dir = tempfile::tempdir().unwrap();
        let record = open(dir.path(), world).unwrap();
        for region in &world.regions {
            fs::create_dir(dir.path().join(&region.name)).unwrap();
            fs::write(dir.path().join(&region.name).join("format"), "").unwrap();
        }
        save(dir.path(), world, &record).unwrap();
        (dir, record)
    }

    #[test]
    fn any_intact_copy_guards_the_data_and_none_is_an_error() {
        let world = World::default_world();
        let (dir, record) = founded(&world);
        let file = |parent: &str| dir.path().join(parent).join(FILE);
        let error = |world: &World| open(dir.path(), world).unwrap_err().to_string();
        assert!(!fs::read_to_string(file("us-east")).unwrap().contains("demo-eu"));
        let mut moved = world.clone();
        moved.tenants[1].zone = world.zones[0].id;
        fs::write(file(""), encode(&record).replace("demo-eu", "demo-ev")).unwrap();
        assert_eq!(open(dir.path(), &world).unwrap().mesh_id, record.mesh_id);
        assert!(error(&moved).contains(r#"`zone` was "eu" and is now "global""#));
        for region in &world.regions {
            fs::remove_file(file(&region.name)).unwrap();
        }
        assert!(error(&world).contains("is damaged"));
        fs::remove_file(file("")).unwrap();
        assert!(error(&world).contains("are missing"));
    }

    #[test]
    fn a_region_of_another_mesh_is_rejected() {
        let world = World::default_world();
        let [(own, _), (other, _)] = [(); 2].map(|()| founded(&world));
        let file = Path::new("us-east").join(FILE);
        fs::copy(other.path().join(&file), own.path().join(&file)).unwrap();
        assert!(check(own.path(), &world).unwrap_err().to_string().contains("another mesh"));
    }
}
