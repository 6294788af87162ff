//! Reads the conversations that a caller may search, and the users they block, from the caller's
//! own stream. That stream may lag behind a conversation, so this only narrows the search; `page`
//! decides what is shown.

use std::time::Duration;

use service::ServiceContext;
use tokio::time::timeout;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, ConversationKind, ErrorCode, UserId};

use crate::engine::Readable;
use crate::index::search_unavailable;

/// A search continues without a shard owner that takes longer than this to respond.
pub(crate) const OWNER_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct Rights {
    pub(crate) conversations: Vec<Readable>,
    pub(crate) blocked: Vec<UserId>,
    /// `false` if the stream's owner did not respond and the data was read from this region's rows
    /// instead.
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

    /// The tenant's backend reads every conversation, so without `only` it needs no list.
    async fn of_app(
        context: &ServiceContext,
        app: &Actor,
        only: Option<ConversationId>,
    ) -> Result<Self, Refusal> {
        let mut conversations = Vec::new();
        if let Some(conversation) = only {
            context.query(conversation, Some(app.clone()), Query::Membership).await?;
            conversations.push(Readable { conversation, from_seq: 1 });
        }
        Ok(Self { conversations, blocked: Vec::new(), are_current: true })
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
