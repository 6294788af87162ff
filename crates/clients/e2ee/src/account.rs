//! Keeps this device in line with the user's published identity.
//!
//! The first device of a user creates the identity key. Any other obtains it from an approved
//! device or with the recovery code, never from the server. The lock of the keys may be taken while
//! a conversation is locked, so nothing here locks a conversation.

mod approval;
pub(crate) mod key_packages;
mod recovery;

use serde::{Deserialize, Serialize};

pub(crate) use self::recovery::RECOVERY_CODE_BYTES;
use crate::bytes::{Bytes, format_code, json};
use crate::content::Attachment;
use crate::context::Context;
use crate::host::{Error, Guard, Job, Notice, Pending};
use crate::keys::{KEYS, KeyPair, Keys, Proposal, Status};

/// The storage key of the one-time archives from devices of release 0.2.0 that await their import.
pub(crate) const IMPORTS: &str = "imports";
/// With more waiting archives, the oldest is dropped.
const IMPORTS_MAX: usize = 16;
/// Bounds the steps of one check, which can race with other devices.
const STEPS_MAX: u32 = 8;
/// After this many checks without any use of encryption, an unapproved device checks less often.
pub(crate) const PROMPT_APPROVAL_CHECKS: u64 = 40;

/// The state of a user's encryption, as one device sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Account {
    /// The status of this device.
    pub status: Status,
    /// The code to enter on an approved device, while this one needs approval.
    pub approval_code: Option<String>,
    /// Whether the current identity has a recovery code. It is false while this device knows that
    /// parts of the backup are missing, until it has uploaded them again.
    pub has_backup: bool,
    /// The user's devices that have published keys or requested approval, including this one.
    pub devices: Vec<OwnDevice>,
}

/// A device of the user, according to the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OwnDevice {
    /// The device id.
    pub device: String,
    /// Whether it has published keys under the current identity.
    pub is_approved: bool,
    /// Whether it has requested approval and has not received it.
    pub is_waiting: bool,
}

/// The state of the backup that the account needs.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct BackupStatus {
    /// Whether the user has created a recovery code or approved a device.
    pub(crate) is_enabled: bool,
    /// The group that last had the newest part.
    pub(crate) group: Option<String>,
    /// Whether this device has not read it since its approval.
    pub(crate) is_unread: bool,
    /// Whether parts were missing at the last check.
    pub(crate) is_damaged: bool,
    /// Whether it lacks something that this device cannot upload.
    pub(crate) has_gap: bool,
}

impl BackupStatus {
    pub(crate) const KEY: &str = "backup/status";

    pub(crate) async fn enable(context: &Context) -> Result<(), Error> {
        if !context.load::<Self>(Self::KEY).await?.is_enabled {
            context.update(Self::KEY, &|status: &mut Self| status.is_enabled = true).await?;
            context.schedule_backup();
        }
        Ok(())
    }
}

/// The response to `GET /v1/identity`.
#[derive(Default, Deserialize)]
struct View {
    now_ms: u64,
    identity_key: Option<Bytes>,
    recovery: Option<Bytes>,
    #[serde(default)]
    devices: Vec<DeviceView>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DeviceView {
    device_id: String,
    deleted: bool,
    identity_key: Option<Bytes>,
    request: Option<Bytes>,
    grant: Option<Bytes>,
}

/// Exclusive access to the device's keys, which have just been compared with the server's view.
pub(crate) struct Checked<'a> {
    context: &'a Context,
    _guard: Guard,
    pub(crate) keys: Keys,
    view: View,
}

impl<'a> Checked<'a> {
    pub(crate) fn open(context: &'a Context) -> Pending<'a, Self> {
        Box::pin(async move {
            let guard = context.host.lock(KEYS.to_owned()).await?;
            let keys = Keys::load(context).await?;
            let mut account = Self { context, _guard: guard, keys, view: View::default() };
            account.check().await?;
            Ok(account)
        })
    }

    async fn check(&mut self) -> Result<(), Error> {
        let (context, host) = (self.context, &self.context.host);
        for _ in 0..STEPS_MAX {
            self.view = context.get(context.as_device("/v1/identity")).await?;
            let offset_ms = self.view.now_ms.wrapping_sub(host.now_ms());
            let Some(status) = self.step().await? else { continue };
            if self.keys.status != status {
                self.keys.status = status;
                self.save().await?;
                host.notify(Notice::StatusChanged);
                self.schedule_follow_up();
            }
            context.session().clock_offset_ms = Some(offset_ms);
            return Ok(());
        }
        Err(Error::contended())
    }

    fn schedule_follow_up(&self) {
        self.context.host.schedule(Job::Account, 0);
        self.context.host.schedule(Job::Inbox, 0);
    }

    /// Returns the status, or `None` if the view must be fetched again.
    async fn step(&mut self) -> Result<Option<Status>, Error> {
        if self.own_view().is_some_and(|device| device.deleted) {
            return Ok(Some(Status::Deleted));
        }
        let published = self.view.identity_key.as_ref();
        if let Some(proposal) = self.keys.proposal.clone() {
            self.publish(proposal).await?;
        } else if published.is_some() && published == self.keys.identity_key() {
            return Ok(Some(Status::Approved));
        } else if published.is_none() {
            // The user is new, or the server was restored from a backup.
            self.propose(self.keys.identity.clone().unwrap_or_else(KeyPair::generate)).await?;
        } else if let Some(grant) = self.received_grant() {
            self.receive(&grant, true).await?;
        } else {
            self.request_approval().await?;
            let was_approved = self.keys.identity.is_some();
            return Ok(Some(if was_approved { Status::Replaced } else { Status::Unapproved }));
        }
        Ok(None)
    }

    fn own_view(&self) -> Option<&DeviceView> {
        self.view.devices.iter().find(|it| it.device_id == self.context.options.device)
    }

    fn save(&self) -> Pending<'a, ()> {
        self.context.store(KEYS, &self.keys)
    }

    async fn adopt(&mut self, identity: KeyPair) -> Result<(), Error> {
        self.keys.adopt(identity)?;
        self.save().await?;
        self.schedule_follow_up();
        Ok(())
    }

    async fn propose(&mut self, identity: KeyPair) -> Result<(), Error> {
        let proposal = Proposal { identity, replaces: self.view.identity_key.clone() };
        self.keys.proposal = Some(proposal.clone());
        self.save().await?;
        self.publish(proposal).await
    }

    async fn publish(&mut self, Proposal { identity, replaces }: Proposal) -> Result<(), Error> {
        let put = json!({"identity_key": identity.public, "replaces": replaces});
        let path = self.context.as_device("/v1/identity");
        let Err(error) = self.context.try_send("PUT", path.clone(), put).await else {
            return self.adopt(identity).await;
        };
        // The key may be dropped only if no attempt has been accepted.
        if ["conflict", "rate_limited", "forbidden"].contains(&&*error.code) {
            self.view = self.context.get(path).await?;
            if self.view.identity_key.as_ref() != Some(&identity.public) {
                self.keys.proposal = None;
                self.save().await?;
            }
        }
        if error.code == "conflict" { Ok(()) } else { Err(error) }
    }

    /// Publishes an identity in place of the current one.
    pub(crate) async fn replace_identity(&mut self, identity: KeyPair) -> Result<(), Error> {
        let wanted = identity.public.clone();
        self.propose(identity).await?;
        self.check().await?;
        if self.view.identity_key != Some(wanted) {
            return Err(Error::new("conflict", "another device changed the identity meanwhile"));
        }
        self.refill_key_packages().await
    }

    pub(crate) fn describe(&self, backup: &BackupStatus) -> Account {
        let status = self.keys.status;
        let describe = |it: &DeviceView| OwnDevice {
            device: it.device_id.clone(),
            is_approved: it.identity_key.is_some() && it.identity_key == self.view.identity_key,
            is_waiting: it.request.is_some() && it.grant.is_none(),
        };
        let is_waiting = matches!(status, Status::Unapproved | Status::Replaced);
        let own = OwnDevice {
            device: self.context.options.device.clone(),
            is_approved: status == Status::Approved,
            is_waiting,
        };
        let others =
            self.view.devices.iter().filter(|it| !it.deleted && it.device_id != own.device);
        let mut devices: Vec<_> = others.map(describe).collect();
        devices.insert(0, own);
        let request = self.keys.request.as_ref().filter(|_| is_waiting);
        Account {
            status,
            approval_code: request.map(|request| format_code(&request.code)),
            has_backup: self.has_recovery() && !backup.is_damaged && !backup.has_gap,
            devices,
        }
    }
}

/// Remembers an archive that an approved device of release 0.2.0 has sent, and schedules its import.
pub(crate) async fn queue_import(
    context: &Context,
    archive: Option<Attachment>,
) -> Result<(), Error> {
    let Some(archive) = archive else { return Ok(()) };
    let add = |imports: &mut Vec<Attachment>| {
        imports.retain(|it| *it != archive);
        imports.insert(0, archive.clone());
        imports.truncate(IMPORTS_MAX);
    };
    context.update(IMPORTS, &add).await?;
    context.host.schedule(Job::Import, 0);
    Ok(())
}
