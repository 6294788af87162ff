//! The invite links that are paused because their creator was signed out or cannot use their account.

use boxed_async::boxed_async;
use conversation::rights::Action;
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use wire::change::{Authority, Invite};
use wire::client::rights::{InviteEntry, PausedInvitesResponse};
use wire::command::{Actor, Administration, Answer, MeshCommand, Query, Refusal};
use wire::limits::CONVERSATIONS_PAGE_MAX;
use wire::revocation::Grant;
use wire::{ConversationId, ErrorCode, Subject, TenantId};

use crate::administration::AUDIT_ACTION;
use crate::call::{Call, Reply};
use crate::context::ServiceContext;
use crate::suspensions::Barred;
use crate::{audit, bad_request, listing, revocations, unexpected_answer};

const CONCURRENT_READS: usize = 16;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    /// The number of conversations that a page examines.
    limit: Option<u16>,
    cursor: Option<String>,
}

/// `GET /v1/paused-invites`
#[boxed_async]
pub async fn list(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    call.require(Action::AdministerGroups)?;
    let PageQuery { limit, cursor } = call.parameters()?;
    let (tenant, limit) = (&call.head.tenant, limit.unwrap_or(CONVERSATIONS_PAGE_MAX));
    if !(1..=CONVERSATIONS_PAGE_MAX).contains(&limit) {
        return Err(bad_request(format!("limit must be between 1 and {CONVERSATIONS_PAGE_MAX}")));
    }
    let mut page =
        listing::page(context, tenant, limit, cursor.filter(|it| !it.is_empty())).await?;
    page.conversations.retain(|it| it.kind.has_roles());
    let barred = Barred::load_with_bots(context, tenant).await?;
    let mut invites = Vec::new();
    for batch in page.conversations.chunks(CONCURRENT_READS) {
        let reads: Vec<_> = batch
            .iter()
            .map(|it| paused_in(context, tenant, &barred, it.conversation_id))
            .collect();
        invites.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(Reply::json(200, &PausedInvitesResponse { invites, next: page.next }))
}

/// `POST /v1/groups/{id}/invites/{invite_id}/resume`, for an admin of the group or of the tenant.
#[boxed_async]
pub async fn resume(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let (actor, key) = (call.actor()?, InviteEntry::parse_id(call.path(1)?));
    let id = context.conversation(&actor.tenant, call.path(0)?)?;
    let (authority, reader) = if call.require(Action::AdministerGroups).is_ok() {
        // This rejects the group of another tenant.
        context.query(id, Some(actor.clone()), Query::Listing { is_admin: true }).await?;
        (Authority::TenantAdmin, None)
    } else {
        (Authority::Member, Some(actor.clone()))
    };
    let found = read(context, id, reader).await?.into_iter().find(|it| Some(it.key) == key);
    let Invite { key, by, .. } =
        found.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such invite"))?;
    if Barred::load_with_bots(context, &actor.tenant).await?.has_user(&actor.tenant, &by) {
        let message = "its creator cannot use their account; create another link";
        return Err(Refusal::new(ErrorCode::Conflict, message));
    }
    // An edge accepts the creator's own token briefly after its revocation.
    let generation = if by == actor.user {
        call.grant()?.generation
    } else {
        revocations::generation(context, &actor.tenant, &Subject::of(&actor.tenant, &by)).await?
    };
    let change = Administration::ResumeInvite { key, generation };
    let command = MeshCommand::Administer { authority, change, barred: Vec::new() };
    let apply = Box::pin(context.command(id, actor.clone(), command));
    let detail = json!({"conversation_id": id, "invite": "resumed"});
    audit::perform(context, &actor, AUDIT_ACTION, detail, apply).await?;
    Ok(Reply::empty())
}

#[boxed_async]
async fn paused_in(
    context: &ServiceContext,
    tenant: &TenantId,
    barred: &Barred,
    id: ConversationId,
) -> Result<Vec<InviteEntry>, Refusal> {
    let invites = match read(context, id, None).await {
        // The group was erased after the scan.
        Err(refusal) if refusal.code == ErrorCode::NotFound => Vec::new(),
        read => read?,
    };
    let mut paused = Vec::new();
    for invite in invites {
        let cutoffs = revocations::find(context, tenant, &Subject::of(tenant, &invite.by)).await?;
        let grant = Grant::new(invite.granted_ms(), invite.generation, None);
        if barred.has_user(tenant, &invite.by) || cutoffs.is_some_and(|it| it.revokes(&grant)) {
            paused.push(InviteEntry::new(id, &invite, true));
        }
    }
    Ok(paused)
}

#[boxed_async]
async fn read(
    context: &ServiceContext,
    id: ConversationId,
    reader: Option<Actor>,
) -> Result<Vec<Invite>, Refusal> {
    let Answer::Invites(invites) = context.query(id, reader, Query::Invites).await? else {
        return Err(unexpected_answer());
    };
    Ok(invites)
}
