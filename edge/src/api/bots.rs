//! `POST /v1/bots`: the service creates the bot, and the edge adds its token because only edges
//! hold the signing key.

use serde::Deserialize as _;
use serde_json::{Map, Value};
use tasks::clock::unix_ms;
use wire::revocation::FIRST_GENERATION;
use wire::{TenantId, UserId};

use crate::shared::Shared;

/// Adds a token to the service's reply. Returns `None` if the reply has no user ID.
pub(super) fn with_token(shared: &Shared, tenant: &TenantId, reply: &[u8]) -> Option<Vec<u8>> {
    let mut bot: Map<String, Value> = serde_json::from_slice(reply).ok()?;
    let user = UserId::deserialize(bot.get("user_id")?).ok()?;
    let token = shared.auth.verifier().issue_bot(tenant, &user, FIRST_GENERATION, unix_ms());
    bot.insert("token".into(), token.into());
    serde_json::to_vec(&bot).ok()
}
