//! Commands and queries sent to the owner of a conversation, and its responses.

mod answer;
mod keys;
mod mesh;
mod mls;
mod query;
mod refusal;
mod thread;
mod user;

use serde::{Deserialize, Serialize};

use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, numbered};
use crate::ids::{ClientMsgId, DeviceId, TenantId, UserId};

pub use crate::message::{Draft, message_id};
pub use answer::{
    Ack, Answer, Delivery, InboxItem, InboxPreview, LastMessage, MemberView, MessageAnnotations,
    PersonView, PrivateData, Reaction, View,
};
pub use keys::{
    Approval, DeletedDevice, DeviceKeys, KeyPackage, Publication, UserIdentity, UserKeys,
};
pub use mesh::{Administration, ExpectedTransfer, MeshCommand, ScrubTarget, TableWrite, TextField};
pub use mls::{MlsCommand, VerifiedCommit};
pub use query::{InboxCursor, Permission, Query};
pub use refusal::Refusal;
pub use thread::{
    ActivityCursor, MessageNote, MessagePosition, NoteCause, ThreadChange, ThreadItem,
};
pub use user::{Amendment, Edit, UserCommand};

/// The user on whose behalf a request is made, as authenticated by the edge.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Actor {
    /// The user's tenant.
    pub tenant: TenantId,
    /// The user.
    pub user: UserId,
    /// The user's device, if the token has one.
    pub device: Option<DeviceId>,
}

crate::record!(Actor);

/// A request to change a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Sent by a user through an edge.
    User(UserCommand),
    /// Sent by a core on behalf of the mesh.
    Mesh(MeshCommand),
    /// Sent by a newer node. The owner rejects it with `unknown_type`.
    Unknown(Unknown),
}

impl Command {
    /// Returns the idempotency key by which retries are deduplicated, if the command has one.
    #[must_use]
    pub fn client_msg_id(&self) -> Option<&ClientMsgId> {
        match self {
            Self::User(UserCommand::Send(draft)) | Self::Mesh(MeshCommand::Post(draft)) => {
                Some(&draft.client_msg_id)
            }
            Self::User(
                UserCommand::Amend { client_msg_id, .. }
                | UserCommand::RemoveReactions { client_msg_id, .. },
            )
            | Self::Mesh(MeshCommand::Remove { client_msg_id, .. }) => Some(client_msg_id),
            Self::User(UserCommand::Mls(command)) => command.client_msg_id(),
            Self::User(
                UserCommand::CreateGroup { .. }
                | UserCommand::OpenDirect { .. }
                | UserCommand::ChangeMembers { .. }
                | UserCommand::Register
                | UserCommand::SignIn
                | UserCommand::AdoptName(_)
                | UserCommand::JoinOpen { .. }
                | UserCommand::ChangeSettings(_)
                | UserCommand::Leave { .. }
                | UserCommand::Pin { .. }
                | UserCommand::Follow { .. }
                | UserCommand::Invite { .. }
                | UserCommand::Join { .. }
                | UserCommand::RevokeInvites { .. }
                | UserCommand::Restrict { .. }
                | UserCommand::ChangeProfile(_)
                | UserCommand::Block { .. }
                | UserCommand::Configure { .. }
                | UserCommand::ChangeThread { .. },
            )
            | Self::Mesh(_)
            | Self::Unknown(_) => None,
        }
    }
}

impl From<UserCommand> for Command {
    fn from(command: UserCommand) -> Self {
        Self::User(command)
    }
}

impl From<MeshCommand> for Command {
    fn from(command: MeshCommand) -> Self {
        Self::Mesh(command)
    }
}

/// User commands and mesh commands share one number space.
impl Numbered for Command {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::User(command) => command.pack(out),
            Self::Mesh(command) => command.pack(out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        if let Some(command) = UserCommand::unpack(kind, fields)? {
            return Ok(Some(Self::User(command)));
        }
        Ok(MeshCommand::unpack(kind, fields)?.map(Self::Mesh))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Command);
