//! Limits how often one user claims the MLS key packages of another. The limit is per pair, because
//! a limit on the target alone would let anyone keep a user from being added to groups.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use limits::Pacer;
use topology::world::TenantLimits;
use wire::UserId;
use wire::command::Actor;

const HOUR_S: u16 = 3_600;
/// One target may take one in this many of a user's `members_added_per_hour`.
const SHARES: usize = 50;

pub(super) struct Claims {
    /// Keyed by a hash, because an edge may not keep a user ID for an hour.
    pairs: Pacer<u64>,
    hasher: RandomState,
}

impl Claims {
    pub(super) fn new() -> Self {
        Self { pairs: Pacer::new(Duration::from_secs(HOUR_S.into())), hasher: RandomState::new() }
    }

    /// Charges `count` claims. Returns the time for which the pair was over its limit before that.
    pub(super) fn charge(
        &self,
        (actor, target): (&Actor, &UserId),
        count: usize,
        limits: &TenantLimits,
    ) -> Option<Duration> {
        // Users add their own devices to every group that they create.
        if actor.user == *target {
            return None;
        }
        let key = self.hasher.hash_one((&actor.tenant, &actor.user, target));
        let per_hour =
            limits.members_added_per_hour.max(TenantLimits::default().members_added_per_hour);
        self.pairs.reserve(
            key,
            count * SHARES * usize::from(HOUR_S),
            per_hour.into(),
            Instant::now(),
        )
    }

    pub(super) fn evict_expired(&self) {
        self.pairs.evict_expired(Instant::now());
    }
}
