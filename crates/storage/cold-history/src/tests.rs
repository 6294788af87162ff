mod fixture;
mod losses;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::projection::{
    ChangeRow, ClusteringKey, ColdObjectRow, Content, Kind, MessageRow, Partition, RequiredMessage,
    StampedRow,
};
use futures_util::future::join_all;
use store::simulated::Crash;
use store::{Store, StoreError};
use tokio::time::{Instant, sleep, timeout};
use wire::change::{Change, Event};
use wire::{ConversationId, Epoch, Position, RegionId, Slot};

use self::fixture::{CHAT, Fault, ID, PATIENCE, REGIONS, SHARD, Zone, at};
use super::*;

/// Returns a zone whose second message was edited, after it had moved if `is_cold`.
async fn edited(is_cold: bool) -> Zone {
    let zone = Zone::with_messages(4).await;
    if is_cold {
        zone.purge(&CHAT).await.unwrap();
    }
    zone.edit(2, "edited").await;
    zone
}

/// Returns times at intervals that are shorter than a step of the archiver.
fn moments() -> impl Iterator<Item = Duration> {
    (0..).step_by(4).map(Duration::from_millis)
}

#[tokio::test(start_paused = true)]
async fn old_full_buckets_move_and_a_page_costs_at_most_two_reads() {
    let zone = Zone::with_messages(4_300).await;
    let archiver = zone.archiver();
    assert_eq!(archiver.due(&CHAT, 4_300, 4_096).await.unwrap(), [1], "too young");
    assert_eq!(archiver.due(&CHAT, 4_295, 9_999).await.unwrap(), [1], "the newest page");
    for first in archiver.due(&CHAT, 4_300, 9_999).await.unwrap() {
        archiver.archive(&CHAT, first).await.unwrap();
    }
    assert!(archiver.due(&CHAT, 4_300, 9_999).await.unwrap().is_empty());
    assert_eq!(zone.live_messages().await, 0);
    zone.edit(2_000, "edited").await;
    let expected = zone.expected.lock().clone();
    for (from, reads) in [(1, 1), (2_000, 2), (4_000, 1), (4_101, 0)] {
        let (store, page) = (zone.reader(RegionId(2)), &expected[from as usize - 1..][..200]);
        zone.storage.take_gets();
        for found in join_all([0; 3].map(|_| store.messages(ID, from, from + 199))).await {
            assert!(found.unwrap() == page);
        }
        let one = store.message(ID, &RequiredMessage { seq: from, user: None }).await.unwrap();
        assert_eq!(one.change.as_ref(), page.first());
        assert!(store.changes(ID, from - 1, 200).await.unwrap() == page);
        assert_eq!(zone.storage.take_gets(), reads);
    }
}

#[tokio::test(start_paused = true)]
async fn scattered_reads_combine_live_and_cold_rows() {
    use store::contract::Rows as _;
    let zone = edited(true).await;
    let cache = Arc::new(cache::Cache::new(zone.storage.clone(), PATIENCE, usize::MAX));
    let rows = layer::MergedRows { live: zone.stores.store(SHARD.home).stored_rows().0, cache };
    let keys = [2, 4, 9].map(|seq| (Kind::Message, ClusteringKey::Number(seq)));
    let found = rows.rows_at(&Partition::bucket(ID, 1), &keys).await.unwrap();
    assert_eq!(found, [1, 3].map(|n| (Kind::Message, zone.expected.lock()[n].bytes().clone())));
}

#[tokio::test(start_paused = true)]
async fn a_power_failure_at_any_step_loses_nothing() {
    for is_cold in [false, true] {
        for moment in moments() {
            let zone = edited(is_cold).await;
            let has_finished = timeout(moment, zone.purge(&CHAT)).await.is_ok();
            for region in REGIONS {
                zone.stores.crash(region, Crash::Machine);
                zone.stores.restart(region);
            }
            zone.assert_complete().await;
            zone.sweep().await.unwrap();
            zone.assert_complete().await;
            zone.assert_converges("<2>").await;
            if has_finished {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_archiver_that_stalls_at_any_step_undoes_neither_an_edit_nor_another_purge() {
    for (is_cold, purges) in [(false, false), (false, true), (true, true)] {
        for moment in moments() {
            let zone = edited(is_cold).await;
            let mut stalled = Box::pin(zone.purge(&CHAT));
            if timeout(moment, &mut stalled).await.is_ok() {
                break;
            }
            zone.edit(2, "again").await;
            if purges {
                zone.purge(&CHAT).await.unwrap();
                assert!(!zone.storage.contains("edited"), "{moment:?}");
            }
            zone.sweep().await.unwrap();
            // It may find that its inputs are gone.
            _ = stalled.await;
            zone.assert_complete().await;
            zone.assert_converges("edited").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_archivers_and_a_reader_can_overlap_in_any_way() {
    for moment in moments().take(60) {
        let zone = edited(true).await;
        let mut stalled_reader = Box::pin(zone.assert_complete());
        let is_stalled = timeout(moment / 8, &mut stalled_reader).await.is_err();
        let second = async {
            sleep(moment).await;
            tokio::join!(zone.purge(&CHAT), zone.assert_complete())
        };
        _ = tokio::join!(zone.purge(&CHAT), Box::pin(second));
        if is_stalled {
            stalled_reader.await;
        }
        zone.assert_converges("<2>").await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_row_is_deleted_without_a_verified_copy_in_every_region() {
    for fault in [Fault::Fails, Fault::Truncates] {
        let zone = edited(false).await;
        zone.storage.faults.lock().insert(RegionId(3), fault);
        assert!(matches!(zone.purge(&CHAT).await, Err(ArchiveError::Storage { .. })));
        zone.archiver().refresh(&CHAT).await.unwrap();
        zone.sweep().await.unwrap();
        assert_eq!(zone.live_messages().await, 4);
        assert!(zone.storage.objects.lock().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_only_one_region_has_is_not_lost() {
    let zone = Zone::with_messages(4).await;
    let edited = fixture::revised(2, "edited");
    let row = MessageRow { conversation: ID, seq: 2, change: edited.bytes().clone() };
    zone.expected.lock()[1] = edited;
    zone.stores.cut(RegionId(1), RegionId(3));
    zone.stores
        .store(RegionId(3))
        .project(SHARD, vec![StampedRow::new(&row, at(1))])
        .await
        .unwrap();
    sleep(PATIENCE).await;
    zone.stores.heal(RegionId(1), RegionId(3));
    zone.assert_converges("<2>").await;
}

#[tokio::test(start_paused = true)]
async fn the_row_of_an_unsettled_frame_stays_but_replaces_the_cold_text() {
    let zone = edited(false).await;
    let unsettled = Chat { settled_before: at(0), ..CHAT };
    zone.purge(&unsettled).await.unwrap();
    zone.edit(2, "again").await;
    zone.purge(&unsettled).await.unwrap();
    assert_eq!(zone.live_messages().await, 4);
    assert!(!zone.storage.contains("edited"));
    zone.assert_converges("<2>").await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_message_is_dropped_once_its_change_is_scrubbed() {
    let zone = edited(true).await;
    for ver in [1, 4] {
        let event = Event::expired_message(ver);
        let change = Change { conversation: ID, ver, epoch: Epoch(1), ts_ms: 1, event };
        let content = Content::Change(change.to_bytes().into());
        let row = ChangeRow { conversation: ID, ver, at: at(0), content };
        zone.write(vec![StampedRow::new(&row, at(9))]).await;
    }
    zone.purge(&Chat { first_seq: 4, ..CHAT }).await.unwrap();
    assert_eq!(["<1>", "<3>", "<4>"].map(|text| zone.storage.contains(text)), [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn bad_copies_are_skipped_and_replaced_and_a_lost_object_is_an_error() {
    let zone = edited(true).await;
    let intact = zone.storage.objects.lock().clone();
    zone.storage.objects.lock().pop_first();
    zone.storage.objects.lock().values_mut().next().unwrap().truncate(9);
    zone.assert_complete().await;
    for region in REGIONS {
        zone.archiver().repair(ID, region).await.unwrap();
    }
    assert_eq!(*zone.storage.objects.lock(), intact);
    zone.storage.faults.lock().insert(RegionId(1), Fault::Hangs);
    zone.assert_complete().await;

    zone.storage.faults.lock().clear();
    zone.storage.objects.lock().clear();
    let read = zone.reader(SHARD.home).messages(ID, 2, 3).await;
    assert!(matches!(read, Err(StoreError::ColdUnavailable { .. })));
    assert!(zone.archiver().repair(ID, SHARD.home).await.is_err());
    assert!(zone.purge(&CHAT).await.is_err());
    *zone.storage.objects.lock() = intact;
    zone.assert_converges("<2>").await;
}

#[tokio::test(start_paused = true)]
async fn a_storage_that_hangs_gets_few_requests_and_delays_only_the_first_readers() {
    let zone = edited(true).await;
    let object = catalogue::active(&zone.reader(SHARD.home), ID).await.unwrap()[0];
    let objects: Vec<_> = (0..200).map(|nonce| ColdObjectRow { nonce, ..object }).collect();
    zone.storage.faults.lock().extend(REGIONS.map(|region| (region, Fault::Hangs)));
    let (cache, started) =
        (Arc::new(cache::Cache::new(zone.storage.clone(), PATIENCE, usize::MAX)), Instant::now());
    assert!(join_all(objects.iter().map(|it| cache.get(it))).await.iter().all(Result::is_err));
    assert!(cache.get(&objects[0]).await.is_err());
    assert_eq!(started.elapsed(), PATIENCE);
    assert_eq!(zone.storage.take_gets(), cache::RUNNING_MAX * REGIONS.len());
}

#[tokio::test(start_paused = true)]
async fn a_small_cache_keeps_only_the_last_object() {
    let zone = Zone::with_messages(4_300).await;
    for first in [1, 2_049] {
        zone.archiver().archive(&CHAT, first).await.unwrap();
    }
    let objects = catalogue::active(&zone.reader(SHARD.home), ID).await.unwrap();
    zone.storage.take_gets();
    for (bytes_max, gets) in [(usize::MAX, 2), (1, 3)] {
        let cache = Arc::new(cache::Cache::new(zone.storage.clone(), PATIENCE, bytes_max));
        for n in [0, 0, 1, 0] {
            cache.get(&objects[n]).await.unwrap();
        }
        assert_eq!(zone.storage.take_gets(), gets);
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_copy_of_the_store_deletes_no_newer_object() {
    let mut older = edited(false).await;
    older.storage = edited(true).await.storage;
    assert!(matches!(older.sweep().await, Err(ArchiveError::NewerObject(_))));
}

#[tokio::test(start_paused = true)]
async fn a_large_bucket_is_split() {
    let zone = Zone::with_messages(4).await;
    zone.edit(2, &"x".repeat(4 << 20)).await;
    zone.purge(&CHAT).await.unwrap();
    assert_eq!(zone.storage.objects.lock().len(), 2 * REGIONS.len());
    assert_eq!(zone.reader(SHARD.home).messages(ID, 3, 4).await.unwrap().len(), 2);
    assert_eq!(zone.storage.take_gets(), 1);
    zone.assert_complete().await;
    zone.edit(2, "short").await;
    zone.assert_converges("xxx").await;
}

#[tokio::test(start_paused = true)]
async fn a_purge_waits_for_a_backup_but_not_forever() {
    let zone = edited(false).await;
    let revision = zone.revision();
    let purging = Box::pin(async {
        let mut purge = Box::pin(zone.purge(&CHAT));
        assert!(timeout(Duration::from_secs(600), &mut purge).await.is_err());
        assert_eq!((revision.read().await, zone.live_messages().await), (Ok(0), 4));
        tokio::time::advance(Duration::from_secs(12 * 3_600)).await;
        purge.await.unwrap();
    });
    tokio::select! {
        biased;
        never = revision.hold() => match never {},
        () = purging => assert_eq!(zone.live_messages().await, 1),
    }
}

/// The storage service refuses retired objects.
#[tokio::test(start_paused = true)]
async fn a_stalled_archiver_offers_purged_text_only_in_objects_that_are_already_retired() {
    for is_cold in [false, true] {
        for moment in moments() {
            let zone = edited(is_cold).await;
            let (archiver, store) = (zone.archiver(), zone.reader(SHARD.home));
            let mut stalled = Box::pin(archiver.archive(&CHAT, 1));
            if timeout(moment, &mut stalled).await.is_ok() {
                break;
            }
            zone.edit(2, "again").await;
            zone.purge(&CHAT).await.unwrap();
            let rows = store.clone().stored_rows().0;
            let mut retired = Vec::new();
            for object in catalogue::read(&*rows, ID, catalogue::all_keys()).await.unwrap() {
                if catalogue::was_retired(&store, &object).await.unwrap() {
                    retired.push(object::name(&object));
                }
            }
            _ = stalled.await;
            zone.storage.objects.lock().retain(|(_, name), _| !retired.contains(name));
            assert!(!zone.storage.contains("edited"), "{moment:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_objects_an_outline_equals_the_changes_and_ends_at_a_missing_message() {
    let zone = Zone::with_messages(2_060).await;
    zone.edit(2_045, "edited").await;
    let row = MessageRow { conversation: ID, seq: 2_055, change: Bytes::new() };
    zone.write(vec![StampedRow::removal(StampedRow::new(&row, at(9)).id, at(9))]).await;
    let (layered, plain) = (zone.reader(SHARD.home), zone.stores.store(SHARD.home));
    for (after, count) in [(0, 20), (2_040, 14), (2_055, 5), (2_060, 0)] {
        let found = outline(&layered, ID, after, 20).await.unwrap();
        assert_eq!(found.len(), count);
        assert_eq!(found, plain.placed_changes(ID, after, 20).await.unwrap());
    }
}
