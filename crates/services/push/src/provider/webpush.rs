//! Web Push: RFC 8030, with VAPID (RFC 8292).

use std::num::NonZeroUsize;
use std::path::Path;

use data_encoding::BASE64;
use http::{Request, Uri};
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::json;
use service::UrlSource;
use tasks::clock::unix_time;

use super::client::Client;
use super::ece;
use super::jwt::Es256;
use super::outcome::{Failure, Outcome, by_status};
use crate::notification::{Notification, TTL_S};
use crate::registration::Subscription;

const TOKEN_LIFE_S: u64 = 12 * 60 * 60;
/// Time for which a token is reused. Apple requires at most one new token per hour.
const TOKEN_USE_S: u64 = 6 * 60 * 60;
const ORIGINS_CACHED: NonZeroUsize = NonZeroUsize::new(32).expect("the value is non-zero");

pub(crate) struct WebPush {
    key: Es256,
    subject: Option<String>,
    /// Cached `authorization` headers, by origin and period of use.
    authorizations: Mutex<LruCache<(String, u64), String>>,
}

impl WebPush {
    pub(crate) fn load(key_file: &Path, subject: Option<String>) -> Result<Self, String> {
        Ok(Self::new(Es256::load(key_file)?, subject))
    }

    /// Generates a private key in the format that is stored in a table.
    pub(crate) fn generate_key() -> String {
        BASE64.encode(&Es256::generate_pkcs8())
    }

    pub(crate) fn from_stored(key: &str, subject: Option<String>) -> Option<Self> {
        Some(Self::new(Es256::from_pkcs8(&BASE64.decode(key.as_bytes()).ok()?)?, subject))
    }

    fn new(key: Es256, subject: Option<String>) -> Self {
        Self { key, subject, authorizations: Mutex::new(LruCache::sparse(ORIGINS_CACHED)) }
    }

    pub(crate) fn public_key(&self) -> String {
        self.key.public_key()
    }

    pub(crate) async fn send(
        &self,
        client: Client<'_>,
        subscription: &Subscription,
        notification: &Notification,
    ) -> Outcome {
        let gone = Failure::Gone { since_ms: None };
        let plaintext = json!(notification).to_string();
        let (key, auth) = subscription.keys.decode().ok_or(gone)?;
        let sealed = ece::seal(&key, &auth, plaintext.as_bytes()).map_err(|_| gone)?;
        let head = Request::post(&subscription.endpoint)
            .header(
                "authorization",
                self.authorization(&origin(&subscription.endpoint).ok_or(gone)?),
            )
            .header("content-encoding", "aes128gcm")
            .header("content-type", "application/octet-stream")
            .header("ttl", TTL_S)
            .header("urgency", "high")
            .header("topic", &notification.tag);
        let response = client.send(UrlSource::User, head, sealed).await?;
        if matches!(response.status().as_u16(), 404 | 410) {
            Err(gone)
        } else {
            by_status(&response)
        }
    }

    fn authorization(&self, origin: &str) -> String {
        let now_s = unix_time().as_secs();
        let sign = || {
            let mut claims = json!({"aud": origin, "exp": now_s + TOKEN_LIFE_S});
            if let Some(subject) = &self.subject {
                claims["sub"] = subject.as_str().into();
            }
            format!("vapid t={}, k={}", self.key.sign(None, &claims), self.public_key())
        };
        let mut cached = self.authorizations.lock();
        cached.get_or_insert((origin.to_owned(), now_s / TOKEN_USE_S), sign).clone()
    }
}

/// Returns the endpoint's origin (RFC 6454, section 6.1): lower case and without the scheme's
/// default port.
fn origin(endpoint: &str) -> Option<String> {
    let uri: Uri = endpoint.parse().ok()?;
    let (scheme, host) = (uri.scheme_str()?, uri.host()?.to_ascii_lowercase());
    Some(match (scheme, uri.port_u16()) {
        (_, None) | ("https", Some(443)) | ("http", Some(80)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}
