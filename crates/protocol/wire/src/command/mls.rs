//! Commands and responses of the MLS delivery service. The edge has verified all signatures, so
//! these carry its results together with the original messages.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Publication;
use crate::change::{MlsUnreadable, StreamPosition};
use crate::codec::{Unknown, kinds, numbered};
use crate::ids::{ClientMsgId, DeviceId, UserId};

/// A request about an MLS group or about a user's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MlsCommand {
    /// Appends a commit with its Welcome and GroupInfo.
    Commit {
        /// The idempotency key, remembered like that of a send.
        client_msg_id: ClientMsgId,
        /// The commit.
        commit: Bytes,
        /// `None` if the edge could not verify the commit, which then succeeds only as a retry.
        verified: Option<Box<VerifiedCommit>>,
    },
    /// Requests that a device of the actor is added to the group.
    Join {
        /// The idempotency key, remembered like that of a send.
        client_msg_id: ClientMsgId,
        /// The device.
        device: DeviceId,
        /// A valid key package of the device.
        key_package: Bytes,
        /// The group's last revocation before the edge checked the device.
        last_revocation: StreamPosition,
    },
    /// Reports that a device of the actor cannot process a commit.
    Unprocessable {
        /// The device.
        device: DeviceId,
        /// The generation of the commit.
        generation: u64,
        /// The MLS epoch that the commit started.
        epoch: u64,
    },
    /// To an encrypted conversation or the actor's user stream: the actor has deleted a device.
    DeleteDevice(DeviceId),
    /// To the actor's user stream: stores key packages of a device.
    Publish(Box<Publication>),
    /// To a user's stream: takes one key package of each device.
    Claim(UserId),
    /// Discards the group.
    Reset {
        /// The generation to end.
        generation: u64,
    },
    /// Reports messages that a device of the actor cannot decrypt.
    Unreadable(MlsUnreadable),
    /// Proposes the removal of all devices of the actor, who has replaced their identity.
    RemoveLeaves,
    /// To the actor's user stream: compares and sets the identity key.
    SetIdentity {
        /// The new key.
        key: Bytes,
        /// The expected key.
        replaces: Option<Bytes>,
        /// The new recovery data, if it changes.
        recovery: Option<Bytes>,
    },
    /// To the actor's user stream: all groups were notified of the replacement by this key.
    FinishReplacement(Bytes),
    /// To the actor's user stream: stores a device's request for approval.
    RequestApproval {
        /// The device.
        device: DeviceId,
        /// The request.
        request: Bytes,
    },
    /// To the actor's user stream: stores the response to a request for approval.
    GrantApproval {
        /// The requesting device.
        device: DeviceId,
        /// The response.
        grant: Bytes,
    },
    /// To the actor's restored user stream: deletes the device with this
    /// [hash](crate::mls::device_hash).
    RepeatDeletion(String),
    /// To the actor's restored user stream: replaces the identity, unless it is newer.
    RepeatReplacement {
        /// The new key.
        key: Bytes,
        /// See [`UserIdentity::replacements`](super::UserIdentity::replacements).
        replacements: u64,
    },
    /// Sent by a newer node. The owner rejects it with `unknown_type`.
    Unknown(Unknown),
}

kinds! { MlsCommand:
    1 => Commit { client_msg_id, commit, verified },
    2 => Join { client_msg_id, device, key_package, last_revocation },
    3 => Unprocessable { device, generation, epoch },
    4 => DeleteDevice(device),
    5 => Publish(publication),
    6 => Claim(user),
    7 => Reset { generation },
    8 => Unreadable(report),
    9 => RemoveLeaves,
    10 => SetIdentity { key, replaces, recovery },
    11 => RequestApproval { device, request },
    12 => GrantApproval { device, grant },
    13 => RepeatDeletion(hash),
    14 => RepeatReplacement { key, replacements },
    15 => FinishReplacement(key),
}
numbered!(MlsCommand);

impl MlsCommand {
    /// Returns the idempotency key, if retries of the command are deduplicated.
    #[must_use]
    pub fn client_msg_id(&self) -> Option<&ClientMsgId> {
        match self {
            Self::Commit { client_msg_id, .. } | Self::Join { client_msg_id, .. } => {
                Some(client_msg_id)
            }
            Self::Unprocessable { .. }
            | Self::DeleteDevice(_)
            | Self::Reset { .. }
            | Self::Unreadable(_)
            | Self::RemoveLeaves
            | Self::FinishReplacement(_)
            | Self::SetIdentity { .. }
            | Self::RequestApproval { .. }
            | Self::GrantApproval { .. }
            | Self::RepeatDeletion(_)
            | Self::RepeatReplacement { .. }
            | Self::Publish(_)
            | Self::Claim(_)
            | Self::Unknown(_) => None,
        }
    }
}

/// The effect of a commit that is valid for the group as the edge read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct VerifiedCommit {
    /// The group against which the commit was verified. The owner rejects the commit unless the
    /// group is still the same.
    pub base: crate::change::MlsGroup,
    /// The group id.
    pub group_id: Bytes,
    /// The actor's device that made the commit.
    pub device: DeviceId,
    /// Whether the device joins with this commit, which then cannot remove other devices.
    pub is_external: bool,
    /// The devices that get a new leaf.
    pub added: Vec<(UserId, DeviceId)>,
    /// The devices that lose their leaf. A device whose leaf is replaced is in both lists.
    pub removed: Vec<(UserId, DeviceId)>,
    /// The removed devices that were deleted, or that their user's identity has not certified.
    pub revoked: Vec<(UserId, DeviceId)>,
    /// The Welcome for the added devices.
    pub welcome: Option<Bytes>,
    /// The GroupInfo of the new epoch.
    pub group_info: Bytes,
    /// The commit, encrypted to the members of the epoch that it ends, or empty.
    pub sealed: Bytes,
}

crate::record!(VerifiedCommit);
