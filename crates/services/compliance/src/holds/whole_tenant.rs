//! Holds on a whole tenant. Instead of a list of conversations, such a hold has one starting position
//! in each shard's log. The consumers copy all of the tenant's changes from there on, so neither
//! their memory nor any table limits the number of conversations.

use boxed_async::boxed_async;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::Table;
use wire::change::{Change, Event, StreamPosition};
use wire::command::Refusal;
use wire::{ConversationId, Epoch, Position, ShardId, TenantId, ZoneId};

use super::CONCURRENCY;
use super::index::{self, Entry};
use super::{Hold, Phase, TABLE, not_found, snapshot};
use crate::zone_scan::{self, unreadable};
use crate::{Shared, barrier};

const NOT_COPIED: Entry = Entry {
    since: StreamPosition { epoch: Epoch(0), ver: 0 },
    snapshot_after: Some(0),
    joined_in: None,
};

/// Records the present end of each log as the first position to copy, because earlier frames may
/// contain text that was deleted before the hold.
#[boxed_async]
pub(super) async fn start(shared: &Shared, tenant: &TenantId, hold: &Hold) -> Result<(), Refusal> {
    let ends = barrier::log_ends(&shared.context, zone(shared, tenant)?).await?;
    let record = |(shard, end): (ShardId, Position)| async move {
        let keep_first = |stored: Option<Position>| Ok(stored.or(Some(end)));
        starts(shared, tenant, hold, shard).update(&shard.to_string(), keep_first).await.map(drop)
    };
    stream::iter(ends).map(Ok).try_for_each_concurrent(CONCURRENCY, record).await
}

/// Returns whether the consumer must copy a change from the frame at `at`, after copying any
/// earlier changes that it had to skip.
#[boxed_async]
pub(super) async fn follow(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    change: &Change,
    shard: ShardId,
    at: Position,
) -> Result<bool, Refusal> {
    if hold.phase == Phase::Listing || at < start_of(shared, tenant, hold, shard).await? {
        return Ok(false);
    }
    // A direct conversation has no tenant while it contains only blocks.
    if matches!(change.event, Event::Created(_)) && change.ver > 1 {
        Box::pin(snapshot::complete(shared, tenant, hold, change.conversation, NOT_COPIED)).await?;
    }
    Ok(true)
}

/// Copies the present content of every conversation. If one fails, the others are still copied.
#[boxed_async]
pub(super) async fn copy(shared: &Shared, tenant: &TenantId, hold: &Hold) -> Result<(), Refusal> {
    let zone = zone(shared, tenant)?;
    // The consumers see all creations from now on. The scan must see the earlier ones.
    barrier::projected_here(&shared.context, zone).await?;
    let mut results = zone_scan::conversations(&shared.context, zone)
        .map(|id| copy_conversation(shared, tenant, hold, id))
        .buffer_unordered(CONCURRENCY)
        .boxed();
    let mut outcome = Ok(());
    while let Some(result) = results.next().await {
        outcome = outcome.and(result);
    }
    outcome
}

#[boxed_async]
async fn copy_conversation(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    id: Result<ConversationId, Refusal>,
) -> Result<(), Refusal> {
    let id = id?;
    if !id.kind.is_chat() {
        return Ok(());
    }
    let outline = shared.context.store.outline(id).await.map_err(unreadable)?;
    if outline.facts.is_none_or(|facts| facts.tenant != *tenant) {
        return Ok(());
    }
    let entry = index::read(shared, tenant, hold, id).await?.unwrap_or(NOT_COPIED);
    if entry.snapshot_after.is_none() {
        return Ok(());
    }
    Box::pin(snapshot::complete(shared, tenant, hold, id, entry)).await
}

/// A shard that was added after the hold is copied from its beginning.
async fn start_of(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    shard: ShardId,
) -> Result<Position, Refusal> {
    let load = async {
        Ok(starts(shared, tenant, hold, shard).get(&shard.to_string()).await?.unwrap_or_default())
    };
    shared.holds.starts.get((hold.id.clone(), shard), Box::pin(load)).await
}

fn starts(shared: &Shared, tenant: &TenantId, hold: &Hold, shard: ShardId) -> Table {
    shared.context.table(tenant, &format!("{TABLE}/{}/starts/{}", hold.id, shard.home.0))
}

fn zone(shared: &Shared, tenant: &TenantId) -> Result<ZoneId, Refusal> {
    shared.context.world.zone_of(tenant).map(|zone| zone.id).ok_or_else(not_found)
}
