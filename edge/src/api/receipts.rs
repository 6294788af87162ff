//! `GET /v1/conversations/{id}/receipts`: the read and delivery positions of the members.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use limits::overload::Work;
use serde::Deserialize;
use wire::client::http::{DeviceReceipt, ReceiptsEntry, ReceiptsResponse};
use wire::command::{Answer, Query};
use wire::receipt::MemberReceipts;

use super::people;
use crate::extract::{PathParam, UserQuery};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReceiptsParams {
    seq: Option<u64>,
}

pub(crate) async fn receipts(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, ReceiptsParams { seq }): UserQuery<ReceiptsParams>,
    path: PathParam,
) -> Result<JsonResponse<ReceiptsResponse>, Refused> {
    shared.admission.shedding.admit(Work::Reads)?;
    let id = path.conversation(&shared, &user)?;
    let actor = &user.actor;
    let receipts = async {
        let query = Query::Receipts { seq };
        Ok::<_, Refused>(shared.route.query(id, Some(actor.clone()), query).await?)
    };
    let person = people::person(&shared, actor, actor.user.clone());
    let (answer, person) = tokio::try_join!(receipts, person)?;
    let Answer::Receipts { mut members, mut read_count } = answer else {
        return Err(internal().into());
    };
    // A user who hides their read receipts cannot see those of others.
    if !person.private.is_some_and(|private| private.settings.read_receipts) {
        for member in members.iter_mut().filter(|member| member.user_id != actor.user) {
            member.read_seq = None;
        }
        let has_read = |seq| members.iter().any(|member| member.read_seq >= Some(seq));
        read_count = read_count.and(seq).map(|seq| u32::from(has_read(seq)));
    }
    let members = members.into_iter().map(entry).collect();
    Ok(JsonResponse(ReceiptsResponse { members, read_count }))
}

fn entry(member: MemberReceipts) -> ReceiptsEntry {
    let MemberReceipts { user_id, read_seq, delivered_seq, devices } = member;
    let device = |(device, delivered_seq): (wire::DeviceId, u64)| DeviceReceipt {
        device_id: device.to_string(),
        delivered_seq,
    };
    let devices = devices.into_iter().map(device).collect();
    ReceiptsEntry { user_id: user_id.to_string(), read_seq, delivered_seq, devices }
}
