//! Tests of the store under ScyllaDB's limits, which the test cluster enforces with guardrails.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition};
use scylla::statement::{Consistency, Statement};
use store::StoreError;
use wire::limits::SLOTS_PER_CHUNK;
use wire::{Durability, Epoch, Slot};

use super::requests::group;
use super::{World, on_cluster, position, shard};

fn in_days_us(days: u64) -> u64 {
    (UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(days * 86_400)).as_secs() * 1_000_000
}

#[test]
#[ignore = "ci: cassandra"]
fn the_limits_of_scylladb_apply_and_a_rejection_is_not_reported_as_an_outage() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let (store, shard) = (world.handle(1), shard(Durability::MultiRegion, 1, 41));
        let is_rejected = |error| matches!(error, StoreError::Rejected { .. });
        // The write timestamp of a fence is its epoch.
        assert!(store.write_fence(shard, Epoch(in_days_us(4))).await.is_err_and(is_rejected));
        store.write_fence(shard, Epoch(in_days_us(2))).await.unwrap();

        let (rows, bucket) = (store.clone().stored_rows().0, Partition::bucket(group(0xb1), 1));
        let keys: Vec<_> = (0..101).map(|n| (Kind::Message, ClusteringKey::Number(n))).collect();
        assert!(rows.rows_at(&bucket, &keys).await.is_err_and(is_rejected));
        assert_eq!(rows.rows_at(&bucket, &keys[..100]).await, Ok(vec![]));

        let select = format!("SELECT zone FROM {}ctl_1.key_record WHERE zone IN ?", world.prefix);
        for count in [100, 101] {
            let zones: Vec<i32> = (0..count).collect();
            let result = world.session.query_unpaged(select.as_str(), (zones,)).await;
            assert_eq!(result.is_ok(), count == 100);
        }
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn a_trim_deletes_the_rows_of_version_0_2_and_outlasts_late_writes() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let (store, shard) = (world.handle(1), shard(Durability::MultiRegion, 1, 42));
        let table = format!("{}z_1.shard_log", world.prefix);
        let log = format!("home = 1 AND class = 1 AND n = {}", shard.n);
        let execute = async |text: String| {
            let mut statement = Statement::new(text);
            statement.set_consistency(Consistency::All);
            world.session.query_unpaged(statement, ()).await.unwrap();
        };
        let append_like_0_2 = |slot: u64, timestamp: u64| {
            let key = format!("chunk = {} AND slot = {slot} AND epoch = 1", slot / SLOTS_PER_CHUNK);
            execute(format!(
                "UPDATE {table} USING TIMESTAMP {timestamp} SET frame = 0x01 WHERE {log} AND {key}"
            ))
        };
        // On ScyllaDB, that version wrote the trim mark, and then failed to delete anything.
        let end = 2 * SLOTS_PER_CHUNK;
        for slot in [0, SLOTS_PER_CHUNK, end] {
            append_like_0_2(slot, in_days_us(0)).await;
        }
        execute(format!(
            "UPDATE {}z_1.shard_mark USING TIMESTAMP {} SET epoch = 0, slot = {end} \
             WHERE {log} AND kind = 9 AND id = ''",
            world.prefix,
            -(1_i64 << 62) + end.cast_signed(),
        ))
        .await;
        assert_eq!(store.trimmed(shard).await, Ok(Slot(end)));
        store.trim_log(shard, Slot(end + 1)).await.unwrap();
        append_like_0_2(0, in_days_us(1)).await;
        // This tombstone stands for a trim that is much older than the late write.
        execute(format!("DELETE FROM {table} USING TIMESTAMP 1 WHERE {log} AND chunk = 2")).await;
        store.append(shard, position(1, end + 1), Bytes::from_static(b"late")).await.unwrap();
        for from in [0, end] {
            assert_eq!(store.read_log(shard, Slot(from), 9).await, Ok(vec![]));
        }
        world.cleanup().await;
    });
}
