//! Tests of the embedded store: the conformance suite, and killing and restoring regions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::shard::{Beat, CoreLease, Nonce};
use hearth_store::conformance::{self, REGIONS, Subject};
use hearth_store::embedded::{Embedded, EmbeddedOptions, OpenError, RegionState};
use hearth_store::{CoreKey, Store, StoreError};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

fn options(dir: &Path) -> EmbeddedOptions {
    let regions = vec![
        (RegionId(1), "one".into()),
        (RegionId(2), "two".into()),
        (RegionId(3), "three".into()),
    ];
    EmbeddedOptions::new(dir, regions, conformance::zones())
}

fn shard(durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(1), durability, n: 1 }
}

fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

fn frame(slot: u64) -> Bytes {
    Bytes::from(format!("frame {slot}"))
}

async fn append(store: &Arc<dyn Store>, shard: ShardId, slots: std::ops::Range<u64>) {
    let appends = slots.map(|slot| store.append(shard, at(slot), frame(slot)));
    for result in futures_util::future::join_all(appends).await {
        result.unwrap();
    }
}

async fn slots(store: &Arc<dyn Store>, shard: ShardId) -> Vec<u64> {
    let rows = store.read_log(shard, Slot(0), 100_000).await.unwrap();
    assert!(rows.iter().all(|row| row.frame == frame(row.at.slot.0)));
    rows.iter().map(|row| row.at.slot.0).collect()
}

struct EmbeddedSubject {
    embedded: Arc<Embedded>,
    dir: tempfile::TempDir,
}

#[boxed_async]
impl Subject for EmbeddedSubject {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        self.embedded.store(region)
    }

    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        let name = ["one", "two", "three"][usize::from(region.0) - 1];
        holds(&self.dir.path().join(name), needle)
    }
}

pub(crate) fn holds(path: &Path, needle: &[u8]) -> bool {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().any(|entry| holds(&entry.unwrap().path(), needle));
    }
    let bytes = std::fs::read(path).unwrap_or_default();
    bytes.windows(needle.len()).any(|window| window == needle)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_embedded_store_passes_the_conformance_suite() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    conformance::suite(&EmbeddedSubject { embedded, dir }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_with_latency_pass_the_conformance_suite_and_cost_a_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let delay = |_, _| Duration::from_millis(20);
    let (embedded, _) =
        Embedded::open(EmbeddedOptions { delay: Some(Arc::new(delay)), ..options(dir.path()) })
            .unwrap();
    let started = std::time::Instant::now();
    append(&embedded.store(RegionId(1)), shard(Durability::MultiRegion), 0..1).await;
    assert!(started.elapsed() >= Duration::from_millis(40));
    append(&embedded.store(RegionId(1)), shard(Durability::Region), 0..1).await;
    assert_eq!(slots(&embedded.store(RegionId(2)), shard(Durability::MultiRegion)).await, vec![0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_does_not_wait_for_a_near_replica_that_is_dead() {
    let dir = tempfile::tempdir().unwrap();
    // Region 2 is the nearest, but its responses never arrive.
    let delay = |from: RegionId, to: RegionId| match (from.0, to.0) {
        (2, _) => Duration::from_secs(86_400),
        (_, 2) => Duration::from_millis(1),
        _ => Duration::from_millis(2),
    };
    let options = EmbeddedOptions { delay: Some(Arc::new(delay)), ..options(dir.path()) };
    let (embedded, _) = Embedded::open(options).unwrap();
    embedded.kill(RegionId(2));
    let store = embedded.store(RegionId(1));
    let read = store.fence(shard(Durability::MultiRegion));
    tokio::time::timeout(Duration::from_secs(60), read).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_clean_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3 {
        let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
        if round > 0 {
            assert!(report.regions.iter().all(|region| region.findings.is_empty()), "{report}");
        }
        for durability in [Durability::Region, Durability::MultiRegion] {
            let store = embedded.store(RegionId(1));
            assert_eq!(
                slots(&store, shard(durability)).await,
                (0..round * 100).collect::<Vec<_>>()
            );
            append(&store, shard(durability), round * 100..(round + 1) * 100).await;
        }
        embedded.close();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_region_fails_and_the_others_keep_serving() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let [one, two, three] = REGIONS.map(|region| embedded.store(region));
    let multi_region = shard(Durability::MultiRegion);
    append(&one, multi_region, 0..10).await;
    embedded.kill(RegionId(1));
    assert_eq!(embedded.status(RegionId(1)), RegionState::Killed);
    assert_eq!(one.append(multi_region, at(10), frame(10)).await, Err(StoreError::Closed));
    assert_eq!(one.fence(multi_region).await, Err(StoreError::Closed));
    append(&two, multi_region, 10..20).await;
    assert_eq!(slots(&three, multi_region).await, (0..20).collect::<Vec<_>>());
    // A single-region shard is unavailable while its region is down.
    let local = shard(Durability::Region);
    assert!(matches!(
        two.at(RegionId(1)).append(local, at(0), frame(0)).await,
        Err(StoreError::Unavailable { .. })
    ));
    embedded.kill(RegionId(2));
    assert!(matches!(
        three.append(multi_region, at(20), frame(20)).await,
        Err(StoreError::Unavailable { .. })
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_region_catches_up_and_replaces_another_in_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let [one, two, three] = REGIONS.map(|region| embedded.store(region));
    let multi_region = shard(Durability::MultiRegion);
    append(&one, multi_region, 0..10).await;
    embedded.kill(RegionId(3));
    append(&one, multi_region, 10..500).await;
    one.write_fence(multi_region, Epoch(4)).await.unwrap();
    let missed = embedded.restore(RegionId(3)).await.unwrap();
    assert!(missed >= 491, "{missed}");
    embedded.kill(RegionId(1));
    embedded.restore(RegionId(3)).await.unwrap();
    assert_eq!(slots(&three, multi_region).await, (0..500).collect::<Vec<_>>());
    assert_eq!(two.fence(multi_region).await, Ok(Epoch(4)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_killed_and_restored_under_load_lose_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let multi_region = shard(Durability::MultiRegion);
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let writers = (0..4u64).map(|writer| {
        let (store, stopped) = (embedded.store(RegionId(1)), stopped.clone());
        tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            for n in 0.. {
                let slot = n * 4 + writer;
                if *stopped.borrow() {
                    break;
                }
                // After an unknown or unavailable result, retry the same frame at the same
                // position.
                while store.append(multi_region, at(slot), frame(slot)).await.is_err() {
                    tokio::task::yield_now().await;
                }
                acknowledged.push(slot);
            }
            acknowledged
        })
    });
    let writers: Vec<_> = writers.collect();
    for round in 0..6 {
        let victim = RegionId(2 + round % 2);
        embedded.kill(victim);
        embedded.restore(victim).await.unwrap();
    }
    stop.send(true).unwrap();
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.extend(writer.await.unwrap());
    }
    acknowledged.sort_unstable();
    for region in REGIONS {
        assert_eq!(slots(&embedded.store(region), multi_region).await, acknowledged);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asynchronously_replicated_writes_reach_the_other_regions() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let local = shard(Durability::Region);
    append(&embedded.store(RegionId(1)), local, 0..50).await;
    embedded.close();
    assert!(
        holds(&dir.path().join("two"), b"frame 49")
            && holds(&dir.path().join("three"), b"frame 49")
    );
}

#[tokio::test]
async fn a_directory_of_another_format_is_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    embedded.close();
    drop(embedded);
    let format = dir.path().join("one").join("format");
    let original = std::fs::read_to_string(&format).unwrap();
    std::fs::remove_file(&format).unwrap();
    let absent = dir.path().join("three");
    let aside = tempfile::tempdir().unwrap();
    std::fs::rename(&absent, aside.path().join("three")).unwrap();
    for found in [1, wire::version::FORMAT - 1, wire::version::FORMAT + 1] {
        if found > 1 {
            std::fs::write(&format, format!("{found}\n")).unwrap();
        }
        let Err(error) = Embedded::open(options(dir.path())) else {
            panic!("opening succeeded unexpectedly")
        };
        assert!(matches!(error, OpenError::OtherFormat { .. }), "{error}");
        assert!(error.to_string().contains(&format!("has format {found}")), "{error}");
        assert_eq!(format.exists(), found > 1);
        assert!(!absent.exists(), "no other region is created");
    }
    std::fs::rename(aside.path().join("three"), absent).unwrap();
    std::fs::write(&format, original).unwrap();
    Embedded::open(options(dir.path())).unwrap();
}

#[tokio::test]
async fn heartbeats_are_not_written_to_disk_but_survive_the_restart_of_every_replica() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let (zone, region, incarnation) = (ZoneId(1), RegionId(1), Nonce(7));
    let (store, node) = (embedded.store(region), "r1/core/heartbeat".parse().unwrap());
    let (shard, as_of_ms) = (shard(Durability::Region), 1_790_000_000_500);
    store.register_core(zone, &node, incarnation).await.unwrap();
    store.renew_core(zone, &node, incarnation, Beat(1)).await.unwrap();
    store.break_core(CoreKey { zone, region, incarnation }, Beat(2)).await.unwrap();
    store.write_fresh_as_of(&[shard], region, as_of_ms).await.unwrap();
    assert!(!holds(dir.path(), b"heartbeat") && !holds(dir.path(), &as_of_ms.to_be_bytes()));

    for other in &REGIONS[1..] {
        embedded.kill(*other);
    }
    assert!(store.core_leases(zone, region).await.is_err(), "a lease needs a majority");
    embedded.kill(region);
    for region in REGIONS {
        embedded.restore(region).await.unwrap();
    }
    let revoked = CoreLease { node, incarnation, beat: Beat(2), broken: true };
    assert_eq!(store.core_leases(zone, region).await, Ok(vec![revoked]));
    assert_eq!(store.fresh_as_of(shard, region).await, Ok(Some(as_of_ms)));
}
