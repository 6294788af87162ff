//! The content of a legal hold's takeout, which is read only from the hold's copy.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use service::Body;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId};

use super::build::Build;
use super::html::Page;
use super::zip::{Zip, failed};
use crate::archive::collect;
use crate::holds;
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
    let mut vault = Vault::new(build.shared, build.tenant, hold);
    let (gathered, mut keys, mut gaps) = (build.gathered().await?, Vec::new(), Vec::new());
    for id in vault.conversations().await? {
        let (directory, key) = (format!("changes/{id}"), build.records_key(&id));
        let objects = vault.list(&directory).await?;
        let segments: Vec<_> = objects.keys().filter_map(|name| Segment::parse(name)).collect();
        for gap in segment::gaps(&segments) {
            let mut gap = json!(gap);
            gap["conversation_id"] = json!(id);
            gaps.push(gap);
        }
        if !gathered.contains(&key) {
            build.archive.put_stream(&key, merged(build, hold, directory, objects)).await?;
        }
        keys.push(key);
    }
    let mut missing = build.add_records(zip, keys, "", Page::default()).await?;
    for (id, region) in vault.list("files").await? {
        let path = format!("files/{id}");
        zip.add(&path, vault.read(region, &path).await?).await?;
        missing.remove(&id);
    }
    manifest["gaps"] = gaps.into();
    manifest["missing_files"] = json!(missing);
    Ok(())
}

/// Streams the records of one conversation in order.
fn merged(
    build: &Build<'_>,
    hold: &str,
    directory: String,
    objects: BTreeMap<String, RegionId>,
) -> Body {
    let vault = (build.shared.clone(), build.tenant.clone(), hold.to_owned());
    let read = move |(name, region): (String, RegionId)| {
        let ((shared, tenant, hold), key) = (vault.clone(), format!("{directory}/{name}"));
        async move {
            let segment = Segment::parse(&name).ok_or_else(|| failed("invalid segment name"))?;
            let body = Vault::new(&shared, &tenant, &hold).read(region, &key).await?;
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
