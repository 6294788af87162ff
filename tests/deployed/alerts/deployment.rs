//! Alerts of nine processes over three Cassandra datacenters.

use std::fs;
use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, Node, REGIONS};
use hearth_stories::load::{Load, Pace};
use hearth_stories::{HANG_TIMEOUT, eventually_within};
use serde_json::json;

use super::monitor::{FAST, Monitor, target};

/// A restart takes seconds here too, so it cannot be compressed as much as a lasting fault. At this
/// speedup, the shortest alert fires after 10 s.
const RESTART_SPEEDUP: u64 = 6;
/// Recovery from an outage saturates a small machine. At this speedup, a scrape may take 3 s before
/// its node counts as down.
pub(super) const OUTAGE_SPEEDUP: u64 = 20;
/// Cassandra misses the latency objective until the JVM has warmed up.
const WARM_UP_MESSAGES: usize = 500;

pub(super) async fn monitor(deployment: &Deployment, speedup: u64) -> Option<Monitor> {
    let targets = deployment.nodes.iter().map(|node| {
        let (region, role) = (REGIONS[node.region - 1], node.name.split('/').nth(1));
        target(&node.admin(), json!({"region": region, "role": role, "instance": node.name}))
    });
    Monitor::start(&targets.collect::<Vec<_>>(), speedup).await
}

async fn light_load(deployment: &Deployment) -> Load {
    Load::start(deployment, Pace { pause: Duration::from_secs(1), ..Pace::default() }).await
}

fn renew(deployment: &Deployment, node: &Node, days: &str) {
    let out = node.name.replace('/', "-");
    let args = ["admin", "ca", "renew", "--dir", "ca", "--out", &out, "--days", days];
    let output = deployment.command(1).args(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_rolling_restart_under_load_fires_no_alert() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = light_load(&deployment).await;
    let warmed_up = || std::future::ready((load.acked() >= WARM_UP_MESSAGES).then_some(()));
    eventually_within(5 * HANG_TIMEOUT, "the warm-up", warmed_up).await;
    let Some(monitor) = monitor(&deployment, RESTART_SPEEDUP).await else { return };
    // Without a history of normal operation, the long windows would contain only the restarts. It
    // is awaited in steps, because each wait has a timeout.
    let history = "count_over_time((hearth:deliveries:rate5m > 0)[10m:1s])";
    for minutes in 1..=5 {
        monitor.until(&format!("count({history} > {minutes} * 60) == 3")).await;
        monitor.assert_only(&[]).await;
    }
    monitor.assert_silent().await;
    for node in &deployment.nodes {
        node.stop();
        node.start();
        deployment.until_healthy().await;
        load.until_acked(node.region, Instant::now()).await;
    }
    monitor.until("count(changes(process_start_time_seconds[1h]) == 1) == 9").await;
    monitor.assert_silent().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn every_dashboard_query_returns_a_series_in_a_deployment() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let Some(monitor) = monitor(&deployment, FAST).await else { return };
    monitor.assert_dashboards_have_data().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn faults_of_single_nodes_fire_their_alerts() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let Some(monitor) = monitor(&deployment, FAST).await else { return };
    let [expiring, misconfigured, unlisted, dead] =
        ["eu-west/core/1", "eu-west/core/2", "us-east/core/2", "ap-south/edge/3"]
            .map(|name| deployment.node(name));

    renew(&deployment, expiring, "2");
    let certificate_file = misconfigured.config().with_file_name("node.pem");
    let certificate = fs::read(&certificate_file).unwrap();
    fs::write(&certificate_file, "not a certificate").unwrap();
    dead.kill();
    // The node keeps a private copy of nodes.toml, and is removed from that of its peers.
    let nodes_file = deployment.dir().join("nodes.toml");
    let [nodes, config] =
        [&nodes_file, &unlisted.config()].map(|it| fs::read_to_string(it).unwrap());
    unlisted.stop();
    fs::write(unlisted.config().with_file_name("nodes.toml"), &nodes).unwrap();
    fs::write(unlisted.config(), config.replace("../nodes.toml", "nodes.toml")).unwrap();
    let others: Vec<_> =
        nodes.split("[[node]]").filter(|it| !it.contains(&unlisted.name)).collect();
    fs::write(&nodes_file, others.join("[[node]]")).unwrap();
    deployment.nodes.iter().filter(|node| node.is_alive()).for_each(Node::reload);
    unlisted.start();
    let alerts = [
        "HearthCertificateExpiring eu-west/core/1 page",
        "HearthConfigRejected eu-west/core/2 ticket",
        "HearthNodeNotAdmitted us-east/core/2 ticket",
        "HearthNodeNotReady us-east/core/2 ticket",
        "HearthNodeDown ap-south/edge/3 ticket",
        "HearthNoReadyNodes ap-south edge page",
    ];
    monitor.until_firing(&alerts).await;
    monitor.assert_only(&alerts).await;

    fs::write(&nodes_file, nodes).unwrap();
    fs::write(unlisted.config(), config).unwrap();
    fs::write(&certificate_file, certificate).unwrap();
    renew(&deployment, expiring, "90");
    for restarts in 1..=4 {
        if dead.is_alive() {
            dead.kill();
        }
        dead.start();
        let started = format!("process_start_time_seconds{{instance='{}'}}", dead.name);
        monitor.until(&format!("changes({started}[1h]) == {restarts}")).await;
    }
    monitor.until_firing(&["HearthNodeRestarting ap-south/edge/3 ticket"]).await;
    monitor.until_resolved(&alerts).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn losing_a_region_of_a_deployment_pages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let Some(monitor) = monitor(&deployment, OUTAGE_SPEEDUP).await else { return };
    deployment.nodes_of(3).for_each(Node::kill);
    let alerts = ["HearthRegionUnreachable ap-south page", "HearthShardsUnavailable global page"];
    monitor.until_firing(&alerts).await;
    monitor.assert_only(&["ap-south", alerts[1]]).await;
    deployment.repair().await;
    monitor.until_resolved(&alerts).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn losing_store_datacenters_fires_the_store_and_send_alerts() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let servers = &deployment.cluster.nodes;
    if !servers[0].is_managed() {
        return test_cluster::skip("cannot pause the servers in HEARTH_CQL");
    }
    let load = light_load(&deployment).await;
    let Some(monitor) = monitor(&deployment, OUTAGE_SPEEDUP).await else { return };

    servers[2].pause();
    let one_lost = [
        "HearthStoreUnavailable ap-south page",
        "HearthWritesStalled ap-south page",
        "HearthStoreRedundancyLost global ticket",
        "HearthReplicationLagging ap-south ticket",
    ];
    monitor.until_firing(&one_lost).await;
    monitor.until("absent(max_over_time(ALERTS{alertname='HearthQuorumLost'}[1h]))").await;

    servers[1].pause();
    let two_lost = ["HearthQuorumLost global page", "HearthSendErrorBudgetBurn 1h page"];
    monitor.until_firing(&two_lost).await;

    deployment.repair().await;
    monitor.until_resolved(&two_lost).await;
    // The servers need the CPU to replay their hints.
    drop(load);
    monitor.until("absent(ALERTS{window=''})").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_database_without_upkeep_opens_a_ticket() {
    let Some(deployment) = Deployment::healthy().await else { return };
    // Seven days last 20 seconds.
    let Some(monitor) = monitor(&deployment, 7 * 24 * 3_600 / 20).await else { return };
    monitor.until_firing(&["HearthRepairOverdue global ticket"]).await;
}
