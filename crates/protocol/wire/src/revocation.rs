//! Token revocation by time of issue. Hearth does not issue most tokens and cannot list them, so it
//! stores a cutoff for each user and removed device. Users and devices appear only as hashes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::ids::{DeviceId, Subject, UserId};

/// The operation of [`STORED_LISTS`](crate::service::STORED_LISTS) that stores a [`Request`].
pub const ADD_OPERATION: &str = "revocations.add";
/// The operation that returns the [`Versions`].
pub const VERSIONS_OPERATION: &str = "revocations.versions";
/// The operation that returns the [`Partition`] whose name is in the path.
pub const PARTITION_OPERATION: &str = "revocations.partition";
/// The call header in which an edge passes the [`Issued`] of the caller's token, as JSON.
pub const ISSUED_HEADER: &str = "hearth-issued";

/// Maximum number of removed devices per user. A further one extends the oldest removal to all
/// devices, so that no token becomes valid again.
const DEVICES_MAX: usize = 512;

/// The age of a credential, in Unix milliseconds. Anything derived from a token inherits it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// When the identity token was issued.
    pub user_ms: u64,
    /// When the device was named, which is later if the identity token names none.
    pub device_ms: u64,
}

/// One sign-out, token rotation or device removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRevocation {
    /// The user whose tokens are revoked.
    pub subject: Subject,
    /// The hash of a device id, or `None` for all tokens.
    device: Option<String>,
    /// Tokens that were issued before this time, in Unix milliseconds, are revoked.
    pub before_ms: u64,
}

impl TokenRevocation {
    /// Revokes the tokens that name `device`, or all tokens of the user.
    #[must_use]
    pub fn new(subject: Subject, device: Option<&DeviceId>, before_ms: u64) -> Self {
        Self { device: device.map(|device| device_hash(&subject, device)), subject, before_ms }
    }
}

/// The body of [`ADD_OPERATION`].
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The user whose tokens are revoked.
    pub user: UserId,
    /// The removed device, or `None` for all tokens.
    pub device: Option<DeviceId>,
    /// See [`TokenRevocation::before_ms`].
    pub before_ms: u64,
    /// The tenant admin who asks, for the audit log. `None` if users revoke their own tokens.
    pub admin: Option<UserId>,
}

/// For each partition of a tenant's revocations, a number that changes after every write.
pub type Versions = BTreeMap<String, u64>;

/// The response to [`PARTITION_OPERATION`].
#[derive(Serialize, Deserialize)]
pub struct Partition {
    /// The cutoffs of each user.
    pub users: Vec<Cutoffs>,
    /// `false` if the partition was read without its owner, and may lack the latest writes.
    pub is_current: bool,
}

/// The reason why a credential is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// All earlier tokens of the user were revoked.
    SignedOut,
    /// Its device was removed.
    DeviceRemoved,
}

/// All revocations of one user. Cutoffs only rise, so copies can be merged in any order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutoffs {
    /// The user.
    pub subject: Subject,
    user_ms: u64,
    all_devices_ms: u64,
    devices: BTreeMap<String, u64>,
}

impl From<TokenRevocation> for Cutoffs {
    fn from(TokenRevocation { subject, device, before_ms }: TokenRevocation) -> Self {
        let user_ms = if device.is_none() { before_ms } else { 0 };
        let devices = device.map(|hash| (hash, before_ms)).into_iter().collect();
        Self { subject, user_ms, all_devices_ms: 0, devices }
    }
}

impl Cutoffs {
    /// Returns the union with other revocations of the same user.
    #[must_use]
    pub fn merged(mut self, other: Option<&Self>) -> Self {
        let Some(other) = other else { return self };
        self.user_ms = self.user_ms.max(other.user_ms);
        for (hash, other_ms) in &other.devices {
            let before_ms = self.devices.entry(hash.clone()).or_default();
            *before_ms = (*before_ms).max(*other_ms);
        }
        let mut times: Vec<u64> = self.devices.values().copied().collect();
        times.sort_unstable();
        let overflow_ms = times.into_iter().nth_back(DEVICES_MAX).unwrap_or(0);
        self.all_devices_ms = self.all_devices_ms.max(other.all_devices_ms).max(overflow_ms);
        self.devices.retain(|_, before_ms| *before_ms > self.all_devices_ms);
        self
    }

    /// Returns the cutoff of a device's last removal, or 0.
    #[must_use]
    pub fn removed_ms(&self, device: &DeviceId) -> u64 {
        let own_ms = self.devices.get(&device_hash(&self.subject, device));
        own_ms.copied().unwrap_or(self.all_devices_ms)
    }

    /// Returns why a credential is revoked, or `None` if it is valid.
    #[must_use]
    pub fn cause(&self, device: Option<&DeviceId>, issued: Issued) -> Option<Cause> {
        if device.is_some_and(|device| issued.device_ms < self.removed_ms(device)) {
            return Some(Cause::DeviceRemoved);
        }
        (issued.user_ms < self.user_ms).then_some(Cause::SignedOut)
    }
}

/// This function is part of the storage format and must never change.
fn device_hash(subject: &Subject, device: &DeviceId) -> String {
    let hash = Sha256::new().chain_update(subject.as_str()).chain_update(device.as_str());
    data_encoding::HEXLOWER.encode(&hash.finalize()[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(number: u64) -> DeviceId {
        DeviceId::new(format!("phone-{number}")).unwrap()
    }

    fn revoke(number: Option<u64>, before_ms: u64) -> Cutoffs {
        let subject = Subject::of(&"demo".parse().unwrap(), &"ann".parse().unwrap());
        TokenRevocation::new(subject, number.map(device).as_ref(), before_ms).into()
    }

    #[test]
    fn a_removal_covers_one_device_and_a_sign_out_covers_all_earlier_tokens() {
        let cutoffs = revoke(Some(1), 20).merged(Some(&revoke(None, 10)));
        let cutoffs = revoke(Some(1), 5).merged(Some(&cutoffs));
        for (number, user_ms, device_ms, cause) in [
            (Some(1), 19, 19, Some(Cause::DeviceRemoved)),
            (Some(1), 19, 20, None),
            (Some(1), 9, 20, Some(Cause::SignedOut)),
            (Some(2), 10, 10, None),
            (None, 9, 9, Some(Cause::SignedOut)),
            (None, 10, 10, None),
        ] {
            let issued = Issued { user_ms, device_ms };
            assert_eq!(cutoffs.cause(number.map(device).as_ref(), issued), cause, "{issued:?}");
        }
    }

    #[test]
    fn further_removals_neither_grow_the_record_nor_revive_a_token() {
        let last = DEVICES_MAX as u64 + 10;
        let add = |all: Cutoffs, number| all.merged(Some(&revoke(Some(number), number)));
        let cutoffs = (1..=last).fold(revoke(None, 0), add);
        assert_eq!(cutoffs.devices.len(), DEVICES_MAX);
        assert!((1..=last).all(|number| cutoffs.removed_ms(&device(number)) >= number));
        assert_eq!(cutoffs.removed_ms(&device(0)), 10);
    }
}
