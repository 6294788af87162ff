//! The user's own identity, and their decisions about the identities of others.

use super::Device;
use crate::account::{Account, BackupStatus, Checked};
use crate::contacts::{Contact, Contacts, Trust, safety_number};
use crate::host::{Error, Job, Pending};
use crate::keys::{KEYS, KeyPair, Keys, Status};

const DELETED_DEVICES_MAX: usize = 64;

impl Device {
    /// Checks the account with the server, and takes the next step: the first device of a user
    /// creates the identity, a further one requests or collects its approval, and an approved one
    /// publishes key packages. Call it every few seconds while the approval code is on screen.
    pub fn account(&self) -> Pending<'_, Account> {
        Box::pin(async move {
            let mut account = Checked::open(&self.context).await?;
            account.refill_key_packages().await?;
            Ok(account.describe(&self.context.load(BackupStatus::KEY).await?))
        })
    }

    /// Records that this user has deleted one of their devices. Nothing more is encrypted for it,
    /// even if the server only pretends to have deleted it.
    pub fn on_device_deleted<'a>(&'a self, device: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let add = |keys: &mut Keys| {
                keys.deleted_devices.insert(0, device.to_owned());
                keys.deleted_devices.truncate(DELETED_DEVICES_MAX);
            };
            if device == self.context.options.device {
                Ok(())
            } else {
                self.context.update(KEYS, &add).await
            }
        })
    }

    /// Starts a new identity, for a user who has lost every approved device and the recovery code,
    /// or whose device was stolen. Contacts are warned, and all other devices need approval again.
    pub fn reset_identity(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            // The user's own earlier messages are accepted only while the old identity is held.
            self.catch_up_everywhere().await?;
            Checked::open(&self.context).await?.replace_identity(KeyPair::generate()).await
        })
    }

    /// Publishes this device's identity again after somebody else has replaced it. Fails with
    /// `bad_request` unless the status is [`Status::Replaced`].
    pub fn reinstate_identity(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            let mut account = Checked::open(&self.context).await?;
            let held =
                account.keys.identity.clone().filter(|_| account.keys.status == Status::Replaced);
            let held = held.ok_or_else(|| Error::invalid("the identity has not been replaced"))?;
            account.replace_identity(held).await
        })
    }

    /// Records that `user` has the same safety number, in which whitespace is ignored. Returns
    /// false, and changes nothing, if it is not the current one.
    pub fn verify<'a>(&'a self, user: &'a str, number: &'a str) -> Pending<'a, bool> {
        Box::pin(
            self.decide(user, Some(number), |contact| contact.verified.clone_from(&contact.keys)),
        )
    }

    /// Accepts the changed identity of `user` without verifying it. If `number` is given, returns
    /// false unless it is the current safety number, so that a further change is not accepted unseen.
    pub fn confirm<'a>(&'a self, user: &'a str, number: Option<&'a str>) -> Pending<'a, bool> {
        Box::pin(self.decide(user, number, |contact| {
            if contact.trust() != Trust::Verified {
                contact.verified.clear();
            }
        }))
    }

    async fn decide(
        &self,
        user: &str,
        number: Option<&str>,
        change: fn(&mut Contact),
    ) -> Result<bool, Error> {
        let own = Contact::own(Keys::load(&self.context).await?.identity_key());
        let digits = |number: &str| number.split_whitespace().collect::<String>();
        let matches = |contact: &Contact| {
            let current = safety_number([(self.context.user(), &own.keys), (user, &contact.keys)]);
            !current.is_empty() && number.is_none_or(|number| digits(number) == digits(&current))
        };
        let decide = |_: &str, contact: &mut Contact| {
            if matches(contact) {
                if contact.trust() == Trust::NeedsConfirmation {
                    contact.confirmed.extend_from_slice(&contact.keys);
                }
                change(contact);
                contact.has_changed = false;
                contact.decisions += 1;
            }
        };
        let mut contacts = Contacts::new(&self.context);
        if contacts.update(&[user], &decide).await? {
            self.context.host.schedule(Job::Account, 0);
            self.context.host.schedule(Job::Backup, 0);
        }
        Ok(matches(&contacts.get(user).await?))
    }
}
