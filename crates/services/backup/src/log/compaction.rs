//! Merges small shipments, and deletes those that no backup needs.

use anyhow::bail;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{BLOCK, LOG, Object, Shipment, Stream, encode};
use crate::repository::Repository;

const MERGED_BYTES_MAX: u64 = 4 << 20;
const CONCURRENT_REQUESTS_MAX: usize = 8;

/// Merges the objects of a block that is complete. Returns whether they were intact.
pub(crate) async fn merge(
    repository: &Repository,
    stream: Stream,
    block: u64,
) -> anyhow::Result<bool> {
    let objects = stream.objects(repository, block).await?;
    let mut groups = Vec::<Vec<Object>>::new();
    for number in block * BLOCK..(block + 1) * BLOCK {
        let Some(object) = Object::covering(&objects, number).filter(|it| it.first == number)
        else {
            continue;
        };
        let fits = |group: &[Object]| {
            let bytes: u64 = group.iter().map(|it| it.bytes).sum();
            group.last().is_some_and(|last| last.last + 1 == number)
                && bytes + object.bytes <= MERGED_BYTES_MAX
        };
        match groups.last_mut() {
            Some(group) if fits(group) => group.push(object),
            Some(_) | None => groups.push(vec![object]),
        }
    }
    let mut is_intact = true;
    for group in groups.iter().filter(|group| group.len() > 1) {
        is_intact &= Box::pin(rewrite(repository, stream, group, 0)).await?;
    }
    Ok(is_intact)
}

/// Replaces contiguous objects with one that has their shipments from `first` on. Returns `false`
/// without a change if one is damaged.
async fn rewrite(
    repository: &Repository,
    stream: Stream,
    objects: &[Object],
    first: u64,
) -> anyhow::Result<bool> {
    let reads = stream::iter(objects).map(|object| stream.read(repository, *object));
    let contents: Vec<_> = reads.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await?;
    let intact: Option<Vec<Vec<Shipment>>> = contents.into_iter().map(Option::flatten).collect();
    let Some(intact) = intact else { return Ok(false) };
    let shipments: Vec<_> = intact.into_iter().flatten().filter(|it| it.number >= first).collect();
    if let (Some(first), Some(last)) = (shipments.first(), shipments.last()) {
        let (key, bytes) = (stream.key(first.number, last.number), encode(&shipments)?);
        repository.put(&key, bytes.clone()).await?;
        if repository.get(&key).await? != Some(bytes) {
            repository.delete(&key).await?;
            bail!("{} differs from what was written", repository.describe(&key));
        }
    }
    let keys: Vec<_> = objects.iter().map(|it| stream.key(it.first, it.last)).collect();
    let deletions = stream::iter(&keys).map(|key| repository.delete(key));
    deletions.buffered(CONCURRENT_REQUESTS_MAX).try_collect::<()>().await?;
    Ok(true)
}

/// Deletes the streams before `oldest`, and its shipments before `first`. The last one stays, because
/// the shipper resumes from it. Any removal of its data adds a later one.
pub(crate) async fn prune(
    repository: &Repository,
    oldest: Stream,
    first: u64,
) -> anyhow::Result<()> {
    let first = first.min(oldest.last_number(repository).await?);
    let boundary = first / BLOCK;
    for block in oldest.blocks(repository).await?.into_iter().filter(|it| *it < boundary) {
        repository.delete_under(&oldest.block(block)).await?;
    }
    for (key, bytes) in repository.list_sizes(&oldest.block(boundary)).await? {
        let name = key.rsplit('/').next().unwrap_or_default();
        let number = name.split(['-', '.']).next().and_then(|it| it.parse::<u64>().ok());
        if number.is_none_or(|number| number >= first) {
            continue;
        }
        // The earlier shipments in a merged object must not outlive their backups.
        let straddling = Object::parse(&key, bytes).filter(|object| object.last >= first);
        if let Some(object) = straddling {
            Box::pin(rewrite(repository, oldest, &[object], first)).await?;
        }
        repository.delete(&key).await?;
    }
    delete_streams(repository, |stream| *stream < oldest).await
}

/// Deletes the selected streams, and the versions that a bucket keeps of all deleted shipments.
pub(crate) async fn delete_streams(
    repository: &Repository,
    is_selected: impl Fn(&Stream) -> bool,
) -> anyhow::Result<()> {
    for stream in Stream::all(repository).await? {
        if is_selected(&stream) {
            repository.delete_under(&stream.directory()).await?;
        }
    }
    repository.destroy_deleted(LOG).await
}
