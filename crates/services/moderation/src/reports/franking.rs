//! Message franking (Grubbs, Lu and Ristenpart, CRYPTO 2017): verifies the plaintext that a reporter
//! reveals for an end-to-end encrypted message.
//!
//! The sender puts an HMAC of the content into the MLS message's authenticated data, and the HMAC key
//! into its encrypted part. The log binds that tag to the sender.

use ring::hmac;
use serde::Deserialize;
use wire::ErrorCode;
use wire::change::Message;
use wire::client::mls::Base64;
use wire::command::Refusal;
use wire::mls::ApplicationHeader;

/// A fixed length makes the tag a commitment to the key, because HMAC pads and hashes other keys.
const KEY_BYTES: usize = 32;

/// The content of an end-to-end encrypted message, as its recipient decrypted it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Franking {
    /// The application data after the franking key.
    plaintext: Base64,
    /// The 32-byte franking key.
    key: Base64,
}

impl Franking {
    /// Returns the text that the sender of `message` provably wrote.
    pub(super) fn verify(&self, message: &Message) -> Result<String, Refusal> {
        #[derive(Deserialize)]
        struct Content {
            body: String,
        }
        let (Base64(plaintext), Base64(key)) = (&self.plaintext, &self.key);
        let header = message.draft.body.ciphertext().and_then(|it| ApplicationHeader::parse(it));
        let is_valid = header.filter(|_| key.len() == KEY_BYTES).is_some_and(|header| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key);
            hmac::verify(&key, plaintext, header.franking_tag()).is_ok()
        });
        if !is_valid {
            return Err(Refusal::new(
                ErrorCode::BadRequest,
                "franking: does not match the message",
            ));
        }
        // A sender must not escape a report by sending content in another format.
        let text = serde_json::from_slice(plaintext).map(|Content { body }| body);
        let mut text = text.unwrap_or_else(|_| String::from_utf8_lossy(plaintext).into_owned());
        text.truncate(text.floor_char_boundary(wire::limits::BODY_BYTES));
        Ok(text)
    }
}
