//! Publishing and claiming MLS key packages, which are stored in their user's own stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tasks::clock::unix_ms;
use wire::client::mls::{
    Base64, ClaimKeyPackages, ClaimedKeyPackage, ClaimedKeyPackages, KeyPackageCount,
    PutKeyPackages,
};
use wire::command::{
    Actor, Answer, DeviceKeys, KeyPackage, MlsCommand, Query, Refusal, UserCommand,
};
use wire::limits::{KEY_PACKAGES_PER_REQUEST, USERS_PER_REQUEST};
use wire::{DeviceId, ErrorCode, UserId};

use super::people::{own_stream, user_stream_id};
use crate::admission::rates::RequestKind;
use crate::extract::{DeviceParam, Json, PathParam, User, UserQuery, user_ids};
use crate::mls::verify_key_package;
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Maximum number of concurrent requests to shard owners for one HTTP request.
pub(super) const CONCURRENT_REQUESTS: usize = 32;

/// `PUT /v1/devices/{device_id}/key-packages`
pub(crate) async fn publish(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParam(device): PathParam,
    Json(PutKeyPackages { key_packages, last_resort }): Json<PutKeyPackages>,
) -> Result<JsonResponse<KeyPackageCount>, Refused> {
    let device = user.own_device(&device)?;
    if key_packages.len() > KEY_PACKAGES_PER_REQUEST {
        let detail = format!("key_packages: more than {KEY_PACKAGES_PER_REQUEST}");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let single_use = key_packages.into_iter().map(|it| (it.0, false));
    let packages: Vec<_> = single_use.chain(last_resort.map(|it| (it.0, true))).collect();
    let bytes = packages.iter().map(|(message, _)| message.len()).sum();
    let owner = (user.actor.user.clone(), device.clone());
    let verify = move || verify_all(&owner, packages);
    let (signature_key, packages) = shared.mls.run(&user.actor, bytes, verify).await?;
    let Some(signature_key) = signature_key else {
        return count_of(&device_keys(&shared, &user.actor, &user.actor.user).await?, &device);
    };
    let command = MlsCommand::Publish { device: device.clone(), signature_key, packages };
    let stream = own_stream(&shared, &user.actor)?;
    match shared.route.command(stream, user.actor, UserCommand::Mls(command)).await? {
        Answer::DeviceKeys(keys) => count_of(&keys, &device),
        _ => Err(internal().into()),
    }
}

/// Verifies the packages of one device, and returns them with their common signature key.
fn verify_all(
    (user, device): &(UserId, DeviceId),
    packages: Vec<(Bytes, bool)>,
) -> Result<(Option<Bytes>, Vec<KeyPackage>), Refusal> {
    let (mut key, mut verified) = (None, Vec::new());
    let bad = |message| Err(Refusal::new(ErrorCode::BadRequest, message));
    for (message, is_last_resort) in packages {
        let (owner, expires_at_ms) = verify_key_package(&message, unix_ms())?;
        if (&owner.user, &owner.device) != (user, device) {
            return bad("key package: the credential is not that of this user and device");
        }
        if *key.get_or_insert_with(|| owner.signature_key.clone()) != owner.signature_key {
            return bad("key package: all packages of a device must have one signature key");
        }
        verified.push(KeyPackage { message, expires_at_ms, is_last_resort });
    }
    Ok((key, verified))
}

/// `GET /v1/devices/{device_id}/key-packages`
pub(crate) async fn count(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParam(device): PathParam,
) -> Result<JsonResponse<KeyPackageCount>, Refused> {
    let device = DeviceId::new(device).map_err(|error| Refused::bad_request(error.to_string()))?;
    count_of(&device_keys(&shared, &user.actor, &user.actor.user).await?, &device)
}

fn count_of(
    keys: &[DeviceKeys],
    device: &DeviceId,
) -> Result<JsonResponse<KeyPackageCount>, Refused> {
    let keys = keys.iter().find(|keys| keys.device == *device);
    let (available, last_resort) = keys.map_or((0, false), |it| (it.available, it.has_last_resort));
    Ok(JsonResponse(KeyPackageCount { available, last_resort }))
}

/// Returns the devices for which a user has published key packages.
pub(super) async fn device_keys(
    shared: &Shared,
    actor: &Actor,
    user: &UserId,
) -> Result<Vec<DeviceKeys>, Refused> {
    let (stream, user) = (user_stream_id(shared, actor, user)?, user.clone());
    match shared.route.query(stream, Some(actor.clone()), Query::DeviceKeys { user }).await? {
        Answer::DeviceKeys(keys) => Ok(keys),
        _ => Err(internal().into()),
    }
}

/// `POST /v1/key-packages/claim`
pub(crate) async fn claim(
    State(shared): State<Arc<Shared>>,
    UserQuery(User { actor, .. }, _): UserQuery<DeviceParam>,
    Json(request): Json<ClaimKeyPackages>,
) -> Result<JsonResponse<ClaimedKeyPackages>, Refused> {
    if request.user_ids.len() > USERS_PER_REQUEST {
        let detail = format!("user_ids: more than {USERS_PER_REQUEST} users");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    let users: BTreeSet<UserId> = user_ids(&request.user_ids)?.into_iter().collect();
    let count = u32::try_from(users.len()).unwrap_or(u32::MAX);
    shared.admission.rates.acquire(&actor, RequestKind::Members(count))?;
    users.iter().try_for_each(|user| shared.admission.rates.check_claim(&actor, user))?;
    let claims: Vec<_> = users.into_iter().map(|user| claim_one(&shared, &actor, user)).collect();
    let key_packages = stream::iter(claims).buffered(CONCURRENT_REQUESTS).try_concat().await?;
    Ok(JsonResponse(ClaimedKeyPackages { key_packages }))
}

async fn claim_one(
    shared: &Shared,
    actor: &Actor,
    user: UserId,
) -> Result<Vec<ClaimedKeyPackage>, Refused> {
    let stream = user_stream_id(shared, actor, &user)?;
    let command = UserCommand::Mls(MlsCommand::Claim(user.clone()));
    let Answer::Claimed(packages) = shared.route.command(stream, actor.clone(), command).await?
    else {
        return Err(internal().into());
    };
    // Clients keep trying to add a member who has no keys yet.
    if !packages.is_empty() {
        shared.admission.rates.charge_claim(actor, &user);
    }
    let entry = |(device, package): (DeviceId, Bytes)| ClaimedKeyPackage {
        user_id: user.to_string(),
        device_id: device.to_string(),
        key_package: Base64(package),
    };
    Ok(packages.into_iter().map(entry).collect())
}

/// Invalidates a deleted device's key packages, and proposes its removal from the user's groups.
pub(super) async fn delete_device(
    shared: &Shared,
    actor: &Actor,
    device: &DeviceId,
) -> Result<(), Refused> {
    let delete = |id| async move {
        let command = UserCommand::Mls(MlsCommand::DeleteDevice(device.clone()));
        match shared.route.command(id, actor.clone(), command).await {
            // The user has left the conversation, or it was erased.
            Err(it) if [ErrorCode::NotAMember, ErrorCode::NotFound].contains(&it.code) => Ok(()),
            answer => answer.map(drop),
        }
    };
    let (own, mut after) = (own_stream(shared, actor)?, None);
    delete(own).await?;
    loop {
        let page = shared.route.query(own, Some(actor.clone()), Query::Inbox { after, limit: 0 });
        let Answer::Inbox { lines, next, .. } = page.await? else { return Err(internal().into()) };
        let encrypted = lines.iter().map(|line| line.conversation).filter(|id| id.is_encrypted());
        let deletions: Vec<_> = encrypted.map(delete).collect();
        stream::iter(deletions).buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
        after = next;
        if after.is_none() {
            return Ok(());
        }
    }
}
