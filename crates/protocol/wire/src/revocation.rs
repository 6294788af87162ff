//! Token revocation. Users and devices appear only as hashes.
//!
//! A user's revocations are numbered. Every credential that Hearth issues has a *generation*, the lowest
//! number that a later revocation can have, so no clock decides whether it is revoked. An identity
//! provider's tokens have only `iat`, for which each revocation also has a cutoff time.

mod marks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use self::marks::Marks;
use crate::ids::{DeviceId, Subject, TENANT_ADMIN, UserId};

/// The operation of [`STORED_LISTS`](crate::service::STORED_LISTS) that stores a [`Request`].
pub const ADD_OPERATION: &str = "revocations.add";
/// The operation that returns the [`Versions`].
pub const VERSIONS_OPERATION: &str = "revocations.versions";
/// The operation that returns the [`Partition`] whose name is in the path.
pub const PARTITION_OPERATION: &str = "revocations.partition";
/// The call header in which an edge passes the [`Issued`] of the caller's token, as JSON.
pub const ISSUED_HEADER: &str = "hearth-issued";

/// The generation of a credential that precedes every numbered revocation. Releases 0.2.0 and 0.3.0
/// numbered nothing, so the cutoff times apply to it too.
pub const UNNUMBERED: u64 = 0;
/// The generation of a user who has had no numbered revocation.
pub const FIRST_GENERATION: u64 = 1;

/// A cutoff time that is further ahead than this came from a wrong clock.
const CUTOFF_LEAD_MS_MAX: u64 = 61_000;
/// Maximum number of [`StandIn`]s per user. A later one takes the place of the oldest.
const STAND_INS_MAX: usize = 16;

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

/// Returns the number that follows `last`. Numbers start from the time, so that a restore which has
/// lost some repeats none. They are never compared with a clock.
#[must_use]
pub fn next_number(last: u64, now_ms: u64) -> u64 {
    now_ms.max(last + 1)
}

/// The age of a credential. Anything derived from a token inherits it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// When the identity token was issued or, for a built-in account, when its login started.
    pub user_ms: u64,
    /// When the device was named, which is later if the identity token names none.
    pub device_ms: u64,
    /// The revocations from this number on cover it. `None` for a provider's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The number of a built-in account's login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<u64>,
}

impl Issued {
    /// Returns the age of a provider's token with this `iat`.
    #[must_use]
    pub fn at(ts_ms: u64) -> Self {
        Self { user_ms: ts_ms, device_ms: ts_ms, generation: None, login: None }
    }

    /// Completes an age that release 0.2.0 or 0.3.0 recorded. Their logins are numbered by their start.
    #[must_use]
    pub fn or_unnumbered(self) -> Self {
        if self.generation.is_some() {
            return self;
        }
        Self { generation: Some(UNNUMBERED), login: Some(self.user_ms), ..self }
    }
}

/// The token with which a bot, a webhook or a link was created or last resumed. These work without
/// it, but pause when it is [revoked](Cutoffs::revokes). A later sign-in resumes nothing, because a
/// thief may have created them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// See [`Issued::user_ms`].
    #[serde(default)]
    pub issued_ms: u64,
    /// See [`Issued::generation`].
    #[serde(default)]
    pub generation: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    device_id: Option<DeviceId>,
    /// Written by release 0.2.0, which did not record whether a device was removed by its own logout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    device: Option<DeviceId>,
}

impl Grant {
    /// Returns the grant of a token that was issued at this time, and may name a device.
    #[must_use]
    pub fn new(issued_ms: u64, generation: u64, device_id: Option<DeviceId>) -> Self {
        Self { issued_ms, generation, device_id, device: None }
    }

    fn issued(&self) -> Issued {
        Issued { generation: Some(self.generation), ..Issued::at(self.issued_ms) }
    }
}

/// The state of an account's logins. Of those numbered up to `last`, only the `active` ones work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logins {
    /// No login has had a higher number yet.
    pub last: u64,
    /// The logins that have not ended.
    pub active: BTreeSet<u64>,
}

impl Logins {
    /// Returns whether the login with this number has ended.
    #[must_use]
    pub fn has_ended(&self, login: u64) -> bool {
        login <= self.last && !self.active.contains(&login)
    }

    fn merged(&self, other: &Self) -> Self {
        let mut active = &self.active | &other.active;
        active.retain(|login| !self.has_ended(*login) && !other.has_ended(*login));
        Self { last: self.last.max(other.last), active }
    }
}

/// The time that replaces a user's cutoff times while they lie in the future. The times themselves stay,
/// because the clock that finds them ahead may be the wrong one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StandIn {
    /// It applies to the revocations with lower numbers.
    pub generation: u64,
    /// A time after all earlier revocations, in Unix milliseconds.
    pub ts_ms: u64,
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
    /// Credentials up to this generation are revoked.
    #[serde(default)]
    pub number: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scope: Option<AccountScope>,
    /// Whether a device was removed from another one, as after a theft, and not by its own logout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remote_removal: bool,
    /// Tokens whose `iat` alone would let them survive a cutoff.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub postdated: Vec<(u64, u64)>,
    /// Corrects the cutoffs of a clock that was ahead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stand_in: Option<StandIn>,
    /// A later time that the clock had reached before it was set back, or 0.
    #[serde(default)]
    pub reached_ms: u64,
}

/// Narrows the revocation of a built-in account's tokens. None of these wipes a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccountScope {
    /// A login has ended.
    Logout(Logins),
    /// A change or a reset of the password has ended logins.
    Password {
        /// Orders the account's passwords.
        version: u64,
        /// The result.
        logins: Logins,
    },
    /// All logins end, and what they created is paused.
    Deactivation,
    /// A logout that release 0.2.0 or 0.3.0 recorded, with the start of its login.
    Login(u64),
    /// A new password that they recorded, with the start of the login that set it.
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
            number: UNNUMBERED,
            scope: None,
            is_remote_removal: false,
            postdated: Vec::new(),
            stand_in: None,
            reached_ms: 0,
        }
    }

    /// Revokes some tokens of a built-in account, or their roles.
    #[must_use]
    pub fn for_account(subject: Subject, scope: AccountScope, before_ms: u64) -> Self {
        Self { scope: Some(scope), ..Self::new(subject, None, before_ms) }
    }
}

/// The body of [`ADD_OPERATION`], which returns the [`TokenRevocation::number`].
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
    /// See [`TokenRevocation::stand_in`].
    #[serde(default)]
    pub stand_in: Option<StandIn>,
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
    /// Its login has ended otherwise, so its device keeps its data.
    LoginEnded,
}

/// All revocations of one user. They only grow, so copies can be merged in any order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutoffs {
    /// The user.
    pub subject: Subject,
    /// The cutoff times of the sign-outs and device removals.
    #[serde(flatten)]
    times: Marks,
    /// Their numbers.
    #[serde(default)]
    numbers: Marks,
    /// The number of the account's last deactivation.
    #[serde(default)]
    deactivation: u64,
    /// The account's logins when one last ended.
    #[serde(default)]
    pub logins: Logins,
    /// From [`AccountScope::AllExcept`]: the login that the user's cutoff time does not cover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spared_ms: Option<u64>,
    /// From [`AccountScope::Login`]: the end and the start of each login.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    logouts: BTreeSet<(u64, u64)>,
    /// The time and the result of the account's last role change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    roles: Option<(u64, Vec<String>)>,
    /// See [`TokenRevocation::postdated`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub postdated: Postdated,
    /// The times of the latest [`StandIn`]s, by generation.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    stand_ins: BTreeMap<u64, u64>,
    /// The number of the last revocation that has a [`TokenRevocation::reached_ms`], and that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reached: Option<(u64, u64)>,
}

impl From<TokenRevocation> for Cutoffs {
    fn from(revocation: TokenRevocation) -> Self {
        let TokenRevocation {
            subject,
            device,
            before_ms,
            number,
            scope,
            is_remote_removal,
            postdated,
            stand_in,
            reached_ms,
        } = revocation;
        let empty = Self {
            subject,
            times: Marks::default(),
            numbers: Marks::default(),
            deactivation: 0,
            logins: Logins::default(),
            spared_ms: None,
            logouts: BTreeSet::new(),
            roles: None,
            postdated: postdated.into_iter().collect(),
            stand_ins: stand_in.into_iter().map(|it| (it.generation, it.ts_ms)).collect(),
            reached: (reached_ms > 0).then_some((number, reached_ms)),
        };
        let marks = |mark| Marks::new(device.as_deref(), is_remote_removal, mark);
        match scope {
            None => Self { times: marks(before_ms), numbers: marks(number), ..empty },
            Some(AccountScope::Logout(logins) | AccountScope::Password { logins, .. }) => {
                Self { logins, ..empty }
            }
            Some(AccountScope::Deactivation) => Self { deactivation: number, ..empty },
            Some(AccountScope::AllExcept(spared_ms)) => {
                Self { times: marks(before_ms), spared_ms, ..empty }
            }
            Some(AccountScope::Login(login_ms)) => {
                Self { logouts: [(before_ms, login_ms)].into(), ..empty }
            }
            Some(AccountScope::Roles(roles)) => Self { roles: Some((before_ms, roles)), ..empty },
        }
    }
}

impl Cutoffs {
    /// Returns the union with other revocations of the same user.
    #[must_use]
    pub fn merged(mut self, other: Option<&Self>) -> Self {
        let Some(other) = other else { return self };
        let spared = self.spared_ms.into_iter().chain(other.spared_ms);
        let is_spared = |ms: &u64| self.cutoff_of_login(*ms).max(other.cutoff_of_login(*ms)) <= *ms;
        self.spared_ms = spared.filter(is_spared).max();
        self.times.merge(&other.times);
        self.numbers.merge(&other.numbers);
        self.deactivation = self.deactivation.max(other.deactivation);
        self.logins = self.logins.merged(&other.logins);
        for (generation, other_ms) in &other.stand_ins {
            let ts_ms = self.stand_ins.entry(*generation).or_default();
            *ts_ms = (*ts_ms).max(*other_ms);
        }
        while self.stand_ins.len() > STAND_INS_MAX {
            self.stand_ins.pop_first();
        }
        self.reached = self.reached.max(other.reached);
        self.logouts.extend(&other.logouts);
        self.roles = self.roles.max(other.roles.clone());
        for (iat_ms, date_ms) in &other.postdated {
            add_postdated(&mut self.postdated, *iat_ms, *date_ms);
        }
        self
    }

    /// Returns the generation of a credential that is issued now.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.numbers.highest().max(self.deactivation) + 1
    }

    /// Returns whether a cutoff time lies in the future, and so rejects a provider's new tokens.
    #[must_use]
    pub fn is_ahead(&self, now_ms: u64) -> bool {
        self.times.highest() > now_ms + CUTOFF_LEAD_MS_MAX
    }

    /// Returns the time of the [`StandIn`] that applies.
    #[must_use]
    pub fn stand_in_ms(&self, now_ms: u64) -> Option<u64> {
        let ts_ms = self.stand_ins.get(&self.generation());
        ts_ms.copied().filter(|ms| *ms >= self.stand_in_ms_min(now_ms))
    }

    /// Returns the earliest valid [`StandIn`]. Once a clock that was set back shows its former time again,
    /// one that it chose meanwhile may be too early.
    #[must_use]
    pub fn stand_in_ms_min(&self, now_ms: u64) -> u64 {
        self.reached.map(|(_, ms)| ms).filter(|ms| *ms <= now_ms).unwrap_or(0)
    }

    /// Returns a copy in which each cutoff time that lies in the future is replaced by the first
    /// [`StandIn`] after its revocation, or else by `stand_in_ms`.
    #[must_use]
    pub fn redated(&self, now_ms: u64, stand_in_ms: u64) -> Self {
        let mut copy = self.clone();
        let valid = self.stand_in_ms_min(now_ms)..=stand_in_ms;
        copy.times.replace_above(now_ms + CUTOFF_LEAD_MS_MAX, &self.numbers, |number| {
            let mut later = self.stand_ins.range(number + 1..).map(|(_, ms)| *ms);
            later.find(|ms| valid.contains(ms)).unwrap_or(stand_in_ms)
        });
        copy
    }

    /// Returns the cutoff time of a device's last removal, or 0.
    #[must_use]
    pub fn removed_ms(&self, device: &DeviceId) -> u64 {
        self.times.removal(&device_hash(&self.subject, device))
    }

    /// Returns whether a device was removed after a credential named it.
    #[must_use]
    pub fn removes(&self, device: &DeviceId, issued: Issued) -> bool {
        let hash = device_hash(&self.subject, device);
        let precedes_cutoff = issued.device_ms < self.times.removal(&hash);
        is_covered(issued.generation, self.numbers.removal(&hash), precedes_cutoff)
    }

    /// Returns why a token or its session is revoked, or `None` if it is valid.
    #[must_use]
    pub fn cause(&self, device: Option<&DeviceId>, issued: Issued) -> Option<Cause> {
        if device.is_some_and(|device| self.removes(device, issued)) {
            return Some(Cause::DeviceRemoved);
        }
        if self.signs_out(issued) {
            return Some(Cause::SignedOut);
        }
        let has_ended = issued.login.is_some_and(|login| {
            self.logins.has_ended(login) || self.logouts.iter().any(|(_, it)| *it == login)
        });
        (has_ended || self.deactivates(issued)).then_some(Cause::LoginEnded)
    }

    /// Returns whether the user was signed out everywhere or deactivated since a grant, or its device
    /// was removed from another one. A logout and a new password revoke no grant.
    #[must_use]
    pub fn revokes(&self, grant: &Grant) -> bool {
        let issued = grant.issued();
        let is_stolen = grant.device_id.as_ref().is_some_and(|device| {
            let hash = device_hash(&self.subject, device);
            let precedes_cutoff = grant.issued_ms < self.times.remote_removal(&hash);
            is_covered(issued.generation, self.numbers.remote_removal(&hash), precedes_cutoff)
        });
        is_stolen
            || grant.device.as_ref().is_some_and(|device| self.removes(device, issued))
            || self.signs_out(issued)
            || self.deactivates(issued)
    }

    /// Returns whether the user has lost the role `tenant_admin` since a grant, and not regained it.
    #[must_use]
    pub fn demotes(&self, grant: &Grant) -> bool {
        // Releases 0.2.0 and 0.3.0 resumed a demoted user's grant by giving it a later time.
        let known_ms = if grant.generation == UNNUMBERED { grant.issued_ms } else { 0 };
        self.roles_after(known_ms)
            .is_some_and(|(_, roles)| !roles.iter().any(|role| role == TENANT_ADMIN))
    }

    /// Returns whether one device has removed another since something was created.
    #[must_use]
    pub fn has_remote_removal_since(&self, created_ms: u64, generation: u64) -> bool {
        let precedes_cutoff = created_ms < self.times.last_remote_removal();
        is_covered(Some(generation), self.numbers.last_remote_removal(), precedes_cutoff)
    }

    /// Returns the earliest time of issue that no cutoff of this device covers.
    #[must_use]
    pub fn valid_from_ms(&self, device: Option<&DeviceId>) -> u64 {
        self.times.sign_out.max(device.map_or(0, |device| self.removed_ms(device)))
    }

    /// Returns the time and the result of the last role change, if that is after `known_ms`.
    #[must_use]
    pub fn roles_after(&self, known_ms: u64) -> Option<&(u64, Vec<String>)> {
        self.roles.as_ref().filter(|(changed_ms, _)| *changed_ms > known_ms)
    }

    fn signs_out(&self, issued: Issued) -> bool {
        let precedes_cutoff = issued.user_ms < self.cutoff_of_login(issued.user_ms);
        is_covered(issued.generation, self.numbers.sign_out, precedes_cutoff)
    }

    fn deactivates(&self, issued: Issued) -> bool {
        is_covered(issued.generation, self.deactivation, false)
    }

    fn cutoff_of_login(&self, started_ms: u64) -> u64 {
        if self.spared_ms == Some(started_ms) { 0 } else { self.times.sign_out }
    }
}

/// Returns whether a revocation covers a credential. `number` is 0 if there is no numbered one.
fn is_covered(generation: Option<u64>, number: u64, precedes_cutoff: bool) -> bool {
    match generation {
        None => precedes_cutoff,
        Some(UNNUMBERED) => precedes_cutoff || number > 0,
        Some(generation) => generation <= number,
    }
}

/// This function is part of the storage format and must never change.
fn device_hash(subject: &Subject, device: &DeviceId) -> String {
    let hash = Sha256::new().chain_update(subject.as_str()).chain_update(device.as_str());
    data_encoding::HEXLOWER.encode(&hash.finalize()[..8])
}
