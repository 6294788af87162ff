//! Encryption at rest with AES-256-GCM (NIST SP 800-38D) and HKDF-SHA256 (RFC 5869).
//!
//! Each encrypted zone has a list of versioned data keys ([`ZoneKeys`]). A data key never encrypts
//! anything itself. Every write batch and every file gets its own subkey, derived from the data key
//! and a random 128-bit salt. One writer owns that subkey and counts its nonces from zero, so no
//! nonce is used twice and no counter has to be shared or survive a crash.
//!
//! | module | contents |
//! |---|---|
//! | `keys` | the data keys in memory, and subkey derivation |
//! | [`value`] | the format of log frames and row values |
//! | [`object`] | the format of files, which allows streaming and range reads |
//!
//! The `kms` crate stores, wraps and rotates the data keys.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod keys;
pub mod object;
pub mod value;

pub use keys::{DataKey, DecryptError, KeySource, Keyring, ZoneKeys, random};

#[cfg(test)]
mod tests;
