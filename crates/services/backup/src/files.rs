//! Copies the objects of the media and compliance services.
//!
//! The stream `files` has the content of new and changed objects. The stream `index` has the
//! changes to the set of current objects. Only that set is held in memory.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use compliance::decisions::OVERLAP_MS;
use data_encoding::HEXLOWER;
use futures_util::{TryStreamExt as _, stream};
use media::inventory::Headers;
use object_store::{GetResult, ObjectMeta, ObjectStoreExt as _};
use objects::{Path, ShortHash, Storage};
use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};
use store::Store;
use wire::ErrorCode;
use wire::command::Refusal;

use crate::inventory::{Expected, Inventory};
use crate::manifest::{Backup, Manifest};
use crate::progress::Progress;
use crate::repository::{Repository, found};
use crate::segment::{Reader, Writer};
use crate::zone::{Place, ZoneAccess};

/// Maximum number of files that a manifest names in one list.
pub(crate) const NAMED_FILES_MAX: usize = 20;

type Hash = [u8; 16];
/// The objects by the hash of their place and key.
type Index = BTreeMap<Hash, Entry>;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Entry {
    version: Hash,
    /// The checksum of the plaintext, or `None` if it could not be decrypted.
    checksum: Option<ShortHash>,
}

/// Precedes the chunks of an object, which end with `None`.
#[derive(Serialize, Deserialize)]
struct Header {
    place: String,
    key: String,
    version: Hash,
}

fn hash(text: &str) -> Hash {
    *digest(&SHA256, text.as_bytes()).as_ref().first_chunk().expect("a digest has 32 bytes")
}

fn name_of(place: &str, key: &str) -> Hash {
    hash(&format!("{place}/{key}"))
}

fn version_of(object: &ObjectMeta) -> Hash {
    let (time, tag) = (object.last_modified.timestamp_micros(), object.e_tag.as_deref());
    hash(&format!("{} {time} {}", object.size, tag.unwrap_or_default()))
}

async fn read_index(backup: &Backup) -> anyhow::Result<Index> {
    replay_index(backup.read(|manifest| &manifest.index)).await
}

async fn replay_index(mut changes: Reader<'_>) -> anyhow::Result<Index> {
    let mut index = Index::new();
    while let Some((name, entry)) = changes.next::<(Hash, Option<Entry>)>().await? {
        match entry {
            Some(entry) => index.insert(name, entry),
            None => index.remove(&name),
        };
    }
    Ok(index)
}

pub(crate) struct Copier<'a> {
    repository: &'a Repository,
    /// The objects that the last pass found.
    index: Index,
    /// The objects that the chain has, but the last pass did not find.
    gone: Index,
    /// The places of both.
    known_places: BTreeSet<String>,
    used_places: BTreeSet<String>,
    contents: Writer<'a>,
    changes: Writer<'a>,
}

impl<'a> Copier<'a> {
    pub(crate) async fn new(
        repository: &'a Repository,
        id: &str,
        parent: Option<&Backup>,
    ) -> anyhow::Result<Self> {
        let index = match parent {
            Some(parent) => read_index(parent).await?,
            None => Index::new(),
        };
        let [contents, changes] = ["files", "index"].map(|name| Writer::new(repository, id, name));
        let known_places = parent.iter().flat_map(|it| it.manifest().places.clone()).collect();
        Ok(Self {
            repository,
            index,
            gone: Index::new(),
            known_places,
            used_places: BTreeSet::new(),
            contents,
            changes,
        })
    }

    /// Adopts the objects that an interrupted backup has copied.
    pub(crate) async fn resume(&mut self, progress: &Progress) -> anyhow::Result<()> {
        let changes = Reader::new(self.repository, progress.index.iter().collect());
        self.index = replay_index(changes).await?;
        self.contents.resume(&progress.files);
        self.changes.resume(&progress.index);
        Ok(())
    }

    /// Brings the backup up to date with the places. Files that were created after `until_ms` are
    /// skipped, because no record would refer to them and so no erasure would find them.
    pub(crate) async fn sync(
        &mut self,
        zone: &ZoneAccess,
        unlocked: &dyn Store,
        until_ms: u64,
        mut progress: Option<&mut Progress>,
    ) -> anyhow::Result<()> {
        self.gone.append(&mut self.index);
        for place in &zone.places {
            let keys = unlocked.zone_keys(zone.zone.id);
            let decrypting = keys.map(|keys| place.storage.clone().with_keys(Some(keys)));
            let failed = || format!("cannot copy the files of {}", place.name);
            self.known_places.insert(place.name.clone());
            for prefix in &place.prefixes {
                let mut objects = place.storage.objects.list(Some(prefix));
                while let Some(object) = objects.try_next().await.with_context(failed)? {
                    let visit = self.visit(place, decrypting.as_ref(), &object, until_ms);
                    Box::pin(visit).await.with_context(failed)?;
                    if let Some(progress) = &mut progress
                        && self.contents.is_checkpoint_due(&progress.files)
                    {
                        progress.files = self.contents.checkpoint().await?;
                        progress.index = self.changes.checkpoint().await?;
                        progress.save(zone, self.repository).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a listed object to the index, and copies it if it is new or has changed.
    async fn visit(
        &mut self,
        place: &Place,
        decrypting: Option<&Storage>,
        object: &ObjectMeta,
        until_ms: u64,
    ) -> anyhow::Result<()> {
        let key = &object.location;
        let name = name_of(&place.name, key.as_ref());
        let version = version_of(object);
        let is_late = object.last_modified.timestamp_millis().unsigned_abs() > until_ms;
        let entry = match self.gone.get(&name) {
            Some(entry) if entry.version == version && entry.checksum.is_some() => *entry,
            // An empty marker may be older than its modification time.
            None if is_late && object.size > 0 => return Ok(()),
            Some(_) | None => {
                let Some(content) = found(place.storage.objects.get(key).await)? else {
                    return Ok(());
                };
                let stored = copy(&mut self.contents, place, content, version).await?;
                // Empty markers are not encrypted.
                let checksum = match decrypting.filter(|_| object.size > 0) {
                    Some(storage) => read_checksum(storage, key).await,
                    None => Some(stored),
                };
                let entry = Entry { version, checksum };
                self.changes.push(&(name, Some(entry))).await?;
                entry
            }
        };
        self.gone.remove(&name);
        self.index.insert(name, entry);
        self.used_places.insert(place.name.clone());
        Ok(())
    }

    /// Returns a place of which `index` has an intact copy of an object.
    fn find(&self, index: &Index, key: &str, expected: Option<ShortHash>) -> Option<&String> {
        let is_intact = |entry: &Entry| expected.is_none() || entry.checksum == expected;
        self.known_places.iter().find(|it| index.get(&name_of(it, key)).is_some_and(is_intact))
    }

    /// Returns whether the last pass found every file of the inventory.
    pub(crate) fn has_all(&self, inventory: &Inventory<'_>) -> bool {
        let mut needed = inventory.objects().into_iter().filter(|object| !object.is_optional);
        needed.all(|object| self.find(&self.index, object.key, object.hash).is_some())
    }

    /// Treats the damaged copies of an object as gone. Returns whether it had any.
    fn drop_damaged(&mut self, object: &Expected<'_>) -> bool {
        let count = self.index.len();
        for place in &self.known_places {
            let name = name_of(place, object.key);
            let differs = self.index.get(&name).is_some_and(|it| it.checksum != object.hash);
            if differs && object.hash.is_some() {
                self.gone.extend(self.index.remove_entry(&name));
            }
        }
        self.index.len() < count
    }

    /// Drops the objects that are gone, except for the last copies of the inventory's files, and
    /// records the files that have no copy.
    pub(crate) async fn finish(
        mut self,
        inventory: &Inventory<'_>,
        manifest: &mut Manifest,
    ) -> anyhow::Result<()> {
        let (mut damaged, mut kept) = (Vec::new(), Vec::new());
        let (mut optional, mut lost) = (Vec::new(), Vec::new());
        for object in inventory.objects() {
            if self.find(&self.index, object.key, object.hash).is_some() {
                damaged.extend(self.drop_damaged(&object).then_some(object));
            } else if let Some(place) = self.find(&self.gone, object.key, object.hash).cloned() {
                self.index.extend(self.gone.remove_entry(&name_of(&place, object.key)));
                self.used_places.insert(place);
                self.drop_damaged(&object);
                kept.push(object);
            } else if object.is_optional {
                optional.push(object);
            } else {
                // The damaged copies stay, because together they may have every block.
                lost.push(object);
            }
        }
        manifest
            .warnings
            .extend(describe(&damaged, "damaged in one region, and copied from another"));
        manifest.warnings.extend(describe(
            &optional,
            "missing or damaged, but either redundant or lost for longer than backup_days",
        ));
        manifest.warnings.extend(describe(
            &kept,
            "missing from the storage, but kept from an earlier copy in this chain",
        ));
        manifest.missing.extend(describe(
            &lost,
            "missing or damaged in every bucket and folder that the backup could access",
        ));
        for name in self.gone.into_keys() {
            self.changes.push(&(name, None::<Entry>)).await?;
        }
        manifest.places = self.used_places.into_iter().collect();
        manifest.files = self.contents.finish().await?;
        manifest.index = self.changes.finish().await?;
        Ok(())
    }
}

/// Copies an object in its stored form, and returns the checksum of that.
pub(crate) async fn copy(
    out: &mut Writer<'_>,
    place: &Place,
    object: GetResult,
    version: Hash,
) -> anyhow::Result<ShortHash> {
    let header =
        Header { place: place.name.clone(), key: object.meta.location.to_string(), version };
    out.push(&header).await?;
    let mut chunks = objects::stream(object);
    let mut hash = Context::new(&SHA256);
    while let Some(chunk) = chunks.try_next().await? {
        hash.update(&chunk);
        out.push(&Some(chunk)).await?;
    }
    out.push(&None::<Bytes>).await?;
    Ok(finish_checksum(hash))
}

fn describe(objects: &[Expected<'_>], state: &str) -> Vec<String> {
    let named =
        objects.iter().take(NAMED_FILES_MAX).map(|Expected { key, message, .. }| match message {
            Some((id, seq)) => format!("the file {key} of message {seq} in {id} is {state}"),
            None => format!("the file {key} is {state}"),
        });
    let others = objects.len().saturating_sub(NAMED_FILES_MAX);
    named.chain((others > 0).then(|| format!("{others} more files are {state}"))).collect()
}

async fn read_checksum(storage: &Storage, key: &Path) -> Option<ShortHash> {
    let mut chunks = storage.read(vec![key.clone()]);
    let mut hash = Context::new(&SHA256);
    while let Some(chunk) = chunks.try_next().await.ok()? {
        hash.update(&chunk);
    }
    Some(finish_checksum(hash))
}

fn finish_checksum(hash: Context) -> ShortHash {
    ShortHash::new(&HEXLOWER.encode(hash.finish().as_ref()))
}

/// Fails if the target of a restore has files of the zone. No erasure would find those that are
/// newer than the backup, and they may belong to a mesh that is still running.
pub(crate) async fn check_empty(places: &[Place]) -> anyhow::Result<()> {
    for place in places {
        for prefix in &place.prefixes {
            ensure!(
                place.storage.objects.list(Some(prefix)).try_next().await?.is_none(),
                "the storage of {} is not empty: it has objects under {prefix}. Configure new \
                 buckets and folders, and copy only `ledger/` to them",
                place.name
            );
        }
    }
    Ok(())
}

/// Writes the current objects of a backup and its tail, over any that the storage has. `earlier` has
/// the keys of the inventory before the tail.
pub(crate) async fn restore(
    backup: &Backup,
    places: &[Place],
    inventory: &Inventory<'_>,
    earlier: &HashSet<String>,
) -> anyhow::Result<()> {
    let (index, current, headers) =
        (read_index(backup).await?, inventory.keys(), inventory.headers());
    let is_deleted = |key: &str| earlier.contains(key) && !current.contains(key);
    let is_current = |Header { place, key, version }: &Header| {
        index.get(&name_of(place, key)).is_some_and(|it| it.version == *version) && !is_deleted(key)
    };
    Box::pin(write(backup.read(|manifest| &manifest.files), places, &headers, is_current)).await?;
    let shipped = backup.tail.iter().flat_map(|tail| &tail.files).collect();
    let shipped = Reader::new(&backup.repository, shipped);
    Box::pin(write(shipped, places, &headers, |header| current.contains(&header.key))).await?;
    // The markers that the service wrote during the tail were not shipped.
    let has_changed = |key: &str| inventory.touched.contains(key) || is_deleted(key);
    for place in places {
        mark_orphans(place, backup, &index, &has_changed).await?;
    }
    Ok(())
}

/// Writes the objects of a stream whose keys have a prefix.
pub(crate) async fn restore_under(
    reader: Reader<'_>,
    places: &[Place],
    prefix: &str,
) -> anyhow::Result<()> {
    write(reader, places, &HashMap::new(), |header| header.key.starts_with(prefix)).await
}

async fn write(
    mut reader: Reader<'_>,
    places: &[Place],
    headers: &HashMap<&str, &Headers>,
    is_selected: impl Fn(&Header) -> bool,
) -> anyhow::Result<()> {
    while let Some(header) = reader.next::<Header>().await? {
        let mut chunks = Box::pin(stream::try_unfold(&mut reader, next_chunk));
        if is_selected(&header) {
            let Header { place, key, .. } = header;
            let Some(Place { storage, .. }) = places.iter().find(|it| it.name == place) else {
                bail!("the target has no storage for the files of {place}");
            };
            let path = Path::parse(&key)?;
            let writer = match headers.get(key.as_str()) {
                Some(it) => storage.writer(path, &it.content_type, &it.disposition),
                None => storage.writer(path, "application/octet-stream", "attachment"),
            };
            let written = Box::pin(writer.put_stream(&mut chunks)).await;
            written.with_context(|| format!("cannot restore {place}/{key}"))?;
            continue;
        }
        while chunks.try_next().await?.is_some() {}
    }
    Ok(())
}

/// Makes the media service remove the uploads that followed the backup, which no erasure would find.
/// The compliance service needs no marker for its objects.
async fn mark_orphans(
    place: &Place,
    backup: &Backup,
    index: &Index,
    has_changed: &impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let may_be_later = |object: &ObjectMeta| {
        if backup.needs_database_snapshot() {
            object.last_modified.timestamp_millis().unsigned_abs() + OVERLAP_MS
                >= backup.manifest().base_ms
        } else {
            !index.contains_key(&name_of(&place.name, object.location.as_ref()))
        }
    };
    for prefix in &place.prefixes {
        let mut objects = place.storage.objects.list(Some(prefix));
        while let Some(object) = objects.try_next().await? {
            if (may_be_later(&object) || has_changed(object.location.as_ref()))
                && let Some(marker) = media::due_marker(&object.location)
            {
                place.storage.mark(&marker).await?;
            }
        }
    }
    Ok(())
}

async fn next_chunk<'r, 'a>(
    reader: &'r mut Reader<'a>,
) -> Result<Option<(Bytes, &'r mut Reader<'a>)>, Refusal> {
    let chunk = reader.next::<Option<Bytes>>().await;
    match chunk.and_then(|chunk| chunk.context("the backup ends within a file")) {
        Ok(chunk) => Ok(chunk.map(|chunk| (chunk, reader))),
        Err(error) => Err(Refusal::new(ErrorCode::Internal, format!("{error:#}"))),
    }
}
