//! Tests of replicas that have lost data: when the other replicas can repair them, and when opening
//! must fail.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use hearth_store::embedded::{
    Embedded, EmbeddedOptions, Finding, OpenError, OpenReport, RegionState,
};
use hearth_store::{Mark, Store};
use wire::{Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot, ZoneId};

pub(crate) const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];
/// A multi-region shard across all three regions.
pub(crate) const MULTI_REGION: ShardId = shard(1, Durability::MultiRegion);
/// A shard of the same zone that is homed and acknowledged only in region one.
pub(crate) const LOCAL: ShardId = shard(1, Durability::Region);
/// A shard of a zone that contains only region one.
pub(crate) const SOLE_REGION: ShardId = shard(2, Durability::Region);

const fn shard(zone: u16, durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(zone), home: RegionId(1), durability, n: 0 }
}

pub(crate) fn options(dir: &Path) -> EmbeddedOptions {
    let names = ["one", "two", "three"].map(str::to_owned);
    let regions = REGIONS.into_iter().zip(names).collect();
    EmbeddedOptions::new(
        dir,
        regions,
        vec![(ZoneId(1), REGIONS.to_vec()), (ZoneId(2), vec![RegionId(1)])],
    )
}

pub(crate) fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

fn frame(slot: u64) -> Bytes {
    Bytes::from(format!("frame number {slot}"))
}

pub(crate) async fn fill(embedded: &Embedded, shard: ShardId, slots: std::ops::Range<u64>) {
    let store = embedded.store(RegionId(1));
    for slot in slots {
        store.append(shard, at(slot), frame(slot)).await.unwrap();
    }
}

pub(crate) async fn slots(store: &Arc<dyn Store>, shard: ShardId) -> Vec<u64> {
    store.read_log(shard, Slot(0), 10_000).await.unwrap().iter().map(|row| row.at.slot.0).collect()
}

/// Creates a closed store with 50 rows in each of these shards. As after a crash, no replica is
/// known to have received every write, because the store has simulated latency.
pub(crate) async fn create_filled(shards: &[ShardId]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path());
    options.delay = Some(Arc::new(|_, _| std::time::Duration::ZERO));
    let (embedded, _) = Embedded::open(options).unwrap();
    for &shard in shards {
        fill(&embedded, shard, 0..50).await;
    }
    embedded.close();
    dir
}

fn journal(dir: &Path, region: &str) -> PathBuf {
    dir.join(region).join("store").join("0.jnl")
}

/// Destroys the first row that contains this text.
fn corrupt_row(file: &Path, row: &str) {
    flip_bits(file, row, 0xff);
}

fn flip_bits(file: &Path, row: &str, mask: u8) {
    let mut bytes = std::fs::read(file).unwrap();
    let offset = bytes.windows(row.len()).position(|window| window == row.as_bytes()).unwrap();
    bytes[offset] ^= mask;
    std::fs::write(file, bytes).unwrap();
}

pub(crate) fn healed(report: &OpenReport) -> Option<(RegionId, u64, u64)> {
    report.regions.iter().find_map(|region| {
        region.findings.iter().find_map(|finding| match finding {
            Finding::Healed { fetched, rescued, .. } => Some((region.region, *fetched, *rescued)),
            _ => None,
        })
    })
}

#[tokio::test]
async fn a_corrupt_row_is_fetched_from_other_replicas_and_later_rows_are_rescued() {
    let dir = create_filled(&[MULTI_REGION]).await;
    corrupt_row(&journal(dir.path(), "two"), "frame number 20");
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    let (region, fetched, rescued) = healed(&report).unwrap();
    assert_eq!((region, fetched), (RegionId(2), 1), "{report}");
    assert!(rescued >= 29, "{report}");
    assert!(report.to_string().contains("healed"), "{report}");
    assert_eq!(embedded.restore(RegionId(2)).await.unwrap(), 0, "nothing is missing any more");
}

#[tokio::test]
async fn a_region_without_its_directory_is_refilled_before_it_joins_a_quorum() {
    let dir = create_filled(&[MULTI_REGION]).await;
    std::fs::remove_dir_all(dir.path().join("three")).unwrap();
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert!(
        healed(&report).is_some_and(|(region, fetched, _)| region == RegionId(3) && fetched >= 50),
        "{report}"
    );
    embedded.kill(RegionId(1));
    embedded.kill(RegionId(2));
    embedded.restore(RegionId(2)).await.unwrap();
    assert_eq!(
        slots(&embedded.store(RegionId(3)), MULTI_REGION).await,
        (0..50).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn opening_fails_with_two_damaged_replicas_of_three() {
    let dir = create_filled(&[MULTI_REGION]).await;
    corrupt_row(&journal(dir.path(), "two"), "frame number 20");
    corrupt_row(&journal(dir.path(), "three"), "frame number 30");
    let before = std::fs::read(journal(dir.path(), "two")).unwrap();
    let Err(OpenError::Destroyed { reason, .. }) = Embedded::open(options(dir.path())).map(|_| ())
    else {
        panic!("opening succeeded, or failed for another reason");
    };
    assert!(reason.contains("1 are intact, but 2 are needed"), "{reason}");
    assert!(
        std::fs::read(journal(dir.path(), "two")).unwrap() == before,
        "the damaged file was modified"
    );
}

#[tokio::test]
async fn lost_single_region_data_cannot_be_healed_but_the_loss_can_be_accepted() {
    for shard in [LOCAL, SOLE_REGION] {
        let dir = create_filled(&[shard]).await;
        corrupt_row(&journal(dir.path(), "one"), "frame number 20");
        let error = Embedded::open(options(dir.path())).map(|_| ()).unwrap_err();
        let text = error.to_string();
        assert!(matches!(error, OpenError::Destroyed { .. }), "{text}");
        assert!(
            text.contains("0.jnl")
                && text.contains("--accept-loss")
                && text.contains("by this replica alone"),
            "{text}"
        );

        let accepting = EmbeddedOptions { accept_loss: vec![RegionId(1)], ..options(dir.path()) };
        let (embedded, report) = Embedded::open(accepting).unwrap();
        assert!(report.to_string().contains("loss accepted"), "{report}");
        let remaining = slots(&embedded.store(RegionId(1)), shard).await;
        // In a zone with several regions, the other replicas still have the row.
        let lost = usize::from(shard == SOLE_REGION);
        assert_eq!(remaining.len(), 50 - lost, "{remaining:?}");
        embedded.close();
        let (_, report) = Embedded::open(options(dir.path())).unwrap();
        assert!(report.regions.iter().all(|region| region.findings.is_empty()), "{report}");
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_only_journal_is_corrected() {
    let dir = create_filled(&[SOLE_REGION]).await;
    flip_bits(&journal(dir.path(), "one"), "frame number 20", 1);
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert!(healed(&report).is_some(), "{report}");
    let rows = embedded.store(RegionId(1)).read_log(SOLE_REGION, Slot(0), 100).await.unwrap();
    assert!(rows.into_iter().map(|row| row.frame).eq((0..50).map(frame)));
}

#[tokio::test]
async fn a_damaged_table_loses_only_the_rows_that_no_file_has() {
    for (mask, is_in_journal, lost) in [(1, false, 0), (0xff, true, 0), (0xff, false, 1)] {
        let dir = create_filled(&[SOLE_REGION]).await;
        let path = dir.path().join("one/store");
        let database = fjall::Database::builder(&path).open().unwrap();
        for name in ["log", "commit"] {
            let table = database.keyspace(name, Default::default).unwrap();
            table.rotate_memtable_and_wait().unwrap();
        }
        drop(database);
        if !is_in_journal {
            // fjall does this once the journal has 64 MB.
            std::fs::remove_file(path.join("0.jnl")).unwrap();
            std::fs::write(path.join("1.jnl"), "").unwrap();
        }
        let table = std::fs::read_dir(path.join("keyspaces/1/tables")).unwrap().next().unwrap();
        flip_bits(&table.unwrap().path(), "frame number 20", mask);
        assert_eq!(Embedded::open(options(dir.path())).is_err(), lost > 0);
        let accepting = EmbeddedOptions { accept_loss: vec![RegionId(1)], ..options(dir.path()) };
        let (embedded, report) = Embedded::open(accepting).unwrap();
        assert_eq!(report.unsettled.len(), lost);
        assert_eq!(slots(&embedded.store(RegionId(1)), SOLE_REGION).await.len(), 50 - lost);
    }
}

#[tokio::test]
async fn damage_does_not_block_a_zone_that_has_no_data_yet() {
    // Region one is the only region of zone 2, but has acknowledged no data of that zone.
    let dir = create_filled(&[MULTI_REGION]).await;
    corrupt_row(&journal(dir.path(), "one"), "frame number 49");
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert!(healed(&report).is_some(), "{report}");
    assert_eq!(
        slots(&embedded.store(RegionId(1)), MULTI_REGION).await,
        (0..50).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn an_interrupted_repair_of_a_new_region_still_needs_the_other_replicas() {
    let dir = create_filled(&[MULTI_REGION]).await;
    std::fs::remove_dir_all(dir.path().join("three")).unwrap();
    // A file blocks the new database, so the repair fails.
    std::fs::create_dir(dir.path().join("three")).unwrap();
    std::fs::write(dir.path().join("three/store-1"), "in the way").unwrap();
    assert!(Embedded::open(options(dir.path())).is_err());
    std::fs::remove_file(dir.path().join("three/store-1")).unwrap();
    corrupt_row(&journal(dir.path(), "two"), "frame number 20");
    let error = Embedded::open(options(dir.path())).map(|_| ()).unwrap_err();
    assert!(matches!(error, OpenError::Destroyed { .. }), "{error}");
}

#[tokio::test]
async fn only_the_owner_can_access_a_region_directory() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = create_filled(&[MULTI_REGION]).await;
    let mode = std::fs::metadata(dir.path().join("two")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test]
async fn a_deleted_database_is_refilled() {
    let dir = create_filled(&[MULTI_REGION]).await;
    corrupt_row(&journal(dir.path(), "two"), "frame number 20");
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    embedded.close();
    std::fs::remove_dir_all(dir.path().join("two").join("store-1")).unwrap();
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert!(healed(&report).is_some_and(|(_, fetched, _)| fetched >= 50), "{report}");
    assert_eq!(embedded.restore(RegionId(2)).await.unwrap(), 0);
}

#[tokio::test]
async fn a_replica_damaged_while_it_was_killed_is_healed_when_it_returns() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    fill(&embedded, MULTI_REGION, 0..50).await;
    embedded.kill(RegionId(2));
    // Wait until the killed replica has released its files.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
    while std::fs::File::open(dir.path().join("two/store/lock")).unwrap().try_lock().is_err() {
        assert!(std::time::Instant::now() < deadline, "the killed replica never releases its lock");
        tokio::task::yield_now().await;
    }
    corrupt_row(&journal(dir.path(), "two"), "frame number 20");
    fill(&embedded, MULTI_REGION, 50..60).await;
    embedded.restore(RegionId(2)).await.unwrap();
    assert_eq!(embedded.status(RegionId(2)), RegionState::Open);
    embedded.kill(RegionId(1));
    assert_eq!(
        slots(&embedded.store(RegionId(2)), MULTI_REGION).await,
        (0..60).collect::<Vec<_>>()
    );
    assert_eq!(embedded.restore(RegionId(2)).await.unwrap(), 0);
}

#[tokio::test]
async fn conditional_writes_of_a_new_process_outrank_those_of_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let node: NodeId = "r1/core/a".parse().unwrap();
    for round in 0..3 {
        let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
        let store = embedded.store(RegionId(1));
        assert_eq!(store.lease(MULTI_REGION).await.unwrap().epoch, Epoch(round));
        let nonce = conversation::shard::Nonce(u128::from(round));
        let claimed = store
            .claim(MULTI_REGION, Epoch(round), &node, nonce, conversation::shard::FenceMode::Read)
            .await
            .unwrap();
        assert_eq!(claimed, conversation::shard::Cas::Applied);
        embedded.close();
        // This holds even if the high-water files are deleted.
        if round == 1 {
            for (id, region) in (1..).zip(["one", "two", "three"]) {
                std::fs::remove_file(dir.path().join(format!("r{id}.witness"))).unwrap();
                std::fs::remove_file(dir.path().join(region).join("commits")).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn marks_survive_a_close_and_a_copy_of_the_options_opens_the_same_store() {
    let dir = create_filled(&[MULTI_REGION]).await;
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let store = embedded.store(RegionId(2));
    store.write_mark(MULTI_REGION, &Mark::Committed, at(7)).await.unwrap();
    embedded.close();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    assert_eq!(
        embedded.store(RegionId(3)).mark(MULTI_REGION, &Mark::Committed).await,
        Ok(Some(at(7)))
    );
    let second = Embedded::open(options(dir.path())).map(|_| ());
    assert!(matches!(second, Err(OpenError::InUse { .. })));
}

#[tokio::test]
async fn a_changed_digit_of_the_format_file_is_corrected() {
    let dir = create_filled(&[SOLE_REGION]).await;
    let file = dir.path().join("one/format");
    let original = std::fs::read(&file).unwrap();
    flip_bits(&file, &wire::version::STAMP.to_string(), 1);
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    assert_eq!(slots(&embedded.store(RegionId(1)), SOLE_REGION).await.len(), 50);
    assert_eq!(std::fs::read(file).unwrap(), original);
}
