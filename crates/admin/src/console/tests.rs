//! From observations, through reports, to what a console shows.

use std::sync::Arc;

use serde_json::{Value, json};
use topology::World;
use wire::NodeId;

use super::collector::Collector;
use super::report::{EVENTS_MAX, Event, LIST_MAX, PAGE, Sample};
use super::request::Request;
use super::view::View;
use super::*;

const NOW_MS: u64 = 1_000_000_000;

fn id(node: &str) -> NodeId {
    node.parse().unwrap()
}

fn recorder(started_ms: u64) -> Recorder {
    Recorder::new(id("r1/core/1"), Arc::new(World::default_world()), Arc::default(), started_ms)
}

/// Of a node that says it serves every shard.
fn serving_all(epoch: u64) -> Observation {
    let shards = World::default_world().all_shards().into_iter();
    let shards =
        shards.map(|it| json!({"shard": it, "stage": "serving", "epoch": epoch, "forks": 0}));
    serde_json::from_value(json!({ "shards": shards.collect::<Value>(), "newer": 1 })).unwrap()
}

fn seeing(members: &[&str]) -> Observation {
    Observation { members: members.iter().copied().map(id).collect(), ..Observation::default() }
}

fn kinds(report: &Report) -> Vec<&str> {
    report.events.iter().map(|event| event.kind.as_str()).collect()
}

#[test]
fn a_region_is_lost_with_its_last_node_and_returns_with_its_first() {
    let (recorder, mut cursor) = (recorder(1), Cursor::default());
    let steps: [(&[&str], &[&str]); 5] = [
        (&["r2/core/1", "r2/edge/1"], &["node.up", "node.up"]),
        (&["r2/edge/1"], &["node.down"]),
        (&[], &["node.down", "region.lost"]),
        (&[], &[]),
        (&["r2/core/1"], &["node.up", "region.returned"]),
    ];
    for (members, wanted) in steps {
        recorder.observe(seeing(members), NOW_MS);
        let report = recorder.report(cursor, None);
        assert_eq!(kinds(&report), wanted);
        cursor = report.next;
    }
}

#[test]
fn a_node_that_started_again_is_read_from_its_beginning() {
    let mut cursor = Cursor::default();
    for recorder in [recorder(1), recorder(2)] {
        recorder.observe(seeing(&["r1/core/1"]), NOW_MS);
        let report = recorder.report(cursor, None);
        assert_eq!((report.events.len(), report.samples.len()), (1, 1));
        cursor = report.next;
    }
}

#[test]
fn the_latest_term_owns_a_shard_but_never_an_edge_a_foreign_core_or_a_silent_one() {
    let (world, mut heard) = (World::default_world(), Collector::default());
    for (node, epoch) in [("r1/core/1", 1), ("r2/core/1", 2), ("r1/edge/1", 9), ("r1/core/2", 9)] {
        let report = Report { now: serving_all(epoch), ..Report::default() };
        heard.take(&world, &id(node), report, NOW_MS);
    }
    heard.miss(&id("r1/core/2"), NoReport::Silent);
    let mesh = View::new(&world, &heard).to_json(|_, _| false);
    for shard in mesh["shards"].as_array().unwrap() {
        let owner = if shard["zone"] == "eu" { "eu-west/core/1" } else { "us-east/core/1" };
        assert_eq!(shard["owner"], owner, "{shard}");
    }
    assert_eq!(mesh["regions"][1]["acting_for"], json!(["eu-west", "ap-south"]));
}

#[test]
fn a_flood_of_one_node_stays_in_its_bounds_and_pushes_out_nothing_of_others() {
    let (world, mut heard) = (World::default_world(), Collector::default());
    let event = |kind, text: &str| Event::new(kind, "eu-west".into(), text.into());
    let honest = Report { events: vec![event("node.up", "true")], ..Report::default() };
    heard.take(&world, &id("r1/core/1"), honest, NOW_MS);
    for round in 0..10 {
        let mut events = vec![event("node.up", &"x".repeat(2_000)); 200];
        events[0] = event("shard.claimed", "forged");
        let samples = [0, NOW_MS / 1_000, u64::MAX].map(|at_s| Sample {
            at_s,
            sessions: u64::MAX,
            refused: (0..100).map(|n| (format!("{round}-{n}"), u64::MAX)).collect(),
            ack_by_home: vec![("nowhere".into(), Default::default())],
            ..Sample::default()
        });
        let flood = Report { events, samples: samples.into(), ..Report::default() };
        let flood: Report = serde_json::from_slice(&serde_json::to_vec(&flood).unwrap()).unwrap();
        assert_eq!(flood.events.len(), PAGE);
        heard.take(&world, &id("r2/edge/1"), flood, NOW_MS);
    }
    let events: Vec<_> = heard.events(Some(0), usize::MAX).iter().map(|it| json!(it)).collect();
    assert_eq!((events.len(), &events[0]["text"]), (1 + EVENTS_MAX, &json!("true")));
    assert!(events.iter().all(|it| it["kind"] == "node.up" && it.to_string().len() < 1_000));
    let seconds = heard.history.seconds(u64::MAX, u64::MAX - 1);
    assert_eq!(seconds.len(), 1);
    assert_eq!(json!(seconds[0])["refused"].as_object().unwrap().len(), LIST_MAX);
    assert!(heard.history.latencies(NOW_MS / 1_000).is_empty());
}

#[test]
fn an_order_that_is_not_clear_is_refused_with_the_cure() {
    let world = World::default_world();
    for (order, cure) in [
        (json!({"kind": "kill", "region": "eu-west"}), "give a reason"),
        (json!({"kind": "kill", "region": "eu-west", "reason": "a\nb"}), "one line"),
        (json!({"kind": "kill", "region": "eu-west", "dryrun": true}), "unknown field"),
        (json!({"kind": "kill", "region": "mars", "reason": "r"}), "no region"),
        (json!({"kind": "failover", "node": "eu-west/core/1", "reason": "r"}), "takes `region`"),
        (json!({"kind": "cut", "region": "eu-west", "to": "eu-west", "reason": "r"}), "another"),
    ] {
        let request = serde_json::from_value::<Request>(order).map_err(|error| error.to_string());
        let why = request.and_then(|request| request.command(&world)).unwrap_err();
        assert!(why.contains(cure), "{why}");
    }
}
