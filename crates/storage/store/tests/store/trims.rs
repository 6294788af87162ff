//! Tests of log trimming: replicas that missed a trim, and the permanence of trims.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hearth_store::Store;
use hearth_store::embedded::{Embedded, EmbeddedOptions, Finding, OpenReport};
use hearth_store::simulated::{Crash, FaultProfile, Simulated, SimulatedOptions};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];
const MULTI_REGION: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };

fn options(dir: &Path) -> EmbeddedOptions {
    let names = ["one", "two", "three"].map(str::to_owned);
    let regions = REGIONS.into_iter().zip(names).collect();
    EmbeddedOptions::new(dir, regions, vec![(ZoneId(1), REGIONS.to_vec())])
}

async fn append(store: &Arc<dyn Store>, slots: std::ops::Range<u64>) {
    let appends = slots.map(|slot| {
        let at = Position { epoch: Epoch(1), slot: Slot(slot) };
        store.append(MULTI_REGION, at, Bytes::from(format!("frame {slot}")))
    });
    for result in futures_util::future::join_all(appends).await {
        result.unwrap();
    }
}

async fn slots(store: &Arc<dyn Store>) -> Vec<u64> {
    let rows = store.read_log(MULTI_REGION, Slot(0), 10_000).await.unwrap();
    rows.iter().map(|row| row.at.slot.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_replica_receives_the_trim_and_restores_no_trimmed_rows() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let [one, two, three] = REGIONS.map(|region| embedded.store(region));
    append(&one, 0..600).await;
    // The appends only waited for a quorum, so let region 3 catch up first.
    embedded.restore(RegionId(3)).await.unwrap();
    embedded.kill(RegionId(3));
    one.trim_log(MULTI_REGION, Slot(500)).await.unwrap();
    append(&one, 600..610).await;
    let missed = embedded.restore(RegionId(3)).await.unwrap();
    assert_eq!(missed, 11, "ten rows and the trim point");
    for region in REGIONS {
        assert_eq!(embedded.restore(region).await.unwrap(), 0, "no replica is missing rows");
    }
    let retained: Vec<u64> = (500..610).collect();
    embedded.kill(RegionId(1));
    assert_eq!((slots(&two).await, slots(&three).await), (retained.clone(), retained));
}

fn fetched(report: &OpenReport) -> Option<u64> {
    let findings = report.regions.iter().flat_map(|region| &region.findings);
    findings.into_iter().find_map(|finding| match finding {
        Finding::Healed { fetched, .. } => Some(*fetched),
        _ => None,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refilled_replica_receives_no_trimmed_rows() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    append(&embedded.store(RegionId(1)), 0..600).await;
    embedded.store(RegionId(1)).trim_log(MULTI_REGION, Slot(500)).await.unwrap();
    embedded.close();
    drop(embedded);
    std::fs::remove_dir_all(dir.path().join("three")).unwrap();
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert_eq!(fetched(&report), Some(101), "{report}");
    embedded.kill(RegionId(1));
    assert_eq!(slots(&embedded.store(RegionId(3))).await, (500..600).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lost_an_unsynced_trim_in_a_power_failure_trims_again() {
    let simulated = Simulated::new(SimulatedOptions {
        seed: 5,
        regions: REGIONS.to_vec(),
        zones: vec![(ZoneId(1), REGIONS.to_vec())],
        fault_profile: FaultProfile::calm(),
        sync_all: false,
    });
    let store = simulated.store(RegionId(1));
    append(&store, 0..50).await;
    store.trim_log(MULTI_REGION, Slot(40)).await.unwrap();
    for region in REGIONS {
        simulated.crash(region, Crash::Machine);
        simulated.restart(region);
        simulated.repair(region);
    }
    assert_eq!(store.trimmed(MULTI_REGION).await, Ok(Slot(40)));
    assert_eq!(slots(&store).await, (40..50).collect::<Vec<_>>());
    assert_eq!(
        simulated.full_log(MULTI_REGION).len(),
        50,
        "trimmed rows remain available to the checker"
    );
}
