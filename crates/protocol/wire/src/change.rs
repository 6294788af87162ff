//! Changes: the entries of the shard log, which the feed delivers to every consumer.
//!
//! A change is a record that contains a numbered event (see [`codec`](crate::codec)). A node that
//! does not recognize an event written by a newer version can still read the conversation and the
//! `ver`, so its cursor advances ([`Event::Unknown`]).

mod deletion;
mod invite;
mod lifecycle;
mod membership;
mod mls;
mod person;
mod recorded;
mod relocation;
mod restriction;
mod revision;
mod settings;
mod table;
mod thread;
mod user_stream;

use serde::{Deserialize, Serialize};

use crate::codec::{
    CodecError, Head, Numbered, Reader, Record as _, Unknown, numbered, pack_record,
};
use crate::ids::{ClientMsgId, ConversationId, Epoch, UserId};

pub use crate::message::Message;
pub use deletion::{Closed, Expired, Recounted, RowPartition, RowWrite, Scrubbed};
pub use invite::{Invite, InvitesChanged};
pub use lifecycle::Created;
pub use membership::{Authority, MembersChanged, Role};
pub use mls::{
    HandshakePart, MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsLeaf, MlsRequest, MlsUnreadable,
};
pub use person::{Blocked, Configured, Listed, ListedKind, ProfileChanged, StreamPosition};
pub use recorded::Recorded;
pub use relocation::{Home, MovedIn, MovedOut, Tenure};
pub use restriction::{Restriction, RestrictionKind};
pub use revision::{Pinned, Reacted, Reactors, Revised};
pub use settings::{HistoryVisibility, JoinPolicy, PostPolicy, Setting, SettingsChanged};
pub use table::{Lineage, Split, Stored};
pub use thread::{Followed, Mentioned, ThreadChanged, ThreadState};
pub use user_stream::{Active, Activity, Consented, Joined, Left};

/// The event kind that is reserved for [`Event::hidden`].
const HIDDEN_KIND: u16 = u16::MAX;

/// One change to one conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Change {
    /// The conversation.
    pub conversation: ConversationId,
    /// Position of the change in its conversation. Starts at 1 and has no gaps.
    pub ver: u64,
    /// The client-visible epoch in which the change was committed.
    pub epoch: Epoch,
    /// When the owner ordered the change, in Unix milliseconds by the owner's wall clock. For
    /// display only: no decision depends on it.
    pub ts_ms: u64,
    /// The content of the change.
    pub event: Event,
}

crate::record!(Change);

/// The content of a change.
///
/// Events that can occur in a direct conversation, a group or a channel are variants of this enum.
/// The others are nested by stream. The nesting is not encoded: all events share one range of kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The conversation was created. Always `ver` 1.
    Created(Created),
    /// A new message.
    Message(Message),
    /// Members were added or removed, their roles changed, or a ban or mute changed.
    MembersChanged(MembersChanged),
    /// The conversation's last change in the log of the shard it is leaving.
    MovedOut(MovedOut),
    /// The conversation's first change in the log of its new shard. Follows [`Event::MovedOut`].
    MovedIn(MovedIn),
    /// A message was edited or deleted.
    Revised(Revised),
    /// A reaction was added or removed.
    Reacted(Reacted),
    /// A group's name, topic or policies changed.
    SettingsChanged(SettingsChanged),
    /// A message was pinned or unpinned.
    Pinned(Pinned),
    /// Invite links were created or revoked.
    InvitesChanged(InvitesChanged),
    /// A member asked to be notified of the replies in a thread.
    Followed(Followed),
    /// The user blocked or unblocked another user. Written to the user stream, and to the direct
    /// conversation of the two even if it has not been opened yet.
    Blocked(Blocked),
    /// Earlier changes and rows were rewritten or removed. Also replaces a forgotten change.
    Scrubbed(Scrubbed),
    /// The user of a user stream, or a group or channel, was erased. This is final.
    Closed(Closed),
    /// The oldest messages have reached the end of their retention period.
    Expired(Expired),
    /// The MLS group of an end-to-end encrypted conversation changed.
    Mls(Box<MlsChanged>),
    /// An event that occurs only in a user stream.
    User(UserEvent),
    /// A write to a service's table or to the user directory.
    Table(TableEvent),
    /// An event written by a newer node.
    Unknown(Unknown),
}

/// An event that occurs only in a user stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserEvent {
    /// The user joined a conversation.
    Joined(Joined),
    /// The user left a conversation.
    Left(Left),
    /// Some of the user's conversations have new messages.
    Active(Active),
    /// The user took part in a conversation, whose members may now see their presence and profile.
    Consented(Consented),
    /// The user's profile or settings changed.
    ProfileChanged(ProfileChanged),
    /// The user changed their settings for a conversation.
    Configured(Configured),
    /// The user's state of a thread changed.
    ThreadChanged(ThreadChanged),
    /// A message mentioned the user.
    Mentioned(Mentioned),
}

/// A write to a service's table or to the user directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableEvent {
    /// Directory: the entry of a user or group changed.
    Listed(Listed),
    /// Registry or user stream: a service wrote or deleted a table entry.
    Stored(Stored),
    /// Registry or directory: this part never accepts a new key again. May be repeated.
    Split(Split),
}

impl Numbered for Event {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Created(event) => pack_record(1, event, out),
            Self::Message(event) => {
                // Reserve an estimate of the size to avoid repeated reallocation on every message.
                out.reserve(event.draft.body.encoded_len() + 160);
                pack_record(2, event, out)
            }
            Self::MembersChanged(event) => pack_record(3, event, out),
            Self::User(UserEvent::Joined(event)) => pack_record(4, event, out),
            Self::User(UserEvent::Left(event)) => pack_record(5, event, out),
            Self::User(UserEvent::Active(event)) => pack_record(16, event, out),
            Self::User(UserEvent::Consented(event)) => pack_record(17, event, out),
            Self::MovedOut(event) => pack_record(6, event, out),
            Self::MovedIn(event) => pack_record(7, event, out),
            Self::Revised(event) => pack_record(8, event, out),
            Self::Reacted(event) => pack_record(9, event, out),
            Self::SettingsChanged(event) => pack_record(110, event, out),
            Self::Pinned(event) => pack_record(111, event, out),
            Self::InvitesChanged(event) => pack_record(112, event, out),
            Self::User(UserEvent::ProfileChanged(event)) => pack_record(120, event, out),
            Self::Blocked(event) => pack_record(121, event, out),
            Self::User(UserEvent::Configured(event)) => pack_record(122, event, out),
            Self::Table(TableEvent::Listed(event)) => pack_record(123, event, out),
            Self::Table(TableEvent::Stored(event)) => pack_record(200, event, out),
            Self::Table(TableEvent::Split(event)) => pack_record(201, event, out),
            Self::Followed(event) => pack_record(180, event, out),
            Self::User(UserEvent::ThreadChanged(event)) => pack_record(181, event, out),
            Self::User(UserEvent::Mentioned(event)) => pack_record(182, event, out),
            Self::Scrubbed(event) => pack_record(220, event, out),
            Self::Closed(event) => pack_record(221, event, out),
            Self::Expired(event) => pack_record(222, event, out),
            Self::Mls(event) => pack_record(230, &**event, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Created(fields.record()?),
            2 => Self::Message(fields.record()?),
            3 => Self::MembersChanged(fields.record()?),
            4 => Self::User(UserEvent::Joined(fields.record()?)),
            5 => Self::User(UserEvent::Left(fields.record()?)),
            6 => Self::MovedOut(fields.record()?),
            7 => Self::MovedIn(fields.record()?),
            8 => Self::Revised(fields.record()?),
            9 => Self::Reacted(fields.record()?),
            16 => Self::User(UserEvent::Active(fields.record()?)),
            17 => Self::User(UserEvent::Consented(fields.record()?)),
            110 => Self::SettingsChanged(fields.record()?),
            111 => Self::Pinned(fields.record()?),
            112 => Self::InvitesChanged(fields.record()?),
            120 => Self::User(UserEvent::ProfileChanged(fields.record()?)),
            121 => Self::Blocked(fields.record()?),
            122 => Self::User(UserEvent::Configured(fields.record()?)),
            123 => Self::Table(TableEvent::Listed(fields.record()?)),
            180 => Self::Followed(fields.record()?),
            181 => Self::User(UserEvent::ThreadChanged(fields.record()?)),
            182 => Self::User(UserEvent::Mentioned(fields.record()?)),
            200 => Self::Table(TableEvent::Stored(fields.record()?)),
            201 => Self::Table(TableEvent::Split(fields.record()?)),
            220 => Self::Scrubbed(fields.record()?),
            221 => Self::Closed(fields.record()?),
            222 => Self::Expired(fields.record()?),
            230 => Self::Mls(Box::new(fields.record()?)),
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Event);

/// Properties of events. The matches are exhaustive so that a new event must define all of them.
impl Event {
    /// Returns whether the event changes who may read or write, where the conversation is served,
    /// or its view. Reads and watches wait until such an event is committed.
    #[must_use]
    pub fn changes_membership(&self) -> bool {
        match self {
            Self::Message(_)
            | Self::Reacted(_)
            | Self::InvitesChanged(_)
            | Self::Followed(_)
            | Self::Blocked(_)
            | Self::Scrubbed(_)
            | Self::Mls(_)
            | Self::User(
                UserEvent::Active(_)
                | UserEvent::Consented(_)
                | UserEvent::ThreadChanged(_)
                | UserEvent::Mentioned(_)
                | UserEvent::ProfileChanged(_)
                | UserEvent::Configured(_),
            )
            | Self::Table(_) => false,
            Self::Revised(revised) => revised.pins.is_some(),
            Self::Created(_)
            | Self::MembersChanged(_)
            | Self::MovedOut(_)
            | Self::MovedIn(_)
            | Self::SettingsChanged(_)
            | Self::Closed(_)
            | Self::Expired(_)
            | Self::Pinned(_)
            | Self::User(UserEvent::Joined(_) | UserEvent::Left(_)) => true,
            // Assume that it does: only a newer node can interpret it.
            Self::Unknown(_) => true,
        }
    }

    /// Returns the placeholder for an event that a reader may not see. It is never stored.
    #[must_use]
    pub fn hidden() -> Self {
        Self::Unknown(Unknown::new(HIDDEN_KIND, Vec::new()))
    }

    /// Returns the placeholder for a reaction to message `seq`, which has since been deleted. It is
    /// never stored.
    #[must_use]
    pub fn deleted_reaction(seq: u64) -> Self {
        Self::Unknown(Unknown::new(HIDDEN_KIND, seq.to_be_bytes().to_vec()))
    }

    /// Returns the `seq` of the message if this is an [`Event::deleted_reaction`].
    #[must_use]
    pub fn deleted_reaction_seq(&self) -> Option<u64> {
        let Self::Unknown(unknown) = self else { return None };
        let seq = u64::from_be_bytes(unknown.fields[..].try_into().ok()?);
        self.is_hidden().then_some(seq)
    }

    /// Returns whether this is a placeholder, such as [`Event::hidden`].
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        matches!(self, Self::Unknown(unknown) if unknown.kind == HIDDEN_KIND)
    }

    /// Returns the message if this event is a new message.
    #[must_use]
    pub fn message(&self) -> Option<&Message> {
        let Self::Message(message) = self else { return None };
        Some(message)
    }

    /// Returns the entry if this event writes or deletes one in a service's table.
    #[must_use]
    pub fn stored(&self) -> Option<&Stored> {
        let Self::Table(TableEvent::Stored(stored)) = self else { return None };
        Some(stored)
    }

    /// Returns the user and `client_msg_id` by which retries of the request are deduplicated, if
    /// any.
    #[must_use]
    pub fn request(&self) -> Option<(&UserId, &ClientMsgId)> {
        let request = match self {
            Self::Message(message) => Some((&message.sender, &message.draft.client_msg_id)),
            Self::Revised(revised) => {
                let revision = revised.message.revision.as_ref()?;
                Some((&revision.by, &revised.client_msg_id))
            }
            Self::Reacted(reacted) => Some((&reacted.by, &reacted.client_msg_id)),
            Self::Mls(changed) => changed.request.as_ref().map(|it| (&it.by, &it.client_msg_id)),
            Self::Created(_)
            | Self::MembersChanged(_)
            | Self::MovedOut(_)
            | Self::MovedIn(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_)
            | Self::InvitesChanged(_)
            | Self::Followed(_)
            | Self::Blocked(_)
            | Self::Scrubbed(_)
            | Self::Closed(_)
            | Self::Expired(_)
            | Self::User(_)
            | Self::Table(_)
            | Self::Unknown(_) => None,
        };
        // Nobody retries as `erased:`.
        request.filter(|(user, _)| !user.is_erased())
    }

    /// Returns whether delivery needs the conversation's view as of right after this event.
    #[must_use]
    pub fn view_needed(&self) -> bool {
        match self {
            Self::Created(_) | Self::MembersChanged(_) | Self::MovedIn(_) => true,
            Self::Message(_)
            | Self::Revised(_)
            | Self::Reacted(_)
            | Self::MovedOut(_)
            | Self::SettingsChanged(_)
            | Self::Pinned(_)
            | Self::InvitesChanged(_)
            | Self::Followed(_)
            | Self::Blocked(_)
            | Self::Scrubbed(_)
            | Self::Closed(_)
            | Self::Expired(_)
            | Self::Mls(_)
            | Self::User(_)
            | Self::Table(_)
            | Self::Unknown(_) => false,
        }
    }
}

impl Change {
    /// Encodes the change as it is stored in the log and sent in the feed.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        self.write_fields(&mut bytes);
        bytes
    }

    /// Decodes the output of [`Change::to_bytes`].
    ///
    /// # Errors
    /// Fails if the bytes are not a change, or if a known event is missing a required field.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::read_fields(bytes)
    }
}
