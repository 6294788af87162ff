//! Ends the sessions of a removed device. Each region lists only its own sessions, so the edge that
//! receives the request passes it to every live edge that serves the user's zone. It remembers
//! the removal, in memory, for edges that are cut off at the time. An edge outside the zone may do
//! so only briefly, so the zone's edges also remember the removals that they receive from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use limits::{Capacity, Pool};
use region_cache::{TRANSIT_SEEN_TTL, Unavailable, UserKey};
use tasks::clock::unix_ms;
use telemetry::queue;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use topology::ServeDecision;
use wire::command::Refusal;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{DeviceId, ErrorCode, NodeId, NodeRole, TenantId, UserId};

use super::Sessions;
use crate::client::DEVICE_REMOVED;

/// How long another edge may take to confirm the removal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_MS: u64 = 2_000;

/// Edges that become reachable within this time receive the removal. No session lasts longer.
const RETENTION: Duration = Duration::from_secs(24 * 3_600);
const RETAINED: Capacity = Capacity::new(4_096).per_user(64);
/// Limits the burst of requests when an edge returns.
const CONCURRENT_RETRIES: usize = 16;

/// Bounds the removals that this edge remembers.
pub(super) struct Removals {
    retained: Pool<TenantId, UserId>,
    retries: Semaphore,
}

impl Default for Removals {
    fn default() -> Self {
        Self {
            retained: queue::pool("edge_device_removals", Pool::evicting(RETAINED)),
            retries: Semaphore::new(CONCURRENT_RETRIES),
        }
    }
}

struct Removal {
    user: UserKey,
    device: DeviceId,
    /// `None` during the first attempt, which ends all sessions of the device.
    since: Option<Instant>,
    confirmed: BTreeSet<NodeId>,
}

impl Removal {
    /// Sends the removal to the live edges that have not confirmed it. Returns whether all now have.
    async fn send(&mut self, sessions: &Sessions) -> bool {
        let mut edges = other_edges(sessions, &self.user);
        edges.retain(|edge| !self.confirmed.contains(edge));
        let request = |edge| timeout(RESPONSE_TIMEOUT, request_removal(sessions, edge, self));
        let responses = join_all(edges.iter().map(request)).await;
        for (edge, response) in edges.iter().zip(responses) {
            if response == Ok(Some(())) {
                self.confirmed.insert(edge.clone());
            }
        }
        edges.iter().all(|edge| self.confirmed.contains(edge))
    }

    /// Sends the removal to further edges as they become reachable.
    async fn keep_sending(mut self, sessions: Arc<Sessions>) {
        let mut membership = sessions.env.mesh.membership();
        loop {
            let permit = sessions.removals.retries.acquire().await;
            let is_confirmed = self.send(&sessions).await;
            drop(permit);
            if !is_confirmed {
                tokio::time::sleep(Duration::from_millis(RETRY_MS)).await;
            } else if membership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Keeps sending in the background, until the removal expires or is evicted.
    fn retain(self, sessions: &Arc<Sessions>) {
        let UserKey { tenant, user } = self.user.clone();
        let Ok(permit) = sessions.removals.retained.try_acquire(tenant, user, 1) else {
            let tenant = &self.user.tenant;
            return tracing::warn!(%tenant, "too many device removals, skipping unreachable edges");
        };
        let is_inside = is_in_zone(sessions, &sessions.env.node, &self.user);
        let retention = if is_inside { RETENTION } else { TRANSIT_SEEN_TTL };
        let sending = timeout(retention, self.keep_sending(sessions.clone()));
        sessions.env.tasks.spawn_until_stop("device removal", async move {
            tokio::select! {
                biased;
                () = permit.evicted() => {}
                _ = sending => {}
            }
        });
    }
}

/// Removes a device in all regions.
///
/// # Errors
/// `overloaded` if a live edge did not confirm. The others have removed the device, and retrying is
/// safe.
pub(crate) async fn remove(
    sessions: &Arc<Sessions>,
    user: &UserKey,
    device: &DeviceId,
) -> Result<(), Refusal> {
    let confirmed = BTreeSet::new();
    let mut removal =
        Removal { user: user.clone(), device: device.clone(), since: None, confirmed };
    let (here, is_confirmed) =
        join(remove_here(sessions, user, device, None), removal.send(sessions)).await;
    Removal { since: Some(Instant::now()), ..removal }.retain(sessions);
    here.and(if is_confirmed { Ok(()) } else { Err(incomplete()) })
}

/// Handles the request of another edge.
pub(super) async fn serve(
    sessions: &Arc<Sessions>,
    peer: &NodeId,
    user: &UserKey,
    device: &DeviceId,
    age_ms: Option<u64>,
) -> Result<(), Refusal> {
    if !serves(sessions, peer, user) {
        let message = "only an edge that serves the user may remove a device";
        return Err(Refusal::new(ErrorCode::Forbidden, message));
    }
    let (now, age) = (Instant::now(), Duration::from_millis(age_ms.unwrap_or(0)));
    remove_here(sessions, user, device, age_ms).await?;
    if !is_in_zone(sessions, peer, user) && is_in_zone(sessions, &sessions.env.node, user) {
        // The peer sends the removal to the live edges itself.
        let confirmed = other_edges(sessions, user).into_iter().collect();
        let since = Some(now.checked_sub(age).unwrap_or(now));
        Removal { user: user.clone(), device: device.clone(), since, confirmed }.retain(sessions);
    }
    Ok(())
}

fn is_in_zone(sessions: &Sessions, node: &NodeId, user: &UserKey) -> bool {
    sessions.env.world.zone_of(&user.tenant).is_some_and(|zone| zone.regions.contains(&node.region))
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

/// Returns `None` unless the edge has removed the device.
async fn request_removal(sessions: &Sessions, edge: &NodeId, removal: &Removal) -> Option<()> {
    let channel = sessions.env.mesh.open(edge, Purpose::Control).await.ok()?;
    let (mut sender, mut receiver) = channel.split();
    let (UserKey { tenant, user }, device) = (removal.user.clone(), removal.device.clone());
    let age_ms = removal.since.and_then(|since| since.elapsed().as_millis().try_into().ok());
    sender
        .send(NodeRequest::RemoveDevice { rid: 1, tenant, user, device, age_ms }.to_bytes())
        .await
        .ok()?;
    let reply = NodeReply::from_bytes(&receiver.recv().await.ok()??).ok()?;
    matches!(reply, NodeReply::Done { result: Ok(()), .. }).then_some(())
}

/// Removes a device from this region's list, and ends the sessions that the region knows of.
/// With `age_ms`, a device that has connected again since keeps its new sessions and stays listed.
async fn remove_here(
    sessions: &Sessions,
    user: &UserKey,
    device: &DeviceId,
    age_ms: Option<u64>,
) -> Result<(), Refusal> {
    let removed_ms = age_ms.map_or(u64::MAX, |age_ms| unix_ms().saturating_sub(age_ms));
    let region = &sessions.region;
    let state = region.state(&user.tenant).ok_or_else(incomplete)?;
    // Publish new sessions first, so that they are found too.
    region.flush().await;
    let removed = async {
        let mut open = state.sessions(user).await?;
        open.retain(|session| session.device.as_ref() == Some(device));
        if open.iter().all(|session| session.since_ms <= removed_ms) {
            state.remove_device(user, device).await?;
        }
        for session in open.into_iter().filter(|session| session.since_ms <= removed_ms) {
            if !region.is_local(&session) {
                // This also reaches an edge that the mesh does not.
                state.end_session(&session.run, session.number).await?;
            } else if let Some(session) = sessions.registry.find(session.number) {
                session.outbox.close(DEVICE_REMOVED);
            }
        }
        sessions.close_parked(user, device, removed_ms);
        Ok(())
    };
    removed.await.map_err(|_: Unavailable| incomplete())
}

fn incomplete() -> Refusal {
    let message = "the device could not be removed in every region; try again";
    Refusal { retry_after_ms: Some(RETRY_MS), ..Refusal::new(ErrorCode::Overloaded, message) }
}
