//! Message bodies: plaintext, encrypted at rest, or end-to-end encrypted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, numbered, pack, pack_record};

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Plaintext, used in memory and between nodes.
    Text(String),
    /// Encrypted at rest with a zone key.
    Sealed(Sealed),
    /// End-to-end encrypted. No node can read it.
    Opaque(Opaque),
    /// Written by a newer node. Preserved and forwarded unchanged.
    Unknown(Unknown),
}

/// The AEAD ciphertext of a body and its decryption parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Sealed {
    /// Identifies the key. Deleting the key makes the body unreadable.
    pub key_id: SmolStr,
    /// Unique per key.
    pub nonce: Bytes,
    /// The ciphertext followed by the authentication tag.
    pub ciphertext: Bytes,
}

/// Content that only the members' devices can decrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Opaque {
    /// Identifies the encryption scheme.
    pub scheme: SmolStr,
    /// The ciphertext, 1 to 32768 bytes.
    pub content: Bytes,
}

crate::record!(Sealed, Opaque);

/// The scheme of an MLS application message.
const MLS: &str = "mls";

impl Body {
    /// Creates the body for an MLS application message.
    #[must_use]
    pub fn mls(ciphertext: impl Into<Bytes>) -> Self {
        Self::Opaque(Opaque { scheme: SmolStr::new_static(MLS), content: ciphertext.into() })
    }

    /// Returns the MLS application message, if the body is one.
    #[must_use]
    pub fn ciphertext(&self) -> Option<&Bytes> {
        let Self::Opaque(Opaque { scheme, content }) = self else { return None };
        (scheme == MLS).then_some(content)
    }

    /// Returns the text if the body is plaintext.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Sealed(_) | Self::Opaque(_) | Self::Unknown(_) => None,
        }
    }

    /// Returns the `body_kind` for a body that cannot be shown as text.
    #[must_use]
    pub fn unreadable_kind(&self) -> Option<&'static str> {
        match self {
            Self::Text(_) => None,
            Self::Sealed(_) => Some("sealed"),
            Self::Opaque(_) => Some("opaque"),
            Self::Unknown(_) => Some("unknown"),
        }
    }

    /// Returns the kind and all content bytes in order. Two bodies are equal if these are equal.
    #[must_use]
    pub fn parts(&self) -> (u16, [&[u8]; 3]) {
        match self {
            Self::Text(text) => (1, [text.as_bytes(), &[], &[]]),
            Self::Sealed(Sealed { key_id, nonce, ciphertext }) => {
                (2, [key_id.as_bytes(), nonce, ciphertext])
            }
            Self::Opaque(Opaque { scheme, content }) => (3, [scheme.as_bytes(), content, &[]]),
            Self::Unknown(unknown) => (unknown.kind, [&unknown.fields, &[], &[]]),
        }
    }

    /// Returns an upper bound on the encoded size without encoding the body.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let (_, parts) = self.parts();
        parts.iter().map(|part| part.len() + 4).sum::<usize>() + 12
    }
}

impl<T: Into<String>> From<T> for Body {
    fn from(text: T) -> Self {
        Self::Text(text.into())
    }
}

impl Numbered for Body {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Text(text) => {
                out.reserve(text.len() + 4);
                pack(1, text, out)
            }
            Self::Sealed(sealed) => pack_record(2, sealed, out),
            Self::Opaque(opaque) => pack_record(3, opaque, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Text(fields.fields()?),
            2 => Self::Sealed(fields.record()?),
            3 => Self::Opaque(fields.record()?),
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Body);
