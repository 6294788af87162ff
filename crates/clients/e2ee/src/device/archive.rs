//! Approval, history transfer and backup. MLS gives a new device no access to earlier messages, so
//! another device of the user uploads them as an encrypted file.
//!
//! The file's key goes to one device with its approval, to all approved devices in a transfer, or
//! only under the recovery code in a backup. An archive contains no MLS keys, because a restored
//! copy of those would be used twice.

use mls_member::crypto::random;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Device;
use crate::account::{Checked, Grant, IMPORTS, RECOVERY_CODE_BYTES};
use crate::api::{self, Conversation};
use crate::bytes::{format_code, from_json, parse_code, random_id, to_json};
use crate::contacts::{Bucket, Contacts};
use crate::content::{Attachment, Outgoing};
use crate::context::parse_response;
use crate::host::{Error, Notice, Pending};
use crate::messages::{Segment, conversations};
use crate::replica::{Edited, Purpose, Unreadable};

/// The name of the group that carries a user's archives. Applications should hide it.
pub const ARCHIVE_NAME: &str = "hearth:archive";
const VERSION: u32 = 2;
/// The lock that is held during an import. It is the first in the order of locks.
const IMPORTING: &str = "importing";

#[derive(Serialize, Deserialize)]
struct Archive {
    version: u32,
    contacts: Bucket,
    conversations: Vec<History>,
}

#[derive(Serialize, Deserialize)]
struct History {
    id: String,
    messages: Segment,
    unreadable: Vec<Unreadable>,
    #[serde(default)]
    edits: Vec<Edited>,
}

/// The result of [`Device::approve`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Approval {
    /// The id of the approved device.
    pub device: String,
    /// The reason that the history could not be sent to it.
    pub history_error: Option<Error>,
}

impl Device {
    /// Approves the user's device that shows this code, and sends it the history and the verified
    /// contacts. Fails with `bad_request` for a malformed code and `not_found` for a wrong one.
    pub fn approve<'a>(&'a self, code: &'a str) -> Pending<'a, Approval> {
        Box::pin(async move {
            let applicant = Checked::open(&self.context).await?.applicant(code)?;
            let (archive, history_error) = match self.export(Purpose::Backup).await {
                Ok((archive, _)) => (archive, None),
                Err(error) => (None, Some(error)),
            };
            let device = Checked::open(&self.context).await?.grant(applicant, archive).await?;
            Ok(Approval { device, history_error })
        })
    }

    /// Sends this device's decrypted messages to the user's other approved devices, which import
    /// them when they are next online. Returns the number of messages.
    pub fn transfer_history(&self) -> Pending<'_, usize> {
        Box::pin(async move { Ok(self.export(Purpose::Transfer).await?.1) })
    }

    /// Stores the identity key and the history under a recovery code, in place of the previous
    /// backup. Returns the code, which is new unless one is given, and is stored nowhere.
    pub fn back_up<'a>(&'a self, code: Option<&'a str>) -> Pending<'a, String> {
        Box::pin(async move {
            let code = code.map_or_else(|| Ok(random(RECOVERY_CODE_BYTES)), parse_recovery_code)?;
            let (archive, _) = self.export(Purpose::Backup).await?;
            Checked::open(&self.context).await?.store_recovery(&code, archive).await?;
            Ok(format_code(&code))
        })
    }

    /// Approves this device with the recovery code, and imports the backup. Returns the number of
    /// new messages. A backup of an earlier identity restores only the history, so check
    /// [`Self::account`] afterwards. Fails with `bad_request` for a malformed code and `not_found`
    /// for a wrong one.
    pub fn restore<'a>(&'a self, code: &'a str) -> Pending<'a, usize> {
        Box::pin(async move {
            let code = parse_recovery_code(code)?;
            let _guard = self.context.host.lock(IMPORTING.to_owned()).await?;
            let Grant { archive, .. } = Checked::open(&self.context).await?.recover(&code).await?;
            let Some(archive) = archive else { return Ok(0) };
            match self.import_queued(archive).await {
                // The file has expired under the tenant's retention, like the messages in it.
                Err(error) if error.is_gone() => Ok(0),
                result => result,
            }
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
        }
        Ok(())
    }

    /// Uploads an archive unless it would be empty. Also returns the number of messages.
    fn export(&self, purpose: Purpose) -> Pending<'_, (Option<Attachment>, usize)> {
        Box::pin(async move {
            Checked::open(&self.context).await?.keys.approved()?;
            self.catch_up_everywhere().await?;
            let contacts = Contacts::new(&self.context).all().await?;
            let mut archive = Archive { version: VERSION, contacts, conversations: Vec::new() };
            for id in conversations(&self.context).await? {
                archive.conversations.push(self.history(&id).await?);
            }
            archive.conversations.retain(|it| !it.messages.is_empty());
            let count = archive.conversations.iter().map(|it| it.messages.len()).sum();
            if count == 0 && archive.contacts.is_empty() {
                return Ok((None, 0));
            }
            let file = self.context.host.upload(to_json(&archive)).await?;
            let attachments = vec![file.clone()];
            let message =
                Outgoing { client_msg_id: random_id(), attachments, ..Outgoing::default() };
            self.post_for(purpose, &self.archive_group().await?, message).await?;
            Ok((Some(file), count))
        })
    }

    async fn history(&self, id: &str) -> Result<History, Error> {
        let (replica, mut messages) = (self.lock(id).await?, Segment::new());
        let mut contacts = Contacts::new(&self.context);
        for number in replica.messages.numbers().await? {
            for (seq, mut message) in replica.messages.read(number).await? {
                let quarantine = message.quarantine.take();
                let is_chat = message.content().is_ok_and(|content| !content.archive);
                if is_chat && !contacts.hides(&message.sender, quarantine.as_ref()).await? {
                    messages.insert(seq, message);
                }
            }
        }
        let edits = replica.state.edits.clone();
        Ok(History { id: id.to_owned(), messages, unreadable: replica.unreadable(), edits })
    }

    /// Finds or creates an encrypted group with the archive's name and no other member.
    async fn archive_group(&self) -> Result<String, Error> {
        for Conversation { conversation_id: id, name } in api::inbox(&self.context).await? {
            if name.as_deref() == Some(ARCHIVE_NAME)
                && api::members(&self.context, &id).await?.len() == 1
            {
                return Ok(id);
            }
        }
        let body = json!({"name": ARCHIVE_NAME, "members": [], "encryption": "mls", "client_group_id": random_id()});
        let created = self.context.send("POST", "/v1/groups".to_owned(), &body).await?;
        Ok(parse_response::<Conversation>(&created)?.conversation_id)
    }

    /// Finishes the pending imports, so that their messages are not reported as unreadable.
    pub(super) async fn await_imports(&self) -> Result<(), Error> {
        if self.context.load::<Vec<Attachment>>(IMPORTS).await?.is_empty() {
            return Ok(());
        }
        self.import_received().await.err().filter(|error| error.is_transient).map_or(Ok(()), Err)
    }

    /// Imports the waiting archives. One that fails for good is dropped, and its error is returned.
    pub(super) async fn import_received(&self) -> Result<(), Error> {
        let _guard = self.context.host.lock(IMPORTING.to_owned()).await?;
        let mut outcome = Ok(());
        for archive in self.context.load::<Vec<Attachment>>(IMPORTS).await? {
            match self.import_queued(archive).await {
                Err(error) if error.is_transient => return Err(error),
                result => outcome = outcome.and(result.map(drop)),
            }
        }
        outcome
    }

    /// Imports an archive, and takes it off the queue unless that fails transiently.
    async fn import_queued(&self, archive: Attachment) -> Result<usize, Error> {
        let outcome = self.import(archive.clone()).await;
        if !outcome.as_ref().is_err_and(|error| error.is_transient) {
            let remove = |imports: &mut Vec<Attachment>| imports.retain(|it| *it != archive);
            self.context.update(IMPORTS, &remove).await?;
        }
        outcome
    }

    async fn import(&self, file: Attachment) -> Result<usize, Error> {
        let archive = from_json::<Archive>(self.context.host.download(file).await?.as_bytes());
        let archive = archive.filter(|archive| archive.version == VERSION);
        let archive = archive.ok_or_else(|| Error::new("unsupported", "unknown archive format"))?;
        let users: Vec<_> = archive.contacts.keys().map(String::as_str).collect();
        let mut contacts = Contacts::new(&self.context);
        contacts.update(&users, &|user, contact| contact.merge(&archive.contacts[user])).await?;
        let (mut conversations, mut messages) = (Vec::new(), 0);
        for history in archive.conversations {
            let id = history.id.clone();
            let count = self.import_history(history).await?;
            conversations.extend((count > 0).then_some(id));
            messages += count;
        }
        self.context.host.notify(Notice::Imported { conversations, messages });
        Ok(messages)
    }

    /// Stores the messages that this device could not decrypt, and returns their number.
    async fn import_history(
        &self,
        History { id, messages, unreadable, edits }: History,
    ) -> Result<usize, Error> {
        let mut replica = self.lock(&id).await?;
        replica.reach(api::Position { ver: 0, epoch: 0 }, true).await?;
        replica.import_unreadable(
            unreadable,
            messages.keys().next_back().copied().unwrap_or_default(),
        );
        edits.into_iter().for_each(|edit| replica.add_edit(edit));
        let mut count = 0;
        for (seq, message) in messages {
            let known = replica.messages.get(seq).await?;
            if known.is_none_or(|it| it.plaintext.is_err() && it.digest == message.digest) {
                replica.store(seq, message).await?;
                count += 1;
            }
        }
        // The archive may contain messages that have been deleted since.
        if count > 0 {
            replica.state.unpruned_seq = Some(0);
        }
        replica.save().await?;
        Ok(count)
    }
}

fn parse_recovery_code(text: &str) -> Result<Vec<u8>, Error> {
    parse_code(text, RECOVERY_CODE_BYTES)
        .ok_or_else(|| Error::invalid("that is not a recovery code"))
}
