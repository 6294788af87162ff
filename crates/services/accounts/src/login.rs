//! Refresh token rotation with reuse detection (RFC 9700, section 4.14.2).
//!
//! A token is `SUBJECT.SECRET.GENERATION.TAG`. The secret is the same throughout a login, and only
//! its hash is stored. The tag needs both the secret and a stored key, so neither an old token nor
//! the store alone yields a new token. Because tokens are derived:
//!
//! - concurrent refreshes get the same successor;
//! - a token of any age is recognised without a list;
//! - a store that was restored from a backup accepts the tokens that were issued since.

use data_encoding::HEXLOWER;
use ring::hmac;
use serde::{Deserialize, Serialize};
use wire::revocation::{Cause, Cutoffs, Issued, UNNUMBERED};
use wire::timeline::{Now, Stretch};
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
    #[serde(default)]
    started_in: Stretch,
    refreshed_ms: u64,
    #[serde(default)]
    refreshed_in: Stretch,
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
    pub(crate) fn new(
        secret: &str,
        device: DeviceId,
        region: RegionId,
        issued: Issued,
        stretch: Stretch,
    ) -> Self {
        Self {
            id: digest(secret),
            device,
            region,
            number: issued.login,
            user_generation: issued.generation.unwrap_or(UNNUMBERED),
            has_ended: false,
            started_ms: issued.user_ms,
            started_in: stretch,
            refreshed_ms: issued.user_ms,
            refreshed_in: stretch,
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

    pub(crate) fn is_live(&self, now: &Now) -> bool {
        !self.has_ended && !self.has_expired(now)
    }

    /// Returns the time of the last refresh by the present clock.
    pub(crate) fn used_ms(&self, now: &Now) -> u64 {
        now.timeline.grant(self.refreshed_ms..self.refreshed_ms, self.refreshed_in).start
    }

    /// Age alone does not end a login for good, because the clock may be ahead.
    pub(crate) fn has_expired(&self, now: &Now) -> bool {
        let lifetime = self.started_ms..self.started_ms + LIFETIME_MS;
        now.ms
            >= (self.used_ms(now) + IDLE_MS).min(now.timeline.grant(lifetime, self.started_in).end)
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
    pub(crate) fn rotate(&mut self, token: &RefreshToken, now: &Now) -> bool {
        let successor = token.generation.saturating_add(1);
        if successor < self.generation {
            return false;
        }
        self.generation = successor;
        (self.refreshed_ms, self.refreshed_in) = (now.ms, now.timeline.stretch());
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
        Login::new(
            "secret",
            DeviceId::new("phone").unwrap(),
            RegionId(1),
            Issued::at(0),
            Stretch(1),
        )
    }

    fn current(login: &Login) -> RefreshToken {
        RefreshToken::parse(&login.token(&digest("").parse().unwrap(), "secret")).unwrap()
    }

    #[test]
    fn a_replaced_token_works_until_its_successor_is_used() {
        let mut login = login();
        let first = current(&login);
        assert!(login.rotate(&first, &Now::at(0)) && login.rotate(&first, &Now::at(86_400_000)));
        assert_eq!(login.generation, 1);
        assert!(login.rotate(&current(&login), &Now::at(86_400_001)));
        assert!(!login.rotate(&first, &Now::at(86_400_002)));
    }

    #[test]
    fn a_backup_accepts_a_later_token_but_not_a_forged_one() {
        let mut login = login();
        let (mut backup, first) = (login.clone(), current(&login));
        assert!(login.rotate(&first, &Now::at(0)));
        assert!(
            backup.has_issued(&current(&login)) && backup.rotate(&current(&login), &Now::at(1))
        );
        assert!(!backup.rotate(&first, &Now::at(2)));
        assert!(!backup.has_issued(&RefreshToken { generation: 2, ..first }));
    }

    /// Returns the reading after a jump of the clock from `last`.
    fn jump(last: &Now, to_ms: u64) -> Now {
        let mut timeline = (*last.timeline).clone();
        timeline.observe(None, last.ms);
        timeline.observe(Some((timeline.stretch(), last.ms)), to_ms);
        Now { ms: to_ms, timeline: timeline.into() }
    }

    #[test]
    fn a_login_survives_a_refresh_while_the_clock_is_far_behind() {
        let now_ms = 10 * LIFETIME_MS;
        let mut login = Login { started_ms: now_ms, refreshed_ms: now_ms, ..login() };
        let behind = jump(&Now::at(now_ms), 0);
        assert!(!login.has_expired(&behind) && login.rotate(&current(&login), &behind));
        assert!(!login.has_expired(&jump(&behind, now_ms)));
        assert!(login.has_expired(&Now { ms: LIFETIME_MS, ..behind }), "the start was wrong");
    }

    #[test]
    fn a_login_from_a_clock_that_was_ahead_is_not_prolonged() {
        let ahead_ms = IDLE_MS / 2;
        let login = Login { started_ms: ahead_ms, refreshed_ms: ahead_ms, ..login() };
        let corrected = jump(&Now::at(ahead_ms), 0);
        let has_expired = |ms| login.has_expired(&Now { ms, ..corrected.clone() });
        assert_eq!([IDLE_MS - 1, IDLE_MS].map(has_expired), [false, true]);
    }

    #[test]
    fn a_login_expires_when_it_is_idle_and_when_it_is_old() {
        let mut login = login();
        assert!(!login.has_expired(&Now::at(IDLE_MS - 1)) && login.has_expired(&Now::at(IDLE_MS)));
        assert!(login.rotate(&current(&login), &Now::at(LIFETIME_MS - 1)));
        assert!(
            !login.has_expired(&Now::at(LIFETIME_MS - 1))
                && login.has_expired(&Now::at(LIFETIME_MS))
        );
    }
}
