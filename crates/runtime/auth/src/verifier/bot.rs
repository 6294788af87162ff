//! Bot tokens: identity tokens that the mesh signs itself, with the key that all edges share.
//!
//! Only the bot issuer can issue tokens for bots, and it cannot issue tokens for other users.

use serde_json::json;
use wire::{TenantId, UserId};

use super::Verifier;
use crate::{AUDIENCE, BOT_ISSUER};

/// Ten years. The edge rejects a token earlier if it was replaced or its bot was deleted.
const TTL_S: u64 = 10 * 365 * 24 * 3_600;

impl Verifier {
    /// Issues a token of a bot's present [generation](wire::revocation).
    #[must_use]
    pub fn issue_bot(
        &self,
        tenant: &TenantId,
        bot: &UserId,
        generation: u64,
        now_ms: u64,
    ) -> String {
        let iat = now_ms / 1000;
        let claims = json!({
            "iss": BOT_ISSUER, "aud": AUDIENCE, "sub": bot, "tenant": tenant,
            "iat": iat, "exp": iat + TTL_S, "generation": generation,
        });
        self.stream.sign("JWT", &claims)
    }
}
