//! Graceful shutdown. Clients get staggered reconnect times, so that the other edges are not
//! flooded.

use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::time::Instant;
use wire::client::close;
use wire::client::event::GoawayPayload;

use crate::admission::residency;
use crate::client::Session;
use crate::outbox::Close;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::shared::Shared;

/// How long a session stays open after its reconnect time, so that the client can open the new
/// session first.
const GRACE: Duration = Duration::from_millis(500);
/// The additional time that a session gets while it has unacknowledged requests.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const GOING_AWAY: Close = Close { code: close::GOING_AWAY, reason: "this edge is shutting down" };

/// Rejects new clients, gives each session a reconnect time within `window`, and closes it after
/// that time. Returns when all sessions have ended. Cancel safe: the edge keeps rejecting new
/// clients.
pub(crate) async fn drain(shared: &Arc<Shared>, window: Duration) {
    shared.admission.set_draining(true);
    let mut sessions = shared.sessions.registry.all();
    sessions.shuffle(&mut rand::rng());
    tracing::info!(sessions = sessions.len(), ?window, "draining");
    let started = Instant::now();
    let count = u32::try_from(sessions.len()).unwrap_or(u32::MAX).max(1);
    let slot = |n: usize| window / count * u32::try_from(n).unwrap_or(u32::MAX);
    for (n, session) in sessions.iter().enumerate() {
        session.outbox.respond(draining(shared, session, slot(n)));
    }
    for (n, session) in sessions.iter().enumerate() {
        let end = started + slot(n) + GRACE;
        tokio::time::sleep_until(end).await;
        while session.pending_requests() > 0
            && end.elapsed() < ACK_TIMEOUT
            && !session.outbox.is_closed()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        session.outbox.close(GOING_AWAY);
    }
    // Close the sessions whose upgrade was in progress.
    while shared.sessions.registry.len() > 0 {
        close_all(shared);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends every session a `goaway` and closes it immediately.
pub(crate) fn close_all(shared: &Shared) {
    for session in shared.sessions.registry.all() {
        if session.outbox.closing().is_none() {
            session.outbox.respond(draining(shared, &session, Duration::ZERO));
        }
        session.outbox.close(GOING_AWAY);
    }
}

fn draining(shared: &Shared, session: &Session, slot: Duration) -> Encoded {
    goaway(residency::alternatives(&shared.env, &session.actor.tenant), slot, "draining")
}

pub(crate) fn goaway(alternatives: Vec<String>, delay: Duration, reason: &str) -> Encoded {
    let payload = GoawayPayload {
        reconnect_after_ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
        alternatives,
        reason: reason.into(),
    };
    frame::notice("goaway", None, payload)
}
