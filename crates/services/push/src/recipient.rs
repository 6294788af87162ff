//! Reads the data needed for a push to one user. Every query runs as that user, so a push never
//! reveals more than they may read.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;
use service::Table;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::change::ThreadState;
use wire::command::{Actor, Answer, InboxItem, PersonView, PrivateData, Query, Refusal};
use wire::message::{Body, Message};
use wire::person::PushPreview;
use wire::{ConversationId, ErrorCode, UserId};

use crate::budget::Class;
use crate::notification::{Content, Kind, Notification, with_names};
use crate::policy;
use crate::registration::Devices;
use crate::retry_queue::RetryQueue;
use crate::schedule::Candidate;
use crate::shared::{Shared, decode_error, retrying, unavailable};
use crate::user_state::UserState;

/// Maximum time for which pushes still show a display name that was replaced.
const NAME_TTL: Duration = Duration::from_secs(2);
/// Maximum number of mentions in a preview whose display names are looked up.
const NAMED_MENTIONS_MAX: usize = 16;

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
    pub(crate) class: Class,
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
        let (private, item) = tokio::try_join!(self.private(), self.inbox_item(conversation, 0))?;
        let settings = item.map(|item| item.settings).unwrap_or_default();
        let states = self.thread_states(conversation, missed).await?;
        let with_thread = |it| policy::with_thread_state(it, user, &states, &private.blocked);
        let missed: Vec<_> = missed.iter().filter_map(with_thread).collect();
        let chosen = policy::choose(&missed, user, settings, &private.blocked, unix_ms());
        Ok(chosen.map(|it| ChosenMessage {
            conversation,
            seq: it.seq,
            class: it.class(conversation, user),
            preview: private.settings.push_preview,
        }))
    }

    /// Returns the user's states of the threads of these messages.
    pub(crate) async fn thread_states(
        &self,
        conversation: ConversationId,
        messages: &[Candidate],
    ) -> Result<Vec<ThreadState>, Refusal> {
        let roots: Vec<u64> = messages.iter().filter_map(|it| it.thread).collect();
        if roots.is_empty() {
            return Ok(Vec::new());
        }
        let query = Query::ThreadStates { conversation, roots: Some(roots) };
        let answer = self.query_user_stream(&self.actor.user, query).await?;
        if let Answer::ThreadStates(states) = answer { Ok(states) } else { Err(decode_error()) }
    }

    /// Builds the notification. Returns `None` if the message has since been read or deleted, or if
    /// the user has left.
    pub(crate) async fn compose(
        &self,
        kind: Kind,
        chosen: &ChosenMessage,
    ) -> Result<Option<Notification>, Refusal> {
        let ChosenMessage { conversation, seq, preview, .. } = *chosen;
        let (message, inbox) = tokio::try_join!(self.message(conversation, seq), self.inbox())?;
        // A new member's inbox may not contain the conversation yet.
        let item = inbox.iter().find(|item| item.conversation == conversation);
        let is_unread = item.is_none_or(|item| item.read_seq < seq);
        // The cursor of a reply's thread was checked when it was chosen.
        let Some(message) = message.filter(|it| is_unread || it.draft.thread.is_some()) else {
            return Ok(None);
        };
        let content = self.content(item.and_then(|it| it.name.as_deref()), &message).await?;
        // A badge of 0 would clear the notification on iOS.
        let badge = policy::badge(&inbox, unix_ms()).max(1);
        let mut notification = Notification::new(kind, conversation, seq, badge, content);
        notification.thread = message.draft.thread;
        if kind.own_subject().is_none() {
            let external_id = self.shared.context.external_id(&self.actor.tenant, conversation);
            notification.external_id = external_id.await?.map(Into::into);
        }
        Ok(Some(notification.limited_to(preview)))
    }

    /// Returns whether the zone and the tenant allow message text in a push.
    pub(crate) fn allows_text(&self) -> bool {
        matches!(self.shared.preview(&self.actor.tenant), Some((_, PushPreview::Full)))
    }

    pub(crate) fn receives_text(&self, notification: &Notification) -> bool {
        notification.content.body.is_some() && self.allows_text()
    }

    /// Returns the full preview of a message, with display names instead of user ids.
    pub(crate) async fn content(
        &self,
        group: Option<&str>,
        message: &Message,
    ) -> Result<Content, Refusal> {
        let Some(text) = message.draft.body.text() else { return Ok(Content::default()) };
        let mut users: Vec<_> = message.draft.mentions.iter().collect();
        users.retain(|user| !user.is_everyone() && text.contains(user.as_str()));
        users.truncate(NAMED_MENTIONS_MAX);
        let lookups: Vec<_> = users.iter().map(|user| self.mentioned_name(user)).collect();
        let (sender, found) =
            tokio::join!(self.display_name_of(&message.sender), join_all(lookups));
        let mut names = Vec::new();
        for (user, name) in users.into_iter().zip(found) {
            names.push((user.as_str(), name?));
        }
        let sender = message.username().map(str::to_owned).map_or(sender, Ok)?;
        let content = Content::new(group, &sender, &Body::Text(with_names(text, &names)));
        Ok(Content { edited_ms: message.revision.as_ref().map(|it| it.ts_ms), ..content })
    }

    /// Updates the user's state, and returns the result of the `change` that was stored.
    pub(crate) async fn update_state<T: Default>(
        &self,
        change: impl Fn(&mut UserState) -> T,
    ) -> Result<T, Refusal> {
        retrying(|| self.try_update_state(&change)).await
    }

    pub(crate) async fn try_update_state<T: Default>(
        &self,
        change: &impl Fn(&mut UserState) -> T,
    ) -> Result<T, Refusal> {
        let mut result = T::default();
        let update = |state: Option<UserState>| {
            let mut state = state.unwrap_or_default();
            state.user = Some(self.actor.user.clone());
            result = change(&mut state);
            Ok(Some(state))
        };
        self.table.update(UserState::KEY, update).await?;
        Ok(result)
    }

    /// Returns the most recently active conversations. Only these count towards the badge.
    pub(crate) async fn inbox(&self) -> Result<Vec<InboxItem>, Refusal> {
        let answer = self.query_user_stream(&self.actor.user, Query::Badges).await?;
        if let Answer::Recent { lines, .. } = answer { Ok(lines) } else { Err(decode_error()) }
    }

    pub(crate) async fn message(
        &self,
        conversation: ConversationId,
        seq: u64,
    ) -> Result<Option<Message>, Refusal> {
        let mut page = self.history(conversation, Some(seq - 1), 1).await?;
        // If the message has expired, the page starts at a later one.
        Ok(page.pop().map(|(_, message)| message).filter(|it| it.seq == seq))
    }

    /// Returns a page of messages with their times, omitting deleted ones. Without `after`, this is
    /// the newest page.
    pub(crate) async fn history(
        &self,
        conversation: ConversationId,
        after: Option<u64>,
        limit: u16,
    ) -> Result<Vec<(u64, Message)>, Refusal> {
        const UNREADABLE: [ErrorCode; 3] =
            [ErrorCode::NotAMember, ErrorCode::NotFound, ErrorCode::Erased];
        let query = Query::History { before: None, after, limit, notes: false };
        let answer =
            match self.shared.context.query(conversation, Some(self.actor.clone()), query).await {
                Err(refusal) if UNREADABLE.contains(&refusal.code) => return Ok(Vec::new()),
                answer => answer?,
            };
        let Answer::History { messages, .. } = answer else { return Err(decode_error()) };
        let page = messages.iter().filter_map(|it| Some((it.ts_ms, it.event.message()?.clone())));
        Ok(page.filter(|(_, message)| !message.is_deleted()).collect())
    }

    /// Returns the highest seq that an attended device of the user has received.
    pub(crate) async fn received_seq(&self, conversation: ConversationId) -> Result<u64, Refusal> {
        let receipts =
            self.shared.context.store.delivered(conversation, Some(self.actor.user.clone()));
        let receipts = receipts.await.map_err(unavailable)?;
        Ok(receipts.iter().filter(|it| !it.away).map(|it| it.seq).max().unwrap_or(0))
    }

    /// Returns one item of the inbox. With `limit` 0, it is served from memory and has no counts.
    pub(crate) async fn inbox_item(
        &self,
        conversation: ConversationId,
        limit: u16,
    ) -> Result<Option<InboxItem>, Refusal> {
        // There is no query for a single inbox item, so start a page just before this conversation.
        let before = u128::from_be_bytes(conversation.unique).checked_sub(1);
        let after = before.map(|it| ConversationId { unique: it.to_be_bytes(), ..conversation });
        let answer =
            self.query_user_stream(&self.actor.user, Query::Inbox { after, limit }).await?;
        let Answer::Inbox { lines, .. } = answer else { return Err(decode_error()) };
        Ok(lines.into_iter().find(|item| item.conversation == conversation))
    }

    /// Returns the user's settings and blocks.
    pub(crate) async fn private(&self) -> Result<PrivateData, Refusal> {
        self.person(&self.actor.user).await?.private.ok_or_else(decode_error)
    }

    /// A message can mention any id, so this applies the recipient's right to see the profile.
    async fn mentioned_name(&self, user: &UserId) -> Result<String, Refusal> {
        let context = &self.shared.context;
        let name = self.display_name_of(user).await?;
        if name == user.as_str() || context.world.shows_directory(&self.actor) {
            return Ok(name);
        }
        let profile = service::profiles::read(context, &self.actor, &[], user).await;
        let is_visible = profile.is_ok_and(|it| !it.display_name.is_empty());
        Ok(if is_visible { name } else { user.to_string() })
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
