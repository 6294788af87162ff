//! What is asked of the owner of a shard.

use super::{UNSUPPORTED, frame};
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, pack};
use crate::command::{Actor, Command, Query};
use crate::ids::{ConversationId, Epoch, UserId};
use crate::signal::Signal;

/// A frame to the owner of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each draft an allocation")]
pub enum ToOwner {
    /// Do this.
    Command {
        /// Named by the reply; unique on the stream.
        rid: u64,
        /// The user who asks.
        actor: Actor,
        /// The conversation to change.
        conversation: ConversationId,
        /// What to do.
        command: Command,
    },
    /// Tell me this.
    Query {
        /// As above.
        rid: u64,
        /// The user who asks; none when an edge asks for itself.
        actor: Option<Actor>,
        /// The conversation to read.
        conversation: ConversationId,
        /// What to read.
        query: Query,
    },
    /// Send me the changes of this conversation. Watching again is allowed, and asks about more
    /// users.
    Watch {
        /// As above.
        rid: u64,
        /// The conversation to watch.
        conversation: ConversationId,
        /// Start after this `ver`; none: after the head.
        after_ver: Option<u64>,
        /// Which of these are members?
        users: Vec<UserId>,
        /// Of the change `after_ver` as the edge has it; none: it does not know. After a fork
        /// another change may stand there, and the watch starts where they part.
        after_epoch: Option<Epoch>,
        /// A feed relay sends the changes: only answer.
        relayed: bool,
    },
    /// Send me no more changes of this conversation.
    Unwatch {
        /// The conversation.
        conversation: ConversationId,
    },
    /// Tell those who watch this conversation, if that costs nobody anything. Not answered.
    Signal {
        /// Who signals.
        actor: Actor,
        /// Where.
        conversation: ConversationId,
        /// What.
        signal: Signal,
    },
    /// The owner sent a frame of a kind that this node does not know.
    Unsupported {
        /// That kind.
        kind: u16,
    },
    /// A frame of a newer node.
    Unknown(Unknown),
}

frame!(ToOwner);

impl ToOwner {
    /// Asks for what comes from now on, and for nothing else.
    #[must_use]
    pub fn watch_from_now(rid: u64, conversation: ConversationId) -> Self {
        let (after_ver, after_epoch, users) = (None, None, Vec::new());
        Self::Watch { rid, conversation, after_ver, users, after_epoch, relayed: false }
    }
}

impl Numbered for ToOwner {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Command { rid, actor, conversation, command } => {
                pack(1, &(rid, actor, conversation, command), out)
            }
            Self::Query { rid, actor, conversation, query } => {
                pack(2, &(rid, actor, conversation, query), out)
            }
            Self::Watch { rid, conversation, after_ver, users, after_epoch, relayed } => {
                pack(3, &(rid, conversation, after_ver, users, after_epoch, relayed), out)
            }
            Self::Unwatch { conversation } => pack(4, conversation, out),
            Self::Signal { actor, conversation, signal } => {
                pack(5, &(actor, conversation, signal), out)
            }
            Self::Unsupported { kind } => pack(UNSUPPORTED, kind, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => {
                let (rid, actor, conversation, command) = fields.fields()?;
                Self::Command { rid, actor, conversation, command }
            }
            2 => {
                let (rid, actor, conversation, query) = fields.fields()?;
                Self::Query { rid, actor, conversation, query }
            }
            3 => {
                let (rid, conversation, after_ver, users) = fields.fields()?;
                let (after_epoch, relayed) = (fields.later()?, fields.later()?);
                Self::Watch { rid, conversation, after_ver, users, after_epoch, relayed }
            }
            4 => Self::Unwatch { conversation: fields.fields()? },
            5 => {
                let (actor, conversation, signal) = fields.fields()?;
                Self::Signal { actor, conversation, signal }
            }
            UNSUPPORTED => Self::Unsupported { kind: fields.fields()? },
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
