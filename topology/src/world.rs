//! The validated [`World`] and its lookup functions.

mod claim;
mod conversation_ids;
mod durability;
mod geography;
mod lifecycle;
mod limits;
mod naming;
mod provider;
mod send_check;
mod tenancy;
mod tenants;

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use wire::ids::NodeName;
use wire::{Durability, NodeId, NodeRole, RegionId, ShardId, TenantId, ZoneId};

pub(crate) use claim::digest;
pub use lifecycle::{ChangeRefused, RegionState};
pub use limits::TenantLimits;
pub use naming::NodeNameError;
pub use provider::{ClaimValues, IdentityProvider, Jwks, PublicClient};
pub use send_check::{CheckFailure, SendCheck};
pub(crate) use tenancy::ReloadedTenants;
pub use tenancy::Tenancy;
pub use tenants::Tenants;

/// A validated topology, in which every reference resolves.
#[derive(Clone, Debug, PartialEq)]
pub struct World {
    /// Display name.
    pub name: String,
    /// The regions in file order, without the retired ones.
    pub regions: Vec<Region>,
    /// The regions that have been removed. IDs still refer to them.
    pub retired: Vec<Region>,
    /// The zones in file order.
    pub zones: Vec<Zone>,
    /// The tenants in file order. Tools use the first one by default.
    pub tenants: Tenants,
    /// The links with a configured delay or loss. The delay of other links is estimated from the
    /// regions' coordinates.
    pub links: Vec<Link>,
    /// The tenants from the latest reload. See [`World::reload_tenants`].
    pub(crate) reloaded: ReloadedTenants,
}

/// One datacenter.
#[derive(Clone, Debug, PartialEq)]
pub struct Region {
    /// Numeric ID, used in conversation IDs and certificates. It is never reused.
    pub id: RegionId,
    /// Name of the region and of its data directory.
    pub name: String,
    /// Latitude in degrees north.
    pub lat: f64,
    /// Longitude in degrees east.
    pub lon: f64,
    /// Initial number of edges.
    pub edges: u16,
    /// Initial number of cores, or 0 for a point of presence.
    pub cores: u16,
    /// The regions that take over its multi-region conversations if it is lost, in order of
    /// preference. Unlisted regions follow, nearest first.
    pub successors: Vec<RegionId>,
    /// Whether the region is being added or removed.
    pub state: RegionState,
}

/// A data residency zone: the set of regions that may store the data of its tenants.
#[derive(Clone, Debug, PartialEq)]
pub struct Zone {
    /// Numeric ID, used in conversation IDs. It is never reused.
    pub id: ZoneId,
    /// Display name.
    pub name: String,
    /// The regions that may store the zone's data, in file order.
    pub regions: Vec<RegionId>,
    /// The member of `regions` that is joining or leaving, if any.
    pub standby: Option<RegionId>,
    /// Former members. They store nothing, and their successors serve their shards.
    pub retired: Vec<RegionId>,
    /// Whether edges outside the zone may relay its traffic.
    pub transit: Transit,
    /// Number of shards per home region and durability class for newly created conversations.
    pub shards: u16,
    /// The method by which shard owners confirm their ownership.
    pub fence: Fence,
    /// Recovery point objective for automatic failover. A lost region is failed over automatically
    /// if its single-region shards can lose at most this much data.
    pub max_rpo: Option<Duration>,
    /// Retention of shard log rows that every consumer has read.
    pub log_kept: Duration,
    /// The time within which hidden data is removed from every file.
    pub purge_within: Duration,
    /// The age at which history moves to object storage, or `None` if no more of it does.
    pub archive_after: Option<Duration>,
    /// The retention period of backups.
    pub backups_kept: Duration,
    /// Whether the zone's data is encrypted at rest. This must not change once it stores data.
    pub is_encrypted: bool,
    /// The regions over which derived IDs (direct conversations and user streams) are spread,
    /// sorted by ID regardless of their order in the file. This must not change once the zone
    /// stores data, because two users must always map to the same conversation.
    pub founding_regions: Vec<RegionId>,
    /// The number of shards over which derived IDs are spread. Like `founding_regions`, it must not
    /// change.
    pub founding_shards: u16,
}

impl Zone {
    /// Returns the number of active regions that form a majority of this zone.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.active_regions().count() / 2 + 1
    }
}

/// Whether edges outside a zone may relay its traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transit {
    /// Outside edges may relay the traffic but store none of it.
    Allow,
    /// Outside edges redirect clients to an edge inside the zone.
    Deny,
}

/// The method by which an owner confirms at every commit that it still owns the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Fence {
    /// Each region writes the frame and then reads its own fence, so a commit takes one round trip.
    /// This does not depend on clocks.
    Votes,
    /// The owner reads the fence at quorum after every append. This does not depend on clocks.
    Read,
}

impl Fence {
    /// Returns the name that the world file uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Votes => "votes",
            Self::Read => "read",
        }
    }
}

/// An isolated set of users and conversations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    /// The tenant's name.
    pub id: TenantId,
    /// The zone that stores the tenant's data.
    pub zone: ZoneId,
    /// The team's name on the web page.
    pub display_name: Option<String>,
    /// Default durability class of the tenant's new groups.
    pub durability: Durability,
    /// Home region of new conversations. If `None`, it is the region that is nearest to the creator.
    pub home: Option<RegionId>,
    /// The issuers of its users' tokens. If empty, only the development key of a local mesh is
    /// accepted.
    pub providers: Vec<IdentityProvider>,
    /// Whether conversations [move towards their senders](crate::following).
    pub follow_members: bool,
    /// Whether only users who have authenticated at least once can be added to a conversation.
    pub known_members_only: bool,
    /// Whether users can search for each other by name.
    pub directory: bool,
    /// The rate limits and quotas that edges enforce.
    pub limits: TenantLimits,
    /// Seconds during which an author can edit a message, or `None` for no limit.
    pub edit_window_s: Option<u32>,
    /// The actions that users may take without the tenant's backend.
    pub users_may: wire::users_may::UsersMay,
    /// The reactions that are accepted in addition to emoji, each in the form `:name:`.
    pub custom_reactions: Arc<[String]>,
    /// Whether the tenant has built-in accounts.
    pub accounts: bool,
    /// The notification level with which a new account starts.
    pub notify: wire::person::Notify,
    /// Whether users can erase their own account.
    pub self_erasure: bool,
    /// Whether new conversations can or must be end-to-end encrypted.
    pub e2ee: wire::client::mls::E2ee,
    /// Seconds before a shorter retention period takes effect.
    pub retention_grace_s: u32,
    /// Seconds during which a new erasure can be cancelled.
    pub erasure_grace_s: u32,
    /// Seconds between retention sweeps.
    pub sweep_s: u32,
    /// The send check, if the tenant has one.
    pub check: Option<Arc<SendCheck>>,
}

/// The configured properties of the link between two regions. They apply in both directions.
#[derive(Clone, Debug, PartialEq)]
pub struct Link {
    /// The region at one end.
    pub a: RegionId,
    /// The region at the other end.
    pub b: RegionId,
    /// One-way delay in milliseconds.
    pub delay_ms: f64,
    /// Fraction of datagrams lost, at least 0 and less than 1.
    pub loss: f64,
}

/// Whether an edge may serve a tenant's users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServeDecision {
    /// The edge may serve them.
    Yes,
    /// The edge must redirect them to another region.
    Refuse {
        /// The regions whose edges may serve them, nearest first. Never empty.
        alternatives: Vec<RegionId>,
    },
}

/// The name and TOML text of each built-in world.
pub const SHIPPED: [(&str, &str); 4] = [
    ("three-regions", include_str!("../worlds/three-regions.toml")),
    ("six-regions", include_str!("../worlds/six-regions.toml")),
    ("one-region", include_str!("../worlds/one-region.toml")),
    ("worldwide", include_str!("../worlds/worldwide.toml")),
];

impl World {
    /// Returns the region with this ID.
    #[must_use]
    pub fn region(&self, id: RegionId) -> Option<&Region> {
        self.regions.iter().find(|region| region.id == id)
    }

    /// Returns the region with this name.
    #[must_use]
    pub fn region_by_name(&self, name: &str) -> Option<&Region> {
        self.regions.iter().find(|region| region.name == name)
    }

    /// Returns the regions that have cores and a store, which are all but the points of presence.
    pub fn core_regions(&self) -> impl Iterator<Item = &Region> + Clone {
        self.regions.iter().filter(|region| !region.is_point_of_presence())
    }

    /// Returns whether the region exists and has edges only.
    #[must_use]
    pub fn is_point_of_presence(&self, id: RegionId) -> bool {
        self.region(id).is_some_and(Region::is_point_of_presence)
    }

    /// Returns whether a region that stores data is excluded from the zone.
    #[must_use]
    pub fn is_pinned(&self, zone: &Zone) -> bool {
        self.core_regions().any(|region| !zone.regions.contains(&region.id))
    }

    /// Returns the name of a region, or `r<id>` if the region is unknown.
    #[must_use]
    pub fn region_name(&self, id: RegionId) -> String {
        self.any_region(id).map_or_else(|| format!("r{}", id.0), |region| region.name.clone())
    }

    /// Returns the zone with this ID.
    #[must_use]
    pub fn zone(&self, id: ZoneId) -> Option<&Zone> {
        self.zones.iter().find(|zone| zone.id == id)
    }

    /// Returns the zone with this name.
    #[must_use]
    pub fn zone_by_name(&self, name: &str) -> Option<&Zone> {
        self.zones.iter().find(|zone| zone.name == name)
    }

    /// Returns the zones that may store data in `region`, in file order.
    pub fn zones_of(&self, region: RegionId) -> impl Iterator<Item = &Zone> {
        self.zones.iter().filter(move |zone| zone.regions.contains(&region))
    }

    /// Returns the tenant with this name as it was first loaded, ignoring reloads.
    #[must_use]
    pub fn tenant(&self, id: &TenantId) -> Option<&Tenant> {
        self.tenants.by_id(id)
    }

    /// Returns the zone of a tenant.
    #[must_use]
    pub fn zone_of(&self, tenant: &TenantId) -> Option<&Zone> {
        self.zone(self.tenancy(tenant)?.zone)
    }

    /// Returns the initial nodes of all regions in file order, with each region's cores before its
    /// edges.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.regions.iter().flat_map(Region::nodes).collect()
    }

    /// Returns all shards, for every zone, home region and class of shards that the zone has.
    #[must_use]
    pub fn all_shards(&self) -> Vec<ShardId> {
        self.zones
            .iter()
            .flat_map(|zone| zone.homes().flat_map(|home| zone.shards_homed_in(home)))
            .collect()
    }

    /// Returns the shards that have this home region.
    #[must_use]
    pub fn shards_homed_in(&self, home: RegionId) -> Vec<ShardId> {
        self.zones_of(home).flat_map(|zone| zone.shards_homed_in(home)).collect()
    }

    /// Returns whether the shard's zone, home region, durability class and number exist in this
    /// world. IDs from clients must be validated with this function.
    #[must_use]
    pub fn has_shard(&self, shard: &ShardId) -> bool {
        self.zone(shard.zone).is_some_and(|zone| {
            zone.homes().any(|home| home == shard.home)
                && zone.has_shards(shard.durability)
                && shard.n < zone.max_shards()
        })
    }

    /// Returns whether the edges of `region` may serve users of tenants in `zone`. An unknown zone
    /// is rejected with every region as an alternative.
    #[must_use]
    pub fn edge_serves(&self, region: RegionId, zone: ZoneId) -> ServeDecision {
        match self.zone(zone) {
            Some(zone) if zone.transit == Transit::Allow || zone.regions.contains(&region) => {
                ServeDecision::Yes
            }
            Some(zone) => {
                ServeDecision::Refuse { alternatives: self.nearest_first(region, &zone.regions) }
            }
            None => ServeDecision::Refuse {
                alternatives: self.regions.iter().map(|region| region.id).collect(),
            },
        }
    }
}

impl Region {
    /// Returns whether the region has edges only. It is then in no zone and stores nothing.
    #[must_use]
    pub fn is_point_of_presence(&self) -> bool {
        self.cores == 0
    }

    /// Returns the region's initial nodes: cores `1..`, then edges `1..`.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let named = |region: RegionId, role: NodeRole, count: u16| {
            (1..=count).map(move |n| NodeId {
                region,
                role,
                name: NodeName::new(n.to_string()).expect("a number is a valid node name"),
            })
        };
        named(self.id, NodeRole::Core, self.cores).chain(named(self.id, NodeRole::Edge, self.edges))
    }
}

impl Zone {
    /// Returns the number of shards that IDs may refer to, which is the larger of the current and
    /// the founding count.
    pub(crate) fn max_shards(&self) -> u16 {
        self.shards.max(self.founding_shards)
    }

    fn shards_homed_in(&self, home: RegionId) -> impl Iterator<Item = ShardId> + use<> {
        let (zone, shards) = (self.id, self.max_shards());
        [Durability::Region, Durability::MultiRegion]
            .into_iter()
            .filter(|durability| self.has_shards(*durability))
            .collect::<Vec<_>>()
            .into_iter()
            .flat_map(move |durability| {
                (0..shards).map(move |n| ShardId { zone, home, durability, n })
            })
    }
}

#[cfg(test)]
mod tests;
