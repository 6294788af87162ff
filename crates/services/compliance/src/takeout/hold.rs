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
/// Bounds the memory for a large hold, whose catalogue is then read several times.
const SEGMENTS_PER_PASS: usize = 250_000;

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
    let mut lost = vault.catalogue.lost(u16::MAX).await?;
    let (gathered, mut keys, mut gaps) = (build.gathered().await?, Vec::new(), Vec::new());
    let mut start = String::new();
    let mut files = loop {
        let Pass { conversations, files, end, .. } = Box::pin(Pass::read(&vault, start)).await?;
        let objects = conversations.values().flat_map(BTreeMap::values).collect();
        Box::pin(verify(&vault, objects, &mut lost)).await?;
        for (id, objects) in conversations {
            let key = build.records_key(&id);
            let readable = readable_segments(&id, objects, &lost, &mut gaps)?;
            if !gathered.contains(&key) {
                build.archive.put_stream(&key, merged(build, hold, readable)).await?;
            }
            keys.push(key);
        }
        let Some(end) = end else { break files };
        start = end;
    };
    Box::pin(verify(&vault, files.values().collect(), &mut lost)).await?;
    files.retain(|_, object| !lost.contains(&object.key));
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

/// The part of a hold's catalogue for a range of conversation ids.
#[derive(Default)]
struct Pass {
    start: String,
    /// The first conversation that is left for the next pass.
    end: Option<String>,
    /// The segments by conversation and name.
    conversations: BTreeMap<String, BTreeMap<String, Object>>,
    segment_count: usize,
    /// All files of the hold, by media id.
    files: BTreeMap<String, Object>,
}

impl Pass {
    async fn read(vault: &Vault<'_>, start: String) -> Result<Self, Refusal> {
        let (mut pass, mut cursor) = (Self { start, ..Self::default() }, None);
        while let Some(page) = vault.catalogue.next_page(&mut cursor).await? {
            page.iter().for_each(|object| pass.add(object, SEGMENTS_PER_PASS));
        }
        Ok(pass)
    }

    fn add(&mut self, object: &Object, segments_max: usize) {
        let (directory, name) = object.key.rsplit_once('/').unwrap_or_default();
        let Some(id) = directory.strip_prefix("changes/") else {
            self.files.insert(name.to_owned(), object.clone());
            return;
        };
        if id < self.start.as_str() || self.end.as_deref().is_some_and(|end| id >= end) {
            return;
        }
        let segments = self.conversations.entry(id.to_owned()).or_default();
        self.segment_count +=
            usize::from(segments.insert(name.to_owned(), object.clone()).is_none());
        if self.segment_count > segments_max
            && self.conversations.len() > 1
            && let Some((id, segments)) = self.conversations.pop_last()
        {
            self.segment_count -= segments.len();
            self.end = Some(id);
        }
    }
}

/// Updates the keys of the objects that no region has intact. This precedes the writing, because an
/// entry that has been started cannot be left out of the archive.
async fn verify(
    vault: &Vault<'_>,
    objects: Vec<&Object>,
    lost: &mut BTreeSet<String>,
) -> Result<(), Refusal> {
    for chunk in objects.chunks(CONCURRENT_READS_MAX) {
        let results = try_join_all(chunk.iter().map(|it| vault.is_readable(it))).await?;
        for (object, is_readable) in chunk.iter().zip(results) {
            if is_readable {
                lost.remove(&object.key);
            } else if lost.insert(object.key.clone()) {
                vault.catalogue.mark_lost(&object.key).await?;
            }
        }
    }
    Ok(())
}

/// Returns the readable segments of a conversation, and adds the changes that they lack to `gaps`.
fn readable_segments(
    id: &str,
    objects: BTreeMap<String, Object>,
    lost: &BTreeSet<String>,
    gaps: &mut Vec<Value>,
) -> Result<Vec<(Segment, Object)>, Refusal> {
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
    Ok(readable)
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

#[cfg(test)]
mod tests {
    use objects::Checksums;

    use super::*;

    #[test]
    fn passes_are_bounded_and_contain_each_conversation_once_and_whole() {
        let catalogue = ["d/1", "c/1", "a/1", "c/2", "b/1", "c/3", "a/1", "d/2", "e/1"]
            .map(|key| Object { key: format!("changes/{key}"), checksums: Checksums::default() });
        let (mut passes, mut next) = (Vec::new(), Some(String::new()));
        while let Some(start) = next {
            let mut pass = Pass { start, ..Pass::default() };
            catalogue.iter().for_each(|object| pass.add(object, 2));
            passes.push(
                pass.conversations.iter().map(|(id, it)| id.repeat(it.len())).collect::<String>(),
            );
            next = pass.end;
        }
        assert_eq!(passes, ["ab", "ccc", "dd", "e"]);
    }
}
