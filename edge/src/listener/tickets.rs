//! TLS session tickets that every edge of a region can decrypt, so that a client can resume at any
//! of them without a full handshake.
//!
//! Each ticket carries its issue time and is encrypted with its own key, derived from a shared
//! secret and a random salt. The edges therefore need no shared counter, and a nonce is never
//! reused with a key.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::server::ProducesTickets;
use tasks::clock::unix_time;

const LIFETIME_S: u32 = 12 * 3_600;
/// The tolerated clock difference between edges.
const CLOCK_SKEW_S: u64 = 60;
/// Maximum number of secrets, enough for the previous, current and next one during a rotation.
pub(super) const SECRETS_MAX: usize = 4;
/// Minimum length of a secret.
pub(super) const SECRET_BYTES_MIN: usize = 32;

const NAME_BYTES: usize = 8;
const TIME_BYTES: usize = 8;
const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = NAME_BYTES + TIME_BYTES + SALT_BYTES;

pub(crate) struct Tickets {
    /// The first secret encrypts, and all of them decrypt.
    secrets: Vec<Secret>,
    random: SystemRandom,
}

struct Secret {
    /// Identifies the secret in a ticket without revealing it.
    name: [u8; NAME_BYTES],
    prk: Prk,
}

impl Secret {
    fn new(secret: &[u8]) -> Option<Self> {
        let prk = Salt::new(HKDF_SHA256, b"hearth session tickets").extract(secret);
        let mut name = [0; NAME_BYTES];
        let mut digest = [0; 32];
        prk.expand(&[b"name"], HKDF_SHA256).ok()?.fill(&mut digest).ok()?;
        name.copy_from_slice(&digest[..NAME_BYTES]);
        Some(Self { name, prk })
    }

    fn key(&self, salt: &[u8]) -> Option<LessSafeKey> {
        let key = UnboundKey::from(self.prk.expand(&[b"ticket", salt], &AES_256_GCM).ok()?);
        Some(LessSafeKey::new(key))
    }
}

/// A constant nonce is safe because each key encrypts only one ticket.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl Tickets {
    /// Uses the region's secrets, current one first. Without secrets it generates one, and tickets
    /// are valid only at this edge.
    pub(crate) fn new(secrets: &[&str]) -> Option<Self> {
        let random = SystemRandom::new();
        let secrets = if secrets.is_empty() {
            let mut generated = [0; 32];
            random.fill(&mut generated).ok()?;
            vec![Secret::new(&generated)?]
        } else {
            secrets.iter().map(|secret| Secret::new(secret.as_bytes())).collect::<Option<_>>()?
        };
        Some(Self { secrets, random })
    }

    pub(crate) fn seal(&self, plain: &[u8], now_s: u64) -> Option<Vec<u8>> {
        let secret = self.secrets.first()?;
        let mut salt = [0; SALT_BYTES];
        self.random.fill(&mut salt).ok()?;
        let mut ticket = Vec::with_capacity(HEAD_BYTES + plain.len() + AES_256_GCM.tag_len());
        for part in [&secret.name[..], &now_s.to_be_bytes(), &salt, plain] {
            ticket.extend_from_slice(part);
        }
        let (head, sealed) = ticket.split_at_mut(HEAD_BYTES);
        let key = secret.key(&salt)?;
        let tag = key.seal_in_place_separate_tag(nonce(), Aad::from(&head[..]), sealed).ok()?;
        ticket.extend_from_slice(tag.as_ref());
        Some(ticket)
    }

    pub(crate) fn open(&self, ticket: &[u8], now_s: u64) -> Option<Vec<u8>> {
        let (head, sealed) = ticket.split_at_checked(HEAD_BYTES)?;
        let (name, rest) = head.split_at(NAME_BYTES);
        let (time, salt) = rest.split_at(TIME_BYTES);
        let secret = self.secrets.iter().find(|secret| secret.name == name)?;
        let mut plain = sealed.to_vec();
        let opened = secret.key(salt)?.open_in_place(nonce(), Aad::from(head), &mut plain).ok()?;
        let len = opened.len();
        plain.truncate(len);
        let issued_s = u64::from_be_bytes(time.try_into().ok()?);
        let is_valid = issued_s <= now_s.saturating_add(CLOCK_SKEW_S)
            && now_s.saturating_sub(issued_s) < u64::from(LIFETIME_S);
        is_valid.then_some(plain)
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_S
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(plain, unix_time().as_secs())
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.open(cipher, unix_time().as_secs())
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tickets").field("secrets", &self.secrets.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: u64 = 1_800_000_000;
    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    fn tickets(secrets: &[&str]) -> Tickets {
        Tickets::new(secrets).unwrap()
    }

    #[test]
    fn edges_with_a_shared_secret_accept_each_others_tickets_during_rotation() {
        let ticket = tickets(&[OLD]).seal(b"session", NOW_S).unwrap();
        for edge in [tickets(&[OLD]), tickets(&[OLD, NEW]), tickets(&[NEW, OLD])] {
            assert_eq!(edge.open(&ticket, NOW_S).as_deref(), Some(&b"session"[..]));
        }
        assert_eq!(tickets(&[NEW]).open(&ticket, NOW_S), None);
        assert_eq!(tickets(&[]).open(&ticket, NOW_S), None);
        assert_eq!(
            tickets(&[OLD]).open(&tickets(&[NEW, OLD]).seal(b"x", NOW_S).unwrap(), NOW_S),
            None
        );
        let standalone = tickets(&[]);
        assert!(standalone.open(&standalone.seal(b"x", NOW_S).unwrap(), NOW_S).is_some());
        assert_ne!(ticket, tickets(&[OLD]).seal(b"session", NOW_S).unwrap());
    }

    #[test]
    fn an_expired_modified_or_truncated_ticket_is_rejected() {
        let edge = tickets(&[OLD]);
        let ticket = edge.seal(b"session", NOW_S).unwrap();
        let expires_s = NOW_S + u64::from(LIFETIME_S);
        assert!(
            edge.open(&ticket, expires_s - 1).is_some() && edge.open(&ticket, expires_s).is_none()
        );
        assert!(edge.open(&ticket, NOW_S - CLOCK_SKEW_S).is_some());
        assert!(edge.open(&ticket, NOW_S - CLOCK_SKEW_S - 1).is_none());
        for offset in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[offset] ^= 1;
            assert_eq!(edge.open(&changed, NOW_S), None, "byte {offset}");
            assert_eq!(edge.open(&ticket[..offset], NOW_S), None, "cut at {offset}");
        }
    }
}
