//! Token revocation by time of issue. Hearth does not issue most tokens and cannot list them, so it
//! stores a cutoff for each user and removed device. Users and devices appear only as hashes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::client::accounts::TOKEN_TTL_S;
use crate::ids::{DeviceId, Subject, UserId};
use crate::service::TENANT_ADMIN;

/// The operation of [`STORED_LISTS`](crate::service::STORED_LISTS) that stores a [`Request`].
pub const ADD_OPERATION: &str = "revocations.add";
/// The operation that returns the [`Versions`].
pub const VERSIONS_OPERATION: &str = "revocations.versions";
/// The operation that returns the [`Partition`] whose name is in the path.
pub const PARTITION_OPERATION: &str = "revocations.partition";
/// The call header in which an edge passes the [`Issued`] of the caller's token, as JSON.
pub const ISSUED_HEADER: &str = "hearth-issued";

/// Maximum number of entries for a user's removed devices. A further one extends the oldest removal to all
/// devices, so that no token becomes valid again.
const DEVICES_MAX: usize = 512;
/// Maximum number of ended logins per user. A further one replaces the oldest.
const LOGOUTS_MAX: usize = 128;
/// An ended login is listed until its tokens have expired, with a margin for clock skew.
const LOGOUT_KEPT_MS: u64 = 2 * TOKEN_TTL_S * 1_000;

/// Maximum number of [`Postdated`] tokens per user, which exceeds the accepted skew in seconds.
const POSTDATED_MAX: usize = 64;

/// A user's tokens that were presented before their `iat`, because the issuer's clock is ahead. It
/// maps each `iat` to the time by which Hearth dates the token instead, both in Unix milliseconds.
pub type Postdated = BTreeMap<u64, u64>;

/// Records a postdated token, unless it has an earlier date already.
pub fn add_postdated(tokens: &mut Postdated, iat_ms: u64, date_ms: u64) {
    tokens.entry(iat_ms).and_modify(|known| *known = date_ms.min(*known)).or_insert(date_ms);
    if tokens.len() > POSTDATED_MAX {
        tokens.pop_first();
    }
}

/// The age of a credential, in Unix milliseconds. Anything derived from a token inherits it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// When the identity token was issued or, for a built-in account, when its login started.
    pub user_ms: u64,
    /// When the device was named, which is later if the identity token names none.
    pub device_ms: u64,
}

/// The token with which a bot, a webhook or a link was created or last resumed. These work without
/// it, but pause when it is [revoked](Cutoffs::revokes). A later sign-in resumes nothing, because a
/// thief may have created them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// See [`Issued::user_ms`].
    #[serde(default)]
    pub issued_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    device_id: Option<DeviceId>,
    /// Written by release 0.2.0, which did not record whether a device was removed by its own logout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    device: Option<DeviceId>,
}

impl Grant {
    /// Returns the grant of a token that was issued at this time, and may name a device.
    #[must_use]
    pub fn new(issued_ms: u64, device_id: Option<DeviceId>) -> Self {
        Self { issued_ms, device_id, device: None }
    }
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scope: Option<AccountScope>,
    /// Whether a device was removed from another one, as after a theft, and not by its own logout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remote_removal: bool,
    /// Tokens whose `iat` alone would let them survive a cutoff.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub postdated: Vec<(u64, u64)>,
}

/// Narrows the revocation of a built-in account's tokens. [`Issued::user_ms`] identifies a login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccountScope {
    /// The tokens of one login.
    Login(u64),
    /// The tokens of all logins, except for the one that is given.
    AllExcept(Option<u64>),
    /// The tokens stay valid, but have these roles.
    Roles(Vec<String>),
}

impl TokenRevocation {
    /// Revokes the tokens that name `device`, or all tokens of the user.
    #[must_use]
    pub fn new(subject: Subject, device: Option<&DeviceId>, before_ms: u64) -> Self {
        let device = device.map(|device| device_hash(&subject, device));
        Self {
            subject,
            device,
            before_ms,
            scope: None,
            is_remote_removal: false,
            postdated: Vec::new(),
        }
    }

    /// Revokes some tokens of a built-in account, or their roles.
    #[must_use]
    pub fn for_account(subject: Subject, scope: AccountScope, before_ms: u64) -> Self {
        Self { scope: Some(scope), ..Self::new(subject, None, before_ms) }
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
    /// See [`TokenRevocation::is_remote_removal`].
    #[serde(default)]
    pub is_remote_removal: bool,
    /// See [`TokenRevocation::postdated`].
    #[serde(default)]
    pub postdated: Vec<(u64, u64)>,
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
    /// By [`device_hash`], and also by [`remote_key`] if another device has removed it.
    devices: BTreeMap<String, u64>,
    /// The cutoff of the last removal of a device by another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remote_removal_ms: Option<u64>,
    /// The login that `user_ms` does not cover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spared_ms: Option<u64>,
    /// The end and the start of each login that has recently ended.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    logouts: BTreeSet<(u64, u64)>,
    /// The time and the result of the account's last role change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    roles: Option<(u64, Vec<String>)>,
    /// See [`TokenRevocation::postdated`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub postdated: Postdated,
}

impl From<TokenRevocation> for Cutoffs {
    fn from(revocation: TokenRevocation) -> Self {
        let TokenRevocation { subject, device, before_ms, scope, is_remote_removal, postdated } =
            revocation;
        let empty = Self {
            subject,
            user_ms: 0,
            all_devices_ms: 0,
            devices: BTreeMap::new(),
            remote_removal_ms: None,
            spared_ms: None,
            logouts: BTreeSet::new(),
            roles: None,
            postdated: postdated.into_iter().collect(),
        };
        if let Some(hash) = device {
            let remote_removal_ms = is_remote_removal.then_some(before_ms);
            let keys = is_remote_removal.then(|| remote_key(&hash)).into_iter().chain([hash]);
            let devices = keys.map(|key| (key, before_ms)).collect();
            return Self { devices, remote_removal_ms, ..empty };
        }
        match scope.unwrap_or(AccountScope::AllExcept(None)) {
            AccountScope::AllExcept(spared_ms) => Self { user_ms: before_ms, spared_ms, ..empty },
            AccountScope::Login(login_ms) => {
                Self { logouts: [(before_ms, login_ms)].into(), ..empty }
            }
            AccountScope::Roles(roles) => Self { roles: Some((before_ms, roles)), ..empty },
        }
    }
}

impl Cutoffs {
    /// Returns the union with other revocations of the same user.
    #[must_use]
    pub fn merged(mut self, other: Option<&Self>) -> Self {
        let Some(other) = other else { return self };
        let spared = self.spared_ms.into_iter().chain(other.spared_ms);
        self.spared_ms = spared.filter(|ms| !self.signs_out(*ms) && !other.signs_out(*ms)).max();
        self.user_ms = self.user_ms.max(other.user_ms);
        self.remote_removal_ms = self.remote_removal_ms.max(other.remote_removal_ms);
        self.roles = self.roles.max(other.roles.clone());
        for (iat_ms, date_ms) in &other.postdated {
            add_postdated(&mut self.postdated, *iat_ms, *date_ms);
        }
        self.logouts.extend(&other.logouts);
        let last_ms = self.logouts.last().map_or(0, |(ended_ms, _)| *ended_ms);
        self.logouts.retain(|(ended_ms, _)| last_ms - ended_ms < LOGOUT_KEPT_MS);
        while self.logouts.len() > LOGOUTS_MAX {
            self.logouts.pop_first();
        }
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
        self.signs_out(issued.user_ms).then_some(Cause::SignedOut)
    }

    /// Like [`Self::cause`], for a token or its session. These also end with their login, whereas a
    /// webhook must keep working after its creator has logged out.
    #[must_use]
    pub fn token_cause(&self, device: Option<&DeviceId>, issued: Issued) -> Option<Cause> {
        let has_ended = self.logouts.iter().any(|(_, login_ms)| *login_ms == issued.user_ms);
        self.cause(device, issued).or(has_ended.then_some(Cause::SignedOut))
    }

    /// Returns whether the user was signed out everywhere since a grant, or its device was removed from
    /// another one. A device's own logout revokes no grant.
    #[must_use]
    pub fn revokes(&self, grant: &Grant) -> bool {
        let Grant { issued_ms, device_id, device } = grant;
        let is_stolen = device_id.as_ref().is_some_and(|device| {
            let removed_ms = self.devices.get(&remote_key(&device_hash(&self.subject, device)));
            *issued_ms < removed_ms.copied().unwrap_or(self.all_devices_ms)
                && self.has_remote_removal_since(*issued_ms)
        });
        let issued = Issued { user_ms: *issued_ms, device_ms: *issued_ms };
        is_stolen || self.cause(device.as_ref(), issued).is_some()
    }

    /// Returns whether the user has lost the role `tenant_admin` since a grant, and not regained it.
    #[must_use]
    pub fn demotes(&self, grant: &Grant) -> bool {
        self.roles_after(grant.issued_ms)
            .is_some_and(|(_, roles)| !roles.iter().any(|role| role == TENANT_ADMIN))
    }

    /// Returns whether one device has removed another since this time.
    #[must_use]
    pub fn has_remote_removal_since(&self, ts_ms: u64) -> bool {
        self.remote_removal_ms > Some(ts_ms)
    }

    /// Returns the earliest time of issue that no cutoff of this device covers.
    #[must_use]
    pub fn valid_from_ms(&self, device: Option<&DeviceId>) -> u64 {
        self.user_ms.max(device.map_or(0, |device| self.removed_ms(device)))
    }

    /// Returns the time and the result of the last role change, if that is after `known_ms`.
    #[must_use]
    pub fn roles_after(&self, known_ms: u64) -> Option<&(u64, Vec<String>)> {
        self.roles.as_ref().filter(|(changed_ms, _)| *changed_ms > known_ms)
    }

    fn signs_out(&self, issued_ms: u64) -> bool {
        issued_ms < self.user_ms && Some(issued_ms) != self.spared_ms
    }
}

fn remote_key(device_hash: &str) -> String {
    format!("remote:{device_hash}")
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
    fn a_grant_survives_a_logout_but_not_the_removal_of_its_device_by_another() {
        let remote = |number, before_ms| {
            let own =
                TokenRevocation::new(revoke(None, 0).subject, Some(&device(number)), before_ms);
            Cutoffs::from(TokenRevocation { is_remote_removal: true, ..own })
        };
        let grant = Grant::new(10, Some(device(1)));
        let logout = revoke(Some(1), 30).merged(Some(&remote(2, 40)));
        assert!(!logout.revokes(&grant) && !remote(1, 10).revokes(&grant));
        assert!(remote(1, 20).merged(Some(&logout)).revokes(&grant));
        assert!(revoke(None, 11).revokes(&grant));
    }

    #[test]
    fn a_login_survives_only_if_every_revocation_spares_it() {
        let scoped = |scope, ms| {
            Cutoffs::from(TokenRevocation::for_account(revoke(None, 0).subject, scope, ms))
        };
        let except = |login_ms, ms| scoped(AccountScope::AllExcept(Some(login_ms)), ms);
        let all = [
            except(1, 3),
            except(1, 5),
            except(2, 5),
            except(4, 7),
            revoke(None, 2),
            scoped(AccountScope::Login(1), 6),
        ];
        for ms in 0..9 {
            let issued = Issued { user_ms: ms, device_ms: ms };
            let cause = |cutoffs: &Cutoffs| cutoffs.token_cause(None, issued);
            for a in &all {
                for b in &all {
                    assert_eq!(cause(&a.clone().merged(Some(b))), cause(a).or(cause(b)));
                }
            }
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
