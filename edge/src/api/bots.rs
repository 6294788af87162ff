//! `POST /v1/bots`: the service creates the bot, and the edge adds its token because only edges
//! hold the signing key.

use serde::Deserialize as _;
use serde_json::{Map, Value};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::revocation::{FIRST_GENERATION, Issued};
use wire::{ErrorCode, TenantId, UserId};

use crate::problem::internal;
use crate::shared::Shared;

/// Adds a token to the service's reply.
///
/// # Errors
/// `conflict` if the request is a repeat and the first token has been revoked. A valid one would
/// undo the revocation for whoever has the `Idempotency-Key`.
pub(super) fn with_token(
    shared: &Shared,
    tenant: &TenantId,
    reply: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let mut bot: Map<String, Value> = serde_json::from_slice(reply).map_err(|_| internal())?;
    let user = bot.get("user_id").and_then(|id| UserId::deserialize(id).ok());
    let (user, now_ms) = (user.ok_or_else(internal)?, unix_ms());
    let issued = Issued { generation: Some(FIRST_GENERATION), ..Issued::at(now_ms) };
    if shared.auth.revocations.of(tenant, &user).is_some_and(|it| it.cause(None, issued).is_some())
    {
        let message = "the token that this Idempotency-Key has created was revoked; get another \
                       with POST /v1/bots/{user}/token";
        return Err(Refusal::new(ErrorCode::Conflict, message));
    }
    let token = shared.auth.verifier().issue_bot(tenant, &user, FIRST_GENERATION, now_ms);
    bot.insert("token".into(), token.into());
    serde_json::to_vec(&bot).map_err(|_| internal())
}
