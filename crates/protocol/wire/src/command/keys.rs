//! The public keys of a user and their devices, which are stored in the user's stream.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{ConversationId, DeviceId};
use crate::mls::device_hash;

/// Response to [`Query::DeviceKeys`](super::Query::DeviceKeys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct UserKeys {
    /// The user's stream.
    pub stream: ConversationId,
    /// The identity, if the user has published one.
    pub identity: Option<UserIdentity>,
    /// Whether the identity was replaced, and some groups may not have been notified yet.
    pub is_replacing: bool,
    /// The devices that have published key packages and were not deleted.
    pub devices: Vec<DeviceKeys>,
    /// The deleted devices.
    pub deleted: Vec<DeletedDevice>,
    /// The recovery data. Only the user gets it.
    pub recovery: Option<Bytes>,
    /// The pending approvals. Only the user gets them.
    pub approvals: Vec<Approval>,
}

impl UserKeys {
    /// Returns the current identity key.
    #[must_use]
    pub fn identity_key(&self) -> Option<&Bytes> {
        self.identity.as_ref().map(|it| &it.key)
    }

    /// Returns the published keys of a device.
    #[must_use]
    pub fn device(&self, device: &DeviceId) -> Option<&DeviceKeys> {
        self.devices.iter().find(|it| it.device == *device)
    }

    /// Returns whether the user has deleted a device.
    #[must_use]
    pub fn is_deleted(&self, device: &DeviceId) -> bool {
        let hash = device_hash(self.stream, device.as_str().as_bytes());
        self.deleted.iter().any(|it| it.hash == hash)
    }

    /// Returns whether a device may have a leaf that `identity_key` has certified.
    #[must_use]
    pub fn admits(&self, device: &DeviceId, identity_key: Option<&Bytes>) -> bool {
        identity_key == self.identity_key() && !self.is_deleted(device)
    }
}

/// The key that certifies a user's devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct UserIdentity {
    /// The public key.
    pub key: Bytes,
    /// The most recently replaced keys, oldest first.
    pub former_keys: Vec<Bytes>,
    /// Number of replacements so far. It orders them when a restore repeats several.
    pub replacements: u64,
    /// The times of the replacements that count against the rate limit, in Unix milliseconds.
    pub replaced_ts_ms: Vec<u64>,
}

/// Key packages that a device publishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Publication {
    /// The device.
    pub device: DeviceId,
    /// The signature key in all of the packages.
    pub signature_key: Bytes,
    /// The identity key that has certified all of the packages.
    pub identity_key: Option<Bytes>,
    /// The packages.
    pub packages: Vec<KeyPackage>,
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
    /// The signature key in its packages.
    pub signature_key: Bytes,
    /// The identity key that has certified its packages.
    pub identity_key: Option<Bytes>,
    /// When it first published these keys, in Unix milliseconds.
    pub published_ts_ms: u64,
    /// Number of unclaimed single-use packages.
    pub available: u32,
    /// Whether the device has a last-resort package.
    pub has_last_resort: bool,
}

/// The tombstone of a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DeletedDevice {
    /// See [`device_hash`].
    pub hash: String,
    /// The id, which is kept only if the device had published keys or requested approval.
    pub device: Option<DeviceId>,
}

/// A device's request to be certified. The server interprets neither the request nor the grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Approval {
    /// The device.
    pub device: DeviceId,
    /// The request.
    pub request: Bytes,
    /// The time of the request, in Unix milliseconds.
    pub requested_ts_ms: u64,
    /// The response of another of the user's devices.
    pub grant: Option<Bytes>,
}

crate::record!(UserKeys, UserIdentity, Publication, KeyPackage, DeviceKeys);
crate::record!(DeletedDevice, Approval);
