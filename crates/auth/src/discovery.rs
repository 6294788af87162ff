//! Where a provider publishes its keys (OpenID Connect Discovery 1.0), and when they are fetched.
//! These are the rules; the edge does the fetching.

use std::time::Duration;

use http::Uri;
use serde::Deserialize;

use crate::error::KeyError;

/// Largest document that is read, bytes.
pub const DOCUMENT_BYTES: usize = 64 * 1024;
/// How long one document may take.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a token with an unknown `kid` waits for a fetch.
pub const WAIT: Duration = Duration::from_secs(2);
/// Metadata is read again after this time, and keys that cannot be refreshed are dropped.
pub const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Between two fetches that tokens cause: a `kid` is the attacker's to choose.
const COOLDOWN: Duration = Duration::from_secs(30);
/// The age of a key set whose provider names none, and the least age.
const AGE: Duration = Duration::from_secs(600);
const AGE_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// What Hearth reads of a provider's metadata.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    issuer: String,
    /// Where its keys are.
    pub jwks_uri: String,
    /// Where pages get their tokens.
    pub token_endpoint: Option<String>,
}

impl Metadata {
    /// Where the metadata of an issuer stands.
    ///
    /// # Errors
    /// When keys from there could be forged on their way.
    pub fn url(issuer: &str) -> Result<String, KeyError> {
        if !is_https(issuer) && !is_loopback(issuer) {
            return Err(KeyError::Discovery(format!("{issuer} is no https URL")));
        }
        Ok(format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))
    }

    /// Reads the metadata of this issuer.
    ///
    /// # Errors
    /// When it is none, is another issuer's, or names keys that could be forged on their way.
    pub fn parse(issuer: &str, json: &str) -> Result<Self, KeyError> {
        let wrong = KeyError::Discovery;
        let read: Self = serde_json::from_str(json).map_err(|error| wrong(error.to_string()))?;
        if read.issuer != issuer {
            return Err(wrong(format!("the provider calls itself {:?}; write that", read.issuer)));
        }
        if !(is_https(&read.jwks_uri) || is_loopback(issuer) && is_loopback(&read.jwks_uri)) {
            return Err(wrong(format!("jwks_uri {:?} is no https URL", read.jwks_uri)));
        }
        Ok(read)
    }
}

/// Scheme, host and port of a URL (RFC 6454).
#[must_use]
pub fn origin(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    Some(format!("{}://{}", url.scheme()?, url.authority()?))
}

fn is_https(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https"))
}

fn is_loopback(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| {
        url.scheme_str() == Some("http")
            && matches!(url.host(), Some("localhost" | "127.0.0.1" | "[::1]"))
    })
}

/// When the keys of one issuer are fetched. Times count from any fixed start.
#[derive(Debug, Default)]
pub struct Schedule {
    fetched: Option<Duration>,
    demanded: Option<Duration>,
    failures: u32,
}

impl Schedule {
    /// A token names an unknown key. Returns whether that causes a fetch.
    pub fn demand(&mut self, now: Duration) -> bool {
        let may = self.demanded.is_none_or(|at| now >= at + COOLDOWN);
        if may {
            self.demanded = Some(now);
        }
        may
    }

    /// Keys have come with this `Cache-Control`. Returns the pause before the next fetch.
    pub fn succeeded(&mut self, now: Duration, cache_control: &str) -> Duration {
        (self.fetched, self.failures) = (Some(now), 0);
        let mut directives = cache_control.split(',');
        let seconds = directives.find_map(|it| it.trim().strip_prefix("max-age=")?.parse().ok());
        seconds.map_or(AGE, Duration::from_secs).clamp(AGE_MIN, DAY) * 4 / 5
    }

    /// A fetch has failed. Returns the pause before the next one; `jitter` is from 0 to 1.
    pub fn failed(&mut self, jitter: f64) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let longest = Duration::from_secs(2_u64.saturating_pow(self.failures)).min(BACKOFF_MAX);
        longest.mul_f64(0.5 + jitter / 2.0)
    }

    /// Whether the last fetch has failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Whether the last keys are too old to be believed.
    #[must_use]
    pub fn is_expired(&self, now: Duration) -> bool {
        self.fetched.is_some_and(|at| now >= at + DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn unknown_keys_cost_one_fetch_in_thirty_seconds() {
        let mut schedule = Schedule::default();
        let fetches: Vec<u64> = (5..70).filter(|now| schedule.demand(s(*now))).collect();
        assert_eq!(fetches, [5, 35, 65]);
    }

    #[test]
    fn keys_are_refreshed_before_the_age_that_their_provider_names() {
        let pauses = ["", "public, max-age=100", "max-age=0", "max-age=9999999", "max-age=x"]
            .map(|header| Schedule::default().succeeded(s(0), header).as_secs());
        assert_eq!(pauses, [480, 80, 48, 69_120, 480]);
    }

    #[test]
    fn the_keys_of_a_silent_provider_last_a_day() {
        let mut schedule = Schedule::default();
        schedule.succeeded(s(10), "");
        assert_eq!([(); 7].map(|()| schedule.failed(1.0).as_secs()), [2, 4, 8, 16, 32, 60, 60]);
        assert!(!schedule.is_expired(DAY) && schedule.is_expired(DAY + s(10)));
        schedule.succeeded(DAY, "");
        assert_eq!(schedule.failed(0.0), s(1));
    }

    #[test]
    fn keys_come_from_their_own_issuer_and_over_tls() {
        let takes = |issuer: &str, says: &str, keys: &str| {
            let json = serde_json::json!({"issuer": says, "jwks_uri": keys}).to_string();
            Metadata::url(issuer).and(Metadata::parse(issuer, &json)).is_ok()
        };
        let (far, here) = ("https://id.example", "http://127.0.0.1:9");
        assert!(takes(far, far, "https://keys.example/k") && takes(here, here, here));
        assert!(!takes(far, "https://id.example/", far));
        assert!(!takes(far, far, "http://id.example/k") && !takes(far, far, here));
        for plain in ["http://id.example", "http://localhost@id.example", "localhost"] {
            assert!(!takes(plain, plain, far), "{plain}");
        }
    }
}
