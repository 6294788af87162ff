//! Opens the store, unless it is an older copy that would undo erasures or other decisions.
//!
//! A data directory cannot show that all of it was rolled back, so it has a record in
//! [`witness_dir`], named `ID-PATH`: the id of its mesh, and a hash of its path.
//! A copy at another path is compared with the record of its original once, and then has its own.
//! A record has the store's external witnesses and the times of those decisions, but no user data.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use compliance::decisions::{self, Area, Reopened};
use compliance::witness::{self, DAY_PREFIX, DIRECTORY, HOLD_PREFIX};
use control_api::discovery::{WITNESS_DIR, witness_dir};
use control_api::out;
use store::embedded::{Embedded, EmbeddedOptions, OpenError, OpenReport};
use topology::MeshId;

use super::copies;

/// The file in a data directory that names the record of its last start.
const RECORD: &str = "external-witness";
/// The file in a record that holds the path of its data directory.
const SOURCE: &str = "data-directory";
/// The file in a record that identifies its data directory, whatever its path.
const INODE: &str = "inode";
/// The file in a record that names its successor, which started when the data directory was gone.
const MOVED_TO: &str = "moved-to";
const MOVES_MAX: usize = 64;
/// The directory in a data directory with the witnesses of decisions whose loss was accepted.
const GIVEN_UP: &str = "given-up.witness";
/// The record of a deleted data directory is kept for this long after its last write.
const KEPT: Duration = Duration::from_secs(90 * 24 * 60 * 60);

pub(super) struct WitnessedStore {
    pub(super) store: Arc<Embedded>,
    pub(super) report: OpenReport,
    /// The directories in which the compliance service must record its decisions.
    pub(super) decisions: Vec<PathBuf>,
}

/// Returns the name of the record that a data directory had at its last start.
pub(super) fn last_record(dir: &Path) -> Option<String> {
    fs::read_to_string(dir.join(RECORD)).ok()
}

/// Deletes the record of a data directory that never served.
pub(super) fn remove_record(dir: &Path) {
    if let Some((root, name)) = witness_dir().zip(last_record(dir)) {
        // If this fails, the record expires.
        _ = fs::remove_dir_all(root.join(name));
    }
}

/// Returns whether a data directory last ran at another path, or has no record on this machine.
pub(super) fn may_be_snapshot(dir: &Path, mesh_id: MeshId) -> io::Result<bool> {
    let name = record_name(&dir.canonicalize()?, mesh_id);
    let has_record = witness_dir().is_some_and(|root| root.join(&name).exists());
    Ok(last_record(dir).is_some_and(|last| last != name || !has_record))
}

/// Returns the witnesses of decisions whose loss was accepted, but which a ledger has again.
pub(super) fn regained_decisions(options: &EmbeddedOptions) -> Vec<PathBuf> {
    let mut files = children(options.dir.join(GIVEN_UP));
    if !files.is_empty() {
        let lost = lost_decisions(options, &[options.dir.join(GIVEN_UP)]);
        files.retain(|file| !lost.contains(file));
    }
    files
}

/// Reports the erasures that were witnessed at the path of a restore, but that it did not find.
pub(super) fn check_restored(options: &EmbeddedOptions) -> anyhow::Result<()> {
    let Some((root, name)) = witness_dir().zip(last_record(&options.dir)) else { return Ok(()) };
    let mut lost = lost_decisions(options, &[root.join(name).join(DIRECTORY)]);
    lost.retain(|file| is_erasure(&name_of(file)));
    if !lost.is_empty() {
        out::note(format_args!(
            "warning: these backups lack erasures of the mesh that ran here ({}). Unless those were \
             in another zone, they are undone: restore from the original destination instead, or \
             place any later holds and request the erasures again",
            lost.len()
        ));
    }
    give_up(&options.dir, &lost)
}

/// Returns the mesh's other data directories that still exist where they ran, by their records.
pub(super) fn other_copies(dir: &Path, mesh_id: MeshId) -> BTreeMap<String, PathBuf> {
    let (own, prefix) = (last_record(dir), format!("{mesh_id}-"));
    let records = witness_dir().into_iter().flat_map(children);
    let records = records.filter(|it| name_of(it).starts_with(&prefix) && Some(name_of(it)) != own);
    records.filter_map(|record| Some((name_of(&record), directory_of(&record)?))).collect()
}

/// Opens a store that will not serve. A snapshot may then be older than its original,
/// unless it lacks an erasure or hold, which a restore would assume to be in the copy's backup.
pub(super) fn open_offline(
    options: EmbeddedOptions,
    mesh_id: MeshId,
) -> anyhow::Result<(Arc<Embedded>, OpenReport)> {
    if may_be_snapshot(&options.dir, mesh_id)? {
        let original = last_record(&options.dir).unwrap_or_default();
        let external_witnesses = with_successors(&original, &options.dir);
        // The store refuses regions that are older than their data directory, so they have its holds.
        let own = options.dir.join(DIRECTORY);
        let is_kept = |name: &str| {
            name.starts_with(DAY_PREFIX)
                || (name.starts_with(HOLD_PREFIX) && own.join(name).exists())
        };
        check_decisions(&EmbeddedOptions { external_witnesses, ..options.clone() }, is_kept)?;
        return Ok(Embedded::open(EmbeddedOptions { accept_rollback: false, ..options })?);
    }
    open(options, mesh_id).map(|opened| (opened.store, opened.report))
}

pub(super) fn open(
    mut options: EmbeddedOptions,
    mesh_id: MeshId,
) -> anyhow::Result<WitnessedStore> {
    let dir = options.dir.canonicalize()?;
    let previous = last_record(&dir).unwrap_or_default();
    let name = record_name(&dir, mesh_id);
    let ancestry = with_successors(&previous, &dir);
    let mut decisions = vec![dir.join(DIRECTORY)];
    match create_record(&dir, &name, previous.is_empty()) {
        Ok(record) => {
            decisions.push(record.join(DIRECTORY));
            let others = ancestry.iter().filter(|it| **it != record).cloned();
            options.external_witnesses = [record.clone()].into_iter().chain(others).collect();
        }
        Err(error) => out::note(format_args!(
            "warning: an older copy of the data directory would not be detected: {error:#}. Set \
             {WITNESS_DIR} to a writable directory outside it"
        )),
    }
    let (store, report) =
        match Embedded::open(EmbeddedOptions { accept_rollback: false, ..options.clone() }) {
            Err(OpenError::RolledBack) => {
                check_decisions(&options, |_| false)?;
                out::note(format_args!(
                    "warning: {} is an older copy, which lacks the later messages",
                    dir.display()
                ));
                Embedded::open(options.clone())?
            }
            opened => opened?,
        };
    let region_marks: Vec<_> =
        options.regions.iter().map(|(_, it)| marks_of(&dir.join(it))).collect();
    if !report.unsettled.is_empty() && !options.accept_loss.is_empty() {
        give_up(&dir, &lost_decisions(&options, &decisions))?;
        // The removed file of a day had replaced that of its last surviving decision.
        copy_marks(&region_marks, &decisions);
    }
    if report.unsettled.is_empty() {
        // The regions that marked a decision may be lost.
        copy_marks(&decisions, &region_marks);
    }
    if !previous.is_empty() && (name != previous || ancestry.len() > 1) {
        relocate(&dir, mesh_id, &ancestry)?;
    }
    if let Some(record) = options.external_witnesses.first() {
        // This path is in use again.
        _ = fs::remove_file(record.join(MOVED_TO));
        auth::private::replace(&record.join(INODE), inode(&dir)?.as_bytes()).context(INODE)?;
    }
    if name != previous {
        auth::private::replace(&dir.join(RECORD), name.as_bytes()).context(RECORD)?;
    }
    Ok(WitnessedStore { store, report, decisions })
}

/// Returns the data directory of a record, if it is still where it last ran.
fn directory_of(record: &Path) -> Option<PathBuf> {
    let dir = Path::new(&fs::read_to_string(record.join(SOURCE)).ok()?).canonicalize().ok()?;
    (last_record(&dir)? == name_of(record)).then_some(dir)
}

/// Includes the time of creation, because file systems reuse the numbers of deleted inodes.
fn inode(dir: &Path) -> io::Result<String> {
    let metadata = dir.metadata()?;
    let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{} {} {}", metadata.dev(), metadata.ino(), created.unwrap_or_default().as_nanos()))
}

/// Returns whether a record is that of this very directory, and not of its original or a copy.
fn is_record_of(record: &Path, dir: &Path) -> bool {
    let recorded = fs::read_to_string(record.join(INODE));
    inode(dir).is_ok_and(|inode| recorded.is_ok_and(|it| it == inode))
}

/// Returns a record, followed by its successors. If `dir` is an original that has returned, the
/// copies that ran in its absence were drills, and are left out.
fn with_successors(name: &str, dir: &Path) -> Vec<PathBuf> {
    let first = witness_dir().filter(|_| !name.is_empty()).map(|root| root.join(name));
    let next = |it: &PathBuf| Some(it.with_file_name(fs::read_to_string(it.join(MOVED_TO)).ok()?));
    let mut records: Vec<_> = std::iter::successors(first, next).take(MOVES_MAX).collect();
    if let Some(last) = records.iter().rposition(|record| is_record_of(record, dir)) {
        records.truncate(last + 1);
    }
    records
}

/// Records the new path of a data directory. Only a renamed one keeps its backup destinations,
/// because the original of a copy may just be unmounted.
fn relocate(dir: &Path, mesh_id: MeshId, ancestry: &[PathBuf]) -> anyhow::Result<()> {
    let Some(last) = ancestry.last().filter(|it| it.exists()) else { return copies::mark_new(dir) };
    let name = record_name(dir, mesh_id);
    let mut others = other_copies(dir, mesh_id).into_values().chain(directory_of(&ancestry[0]));
    if others.any(|other| other != dir && copies::has_id(&other, copies::id(dir))) {
        return copies::mark_new(dir);
    }
    if name_of(last) != name && directory_of(last).is_none_or(|it| it == dir) {
        auth::private::replace(&last.join(MOVED_TO), name.as_bytes()).context(MOVED_TO)?;
    }
    if is_record_of(last, dir) { Ok(()) } else { copies::mark_new(dir) }
}

fn give_up(dir: &Path, witnesses: &[PathBuf]) -> anyhow::Result<()> {
    for file in witnesses {
        auth::private::replace(&dir.join(GIVEN_UP).join(name_of(file)), b"").context(GIVEN_UP)?;
        fs::remove_file(file)?;
    }
    Ok(())
}

fn marks_of(region: &Path) -> PathBuf {
    region.join("services").join(DIRECTORY)
}

fn copy_marks(sources: &[PathBuf], targets: &[PathBuf]) {
    let names = sources.iter().flat_map(children).map(|file| name_of(&file));
    for name in names.filter(|name| !is_erasure(name)) {
        for target in targets {
            // A failed disk must not stop the other regions, and one mark is enough.
            _ = fs::create_dir(target);
            _ = fs::File::create_new(target.join(&name));
        }
    }
}

fn is_erasure(name: &str) -> bool {
    !name.starts_with(HOLD_PREFIX) && !name.starts_with(DAY_PREFIX)
}

/// `is_kept` selects the witnesses whose decisions are safe without a ledger.
fn check_decisions(
    options: &EmbeddedOptions,
    is_kept: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let witnesses = options.external_witnesses.iter().chain([&options.dir]);
    let witnesses: Vec<_> = witnesses.map(|dir| dir.join(DIRECTORY)).collect();
    let mut lost = lost_decisions(options, &witnesses);
    lost.retain(|file| !is_kept(&name_of(file)));
    if lost.is_empty() {
        return Ok(());
    }
    let distinct: BTreeSet<_> = lost.iter().map(|file| name_of(file)).collect();
    let holds = distinct.iter().filter(|name| name.starts_with(HOLD_PREFIX)).count();
    let erasures = distinct.iter().filter(|name| is_erasure(name)).count();
    let (undone, counts) = match (erasures, holds) {
        (0, 0) => ("deletions, bans or revocations", "no erasure or legal hold".to_owned()),
        _ => ("erasures", format!("erasures: {erasures}, legal holds: {holds}")),
    };
    if options.regions.iter().all(|(id, _)| options.accept_loss.contains(id)) {
        out::note(format_args!(
            "warning: --accept-loss undoes later decisions ({counts}). \
             Erased and deleted data is then served again: place any holds again, and then \
             repeat the erasures, deletions, bans and revocations"
        ));
        return Ok(());
    }
    let dir = options.dir.display();
    let evidence =
        format!("{counts}; recorded in {}", lost[0].parent().unwrap_or(&lost[0]).display());
    let names: Vec<_> = options.regions.iter().map(|(_, name)| name.as_str()).collect();
    let accept = format!("`--accept-loss {}`", names.join(" --accept-loss "));
    // Repeating an erasure without the hold that preceded it would destroy evidence.
    ensure!(
        holds == 0,
        "{dir} is an older copy that would undo legal holds ({evidence}). Fix: \
         restore a backup; or keep the copy's own ledgers, restart with {accept}, place the holds \
         again, and then request any later erasures again"
    );
    let ledger = if distinct.iter().any(|name| witness::is_of_log(name)) {
        ""
    } else {
        "or copy the latest directory `ledger` into each region's directory; "
    };
    bail!(
        "{dir} is an older copy that would undo {undone} ({evidence}). Fix: restore a backup; \
         {ledger}or restart with {accept} and repeat them yourself"
    )
}

/// Returns the files of the witnessed decisions that no region has.
fn lost_decisions(options: &EmbeddedOptions, witnesses: &[PathBuf]) -> Vec<PathBuf> {
    let (mut known, mut times) = (BTreeSet::new(), BTreeSet::new());
    for region in options.regions.iter().map(|(_, name)| options.dir.join(name)) {
        let entries = children(region.join("ledger")).into_iter().flat_map(children);
        let erasures = entries.flat_map(fs::read).filter_map(|entry| Reopened::parse(&entry));
        known.extend(erasures.map(|erasure| erasure.effect().1.to_string()));
        for (zone, _) in &options.zones {
            let tenants = children(region.join(Area::Decisions.of_zone(*zone)));
            let objects = tenants.iter().flat_map(children);
            times.extend(objects.filter_map(|object| decisions::time_of(&name_of(&object))));
        }
        // Only the ledger can complete an erasure.
        let marks = children(marks_of(&region));
        known.extend(marks.iter().map(|file| name_of(file)).filter(|name| !is_erasure(name)));
    }
    let is_known = |name: String| {
        let day_ms = witness::time_of(&name)
            .filter(|_| name.starts_with(DAY_PREFIX) && !witness::is_of_log(&name));
        known.contains(&name) || day_ms.is_some_and(|ts_ms| times.contains(&ts_ms))
    };
    witnesses.iter().flat_map(children).filter(|file| !is_known(name_of(file))).collect()
}

fn name_of(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn record_name(dir: &Path, mesh_id: MeshId) -> String {
    // FNV-1a, because the standard library's hash may change between builds.
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let path = dir.as_os_str().as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    format!("{mesh_id}-{path:016x}")
}

fn create_record(dir: &Path, name: &str, is_new: bool) -> anyhow::Result<PathBuf> {
    let root = witness_dir().context("this user has no home directory")?;
    let record = root.join(name);
    // A restored backup replaces the commits of the previous directory, but keeps its decisions.
    for file in children(&record).into_iter().filter(|file| is_new && file.is_file()) {
        fs::remove_file(&file).with_context(|| file.display().to_string())?;
    }
    auth::private::replace(&record.join(SOURCE), dir.as_os_str().as_bytes())
        .with_context(|| format!("cannot write to {}", root.display()))?;
    for other in children(root) {
        // Another mesh may be deleting it too.
        _ = remove_if_abandoned(&other);
    }
    Ok(record)
}

fn remove_if_abandoned(record: &Path) -> io::Result<()> {
    let age = |file: &Path| file.metadata().ok()?.modified().ok()?.elapsed().ok();
    let is_abandoned = age(record) > Some(KEPT)
        && children(record).iter().all(|file| age(file) > Some(KEPT))
        && !Path::new(&fs::read_to_string(record.join(SOURCE))?).try_exists()?;
    if is_abandoned { fs::remove_dir_all(record) } else { Ok(()) }
}

pub(super) fn children(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
