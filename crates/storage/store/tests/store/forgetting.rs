//! Tests of region directories that were deleted, replaced or added while the replica was stopped.

use std::fs;
use std::path::Path;
use std::process::Command;

use conversation::log::LogFrame;
use conversation::projection::{UserIndexRow, project};
use conversation::scrub::contribution_queries;
use conversation::shard::{FenceMode, Nonce};
use hearth_store::embedded::{Embedded, EmbeddedOptions, Finding};
use hearth_store::{Mark, Purge, SettledLog};
use wire::change::{Change, Event};
use wire::{
    ConversationId, ConversationKind, Durability, Epoch, Era, Position, RegionId, ShardId, Slot,
    ZoneId,
};

use crate::healing::{
    LOCAL, MULTI_REGION, REGIONS, SOLE_REGION, at, create_filled, fill, healed, options, slots,
};

fn copy(from: &Path, to: &Path) {
    _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn copy_of(dir: &Path) -> tempfile::TempDir {
    let target = tempfile::tempdir().unwrap();
    copy(dir, target.path());
    target
}

fn refusal(dir: &Path) -> String {
    Embedded::open(options(dir)).map(|(_, report)| report).unwrap_err().to_string()
}

async fn run_again(dir: &Path, shard: ShardId) {
    let (embedded, _) = Embedded::open(options(dir)).unwrap();
    // This waits for the repairs of the startup, without which the shutdown would not be clean.
    embedded.restore(RegionId(1)).await.unwrap();
    fill(&embedded, shard, 50..60).await;
}

#[tokio::test]
async fn the_only_copy_of_a_zone_is_missed_in_both_classes_even_without_its_witness() {
    for durability in [Durability::Region, Durability::MultiRegion] {
        let shard = ShardId { durability, ..SOLE_REGION };
        let dir = create_filled(&[shard]).await;
        let (one, older) = (dir.path().join("one"), copy_of(dir.path()));
        run_again(dir.path(), shard).await;
        fs::rename(&one, dir.path().join("aside")).unwrap();
        for _ in 0..2 {
            copy(&older.path().join("one"), &one);
            assert!(refusal(dir.path()).contains("older copy. Zone 2 is stored by this replica"));
            fs::remove_dir_all(&one).unwrap();
            assert!(refusal(dir.path()).contains("is missing. Zone 2 is stored by this replica"));
            _ = fs::remove_file(dir.path().join("r1.witness"));
        }
        assert!(!one.exists(), "nothing is in the way of the right directory");
        fs::rename(dir.path().join("aside"), one).unwrap();
        let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
        assert_eq!(slots(&embedded.store(RegionId(1)), shard).await.len(), 60);
    }
}

#[tokio::test]
async fn one_cleanly_closed_replica_refills_all_others() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    fill(&embedded, LOCAL, 0..50).await;
    embedded.close();
    for name in ["one", "two"] {
        fs::remove_dir_all(dir.path().join(name)).unwrap();
    }
    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    assert!(healed(&report).is_some() && report.unsettled.is_empty(), "{report}");
    assert_eq!(slots(&embedded.store(RegionId(1)), LOCAL).await.len(), 50);
}

#[tokio::test]
async fn the_directory_of_another_region_mesh_or_copy_is_rejected() {
    let (dir, other) = (create_filled(&[MULTI_REGION]).await, create_filled(&[LOCAL]).await);
    let twin = copy_of(dir.path());
    run_again(twin.path(), LOCAL).await;
    run_again(dir.path(), MULTI_REGION).await;
    for (from, origin) in [
        (dir.path().join("three"), "belongs to the region with id 3"),
        (other.path().join("two"), "belongs to another mesh"),
        (twin.path().join("two"), "belongs to a copy of this mesh"),
    ] {
        let dir = copy_of(dir.path());
        for (from, to) in [(from.join("store"), "two/store"), (from, "two")] {
            copy(&from, &dir.path().join(to));
            let refusal = refusal(dir.path());
            assert!(refusal.contains(&format!("{to} {origin}")), "{refusal}");
        }
    }
}

#[tokio::test]
async fn a_copy_that_missed_a_purge_of_the_same_run_does_not_undo_it() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    // A purge drops these rows without a trace, because a later term owns their slots.
    fill(&embedded, MULTI_REGION, 0..50).await;
    let (two, store) = (dir.path().join("two"), embedded.store(RegionId(1)));
    let older = copy_of(&two);
    let end = Position { epoch: Epoch(2), slot: Slot(0) };
    let starts = [(end.epoch, end.slot)].into_iter().collect();
    let logs = vec![SettledLog { shard: MULTI_REGION, starts, end }];
    assert_eq!(store.purge(&Purge::new(ZoneId(1), logs, true, 0)).await.unwrap().purged, REGIONS);
    embedded.kill(RegionId(2));
    copy(older.path(), &two);
    embedded.restore(RegionId(2)).await.unwrap();
    assert!(slots(&embedded.store(RegionId(2)), MULTI_REGION).await.is_empty());
    embedded.close();
    copy(older.path(), &two);
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    assert!(slots(&embedded.store(RegionId(2)), MULTI_REGION).await.is_empty());
    assert!(!crate::embedded::holds(dir.path(), b"frame number"));
}

#[tokio::test]
async fn every_accepted_loss_starts_a_higher_era_even_if_the_start_is_interrupted() {
    let dir = create_filled(&[MULTI_REGION]).await;
    let accepting = EmbeddedOptions { accept_loss: REGIONS.to_vec(), ..options(dir.path()) };
    for era in [Era(1), Era(2)] {
        for name in ["one", "two", "three"] {
            fs::remove_dir_all(dir.path().join(name)).unwrap();
        }
        let hint = "--accept-loss one --accept-loss two --accept-loss three";
        assert!(refusal(dir.path()).contains(hint));
        drop(Embedded::open(accepting.clone()).unwrap());
        let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
        assert_eq!(report.unsettled, [ZoneId(1)]);
        let store = embedded.store(RegionId(1));
        embedded.settle(ZoneId(1), store.clone(), &[MULTI_REGION], &[]).await.unwrap();
        assert_eq!(hearth_store::restore::last(&*store, ZoneId(1)).await.unwrap().era, era);
        store.write_fence(MULTI_REGION, era.floor().next()).await.unwrap();
    }
    let (embedded, report) = Embedded::open(accepting).unwrap();
    assert!(report.unsettled.is_empty());
    fill(&embedded, SOLE_REGION, 0..1).await;
    embedded.kill(RegionId(1));
    fs::remove_dir_all(dir.path().join("one")).unwrap();
    assert!(embedded.restore(RegionId(1)).await.is_err(), "the option covers no later loss");
}

#[tokio::test]
async fn a_new_region_and_an_appended_one_receive_the_whole_zone() {
    let dir = tempfile::tempdir().unwrap();
    let mut small = options(dir.path());
    small.regions.pop();
    small.zones[0].1.truncate(1);
    let (embedded, _) = Embedded::open(small).unwrap();
    let (store, node) = (embedded.store(RegionId(1)), "r1/core/a".parse().unwrap());
    store.swap_key_record(ZoneId(1), None, vec![7]).await.unwrap();
    for shard in [LOCAL, MULTI_REGION, SOLE_REGION] {
        store.claim(shard, Epoch(0), &node, Nonce(1), FenceMode::Read).await.unwrap();
        store.write_fence(shard, Epoch(1)).await.unwrap();
        fill(&embedded, shard, 0..5).await;
        store.write_mark(shard, &Mark::Checkpoint, at(5)).await.unwrap();
    }
    embedded.close();

    let (embedded, report) = Embedded::open(options(dir.path())).unwrap();
    embedded.kill(RegionId(1));
    let added = Finding::Added { zone: ZoneId(1), fetched: 17 };
    assert_eq!(report.regions[2].findings, [Finding::Created, added.clone()]);
    assert_eq!(report.regions[1].findings, [added]);
    let store = embedded.store(RegionId(3));
    assert_eq!(store.key_record(ZoneId(1)).await, Ok(Some(vec![7])));
    for shard in [LOCAL, MULTI_REGION] {
        assert_eq!(store.lease(shard).await.unwrap().epoch, Epoch(1));
        assert_eq!(store.fence(shard).await, Ok(Epoch(1)));
        assert_eq!(slots(&store, shard).await.len(), 5);
    }
    assert_eq!(embedded.tables_with_zone(RegionId(3), ZoneId(2)), Some(Vec::new()));
}

#[tokio::test]
async fn an_external_witness_reveals_a_snapshot_of_the_same_run() {
    let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut options = options(dir.path());
    options.external_witnesses.push(outside.path().into());
    let (embedded, _) = Embedded::open(options.clone()).unwrap();
    let snapshot = copy_of(dir.path());
    fill(&embedded, SOLE_REGION, 0..1).await;
    embedded.close();
    copy(snapshot.path(), dir.path());
    assert!(Embedded::open(EmbeddedOptions { accept_rollback: false, ..options.clone() }).is_err());
    drop(Embedded::open(options.clone()).unwrap());
    assert_eq!(Embedded::open(options).unwrap().1.unsettled, [ZoneId(1), ZoneId(2)]);
}

#[tokio::test]
async fn an_accepted_loss_makes_erasures_read_the_buckets_that_the_index_may_lack() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
    let store = embedded.store(RegionId(1));
    let id = ConversationId { kind: ConversationKind::Group, shard: MULTI_REGION, unique: [1; 16] };
    let (epoch, event) = (Epoch(1), Event::hidden);
    let change = |ver| Change { conversation: id, ver, epoch, ts_ms: 1, event: event() }.into();
    let changes = (1..=2_049).map(change).collect();
    let frame = LogFrame { epoch, slot: Slot(0), ts_ms: 1, changes, receipts: Vec::new() };
    store.project(id.shard, project(&frame)).await.unwrap();
    embedded.settle(ZoneId(1), store.clone(), &[MULTI_REGION], &[]).await.unwrap();
    let mut buckets = Vec::new();
    for query in contribution_queries(id, &"anyone".parse().unwrap(), 1..=2_049).flatten() {
        let rows = store.raw_rows(&query).await.unwrap();
        buckets.extend(rows.iter().map(|row| row.read::<UserIndexRow>().unwrap().bucket));
    }
    assert_eq!(buckets, [0, 1]);
}
