//! Tests of the simulated store: the conformance suite without faults, and the invariants under
//! faults.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::shard::{Cas, FenceMode, Nonce};
use hearth_store::conformance::{self, REGIONS, Subject};
use hearth_store::simulated::{Crash, FaultProfile, Simulated, SimulatedOptions};
use hearth_store::{Mark, Store, StoreError};
use wire::{Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot, ZoneId};

const MULTI_REGION: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 1 };

fn world(seed: u64, fault_profile: FaultProfile) -> Simulated {
    Simulated::new(SimulatedOptions {
        seed,
        regions: REGIONS.to_vec(),
        zones: conformance::zones(),
        fault_profile,
        sync_all: false,
    })
}

fn at(epoch: u64, slot: u64) -> Position {
    Position { epoch: Epoch(epoch), slot: Slot(slot) }
}

fn node(region: u16) -> NodeId {
    format!("r{region}/core/a").parse().unwrap()
}

struct SimulatedSubject(Simulated);

#[boxed_async]
impl Subject for SimulatedSubject {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        self.0.store(region)
    }

    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        self.0.contains_bytes(region, needle)
    }
}

#[tokio::test(start_paused = true)]
async fn the_simulated_store_passes_the_conformance_suite() {
    for seed in 0..3 {
        conformance::suite(&SimulatedSubject(world(seed, FaultProfile::calm()))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reordered_messages_do_not_break_the_contract() {
    let delay = Duration::from_millis(1)..Duration::from_millis(900);
    conformance::suite(&SimulatedSubject(world(7, FaultProfile { delay, ..FaultProfile::calm() })))
        .await;
}

#[tokio::test(start_paused = true)]
async fn writes_synced_by_a_majority_survive_any_machine_crash() {
    for seed in 0..30 {
        let world = world(seed, FaultProfile::storm());
        let store = world.store(RegionId(1));
        let mut acknowledged = Vec::new();
        for slot in 0..20 {
            if store.append(MULTI_REGION, at(1, slot), Bytes::from_static(b"frame")).await.is_ok() {
                acknowledged.push(slot);
            }
        }
        for victim in REGIONS {
            world.crash(victim, Crash::Machine);
            world.set_fault_profile(FaultProfile::calm());
            let other = world.store(RegionId(victim.0 % 3 + 1));
            let rows = other.read_log(MULTI_REGION, Slot(0), 100).await.unwrap();
            for slot in &acknowledged {
                assert!(
                    rows.iter().any(|row| row.at.slot.0 == *slot),
                    "seed {seed}: slot {slot} without {victim:?}"
                );
            }
            world.restart(victim);
            // The replica must recover its lost data before the next one may fail.
            world.repair(victim);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unsynced_writes_may_be_lost_but_a_checkpoint_makes_earlier_writes_durable() {
    let mut lost = 0;
    for seed in 0..20 {
        let world = world(seed, FaultProfile::calm());
        let store = world.store(RegionId(1));
        store.write_mark(MULTI_REGION, &Mark::Committed, at(1, 1)).await.unwrap();
        store.write_mark(MULTI_REGION, &Mark::Checkpoint, at(1, 1)).await.unwrap();
        store.write_mark(MULTI_REGION, &Mark::Committed, at(1, 2)).await.unwrap();
        // Let all writes reach every replica.
        tokio::time::sleep(Duration::from_secs(1)).await;
        for region in REGIONS {
            world.crash(region, Crash::Machine);
            world.restart(region);
        }
        assert_eq!(store.mark(MULTI_REGION, &Mark::Checkpoint).await, Ok(Some(at(1, 1))));
        let committed = store.mark(MULTI_REGION, &Mark::Committed).await.unwrap();
        assert!(committed >= Some(at(1, 1)), "seed {seed}: {committed:?}");
        lost += usize::from(committed < Some(at(1, 2)));
    }
    assert!(lost > 0, "no seed lost a write: the simulated crash is too mild");
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_region_fails_and_the_others_keep_serving() {
    let world = world(1, FaultProfile::calm());
    let [one, two, three] = REGIONS.map(|region| world.store(region));
    world.cut(RegionId(1), RegionId(2));
    world.cut(RegionId(1), RegionId(3));
    assert_eq!(
        one.append(MULTI_REGION, at(1, 0), Bytes::from_static(b"alone")).await,
        Err(StoreError::Unknown)
    );
    assert!(matches!(
        one.fence(MULTI_REGION).await,
        Err(StoreError::Unavailable { needed: 2, reachable: 1, .. })
    ));
    assert!(one.claim(MULTI_REGION, Epoch(0), &node(1), Nonce(1), FenceMode::Read).await.is_err());
    assert_eq!(
        two.claim(MULTI_REGION, Epoch(0), &node(2), Nonce(2), FenceMode::Read).await,
        Ok(Cas::Applied)
    );
    three.append(MULTI_REGION, at(1, 5), Bytes::from_static(b"majority")).await.unwrap();
    world.heal(RegionId(1), RegionId(2));
    assert_eq!(one.lease(MULTI_REGION).await.unwrap().nonce, Nonce(2));
    let slots: Vec<u64> = one
        .read_log(MULTI_REGION, Slot(0), 9)
        .await
        .unwrap()
        .iter()
        .map(|row| row.at.slot.0)
        .collect();
    // A write that reached only a minority is visible to reads that include that minority. The
    // takeover rules decide how to treat it.
    assert_eq!(slots, vec![0, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_write_may_arrive_long_after_its_sender_timed_out() {
    let mut arrived = 0;
    for seed in 0..20 {
        let world = world(seed, FaultProfile { late_rate: 1.0, ..FaultProfile::calm() });
        let store = world.store(RegionId(1));
        let result = store.append(MULTI_REGION, at(1, 0), Bytes::from_static(b"late")).await;
        assert_eq!(result, Err(StoreError::Unknown));
        world.set_fault_profile(FaultProfile::calm());
        let row_count = |rows: Vec<_>| usize::from(!rows.is_empty());
        let others = world.store(RegionId(2));
        world.crash(RegionId(1), Crash::Process);
        let before = row_count(others.read_log(MULTI_REGION, Slot(0), 9).await.unwrap());
        tokio::time::sleep(Duration::from_secs(30)).await;
        arrived += row_count(others.read_log(MULTI_REGION, Slot(0), 9).await.unwrap()) - before;
    }
    assert!(arrived > 0);
}

/// Claimants rely on this: once a serial read shows that a claim is not the latest, it never
/// becomes the latest.
#[tokio::test(start_paused = true)]
async fn an_in_doubt_claim_is_resolved_by_the_next_read() {
    let mut in_doubt = 0;
    for seed in 0..60 {
        let world =
            world(seed, FaultProfile { loss_rate: 0.3, late_rate: 0.2, ..FaultProfile::storm() });
        let mut observed: Vec<(Epoch, Nonce)> = Vec::new();
        let mut nonce = 0u128;
        for round in 0..20u16 {
            let region = REGIONS[usize::from(round % 3)];
            let store = world.store(region);
            let Ok(lease) = store.lease(MULTI_REGION).await else { continue };
            if let Some((_, known)) = observed.iter().find(|(epoch, _)| *epoch == lease.epoch) {
                assert_eq!(
                    *known, lease.nonce,
                    "seed {seed}: the owner of term {:?} changed after it was read",
                    lease.epoch
                );
            }
            assert!(
                observed.iter().all(|(epoch, _)| *epoch <= lease.epoch),
                "seed {seed}: the epoch decreased"
            );
            observed.push((lease.epoch, lease.nonce));
            nonce += 1;
            match store
                .claim(MULTI_REGION, lease.epoch, &node(region.0), Nonce(nonce), FenceMode::Read)
                .await
            {
                Ok(Cas::Applied) => observed.push((lease.epoch.next(), Nonce(nonce))),
                Ok(Cas::Refused) => panic!("seed {seed}: claim rejected without a competing claim"),
                Err(error) => in_doubt += usize::from(error.may_have_written()),
            }
        }
    }
    assert!(in_doubt > 20, "too few in-doubt claims for a meaningful test: {in_doubt}");
}

async fn trace(seed: u64) -> Vec<String> {
    let world = world(seed, FaultProfile::storm());
    let started = tokio::time::Instant::now();
    let mut events = Vec::new();
    for slot in 0..30 {
        let region = REGIONS[slot as usize % 3];
        let store = world.store(region);
        let appended = store.append(MULTI_REGION, at(1, slot), Bytes::from(slot.to_string())).await;
        let read = store.read_log(MULTI_REGION, Slot(0), 100).await.map(|rows| rows.len());
        events.push(format!("{:?} {appended:?} {read:?}", started.elapsed()));
        if slot == 15 {
            world.crash(RegionId(3), Crash::Machine);
            world.restart(RegionId(3));
        }
    }
    events
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_reproduces_the_same_run() {
    assert_eq!(trace(42).await, trace(42).await);
    assert_ne!(trace(42).await, trace(43).await);
}
