//! Tracks whether users are at their devices, which decides about pushes and digests. Privacy
//! settings do not apply, because no other user sees this.

use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;

use conversation::presence::{Presence, TenantUser};
use wire::command::Actor;
use wire::{NodeId, NodeRole, RegionId, Subject, TenantId};

use super::{Presences, State, user_key};
use crate::client::Session;

/// Maximum number of users whose last activity is remembered. The oldest is evicted, after which
/// that user's digest waits only for its messages to reach their age.
pub(super) const USERS_MAX: NonZeroUsize =
    NonZeroUsize::new(65_536).expect("the value is non-zero");

impl Presences {
    /// Records that a session has changed its state or ended.
    pub(super) fn track_idle(&self, state: &mut State, session: &Session, presence: Presence) {
        let Actor { tenant, user, .. } = &session.actor;
        let was_away = session.is_away.swap(!presence.is_attended(), Ordering::Relaxed);
        if !was_away && self.is_in_zone(tenant, self.region) {
            state.attended_ms.put(Subject::of(tenant, user), self.now_ms());
        }
    }

    /// Returns whether all of the user's sessions at this edge are unattended or, if there are none,
    /// whether the hub knows of no attended one. It reports an invisible user as offline.
    pub(crate) async fn is_away(&self, actor: &Actor) -> bool {
        let user = user_key(actor);
        let is_attended = self.state.lock().devices.is_attended(&user);
        match is_attended {
            Some(is_attended) => !is_attended,
            None => !self.lookup_own(&user).await.is_attended(),
        }
    }

    /// Returns the time since the user's last attended session at this edge. Only the cores and
    /// workers of the tenant's zone get an answer.
    pub(crate) fn idle_ms(&self, peer: &NodeId, user: &TenantUser) -> Option<u64> {
        if peer.role == NodeRole::Edge || !self.is_in_zone(&user.0, peer.region) {
            return None;
        }
        let state = self.state.lock();
        if state.devices.is_attended(user) == Some(true) {
            return Some(0);
        }
        let attended_ms = *state.attended_ms.peek(&Subject::of(&user.0, &user.1))?;
        Some(self.now_ms().saturating_sub(attended_ms))
    }

    pub(super) fn is_in_zone(&self, tenant: &TenantId, region: RegionId) -> bool {
        self.world.zone_of(tenant).is_some_and(|zone| zone.regions.contains(&region))
    }
}
