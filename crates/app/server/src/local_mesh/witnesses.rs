//! Opens the store, unless it is an older copy that would undo erasures.
//!
//! A data directory cannot show that all of it was rolled back, so it has a record in
//! [`witness_dir`], named `ID-PATH`: a random id that its copies share, and a hash of its path.
//! A copy at another path is compared with the record of its original once, and then has its own.
//! A record has the store's external witnesses and the times of the erasures, but no user data.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use compliance::decisions::Reopened;
use control_api::discovery::{WITNESS_DIR, witness_dir};
use control_api::out;
use store::embedded::{Embedded, EmbeddedOptions, OpenError, OpenReport};

/// The file in a data directory that names the record of its last start.
const RECORD: &str = "external-witness";
/// The file in a record that holds the path of its data directory.
const SOURCE: &str = "data-directory";
/// The directory, in both of them, with an empty file for the time of each erasure.
const ERASURES: &str = "erasures.witness";
/// The record of a deleted data directory is kept for this long after its last write.
const KEPT: Duration = Duration::from_secs(90 * 24 * 60 * 60);

pub(super) struct WitnessedStore {
    pub(super) store: Arc<Embedded>,
    pub(super) report: OpenReport,
    /// The directories in which the compliance service must record its erasures.
    pub(super) erasures: Vec<PathBuf>,
}

pub(super) fn open(mut options: EmbeddedOptions) -> anyhow::Result<WitnessedStore> {
    let dir = options.dir.canonicalize()?;
    let previous = fs::read_to_string(dir.join(RECORD)).unwrap_or_default();
    let name = record_name(&dir, &previous)?;
    let mut erasures = vec![dir.join(ERASURES)];
    match create_record(&dir, &name) {
        Ok(record) => {
            erasures.push(record.join(ERASURES));
            let is_copy = !previous.is_empty() && previous != name;
            let original = is_copy.then(|| record.with_file_name(&previous));
            options.external_witnesses = [record].into_iter().chain(original).collect();
        }
        Err(error) => out::note(format_args!(
            "warning: an older copy of the data directory would not be detected: {error:#}. Set \
             {WITNESS_DIR} to a writable directory outside it"
        )),
    }
    let (store, report) =
        match Embedded::open(EmbeddedOptions { accept_rollback: false, ..options.clone() }) {
            Err(OpenError::RolledBack) => {
                check_erasures(&options)?;
                out::note(format_args!("warning: {} is an older copy", dir.display()));
                Embedded::open(options.clone())?
            }
            opened => opened?,
        };
    if !report.unsettled.is_empty() && !options.accept_loss.is_empty() {
        lost_erasures(&options, &erasures).iter().try_for_each(fs::remove_file)?;
    }
    if name != previous {
        auth::private::replace(&dir.join(RECORD), name.as_bytes()).context(RECORD)?;
    }
    Ok(WitnessedStore { store, report, erasures })
}

fn check_erasures(options: &EmbeddedOptions) -> anyhow::Result<()> {
    let witnesses = options.external_witnesses.iter().chain([&options.dir]);
    let witnesses: Vec<_> = witnesses.map(|dir| dir.join(ERASURES)).collect();
    let is_accepted = options.regions.iter().all(|(id, _)| options.accept_loss.contains(id));
    let names: Vec<_> = options.regions.iter().map(|(_, name)| name.as_str()).collect();
    ensure!(
        is_accepted || lost_erasures(options, &witnesses).is_empty(),
        "{} is an older copy that would undo erasures. Fix: copy the latest directory `ledger` \
         into each region's directory, from that region or from ZONE/ledger beside the backups; \
         or restore a backup; or restart with `hearth up --accept-loss {}` and request the \
         erasures again",
        options.dir.display(),
        names.join(" --accept-loss ")
    );
    Ok(())
}

/// Returns the files of the witnessed erasures that no region's ledger has.
fn lost_erasures(options: &EmbeddedOptions, witnesses: &[PathBuf]) -> Vec<PathBuf> {
    let ledgers = options.regions.iter().map(|(_, name)| options.dir.join(name).join("ledger"));
    let entries = ledgers.flat_map(children).flat_map(children).flat_map(fs::read);
    let erasures = entries.filter_map(|entry| Reopened::parse(&entry));
    let listed: BTreeSet<u64> = erasures.map(|erasure| erasure.effect().1).collect();
    let time_of = |file: &Path| file.file_name()?.to_str()?.parse::<u64>().ok();
    let files = witnesses.iter().flat_map(children);
    files.filter(|file| time_of(file).is_some_and(|ms| !listed.contains(&ms))).collect()
}

fn record_name(dir: &Path, previous: &str) -> anyhow::Result<String> {
    let known = previous.split_once('-').and_then(|(id, _)| u64::from_str_radix(id, 16).ok());
    let id = known.or_else(|| getrandom::u64().ok()).context("cannot generate random bytes")?;
    // FNV-1a, because the standard library's hash may change between builds.
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let path = dir.as_os_str().as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    Ok(format!("{id:016x}-{path:016x}"))
}

fn create_record(dir: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let root = witness_dir().context("this user has no home directory")?;
    let record = root.join(name);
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

fn children(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
