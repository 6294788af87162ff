//! Commands that only cores may send.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::change::{Activity, Authority, RestrictionKind, Role, Setting, StreamPosition};
use crate::codec::{CodecError, Head, Reader, pack, pack_record};
use crate::directory::Catalog;
use crate::ids::{ClientMsgId, ConversationId, Epoch, InviteKey, Position, ShardId, Slot, UserId};
use crate::message::Draft;

/// A command from one core to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MeshCommand {
    /// From a conversation's home to a member's user stream: the user joined.
    NoteJoined {
        /// See [`crate::change::Joined`].
        conversation: ConversationId,
        /// The name of the group, if the conversation is one.
        name: Option<SmolStr>,
        /// The first `seq` that can count as unread for the member.
        joined_seq: u64,
        /// The `ver` of the membership change.
        at_ver: u64,
        /// A note is ignored unless this is later than in the last note for this conversation.
        since: StreamPosition,
    },
    /// From a conversation's home to a former member's user stream: the user left.
    NoteLeft {
        /// The conversation.
        conversation: ConversationId,
        /// The `ver` of the membership change.
        at_ver: u64,
        /// A note is ignored unless this is later than in the last note for this conversation.
        since: StreamPosition,
    },
    /// To a user stream: the latest messages of some conversations. Known messages, and
    /// conversations that the user is not in, are ignored.
    NoteActive {
        /// See [`crate::change::Active`].
        conversations: Vec<Activity>,
    },
    /// From a conversation's home to a member's user stream: the user took part in it.
    NoteConsented {
        /// The conversation.
        conversation: ConversationId,
        /// See [`crate::change::Consented`].
        since: StreamPosition,
    },
    /// From a conversation's home to a member's user stream: a message mentions the user, or is in
    /// a thread that they may follow.
    NoteMessage(super::MessageNote),
    /// From a user stream to the direct conversation with another user, which need not exist yet:
    /// the user blocked or unblocked the other.
    NoteBlocked {
        /// The blocked user.
        user: UserId,
        /// `true` blocks the user, `false` unblocks them.
        active: bool,
        /// See [`crate::change::Blocked`]. A note with an earlier position than the last one is
        /// ignored.
        since: StreamPosition,
    },
    /// From a user stream to the user's part of the directory.
    NoteListed {
        /// The display name.
        display_name: SmolStr,
        /// The username of a built-in account, or empty.
        username: SmolStr,
        /// A note with an earlier position than the last one is ignored.
        since: StreamPosition,
    },
    /// To a part of the directory: a group's entry changed.
    NoteGroup {
        /// The catalog to which the part belongs.
        catalog: Catalog,
        /// The group or channel.
        group: ConversationId,
        /// Its name, or `None` to remove the entry.
        name: Option<SmolStr>,
        /// A note with an earlier position than the last one is ignored.
        since: StreamPosition,
    },
    /// Creates the tenant's default group with this name, unless it exists.
    CreateDefaultGroup(SmolStr),
    /// To a registry or the actor's user stream: writes or deletes a table entry.
    Write(TableWrite),
    /// Posts a message from an incoming webhook, which is not a member. Deduplicated like a send.
    Post(Draft),
    /// Posts all parts of a long text in one commit, or none. Deduplicated by the first part, and
    /// acknowledged with the last unless it is a duplicate.
    PostParts(Vec<Draft>),
    /// Deletes any message in the actor's tenant. The actor is a moderator and need not be a
    /// member.
    Remove {
        /// The idempotency key.
        client_msg_id: ClientMsgId,
        /// The `seq` of the message.
        seq: u64,
    },
    /// Removes a text that violates the tenant's rules, unless it has been replaced since. In a
    /// group the actor is a moderator and need not be a member. In a user stream it is the user.
    ResetText {
        /// The field that holds the text.
        field: TextField,
        /// The text to remove.
        text: SmolStr,
    },
    /// Changes a group with an authority other than the actor's role in it.
    Administer {
        /// The source of the actor's rights.
        authority: Authority,
        /// The change.
        change: Administration,
        /// See [`UserCommand::Leave`](super::UserCommand::Leave).
        barred: Vec<UserId>,
    },
    /// Appoints another owner if the actor is an owner and all owners are barred.
    AppointSuccessor {
        /// See [`UserCommand::Leave`](super::UserCommand::Leave).
        barred: Vec<UserId>,
    },
    /// Closes a user stream, group or channel permanently, as the first step of its erasure.
    Close,
    /// Performs one step of a scrub. The response is [`Answer::Scrubbed`](super::Answer::Scrubbed).
    Scrub {
        /// The data to forget.
        target: ScrubTarget,
        /// The cursor that the previous step returned. Empty for the first step.
        cursor: Bytes,
        /// See [`UserCommand::Leave`](super::UserCommand::Leave).
        barred: Vec<UserId>,
    },
    /// Expires the oldest messages.
    Expire {
        /// The first message to keep. With 0, the command is a dry run that checks `last_stamp`,
        /// unless that is the default, and is acknowledged with the `seq` of the committed floor.
        first_seq: u64,
        /// Media ids of the attachments of the expiring messages.
        detached: Vec<SmolStr>,
        /// All expiring messages were sent after this `ver`.
        after_ver: u64,
        /// The client-visible epoch and the slot of the last expiring message. The command is
        /// rejected until every region has that message.
        last_stamp: Position,
    },
    /// Moves the conversation to another shard of the same zone and durability class, and pins it
    /// there. If it is in that shard already, only pins it.
    Move {
        /// The destination shard.
        to: ShardId,
    },
    /// Lets the conversation follow its senders. The answer is that of a move to its own shard.
    UnpinHome,
    /// From the owner of a moving conversation's source shard to the owner of its destination
    /// shard.
    AcceptTransfer {
        /// The generation of the move ([`Home::generation`](crate::change::Home::generation)).
        generation: u64,
        /// The `ver` of [`crate::change::Event::MovedOut`].
        ver: u64,
        /// The source shard.
        from: ShardId,
        /// The epoch of the source shard's owner.
        epoch: Epoch,
    },
    /// Announces an [`AcceptTransfer`](Self::AcceptTransfer) between multi-region shards, so that
    /// the destination can start to load the conversation. The move may not be committed yet. Fails
    /// with `conflict` if the destination will not hold the conversation's requests meanwhile.
    ExpectTransfer(ExpectedTransfer),
}

/// See [`MeshCommand::ResetText`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextField {
    /// A group's name, which becomes [`TextField::REMOVED_NAME`] because it cannot be empty.
    GroupName,
    /// A group's topic.
    Topic,
    /// A user's display name.
    DisplayName,
    /// A user's status text.
    StatusText,
    /// The username in a profile. The account still signs in with it.
    Username,
}

impl TextField {
    /// The name of a group after a reset.
    pub const REMOVED_NAME: &str = "[removed]";
}

/// See [`MeshCommand::Administer`]. Each has the effect of the corresponding user command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Administration {
    /// Changes the members atomically.
    ChangeMembers {
        /// Users to add as members.
        add: Vec<UserId>,
        /// Users to remove.
        remove: Vec<UserId>,
        /// Roles to assign, by user id.
        roles: Vec<(UserId, Role)>,
    },
    /// Changes the settings.
    ChangeSettings(Vec<Setting>),
    /// Bans or mutes a user, or lifts that restriction.
    Restrict {
        /// The user, who need not be a member.
        user: UserId,
        /// The new restriction, or `None` to lift the current one.
        kind: Option<RestrictionKind>,
        /// The end in Unix milliseconds.
        until_ms: Option<u64>,
    },
    /// Revokes an invite link.
    RevokeInvite(InviteKey),
    /// Resumes an invite link that a revocation of its creator's tokens has paused.
    ResumeInvite {
        /// The hash of the invite code.
        key: InviteKey,
        /// The creator's present [generation](crate::revocation).
        generation: u64,
    },
}

/// See [`MeshCommand::ExpectTransfer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedTransfer {
    /// The generation of the move.
    pub generation: u64,
    /// The source shard.
    pub from: ShardId,
    /// The epoch of its owner.
    pub epoch: Epoch,
    /// The frames of that term that were not projected yet. The last one contains the move.
    pub unprojected: Range<Slot>,
}

/// The data that a [`MeshCommand::Scrub`] removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScrubTarget {
    /// A user's membership, messages and reactions. Members see ordinary removals and deletions.
    Contributions(UserId),
    /// A user's contributions, and their id in every row.
    User(UserId),
    /// Everything that was deleted, replaced or has expired.
    Superseded {
        /// Only the changes after this `ver` are examined.
        after_ver: u64,
    },
    /// The whole content of a closed conversation.
    Everything,
    /// Nothing. Gives the messages of a webhook their [alias](super::Draft::sender_alias).
    Alias {
        /// The sender of the messages.
        hook: UserId,
        /// The alias.
        alias: UserId,
    },
}

/// See [`MeshCommand::Write`] and [`Stored`](crate::change::Stored).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct TableWrite {
    /// The table name. Empty in a user stream.
    pub table: SmolStr,
    /// The entry's key.
    pub key: SmolStr,
    /// The value, or `None` to delete the entry.
    pub value: Option<Bytes>,
    /// A random nonzero number by which the owner recognizes a retry.
    pub etag: u64,
    /// The etag that the entry must have, or 0 if it must not exist. A mismatch fails with
    /// `conflict`.
    pub if_match: Option<u64>,
    /// After this time, in Unix milliseconds, a later write to the table deletes the entry.
    #[serde(default)]
    pub expires_ms: Option<u64>,
    /// Whether a full part splits. Otherwise, and always in a user stream, the write fails with
    /// `quota_exceeded`.
    #[serde(default)]
    pub may_split: bool,
}

crate::record!(TableWrite);

impl MeshCommand {
    /// Returns whether the command is for a shard that does not serve the conversation yet.
    #[must_use]
    pub fn is_transfer(&self) -> bool {
        matches!(self, Self::AcceptTransfer { .. } | Self::ExpectTransfer(_))
    }

    pub(super) fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::NoteJoined { conversation, name, joined_seq, at_ver, since } => {
                pack(64, &(conversation, name, joined_seq, at_ver, since), out)
            }
            Self::NoteLeft { conversation, at_ver, since } => {
                pack(65, &(conversation, at_ver, since), out)
            }
            Self::NoteActive { conversations } => pack(80, conversations, out),
            Self::NoteConsented { conversation, since } => pack(81, &(conversation, since), out),
            Self::NoteMessage(note) => pack_record(182, note, out),
            Self::NoteBlocked { user, active, since } => pack(125, &(user, active, since), out),
            Self::NoteListed { display_name, username, since } => {
                pack(126, &(display_name, since, username), out)
            }
            Self::NoteGroup { catalog, group, name, since } => {
                pack(164, &(catalog, group, name, since), out)
            }
            Self::CreateDefaultGroup(name) => pack(165, name, out),
            Self::Write(write) => pack_record(200, write, out),
            Self::Post(draft) => pack_record(240, draft, out),
            Self::PostParts(drafts) => pack(239, drafts, out),
            Self::Remove { client_msg_id, seq } => pack(241, &(client_msg_id, seq), out),
            Self::ResetText { field, text } => pack(249, &(field, text), out),
            Self::Administer { authority, change, barred } => {
                pack(242, &(authority, change, barred), out)
            }
            Self::AppointSuccessor { barred } => pack(243, barred, out),
            Self::Scrub { target, cursor, barred } => pack(220, &(target, cursor, barred), out),
            Self::Close => pack(221, &(), out),
            Self::Expire { first_seq, detached, after_ver, last_stamp } => {
                pack(222, &(first_seq, detached, after_ver, last_stamp), out)
            }
            Self::Move { to } => pack(66, to, out),
            Self::UnpinHome => pack(69, &(), out),
            Self::AcceptTransfer { generation, ver, from, epoch } => {
                pack(67, &(generation, ver, from, epoch), out)
            }
            Self::ExpectTransfer(ExpectedTransfer { generation, from, epoch, unprojected }) => {
                pack(68, &(generation, from, epoch, unprojected), out)
            }
        }
    }

    pub(super) fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            64 => {
                let (conversation, name, joined_seq, at_ver) = fields.fields()?;
                let since = fields.optional()?;
                Self::NoteJoined { conversation, name, joined_seq, at_ver, since }
            }
            65 => {
                let (conversation, at_ver) = fields.fields()?;
                let since = fields.optional()?;
                Self::NoteLeft { conversation, at_ver, since }
            }
            66 => Self::Move { to: fields.fields()? },
            67 => {
                let (generation, ver, from) = fields.fields()?;
                Self::AcceptTransfer { generation, ver, from, epoch: fields.optional()? }
            }
            68 => {
                let (generation, from, epoch, unprojected) = fields.fields()?;
                Self::ExpectTransfer(ExpectedTransfer { generation, from, epoch, unprojected })
            }
            69 => Self::UnpinHome,
            80 => Self::NoteActive { conversations: fields.fields()? },
            81 => Self::NoteConsented { conversation: fields.fields()?, since: fields.fields()? },
            125 => {
                let (user, active, since) = fields.fields()?;
                Self::NoteBlocked { user, active, since }
            }
            126 => {
                let (display_name, since) = fields.fields()?;
                Self::NoteListed { display_name, username: fields.optional()?, since }
            }
            164 => {
                let (catalog, group, name, since) = fields.fields()?;
                Self::NoteGroup { catalog, group, name, since }
            }
            165 => Self::CreateDefaultGroup(fields.fields()?),
            182 => Self::NoteMessage(fields.record()?),
            200 => Self::Write(fields.record()?),
            220 => Self::Scrub {
                target: fields.fields()?,
                cursor: fields.fields()?,
                barred: fields.optional()?,
            },
            221 => Self::Close,
            222 => {
                let (first_seq, detached, after_ver, last_stamp) = fields.fields()?;
                Self::Expire { first_seq, detached, after_ver, last_stamp }
            }
            249 => Self::ResetText { field: fields.fields()?, text: fields.fields()? },
            240 => Self::Post(fields.record()?),
            239 => Self::PostParts(fields.fields()?),
            241 => {
                let (client_msg_id, seq) = fields.fields()?;
                Self::Remove { client_msg_id, seq }
            }
            242 => {
                let (authority, change, barred) = fields.fields()?;
                Self::Administer { authority, change, barred }
            }
            243 => Self::AppointSuccessor { barred: fields.fields()? },
            _ => return Ok(None),
        }))
    }
}
