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
        let query = Query::Receipts { seq, since_ms: None };
        Ok::<_, Refused>(shared.route.query(id, Some(actor.clone()), query).await?)
    };
    let person = people::person(&shared, actor, actor.user.clone());
    let (answer, person) = tokio::try_join!(receipts, person)?;
    let Answer::Receipts { mut members, mut read_count } = answer else {
        return Err(internal().into());
    };
    shared.app_audit.record_read(actor, id).await?;
    // The caller's latest receipt may not be stored yet.
    let recent = shared.dispatcher.own_writes.of(actor);
    if let Some((_, read)) = recent.receipts().find(|(conversation, _)| *conversation == id)
        && let Some(own) = members.iter_mut().find(|member| member.user_id == actor.user)
    {
        let is_new_reader = own.read_seq < seq && seq <= Some(read);
        read_count = read_count.map(|count| count + u32::from(is_new_reader));
        own.read_seq = own.read_seq.max(Some(read));
        own.delivered_seq = own.delivered_seq.max(read);
    }
    // A user who hides their read receipts cannot see those of others.
    let sees_others = person.private.is_some_and(|private| private.settings.read_receipts);
    let is_any_hidden = shared.dispatcher.hide_reads(actor, &mut members, sees_others).await;
    if is_any_hidden || !sees_others {
        let readers = |seq| members.iter().filter(|it| it.read_seq >= Some(seq)).count();
        read_count = read_count.and(seq).map(|seq| u32::try_from(readers(seq)).unwrap_or(u32::MAX));
    }
    let members = members.into_iter().map(entry).collect();
    Ok(JsonResponse(ReceiptsResponse { members, read_count }))
}

fn entry(member: MemberReceipts) -> ReceiptsEntry {
    let MemberReceipts { user_id, read_seq, delivered_seq, devices, .. } = member;
    let device = |(device, delivered_seq): (wire::DeviceId, u64)| DeviceReceipt {
        device_id: device.to_string(),
        delivered_seq,
    };
    let devices = devices.into_iter().map(device).collect();
    ReceiptsEntry { user_id: user_id.to_string(), read_seq, delivered_seq, devices }
}
