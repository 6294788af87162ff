//! The bounded event queue between the connection task and the application.
//!
//! A full queue rejects messages, and the connection task requests them from the edge again once
//! there is room. Events that cannot be requested again are never rejected. They are coalesced
//! instead: updates of the same conversation are merged, and only the latest connection state is
//! kept.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;
use wire::client::event::{
    DeletedPayload, EditedPayload, ErrorPayload, Hello, JoinedPayload, MessagePayload,
    PresencePayload, ReactionPayload, ReceiptPayload, TypingPayload, UpdatedPayload,
};
use wire::client::mls::MlsEvent;
use wire::client::person::{BlockedPayload, ConversationSettingsPayload, MePayload, UserPayload};
use wire::client::thread::ThreadPayload;
use wire::{ConversationId, Era};

use crate::Position;

/// An event delivered to the application.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A session has started. Events missed while disconnected follow in order.
    Connected(Box<Hello>),
    /// The session was lost, and the client is reconnecting.
    Disconnected {
        /// Human-readable reason.
        why: String,
    },
    /// A new message. Each message is delivered once, in `seq` order within its conversation.
    ///
    /// A single-region conversation can lose unreplicated messages when its region fails. In that
    /// case `seq` steps back under a higher `epoch`, and the current history is delivered from that
    /// point on.
    Message {
        /// The conversation that contains the message.
        conversation: ConversationId,
        /// The message.
        message: Box<MessagePayload>,
    },
    /// A message was edited. This event, `Deleted` and `Reaction` are dropped if the application is
    /// thousands of events behind. The history always has the current state of every message.
    Edited {
        /// The conversation that contains the message.
        conversation: ConversationId,
        /// The edited message and its new content.
        edit: Box<EditedPayload>,
    },
    /// A message was deleted.
    Deleted {
        /// The conversation that contained the message.
        conversation: ConversationId,
        /// Identifies the deleted message.
        deletion: DeletedPayload,
    },
    /// A user added or removed a reaction.
    Reaction {
        /// The conversation that contains the message.
        conversation: ConversationId,
        /// The message, the reaction and its new count.
        reaction: ReactionPayload,
    },
    /// Too many changes happened while the client was disconnected to deliver them individually.
    /// New messages have been delivered, but the application should reload any older messages that
    /// it displays. Also sent if the conversation may no longer have the last delivered changes, as
    /// after a restore from backup.
    Outdated {
        /// The conversation to reload.
        conversation: ConversationId,
    },
    /// The server's data was restored from a backup, so reload the inbox and all other state. For
    /// each known conversation, `Outdated` or `Left` follows.
    Restored,
    /// A restore has lost delivered messages. Discard them; their replacements follow.
    Rewound {
        /// The conversation that contained the messages.
        conversation: ConversationId,
        /// The last message that remains.
        seq: u64,
    },
    /// The user joined a conversation while the client was disconnected. All messages since the
    /// join follow.
    Discovered {
        /// The new conversation.
        conversation: ConversationId,
        /// The `seq` of its latest message, or 0 if there is none.
        head_seq: u64,
    },
    /// An edge has listed the user's conversations, which may have extended
    /// [`Events::position`](crate::Events::position).
    Listed,
    /// A user started or stopped typing. Delivery is best effort.
    Typing {
        /// The conversation in which the user is typing.
        conversation: ConversationId,
        /// The user, and how long the indicator stays valid.
        typing: TypingPayload,
    },
    /// A member has read, or one of their devices has received, all messages up to a given one.
    /// Includes receipts from this user's other devices. For each user and kind, the highest
    /// receipt applies. Delivery is best effort.
    Receipt {
        /// The conversation that the receipt applies to.
        conversation: ConversationId,
        /// The member and their position.
        receipt: ReceiptPayload,
    },
    /// The user changed their settings for a conversation, on any device. A slow application may
    /// miss this event, `Me`, `User` and `Blocked`, and should read the current state at startup.
    Settings {
        /// The conversation that the settings apply to.
        conversation: ConversationId,
        /// The new settings.
        settings: ConversationSettingsPayload,
    },
    /// The user followed or unfollowed a thread, or a followed thread has a new reply. A slow
    /// application may miss this event and `ThreadRead`.
    Thread {
        /// The conversation.
        conversation: ConversationId,
        /// The user's new state of the thread.
        thread: ThreadPayload,
    },
    /// The user has read a thread, on any device.
    ThreadRead {
        /// The conversation.
        conversation: ConversationId,
        /// The `seq` of the thread's root.
        root: u64,
        /// The new read cursor.
        seq: u64,
    },
    /// The user's own profile or settings changed.
    Me(Box<MePayload>),
    /// The profile of a watched user or of a direct conversation partner changed.
    User(Box<UserPayload>),
    /// The user blocked or unblocked another user.
    Blocked(BlockedPayload),
    /// The presence of a watched user or of a direct conversation partner. Partners who are offline
    /// from the start are not reported. A slow application receives only each user's latest
    /// presence.
    Presence(PresencePayload),
    /// The user joined a conversation.
    Joined(Box<JoinedPayload>),
    /// Members, roles, settings or pins changed, or the conversation moved to another home. If
    /// `rewritten` is set, a user was erased: reload any copies of the conversation's messages.
    Updated {
        /// The conversation that changed.
        conversation: ConversationId,
        /// The changes. For a slow application, several updates are merged into one.
        update: Box<UpdatedPayload>,
    },
    /// Messages have expired under the retention policy. Drop any copies of them.
    Expired {
        /// The conversation that contained the messages.
        conversation: ConversationId,
        /// The first message that remains.
        first_seq: u64,
    },
    /// The user left a conversation or was removed from it.
    Left {
        /// The conversation that the user left.
        conversation: ConversationId,
        /// The user who removed them, which may be the same user. Empty after a restore.
        by: String,
    },
    /// The devices with which a member reads an encrypted conversation have changed, and with them
    /// the safety number. Only the process that applies the change receives this event; see also
    /// [`Participant::has_changed`](crate::e2ee::Participant::has_changed).
    DevicesChanged {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The member, who may be this user.
        user: String,
    },
    /// Encrypted history has arrived from another device of the user. Reload any displayed history.
    Imported {
        /// The number of messages that this device did not have.
        messages: usize,
    },
    /// An acknowledged encrypted message of this user was lost with a single-region conversation's
    /// home, and cannot be recovered. It may be sent again with the same id.
    Lost {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The id with which the message was sent.
        client_msg_id: String,
    },
    /// An MLS event on its way to the device. Applications never receive it.
    #[doc(hidden)]
    Handshake { conversation: ConversationId, handshake: Box<MlsEvent> },
    /// The user exceeded the tenant's rate limit. No messages are lost: they stay in the outbox,
    /// and the client sends them in order after the delay.
    RateLimited {
        /// The delay before sending resumes.
        retry_after: Duration,
    },
    /// An error that is not the response to a request from this client.
    Error(ErrorPayload),
    /// The client has stopped permanently, for example because its token is invalid. This is the
    /// last event.
    Closed {
        /// Human-readable reason.
        why: String,
    },
}

/// Queue length at which edits, deletions, reactions and other droppable events are discarded.
const DROPPABLE_MAX: usize = 8_192;

#[derive(Debug)]
pub(crate) struct Queue {
    capacity: usize,
    inner: Mutex<Inner>,
    /// Notified when an event is available or the queue has ended.
    readable: Notify,
    /// Notified when a full queue has drained to half its capacity.
    room: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    events: VecDeque<Event>,
    /// Covers the messages that have left the queue.
    position: Position,
    /// The former cursors of the conversations whose `Rewound` event has not been read.
    unread_rewinds: BTreeMap<ConversationId, (u64, Era)>,
    messages: usize,
    overflowed: bool,
    reader_gone: bool,
    ended: bool,
}

/// The queue has no room for another message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl Queue {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity: capacity.max(1),
            inner: Mutex::default(),
            readable: Notify::new(),
            room: Notify::new(),
        })
    }

    /// Adds an event. Only messages can be rejected.
    pub(crate) fn push(&self, event: Event) -> Result<(), Full> {
        let mut inner = self.inner.lock();
        if inner.reader_gone {
            return Ok(());
        }
        let mut event = event;
        match &mut event {
            Event::Message { conversation, message } => {
                inner.position.limit(*conversation, message.seq.saturating_sub(1));
                if inner.messages >= self.capacity {
                    inner.overflowed = true;
                    return Err(Full);
                }
                inner.messages += 1;
            }
            Event::Edited { .. }
            | Event::Deleted { .. }
            | Event::Reaction { .. }
            | Event::Typing { .. }
            | Event::Receipt { .. }
            | Event::Settings { .. }
            | Event::Thread { .. }
            | Event::ThreadRead { .. }
            | Event::DevicesChanged { .. }
            | Event::Handshake { .. }
            | Event::Me(_)
            | Event::User(_)
            | Event::Blocked(_) => {
                if inner.events.len() >= DROPPABLE_MAX {
                    return Ok(());
                }
            }
            event => inner.coalesce_into(event),
        }
        inner.events.push_back(event);
        drop(inner);
        self.readable.notify_one();
        Ok(())
    }

    /// Locks the queue and returns the reader's position.
    pub(crate) fn position(&self) -> MappedMutexGuard<'_, Position> {
        MutexGuard::map(self.inner.lock(), |inner| &mut inner.position)
    }

    /// Records the era in a `hello`, and returns whether it has risen. Unread messages are then
    /// dropped, and those that still exist are requested again.
    pub(crate) fn enter(&self, era: Era) -> bool {
        let mut inner = self.inner.lock();
        let is_restored = inner.position.enter(era);
        if is_restored {
            inner.events.retain(|event| !matches!(event, Event::Message { .. }));
            (inner.messages, inner.overflowed) = (0, false);
        }
        is_restored
    }

    /// Moves a cursor back after a restore, and adds `Rewound` if the reader was beyond `seq`.
    pub(crate) fn rewind(&self, conversation: ConversationId, seq: u64) {
        let mut inner = self.inner.lock();
        let Some(former) = inner.position.rewind(conversation, seq) else { return };
        inner.unread_rewinds.entry(conversation).or_insert(former);
        drop(inner);
        _ = self.push(Event::Rewound { conversation, seq });
    }

    /// Returns the position to store. A client that starts from it repeats unread `Rewound` events.
    pub(crate) fn checkpoint(&self) -> Position {
        let inner = self.inner.lock();
        let mut position = inner.position.clone();
        for (id, former) in &inner.unread_rewinds {
            position.undo_rewind(*id, *former);
        }
        for (id, ver) in inner.events.iter().filter_map(change_position) {
            position.exclude_change(id, ver);
        }
        for event in &inner.events {
            if let Event::Message { conversation, message } = event
                && message.ver < position.left_ver(*conversation)
            {
                position.leave(*conversation, message.ver.saturating_sub(1));
            }
        }
        position
    }

    /// Marks the end of the event stream.
    pub(crate) fn end(&self) {
        self.inner.lock().ended = true;
        self.readable.notify_one();
    }

    /// Waits until a queue that rejected a message has room again. Cancel safe.
    pub(crate) async fn wait_for_room(&self) {
        self.room.notified().await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.inner.lock().ended
    }

    /// Waits until an event has been added or the queue has ended.
    pub(crate) async fn wait_until_readable(&self) {
        self.readable.notified().await;
    }

    /// Discards all present and future events.
    pub(crate) fn close_reader(&self) {
        let mut inner = self.inner.lock();
        inner.reader_gone = true;
        inner.events.clear();
        inner.messages = 0;
        drop(inner);
        self.room.notify_one();
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        let mut inner = self.inner.lock();
        let event = inner.events.pop_front();
        if let Some(Event::Rewound { conversation, .. }) = &event {
            inner.unread_rewinds.remove(conversation);
        }
        if let Some(Event::Message { conversation, message }) = &event {
            inner.position.advance(*conversation, message.seq, message.epoch);
            inner.messages -= 1;
            if inner.overflowed && inner.messages <= self.capacity / 2 {
                inner.overflowed = false;
                self.room.notify_one();
            }
        }
        event
    }
}

/// Returns the conversation and the `ver` of an edit, a deletion, a reaction or an update.
fn change_position(event: &Event) -> Option<(ConversationId, u64)> {
    if let Event::Edited { conversation, edit } = event {
        Some((*conversation, edit.ver))
    } else if let Event::Deleted { conversation, deletion } = event {
        Some((*conversation, deletion.ver))
    } else if let Event::Reaction { conversation, reaction } = event {
        Some((*conversation, reaction.ver))
    } else if let Event::Updated { conversation, update } = event {
        Some((*conversation, update.ver))
    } else {
        None
    }
}

impl Inner {
    /// If the queue is long, removes older events that `event` supersedes and merges older updates
    /// of the same conversation into it.
    fn coalesce_into(&mut self, event: &mut Event) {
        const COALESCE_AT: usize = 256;
        if self.events.len() < COALESCE_AT {
            return;
        }
        self.events.retain_mut(|old| match (old, &mut *event) {
            (
                Event::Updated { conversation: old_id, update: old },
                Event::Updated { conversation: new_id, update: new },
            ) if old_id == new_id => {
                **new =
                    UpdatedPayload::merged(std::mem::take(&mut **old), std::mem::take(&mut **new));
                false
            }
            (
                Event::Expired { conversation: old_id, first_seq: old },
                Event::Expired { conversation: new_id, first_seq: new },
            ) => old_id != new_id || old > new,
            (Event::Presence(old), Event::Presence(new)) => old.user_id != new.user_id,
            (
                Event::Connected(_) | Event::Disconnected { .. },
                Event::Connected(_) | Event::Disconnected { .. },
            )
            | (Event::RateLimited { .. }, Event::RateLimited { .. })
            | (Event::Listed, Event::Listed)
            | (Event::Error(_), Event::Error(_)) => false,
            _ => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(seq: u64) -> Event {
        let message: MessagePayload = serde_json::from_value(serde_json::json!({
            "message_id": "m", "seq": seq, "ver": seq, "epoch": 1, "sender": "a", "device_id": "", "ts_ms": 0, "body": "x",
        }))
        .unwrap();
        let conversation = ConversationId::from_bytes(&[0x10; 23]).unwrap();
        Event::Message { conversation, message: Box::new(message) }
    }

    fn disconnected() -> Event {
        Event::Disconnected { why: "x".into() }
    }

    #[tokio::test]
    async fn a_full_queue_rejects_messages_and_signals_when_there_is_room() {
        let queue = Queue::new(2);
        assert_eq!(queue.push(message(1)), Ok(()));
        assert_eq!(queue.push(message(2)), Ok(()));
        assert_eq!(queue.push(message(3)), Err(Full));
        assert_eq!(
            queue.push(disconnected()),
            Ok(()),
            "events that cannot be requested again are never rejected"
        );
        assert!(queue.pop().is_some());
        queue.wait_for_room().await;
        assert_eq!(queue.push(message(3)), Ok(()));
    }

    #[test]
    fn a_stored_position_includes_a_rewind_only_after_its_event_is_read() {
        let (queue, id) = (Queue::new(2), ConversationId::from_bytes(&[0x10; 23]).unwrap());
        queue.enter(Era(0));
        queue.position().limit(id, 8);
        queue.enter(Era(1));
        let stale = queue.checkpoint();
        queue.rewind(id, 5);
        assert_eq!(queue.checkpoint(), stale);
        assert_eq!(queue.pop(), Some(Event::Rewound { conversation: id, seq: 5 }));
        assert_eq!(queue.checkpoint().seq(id), Some(5));
    }

    fn updated(update: serde_json::Value) -> Event {
        let conversation = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        let update = serde_json::from_value(update).unwrap();
        Event::Updated { conversation, update }
    }

    #[tokio::test]
    async fn updates_of_a_conversation_are_merged_for_a_slow_reader() {
        let queue = Queue::new(2);
        for ver in 1..=10_000_u64 {
            let (added_user, removed_user) =
                (format!("u{}", ver % 7), format!("u{}", (ver + 3) % 7));
            let update = serde_json::json!({"ver": ver, "epoch": 1, "by": "ann", "removed": [removed_user],
                "added": [{"user_id": added_user, "role": "member"}], "roles": {"ann": "owner"},
                "member_count": 5});
            assert_eq!(queue.push(updated(update)), Ok(()));
        }
        assert!(queue.inner.lock().events.len() <= 256);
        let (mut members, mut last) = (std::collections::BTreeSet::new(), 0);
        while let Some(Event::Updated { update, .. }) = queue.pop() {
            assert!(update.ver > last);
            last = update.ver;
            members.extend(update.added.iter().map(|added| added.user_id.clone()));
            for user in &update.removed {
                members.remove(user);
            }
        }
        // Each user's last change wins: updates 9,997 to 10,000 added users 1 to 4, and users 0, 5
        // and 6 were removed.
        let expected = ["u1", "u2", "u3", "u4"];
        assert_eq!(last, 10_000);
        assert!(members.iter().eq(expected), "{members:?}");
    }

    #[tokio::test]
    async fn a_flapping_connection_does_not_fill_the_queue() {
        let queue = Queue::new(2);
        for _ in 0..10_000 {
            assert_eq!(queue.push(disconnected()), Ok(()));
        }
        assert!(queue.inner.lock().events.len() <= 256);
    }
}
