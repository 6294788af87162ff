//! Measures recovery by sampling the live cores: when the loss of a region is detected, when its
//! shards are served again, how much data is at risk, and how many sends are waiting.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use conversation::log::LogFrame;
use core_region::Core;
use mesh::Mesh;
use wire::change::Event;
use wire::command::message_id;
use wire::{Durability, NodeId, NodeRole, RegionId, ShardId, ZoneId};

use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::ledger::Ledger;

/// Sampling interval.
pub const OBSERVE_INTERVAL: Duration = Duration::from_millis(20);

/// Time allowed for a claim to finish if it started before its core was isolated.
const ISOLATION_GRACE: Duration = Duration::from_secs(1);

/// The durability class and zone of a conversation.
pub type DurabilityScope = (Durability, ZoneId);

/// The loss or drain of a region, as observed by the other regions.
#[derive(Clone, Debug)]
pub struct RegionOutage {
    pub region: RegionId,
    /// Whether the region was drained rather than killed.
    pub is_drain: bool,
    /// Start of the outage, in virtual milliseconds since the start of the run.
    pub from_ms: u64,
    pub to_ms: Option<u64>,
    /// Time at which every live core in the other regions had detected the outage.
    pub detected_ms: Option<u64>,
    /// Time at which other regions served all of the region's multi-region shards.
    pub served_ms: Option<u64>,
    /// Number of acknowledged messages stored only in this region, and the age of the oldest in
    /// milliseconds.
    pub at_risk: BTreeMap<DurabilityScope, (u64, u64)>,
}

/// The start of a shard's term.
pub struct Takeover {
    pub shard: ShardId,
    pub by: NodeId,
    /// Virtual milliseconds since the start of the run.
    pub at_ms: u64,
}

/// An active fault that isolates a core or makes a node send false gossip.
struct MembershipFault {
    /// The isolated core, or `None` for false gossip.
    isolated: Option<NodeId>,
    since: Duration,
}

impl MembershipFault {
    /// Returns whether it is illegitimate for `node` to start a term now. A claim that was in
    /// progress when the core was isolated may still finish.
    fn forbids_takeover(&self, node: &NodeId, now: Duration) -> bool {
        let applies = self.isolated.as_ref().is_none_or(|isolated| isolated == node);
        applies && now > self.since + ISOLATION_GRACE
    }
}

#[derive(Default)]
pub struct Observer {
    /// The region outages so far.
    pub outages: Vec<RegionOutage>,
    /// Number of unacknowledged sends at the end of each second of the load.
    pub waiting: Vec<u64>,
    terms: BTreeMap<ShardId, u64>,
    /// The start of each term, excluding the first term of each shard.
    pub takeovers: Vec<Takeover>,
    /// Takeovers from a live owner that were caused by an isolated core or false gossip. They are
    /// violations only in scenarios without other faults.
    pub illegitimate_takeovers: Vec<String>,
    membership_faults: Vec<MembershipFault>,
    /// The peak number of tasks on any node, and that node's name.
    pub peak_tasks: (usize, String),
}

impl Observer {
    /// Records the loss or drain of a region. Call this before injecting the fault.
    pub fn begin_outage(
        &mut self,
        cluster: &Cluster,
        ledger: &Ledger,
        region: RegionId,
        is_drain: bool,
    ) {
        let at_risk = if is_drain { BTreeMap::new() } else { at_risk(cluster, ledger, region) };
        for ((class, _), (count, _)) in &at_risk {
            if *class == Durability::MultiRegion && *count > 0 {
                let detail =
                    format!("{count} acknowledged multi-region messages exist in only one region");
                ledger.record_violation("durability", millis(cluster.now()), detail);
            }
        }
        self.outages.push(RegionOutage {
            region,
            is_drain,
            from_ms: millis(cluster.now()),
            to_ms: None,
            detected_ms: None,
            served_ms: None,
            at_risk,
        });
    }

    /// Records that a region has returned.
    pub fn end_outage(&mut self, now: Duration, region: RegionId) {
        for outage in self
            .outages
            .iter_mut()
            .filter(|outage| outage.region == region && outage.to_ms.is_none())
        {
            outage.to_ms = Some(millis(now));
        }
    }

    /// Samples the task counts, terms and recovery progress of the cluster.
    pub fn sample(&mut self, cluster: &Cluster) {
        let now_ms = millis(cluster.now());
        if let Some((tasks, node)) = cluster.most_tasks()
            && tasks > self.peak_tasks.0
        {
            self.peak_tasks = (tasks, node.to_string());
        }
        self.count_terms(cluster);
        for outage in self.outages.iter_mut().filter(|outage| outage.to_ms.is_none()) {
            if outage.detected_ms.is_none() && is_detected(cluster, outage) {
                outage.detected_ms = Some(now_ms);
            }
            if outage.served_ms.is_none() && is_served_elsewhere(cluster, outage.region) {
                outage.served_ms = Some(now_ms);
            }
        }
    }

    fn count_terms(&mut self, cluster: &Cluster) {
        for (node, _, core) in cluster.cores() {
            for shard in core.status().serving() {
                let last = self.terms.entry(shard.shard).or_insert(shard.epoch);
                // A replaced owner may still report its old epoch.
                if *last >= shard.epoch {
                    continue;
                }
                *last = shard.epoch;
                let at_ms = millis(cluster.now());
                self.takeovers.push(Takeover { shard: shard.shard, by: node.clone(), at_ms });
                if self
                    .membership_faults
                    .iter()
                    .any(|membership_fault| membership_fault.forbids_takeover(node, cluster.now()))
                {
                    self.illegitimate_takeovers
                        .push(format!("{node} took over {} from a live owner", shard.shard));
                }
            }
        }
    }

    /// Records the start or end of a [`Fault::Isolate`] or [`Fault::FalseGossip`]. Ignores other
    /// faults.
    pub fn record_membership_fault(&mut self, fault: &Fault, now: Duration, is_active: bool) {
        let isolated = match fault {
            Fault::Isolate { node } => Some(node.clone()),
            Fault::FalseGossip { .. } => None,
            _ => return,
        };
        if is_active {
            self.membership_faults.push(MembershipFault { isolated, since: now });
        } else if let Some(n) =
            self.membership_faults.iter().position(|active| active.isolated == isolated)
        {
            self.membership_faults.remove(n);
        }
    }
}

/// Returns the shards that no core serves.
#[must_use]
pub fn unserved(cluster: &Cluster) -> Vec<ShardId> {
    without_owner(cluster, cluster.world.all_shards(), |_| true)
}

/// Returns the shards that still have changes to salvage.
#[must_use]
pub fn forked(cluster: &Cluster) -> Vec<ShardId> {
    let forked_shards = |(_, _, core): (&NodeId, Mesh, Core)| {
        let status = core.status();
        status
            .serving()
            .filter(|shard| shard.forks > 0)
            .map(|shard| shard.shard)
            .collect::<Vec<_>>()
    };
    cluster.cores().flat_map(forked_shards).collect()
}

/// Returns those of `shards` that no core serves in the regions selected by `include`.
fn without_owner(
    cluster: &Cluster,
    mut shards: Vec<ShardId>,
    include: impl Fn(RegionId) -> bool,
) -> Vec<ShardId> {
    for (_, _, core) in cluster.cores().filter(|(node, _, _)| include(node.region)) {
        let status = core.status();
        shards.retain(|shard| !status.serving().any(|served| served.shard == *shard));
    }
    shards
}

/// Describes the tasks that have panicked on cores.
#[must_use]
pub fn panicked(cluster: &Cluster) -> Vec<String> {
    let panicked_tasks = |(node, _, core): (&NodeId, Mesh, Core)| {
        core.status()
            .panicked
            .into_iter()
            .map(move |task| format!("{task} on {node}"))
            .collect::<Vec<_>>()
    };
    cluster.cores().flat_map(panicked_tasks).collect()
}

/// Returns whether other regions have live cores and all of them have detected the outage.
fn is_detected(cluster: &Cluster, outage: &RegionOutage) -> bool {
    let lost_nodes = cluster.nodes_of(outage.region);
    let mut others = cluster.cores().filter(|(node, _, _)| node.region != outage.region).peekable();
    others.peek().is_some()
        && others.all(|(_, mesh, _)| {
            let membership = mesh.membership();
            let membership = membership.borrow();
            !lost_nodes
                .iter()
                .any(|node| node.role == NodeRole::Core && membership.is_serving(node))
        })
}

fn is_served_elsewhere(cluster: &Cluster, region: RegionId) -> bool {
    let mut shards = cluster.resources.world.shards_homed_in(region);
    shards.retain(|shard| cluster.world.durability_of(shard) == Durability::MultiRegion);
    without_owner(cluster, shards, |other| other != region).is_empty()
}

/// Returns the number of acknowledged messages stored only on this region's replica, and the age of
/// the oldest. Messages are compared by ID, because one may appear in several frames if a frame was
/// voided.
fn at_risk(
    cluster: &Cluster,
    ledger: &Ledger,
    region: RegionId,
) -> BTreeMap<DurabilityScope, (u64, u64)> {
    let others = cluster.resources.world.regions.iter().filter(|other| other.id != region);
    let elsewhere: HashSet<String> =
        others.flat_map(|other| messages_at(cluster, other.id)).map(|(id, ..)| id).collect();
    let mut unreplicated: BTreeMap<String, (DurabilityScope, u64)> = BTreeMap::new();
    for (id, scope, ts_ms) in messages_at(cluster, region) {
        if !elsewhere.contains(&id) && ledger.is_acked(&id) {
            unreplicated.insert(id, (scope, ts_ms));
        }
    }
    let now_ms = millis(crate::machine::EPOCH + cluster.now());
    let mut at_risk: BTreeMap<DurabilityScope, (u64, u64)> = BTreeMap::new();
    for (scope, ts_ms) in unreplicated.into_values() {
        let (count, oldest_ms) = at_risk.entry(scope).or_default();
        *count += 1;
        *oldest_ms = (*oldest_ms).max(now_ms.saturating_sub(ts_ms));
    }
    at_risk
}

fn messages_at(cluster: &Cluster, region: RegionId) -> Vec<(String, DurabilityScope, u64)> {
    let mut messages = Vec::new();
    for frame in
        cluster.store.frames_at(region).iter().filter_map(|frame| LogFrame::from_bytes(frame).ok())
    {
        for change in &frame.changes {
            if let Event::Message(message) = &change.event {
                let id = message_id(&change.conversation, message).to_string();
                let shard = change.conversation.shard;
                messages.push((id, (cluster.world.durability_of(&shard), shard.zone), frame.ts_ms));
            }
        }
    }
    messages
}

/// Converts a duration to whole milliseconds.
#[must_use]
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
