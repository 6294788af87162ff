//! Stores a checked file in a second region of its zone.
//!
//! A file of a `multi-region` tenant becomes ready only after both regions have stored it. The
//! second region writes through its own media service, which then also sweeps and purges the
//! replica.

use service::{Call, Reply};
use wire::command::Refusal;
use wire::{ErrorCode, RegionId};

use crate::name::stored_disposition;
use crate::record::Content;
use crate::shared::{File, SERVICE, not_found};
use crate::ticket::Variant;
use crate::verified;

pub(crate) const PUT: &str = "put_replica.admin";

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
    let mut regions = context.world.nearest_first(source, &zone.regions);
    regions.retain(|region| *region != source && !context.world.is_leaving(*region));
    regions.sort_by_cached_key(|region| !context.can_call(SERVICE, *region));
    for &region in &regions {
        let sent = Box::pin(send(file, source, region, name, content)).await;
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
    source: RegionId,
    region: RegionId,
    name: &str,
    content: &Content,
) -> Result<(), Refusal> {
    // The full object comes last, so that its presence implies a complete replica.
    for variant in [Variant::Thumbnail, Variant::Full] {
        let Some(content_type) = content.type_of(variant) else { continue };
        let path = [content.attempt.as_str(), variant.name(), content_type, name];
        let body = verified::read(file, content, variant, vec![source]).await?;
        file.shared.context.call(file.call_head(PUT, region, &path), body).await?;
    }
    Ok(())
}

/// Handles [`PUT`]. The path parameters are the media id, attempt, variant, type and file name.
pub(crate) async fn put(file: File, mut call: Call) -> Result<Reply, Refusal> {
    let variant = Variant::parse(call.path(2)?).ok_or_else(|| call.unsupported())?;
    let (key, storage) = (file.keys.object(call.path(1)?, variant), file.own_storage().await?);
    // The marker lets the sweeper find this replica even if the record never lists it.
    storage.mark(&file.keys.due_marker).await?;
    let writer =
        storage.writer(key, call.path(3)?, &stored_disposition(call.path(4)?, call.path(3)?));
    writer.put_stream(&mut call.body).await?;
    Ok(Reply::empty())
}
