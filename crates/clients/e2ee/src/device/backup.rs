//! The continuous backup of a user's history and contacts. MLS gives a new device no access to
//! earlier messages, so it reads them from here, and so does a device that has missed some.
//!
//! The backup is a log of encrypted files, its *parts*. Each is attached to a message in a group
//! that has no other member, and the newest one lists all that are in use. The keys derive from the
//! identity key, so exactly the approved devices can read and write it. It contains no MLS keys,
//! because a restored copy of those would be used twice.
//!
//! The server, or a thief with a token, can delete parts. A device notices that, and uploads what it
//! has again.

mod archive;
mod index;
mod reader;
mod writer;

use mls_member::crypto::{hmac, random};
use serde::Serialize;

use self::index::Index;
use super::Device;
use crate::account::{BackupStatus, Checked, IMPORTS, RECOVERY_CODE_BYTES};
use crate::api;
use crate::bytes::{Bytes, format_code, parse_code, random_id};
use crate::content::{Attachment, Outgoing};
use crate::host::{Error, Guard, Pending};
use crate::keys::{KeyPair, Keys};
use crate::messages::{conversations, segment_keys};
use crate::replica::Purpose;

/// The lock of the backup. It is the first in the order of locks.
const BACKUP_LOCK: &str = "importing";

/// The result of [`Device::approve`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Approval {
    /// The id of the approved device.
    pub device: String,
    /// The reason that the backup, from which it reads the history, lacks this device's messages.
    pub history_error: Option<Error>,
}

/// The backup of one identity, to which this task has exclusive access.
struct Backup<'a> {
    device: &'a Device,
    key: Bytes,
    status: BackupStatus,
    index: Index,
    /// Whether it belongs to an earlier identity, so that nothing about it is stored.
    is_former: bool,
    /// Whether to look for parts that a device has left out because it could not read them.
    is_restoring: bool,
    /// The group and the `seq` of the next part, once the backup has been read.
    next: Option<(String, u64)>,
    /// The number of messages that have been imported.
    imported: usize,
}

impl<'a> Backup<'a> {
    async fn open(device: &'a Device, identity: &KeyPair, _: &Guard) -> Result<Self, Error> {
        let context = &device.context;
        let is_former = Keys::load(context).await?.identity_key() != Some(&identity.public);
        let (status, index) = if is_former {
            Default::default()
        } else {
            (context.load(BackupStatus::KEY).await?, context.load(Index::KEY).await?)
        };
        Ok(Self {
            device,
            key: identity.backup_key(),
            status,
            index,
            is_former,
            is_restoring: false,
            next: None,
            imported: 0,
        })
    }

    async fn save(&self) -> Result<(), Error> {
        if self.is_former {
            Ok(())
        } else {
            self.device.context.store(Index::KEY, &self.index).await
        }
    }

    async fn save_status(&self) -> Result<(), Error> {
        let own = &self.status;
        let replace = |stored: &mut BackupStatus| {
            *stored =
                BackupStatus { is_enabled: own.is_enabled || stored.is_enabled, ..own.clone() };
        };
        if self.is_former {
            Ok(())
        } else {
            self.device.context.update(BackupStatus::KEY, &replace).await
        }
    }

    /// Returns the start of the `client_msg_id`s of this backup's parts. The server recognizes it.
    fn id_prefix(&self) -> String {
        format!("hearth-backup-{}", format_code(&hmac(&self.key, b"id")[..5]))
    }

    fn file_key(&self, client_msg_id: &str) -> Bytes {
        Bytes(hmac(&self.key, format!("file {client_msg_id}").as_bytes()))
    }
}

impl Device {
    /// Approves the user's device that shows this code, and turns the backup on, from which that
    /// device reads the history. Fails with `bad_request` for a malformed code and `not_found` for
    /// a wrong one.
    pub fn approve<'a>(&'a self, code: &'a str) -> Pending<'a, Approval> {
        Box::pin(async move {
            let applicant = Checked::open(&self.context).await?.applicant(code)?;
            let mut history_error = self.back_up_now(false).await.err();
            if segment_keys(&self.context).await?.is_empty() {
                history_error = None;
            }
            let device = Checked::open(&self.context).await?.grant(applicant).await?;
            if let Some(group) = self.context.load::<BackupStatus>(BackupStatus::KEY).await?.group {
                // It only wakes the new device, which joins its groups sooner.
                let signal = Outgoing {
                    client_msg_id: random_id(),
                    body: "approved".into(),
                    ..Outgoing::default()
                };
                _ = self.post_for(Purpose::Backup, &group, signal).await;
            }
            Ok(Approval { device, history_error })
        })
    }

    /// Turns the backup on, and stores the identity key under a recovery code in place of the
    /// previous one. Returns the code, which is new unless one is given, and is stored nowhere.
    pub fn back_up<'a>(&'a self, code: Option<&'a str>) -> Pending<'a, String> {
        Box::pin(async move {
            let code = code.map_or_else(|| Ok(random(RECOVERY_CODE_BYTES)), parse_recovery_code)?;
            self.back_up_now(true).await?;
            Checked::open(&self.context).await?.store_recovery(&code).await?;
            Ok(format_code(&code))
        })
    }

    /// Reads what other devices have backed up, and backs up what this one has, if the backup is on.
    /// Jobs do that within a minute, so call it only before the program exits or the user signs out.
    pub fn sync_backup(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.read_backup().await?;
            self.write_backup().await?;
            Checked::open(&self.context).await?.keep_recovery().await
        })
    }

    /// Approves this device with the recovery code, and imports the backup. Returns the number of
    /// new messages. A backup of an earlier identity restores only the history, so check
    /// [`Self::account`] afterwards. Fails with `bad_request` for a malformed code and `not_found`
    /// for a wrong one. After `backup_incomplete`, the device is approved and has all that remains.
    pub fn restore<'a>(&'a self, code: &'a str) -> Pending<'a, usize> {
        Box::pin(async move {
            let code = parse_recovery_code(code)?;
            let guard = self.context.host.lock(BACKUP_LOCK.to_owned()).await?;
            let (grant, is_continuous) = Checked::open(&self.context).await?.recover(&code).await?;
            let mut backup = Backup::open(self, &grant.identity, &guard).await?;
            backup.status.group = backup.status.group.or(grant.backup);
            backup.is_restoring = true;
            // Finds the groups that may carry the backup.
            api::inbox(&self.context).await?;
            backup.read().await?;
            let snapshot = self.import_queued().await?;
            let has_parts = !backup.index.parts.is_empty();
            let is_complete = snapshot.is_some()
                && if has_parts { backup.index.gap_seq == 0 } else { !is_continuous };
            let messages = backup.imported + snapshot.unwrap_or_default();
            let message = format!(
                "{messages} messages were restored, but parts of the backup are gone or damaged"
            );
            if is_complete { Ok(messages) } else { Err(Error::new("backup_incomplete", message)) }
        })
    }

    /// A conversation that the user has left, or whose home is unavailable, stays as it is.
    pub(super) async fn catch_up_everywhere(&self) -> Result<(), Error> {
        let mut ids = conversations(&self.context).await?;
        let listed = api::inbox(&self.context).await?;
        ids.extend(listed.into_iter().map(|it| it.conversation_id));
        for id in ids {
            match self.catch_up(&id).await {
                Err(error) if error.is_gone() || error.is_transient => {}
                result => result?,
            }
            self.lock(&id).await?.schedule_chores();
        }
        Ok(())
    }

    /// With `is_new_code`, later restores no longer report parts that were lost before now, and the
    /// parts of earlier identities are deleted.
    fn back_up_now(&self, is_new_code: bool) -> Pending<'_, ()> {
        Box::pin(async move {
            let identity = Checked::open(&self.context).await?.keys.approved()?.clone();
            BackupStatus::enable(&self.context).await?;
            self.catch_up_everywhere().await?;
            let guard = self.context.host.lock(BACKUP_LOCK.to_owned()).await?;
            let mut backup = Backup::open(self, &identity, &guard).await?;
            backup.read().await?;
            if is_new_code {
                backup.index.complete_seq = backup.index.complete_seq.max(backup.index.gap_seq);
                backup.index.gap_seq = 0;
            }
            backup.write().await?;
            backup.delete_obsolete(is_new_code).await
        })
    }

    /// Finishes the first import, so that its messages are not reported as unreadable.
    pub(super) async fn await_imports(&self) -> Result<(), Error> {
        let status: BackupStatus = self.context.load(BackupStatus::KEY).await?;
        if !status.is_unread && self.context.load::<Vec<Attachment>>(IMPORTS).await?.is_empty() {
            return Ok(());
        }
        self.read_backup().await.err().filter(|error| error.is_transient).map_or(Ok(()), Err)
    }

    pub(super) fn read_backup(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            let guard = self.context.host.lock(BACKUP_LOCK.to_owned()).await?;
            self.import_queued().await?;
            let keys = Keys::load(&self.context).await?;
            let Ok(identity) = keys.approved() else { return Ok(()) };
            let mut backup = Backup::open(self, identity, &guard).await?;
            backup.read().await?;
            if backup.status.is_enabled {
                self.context.schedule_backup();
            }
            Ok(())
        })
    }

    pub(super) fn write_backup(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            if !self.context.load::<BackupStatus>(BackupStatus::KEY).await?.is_enabled {
                return Ok(());
            }
            let guard = self.context.host.lock(BACKUP_LOCK.to_owned()).await?;
            let keys = Keys::load(&self.context).await?;
            let Ok(identity) = keys.approved() else { return Ok(()) };
            Backup::open(self, identity, &guard).await?.write().await
        })
    }

    /// Imports the one-time archives that devices of release 0.2.0 have sent. Returns the number of
    /// new messages, or `None` if an archive is gone.
    async fn import_queued(&self) -> Result<Option<usize>, Error> {
        let mut messages = Some(0);
        for file in self.context.load::<Vec<Attachment>>(IMPORTS).await? {
            messages = match self.download(file.clone()).await? {
                Some(archive) => {
                    messages.zip(Some(self.import(archive).await?)).map(|(a, b)| a + b)
                }
                None => None,
            };
            let remove = |imports: &mut Vec<Attachment>| imports.retain(|it| *it != file);
            self.context.update(IMPORTS, &remove).await?;
        }
        Ok(messages)
    }
}

fn parse_recovery_code(text: &str) -> Result<Vec<u8>, Error> {
    parse_code(text, RECOVERY_CODE_BYTES)
        .ok_or_else(|| Error::invalid("that is not a recovery code"))
}
