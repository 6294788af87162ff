//! Votes in a datacenter of three Cassandra servers, and a zone that is founded with 64 shards.
//!
//! Two cores cannot run both at once. On a larger machine, `HEARTH_FULL_LAYOUT=1` gives the first
//! test three servers in every datacenter and 64 shards.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, Node, NodeRole, REGIONS};
use hearth_stories::load::{Load, Pace};
use hearth_stories::{eventually_within, http};
use test_cluster::Node as Server;
use wire::Durability;

use crate::processes::CATCH_UP_TIMEOUT;

/// Shards per home region and durability class.
const SHARDS: usize = 64;
const ALL_SHARDS: f64 = (SHARDS * REGIONS.len() * 2) as f64;

fn world(shards: usize) -> String {
    let mut world = "name = 'replicas'\n".to_owned();
    for (id, name) in (1..).zip(REGIONS) {
        writeln!(world, "[[region]]\nid = {id}\nname = '{name}'\nlat = 0.0\nlon = {id}.0").unwrap();
    }
    format!(
        "{world}[[zone]]\nid = 1\nname = 'global'\nregions = {REGIONS:?}\nshards = {shards}\n\
         [[tenant]]\nname = 'demo'\nzone = 'global'\ndurability = 'multi-region'\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: replicas"]
async fn killing_and_replacing_servers_in_a_datacenter_of_three_loses_no_messages() {
    let is_full = std::env::var("HEARTH_FULL_LAYOUT").is_ok_and(|value| value == "1");
    let (shards, sizes) = if is_full { (SHARDS, [3; 3]) } else { (2, [3, 1, 1]) };
    let deployment = Deployment::with_replicas(&world(shards), sizes);
    deployment.until_healthy().await;

    let traffic = Traffic::start(&deployment).await;
    let [first, second, third] = servers(&deployment, "dc1")[..] else { panic!("three servers") };
    traffic.survives("no fault", || ()).await;
    traffic.survives("one server is killed", || second.kill()).await;
    second.start();
    deployment.cluster.wait_ready();
    // One of the two that remain has missed writes.
    traffic.survives("another server is lost", || third.kill()).await;
    traffic.survives_takeover(&deployment).await;

    // The procedure in docs/guides/database.md.
    let since = Instant::now();
    for keyspace in deployment.keyspaces() {
        first.nodetool(&format!("repair --full --force {keyspace}"));
    }
    let _replacement = deployment.cluster.replace(third);
    traffic.until_acked("the lost server is repaired and replaced", since).await;
    traffic.survives("the local quorum needs the new server", || first.kill()).await;

    // Single-region groups would stop with their datacenter.
    let [voting, regional] = traffic.loads.try_into().ok().unwrap();
    regional.finish().await.assert_clean();
    let traffic = Traffic { loads: vec![voting] };
    let kill_datacenter = || servers(&deployment, "dc3").into_iter().for_each(Server::kill);
    traffic.survives("every commit needs its vote", kill_datacenter).await;
    traffic.survives_takeover(&deployment).await;
    for load in traffic.loads {
        load.finish().await.assert_clean();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: replicas"]
async fn a_zone_of_64_shards_starts_idles_cheaply_and_survives_the_loss_of_a_core() {
    let deployment = Deployment::with_replicas(&world(SHARDS), [1; 3]);
    let started = Instant::now();
    for core in deployment.nodes_with(NodeRole::Core) {
        until_ready(core).await;
    }
    deployment.until_healthy().await;
    println!("{ALL_SHARDS} shards were served after {:.1?}", started.elapsed());
    an_idle_shard_makes_few_store_operations(&deployment).await;
    let traffic = Traffic::start(&deployment).await;
    traffic.survives("no fault", || ()).await;
    traffic.survives_takeover(&deployment).await;
    for load in traffic.loads {
        load.finish().await.assert_clean();
    }
}

/// Polls slowly, because the status lists every shard.
async fn until_ready(core: &Node) {
    eventually_within(CATCH_UP_TIMEOUT, "a core to be ready", || async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        (core.status().await.ok()?["ready"] == true).then_some(())
    })
    .await;
}

fn servers<'a>(deployment: &'a Deployment, datacenter: &str) -> Vec<&'a Server> {
    deployment.cluster.nodes.iter().filter(|server| server.datacenter == datacenter).collect()
}

/// Loads of different durability classes, with the `multi-region` one first.
struct Traffic {
    loads: Vec<Load>,
}

impl Traffic {
    async fn start(deployment: &Deployment) -> Self {
        let mut loads = Vec::new();
        for durability in [Durability::MultiRegion, Durability::Region] {
            let pace = Pace { writers: 1, pause: Duration::from_secs(1), durability };
            loads.push(Load::start(deployment, pace).await);
        }
        Self { loads }
    }

    async fn survives(&self, fault: &str, inject: impl FnOnce()) {
        let since = Instant::now();
        inject();
        self.until_acked(fault, since).await;
    }

    /// Kills and restarts the owner of the voting group in the first region.
    async fn survives_takeover(&self, deployment: &Deployment) {
        let shard = self.loads[0].groups[0].shard();
        let owner = deployment.owner(&shard).await;
        self.survives("a core is killed", || owner.kill()).await;
        let since = Instant::now();
        owner.start();
        until_ready(owner).await;
        self.until_acked("the core returns", since).await;
    }

    /// Waits until every writer has had several further messages acknowledged.
    async fn until_acked(&self, fault: &str, since: Instant) {
        let homes = 1..=REGIONS.len();
        for _ in 0..3 {
            let round = Instant::now();
            for load in &self.loads {
                for home in homes.clone() {
                    load.until_acked(home, round).await;
                }
            }
        }
        let pause = |load: &Load| homes.clone().map(|home| load.longest_stall(home, since)).max();
        let pauses: Vec<_> = self.loads.iter().filter_map(pause).collect();
        println!("{fault}: longest pauses {pauses:.1?} in {:.0?}", since.elapsed());
    }
}

/// An idle shard reads its fence once per second, which serves as the clock.
async fn an_idle_shard_makes_few_store_operations(deployment: &Deployment) {
    eventually_within(CATCH_UP_TIMEOUT, "a period with few operations", || async {
        let (before, started) = (operations(deployment).await, Instant::now());
        tokio::time::sleep(Duration::from_secs(10)).await;
        let mut rates = operations(deployment).await;
        for (name, count) in &mut rates {
            *count -= before.get(name).unwrap_or(&0.0);
            *count /= ALL_SHARDS * started.elapsed().as_secs_f64();
        }
        rates.retain(|_, rate| *rate > 0.0);
        let all: f64 = rates.values().sum();
        println!("{all:.2} store operations per idle shard and second: {rates:.2?}");
        let fences = rates.iter().filter(|(name, _)| name.contains("fence"));
        let fences: f64 = fences.map(|(_, rate)| rate).sum();
        (all < 3.0 * fences.min(1.0)).then_some(())
    })
    .await;
}

/// Returns the number of store operations of all cores, by their labels.
async fn operations(deployment: &Deployment) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    for core in deployment.nodes_with(NodeRole::Core) {
        for (name, count) in http::series(&core.admin()).await {
            if let Some(labels) = name.strip_prefix("hearth_store_requests_total") {
                *all.entry(labels.replace('"', "")).or_default() += count;
            }
        }
    }
    all
}
