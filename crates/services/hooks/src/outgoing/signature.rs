//! Signatures of the Standard Webhooks specification, scheme `v1`.

use data_encoding::BASE64;
use ring::hmac;
use serde::{Deserialize, Serialize};

/// The key of one subscription. It has no `Debug`, so that no log shows it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Secret(Vec<u8>);

impl Secret {
    pub(super) fn random() -> Self {
        Self(rand::random::<[u8; 32]>().into())
    }

    /// The form that the receiver's library takes.
    pub(super) fn reveal(&self) -> String {
        format!("whsec_{}", BASE64.encode(&self.0))
    }

    /// The header `webhook-signature`.
    pub(super) fn sign(&self, id: &str, timestamp_s: u64, body: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, format!("{id}.{timestamp_s}.{body}").as_bytes());
        format!("v1,{}", BASE64.encode(tag.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_vector_of_the_reference_libraries_is_reproduced() {
        let secret = Secret(BASE64.decode(b"MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap());
        assert_eq!(
            secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }
}
