//! Tests of the embedded store with a disk that fills up, disappears, or recovers.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hearth_store::StoreError;
use hearth_store::WriteKind::Ordinary;
use hearth_store::embedded::{Embedded, EmbeddedOptions, RegionState, Reserve};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];
const MULTI_REGION: ShardId = shard(Durability::MultiRegion);
/// A shard that is homed and acknowledged only in region two.
const LOCAL: ShardId = shard(Durability::Region);
const NO_RESERVE: Reserve = Reserve { bytes: 0, percent: 0 };
const MIB: usize = 1024 * 1024;

const fn shard(durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(2), durability, n: 0 }
}

fn options(dir: &Path, reserve: Reserve) -> EmbeddedOptions {
    let names = ["one", "two", "three"].map(str::to_owned);
    let regions = REGIONS.into_iter().zip(names).collect();
    let zones = vec![(ZoneId(1), REGIONS.to_vec())];
    EmbeddedOptions {
        reserve,
        memtable_bytes: MIB as u64,
        ..EmbeddedOptions::new(dir, regions, zones)
    }
}

/// A small tmpfs mounted on a directory. It is unmounted when dropped.
struct SmallDisk<'a>(&'a Path);

impl<'a> SmallDisk<'a> {
    /// Mounts the file system. If that is not permitted, prints a skip message and returns `None`.
    fn mount(dir: &'a Path, mib: usize) -> Option<Self> {
        std::fs::create_dir_all(dir).unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir)
            .output();
        if mount.is_ok_and(|mount| mount.status.success()) {
            return Some(Self(dir));
        }
        let reason = "mounting a tmpfs requires root";
        assert!(std::env::var_os("HEARTH_CI").is_none(), "nothing may be skipped in CI: {reason}");
        println!("SKIPPED: {reason}");
        None
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy".as_ref(), self.0.as_os_str()]).status();
    }
}

/// Fills a file system, leaving about `free_mib` MiB free.
fn fill(dir: &Path, free_mib: usize) {
    let ballast = dir.join("ballast");
    let mut bytes = Vec::new();
    while std::fs::write(&ballast, &bytes).is_ok() {
        bytes.resize(bytes.len() + MIB, 1);
    }
    bytes.truncate(bytes.len().saturating_sub((free_mib + 1) * MIB));
    std::fs::write(&ballast, &bytes).unwrap();
}

async fn append(
    embedded: &Embedded,
    region: RegionId,
    shard: ShardId,
    slot: u64,
) -> Result<(), StoreError> {
    let position = Position { epoch: Epoch(1), slot: Slot(slot) };
    embedded.store(region).append(shard, position, Bytes::from(vec![slot as u8; 64 * 1024])).await
}

async fn slots(embedded: &Embedded, region: RegionId, shard: ShardId) -> Vec<u64> {
    let rows = embedded.store(region).read_log(shard, Slot(0), 10_000).await.unwrap();
    rows.iter().map(|row| row.at.slot.0).collect()
}

async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_disk_below_its_reserve_rejects_new_writes_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let two = dir.path().join("two");
    let Some(_disk) = SmallDisk::mount(&two, 64) else { return };
    let reserve = Reserve { bytes: 8 * MIB as u64, percent: 100 };
    let (embedded, _) = Embedded::open(options(dir.path(), reserve)).unwrap();
    let store = embedded.store(RegionId(2));
    assert_eq!(
        (store.rejects_writes(LOCAL, Ordinary), store.rejects_writes(MULTI_REGION, Ordinary)),
        (None, None)
    );
    fill(&two, 6);
    wait_until("the disk is below its reserve", || store.rejects_writes(LOCAL, Ordinary).is_some())
        .await;
    let reason = store.rejects_writes(LOCAL, Ordinary).unwrap();
    assert!(reason.contains("two is full") && reason.contains("8 MiB are reserved"), "{reason}");
    assert_eq!(
        store.rejects_writes(MULTI_REGION, Ordinary),
        None,
        "two of three replicas accept writes"
    );
    // Writes in progress, and those needed to keep serving, still succeed.
    append(&embedded, RegionId(2), LOCAL, 0).await.unwrap();
    assert_eq!(embedded.status(RegionId(2)), RegionState::Open);
    std::fs::remove_file(two.join("ballast")).unwrap();
    wait_until("the disk has free space", || store.rejects_writes(LOCAL, Ordinary).is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_replica_that_failed_to_write_recovers_and_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let two = dir.path().join("two");
    let Some(_disk) = SmallDisk::mount(&two, 48) else { return };
    let (embedded, _) = Embedded::open(options(dir.path(), NO_RESERVE)).unwrap();
    let mut next_slot = 0;
    append(&embedded, RegionId(2), LOCAL, 0).await.unwrap();
    fill(&two, 2);
    while embedded.status(RegionId(2)) == RegionState::Open {
        append(&embedded, RegionId(1), MULTI_REGION, next_slot).await.unwrap();
        next_slot += 1;
        assert!(next_slot < 2_000, "the disk never filled up");
    }
    let store = embedded.store(RegionId(2));
    let reason = store.rejects_writes(LOCAL, Ordinary).unwrap();
    assert!(reason.contains("cannot be written: No space left"), "{reason}");
    assert_eq!(store.rejects_writes(MULTI_REGION, Ordinary), None);
    let refused = append(&embedded, RegionId(2), LOCAL, 1).await.unwrap_err();
    assert!(
        matches!(refused, StoreError::Unavailable { .. }),
        "the write fails immediately: {refused}"
    );
    for _ in 0..20 {
        append(&embedded, RegionId(1), MULTI_REGION, next_slot).await.unwrap();
        next_slot += 1;
    }

    std::fs::remove_file(two.join("ballast")).unwrap();
    wait_until("the replica is open again", || embedded.status(RegionId(2)) == RegionState::Open)
        .await;
    assert_eq!(slots(&embedded, RegionId(2), LOCAL).await, [0]);
    append(&embedded, RegionId(2), LOCAL, 1).await.unwrap();
    // The replica counts towards the quorum again: with region one killed, all rows are still
    // readable.
    embedded.restore(RegionId(2)).await.unwrap();
    embedded.kill(RegionId(1));
    assert_eq!(
        slots(&embedded, RegionId(2), MULTI_REGION).await,
        (0..next_slot).collect::<Vec<_>>()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_full_disk_is_not_reported_as_data_loss_on_opening() {
    let dir = tempfile::tempdir().unwrap();
    let two = dir.path().join("two");
    let Some(_disk) = SmallDisk::mount(&two, 48) else { return };
    let (embedded, _) = Embedded::open(options(dir.path(), NO_RESERVE)).unwrap();
    append(&embedded, RegionId(2), LOCAL, 0).await.unwrap();
    embedded.close();
    drop(embedded);
    fill(&two, 0);
    match Embedded::open(options(dir.path(), NO_RESERVE)) {
        // Opening may succeed without free space.
        Ok((embedded, _)) => embedded.close(),
        Err(error) => assert!(error.to_string().contains("No space left"), "{error}"),
    }
    std::fs::remove_file(two.join("ballast")).unwrap();
    let (embedded, report) = Embedded::open(options(dir.path(), NO_RESERVE)).unwrap();
    assert!(!report.to_string().contains("healed"), "{report}");
    assert_eq!(slots(&embedded, RegionId(2), LOCAL).await, [0]);
}

/// Renames the directory first, so that its replica cannot create a file during the deletion.
fn delete_while_open(path: &Path) {
    let deleted = path.with_extension("deleted");
    std::fs::rename(path, &deleted).unwrap();
    std::fs::remove_dir_all(deleted).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_directory_is_refilled_before_the_replica_joins_a_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path(), NO_RESERVE)).unwrap();
    for slot in 0..30 {
        append(&embedded, RegionId(1), MULTI_REGION, slot).await.unwrap();
    }
    delete_while_open(&dir.path().join("three"));
    wait_until("the directory is refilled", || {
        embedded.status(RegionId(3)) == RegionState::Open
            && dir.path().join("three/commits").exists()
    })
    .await;
    embedded.restore(RegionId(3)).await.unwrap();
    embedded.kill(RegionId(1));
    assert_eq!(slots(&embedded, RegionId(3), MULTI_REGION).await, (0..30).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_single_region_data_with_a_deleted_directory_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), NO_RESERVE);
    // The row does not reach the other regions.
    options.delay = Some(std::sync::Arc::new(|_, _| Duration::from_secs(3_600)));
    let (embedded, _) = Embedded::open(options).unwrap();
    append(&embedded, RegionId(2), LOCAL, 0).await.unwrap();
    delete_while_open(&dir.path().join("two"));
    let is_reported = || match embedded.status(RegionId(2)) {
        RegionState::Failed(reason) => reason.contains("by this replica alone"),
        _ => false,
    };
    wait_until("the loss is reported", is_reported).await;
    // The same applies when a killed region is restored without its directory.
    embedded.kill(RegionId(3));
    std::fs::remove_dir_all(dir.path().join("three")).unwrap();
    embedded.kill(RegionId(2));
    let refused = embedded.restore(RegionId(2)).await.unwrap_err();
    assert!(refused.to_string().contains("by this replica alone"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_io_error_stops_a_replica_until_the_disk_recovers() {
    let dir = tempfile::tempdir().unwrap();
    // The fail point is process-wide, so use region numbers that no other test uses.
    let [one, two] = [71, 72].map(RegionId);
    let regions = vec![(one, "one".to_owned()), (two, "two".to_owned())];
    let zones = vec![(ZoneId(1), vec![one, two])];
    let (embedded, _) = Embedded::open(EmbeddedOptions::new(dir.path(), regions, zones)).unwrap();
    let local = ShardId { home: two, ..LOCAL };
    append(&embedded, two, local, 0).await.unwrap();
    fail::cfg("broken-disk", "return(72)").unwrap();
    let error = append(&embedded, two, local, 1).await.unwrap_err();
    assert_eq!(error, StoreError::Unknown, "the outcome of a write to a failing disk is unknown");
    let reason = embedded.store(two).rejects_writes(local, Ordinary).unwrap();
    assert!(reason.contains("Input/output error"), "{reason}");
    fail::remove("broken-disk");
    wait_until("the replica is open again", || embedded.status(two) == RegionState::Open).await;
    append(&embedded, two, local, 1).await.unwrap();
    assert_eq!(slots(&embedded, two, local).await, [0, 1]);
}
