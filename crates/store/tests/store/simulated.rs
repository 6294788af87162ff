//! Tests of the simulated store: the conformance suite without faults, and the invariants under
//! faults.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use conversation::shard::{Cas, FenceMode, Nonce};
use hearth_store::conformance::{self, REGIONS, Subject};
use hearth_store::simulated::{Crash, FaultProfile, Simulated, SimulatedOptions};
use hearth_store::{Mark, Store, StoreError};
use wire::{Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot, ZoneId};

const WIDE: ShardId =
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

struct Memory(Simulated);

#[async_trait]
impl Subject for Memory {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        self.0.store(region)
    }

    async fn holds(&self, region: RegionId, needle: &[u8]) -> bool {
        self.0.holds(region, needle)
    }
}

#[tokio::test(start_paused = true)]
async fn the_simulated_store_passes_the_conformance_suite() {
    for seed in 0..3 {
        conformance::suite(&Memory(world(seed, FaultProfile::calm()))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reordered_messages_do_not_break_the_contract() {
    let delay = Duration::from_millis(1)..Duration::from_millis(900);
    conformance::suite(&Memory(world(7, FaultProfile { delay, ..FaultProfile::calm() }))).await;
}

#[tokio::test(start_paused = true)]
async fn writes_synced_by_a_majority_survive_any_machine_crash() {
    for seed in 0..30 {
        let world = world(seed, FaultProfile::storm());
        let store = world.store(RegionId(1));
        let mut acknowledged = Vec::new();
        for slot in 0..20 {
            if store.append(WIDE, at(1, slot), Bytes::from_static(b"frame")).await.is_ok() {
                acknowledged.push(slot);
            }
        }
        for victim in REGIONS {
            world.crash(victim, Crash::Machine);
            world.set_fault_profile(FaultProfile::calm());
            let other = world.store(RegionId(victim.0 % 3 + 1));
            let rows = other.read_log(WIDE, Slot(0), 100).await.unwrap();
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
        store.write_mark(WIDE, &Mark::Committed, at(1, 1)).await.unwrap();
        store.write_mark(WIDE, &Mark::Checkpoint, at(1, 1)).await.unwrap();
        store.write_mark(WIDE, &Mark::Committed, at(1, 2)).await.unwrap();
        // Let all writes reach every replica.
        tokio::time::sleep(Duration::from_secs(1)).await;
        for region in REGIONS {
            world.crash(region, Crash::Machine);
            world.restart(region);
        }
        assert_eq!(store.mark(WIDE, &Mark::Checkpoint).await, Ok(Some(at(1, 1))));
        let committed = store.mark(WIDE, &Mark::Committed).await.unwrap();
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
        one.append(WIDE, at(1, 0), Bytes::from_static(b"alone")).await,
        Err(StoreError::Unknown)
    );
    assert!(matches!(
        one.fence(WIDE).await,
        Err(StoreError::Unavailable { needed: 2, answering: 1, .. })
    ));
    assert!(one.claim(WIDE, Epoch(0), &node(1), Nonce(1), FenceMode::Read).await.is_err());
    assert_eq!(
        two.claim(WIDE, Epoch(0), &node(2), Nonce(2), FenceMode::Read).await,
        Ok(Cas::Applied)
    );
    three.append(WIDE, at(1, 5), Bytes::from_static(b"majority")).await.unwrap();
    world.heal(RegionId(1), RegionId(2));
    assert_eq!(one.lease(WIDE).await.unwrap().nonce, Nonce(2));
    let slots: Vec<u64> =
        one.read_log(WIDE, Slot(0), 9).await.unwrap().iter().map(|row| row.at.slot.0).collect();
    // A write that reached only a minority is visible to reads that include that minority. The
    // takeover rules decide how to treat it.
    assert_eq!(slots, vec![0, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_write_may_arrive_long_after_its_sender_timed_out() {
    let mut landed = 0;
    for seed in 0..20 {
        let world = world(seed, FaultProfile { late: 1.0, ..FaultProfile::calm() });
        let store = world.store(RegionId(1));
        let result = store.append(WIDE, at(1, 0), Bytes::from_static(b"late")).await;
        assert_eq!(result, Err(StoreError::Unknown));
        world.set_fault_profile(FaultProfile::calm());
        let there = |rows: Vec<_>| usize::from(!rows.is_empty());
        let others = world.store(RegionId(2));
        world.crash(RegionId(1), Crash::Process);
        let before = there(others.read_log(WIDE, Slot(0), 9).await.unwrap());
        tokio::time::sleep(Duration::from_secs(30)).await;
        landed += there(others.read_log(WIDE, Slot(0), 9).await.unwrap()) - before;
    }
    assert!(landed > 0);
}

/// Claimants rely on this: once a serial read shows that a claim is not the latest, it never
/// becomes the latest.
#[tokio::test(start_paused = true)]
async fn an_in_doubt_claim_is_resolved_by_the_next_read() {
    let mut doubts = 0;
    for seed in 0..60 {
        let world = world(seed, FaultProfile { lost: 0.3, late: 0.2, ..FaultProfile::storm() });
        let mut settled: Vec<(Epoch, Nonce)> = Vec::new();
        let mut nonce = 0u128;
        for round in 0..20u16 {
            let region = REGIONS[usize::from(round % 3)];
            let store = world.store(region);
            let Ok(lease) = store.lease(WIDE).await else { continue };
            if let Some((_, known)) = settled.iter().find(|(epoch, _)| *epoch == lease.epoch) {
                assert_eq!(
                    *known, lease.nonce,
                    "seed {seed}: the owner of term {:?} changed after it was read",
                    lease.epoch
                );
            }
            assert!(
                settled.iter().all(|(epoch, _)| *epoch <= lease.epoch),
                "seed {seed}: the epoch decreased"
            );
            settled.push((lease.epoch, lease.nonce));
            nonce += 1;
            match store
                .claim(WIDE, lease.epoch, &node(region.0), Nonce(nonce), FenceMode::Read)
                .await
            {
                Ok(Cas::Applied) => settled.push((lease.epoch.next(), Nonce(nonce))),
                Ok(Cas::Refused) => panic!("seed {seed}: claim rejected without a competing claim"),
                Err(error) => doubts += usize::from(error.may_have_written()),
            }
        }
    }
    assert!(doubts > 20, "too few in-doubt claims for a meaningful test: {doubts}");
}

async fn trace(seed: u64) -> Vec<String> {
    let world = world(seed, FaultProfile::storm());
    let begun = tokio::time::Instant::now();
    let mut said = Vec::new();
    for slot in 0..30 {
        let region = REGIONS[slot as usize % 3];
        let store = world.store(region);
        let appended = store.append(WIDE, at(1, slot), Bytes::from(slot.to_string())).await;
        let read = store.read_log(WIDE, Slot(0), 100).await.map(|rows| rows.len());
        said.push(format!("{:?} {appended:?} {read:?}", begun.elapsed()));
        if slot == 15 {
            world.crash(RegionId(3), Crash::Machine);
            world.restart(RegionId(3));
        }
    }
    said
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_reproduces_the_same_run() {
    assert_eq!(trace(42).await, trace(42).await);
    assert_ne!(trace(42).await, trace(43).await);
}
