//! `GET /v1/devices` and `DELETE /v1/devices/{device_id}`: what the edges of this region know of a
//! user's devices, and which of them are registered for push.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use bytes::Bytes;
use http::StatusCode;
use region_cache::{SoftState, Unavailable, UserKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard_client::calls;
use wire::client::http::DeviceView;
use wire::command::Actor;
use wire::limits::HTTP_BODY_BYTES;
use wire::service::{CallHead, Caller};
use wire::{DeviceId, ErrorCode};

use crate::client::DEVICE_REMOVED;
use crate::extract::{PathParams, User};
use crate::problem::Refused;
use crate::shared::Shared;

/// Redis may be back by then.
const RETRY_MS: u64 = 2_000;

#[derive(Serialize, Deserialize)]
struct Device {
    #[serde(flatten)]
    view: DeviceView,
    /// The provider of its registration.
    push: Option<String>,
}

pub(crate) async fn list(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
) -> Result<JsonResponse<Value>, Refused> {
    let (state, user) = region_state(&shared, &actor)?;
    shared.region.flush().await;
    let known = state.devices(&user).await.map_err(|_: Unavailable| unavailable())?;
    // A registered device is listed even without a session here: its user must be able to remove it.
    let mut devices: Vec<Device> = match call_push(&shared, &actor, "devices", Vec::new()).await? {
        Some(registered) => serde_json::from_slice(&registered).map_err(|_| unavailable())?,
        None => Vec::new(),
    };
    for known in known {
        let (device_id, region) = (known.device.to_string(), shared.env.region_name.clone());
        let view = DeviceView { device_id, last_seen_ms: known.last_seen_ms, region };
        match devices.iter_mut().find(|device| device.view.device_id == view.device_id) {
            Some(registered) => registered.view = view,
            None => devices.push(Device { view, push: None }),
        }
    }
    devices.sort_by_key(|device| Reverse(device.view.last_seen_ms));
    Ok(JsonResponse(json!({"devices": devices})))
}

/// Ends the device's sessions at every edge of the region, and drops its push registration. Its token
/// stays good. When the answer is an error a part may be done; to ask again does no harm.
pub(crate) async fn remove(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
    PathParams([device]): PathParams<1>,
) -> Result<StatusCode, Refused> {
    let device = DeviceId::new(device).map_err(|error| Refused::bad_request(error.to_string()))?;
    let (state, user) = region_state(&shared, &actor)?;
    // A session that has just begun is found, too.
    shared.region.flush().await;
    let removed = async {
        state.forget_device(&user, &device).await?;
        for session in state.sessions(&user).await? {
            if session.device.as_ref() != Some(&device) {
                continue;
            }
            if !shared.region.is_here(&session) {
                state.end_session(&session.run, session.number).await?;
            } else if let Some(session) = shared.sessions.registry.find(session.number) {
                session.outbox.close(DEVICE_REMOVED);
            }
        }
        Ok(StatusCode::NO_CONTENT)
    };
    let unregistered = call_push(&shared, &actor, "unregister", vec![device.to_string()]);
    let (removed, unregistered) = tokio::join!(removed, unregistered);
    unregistered?;
    removed.map_err(|_: Unavailable| unavailable())
}

/// The body of the push service's answer; none where no node runs that service.
async fn call_push(
    shared: &Shared,
    actor: &Actor,
    operation: &str,
    path: Vec<String>,
) -> Result<Option<Bytes>, Refused> {
    if !calls::is_offered(&shared.env.mesh, "push") {
        return Ok(None);
    }
    let caller = Some(Caller { actor: actor.clone(), roles: Vec::new() });
    let head = CallHead { caller, path, ..CallHead::new("push", operation, actor.tenant.clone()) };
    let call = calls::call(&shared.env.world, &shared.env.mesh, head, calls::body(Bytes::new()));
    let mut reply = match Box::pin(call).await {
        Err(refusal) if refusal.code == ErrorCode::NotFound => return Ok(None),
        reply => reply?,
    };
    Ok(Some(calls::read(&mut reply.body, HTTP_BODY_BYTES).await?))
}

fn region_state(shared: &Shared, actor: &Actor) -> Result<(Arc<dyn SoftState>, UserKey), Refused> {
    let Actor { tenant, user, .. } = actor;
    let state = shared.region.state(tenant).ok_or_else(unavailable)?;
    Ok((state, UserKey { tenant: tenant.clone(), user: user.clone() }))
}

fn unavailable() -> Refused {
    let detail = "the region cannot say now which devices there are";
    Refused::new(ErrorCode::Overloaded, detail).retry_after_ms(RETRY_MS)
}
