//! Scans across more tombstones than Cassandra allows in one query. It uses its own server, with a
//! lower threshold.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use store::{Bulk, StoreError};
use store_cql::{Scylla, ScyllaOptions};
use test_cluster::{Cluster, Hosts, Reaper};
use wire::{ConversationId, Durability, RegionId, ZoneId};

use super::requests::group;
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
        values.extend(page.rows.windows(12).filter(|it| it.starts_with(b"value-")).map(Vec::from));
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
    let (mut ids, next) = store.zone_conversations(group(0).shard, None).await.unwrap();
    let (others, end) = store.zone_conversations(group(0).shard, next).await.unwrap();
    ids.extend(others);
    ids.sort();
    assert!(end.is_none() && ids.into_iter().eq((0..CONVERSATIONS).map(conversation)));

    // No token range divides a partition.
    stream::iter(0..2 * TOMBSTONES_MAX).for_each_concurrent(16, |n| delete(0, rows + n)).await;
    let error = export(&*bulk).await.unwrap_err().to_string();
    assert!(error.contains(table) && error.contains("READ_TOO_MANY_TOMBSTONES"), "{error}");
}
