//! Bot tokens: identity tokens that the mesh itself signs, with the key that all edges share.
//!
//! Only their issuer may name a bot, and it may name nobody else.

use serde_json::json;
use wire::{TenantId, UserId};

use super::Verifier;
use crate::{AUDIENCE, BOT_ISSUER};

/// Ten years. A token ends earlier when its bot is deleted, which the edge checks.
const TTL_S: u64 = 10 * 365 * 24 * 3_600;

impl Verifier {
    /// Issues the token of a bot.
    #[must_use]
    pub fn issue_bot(&self, tenant: &TenantId, bot: &UserId, now_ms: u64) -> String {
        let iat = now_ms / 1000;
        let claims = json!({
            "iss": BOT_ISSUER, "aud": AUDIENCE, "sub": bot, "tenant": tenant,
            "iat": iat, "exp": iat + TTL_S,
        });
        self.stream.sign("JWT", &claims)
    }
}
