//! Commands and responses of the MLS delivery service. The edge has verified all signatures, so
//! these carry its results together with the original messages.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::change::Handshake;
use crate::codec::{Unknown, kinds, numbered};
use crate::ids::{ClientMsgId, DeviceId, UserId};

/// A request about an MLS group or about key packages.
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
    Publish {
        /// The device.
        device: DeviceId,
        /// The signature key in all of the packages.
        signature_key: Bytes,
        /// The packages.
        packages: Vec<KeyPackage>,
    },
    /// To a user's stream: takes one key package of each device.
    Claim(UserId),
    /// Sent by a newer node. The owner rejects it with `unknown_type`.
    Unknown(Unknown),
}

kinds! { MlsCommand:
    1 => Commit { client_msg_id, commit, verified },
    2 => Join { client_msg_id, device, key_package },
    3 => Unprocessable { device, generation, epoch },
    4 => DeleteDevice(device),
    5 => Publish { device, signature_key, packages },
    6 => Claim(user),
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
            | Self::Publish { .. }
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
    /// The Welcome for the added devices.
    pub welcome: Option<Bytes>,
    /// The GroupInfo of the new epoch.
    pub group_info: Handshake,
}

/// A valid key package.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct KeyPackage {
    /// The package in its `MLSMessage` encoding.
    pub message: Bytes,
    /// The end of its lifetime, in Unix milliseconds.
    pub expires_at_ms: u64,
    /// Whether the package is handed out repeatedly when the device has no other.
    pub is_last_resort: bool,
}

/// A device that has published key packages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DeviceKeys {
    /// The device.
    pub device: DeviceId,
    /// The signature key in its packages, or `None` if the device has since been deleted.
    pub signature_key: Option<Bytes>,
    /// Number of single-use packages that can be claimed.
    pub available: u32,
    /// Whether the device has a last-resort package.
    pub has_last_resort: bool,
}

crate::record!(VerifiedCommit, KeyPackage, DeviceKeys);
