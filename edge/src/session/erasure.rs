//! Ends the sessions of erased users, and removes what the edge and its region remember of them.

use std::sync::Arc;
use std::time::Duration;

use conversation::presence::devices::DEPARTURE_DELAY_MS;
use region_cache::UserKey;
use wire::client::close;
use wire::command::Refusal;
use wire::{ErrorCode, NodeId, NodeRole, ZoneId};

use super::Sessions;
use crate::auth::written_lists::tenants_with_erasures;
use crate::client::Session;
use crate::outbox::Close;
use crate::outbox::frame::{self, Echo};
use crate::problem::erased;

const ERASED: Close = Close { code: close::SESSION_MOVED, reason: "the user has been erased" };
/// A sweep visits every session, so a series of erasures shares one.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// By this time, the closed sessions at all edges have reported their last-seen time.
const SECOND_SWEEP: Duration = Duration::from_millis(3 * DEPARTURE_DELAY_MS);

/// Runs until the edge stops.
pub(crate) async fn run(sessions: Arc<Sessions>) {
    let added = &sessions.auth.erased.added;
    loop {
        added.notified().await;
        loop {
            sessions.forget_erased();
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if tokio::time::timeout(SECOND_SWEEP, added.notified()).await.is_err() {
                break;
            }
        }
        sessions.forget_erased();
    }
}

/// Handles the edge's part of a purge.
pub(super) async fn purge(sessions: &Sessions, peer: &NodeId, zone: ZoneId) -> Result<(), Refusal> {
    let Sessions { env, auth, region, .. } = sessions;
    if peer.role == NodeRole::Edge || peer.region != env.node.region {
        let message = "only a core or worker of this region may purge its caches";
        return Err(Refusal::new(ErrorCode::Forbidden, message));
    }
    // The lists of idle tenants are not being polled.
    for tenant in tenants_with_erasures(env, zone).await {
        auth.refresh_erasures(&tenant).await?;
    }
    sessions.forget_erased();
    // The end of a session that is published later would name the user again.
    region.flush().await;
    let Some(state) = env.world.any_tenant_in(zone).and_then(|it| region.state(&it)) else {
        return Ok(());
    };
    let is_erased = |key: &UserKey| auth.erased.contains(&key.tenant, &key.user);
    let purged = state.purge(&is_erased).await;
    purged.map_err(|error| Refusal::new(ErrorCode::HomeUnavailable, error.to_string()))
}

impl Sessions {
    /// Closes the session of an erased user. A closing session reads no more frames.
    pub(super) fn end_if_erased(&self, session: &Session) {
        if self.is_erased(session) && session.outbox.closing().is_none() {
            session.outbox.respond(frame::error(Echo::default(), erased()));
            session.outbox.close(ERASED);
        }
    }

    fn is_erased(&self, session: &Session) -> bool {
        self.auth.erased.rejects(&session.actor.tenant, &session.actor.user)
    }

    fn forget_erased(&self) {
        self.registry.all().iter().for_each(|session| self.end_if_erased(session));
        self.end_parked(|session, _| self.is_erased(session));
        self.presences.forget_erased();
        self.auth.revocations.forget_erased(&self.auth.erased);
    }
}
