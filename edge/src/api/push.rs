//! Calls from the handlers of devices and profiles to the push service.

use bytes::Bytes;
use shard_client::calls;
use wire::ErrorCode;
use wire::command::Actor;
use wire::limits::HTTP_BODY_BYTES;
use wire::service::{CallHead, Caller};

use crate::problem::Refused;
use crate::shared::Shared;

/// Calls the push service and returns the response body, or `None` if no node runs the service.
pub(super) async fn call_push(
    shared: &Shared,
    actor: &Actor,
    operation: &str,
    path: Vec<String>,
    body: Bytes,
) -> Result<Option<Bytes>, Refused> {
    if !calls::is_offered(&shared.env.mesh, "push") {
        return Ok(None);
    }
    let caller = Some(Caller { actor: actor.clone(), roles: Vec::new() });
    let public_url = shared.env.public_url.clone();
    let head = CallHead {
        caller,
        path,
        public_url,
        ..CallHead::new("push", operation, actor.tenant.clone())
    };
    let call = calls::call(&shared.env.world, &shared.env.mesh, head, calls::body(body));
    let mut reply = match Box::pin(call).await {
        Err(refusal) if refusal.code == ErrorCode::NotFound => return Ok(None),
        reply => reply?,
    };
    Ok(Some(calls::read(&mut reply.body, HTTP_BODY_BYTES).await?))
}
