//! Session tickets that every edge of a region can open: a client that comes back, here or at the
//! next edge, shows one instead of a full handshake.
//!
//! A ticket carries the time of its making, and is sealed with a key of its own, derived from a
//! secret that the edges share. So no counter has to be shared, and no nonce can meet another.

use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::server::ProducesTickets;
use tasks::clock::unix_time;

/// A ticket is good for so long.
const LIFETIME_S: u32 = 12 * 3_600;
/// The clocks of two edges differ by at most so much.
const CLOCK_SKEW_S: u64 = 60;
/// Secrets at once: the current one, the one before, the one to come.
pub(super) const SECRETS_MAX: usize = 4;
/// Characters of a secret.
pub(super) const SECRET_BYTES_MIN: usize = 32;

const NAME_BYTES: usize = 8;
const TIME_BYTES: usize = 8;
const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = NAME_BYTES + TIME_BYTES + SALT_BYTES;

/// See the module.
pub(crate) struct Tickets {
    /// The first seals; all of them open.
    secrets: Vec<Secret>,
    random: SystemRandom,
}

struct Secret {
    /// Which one a ticket was sealed with; it tells nothing about the secret.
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

/// Each key seals one ticket.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl Tickets {
    /// With the secrets of a region, the current one first; without any, with one of its own, so
    /// that tickets are good at this edge alone.
    pub(crate) fn new(secrets: &[&str]) -> Option<Self> {
        let random = SystemRandom::new();
        let secrets = if secrets.is_empty() {
            let mut own = [0; 32];
            random.fill(&mut own).ok()?;
            vec![Secret::new(&own)?]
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

    fn of(secrets: &[&str]) -> Tickets {
        Tickets::new(secrets).unwrap()
    }

    #[test]
    fn edges_that_share_a_secret_open_each_others_tickets_also_while_it_changes() {
        let ticket = of(&[OLD]).seal(b"session", NOW_S).unwrap();
        for edge in [of(&[OLD]), of(&[OLD, NEW]), of(&[NEW, OLD])] {
            assert_eq!(edge.open(&ticket, NOW_S).as_deref(), Some(&b"session"[..]));
        }
        assert_eq!(of(&[NEW]).open(&ticket, NOW_S), None);
        assert_eq!(of(&[]).open(&ticket, NOW_S), None);
        assert_eq!(of(&[OLD]).open(&of(&[NEW, OLD]).seal(b"x", NOW_S).unwrap(), NOW_S), None);
        let alone = of(&[]);
        assert!(alone.open(&alone.seal(b"x", NOW_S).unwrap(), NOW_S).is_some());
        assert_ne!(ticket, of(&[OLD]).seal(b"session", NOW_S).unwrap());
    }

    #[test]
    fn a_ticket_that_is_old_changed_or_cut_is_none() {
        let edge = of(&[OLD]);
        let ticket = edge.seal(b"session", NOW_S).unwrap();
        let over = NOW_S + u64::from(LIFETIME_S);
        assert!(edge.open(&ticket, over - 1).is_some() && edge.open(&ticket, over).is_none());
        assert!(edge.open(&ticket, NOW_S - CLOCK_SKEW_S).is_some());
        assert!(edge.open(&ticket, NOW_S - CLOCK_SKEW_S - 1).is_none());
        for at in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[at] ^= 1;
            assert_eq!(edge.open(&changed, NOW_S), None, "byte {at}");
            assert_eq!(edge.open(&ticket[..at], NOW_S), None, "cut at {at}");
        }
    }
}
