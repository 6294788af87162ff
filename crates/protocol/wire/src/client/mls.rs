//! HTTP bodies and events of end-to-end encrypted conversations.

mod events;
mod identity;

pub use super::base64::Base64;
use serde::{Deserialize, Serialize};

use super::message::AckPayload;
use crate::ids::ConversationId;
#[cfg(feature = "schema")]
use crate::limits;

pub use events::{
    MlsCommitPayload, MlsEvent, MlsLostPayload, MlsProposalPayload, MlsResetPayload,
    MlsUnreadablePayload, MlsWelcomePayload, ProposalKind,
};
pub use identity::{
    Identities, IdentityDevice, IdentityEntry, IdentityResponse, PutApproval, PutIdentity,
    QueryIdentities,
};

/// The end-to-end encryption of a conversation. It is chosen at creation and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Encryption {
    /// Messaging Layer Security (RFC 9420).
    Mls,
}

impl Encryption {
    /// Returns the encryption of a conversation, or `None` for a plain one.
    #[must_use]
    pub fn of(conversation: &ConversationId) -> Option<Self> {
        conversation.is_encrypted().then_some(Self::Mls)
    }
}

/// Whether a tenant's new conversations are end-to-end encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum E2ee {
    /// The creator chooses.
    #[default]
    Allowed,
    /// Only encrypted conversations can be created.
    Required,
    /// Only plain conversations can be created.
    Off,
}

/// Request body of `PUT /v1/devices/{device_id}/key-packages`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutKeyPackages {
    /// Single-use key packages, which are added to those that the device already has.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::KEY_PACKAGES_PER_REQUEST)))]
    pub key_packages: Vec<Base64>,
    /// The key package to hand out when no other is left. It replaces the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_resort: Option<Base64>,
}

/// The key packages that a device has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyPackageCount {
    /// Number of single-use key packages that can be claimed.
    pub available: u32,
    /// Whether the device has a last-resort key package.
    pub last_resort: bool,
}

/// Request body of `POST /v1/key-packages/claim`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClaimKeyPackages {
    /// The users whose devices will be added to a group.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<crate::UserId>"))]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::USERS_PER_REQUEST)))]
    pub user_ids: Vec<String>,
}

/// Response to `POST /v1/key-packages/claim`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClaimedKeyPackages {
    /// One entry for each device that has a key package.
    pub key_packages: Vec<ClaimedKeyPackage>,
}

/// A key package of one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClaimedKeyPackage {
    /// The user id.
    pub user_id: String,
    /// The device id.
    pub device_id: String,
    /// The key package.
    pub key_package: Base64,
}

/// Request body of `POST /v1/conversations/{id}/mls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostCommit {
    /// The caller's idempotency key.
    #[cfg_attr(feature = "schema", schemars(with = "crate::ClientMsgId"))]
    pub client_msg_id: String,
    /// The commit, as a `PublicMessage`.
    pub commit: Base64,
    /// One Welcome for all added devices. Required if the commit adds any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub welcome: Option<Base64>,
    /// The GroupInfo of the new epoch, with the ratchet tree and the external public key.
    pub group_info: Base64,
}

/// Response to `POST /v1/conversations/{id}/mls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommitAck {
    /// The acknowledgement. Its `seq` is that of the latest message before the commit.
    #[serde(flatten)]
    pub ack: AckPayload,
    /// The MLS epoch that the commit started.
    pub mls_epoch: u64,
}

/// Request body of `POST /v1/conversations/{id}/mls/join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostJoin {
    /// The caller's idempotency key.
    #[cfg_attr(feature = "schema", schemars(with = "crate::ClientMsgId"))]
    pub client_msg_id: String,
    /// A new key package of the device.
    pub key_package: Base64,
}

/// Request body of `POST /v1/conversations/{id}/mls/unprocessable`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostUnprocessable {
    /// Ignored, because the request is idempotent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_msg_id: Option<String>,
    /// The generation of the commit.
    pub generation: u64,
    /// The MLS epoch that the commit started.
    pub mls_epoch: u64,
    /// The device that cannot process the commit.
    #[cfg_attr(feature = "schema", schemars(with = "crate::DeviceId"))]
    pub device_id: String,
}

/// Response to `GET /v1/conversations/{id}/mls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsGroupResponse {
    /// The current MLS epoch. In epoch 0, any member may create the group.
    pub mls_epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS group id. In epoch 0 it is a suggestion.
    pub group_id: Base64,
    /// The `ver` of the latest change that the response reflects.
    pub ver: u64,
    /// The `seq` of the latest message as of `ver`.
    pub head_seq: u64,
    /// Whether a failover or restore may have undone the removal of a device. A member must check
    /// the leaves and make a commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_commit: bool,
    /// Whether the server was restored since the last commit. A member should reset the group,
    /// because an offline device may be in an epoch that no longer exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_reset: bool,
    /// The GroupInfo of the current epoch. Absent in epoch 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_info: Option<Base64>,
    /// The Welcome that added the caller's device, until that device makes a commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub welcome: Option<Base64>,
    /// The `ver` of the commit that `welcome` belongs to. Continue with the changes after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub welcome_ver: Option<u64>,
    /// The devices that have a leaf in the group.
    pub devices: Vec<MlsDeviceEntry>,
    /// The pending proposals.
    pub proposals: Vec<MlsProposalPayload>,
}

/// A device in an MLS group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsDeviceEntry {
    /// The user id.
    pub user_id: String,
    /// The device id.
    pub device_id: String,
}

/// Response to `GET /v1/conversations/{id}/mls/commits/{ver}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HandshakeResponse {
    /// The commit.
    pub commit: Base64,
    /// The Welcome, if the commit added devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub welcome: Option<Base64>,
}

/// Response to `GET /v1/conversations/{id}/mls/commits/{ver}/sealed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SealedCommitResponse {
    /// The commit, encrypted to the members of the epoch that it ends.
    pub sealed_commit: Base64,
}

/// Request body of `POST /v1/conversations/{id}/mls/reset`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostReset {
    /// The generation to end.
    pub generation: u64,
}

/// Request body of `POST /v1/conversations/{id}/mls/unreadable`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostUnreadable {
    /// The device id.
    #[cfg_attr(feature = "schema", schemars(with = "crate::DeviceId"))]
    pub device_id: String,
    /// The first message that the device cannot decrypt.
    pub from_seq: u64,
    /// The last such message.
    pub to_seq: u64,
    /// Whether the device has shown the messages, so that earlier reports no longer apply.
    #[serde(default)]
    pub withdrawn: bool,
}
