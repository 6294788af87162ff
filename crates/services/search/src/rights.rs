//! Where a caller searches, and whom they block, from their own stream. That may lag behind a
//! conversation, so this only narrows a search: `page` decides what is shown.

use std::time::Duration;

use service::Site;
use tokio::time::timeout;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, UserId};

use crate::engine::Readable;
use crate::index::not_now;

/// A search goes on without an owner that takes longer.
pub(crate) const OWNER_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct Rights {
    pub(crate) conversations: Vec<Readable>,
    pub(crate) blocked: Vec<UserId>,
    /// False when they come from this region's rows, because the stream's owner does not answer.
    pub(crate) are_current: bool,
}

impl Rights {
    pub(crate) async fn of(site: &Site, actor: &Actor) -> Result<Self, Refusal> {
        let stream = site.world.user_stream_id(&actor.tenant, &actor.user).ok_or_else(not_now)?;
        let asked =
            async { tokio::try_join!(joined(site, stream, actor), blocked(site, stream, actor)) };
        if let Ok(Ok((conversations, blocked))) = timeout(OWNER_TIMEOUT, Box::pin(asked)).await {
            return Ok(Self { conversations, blocked, are_current: true });
        }
        let rows = site.store.here().conversation(stream).await.map_err(|_| not_now())?;
        let rows = rows.unwrap_or_default();
        let joined = rows.inbox.iter().filter(|row| !row.left);
        let conversations =
            joined.map(|row| Readable { conversation: row.conversation, from_seq: row.joined_seq });
        let blocked =
            rows.blocks.into_iter().filter(|row| row.active).map(|row| row.user).collect();
        Ok(Self { conversations: conversations.collect(), blocked, are_current: false })
    }
}

async fn joined(
    site: &Site,
    stream: ConversationId,
    actor: &Actor,
) -> Result<Vec<Readable>, Refusal> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let answer = site.query(stream, Some(actor.clone()), Query::Inbox { after, limit: 0 });
        let Answer::Inbox { lines, next, .. } = answer.await? else { return Err(not_now()) };
        for line in lines {
            all.push(Readable { conversation: line.conversation, from_seq: line.joined_seq });
        }
        if next.is_none() {
            return Ok(all);
        }
        after = next;
    }
}

async fn blocked(
    site: &Site,
    stream: ConversationId,
    actor: &Actor,
) -> Result<Vec<UserId>, Refusal> {
    let answer =
        site.query(stream, Some(actor.clone()), Query::Person { user: actor.user.clone() });
    let Answer::Person(person) = answer.await? else { return Err(not_now()) };
    Ok(person.private.map(|private| private.blocked).unwrap_or_default())
}
