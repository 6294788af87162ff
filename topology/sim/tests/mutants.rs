//! Tests the invariant checks: each mutant must be detected by a bounded search over seeds.
//! Schedules change with the product, so a mutant that few random scenarios expose needs a scenario
//! file in which many seeds do.
//!
//! This is a separate test binary with a single test, because fail points are global to the
//! process.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum as _;
use hearth_sim::backend::world_with_backend;
use hearth_sim::draw;
use hearth_sim::mutant::{Mutant, SEEDS_MAX};
use hearth_sim::run::{RunOptions, run};
use hearth_sim::scenario::shipped::shipped;
use hearth_sim::scenario::{Scenario, with_edges, with_fence, with_log_retention};
use topology::World;
use topology::world::Fence;

#[test]
#[ignore = "soak: mutants"]
fn every_mutant_is_detected() {
    let mut undetected = Vec::new();
    let mutants: Vec<Mutant> = match std::env::var("HEARTH_MUTANTS") {
        Ok(names) => names.split(',').map(|name| Mutant::from_str(name, false).unwrap()).collect(),
        Err(_) => Mutant::value_variants().to_vec(),
    };
    for mutant in mutants {
        Mutant::enable(Some(mutant)).unwrap();
        match detect(mutant) {
            Some(output) => println!("{mutant}: {output}"),
            None => undetected.push(mutant.to_string()),
        }
    }
    Mutant::enable(None).unwrap();
    assert!(
        undetected.is_empty(),
        "not detected by any seed from 1 to {SEEDS_MAX}: {}",
        undetected.join(", ")
    );
}

fn in_small_world(scenario: &str) -> Scenario {
    let world = |_: &str| Ok(World::clone(&draw::small_world()));
    Scenario::parse(scenario, &world).unwrap()
}

/// For scenarios that were written for a full takeover, which a voting shard rarely needs.
fn without_votes(scenario: Scenario) -> Scenario {
    Scenario { world: Arc::new(with_fence(&scenario.world, Fence::Read)), ..scenario }
}

fn detect(mutant: Mutant) -> Option<String> {
    let scenario_of = move |seed| {
        let scenario = match mutant {
            Mutant::LeaseNotWaitedFor => in_small_world(include_str!("live-lease.toml")),
            Mutant::ReleaseNotRequested => in_small_world(include_str!("unreleased-shard.toml")),
            Mutant::MoveForgotten => in_small_world(include_str!("interrupted-moves.toml")),
            Mutant::MoveWithoutStay => in_small_world(include_str!("restless-moves.toml")),
            Mutant::NoFenceRead | Mutant::FenceNotMax | Mutant::FeedBeforeCommit => {
                in_small_world(include_str!("stalled-owners.toml"))
            }
            Mutant::TrimIgnoresReaders => {
                let world = |_: &str| {
                    Ok(with_log_retention(&draw::small_world(), Duration::from_millis(300)))
                };
                without_votes(Scenario::parse(include_str!("slow-rows.toml"), &world).unwrap())
            }
            Mutant::CursorMovesBack => in_small_world(include_str!("old-pages.toml")),
            Mutant::NoRewrite => without_votes(in_small_world(include_str!("torn-tails.toml"))),
            Mutant::SealNotConditional => {
                without_votes(in_small_world(include_str!("slow-claims.toml")))
            }
            Mutant::TailReadBeforeFence => in_small_world(include_str!("competing-owners.toml")),
            Mutant::VoteBeforeWrite
            | Mutant::DeliveredWithoutMajority
            | Mutant::ProvisionalAckReleased => in_small_world(include_str!("slow-claims.toml")),
            Mutant::OpeningIgnored => in_small_world(include_str!("torn-tails.toml")),
            Mutant::EditOvertakesDelete | Mutant::ReactionCountedTwice => {
                in_small_world(include_str!("second-thoughts.toml"))
            }
            Mutant::EarlyReadUncorrected => in_small_world(include_str!("handovers.toml")),
            Mutant::PreloadIgnoresGaps => in_small_world(include_str!("missed-rows.toml")),
            Mutant::AnswerUnfenced => in_small_world(include_str!("stale-answers.toml")),
            Mutant::SalvageOverwrites => in_small_world(include_str!("stranded-edits.toml")),
            Mutant::SalvageRepublishes | Mutant::ReusedSeqInherits => {
                in_small_world(include_str!("stranded-messages.toml"))
            }
            Mutant::ErasureSkipsBarrier | Mutant::ErasureSkipsLeft | Mutant::LateJoinIgnored => {
                in_small_world(include_str!("erasure.toml"))
            }
            Mutant::TwoCommitsAccepted
            | Mutant::CommitLostAtTakeover
            | Mutant::StaleSendAccepted
            | Mutant::SalvageReplaysCommit => in_small_world(include_str!("commit-races.toml")),
            Mutant::ShortPageServed
            | Mutant::LostMessageServed
            | Mutant::FloorNotReplicated
            | Mutant::ReceiptIgnoresEpoch
            | Mutant::SalvageNotWithheld
            | Mutant::SalvageMissesLateEdits
            | Mutant::SalvageSparesOwner => in_small_world(include_str!("fork-scripts.toml")),
            Mutant::SalvageDropsFreeze | Mutant::FreezeStopsSalvage | Mutant::DryRunCommits => {
                let world = |_: &str| {
                    Ok(world_with_backend(include_str!("../worlds/explore.toml")).unwrap())
                };
                let text = include_str!("fork-scripts.toml").replace("fork_scripts", "app_scripts");
                Scenario::parse(&text, &world).unwrap()
            }
            Mutant::RepairSkipped => {
                let world = |_: &str| {
                    Ok(World::parse(include_str!("../worlds/one-to-three.toml")).unwrap())
                };
                Scenario::parse(include_str!("growth.toml"), &world).unwrap()
            }
            Mutant::ReplicaDroppedEarly => {
                let world =
                    |_: &str| Ok(World::parse(include_str!("../worlds/growing.toml")).unwrap());
                Scenario::parse(include_str!("region-change.toml"), &world).unwrap()
            }
            Mutant::PinnedHomeFollows => {
                let world = |_: &str| Ok(World::clone(&draw::world_with_points_of_presence()));
                Scenario::parse(include_str!("following.toml"), &world).unwrap()
            }
            Mutant::PairRecordSkipped => {
                let world = world_with_backend(include_str!("../worlds/explore.toml")).unwrap();
                Scenario::parse(include_str!("openings.toml"), &|_| Ok(world.clone())).unwrap()
            }
            Mutant::StalePresenceKept => {
                let world = |_: &str| Ok(with_edges(&draw::small_world(), 2));
                Scenario::parse(include_str!("two-edges.toml"), &world).unwrap()
            }
            // Few random scenarios trigger these mutants.
            Mutant::SalvageUnflagged => shipped("region-failover").unwrap(),
            Mutant::IsolatedCoreClaims => shipped("shut-out-core").unwrap(),
            Mutant::StalledOwnerStays => shipped("half-alive").unwrap(),
            Mutant::LargeCoreStays => {
                let mut world = with_edges(&draw::small_world(), 1);
                world.zones[0].shards = 32;
                let file = include_str!("many-takeovers.toml");
                Scenario::parse(file, &|_| Ok(world.clone())).unwrap()
            }
            Mutant::ReturningRegionClaims => in_small_world(include_str!("staggered-heal.toml")),
            Mutant::ClockSkewIgnored => shipped("wrong-clock").unwrap(),
            Mutant::FalseGossipAccepted => shipped("liar").unwrap(),
            Mutant::MoveSkipsReplication => shipped("moving-out-of-a-lost-region").unwrap(),
            _ => draw::from_seed(seed),
        };
        (scenario, RunOptions { seed, mutant: Some(mutant), ..RunOptions::default() })
    };
    (1..=SEEDS_MAX).find_map(|seed| {
        let (scenario, options) = scenario_of(seed);
        let violation = run(&scenario, &options).ok()?.broken.into_iter().next()?;
        Mutant::enable(None).unwrap();
        let control = run(&scenario, &RunOptions { mutant: None, ..options }).unwrap();
        assert!(control.held, "seed {seed} also fails without {mutant}: {:?}", control.broken);
        Some(format!("seed {seed} violates {}: {}", violation.invariant, violation.what))
    })
}
