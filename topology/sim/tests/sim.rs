//! Tests that a seed reproduces the same run byte for byte across processes and threads, and that
//! fixed seeds and scenarios still pass. `mutants.rs` tests that protocol bugs are detected.
//!
//! `tests/soak simulator` explores new seeds for `HEARTH_SIM_MINUTES`, starting at `HEARTH_SEED`.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use hearth_sim::backend::world_with_backend;
use hearth_sim::explore::{self, cores};
use hearth_sim::outcome::Outcome;
use hearth_sim::run::{RunOptions, run};
use hearth_sim::scenario::shipped::{SHIPPED, shipped};
use hearth_sim::scenario::{Scenario, with_edges, with_fence};
use hearth_sim::{draw, report};
use topology::world::Fence;

/// Duration of the exploration in minutes, unless `HEARTH_SIM_MINUTES` is set.
const DEFAULT_MINUTES: f64 = 1.0;
/// The fixed seeds that CI explores.
const FIXED_SEEDS: RangeInclusive<u64> = 1..=20;
/// Seeds for worlds with two edges in each region, which share a feed relay.
const RELAY_SEEDS: RangeInclusive<u64> = 100..=103;

fn run_seed(scenario: &Scenario, seed: u64) -> Outcome {
    run(scenario, &RunOptions { seed, ..RunOptions::default() }).unwrap()
}

fn assert_passed(outcome: &Outcome) {
    let Some(first) = outcome.broken.first() else { return };
    panic!(
        "seed {}: {} at {} ms: {}\nto replay: hearth sim replay {}",
        outcome.seed, first.invariant, first.at_ms, first.what, outcome.seed
    );
}

#[test]
#[ignore = "ci: scenarios"]
fn a_seed_reproduces_the_same_run_in_two_processes() {
    let hash = |seed: u64| {
        let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/handovers.toml");
        let command = ["run", scenario, "--json", "--seed", &seed.to_string()];
        let output = Command::new(env!("CARGO_BIN_EXE_hearth-sim")).args(command).output().unwrap();
        let outcome: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        outcome["hash"].as_str().unwrap().to_owned()
    };
    let first = hash(11);
    assert_eq!(first, hash(11));
    assert_ne!(first, hash(12), "different seeds produce different runs");
}

#[test]
fn a_seed_reproduces_the_same_run_in_concurrent_threads() {
    let scenario_of = |seed| (draw::from_seed(seed), RunOptions { seed, ..RunOptions::default() });
    let mut hashes: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    let seeds = [21, 22, 21, 22, 21].into_iter();
    let tally = explore::explore(seeds, 4, None, scenario_of, |(seed, result), _| {
        let outcome = result.as_ref().unwrap();
        assert_passed(outcome);
        hashes.entry(*seed).or_default().insert(outcome.hash.clone());
        false
    });
    assert_eq!((tally.unwrap().seeds, hashes.len()), (5, 2));
    assert!(hashes.values().all(|hashes| hashes.len() == 1), "{hashes:?}");
}

#[test]
#[ignore = "ci: scenarios"]
fn every_built_in_scenario_passes_and_produces_a_report() {
    for (name, _) in SHIPPED {
        let scenario = shipped(name).unwrap();
        let outcome = run(&scenario, &RunOptions { seed: 1, ..RunOptions::default() }).unwrap();
        println!(
            "{name}: {} virtual ms, {} CPU ms, {} acknowledged",
            outcome.virtual_ms, outcome.cpu_ms, outcome.counts.acked
        );
        assert_passed(&outcome);
        assert!(outcome.counts.acked > 50, "{name}: too few messages were acknowledged");
        let page = report::html(&outcome, Some(name));
        assert!(
            page.contains(name) && page.contains(&outcome.hash),
            "{name}: the report has the scenario's name and hash"
        );
    }
}

#[test]
#[ignore = "ci: scenarios"]
fn a_failover_loses_no_message_permanently() {
    assert_failovers_recover(2..=3);
}

#[test]
#[ignore = "soak: simulator"]
fn a_failover_loses_no_message_with_more_seeds() {
    assert_failovers_recover(4..=9);
}

/// Odd seeds use channels instead of groups.
fn assert_failovers_recover(seeds: RangeInclusive<u64>) {
    let mut scenario = shipped("region-failover").unwrap();
    for seed in seeds {
        scenario.load.channel_share = (seed % 2) as f64;
        let outcome = run_seed(&scenario, seed);
        assert_passed(&outcome);
        let missing = outcome.counts.recovered;
        println!("seed {seed}: {missing} messages were missing until the region returned");
        assert!(missing > 0, "seed {seed}: no message needed recovery");
    }
}

#[test]
fn answers_stay_true_and_newer_changes_survive_around_takeovers() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    for file in [
        include_str!("slow-claims.toml"),
        include_str!("torn-tails.toml"),
        include_str!("handovers.toml"),
        include_str!("stale-answers.toml"),
        include_str!("stranded-edits.toml"),
        include_str!("stranded-messages.toml"),
    ] {
        assert_passed(&run_seed(&Scenario::parse(file, &world).unwrap(), 1));
    }
}

#[test]
fn a_region_that_returns_link_by_link_takes_no_shard_of_another() {
    // Only the region's own shard moves, away and back.
    assert_eq!(step_downs_and_takeovers(include_str!("staggered-heal.toml")), (0, 2));
}

#[test]
fn a_core_that_starts_during_a_partial_partition_takes_no_shard_of_another_region() {
    let world = |_: &str| Ok(topology::World::default_world());
    let scenario = Scenario::parse(include_str!("restart-during-cut.toml"), &world).unwrap();
    assert_passed(&run_seed(&scenario, 1));
}

/// Returns the number of times that cores stepped down, and the number of takeovers.
fn step_downs_and_takeovers(file: &str) -> (usize, u64) {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let outcome = run_seed(&Scenario::parse(file, &world).unwrap(), 1);
    assert_passed(&outcome);
    (count_step_downs(&outcome), outcome.counts.takeovers)
}

fn count_step_downs(outcome: &Outcome) -> usize {
    outcome.timeline.iter().filter(|it| it.what.contains("stalled, stepping down")).count()
}

#[test]
fn a_core_whose_large_writes_hang_hands_its_shard_over_and_back_once() {
    assert_eq!(step_downs_and_takeovers(include_str!("large-writes.toml")), (1, 2));
}

#[test]
fn no_shard_moves_if_every_core_loses_the_store() {
    assert_eq!(step_downs_and_takeovers(include_str!("store-outage.toml")), (4, 0));
}

#[test]
#[ignore = "soak: simulator"]
fn a_core_does_not_step_down_for_the_load_of_many_takeovers() {
    let mut world = with_edges(&draw::small_world(), 1);
    // A few takeovers are no explanation for a slow store.
    for (shards, step_downs) in [(1, 2), (32, 1)] {
        world.zones[0].shards = shards;
        let file = include_str!("many-takeovers.toml");
        let outcome = run_seed(&Scenario::parse(file, &|_| Ok(world.clone())).unwrap(), 1);
        assert_passed(&outcome);
        assert_eq!(count_step_downs(&outcome), step_downs, "{shards} shards");
    }
}

#[test]
#[ignore = "soak: simulator"]
fn service_continues_when_a_step_down_meets_further_trouble() {
    let mut world = with_edges(&draw::small_world(), 1);
    for (file, cores) in
        [(include_str!("loss-while-stepped-down.toml"), 1), (include_str!("late-store.toml"), 4)]
    {
        world.regions[0].cores = cores;
        let scenario = Scenario::parse(file, &|_| Ok(world.clone())).unwrap();
        assert_passed(&run_seed(&scenario, 1));
    }
}

#[test]
#[ignore = "soak: simulator"]
fn shards_stop_moving_if_all_cores_keep_stalling_in_turn() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let mut text = "name = \"overloaded-store\"\nworld = \"explore\"\nseconds = 130\n".to_owned();
    let cores = ["west/core/1", "middle/core/1", "east/core/1", "middle/core/2"];
    for (at, node) in (1..110).step_by(4).zip(cores.iter().cycle()) {
        text += &format!("[[fault]]\nat = {at}\nfor = 7\nkind = \"no-store\"\nnode = \"{node}\"\n");
    }
    let outcome = run_seed(&Scenario::parse(&text, &world).unwrap(), 1);
    assert_passed(&outcome);
    let takeovers = outcome.timeline.iter().filter(|it| it.what.starts_with("took over the shard"));
    let last_ms = takeovers.map(|it| it.at_ms).max().unwrap();
    assert!(last_ms < 90_000, "a shard moved at {last_ms} ms");
}

#[test]
fn the_fence_setting_changes_under_load_and_faults() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let scenario = Scenario::parse(include_str!("fence-change.toml"), &world).unwrap();
    let changes_both_ways = |seed| {
        let outcome = run_seed(&scenario, seed);
        assert_passed(&outcome);
        let mut under_load = outcome.timeline.iter().filter(|it| it.at_ms < scenario.load_ms);
        under_load.any(|it| it.what.contains("votes=true"))
            && under_load.any(|it| it.what.contains("votes=false") && it.who.starts_with("r2/"))
    };
    // With some seeds, the faults interrupt the takeovers.
    assert!((1..=5).any(changes_both_ways));
}

#[test]
#[ignore = "ci: scenarios"]
fn shards_and_moves_recover_from_interrupted_owners() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    for file in [
        include_str!("competing-owners.toml"),
        include_str!("interrupted-moves.toml"),
        include_str!("live-lease.toml"),
        include_str!("restless-moves.toml"),
        include_str!("stalled-owners.toml"),
        include_str!("unreleased-shard.toml"),
    ] {
        assert_passed(&run_seed(&Scenario::parse(file, &world).unwrap(), 1));
    }
}

#[test]
fn racing_mls_commits_survive_a_takeover_a_failover_and_its_salvage() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let scenario = Scenario::parse(include_str!("commit-races.toml"), &world).unwrap();
    let outcome = run_seed(&scenario, 1);
    assert_passed(&outcome);
    let races = outcome.timeline.iter().filter(|entry| entry.what.starts_with("raced for"));
    let races: Vec<&str> = races.map(|entry| entry.what.as_str()).collect();
    println!("{races:#?}");
    assert_eq!(races.len(), 7);
    assert!(races.iter().any(|it| !it.ends_with(", 0 requests lost")), "nothing was stranded");
}

#[test]
#[ignore = "ci: scenarios"]
fn scripted_conflicts_across_a_fork_are_resolved() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let scenario = Scenario::parse(include_str!("fork-scripts.toml"), &world).unwrap();
    let outcome = run_seed(&scenario, 1);
    assert!(outcome.held, "{:#?}", outcome.broken);
}

#[test]
#[ignore = "soak: app"]
fn freezes_checks_and_external_ids_hold_across_a_fork() {
    let world = |_: &str| Ok(world_with_backend(include_str!("../worlds/explore.toml")).unwrap());
    let text = include_str!("fork-scripts.toml").replace("fork_scripts", "app_scripts");
    let outcome = run_seed(&Scenario::parse(&text, &world).unwrap(), 1);
    assert!(outcome.held, "{:#?}", outcome.broken);
}

#[test]
#[ignore = "soak: regions"]
fn external_ids_keep_their_groups_while_regions_are_added_and_removed() {
    let world = |_: &str| Ok(world_with_backend(include_str!("../worlds/growing.toml")).unwrap());
    let mut scenario = Scenario::parse(include_str!("region-change.toml"), &world).unwrap();
    scenario.load.external_ids = true;
    let outcome = run_seed(&scenario, 1);
    assert!(outcome.held, "{:#?}", outcome.broken);
}

#[test]
#[ignore = "soak: app"]
fn concurrent_openings_agree_during_a_rolling_restart_and_the_loss_of_a_region() {
    let world = |_: &str| Ok(world_with_backend(include_str!("../worlds/explore.toml")).unwrap());
    let outcome = run_seed(&Scenario::parse(include_str!("openings.toml"), &world).unwrap(), 1);
    assert!(outcome.held, "{:#?}", outcome.broken);
}

#[test]
#[ignore = "soak: simulator"]
fn conversations_follow_their_senders_despite_packet_loss_and_a_lost_region() {
    let world = |_: &str| Ok(topology::World::clone(&draw::world_with_points_of_presence()));
    let scenario = Scenario::parse(include_str!("following.toml"), &world).unwrap();
    for seed in 1..=3 {
        let outcome = run_seed(&scenario, seed);
        assert_passed(&outcome);
        assert!(outcome.counts.automatic_moves > 0, "nothing moved with seed {seed}");
    }
}

fn erasure_scenario() -> Scenario {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    Scenario::parse(include_str!("erasure.toml"), &world).unwrap()
}

/// Returns the times of the timeline's entries with this text.
fn times_of(outcome: &Outcome, text: &str) -> Vec<u64> {
    outcome.timeline.iter().filter(|entry| entry.what == text).map(|entry| entry.at_ms).collect()
}

#[test]
fn erasures_survive_moves_a_failover_and_its_salvage() {
    let outcome = run_seed(&erasure_scenario(), 5);
    assert_passed(&outcome);
    let returned_ms = outcome.incidents[0].to_ms.unwrap();
    let hidden = times_of(&outcome, "erasure hidden");
    assert!(hidden.len() == 2 && hidden.iter().all(|at_ms| *at_ms > returned_ms), "{hidden:?}");
}

#[test]
#[ignore = "soak: compliance"]
fn erasures_are_reproducible_and_survive_random_faults() {
    let first = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().unwrap());
    let scenario = erasure_scenario();
    assert_eq!(run_seed(&scenario, first).hash, run_seed(&scenario, first).hash);
    let mut failures = Vec::new();
    for seed in first..first + 10 {
        let mut random = draw::draw(&draw::small_world(), seed);
        // An undisturbed erasure takes only seconds, so start just before the first fault.
        let start_ms = random.faults.first().map_or(0, |first| first.at_ms.saturating_sub(1_000));
        (random.load.erasures, random.load.erase_at_s) = (3, start_ms as f64 / 1_000.0);
        for Outcome { scenario, broken, .. } in [&scenario, &random].map(|it| run_seed(it, seed)) {
            failures.extend(broken.first().map(|it| {
                format!(
                    "HEARTH_SEED={seed} ({scenario}): {} at {} ms: {}",
                    it.invariant, it.at_ms, it.what
                )
            }));
        }
    }
    assert!(failures.is_empty(), "to replay, run this test with\n{}", failures.join("\n"));
}

#[test]
fn presence_converges_when_edges_fail_and_users_switch_edges() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 2));
    for file in [include_str!("two-edges.toml"), include_str!("cut-off-again.toml")] {
        let scenario = Scenario::parse(file, &world).unwrap();
        for seed in 1..=3 {
            println!("{}, seed {seed}", scenario.name);
            assert_passed(&run_seed(&scenario, seed));
        }
    }
}

#[test]
#[ignore = "ci: scenarios"]
fn a_fixed_range_of_random_scenarios_passes() {
    assert_seeds_pass(FIXED_SEEDS, None, draw::from_seed);
}

#[test]
#[ignore = "ci: scenarios"]
fn random_scenarios_pass_with_two_edges_sharing_a_feed_relay() {
    let two_edges = |seed| draw::draw(&Arc::new(with_edges(&draw::world_of(seed), 2)), seed);
    assert_seeds_pass(RELAY_SEEDS, None, two_edges);
}

#[test]
#[ignore = "soak: simulator"]
fn invariants_hold_for_fresh_seeds() {
    let minutes =
        std::env::var("HEARTH_SIM_MINUTES").map_or(DEFAULT_MINUTES, |it| it.parse().unwrap());
    let clock = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let first =
        std::env::var("HEARTH_SEED").map_or(clock.as_secs() * 1_000, |seed| seed.parse().unwrap());
    assert_seeds_pass(first..=u64::MAX, Some(explore::in_minutes(minutes)), draw::from_seed);
}

fn assert_seeds_pass(
    seeds: RangeInclusive<u64>,
    deadline: Option<Instant>,
    draw: fn(u64) -> Scenario,
) {
    println!("HEARTH_SEED={}", seeds.start());
    let scenario_of = move |seed| (draw(seed), RunOptions { seed, ..RunOptions::default() });
    let mut failed = Vec::new();
    let tally = explore::explore(seeds, cores(), deadline, scenario_of, |(seed, result), _| {
        match result {
            Ok(outcome) if outcome.held => {}
            Ok(outcome) => {
                failed.push(format!("hearth sim replay {seed}: {:?}", outcome.broken.first()))
            }
            Err(error) => failed.push(format!("hearth sim replay {seed}: {error:#}")),
        }
        !failed.is_empty()
    });
    let tally = tally.unwrap();
    println!("{tally:?}");
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(tally.acked > 0, "nothing was acknowledged in any of {} seeds", tally.seeds);
}

#[test]
#[ignore = "soak: regions"]
fn a_region_is_added_and_another_removed_without_losing_a_change() {
    let world = topology::World::parse(include_str!("../worlds/growing.toml")).unwrap();
    for (seed, fence) in [(1, Fence::Read), (3, Fence::Votes)] {
        let world = |_: &str| Ok(with_fence(&world, fence));
        let scenario = Scenario::parse(include_str!("region-change.toml"), &world).unwrap();
        assert_passed(&run_seed(&scenario, seed));
    }
}

#[test]
#[ignore = "soak: regions"]
fn a_zone_that_has_grown_from_one_region_to_three_survives_the_loss_of_the_first() {
    let world = topology::World::parse(include_str!("../worlds/one-to-three.toml")).unwrap();
    for (seed, fence) in [(1, Fence::Votes), (2, Fence::Read)] {
        let world = |_: &str| Ok(with_fence(&world, fence));
        let scenario = Scenario::parse(include_str!("growth.toml"), &world).unwrap();
        let outcome = run_seed(&scenario, seed);
        assert_passed(&outcome);
        assert!(outcome.incidents[0].takeover_ms > Some(0), "no other region took over");
    }
}

#[test]
fn the_ack_of_a_distant_sender_takes_one_round_trip() {
    let text = include_str!("../worlds/explore.toml");
    let equidistant = ["= 12", "= 55", "= 62"].iter().fold(text.to_owned(), |text, delay| {
        text.replace(&format!("delay_ms {delay}"), "delay_ms = 100")
    });
    let world = |_: &str| Ok(topology::World::parse(&equidistant).unwrap());
    let scenario = r#"
        name = "distant-senders"
        world = "equidistant"
        seconds = 6
        load = { clients = 2, groups = 1, directs = 0, probes_per_s = 0, edits_per_s = 0, amendments_per_s = 0, resend = 0 }
    "#;
    let outcome = run_seed(&Scenario::parse(scenario, &world).unwrap(), 1);
    assert_passed(&outcome);
    // The only group is multi-region, so the median is that of one route in each region.
    let round_trips = outcome.clients.iter().map(|it| (it.latency[0].p50_ms / 200.0).round());
    assert_eq!(round_trips.collect::<Vec<_>>(), [1.0; 3], "{:?}", outcome.clients);
}

#[test]
fn points_of_presence_that_are_cut_off_cause_no_takeover() {
    let world = |_: &str| Ok(with_edges(&draw::world_with_points_of_presence(), 2));
    let scenario = Scenario::parse(include_str!("isolated-edges.toml"), &world).unwrap();
    let outcome = run_seed(&scenario, 1);
    assert_passed(&outcome);
    let isolated = outcome.timeline.iter().filter(|it| it.what.starts_with("no core is reachable"));
    assert_eq!(isolated.count(), 4);
    assert_eq!(outcome.counts.takeovers, 0);
}

#[test]
#[ignore = "soak: simulator"]
fn random_scenarios_pass_with_points_of_presence() {
    assert_eq!(run_seed(&shipped("points-of-presence").unwrap(), 1).counts.takeovers, 0);
    let first = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().unwrap());
    let draw = |seed| draw::draw(&draw::world_with_points_of_presence(), seed);
    assert_seeds_pass(first..=first + 29, None, draw);
}
