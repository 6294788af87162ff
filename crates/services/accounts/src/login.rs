//! Refresh token rotation with reuse detection (RFC 9700, section 4.14.2).
//!
//! A token is `SUBJECT.SECRET.GENERATION.TAG`. The secret is the same throughout a login, and only
//! its hash is stored. The tag needs both the secret and a stored key, so neither an old token nor
//! the store alone yields a new token. Because tokens are derived:
//!
//! - concurrent refreshes get the same successor;
//! - a token of any age is recognised without a list;
//! - a store that was restored from a backup accepts the tokens that were issued since.

use conversation::dates;
use data_encoding::HEXLOWER;
use ring::hmac;
use serde::{Deserialize, Serialize};
use wire::revocation::{Cause, Cutoffs, Issued, UNNUMBERED};
use wire::{DeviceId, RegionId, Subject};

use crate::credentials::digest;

const IDLE_MS: u64 = 14 * 86_400_000;
const LIFETIME_MS: u64 = 30 * 86_400_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Login {
    /// The hash of the secret.
    pub(crate) id: String,
    pub(crate) device: DeviceId,
    pub(crate) region: RegionId,
    /// Unique within the account. Releases 0.2.0 and 0.3.0 used `started_ms` instead.
    number: Option<u64>,
    /// The user's [generation](wire::revocation) when it started.
    #[serde(default)]
    user_generation: u64,
    /// An ended login is kept, so that its device can still be told to delete its data.
    #[serde(default)]
    pub(crate) has_ended: bool,
    pub(crate) started_ms: u64,
    /// When a refresh first [found](dates::found) the start to be in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    found_ms: Option<u64>,
    pub(crate) refreshed_ms: u64,
    key: String,
    generation: u64,
}

pub(crate) struct RefreshToken {
    pub(crate) subject: Subject,
    pub(crate) secret: String,
    generation: u64,
    tag: Vec<u8>,
}

impl RefreshToken {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '.');
        Some(Self {
            subject: parts.next()?.parse().ok()?,
            secret: parts.next()?.to_owned(),
            generation: parts.next()?.parse().ok()?,
            tag: HEXLOWER.decode(parts.next()?.as_bytes()).ok()?,
        })
    }
}

impl Login {
    pub(crate) fn new(secret: &str, device: DeviceId, region: RegionId, issued: Issued) -> Self {
        Self {
            id: digest(secret),
            device,
            region,
            number: issued.login,
            user_generation: issued.generation.unwrap_or(UNNUMBERED),
            has_ended: false,
            started_ms: issued.user_ms,
            found_ms: None,
            refreshed_ms: issued.user_ms,
            key: service::random_hex(),
            generation: 0,
        }
    }

    /// Returns the current refresh token.
    pub(crate) fn token(&self, subject: &Subject, secret: &str) -> String {
        let signed = format!("{secret}.{}", self.generation);
        let tag = hmac::sign(&self.hmac_key(), signed.as_bytes());
        format!("{subject}.{signed}.{}", HEXLOWER.encode(tag.as_ref()))
    }

    /// Returns whether a token of any generation belongs to this login.
    pub(crate) fn has_issued(&self, token: &RefreshToken) -> bool {
        let signed = format!("{}.{}", token.secret, token.generation);
        self.id == digest(&token.secret)
            && hmac::verify(&self.hmac_key(), signed.as_bytes(), &token.tag).is_ok()
    }

    pub(crate) fn number(&self) -> u64 {
        self.number.unwrap_or(self.started_ms)
    }

    /// Returns the age that all its tokens have.
    pub(crate) fn issued(&self) -> Issued {
        let (generation, login) = (Some(self.user_generation), Some(self.number()));
        Issued { generation, login, ..Issued::at(self.started_ms) }
    }

    pub(crate) fn is_live(&self, now_ms: u64) -> bool {
        !self.has_ended && !self.has_expired(now_ms)
    }

    /// Age alone does not end a login for good, because the clock may be ahead.
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        let start_ms =
            dates::found(self.started_ms, self.found_ms, now_ms).unwrap_or(self.started_ms);
        now_ms >= (self.refreshed_ms + IDLE_MS).min(start_ms + LIFETIME_MS)
    }

    /// Returns why the login no longer works, unless it has only expired.
    pub(crate) fn end(&self, cutoffs: Option<&Cutoffs>) -> Option<Cause> {
        let cause = cutoffs.and_then(|it| it.cause(Some(&self.device), self.issued()));
        cause.or(self.has_ended.then_some(Cause::LoginEnded))
    }

    /// Returns whether its device must delete its data, even if the login had ended before.
    pub(crate) fn is_signed_out(&self, cutoffs: Option<&Cutoffs>) -> bool {
        matches!(self.end(cutoffs), Some(Cause::SignedOut | Cause::DeviceRemoved))
    }

    /// Replaces one of this login's tokens. Returns `false` if its successor has been used. Until then
    /// it gets the same successor again, because the response may have been lost.
    pub(crate) fn rotate(&mut self, token: &RefreshToken, now_ms: u64) -> bool {
        let successor = token.generation.saturating_add(1);
        if successor < self.generation {
            return false;
        }
        self.generation = successor;
        self.found_ms = dates::found(self.started_ms, self.found_ms, now_ms);
        // A clock that is briefly far behind must not make the login look idle.
        self.refreshed_ms = now_ms.max(self.refreshed_ms.saturating_sub(IDLE_MS / 4));
        true
    }

    fn hmac_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.key.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login() -> Login {
        Login::new("secret", DeviceId::new("phone").unwrap(), RegionId(1), Issued::at(0))
    }

    fn current(login: &Login) -> RefreshToken {
        RefreshToken::parse(&login.token(&digest("").parse().unwrap(), "secret")).unwrap()
    }

    #[test]
    fn a_replaced_token_works_until_its_successor_is_used() {
        let mut login = login();
        let first = current(&login);
        assert!(login.rotate(&first, 0) && login.rotate(&first, 86_400_000));
        assert_eq!(login.generation, 1);
        assert!(login.rotate(&current(&login), 86_400_001));
        assert!(!login.rotate(&first, 86_400_002));
    }

    #[test]
    fn a_backup_accepts_a_later_token_but_not_a_forged_one() {
        let mut login = login();
        let (mut backup, first) = (login.clone(), current(&login));
        assert!(login.rotate(&first, 0));
        assert!(backup.has_issued(&current(&login)) && backup.rotate(&current(&login), 1));
        assert!(!backup.rotate(&first, 2));
        assert!(!backup.has_issued(&RefreshToken { generation: 2, ..first }));
    }

    #[test]
    fn a_login_survives_a_refresh_while_the_clock_is_far_behind() {
        let now_ms = 10 * LIFETIME_MS;
        let mut login = Login { started_ms: now_ms, refreshed_ms: now_ms, ..login() };
        assert!(!login.has_expired(0) && login.rotate(&current(&login), 0));
        assert!(!login.has_expired(now_ms));
        assert!(login.has_expired(LIFETIME_MS), "a start that stays in the future was wrong");
    }

    #[test]
    fn a_login_expires_when_it_is_idle_and_when_it_is_old() {
        let mut login = login();
        assert!(!login.has_expired(IDLE_MS - 1) && login.has_expired(IDLE_MS));
        assert!(login.rotate(&current(&login), LIFETIME_MS - 1));
        assert!(!login.has_expired(LIFETIME_MS - 1) && login.has_expired(LIFETIME_MS));
    }
}
