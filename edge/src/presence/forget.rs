//! Removes the presence of erased users, and of users who have only passed through this region.

use std::collections::HashSet;

use conversation::presence::TenantUser;
use region_cache::TRANSIT_SEEN_TTL;
use tasks::clock::unix_time;
use wire::TenantId;

use super::Presences;

impl Presences {
    pub(super) fn is_erased(&self, (tenant, user): &TenantUser) -> bool {
        self.erased.contains(tenant, user)
    }

    /// Afterwards, an erased user appears like one who never connected.
    pub(crate) fn forget_erased(&self) {
        self.hub.forget(|user, _| self.is_erased(user));
        let mut state = self.state.lock();
        state.ended.forget(|user| self.is_erased(user));
        state.watchers.forget(|user| self.is_erased(user));
    }

    /// Forgets offline users whose zone does not include this region, after [`TRANSIT_SEEN_TTL`].
    pub(crate) fn forget_transit_users(&self) {
        let foreign = self.world.zones.iter().filter(|zone| !zone.regions.contains(&self.region));
        let mut tenants: HashSet<TenantId> =
            foreign.flat_map(|zone| self.world.tenants_in(zone.id)).collect();
        tenants.retain(|tenant| super::placement::may_serve(&self.world, self.region, tenant));
        if !tenants.is_empty() {
            let oldest_ms = unix_time().saturating_sub(TRANSIT_SEEN_TTL).as_millis();
            self.hub.forget(|(tenant, _), seen_ms| {
                u128::from(seen_ms) < oldest_ms && tenants.contains(tenant)
            });
        }
    }
}
