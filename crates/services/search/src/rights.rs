//! Reads the conversations that a caller may search, and the users they block, from the caller's
//! own stream. That stream may lag behind a conversation, so this only narrows the search; `page`
//! decides what is shown.

use std::time::Duration;

use service::{ServiceContext, listing};
use tokio::time::{Instant, timeout};
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, ConversationKind, ErrorCode, TenantId, UserId};

use crate::engine::Readable;
use crate::index::search_unavailable;

/// A search continues without a shard owner that takes longer than this to respond.
pub(crate) const OWNER_TIMEOUT: Duration = Duration::from_secs(4);
/// A search by `app:` covers this many conversations. OpenSearch accepts 65,536 terms in a query.
const LISTED_MAX: usize = 60_000;

pub(crate) struct Rights {
    pub(crate) conversations: Vec<Readable>,
    pub(crate) blocked: Vec<UserId>,
    /// `false` if the stream's owner did not respond and the data was read from this region's rows
    /// instead, or if the list is truncated.
    pub(crate) are_current: bool,
}

impl Rights {
    /// `only` is the conversation to which the search is limited, if any.
    pub(crate) async fn load(
        context: &ServiceContext,
        actor: &Actor,
        only: Option<ConversationId>,
    ) -> Result<Self, Refusal> {
        if actor.is_app() {
            return Box::pin(Self::of_app(context, actor, only)).await;
        }
        let stream = context
            .world
            .user_stream_id(&actor.tenant, &actor.user)
            .ok_or_else(search_unavailable)?;
        let queries = async {
            tokio::try_join!(joined(context, stream, actor), blocked(context, stream, actor))
        };
        if let Ok(Ok((conversations, blocked))) = timeout(OWNER_TIMEOUT, Box::pin(queries)).await {
            return Ok(Self { conversations, blocked, are_current: true });
        }
        let rows =
            context.store.local().conversation(stream).await.map_err(|_| search_unavailable())?;
        let rows = rows.unwrap_or_default();
        let joined = rows.inbox.iter().filter(|row| !row.left);
        let conversations =
            joined.map(|row| Readable { conversation: row.conversation, from_seq: row.joined_seq });
        let blocked =
            rows.blocks.into_iter().filter(|row| row.active).map(|row| row.user).collect();
        Ok(Self { conversations: conversations.collect(), blocked, are_current: false })
    }

    /// The tenant's backend reads every conversation, and its stream lists none.
    async fn of_app(
        context: &ServiceContext,
        app: &Actor,
        only: Option<ConversationId>,
    ) -> Result<Self, Refusal> {
        let (ids, are_current) = match only {
            Some(id) => {
                context.query(id, Some(app.clone()), Query::Membership).await?;
                (vec![id], true)
            }
            None => all_of_tenant(context, &app.tenant).await?,
        };
        let conversations =
            ids.into_iter().map(|conversation| Readable { conversation, from_seq: 1 });
        Ok(Self { conversations: conversations.collect(), blocked: Vec::new(), are_current })
    }

    /// Rejects a search in a direct conversation of other users, as every other route does.
    pub(crate) async fn check_direct(
        &self,
        context: &ServiceContext,
        actor: &Actor,
        id: ConversationId,
    ) -> Result<(), Refusal> {
        if id.kind != ConversationKind::Direct
            || self.conversations.iter().any(|readable| readable.conversation == id)
        {
            return Ok(());
        }
        // The caller's stream may not list a new conversation yet.
        let view = context.query(id, Some(actor.clone()), Query::View { members_after: None });
        match timeout(OWNER_TIMEOUT, Box::pin(view)).await {
            Ok(Err(refusal)) if refusal.code == ErrorCode::NotFound => Err(refusal),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Returns a tenant's conversations, and whether the list is complete.
async fn all_of_tenant(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<(Vec<ConversationId>, bool), Refusal> {
    let (mut ids, mut cursor, started) = (Vec::new(), None, Instant::now());
    loop {
        let page = listing::page(context, tenant, u16::MAX, cursor).await?;
        ids.extend(page.conversations.iter().map(|entry| entry.conversation_id));
        cursor = page.next;
        if cursor.is_none() || ids.len() >= LISTED_MAX || started.elapsed() > OWNER_TIMEOUT {
            return Ok((ids, cursor.is_none()));
        }
    }
}

async fn joined(
    context: &ServiceContext,
    stream: ConversationId,
    actor: &Actor,
) -> Result<Vec<Readable>, Refusal> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let answer = context.query(stream, Some(actor.clone()), Query::Inbox { after, limit: 0 });
        let Answer::Inbox { lines, next, .. } = answer.await? else {
            return Err(search_unavailable());
        };
        for item in lines {
            all.push(Readable { conversation: item.conversation, from_seq: item.joined_seq });
        }
        if next.is_none() {
            return Ok(all);
        }
        after = next;
    }
}

async fn blocked(
    context: &ServiceContext,
    stream: ConversationId,
    actor: &Actor,
) -> Result<Vec<UserId>, Refusal> {
    let answer =
        context.query(stream, Some(actor.clone()), Query::Person { user: actor.user.clone() });
    let Answer::Person(person) = answer.await? else { return Err(search_unavailable()) };
    Ok(person.private.map(|private| private.blocked).unwrap_or_default())
}
