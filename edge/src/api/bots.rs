//! `POST /v1/bots`: the service makes the bot. The edge adds its token, since only edges hold the key.

use serde::Deserialize as _;
use serde_json::{Map, Value};
use tasks::clock::unix_ms;
use wire::{TenantId, UserId};

use crate::shared::Shared;

/// None when the reply names no user.
pub(super) fn with_token(shared: &Shared, tenant: &TenantId, reply: &[u8]) -> Option<Vec<u8>> {
    let mut bot: Map<String, Value> = serde_json::from_slice(reply).ok()?;
    let user = UserId::deserialize(bot.get("user_id")?).ok()?;
    bot.insert("token".into(), shared.auth.verifier().issue_bot(tenant, &user, unix_ms()).into());
    serde_json::to_vec(&bot).ok()
}
