use std::collections::BTreeSet;
use std::mem::discriminant;

use super::*;

/// Enough seeds to draw the rarest kind of fault.
const SEEDS: u64 = 500;

/// Generates the scenario of `seed` without a scene or variations.
fn base_from_seed(seed: u64) -> Scenario {
    base_scenario(&world_of(seed), seed)
}

#[test]
fn the_same_seed_generates_the_same_scenario() {
    for seed in [0, 7, u64::MAX] {
        assert_eq!(format!("{:?}", from_seed(seed)), format!("{:?}", from_seed(seed)));
    }
    assert_ne!(format!("{:?}", from_seed(1)), format!("{:?}", from_seed(2)));
}

#[test]
fn all_worlds_are_drawn_and_the_small_one_is_most_common() {
    let small = (0..SEEDS).filter(|seed| world_of(*seed).name == "explore").count();
    assert!((350..450).contains(&small), "{small}");
    let names: BTreeSet<String> = (0..SEEDS).map(|seed| world_of(seed).name.clone()).collect();
    assert_eq!(names.len(), 3);
}

#[test]
fn the_small_world_is_minimal_and_covers_every_guarantee() {
    let world = World::parse(SMALL_WORLD).unwrap();
    let cores: Vec<u16> = world.regions.iter().map(|region| region.cores).collect();
    assert_eq!(cores, [1, 2, 1]);
    assert!(world.regions.iter().all(|region| region.edges == 1));
    assert!(world.zones.iter().all(|zone| zone.shards == 1));
    let classes: Vec<wire::Durability> =
        world.tenants.iter().map(|tenant| tenant.durability).collect();
    assert_eq!(
        classes,
        [wire::Durability::MultiRegion, wire::Durability::Region, wire::Durability::Region]
    );
    assert_eq!(world.zones[1].transit, topology::Transit::Deny);
}

#[test]
fn every_kind_of_fault_is_drawn() {
    let drawn: Vec<Fault> =
        (0..SEEDS).flat_map(|seed| from_seed(seed).faults).map(|planned| planned.fault).collect();
    let mut kinds = Vec::new();
    for fault in &drawn {
        if !kinds.contains(&discriminant(fault)) {
            kinds.push(discriminant(fault));
        }
    }
    assert_eq!(
        kinds.len(),
        KINDS.len() + 5,
        "the weighted kinds, plus failover, shut-out, liar, no-store and slow-store"
    );
    let restarts = drawn.iter().filter(|fault| matches!(fault, Fault::RollingRestart)).count();
    assert!(restarts * 20 < drawn.len(), "{restarts} of {}", drawn.len());
}

#[test]
fn every_drawn_scenario_is_within_bounds() {
    for seed in 0..SEEDS {
        let scenario = from_seed(seed);
        assert_eq!(scenario.name, format!("random-{seed}"));
        assert!(LOAD_MS.contains(&scenario.load_ms) || is_half_alive(seed), "seed {seed}");
        assert!(FAULTS.contains(&base_from_seed(seed).faults.len()), "seed {seed}");
        assert!(!scenario.faults.is_empty() && scenario.faults.len() < 12, "seed {seed}");
        load_is_within_bounds(&scenario.load, seed);
        for planned in &scenario.faults {
            let end_ms = planned.at_ms + planned.for_ms.expect("drawn faults end");
            assert!(planned.for_ms >= Some(FAULT_MIN_MS), "seed {seed}: {planned:?}");
            assert!(end_ms <= scenario.load_ms - scenario.quiet_ms, "seed {seed}: {planned:?}");
            fault_is_within_bounds(&planned.fault, &scenario.world, seed);
        }
    }
}

#[test]
fn two_seeds_in_five_get_a_scene_and_the_others_are_unchanged() {
    let scene = |seed: u64| {
        let is_variation = |fault: &Fault| {
            matches!(
                fault,
                Fault::FailOver { .. } | Fault::Isolate { .. } | Fault::FalseGossip { .. }
            )
        };
        let faults = from_seed(seed).faults.into_iter();
        faults.filter(|planned| !is_variation(&planned.fault)).collect::<Vec<_>>()
    };
    let seeds = || (0..).filter(|seed| !is_half_alive(*seed)).take(SEEDS as usize);
    let with_scene = seeds().filter(|seed| scene(*seed) != base_from_seed(*seed).faults).count();
    assert!((150..250).contains(&with_scene), "{with_scene} of {SEEDS}");
    for seed in 0..SEEDS {
        let drawn = from_seed(seed).load;
        let without_moves = Load { moves_per_s: 0.0, region_moves_per_s: 0.0, ..drawn };
        let groups = base_groups(&drawn);
        let without_following = Load { groups, busy_region: 0, ..without_moves };
        let load = Load { amendments_per_s: 0.0, channel_share: 0.0, ..without_following };
        assert_eq!(load, base_from_seed(seed).load, "seed {seed}");
    }
}

/// A busy region gets four more groups.
fn base_groups(load: &Load) -> u16 {
    if load.busy_region == 0 { load.groups } else { load.groups - 4 }
}

fn is_half_alive(seed: u64) -> bool {
    from_seed(seed).load_ms == HALF_ALIVE_LOAD_MS
}

#[test]
fn one_seed_in_five_has_a_half_alive_fault() {
    let half_alive = (0..SEEDS).filter(|seed| is_half_alive(*seed)).count();
    assert!((70..130).contains(&half_alive), "{half_alive} of {SEEDS}");
}

#[test]
fn one_seed_in_three_moves_multi_region_conversations() {
    let moving = (0..SEEDS).filter(|seed| from_seed(*seed).load.moves_per_s > 0.0).count();
    assert!((120..220).contains(&moving), "{moving} of {SEEDS}");
    assert!((0..SEEDS).all(|seed| base_from_seed(seed).load.moves_per_s == 0.0));
}

#[test]
fn one_seed_in_two_amends_messages() {
    let amended = (0..SEEDS).filter(|seed| from_seed(*seed).load.amendments_per_s > 0.0).count();
    assert!((200..300).contains(&amended), "{amended} of {SEEDS}");
    assert!((0..SEEDS).all(|seed| base_from_seed(seed).load.amendments_per_s == 0.0));
}

#[test]
fn one_seed_in_four_moves_single_region_conversations() {
    let moving = (0..SEEDS).filter(|seed| from_seed(*seed).load.region_moves_per_s > 0.0).count();
    assert!((90..160).contains(&moving), "{moving} of {SEEDS}");
    assert!((0..SEEDS).all(|seed| base_from_seed(seed).load.region_moves_per_s == 0.0));
}

#[test]
fn one_seed_in_five_fails_over_a_region() {
    let is_failover = |planned: &ScheduledFault| matches!(planned.fault, Fault::FailOver { .. });
    let failed_over =
        (0..SEEDS).filter(|seed| from_seed(*seed).faults.iter().any(is_failover)).count();
    assert!((70..130).contains(&failed_over), "{failed_over} of {SEEDS}");
}

#[test]
fn one_seed_in_three_trims_logs() {
    let longest = Duration::from_millis(*LOG_RETENTION_MS.end());
    let is_trimmed = |seed| from_seed(seed).world.zones.iter().all(|zone| zone.log_kept <= longest);
    let trimmed = (0..SEEDS).filter(|seed| is_trimmed(*seed)).count();
    assert!((120..220).contains(&trimmed), "{trimmed} of {SEEDS}");
}

#[test]
fn two_regions_of_a_zone_are_rarely_lost_together() {
    let mut together = 0;
    for seed in 0..SEEDS {
        let scenario = from_seed(seed);
        let rng = ScenarioRng { inner: SmallRng::seed_from_u64(0), world: &scenario.world };
        let faults = &scenario.faults;
        together += usize::from(
            (0..faults.len()).any(|n| faults[..n].iter().any(|a| rng.loses_quorum(a, &faults[n]))),
        );
    }
    assert!(together < 15, "{together} of {SEEDS}");
}

#[test]
fn scenarios_can_be_drawn_for_a_world_with_one_region() {
    let world = Arc::new(World::shipped("one-region").unwrap());
    for seed in 0..SEEDS {
        for planned in draw(&world, seed).faults {
            fault_is_within_bounds(&planned.fault, &world, seed);
        }
    }
}

fn load_is_within_bounds(load: &Load, seed: u64) {
    assert!((1..=3).contains(&load.clients), "seed {seed}");
    assert!((5.0..=25.0).contains(&load.messages_per_s), "seed {seed}");
    assert!((2..=5).contains(&base_groups(load)), "seed {seed}");
    assert!((1..=3).contains(&load.directs), "seed {seed}");
    assert!((0.0..=1.5).contains(&load.edits_per_s), "seed {seed}");
    assert!((0.0..=6.0).contains(&load.amendments_per_s), "seed {seed}");
    assert!((0.0..=1.0).contains(&load.reads_per_s), "seed {seed}");
    assert!((0.0..=2.5).contains(&load.moves_per_s), "seed {seed}");
    assert!((0.0..=1.5).contains(&load.region_moves_per_s), "seed {seed}");
    assert!((0.0..=0.4).contains(&load.resend), "seed {seed}");
    assert!((40..=400).contains(&load.body_bytes), "seed {seed}");
}

fn fault_is_within_bounds(fault: &Fault, world: &World, seed: u64) {
    assert!(
        fault.regions().iter().all(|region| world.region(*region).is_some()),
        "seed {seed}: {fault:?}"
    );
    match fault {
        Fault::Clock { node, rate, jump_ms } => {
            assert!(world.nodes().iter().any(|known| known == node), "seed {seed}");
            assert!(
                (0.8..=1.25).contains(rate) && jump_ms.abs() <= JUMP_MS,
                "seed {seed}: {fault:?}"
            );
            assert!(*rate != 1.0 || *jump_ms != 0, "seed {seed}: {fault:?}");
        }
        Fault::Kill { node }
        | Fault::PowerLoss { node }
        | Fault::Pause { node }
        | Fault::Isolate { node }
        | Fault::FalseGossip { node }
        | Fault::Drain { node } => {
            assert!(world.nodes().iter().any(|known| known == node), "seed {seed}");
        }
        Fault::Cut { a, b, .. } | Fault::Delay { a, b, .. } => assert_ne!(a, b, "seed {seed}"),
        Fault::Loss { a, b, share } => {
            assert!(a != b && (0.0..=1.0).contains(share), "seed {seed}: {fault:?}")
        }
        Fault::LateWrites { share, delay_ms, .. } => {
            assert!((0.0..=1.0).contains(share) && *delay_ms > 0, "seed {seed}: {fault:?}");
        }
        Fault::Diverge { share, .. } => {
            assert!((0.0..=1.0).contains(share), "seed {seed}: {fault:?}")
        }
        _ => {}
    }
}
