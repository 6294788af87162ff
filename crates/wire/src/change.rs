//! What was decided: the entries of the shard log, which the feed carries on to every consumer.
//!
//! A change is a record whose event is numbered ([`codec`](crate::codec)). A node that does not
//! know the event, because a newer one wrote it, still knows the conversation and the `ver`, so its
//! cursor moves on ([`Event::Unknown`]).

mod invite;
mod lifecycle;
mod membership;
mod person;
mod recorded;
mod relocation;
mod revision;
mod settings;
mod table;
mod user_stream;

use serde::{Deserialize, Serialize};

use crate::codec::{
    CodecError, Head, Numbered, Reader, Record as _, Unknown, numbered, pack_record,
};
use crate::ids::{ClientMsgId, ConversationId, ConversationKind, Epoch, UserId};

pub use crate::message::Message;
pub use invite::{Invite, InvitesChanged};
pub use lifecycle::Created;
pub use membership::{MembersChanged, Role};
pub use person::{Blocked, Configured, Listed, ProfileChanged, Since};
pub use recorded::Recorded;
pub use relocation::{Home, MovedIn, MovedOut, Tenure};
pub use revision::{Pinned, Reacted, Revised};
pub use settings::{JoinPolicy, PostPolicy, Setting, SettingsChanged};
pub use table::Stored;
pub use user_stream::{Active, Activity, Joined, Left};

/// One change of one conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Change {
    /// Where.
    pub conversation: ConversationId,
    /// Dense number of the change in its conversation, from 1.
    pub ver: u64,
    /// The term in which it was committed, as clients see it.
    pub epoch: Epoch,
    /// When its owner ordered it, milliseconds since 1970, by the owner's wall clock. For people;
    /// nothing is decided by it.
    pub ts_ms: u64,
    /// What.
    pub event: Event,
}

crate::record!(Change);

/// What changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Always `ver` 1.
    Created(Created),
    /// A message.
    Message(Message),
    /// Members came, went, or have another role.
    MembersChanged(MembersChanged),
    /// In a user's own stream: they are now a member of a conversation.
    Joined(Joined),
    /// In a user's own stream: they no longer are.
    Left(Left),
    /// In a user's own stream: there are messages in conversations of theirs.
    Active(Active),
    /// The last change in the log of a shard that the conversation leaves.
    MovedOut(MovedOut),
    /// The first change in the log of the shard that it comes to, right after [`Event::MovedOut`].
    MovedIn(MovedIn),
    /// A message was edited or deleted.
    Revised(Revised),
    /// A user reacts to a message, or no longer does.
    Reacted(Reacted),
    /// A group has another name, topic, or other rules.
    SettingsChanged(SettingsChanged),
    /// A message is pinned, or no longer.
    Pinned(Pinned),
    /// Invite links came or were revoked.
    InvitesChanged(InvitesChanged),
    /// In a user's own stream: their profile or their settings are others.
    ProfileChanged(ProfileChanged),
    /// In a user's own stream: they block another, or no longer do. In the direct conversation of
    /// the two, which may not have been opened yet: the same.
    Blocked(Blocked),
    /// In a user's own stream: what they want of a conversation.
    Configured(Configured),
    /// In a directory: what a user is called.
    Listed(Listed),
    /// In a registry or a user's own stream: a service wrote or deleted an entry.
    Stored(Stored),
    /// Written by a newer node.
    Unknown(Unknown),
}

impl Numbered for Event {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Created(event) => pack_record(1, event, out),
            Self::Message(event) => {
                // A first guess of the size, so that the buffer does not grow step by step under
                // every message.
                out.reserve(event.draft.body.encoded_len() + 160);
                pack_record(2, event, out)
            }
            Self::MembersChanged(event) => pack_record(3, event, out),
            Self::Joined(event) => pack_record(4, event, out),
            Self::Left(event) => pack_record(5, event, out),
            Self::Active(event) => pack_record(16, event, out),
            Self::MovedOut(event) => pack_record(6, event, out),
            Self::MovedIn(event) => pack_record(7, event, out),
            Self::Revised(event) => pack_record(8, event, out),
            Self::Reacted(event) => pack_record(9, event, out),
            Self::SettingsChanged(event) => pack_record(110, event, out),
            Self::Pinned(event) => pack_record(111, event, out),
            Self::InvitesChanged(event) => pack_record(112, event, out),
            Self::ProfileChanged(event) => pack_record(120, event, out),
            Self::Blocked(event) => pack_record(121, event, out),
            Self::Configured(event) => pack_record(122, event, out),
            Self::Listed(event) => pack_record(123, event, out),
            Self::Stored(event) => pack_record(200, event, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Created(fields.record()?),
            2 => Self::Message(fields.record()?),
            3 => Self::MembersChanged(fields.record()?),
            4 => Self::Joined(fields.record()?),
            5 => Self::Left(fields.record()?),
            6 => Self::MovedOut(fields.record()?),
            7 => Self::MovedIn(fields.record()?),
            8 => Self::Revised(fields.record()?),
            9 => Self::Reacted(fields.record()?),
            16 => Self::Active(fields.record()?),
            110 => Self::SettingsChanged(fields.record()?),
            111 => Self::Pinned(fields.record()?),
            112 => Self::InvitesChanged(fields.record()?),
            120 => Self::ProfileChanged(fields.record()?),
            121 => Self::Blocked(fields.record()?),
            122 => Self::Configured(fields.record()?),
            123 => Self::Listed(fields.record()?),
            200 => Self::Stored(fields.record()?),
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Event);

/// The clients that are told of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// None.
    Nobody,
    /// The members, all in the same words.
    Members,
    /// The members, and those who no longer are: each is told what it means for them.
    EachMember,
    /// The user whose stream it is: their sessions join a conversation.
    Sessions,
}

/// What the rest of the code must know of an event beside its fields. Each match is exhaustive: a
/// new event answers all.
impl Event {
    /// Whether others may read or write after it, or elsewhere, or are shown another conversation:
    /// reads and watches wait until it is committed.
    #[must_use]
    pub fn changes_membership(&self) -> bool {
        match self {
            Self::Message(_)
            | Self::Reacted(_)
            | Self::Active(_)
            | Self::InvitesChanged(_)
            | Self::ProfileChanged(_)
            | Self::Blocked(_)
            | Self::Configured(_)
            | Self::Listed(_)
            | Self::Stored(_) => false,
            Self::Revised(revised) => revised.pins.is_some(),
            Self::Created(_)
            | Self::MembersChanged(_)
            | Self::Joined(_)
            | Self::Left(_)
            | Self::MovedOut(_)
            | Self::MovedIn(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_) => true,
            // It may: only a newer node knows.
            Self::Unknown(_) => true,
        }
    }

    /// The message, if it is a new one.
    #[must_use]
    pub fn message(&self) -> Option<&Message> {
        match self {
            Self::Message(message) => Some(message),
            Self::Created(_)
            | Self::MembersChanged(_)
            | Self::Joined(_)
            | Self::Left(_)
            | Self::Active(_)
            | Self::MovedOut(_)
            | Self::MovedIn(_)
            | Self::Revised(_)
            | Self::Reacted(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_)
            | Self::InvitesChanged(_)
            | Self::ProfileChanged(_)
            | Self::Blocked(_)
            | Self::Configured(_)
            | Self::Listed(_)
            | Self::Stored(_)
            | Self::Unknown(_) => None,
        }
    }

    /// The user whose request it is, and their name for it, where a retry is recognised by that.
    #[must_use]
    pub fn request(&self) -> Option<(&UserId, &ClientMsgId)> {
        match self {
            Self::Message(message) => Some((&message.sender, &message.draft.client_msg_id)),
            Self::Revised(revised) => {
                let revision = revised.message.revision.as_ref()?;
                Some((&revision.by, &revised.client_msg_id))
            }
            Self::Reacted(reacted) => Some((&reacted.by, &reacted.client_msg_id)),
            Self::Created(_)
            | Self::MembersChanged(_)
            | Self::Joined(_)
            | Self::Left(_)
            | Self::Active(_)
            | Self::MovedOut(_)
            | Self::MovedIn(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_)
            | Self::InvitesChanged(_)
            | Self::ProfileChanged(_)
            | Self::Blocked(_)
            | Self::Configured(_)
            | Self::Listed(_)
            | Self::Stored(_)
            | Self::Unknown(_) => None,
        }
    }

    /// The clients that an edge tells of it, in a conversation of this kind.
    #[must_use]
    pub fn audience(&self, kind: ConversationKind) -> Audience {
        match self {
            Self::Message(_)
            | Self::Revised(_)
            | Self::Reacted(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_) => Audience::Members,
            // Nothing changes for them, but a number that they never hear of would look like a loss.
            Self::InvitesChanged(_) | Self::MovedOut(_) => Audience::Members,
            // A user's own stream is not a conversation to them.
            Self::Created(_) | Self::MembersChanged(_) if kind == ConversationKind::User => {
                Audience::Nobody
            }
            Self::Created(_) | Self::MembersChanged(_) => Audience::EachMember,
            Self::Joined(_) => Audience::Sessions,
            // For clients nothing has changed but the epoch, and who acts.
            Self::MovedIn(_) => Audience::Members,
            // The conversation itself tells the user.
            Self::Left(_) | Self::Active(_) => Audience::Nobody,
            // The user's other devices show it.
            Self::ProfileChanged(_) | Self::Configured(_) => Audience::Members,
            // A direct conversation tells the `ver` alone.
            Self::Blocked(_) => Audience::Members,
            Self::Listed(_) | Self::Stored(_) => Audience::Nobody,
            // Only a newer node could tell them.
            Self::Unknown(_) => Audience::Nobody,
        }
    }

    /// Whether clients are shown the conversation as it is right after this event.
    #[must_use]
    pub fn view_needed(&self) -> bool {
        match self {
            Self::Created(_) | Self::MembersChanged(_) | Self::MovedIn(_) => true,
            Self::Message(_)
            | Self::Revised(_)
            | Self::Reacted(_)
            | Self::Joined(_)
            | Self::Left(_)
            | Self::Active(_)
            | Self::MovedOut(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_)
            | Self::InvitesChanged(_)
            | Self::ProfileChanged(_)
            | Self::Blocked(_)
            | Self::Configured(_)
            | Self::Listed(_)
            | Self::Stored(_)
            | Self::Unknown(_) => false,
        }
    }
}

impl Change {
    /// The binary form, as it stands in the log and in the feed.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        self.write_fields(&mut bytes);
        bytes
    }

    /// The inverse of [`Change::to_bytes`].
    ///
    /// # Errors
    /// When the bytes are not a change, or lack a field of a kind that this version knows.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::read_fields(bytes)
    }
}
