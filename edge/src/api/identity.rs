//! Users' identity keys and the approval of devices. The edge only stores and relays them: clients
//! decide whom to trust.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::client::mls::{
    Base64, Identities, IdentityDevice, IdentityEntry, IdentityResponse, PutApproval, PutIdentity,
    QueryIdentities,
};
use wire::command::{Actor, MlsCommand, UserCommand};
use wire::limits::{IDENTITY_DATA_BYTES, IDENTITY_KEY_BYTES, USERS_PER_REQUEST};
use wire::{DeviceId, ErrorCode, UserId};

use super::key_packages::{CONCURRENT_REQUESTS, device_keys, revoke_leaves, submit};
use super::messages::PAGE_BYTES;
use super::page;
use super::people::own_stream;
use crate::extract::{DeviceParam, Json, PathParam, User, UserQuery};
use crate::problem::Refused;
use crate::shared::Shared;

/// `GET /v1/identity`
pub(crate) async fn own(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
) -> Result<JsonResponse<IdentityResponse>, Refused> {
    let User { actor, .. } = user.with_device(device)?;
    let keys = device_keys(&shared, &actor, &actor.user).await?;
    let mut devices: BTreeMap<DeviceId, IdentityDevice> = BTreeMap::new();
    // The caller's tombstone may have only a hash of its id.
    let caller = actor.device.filter(|device| keys.is_deleted(device));
    for device in keys.deleted.into_iter().filter_map(|it| it.device).chain(caller) {
        devices.entry(device).or_default().deleted = true;
    }
    for published in keys.devices {
        devices.entry(published.device).or_default().identity_key =
            published.identity_key.map(Base64);
    }
    for approval in keys.approvals {
        let device = devices.entry(approval.device).or_default();
        device.request = Some(Base64(approval.request));
        device.grant = approval.grant.map(Base64);
    }
    let devices = devices
        .into_iter()
        .map(|(id, device)| IdentityDevice { device_id: id.to_string(), ..device });
    Ok(JsonResponse(IdentityResponse {
        now_ms: unix_ms(),
        identity_key: keys.identity.map(|it| Base64(it.key)),
        recovery: keys.recovery.map(Base64),
        devices: devices.collect(),
    }))
}

/// `PUT /v1/identity`
pub(crate) async fn set(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    Json(PutIdentity { identity_key: Base64(key), replaces, recovery }): Json<PutIdentity>,
) -> Result<StatusCode, Refused> {
    let User { actor, .. } = user.with_device(device)?;
    if key.len() != IDENTITY_KEY_BYTES {
        return Err(Refused::bad_request(format!(
            "identity_key: must have {IDENTITY_KEY_BYTES} bytes"
        )));
    }
    let recovery = recovery.map(|it| opaque("recovery", it)).transpose()?;
    if recovery.as_ref().is_some_and(|it| !mls_member::verify_backup(&key, it).1) {
        return Err(Refused::bad_request("recovery: is not signed by the identity key"));
    }
    let replaces = replaces.map(|it| it.0);
    let is_replacement = replaces.as_ref().is_some_and(|former| *former != key);
    let command = MlsCommand::SetIdentity { key, replaces, recovery };
    let status = submit(&shared, own_stream(&shared, &actor)?, &actor, command).await?;
    if is_replacement {
        Box::pin(finish_replacement(&shared, &actor)).await?;
    }
    Ok(status)
}

/// Proposes the removal of the former identity's leaves, unless an earlier request has done so.
async fn finish_replacement(shared: &Shared, actor: &Actor) -> Result<(), Refused> {
    let keys = device_keys(shared, actor, &actor.user).await?;
    if let Some(identity) = keys.identity.filter(|_| keys.is_replacing) {
        revoke_leaves(shared, actor, &MlsCommand::RemoveLeaves).await?;
        let command = UserCommand::Mls(MlsCommand::FinishReplacement(identity.key));
        shared.route.command(keys.stream, actor.clone(), command).await?;
    }
    Ok(())
}

/// `PUT /v1/devices/{device_id}/approval`
pub(crate) async fn approve(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, caller): UserQuery<DeviceParam>,
    PathParam(device): PathParam,
    Json(PutApproval { request, grant }): Json<PutApproval>,
) -> Result<StatusCode, Refused> {
    let user = user.with_device(caller)?;
    let command = match (request, grant) {
        (Some(request), None) => MlsCommand::RequestApproval {
            device: user.own_device(&device)?,
            request: opaque("request", request)?,
        },
        (None, Some(grant)) => MlsCommand::GrantApproval {
            device: DeviceId::new(device).map_err(|it| Refused::bad_request(it.to_string()))?,
            grant: opaque("grant", grant)?,
        },
        _ => return Err(Refused::bad_request("exactly one of request and grant is required")),
    };
    submit(&shared, own_stream(&shared, &user.actor)?, &user.actor, command).await
}

fn opaque(field: &str, Base64(data): Base64) -> Result<Bytes, Refused> {
    if data.len() > IDENTITY_DATA_BYTES {
        let detail = format!("{field}: exceeds {IDENTITY_DATA_BYTES} bytes");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    Ok(data)
}

/// `POST /v1/identities/query`
pub(crate) async fn query(
    State(shared): State<Arc<Shared>>,
    UserQuery(User { actor, .. }, _): UserQuery<DeviceParam>,
    Json(QueryIdentities { mut user_ids }): Json<QueryIdentities>,
) -> Result<Response, Refused> {
    if user_ids.len() > USERS_PER_REQUEST {
        let detail = format!("user_ids: more than {USERS_PER_REQUEST} users");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    let mut seen = BTreeSet::new();
    user_ids.retain(|id| seen.insert(id.clone()));
    let reservation = page::reserve(&shared, &actor, PAGE_BYTES).await?;
    let lookups: Vec<_> = user_ids.into_iter().map(|id| look_up(&shared, &actor, id)).collect();
    let identities = stream::iter(lookups).buffered(CONCURRENT_REQUESTS).try_collect().await?;
    Ok(page::respond_with(reservation, &Identities { identities }))
}

async fn look_up(
    shared: &Shared,
    actor: &Actor,
    user_id: String,
) -> Result<IdentityEntry, Refused> {
    let Ok(user) = UserId::new(user_id.as_str()) else {
        return Ok(IdentityEntry { user_id, ..IdentityEntry::default() });
    };
    let keys = device_keys(shared, actor, &user).await?;
    let deleted = keys.deleted.iter().filter_map(|it| it.device.as_ref());
    Ok(IdentityEntry {
        user_id,
        identity_key: keys.identity_key().cloned().map(Base64),
        former_keys: keys.identity.into_iter().flat_map(|it| it.former_keys).map(Base64).collect(),
        deleted_devices: deleted.map(ToString::to_string).collect(),
    })
}
