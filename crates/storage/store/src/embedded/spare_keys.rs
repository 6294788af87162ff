//! Keeps a copy of each zone's wrapped encryption keys outside the database. The loss of that one
//! row would make all other rows unreadable.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use wire::ZoneId;

use super::engine::Engine;
use crate::cell::{self, Cell, Table, key_record_key, zone_of};

/// Updates the copy if `written` is a key record. Every run writes that row when it first reads it,
/// which replaces a missing or damaged copy.
pub(super) fn save(dir: &Path, engine: &Engine, written: &Cell) -> io::Result<()> {
    let is_record =
        |zone: &ZoneId| written.table == Table::Lease && written.key == key_record_key(*zone);
    let Some(zone) = zone_of(&written.key).filter(is_record) else { return Ok(()) };
    // The written cell may have lost against a newer one.
    let stored = engine.table(Table::Lease).get(&written.key[..]).map_err(io::Error::other)?;
    let Some(stored) = stored else { return Ok(()) };
    let record = |value: &[u8]| cell::unseal(&written.key, value).map(|it| it.bytes);
    if read(dir, zone).is_some_and(|spare| record(&spare.value) == record(&stored)) {
        return Ok(());
    }
    let new = path(dir, zone).with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&stored)?;
    file.sync_all()?;
    fs::rename(new, path(dir, zone))?;
    File::open(dir)?.sync_all()
}

/// Returns the copy if it is intact.
pub(super) fn read(dir: &Path, zone: ZoneId) -> Option<Cell> {
    let (key, value) = (key_record_key(zone), fs::read(path(dir, zone)).ok()?);
    cell::peek(&key, &value).ok()?;
    Some(Cell { table: Table::Lease, key: key.into(), value: value.into() })
}

fn path(dir: &Path, zone: ZoneId) -> PathBuf {
    dir.join(format!("z{}.keys", zone.0))
}
