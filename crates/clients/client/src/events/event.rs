//! The events that the application receives.

use std::time::Duration;

use wire::ConversationId;
use wire::client::event::{
    DeletedPayload, EditedPayload, ErrorPayload, Hello, JoinedPayload, MessagePayload,
    PresencePayload, ReactionPayload, ReceiptPayload, TypingPayload, UpdatedPayload,
};
use wire::client::mls::MlsEvent;
use wire::client::person::{BlockedPayload, ConversationSettingsPayload, MePayload, UserPayload};
use wire::client::thread::ThreadPayload;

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
    /// A user started or stopped typing. Delivery is best effort. [`Drafts`](crate::Drafts)
    /// reassembles the streamed replies in these events.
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
    /// A receipt from a member who cannot read some encrypted messages. Their `Receipt` events end
    /// before the first such message of their membership, so handle this one to mark later ones.
    PartialReceipt {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The member and their position.
        receipt: ReceiptPayload,
        /// The inclusive ranges of `seq`s to which the receipt does not apply.
        except: Vec<(u64, u64)>,
    },
    /// Encrypted messages stay in the outbox until the reason is resolved. Show it to the user.
    Waiting {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The reason that the messages are waiting.
        reason: e2ee::Wait,
    },
    /// Encrypted messages are being sent that some members cannot read.
    Unreachable {
        /// The encrypted group.
        conversation: ConversationId,
        /// The members who have no device.
        users: Vec<String>,
    },
    /// A member's device could not decrypt a range that may include messages of this user.
    Unreadable {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The member.
        user: String,
        /// The first message.
        from_seq: u64,
        /// The last message.
        to_seq: u64,
    },
    /// A member has been shown messages that were reported as unreadable.
    Readable {
        /// The encrypted conversation.
        conversation: ConversationId,
    },
    /// This device was approved or deleted, or the user's identity was replaced. See
    /// [`Device::account`](crate::e2ee::Device::account).
    StatusChanged,
    /// A contact has another identity, and therefore another safety number. Only the process that
    /// notices it receives this event; see also [`Participant`](crate::e2ee::Participant).
    IdentityChanged {
        /// The contact.
        user: String,
    },
    /// The devices that can read an encrypted conversation have changed.
    DevicesChanged {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The users who had no device in it before. Empty when this device first joins.
        added: Vec<String>,
    },
    /// A device that is not an approved device of a member is in an encrypted conversation. The
    /// client removes it, and sends nothing until then.
    Intruder {
        /// The encrypted conversation.
        conversation: ConversationId,
        /// The user whom the device names.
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
    /// An error that is not the response to a request from this client. `check_unavailable` is
    /// also reported here, while its message stays in the outbox and is retried.
    Error(ErrorPayload),
    /// The client has stopped permanently, for example because its token is invalid. This is the
    /// last event.
    Closed {
        /// Human-readable reason.
        why: String,
    },
}

impl Event {
    /// Returns whether the event is discarded if the application is far behind.
    pub(super) fn is_droppable(&self) -> bool {
        matches!(
            self,
            Self::Edited { .. }
                | Self::Deleted { .. }
                | Self::Reaction { .. }
                | Self::Typing { .. }
                | Self::Receipt { .. }
                | Self::PartialReceipt { .. }
                | Self::Settings { .. }
                | Self::Thread { .. }
                | Self::ThreadRead { .. }
                | Self::Waiting { .. }
                | Self::Unreachable { .. }
                | Self::Unreadable { .. }
                | Self::Readable { .. }
                | Self::IdentityChanged { .. }
                | Self::DevicesChanged { .. }
                | Self::Intruder { .. }
                | Self::Handshake { .. }
                | Self::Me(_)
                | Self::User(_)
                | Self::Blocked(_)
        )
    }
}
