//! Tests that a seed reproduces the same run byte for byte across processes and threads, and that
//! known seeds and scenarios still pass. `mutants.rs` tests that protocol bugs are detected.
//!
//! `tests/soak simulator` explores new seeds for `HEARTH_SIM_MINUTES`, starting at `HEARTH_SEED`.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_sim::explore::{self, cores};
use hearth_sim::fault::Fault;
use hearth_sim::outcome::Outcome;
use hearth_sim::run::{RunOptions, run};
use hearth_sim::scenario::shipped::{SHIPPED, shipped};
use hearth_sim::scenario::{Scenario, with_edges, with_fence, with_log_retention, with_max_rpo};
use hearth_sim::{draw, report};
use topology::world::Fence;

/// Regression seeds, each with the bug that it found. These were drawn before scenes existed.
const REGRESSIONS_PLAIN: &[(u64, &str)] = &[
    (
        1_285,
        "a core that restarted after its wall clock was set back was never considered alive \
         again",
    ),
    (
        1_157,
        "a replica that lost power lost confirmed projections, which `commitlog_sync: \
         batch` prevents",
    ),
    (6, "a sync that a home region did not respond to must be retried"),
    (46, "an edge that restarts after a power loss must wait for its port"),
];
/// Regression seeds with scenes, drawn before timed leases existed.
const REGRESSIONS_SCENES: &[(u64, &str)] = &[
    (1_003_723, "two cores that started draining simultaneously never exchanged gossip again"),
    (1_001_563, "a client's follow position must apply before the first message arrives"),
    (1_003_870, "the same bug at another edge"),
    (1_000_526, "a drain command to a paused node took effect after the drain had ended"),
    (1_001_335, "the same bug in a region with no other core"),
    (1_000_531, "a message that also appears in a voided frame is not at risk"),
];
/// Regression seeds with timed leases, drawn before failovers existed.
const REGRESSIONS_TIMED_LEASES: &[(u64, &str)] = &[
    (5_000_025, "a claimant waited forever for an owner that had already released the shard"),
    (5_000_256, "the same bug under load"),
];

/// Regression seeds with failovers, drawn before single-region conversations could move.
const REGRESSIONS_FAILOVERS: &[(u64, &str)] = &[
    (
        7_000_262,
        "a core that restarted during a claim kept the timed lease that its successor was \
         waiting for",
    ),
    (7_000_665, "a claim that lost a race across regions waited for the leases of live cores"),
    (7_000_502, "the same bug in a region that was failed over and back"),
    (
        7_001_362,
        "a core that crashed before its region was failed over could not release its \
         shards, and the other cores of its region kept their leases",
    ),
];
/// Regression seeds with all of the above.
const REGRESSIONS_MOVES: &[(u64, &str)] = &[
    (
        9_102_248,
        "a core had no route to a shard of its own region that another region served after \
         a failover",
    ),
    (
        2_000_110,
        "a request waited forever if it arrived before a new owner had loaded its empty \
         list of unfinished moves",
    ),
];
/// Duration of the exploration in minutes, unless `HEARTH_SIM_MINUTES` is set.
const DEFAULT_MINUTES: f64 = 1.0;
/// A log retention that is longer than any run, so that nothing is trimmed.
const LOG_RETENTION: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// Seeds for the failover and failback test.
const FAILOVER_SEEDS: RangeInclusive<u64> = 2..=9;
/// The fixed seeds that CI explores.
const FIXED_SEEDS: RangeInclusive<u64> = 1..=40;
/// Seeds for worlds with two edges in each region, which share a feed relay.
const RELAY_SEEDS: RangeInclusive<u64> = 100..=107;
/// Regression seeds: the edges of a region disagreed on which of them was the presence hub.
const TWO_HUBS: [u64; 2] = [6, 23];
/// Regression seed: a relayed change overtook the owner's response to a watch, and a waiting `sync`
/// skipped messages.
const OVERTAKEN: u64 = 1_798_165_187_073;
/// Regression seed: a new owner loaded a message for an edit without its reactions, and then
/// counted them from zero.
const RECOUNTED: u64 = 27_000_360;
/// Regression seed: a claimant waited forever for rows that its follower had rebuilt from
/// projections.
const REBUILT_TAIL: u64 = 28_000_552;
/// Regression seed: a replaced owner served a page that was older than what the session had
/// received.
const STALE_OWNER: u64 = 31_002_087;
/// Regression seed for the checker: a rename that completed after the load superseded a stranded one.
const LATE_RENAME: u64 = 1_798_500_002_284;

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
        let command = ["run", "region-loss", "--json", "--seed", &seed.to_string()];
        let output = Command::new(env!("CARGO_BIN_EXE_hearth-sim")).args(command).output().unwrap();
        let outcome: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        outcome["hash"].as_str().unwrap().to_owned()
    };
    for seed in [11, 12] {
        let first = hash(seed);
        assert_eq!(first, hash(seed), "seed {seed}");
        assert_ne!(first, hash(seed + 100), "different seeds produce different runs");
    }
}

#[test]
fn a_seed_reproduces_the_same_run_in_concurrent_threads() {
    let scenario_of = |seed| (draw::from_seed(seed), RunOptions { seed, ..RunOptions::default() });
    let mut hashes: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    let seeds = [21, 22, 21, 23, 22, 22, 23, 21].into_iter();
    let tally = explore::explore(seeds, 4, None, scenario_of, |(seed, result), _| {
        let outcome = result.as_ref().unwrap();
        assert_passed(outcome);
        hashes.entry(*seed).or_default().insert(outcome.hash.clone());
        false
    });
    assert_eq!((tally.unwrap().seeds, hashes.len()), (8, 3));
    assert!(hashes.values().all(|hashes| hashes.len() == 1), "{hashes:?}");
}

#[test]
#[ignore = "ci: scenarios"]
fn regression_seeds_pass() {
    for (seed, bug) in REGRESSIONS_PLAIN {
        println!("seed {seed}: {bug}");
        assert_passed(&run_seed(&draw::base_from_seed(*seed), *seed));
    }
    for (seed, bug) in REGRESSIONS_SCENES {
        println!("seed {seed}: {bug}");
        let drawn = without_failovers(without_region_moves(without_later_variations(
            draw::from_seed(*seed),
        )));
        let world = Arc::new(with_fence(&drawn.world, Fence::Read));
        assert_passed(&run_seed(&Scenario { world, ..drawn }, *seed));
    }
    for (seed, bug) in REGRESSIONS_TIMED_LEASES {
        println!("seed {seed}: {bug}");
        assert_passed(&run_seed(
            &without_failovers(without_region_moves(without_later_variations(draw::from_seed(
                *seed,
            )))),
            *seed,
        ));
    }
    for (seed, bug) in REGRESSIONS_FAILOVERS {
        println!("seed {seed}: {bug}");
        assert_passed(&run_seed(
            &without_region_moves(without_later_variations(draw::from_seed(*seed))),
            *seed,
        ));
    }
    for (seed, bug) in REGRESSIONS_MOVES {
        println!("seed {seed}: {bug}");
        assert_passed(&run_seed(&without_later_variations(draw::from_seed(*seed)), *seed));
    }
}

fn without_region_moves(mut scenario: Scenario) -> Scenario {
    scenario.load.region_moves_per_s = 0.0;
    scenario
}

/// Removes the variations that were added after the regression seeds were found: isolated cores,
/// false gossip, log trimming, amendments, channels and a second edge per region.
fn without_later_variations(mut scenario: Scenario) -> Scenario {
    scenario.world = Arc::new(with_edges(&with_log_retention(&scenario.world, LOG_RETENTION), 1));
    scenario.load.amendments_per_s = 0.0;
    scenario.load.channel_share = 0.0;
    scenario.faults.retain(|planned| !planned.fault.is_membership_fault());
    scenario
}

fn without_failovers(mut scenario: Scenario) -> Scenario {
    scenario.faults.retain(|planned| !matches!(planned.fault, Fault::FailOver { .. }));
    scenario.world = Arc::new(with_max_rpo(&scenario.world, None));
    scenario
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
    let mut scenario = shipped("region-failover").unwrap();
    for seed in FAILOVER_SEEDS {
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
fn shards_switch_to_votes_under_load_and_faults() {
    let world = |_: &str| Ok(with_edges(&draw::small_world(), 1));
    let scenario = Scenario::parse(include_str!("switch-to-votes.toml"), &world).unwrap();
    let switches_under_load = |seed| {
        let outcome = run_seed(&scenario, seed);
        assert_passed(&outcome);
        let mut under_load = outcome.timeline.iter().filter(|it| it.at_ms < scenario.load_ms);
        under_load.any(|entry| entry.what.contains("change the fence mode"))
    };
    // With some seeds, the faults interrupt the owners before they start to switch.
    assert!((1..=5).any(switches_under_load));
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
    // With this seed, the failover also discards one user's job, record and closed stream.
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
    TWO_HUBS.iter().for_each(|seed| assert_passed(&run_seed(&two_edges(*seed), *seed)));
    for seed in [OVERTAKEN, RECOUNTED, REBUILT_TAIL, STALE_OWNER, LATE_RENAME] {
        assert_passed(&run_seed(&draw::from_seed(seed), seed));
    }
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
    for (seed, fence) in [(1, Fence::Read), (2, Fence::Lease), (3, Fence::Votes)] {
        let world = |_: &str| Ok(with_fence(&world, fence));
        let scenario = Scenario::parse(include_str!("region-change.toml"), &world).unwrap();
        assert_passed(&run_seed(&scenario, seed));
    }
}
