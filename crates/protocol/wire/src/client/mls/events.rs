//! The `mls.*` events.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Base64, MlsDeviceEntry};
use crate::change::{MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsUnreadable};
use crate::ids::Epoch;

/// Payload of `mls.commit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsCommitPayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
    /// The user who made the commit.
    pub sender: String,
    /// The device that made the commit.
    pub device_id: String,
    /// The sender's idempotency key.
    pub client_msg_id: String,
    /// The commit. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<Base64>,
}

/// Payload of `mls.welcome`, which directly follows its commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsWelcomePayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
    /// The devices that the Welcome is for.
    pub devices: Vec<MlsDeviceEntry>,
    /// The Welcome. If it is absent, get it from `/v1/conversations/{id}/mls/commits/{ver}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub welcome: Option<Base64>,
}

/// The kind of change that a proposal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ProposalKind {
    /// Add the device with its `key_package`, and remove its old leaf if it has one.
    Add,
    /// Remove the device.
    Remove,
}

/// Payload of `mls.proposal`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsProposalPayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
    /// The proposed change.
    pub kind: ProposalKind,
    /// The user id.
    pub user_id: String,
    /// The device id.
    pub device_id: String,
    /// The key package of a device that is to be added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_package: Option<Base64>,
}

/// Payload of `mls.reset`. The group was discarded, and any member may create it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsResetPayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
}

/// Payload of `mls.lost`. An acknowledged commit or ciphertext was lost with a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsLostPayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
    /// The user who made the request.
    pub sender: String,
    /// The idempotency key of the request.
    pub client_msg_id: String,
}

/// Payload of `mls.unreadable`. A device cannot decrypt a range of messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MlsUnreadablePayload {
    /// Position of the change in its conversation.
    pub ver: u64,
    /// The epoch in which the change was committed. It is unrelated to `mls_epoch`.
    pub epoch: u64,
    /// Number of resets of the group so far.
    pub generation: u64,
    /// The MLS epoch after the change.
    pub mls_epoch: u64,
    /// The user id.
    pub user_id: String,
    /// The device id.
    pub device_id: String,
    /// The first message that the device cannot decrypt.
    pub from_seq: u64,
    /// The last such message.
    pub to_seq: u64,
    /// The user has read up to this message on another device, or 0. Up to here, the report applies
    /// only to edits that were made after that message.
    pub read_seq: u64,
    /// Whether the device has shown the messages, so that earlier reports no longer apply.
    pub withdrawn: bool,
}

/// An `mls.*` event. It serializes as its payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum MlsEvent {
    /// `mls.commit`
    Commit(MlsCommitPayload),
    /// `mls.welcome`
    Welcome(MlsWelcomePayload),
    /// `mls.proposal`
    Proposal(MlsProposalPayload),
    /// `mls.reset`
    Reset(MlsResetPayload),
    /// `mls.lost`
    Lost(MlsLostPayload),
    /// `mls.unreadable`
    Unreadable(MlsUnreadablePayload),
}

impl MlsEvent {
    /// Builds the event for a change, or returns `None` if clients need only its `ver`.
    #[must_use]
    pub fn new(ver: u64, epoch: Epoch, changed: &MlsChanged) -> Option<Self> {
        let MlsChanged { group, devices, request, action } = changed;
        let proposal = |kind| {
            let device = devices.first().filter(|it| !it.user.is_erased())?;
            Some(Self::Proposal(MlsProposalPayload::new((ver, epoch), group, kind, device)))
        };
        let (epoch, generation, mls_epoch) = (epoch.0, group.generation, group.epoch);
        let request = request.as_ref().map(|it| (it.by.to_string(), it.client_msg_id.to_string()));
        let inline = |message: &Bytes| (!message.is_empty()).then(|| Base64(message.clone()));
        Some(match action {
            MlsAction::Commit { device, commit, .. } => {
                let ((sender, client_msg_id), commit) = (request?, inline(commit));
                let device_id = device.to_string();
                Self::Commit(MlsCommitPayload {
                    ver,
                    epoch,
                    generation,
                    mls_epoch,
                    sender,
                    device_id,
                    client_msg_id,
                    commit,
                })
            }
            MlsAction::Welcome(welcome) => {
                let (devices, welcome) =
                    (devices.iter().map(Into::into).collect(), inline(welcome));
                Self::Welcome(MlsWelcomePayload {
                    ver,
                    epoch,
                    generation,
                    mls_epoch,
                    devices,
                    welcome,
                })
            }
            MlsAction::ProposeAdd => proposal(ProposalKind::Add)?,
            MlsAction::ProposeRemove { .. } => proposal(ProposalKind::Remove)?,
            MlsAction::Reset => Self::Reset(MlsResetPayload { ver, epoch, generation, mls_epoch }),
            MlsAction::Lost => {
                let (sender, client_msg_id) = request?;
                Self::Lost(MlsLostPayload {
                    ver,
                    epoch,
                    generation,
                    mls_epoch,
                    sender,
                    client_msg_id,
                })
            }
            MlsAction::Unreadable(report) => Self::unreadable(ver, epoch, group, report)?,
            MlsAction::Silent | MlsAction::Revoked { .. } | MlsAction::Unknown(_) => return None,
        })
    }

    fn unreadable(ver: u64, epoch: u64, group: &MlsGroup, report: &MlsUnreadable) -> Option<Self> {
        let payload = MlsUnreadablePayload {
            ver,
            epoch,
            generation: group.generation,
            mls_epoch: group.epoch,
            user_id: report.user.to_string(),
            device_id: report.device.to_string(),
            from_seq: report.from_seq,
            to_seq: report.to_seq,
            read_seq: report.read_seq,
            withdrawn: report.withdrawn,
        };
        (!report.user.is_erased()).then_some(Self::Unreadable(payload))
    }

    /// Returns the frame type.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Commit(_) => "mls.commit",
            Self::Welcome(_) => "mls.welcome",
            Self::Proposal(_) => "mls.proposal",
            Self::Reset(_) => "mls.reset",
            Self::Lost(_) => "mls.lost",
            Self::Unreadable(_) => "mls.unreadable",
        }
    }

    /// Returns the `ver` and the epoch of the change.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        match self {
            Self::Commit(it) => (it.ver, it.epoch),
            Self::Welcome(it) => (it.ver, it.epoch),
            Self::Proposal(it) => (it.ver, it.epoch),
            Self::Reset(it) => (it.ver, it.epoch),
            Self::Lost(it) => (it.ver, it.epoch),
            Self::Unreadable(it) => (it.ver, it.epoch),
        }
    }
}

impl MlsProposalPayload {
    /// Builds the proposal for a device as of a `ver` and epoch.
    #[must_use]
    pub fn new(
        (ver, epoch): (u64, Epoch),
        group: &MlsGroup,
        kind: ProposalKind,
        device: &MlsDevice,
    ) -> Self {
        let key_package = device.key_package.clone().filter(|_| kind == ProposalKind::Add);
        Self {
            ver,
            epoch: epoch.0,
            generation: group.generation,
            mls_epoch: group.epoch,
            kind,
            user_id: device.user.to_string(),
            device_id: device.device.to_string(),
            key_package: key_package.map(Base64),
        }
    }
}

impl From<&MlsDevice> for MlsDeviceEntry {
    fn from(device: &MlsDevice) -> Self {
        Self { user_id: device.user.to_string(), device_id: device.device.to_string() }
    }
}
