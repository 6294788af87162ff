use proptest::prelude::*;
use wire::ZoneId;

use super::*;

/// Returns a three-region world with `cores` cores per region and `shards` shards in each zone.
fn world(cores: u16, shards: u16) -> World {
    let mut world = World::default_world();
    for region in &mut world.regions {
        region.cores = cores;
    }
    for zone in &mut world.zones {
        (zone.shards, zone.founding_shards) = (shards, shards);
    }
    world
}

fn all_live(world: &World) -> LiveNodes {
    LiveNodes::new(world.nodes())
}

fn without(live: &LiveNodes, is_down: impl Fn(&NodeId) -> bool) -> LiveNodes {
    LiveNodes::new(live.cores().filter(|core| !is_down(core)).cloned())
}

fn shard(home: u16, durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(home), durability, n: 0 }
}

fn node(text: &str) -> NodeId {
    text.parse().unwrap()
}

#[test]
fn a_healthy_shard_is_served_at_home() {
    let world = World::default_world();
    let live = all_live(&world);
    for shard in world.all_shards() {
        let owner = owner(&world, &shard, &live).unwrap();
        assert_eq!((owner.region, owner.role), (shard.home, NodeRole::Core));
        assert!(may_claim(&world, &shard, &owner, &live));
        let claimants =
            world.nodes().into_iter().filter(|node| may_claim(&world, &shard, node, &live)).count();
        assert_eq!(claimants, 1, "{shard}");
    }
}

/// The result is pinned, because two builds that disagree would take shards from each other during
/// a rolling restart.
#[test]
fn placement_is_the_same_in_every_process_of_every_build() {
    let world = World::default_world();
    let owners: Vec<String> = world
        .all_shards()
        .iter()
        .map(|shard| owner(&world, shard, &all_live(&world)).unwrap().name.as_str().to_owned())
        .collect();
    assert_eq!(owners.concat(), "1222112122221221112221121122");
}

#[test]
fn the_owner_table_matches_the_owner_function() {
    let world = world(3, 16);
    let live = without(&all_live(&world), |core| core.region == RegionId(1));
    let owners = Owners::compute(&world, &live);
    for shard in world.all_shards() {
        assert_eq!(owners.get(&shard).cloned(), owner(&world, &shard, &live), "{shard}");
    }
}

#[test]
fn shards_of_a_lost_core_move_within_its_region() {
    let world = World::default_world();
    let shard = shard(1, Durability::Region);
    let live = all_live(&world);
    let first = owner(&world, &shard, &live).unwrap();
    let second = owner(&world, &shard, &without(&live, |core| *core == first)).unwrap();
    assert_ne!(first, second);
    assert_eq!(second.region, RegionId(1));
    assert_eq!(candidates(&world, &shard, &live), [first, second]);
}

#[test]
fn multi_region_shards_of_a_lost_region_move_to_the_first_live_successor() {
    let world = World::default_world();
    let shard = shard(1, Durability::MultiRegion);
    assert_eq!(region_order(&world, &shard, &all_live(&world)), [1, 2, 3].map(RegionId));
    let live = without(&all_live(&world), |core| core.region == RegionId(1));
    let successor = owner(&world, &shard, &live).unwrap();
    assert_eq!(successor.region, RegionId(2));
    assert!(may_claim(&world, &shard, &successor, &live));
    // With two of three regions lost, the third has no majority.
    let alone = without(&live, |core| core.region == RegionId(2));
    let last = owner(&world, &shard, &alone).unwrap();
    assert_eq!(last.region, RegionId(3));
    assert!(!may_claim(&world, &shard, &last, &alone));
}

#[test]
fn single_region_shards_wait_for_their_lost_home() {
    let world = World::default_world();
    let shard = shard(1, Durability::Region);
    let live = without(&all_live(&world), |core| core.region == RegionId(1));
    assert_eq!(candidates(&world, &shard, &live), []);
    assert!(world.nodes().iter().all(|node| !may_claim(&world, &shard, node, &live)));
}

#[test]
fn shards_of_a_failed_over_region_move_to_its_successor_even_if_it_is_alive() {
    let world = World::default_world();
    let (failed, other) = (shard(1, Durability::Region), shard(2, Durability::Region));
    let failed_over = FailedOver::from([(failed.zone, failed.home)]);
    let lost = without(&all_live(&world), |core| core.region == RegionId(1))
        .with_failed_over(failed_over.clone());
    let successor = owner(&world, &failed, &lost).unwrap();
    assert_eq!(successor.region, RegionId(2));
    assert!(may_claim(&world, &failed, &successor, &lost));
    let restored = all_live(&world).with_failed_over(failed_over);
    assert_eq!(owner(&world, &failed, &restored), Some(successor.clone()));
    assert!(candidates(&world, &failed, &restored).iter().all(|core| core.region != RegionId(1)));
    assert_eq!(
        owner(&world, &other, &restored),
        owner(&world, &other, &all_live(&world)),
        "the failover does not affect other home regions"
    );
    // A node that is unaware of the failover contacts the new owner, or a core that knows of it.
    let unaware = without(&all_live(&world), |core| core.region == RegionId(1));
    assert_eq!(request_target(&world, &failed, &unaware), Some(successor));
    assert_eq!(request_target(&world, &failed, &all_live(&world)).unwrap().region, RegionId(1));
    assert_eq!(
        Owners::request_targets(&world, &unaware).get(&failed).cloned(),
        request_target(&world, &failed, &unaware)
    );
}

#[test]
fn an_isolated_home_region_may_still_claim_its_own_shards() {
    let world = World::default_world();
    let shard = shard(1, Durability::MultiRegion);
    let alone = without(&all_live(&world), |core| core.region != RegionId(1));
    let home = owner(&world, &shard, &alone).unwrap();
    assert!(may_claim(&world, &shard, &home, &alone));
}

#[test]
fn a_draining_core_is_chosen_only_if_there_is_no_other() {
    let world = World::default_world();
    let nodes = world.nodes();
    let home = RegionId(1);
    let live = LiveNodes::from_view(nodes.iter().map(|node| (node, node.region == home)));
    let shard = shard(1, Durability::Region);
    let usual = owner(&world, &shard, &all_live(&world)).unwrap();
    assert_eq!(Owners::compute(&world, &live).get(&shard), Some(&usual));
    assert!(may_claim(&world, &shard, &usual, &live));
    assert_eq!(voter(&shard, home, &live), Some(usual));
    assert_eq!(follower(&shard, home, &live), None);
    assert_eq!(request_target(&world, &shard, &live).unwrap().region, RegionId(2));
}

#[test]
fn draining_cores_count_towards_a_claimants_majority() {
    let world = World::default_world();
    let shard = shard(1, Durability::MultiRegion);
    let claimant = node("r2/core/1");
    let other = node("r3/core/1");
    for is_draining in [false, true] {
        let live = LiveNodes::from_view([(&claimant, is_draining), (&other, true)]);
        assert!(may_claim(&world, &shard, &claimant, &live));
    }
}

#[test]
fn a_draining_core_is_not_a_candidate() {
    let world = World::default_world();
    let nodes = world.nodes();
    let live = LiveNodes::from_view(nodes.iter().map(|node| (node, node.region == RegionId(1))));
    assert_eq!(live.in_region(RegionId(1)).count(), 0);
    assert_eq!(live.cores().count(), 4, "edges are not counted");
    assert_eq!(
        owner(&world, &shard(1, Durability::MultiRegion), &live).unwrap().region,
        RegionId(2)
    );
}

#[test]
fn a_region_outside_the_zone_is_never_a_candidate() {
    let world = World::shipped("six-regions").unwrap();
    let shard =
        ShardId { zone: ZoneId(2), home: RegionId(4), durability: Durability::MultiRegion, n: 1 };
    let names: Vec<String> = region_order(&world, &shard, &all_live(&world))
        .iter()
        .map(|id| world.region_name(*id))
        .collect();
    assert_eq!(names, ["eu-west", "eu-central", "eu-north"]);
    let outside = without(&all_live(&world), |core| core.region.0 > 3);
    assert_eq!(candidates(&world, &shard, &outside), []);
}

#[test]
fn unlisted_successors_are_ordered_nearest_first() {
    let mut world = World::default_world();
    world.regions[2].successors.clear();
    let names: Vec<String> =
        region_order(&world, &shard(3, Durability::MultiRegion), &all_live(&world))
            .iter()
            .map(|id| world.region_name(*id))
            .collect();
    assert_eq!(names, ["ap-south", "eu-west", "us-east"]);
}

#[test]
fn an_unknown_shard_has_no_owner() {
    let world = World::default_world();
    let mut unknown = shard(1, Durability::MultiRegion);
    unknown.n = 99;
    assert_eq!(owner(&world, &unknown, &all_live(&world)), None);
    unknown = ShardId { zone: ZoneId(9), ..shard(1, Durability::Region) };
    assert_eq!(owner(&world, &unknown, &all_live(&world)), None);
    assert!(!may_claim(&world, &unknown, &node("r1/core/1"), &all_live(&world)));
}

#[test]
fn the_shards_of_a_region_are_spread_over_its_cores() {
    for cores in [2, 3, 5, 8] {
        let world = world(cores, 256);
        let live = all_live(&world);
        let mut served: BTreeMap<NodeId, usize> = BTreeMap::new();
        let owners = Owners::compute(&world, &live);
        for shard in world.all_shards() {
            *served.entry(owners.get(&shard).unwrap().clone()).or_default() += 1;
        }
        let (least, most) = (served.values().min().unwrap(), served.values().max().unwrap());
        assert_eq!(served.len(), usize::from(cores) * 3);
        assert!(most <= &(least * 3), "{cores} cores: {least} to {most} shards");
    }
}

/// Checks that a core joining a region with S shards and n cores takes about S/(n+1) of them, and
/// that no shard moves between two other cores. When it leaves, exactly those shards move back.
/// Over all inputs generated here, its share ranges from 0.43 to 1.64 times S/(n+1), which
/// determines the bounds.
fn a_newcomer_takes_only_its_share(cores: u16, newcomer: &str) -> Result<(), TestCaseError> {
    let world = world(cores, 256);
    let before = all_live(&world);
    let newcomer = node(newcomer);
    let after = LiveNodes::new(before.cores().cloned().chain([newcomer.clone()]));
    let (old, new) = (Owners::compute(&world, &before), Owners::compute(&world, &after));
    let mut moved = 0;
    for shard in world.all_shards() {
        let (from, to) = (old.get(&shard).unwrap(), new.get(&shard).unwrap());
        if from != to {
            prop_assert_eq!(to, &newcomer, "{} moved between two existing cores", shard);
            moved += 1;
        }
    }
    let fair = world.shards_homed_in(newcomer.region).len() as f64 / f64::from(cores + 1);
    prop_assert!(
        (fair * 0.4..fair * 1.7).contains(&f64::from(moved)),
        "{} shards moved, expected about {}",
        moved,
        fair
    );
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn adding_or_removing_a_core_moves_only_its_own_share(cores in 1..12u16, name in 0..1000u16) {
        a_newcomer_takes_only_its_share(cores, &format!("r2/core/new-{name}"))?;
    }

    /// In any view of the live nodes, at most one core may claim a shard, and that core is alive in
    /// the view.
    #[test]
    fn at_most_one_core_may_claim_a_shard_in_any_view(dead in proptest::collection::vec(any::<bool>(), 9)) {
        let world = World::default_world();
        let nodes = world.nodes();
        let live = LiveNodes::new(nodes.iter().zip(&dead).filter(|(_, dead)| !**dead).map(|(node, _)| node.clone()));
        for shard in world.all_shards() {
            let claimants: Vec<&NodeId> = nodes.iter().filter(|node| may_claim(&world, &shard, node, &live)).collect();
            prop_assert!(claimants.len() <= 1);
            prop_assert!(claimants.iter().all(|node| live.contains(node)));
        }
    }
}

#[test]
fn a_core_that_sees_no_peer_or_too_few_regions_is_isolated() {
    let world = world(2, 4);
    let me = node("r1/core/1");
    let zone = ZoneId(1);
    let sees = |names: &[&str]| {
        let others: Vec<NodeId> = names.iter().map(|name| node(name)).collect();
        is_connected_to_zone(&world, zone, &me, &others)
    };
    assert!(!sees(&[]));
    assert!(!sees(&["r1/core/1"]), "the core itself does not count");
    assert!(!sees(&["r1/core/2", "r1/edge/1"]), "one region of three is not a majority");
    assert!(sees(&["r2/core/1"]));
    assert!(sees(&["r3/edge/1"]), "reaching an edge shows that the core is not isolated");
    assert!(!is_connected_to_zone(&world, ZoneId(99), &me, &[node("r2/core/1")]));
}

#[test]
fn the_only_node_of_a_zone_is_never_isolated() {
    let mut world = World::shipped("one-region").unwrap();
    let me = node("r1/core/1");
    for region in &mut world.regions {
        (region.cores, region.edges) = (1, 0);
    }
    assert!(is_connected_to_zone(&world, world.zones[0].id, &me, &[]));
    world.regions[0].cores = 2;
    assert!(!is_connected_to_zone(&world, world.zones[0].id, &me, &[]));
    assert!(is_connected_to_zone(&world, world.zones[0].id, &me, &[node("r1/core/2")]));
}
