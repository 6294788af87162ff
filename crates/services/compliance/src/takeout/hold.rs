//! The content of a legal hold's takeout, which is read only from the hold's copy.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use service::Body;
use wire::ErrorCode;
use wire::command::Refusal;

use super::build::Build;
use super::html::Page;
use super::zip::{Zip, failed};
use crate::archive::collect;
use crate::holds;
use crate::holds::catalogue::Object;
use crate::holds::segment::{self, Merge, Segment};
use crate::holds::vault::Vault;

const CONCURRENT_READS_MAX: usize = 16;

pub(super) async fn write(
    build: &Build<'_>,
    zip: &Zip,
    manifest: &mut Value,
    hold: &str,
) -> Result<(), Refusal> {
    if !holds::is_active(build.shared, build.tenant, hold).await? {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "the legal hold is being placed"));
    }
    manifest["up_to_date"] = build.catch_up(service::legal_holds::CONSUMER).await?.into();
    let vault = Vault::new(build.shared, build.tenant, hold);
    let Contents { conversations, files, lost } = Box::pin(Contents::read(&vault)).await?;
    let (gathered, mut keys, mut gaps) = (build.gathered().await?, Vec::new(), Vec::new());
    for (id, objects) in conversations {
        let key = build.records_key(&id);
        let (mut segments, mut readable) = (Vec::new(), Vec::new());
        for (name, object) in objects {
            let segment = Segment::parse(&name).ok_or_else(|| failed("invalid segment name"))?;
            if lost.contains(&object.key) {
                segments.push(segment.unreadable());
            } else {
                segments.push(segment);
                readable.push((segment, object));
            }
        }
        for gap in segment::gaps(&segments) {
            let mut gap = json!(gap);
            gap["conversation_id"] = json!(id);
            gaps.push(gap);
        }
        if !gathered.contains(&key) {
            build.archive.put_stream(&key, merged(build, hold, readable)).await?;
        }
        keys.push(key);
    }
    let mut missing = build.add_records(zip, keys, "", Page::default()).await?;
    missing.extend(lost.iter().filter_map(|key| key.strip_prefix("files/")).map(str::to_owned));
    for (id, object) in files {
        zip.add(&object.key, vault.read(&object).await?).await?;
        missing.remove(&id);
    }
    manifest["gaps"] = gaps.into();
    manifest["missing_files"] = json!(missing);
    Ok(())
}

/// The catalogue of a hold.
#[derive(Default)]
struct Contents {
    /// The segments by conversation and name.
    conversations: BTreeMap<String, BTreeMap<String, Object>>,
    /// The readable files by media id.
    files: BTreeMap<String, Object>,
    /// The keys of the objects that no region has intact.
    lost: BTreeSet<String>,
}

impl Contents {
    /// Verifies every object, because an entry that has been started cannot be left out of the archive.
    async fn read(vault: &Vault<'_>) -> Result<Self, Refusal> {
        let lost = vault.catalogue.lost(u16::MAX).await?;
        let (mut contents, mut cursor) = (Self { lost, ..Self::default() }, None);
        while let Some(page) = vault.catalogue.next_page(&mut cursor).await? {
            for chunk in page.chunks(CONCURRENT_READS_MAX) {
                let results = try_join_all(chunk.iter().map(|it| vault.is_readable(it))).await?;
                for (object, is_readable) in chunk.iter().zip(results) {
                    if is_readable {
                        contents.lost.remove(&object.key);
                    } else if contents.lost.insert(object.key.clone()) {
                        vault.catalogue.mark_lost(&object.key).await?;
                    }
                    contents.add(object, is_readable);
                }
            }
        }
        Ok(contents)
    }

    fn add(&mut self, object: &Object, is_readable: bool) {
        let (directory, name) = object.key.rsplit_once('/').unwrap_or_default();
        let objects = match directory.strip_prefix("changes/") {
            Some(id) => self.conversations.entry(id.to_owned()).or_default(),
            None if is_readable => &mut self.files,
            None => return,
        };
        objects.insert(name.to_owned(), object.clone());
    }
}

/// Streams the records of one conversation in order.
fn merged(build: &Build<'_>, hold: &str, objects: Vec<(Segment, Object)>) -> Body {
    let vault = (build.shared.clone(), build.tenant.clone(), hold.to_owned());
    let read = move |(segment, object): (Segment, Object)| {
        let (shared, tenant, hold) = vault.clone();
        async move {
            let body = Vault::new(&shared, &tenant, &hold).read(&object).await?;
            Ok::<_, Refusal>(Some((segment, collect(body).await?)))
        }
    };
    let segments = stream::iter(objects).map(read).buffered(CONCURRENT_READS_MAX);
    let mut merge = Merge::default();
    let records = segments.chain(stream::iter([Ok(None)])).map(move |next| {
        let Some((segment, content)) = next? else { return Ok(merge.take_before(u64::MAX)) };
        merge.add(segment, &content).map_err(failed)?;
        Ok(merge.take_before(segment.first_ver))
    });
    records.boxed()
}
