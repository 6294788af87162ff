//! The kinds of response to a command.

use wire::change::{
    Change, Event, Home, Invite, MembersChanged, Setting, StreamPosition, TableEvent, UserEvent,
};
use wire::command::Ack;
use wire::{ConversationId, ConversationKind};

/// The kind of response to a command. [`answer`](super::Conversation::answer) builds the response
/// from the state at the time of that call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Response to a send or an amendment.
    Ack(Ack),
    /// Response to a creation, a membership change or a settings change.
    View { created: bool },
    /// Response to a note, or to any other command that returns no data.
    Noted,
    /// Response to the creation of an invite link.
    Invited { expires_at_ms: u64 },
    /// Response to a profile change.
    Person,
    /// Response to blocking or unblocking a user.
    Blocked(Option<StreamPosition>),
    /// Response to the placement of a direct conversation, and to any command that belongs there.
    Direct { is_new: bool },
    /// Response to a change of a user's settings for a conversation.
    Configured(ConversationId),
    /// Response to a write that belongs to this child of a table or a directory.
    Split(ConversationId),
    /// Response to a move.
    Moving(Home),
    /// Response to a transfer offer.
    TransferAccepted,
}

impl Outcome {
    fn acked(&Change { epoch, ts_ms, ver, .. }: &Change, seq: u64) -> Self {
        Self::Ack(Ack { seq, epoch, ts_ms, duplicate: false, ver })
    }

    /// Returns the outcome of the command that produced `change`.
    #[must_use]
    pub fn from_change(change: &Change) -> Self {
        match &change.event {
            Event::Message(message) => Self::acked(change, message.seq),
            Event::Revised(revised) => Self::acked(change, revised.message.seq),
            Event::Reacted(reacted) => Self::acked(change, reacted.seq),
            Event::Created(_) => Self::View { created: true },
            Event::MembersChanged(MembersChanged { restriction: Some(_), .. }) => Self::Noted,
            Event::SettingsChanged(changed) => match changed.settings[..] {
                [Setting::HomePin { home, .. }] => Self::Moving(home),
                _ => Self::View { created: false },
            },
            Event::MembersChanged(_) | Event::Pinned(_) => Self::View { created: false },
            Event::InvitesChanged(changed) => match changed.invites.as_slice() {
                [Invite { revoked: false, expires_at_ms, .. }] => {
                    Self::Invited { expires_at_ms: *expires_at_ms }
                }
                _ => Self::Noted,
            },
            Event::Table(TableEvent::Split(split)) => {
                Self::Split(change.conversation.with_part(split.next))
            }
            Event::Table(TableEvent::Stored(_))
                if change.conversation.kind == ConversationKind::Direct =>
            {
                Self::Direct { is_new: true }
            }
            Event::MovedOut(out) => Self::Moving(out.to),
            Event::MovedIn(_) => Self::TransferAccepted,
            Event::User(UserEvent::ProfileChanged(_)) => Self::Person,
            Event::Blocked(blocked) => Self::Blocked(Some(blocked.since)),
            Event::User(UserEvent::Configured(configured)) => {
                Self::Configured(configured.conversation)
            }
            Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::Followed(_)
            | Event::User(
                UserEvent::Joined(_)
                | UserEvent::Left(_)
                | UserEvent::Active(_)
                | UserEvent::Consented(_)
                | UserEvent::ThreadChanged(_)
                | UserEvent::Mentioned(_),
            )
            | Event::Table(TableEvent::Listed(_) | TableEvent::Stored(_))
            | Event::Unknown(_) => Self::Noted,
        }
    }
}
