//! Makes a restore a fork: it starts a new era, and undoes no later decision.
//!
//! | key | content |
//! |---|---|
//! | `ZONE/eras/N` | marks an era as used, and holds the time of the backup that started it |
//! | `ZONE/ledger/` | a mirror of the erasure ledger |
//! | `ZONE/spares/` | a second copy of the era markers, and of the entries that releases 0.2.0 and 0.3.0 wrote between backups |
//!
//! Claims, eras and erasures are never pruned. A backup lists those that exist at its time, and later
//! ones have a spare, so that verification detects their loss.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use compliance::backup_owner::Identity;
use compliance::ledger_mirror::{self, SPARES};
use conversation::restore::next_era;
use object_store::ObjectStoreExt as _;
use objects::Path;
use wire::{Era, Restore};

use crate::carry::changes::LaterChanges;
use crate::decisions::{self, Decisions, Later, Skip};
use crate::log::Stream;
use crate::manifest::{self, Backup};
use crate::options::RestoreOptions;
use crate::repository::{Location, Repository, is_outage};
use crate::segment::{Reader, Segment, Writer, checksum};
use crate::zone::{ZoneAccess, retry};
use crate::{carry, owner};

/// An accepted loss in the embedded store starts an era, which a mesh without a running backup
/// records only with its next one. A restore assumes that there were at most this many since.
const UNRECORDED_ERAS_MAX: usize = 2;
/// The eras that `--era` may skip. They are used up for good, and no restore can follow the last.
const SKIPPED_ERAS_MAX: u8 = 16;
/// See [`unrecorded_era`].
const UNRECORDED_STEP_MS: u64 = 10 * 60 * 1_000;
const ERAS: &str = "eras";
const LEDGER: &str = "ledger";
const HELD_OBJECTS: &str = "legal-holds/";
/// The content of an era marker that does not have the time of its backup.
const UNKNOWN_TIME: &str = "unknown";

pub(crate) struct Fork {
    restore: Restore,
    decisions: Decisions,
    erasures: BTreeMap<String, Bytes>,
    log: LaterChanges,
    original: Option<Repository>,
}

/// Records the zone's era in a repository that it owns, and that repository in the ledgers.
pub(crate) async fn on_claim(
    zone: &ZoneAccess,
    repository: &Repository,
    identity: Identity,
    copy: u64,
) -> anyhow::Result<()> {
    register_mirror(zone, repository, identity, copy).await?;
    repair_from_spares(repository).await?;
    let era = identity.era;
    if era > Era(0) {
        repository.put_new(&era_key(era), UNKNOWN_TIME.into()).await?;
    }
    Ok(())
}

/// Adds the zone's erasures to a repository that it owns.
pub(crate) async fn on_backup(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<()> {
    for (key, entry) in unmirrored(zone, repository).await? {
        repository.put(&key, entry).await?;
    }
    Ok(())
}

async fn repair_from_spares(repository: &Repository) -> anyhow::Result<()> {
    let present = list_keys(repository).await?;
    for key in spare_keys(repository).await? {
        let is_marker = era_of(&key).is_some();
        // A damaged entry is replaced from the ledgers.
        if present.contains(&key) && (!is_marker || read_marker(repository, &key).await.is_ok()) {
            continue;
        }
        if let Some(spare) = repository.get(&format!("{SPARES}/{key}")).await? {
            repository.put(&key, spare).await?;
        }
    }
    Ok(())
}

/// Returns the keys of the objects that have a spare.
async fn spare_keys(repository: &Repository) -> anyhow::Result<Vec<String>> {
    let keys = repository.list_spared().await?.into_iter();
    Ok(keys.filter(|key| is_entry_key(key) || era_of(key).is_some()).collect())
}

/// Writes the keys of the era markers and mirrored erasures to a stream of a backup.
pub(crate) async fn write_keys(repository: &Repository, id: &str) -> anyhow::Result<Vec<Segment>> {
    let mut out = Writer::new(repository, id, "required");
    for key in list_keys(repository).await? {
        out.push(&key).await?;
    }
    out.finish().await
}

async fn list_keys(repository: &Repository) -> anyhow::Result<BTreeSet<String>> {
    let mut keys = repository.list(ERAS).await?;
    keys.retain(|key| era_of(key).is_some());
    let entries = repository.list(LEDGER).await?;
    Ok(entries.into_iter().filter(|key| is_entry_key(key)).chain(keys).collect())
}

/// Reads the mirrored ledger and the later log, and reserves an era. Writes nothing to the zone.
pub(crate) async fn prepare(
    zone: &ZoneAccess,
    backup: &Backup,
    options: &RestoreOptions,
) -> anyhow::Result<Fork> {
    let mut erasures = read_mirror(backup).await?;
    let original = Box::pin(original(zone, backup)).await;
    if let Some(original) = &original {
        read_missing(original, &mut erasures).await?;
    }
    let as_of_ms = backup.as_of_ms();
    let mut decisions =
        Box::pin(Decisions::read(zone, &backup.repository, as_of_ms, original.as_ref())).await?;
    let mut log = LaterChanges::new(decisions.skips(zone, options.skip.as_ref())?);
    // The original has all that its copy has.
    let source = original.as_ref().unwrap_or(&backup.repository);
    if !options.is_drill {
        Box::pin(log.read(zone, backup, source)).await?;
    }
    // Those releases left a gap before each full backup, and mirrored their decisions instead.
    if !log.gaps.is_empty()
        && manifest::is_newest_of_first_releases(source).await?
        && Stream::all(source).await?.is_empty()
    {
        log = LaterChanges::default();
    }
    if let Some(gap) = log.gaps.first().filter(|_| !options.allows_gaps) {
        bail!(
            "this would undo deletions, holds and losses of access that followed the backup: \
             {gap}. Nothing was restored: choose a later time, or pass --allow-incomplete and \
             repeat them yourself"
        );
    }
    erasures.append(&mut log.erasures);
    for (tenant, entry) in &log.decisions {
        decisions.add(zone.zone.id, tenant, entry)?;
    }
    ensure!(
        (erasures.is_empty() && decisions.is_empty()) || !zone.ledgers.is_empty(),
        "the decisions of zone {} must be repeated, but no ledger is accessible: enable the \
         compliance service, and configure its buckets",
        zone.zone.name
    );
    // A ledger that has survived may have entries that the mirror and the other regions lack.
    erasures.extend(unmirrored(zone, &backup.repository).await?);
    // A refusal must not use up an era.
    decisions.markers(zone, backup, Era(0), &erasures, &log, options.skip.as_ref())?;
    let restore = if options.is_drill {
        Restore { era: Era::MAX, shared_until_ms: None }
    } else {
        reserve_era(backup, original.as_ref(), options.era).await?
    };
    Ok(Fork { restore, decisions, erasures, log, original })
}

/// Carries the later changes, adds the erasures to the ledgers, which starting nodes replay, and
/// records the era.
pub(crate) async fn finish(
    zone: &ZoneAccess,
    backup: &Backup,
    fork: Fork,
    skip: Option<&Skip>,
) -> anyhow::Result<Later> {
    let Fork { restore, decisions, erasures, mut log, original } = fork;
    if log.has_held_objects {
        let repository = original.as_ref().unwrap_or(&backup.repository);
        log.gaps
            .extend(Box::pin(backup.restore_later_files(zone, repository, HELD_OBJECTS)).await?);
        // They may be encrypted with a later key.
        if let Some(record) = log.key_record.take() {
            let restored = retry(|| zone.raw.key_record(zone.zone.id)).await?;
            zone.raw.swap_key_record(zone.zone.id, restored, record).await?;
        }
    }
    Box::pin(carry::apply(zone, backup, restore.era, &mut log)).await?;
    let repeated =
        Box::pin(decisions.restore(zone, backup, restore.era, &erasures, &log, skip)).await?;
    write_erasures(zone, erasures).await?;
    owner::start_incarnation(zone, backup.manifest().writer.lineage, restore.era).await?;
    retry(|| store::restore::record(&*zone.raw, zone.zone.id, restore)).await?;
    Ok(repeated)
}

/// Adds erasures to the ledgers that lack them.
pub(crate) async fn write_erasures(
    zone: &ZoneAccess,
    mut erasures: BTreeMap<String, Bytes>,
) -> anyhow::Result<()> {
    // A pending erasure may have hidden its data already. Nodes withhold a tenant until every
    // erasure that their ledger lists as hidden is hidden again.
    for (key, entry) in erasures.clone() {
        erasures.extend(key.strip_suffix(".json").map(|id| (format!("{id}.hidden"), entry)));
    }
    for ledger in &zone.ledgers {
        let listed = ledger.list(&LEDGER.into()).await?;
        let present: BTreeSet<String> = listed.into_iter().map(|it| it.location.into()).collect();
        for (key, entry) in erasures.iter().filter(|(key, _)| !present.contains(*key)) {
            ledger.objects.put(&Path::parse(key)?, entry.clone().into()).await?;
        }
    }
    Ok(())
}

/// Returns the entries of the mirrored ledger by key.
///
/// # Errors
/// Fails if an entry or an era marker is missing or damaged.
pub async fn read_mirror(backup: &Backup) -> anyhow::Result<BTreeMap<String, Bytes>> {
    let repository = &backup.repository;
    let present = list_checked(repository).await?;
    for key in present.iter().filter(|key| era_of(key).is_some()) {
        read_marker(repository, key).await?;
    }
    let mut required = Reader::new(repository, backup.manifest().required.iter().collect());
    while let Some(key) = required.next::<String>().await? {
        ensure!(present.contains(&key), "{} is missing", repository.describe(&key));
    }
    Box::pin(decisions::verify(backup)).await?;
    let mut erasures = BTreeMap::new();
    read_missing(repository, &mut erasures).await.map(|()| erasures)
}

/// Reads the mirrored erasures without relying on any backup.
pub(crate) async fn read_erasures(
    repository: &Repository,
) -> anyhow::Result<BTreeMap<String, Bytes>> {
    list_checked(repository).await?;
    let mut erasures = BTreeMap::new();
    read_missing(repository, &mut erasures).await.map(|()| erasures)
}

/// Like [`list_keys`], but fails if an object is left only as a spare.
async fn list_checked(repository: &Repository) -> anyhow::Result<BTreeSet<String>> {
    // A spare is written after its original, so it is listed first.
    let spares = spare_keys(repository).await?;
    let present = list_keys(repository).await?;
    if let Some(key) = spares.iter().find(|key| !present.contains(*key)) {
        bail!("{} is missing: replace it with {SPARES}/{key}", repository.describe(key));
    }
    Ok(present)
}

async fn read_missing(
    repository: &Repository,
    erasures: &mut BTreeMap<String, Bytes>,
) -> anyhow::Result<()> {
    let mut keys = repository.list(LEDGER).await?;
    keys.retain(|key| is_entry_key(key) && !erasures.contains_key(key));
    for key in keys {
        let entry = repository.get(&key).await?.unwrap_or_default();
        ensure!(ledger_mirror::is_intact(&key, &entry), "{} is damaged", repository.describe(&key));
        erasures.insert(key, entry);
    }
    Ok(())
}

/// Lists the repository in the ledgers, so that a starting mesh can be compared with it.
async fn register_mirror(
    zone: &ZoneAccess,
    repository: &Repository,
    identity: Identity,
    copy: u64,
) -> anyhow::Result<()> {
    let url = repository.describe("");
    let prefix = ledger_mirror::registration_prefix(zone.zone.id, identity, copy);
    let registration = Path::from(format!("{prefix}{}", checksum(url.as_bytes())));
    for ledger in &zone.ledgers {
        ledger.objects.put(&registration, url.clone().into()).await?;
    }
    Ok(())
}

/// Returns the ledger entries that are missing or damaged in the repository. Fails if an entry has
/// no intact copy, because a restore without it would bring the erased data back.
async fn unmirrored(
    zone: &ZoneAccess,
    repository: &Repository,
) -> anyhow::Result<Vec<(String, Bytes)>> {
    let mut missing = Vec::new();
    let tenants = zone.world.current_tenants().into_iter().filter(|it| it.zone == zone.zone.id);
    let directories: BTreeSet<String> = tenants.map(|it| ledger_mirror::entries(&it.id)).collect();
    let (mut handled, mut damaged) = (BTreeSet::<String>::new(), BTreeSet::new());
    for ledger in &zone.ledgers {
        for object in ledger.list(&LEDGER.into()).await? {
            let key = object.location.to_string();
            // The zones of a region may share one ledger.
            let is_own = key.rsplit_once('/').is_some_and(|(dir, _)| directories.contains(dir));
            if !is_own || !is_entry_key(&key) || handled.contains(&key) {
                continue;
            }
            let mirrored = repository.get(&key).await?.unwrap_or_default();
            if !ledger_mirror::is_intact(&key, &mirrored) {
                let entry = ledger.objects.get(&object.location).await?.bytes().await?;
                // If this region's entry is damaged, that of another region is used.
                let Some(entry) = ledger_mirror::to_mirrored(&key, &entry) else {
                    damaged.insert(key);
                    continue;
                };
                missing.push((key.clone(), entry));
            }
            handled.insert(key);
        }
    }
    if let Some(key) = damaged.difference(&handled).next() {
        bail!(
            "the erasure ledger entry {key} is damaged in every region; request that erasure \
             again, then delete the damaged entry"
        );
    }
    Ok(missing)
}

/// Listings can also contain directories, and files that are being written.
fn is_entry_key(key: &str) -> bool {
    matches!(key.rsplit_once('.'), Some((_, "json" | "hidden")))
}

/// Returns the repository from which a backup was copied, because later erasures and restores are
/// recorded there. It must still have the backup, since another mesh may have reused the URL.
async fn original(zone: &ZoneAccess, backup: &Backup) -> Option<Repository> {
    let location = Location::of_url(backup.copied_from()?).ok()?;
    let found = location.open(&zone.kms.egress, zone.zone.id).await.ok()?;
    let original = found.into_iter().find(|it| it.zone == backup.repository.zone)?;
    let size = original.size(&manifest::key(&backup.chain[0].id)).await.ok()?;
    size.map(|_| original)
}

/// Reserves the next era in the backup's repository and in the `original` one. An operator who sets
/// `era_min` keeps track of the eras, so only the former is written.
async fn reserve_era(
    backup: &Backup,
    original: Option<&Repository>,
    era_min: Option<u8>,
) -> anyhow::Result<Restore> {
    let (own, mut others_ms) = (backup.manifest(), BTreeSet::new());
    let (mut highest, mut last) = (own.highest_epoch, Era(0));
    for repository in original.into_iter().chain([&backup.repository]) {
        let manifests = manifest::readable(repository).await?;
        highest = manifests.iter().map(|it| it.highest_epoch).fold(highest, Ord::max);
        last = Stream::all(repository).await?.iter().map(|it| it.era).fold(last, Ord::max);
        for key in repository.list(ERAS).await? {
            let Some(era) = era_of(&key) else { continue };
            last = last.max(era);
            let created_ms = read_marker(repository, &key).await?;
            others_ms.extend(created_ms.filter(|ms| *ms != own.as_of_ms()));
        }
    }
    if let Some(era_min) = era_min {
        let next = next_era(highest, last).unwrap_or(Era::MAX).0;
        let allowed = (next + SKIPPED_ERAS_MAX).min(Era::MAX.0);
        ensure!(
            era_min <= allowed,
            "--era {era_min} would use up too many of the {} eras, which limit the number of \
             restores. The next one that these backups know of is {next}: pass at most {allowed}. \
             Never reuse an era: if a higher one has been used, first write `{UNKNOWN_TIME}` to a \
             file with its number in {}",
            Era::MAX.0,
            backup.repository.describe(ERAS)
        );
        last = last.max(Era(era_min.saturating_sub(1)));
    } else if own.is_of_local_mesh() {
        for _ in 0..UNRECORDED_ERAS_MAX {
            last = next_era(highest, last).unwrap_or(Era::MAX);
        }
    }
    loop {
        last = next_era(highest, last).with_context(|| {
            format!("all {} eras are used: see {}", Era::MAX.0, backup.repository.describe(ERAS))
        })?;
        let is_new = match write_marker(&backup.repository, last, own.as_of_ms()).await {
            Ok(is_new) => is_new,
            Err(_) if era_min.is_some() => true,
            Err(error) if is_outage(&error) => return Err(error),
            Err(_) => {
                last = unrecorded_era(last, own.as_of_ms());
                true
            }
        };
        // The original does not decide, because both URLs may name the same place.
        if let Some(original) = original.filter(|_| era_min.is_none()) {
            _ = write_marker(original, last, own.as_of_ms()).await;
        }
        if is_new {
            return Ok(Restore { era: last, shared_until_ms: others_ms.first().copied() });
        }
    }
}

/// Returns the era for a restore that cannot be recorded. It rises whenever the age of the backup
/// doubles, so that a later restore from the same disk gets a higher one.
fn unrecorded_era(next: Era, backup_ms: u64) -> Era {
    let steps = (tasks::clock::unix_ms().abs_diff(backup_ms) / UNRECORDED_STEP_MS + 1).ilog2();
    let skipped = steps.min(SKIPPED_ERAS_MAX.into()) as u8;
    Era(next.0.saturating_add(skipped).min(Era::MAX.0))
}

/// Marks an era as used. Returns `false` if it already is.
async fn write_marker(repository: &Repository, era: Era, created_ms: u64) -> anyhow::Result<bool> {
    let key = era_key(era);
    let marker = Bytes::from(encode_marker(&key, created_ms));
    let is_new = repository.put_new(&key, marker.clone()).await?;
    if is_new {
        repository.put(&format!("{SPARES}/{key}"), marker).await?;
    }
    Ok(is_new)
}

/// Returns the time of the backup that started an era, if it is known.
async fn read_marker(repository: &Repository, key: &str) -> anyhow::Result<Option<u64>> {
    let marker = repository.get(key).await?.unwrap_or_default();
    let text = String::from_utf8_lossy(&marker);
    let created_ms = text.split_once(' ').and_then(|(time, _)| time.parse::<u64>().ok());
    ensure!(
        text.trim() == UNKNOWN_TIME || created_ms.is_some_and(|ms| text == encode_marker(key, ms)),
        "{} is damaged: replace it with {SPARES}/{key}, or else with the word `{UNKNOWN_TIME}`",
        repository.describe(key)
    );
    Ok(created_ms)
}

fn encode_marker(key: &str, created_ms: u64) -> String {
    format!("{created_ms} {}", checksum(format!("{key} {created_ms}").as_bytes()))
}

fn era_of(key: &str) -> Option<Era> {
    key.strip_prefix(ERAS)?.strip_prefix('/')?.parse::<u8>().ok().map(Era)
}

fn era_key(era: Era) -> String {
    format!("{ERAS}/{}", era.0)
}
