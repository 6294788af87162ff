//! `GET /v1/conversations`: an application's list of its tenant's conversations.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights;
use limits::overload::Work;
use serde::Deserialize;
use serde_json::json;
use shard_client::calls;
use wire::client::directory::{ConversationEntry, ConversationsResponse};
use wire::command::{Actor, Refusal};
use wire::limits::{CONVERSATIONS_PAGE_DEFAULT, CONVERSATIONS_PAGE_MAX};
use wire::service::{CallHead, Caller, STORED_LISTS};

use super::external_ids::IndexEntry;
use crate::extract::{self, UserQuery};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// This allows for a full page in which every character of the names and ids is escaped.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParams {
    external_id: Option<String>,
    limit: Option<u16>,
    cursor: Option<String>,
}

pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, ListParams { external_id, limit, cursor }): UserQuery<ListParams>,
) -> Result<JsonResponse<ConversationsResponse>, Refused> {
    rights::check_app(&user.actor)?;
    let limit = extract::limit(limit, CONVERSATIONS_PAGE_DEFAULT, CONVERSATIONS_PAGE_MAX)?;
    let page = match (external_id, cursor.filter(|text| !text.is_empty())) {
        (Some(external_id), None) => look_up(&shared, &user.actor, external_id).await?,
        (Some(_), Some(_)) => {
            return Err(Refused::bad_request("external_id cannot be combined with cursor"));
        }
        (None, cursor) => Box::pin(scan(&shared, user.actor, limit, cursor)).await?,
    };
    Ok(JsonResponse(page))
}

async fn look_up(
    shared: &Shared,
    app: &Actor,
    external_id: String,
) -> Result<ConversationsResponse, Refusal> {
    let view = IndexEntry::new(shared, app, &external_id)?.find().await?;
    let entry = view.map(|view| ConversationEntry {
        conversation_id: view.conversation,
        kind: view.conversation.kind,
        name: view.name.map(Into::into),
        external_id: Some(external_id),
    });
    Ok(ConversationsResponse { conversations: Vec::from_iter(entry), next: None })
}

async fn scan(
    shared: &Shared,
    app: Actor,
    limit: u16,
    cursor: Option<String>,
) -> Result<ConversationsResponse, Refused> {
    shared.admission.shedding.admit(Work::Reads)?;
    let head = CallHead::new(STORED_LISTS, "conversations", app.tenant.clone());
    let head = CallHead { caller: Some(Caller { actor: app, roles: Vec::new() }), ..head };
    let body = calls::body(json!({"limit": limit, "cursor": cursor}).to_string());
    let mut reply = calls::call(&shared.env.world, &shared.env.mesh, head, body).await?;
    let page = calls::read(&mut reply.body, PAGE_BYTES_MAX).await?;
    Ok(serde_json::from_slice(&page).map_err(|_| internal())?)
}
