//! Encrypted attachments: a 12-byte nonce and the AES-256-GCM ciphertext under a fresh key. The
//! key, the name and the type travel inside the encrypted message.

use std::io::Cursor;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use wire::ConversationId;
use wire::client::AttachmentPayload;
use wire::client::mls::Base64;

use super::content::sha256;
use super::keys::Descriptor;
use super::messages::Messages;
use super::{Device, DeviceError, random};

/// Maximum size of an encrypted attachment, which is held in memory as a whole.
pub const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Number of uploads whose keys are kept for attaching. The oldest is dropped first.
const UPLOADS_MAX: usize = 64;
/// The size of the nonce and the authentication tag.
const OVERHEAD_BYTES: u64 = 28;
const TOO_LARGE: DeviceError = DeviceError::Invalid("an encrypted file may have at most 256 MiB");

impl Device {
    /// Encrypts and uploads a file. Put the result in the `attachments` of a message to an
    /// encrypted conversation. `progress` works as in [`Http::upload`](crate::Http::upload).
    ///
    /// # Errors
    /// Fails if the file exceeds [`FILE_BYTES_MAX`] or cannot be uploaded.
    pub async fn upload(
        &self,
        name: &str,
        content_type: &str,
        bytes: Vec<u8>,
        progress: impl FnMut(u64, u64),
    ) -> Result<AttachmentPayload, DeviceError> {
        let descriptor = self.store_file(name, content_type, bytes, progress).await?;
        let attachment = descriptor.to_attachment();
        let remember = |file: &mut super::keys::DeviceFile| {
            file.uploads.push_back(descriptor);
            file.uploads.drain(..file.uploads.len().saturating_sub(UPLOADS_MAX));
        };
        self.0.keys.update(remember).await?;
        Ok(attachment)
    }

    /// Downloads and decrypts an attachment of the message `seq`.
    ///
    /// # Errors
    /// Fails if this device has not decrypted the message, or the file is not the one that was sent.
    pub async fn download(
        &self,
        conversation: ConversationId,
        seq: u64,
        media_id: &str,
        progress: impl FnMut(u64, u64),
    ) -> Result<Vec<u8>, DeviceError> {
        let mut messages = Messages::new(&self.0.keys.dir_of(conversation));
        let content = messages.get(seq)?.and_then(|message| message.content().ok());
        let mut files = content.into_iter().flat_map(|content| content.attachments);
        let descriptor = files
            .find(|file| file.media_id == media_id)
            .ok_or(DeviceError::Invalid("this device does not have the key of that file"))?;
        self.fetch_file(&descriptor, progress).await
    }

    pub(super) async fn store_file(
        &self,
        name: &str,
        content_type: &str,
        plaintext: Vec<u8>,
        progress: impl FnMut(u64, u64),
    ) -> Result<Descriptor, DeviceError> {
        let (bytes, key) = (plaintext.len() as u64, random());
        if bytes > FILE_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let sealed = seal(&key, plaintext);
        let sha256 = sha256(&sealed);
        let media = Box::pin(self.0.http.upload("file", Cursor::new(sealed), progress)).await?;
        let (name, content_type, key) =
            (name.into(), content_type.into(), Base64(key.to_vec().into()));
        Ok(Descriptor { media_id: media.media_id, name, content_type, bytes, key, sha256 })
    }

    pub(super) async fn fetch_file(
        &self,
        descriptor: &Descriptor,
        progress: impl FnMut(u64, u64),
    ) -> Result<Vec<u8>, DeviceError> {
        if descriptor.bytes > FILE_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        // A download that is longer than the descriptor says fails at the end of this buffer.
        let length = usize::try_from(descriptor.bytes + OVERHEAD_BYTES).map_err(|_| TOO_LARGE)?;
        let mut sealed = vec![0; length];
        let target = Cursor::new(&mut sealed[..]);
        Box::pin(self.0.http.download(&descriptor.media_id, target, progress)).await?;
        let intact = Some(sealed).filter(|sealed| sha256(sealed) == descriptor.sha256);
        intact
            .and_then(|sealed| unseal(&descriptor.key.0, sealed))
            .ok_or(DeviceError::Invalid("the file is not the one that was sent"))
    }
}

impl Descriptor {
    pub(super) fn to_attachment(&self) -> AttachmentPayload {
        AttachmentPayload {
            name: Some(self.name.clone()),
            content_type: Some(self.content_type.clone()),
            bytes: Some(self.bytes),
            ..AttachmentPayload::new(&self.media_id)
        }
    }
}

pub(super) fn seal(key: &[u8; 32], mut bytes: Vec<u8>) -> Vec<u8> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes"));
    let nonce = random();
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
        .expect("the input is shorter than the 64 GiB that AES-GCM allows");
    bytes.splice(..0, nonce);
    bytes
}

pub(super) fn unseal(key: &[u8], mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    let nonce = Nonce::assume_unique_for_key(*bytes.first_chunk()?);
    let length = key.open_within(nonce, Aad::empty(), &mut bytes, NONCE_LEN..).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}
