//! Paces the work that one user causes, across all of their connections.
//!
//! Rate limits bound the average load but admit large bursts, and the runtime is fair to tasks, not
//! to users. Without pacing, a user with 50 busy connections would put 50 tasks ahead of every step
//! of another user's message.

use std::time::{Duration, Instant};

use limits::Pacer;
use topology::world::TenantLimits;
use wire::command::Actor;
use wire::{TenantId, UserId};

/// Smaller frames cost less than their system call, and are not paced by size.
pub(crate) const LARGE_FRAME_BYTES: usize = 4 * 1024;
/// A received byte is parsed, stored and indexed, and counts as this many sent ones.
pub(crate) const INBOUND_WEIGHT: usize = 4;
/// A change of members encodes the whole member list, and counts as this many lookups.
pub(crate) const MEMBER_CHANGE_WEIGHT: usize = 40;
/// The burst tolerance of each rate.
const BURST: Duration = Duration::from_millis(8);
/// The longest delay. Waiting requests hold no slot yet, so nothing else bounds their backlog.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Request extension: the number of [`Paced::Requests`] that a request counts as. The default is 1.
#[derive(Clone, Copy)]
pub(crate) struct RequestWeight(pub(crate) usize);

impl RequestWeight {
    /// A call to a service opens a mesh channel and starts a task on another node.
    pub(crate) const SERVICE_CALL: Self = Self(2);
    /// A service call that also connects to an external server.
    pub(crate) const EGRESS_CALL: Self = Self(8);
    /// An MQTT packet that may commit the stored session to the user's stream.
    pub(crate) const MQTT_SESSION: Self = Self(8);
    /// Closing a session that floods, whose successor gets a new allowance of wasted frames.
    pub(crate) const FLOODING_SESSION: Self = Self(20);
}

/// A kind of work that is paced separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Paced {
    /// The bytes of large WebSocket frames, in both directions.
    FrameBytes,
    /// WebSocket frames that achieve nothing.
    WastedFrames,
    /// HTTP requests, including those that open a session.
    Requests,
    /// Lookups of users who are being added to a conversation, and claims of their key packages.
    /// Each may load a user stream.
    Members,
    /// Published key packages, each of which has two signatures to verify.
    KeyPackages,
    /// Calls of the tenant's send check.
    Checks,
}

impl Paced {
    /// Returns the rate per second. It grows with the tenant's limits, and is far enough above them
    /// to affect only bursts.
    fn rate(self, limits: &TenantLimits) -> u64 {
        let defaults = TenantLimits::default();
        let sends = u64::from(limits.sends_per_second.max(defaults.sends_per_second));
        let requests = u64::from(limits.requests_per_minute.max(defaults.requests_per_minute));
        match self {
            // Maximum-size messages at the full rate reach over 90 of the sender's sessions in time.
            Self::FrameBytes => sends * 100 * wire::limits::BODY_BYTES as u64,
            Self::WastedFrames => sends * 150,
            // The budget of a minute takes two seconds.
            Self::Requests => requests / 2,
            Self::Members => sends * 100,
            Self::KeyPackages => sends * 25,
            Self::Checks => sends * 5,
        }
    }
}

pub(super) struct Pacing(Pacer<(TenantId, UserId, Paced)>);

impl Pacing {
    pub(super) fn new() -> Self {
        Self(Pacer::new(BURST).with_delay_max(DELAY_MAX))
    }

    pub(super) fn reserve(
        &self,
        actor: &Actor,
        limits: &TenantLimits,
        work: Paced,
        units: usize,
    ) -> Option<Duration> {
        let key = (actor.tenant.clone(), actor.user.clone(), work);
        self.0.reserve(key, units, work.rate(limits), now())
    }

    pub(super) fn evict_expired(&self) {
        self.0.evict_expired(now());
    }
}

/// Reads the clock that the delays are slept on.
pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_delayed_per_user_and_kind_and_grows_with_the_limits() {
        let (pacing, defaults) = (Pacing::new(), TenantLimits::default());
        let undelayed = |user: &str, limits: &TenantLimits, work| {
            let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new(user).unwrap());
            let actor = Actor { tenant, user, device: None };
            (0..100).filter(|_| pacing.reserve(&actor, limits, work, 1).is_none()).count()
        };
        assert_eq!(undelayed("ann", &defaults, Paced::Requests), 3);
        assert_eq!(undelayed("ann", &defaults, Paced::Requests), 0);
        assert_eq!(undelayed("ann", &defaults, Paced::WastedFrames), 25);
        let raised = TenantLimits { requests_per_minute: u16::MAX, ..defaults };
        assert_eq!(undelayed("bob", &raised, Paced::Requests), 100);
    }
}
