//! The tokens of built-in accounts, which edges sign like those of bots. Logins are stored in the
//! zone, so they survive the replacement of the key.

use serde_json::json;
use wire::TenantId;
use wire::client::accounts::{LoginResponse, TOKEN_TTL_S};
use wire::service::LoginGrant;

use super::Verifier;
use crate::{ACCOUNT_ISSUER, AUDIENCE};

impl Verifier {
    /// Trusts account tokens for these tenants, whose providers may then not name an account.
    #[must_use]
    pub fn with_accounts(mut self, tenants: Vec<TenantId>) -> Self {
        self.accounts = tenants.into_iter().collect();
        self.trusted = self.signers();
        self
    }

    /// Issues a token for a login that the accounts service has confirmed.
    #[must_use]
    pub fn issue_login(&self, tenant: &TenantId, grant: LoginGrant, now_ms: u64) -> LoginResponse {
        let iat = now_ms / 1000;
        let exp = iat + TOKEN_TTL_S;
        let claims = json!({
            "iss": ACCOUNT_ISSUER, "aud": AUDIENCE, "sub": grant.user, "tenant": tenant,
            "iat": iat, "exp": exp, "device": grant.device, "name": grant.name,
            "roles": grant.roles, "roles_ms": grant.roles_ms, "login_ms": grant.issued.user_ms,
            "login": grant.issued.login, "generation": grant.issued.generation,
        });
        LoginResponse {
            user_id: grant.user.to_string(),
            token: self.stream.sign("JWT", &claims),
            expires_at_ms: exp * 1000,
            refresh_token: grant.refresh_token,
        }
    }
}
