//! Cases for the log and the progress marks.

use bytes::Bytes;
use conversation::log::LogRow;
use futures_util::future::join_all;
use wire::limits::LOG_FRAME_BYTES;
use wire::{Durability, Position, RegionId, ShardId, Slot};

use super::regions::{POLL_INTERVAL, REPLICATION_TIMEOUT};
use super::{Fixture, REGIONS, at};
use crate::contract::{Mark, ShardGroup};

pub(super) async fn cases(fixture: &Fixture<'_>) {
    an_append_may_be_repeated_and_every_region_reads_it(fixture).await;
    rows_of_all_epochs_are_ordered_by_slot_and_epoch(fixture).await;
    a_read_starts_at_its_slot_and_ends_at_its_limit(fixture).await;
    shards_do_not_mix(fixture).await;
    the_largest_frame_is_read_back_intact(fixture).await;
    concurrent_appends_are_all_stored(fixture).await;
    a_trim_is_permanent_and_reaches_every_region(fixture).await;
    marks_grow_by_epoch_first(fixture).await;
    marks_do_not_mix(fixture).await;
    shards_are_polled_in_groups(fixture).await;
    freshness_is_the_latest_time_written(fixture).await;
}

fn frame(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn row(epoch: u64, slot: u64, text: &str) -> LogRow {
    LogRow { at: at(epoch, slot), frame: frame(text) }
}

async fn an_append_may_be_repeated_and_every_region_reads_it(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        for _ in 0..3 {
            fixture.store(1).append(shard, at(1, 0), frame("one")).await.expect("appended");
        }
        fixture
            .store(2)
            .append(shard, at(1, 0), frame("one"))
            .await
            .expect("appended from another region");
        for region in REGIONS {
            let read = fixture.store(region.0).read_log(shard, Slot(0), 10).await;
            assert_eq!(read, Ok(vec![row(1, 0, "one")]), "{shard}");
        }
    }
}

async fn rows_of_all_epochs_are_ordered_by_slot_and_epoch(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        for (epoch, slot, text) in
            [(2, 1, "d"), (1, 0, "a"), (3, 1, "e"), (1, 1, "c"), (2, 0, "b"), (1, 300, "f")]
        {
            fixture.store(1).append(shard, at(epoch, slot), frame(text)).await.expect("appended");
        }
        let read = fixture.store(3).read_log(shard, Slot(0), 100).await.expect("read");
        let expected = vec![
            row(1, 0, "a"),
            row(2, 0, "b"),
            row(1, 1, "c"),
            row(2, 1, "d"),
            row(3, 1, "e"),
            row(1, 300, "f"),
        ];
        assert_eq!(read, expected);
    }
}

async fn a_read_starts_at_its_slot_and_ends_at_its_limit(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    assert_eq!(fixture.store(1).read_log(shard, Slot(0), 10).await, Ok(vec![]));
    for slot in 0..600 {
        fixture
            .store(1)
            .append(shard, at(1, slot), frame(&slot.to_string()))
            .await
            .expect("appended");
    }
    let read = |from, limit| async move {
        fixture.store(2).read_log(shard, Slot(from), limit).await.expect("read")
    };
    let slots = |rows: &[LogRow]| rows.iter().map(|row| row.at.slot.0).collect::<Vec<_>>();
    assert_eq!(slots(&read(250, 10).await), (250..260).collect::<Vec<_>>());
    assert_eq!(slots(&read(0, 1000).await), (0..600).collect::<Vec<_>>());
    assert_eq!(slots(&read(599, 5).await), vec![599]);
    assert_eq!(slots(&read(600, 5).await), Vec::<u64>::new());
}

async fn shards_do_not_mix(fixture: &Fixture<'_>) {
    let [a, b] = fixture.shards();
    let other = fixture.shard(a.durability);
    for (shard, text) in [(a, "a"), (b, "b"), (other, "other")] {
        fixture.store(1).append(shard, at(1, 5), frame(text)).await.expect("appended");
    }
    for (shard, text) in [(a, "a"), (b, "b"), (other, "other")] {
        assert_eq!(fixture.store(1).read_log(shard, Slot(0), 10).await, Ok(vec![row(1, 5, text)]));
    }
}

async fn the_largest_frame_is_read_back_intact(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    let large: Bytes = (0..2 * LOG_FRAME_BYTES).map(|n| (n % 251) as u8).collect();
    fixture.store(1).append(shard, at(1, 0), large.clone()).await.expect("appended");
    assert_eq!(
        fixture.store(2).read_log(shard, Slot(0), 1).await,
        Ok(vec![LogRow { at: at(1, 0), frame: large }])
    );
}

async fn concurrent_appends_are_all_stored(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let store = fixture.store(1);
        let appends = (0..200).map(|slot| {
            let store = &store;
            async move { store.append(shard, at(1, slot), frame(&format!("frame {slot}"))).await }
        });
        assert!(join_all(appends).await.into_iter().all(|result| result.is_ok()));
        let read = store.read_log(shard, Slot(0), 1000).await.expect("read");
        assert_eq!(
            read,
            (0..200).map(|slot| row(1, slot, &format!("frame {slot}"))).collect::<Vec<_>>()
        );
    }
}

async fn a_trim_is_permanent_and_reaches_every_region(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let store = fixture.store(1);
        for slot in 0..20 {
            store.append(shard, at(1, slot), frame("old")).await.expect("appended");
        }
        for (before, expected) in [(10, 10), (4, 10), (12, 12)] {
            store.trim_log(shard, Slot(before)).await.expect("trimmed");
            assert_eq!(fixture.store(2).trimmed(shard).await, Ok(Slot(expected)));
        }
        // Simulates a late write, or a row from a replica that was offline.
        store.append(shard, at(1, 5), frame("old")).await.expect("accepted and discarded");
        let retained: Vec<_> = (12..20).map(|slot| row(1, slot, "old")).collect();
        for region in REGIONS {
            // Read the region's own replica, which may receive the trim later.
            let local = fixture.subject.store(region);
            let trimmed = async {
                while local.read_log(shard, Slot(0), 100).await.expect("read") != retained {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(REPLICATION_TIMEOUT, trimmed)
                .await
                .expect("the trim reaches the region");
        }
    }
}

async fn marks_grow_by_epoch_first(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        for mark in [
            Mark::Checkpoint,
            Mark::Committed,
            Mark::Consumer("push".into()),
            Mark::Follower(RegionId(2)),
        ] {
            assert_eq!(fixture.store(1).mark(shard, &mark).await, Ok(None));
            let steps: [(Position, Position); 5] = [
                (at(1, 10), at(1, 10)),
                (at(1, 4), at(1, 10)),
                (at(2, 3), at(2, 3)),
                (at(1, 50), at(2, 3)),
                (at(2, 9), at(2, 9)),
            ];
            for (write, expected) in steps {
                fixture.store(1).write_mark(shard, &mark, write).await.expect("written");
                assert_eq!(
                    fixture.store(1).mark(shard, &mark).await,
                    Ok(Some(expected)),
                    "{mark:?} after {write:?}"
                );
            }
        }
    }
}

async fn marks_do_not_mix(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    let marks = [
        Mark::Checkpoint,
        Mark::Committed,
        Mark::Consumer("push".into()),
        Mark::Consumer("pus".into()),
        Mark::Consumer("pushed".into()),
        Mark::Follower(RegionId(2)),
        Mark::Follower(RegionId(3)),
    ];
    for (n, mark) in (1..).zip(&marks) {
        fixture.store(1).write_mark(shard, mark, at(1, n)).await.expect("written");
    }
    for (n, mark) in (1..).zip(&marks) {
        assert_eq!(fixture.store(3).mark(shard, mark).await, Ok(Some(at(1, n))), "{mark:?}");
    }
}

async fn shards_are_polled_in_groups(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        // No other check uses these numbers. The first and the last are in neighbouring groups.
        let shards = [6_399, 6_400, 6_463, 6_464].map(|n| ShardId { n, ..shard });
        let (store, region) = (fixture.store(1), RegionId(2));
        for (slot, shard) in (0..).zip(shards) {
            store.write_mark(shard, &Mark::Committed, at(1, slot)).await.expect("written");
            store.write_mark(shard, &Mark::Checkpoint, at(9, 9)).await.expect("written");
        }
        let marks = fixture.store(3).committed_marks(ShardGroup::of(shards[2])).await;
        assert_eq!(marks, Ok([(shards[1], at(1, 1)), (shards[2], at(1, 2))].into()));
        store.write_fresh_as_of(&shards, region, 7).await.expect("written");
        store.write_fresh_as_of(&shards[2..], region, 8).await.expect("written");
        for (shard, expected) in shards.into_iter().zip([7, 7, 8, 8]) {
            assert_eq!(store.fresh_as_of(shard, region).await, Ok(Some(expected)));
        }
    }
}

async fn freshness_is_the_latest_time_written(fixture: &Fixture<'_>) {
    let [near, far] = [RegionId(2), RegionId(3)];
    for shard in fixture.shards() {
        let store = fixture.store(1);
        assert_eq!(store.fresh_as_of(shard, near).await, Ok(None));
        // A realistic Unix time in milliseconds.
        for (write, expected) in [(1_790_000_000_500, 1_790_000_000_500), (7, 1_790_000_000_500)] {
            store.write_fresh_as_of(&[shard], near, write).await.expect("written");
            assert_eq!(fixture.store(2).fresh_as_of(shard, near).await, Ok(Some(expected)));
        }
        store.write_fresh_as_of(&[shard], near, 1_790_000_000_501).await.expect("written");
        assert_eq!(store.fresh_as_of(shard, near).await, Ok(Some(1_790_000_000_501)));
        assert_eq!(store.fresh_as_of(shard, far).await, Ok(None), "another region");
        assert_eq!(
            store.mark(shard, &Mark::Follower(near)).await,
            Ok(None),
            "freshness is not a mark"
        );
    }
}
