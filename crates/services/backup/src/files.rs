//! Copies the objects of the media and compliance services.
//!
//! The stream `files` has the content of new and changed objects. The stream `index` has the
//! changes to the set of current objects. Only that set is held in memory, as two hashes per object.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use object_store::{Attribute, GetResult, ObjectMeta, ObjectStoreExt as _};
use objects::Path;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use wire::ErrorCode;
use wire::command::Refusal;

use crate::manifest::{Backup, Manifest};
use crate::repository::{Repository, found};
use crate::segment::{Reader, Writer};
use crate::zone::Place;

type Hash = [u8; 16];
/// Maps the hash of an object's place and key to the hash of its version.
type Index = BTreeMap<Hash, Hash>;

/// Precedes the chunks of an object, which end with `None`.
#[derive(Serialize, Deserialize)]
struct Header {
    place: String,
    key: String,
    version: Hash,
    content_type: String,
    disposition: String,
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
    let (mut changes, mut index) = (backup.read(|manifest| &manifest.index), Index::new());
    while let Some((name, version)) = changes.next::<(Hash, Option<Hash>)>().await? {
        match version {
            Some(version) => index.insert(name, version),
            None => index.remove(&name),
        };
    }
    Ok(index)
}

pub(crate) struct Copier<'a> {
    index: Index,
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
        Ok(Self { index, used_places: BTreeSet::new(), contents, changes })
    }

    /// Brings the backup up to date with the places. Files that were created after `until_ms` are
    /// skipped, because no record would refer to them and so no erasure would find them.
    pub(crate) async fn sync(&mut self, places: &[Place], until_ms: u64) -> anyhow::Result<()> {
        let mut previous = std::mem::take(&mut self.index);
        let prefixes = places.iter().flat_map(|it| it.prefixes.iter().map(move |dir| (it, dir)));
        for (place, prefix) in prefixes {
            let failed = || format!("cannot copy the files of {}", place.name);
            let mut objects = place.storage.objects.list(Some(prefix));
            while let Some(object) = objects.try_next().await.with_context(failed)? {
                let name = name_of(&place.name, object.location.as_ref());
                let version = version_of(&object);
                if previous.get(&name) != Some(&version) {
                    let is_late = object.last_modified.timestamp_millis().unsigned_abs() > until_ms;
                    // An empty marker may be older than its modification time.
                    if is_late && object.size > 0 && !previous.contains_key(&name) {
                        continue;
                    }
                    let content = place.storage.objects.get(&object.location).await;
                    let Some(content) = found(content).with_context(failed)? else { continue };
                    self.copy(place, content, version).await.with_context(failed)?;
                    self.changes.push(&(name, Some(version))).await?;
                }
                previous.remove(&name);
                self.index.insert(name, version);
                self.used_places.insert(place.name.clone());
            }
        }
        for name in previous.into_keys() {
            self.changes.push(&(name, None::<Hash>)).await?;
        }
        Ok(())
    }

    async fn copy(
        &mut self,
        place: &Place,
        object: GetResult,
        version: Hash,
    ) -> anyhow::Result<()> {
        let attribute = |name: Attribute, default: &str| {
            object.attributes.get(&name).map_or(default, |value| &**value).to_owned()
        };
        let header = Header {
            place: place.name.clone(),
            key: object.meta.location.to_string(),
            version,
            content_type: attribute(Attribute::ContentType, "application/octet-stream"),
            disposition: attribute(Attribute::ContentDisposition, "attachment"),
        };
        self.contents.push(&header).await?;
        let mut chunks = objects::stream(object);
        while let Some(chunk) = chunks.try_next().await? {
            self.contents.push(&Some(chunk)).await?;
        }
        self.contents.push(&None::<Bytes>).await
    }

    pub(crate) async fn finish(self, manifest: &mut Manifest) -> anyhow::Result<()> {
        manifest.places = self.used_places.into_iter().collect();
        manifest.files = self.contents.finish().await?;
        manifest.index = self.changes.finish().await?;
        Ok(())
    }
}

/// Writes the current objects of a backup. Existing objects are kept.
pub(crate) async fn restore(backup: &Backup, places: &[Place]) -> anyhow::Result<()> {
    let index = read_index(backup).await?;
    let mut reader = backup.read(|manifest| &manifest.files);
    while let Some(header) = reader.next::<Header>().await? {
        let Header { place, key, version, content_type, disposition } = header;
        let mut chunks = Box::pin(stream::try_unfold(&mut reader, next_chunk));
        if index.get(&name_of(&place, &key)) == Some(&version) {
            let Some(Place { storage, .. }) = places.iter().find(|it| it.name == place) else {
                bail!("the target has no storage for the files of {place}");
            };
            let path = Path::parse(&key)?;
            if found(storage.objects.head(&path).await)?.is_none() {
                let writer = storage.writer(path, &content_type, &disposition);
                let written = Box::pin(writer.put_stream(&mut chunks)).await;
                written.with_context(|| format!("cannot restore {place}/{key}"))?;
                continue;
            }
        }
        while chunks.try_next().await?.is_some() {}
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
