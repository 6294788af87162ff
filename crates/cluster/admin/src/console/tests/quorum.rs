//! Tests of quorums, tenant impact and dry runs.

use wire::RegionId;

use super::*;
use crate::command::AdminCommand;
use crate::console::plan::Plan;

fn replicas(up: &[u8], total: u8) -> Vec<Replicas> {
    let one =
        |(&up, id)| Replicas { region: RegionId(id), up, total, free_bytes: None, problem: None };
    up.iter().zip(1..).map(one).collect()
}

/// Returns the reports of a mesh in which every node is serving and reports `observed`.
fn reports(world: &World, observed: &Observation) -> Collector {
    let mut collector = Collector::default();
    for node in world.nodes() {
        let now = Observation { state: State::Serving, ready: true, ..observed.clone() };
        collector.add_report(world, &node, Report { now, ..Report::default() }, NOW_MS);
    }
    collector
}

fn command(world: &World, text: &str) -> AdminCommand {
    let words: Vec<_> = text.split(' ').collect();
    let mut body = json!({"kind": words[0], "to": words.get(2), "dry_run": true});
    body[if words[1].contains('/') { "node" } else { "region" }] = json!(words[1]);
    let command = serde_json::from_value::<Request>(body).unwrap().command(world).unwrap();
    assert_eq!(Request::describing(&command, world).to_string().replace(" to ", " "), text);
    command
}

/// Returns the dry run of `next` after the `earlier` commands.
fn dry_run(earlier: &[&str], next: &str) -> Value {
    let world = World::default_world();
    let collector = reports(&world, &Observation::default());
    let mut view = View::new(&world, &collector);
    view.model = view.model.settled();
    for text in earlier {
        view.model = view.model.after(&command(&world, text));
    }
    json!(Plan::new(&view, &command(&world, next), None))
}

/// Returns the number of shards that would get a new owner, and the number that would have none.
fn moves(plan: &Value) -> (usize, usize) {
    let moves = plan["moves"].as_array().unwrap();
    let unowned = moves.iter().filter(|it| it["to"].is_null()).count();
    (moves.len() - unowned, unowned)
}

#[test]
fn a_dry_run_forecasts_the_quorum_the_moves_and_the_effect_on_tenants() {
    let (kill, cut) = ("kill ap-south", "cut eu-west us-east");
    for (earlier, next, quorum, moved, tenant) in [
        (vec![], kill, "at-risk", (4, 4), Some("available")),
        (vec![kill], "kill eu-west", "lost", (0, 16), Some("unavailable")),
        (vec![kill, "kill eu-west"], "restore eu-west", "at-risk", (16, 0), Some("available")),
        (vec![kill], "restore ap-south", "healthy", (8, 0), Some("available")),
        (vec![kill, "kill eu-west"], "kill us-east", "lost", (0, 8), Some("unavailable")),
        // A drained region keeps its replica, and its cores count towards a takeover while they run.
        (vec![], "drain us-east", "at-risk", (4, 0), None),
        (vec![kill], "drain us-east", "at-risk", (4, 0), None),
        (vec!["drain us-east"], kill, "at-risk", (4, 4), Some("available")),
        (vec![cut], "cut eu-west ap-south", "at-risk", (4, 0), Some("degraded")),
        (vec![kill], cut, "impaired", (0, 0), Some("degraded")),
        (vec![kill, cut], "heal us-east eu-west", "at-risk", (0, 0), Some("available")),
        (
            vec![kill, "kill us-east/core/1"],
            "kill us-east/core/2",
            "impaired",
            (0, 8),
            Some("degraded"),
        ),
    ] {
        let plan = dry_run(&earlier, next);
        let (zone, demo) = (&plan["zones"][0], &plan["tenants"][0]);
        let actual = (zone["quorum"].as_str(), moves(&plan), demo["state"].as_str());
        assert_eq!(actual, (Some(quorum), moved, tenant), "{next} after {earlier:?}: {plan}");
    }
}

#[test]
fn faults_that_the_mesh_absorbs_cause_no_warning() {
    for next in ["cut eu-west us-east", "kill eu-west/core/1", "kill us-east/edge/1"] {
        let plan = dry_run(&[], next);
        assert_eq!((&plan["zones"], &plan["tenants"]), (&json!([]), &json!([])), "{next}");
    }
}

#[test]
fn a_pinned_tenant_is_unavailable_without_an_edge_in_its_zone() {
    for next in ["drain eu-west", "kill eu-west/edge/1"] {
        let tenant = dry_run(&[], next)["tenants"][0].take();
        assert_eq!([&tenant["name"], &tenant["state"]], ["demo-eu", "unavailable"], "{next}");
    }
}

#[test]
fn draining_the_only_region_of_a_zone_causes_a_warning() {
    assert_eq!(dry_run(&[], "drain eu-west")["zones"][1]["summary"], "Zone eu has no active core");
}

#[test]
fn a_dry_run_forecasts_a_takeover_within_a_drained_region() {
    let (moved, unowned) = moves(&dry_run(&["drain eu-west"], "kill eu-west/core/1"));
    assert!(moved > 0 && unowned == 0, "{moved} shards move, and {unowned} have no owner");
}

#[test]
fn the_quorum_of_a_database_counts_replicas_even_if_every_node_is_up() {
    let world = World::default_world();
    for (up, quorum) in [
        ([3, 3, 2], "healthy"),
        ([3, 2, 2], "at-risk"),
        ([3, 2, 0], "at-risk"),
        ([2, 2, 0], "lost"),
    ] {
        let observed = Observation { replicas: replicas(&up, 3), ..serving_all(1) };
        let mesh = View::new(&world, &reports(&world, &observed)).to_json();
        assert_eq!(mesh["zones"][0]["quorum"], quorum, "{up:?}");
        assert_eq!(mesh["regions"][0]["state"], if quorum == "lost" { "no-quorum" } else { "up" });
        for shard in mesh["shards"].as_array().unwrap() {
            if shard["class"] == "multi-region" {
                assert_eq!(shard["stage"] == "serving", quorum != "lost", "{shard}");
            }
        }
    }
}

#[test]
fn replicas_that_reject_the_writes_of_their_own_cores_do_not_count() {
    let world = World::default_world();
    let observed = Observation { replicas: replicas(&[1, 1, 1], 1), ..serving_all(1) };
    let mut collector = reports(&world, &observed);
    let mut rejects = |node: &str, up: [u8; 3]| {
        let now = Observation { replicas: replicas(&up, 1), ..observed.clone() };
        collector.add_report(&world, &id(node), Report { now, ..Report::default() }, NOW_MS);
        View::new(&world, &collector).to_json()["zones"][0]["quorum"].take()
    };
    assert_eq!(rejects("r1/core/1", [0, 1, 1]), "healthy");
    assert_eq!(rejects("r1/core/2", [0, 1, 1]), "at-risk");
    rejects("r2/core/1", [1, 0, 1]);
    assert_eq!(rejects("r2/core/2", [1, 0, 1]), "lost");
}

#[test]
fn service_health_comes_only_from_responsive_nodes_that_can_run_services() {
    let world = World::default_world();
    let services = vec![Service { name: "push".into(), lag_frames: Some(7), is_failing: true }];
    let mut collector = reports(&world, &Observation { services, ..Observation::default() });
    collector.record_failure(&id("r1/core/2"), NoReport::Silent);
    let mesh = View::new(&world, &collector).to_json();
    assert_eq!(
        mesh["services"][0],
        json!({"name": "push", "region": "eu-west", "state": "failing", "nodes": 1, "lag_frames": 7})
    );
    assert_eq!(mesh["services"][1]["state"], "not-running");
}
