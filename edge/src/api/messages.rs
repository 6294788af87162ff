//! Reading history, and sending, editing, deleting and reacting to messages.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Extension, State};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use wire::change::Reactors;
use wire::client::event::{AckPayload, MessagePayload};
use wire::client::http::{EditMessage, HistoryResponse, PostMessage};
use wire::client::rights::ReactorsResponse;
use wire::command::{Amendment, Answer, MessageAnnotations, Query, UserCommand};
use wire::{ClientMsgId, ConversationId, MessageId, limits};

use super::around::{Centre, History};
use super::page;
use crate::admission::rates::RequestKind;
use crate::attachments;
use crate::delivery::own_writes::Write;
use crate::extract::{
    self, DeviceParam, Json, PathParam, PathParams, User, UserQuery, UsersPage, conversation,
};
use crate::problem::Refused;
use crate::problem::internal;
use crate::send_metrics::SendAttempt;
use crate::shared::Shared;

/// The approximate maximum size of a history page: one mesh frame, expanded to JSON.
pub(super) const PAGE_BYTES: usize = limits::MESH_FRAME_BYTES * 2;

#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PageParams {
    before: Option<u64>,
    after: Option<u64>,
    around: Option<u64>,
    at_ms: Option<u64>,
    limit: Option<u16>,
    /// The minimum conversation version that the response must reflect.
    #[serde(default)]
    at_least_ver: u64,
}

/// `GET /v1/conversations/{id}/messages`
pub(crate) async fn history(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, page): UserQuery<PageParams>,
    path: PathParam,
) -> Result<Response, Refused> {
    let id = path.conversation(&shared, &user)?;
    let PageParams { before, after, .. } = page;
    let query = |limit| Query::History { before, after, limit, notes: true };
    read(&shared, user, id, page, query).await
}

/// `GET /v1/conversations/{id}/threads/{seq}/messages`
pub(crate) async fn thread(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, page): UserQuery<PageParams>,
    PathParams([id, seq]): PathParams<2>,
) -> Result<Response, Refused> {
    let (id, root) = (conversation(&shared, &user, &id)?, extract::seq(&seq)?);
    if page.around.or(page.at_ms).is_some() {
        return Err(Refused::bad_request("around and at_ms are not supported for threads"));
    }
    let PageParams { before, after, .. } = page;
    let query = |limit| Query::Thread { root, before, after, limit };
    read(&shared, user, id, page, query).await
}

async fn read(
    shared: &Shared,
    user: User,
    id: ConversationId,
    PageParams { before, after, around, at_ms, limit, at_least_ver }: PageParams,
    query: impl FnOnce(u16) -> Query,
) -> Result<Response, Refused> {
    if [before, after, around, at_ms].into_iter().flatten().count() > 1 {
        return Err(Refused::bad_request("before, after, around and at_ms are mutually exclusive"));
    }
    let limit = extract::limit(limit, limits::HISTORY_PAGE_DEFAULT, limits::HISTORY_PAGE_MAX)?;
    let reservation = page::reserve(shared, &user.actor, PAGE_BYTES).await?;
    let (erased, tenant) = (shared.auth.erased.clone(), user.actor.tenant.clone());
    let answer = match around.map(Centre::Seq).or(at_ms.map(Centre::Time)) {
        Some(centre) => {
            let history = History { shared, actor: &user.actor, id, at_least_ver };
            Box::pin(history.around(centre, limit)).await?
        }
        None => shared.dispatcher.read(id, user.actor.clone(), query(limit), at_least_ver).await?,
    };
    let Answer::History { messages, head_seq, head_ver: ver, has_more, notes, first_seq } = answer
    else {
        return Err(internal().into());
    };
    page::check_ver(ver, at_least_ver)?;
    shared.app_audit.record_read(&user.actor, id).await?;

    let mut notes: HashMap<u64, MessageAnnotations> =
        notes.into_iter().map(|notes| (notes.seq, notes)).collect();
    let bytes = messages.iter().map(page::json_size).sum();
    let messages = messages.into_iter().filter_map(move |mut change| {
        if let Some(replacement) = erased.replacement(&tenant, &change) {
            change = replacement.into();
        }
        let mut message = MessagePayload::new(&change, change.event.message()?);
        if let Some(notes) = notes.remove(&message.seq) {
            message.add_annotations(notes);
        }
        Some(message)
    });
    let first_seq = first_seq.max(1);
    let empty = HistoryResponse { messages: Vec::new(), head_seq, first_seq, ver, has_more };
    Ok(page::respond(reservation, empty, messages, bytes).await)
}

/// `POST /v1/messages`
pub(crate) async fn send(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    Extension(attempt): Extension<Arc<SendAttempt>>,
    Json(request): Json<PostMessage>,
) -> Result<(StatusCode, JsonResponse<AckPayload>), Refused> {
    let user = user.with_device(device)?;
    let PostMessage { conversation_id, client_msg_id, content } = request;
    let id = conversation(&shared, &user, &conversation_id)?;
    let client_msg_id =
        ClientMsgId::new(client_msg_id).map_err(|error| Refused::bad_request(error.to_string()))?;
    let message_id = MessageId::derive(&id, &user.actor.user, &client_msg_id);
    attempt.identify(&user.actor.tenant, message_id, shared.route.homes.shard_of(&id).home);
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let mut draft =
        content.into_draft(client_msg_id).map_err(|(code, message)| Refused::new(code, message))?;
    attachments::resolve(&shared.env, &user.actor, id, &mut draft).await?;
    let mut command = UserCommand::Send(draft);
    shared.auth.erased.anonymize(&user.actor.tenant, &mut command);
    let answer = shared.sessions.checks.submit(&user.actor, id, command, Some(&attempt)).await?;
    let Answer::Ack(ack) = answer else { return Err(internal().into()) };
    let write = Write::Sent { seq: ack.seq, ts_ms: ack.ts_ms };
    shared.dispatcher.own_writes.record(&user.actor, id, write);
    let status = if ack.duplicate { StatusCode::OK } else { StatusCode::CREATED };
    Ok((
        status,
        JsonResponse(AckPayload::new(
            &ack,
            Some(message_id.to_string()),
            shared.env.world.durability_of(&id.shard),
        )),
    ))
}

/// The idempotency key of a change that has no request body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IdempotencyParams {
    client_msg_id: Option<String>,
}

/// `PATCH /v1/conversations/{id}/messages/{seq}`
pub(crate) async fn edit(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    PathParams([id, seq]): PathParams<2>,
    Json(request): Json<EditMessage>,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let user = user.with_device(device)?;
    let edit = request.into_edit().map_err(|(code, message)| Refused::new(code, message))?;
    let client_msg_id = edit.draft.client_msg_id.clone();
    amend(&shared, user, &id, &seq, client_msg_id, Amendment::Edit(edit)).await
}

/// `DELETE /v1/conversations/{id}/messages/{seq}`
pub(crate) async fn delete(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, IdempotencyParams { client_msg_id }): UserQuery<IdempotencyParams>,
    PathParams([id, seq]): PathParams<2>,
) -> Result<JsonResponse<AckPayload>, Refused> {
    amend(&shared, user, &id, &seq, idempotency_key(client_msg_id)?, Amendment::Delete).await
}

/// `PUT /v1/conversations/{id}/messages/{seq}/reactions/{emoji}`
pub(crate) async fn react(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, IdempotencyParams { client_msg_id }): UserQuery<IdempotencyParams>,
    PathParams([id, seq, emoji]): PathParams<3>,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let reaction = Amendment::React { emoji: emoji.into(), active: true };
    amend(&shared, user, &id, &seq, idempotency_key(client_msg_id)?, reaction).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UnreactParams {
    client_msg_id: Option<String>,
    user_id: Option<String>,
    #[serde(default)]
    all: bool,
}

/// `DELETE /v1/conversations/{id}/messages/{seq}/reactions/{emoji}`
pub(crate) async fn unreact(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, params): UserQuery<UnreactParams>,
    PathParams([id, seq, emoji]): PathParams<3>,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let client_msg_id = idempotency_key(params.client_msg_id)?;
    let of = match (params.user_id.as_deref().map(extract::user_id).transpose()?, params.all) {
        (Some(_), true) => {
            return Err(Refused::bad_request("user_id and all are mutually exclusive"));
        }
        (None, true) => Reactors::All,
        (Some(other), false) if other != user.actor.user => Reactors::User(other),
        (_, false) => {
            let reaction = Amendment::React { emoji: emoji.into(), active: false };
            return amend(&shared, user, &id, &seq, client_msg_id, reaction).await;
        }
    };
    let command =
        |seq| UserCommand::RemoveReactions { client_msg_id, seq, emoji: emoji.into(), of };
    change_message(&shared, user, &id, &seq, command).await
}

/// `GET /v1/conversations/{id}/messages/{seq}/reactions/{emoji}`
pub(crate) async fn reactors(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, page): UserQuery<UsersPage>,
    PathParams([id, seq, emoji]): PathParams<3>,
) -> Result<JsonResponse<ReactorsResponse>, Refused> {
    let (id, seq) = (conversation(&shared, &user, &id)?, extract::seq(&seq)?);
    let (after, limit) = page.bounds()?;
    let query = Query::Reactors { seq, emoji: emoji.into(), after, limit };
    let Answer::Reactors { users, next } =
        shared.route.query(id, Some(user.actor.clone()), query).await?
    else {
        return Err(internal().into());
    };
    shared.app_audit.record_read(&user.actor, id).await?;
    let users = users.iter().map(ToString::to_string).collect();
    Ok(JsonResponse(ReactorsResponse { users, next: next.map(|user| user.to_string()) }))
}

/// Validates the idempotency key, or generates a random one. Without a key, repeating the change
/// either has the same result or is rejected.
fn idempotency_key(given: Option<String>) -> Result<ClientMsgId, Refused> {
    let key = given.unwrap_or_else(|| format!("h-{:032x}", rand::random::<u128>()));
    ClientMsgId::new(key).map_err(|error| Refused::bad_request(error.to_string()))
}

async fn amend(
    shared: &Shared,
    user: User,
    id: &str,
    seq: &str,
    client_msg_id: ClientMsgId,
    amendment: Amendment,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let command = |seq| UserCommand::Amend { client_msg_id, seq, amendment };
    change_message(shared, user, id, seq, command).await
}

/// Submits the command that `command` builds for the message in the path.
async fn change_message(
    shared: &Shared,
    user: User,
    id: &str,
    seq: &str,
    command: impl FnOnce(u64) -> UserCommand,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let id = conversation(shared, &user, id)?;
    let seq = extract::seq(seq)?;
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let mut command = command(seq);
    shared.auth.erased.anonymize(&user.actor.tenant, &mut command);
    let is_revision = matches!(
        command,
        UserCommand::Amend { amendment: Amendment::Edit(_) | Amendment::Delete, .. }
    );
    let Answer::Ack(ack) = shared.sessions.checks.submit(&user.actor, id, command, None).await?
    else {
        return Err(internal().into());
    };
    if is_revision {
        shared.dispatcher.own_writes.record(&user.actor, id, Write::Revised { ver: ack.ver });
    }
    Ok(JsonResponse(AckPayload::new(&ack, None, shared.env.world.durability_of(&id.shard))))
}
