//! Manifests, and the chain that leads from a full backup to an incremental one.

mod tail;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use compliance::backup_owner::{Identity, OWNERS};
use compliance::clock::Jump;
use conversation::shard::Lease;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use wire::version::{self, STAMP};
use wire::{Epoch, Era, Position, ShardId, Slot};

use self::tail::Tail;
use crate::log::Stream;
use crate::repository::{BACKUPS, LATEST, Repository, is_outage};
use crate::segment::{Check, Reader, Segment, checksum};
use crate::snapshot::DatabaseSnapshot;

/// The first line of a manifest has this prefix, the [`STAMP`] and the checksum of the JSON that
/// follows. Records are positional, so changing one of them requires a new format.
const PREFIX: &str = "hearth-backup-";
pub(crate) const CHAIN_LENGTH_MAX: usize = 1_000;
const CONCURRENT_CHECKS_MAX: usize = 4;
const CONCURRENT_READS_MAX: usize = 32;

/// The configuration files of a mesh, by their path in a data directory.
pub type Settings = BTreeMap<String, Bytes>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub id: String,
    pub zone: String,
    /// All zones that the same command backed up.
    pub zones: Vec<String>,
    /// Whether the source was a local mesh that was not running. A deployment may have been either.
    pub was_stopped: bool,
    /// The founding record of the mesh.
    pub founding: topology::Founding,
    /// The backup that this one extends, or `None` for a full backup.
    pub(crate) parent: Option<String>,
    /// The time of the cut.
    pub(crate) created_ms: u64,
    /// For the backup of a stopped copy, the time of its newest frame.
    pub(crate) snapshot_ms: Option<u64>,
    /// The time at which the chain's full backup started. Data deleted before it is not included.
    pub(crate) base_ms: u64,
    /// The jumps of the zone's clock, for commands that cannot read its store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) jumps: Vec<Jump>,
    pub(crate) highest_epoch: Epoch,
    /// The revision of the zone's cold history, which is the same for a whole chain.
    pub(crate) cold_revision: u64,
    /// The mesh that wrote the backup.
    pub(crate) writer: Identity,
    /// The zone's era. Unlike that of `writer`, it also rises with a rollback or an accepted loss.
    pub(crate) era: Era,
    /// Identifies the path at which a local mesh last ran.
    pub(crate) directory: Option<String>,
    /// The URL to which the backup was written.
    pub(crate) origin: String,
    /// The names of the places that have files.
    pub(crate) places: Vec<String>,
    /// Describes data that may be missing, and configuration that a restore needs from elsewhere.
    pub warnings: Vec<String>,
    /// Describes data that is known to be missing, which makes the backup incomplete.
    pub missing: Vec<String>,
    /// The number of the first shipment that it may lack. Those of 0.3.0 and before have 0.
    #[serde(default)]
    pub(crate) next_shipment: u64,
    /// Takes the place of the rows and the files. Only release 0.3.0 has written it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) database_snapshot: Option<DatabaseSnapshot>,
    pub(crate) rows: Vec<Segment>,
    pub(crate) logs: Vec<Segment>,
    pub(crate) files: Vec<Segment>,
    pub(crate) index: Vec<Segment>,
    pub(crate) inventory: Vec<Segment>,
    pub(crate) state: Vec<Segment>,
    pub(crate) settings: Vec<Segment>,
    /// The keys of the era markers and mirrored erasures at the time of the backup.
    pub(crate) required: Vec<Segment>,
}

/// The only record of the stream `state`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) shards: Vec<ShardState>,
    pub(crate) key_record: Option<Vec<u8>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShardState {
    pub(crate) shard: ShardId,
    pub(crate) lease: Lease,
    /// The first slot of which the chain has the frame.
    pub(crate) first: Slot,
    /// The rows of the full backup reflect all frames before this slot.
    pub(crate) projected: Slot,
    /// The position after the last frame.
    pub(crate) end: Position,
    pub(crate) cursors: Vec<(String, Position)>,
}

/// The description of a backup that the commands print.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub backup_id: String,
    pub zone: String,
    /// The size of this backup without the earlier ones that it extends.
    pub bytes: u64,
    pub incremental: bool,
    /// After a restore, the number of later decisions of each kind.
    #[serde(default, skip_serializing_if = "compliance::decisions::Counts::is_empty")]
    pub repeated: compliance::decisions::Counts,
    pub created_ms: u64,
    /// See [`Manifest::missing`].
    pub complete: bool,
    /// Why expired backups were not deleted after this one was created. It is also a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_error: Option<String>,
    /// Starts with the reasons for which the backup is incomplete.
    pub warnings: Vec<String>,
}

impl Manifest {
    /// Returns whether the source was a local mesh and not a deployment.
    #[must_use]
    pub fn is_of_local_mesh(&self) -> bool {
        self.directory.is_some()
    }

    /// Returns the time before which every acknowledged change is included.
    #[must_use]
    pub fn as_of_ms(&self) -> u64 {
        self.snapshot_ms.unwrap_or(self.created_ms)
    }

    #[must_use]
    pub fn summary(&self) -> Summary {
        let segments: u64 = self.segments().map(|segment| segment.bytes).sum();
        Summary {
            backup_id: self.id.clone(),
            repeated: compliance::decisions::Counts::new(),
            zone: self.zone.clone(),
            bytes: segments + self.encode().len() as u64,
            incremental: self.parent.is_some(),
            created_ms: self.created_ms,
            complete: self.missing.is_empty(),
            prune_error: None,
            warnings: self.missing.iter().chain(&self.warnings).cloned().collect(),
        }
    }

    /// Returns the stream and the number from which the shipped log continues this backup.
    pub(crate) fn log_start(&self) -> (Stream, u64) {
        (Stream::new(self.writer, self.era), self.next_shipment.max(1))
    }

    pub(crate) async fn read_state(&self, repository: &Repository) -> anyhow::Result<State> {
        let mut reader = Reader::new(repository, self.state.iter().collect());
        reader.next::<State>().await?.context("the backup has no shards")
    }

    /// Returns whether this backup has continued another one, and needs its directory.
    pub(crate) fn continues(&self, id: &str) -> bool {
        self.id != id && self.segments().any(|segment| segment.is_in_directory_of(id))
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        let Self { rows, logs, files, index, inventory, state, settings, required, .. } = self;
        [rows, logs, files, index, inventory, state, settings, required].into_iter().flatten()
    }

    fn encode(&self) -> String {
        let json = serde_json::to_string(self).expect("plain data in memory always serializes");
        format!("{PREFIX}{STAMP} {}\n{json}", checksum(json.as_bytes()))
    }

    pub(crate) async fn write(&self, repository: &Repository) -> anyhow::Result<()> {
        repository.put(&key(&self.id), self.encode().into()).await
    }

    fn decode(bytes: &[u8], repository: &Repository, id: &str) -> anyhow::Result<Self> {
        check_format(bytes, repository, id)?;
        let (name, text) = (repository.describe(&key(id)), String::from_utf8_lossy(bytes));
        let (header, json) = text.split_once('\n').unwrap_or_default();
        let (_, sum) = header.split_once(' ').unwrap_or_default();
        ensure!(sum == checksum(json.as_bytes()), "{name} is damaged: checksum mismatch");
        ensure!(stamp_of(bytes).is_some(), "{name} is damaged: invalid header");
        let manifest: Self = serde_json::from_str(json).with_context(|| name.clone())?;
        let is_in_place = manifest.id == id && manifest.zone == repository.zone;
        ensure!(is_in_place, "{name} belongs to another backup");
        Ok(manifest)
    }
}

pub(crate) fn id_prefix(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default();
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
}

pub(crate) fn key(id: &str) -> String {
    format!("{BACKUPS}/{id}/manifest")
}

fn stamp_of(manifest: &[u8]) -> Option<u32> {
    let text = String::from_utf8_lossy(manifest);
    text.strip_prefix(PREFIX)?.split_once(' ')?.0.parse().ok()
}

/// Fails if this release must not read a manifest. A damaged one passes.
fn check_format(manifest: &[u8], repository: &Repository, id: &str) -> anyhow::Result<()> {
    stamp_of(manifest).map_or(Ok(()), version::check).map_err(|reason| {
        anyhow!(
            "{} {reason}. Use the version that wrote it for these backups, and another location \
             for new ones",
            repository.describe(&key(id))
        )
    })
}

/// Fails if a later release wrote the newest backup. This one would then misread the decisions that
/// the restore of an earlier backup must repeat.
async fn check_newest(repository: &Repository) -> anyhow::Result<()> {
    let Some(id) = repository.get(LATEST).await? else { return Ok(()) };
    let id = id.escape_ascii().to_string();
    let manifest = repository.get(&key(&id)).await?.unwrap_or_default();
    if stamp_of(&manifest) > Some(STAMP) {
        check_format(&manifest, repository, &id)?;
    }
    Ok(())
}

/// Returns whether release 0.2.0 or 0.3.0 wrote the newest backup. Their stamp is the format.
pub(crate) async fn is_newest_of_first_releases(repository: &Repository) -> anyhow::Result<bool> {
    let Some(id) = repository.get(LATEST).await? else { return Ok(false) };
    let manifest = repository.get(&key(&id.escape_ascii().to_string())).await?.unwrap_or_default();
    Ok(stamp_of(&manifest) == Some(version::FORMAT))
}

/// Returns the undecoded manifests with their IDs. Skips the IDs that have none.
async fn read_many(
    repository: &Repository,
    ids: Vec<String>,
) -> anyhow::Result<Vec<(String, Bytes)>> {
    let read = |id: String| async move {
        anyhow::Ok(repository.get(&key(&id)).await?.map(|bytes| (id, bytes)))
    };
    let reads = stream::iter(ids).map(read).buffered(CONCURRENT_READS_MAX);
    Ok(reads.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}

/// Reads the probable ancestors of a backup at once, because following a long chain would take one
/// round trip for each. The caller reads those that are missing, and reports errors.
async fn read_ahead(repository: &Repository, newest: &Manifest) -> BTreeMap<String, Bytes> {
    let (first, last) = (id_prefix(newest.base_ms), &newest.id);
    let mut ids = repository.ids().await.unwrap_or_default();
    ids.retain(|id| *id >= first && id < last);
    BTreeMap::from_iter(read_many(repository, ids).await.unwrap_or_default())
}

/// Returns the intact manifests, oldest first. Fails if one has another format.
pub(crate) async fn all(repository: &Repository) -> anyhow::Result<Vec<Manifest>> {
    let ids = repository.ids().await?;
    let mut manifests = Vec::new();
    for (id, bytes) in read_many(repository, ids).await? {
        check_format(&bytes, repository, &id)?;
        manifests.extend(Manifest::decode(&bytes, repository, &id).ok());
    }
    manifests.sort_by_key(|manifest| manifest.created_ms);
    Ok(manifests)
}

/// Like [`all`], but skips the backups of another format. Their data cannot have been carried over,
/// so they belong to an unrelated history.
pub(crate) async fn readable(repository: &Repository) -> anyhow::Result<Vec<Manifest>> {
    let manifests = read_many(repository, repository.ids().await?).await?;
    let decoded = manifests.iter().map(|(id, bytes)| Manifest::decode(bytes, repository, id));
    Ok(decoded.filter_map(Result::ok).collect())
}

/// Returns the IDs of the finished backups until a time, newest first, whether or not they are intact.
async fn candidates(repository: &Repository, until_ms: u64) -> anyhow::Result<Vec<String>> {
    let latest = repository.get(LATEST).await?.map(|id| id.escape_ascii().to_string());
    let mut times = BTreeMap::from_iter(latest.iter().map(|id| (id.clone(), started_ms(id))));
    for (id, bytes) in read_many(repository, repository.ids().await?).await? {
        check_format(&bytes, repository, &id)?;
        let created_ms = Manifest::decode(&bytes, repository, &id).map(|it| it.created_ms);
        times.insert(id.clone(), created_ms.unwrap_or_else(|_| started_ms(&id)));
    }
    // Any backup that claims to be later than the last one was made by a wrong clock.
    let latest_ms = latest.and_then(|id| times.get(&id).copied());
    let until_ms = until_ms.min(latest_ms.unwrap_or(u64::MAX));
    let mut ids = Vec::from_iter(times.into_iter().filter(|(_, ms)| *ms <= until_ms));
    ids.sort_by_key(|(_, ms)| Reverse(*ms));
    Ok(ids.into_iter().map(|(id, _)| id).collect())
}

/// Returns the end of the second in an ID, or the greatest time if it has none.
pub(crate) fn started_ms(id: &str) -> u64 {
    let time = id.split('-').next().and_then(|time| time.parse::<jiff::Timestamp>().ok());
    time.map_or(u64::MAX, |time| time.as_millisecond().unsigned_abs() + 999)
}

async fn verify(
    repository: &Repository,
    manifests: &[Manifest],
    check: Check,
) -> anyhow::Result<()> {
    stream::iter(manifests.iter().flat_map(Manifest::segments))
        .map(|segment| segment.verify(repository, check))
        .buffered(CONCURRENT_CHECKS_MAX)
        .try_collect()
        .await
}

/// Lists the finished backups, oldest first.
///
/// # Errors
/// Fails if the repository cannot be read.
pub async fn list(repository: &Repository) -> anyhow::Result<Vec<Summary>> {
    Ok(all(repository).await?.iter().map(Manifest::summary).collect())
}

/// A backup together with the earlier ones that it extends, and possibly the log that follows it.
pub struct Backup {
    pub(crate) repository: Repository,
    /// Starts with the full backup. Never empty. The last one describes the end of the tail.
    pub(crate) chain: Vec<Manifest>,
    pub(crate) tail: Option<Tail>,
}

impl Backup {
    /// Returns the time from which a restore repeats decisions. If the backup has a future date, its
    /// clock was ahead, and only an earlier backup can tell which decisions it has.
    #[must_use]
    pub fn as_of_ms(&self) -> u64 {
        let latest_ms = tasks::clock::unix_ms() + compliance::decisions::OVERLAP_MS;
        self.chain.iter().map(Manifest::as_of_ms).rfind(|ms| *ms <= latest_ms).unwrap_or_default()
    }

    /// Opens a backup, by default the newest, and verifies its whole chain.
    ///
    /// # Errors
    /// Fails if any part is missing or damaged.
    pub async fn open(
        repository: &Repository,
        id: Option<&str>,
        check: Check,
    ) -> anyhow::Result<Self> {
        if id.is_some() {
            Box::pin(check_newest(repository)).await?;
        }
        let backup = Self::read_chain(repository, id).await?;
        verify(repository, &backup.chain, check).await?;
        Ok(backup)
    }

    /// Opens the newest backup together with the whole shipped log, and verifies both.
    ///
    /// # Errors
    /// Fails if any part is missing or damaged.
    pub async fn latest(repository: &Repository, check: Check) -> anyhow::Result<Self> {
        let mut backup = Box::pin(Self::open(repository, None, check)).await?;
        let damage = Box::pin(backup.add_tail(u64::MAX, check)).await?;
        ensure!(damage.is_empty(), "{}", damage.join("; "));
        Ok(backup)
    }

    /// Opens the newest intact backup that is not later than `until_ms`, together with the shipped
    /// log up to that time. Also returns a warning for each damaged part that it passes over.
    ///
    /// # Errors
    /// Fails if there is none, or if the repository is unreachable.
    pub async fn newest_intact(
        repository: &Repository,
        until_ms: u64,
    ) -> anyhow::Result<(Self, Vec<String>)> {
        let candidates = Box::pin(candidates(repository, until_ms)).await?;
        let (mut warnings, mut first_error) = (Vec::new(), None);
        // The backups of a chain share their damage, so each segment is verified once.
        let mut verified = BTreeMap::<String, Result<(), String>>::new();
        for id in candidates {
            let opened = async {
                let backup = Self::read_chain(repository, Some(&id)).await?;
                for manifest in &backup.chain {
                    if !verified.contains_key(&manifest.id) {
                        let checked =
                            verify(repository, std::slice::from_ref(manifest), Check::Checksums)
                                .await;
                        if checked.as_ref().is_err_and(is_outage) {
                            return checked.map(|()| backup);
                        }
                        verified
                            .insert(manifest.id.clone(), checked.map_err(|it| format!("{it:#}")));
                    }
                    verified[&manifest.id].clone().map_err(anyhow::Error::msg)?;
                }
                anyhow::Ok(backup)
            };
            match Box::pin(opened).await {
                Ok(mut backup) => {
                    warnings.extend(Box::pin(backup.add_tail(until_ms, Check::Checksums)).await?);
                    let (stream, _) = backup.manifest().log_start();
                    let later = Stream::all(repository).await?.pop().filter(|it| *it > stream);
                    warnings.extend(later.filter(|_| until_ms == u64::MAX).map(|later| {
                        let name = repository.describe(&later.directory());
                        format!("the messages in {name} are not included: it has no intact backup")
                    }));
                    return Ok((backup, warnings));
                }
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => {
                    warnings.push(format!("the newer backup {id} was passed over: {error:#}"));
                    first_error.get_or_insert(error);
                }
            }
        }
        let zone = &repository.zone;
        Err(first_error
            .unwrap_or_else(|| anyhow!("zone {zone} has no backup from that time or before")))
    }

    /// Returns a mesh's newest backup that has an intact manifest, for a comparison with a store. It
    /// may lack segments and parents, so it must not be restored or extended.
    pub(crate) async fn newest_unverified(
        repository: &Repository,
        writer: Identity,
    ) -> anyhow::Result<Option<Self>> {
        if let Ok(backup) = Self::read_chain(repository, None).await
            && backup.manifest().writer == writer
        {
            return Ok(Some(backup));
        }
        let newest = all(repository).await?.into_iter().rfind(|it| it.writer == writer);
        Ok(newest.map(|it| Self { repository: repository.clone(), chain: vec![it], tail: None }))
    }

    pub(crate) async fn read_chain(
        repository: &Repository,
        id: Option<&str>,
    ) -> anyhow::Result<Self> {
        let missing = |key: &str| {
            format!("the backup is incomplete: {:?} is missing", repository.describe(key))
        };
        let mut next = id.map(str::to_owned);
        if next.is_none() {
            let latest = repository.get(LATEST).await?.with_context(|| missing(LATEST))?;
            next = Some(latest.escape_ascii().to_string());
        }
        let mut chain = Vec::<Manifest>::new();
        let mut ancestors = BTreeMap::<String, Bytes>::new();
        while let Some(id) = next {
            ensure!(chain.len() < CHAIN_LENGTH_MAX, "the chain of backup {id} is too long");
            if let [newest] = chain.as_slice() {
                ancestors = Box::pin(read_ahead(repository, newest)).await;
            }
            let bytes = match ancestors.remove(&id) {
                Some(bytes) => bytes,
                None => repository.get(&key(&id)).await?.with_context(|| missing(&key(&id)))?,
            };
            let manifest = Manifest::decode(&bytes, repository, &id)?;
            next = manifest.parent.clone();
            chain.push(manifest);
        }
        chain.reverse();
        Ok(Self { repository: repository.clone(), chain, tail: None })
    }

    /// Fails if the backup lacks data, or if later erasures cannot have reached its destination.
    ///
    /// # Errors
    /// The error gives the first reason.
    pub async fn ensure_complete(&self) -> anyhow::Result<()> {
        let Manifest { id, zone, missing, writer, .. } = self.manifest();
        if let Some(reason) = missing.first() {
            // A failure to find an alternative must not hide the reason.
            let others = Box::pin(all(&self.repository)).await.unwrap_or_default();
            let complete = others.iter().rfind(|it| it.missing.is_empty());
            let hint = complete
                .map(|it| format!(". Select the last complete one with `--backup {}`", it.id));
            bail!("backup {id} of zone {zone} is incomplete: {reason}{}", hint.unwrap_or_default());
        }
        ensure!(
            self.repository.claim().await?.is_some_and(|claim| claim.owner.era >= writer.era),
            "the newest claim in {} is missing, so no erasure is mirrored until the next backup",
            self.repository.describe(OWNERS)
        );
        Ok(())
    }

    /// Returns the URL to which the backup was written, if it has been copied or moved since.
    #[must_use]
    pub fn copied_from(&self) -> Option<&str> {
        let origin = self.manifest().origin.trim_end_matches('/');
        let here = self.repository.url.trim_end_matches('/');
        let folder = |url: &str| std::fs::canonicalize(url.strip_prefix("file://")?).ok();
        let is_same = origin == here || folder(origin).is_some_and(|it| folder(here) == Some(it));
        (!is_same).then_some(origin)
    }

    /// Returns whether the rows are in a snapshot of the database, and the files only in their buckets.
    #[must_use]
    pub fn needs_database_snapshot(&self) -> bool {
        self.chain[0].database_snapshot.is_some()
    }

    /// Returns the URL from which the backup was opened.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.repository.url
    }

    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        self.chain.last().expect("a chain is never empty")
    }

    /// Identifies the state that a restore reaches.
    #[must_use]
    pub fn point(&self) -> String {
        let Manifest { id, created_ms, .. } = self.manifest();
        let with_tail = |tail: &Tail| format!("{id}+{}@{created_ms}", tail.numbers.end);
        self.tail.as_ref().map_or_else(|| id.clone(), with_tail)
    }

    /// Reads one stream of all backups in the chain, oldest first.
    pub(crate) fn read(&self, stream: fn(&Manifest) -> &Vec<Segment>) -> Reader<'_> {
        Reader::new(&self.repository, self.chain.iter().flat_map(stream).collect())
    }

    pub(crate) async fn state(&self) -> anyhow::Result<State> {
        match &self.tail {
            Some(tail) => Ok(tail.state.clone()),
            None => self.manifest().read_state(&self.repository).await,
        }
    }

    /// Returns the configuration files, which a backup stores only if they have changed.
    ///
    /// # Errors
    /// Fails if the repository cannot be read.
    pub async fn settings(&self) -> anyhow::Result<Settings> {
        if let Some(settings) = self.tail.as_ref().and_then(|tail| tail.settings.clone()) {
            return Ok(settings);
        }
        let newest = self.chain.iter().rev().find_map(|manifest| manifest.settings.first());
        let mut reader = Reader::new(&self.repository, newest.into_iter().collect());
        Ok(reader.next::<Settings>().await?.unwrap_or_default())
    }
}
