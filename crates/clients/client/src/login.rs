//! A token source for built-in accounts.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::ErrorCode;
use wire::client::accounts::{LoginResponse, RefreshRequest, TOKEN_TTL_S};

use crate::endpoint::{TokenError, Tokens};
use crate::http::{Http, HttpError};

const REFRESH_AFTER: Duration = Duration::from_secs(TOKEN_TTL_S / 2);
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Refreshes the tokens of a login. Once that has ended, requests fail with `unauthenticated`.
pub struct Login {
    http: Http,
    tenant: Option<String>,
    save: Box<dyn Fn(&LoginResponse) + Send + Sync>,
    state: Mutex<State>,
    refreshing: tokio::sync::Mutex<()>,
}

struct State {
    tokens: LoginResponse,
    /// `None` once the login has ended.
    refresh_at: Option<Instant>,
}

impl Login {
    /// Continues a login from [`Http::log_in`] or from storage. `http` needs no token. `save`
    /// receives each new pair of tokens, which must replace a stored one.
    #[must_use]
    pub fn new(
        http: Http,
        tenant: Option<String>,
        tokens: LoginResponse,
        save: impl Fn(&LoginResponse) + Send + Sync + 'static,
    ) -> Arc<Self> {
        // The age of a stored token is unknown, so the first use refreshes it.
        let state = Mutex::new(State { tokens, refresh_at: Some(Instant::now()) });
        let refreshing = tokio::sync::Mutex::default();
        Arc::new(Self { http, tenant, save: Box::new(save), state, refreshing })
    }

    /// Ends the login.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn log_out(&self) -> Result<(), HttpError> {
        self.http.log_out(&self.request()).await
    }

    fn request(&self) -> RefreshRequest {
        let refresh_token = self.state.lock().tokens.refresh_token.clone();
        RefreshRequest { refresh_token, tenant: self.tenant.clone() }
    }
}

#[async_trait]
impl Tokens for Login {
    async fn token(&self) -> Result<String, TokenError> {
        let _refreshing = self.refreshing.lock().await;
        let is_due = self.state.lock().refresh_at.is_some_and(|at| at <= Instant::now());
        if is_due {
            let delay = match self.http.refresh_login(&self.request()).await {
                Ok(tokens) => {
                    (self.save)(&tokens);
                    self.state.lock().tokens = tokens;
                    Some(REFRESH_AFTER)
                }
                Err(HttpError::Refused { code: ErrorCode::Unauthenticated, .. }) => None,
                // The old token may still be valid.
                Err(_) => Some(RETRY_AFTER),
            };
            self.state.lock().refresh_at = delay.map(|delay| Instant::now() + delay);
        }
        let state = self.state.lock();
        // Clients would retry after an error or an expired token, but not after an empty one.
        Ok(if state.refresh_at.is_some() { state.tokens.token.clone() } else { String::new() })
    }

    fn discard(&self, token: &str) -> bool {
        let mut state = self.state.lock();
        if state.tokens.token == token {
            state.refresh_at = state.refresh_at.map(|_| Instant::now());
        }
        state.refresh_at.is_some()
    }
}
