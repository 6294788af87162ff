//! An account's record. Its password, reset code and logins are one table entry, so they change
//! atomically.

use serde::{Deserialize, Serialize};
use wire::revocation::Grant;
use wire::{DeviceId, Subject, UserId};

use crate::credentials::digest;
use crate::ledger_key::LedgerKey;
use crate::login::Login;

/// A further login ends the one that was used least recently.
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
    pub(crate) password_ms: u64,
    #[serde(default = "LedgerKey::generate")]
    pub(crate) ledger_key: LedgerKey,
    /// The time of the last role change that has reached the edges and the ledger.
    #[serde(default)]
    pub(crate) roles_ms: u64,
    pub(crate) reset: Option<ResetCode>,
    pub(crate) logins: Vec<Login>,
    /// The ids of the latest logins that were revoked. Their devices should delete their data,
    /// unlike those whose login has expired, ended with a password change or was lost in a restore.
    #[serde(default)]
    pub(crate) signed_out: Vec<String>,
    /// The hashes of the devices that signed in last, which stay known after a logout.
    #[serde(default)]
    pub(crate) recent_devices: Vec<String>,
    /// A transactional outbox: the events that other tables may not reflect yet.
    pub(crate) follow_ups: Vec<FollowUp>,
    pub(crate) clock_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ResetCode {
    pub(crate) hash: String,
    pub(crate) created_ms: u64,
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
    Registered { invitation: String, is_setup: bool, display_name: String },
    PasswordSet { ts_ms: u64, spared_ms: Option<u64>, encrypted_hash: String },
    LoggedOut { ts_ms: u64, login_ms: u64, device: DeviceId },
}

impl Account {
    pub(crate) fn pending(username: String, password: String, now_ms: u64) -> Self {
        Self {
            user: UserId::for_account(rand::random()),
            username,
            created_ms: now_ms,
            is_pending: true,
            password: Some(password),
            password_ms: now_ms,
            ledger_key: LedgerKey::generate(),
            roles_ms: 0,
            reset: None,
            logins: Vec::new(),
            signed_out: Vec::new(),
            recent_devices: Vec::new(),
            follow_ups: Vec::new(),
            clock_ms: now_ms,
        }
    }

    /// Returns a time after all earlier ones of this account, even if the clocks of nodes differ.
    pub(crate) fn tick(&mut self, now_ms: u64) -> u64 {
        self.clock_ms = now_ms.max(self.clock_ms + 1);
        self.clock_ms
    }

    pub(crate) fn login(&self, id: &str) -> Option<&Login> {
        self.logins.iter().find(|login| login.id == id)
    }

    pub(crate) fn has_device(&self, device: &DeviceId) -> bool {
        self.logins.iter().any(|login| login.device == *device)
    }

    pub(crate) fn knows_device(&self, device: &DeviceId) -> bool {
        self.has_device(device) || self.recent_devices.contains(&digest(device.as_str()))
    }

    pub(crate) fn add_login(&mut self, new: Login) {
        let now_ms = new.started_ms;
        let expired = self.logins.iter().find(|login| login.has_expired(now_ms));
        // A device that signs in repeatedly must not displace the others.
        let oldest = self.logins.iter().min_by_key(|it| (it.device != new.device, it.refreshed_ms));
        let surplus = oldest.filter(|_| self.logins.len() >= LOGINS_MAX);
        if let Some(id) = expired.or(surplus).map(|login| login.id.clone()) {
            self.end_login(&id, now_ms);
        }
        let hash = digest(new.device.as_str());
        self.recent_devices.retain(|other| *other != hash);
        self.recent_devices.insert(0, hash);
        self.recent_devices.truncate(RECENT_DEVICES_MAX);
        self.logins.push(new);
    }

    pub(crate) fn end_login(&mut self, id: &str, ts_ms: u64) {
        let Some(index) = self.logins.iter().position(|login| login.id == id) else { return };
        let Login { started_ms, device, .. } = self.logins.remove(index);
        self.follow_ups.push(FollowUp::LoggedOut { ts_ms, login_ms: started_ms, device });
    }

    pub(crate) fn sign_out(&mut self, is_revoked: impl Fn(&Login) -> bool) {
        let revoked = self.logins.iter().filter(|login| is_revoked(login));
        self.signed_out.extend(revoked.map(|login| login.id.clone()));
        let surplus = self.signed_out.len().saturating_sub(LOGINS_MAX);
        self.signed_out.drain(..surplus);
        self.logins.retain(|login| !is_revoked(login));
    }

    /// Replaces the password. This ends the reset code, and all logins but the spared one.
    pub(crate) fn set_password(
        &mut self,
        hash: Option<String>,
        spared_ms: Option<u64>,
        ts_ms: u64,
    ) {
        self.password = hash;
        self.password_ms = ts_ms;
        self.clock_ms = self.clock_ms.max(ts_ms);
        self.reset.take_if(|code| code.created_ms < ts_ms);
        self.sign_out(|login| Some(login.started_ms) != spared_ms);
    }
}

#[cfg(test)]
mod tests {
    use wire::RegionId;

    use super::*;

    fn account() -> Account {
        Account::pending("ann".to_owned(), "old".to_owned(), 100)
    }

    fn device(name: &str) -> DeviceId {
        DeviceId::new(name).unwrap()
    }

    /// Returns the id of the new login.
    fn sign_in(account: &mut Account, name: &str, started_ms: u64) -> String {
        let login = Login::new(&started_ms.to_string(), device(name), RegionId(1), started_ms);
        let id = login.id.clone();
        account.add_login(login);
        id
    }

    #[test]
    fn the_clock_advances_even_if_a_node_is_behind() {
        let mut account = account();
        assert_eq!([100, 50, 200].map(|now_ms| account.tick(now_ms)), [101, 102, 200]);
    }

    #[test]
    fn a_logout_ends_one_login_and_its_device_stays_known() {
        let mut account = account();
        let (phone, laptop) = (sign_in(&mut account, "phone", 1), sign_in(&mut account, "pc", 2));
        account.end_login(&phone, 3);
        assert!(account.login(&phone).is_none() && account.login(&laptop).is_some());
        let logged_out = FollowUp::LoggedOut { ts_ms: 3, login_ms: 1, device: device("phone") };
        assert!(account.follow_ups == [logged_out]);
        let devices = ["phone", "pc", "other"].map(device);
        assert_eq!(devices.each_ref().map(|it| account.has_device(it)), [false, true, false]);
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
    fn a_new_password_ends_the_other_logins_and_an_earlier_reset_code() {
        for (created_ms, is_code_kept) in [(199, false), (200, true), (201, true)] {
            let mut account = account();
            let (phone, laptop) =
                (sign_in(&mut account, "phone", 1), sign_in(&mut account, "pc", 2));
            account.reset = Some(ResetCode { hash: String::new(), created_ms, grantor: None });
            account.set_password(Some("new".to_owned()), Some(2), 200);
            assert_eq!(account.password.as_deref(), Some("new"));
            assert_eq!(account.reset.is_some(), is_code_kept);
            assert!(account.login(&phone).is_none() && account.login(&laptop).is_some());
            assert_eq!(account.signed_out, [phone]);
        }
    }
}
