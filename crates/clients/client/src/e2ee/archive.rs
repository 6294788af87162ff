//! History transfer and backup. MLS gives a new device no access to earlier messages, so another
//! device of the user sends them as an encrypted file, through a group that has no other member.
//!
//! A backup is such a message with the file's key also encrypted under a recovery code. It contains
//! no MLS keys, because a restored copy of those would be used twice.

use std::collections::BTreeMap;

use data_encoding::BASE32;
use ring::hkdf::{HKDF_SHA256, Salt};
use serde::{Deserialize, Serialize};
use wire::ConversationId;
use wire::client::http::CreateGroup;
use wire::client::mls::{Base64, Encryption};
use wire::client::{MessageContent, Meta};
use wire::limits::HISTORY_PAGE_MAX;

use super::commits::Scope;
use super::content::{Content, Plaintext};
use super::files::{seal, unseal};
use super::keys::Descriptor;
use super::messages::{Messages, Stored};
use super::state::Locked;
use super::{Device, DeviceError, now_ms, random, random_id};
use crate::{Event, HttpError};

/// The name of the group that carries a user's archives. Applications should hide it.
pub const ARCHIVE_NAME: &str = "hearth:archive";
const CODE_BYTES: usize = 20;

#[derive(Serialize, Deserialize)]
struct Archive {
    version: u32,
    messages: Vec<Archived>,
}

#[derive(Serialize, Deserialize)]
struct Archived {
    conversation_id: ConversationId,
    seq: u64,
    sender: String,
    ts_ms: u64,
    content: String,
    franking_key: Base64,
}

/// The unencrypted `meta` of a backup.
#[derive(Serialize, Deserialize)]
struct BackupMeta {
    key_backup: Base64,
}

impl Device {
    /// Sends this device's decrypted messages to the user's other devices, which import them when
    /// they are next online. Returns the number of messages. Every device that the server lists for
    /// the user receives them, so let the user check [`Device::participants`] first.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn transfer_history(&self) -> Result<usize, DeviceError> {
        Box::pin(self.send_archive(None)).await
    }

    /// Like [`Device::transfer_history`], and also returns a new recovery code, with which a future
    /// device can read this archive. The code is stored nowhere.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn back_up(&self) -> Result<String, DeviceError> {
        let code = random::<CODE_BYTES>();
        Box::pin(self.send_archive(Some(&code))).await?;
        let groups: Vec<_> = code.chunks(5).map(|bytes| BASE32.encode(bytes)).collect();
        let groups: Vec<_> = groups.iter().flat_map(|it| [&it[..4], &it[4..]]).collect();
        Ok(groups.join("-"))
    }

    /// Imports the backup that belongs to a recovery code. Returns the number of new messages.
    ///
    /// # Errors
    /// Fails with [`DeviceError::Invalid`] if the code matches none of the user's backups.
    pub async fn restore(&self, code: &str) -> Result<usize, DeviceError> {
        let code: String = code.chars().filter(char::is_ascii_alphanumeric).collect();
        let code = BASE32.decode(code.to_uppercase().as_bytes()).ok();
        let code = code.filter(|code| code.len() == CODE_BYTES);
        let key = backup_key(&code.ok_or(DeviceError::Invalid("that is not a recovery code"))?);
        let open = |meta: &Meta| {
            let BackupMeta { key_backup } = serde_json::from_str(meta.text()).ok()?;
            serde_json::from_slice::<Descriptor>(&unseal(&key, key_backup.0.into())?).ok()
        };
        for id in self.archive_groups().await? {
            let page = self.0.http.history(id, None, None, HISTORY_PAGE_MAX).await?;
            let mut metas = page.messages.iter().filter_map(|it| it.content.meta.as_ref());
            if let Some(descriptor) = metas.find_map(open) {
                return Box::pin(self.import(&descriptor)).await;
            }
        }
        Err(DeviceError::Invalid("no backup matches that recovery code"))
    }

    /// Lists the encrypted groups with the archive's name and no other member. Two devices may each
    /// have created one.
    async fn archive_groups(&self) -> Result<Vec<ConversationId>, DeviceError> {
        let mut ids = Vec::new();
        for entry in self.0.http.inbox().await? {
            if entry.name.as_deref() == Some(ARCHIVE_NAME)
                && entry.conversation_id.is_encrypted()
                && self.0.http.group(entry.conversation_id).await?.member_count == 1
            {
                ids.push(entry.conversation_id);
            }
        }
        Ok(ids)
    }

    async fn send_archive(&self, code: Option<&[u8]>) -> Result<usize, DeviceError> {
        for id in self.0.keys.conversations()? {
            match self.lock(id).await?.pull(0).await {
                // The history of a conversation that the user has left is included as it is.
                Ok(()) | Err(DeviceError::Http(HttpError::Refused { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        let archive = self.export()?;
        let id = if let Some(id) = self.archive_groups().await?.first() {
            *id
        } else {
            let encryption = Some(Encryption::Mls);
            let group = CreateGroup { name: ARCHIVE_NAME.into(), encryption, ..Default::default() };
            self.0.http.create_group(&group).await?.conversation_id
        };
        drop(self.joined(id, Scope::OwnDevices).await?);
        let file = self.store_file("archive.json", "application/json", json(&archive), |_, _| {});
        let file = file.await?;
        let meta = code.map(|code| BackupMeta {
            key_backup: Base64(seal(&backup_key(code), json(&file)).into()),
        });
        let meta = meta.and_then(|meta| Meta::new(String::from_utf8(json(&meta)).ok()?));
        let (client_msg_id, attachments) = (random_id(), vec![file]);
        let content = Content { client_msg_id, attachments, archive: true, ..Content::default() };
        self.post(id, &content, MessageContent { meta, ..MessageContent::default() }).await?;
        Ok(archive.messages.len())
    }

    fn export(&self) -> Result<Archive, DeviceError> {
        let mut messages = Vec::new();
        for conversation_id in self.0.keys.conversations()? {
            Messages::new(&self.0.keys.dir_of(conversation_id)).scan(|seq, stored| {
                let is_chat = stored.content().is_ok_and(|content| !content.archive);
                let Stored { sender, ts_ms, plaintext, .. } = stored;
                if let Ok(Plaintext { franking_key, content }) = plaintext
                    && let Ok(content) = String::from_utf8(content.0.into())
                    && is_chat
                {
                    messages.push(Archived {
                        conversation_id,
                        seq,
                        sender,
                        ts_ms,
                        content,
                        franking_key,
                    });
                }
            })?;
        }
        Ok(Archive { version: 1, messages })
    }

    /// Imports the archives that this device has received in a group.
    pub(super) async fn import_archives(&self, id: ConversationId) -> Result<(), DeviceError> {
        let mut locked = self.lock(id).await?;
        let Some(&seq) = locked.state.archives.first() else { return Ok(()) };
        let content = locked.messages.get(seq)?.and_then(|message| message.content().ok());
        // The import locks other conversations.
        drop(locked);
        for file in content.iter().flat_map(|content| &content.attachments) {
            match self.import(file).await {
                Ok(messages) => _ = self.0.events.push(Event::Imported { messages }),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => tracing::warn!(%error, "cannot import an archive"),
            }
        }
        let mut locked = self.lock(id).await?;
        locked.state.archives.remove(&seq);
        locked.save().await
    }

    async fn import(&self, file: &Descriptor) -> Result<usize, DeviceError> {
        let archive = serde_json::from_slice::<Archive>(&self.fetch_file(file, |_, _| {}).await?);
        let archive = archive.ok().filter(|archive| archive.version == 1);
        let mut conversations = BTreeMap::<_, Vec<_>>::new();
        for message in archive.ok_or(DeviceError::Invalid("unknown archive format"))?.messages {
            conversations.entry(message.conversation_id).or_default().push(message);
        }
        let mut count = 0;
        for (id, messages) in conversations {
            let mut locked = self.lock(id).await?;
            for message in messages {
                count += usize::from(locked.import(message)?);
            }
            locked.save().await?;
        }
        Ok(count)
    }
}

impl Locked<'_> {
    /// Stores a message unless the device has already decrypted it. Returns whether it was new.
    fn import(&mut self, message: Archived) -> Result<bool, DeviceError> {
        let Archived { seq, sender, ts_ms, content, franking_key, .. } = message;
        if self.messages.get(seq)?.is_some_and(|stored| stored.plaintext.is_ok()) {
            return Ok(false);
        }
        let plaintext = Plaintext { franking_key, content: Base64(content.into_bytes().into()) };
        // An archive does not have the time of an edit.
        let edited_ms = plaintext.parse().and_then(|it| it.edit_of).map_or(0, |_| now_ms());
        let (digest, plaintext) = (Base64::default(), Ok(plaintext));
        let stored =
            Stored { sender, device_id: None, ts_ms, ver: 0, edited_ms, digest, plaintext };
        self.messages.insert(seq, stored)?;
        Ok(true)
    }
}

fn backup_key(code: &[u8]) -> [u8; 32] {
    let mut key = [0; 32];
    let secret = Salt::new(HKDF_SHA256, &[]).extract(code);
    let expanded = secret.expand(&[b"hearth key backup v1"], HKDF_SHA256);
    expanded.and_then(|it| it.fill(&mut key)).expect("the key is as long as one hash");
    key
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data in memory always serializes")
}
