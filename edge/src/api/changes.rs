//! `GET /v1/conversations/{id}/changes`: the paginated equivalent of a `sync` by `ver`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use serde::Deserialize;
use serde_json::value::RawValue;
use wire::client::http::ChangesResponse;
use wire::command::{Answer, Delivery, Query};
use wire::limits;

use super::messages::PAGE_BYTES;
use super::page;
use crate::extract::{self, PathParam, UserQuery};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangesParams {
    #[serde(default)]
    after_ver: u64,
    limit: Option<u16>,
    /// The minimum conversation version that the response must reflect.
    #[serde(default)]
    at_least_ver: u64,
}

pub(crate) async fn changes(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, ChangesParams { after_ver, limit, at_least_ver }): UserQuery<ChangesParams>,
    path: PathParam,
) -> Result<Response, Refused> {
    let id = path.conversation(&shared, &user)?;
    let limit = extract::limit(limit, limits::HISTORY_PAGE_DEFAULT, limits::HISTORY_PAGE_MAX)?;
    let reservation = page::reserve(&shared, &user.actor, PAGE_BYTES).await?;
    let query = Query::Changes { after_ver, limit };
    let reader = user.actor.clone();
    // If the client has seen more than the replica has, the home serves the read.
    let as_of = at_least_ver.max(after_ver);
    let Answer::Changes { changes, head_ver } =
        shared.dispatcher.read(id, user.actor, query, as_of).await?
    else {
        return Err(internal().into());
    };
    page::check_ver(head_ver, at_least_ver)?;
    shared.app_audit.record_read(&reader, id).await?;
    // Some changes are invisible to clients, but the page's `ver` still covers them.
    let ver = changes.last().map_or(head_ver, |delivery| delivery.change.ver);
    let to_json = |delivery: Delivery| {
        let event = shared.dispatcher.encoder.encode(delivery);
        let json = event.frame_for(&reader)?.json().to_vec();
        RawValue::from_string(String::from_utf8(json).ok()?).ok()
    };
    let bytes = changes.iter().map(|delivery| page::json_size(&delivery.change)).sum();
    let empty = ChangesResponse { changes: Vec::new(), ver, has_more: ver < head_ver };
    Ok(page::respond(reservation, empty, changes.into_iter().filter_map(to_json), bytes).await)
}
