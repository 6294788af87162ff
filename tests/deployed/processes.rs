//! Fault tests on a real deployment of nine processes and three Cassandra datacenters. Nodes and
//! servers are killed, paused or partitioned under load. Every test checks that no acknowledged
//! message is lost, duplicated or reordered, both in the live events and in the history of every
//! region.

use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, DeploymentGuard, Node, NodeRole, REGIONS, world};
use hearth_stories::e2ee::{Offline, approve_commit_and_send};
use hearth_stories::load::{Load, Pace};
use hearth_stories::soak::{self, Until};
use hearth_stories::user::User;
use hearth_stories::{HANG_TIMEOUT, app, eventually, eventually_within};
use serde_json::{Value, json};
use test_cluster::Network;
use wire::Durability;

use crate::losses::Survivors;

/// Maximum time for a region to replicate the changes it missed, even on a busy machine.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

fn ids<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<String> {
    nodes.into_iter().map(|node| node.name.clone()).collect()
}

/// Prints how long the writers of each group were stalled, and the takeover of the group's shard if
/// there was one.
fn print_pauses(
    fault: &str,
    deployment: &Deployment,
    load: &Load,
    since: Instant,
    trace: &hearth_stories::deployment::Trace,
    dead: &[String],
) {
    for room in &load.groups {
        let pause = load.longest_stall(room.home, since);
        let home = REGIONS[room.home - 1];
        match deployment.takeover(trace, &room.shard(), dead) {
            Some(takeover) => println!(
                "{fault}: the group of {home} paused for {pause:.2?}; its shard: {takeover}"
            ),
            None => {
                println!("{fault}: the group of {home} paused for {pause:.2?}; no takeover")
            }
        }
    }
}

/// Returns a deployment whose store servers may be killed and paused. Returns `None` and reports a
/// skipped test on an external cluster.
pub(crate) async fn with_managed_servers() -> Option<DeploymentGuard> {
    let deployment = Deployment::healthy().await?;
    if !deployment.cluster.nodes[0].is_managed() {
        test_cluster::skip("cannot kill or pause the servers in HEARTH_CQL");
        return None;
    }
    Some(deployment)
}

async fn until_all_acked(load: &Load, since: Instant) {
    for room in &load.groups {
        load.until_acked(room.home, since).await;
    }
}

/// Waits until every group has had enough messages acknowledged during the fault to show that it
/// lasted longer than a lease.
async fn until_acked_during_fault(load: &Load, since: Instant) {
    let messages = if Pace::is_saturating() { 150 } else { 70 };
    for room in &load.groups {
        eventually("messages acknowledged during the fault", || async {
            (load.acked_since(room.home, since) >= messages).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: cassandra"]
async fn killing_the_owner_of_a_shard_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let owner = deployment.owner(&load.groups[0].shard()).await;
    let trace = deployment.trace();
    owner.kill();
    let killed = Instant::now();
    until_all_acked(&load, killed).await;
    print_pauses("an owner was killed", &deployment, &load, killed, &trace, &ids([owner]));
    let next = deployment.owner(&load.groups[0].shard()).await;
    assert_eq!(next.region, owner.region, "the shard stays in its region while the region is up");
    owner.start();
    deployment.until_healthy().await;
    load.finish().await.assert_clean();
    Box::pin(devices_in_two_regions_exchange_encrypted_messages(&deployment)).await;
    Box::pin(an_application_finds_lists_and_freezes_its_groups(&deployment)).await;
}

async fn an_application_finds_lists_and_freezes_its_groups(deployment: &Deployment) {
    let [near, far] = [1, 2].map(|region| {
        User::with_token(deployment.edges_from(region).remove(0), app::token("demo", "app:"))
    });
    let mut entries = Vec::new();
    for durability in ["multi-region", "region"] {
        let order = json!({
            "name": "order",
            "members": ["buyer"],
            "external_id": durability,
            "durability": durability,
        });
        let id = near.create_group(order.clone()).await;
        let again = far.request("POST", "/v1/groups", order).await;
        assert_eq!((again.status, &again.body["conversation_id"]), (200, &json!(id)));
        far.request_ok("PATCH", &format!("/v1/groups/{id}"), json!({"frozen": true})).await;
        assert_eq!(near.acting_as("buyer").try_send(&id).await, "forbidden");
        let mut found = far.get(&format!("/v1/conversations?external_id={durability}")).await;
        entries.push(found["conversations"][0].take());
    }
    eventually("each group once in the list", || async {
        let listed = far.list("/v1/conversations?limit=4", "conversations").await;
        let count = |entry| listed.iter().filter(|it| *it == entry).count();
        entries.iter().all(|entry| count(entry) == 1).then_some(())
    })
    .await;
}

async fn devices_in_two_regions_exchange_encrypted_messages(deployment: &Deployment) {
    let now_ms = tasks::clock::unix_ms();
    let device = |n: usize| {
        let user = format!("e2ee-{now_ms}-{n}");
        let token = deployment.token("demo", &user, &[]);
        Offline::with_token(deployment.edges_from(n + 1), &user, token)
    };
    Box::pin(approve_commit_and_send(device)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn killing_all_cores_of_a_region_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let cores: Vec<&Node> =
        deployment.nodes_of(1).filter(|node| node.role == NodeRole::Core).collect();
    let trace = deployment.trace();
    cores.iter().for_each(|core| core.kill());
    let killed = Instant::now();
    until_all_acked(&load, killed).await;
    print_pauses(
        "a region's cores were killed",
        &deployment,
        &load,
        killed,
        &trace,
        &ids(cores.iter().copied()),
    );
    assert_eq!(
        deployment.owner(&load.groups[0].shard()).await.region,
        2,
        "the first successor region takes over"
    );
    cores.iter().for_each(|core| core.start());
    deployment.until_healthy().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn every_surviving_node_reports_the_loss_of_a_region_and_its_datacenter() {
    let Some(deployment) = with_managed_servers().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let survivors = Survivors::capture(&deployment).await;
    let dead = ids(deployment.nodes_of(1));
    let trace = deployment.trace();
    deployment.nodes_of(1).for_each(Node::kill);
    deployment.cluster.nodes[0].kill();
    let killed = Instant::now();
    until_all_acked(&load, killed).await;
    print_pauses("a region was killed", &deployment, &load, killed, &trace, &dead);
    survivors.assert_loss_reported().await;
    deployment.repair().await;
    survivors.assert_recovery_reported().await;
    load.finish().await.assert_clean();
}

/// With single-region durability, only the messages that the lost region had not yet replicated go
/// missing. They are restored later, marked as recovered.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: cassandra"]
async fn an_operator_fails_over_a_killed_region_and_its_unreplicated_messages_are_recovered() {
    let Some(deployment) = with_managed_servers().await else { return };
    let load =
        Load::start(&deployment, Pace { durability: Durability::Region, ..Pace::default() }).await;
    let shard = load.groups[0].shard();
    let is_partitioned = deployment.hosts.can_partition();
    if is_partitioned {
        // From here on no data leaves the region, not even from kernel buffers after a process has
        // died.
        [2, 3].iter().for_each(|other| deployment.hosts.cut(1, *other, Network::Store));
        let cut = Instant::now();
        let has_acks = || async { (load.acked_since(1, cut) >= 10).then_some(()) };
        eventually("acks of unreplicated messages", has_acks).await;
    }
    let trace = deployment.trace();
    deployment.nodes_of(1).for_each(Node::kill);
    deployment.cluster.nodes[0].kill();
    let killed = Instant::now();
    let core = deployment.node("us-east/core/1");
    let shard_report = |response: &Value| {
        let shards = response["shards"].as_array().cloned().unwrap_or_default();
        shards
            .into_iter()
            .find(|shard_report| shard_report["shard"] == shard)
            .unwrap_or_else(|| panic!("{response}"))
    };
    // The command is issued before the loss is detected, and is rejected once it has been detected.
    let (response, done) =
        deployment.admin_command(core, &["region", "failover", REGIONS[0]]).await;
    assert!(!done && response["decided"] == false, "{response}");
    let reported = shard_report(&response);
    assert_eq!(deployment.owners(&shard).await.len(), 0, "nothing is decided");
    println!(
        "a region with a single-region shard was killed; reported to the operator {:.2?} \
         later: {reported}",
        killed.elapsed()
    );
    let decided_at = Instant::now();
    let (response, done) =
        deployment.admin_command(core, &["region", "failover", REGIONS[0], "--accept-loss"]).await;
    assert!(done && response["planned"] == false, "{response}");
    println!("failed over in {:.2?}", decided_at.elapsed());
    until_all_acked(&load, killed).await;
    println!(
        "its writers paused for {:.2?}, of which the operator took {:.2?}",
        load.longest_stall(1, killed),
        decided_at - killed
    );
    print_pauses(
        "a region was failed over",
        &deployment,
        &load,
        killed,
        &trace,
        &ids(deployment.nodes_of(1)),
    );
    deployment.restart_all();
    let revived = Instant::now();
    deployment.until_salvaged().await;
    println!("salvaged {:.2?} after the region came back", revived.elapsed());
    let failback_at = Instant::now();
    // A freshly started server may stall for seconds, which makes the command fail. Retry as an
    // operator would, because all later tests need this region.
    eventually_within(HANG_TIMEOUT * 2, "the failback", || async {
        let (response, done) =
            deployment.admin_command(core, &["region", "failback", REGIONS[0]]).await;
        println!("failback: {response}");
        done.then_some(())
    })
    .await;
    println!("failed back in {:.2?}", failback_at.elapsed());
    until_all_acked(&load, failback_at).await;
    println!("its writers paused for {:.2?}", load.longest_stall(1, failback_at));
    deployment.until_healthy().await;
    let outcome = load.finish().await;
    outcome.assert_clean();
    let number = |field: &str| reported[field].as_u64();
    let frames_min = usize::try_from(number("missing_frames_min").unwrap()).unwrap();
    assert!(
        outcome.recovered >= frames_min,
        "recovered {} messages, expected at least {frames_min}",
        outcome.recovered
    );
    if is_partitioned {
        let first = outcome.missing_since_ms.expect("some messages were missing");
        let since = number("since_ms").expect("some messages had been replicated");
        assert!(
            first >= since,
            "a message sequenced at {first} is missing, but the loss was reported to start \
             at {since}"
        );
    }
}

/// With single-region durability, a move waits until every region has replicated it, so no move can
/// start while a region is down.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_single_region_conversation_can_move_but_not_while_a_region_is_down() {
    let Some(deployment) = with_managed_servers().await else { return };
    let load =
        Load::start(&deployment, Pace { durability: Durability::Region, ..Pace::default() }).await;
    let conversation = load.groups[0].conversation.to_string();
    let core = deployment.node("us-east/core/1");
    let request_move = async |to: &str| {
        deployment.admin_command(core, &["conversation", "move", &conversation, "--to", to]).await
    };
    let is_lagging = |response: &Value| {
        response.as_str().is_some_and(|reason| reason.contains("not every region"))
    };
    let move_to = async |to: &str| {
        let since = Instant::now();
        // Followers may still lag because of earlier tests. The move is then rejected with a
        // request to wait.
        let response = eventually_within(CATCH_UP_TIMEOUT, "every region to catch up", || async {
            let (response, is_done) = request_move(to).await;
            assert!(is_done || is_lagging(&response), "{response}");
            is_done.then_some(response)
        })
        .await;
        assert_eq!(response["region"], to, "{response}");
        let took = since.elapsed();
        until_all_acked(&load, Instant::now()).await;
        println!(
            "moved to {to} in {took:.2?}: its writers paused for {:.2?}",
            load.longest_stall(1, since)
        );
    };
    move_to(REGIONS[1]).await;
    move_to(REGIONS[2]).await;
    deployment.nodes_of(1).for_each(Node::kill);
    deployment.cluster.nodes[0].kill();
    let killed = Instant::now();
    let (response, is_done) = request_move(REGIONS[1]).await;
    assert!(!is_done && is_lagging(&response), "{response}");
    println!("rejected after {:.2?}: {response}", killed.elapsed());
    // Writes continue at the current home, although the region where the conversation was created
    // is down.
    load.until_acked(1, Instant::now()).await;
    deployment.repair().await;
    let repaired = Instant::now();
    let accepted = || async { request_move(REGIONS[0]).await.1.then_some(()) };
    eventually_within(CATCH_UP_TIMEOUT, "the region to catch up again", accepted).await;
    println!("moved back {:.2?} after recovery, mostly spent catching up", repaired.elapsed());
    until_all_acked(&load, Instant::now()).await;
    load.finish().await.assert_clean();
}

/// Changes the zone to `fence = "read"` and back under load.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn killing_and_pausing_owners_without_votes_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    // Restart one core per region at a time, so that every shard is handed over between the two
    // modes.
    let restart_cores = async || {
        let cores = || deployment.nodes_with(NodeRole::Core);
        for n in 1..=cores().map(|core| core.n).max().unwrap_or_default() {
            for core in cores().filter(|core| core.n == n) {
                core.stop();
                core.start();
            }
            deployment.until_healthy().await;
        }
    };
    deployment.set_world(&world().replacen("# fence = \"votes\"", "fence = \"read\"", 1));
    restart_cores().await;
    until_all_acked(&load, Instant::now()).await;
    let shard = load.groups[0].shard();
    let killed = deployment.owner(&shard).await;
    let trace = deployment.trace();
    killed.kill();
    let since = Instant::now();
    until_all_acked(&load, since).await;
    print_pauses(
        "an owner without votes was killed",
        &deployment,
        &load,
        since,
        &trace,
        &ids([killed]),
    );
    killed.start();
    deployment.until_healthy().await;
    let paused = deployment.owner(&shard).await;
    let trace = deployment.trace();
    paused.pause();
    let since = Instant::now();
    until_all_acked(&load, since).await;
    print_pauses(
        "an owner without votes was paused",
        &deployment,
        &load,
        since,
        &trace,
        &ids([paused]),
    );
    paused.resume();
    eventually("the former owner to log that it was fenced", || async {
        deployment.has_logged_fencing(&trace, paused, &shard).then_some(())
    })
    .await;
    deployment.set_world(&world());
    restart_cores().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_paused_owner_is_fenced_when_it_resumes_and_acknowledges_nothing() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let shard = load.groups[0].shard();
    let owner = deployment.owner(&shard).await;
    let trace = deployment.trace();
    owner.pause();
    let paused = Instant::now();
    until_all_acked(&load, paused).await;
    print_pauses("an owner was paused", &deployment, &load, paused, &trace, &ids([owner]));
    owner.resume();
    eventually("the former owner to log that it was fenced", || async {
        deployment.has_logged_fencing(&trace, owner, &shard).then_some(())
    })
    .await;
    deployment.until_healthy().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn pausing_a_store_server_loses_no_messages() {
    let Some(deployment) = with_managed_servers().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    // Pause a server that is local to a home region, and then one that is not.
    for server in [&deployment.cluster.nodes[0], &deployment.cluster.nodes[1]] {
        let trace = deployment.trace();
        server.pause();
        let paused = Instant::now();
        until_all_acked(&load, paused).await;
        until_acked_during_fault(&load, paused).await;
        print_pauses(
            &format!("the server {} was paused", server.datacenter),
            &deployment,
            &load,
            paused,
            &trace,
            &[],
        );
        server.resume();
        deployment.until_healthy().await;
    }
    load.finish().await.assert_clean();
}

/// Partitions two of the three regions from each other. The third region still reaches both.
async fn cut_between_two_regions(network: Network) {
    let Some(deployment) = Deployment::healthy().await else { return };
    if !deployment.hosts.can_partition() {
        return;
    }
    let load = Load::start(&deployment, Pace::default()).await;
    let trace = deployment.trace();
    deployment.hosts.cut(1, 2, network);
    let cut = Instant::now();
    until_acked_during_fault(&load, cut).await;
    print_pauses(
        &format!("{network:?} cut between two regions"),
        &deployment,
        &load,
        cut,
        &trace,
        &[],
    );
    deployment.hosts.heal(1, 2, network);
    deployment.until_healthy().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_mesh_partition_between_two_regions_loses_no_messages() {
    cut_between_two_regions(Network::Mesh).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_store_partition_between_two_regions_loses_no_messages() {
    cut_between_two_regions(Network::Store).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn isolating_and_reconnecting_a_region_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    if !deployment.hosts.can_partition() {
        return;
    }
    let load = Load::start(&deployment, Pace::default()).await;
    let trace = deployment.trace();
    for other in [2, 3] {
        deployment.hosts.cut(1, other, Network::Mesh);
        deployment.hosts.cut(1, other, Network::Store);
    }
    let cut = Instant::now();
    until_all_acked(&load, cut).await;
    print_pauses(
        "a region was cut off",
        &deployment,
        &load,
        cut,
        &trace,
        &ids(deployment.nodes_of(1)),
    );
    deployment.repair().await;
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn killing_and_restarting_all_processes_at_once_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let trace = deployment.trace();
    deployment.nodes.iter().for_each(Node::kill);
    deployment
        .cluster
        .nodes
        .iter()
        .filter(|server| server.is_managed())
        .for_each(|server| server.kill());
    let killed = Instant::now();
    let before = load.acked();
    deployment.repair().await;
    until_all_acked(&load, Instant::now()).await;
    print_pauses(
        "everything was killed",
        &deployment,
        &load,
        killed,
        &trace,
        &ids(&deployment.nodes),
    );
    assert!(before > 0, "some messages were acknowledged before the kill");
    load.finish().await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_rolling_restart_of_all_nodes_loses_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let load = Load::start(&deployment, Pace::default()).await;
    let core = deployment.owner(&load.groups[0].shard()).await;
    let conversation = load.groups[0].conversation.to_string();
    let to = REGIONS[core.region % REGIONS.len()];
    let mut longest = Duration::ZERO;
    let marks: Vec<_> = deployment.nodes.iter().map(Node::log_mark).collect();
    for node in &deployment.nodes {
        let since = Instant::now();
        node.stop();
        node.start();
        deployment.until_healthy().await;
        until_all_acked(&load, Instant::now()).await;
        let pause = load
            .groups
            .iter()
            .map(|room| load.longest_stall(room.home, since))
            .max()
            .unwrap_or_default();
        println!("{} was restarted: the longest pause of a writer was {pause:.2?}", node.name);
        longest = longest.max(pause);
    }
    for line in deployment.nodes.iter().zip(marks).flat_map(|(node, mark)| node.logged_since(mark))
    {
        let text = line.to_string();
        assert!(!(line["level"] == "WARN" && text.contains("refused")), "{text}");
        assert!(!text.contains("r1/core/"), "logs name nodes by their region: {text}");
    }
    let mut lines = deployment.nodes.iter().flat_map(|node| node.logged_since(0));
    assert!(lines.any(|line| line["level"] == "WARN" && line.to_string().contains("dev_tokens")));
    println!("all nodes were restarted: the longest pause of a writer was {longest:.2?}");
    let (response, is_done) =
        deployment.admin_command(core, &["conversation", "move", &conversation, "--to", to]).await;
    assert!(
        is_done && response["region"] == to,
        "the move must succeed after the restarts: {response}"
    );
    until_all_acked(&load, Instant::now()).await;
    load.finish().await.assert_clean();
}

/// A short version of `cargo run -p hearth-stories --bin soak`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn random_faults_from_a_seed_lose_no_messages() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let seed = hearth_stories::seed();
    println!("seed {seed}: cargo run -p hearth-stories --bin soak -- --seed {seed}");
    let (done, outcome) = soak::run(&deployment, seed, Until::Faults(8)).await;
    println!("{done}");
    outcome.assert_clean();
}
