//! What the owner of a conversation answers, and what it tells those who watch.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::change::{Home, Recorded, Role, Setting, Since, Stored};
use crate::code::ErrorCode;
use crate::codec::{self, CodecError, Head, Numbered, Reader, Unknown, numbered, pack};
use crate::ids::{ConversationId, Durability, Epoch, RegionId, UserId};
use crate::receipt::MemberReceipts;

use super::query::InboxPlace;
use crate::person::{ConversationSettings, Profile, UserSettings};

/// Where a message, or a change of one, went: the payload of `message.ack`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ack {
    /// Number of the message.
    pub seq: u64,
    /// The term in which the change was committed.
    pub epoch: Epoch,
    /// When it was ordered, milliseconds since 1970.
    pub ts_ms: u64,
    /// True if an earlier send with this `client_msg_id` was the one that counted.
    pub duplicate: bool,
    /// Number of the change; 0 where an older node decided it and did not say.
    #[serde(default)]
    pub ver: u64,
}

/// A conversation as its members see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct View {
    /// Which.
    pub conversation: ConversationId,
    /// A group's name.
    pub name: Option<SmolStr>,
    /// The region that serves it now.
    pub acting_region: RegionId,
    /// Of the last change.
    pub epoch: Epoch,
    /// Number of its last message.
    pub head_seq: u64,
    /// Number of its last change.
    pub head_ver: u64,
    /// A page of members, in the order of user ids. With a change that is delivered: none.
    pub members: Vec<MemberView>,
    /// Ask again after this user for more.
    pub members_next: Option<UserId>,
    /// All members.
    #[serde(default)]
    pub member_count: u32,
    /// Those that were ever changed.
    #[serde(default)]
    pub settings: Vec<Setting>,
    /// Pinned messages, the one pinned last at the end.
    #[serde(default)]
    pub pins: Vec<u64>,
}

impl View {
    /// The class named in its acks.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.conversation.shard.durability
    }
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberView {
    /// The user.
    pub user_id: UserId,
    /// What they may do.
    pub role: Role,
    /// First seq that the user may count as unread.
    pub joined_seq: u64,
}

/// A line of the inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InboxLine {
    /// Which conversation.
    pub conversation: ConversationId,
    /// A group's name.
    pub name: Option<SmolStr>,
    /// The `ver`, in that conversation, that made the user a member.
    pub at_ver: u64,
    /// First seq that the user may count as unread.
    pub joined_seq: u64,
    /// Number of its last message; 0 when asked without heads.
    pub head_seq: u64,
    /// All up to it is read; own sends count.
    pub read_seq: u64,
    /// When it was last active: its last message was ordered or, if later, the user joined.
    pub last_ts_ms: u64,
    /// Empty when asked without heads.
    #[serde(default)]
    pub glimpse: Glimpse,
    /// What the user wants of it.
    #[serde(default)]
    pub settings: ConversationSettings,
}

/// What an inbox shows of a conversation beside its numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Glimpse {
    /// Its last message; none: nothing was ever sent.
    pub last: Option<LastMessage>,
    /// Unread messages that mention the user.
    pub mentions: u32,
    /// The other user of a direct conversation.
    pub counterpart: Option<UserId>,
}

/// See [`Glimpse::last`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LastMessage {
    /// Its number.
    pub seq: u64,
    /// Who sent it.
    pub sender: UserId,
    /// How it begins; empty when it is deleted, or no text that a server can read.
    pub preview: String,
    /// When it was ordered, milliseconds since 1970.
    pub ts_ms: u64,
}

/// What others added to a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MessageNotes {
    /// The message.
    pub seq: u64,
    /// In the order of their bytes.
    pub reactions: Vec<Reaction>,
    /// Replies in the thread that it started.
    pub thread_replies: u32,
    /// The last of them; 0 when there is none.
    pub thread_last_seq: u64,
}

/// One kind of reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Reaction {
    /// Which.
    pub emoji: SmolStr,
    /// Users who react so.
    pub count: u32,
    /// The reader is one of them.
    pub me: bool,
}

/// A user, as others see them or as they see themself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PersonView {
    /// What everyone of the tenant sees.
    pub profile: Profile,
    /// For the user themself.
    pub private: Option<Private>,
}

/// What only the user sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Private {
    /// What they allow.
    pub settings: UserSettings,
    /// Whom they block, in the order of user ids.
    pub blocked: Vec<UserId>,
    /// Where they have said the last of it, in their own stream.
    #[serde(default)]
    pub since: Since,
}

/// What a command or a query came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To [`UserCommand::Send`](super::UserCommand::Send), and to changes of a message.
    Ack(Ack),
    /// To commands that create or change, and to [`Query::View`](super::Query::View).
    View {
        /// As it is now.
        view: Box<View>,
        /// Whether this command created it.
        created: bool,
    },
    /// To [`Query::History`](super::Query::History) and [`Query::Thread`](super::Query::Thread).
    History {
        /// Oldest first.
        messages: Vec<Recorded>,
        /// Number of the last message.
        head_seq: u64,
        /// Number of the last change: live delivery goes on after it.
        head_ver: u64,
        /// More in the direction of the page.
        has_more: bool,
        /// What others added to these messages, by seq. Those without anything are left out.
        notes: Vec<MessageNotes>,
    },
    /// To [`Query::Changes`](super::Query::Changes).
    Changes {
        /// Oldest first.
        changes: Vec<Delivery>,
        /// Number of the last change.
        head_ver: u64,
    },
    /// To [`Query::Inbox`](super::Query::Inbox).
    Inbox {
        /// In the order of conversation ids.
        lines: Vec<InboxLine>,
        /// Ask again after this one for more.
        next: Option<ConversationId>,
        /// Number of the last change of the stream itself: live delivery goes on after it.
        head_ver: u64,
    },
    /// To a note: it is committed, or was already.
    Noted,
    /// To a watch: changes with a higher `ver` follow on this stream.
    Watching {
        /// Number of the last change.
        head_ver: u64,
        /// Number of the last message.
        head_seq: u64,
        /// Those of the named users who are members.
        members: Vec<UserId>,
        /// Of the last change; none: an older owner does not say.
        head_epoch: Option<Epoch>,
        /// Both members of a direct conversation; of others nobody.
        pair: Vec<UserId>,
        /// When the last change was decided, milliseconds since 1970, or later. None as above.
        head_ts_ms: Option<u64>,
    },
    /// To [`MeshCommand::Move`](super::MeshCommand::Move): it goes, or has gone, there.
    Moving(Home),
    /// To [`MeshCommand::AcceptTransfer`](super::MeshCommand::AcceptTransfer): its arrival is
    /// committed.
    TransferAccepted {
        /// And it is in every region that may ever act for this shard: the offer need not be
        /// repeated.
        everywhere: bool,
    },
    /// To [`Query::Recent`](super::Query::Recent).
    Recent {
        /// The one last active first.
        lines: Vec<InboxLine>,
        /// Ask again after this place for more.
        next: Option<InboxPlace>,
    },
    /// To [`Query::ConversationCount`](super::Query::ConversationCount).
    ConversationCount(u32),
    /// To [`Query::Receipts`](super::Query::Receipts).
    Receipts {
        /// In the order of user ids.
        members: Vec<MemberReceipts>,
        /// How many members have read the message that was asked about.
        read_count: Option<u32>,
    },
    /// To [`UserCommand::Invite`](super::UserCommand::Invite).
    Invited {
        /// Milliseconds since 1970.
        expires_at_ms: u64,
    },
    /// To [`Query::Person`](super::Query::Person), and to a change of the profile.
    Person(Box<PersonView>),
    /// To [`UserCommand::Block`](super::UserCommand::Block).
    Blocked {
        /// Where the user has said so; none: it was never otherwise.
        since: Option<Since>,
    },
    /// To [`UserCommand::Configure`](super::UserCommand::Configure): all of them, as they are now.
    Configured(ConversationSettings),
    /// To [`Query::People`](super::Query::People), in the order of what they are found by.
    People(Vec<UserId>),
    /// To [`Query::Entries`](super::Query::Entries).
    Entries {
        /// Without deleted ones.
        entries: Vec<Stored>,
        /// More follow after the last one.
        has_more: bool,
    },
    /// From a newer owner.
    Unknown(Unknown),
}

impl Numbered for Answer {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Ack(ack) => pack(1, ack, out),
            Self::View { view, created } => pack(2, &(view, created), out),
            Self::History { messages, head_seq, head_ver, has_more, notes } => {
                pack(3, &(messages, head_seq, head_ver, has_more, notes), out)
            }
            Self::Changes { changes, head_ver } => pack(4, &(changes, head_ver), out),
            Self::Inbox { lines, next, head_ver } => pack(5, &(lines, next, head_ver), out),
            Self::Noted => pack(6, &(), out),
            Self::Watching { head_ver, head_seq, members, head_epoch, pair, head_ts_ms } => {
                pack(7, &(head_ver, head_seq, members, head_epoch, pair, head_ts_ms), out)
            }
            Self::Moving(home) => pack(8, home, out),
            Self::TransferAccepted { everywhere } => pack(9, everywhere, out),
            Self::Recent { lines, next } => pack(16, &(lines, next), out),
            Self::ConversationCount(count) => pack(17, count, out),
            Self::Receipts { members, read_count } => pack(100, &(members, read_count), out),
            Self::Invited { expires_at_ms } => pack(110, expires_at_ms, out),
            Self::Person(person) => pack(120, person, out),
            Self::Blocked { since } => pack(121, since, out),
            Self::Configured(settings) => pack(122, settings, out),
            Self::People(users) => pack(123, users, out),
            Self::Entries { entries, has_more } => pack(200, &(entries, has_more), out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Ack(fields.fields()?),
            2 => {
                let (view, created) = fields.fields()?;
                Self::View { view, created }
            }
            3 => {
                let (messages, head_seq, head_ver, has_more) = fields.fields()?;
                let notes = fields.later()?;
                Self::History { messages, head_seq, head_ver, has_more, notes }
            }
            4 => {
                let (changes, head_ver) = fields.fields()?;
                Self::Changes { changes, head_ver }
            }
            5 => {
                let (lines, next, head_ver) = fields.fields()?;
                Self::Inbox { lines, next, head_ver }
            }
            6 => Self::Noted,
            7 => {
                let (head_ver, head_seq, members) = fields.fields()?;
                let (head_epoch, pair, head_ts_ms) =
                    (fields.later()?, fields.later()?, fields.later()?);
                Self::Watching { head_ver, head_seq, members, head_epoch, pair, head_ts_ms }
            }
            8 => Self::Moving(fields.fields()?),
            9 => Self::TransferAccepted { everywhere: fields.fields()? },
            16 => {
                let (lines, next) = fields.fields()?;
                Self::Recent { lines, next }
            }
            17 => Self::ConversationCount(fields.fields()?),
            100 => {
                let (members, read_count) = fields.fields()?;
                Self::Receipts { members, read_count }
            }
            110 => Self::Invited { expires_at_ms: fields.fields()? },
            120 => Self::Person(fields.fields()?),
            121 => Self::Blocked { since: fields.fields()? },
            122 => Self::Configured(fields.fields()?),
            123 => Self::People(fields.fields()?),
            200 => {
                let (entries, has_more) = fields.fields()?;
                Self::Entries { entries, has_more }
            }
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Answer);

/// A change on its way to an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Delivery {
    /// What changed.
    pub change: Recorded,
    /// With a change of members: the conversation right after it (or, in a replay, later), without
    /// its members.
    pub view: Option<Box<View>>,
}

impl Delivery {
    /// Its bytes inside a feed, made once for all streams that get it: see
    /// [`crate::stream::feed_frame`].
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        Self::encode(&self.change, &self.view)
    }

    /// As [`Delivery::to_bytes`]. Takes the bytes of the change as they are.
    #[must_use]
    pub fn encode(change: &Recorded, view: &Option<Box<View>>) -> Bytes {
        let mut fields = Vec::with_capacity(change.bytes().len() + 16);
        codec::write(&(change, view), &mut fields);
        let mut record = Vec::with_capacity(fields.len() + 4);
        codec::write(&fields, &mut record);
        record.into()
    }
}

/// Why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(remote = "Self")]
#[error("{code}: {message}")]
pub struct Refusal {
    /// For programs.
    #[serde(with = "crate::code::by_name")]
    pub code: ErrorCode,
    /// For people. Never quotes what others wrote.
    pub message: String,
    /// When it may be worth trying again, milliseconds.
    pub retry_after_ms: Option<u64>,
}

impl Refusal {
    /// Without a hint when to retry.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after_ms: None }
    }
}

crate::record!(Glimpse, LastMessage);
crate::record!(Ack, View, MemberView, InboxLine, MessageNotes, Reaction, Delivery, Refusal);
crate::record!(PersonView, Private);
