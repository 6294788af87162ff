//! Benchmarks a deployment of real processes over three Cassandra datacenters.
//!
//! The control is a pair of raw CQL statements that write a log row and read a fence, using the
//! same driver, consistency level and servers. It shows the cost of the storage operations without
//! sequencing, fencing or acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hearth_bench::load::Pace;
use hearth_bench::samples::Samples;
use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::http;
use scylla::client::execution_profile::ExecutionProfile;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::policies::load_balancing::DefaultPolicy;
use scylla::statement::Consistency;
use scylla::statement::prepared::PreparedStatement;

use crate::rounds::{Clients, ROUND};
use crate::{machine, median};

const ROUNDS: usize = 5;
const CONCURRENCY: usize = 64;
/// Size in bytes of a log frame that contains one benchmark message.
const FRAME: usize = 400;
const KEYSPACE: &str = "bench_control";

/// Pause between messages that is long enough for the previous message's background work to finish.
const PAUSE: Duration = Duration::from_millis(150);

/// Measures one sender, 64 concurrent senders, and the duration of takeovers.
pub(crate) fn run() {
    let Some(deployment) = Deployment::start() else { return };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(deployment.repair());
    println!("deployed: {ROUNDS} rounds of {ROUND:?}; {}", machine());
    let bare = runtime.block_on(Bare::prepare(&deployment));
    one_sender(&deployment, &runtime, &bare, Duration::ZERO);
    one_sender(&deployment, &runtime, &bare, PAUSE);
    many_senders(&deployment, &runtime, &bare);
    takeovers(&deployment, &runtime, &bare);
    runtime.block_on(bare.drop_keyspace());
}

/// Compares a core's append, fence read and acknowledgement with the two raw statements. Sends one
/// message at a time, `pause` apart.
fn one_sender(
    deployment: &Deployment,
    runtime: &tokio::runtime::Runtime,
    bare: &Arc<Bare>,
    pause: Duration,
) {
    let mut senders = Clients::senders(runtime, deployment.dir(), &deployment.edges_from(1)[0], 1);
    let pace = if pause.is_zero() {
        Pace::Closed { window: 1 }
    } else {
        Pace::Open { rate: 1.0 / pause.as_secs_f64() }
    };
    let (mut control, mut commits, mut acks) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        control.push(runtime.block_on(bare.round(1, pause)).mean_ms);
        let before = runtime.block_on(Sum::scrape(deployment, "hearth_commit_seconds"));
        let acked = runtime.block_on(senders.run(pace, ROUND));
        let after = runtime.block_on(Sum::scrape(deployment, "hearth_commit_seconds"));
        commits.push((after - before).mean() * 1_000.0);
        acks.push(acked.complete.mean().unwrap());
    }
    let (control, commit, ack) = (median(control), median(commits), median(acks));
    println!(
        "  sequential, {pause:?} apart: commit {commit:.2} ms ({:.2}x), ack {ack:.2} ms ({:.2}x), \
         two raw statements {control:.2} ms",
        commit / control,
        ack / control
    );
}

/// Measures acknowledged messages per second, and the CPU time that the nodes spend on them.
fn many_senders(deployment: &Deployment, runtime: &tokio::runtime::Runtime, bare: &Arc<Bare>) {
    let mut senders =
        Clients::senders(runtime, deployment.dir(), &deployment.edges_from(1)[0], CONCURRENCY);
    let cpu = || deployment.nodes.iter().map(|node| node.cpu_seconds()).sum::<f64>();
    let (mut control, mut rates, mut costs, mut p99s) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        control.push(runtime.block_on(bare.round(CONCURRENCY, Duration::ZERO)).per_s);
        let acked = runtime.block_on(senders.round(ROUND, cpu));
        rates.push(acked.acks_per_s);
        p99s.push(acked.p99_ms);
        costs.push(acked.cpu_ms_per_1000);
    }
    let (control, rate) = (median(control), median(rates));
    println!(
        "  {CONCURRENCY} concurrent: {rate:.0} acks/s ({:.2}x), p99 {:.1} ms, {:.0} CPU ms per 1,000; \
         {control:.0} pairs of raw statements/s",
        rate / control,
        median(p99s),
        median(costs)
    );
}

/// Restarts each core gracefully, so that its shards move to other cores and back. Takeover
/// durations come from the cores' metrics.
fn takeovers(deployment: &Deployment, runtime: &tokio::runtime::Runtime, bare: &Arc<Bare>) {
    let round_trip = runtime.block_on(bare.round(1, Duration::ZERO)).mean_ms / 2.0;
    for core in deployment.nodes_with(NodeRole::Core) {
        core.stop();
        core.start();
        runtime.block_on(deployment.until_healthy());
    }
    let all = runtime.block_on(Sum::scrape(deployment, "hearth_takeover_seconds"));
    let mean = all.mean() * 1_000.0;
    println!(
        "  mean of {:.0} takeovers: {mean:.1} ms, {:.1} raw statements",
        all.count,
        mean / round_trip
    );
    println!("\n  steps of a takeover:");
    for step in
        ["prepare", "read_lease", "claim", "fence", "marks", "tail", "rewrite", "seal", "project"]
    {
        let step_sum = runtime.block_on(Sum::scrape(
            deployment,
            &format!("hearth_takeover_step_seconds{{step=\"{step}\"}}"),
        ));
        if step_sum.count > 0.0 {
            let mean = step_sum.mean() * 1_000.0;
            println!(
                "    {step:<12} {mean:>8.1} ms  {:>5.1} raw statements  {:>4.0} times",
                mean / round_trip,
                step_sum.count
            );
        }
    }
}

/// Sum and count of a histogram, added up over all running cores.
#[derive(Clone, Copy)]
struct Sum {
    sum: f64,
    count: f64,
}

impl Sum {
    /// Reads the metric `name`, which may include labels: `name{labels}`.
    async fn scrape(deployment: &Deployment, name: &str) -> Self {
        let (base, labels) = name
            .split_once('{')
            .map_or((name, String::new()), |(base, labels)| (base, format!("{{{labels}")));
        let mut all = Self { sum: 0.0, count: 0.0 };
        for core in deployment.nodes_with(NodeRole::Core) {
            let response = http::request("GET", &core.admin(), "/metrics", None, "").await.unwrap();
            let text = response.body.as_str().unwrap_or_default().to_owned();
            let value = |suffix: &str| {
                let start = format!("{base}_{suffix}{labels} ");
                text.lines()
                    .find_map(|line| line.strip_prefix(&start))
                    .map_or(0.0, |value| value.parse::<f64>().unwrap())
            };
            all.sum += value("sum");
            all.count += value("count");
        }
        all
    }

    fn mean(self) -> f64 {
        self.sum / self.count
    }
}

impl std::ops::Sub for Sum {
    type Output = Self;
    fn sub(self, before: Self) -> Self {
        Self { sum: self.sum - before.sum, count: self.count - before.count }
    }
}

/// The control. Writes a row and reads a fence, both at `QUORUM`, with the first region's server as
/// coordinator.
struct Bare {
    session: Session,
    append: PreparedStatement,
    fence: PreparedStatement,
    slot: AtomicI64,
}

struct Pairs {
    mean_ms: f64,
    per_s: f64,
}

impl Bare {
    async fn prepare(deployment: &Deployment) -> Arc<Self> {
        let first = &deployment.cluster.nodes[0];
        let policy = DefaultPolicy::builder()
            .prefer_datacenter(first.datacenter.clone())
            .token_aware(false)
            .build();
        let profile = ExecutionProfile::builder()
            .load_balancing_policy(policy)
            .consistency(Consistency::Quorum)
            .build();
        let session = SessionBuilder::new()
            .known_node_addr(first.address)
            .default_execution_profile_handle(profile.into_handle())
            .build()
            .await
            .unwrap();
        let replicas: Vec<String> = deployment
            .cluster
            .nodes
            .iter()
            .map(|node| format!("'{}': 1", node.datacenter))
            .collect();
        for statement in [
            format!("DROP KEYSPACE IF EXISTS {KEYSPACE}"),
            format!(
                "CREATE KEYSPACE {KEYSPACE} WITH replication = {{'class': 'NetworkTopologyStrategy', {}}}",
                replicas.join(", ")
            ),
            format!(
                "CREATE TABLE {KEYSPACE}.log (shard int, chunk bigint, slot bigint, frame blob, PRIMARY KEY ((shard, chunk), slot))"
            ),
            format!("CREATE TABLE {KEYSPACE}.fence (shard int PRIMARY KEY, epoch bigint)"),
            format!("INSERT INTO {KEYSPACE}.fence (shard, epoch) VALUES (1, 1)"),
        ] {
            session.query_unpaged(statement, ()).await.unwrap();
        }
        session.await_schema_agreement().await.unwrap();
        let append = session.prepare(format!(
            "UPDATE {KEYSPACE}.log SET frame = ? WHERE shard = 1 AND chunk = ? AND slot = ?"
        ));
        let append = append.await.unwrap();
        let fence = session
            .prepare(format!("SELECT epoch FROM {KEYSPACE}.fence WHERE shard = 1"))
            .await
            .unwrap();
        Arc::new(Self { session, append, fence, slot: AtomicI64::new(0) })
    }

    /// Runs `concurrency` concurrent loops of statement pairs, with a pause of `pause` after each
    /// pair.
    async fn round(self: &Arc<Self>, concurrency: usize, pause: Duration) -> Pairs {
        let started_at = Instant::now();
        let loops: Vec<_> = (0..concurrency)
            .map(|_| tokio::spawn(Self::pairs(Arc::clone(self), started_at, pause)))
            .collect();
        let mut latencies = Samples::default();
        for pairs in loops {
            latencies.add(&pairs.await.unwrap());
        }
        let per_s = latencies.len() as f64 / started_at.elapsed().as_secs_f64();
        Pairs { mean_ms: latencies.mean().unwrap(), per_s }
    }

    async fn pairs(self: Arc<Self>, started_at: Instant, pause: Duration) -> Samples {
        let frame = vec![1u8; FRAME];
        let mut latencies = Samples::default();
        while started_at.elapsed() < ROUND {
            let slot = self.slot.fetch_add(1, Relaxed);
            let sent_at = Instant::now();
            self.session.execute_unpaged(&self.append, (&frame, slot / 4_096, slot)).await.unwrap();
            self.session.execute_unpaged(&self.fence, ()).await.unwrap();
            latencies.record(sent_at.elapsed());
            tokio::time::sleep(pause).await;
        }
        latencies
    }

    async fn drop_keyspace(&self) {
        self.session.query_unpaged(format!("DROP KEYSPACE {KEYSPACE}"), ()).await.unwrap();
    }
}
