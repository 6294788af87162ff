//! The MLS group of an encrypted conversation: `/v1/conversations/{id}/mls` and the routes below it.

mod commit;

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::change::{Event, HandshakePart, MlsAction, MlsDevice, MlsGroup, MlsUnreadable};
use wire::client::event::AckPayload;
use wire::client::mls::{
    Base64, HandshakeResponse, MlsGroupResponse, MlsProposalPayload, PostJoin, PostReset,
    PostUnprocessable, PostUnreadable, ProposalKind, SealedCommitResponse,
};
use wire::command::{Actor, Answer, MlsCommand, Query, Refusal, UserCommand};
use wire::{ClientMsgId, ConversationId, DeviceId, Epoch, Era, ErrorCode};

use super::key_packages::{check_leaf, device_keys, submit};
use super::messages::PAGE_BYTES;
use super::{page, people};
use crate::admission::rates::RequestKind;
use crate::extract::{DeviceParam, Json, PathParam, PathParams, UserQuery, conversation};
use crate::mls::verify_key_package;
use crate::problem::{Refused, internal};
use crate::shared::Shared;

pub(crate) use commit::commit;

/// Reads an MLS group on behalf of a member.
struct Reader<'a> {
    shared: &'a Shared,
    actor: &'a Actor,
    id: ConversationId,
}

/// See [`Answer::MlsGroup`].
struct Snapshot {
    group: MlsGroup,
    devices: Vec<MlsDevice>,
    head: (u64, Epoch),
    head_seq: u64,
}

impl Reader<'_> {
    async fn query(&self, query: Query) -> Result<Answer, Refusal> {
        self.shared.route.query(self.id, Some(self.actor.clone()), query).await
    }

    async fn snapshot(&self) -> Result<Snapshot, Refusal> {
        let Answer::MlsGroup { group, devices, head_ver, head_epoch, head_seq } =
            self.query(Query::MlsGroup).await?
        else {
            return Err(internal());
        };
        Ok(Snapshot { group, devices, head: (head_ver, head_epoch), head_seq })
    }

    async fn handshake(&self, ver: u64, part: HandshakePart) -> Result<Option<Bytes>, Refusal> {
        match self.query(Query::Handshake { ver, part }).await? {
            Answer::Handshake(handshake) => Ok(handshake),
            _ => Err(internal()),
        }
    }

    /// Returns the group's GroupInfo, or `None` in epoch 0.
    async fn group_info(&self, group: &MlsGroup) -> Result<Option<Bytes>, Refusal> {
        if group.epoch == 0 {
            return Ok(None);
        }
        // A later commit may have superseded it since the group was read.
        self.handshake(group.epoch_ver, HandshakePart::GroupInfo)
            .await?
            .map(Some)
            .ok_or_else(group_changed)
    }

    /// Returns the action of the change `ver`, if it is an MLS change.
    async fn action(&self, ver: u64) -> Result<Option<MlsAction>, Refusal> {
        let query = Query::Changes { after_ver: ver.saturating_sub(1), limit: 1 };
        let Answer::Changes { changes, .. } = self.query(query).await? else {
            return Err(internal());
        };
        let change = changes.into_iter().map(|it| it.change.into_change()).find(|it| it.ver == ver);
        Ok(if let Some(Event::Mls(it)) = change.map(|it| it.event) {
            Some(it.action)
        } else {
            None
        })
    }

    /// Returns the commit or Welcome of the change `ver`, given what the change itself contains.
    async fn message(&self, ver: u64, inline: Bytes) -> Result<Option<Base64>, Refusal> {
        if !inline.is_empty() {
            return Ok(Some(Base64(inline)));
        }
        Ok(self.handshake(ver, HandshakePart::Message).await?.map(Base64))
    }

    async fn welcome(&self, commit_ver: Option<u64>) -> Result<Option<Base64>, Refusal> {
        let Some(ver) = commit_ver.map(|ver| ver + 1) else { return Ok(None) };
        let Some(MlsAction::Welcome(inline)) = self.action(ver).await? else { return Ok(None) };
        self.message(ver, inline).await
    }
}

/// `GET /v1/conversations/{id}/mls`
pub(crate) async fn group(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    path: PathParam,
) -> Result<Response, Refused> {
    let user = user.with_device(device)?;
    let (id, actor) = (path.conversation(&shared, &user)?, &user.actor);
    let reservation = page::reserve(&shared, actor, PAGE_BYTES).await?;
    let reader = Reader { shared: &shared, actor, id };
    let Snapshot { group, devices, head, head_seq } = reader.snapshot().await?;
    // Without a device id, the caller is taken to be the user's most recently added device.
    let own = devices.iter().filter(|it| {
        it.user == actor.user && actor.device.as_ref().is_none_or(|device| *device == it.device)
    });
    let own = own.filter_map(|it| it.leaf).filter(|leaf| leaf.removal_ts_ms.is_none());
    let welcome_ver = own.filter_map(|leaf| leaf.welcome_ver).max();
    let (group_info, welcome) =
        tokio::try_join!(reader.group_info(&group), reader.welcome(welcome_ver))?;

    let proposals = devices.iter().flat_map(|device| {
        let remove = device.leaf.and_then(|it| it.removal_ts_ms).map(|_| ProposalKind::Remove);
        let add = device.key_package.as_ref().map(|_| ProposalKind::Add);
        remove
            .into_iter()
            .chain(add)
            .map(|kind| MlsProposalPayload::new(head, &group, kind, device))
    });
    let suggested_id = || format!("{id}.{}", group.generation).into();
    let restore = shared.env.restore_of(&actor.tenant).unwrap_or_default();
    let era = restore.era.max(Era::of(head.1));
    let response = MlsGroupResponse {
        mls_epoch: group.epoch,
        generation: group.generation,
        group_id: Base64(if group.epoch == 0 { suggested_id() } else { group.id.clone() }),
        ver: head.0,
        head_seq,
        needs_commit: group.needs_commit,
        needs_reset: group.committed_in.first().is_some_and(|epoch| Era::of(*epoch) < era),
        group_info: group_info.map(Base64),
        welcome,
        welcome_ver,
        devices: devices.iter().filter(|it| it.leaf.is_some()).map(Into::into).collect(),
        proposals: proposals.collect(),
    };
    Ok(page::respond_with(reservation, &response))
}

/// `GET /v1/conversations/{id}/mls/commits/{ver}`
pub(crate) async fn handshake(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParams([id, ver]): PathParams<2>,
) -> Result<Response, Refused> {
    let id = conversation(&shared, &user, &id)?;
    let mut ver = parse_ver(&ver)?;
    let reservation = page::reserve(&shared, &user.actor, PAGE_BYTES).await?;
    let reader = Reader { shared: &shared, actor: &user.actor, id };
    let mut action = reader.action(ver).await?;
    if matches!(action, Some(MlsAction::Welcome(_))) {
        ver -= 1;
        action = reader.action(ver).await?;
    }
    let not_found = || Refused::new(ErrorCode::NotFound, "no such commit, or it was erased");
    let Some(MlsAction::Commit { commit, .. }) = action else { return Err(not_found()) };
    let (commit, welcome) =
        tokio::try_join!(reader.message(ver, commit), reader.welcome(Some(ver)))?;
    let response = HandshakeResponse { commit: commit.ok_or_else(not_found)?, welcome };
    Ok(page::respond_with(reservation, &response))
}

/// `GET /v1/conversations/{id}/mls/commits/{ver}/sealed`
pub(crate) async fn sealed_commit(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParams([id, ver]): PathParams<2>,
) -> Result<Response, Refused> {
    let (id, ver) = (conversation(&shared, &user, &id)?, parse_ver(&ver)?);
    let reservation = page::reserve(&shared, &user.actor, PAGE_BYTES).await?;
    let reader = Reader { shared: &shared, actor: &user.actor, id };
    let not_found = || Refused::new(ErrorCode::NotFound, "no such commit, or it was not sealed");
    let Some(MlsAction::Commit { .. }) = reader.action(ver).await? else { return Err(not_found()) };
    let sealed = reader.handshake(ver, HandshakePart::Sealed).await?.ok_or_else(not_found)?;
    Ok(page::respond_with(reservation, &SealedCommitResponse { sealed_commit: Base64(sealed) }))
}

/// `POST /v1/conversations/{id}/mls/join`
pub(crate) async fn join(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    path: PathParam,
    Json(PostJoin { client_msg_id, key_package: Base64(key_package) }): Json<PostJoin>,
) -> Result<JsonResponse<AckPayload>, Refused> {
    let user = user.with_device(device)?;
    let (id, client_msg_id) = (path.conversation(&shared, &user)?, request_id(client_msg_id)?);
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let reader = Reader { shared: &shared, actor: &user.actor, id };
    let last_revocation = reader.snapshot().await?.group.last_revocation;
    let (owner, _) = verify_key_package(&key_package, unix_ms())?;
    if owner.user != user.actor.user {
        return Err(Refused::bad_request("key package: the credential is not the caller's"));
    }
    let device = user.own_device(owner.device.as_str())?;
    check_leaf(&device_keys(&shared, &user.actor, &owner.user).await?, &owner)?;
    let command = MlsCommand::Join { client_msg_id, device, key_package, last_revocation };
    match shared.route.command(id, user.actor, UserCommand::Mls(command)).await {
        Ok(Answer::Ack(ack)) => {
            Ok(JsonResponse(AckPayload::new(&ack, None, shared.env.world.durability_of(&id.shard))))
        }
        Ok(_) => Err(internal().into()),
        Err(refusal) if refusal.code == ErrorCode::MlsStaleEpoch => Err(group_changed().into()),
        Err(refusal) => Err(refusal.into()),
    }
}

/// `POST /v1/conversations/{id}/mls/unprocessable`
pub(crate) async fn unprocessable(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    path: PathParam,
    Json(report): Json<PostUnprocessable>,
) -> Result<StatusCode, Refused> {
    let (id, device) = (path.conversation(&shared, &user)?, user.own_device(&report.device_id)?);
    let PostUnprocessable { generation, mls_epoch: epoch, .. } = report;
    submit(&shared, id, &user.actor, MlsCommand::Unprocessable { device, generation, epoch }).await
}

/// `POST /v1/conversations/{id}/mls/reset`
pub(crate) async fn reset(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    path: PathParam,
    Json(PostReset { generation }): Json<PostReset>,
) -> Result<StatusCode, Refused> {
    let id = path.conversation(&shared, &user)?;
    submit(&shared, id, &user.actor, MlsCommand::Reset { generation }).await
}

/// `POST /v1/conversations/{id}/mls/unreadable`
pub(crate) async fn unreadable(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    path: PathParam,
    Json(PostUnreadable { device_id, from_seq, to_seq, withdrawn }): Json<PostUnreadable>,
) -> Result<StatusCode, Refused> {
    let (id, device) = (path.conversation(&shared, &user)?, user.own_device(&device_id)?);
    let person = Box::pin(people::person(&shared, &user.actor, user.actor.user.clone())).await?;
    let shares_reads = person.private.is_some_and(|it| it.settings.read_receipts);
    // This also checks the membership.
    let read_seq = Box::pin(read_elsewhere(&shared, &user.actor, id, &device)).await?;
    // A withdrawal reveals that the user has looked at the messages.
    if withdrawn && !shares_reads {
        return Ok(StatusCode::NO_CONTENT);
    }
    let read_seq = if shares_reads { read_seq } else { 0 };
    let report = MlsUnreadable {
        user: user.actor.user.clone(),
        device,
        from_seq,
        to_seq,
        read_seq,
        withdrawn,
    };
    submit(&shared, id, &user.actor, MlsCommand::Unreadable(report)).await
}

/// Returns the `seq` up to which the user has read on another device, unless that was private.
async fn read_elsewhere(
    shared: &Arc<Shared>,
    actor: &Actor,
    id: ConversationId,
    device: &DeviceId,
) -> Result<u64, Refused> {
    let query = Query::Receipts { seq: None, since_ms: None };
    let Answer::Receipts { members, .. } =
        shared.route.query(id, Some(actor.clone()), query).await?
    else {
        return Err(internal().into());
    };
    // A conversation that is too large to share receipts lists only the caller.
    let own = members.iter().find(|it| it.user_id == actor.user).filter(|_| members.len() > 1);
    let read_seq = own.filter(|own| !own.is_private).and_then(|own| {
        let others = own.devices.iter().filter(|(other, _)| other != device);
        others.map(|(_, delivered_seq)| *delivered_seq).max().min(own.read_seq)
    });
    Ok(read_seq.unwrap_or_default())
}

fn group_changed() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the group changed; try again")
}

fn parse_ver(text: &str) -> Result<u64, Refused> {
    text.parse().map_err(|_| Refused::bad_request("the ver in the path must be a number"))
}

fn request_id(text: String) -> Result<ClientMsgId, Refused> {
    ClientMsgId::new(text).map_err(|error| Refused::bad_request(error.to_string()))
}
