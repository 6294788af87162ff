//! Invite codes.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use super::{BASE32, ConversationId, IdError};

const PREFIX: &str = "inv_";
const SECRET_BYTES: usize = 16;
const CONVERSATION_BYTES: usize = 23;

/// The content of an invite link: the conversation id and a secret. Codes therefore need no lookup
/// table and cannot be guessed. Nodes and stores keep only the [`InviteKey`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct InviteCode {
    /// The conversation to join.
    pub conversation: ConversationId,
    /// A random secret.
    pub secret: [u8; SECRET_BYTES],
}

/// The hash by which a conversation's home recognizes an invite code. The code cannot be recovered
/// from it.
pub type InviteKey = [u8; 16];

impl InviteCode {
    /// Returns the hash that the conversation's home stores.
    #[must_use]
    pub fn key(&self) -> InviteKey {
        let mut hash = Sha256::new();
        hash.update(self.conversation.to_bytes());
        hash.update(self.secret);
        let mut key = InviteKey::default();
        key.copy_from_slice(&hash.finalize()[..16]);
        key
    }
}

impl fmt::Display for InviteCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [&self.conversation.to_bytes()[..], &self.secret].concat();
        write!(f, "{PREFIX}{}", BASE32.encode(&bytes))
    }
}

/// Omits the secret.
impl fmt::Debug for InviteCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an invite to {}", self.conversation)
    }
}

impl FromStr for InviteCode {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let err = |why| IdError { what: "invite code", why };
        let rest = text.strip_prefix(PREFIX).ok_or(err("does not start with inv_"))?;
        let bytes = BASE32.decode(rest.as_bytes()).map_err(|_| err("not base32"))?;
        let (conversation, secret) =
            bytes.split_at_checked(CONVERSATION_BYTES).ok_or(err("wrong length"))?;
        let secret = secret.try_into().map_err(|_| err("wrong length"))?;
        Ok(Self { conversation: ConversationId::from_bytes(conversation)?, secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invite_code_round_trips_and_its_key_hides_the_secret() {
        let conversation = ConversationId::from_bytes(&[0x10; 23]).unwrap();
        let code = InviteCode { conversation, secret: [7; 16] };
        assert_eq!(code.to_string().parse(), Ok(code));
        assert_ne!(code.key(), code.secret);
        assert_ne!(code.key(), InviteCode { secret: [8; 16], ..code }.key());
        assert!(!format!("{code:?}").contains(&code.to_string()));
        let text = code.to_string();
        for bad in ["", "inv_", "inv_a", &text[..text.len() - 1], &format!("{text}a"), &text[4..]] {
            assert!(bad.parse::<InviteCode>().is_err(), "{bad}");
        }
    }
}
