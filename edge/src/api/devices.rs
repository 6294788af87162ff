//! `GET /v1/devices` and `DELETE /v1/devices/{device_id}`: a user's devices as known to this
//! region, and those with a push registration, a login or encryption keys.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use bytes::Bytes;
use conversation::dates;
use conversation::rights::{self, Action};
use http::StatusCode;
use region_cache::{SoftState, Unavailable, UserKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard_client::calls;
use tasks::clock::unix_ms;
use wire::client::http::DeviceView;
use wire::command::Actor;
use wire::limits::HTTP_BODY_BYTES;
use wire::service::{ACCOUNTS, CallHead, Caller, DEVICES_HEADER};
use wire::{DeviceId, ErrorCode, UserId};

use super::push::call_push;
use crate::client::mqtt::table_write;
use crate::extract::{PathParams, User};
use crate::problem::Refused;
use crate::route::OwnerRequest;
use crate::session::revocation::{self, Removal};
use crate::shared::Shared;

/// Retry delay while the region cache is unavailable.
const RETRY_MS: u64 = 2_000;

#[derive(Serialize, Deserialize)]
struct Device {
    #[serde(flatten)]
    view: DeviceView,
    /// The push provider, if the device is registered.
    push: Option<String>,
}

pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
) -> Result<JsonResponse<Value>, Refused> {
    Ok(JsonResponse(json!({"devices": known_devices(&shared, &actor).await?})))
}

/// Adds the user's devices to a call that creates a takeout. The service rejects invalid requests.
pub(super) async fn add_to_takeout(
    shared: &Shared,
    head: &mut CallHead,
    body: &[u8],
) -> Result<(), Refused> {
    let request: Value = serde_json::from_slice(body).unwrap_or_default();
    let caller = head.caller.as_ref().filter(|_| request["legal_hold_id"].is_null());
    let Some(Caller { actor, roles }) = caller else { return Ok(()) };
    let user = match request["user_id"].as_str().map(UserId::new) {
        None => actor.user.clone(),
        Some(Ok(user)) if rights::check_tenant(roles, Action::ExportUsers).is_ok() => user,
        Some(_) => return Ok(()),
    };
    let devices = known_devices(shared, &Actor { user, ..actor.clone() }).await?;
    head.headers.push((DEVICES_HEADER.to_owned(), json!(devices).to_string()));
    Ok(())
}

async fn known_devices(shared: &Shared, actor: &Actor) -> Result<Vec<Device>, Refused> {
    let (state, user) = region_state(shared, actor)?;
    shared.region.flush().await;
    let known = state.devices(&user).await.map_err(|_: Unavailable| unavailable())?;
    // List registered devices even without a session in this region, so that the user can remove
    // them.
    let mut devices: Vec<Device> =
        match call_push(shared, actor, "devices", Vec::new(), Bytes::new()).await? {
            Some(registered) => serde_json::from_slice(&registered).map_err(|_| unavailable())?,
            None => Vec::new(),
        };
    let cutoffs = shared.auth.revocations.of(&actor.tenant, &actor.user);
    for known in known {
        // This region may have been cut off when the device was removed.
        let removed_ms = cutoffs.as_ref().map_or(0, |it| it.removed_ms(&known.device));
        if dates::may_precede(known.last_seen_ms, removed_ms, unix_ms()) {
            continue;
        }
        let (device_id, region) = (known.device.to_string(), shared.env.region_name.clone());
        let view = DeviceView { device_id, last_seen_ms: known.last_seen_ms, region };
        match devices.iter_mut().find(|device| device.view.device_id == view.device_id) {
            Some(registered) => registered.view = view,
            None => devices.push(Device { view, push: None }),
        }
    }
    let (logged_in, with_keys) =
        tokio::try_join!(Box::pin(logged_in(shared, actor)), Box::pin(with_keys(shared, actor)))?;
    for view in logged_in.into_iter().chain(with_keys) {
        if !devices.iter().any(|device| device.view.device_id == view.device_id) {
            devices.push(Device { view, push: None });
        }
    }
    devices.sort_by_key(|device| Reverse(device.view.last_seen_ms));
    Ok(devices)
}

/// Returns the devices that have published key packages or requested approval, for which they need
/// no session. Their region is the one that stores the keys.
async fn with_keys(shared: &Shared, actor: &Actor) -> Result<Vec<DeviceView>, Refused> {
    let keys = super::key_packages::device_keys(shared, actor, &actor.user).await?;
    let region = shared.env.world.region_name(keys.stream.shard.home);
    let requesting = keys.approvals.iter().map(|it| (&it.device, it.requested_ts_ms));
    let published = keys.devices.iter().map(|it| (&it.device, it.published_ts_ms));
    let views = requesting.chain(published).map(|(device, last_seen_ms)| DeviceView {
        device_id: device.to_string(),
        last_seen_ms,
        region: region.clone(),
    });
    Ok(views.collect())
}

/// Returns the devices on which a built-in account has a login, the most recently used first.
async fn logged_in(shared: &Shared, actor: &Actor) -> Result<Vec<DeviceView>, Refused> {
    if !actor.user.is_account() || !shared.env.world.has_accounts(&actor.tenant) {
        return Ok(Vec::new());
    }
    let caller = Some(Caller { actor: actor.clone(), roles: Vec::new() });
    let head = CallHead { caller, ..CallHead::new(ACCOUNTS, "devices", actor.tenant.clone()) };
    let mut reply = calls::call(&shared.env.world, &shared.env.mesh, head, calls::body("")).await?;
    let body = calls::read(&mut reply.body, HTTP_BODY_BYTES).await?;
    serde_json::from_slice(&body).map_err(|_| unavailable())
}

/// Revokes the device's tokens, deletes its push registration, key packages and stored MQTT session,
/// and proposes its removal from MLS groups. An error may leave the removal incomplete; retrying is
/// safe.
pub(crate) async fn remove(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
    PathParams([device]): PathParams<1>,
) -> Result<StatusCode, Refused> {
    let device = wire::command::client_device(&device)?;
    let user = UserKey { tenant: actor.tenant.clone(), user: actor.user.clone() };
    let is_remote = actor.device.as_ref() != Some(&device);
    if !is_remote {
        // A device that removes itself has no token with which to retry after the revocation.
        Box::pin(super::key_packages::delete_device(&shared, &actor, &device)).await?;
    }
    let removal = Removal { device: device.clone(), is_remote };
    // The tokens go first, so that the device cannot recreate what is deleted next.
    Box::pin(revocation::revoke(&shared.sessions, &user, Some(removal), None)).await?;
    let unregistered =
        call_push(&shared, &actor, "unregister", vec![device.to_string()], Bytes::new());
    let left = Box::pin(super::key_packages::delete_device(&shared, &actor, &device));
    let (unregistered, left) = tokio::join!(unregistered, left);
    left?;
    unregistered?;
    delete_mqtt_session(&shared, actor, &device).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete_mqtt_session(
    shared: &Shared,
    actor: Actor,
    device: &DeviceId,
) -> Result<(), Refused> {
    let write = table_write(&wire::mqtt::session_key(device.as_str()), None, None);
    let stream = super::people::own_stream(shared, &actor)?;
    shared.route.call(stream, OwnerRequest::Write(actor, write)).await?;
    Ok(())
}

fn region_state(shared: &Shared, actor: &Actor) -> Result<(Arc<dyn SoftState>, UserKey), Refused> {
    let Actor { tenant, user, .. } = actor;
    let state = shared.region.state(tenant).ok_or_else(unavailable)?;
    Ok((state, UserKey { tenant: tenant.clone(), user: user.clone() }))
}

fn unavailable() -> Refused {
    let detail = "the device list is temporarily unavailable";
    Refused::new(ErrorCode::Overloaded, detail).retry_after_ms(RETRY_MS)
}
