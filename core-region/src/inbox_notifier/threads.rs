//! Notifies user streams of mentions, and of replies in the threads that their users may follow.
//! Other messages cause no work here. Notes are retried until they have a response. Those for `all:`
//! in large conversations have a bounded backlog, which limits the delay of the shard's other notes.

use std::collections::BTreeSet;
use std::sync::Arc;

use consumer::retry::retry_forever;
use consumer::{ConsumerContext, ConsumerError};
use conversation::log::LogFrame;
use conversation::visibility::Viewer;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use store::Followers;
use telemetry::queue;
use tokio::sync::Semaphore;
use wire::change::{Change, Event, Message, Recorded, StreamPosition};
use wire::command::{Actor, MeshCommand, MessageNote, MessagePosition, NoteCause};
use wire::limits::{GROUP_MEMBERS, MENTION_ALL_MEMBERS};
use wire::{ConversationId, Slot, UserId};

/// Maximum number of messages per shard whose notes are being sent. Further ones wait.
const MESSAGES_MAX: usize = 64;
/// Maximum number of one message's notes that await a response.
const NOTES_PER_MESSAGE_MAX: usize = 64;
/// The same limit for `all:` in a large conversation.
const NOTES_PER_BROADCAST_MAX: usize = 512;
/// Maximum number of such notes per shard that are waiting or being sent.
const BROADCAST_BACKLOG_MAX: usize = 4 * GROUP_MEMBERS;
/// With more followers, a reply is not reported to them if a later one is already projected. The
/// number of notes per reply then falls as the load rises.
const UNCOALESCED_FOLLOWERS_MAX: usize = 16;

/// Produces the thread and mention notes of one shard.
#[derive(Clone)]
pub(super) struct ThreadNotes {
    running: Arc<Semaphore>,
    /// One permit for each note about `all:` in the backlog. Further ones are dropped.
    broadcasts: Arc<Semaphore>,
}

impl Default for ThreadNotes {
    fn default() -> Self {
        Self {
            running: queue::semaphore("core_inbox_updates", MESSAGES_MAX),
            broadcasts: queue::semaphore("core_inbox_activity", BROADCAST_BACKLOG_MAX),
        }
    }
}

impl ThreadNotes {
    /// Returns a future that sends the notes for a frame, or `None` if there are none.
    pub(super) fn notes_for(
        &self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let mut messages = Vec::new();
        for change in frame.changes.iter().filter(|change| reported(change).is_some()) {
            let permits = self.clone();
            messages.push(Box::pin(notify(context.clone(), permits, frame.slot, change.clone())));
        }
        if messages.is_empty() {
            return None;
        }
        Some(stream::iter(messages).buffer_unordered(MESSAGES_MAX).try_collect::<()>())
    }
}

/// A message that needs notes.
struct Reported<'a> {
    message: &'a Message,
    cause: NoteCause,
    /// The mentions that the change added.
    mentions: Vec<UserId>,
}

fn reported(change: &Change) -> Option<Reported<'_>> {
    if let Event::Revised(revised) = &change.event {
        let mentions: Vec<UserId> = revised.newly_mentioned().cloned().collect();
        let (message, cause) = (&revised.message, NoteCause::Edited);
        return (!mentions.is_empty()).then_some(Reported { message, cause, mentions });
    }
    let message = change.event.message()?;
    let cause = if message.recovered { NoteCause::Recovered } else { NoteCause::Sent };
    (message.draft.thread.is_some() || !message.draft.mentions.is_empty()).then(|| Reported {
        message,
        cause,
        mentions: message.draft.mentions.clone(),
    })
}

async fn notify(
    context: ConsumerContext,
    permits: ThreadNotes,
    slot: Slot,
    change: Recorded,
) -> Result<(), ConsumerError> {
    let Some(Reported { message, cause, mentions }) = reported(&change) else { return Ok(()) };
    context.wait_projected(slot).await;
    // The semaphore is never closed.
    let running = permits.running.acquire().await;
    let (store, conversation) = (context.store(), change.conversation);
    let (seq, thread) = (message.seq, message.draft.thread);
    let followers = async {
        let Some(root) = thread else { return Ok(Followers::default()) };
        retry_forever(|| store.followers(conversation, root)).await
    };
    let (outline, mut members, followers) = futures_util::future::try_join3(
        retry_forever(|| store.outline(conversation)),
        retry_forever(|| store.members_among(conversation, &mentions)),
        followers,
    )
    .await?;
    let Some(facts) = outline.facts else { return Ok(()) };
    members.retain(|member| member.joined_seq <= seq && member.user != message.sender);
    let mentioned: BTreeSet<UserId> = members.into_iter().map(|member| member.user).collect();
    let mut users = mentioned.clone();
    if cause != NoteCause::Edited {
        let is_coalesced =
            followers.last_seq > seq && followers.users.len() > UNCOALESCED_FOLLOWERS_MAX;
        users.extend(
            followers
                .users
                .keys()
                .filter(|user| !is_coalesced || **user == message.sender)
                .cloned(),
        );
    }
    users.retain(|user| !user.is_app() && Viewer::member(user).notices(message));

    let at = StreamPosition { epoch: change.epoch, ver: change.ver };
    let position = MessagePosition { conversation, seq, thread, ts_ms: change.ts_ms, at };
    let is_large = mentioned.len() > MENTION_ALL_MEMBERS;
    let mut personal = Vec::new();
    let mut broadcast = Vec::new();
    for user in users {
        let Some(stream) = context.user_stream(&facts.tenant, &user) else { continue };
        let added_by = followers.users.get(&user).cloned().flatten();
        let is_broadcast = is_large && added_by.is_none() && !mentions.contains(&user);
        let command = MeshCommand::NoteMessage(MessageNote {
            message: position,
            sender: message.blocked_as().clone(),
            cause,
            is_mention: mentioned.contains(&user),
            added_by,
            root_epoch: followers.root_epoch,
        });
        let actor = Actor { tenant: facts.tenant.clone(), user, device: None };
        if !is_broadcast {
            personal.push(send(context.clone(), stream, actor, command));
        } else if let Ok(permit) = permits.broadcasts.clone().try_acquire_owned() {
            let sent = send(context.clone(), stream, actor, command);
            broadcast.push(async move {
                sent.await;
                drop(permit);
            });
        } else {
            queue::dropped("core_inbox_activity");
        }
    }
    stream::iter(personal).buffer_unordered(NOTES_PER_MESSAGE_MAX).collect::<()>().await;
    drop(running);
    stream::iter(broadcast).buffer_unordered(NOTES_PER_BROADCAST_MAX).collect::<()>().await;
    Ok(())
}

async fn send(
    context: ConsumerContext,
    stream: ConversationId,
    actor: Actor,
    command: MeshCommand,
) {
    if let Err(refusal) = Box::pin(context.request_with_retry(stream, actor, command)).await {
        tracing::error!(?refusal, %stream, "reply or mention notification rejected, skipping it");
    }
}
