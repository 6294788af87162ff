//! An account's record. Its password, reset code and logins are one table entry, so they change
//! atomically.

use serde::{Deserialize, Serialize};
use wire::revocation::{Cutoffs, Grant, Logins, next_number};
use wire::timeline::{Now, Stretch};
use wire::{DeviceId, Subject, UserId};

use crate::credentials::digest;
use crate::ledger_key::LedgerKey;
use crate::login::Login;

/// A further login replaces an ended or expired one, or else the one that was used least recently.
const LOGINS_MAX: usize = 64;
const RECENT_DEVICES_MAX: usize = 8;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) user: UserId,
    pub(crate) username: String,
    pub(crate) created_ms: u64,
    /// Set until the registration has obtained both the username and a use of the code.
    pub(crate) is_pending: bool,
    /// The hash, or `None` if a restore could not decrypt the latest one.
    pub(crate) password: Option<String>,
    /// Orders the passwords for a restore.
    #[serde(rename = "password_ms")]
    pub(crate) password_version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ledger_key: Option<LedgerKey>,
    /// The time of the last role change that has reached the edges.
    #[serde(default)]
    pub(crate) roles_ms: u64,
    pub(crate) reset: Option<ResetCode>,
    pub(crate) logins: Vec<Login>,
    /// The ids of the latest logins whose devices were signed out or removed, and so must delete
    /// their data.
    #[serde(default)]
    pub(crate) signed_out: Vec<String>,
    /// The hashes of the devices that signed in last, which stay known after a logout.
    #[serde(default)]
    pub(crate) recent_devices: Vec<String>,
    /// A transactional outbox: the events that other tables may not reflect yet.
    pub(crate) follow_ups: Vec<FollowUp>,
    /// The highest number of a login or a password.
    #[serde(rename = "clock_ms")]
    pub(crate) last_number: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ResetCode {
    pub(crate) hash: String,
    pub(crate) created_ms: u64,
    #[serde(default)]
    pub(crate) stretch: Stretch,
    /// `None` if the operator issued it.
    pub(crate) grantor: Option<Grantor>,
}

/// The admin who issued a code.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Grantor {
    pub(crate) subject: Subject,
    /// When they became an admin, or `None` if an identity provider grants their role.
    pub(crate) admin_since_ms: Option<u64>,
    #[serde(flatten)]
    pub(crate) grant: Grant,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FollowUp {
    Registered {
        invitation: String,
        is_setup: bool,
        display_name: String,
    },
    PasswordSet {
        ts_ms: u64,
        /// Releases 0.2.0 and 0.3.0 used `ts_ms` instead.
        version: Option<u64>,
        #[serde(default)]
        is_reset: bool,
    },
    LoggedOut {
        ts_ms: u64,
        device: DeviceId,
    },
}

impl Account {
    pub(crate) fn pending(username: String, password: String, now_ms: u64) -> Self {
        Self {
            user: UserId::for_account(rand::random()),
            username,
            created_ms: now_ms,
            is_pending: true,
            password: Some(password),
            password_version: 0,
            ledger_key: None,
            roles_ms: 0,
            reset: None,
            logins: Vec::new(),
            signed_out: Vec::new(),
            recent_devices: Vec::new(),
            follow_ups: Vec::new(),
            last_number: 0,
        }
    }

    /// Returns the number for a new login or password.
    pub(crate) fn take_number(&mut self, now_ms: u64) -> u64 {
        self.last_number = next_number(self.last_number, now_ms);
        self.last_number
    }

    /// Returns the state of the logins, for the edges.
    pub(crate) fn login_states(&self) -> Logins {
        let active = self.logins.iter().filter(|login| !login.has_ended);
        Logins { last: self.last_number, active: active.map(Login::number).collect() }
    }

    pub(crate) fn login(&self, id: &str) -> Option<&Login> {
        self.logins.iter().find(|login| login.id == id)
    }

    pub(crate) fn has_device(&self, device: &DeviceId, now: &Now) -> bool {
        self.logins.iter().any(|login| login.is_live(now) && login.device == *device)
    }

    pub(crate) fn knows_device(&self, device: &DeviceId) -> bool {
        self.logins.iter().any(|login| !login.has_ended && login.device == *device)
            || self.recent_devices.contains(&digest(device.as_str()))
    }

    pub(crate) fn add_login(&mut self, new: Login, now: &Now) {
        self.logins.retain(|it| !(it.has_ended && it.device == new.device && it.has_expired(now)));
        // A device that signs in repeatedly must not displace the others.
        let rank = |it: &&Login| (it.is_live(now), it.device != new.device, it.used_ms(now));
        let surplus =
            self.logins.iter().min_by_key(rank).filter(|_| self.logins.len() >= LOGINS_MAX);
        if let Some(id) = surplus.map(|login| login.id.clone()) {
            self.remove_login(&id, now.ms);
        }
        let hash = digest(new.device.as_str());
        self.recent_devices.retain(|other| *other != hash);
        self.recent_devices.insert(0, hash);
        self.recent_devices.truncate(RECENT_DEVICES_MAX);
        self.logins.push(new);
    }

    pub(crate) fn end_login(&mut self, id: &str, ts_ms: u64) {
        if let Some(login) = self.logins.iter_mut().find(|it| it.id == id && !it.has_ended) {
            login.has_ended = true;
            self.follow_ups.push(FollowUp::LoggedOut { ts_ms, device: login.device.clone() });
        }
    }

    /// Ends a login and forgets it.
    pub(crate) fn remove_login(&mut self, id: &str, ts_ms: u64) {
        self.end_login(id, ts_ms);
        self.logins.retain(|login| login.id != id);
    }

    /// Ends the logins whose numbers are selected. The caller publishes the result.
    pub(crate) fn end_logins(&mut self, is_selected: impl Fn(u64) -> bool) {
        for login in &mut self.logins {
            login.has_ended |= is_selected(login.number());
        }
    }

    /// Brings the logins up to date with the user's revocations.
    pub(crate) fn apply(&mut self, cutoffs: Option<&Cutoffs>) {
        self.last_number = self.last_number.max(cutoffs.map_or(0, |it| it.logins.last));
        let signed_out = self.logins.extract_if(.., |login| login.is_signed_out(cutoffs));
        self.signed_out.extend(signed_out.map(|login| login.id));
        let surplus = self.signed_out.len().saturating_sub(LOGINS_MAX);
        self.signed_out.drain(..surplus);
        for login in &mut self.logins {
            login.has_ended = login.end(cutoffs).is_some();
        }
    }

    /// Replaces the password, which ends the reset code.
    pub(crate) fn set_password(&mut self, hash: Option<String>, version: u64) {
        self.password = hash;
        self.password_version = version;
        self.last_number = self.last_number.max(version);
        self.reset = None;
    }
}

#[cfg(test)]
mod tests {
    use wire::RegionId;
    use wire::revocation::Issued;

    use super::*;

    fn account() -> Account {
        Account::pending("ann".to_owned(), "old".to_owned(), 100)
    }

    fn device(name: &str) -> DeviceId {
        DeviceId::new(name).unwrap()
    }

    /// Returns the id of the new login.
    fn sign_in(account: &mut Account, name: &str, started_ms: u64) -> String {
        let login = Login::new(
            &started_ms.to_string(),
            device(name),
            RegionId(1),
            Issued::at(started_ms),
            Stretch(1),
        );
        let id = login.id.clone();
        account.add_login(login, &Now::at(started_ms));
        id
    }

    #[test]
    fn numbers_rise_even_if_a_node_is_behind() {
        let mut account = account();
        assert_eq!([100, 50, 200].map(|now_ms| account.take_number(now_ms)), [100, 101, 200]);
    }

    #[test]
    fn a_logout_ends_one_login_and_its_device_stays_known() {
        let mut account = account();
        let (phone, laptop) = (sign_in(&mut account, "phone", 1), sign_in(&mut account, "pc", 2));
        account.remove_login(&phone, 3);
        assert!(account.login(&phone).is_none() && account.login(&laptop).is_some());
        let logged_out = FollowUp::LoggedOut { ts_ms: 3, device: device("phone") };
        assert!(account.follow_ups == [logged_out]);
        let devices = ["phone", "pc", "other"].map(device);
        assert_eq!(
            devices.each_ref().map(|it| account.has_device(it, &Now::at(3))),
            [false, true, false]
        );
        assert_eq!(devices.each_ref().map(|it| account.knows_device(it)), [true, true, false]);
    }

    #[test]
    fn a_device_that_signs_in_repeatedly_displaces_only_its_own_logins() {
        let mut account = account();
        let laptop = sign_in(&mut account, "pc", 0);
        let phone: Vec<_> =
            (1..=LOGINS_MAX as u64).map(|n| sign_in(&mut account, "phone", n)).collect();
        assert_eq!(account.logins.len(), LOGINS_MAX);
        assert!(account.login(&laptop).is_some() && account.login(&phone[0]).is_none());
        assert_eq!(account.recent_devices.len(), 2);
    }

    #[test]
    fn an_ended_login_is_kept_until_an_active_one_needs_its_place() {
        let mut account = account();
        let (laptop, phone) = (sign_in(&mut account, "pc", 1), sign_in(&mut account, "phone", 2));
        account.end_logins(|number| number == 2);
        assert_eq!(account.login_states().active, [1].into());
        for number in 3..=LOGINS_MAX as u64 + 1 {
            assert!(account.login(&phone).is_some());
            sign_in(&mut account, "tablet", number);
        }
        assert!(account.login(&phone).is_none() && account.login(&laptop).is_some());
        assert!(account.follow_ups.is_empty());
    }
}
