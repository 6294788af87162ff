//! Changes to the MLS group of an end-to-end encrypted conversation.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::StreamPosition;
use crate::codec::{Unknown, kinds, numbered};
use crate::ids::{ClientMsgId, DeviceId, Epoch, UserId};
use crate::limits::MLS_INLINE_BYTES;

/// See [`Event::Mls`](super::Event::Mls).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsChanged {
    /// The group after the change.
    pub group: MlsGroup,
    /// The new state of each device that the change affects.
    pub devices: Vec<MlsDevice>,
    /// The request that caused the change, if its retries are deduplicated.
    pub request: Option<MlsRequest>,
    /// The kind of change.
    pub action: MlsAction,
}

/// The position of an MLS group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsGroup {
    /// Number of resets so far.
    pub generation: u64,
    /// The MLS epoch, which is the number of commits in this generation.
    pub epoch: u64,
    /// The MLS group id. In epoch 0 it is that of the previous generation, if any.
    pub id: Bytes,
    /// The `ver` of the commit or reset that started the epoch.
    pub epoch_ver: u64,
    /// For each MLS epoch in which messages are accepted, newest first, the client-visible epoch of
    /// its commit. Salvage uses it to recognize the MLS epochs that precede a fork.
    pub committed_in: Vec<Epoch>,
    /// The last change in this MLS epoch that added a member to the conversation.
    pub last_addition: StreamPosition,
    /// The last change that followed the deletion of a member's device or the replacement of their
    /// identity. Keys that an edge has checked before it may no longer be valid.
    pub last_revocation: StreamPosition,
    /// Whether a failover or restore may have undone a removal, and no member has committed since.
    pub needs_commit: bool,
    /// The time of the last reset by a member who is not an admin, in Unix milliseconds.
    pub member_reset_ts_ms: Option<u64>,
}

impl MlsGroup {
    /// Returns whether the same commit or reset started the epochs of both groups.
    #[must_use]
    pub fn has_epoch_of(&self, other: &Self) -> bool {
        (self.generation, self.epoch, self.epoch_ver)
            == (other.generation, other.epoch, other.epoch_ver)
            && self.id == other.id
            && self.committed_in == other.committed_in
    }
}

/// A device that is, was or asks to be in an MLS group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsDevice {
    /// The device's user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The device's leaf in the ratchet tree.
    pub leaf: Option<MlsLeaf>,
    /// The key package of a pending request to join.
    pub key_package: Option<Bytes>,
}

/// The state of a device that has a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsLeaf {
    /// The first MLS epoch that includes the leaf.
    pub since_epoch: u64,
    /// The `ver` of the commit that added the leaf, until the device makes a commit itself. The
    /// Welcome is the next change.
    pub welcome_ver: Option<u64>,
    /// When the server proposed the leaf's removal, in Unix milliseconds.
    pub removal_ts_ms: Option<u64>,
}

/// Identifies the request behind an [`MlsChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsRequest {
    /// The requesting user.
    pub by: UserId,
    /// The idempotency key.
    pub client_msg_id: ClientMsgId,
    /// Hash of the request. A retry has the same fingerprint.
    pub fingerprint: u64,
    /// The `seq` of the latest message at the time, or [`MlsRequest::LOST_SEQ`].
    pub seq: u64,
}

impl MlsRequest {
    /// The `seq` of a request that [`MlsAction::Lost`] reports.
    pub const LOST_SEQ: u64 = u64::MAX;
}

/// The kind of an [`MlsChanged`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MlsAction {
    /// A commit started a new epoch.
    Commit {
        /// The committing device.
        device: DeviceId,
        /// The commit. Empty if it is stored in a row of its own, or was erased.
        commit: Bytes,
        /// The GroupInfo of the new epoch. Only the log contains it.
        group_info: Bytes,
        /// The commit, encrypted to the members of the previous epoch, or empty. Only the log
        /// contains it.
        sealed: Bytes,
        /// The [`MlsGroup::epoch_ver`] of the previous epoch.
        previous_ver: u64,
    },
    /// The Welcome for the devices that the preceding change added. Empty if it is stored in a row
    /// of its own.
    Welcome(Bytes),
    /// A device requested to be added.
    ProposeAdd,
    /// The server proposed the removal of a device.
    ProposeRemove {
        /// Whether the device was deleted or its identity replaced. Otherwise its user is no longer
        /// a member.
        is_deleted: bool,
    },
    /// The group was discarded, and a new generation starts.
    Reset,
    /// The request was acknowledged in a region that was then lost, and cannot be salvaged.
    Lost,
    /// A change that clients need not act on, such as a withdrawn request to join.
    Silent,
    /// A device cannot decrypt some messages.
    Unreadable(MlsUnreadable),
    /// Like [`MlsAction::Silent`], for the revocation of devices that have no leaf to remove.
    Revoked {
        /// The devices' user.
        user: UserId,
        /// A hash of the device id, or `None` for all devices of the user.
        device: Option<u64>,
    },
    /// Written by a newer node.
    Unknown(Unknown),
}

kinds! { MlsAction:
    1 => Commit { device, commit, group_info, sealed, previous_ver },
    2 => Welcome(welcome),
    3 => ProposeAdd,
    4 => ProposeRemove { is_deleted },
    5 => Reset,
    6 => Lost,
    7 => Silent,
    8 => Unreadable(report),
    9 => Revoked { user, device },
}
numbered!(MlsAction);

/// A range of messages that a device cannot decrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MlsUnreadable {
    /// The device's user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The first message.
    pub from_seq: u64,
    /// The last message.
    pub to_seq: u64,
    /// The position up to which the user has visibly read on another device.
    pub read_seq: u64,
    /// Whether the device has shown the messages, so that earlier reports no longer apply.
    pub withdrawn: bool,
}

/// Selects one of the handshake messages of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakePart {
    /// The commit or the Welcome, if it is too large for its change.
    Message,
    /// The GroupInfo of a commit.
    GroupInfo,
    /// The encrypted copy of a commit, which outlives the erasure of a user.
    Sealed,
}

crate::record!(MlsChanged, MlsGroup, MlsDevice, MlsLeaf, MlsRequest, MlsUnreadable);

impl MlsChanged {
    /// Returns the change without its large handshake messages, and those messages. They are stored
    /// separately, so that the feed and pages of changes stay small.
    #[must_use]
    pub fn split(&self) -> (Self, Vec<(HandshakePart, Bytes)>) {
        let (mut bare, mut parts) = (self.clone(), Vec::new());
        if let MlsAction::Commit { group_info, sealed, .. } = &mut bare.action {
            parts.push((HandshakePart::GroupInfo, std::mem::take(group_info)));
            parts.push((HandshakePart::Sealed, std::mem::take(sealed)));
            parts.retain(|(_, message)| !message.is_empty());
        }
        if let MlsAction::Commit { commit: message, .. } | MlsAction::Welcome(message) =
            &mut bare.action
            && message.len() > MLS_INLINE_BYTES
        {
            parts.push((HandshakePart::Message, std::mem::take(message)));
        }
        (bare, parts)
    }
}
