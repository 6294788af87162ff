//! Reads and writes the copies of the [founding record](topology::founding), and compares a world
//! with them. They are read before the store is opened, because the world determines which
//! directories and keyspaces the store would use.

pub(crate) mod cluster;
pub(crate) mod directory;

use anyhow::{Context as _, anyhow, bail, ensure};
use topology::{Founding, MeshId, World};

/// The stored text of one copy.
struct StoredCopy {
    /// The file or zone that holds it.
    place: String,
    text: String,
}

/// Warns about zones that are less available than either of their regions alone.
pub(crate) fn warn_of_two_region_zones(world: &World) {
    for zone in world.zones.iter().filter(|zone| zone.regions.len() == 2) {
        tracing::warn!(
            zone = %zone.name,
            "a zone of two regions stops when either is lost: add a third region"
        );
    }
}

/// Returns the record of a new mesh.
fn found(world: &World) -> anyhow::Result<Founding> {
    let id = getrandom::u64().map_err(|error| anyhow!("cannot generate a mesh ID: {error}"))?;
    Ok(Founding::new(MeshId(id), world))
}

fn encode(record: &Founding) -> String {
    let json = serde_json::to_string(record).expect("plain data in memory always serializes");
    format!("{} {json}", record.checksum())
}

fn decode(text: &str) -> Option<Founding> {
    let (checksum, json) = text.split_once(' ')?;
    let record: Founding = serde_json::from_str(json).ok()?;
    (checksum.parse() == Ok(record.checksum())).then_some(record)
}

/// Compares a world with the newest intact copies, and returns the first of them. Returns `None` if
/// there is no copy.
fn compare(copies: &[StoredCopy], world: &World) -> anyhow::Result<Option<Founding>> {
    let Some(first) = copies.first() else { return Ok(None) };
    let intact = copies.iter().filter_map(|copy| Some((&copy.place, decode(&copy.text)?)));
    let mut intact: Vec<_> = intact.collect();
    intact.sort_by_key(|(_, record)| std::cmp::Reverse(record.revision));
    let (place, newest) = intact.first().with_context(|| {
        format!(
            "the founding record in {} is damaged, as are all copies: restore a backup",
            first.place
        )
    })?;
    if let Some((other_place, other)) = intact.iter().find(|(_, it)| it.mesh_id != newest.mesh_id) {
        bail!(
            "the data of another mesh is mixed in: {place} has mesh ID {}, but {other_place} has \
             {}. Move the foreign data out of the data directory or the prefix",
            newest.mesh_id,
            other.mesh_id
        );
    }
    for (_, record) in intact.iter().filter(|(_, it)| it.revision == newest.revision) {
        record.check(world)?;
    }
    Ok(Some(intact.swap_remove(0).1))
}

/// Compares a world with the backups that are to be restored, and returns the new record.
pub(crate) fn of_backups<'a>(
    backups: impl IntoIterator<Item = &'a backup::Backup>,
    world: &World,
) -> anyhow::Result<Founding> {
    let copy = |backup: &backup::Backup| StoredCopy {
        place: format!("the backup of zone {}", backup.manifest().zone),
        text: encode(&backup.manifest().founding),
    };
    let backups: Vec<_> = backups.into_iter().collect();
    let copies: Vec<_> = backups.iter().copied().map(copy).collect();
    let record = compare(&copies, world).context("cannot restore the backup with this world")?;
    let mut record = record.context("there is no backup to restore")?;
    for backup in backups {
        record.restore_tenants(&backup.manifest().founding, &backup.manifest().zone);
    }
    record.check(world).context("a backup is older than the erasure of a tenant")?;
    Ok(record.extended(world))
}

/// Fails if the target of a restore belongs to another mesh than the backup.
pub(crate) fn ensure_same_mesh(target: &Founding, backup: &Founding) -> anyhow::Result<()> {
    ensure!(
        target.mesh_id == backup.mesh_id,
        "the target is not empty: it has mesh ID {}, but the backup has {}. Use new keyspaces, \
         and start no node before the first zone is restored",
        target.mesh_id,
        backup.mesh_id
    );
    Ok(())
}
