//! Scans across more tombstones than Cassandra allows in one query. It uses its own server, with a
//! lower threshold.

use std::collections::BTreeSet;
use std::sync::Arc;

use conversation::projection::{ClusteringKey, Kind, StampedRow, project};
use conversation::scrub::RowQuery;
use futures_util::{StreamExt as _, stream};
use scylla::client::session::Session;
use store::conformance::listed_sends;
use store::{Bulk, Store, StoreError};
use store_cql::{Scylla, ScyllaOptions};
use test_cluster::{Cluster, Hosts, Reaper};
use wire::{ConversationId, Durability, Epoch, Position, RegionId, Slot, UserId, ZoneId};

use super::requests::{frame, group};
use super::{options, session};

const TOMBSTONES_MAX: u32 = 200;
/// Each is more than one page.
const CONVERSATIONS: u32 = 1_200;
const ROWS_OF_FIRST: u32 = 700;

fn conversation(n: u32) -> ConversationId {
    ConversationId { unique: u128::from(n).to_be_bytes(), ..group(0) }
}

/// Returns the distinct values of an export, which have the form `value-NNNNNN`.
async fn export(bulk: &dyn Bulk) -> Result<BTreeSet<Vec<u8>>, StoreError> {
    let (mut values, mut cursor) = (BTreeSet::new(), None);
    loop {
        let page = bulk.export(Durability::MultiRegion, cursor).await?;
        values.extend(page.rows.iter().map(|row| row.value.to_vec()));
        let Some(next) = page.next else { return Ok(values) };
        cursor = Some(next);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: backup"]
async fn scans_cross_tombstones_and_report_the_servers_error() {
    let reaper = Arc::new(Reaper::start());
    let cluster = Cluster::start_for_maintenance(&Arc::new(Hosts::single(reaper.clone())), &reaper);
    let zones = vec![(ZoneId(1), vec![RegionId(1)])];
    let options = ScyllaOptions { zones, ..options(&cluster, RegionId(1), "scan_") };
    let connection = Scylla::connect(options).await.unwrap();
    connection.schema().apply().await.unwrap();
    let store = connection.store().await.unwrap();
    let bulk = connection.bulk(ZoneId(1)).await.unwrap();
    let session = &session(&cluster).await;
    let (table, row) = ("scan_z_1.row_by_conversation", "conv = ? AND kind = 1 AND key = ?");
    let write =
        &session.prepare(format!("UPDATE {table} SET value = ? WHERE {row}")).await.unwrap();
    let delete = &session.prepare(format!("DELETE FROM {table} WHERE {row}")).await.unwrap();
    let write = |n: u32, key: u32| async move {
        let value = format!("value-{key:06}").into_bytes();
        let values = (value, conversation(n).to_bytes(), key.to_be_bytes());
        session.execute_unpaged(write, values).await.unwrap();
    };
    let delete = |n: u32, key: u32| async move {
        let values = (conversation(n).to_bytes(), key.to_be_bytes());
        session.execute_unpaged(delete, values).await.unwrap();
    };
    let rows = CONVERSATIONS + ROWS_OF_FIRST;
    stream::iter(0..CONVERSATIONS).for_each_concurrent(16, |n| write(n, n)).await;
    stream::iter(CONVERSATIONS..rows).for_each_concurrent(16, |key| write(0, key)).await;
    stream::iter(0..15 * TOMBSTONES_MAX).for_each_concurrent(16, |n| delete(rows + n, 0)).await;
    cluster.nodes[0].kill();
    let yaml = cluster.nodes[0].dir().unwrap().join("cassandra.yaml");
    let settings = std::fs::read_to_string(&yaml).unwrap();
    std::fs::write(yaml, format!("{settings}tombstone_failure_threshold: {TOMBSTONES_MAX}\n"))
        .unwrap();
    cluster.nodes[0].start();
    cluster.wait_ready();
    hearth_stories::eventually("an unbounded scan to fail on the tombstones", || async {
        store.fence(group(0).shard).await.ok()?;
        let scan = session.query_unpaged(format!("SELECT * FROM {table} LIMIT 512"), ()).await;
        scan.err().filter(|error| error.to_string().contains("TOMBSTONES"))
    })
    .await;

    assert_eq!(export(&*bulk).await.unwrap().len(), rows as usize);
    assert!(conversations(&*store).await.into_iter().eq((0..CONVERSATIONS).map(conversation)));

    // No token range divides a partition. The tombstones follow the rows of the first conversation,
    // and precede the row of the last.
    stream::iter(0..2 * TOMBSTONES_MAX).for_each_concurrent(16, |n| delete(0, rows + n)).await;
    stream::iter(0..2 * TOMBSTONES_MAX)
        .for_each_concurrent(16, |n| delete(CONVERSATIONS - 1, n))
        .await;
    assert_eq!(export(&*bulk).await.unwrap().len(), rows as usize);
    assert!(conversations(&*store).await.into_iter().eq((0..CONVERSATIONS).map(conversation)));
    Box::pin(an_erasure_leaves_no_row_that_names_a_fast_sender(&*store, session)).await;
    Box::pin(reads_of_one_partition_cross_its_tombstones(&*store)).await;

    // The progress marks are never deleted, so they are not read in slices.
    let shard = group(0).shard;
    let mark = "home = 1 AND class = 1 AND n = ? AND kind = 2 AND id = ?";
    let delete = format!("DELETE FROM scan_z_1.shard_mark WHERE {mark}");
    let delete = session.prepare(delete).await.unwrap();
    for n in 0..=TOMBSTONES_MAX {
        session.execute_unpaged(&delete, (i32::from(shard.n), n.to_string())).await.unwrap();
    }
    let error = store.cursors(shard).await.unwrap_err().to_string();
    assert!(error.contains("shard_mark") && error.contains("READ_TOO_MANY_TOMBSTONES"), "{error}");
}

/// Returns the sorted conversations of a scan that has two pages.
async fn conversations(store: &dyn Store) -> Vec<ConversationId> {
    let (mut ids, next) = store.zone_conversations(group(0).shard, None).await.unwrap();
    let (others, end) = store.zone_conversations(group(0).shard, next).await.unwrap();
    assert_eq!(end, None);
    ids.extend(others);
    ids.sort();
    ids
}

async fn reads_of_one_partition_cross_its_tombstones(store: &dyn Store) {
    let (id, ann) = (group(61), UserId::new("ann").unwrap());
    let rows = project(&frame(id, 1..=11));
    store.project(id.shard, rows.clone()).await.unwrap();
    // A sender has 16 partitions.
    for (kind, count) in [(Kind::Message, 400), (Kind::Member, 400), (Kind::Dedupe, 4_000)] {
        let like = rows.iter().find(|row| row.id.kind == kind).unwrap();
        let numbered = |n: u64| {
            let mut row = like.clone();
            row.id.key = ClusteringKey::Number(100 + n);
            row
        };
        remove(store, (0..count).map(numbered).collect()).await;
    }
    assert_eq!(store.messages(id, 3, 2_000).await.unwrap().len(), 8);
    assert_eq!(store.raw_rows(&RowQuery::State(id, Kind::Member)).await.unwrap().len(), 2);
    assert!(store.conversation(id).await.unwrap().is_some());
    assert_eq!(listed_sends(store, id, &ann).await.unwrap().len(), 10);
}

async fn remove(store: &dyn Store, rows: Vec<StampedRow>) {
    let stamp = Position { epoch: Epoch(2), slot: Slot(0) };
    let removal = |row: StampedRow| StampedRow { id: row.id, stamp, value: Default::default() };
    store.project(group(0).shard, rows.into_iter().map(removal).collect()).await.unwrap();
}

/// A scrub finds the rows of requests that a failover has discarded only by listing them.
async fn an_erasure_leaves_no_row_that_names_a_fast_sender(store: &dyn Store, session: &Session) {
    let (id, ann) = (group(60), UserId::new("ann").unwrap());
    store.project(id.shard, project(&frame(id, 1..=1_200))).await.unwrap();
    assert_eq!(listed_sends(store, id, &ann).await, None);
    for seq in (1..1_200).step_by(23) {
        let request = wire::ClientMsgId::new(format!("m-{seq}")).unwrap();
        assert_eq!(store.dedupe(id, &ann, &request).await.unwrap().unwrap().seq, seq);
    }
    remove(store, store.raw_rows(&RowQuery::Sends(id, ann)).await.unwrap()).await;

    let query = "SELECT sender, key FROM scan_z_1.row_by_sender \
                 WHERE token(conv, sender, part) >= ? AND token(conv, sender, part) <= ?";
    let query = session.prepare(query).await.unwrap();
    let mut left = 0;
    // Each range has fewer tombstones than the threshold.
    for first in (-128..128_i64).map(|n| n << 56) {
        let rows = session.execute_unpaged(&query, (first, first + ((1 << 56) - 1))).await.unwrap();
        let rows = rows.into_rows_result().unwrap();
        for row in rows.rows::<(String, Vec<u8>)>().unwrap() {
            let (sender, key) = row.unwrap();
            assert!(!sender.contains("ann") && !key.starts_with(b"m-"), "{sender}");
            left += 1;
        }
    }
    assert!(left > 0, "no row has overflowed");
}
