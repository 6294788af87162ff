//! Lists the conversations of a zone, including idle ones that no owner has in memory.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::scrub::ZONE_TABLE;
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use service::ServiceContext;
use store::{Store, StoreError};
use tasks::Backoff;
use topology::World;
use wire::command::Refusal;
use wire::{ConversationId, ConversationKind, Durability, ErrorCode, ShardId, ZoneId};

const PAGE_RETRIES: u32 = 4;
const CONCURRENT_TABLES_MAX: usize = 8;

/// Streams the ids of all chats, user streams, directories and tables of a zone.
pub(crate) fn conversations(
    context: &ServiceContext,
    zone: ZoneId,
) -> BoxStream<'static, Result<ConversationId, Refusal>> {
    stored_conversations(&context.store, &context.world, zone, PAGE_RETRIES)
}

/// Streams the ids of all conversations of a zone in `store`, in no particular order. If the
/// store aborts the scan of a page, it is repeated up to `page_retries` times after a pause.
pub fn stored_conversations(
    store: &Arc<dyn Store>,
    world: &World,
    zone: ZoneId,
    page_retries: u32,
) -> BoxStream<'static, Result<ConversationId, Refusal>> {
    let shards = world.all_shards();
    let mut scans = Vec::new();
    for durability in [Durability::MultiRegion, Durability::Region] {
        let like = shards.iter().find(|it| it.zone == zone && it.durability == durability);
        scans.extend(like.map(|like| scan(store.clone(), *like, page_retries)));
    }
    stream::select_all(scans).boxed()
}

/// Adds the entries that a restore or an accepted loss may have dropped from the index of tables.
#[boxed_async]
pub(crate) async fn complete_table_index(
    context: &ServiceContext,
    zone: ZoneId,
) -> Result<(), Refusal> {
    let index = context.table_index(zone);
    let Some(era) = index.incomplete_era(Box::pin(context.era(zone))).await? else { return Ok(()) };
    let insert = |id: ConversationId| async move {
        if id.kind == ConversationKind::Registry
            && let Some(rows) = context.store.conversation(id).await.map_err(unreadable)?
            && let Some(row) = rows.entries.first()
            && row.stored.table != ZONE_TABLE
        {
            index.insert(&row.stored.tenant, &row.stored.table).await?;
        }
        Ok(())
    };
    conversations(context, zone).try_for_each_concurrent(CONCURRENT_TABLES_MAX, insert).await?;
    index.set_complete(era).await
}

fn scan(
    store: Arc<dyn Store>,
    like: ShardId,
    page_retries: u32,
) -> BoxStream<'static, Result<ConversationId, Refusal>> {
    let pages = stream::try_unfold(Some((store, None)), move |state| async move {
        let Some((store, after)) = state else { return Ok::<_, Refusal>(None) };
        let (ids, next) =
            read_page(&*store, like, after, page_retries).await.map_err(unreadable)?;
        Ok(Some((stream::iter(ids).map(Ok::<_, Refusal>), next.map(|next| (store, Some(next))))))
    });
    pages.try_flatten().boxed()
}

/// Resumes a failed scan at the same page, because its callers would start again from the first.
async fn read_page(
    store: &dyn Store,
    like: ShardId,
    after: Option<ConversationId>,
    retries: u32,
) -> Result<(Vec<ConversationId>, Option<ConversationId>), StoreError> {
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
    for _ in 0..retries {
        match store.zone_conversations(like, after).await {
            Err(StoreError::ScanFailed { .. }) => backoff.pause().await,
            result => return result,
        }
    }
    store.zone_conversations(like, after).await
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn unreadable(error: StoreError) -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, format!("failed to access the store: {error}"))
}
