//! The erasure of a whole tenant. Its chats, user streams, directories and tables are all
//! conversations, so a scan of the zone finds them, and each is closed and emptied like an erased
//! group. Only the [evidence](is_evidence) stays.

use std::collections::BTreeSet;

use boxed_async::boxed_async;
use conversation::projection::LoadedConversation;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _};
use tasks::clock::unix_ms;
use wire::change::Event;
use wire::command::{Refusal, ScrubTarget};
use wire::{ConversationId, ConversationKind, ErrorCode, TenantId};

use super::READS_MAX;
use super::records::Records;
use super::scheduled::Scheduled;
use super::walk::{CONVERSATIONS_AT_ONCE, Walk};
use crate::barrier::{self, Blocked};
use crate::erasure_queue::{Counts, ErasureId, Queue};
use crate::{Shared, audit, zone_scan};

const CHANGES_PER_READ: usize = 64;

/// Returns whether a table is needed to complete, prove or repeat erasures. Once the tenant is
/// erased, none of these has a user id or content. Every other table is erased.
fn is_evidence(table: &str) -> bool {
    ["attestation-keys", "uncompacted", crate::restores::TABLE].contains(&table)
        || ["erasure", "audit"].iter().any(|prefix| table.starts_with(prefix))
}

/// Ends the grace periods of the tenant's other erasures, and fails until those are hidden. They
/// store user ids until then, and their requesters still need attestations.
#[boxed_async]
pub(super) async fn finish_other_erasures(walk: Walk<'_>) -> Result<(), Blocked> {
    let (schedule, now_ms) = (Scheduled::table(walk.shared, walk.tenant), unix_ms());
    let mut scheduled = schedule.all().await?;
    scheduled.retain(|(id, _)| !id.is_tenant());
    let end = |stored: Option<Scheduled>| {
        let mut stored = stored?;
        let elapsed_ms = now_ms.saturating_sub(stored.request.requested_ms).max(1);
        stored.request.delay_ms = stored.request.delay_ms.min(elapsed_ms);
        stored.period_ms = 0;
        Some(stored)
    };
    for (id, _) in &scheduled {
        schedule.update(id, end).await?;
    }
    let queue = Queue::new(walk.shared, walk.tenant);
    let (jobs, joins) = (queue.jobs.all().await?, queue.late_joins(None).await?);
    if scheduled.is_empty() && joins.is_empty() && jobs.iter().all(|(id, _)| id.is_tenant()) {
        return Ok(());
    }
    Err(Blocked::by(None, "other erasures of the tenant are unfinished"))
}

/// Counts the chats and their messages.
#[boxed_async]
pub(super) async fn count(walk: Walk<'_>) -> Result<Counts, Blocked> {
    let mut chats = find(walk, u64::MAX).await?;
    chats.retain(|id| id.kind.is_chat());
    let mut counts = Counts { conversations: chats.len() as u64, messages: 0 };
    for batch in chats.chunks(READS_MAX) {
        let reads: Vec<_> = batch.iter().map(|id| walk.count(*id)).collect();
        counts.messages += try_join_all(reads).await?.iter().sum::<u64>();
    }
    Ok(counts)
}

/// Erases everything but the evidence. Skips the conversations that are in `done`, or were closed
/// and last changed before `done_ms`.
#[boxed_async]
pub(super) async fn clear(
    walk: Walk<'_>,
    done_ms: u64,
    done: &mut BTreeSet<ConversationId>,
) -> Result<(), Blocked> {
    // Consumers and requests in flight can create more conversations during a pass.
    loop {
        let mut rest = find(walk, done_ms).await?;
        rest.retain(|id| !done.contains(id));
        if rest.is_empty() {
            break;
        }
        // Subscriptions and devices go first, so that the removal of members notifies nobody.
        let (chats, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|id| id.kind.is_chat());
        for batch in others.chunks(CONVERSATIONS_AT_ONCE).chain(chats.chunks(CONVERSATIONS_AT_ONCE))
        {
            let erasures: Vec<_> = batch.iter().map(|id| empty(walk, *id)).collect();
            let results = join_all(erasures).await;
            done.extend(results.iter().flatten());
            results.into_iter().try_for_each(|result| result.map(drop))?;
        }
    }
    finish_other_erasures(walk).await?;
    walk.shared.context.forget_tenant(walk.tenant).await?;
    Ok(audit::forget_everyone(walk.shared, walk.tenant).await?)
}

/// Prepares an erased tenant for a purge: erases what has arrived since, such as a slow upload.
#[boxed_async]
pub(crate) async fn sweep_again(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let record = Records::new(shared, tenant).get(&ErasureId::of_tenant(tenant)).await?;
    let record = record.unwrap_or_default();
    let Some(hidden_ms) = record.hidden_ms else { return Ok(()) };
    if record.purged_ms.is_none() {
        clear(Walk { shared, tenant }, hidden_ms, &mut BTreeSet::new()).await?;
    } else if shared.context.regions_away(shared.zone_of(tenant)?.id).is_empty() {
        // An older copy of a region brings back objects, and withdraws the permission.
        shared.context.forget_tenant(tenant).await?;
        allow_removal(shared, tenant).await?;
    }
    Ok(())
}

pub(super) async fn allow_removal(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let Some(founding) = &shared.context.founding else { return Ok(()) };
    let marked = founding.mark_erased(tenant).await;
    marked.map_err(|reason| Refusal::new(ErrorCode::HomeUnavailable, reason))
}

#[boxed_async]
async fn empty(walk: Walk<'_>, id: ConversationId) -> Result<ConversationId, Blocked> {
    walk.close(id).await?;
    walk.scrub(id, ScrubTarget::Everything).await.map(|()| id)
}

/// Lists the conversations to erase, including all whose creation was acknowledged before the call.
#[boxed_async]
async fn find(walk: Walk<'_>, done_ms: u64) -> Result<Vec<ConversationId>, Blocked> {
    let (context, zone) = (&walk.shared.context, walk.shared.zone_of(walk.tenant)?.id);
    barrier::settled(context, zone).await?;
    let mut selections = zone_scan::conversations(context, zone)
        .map(move |id| select(walk, id, done_ms))
        .buffer_unordered(READS_MAX)
        .boxed();
    let mut found = Vec::new();
    while let Some(selected) = selections.try_next().await? {
        found.extend(selected);
    }
    Ok(found)
}

#[boxed_async]
async fn select(
    walk: Walk<'_>,
    id: Result<ConversationId, Refusal>,
    done_ms: u64,
) -> Result<Option<ConversationId>, Blocked> {
    let (id, store) = (id?, &walk.shared.context.store);
    if store.outline(id).await?.facts.is_some_and(|facts| facts.tenant != *walk.tenant) {
        return Ok(None);
    }
    let rows = store.conversation(id).await?.unwrap_or_default();
    let is_done = rows.closed.is_some() && rows.head.as_ref().is_some_and(|it| it.ts_ms < done_ms);
    Ok((!is_done && is_tenant_data(walk, id, &rows).await?).then_some(id))
}

/// The owner cannot check the tenant of a conversation that was never created, so only this function
/// protects those of other tenants.
async fn is_tenant_data(
    walk: Walk<'_>,
    id: ConversationId,
    rows: &LoadedConversation,
) -> Result<bool, Blocked> {
    let (context, tenant) = (&walk.shared.context, walk.tenant);
    let created_by = rows.facts.as_ref().map(|it| &it.tenant);
    if let Some(owner) = created_by.or(rows.closed.as_ref().map(|it| &it.tenant)) {
        return Ok(owner == tenant);
    }
    if let Some(row) = rows.entries.first() {
        if id.kind == ConversationKind::Direct {
            return Ok(row.stored.tenant == *tenant);
        }
        let table = row.stored.table.as_str();
        return Ok(context.world.table_id(tenant, table) == Some(id.root()) && !is_evidence(table));
    }
    if !rows.listed.is_empty() {
        return Ok(context.world.is_directory_of(tenant, id));
    }
    if id.kind != ConversationKind::Direct {
        return Ok(false);
    }
    // A block is recorded in the direct conversation even if the two users never opened it.
    let mut after_ver = 0;
    loop {
        let changes = context.store.changes(id, after_ver, CHANGES_PER_READ).await?;
        for change in &changes {
            if let Event::Blocked(block) = &change.event {
                return Ok(id.is_direct_of(tenant, &block.by, &block.user));
            }
        }
        let Some(last) = changes.last() else { return Ok(false) };
        after_ver = last.ver;
    }
}
