//! Gives a copy of a data directory its own id, which distinguishes its backup destinations from
//! those of its original.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use control_api::out;

const ID: &str = "copy-id";
/// Marks a copy that keeps the id of its original until it has been compared with their backups.
const NEW: &str = "new-copy";

/// Returns the id of a copy, or 0 for the original.
pub(super) fn id(dir: &Path) -> u64 {
    fs::read_to_string(dir.join(ID)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns whether a directory has this id, and will keep it.
pub(super) fn has_id(dir: &Path, wanted: u64) -> bool {
    id(dir) == wanted && !dir.join(NEW).exists()
}

pub(super) fn mark_new(dir: &Path) -> anyhow::Result<()> {
    auth::private::replace(&dir.join(NEW), b"").context(NEW)
}

/// Assigns the id of a directory that is marked as a new copy. Returns the directory's id.
pub(super) fn detach(dir: &Path) -> anyhow::Result<u64> {
    if dir.join(NEW).exists() {
        assign_id(dir)?;
        fs::remove_file(dir.join(NEW)).context(NEW)?;
        out::note(format_args!(
            "warning: {} is a copy. If it has a backup destination, it takes that over from its \
             original, unless that is running. To try a copy, start it with --no-backups",
            dir.display()
        ));
    }
    Ok(id(dir))
}

pub(super) fn assign_id(dir: &Path) -> anyhow::Result<()> {
    let id = getrandom::u64().map_err(|error| anyhow::anyhow!("cannot generate an id: {error}"))?;
    auth::private::replace(&dir.join(ID), id.to_string().as_bytes()).context(ID)
}
