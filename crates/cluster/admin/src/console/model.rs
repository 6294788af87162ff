//! A model of the mesh that determines which shards accept writes, now or after an admin command.
//!
//! A zone depends on two majorities. Multi-region writes and all changes of ownership need a
//! majority of its store replicas. An unplanned takeover by another region also needs connected
//! cores in a majority of its regions. Cutting a link affects only the second.

use std::collections::{BTreeMap, BTreeSet};

use topology::World;
use topology::placement::{self, FailedOver, LiveNodes};
use topology::world::Zone;
use wire::{Durability, NodeId, NodeRole, RegionId, ShardId};

use super::report::Replicas;
use crate::command::{AdminCommand, Target};

pub(super) type Regions = BTreeSet<RegionId>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Active,
    /// Draining or drained. The node keeps the shards that no other node can take.
    Leaving,
    Down,
}

#[derive(Clone)]
pub(super) struct Model<'a> {
    pub(super) world: &'a World,
    pub(super) nodes: BTreeMap<NodeId, Liveness>,
    pub(super) replicas: BTreeMap<RegionId, Replicas>,
    /// The cut links, in both directions.
    pub(super) cuts: BTreeSet<(RegionId, RegionId)>,
    pub(super) failed_over: FailedOver,
    pub(super) owners: BTreeMap<ShardId, NodeId>,
}

impl Model<'_> {
    /// Returns the number of available replicas in `regions`, and the number that forms a majority.
    pub(super) fn replica_counts(&self, regions: &[RegionId]) -> (u32, u32) {
        let replicas = || regions.iter().filter_map(|region| self.replicas.get(region));
        let total: u32 = replicas().map(|it| u32::from(it.total)).sum();
        (replicas().map(|it| u32::from(it.up)).sum(), total / 2 + 1)
    }

    pub(super) fn has_quorum(&self, regions: &[RegionId]) -> bool {
        let (up, needed) = self.replica_counts(regions);
        up >= needed
    }

    pub(super) fn is_writable(&self, shard: &ShardId) -> bool {
        let Some((owner, zone)) = self.owners.get(shard).zip(self.world.zone(shard.zone)) else {
            return false;
        };
        match shard.durability {
            Durability::MultiRegion => self.has_quorum(&zone.regions),
            Durability::Region => self.has_quorum(&[owner.region]),
        }
    }

    pub(super) fn active(&self, role: NodeRole) -> impl Iterator<Item = &NodeId> {
        let active = self.nodes.iter().filter(|(_, liveness)| **liveness == Liveness::Active);
        active.map(|(node, _)| node).filter(move |node| node.role == role)
    }

    /// Returns the regions that `from` reaches directly or through one relay, including itself.
    pub(super) fn reachable(&self, from: RegionId) -> Regions {
        let running = self.nodes.iter().filter(|(_, liveness)| **liveness != Liveness::Down);
        let running: Regions = running.map(|(node, _)| node.region).collect();
        let is_linked = |a: RegionId, b: RegionId| !self.cuts.contains(&(a, b));
        let has_route =
            |to: &RegionId| running.iter().any(|via| is_linked(from, *via) && is_linked(*via, *to));
        running.iter().copied().filter(has_route).collect()
    }

    pub(super) fn reaches_core(&self, from: RegionId) -> bool {
        let reachable = self.reachable(from);
        self.nodes.iter().any(|(node, liveness)| {
            node.role == NodeRole::Core
                && *liveness != Liveness::Down
                && reachable.contains(&node.region)
        })
    }

    /// Returns the largest group of the zone's regions that have running cores and are connected.
    pub(super) fn largest_group(&self, zone: &Zone) -> Regions {
        let running = self.nodes.iter().filter(|(_, liveness)| **liveness != Liveness::Down);
        let cores = running.filter(|(node, _)| node.role == NodeRole::Core);
        let regions = cores.map(|(core, _)| core.region);
        let regions: Regions = regions.filter(|region| zone.regions.contains(region)).collect();
        let groups = regions.iter().map(|region| &self.reachable(*region) & &regions);
        groups.max_by_key(Regions::len).unwrap_or_default()
    }

    /// Returns the regions of the [largest group](Self::largest_group) that are not drained.
    pub(super) fn active_group(&self, zone: &Zone) -> Regions {
        &self.largest_group(zone) & &self.active(NodeRole::Core).map(|core| core.region).collect()
    }

    /// Returns the model after all possible takeovers and handovers have completed.
    pub(super) fn settled(&self) -> Self {
        let shards = self.world.all_shards().into_iter();
        let owners = shards.filter_map(|shard| Some((shard, self.next_owner(&shard)?))).collect();
        Self { owners, ..self.clone() }
    }

    fn next_owner(&self, shard: &ShardId) -> Option<NodeId> {
        let zone = self.world.zone(shard.zone)?;
        let is = |node: &NodeId, liveness: Liveness| self.nodes.get(node) == Some(&liveness);
        let current = self.owners.get(shard).filter(|owner| !is(owner, Liveness::Down));
        if !self.has_quorum(&zone.regions) {
            return current.cloned();
        }
        let may_leave_home = shard.durability == Durability::MultiRegion
            || self.failed_over.contains(&(shard.zone, self.world.serving_home(shard)));
        let mut side = self.largest_group(zone);
        if !may_leave_home || side.len() < zone.majority() {
            side = self
                .reachable(current.map_or(self.world.serving_home(shard), |owner| owner.region));
        }
        let running = self.nodes.keys().filter(|node| !is(node, Liveness::Down));
        let nodes = running.filter(|node| side.contains(&node.region));
        let nodes = nodes.map(|node| (node, is(node, Liveness::Leaving)));
        let live = LiveNodes::from_view(nodes).with_failed_over(self.failed_over.clone());
        let next = placement::owner(self.world, shard, &live);
        match current {
            // A running owner hands over only to an active core, and needs no majority for that.
            Some(current) => next.filter(|it| live.contains(it)).or_else(|| Some(current.clone())),
            None => next.filter(|it| placement::may_claim(self.world, shard, it, &live)),
        }
    }

    /// Returns the settled model after `command`.
    pub(super) fn after(&self, command: &AdminCommand) -> Self {
        use Liveness::{Active, Down, Leaving};

        let mut next = self.clone();
        match command {
            AdminCommand::Drain(target) => next.change_nodes(target, &[Active], Leaving),
            AdminCommand::Undrain(target) => next.change_nodes(target, &[Leaving], Active),
            AdminCommand::Kill(target) => {
                next.change_nodes(target, &[Active, Leaving], Down);
                next.change_replicas(target, false);
            }
            AdminCommand::KillSilently(region) => {
                return self.after(&AdminCommand::Kill(Target::Region(*region)));
            }
            AdminCommand::Restore(target) => {
                next.change_nodes(target, &[Leaving, Down], Active);
                next.change_replicas(target, true);
            }
            AdminCommand::Cut(a, b) => next.cuts.extend([(*a, *b), (*b, *a)]),
            AdminCommand::Heal(a, b) => next.cuts.retain(|it| ![(*a, *b), (*b, *a)].contains(it)),
            AdminCommand::Failover { region, .. } => {
                let shared = self.world.zones_of(*region).filter(|zone| zone.regions.len() > 1);
                next.failed_over.extend(shared.map(|zone| (zone.id, *region)));
            }
            AdminCommand::Failback(region) => next.failed_over.retain(|(_, home)| home != region),
            AdminCommand::Move { .. }
            | AdminCommand::Unpin(_)
            | AdminCommand::Residency
            | AdminCommand::Rollout
            | AdminCommand::AccountCode { .. }
            | AdminCommand::CopyFiles(_)
            | AdminCommand::EndSessions { .. }
            | AdminCommand::Compliance { .. } => {}
        }
        next.settled()
    }

    fn change_nodes(&mut self, target: &Target, from: &[Liveness], to: Liveness) {
        for (node, liveness) in &mut self.nodes {
            if target.contains(node) && from.contains(liveness) {
                *liveness = to;
            }
        }
    }

    fn change_replicas(&mut self, target: &Target, is_up: bool) {
        if let Target::Region(region) = target
            && let Some(replicas) = self.replicas.get_mut(region)
        {
            replicas.up = if is_up { replicas.total } else { 0 };
        }
    }
}
