//! Protects a client from the faults of an application's token source.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;

use crate::endpoint::{TokenError, Tokens};

const TIMEOUT: Duration = Duration::from_secs(15);

/// The claims that the client reads. Only the edge verifies them.
#[derive(Default, Deserialize)]
pub(crate) struct Claims {
    /// Seconds since the Unix epoch.
    pub(crate) exp: Option<f64>,
    tenant: Option<String>,
    sub: Option<String>,
}

impl Claims {
    /// Returns no claims unless the token is a JWT.
    pub(crate) fn of(token: &str) -> Self {
        let bytes = token.split('.').nth(1).map(|part| BASE64URL_NOPAD.decode(part.as_bytes()));
        bytes.and_then(|bytes| serde_json::from_slice(&bytes.ok()?).ok()).unwrap_or_default()
    }
}

/// Turns a source that hangs, an error page and another user's token into a [`TokenError`]. The edge
/// would end the client for the second, and would send the outbox in the wrong name for the third.
pub(crate) struct Guarded {
    source: Arc<dyn Tokens>,
    /// The tenant and the user of the first token.
    user: OnceLock<(Option<String>, String)>,
}

impl Guarded {
    pub(crate) fn new(source: Arc<dyn Tokens>) -> Self {
        Self { source, user: OnceLock::new() }
    }
}

#[async_trait]
impl Tokens for Guarded {
    async fn token(&self) -> Result<String, TokenError> {
        let failure = |reason: &str| TokenError(reason.to_owned());
        let token = tokio::time::timeout(TIMEOUT, self.source.token()).await;
        let token = token.map_err(|_| failure("the source timed out"))??.trim().to_owned();
        if token.contains(|c: char| c.is_whitespace() || "<{\"".contains(c)) {
            return Err(failure("the source returned other text, such as an error page"));
        }
        let Claims { tenant, sub, .. } = Claims::of(&token);
        match sub.map(|sub| (tenant, sub)) {
            Some(user) if *self.user.get_or_init(|| user.clone()) != user => {
                Err(failure("the source returned the token of another user"))
            }
            Some(_) | None => Ok(token),
        }
    }

    fn discard(&self, token: &str) -> bool {
        self.source.discard(token)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_error_page_another_user_and_a_hang_are_failures_of_the_source() {
        let jwt = |user: &str| {
            format!("h.{}.s", BASE64URL_NOPAD.encode(format!(r#"{{"sub":"{user}"}}"#).as_bytes()))
        };
        let texts = ["<h1>502</h1>".into(), jwt("ann") + "\n", jwt("bob"), jwt("ann")];
        let texts = Mutex::new(texts.into_iter());
        let guarded = Guarded::new(Arc::new(move || {
            let text = texts.lock().next();
            async { if let Some(text) = text { Ok(text) } else { std::future::pending().await } }
        }));
        for expected in [None, Some(jwt("ann")), None, Some(jwt("ann")), None] {
            assert_eq!(guarded.token().await.ok(), expected);
        }
    }
}
