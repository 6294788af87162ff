//! The body of `/v1/mesh`: the world, combined with the latest report of each node. A silent node
//! contributes only its name, so that stale data never appears live.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use topology::World;
use topology::placement::FailedOver;
use topology::world::{Fence, Transit};
use wire::{NodeId, RegionId, ShardId};

use super::collector::{Collector, NodeRecord};
use super::deployment::NoReport;
use super::report::{Shard, Stage, State};

pub(super) struct View<'a> {
    pub(super) world: &'a World,
    pub(super) node_reports: &'a Collector,
    /// The owner of each shard. If two cores report serving a shard, the higher epoch wins.
    pub(super) owners: BTreeMap<ShardId, (&'a NodeId, &'a Shard)>,
    pub(super) failed_over: FailedOver,
}

impl<'a> View<'a> {
    pub(super) fn new(world: &'a World, node_reports: &'a Collector) -> Self {
        let (mut claims, mut failed_over) = (Vec::new(), FailedOver::new());
        for (node, observed) in node_reports.responsive() {
            claims.extend(observed.shards.iter().map(|shard| (node, shard)));
            failed_over.extend(&observed.failed_over);
        }
        claims.sort_by_key(|(_, shard)| (shard.stage != Stage::Claiming, shard.epoch));
        let mut owners = BTreeMap::new();
        owners.extend(claims.into_iter().map(|(node, shard)| (shard.shard, (node, shard))));
        Self { world, node_reports, owners, failed_over }
    }

    pub(super) fn to_json(&self, is_cut: impl Fn(RegionId, RegionId) -> bool) -> Value {
        let regions = || self.world.regions.iter().map(|region| region.id);
        let pairs = regions().flat_map(|a| regions().filter(move |b| a != *b).map(move |b| (a, b)));
        json!({
            "world": self.world(),
            "regions": list(regions(), |region| self.region(region)),
            "nodes": list(&self.node_reports.nodes, |(node, node_reports)| self.node(node, node_reports)),
            "links": list(pairs, |(from, to)| self.link(from, to, is_cut(from, to))),
            "shards": list(self.world.all_shards(), |shard| self.shard(shard)),
            "followers": self.followers(),
        })
    }

    fn names<'r>(&self, regions: impl IntoIterator<Item = &'r RegionId>) -> Value {
        list(regions, |region| self.world.region_name(*region).into())
    }

    fn world(&self) -> Value {
        json!({
            "name": self.world.name,
            "regions": list(&self.world.regions, |region| json!({
                "name": region.name,
                "lat": region.lat,
                "lon": region.lon,
                "successors": self.names(&region.successors),
            })),
            "zones": list(&self.world.zones, |zone| json!({
                "name": zone.name,
                "regions": self.names(&zone.regions),
                "transit": match zone.transit { Transit::Allow => "allow", Transit::Deny => "deny" },
                "fence": if zone.fence == Fence::Lease { "lease" } else { "read" },
                "shards": zone.shards,
                "max_rpo_s": zone.max_rpo.map(|rpo| rpo.as_secs()),
            })),
            "tenants": list(&self.world.tenants, |tenant| json!({
                "name": tenant.id.to_string(),
                "zone": self.world.zone(tenant.zone).map(|zone| &zone.name),
                "durability": tenant.durability,
            })),
        })
    }

    fn region(&self, region: RegionId) -> Value {
        let in_region = self.owners.iter().filter(|(_, (owner, _))| owner.region == region);
        let homes: BTreeSet<_> = in_region.map(|(shard, _)| shard.home).collect();
        json!({
            "name": self.world.region_name(region),
            "state": self.region_state(region),
            "acting_for": self.names(homes.iter().filter(|home| **home != region)),
            "failed_over": self.failed_over.iter().any(|(_, home)| *home == region),
        })
    }

    fn region_state(&self, region: RegionId) -> &'static str {
        let in_region = self.node_reports.nodes.iter().filter(|(node, _)| node.region == region);
        let nodes = || in_region.clone().map(|(_, record)| record.latest.as_ref());
        if nodes().next().is_none() {
            "empty"
        } else if nodes().all(|observed| matches!(observed, Err(NoReport::Killed))) {
            "killed"
        } else if nodes().all(|observed| matches!(observed, Err(NoReport::Silent))) {
            "lost"
        } else if nodes()
            .all(|observed| observed.is_ok_and(|observed| observed.state == State::Drained))
        {
            "drained"
        } else if nodes().all(|observed| observed.is_ok_and(|observed| observed.state.is_leaving()))
        {
            "draining"
        } else if nodes().all(|observed| observed.is_ok_and(|observed| observed.ready)) {
            "up"
        } else {
            "degraded"
        }
    }

    fn node(&self, node: &NodeId, record: &NodeRecord) -> Value {
        let observed = record.latest.as_ref().ok();
        json!({
            "node": self.world.name_of(node),
            "region": self.world.region_name(node.region),
            "role": node.role,
            "version": observed.map(|observed| &observed.version),
            "minor": observed.and_then(|observed| observed.version.split('.').nth(1)?.parse::<u32>().ok()),
            "state": record.latest.as_ref().map_or_else(|reason| json!(reason), |observed| json!(observed.state)),
            "ready": observed.is_some_and(|observed| observed.ready),
            "reasons": observed.map_or(&[][..], |observed| &observed.reasons),
            "heard_ms": record.last_seen_ms,
            "sessions": observed.and_then(|observed| observed.sessions),
            "presence": observed.and_then(|observed| observed.presence),
        })
    }

    fn link(&self, from: RegionId, to: RegionId, cut: bool) -> Value {
        let in_region = self.node_reports.responsive().filter(|(node, _)| node.region == from);
        let links =
            in_region.flat_map(|(_, observed)| &observed.links).filter(|link| link.to == to);
        let best = links.min_by_key(|link| link.rank());
        let rtt_us = best.and_then(|link| link.rtt_us);
        json!({
            "from": self.world.region_name(from),
            "to": self.world.region_name(to),
            "up": rtt_us.is_some(),
            "rtt_ms": rtt_us.map(|us| f64::from(us.div_ceil(100)) / 10.0),
            "relayed_via": best.and_then(|link| Some(self.world.region_name(link.relayed_via?))),
            "cut": cut,
        })
    }

    fn shard(&self, shard: ShardId) -> Value {
        let (owner, term) = self.owners.get(&shard).copied().unzip();
        json!({
            "shard": shard.to_string(),
            "zone": self.world.zone(shard.zone).map(|zone| &zone.name),
            "home": self.world.region_name(shard.home),
            "class": shard.durability,
            "owner": owner.map(|owner| self.world.name_of(owner)),
            "stage": term.map_or(json!("unowned"), |term| json!(term.stage)),
            "epoch": term.map(|term| term.epoch),
            "committed": term.and_then(|term| term.committed),
            "projected": term.and_then(|term| term.projected),
            "forks": term.map_or(0, |term| term.forks),
            "since_ms": term.and_then(|term| term.since_ms),
        })
    }

    fn followers(&self) -> Value {
        let nodes = self.node_reports.responsive();
        let all =
            nodes.flat_map(|(node, observed)| observed.followers.iter().map(move |it| (node, it)));
        list(all, |(node, follower)| {
            json!({
                "shard": follower.shard.to_string(),
                "region": self.world.region_name(node.region),
                "node": self.world.name_of(node),
                "lacks": follower.lacks,
                "last_ts_ms": follower.last_ts_ms,
            })
        })
    }
}

fn list<T>(items: impl IntoIterator<Item = T>, entry: impl Fn(T) -> Value) -> Value {
    items.into_iter().map(entry).collect()
}
