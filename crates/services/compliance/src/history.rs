//! Reads conversations and files for legal holds and takeouts. Reads go through the owner, so they
//! return nothing that is deleted, edited away or expired.

use std::collections::BTreeSet;
use std::sync::Arc;

use conversation::{named_users, remove_user};
use service::{Body, ServiceContext};
use wire::change::{Change, Event};
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::HISTORY_PAGE_MAX;
use wire::service::{CallHead, Caller};
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

use crate::archive::found;
use crate::barrier::Blocked;
use crate::{Shared, erasure_queue};

/// The consumer that records memberships in the user streams.
pub(crate) const INBOX_CONSUMER: &str = "notes";

/// The users and conversations whose erasure is in progress. Their rows can still be read.
pub(crate) struct Erasing {
    tenant: TenantId,
    users: BTreeSet<Subject>,
    conversations: BTreeSet<ConversationId>,
}

impl Erasing {
    /// Returns the unfinished erasures that took effect before `before_ms`.
    pub(crate) async fn before(
        shared: &Shared,
        tenant: &TenantId,
        before_ms: u64,
    ) -> Result<Self, Refusal> {
        let mut pending = Box::pin(erasure_queue::pending(shared, tenant)).await?;
        pending.retain(|(_, effective_ms)| *effective_ms < before_ms);
        Ok(Self {
            tenant: tenant.clone(),
            users: pending.iter().filter_map(|(id, _)| id.subject()).collect(),
            conversations: pending.iter().filter_map(|(id, _)| id.conversation()).collect(),
        })
    }

    /// Hides nothing, for the reads of an erasure itself.
    pub(crate) fn none(tenant: &TenantId) -> Self {
        Self { tenant: tenant.clone(), users: BTreeSet::new(), conversations: BTreeSet::new() }
    }

    /// Removes from a change what the erasures will remove from the store.
    pub(crate) fn apply(&self, change: &mut Change) {
        let is_erased = |user: &UserId| self.users.contains(&Subject::of(&self.tenant, user));
        if self.conversations.contains(&change.conversation) {
            change.event = Event::hidden();
        } else if !self.users.is_empty() {
            if author(&change.event).is_some_and(is_erased) {
                change.event = Event::hidden();
            }
            for user in named_users(&change.event).into_iter().filter(is_erased) {
                remove_user(&mut change.event, change.ver, &user);
            }
        }
    }
}

/// Pages through the changes of a conversation, up to its head at the time of the first read.
pub(crate) struct History {
    id: ConversationId,
    after_ver: u64,
    end_ver: u64,
    /// If set, the changes of other authors may be skipped.
    author: Option<UserId>,
    erasing: Arc<Erasing>,
}

impl History {
    pub(crate) fn new(id: ConversationId, after_ver: u64, erasing: Arc<Erasing>) -> Self {
        Self { id, after_ver, end_ver: u64::MAX, author: None, erasing }
    }

    /// Reads only the parts of a conversation that may have changes of this [author].
    pub(crate) fn of_author(id: ConversationId, author: UserId, erasing: Arc<Erasing>) -> Self {
        Self { author: Some(author), ..Self::new(id, 0, erasing) }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.after_ver >= self.end_ver
    }

    /// Returns the next page, which is never empty.
    pub(crate) async fn next_page(
        &mut self,
        context: &ServiceContext,
    ) -> Result<Option<Vec<Change>>, Refusal> {
        if self.is_at_end() {
            return Ok(None);
        }
        let after_ver = self.after_ver;
        let query = match self.author.clone() {
            Some(user) => Query::ChangesOf { user, after_ver },
            None => Query::Changes { after_ver, limit: HISTORY_PAGE_MAX },
        };
        let Some(answer) = found(context.query(self.id, None, query).await)? else {
            return Ok(None);
        };
        let incomplete = || Refusal::new(ErrorCode::HomeUnavailable, "the history is incomplete");
        let Answer::Changes { changes, head_ver } = answer else { return Err(incomplete()) };
        self.end_ver = self.end_ver.min(head_ver);
        if self.is_at_end() {
            return Ok(None);
        }
        self.after_ver = changes.last().ok_or_else(incomplete)?.change.ver;
        let mut page: Vec<Change> = changes.into_iter().map(|it| it.change.into_change()).collect();
        page.iter_mut().for_each(|change| self.erasing.apply(change));
        Ok(Some(page))
    }
}

/// Waits until a consumer has processed everything that the tenant's zone has acknowledged.
pub(crate) async fn wait_for_consumer(
    shared: &Shared,
    tenant: &TenantId,
    name: &'static str,
) -> Result<(), Refusal> {
    let Some(zone) = shared.context.world.zone_of(tenant) else { return Ok(()) };
    Box::pin(shared.context.wait_for_consumers(zone.id, &[name])).await
}

/// Returns the conversations that the user of a stream is or was in.
pub(crate) async fn conversations_of(
    shared: &Shared,
    stream: ConversationId,
) -> Result<Vec<ConversationId>, Refusal> {
    let (context, store) = (&shared.context, &shared.context.store);
    // The owner answers a read only after it has projected all earlier changes in its region.
    context.query(stream, None, Query::Changes { after_ver: 0, limit: 1 }).await?;
    let lease = store.lease(stream.shard).await.map_err(Blocked::from)?;
    let region =
        lease.acting.map_or(context.world.serving_home(&stream.shard), |acting| acting.region);
    let rows = store.at(region).inbox(stream).await.map_err(Blocked::from)?;
    Ok(rows.into_iter().map(|row| row.conversation).collect())
}

/// Returns the user whose message or reaction an event contains.
pub(crate) fn author(event: &Event) -> Option<&UserId> {
    if let Event::Revised(revised) = event {
        return Some(&revised.message.sender);
    }
    if let Event::Reacted(reacted) = event {
        return reacted.reactor();
    }
    event.message().map(|message| &message.sender)
}

pub(crate) enum File {
    Intact {
        body: Body,
        bytes: u64,
    },
    /// It does not exist, or the reader may not read it.
    Absent,
    /// It is missing or damaged in every region.
    Lost,
}

/// Streams a file from the media service. Fails while the file's media nodes are down.
pub(crate) async fn read_file(
    context: &ServiceContext,
    tenant: &TenantId,
    media_id: &str,
    reader: Option<Actor>,
) -> Result<File, Refusal> {
    let head = CallHead {
        caller: reader.map(|actor| Caller { actor, roles: Vec::new() }),
        path: vec![media_id.to_owned()],
        ..CallHead::new("media", "read", tenant.clone())
    };
    let Some(reply) = found(context.call(head, service::body("")).await)? else {
        return context.require_disabled("media", tenant, None).await.map(|()| File::Absent);
    };
    let length = reply.headers.iter().find(|(name, _)| name == "content-length");
    let bytes = length.and_then(|(_, value)| value.parse::<u64>().ok()).unwrap_or_default();
    Ok(match reply.status {
        204 => File::Absent,
        410 => File::Lost,
        _ => File::Intact { body: reply.body, bytes },
    })
}
