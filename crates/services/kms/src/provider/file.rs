//! A KMS key in a file. A wrapped key is a random nonce followed by the AES-256-GCM ciphertext.

use std::path::PathBuf;
use std::{fmt, io};

use boxed_async::boxed_async;
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::{KmsKey, ProviderError, read_secret};

pub(super) struct FileKey(pub(super) PathBuf);

impl FileKey {
    /// Durably writes a random key, unless the file exists.
    pub(super) fn create(&self) -> io::Result<()> {
        let line = HEX.encode(&encryption::random::<32>()) + "\n";
        auth::private::create(&self.0, line.as_bytes()).map(drop)
    }

    async fn read(&self) -> Result<LessSafeKey, ProviderError> {
        let text = read_secret(&self.0).await?;
        let bytes = HEX.decode(config::text::trim(&text).as_bytes()).unwrap_or_default();
        let key = UnboundKey::new(&AES_256_GCM, &bytes);
        Ok(LessSafeKey::new(key.map_err(|_| "the file must contain 64 hexadecimal digits")?))
    }
}

#[boxed_async]
impl KmsKey for FileKey {
    async fn wrap_key(&self, context: &str, key: &[u8]) -> Result<Vec<u8>, ProviderError> {
        let (prefix, mut bytes) = (encryption::random::<NONCE_LEN>(), key.to_vec());
        let (cipher, nonce) = (self.read().await?, Nonce::assume_unique_for_key(prefix));
        let sealed = cipher.seal_in_place_append_tag(nonce, Aad::from(context), &mut bytes);
        sealed.map_err(|_| "the key is too long")?;
        Ok([&prefix[..], &bytes].concat())
    }

    async fn unwrap_key(&self, context: &str, wrapped: &[u8]) -> Result<Vec<u8>, ProviderError> {
        let (prefix, bytes) = wrapped.split_first_chunk().ok_or("the wrapped key is too short")?;
        let (cipher, nonce) = (self.read().await?, Nonce::assume_unique_for_key(*prefix));
        let mut bytes = bytes.to_vec();
        let key = cipher.open_in_place(nonce, Aad::from(context), &mut bytes);
        Ok(key.map_err(|_| "wrong key")?.to_vec())
    }
}

impl fmt::Display for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file {}", self.0.display())
    }
}
