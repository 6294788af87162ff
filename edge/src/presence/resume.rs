//! Carries a device's status and watches over to the session that [resumes](crate::session) its
//! previous one.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::{RESUME_TTL_S, ResumeTicket};
use conversation::presence::TenantUser;
use conversation::presence::devices::ARRIVAL_DELAY_MS;
use tasks::clock::unix_ms;
use wire::presence::DevicePresence;
use wire::{TenantId, UserId};

use super::{Presences, State, user_key};
use crate::client::Session;

/// Retention at an edge outside the tenant's zone, which must not store data. It only covers a
/// change of network.
const OUT_OF_ZONE_RETENTION_MS: u64 = 115_000;

/// The client's changes while the previous edge was being queried. They take precedence over its
/// response.
#[derive(Default)]
pub(super) struct Resuming {
    pub(super) has_set_state: bool,
    pub(super) unwatched: BTreeSet<UserId>,
}

impl State {
    pub(super) fn device(&self, user: &TenantUser, session: u64) -> Option<DevicePresence> {
        let mut state = self.devices.state(user, session)?;
        // The hold during a resume is not a status that the device chose.
        if self.resuming.get(&session).is_some_and(|resuming| !resuming.has_set_state) {
            state = DevicePresence::default().state;
        }
        let watches = self.watchers.requested_by(session).into_iter().cloned().collect();
        Some(DevicePresence { state, watches })
    }
}

impl Presences {
    /// Returns how long the state of a tenant's ended session is kept.
    pub(super) fn retention_ms(&self, tenant: &TenantId) -> u64 {
        if self.is_in_zone(tenant, self.region) {
            RESUME_TTL_S * 1_000
        } else {
            OUT_OF_ZONE_RETENTION_MS
        }
    }

    /// Returns the device state for a ticket that this edge issued, whether or not its session is
    /// still open.
    pub(crate) fn hand_over(&self, ticket: &ResumeTicket) -> DevicePresence {
        let user = (ticket.tenant.clone(), ticket.user.clone());
        let mut state = self.state.lock();
        let ended = state.ended.take(&user, ticket.id);
        ended.or_else(|| state.device(&user, ticket.session)).unwrap_or_default()
    }

    /// Hides a resuming session from watchers until [`Presences::end_resume`].
    pub(crate) fn begin_resume(&self, session: &Session) {
        let mut state = self.state.lock();
        state.resuming.insert(session.number, Resuming::default());
        state.devices.hide(&user_key(&session.actor), session.number, self.now_ms());
    }

    /// Applies the previous session's device state.
    pub(crate) fn end_resume(&self, session: &Arc<Session>, mut device: DevicePresence) {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let user = user_key(&session.actor);
        let Some(resuming) = state.resuming.remove(&session.number) else {
            // The session has already ended. Keep the state for the session that resumes it.
            let expires_ms = now_ms + self.retention_ms(&session.actor.tenant);
            return state.ended.insert(user, session.ticket, device, expires_ms);
        };
        if !resuming.has_set_state {
            // If the previous state is unknown, give the device as long as a new one to set its
            // status.
            let due_ms =
                now_ms + if device == DevicePresence::default() { ARRIVAL_DELAY_MS } else { 0 };
            self.track_idle(&mut state, session, device.state);
            state.devices.set(&user, session.number, device.state, (due_ms, unix_ms()));
        }
        let watched = state.watchers.requested_by(session.number);
        device.watches.retain(|user| !watched.contains(user) && !resuming.unwatched.contains(user));
        // If the combined watches exceed the limit, only the new session's are kept.
        let new_users = state.watchers.watch(session, device.watches, now_ms).unwrap_or_default();
        new_users.into_iter().for_each(|user| state.hubs.watch(user));
        self.wakeup.notify_one();
    }
}
