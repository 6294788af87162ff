//! What a user asks of a conversation through an edge.

use smol_str::SmolStr;

use crate::change::{Role, Setting, Since};
use crate::codec::{CodecError, Head, Reader, pack, pack_record};
use crate::ids::{ClientMsgId, ConversationId, InviteKey, UserId};
use crate::message::Draft;
use crate::person::{ConversationSettingsChange, ProfileChange};

/// What a user may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserCommand {
    /// A new group. The id was drawn by the edge; creating it twice is one creation.
    CreateGroup {
        /// Its name.
        name: SmolStr,
        /// Besides the creator.
        members: Vec<UserId>,
    },
    /// The direct conversation of the actor and another user: created, or found.
    OpenDirect {
        /// The other user.
        with: UserId,
    },
    /// A message.
    Send(Draft),
    /// Changes the members of a group; all or nothing.
    ChangeMembers {
        /// Become members.
        add: Vec<UserId>,
        /// Are members no longer.
        remove: Vec<UserId>,
        /// Get this role.
        roles: Vec<(UserId, Role)>,
    },
    /// Changes a message that is there.
    Amend {
        /// The user's own name for this change, remembered like that of a send.
        client_msg_id: ClientMsgId,
        /// The message.
        seq: u64,
        /// How.
        amendment: Amendment,
    },
    /// The actor has shown a token: from now on they have a stream of their own.
    Register,
    /// Changes what the members of a group agree on.
    ChangeSettings(Vec<Setting>),
    /// The actor goes. The last owner leaves the group to another member.
    Leave,
    /// Pins a message, or takes the pin off.
    Pin {
        /// The message.
        seq: u64,
        /// False: it is pinned no longer.
        pinned: bool,
    },
    /// A new invite link. Its secret was drawn by the edge; making it twice is making it once.
    Invite {
        /// Of its code.
        key: InviteKey,
        /// So many users may join by it; none: any number.
        max_uses: Option<u32>,
        /// It lasts so long, milliseconds.
        ttl_ms: u64,
    },
    /// The actor joins by an invite link.
    Join {
        /// Of its code.
        key: InviteKey,
    },
    /// An invite link is worth nothing any more.
    RevokeInvites {
        /// Of its code; none: all of the group.
        key: Option<InviteKey>,
    },
    /// To the user's own stream: changes what they say of themself, and what they allow.
    ChangeProfile(ProfileChange),
    /// To the user's own stream: they block another, or no longer do. Then the same to the direct
    /// conversation of the two, which need not be there.
    Block {
        /// Who.
        user: UserId,
        /// False: no longer.
        active: bool,
        /// To the direct conversation: what the own stream has answered. There it says nothing.
        since: Option<Since>,
    },
    /// To the user's own stream: what they want of one of their conversations.
    Configure {
        /// Which conversation.
        conversation: ConversationId,
        /// What is to change.
        change: ConversationSettingsChange,
    },
}

/// A change of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each draft an allocation")]
pub enum Amendment {
    /// Its body, mentions and `meta` become those of this draft. What it replies to stays.
    Edit(Draft),
    /// It loses its content and its reactions.
    Delete,
    /// The user reacts to it, or no longer does.
    React {
        /// 1..64 bytes.
        emoji: SmolStr,
        /// False: no longer.
        active: bool,
    },
}

impl UserCommand {
    pub(super) fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::CreateGroup { name, members } => pack(1, &(name, members), out),
            Self::OpenDirect { with } => pack(2, with, out),
            Self::Send(draft) => pack_record(3, draft, out),
            Self::ChangeMembers { add, remove, roles } => pack(4, &(add, remove, roles), out),
            Self::Amend { client_msg_id, seq, amendment } => match amendment {
                Amendment::Edit(draft) => pack(5, &(client_msg_id, seq, draft), out),
                Amendment::Delete => pack(6, &(client_msg_id, seq), out),
                Amendment::React { emoji, active } => {
                    pack(7, &(client_msg_id, seq, emoji, active), out)
                }
            },
            Self::Register => pack(160, &(), out),
            Self::ChangeSettings(settings) => pack(110, settings, out),
            Self::Leave => pack(111, &(), out),
            Self::Pin { seq, pinned } => pack(112, &(seq, pinned), out),
            Self::Invite { key, max_uses, ttl_ms } => pack(113, &(key, max_uses, ttl_ms), out),
            Self::Join { key } => pack(114, key, out),
            Self::RevokeInvites { key } => pack(115, key, out),
            Self::ChangeProfile(change) => pack_record(120, change, out),
            Self::Block { user, active, since } => pack(121, &(user, active, since), out),
            Self::Configure { conversation, change } => pack(122, &(conversation, change), out),
        }
    }

    pub(super) fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => {
                let (name, members) = fields.fields()?;
                Self::CreateGroup { name, members }
            }
            2 => Self::OpenDirect { with: fields.fields()? },
            3 => Self::Send(fields.record()?),
            4 => {
                let (add, remove, roles) = fields.fields()?;
                Self::ChangeMembers { add, remove, roles }
            }
            5 => {
                let (client_msg_id, seq, draft) = fields.fields()?;
                Self::Amend { client_msg_id, seq, amendment: Amendment::Edit(draft) }
            }
            6 => {
                let (client_msg_id, seq) = fields.fields()?;
                Self::Amend { client_msg_id, seq, amendment: Amendment::Delete }
            }
            7 => {
                let (client_msg_id, seq, emoji, active) = fields.fields()?;
                let amendment = Amendment::React { emoji, active };
                Self::Amend { client_msg_id, seq, amendment }
            }
            160 => {
                let () = fields.fields()?;
                Self::Register
            }
            110 => Self::ChangeSettings(fields.fields()?),
            111 => Self::Leave,
            112 => {
                let (seq, pinned) = fields.fields()?;
                Self::Pin { seq, pinned }
            }
            113 => {
                let (key, max_uses, ttl_ms) = fields.fields()?;
                Self::Invite { key, max_uses, ttl_ms }
            }
            114 => Self::Join { key: fields.fields()? },
            115 => Self::RevokeInvites { key: fields.fields()? },
            120 => Self::ChangeProfile(fields.record()?),
            121 => {
                let (user, active, since) = fields.fields()?;
                Self::Block { user, active, since }
            }
            122 => {
                let (conversation, change) = fields.fields()?;
                Self::Configure { conversation, change }
            }
            _ => return Ok(None),
        }))
    }
}
