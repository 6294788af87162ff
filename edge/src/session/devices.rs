//! Ends the sessions of a removed device. Each region lists only its own sessions, so the edge that
//! receives the request passes it to every live edge that serves the user's zone.

use std::time::Duration;

use futures_util::future::{join, join_all};
use region_cache::{Unavailable, UserKey};
use topology::ServeDecision;
use wire::command::Refusal;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{DeviceId, ErrorCode, NodeId, NodeRole};

use super::Sessions;
use crate::client::DEVICE_REMOVED;

/// How long another edge may take to confirm the removal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_MS: u64 = 2_000;

/// Removes a device in all regions.
///
/// # Errors
/// `overloaded` if a live edge did not confirm. The others have removed the device, and retrying is
/// safe.
pub(crate) async fn remove(
    sessions: &Sessions,
    user: &UserKey,
    device: &DeviceId,
) -> Result<(), Refusal> {
    let others = other_edges(sessions, user);
    let requests = others.iter().map(|edge| {
        tokio::time::timeout(RESPONSE_TIMEOUT, request_removal(sessions, edge, user, device))
    });
    let (here, elsewhere) = join(remove_here(sessions, user, device), join_all(requests)).await;
    let is_confirmed = elsewhere.iter().all(|confirmed| matches!(confirmed, Ok(Some(()))));
    here.and(if is_confirmed { Ok(()) } else { Err(incomplete()) })
}

/// Handles the request of another edge.
pub(super) async fn serve(
    sessions: &Sessions,
    peer: &NodeId,
    user: &UserKey,
    device: &DeviceId,
) -> Result<(), Refusal> {
    if !serves(sessions, peer, user) {
        let message = "only an edge that serves the user may remove a device";
        return Err(Refusal::new(ErrorCode::Forbidden, message));
    }
    remove_here(sessions, user, device).await
}

fn serves(sessions: &Sessions, node: &NodeId, user: &UserKey) -> bool {
    let world = &sessions.env.world;
    let zone = world.tenancy(&user.tenant).map(|tenancy| tenancy.zone);
    node.role == NodeRole::Edge
        && zone.is_some_and(|zone| world.edge_serves(node.region, zone) == ServeDecision::Yes)
}

fn other_edges(sessions: &Sessions, user: &UserKey) -> Vec<NodeId> {
    let members = sessions.env.mesh.membership().borrow().clone();
    let is_other = |node: &&NodeId| **node != sessions.env.node && serves(sessions, node, user);
    members.nodes.keys().filter(is_other).cloned().collect()
}

/// Returns `None` unless the edge has removed the device or is too old to do so.
async fn request_removal(
    sessions: &Sessions,
    edge: &NodeId,
    UserKey { tenant, user }: &UserKey,
    device: &DeviceId,
) -> Option<()> {
    let channel = sessions.env.mesh.open(edge, Purpose::Control).await.ok()?;
    let (mut sender, mut receiver) = channel.split();
    let (tenant, user, device) = (tenant.clone(), user.clone(), device.clone());
    sender
        .send(NodeRequest::RemoveDevice { rid: 1, tenant, user, device }.to_bytes())
        .await
        .ok()?;
    let reply = NodeReply::from_bytes(&receiver.recv().await.ok()??).ok()?;
    matches!(reply, NodeReply::Done { result: Ok(()), .. } | NodeReply::Unsupported { .. })
        .then_some(())
}

/// Removes a device from this region's list, and ends the sessions that the region knows of.
async fn remove_here(
    sessions: &Sessions,
    user: &UserKey,
    device: &DeviceId,
) -> Result<(), Refusal> {
    let region = &sessions.region;
    let state = region.state(&user.tenant).ok_or_else(incomplete)?;
    // Publish new sessions first, so that they are found too.
    region.flush().await;
    let removed = async {
        state.remove_device(user, device).await?;
        for session in state.sessions(user).await? {
            if session.device.as_ref() != Some(device) {
                continue;
            }
            if !region.is_local(&session) {
                // This also reaches an edge that the mesh does not.
                state.end_session(&session.run, session.number).await?;
            } else if let Some(session) = sessions.registry.find(session.number) {
                session.outbox.close(DEVICE_REMOVED);
            }
        }
        Ok(())
    };
    removed.await.map_err(|_: Unavailable| incomplete())
}

fn incomplete() -> Refusal {
    let message = "the device could not be removed in every region; try again";
    Refusal { retry_after_ms: Some(RETRY_MS), ..Refusal::new(ErrorCode::Overloaded, message) }
}
