//! Reads the data needed for a push to one user. Every query runs as that user, so a push never
//! reveals more than they may read.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use service::Table;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::{Actor, Answer, InboxItem, PersonView, Query, Refusal};
use wire::limits::INBOX_PAGE_MAX;
use wire::message::Message;
use wire::person::{ConversationSettings, PushPreview};
use wire::{ConversationId, ErrorCode, UserId};

use crate::notification::{Content, Kind, Notification};
use crate::policy;
use crate::registration::Devices;
use crate::retry_queue::RetryQueue;
use crate::schedule::Candidate;
use crate::shared::{Shared, decode_error, unavailable};
use crate::user_state::UserState;

/// Maximum time for which pushes still show a display name that was replaced.
const NAME_TTL: Duration = Duration::from_secs(2);

pub(crate) struct Recipient {
    pub(crate) shared: Arc<Shared>,
    pub(crate) actor: Actor,
    pub(crate) table: Table,
}

/// The push service's entries in a user's table.
pub(crate) struct Entries {
    pub(crate) devices: Devices,
    pub(crate) state: UserState,
    pub(crate) queue: Option<RetryQueue>,
}

/// The message that a user is to be notified of.
pub(crate) struct ChosenMessage {
    conversation: ConversationId,
    pub(crate) seq: u64,
    preview: PushPreview,
}

impl Recipient {
    pub(crate) fn new(shared: Arc<Shared>, actor: Actor) -> Self {
        Self { table: shared.context.user_table(&actor.tenant, &actor.user), shared, actor }
    }

    pub(crate) async fn entries(&self) -> Result<Entries, Refusal> {
        metrics::counter!("hearth_push_lookups_total").increment(1);
        let mut all: HashMap<String, Value> = self.table.list("push/").await?.into_iter().collect();
        Ok(Entries {
            devices: decode(all.remove(Devices::KEY))?.unwrap_or_default(),
            state: decode(all.remove(UserState::KEY))?.unwrap_or_default(),
            queue: decode(all.remove(RetryQueue::KEY))?,
        })
    }

    /// Chooses the message to notify the user of, applying suspensions, mutes and blocks. The owner
    /// of the user's stream serves these queries from memory.
    pub(crate) async fn choose(
        &self,
        conversation: ConversationId,
        missed: &[Candidate],
    ) -> Result<Option<ChosenMessage>, Refusal> {
        let user = &self.actor.user;
        if self.shared.is_suspended(&self.actor.tenant, user).await? {
            return Ok(None);
        }
        let (person, settings) = tokio::try_join!(self.person(user), self.settings(conversation))?;
        let private = person.private.ok_or_else(decode_error)?;
        let chosen = policy::choose(missed, user, settings, &private.blocked, unix_ms());
        Ok(chosen.map(|it| ChosenMessage {
            conversation,
            seq: it.seq,
            preview: private.settings.push_preview,
        }))
    }

    /// Builds the notification. Returns `None` if the message has since been read or deleted, or if
    /// the user has left.
    pub(crate) async fn compose(
        &self,
        chosen: &ChosenMessage,
    ) -> Result<Option<Notification>, Refusal> {
        let ChosenMessage { conversation, seq, preview } = *chosen;
        let (message, inbox) = tokio::try_join!(self.message(conversation, seq), self.inbox())?;
        // A new member's inbox may not contain the conversation yet.
        let item = inbox.iter().find(|item| item.conversation == conversation);
        let Some(message) = message.filter(|_| item.is_none_or(|item| item.read_seq < seq)) else {
            return Ok(None);
        };
        let sender = self.display_name_of(&message.sender).await?;
        let content =
            Content::new(item.and_then(|it| it.name.as_deref()), &sender, &message.draft.body);
        // A badge of 0 would clear the notification on iOS.
        let badge = policy::badge(&inbox, unix_ms()).max(1);
        Ok(Some(
            Notification::new(Kind::Message, conversation, seq, badge, content).limited_to(preview),
        ))
    }

    /// Returns the most recently active conversations. Only these count towards the badge.
    pub(crate) async fn inbox(&self) -> Result<Vec<InboxItem>, Refusal> {
        let query = Query::Recent { after: None, limit: INBOX_PAGE_MAX, read: Vec::new() };
        let answer = self.query_user_stream(&self.actor.user, query).await?;
        if let Answer::Recent { lines, .. } = answer { Ok(lines) } else { Err(decode_error()) }
    }

    pub(crate) async fn message(
        &self,
        conversation: ConversationId,
        seq: u64,
    ) -> Result<Option<Message>, Refusal> {
        let query = Query::History { before: None, after: Some(seq - 1), limit: 1, notes: false };
        let answer =
            match self.shared.context.query(conversation, Some(self.actor.clone()), query).await {
                Err(refusal)
                    if matches!(refusal.code, ErrorCode::NotAMember | ErrorCode::NotFound) =>
                {
                    return Ok(None);
                }
                answer => answer?,
            };
        let Answer::History { messages, .. } = answer else { return Err(decode_error()) };
        Ok(messages
            .first()
            .and_then(|it| it.event.message())
            // If the message has expired, the page starts at a later one.
            .filter(|it| it.seq == seq && !it.is_deleted())
            .cloned())
    }

    pub(crate) async fn has_received(
        &self,
        conversation: ConversationId,
        seq: u64,
    ) -> Result<bool, Refusal> {
        let receipts =
            self.shared.context.store.delivered(conversation, Some(self.actor.user.clone()));
        Ok(receipts.await.map_err(unavailable)?.iter().any(|receipt| receipt.seq >= seq))
    }

    async fn settings(
        &self,
        conversation: ConversationId,
    ) -> Result<ConversationSettings, Refusal> {
        // There is no query for a single inbox item, so start a page just before this conversation.
        let before = u128::from_be_bytes(conversation.unique).checked_sub(1);
        let after = before.map(|it| ConversationId { unique: it.to_be_bytes(), ..conversation });
        let answer =
            self.query_user_stream(&self.actor.user, Query::Inbox { after, limit: 0 }).await?;
        let Answer::Inbox { lines, .. } = answer else { return Err(decode_error()) };
        let item = lines.iter().find(|item| item.conversation == conversation);
        Ok(item.map(|item| item.settings).unwrap_or_default())
    }

    async fn display_name_of(&self, user: &UserId) -> Result<String, Refusal> {
        let (key, now) = ((self.actor.tenant.clone(), user.clone()), Instant::now());
        let load = async {
            let name = self.person(user).await.ok().map(|it| it.profile.display_name.to_string());
            Ok(name.map(|name| (name, now)))
        };
        // A failure stays cached for longer, so that an outage of the sender's home region delays
        // few pushes.
        let is_fresh = |cached: &Option<(String, Instant)>| {
            cached.as_ref().is_none_or(|(_, read_at)| now < *read_at + NAME_TTL)
        };
        let name = self.shared.names.get_matching(key, is_fresh, Box::pin(load)).await?;
        Ok(name
            .map(|(name, _)| name)
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| user.to_string()))
    }

    async fn person(&self, user: &UserId) -> Result<Box<PersonView>, Refusal> {
        let answer = self.query_user_stream(user, Query::Person { user: user.clone() }).await?;
        if let Answer::Person(person) = answer { Ok(person) } else { Err(decode_error()) }
    }

    async fn query_user_stream(&self, user: &UserId, query: Query) -> Result<Answer, Refusal> {
        let context = &self.shared.context;
        let stream = context.world.user_stream_id(&self.actor.tenant, user);
        let stream = stream.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))?;
        context.query(stream, Some(self.actor.clone()), query).await
    }
}

fn decode<T: DeserializeOwned>(value: Option<Value>) -> Result<Option<T>, Refusal> {
    value.map(serde_json::from_value).transpose().map_err(|_| decode_error())
}
