//! What only a core may ask of a conversation.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::change::{Activity, Since};
use crate::codec::{CodecError, Head, Reader, pack, pack_record};
use crate::ids::{ClientMsgId, ConversationId, ShardId, UserId};
use crate::message::Draft;

/// What cores change for each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MeshCommand {
    /// From the home of a conversation to a member's own stream: the user is now a member.
    NoteJoined {
        /// See [`crate::change::Joined`].
        conversation: ConversationId,
        /// A group's name.
        name: Option<SmolStr>,
        /// First seq that the user may count as unread.
        joined_seq: u64,
        /// Notes with a lower `at_ver` than the last one for this conversation change nothing.
        at_ver: u64,
    },
    /// As above: the user is a member no longer.
    NoteLeft {
        /// Which conversation.
        conversation: ConversationId,
        /// As above.
        at_ver: u64,
    },
    /// To a user's own stream: the last messages that it is told of. Those that it knows, and those
    /// of conversations that the user is not in, change nothing.
    NoteActive {
        /// See [`crate::change::Active`].
        conversations: Vec<Activity>,
    },
    /// From a user's own stream to the direct conversation with another user, which need not be
    /// there: the user blocks the other, or no longer does.
    NoteBlocked {
        /// Who is blocked.
        user: UserId,
        /// False: no longer.
        active: bool,
        /// See [`crate::change::Blocked`]. Notes with a lower one than the last change nothing.
        since: Since,
    },
    /// From a user's own stream to the directory under a letter with which the name of the user
    /// begins, or begins no more.
    NoteListed {
        /// Which directory.
        letter: char,
        /// What they are called.
        display_name: SmolStr,
        /// As above.
        since: Since,
    },
    /// To a registry, or to the actor's own stream: writes or deletes an entry.
    Write(TableWrite),
    /// A message of an incoming webhook, which is no member. It is deduplicated like a send.
    Post(Draft),
    /// Deletes any message of the actor's tenant. The actor, a moderator, need not be a member.
    Remove {
        /// A retry is recognised by it.
        client_msg_id: ClientMsgId,
        /// Which message.
        seq: u64,
    },
    /// Moves the conversation to this shard, of the same zone and durability class.
    Move {
        /// Which shard.
        to: ShardId,
    },
    /// From the owner of the shard that a conversation has left to the owner of the one it goes to.
    AcceptTransfer {
        /// The move's number ([`Home::generation`](crate::change::Home::generation)).
        n: u64,
        /// `ver` of [`crate::change::Event::MovedOut`].
        ver: u64,
        /// Where it comes from.
        from: ShardId,
    },
}

/// See [`MeshCommand::Write`] and [`Stored`](crate::change::Stored).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct TableWrite {
    /// Empty in a user's own stream.
    pub table: SmolStr,
    /// Of the entry.
    pub key: SmolStr,
    /// None deletes the entry.
    pub value: Option<Bytes>,
    /// Random, and not 0. The owner recognises a retry by it.
    pub etag: u64,
    /// The etag that the entry must have, or 0 if it must be absent. Otherwise: `conflict`.
    pub if_match: Option<u64>,
}

crate::record!(TableWrite);

impl MeshCommand {
    pub(super) fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::NoteJoined { conversation, name, joined_seq, at_ver } => {
                pack(64, &(conversation, name, joined_seq, at_ver), out)
            }
            Self::NoteLeft { conversation, at_ver } => pack(65, &(conversation, at_ver), out),
            Self::NoteActive { conversations } => pack(80, conversations, out),
            Self::NoteBlocked { user, active, since } => pack(125, &(user, active, since), out),
            Self::NoteListed { letter, display_name, since } => {
                pack(126, &(letter, display_name, since), out)
            }
            Self::Write(write) => pack_record(200, write, out),
            Self::Post(draft) => pack_record(240, draft, out),
            Self::Remove { client_msg_id, seq } => pack(241, &(client_msg_id, seq), out),
            Self::Move { to } => pack(66, to, out),
            Self::AcceptTransfer { n, ver, from } => pack(67, &(n, ver, from), out),
        }
    }

    pub(super) fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            64 => {
                let (conversation, name, joined_seq, at_ver) = fields.fields()?;
                Self::NoteJoined { conversation, name, joined_seq, at_ver }
            }
            65 => {
                let (conversation, at_ver) = fields.fields()?;
                Self::NoteLeft { conversation, at_ver }
            }
            66 => Self::Move { to: fields.fields()? },
            67 => {
                let (n, ver, from) = fields.fields()?;
                Self::AcceptTransfer { n, ver, from }
            }
            80 => Self::NoteActive { conversations: fields.fields()? },
            125 => {
                let (user, active, since) = fields.fields()?;
                Self::NoteBlocked { user, active, since }
            }
            126 => {
                let (letter, display_name, since) = fields.fields()?;
                Self::NoteListed { letter, display_name, since }
            }
            200 => Self::Write(fields.record()?),
            240 => Self::Post(fields.record()?),
            241 => {
                let (client_msg_id, seq) = fields.fields()?;
                Self::Remove { client_msg_id, seq }
            }
            _ => return Ok(None),
        }))
    }
}
