//! Revokes tokens and ends their sessions. A revocation is stored in the zone, where every edge polls
//! for it. Live edges are also notified, so that it usually applies everywhere before the response.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use region_cache::UserKey;
use tasks::clock::unix_ms;
use tokio::time::{sleep, timeout};
use topology::ServeDecision;
use wire::client::close;
use wire::command::Refusal;
use wire::revocation::{Cause, Request, TokenRevocation};
use wire::stream::{NodeRequest, Purpose};
use wire::{DeviceId, ErrorCode, NodeId, NodeRole, Subject, UserId};

use super::Sessions;
use crate::auth::revocation_poll::store_revocation;
use crate::client::{DEVICE_REMOVED, Session};
use crate::outbox::Close;
use crate::outbox::frame::{self, Echo};
use crate::region::Region;

const SIGNED_OUT: Close = Close { code: close::SESSION_MOVED, reason: "the user was signed out" };
const BOT_TOKEN_REVOKED: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "the bot's token was revoked" };
/// The time that the response waits for another edge.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// A sweep visits every session, so a series of revocations shares one.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// The device whose tokens are revoked.
pub(crate) struct Removal {
    pub(crate) device: DeviceId,
    /// See [`TokenRevocation::is_remote_removal`].
    pub(crate) is_remote: bool,
}

/// Revokes the tokens that name a removed device, or all tokens of the user. `admin` is audited.
///
/// `iat` counts whole seconds, so two tokens from one second cannot be ordered. The revocation
/// therefore covers the current second, and this function returns its number only when that has passed.
///
/// # Errors
/// Fails if the revocation may not have been stored. Retrying is safe.
pub(crate) async fn revoke(
    sessions: &Sessions,
    key: &UserKey,
    removal: Option<Removal>,
    admin: Option<UserId>,
) -> Result<u64, Refusal> {
    let env = &sessions.env;
    let UserKey { tenant, user } = key.clone();
    let is_remote_removal = removal.as_ref().is_some_and(|it| it.is_remote);
    let device = removal.map(|it| it.device);
    let before_ms = (unix_ms() / 1_000 + 1) * 1_000;
    let request = Request {
        user: user.clone(),
        device: device.clone(),
        before_ms,
        admin,
        is_remote_removal,
        postdated: Vec::new(),
        stand_in: None,
    };
    let number = store_revocation(env, &tenant, &request).await?;
    let notice =
        NodeRequest::Revoked { rid: 1, tenant, user, device: device.clone(), before_ms, number };
    let members = env.mesh.membership().borrow().clone();
    let mut notices = Vec::new();
    for node in members.nodes.keys() {
        if *node != env.node && serves(sessions, node, key) {
            notices.push(timeout(NOTIFY_TIMEOUT, notify(sessions, node, &notice)));
        }
    }
    join(apply(sessions, key, device, before_ms, number), join_all(notices)).await.0?;
    sleep(Duration::from_millis(1_000 - unix_ms() % 1_000)).await;
    Ok(number)
}

async fn notify(sessions: &Sessions, edge: &NodeId, notice: &NodeRequest) -> Option<()> {
    let channel = sessions.env.mesh.open(edge, Purpose::Control).await.ok()?;
    let (mut sender, mut receiver) = channel.split();
    sender.send(notice.to_bytes()).await.ok()?;
    receiver.recv().await.ok().map(drop)
}

/// Handles the notice of another edge.
pub(super) async fn serve(
    sessions: &Sessions,
    peer: &NodeId,
    key: &UserKey,
    device: Option<DeviceId>,
    before_ms: u64,
    number: u64,
) -> Result<(), Refusal> {
    if !serves(sessions, peer, key) {
        let message = "only an edge that serves the user may revoke their tokens";
        return Err(Refusal::new(ErrorCode::Forbidden, message));
    }
    apply(sessions, key, device, before_ms.min(unix_ms() + auth::SKEW_S * 1_000), number).await
}

fn serves(sessions: &Sessions, node: &NodeId, key: &UserKey) -> bool {
    let world = &sessions.env.world;
    let zone = world.tenancy(&key.tenant).map(|tenancy| tenancy.zone);
    node.role == NodeRole::Edge
        && zone.is_some_and(|zone| world.edge_serves(node.region, zone) == ServeDecision::Yes)
}

async fn apply(
    sessions: &Sessions,
    key: &UserKey,
    device: Option<DeviceId>,
    before_ms: u64,
    number: u64,
) -> Result<(), Refusal> {
    let UserKey { tenant, user } = key;
    let subject = Subject::of(tenant, user);
    let mut revocation = TokenRevocation::new(subject.clone(), device.as_ref(), before_ms);
    revocation.number = number;
    sessions.auth.revocations.insert(tenant, revocation.into());
    for session in sessions.registry.all() {
        if session.actor.user == *user {
            sessions.end_if_revoked(&session);
        }
    }
    if let Some(device) = device {
        unlist(sessions.region.clone(), key.clone(), device, before_ms).await;
    }
    let postdated = sessions.auth.revocations.postdated_from(&subject, before_ms);
    if postdated.is_empty() {
        return Ok(());
    }
    sessions.auth.publish_postdated(tenant, user, postdated).await
}

/// Removes a device from the region's list, unless it has a session that began after `ended_ms`.
/// If the cache is unavailable, the entry remains until it expires.
async fn unlist(region: Arc<Region>, key: UserKey, device: DeviceId, ended_ms: u64) {
    let Some(state) = region.state(&key.tenant) else { return };
    // A session start that is published later would list the device again.
    region.flush().await;
    let open = state.sessions(&key).await.unwrap_or_default();
    if !open.iter().any(|it| it.device.as_ref() == Some(&device) && it.since_ms > ended_ms) {
        _ = state.remove_device(&key, &device).await;
    }
}

/// Ends the sessions of the revocations that polls find. Runs until the edge stops.
pub(crate) async fn run(sessions: Arc<Sessions>) {
    loop {
        sessions.auth.revocations.raised.notified().await;
        sessions.registry.all().iter().for_each(|session| sessions.end_if_revoked(session));
        sleep(SWEEP_INTERVAL).await;
    }
}

impl Sessions {
    /// Closes a session whose token is revoked. A closing session reads no more frames.
    pub(super) fn end_if_revoked(&self, session: &Session) {
        let actor = &session.actor;
        let Some(cutoffs) = self.auth.revocations.of(&actor.tenant, &actor.user) else { return };
        let device = actor.device.as_ref().filter(|_| session.has_device_id);
        let tokens = [Some(session.issued), *session.renewed_login.lock()];
        let cause = tokens.into_iter().flatten().find_map(|it| cutoffs.cause(device, it));
        match cause.filter(|_| session.outbox.closing().is_none()) {
            None => {}
            Some(Cause::SignedOut | Cause::LoginEnded) => {
                let close = if actor.user.is_bot() { BOT_TOKEN_REVOKED } else { SIGNED_OUT };
                let refusal = Refusal::new(ErrorCode::Unauthenticated, close.reason);
                session.outbox.respond(frame::error(Echo::default(), refusal));
                session.outbox.close(close);
            }
            Some(Cause::DeviceRemoved) => {
                session.outbox.close(DEVICE_REMOVED);
                let Some(device) = device else { return };
                let key = UserKey { tenant: actor.tenant.clone(), user: actor.user.clone() };
                let ended_ms = cutoffs.removed_ms(device).max(session.started_ms);
                let unlisting = unlist(self.region.clone(), key, device.clone(), ended_ms);
                self.env.tasks.spawn_until_stop("device removal", unlisting);
            }
        }
    }
}
