//! What may be read of a conversation.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, numbered, pack};
use crate::ids::{ConversationId, UserId};

/// What may be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// A page of messages. Neither bound: the newest page. `before`: the page that ends before it.
    /// `after`: the page that starts after it.
    History {
        /// Exclusive.
        before: Option<u64>,
        /// Exclusive.
        after: Option<u64>,
        /// At most so many messages.
        limit: u16,
        /// Also what others added to them: reactions, threads.
        notes: bool,
    },
    /// Changes after `ver`, oldest first.
    Changes {
        /// Exclusive.
        after_ver: u64,
        /// At most so many changes.
        limit: u16,
    },
    /// The view of a conversation, members after `members_after`.
    View {
        /// Exclusive, in the order of user ids.
        members_after: Option<UserId>,
    },
    /// The actor's conversations in the order of ids. Asked of their own stream.
    Inbox {
        /// Exclusive.
        after: Option<ConversationId>,
        /// At most so many; 0 for all, without heads (what an edge asks when a session starts).
        limit: u16,
    },
    /// The actor's conversations, the one last active first. Asked of their own stream.
    Recent {
        /// None: the first page.
        after: Option<InboxPlace>,
        /// At most so many.
        limit: u16,
    },
    /// How many conversations the actor is in. Asked of their own stream.
    ConversationCount,
    /// How far the members are. In a large conversation: the actor alone, and how many have read one
    /// message.
    Receipts {
        /// That message.
        seq: Option<u64>,
    },
    /// A page of a thread: the message that started it, and the replies. Bounds as in
    /// [`Query::History`].
    Thread {
        /// The message that started it.
        root: u64,
        /// Exclusive.
        before: Option<u64>,
        /// Exclusive.
        after: Option<u64>,
        /// At most so many messages.
        limit: u16,
    },
    /// What a user says of themself. Asked of that user's own stream, by anyone of the tenant.
    Person {
        /// Whose stream it is.
        user: UserId,
    },
    /// The users whose name or id begins so. Asked of the directory under its first letter.
    People {
        /// [Folded](crate::person::folded), not empty.
        begins: SmolStr,
        /// At most so many.
        limit: u16,
    },
    /// A page of a table, in the order of keys. No edge may ask it.
    Entries {
        /// All keys begin so.
        prefix: SmolStr,
        /// Exclusive.
        after: Option<SmolStr>,
        /// At most so many.
        limit: u16,
    },
    /// Asked by a newer node: its owner refuses it with `unknown_type`.
    Unknown(Unknown),
}

/// The last line of a page of [`Query::Recent`]. All pages after it are in the order that was when
/// the first page was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InboxPlace {
    /// When the first page was read or, if that tells it, when the conversation was last active that
    /// was the last one to be so; milliseconds since 1970. What came later changes no order.
    pub as_of_ms: u64,
    /// When this conversation was last active, as of then.
    pub active_ms: u64,
    /// Which conversation.
    pub conversation: ConversationId,
    /// It was among the pinned ones, which come first.
    #[serde(default)]
    pub is_pinned: bool,
}

crate::record!(InboxPlace);

impl Numbered for Query {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::History { before, after, limit, notes } => {
                pack(1, &(before, after, limit, notes), out)
            }
            Self::Changes { after_ver, limit } => pack(2, &(after_ver, limit), out),
            Self::View { members_after } => pack(3, members_after, out),
            Self::Inbox { after, limit } => pack(4, &(after, limit), out),
            Self::Recent { after, limit } => pack(16, &(after, limit), out),
            Self::ConversationCount => pack(17, &(), out),
            Self::Receipts { seq } => pack(100, seq, out),
            Self::Thread { root, before, after, limit } => {
                pack(110, &(root, before, after, limit), out)
            }
            Self::Person { user } => pack(120, user, out),
            Self::People { begins, limit } => pack(121, &(begins, limit), out),
            Self::Entries { prefix, after, limit } => pack(200, &(prefix, after, limit), out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => {
                let (before, after, limit) = fields.fields()?;
                let notes = fields.later()?;
                Self::History { before, after, limit, notes }
            }
            2 => {
                let (after_ver, limit) = fields.fields()?;
                Self::Changes { after_ver, limit }
            }
            3 => Self::View { members_after: fields.fields()? },
            4 => {
                let (after, limit) = fields.fields()?;
                Self::Inbox { after, limit }
            }
            16 => {
                let (after, limit) = fields.fields()?;
                Self::Recent { after, limit }
            }
            17 => Self::ConversationCount,
            100 => Self::Receipts { seq: fields.fields()? },
            110 => {
                let (root, before, after, limit) = fields.fields()?;
                Self::Thread { root, before, after, limit }
            }
            120 => Self::Person { user: fields.fields()? },
            121 => {
                let (begins, limit) = fields.fields()?;
                Self::People { begins, limit }
            }
            200 => {
                let (prefix, after, limit) = fields.fields()?;
                Self::Entries { prefix, after, limit }
            }
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Query);
