//! The quorum of each zone and the availability of each tenant, derived from a [`Model`].

use serde::Serialize;
use topology::world::{Tenant, Transit, Zone};
use wire::{Durability, NodeRole, RegionId};

use super::model::{Model, Regions};

/// The quorum of one zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Quorum {
    /// The name of the zone.
    pub name: String,
    #[serde(rename = "quorum")]
    pub state: QuorumState,
    /// The state as a short sentence.
    pub summary: String,
    /// The cause and consequences of the state.
    pub detail: String,
    replicas_up: u32,
    replicas_needed: u32,
    /// The largest group of connected regions with active cores.
    regions_active: Vec<String>,
    regions_needed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&'static str")]
pub enum QuorumState {
    Healthy,
    /// Something has failed, and the loss of one more region would break either majority.
    AtRisk,
    /// The store has a quorum, but too few cores are connected for a takeover.
    Impaired,
    /// The store has no quorum.
    Lost,
}

impl From<QuorumState> for &'static str {
    fn from(state: QuorumState) -> Self {
        match state {
            QuorumState::Healthy => "healthy",
            QuorumState::AtRisk => "at-risk",
            QuorumState::Impaired => "impaired",
            QuorumState::Lost => "lost",
        }
    }
}

/// The effect of the mesh's state on one tenant.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct TenantImpact {
    name: String,
    zone: String,
    durability: Durability,
    /// `available`, `degraded` or `unavailable`, for conversations of the default durability.
    state: &'static str,
    /// Descriptions of everything that fails, for conversations of either durability.
    impact: Vec<String>,
}

impl Model<'_> {
    pub(super) fn quorums(&self) -> Vec<Quorum> {
        self.world.zones.iter().map(|zone| self.quorum(zone)).collect()
    }

    fn quorum(&self, zone: &Zone) -> Quorum {
        let (replicas_up, replicas_needed) = self.replica_counts(&zone.regions);
        let (state, summary, detail) = self.diagnose(zone);
        Quorum {
            name: zone.name.clone(),
            state,
            summary: format!("Zone {} {summary}", zone.name),
            detail,
            replicas_up,
            replicas_needed,
            regions_active: self.names(self.active_group(zone)),
            regions_needed: zone.majority(),
        }
    }

    fn diagnose(&self, zone: &Zone) -> (QuorumState, &'static str, String) {
        const AT_RISK: &str = "is one failure away from losing its quorum";
        let (up, needed) = self.replica_counts(&zone.regions);
        let replicas = || zone.regions.iter().filter_map(|region| self.replicas.get(region));
        let failed = self.names(replicas().filter(|it| it.up < it.total).map(|it| it.region));
        let cause = format!("Store replicas are unavailable in {}", failed.join(" and "));
        if up < needed {
            let (summary, effect) = if zone.regions.len() == 1 {
                ("is unavailable", "It has no other region, so all its writes stop")
            } else if zone.offers(Durability::MultiRegion) {
                ("has lost its quorum", "All multi-region writes stop, and no shard can move")
            } else {
                ("has lost its quorum", "Its writes stop, and no shard can move or fail over")
            };
            return (QuorumState::Lost, summary, format!("{cause}. {effect}."));
        }
        let (group, total) = (self.active_group(zone), zone.regions.len());
        let running = self.largest_group(zone).len();
        let cores = format!("Cores are active and connected in {} of {total} regions", group.len());
        if total == 1 && group.is_empty() {
            let detail = "No other region can serve its tenants.".to_owned();
            return (QuorumState::Impaired, "has no active core", detail);
        }
        if running < zone.majority() {
            let detail = format!("{cores}. A write succeeds only if it reaches a running owner.");
            return (QuorumState::Impaired, "has no quorum for takeovers", detail);
        }
        let critical = replicas().filter(|it| up - u32::from(it.up) < needed);
        let critical = self.names(critical.map(|it| it.region)).join(" or ");
        if !failed.is_empty() && !critical.is_empty() {
            let detail = format!("{cause}. The quorum cannot survive the loss of {critical}.");
            return (QuorumState::AtRisk, AT_RISK, detail);
        }
        if group.len() < running && group.len() <= zone.majority() {
            let detail = format!("{cores}. If one fails, a takeover needs the drained cores.");
            return (QuorumState::AtRisk, AT_RISK, detail);
        }
        if group.len() < total && group.len() == zone.majority() {
            let critical = self.names(group).join(" or ");
            let detail = format!("{cores}. If {critical} fails, no region can take over.");
            return (QuorumState::AtRisk, AT_RISK, detail);
        }
        let detail = if critical.is_empty() {
            "It tolerates the loss of any one region."
        } else {
            "It has too few regions to tolerate the loss of one."
        };
        (QuorumState::Healthy, "has its quorum", detail.to_owned())
    }

    pub(super) fn tenants(&self) -> Vec<TenantImpact> {
        let (tenants, mut impacts) = (self.world.current_tenants(), Vec::new());
        for zone in &self.world.zones {
            let edges = self.active(NodeRole::Edge).map(|edge| edge.region);
            let may_serve =
                |it: &RegionId| zone.transit == Transit::Allow || zone.regions.contains(it);
            let mut edges: Regions = edges.filter(may_serve).collect();
            // The clients of an isolated point of presence are redirected.
            edges.retain(|it| !self.world.is_point_of_presence(*it) || self.reaches_core(*it));
            let [multi_region, single_region] = [Durability::MultiRegion, Durability::Region]
                .map(|durability| self.availability(zone, durability, &edges));
            let mut impact = [multi_region.1, single_region.1].concat();
            if edges.is_empty() {
                impact.push("No edge accepts its clients".to_owned());
            }
            let describe = |tenant: &Tenant| TenantImpact {
                name: tenant.id.to_string(),
                zone: zone.name.clone(),
                durability: tenant.durability,
                state: match tenant.durability {
                    Durability::MultiRegion => multi_region.0,
                    Durability::Region => single_region.0,
                },
                impact: impact.clone(),
            };
            impacts.extend(tenants.iter().filter(|it| it.zone == zone.id).map(describe));
        }
        impacts
    }

    /// Returns the state of one durability class for clients of `edges`, and what fails.
    fn availability(
        &self,
        zone: &Zone,
        durability: Durability,
        edges: &Regions,
    ) -> (&'static str, Vec<String>) {
        let shards = self.world.all_shards().into_iter();
        let (writable, stopped): (Vec<_>, Vec<_>) = shards
            .filter(|shard| shard.zone == zone.id && self.world.durability_of(shard) == durability)
            .partition(|shard| self.is_writable(shard));
        let class = match durability {
            Durability::MultiRegion => "multi-region",
            Durability::Region => "single-region",
        };
        let mut impact = Vec::new();
        if writable.is_empty() && !stopped.is_empty() {
            impact.push(format!("All {class} writes stop"));
        } else if !stopped.is_empty() {
            let homes: Regions =
                stopped.iter().map(|shard| self.world.serving_home(shard)).collect();
            let (count, total) = (stopped.len(), stopped.len() + writable.len());
            let homes = self.names(homes).join(" and ");
            impact.push(format!(
                "Writes stop on {count} of {total} {class} shards, homed in {homes}"
            ));
        }
        let owners = writable.iter().filter_map(|shard| self.owners.get(shard));
        let owners: Regions = owners.map(|owner| owner.region).collect();
        for &edge in edges {
            let unreachable = self.names(&owners - &self.reachable(edge)).join(" and ");
            if !unreachable.is_empty() {
                let edge = self.world.region_name(edge);
                impact.push(format!(
                    "Clients in {edge} cannot reach {class} shards in {unreachable}"
                ));
            }
        }
        if writable.is_empty() || edges.is_empty() {
            return ("unavailable", impact);
        }
        (if impact.is_empty() { "available" } else { "degraded" }, impact)
    }

    pub(super) fn names(&self, regions: impl IntoIterator<Item = RegionId>) -> Vec<String> {
        regions.into_iter().map(|region| self.world.region_name(region)).collect()
    }
}
