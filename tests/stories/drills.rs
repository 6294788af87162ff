//! Tests that combine the admin commands of a local mesh in arbitrary orders.

use std::collections::BTreeSet;
use std::process::Stdio;

use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

use crate::make_group;

const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];

/// Returns the number of UDP sockets that the mesh process has open.
fn udp_sockets(mesh: &Mesh) -> usize {
    let table = std::fs::read_to_string(format!("/proc/{}/net/udp", mesh.pid())).unwrap();
    let inodes = table.lines().filter_map(|line| line.split_whitespace().nth(9));
    let sockets: BTreeSet<_> = inodes.map(|inode| format!("socket:[{inode}]")).collect();
    let files = std::fs::read_dir(format!("/proc/{}/fd", mesh.pid())).unwrap().flatten();
    let targets = files.filter_map(|file| std::fs::read_link(file.path()).ok());
    let open: BTreeSet<_> = targets.map(|it| it.to_string_lossy().into_owned()).collect();
    open.intersection(&sockets).count()
}

/// Each running node has one socket, and one more reserves the mesh's block of ports. The count is
/// retried, because the kernel's table can skip entries while other processes open sockets.
async fn assert_only_running_nodes_have_sockets(mesh: &Mesh) {
    let running: usize =
        mesh.statuses().iter().map(|it| it["nodes"].as_array().unwrap().len()).sum();
    let is_expected = || async { (udp_sockets(mesh) == running + 1).then_some(()) };
    eventually("the sockets of killed nodes to be closed", is_expected).await;
}

/// Sends a message through a region's edge, and retries until it is acknowledged.
async fn send(mesh: &Mesh, region: &str, token: &str, group: &str, id: &str) {
    let (edge, message) =
        (mesh.edge(region), json!({"conversation_id": group, "client_msg_id": id, "body": id}));
    eventually("an ack", || async {
        let response = http::post(&edge, "/v1/messages", token, message.clone()).await;
        [200, 201].contains(&response.status).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_executed_a_move_can_be_killed_and_restored() {
    let mesh = Mesh::up();
    let token = mesh.token("ann");
    let group = make_group(&mesh.edge("eu-west"), &token, json!({"name": "g"})).await;
    mesh.run_ok(&["conversation", "move", &group, "--to", "ap-south"]);
    mesh.run_ok(&["region", "kill", "ap-south"]);
    assert_only_running_nodes_have_sockets(&mesh).await;
    mesh.run_ok(&["region", "restore", "ap-south"]);
    send(&mesh, "ap-south", &token, &group, "after").await;

    mesh.run_ok(&["node", "kill", "ap-south/core/2"]);
    assert_eq!(mesh.statuses()[2]["killed_nodes"], json!(["r3/core/2"]));
    assert!(mesh.run_ok(&["region", "status"]).contains("ap-south/core/2       killed"));
}

/// Returns a random admin command, which may well be invalid in the mesh's current state.
fn random_command(rng: &mut StdRng, groups: &[String]) -> String {
    let n = rng.random_range(0..REGIONS.len());
    let (region, other) = (REGIONS[n], REGIONS[(n + 1) % REGIONS.len()]);
    let node = ["core/1", "core/2", "edge/1"][rng.random_range(0..3)];
    let group = &groups[rng.random_range(0..groups.len())];
    match rng.random_range(0..12) {
        0 => format!("region kill {region}"),
        1 | 2 => format!("region restore {region}"),
        3 => format!("region drain {region}"),
        4 => format!("region failover {region} --accept-loss"),
        5 => format!("region failback {region}"),
        6 => format!("node kill {region}/{node}"),
        7 => format!("node restore {region}/{node}"),
        8 => format!("link cut {region} {other}"),
        9 => format!("link heal {region} {other}"),
        _ => format!("conversation move {group} --to {region}"),
    }
}

/// Heals every link, and restores every region and node.
fn repair(mesh: &Mesh) {
    for (n, region) in REGIONS.iter().enumerate() {
        mesh.run_ok(&["link", "heal", region, REGIONS[(n + 1) % REGIONS.len()]]);
    }
    for (region, status) in REGIONS.iter().zip(mesh.statuses()) {
        if status["state"] != "up" {
            mesh.run_ok(&["region", "restore", region]);
            continue;
        }
        for node in status["killed_nodes"].as_array().into_iter().flatten() {
            mesh.run_ok(&["node", "restore", node.as_str().unwrap()]);
        }
    }
}

/// Runs bursts of concurrent commands. After each burst, killed nodes must have left no socket, and
/// the mesh must return to service with all messages.
async fn random_commands(seed: u64, bursts: usize) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mesh = Mesh::for_load_with("three-regions", &["--no-services"]);
    let token = mesh.token("ann");
    let mut groups = Vec::new();
    for region in REGIONS {
        groups.push(make_group(&mesh.edge(region), &token, json!({"name": region})).await);
    }
    for burst in 0..bursts {
        let commands: Vec<_> = (0..5).map(|_| random_command(&mut rng, &groups)).collect();
        eprintln!("burst {burst}: {commands:?}");
        let start = |command: &String| {
            let mut command = mesh.command(&command.split(' ').collect::<Vec<_>>());
            command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
        };
        // Moves and failovers may wait for a region that is down, so they finish after the repair.
        let (slow, quick): (Vec<_>, Vec<_>) = commands
            .iter()
            .map(|command| (command, start(command)))
            .partition(|(command, _)| command.contains("move") || command.contains("fail"));
        let finish = |children: Vec<(&String, std::process::Child)>| {
            for (command, child) in children {
                let stderr = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
                let faults = ["already in use", "panicked", "invalid value"];
                let is_fault = faults.iter().any(|fault| stderr.contains(fault));
                assert!(!is_fault, "{command}: {stderr}");
            }
        };
        finish(quick);
        assert_only_running_nodes_have_sockets(&mesh).await;
        repair(&mesh);
        finish(slow);
        for (region, group) in REGIONS.iter().zip(&groups) {
            send(&mesh, region, &token, group, &format!("m{burst}")).await;
        }
    }
    for (region, group) in REGIONS.iter().zip(&groups) {
        let history = http::history(&mesh.edge(region), group, &token).await;
        assert_eq!(history.len(), bursts, "{history:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_admin_commands_leave_a_working_mesh() {
    random_commands(hearth_stories::seed(), 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: drills"]
async fn many_random_admin_commands_leave_a_working_mesh() {
    random_commands(hearth_stories::seed(), 30).await;
}
