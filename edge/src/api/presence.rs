//! `GET /v1/presence`: the current presence of several users, for clients without a WebSocket.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use limits::overload::Work;
use serde::Deserialize;
use wire::client::event::{PresencePayload, PresenceResponse};

use crate::extract::{User, UserQuery, user_list};
use crate::problem::Refused;
use crate::shared::Shared;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PresenceParams {
    ids: String,
}

/// `GET /v1/presence?ids=`
pub(crate) async fn presence(
    State(shared): State<Arc<Shared>>,
    UserQuery(User { actor, .. }, PresenceParams { ids }): UserQuery<PresenceParams>,
) -> Result<JsonResponse<PresenceResponse>, Refused> {
    let users = user_list("ids", &ids)?;
    shared.admission.shedding.admit(Work::Reads)?;
    let states = shared.presences.lookup(&actor, &users).await?;
    let presence = users.iter().zip(states).map(|(user, state)| PresencePayload::new(user, state));
    Ok(JsonResponse(PresenceResponse { presence: presence.collect() }))
}
