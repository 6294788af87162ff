//! Tests for following a shard through the store, in a region that does not serve it.

use consumer::{TailedFrame, follow};
use futures_util::stream::{BoxStream, StreamExt as _};
use tasks::Tasks;
use wire::{Position, RegionId};

use super::edge::actor;
use super::failover::{start_three_regions, wait_for_liveness, wait_replicated};
use super::harness::{DEADLINE, node};
use super::idle::log_store;
use super::rebuild::force_trim;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);
const FAR: RegionId = RegionId(3);

/// Asserts that the next message has this seq and `client_msg_id`. Returns the cursor after it.
async fn expect_next(log: &mut BoxStream<'static, TailedFrame>, seq: u64, name: &str) -> Position {
    loop {
        let next = tokio::time::timeout(DEADLINE, log.next()).await.expect(name).unwrap();
        if let Some(message) = next.frame.changes.iter().find_map(|change| change.event.message()) {
            assert_eq!((message.seq, message.draft.client_msg_id.as_str()), (seq, name));
            return next.cursor;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_reader_survives_a_takeover_and_rebuilds_trimmed_frames() {
    let (mut harness, _) = start_three_regions().await;
    let (shard, tasks) = (harness.shard(1, 0), Tasks::new("test"));
    let (edge, ann) = (harness.edge(&node("r2/edge/1")), actor("demo", "ann"));
    let id = edge.group_in(shard);
    let mut live = follow(log_store(harness.store(FAR), &tasks), shard, None, &tasks);
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    let cursor = expect_next(&mut live, 1, "m-1").await;
    edge.send(&ann, id, "m-2", "x").await;
    expect_next(&mut live, 2, "m-2").await;
    force_trim(&harness, shard).await;
    let mut late = follow(harness.store(FAR), shard, Some(cursor), &tasks);
    expect_next(&mut late, 2, "m-2").await;
    drop(late);
    harness.kill(&node("r1/core/1"));
    harness.owner(&shard).await;
    edge.send(&ann, id, "m-3", "x").await;
    assert!(expect_next(&mut live, 3, "m-3").await.epoch > cursor.epoch);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_reader_rewinds_to_the_fork_after_a_failover() {
    let (mut harness, shard) = start_three_regions().await;
    let tasks = Tasks::new("test");
    let (edge, ann) = (harness.edge(&node("r2/edge/1")), actor("local", "ann"));
    let id = edge.group_in(shard);
    let [mut near, mut far] = [HOME, FAR]
        .map(|region| follow(log_store(harness.store(region), &tasks), shard, None, &tasks));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "kept", "x").await;
    expect_next(&mut near, 1, "kept").await;
    expect_next(&mut far, 1, "kept").await;
    wait_replicated(&harness, "r1/core/1", shard, AWAY).await;
    for other in [AWAY, FAR] {
        harness.simulated().cut(HOME, other);
    }
    edge.send(&ann, id, "lost", "x").await;
    let past_fork = expect_next(&mut near, 2, "lost").await;
    harness.kill(&node("r1/core/1"));
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    harness.cores[&node("r2/core/1")].core.fail_over(HOME, true).await.unwrap();
    edge.send(&ann, id, "new", "x").await;
    expect_next(&mut far, 2, "new").await;
    expect_next(&mut follow(harness.store(FAR), shard, Some(past_fork), &tasks), 2, "new").await;
    for other in [AWAY, FAR] {
        harness.simulated().heal(HOME, other);
    }
    expect_next(&mut far, 3, "lost").await;
}
