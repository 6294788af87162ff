//! Treats the files of [lost messages](service::losses) like those of deleted ones. Their references
//! would otherwise keep them through every expiry and erasure.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use service::losses::{self, Loss};
use service::{Target, legal_holds};
use wire::command::Refusal;
use wire::{ConversationId, Durability, ErrorCode, TenantId, ZoneId};

use crate::index::{self, Entry};
use crate::record::{Record, Reference};
use crate::shared::{File, Shared};
use crate::sweeper::CONCURRENT_REVIEWS_MAX;
use crate::{access, consumer, repair};

/// Maps `REGION/KEY` to the `accepted_ms` of a loss that the region has handled.
const HANDLED: &str = "media/losses";

/// A reference whose message no longer exists.
struct Dangling {
    file: File,
    conversation: ConversationId,
    seq: u64,
}

/// Handles the losses in a zone that are new to this region. Tries all, and returns the first error.
pub(crate) async fn detach_files(shared: &Arc<Shared>, zone: ZoneId) -> Result<(), Refusal> {
    let mut outcome = Ok(());
    for tenant in &shared.context.tenants_with_table(zone, losses::TABLE).await? {
        for loss in unhandled(shared, tenant).await? {
            outcome = outcome.and(Box::pin(handle(shared, zone, tenant, loss)).await);
        }
    }
    outcome
}

/// Returns the losses that may still have references in this region.
pub(crate) async fn unhandled(shared: &Shared, tenant: &TenantId) -> Result<Vec<Loss>, Refusal> {
    let (handled, mut unhandled) = (shared.context.table(tenant, HANDLED), Vec::new());
    for loss in losses::list(&shared.context, tenant).await? {
        if handled.get(&key(shared, loss)).await? != Some(loss.accepted_ms) {
            unhandled.push(loss);
        }
    }
    Ok(unhandled)
}

/// Like [`Record::is_posted`], but does not count the messages that are among the `losses`.
pub(crate) async fn is_posted(
    file: &File,
    record: &Record,
    losses: &[Loss],
) -> Result<bool, Refusal> {
    for reference in record.references.values() {
        let Reference::Posted { conversation, seq } = *reference else { continue };
        let may_be_lost =
            losses.iter().any(|it| it.conversation.is_none_or(|id| id == conversation));
        if !may_be_lost || !Box::pin(access::is_gone(file, conversation, seq)).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn handle(
    shared: &Arc<Shared>,
    zone: ZoneId,
    tenant: &TenantId,
    loss: Loss,
) -> Result<(), Refusal> {
    Box::pin(index::rebuild(shared, zone, tenant)).await?;
    let conversations = match loss.conversation {
        Some(id) => BTreeSet::from([id]),
        None => Box::pin(conversations_with_files(shared, zone, tenant)).await?,
    };
    check_no_fork(shared, zone).await?;
    let mut dangling = Vec::new();
    for id in conversations {
        let found = Box::pin(find_dangling(shared, tenant, id)).await;
        dangling.extend(found.map_err(|error| {
            let message = format!("cannot check the files of {id} after a loss: {}", error.message);
            Refusal::new(error.code, message)
        })?);
    }
    check_no_fork(shared, zone).await?;
    // A legal hold may still have to copy the file of a message that has just been deleted.
    consumer::wait_for_references(shared, zone).await?;
    // No hold can copy the file of a lost message, so the original is kept in its place.
    let has_holds = legal_holds::exist(&shared.context, tenant).await?;
    let mut is_complete = true;
    for Dangling { file, conversation, seq } in dangling {
        if has_holds && file.record().await?.is_some_and(|record| !record.owner.is_erased()) {
            is_complete = false;
        } else {
            Box::pin(consumer::detach(file, conversation, seq)).await?;
        }
    }
    if is_complete {
        shared.context.table(tenant, HANDLED).put(&key(shared, loss), &loss.accepted_ms).await?;
    }
    Ok(())
}

fn key(shared: &Shared, loss: Loss) -> String {
    format!("{}/{}", shared.context.node.region.0, loss.key())
}

async fn conversations_with_files(
    shared: &Arc<Shared>,
    zone: ZoneId,
    tenant: &TenantId,
) -> Result<BTreeSet<ConversationId>, Refusal> {
    let mut conversations = BTreeSet::new();
    for id in repair::stored_ids(shared, zone, tenant).await? {
        let Ok(file) = shared.file(tenant, &id.to_string()) else { continue };
        if let Some(record) = file.record().await? {
            conversations.extend(record.references.values().map(|it| it.conversation()));
        }
    }
    Ok(conversations)
}

async fn find_dangling(
    shared: &Arc<Shared>,
    tenant: &TenantId,
    conversation: ConversationId,
) -> Result<Vec<Dangling>, Refusal> {
    let check = |Entry { file, seq, .. }| async move {
        let Some(seq) = seq else { return Ok(None) };
        let is_gone = Box::pin(access::is_gone(&file, conversation, seq)).await?;
        Ok::<_, Refusal>(is_gone.then_some(Dangling { file, conversation, seq }))
    };
    let target = Target::Conversation(conversation);
    let entries =
        Box::pin(index::entries(shared, conversation.shard.zone, tenant, &target)).await?;
    let checked = entries.map_ok(check).try_buffer_unordered(CONCURRENT_REVIEWS_MAX);
    checked.try_filter_map(|found| ready(Ok(found))).try_collect().await
}

/// A message that a failover has stranded looks lost until it is salvaged.
async fn check_no_fork(Shared { context, .. }: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    let unavailable = |message| Refusal::new(ErrorCode::HomeUnavailable, message);
    let mut shards = context.world.all_shards();
    shards.retain(|shard| shard.zone == zone && shard.durability == Durability::Region);
    for shard in shards {
        let lease = context.store.lease(shard).await.map_err(|it| unavailable(it.to_string()))?;
        if !lease.forks.is_empty() {
            return Err(unavailable(format!(
                "the stranded changes of {shard} are not salvaged yet"
            )));
        }
    }
    Ok(())
}
