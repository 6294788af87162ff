//! The id of a webhook from release 0.2.0 lacks the hash of its creator, by which a block covers its
//! messages. They carry an [alias](wire::command::Draft::sender_alias) with that hash instead, which
//! this module adds to the messages that earlier releases stored.

use std::collections::BTreeMap;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use serde::Deserialize;
use wire::command::{Actor, Answer, MeshCommand, Refusal, ScrubTarget};
use wire::{ConversationId, ErrorCode, ShardId, TenantId, UserId};

use crate::context::ServiceContext;
use crate::owners::unavailable;
use crate::table::Table;
use crate::{audit, unexpected_answer};

/// The table that lists the webhooks of each conversation.
pub const HOOKS_TABLE: &str = "hooks/incoming";
/// The key that records that all of a tenant's messages have their aliases.
const DONE_KEY: &str = "done";
const PAGE_ENTRIES: u16 = 1_000;
const REPLICATION_POLL: Duration = Duration::from_millis(500);

/// The part of an entry of [`HOOKS_TABLE`] that determines the alias.
#[derive(Deserialize)]
struct Hook {
    id: String,
    created_by: UserId,
}

/// Returns the alias of a webhook, or `None` if its id has the hash.
#[must_use]
pub fn alias(id: &str, creator: &UserId) -> Option<UserId> {
    sender(&creator.hook_id(id)).filter(|_| id.len() == 16)
}

fn sender(id: &str) -> Option<UserId> {
    UserId::new(format!("{}{id}", UserId::HOOK_PREFIX)).ok()
}

/// Returns the table of aliases by sender, for the messages that a moderator has yet to release.
#[must_use]
pub fn table(context: &ServiceContext, tenant: &TenantId) -> Table {
    context.table(tenant, "hooks/aliases")
}

/// Adds the aliases to a tenant's stored messages, if `shard` has its webhooks and no earlier call
/// has completed.
///
/// # Errors
/// Those of a [`Table`] and of a scrub. The call can be repeated.
#[boxed_async]
pub async fn backfill(
    context: &ServiceContext,
    tenant: &TenantId,
    shard: ShardId,
) -> Result<(), Refusal> {
    let id = context.world.table_id(tenant, HOOKS_TABLE).filter(|id| id.shard == shard);
    let Some(id) = id else { return Ok(()) };
    let aliases = table(context, tenant);
    if aliases.get::<bool>(DONE_KEY).await?.is_some() {
        return Ok(());
    }
    // A tenant that never had a webhook, or that has been erased, gets no further table.
    let rows = context.store.conversation(id).await.map_err(|_| unavailable())?;
    if rows.is_none_or(|rows| rows.closed.is_some()) {
        return Ok(());
    }
    for (hook, (conversation, alias)) in list(context, tenant).await? {
        aliases.put(hook.as_str(), &alias).await?;
        scrub(context, tenant, conversation, ScrubTarget::Alias { hook, alias }).await?;
    }
    aliases.put(DONE_KEY, &true).await
}

/// Returns the conversation and alias of each webhook that needs one. Only the audit log has those
/// that were deleted, and the first creator of those that were taken over.
#[boxed_async]
async fn list(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<BTreeMap<UserId, (ConversationId, UserId)>, Refusal> {
    let mut hooks = BTreeMap::new();
    let mut add = |conversation: &str, id: &str, creator: &UserId| {
        let place = conversation.parse::<ConversationId>().ok().zip(alias(id, creator));
        hooks.extend(sender(id).zip(place));
    };
    for (conversation, listed) in context.table(tenant, HOOKS_TABLE).list::<Vec<Hook>>("").await? {
        for hook in listed {
            add(&conversation, &hook.id, &hook.created_by);
        }
    }
    let mut after = None;
    loop {
        let page = audit::page(context, tenant, after.as_ref(), PAGE_ENTRIES).await?;
        after = page.get(usize::from(PAGE_ENTRIES) - 1).map(|(id, _)| id.clone());
        for (_, audit::Entry { by, action, detail, .. }) in page {
            let text = |name: &str| detail[name].as_str().unwrap_or_default();
            if let Some(by) = by.filter(|by| action == "hook.create" && !by.is_erased()) {
                add(text("conversation_id"), text("hook_id"), &by);
            }
        }
        if after.is_none() {
            return Ok(hooks);
        }
    }
}

#[boxed_async]
async fn scrub(
    context: &ServiceContext,
    tenant: &TenantId,
    id: ConversationId,
    target: ScrubTarget,
) -> Result<(), Refusal> {
    let actor = Actor { tenant: tenant.clone(), user: UserId::erased(), device: None };
    let mut remaining = Some(Bytes::new());
    while let Some(cursor) = remaining {
        let command = MeshCommand::Scrub { target: target.clone(), cursor, barred: Vec::new() };
        let answer = match context.command(id, actor.clone(), command).await {
            Err(refusal) if refusal.code == ErrorCode::NotFound => return Ok(()),
            answer => answer?,
        };
        let Answer::Scrubbed { next, is_waiting, .. } = answer else {
            return Err(unexpected_answer());
        };
        if is_waiting {
            tokio::time::sleep(REPLICATION_POLL).await;
        }
        remaining = next;
    }
    Ok(())
}
