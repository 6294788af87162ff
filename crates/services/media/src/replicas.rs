//! Stores a checked file in a second region of its zone, and reads it from any region that has it.
//!
//! A file of a `multi-region` tenant becomes ready only after both regions have stored it. The
//! second region writes through its own media service, which then also sweeps and purges the
//! replica.

use std::time::Duration;

use objects::{Access, Path, Storage};
use service::{Call, Reply};
use tokio::time::timeout;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId};

use crate::inspect::disposition;
use crate::record::Content;
use crate::shared::{File, SERVICE, not_found, unavailable};
use crate::ticket::Variant;

pub(crate) const PUT: &str = "put_replica.admin";
pub(crate) const GET: &str = "get_replica.admin";
/// Time after which a read tries the next region, if there is one.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Copies a file from `source` to the nearest other region that accepts it, and returns that region.
/// Returns `None` if the zone needs no replica, or if the service is disabled in all other regions.
pub(crate) async fn replicate(
    file: &File,
    source: RegionId,
    name: &str,
    content: &Content,
) -> Result<Option<RegionId>, Refusal> {
    let context = &file.shared.context;
    let zone = context.world.zone(file.zone).ok_or_else(not_found)?;
    let is_leaving = context.world.is_leaving(source);
    if !zone.replicates_files() && !is_leaving {
        return Ok(None);
    }
    let storage = file.storage_in(source, Access::Read).await?;
    let mut regions = context.world.nearest_first(source, &zone.regions);
    regions.retain(|region| *region != source && !context.world.is_leaving(*region));
    regions.sort_by_cached_key(|region| !context.can_call(SERVICE, *region));
    for &region in &regions {
        let sent = Box::pin(send(file, storage, region, name, content)).await;
        let outcome = if sent.is_ok() { "stored" } else { "failed" };
        metrics::counter!("hearth_media_replications_total", "outcome" => outcome).increment(1);
        let Err(error) = sent else { return Ok(Some(region)) };
        tracing::warn!(%error, media = %file.id, region = region.0, "media replication failed, skipping the region");
    }
    if is_leaving {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "no other region accepts the file"));
    }
    for region in regions {
        context.require_disabled(SERVICE, &file.tenant, Some(region)).await?;
    }
    tracing::warn!(tenant = %file.tenant, "no other region runs the media service, storing one copy");
    Ok(None)
}

async fn send(
    file: &File,
    storage: &Storage,
    region: RegionId,
    name: &str,
    content: &Content,
) -> Result<(), Refusal> {
    // The full object comes last, so that its presence implies a complete replica.
    for variant in [Variant::Thumbnail, Variant::Full] {
        let Some(content_type) = content.type_of(variant) else { continue };
        let path = [content.attempt.as_str(), variant.name(), content_type, name];
        let body = storage.read(vec![file.keys.object(&content.attempt, variant)]);
        file.shared.context.call(file.call_head(PUT, region, &path), body).await?;
    }
    Ok(())
}

/// Handles [`PUT`]. The path parameters are the media id, attempt, variant, type and file name.
pub(crate) async fn put(file: File, mut call: Call) -> Result<Reply, Refusal> {
    let (key, storage) = (object_key(&file, &call)?, file.own_storage().await?);
    // The marker lets the sweeper find this replica even if the record never lists it.
    storage.mark(&file.keys.due_marker).await?;
    let writer = storage.writer(key, call.path(3)?, &disposition(call.path(4)?, call.path(3)?));
    writer.put_stream(&mut call.body).await?;
    Ok(Reply::empty())
}

/// Handles [`GET`]. The path parameters are the media id, attempt and variant.
pub(crate) async fn get(file: File, call: Call) -> Result<Reply, Refusal> {
    let key = object_key(&file, &call)?;
    let storage = file.storage_in(file.shared.context.node.region, Access::Read).await?;
    let reply = read(storage, &key, None, call.header("range")).await?;
    Ok(reply.unwrap_or_else(Reply::empty))
}

fn object_key(file: &File, call: &Call) -> Result<Path, Refusal> {
    let variant = Variant::parse(call.path(2)?).ok_or_else(|| call.unsupported())?;
    Ok(file.keys.object(call.path(1)?, variant))
}

/// Replies with an object, or with the part that a `Range` header requests.
///
/// # Errors
/// `not_found` only if every region has confirmed that it lacks the object.
pub(crate) async fn download(
    file: &File,
    content: &Content,
    variant: Variant,
    range: Option<&str>,
) -> Result<Reply, Refusal> {
    let (regions, mut refusal) = (file.regions(Some(content)), not_found());
    for &region in &regions {
        let reading = Box::pin(download_from(file, region, content, variant, range));
        let result = match regions.last() == Some(&region) {
            true => reading.await,
            false => {
                timeout(FAILOVER_TIMEOUT, reading).await.unwrap_or_else(|_| Err(unavailable()))
            }
        };
        match result {
            Ok(Some(reply)) => return Ok(reply),
            Ok(None) => {}
            // A call fails with this code once gossip has forgotten the region's nodes.
            Err(error) if error.code == ErrorCode::NotFound => refusal = unavailable(),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

async fn download_from(
    file: &File,
    region: RegionId,
    content: &Content,
    variant: Variant,
    range: Option<&str>,
) -> Result<Option<Reply>, Refusal> {
    if file.can_access(region) {
        let key = file.keys.object(&content.attempt, variant);
        let size = (variant == Variant::Full).then_some(content.bytes);
        return read(file.storage_in(region, Access::Read).await?, &key, size, range).await;
    }
    let mut head = file.call_head(GET, region, &[content.attempt.as_str(), variant.name()]);
    head.headers.extend(range.map(|range| ("range".to_owned(), range.to_owned())));
    let reply = file.shared.context.call(head, service::body("")).await?;
    Ok((reply.status != 204).then_some(reply))
}

/// Returns `None` if the object does not exist.
async fn read(
    storage: &Storage,
    key: &Path,
    size: Option<u64>,
    range: Option<&str>,
) -> Result<Option<Reply>, Refusal> {
    let reply = async {
        let size = if let Some(size) = size { size } else { storage.size(key).await? };
        storage.download(key, size, range).await
    };
    match reply.await {
        Err(Refusal { code: ErrorCode::NotFound, .. }) => Ok(None),
        reply => reply.map(Some),
    }
}
