//! Generates the population: users spread over the regions of their tenant's zone, groups with
//! homes in all of those regions, and direct conversations across regions.

use rand::Rng;
use rand::seq::IndexedRandom as _;
use topology::{ServeDecision, World};
use wire::{Durability, RegionId, TenantId, UserId};

use super::user;
use crate::scenario::Load;

#[derive(Clone, Debug)]
pub struct SimUser {
    pub user: UserId,
    pub tenant: TenantId,
    /// The region from which the user connects.
    pub region: RegionId,
}

/// A conversation to create.
#[derive(Clone, Debug)]
pub enum Plan {
    /// A group of all writers of a tenant.
    Group {
        tenant: TenantId,
        name: String,
        /// The group's home region.
        home: RegionId,
        /// Whether the request names that home. Otherwise the creator is there.
        is_pinned: bool,
        durability: Durability,
        is_channel: bool,
    },
    /// A direct conversation between two users.
    Direct { tenant: TenantId, a: UserId, b: UserId },
}

/// All users and planned conversations.
#[derive(Clone, Debug)]
pub struct Population {
    /// Users that send messages.
    pub writers: Vec<SimUser>,
    /// Users that receive messages with a client that is independent of the SDK, one per tenant and
    /// region.
    pub watchers: Vec<SimUser>,
    /// Users that join and leave groups, one per tenant.
    pub guests: Vec<SimUser>,
    /// The conversations to create.
    pub plans: Vec<Plan>,
}

impl Population {
    /// Generates a population for `load` in `world`.
    #[must_use]
    pub fn draw(world: &World, load: &Load, rng: &mut impl Rng) -> Self {
        let writers = writers(world, load.clients);
        let mut watchers: Vec<SimUser> = Vec::new();
        let mut guests: Vec<SimUser> = Vec::new();
        for SimUser { tenant, region, .. } in &writers {
            let named = |kind: &str| SimUser {
                user: user(&format!("{kind}-{tenant}-{}", region.0)),
                tenant: tenant.clone(),
                region: *region,
            };
            if !watchers
                .iter()
                .any(|watcher| (&watcher.tenant, watcher.region) == (tenant, *region))
            {
                watchers.push(named("watch"));
            }
            if !guests.iter().any(|guest| guest.tenant == *tenant) {
                guests.push(named("guest"));
            }
        }
        let plans = plans(world, load, &writers, rng);
        Self { writers, watchers, guests, plans }
    }
}

/// Creates `clients` users per region, assigned round-robin to the tenants whose zone includes the
/// region or, at a point of presence, allows transit.
fn writers(world: &World, clients: u16) -> Vec<SimUser> {
    let mut writers = Vec::new();
    for region in &world.regions {
        let local = world.tenants.iter().filter(|tenant| {
            if region.is_point_of_presence() {
                return world.edge_serves(region.id, tenant.zone) == ServeDecision::Yes;
            }
            world.zone(tenant.zone).is_some_and(|zone| zone.regions.contains(&region.id))
        });
        let local: Vec<&TenantId> = local.map(|tenant| &tenant.id).collect();
        // Every tenant has at least one writer.
        let count = usize::from(clients).max(local.len());
        for (n, tenant) in local.iter().cycle().take(count.min(count * local.len())).enumerate() {
            let user = user(&format!("{}-{}", region.name, n + 1));
            writers.push(SimUser { user, tenant: (*tenant).clone(), region: region.id });
        }
    }
    writers
}

fn plans(world: &World, load: &Load, writers: &[SimUser], rng: &mut impl Rng) -> Vec<Plan> {
    let mut plans = Vec::new();
    for n in 0..usize::from(load.groups) {
        let tenant = &world.tenants[n % world.tenants.len()];
        let Some(zone) = world.zone(tenant.zone) else { continue };
        let round = n / world.tenants.len();
        let home = zone.regions[round % zone.regions.len()];
        // Every second group uses the tenant's non-default durability class, if the zone offers it.
        let other = match tenant.durability {
            Durability::Region => Durability::MultiRegion,
            Durability::MultiRegion => Durability::Region,
        };
        let durability =
            if round % 2 == 1 && zone.offers(other) { other } else { tenant.durability };
        plans.push(Plan::Group {
            tenant: tenant.id.clone(),
            name: format!("group {n}"),
            home,
            is_pinned: load.busy_region == 0 || (n + round).is_multiple_of(3),
            durability,
            is_channel: (n as f64) < f64::from(load.groups) * load.channel_share,
        });
    }
    for n in 0..usize::from(load.directs) {
        let tenant = &world.tenants[n % world.tenants.len()].id;
        let of_tenant: Vec<&SimUser> =
            writers.iter().filter(|writer| writer.tenant == *tenant).collect();
        let Some(a) = of_tenant.choose(rng) else { continue };
        let remote: Vec<&&SimUser> = of_tenant.iter().filter(|b| b.region != a.region).collect();
        let others: Vec<&&SimUser> = of_tenant.iter().filter(|b| b.user != a.user).collect();
        let Some(b) = remote.choose(rng).or_else(|| others.choose(rng)) else { continue };
        plans.push(Plan::Direct { tenant: tenant.clone(), a: a.user.clone(), b: b.user.clone() });
    }
    plans
}
