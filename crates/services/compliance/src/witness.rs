//! Records the times of decisions outside the region's directory, as the names of empty files.
//! A local mesh compares them with an older copy before it starts from one.
//!
//! Each erasure and legal hold has a file. Other decisions are frequent, so only the last one of
//! each day and zone keeps its file. It shows whether a ledger was rolled back too. Deletions and
//! losses of access are in no ledger, so their last one has a file of its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use wire::{RegionId, TenantId, ZoneId};

use crate::Shared;

/// The directory of these files. The services directory has one too, for what its region knows.
pub const DIRECTORY: &str = "decisions.witness";
/// Starts the name of a hold's file. That of an erasure is only a time.
pub const HOLD_PREFIX: &str = "hold-";
/// Starts the name of the file of a day's last decision.
pub const DAY_PREFIX: &str = "day-";
/// Ends the source in the name of such a file if no ledger has its decision.
const LOG: &str = "log";
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the time in the name of any file.
#[must_use]
pub fn time_of(name: &str) -> Option<u64> {
    name.rsplit('-').next()?.parse().ok()
}

/// Returns whether a file records a change that only the store and its shipped log have.
#[must_use]
pub fn is_of_log(name: &str) -> bool {
    name.rsplit('-').nth(1).is_some_and(|source| source.ends_with(LOG))
}

pub(crate) async fn erasure(shared: &Shared, tenant: &TenantId, effective_ms: u64) {
    for dir in directories(shared, tenant) {
        create(&dir, &effective_ms.to_string()).await;
    }
}

/// The last decision that a region has `missed` keeps its own file, because that region's ledger may
/// have later ones.
pub(crate) async fn decision(
    shared: &Shared,
    tenant: &TenantId,
    ts_ms: u64,
    missed: Option<RegionId>,
) {
    let Some(zone) = shared.context.world.zone_of(tenant) else { return };
    let region = missed.map(|it| format!("r{}", it.0)).unwrap_or_default();
    mark_day(directories(shared, tenant), &format!("z{}{region}", zone.id.0), ts_ms).await;
}

/// Records a change that only the store has.
pub(crate) async fn change(shared: &Shared, zone: ZoneId, ts_ms: u64) {
    let own = shared.context.dir.join(DIRECTORY);
    let dirs = [own].into_iter().chain(shared.config.witnesses.iter().cloned()).collect();
    mark_day(dirs, &format!("z{}{LOG}", zone.0), ts_ms).await;
}

async fn mark_day(dirs: Vec<PathBuf>, source: &str, ts_ms: u64) {
    let prefix = format!("{DAY_PREFIX}{}-{source}-", ts_ms / DAY_MS);
    for dir in dirs {
        create(&dir, &format!("{prefix}{ts_ms}")).await;
        // The next decision tries again.
        _ = keep_last(&dir, &prefix).await;
    }
}

pub(crate) async fn hold(shared: &Shared, placed_ms: u64) {
    let name = format!("{HOLD_PREFIX}{placed_ms}");
    if !shared.config.witnesses.is_empty() {
        create(&shared.context.dir.join(DIRECTORY), &name).await;
    }
    for dir in &shared.config.witnesses {
        create(dir, &name).await;
    }
}

/// A ledger in a bucket is not rolled back with the data directory, so it needs no outer witness.
fn directories(shared: &Shared, tenant: &TenantId) -> Vec<PathBuf> {
    let outer = &shared.config.witnesses;
    let own = (!outer.is_empty()).then(|| shared.context.dir.join(DIRECTORY));
    let outer = outer.iter().filter(|_| !shared.ledgers.has_bucket(tenant));
    own.into_iter().chain(outer.cloned()).collect()
}

async fn keep_last(dir: &Path, prefix: &str) -> std::io::Result<()> {
    let (mut files, mut names) = (tokio::fs::read_dir(dir).await?, BTreeSet::new());
    while let Some(file) = files.next_entry().await? {
        names.extend(file.file_name().into_string().ok().filter(|name| name.starts_with(prefix)));
    }
    names.pop_last();
    for name in names {
        // Another region may have deleted it.
        _ = tokio::fs::remove_file(dir.join(name)).await;
    }
    Ok(())
}

/// A failure is only logged, because it must not block the decision.
async fn create(dir: &Path, name: &str) {
    let create = async {
        tokio::fs::create_dir_all(dir).await?;
        tokio::fs::write(dir.join(name), "").await?;
        tokio::fs::File::open(dir).await?.sync_all().await
    };
    if let Err(error) = create.await {
        tracing::warn!(%error, dir = %dir.display(), "failed to record the witness of a decision");
    }
}
