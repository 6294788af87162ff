//! One member's side of an MLS group ([RFC 9420](https://www.rfc-editor.org/rfc/rfc9420)), with
//! Hearth's parameters: cipher suite 1, basic credentials, public handshakes, and the ratchet tree
//! in every Welcome and GroupInfo.
//!
//! This is a wrapper of mls-rs that takes and returns encoded messages and performs no I/O. The
//! encryption core builds on it, and the edge uses it to check that a group can be joined.

#![warn(missing_docs)]

mod certificate;
pub mod crypto;
mod group;
mod identity;

pub use certificate::{IdentityKey, Leaf, verify_backup};
pub use group::{Commit, Decrypted, Group, epoch_of, seal_commit};
pub use identity::{Identity, KeyPackage};

/// A failed MLS operation. The text contains no secrets.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    fn new(cause: impl ToString) -> Self {
        Self(cause.to_string())
    }
}

impl From<mls_rs::error::MlsError> for Error {
    fn from(cause: mls_rs::error::MlsError) -> Self {
        Self::new(cause)
    }
}

impl From<mls_rs::mls_rs_codec::Error> for Error {
    fn from(cause: mls_rs::mls_rs_codec::Error) -> Self {
        Self::new(cause)
    }
}
