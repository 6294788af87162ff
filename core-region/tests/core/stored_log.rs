//! A shard is followed from the store, in a region that does not serve it.

use consumer::{Followed, follow};
use futures_util::stream::{BoxStream, StreamExt as _};
use tasks::Tasks;
use wire::{Position, RegionId};

use super::edge::actor;
use super::failover::{come_over, notices, three};
use super::harness::{DEADLINE, node};
use super::rebuild::forget_log;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);
const FAR: RegionId = RegionId(3);

/// The next message has this seq and name. Returns the cursor behind it.
async fn next_is(log: &mut BoxStream<'static, Followed>, seq: u64, name: &str) -> Position {
    loop {
        let next = tokio::time::timeout(DEADLINE, log.next()).await.expect(name).unwrap();
        if let Some(message) = next.frame.changes.iter().find_map(|change| change.event.message()) {
            assert_eq!((message.seq, message.draft.client_msg_id.as_str()), (seq, name));
            return next.cursor;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_the_store_outlasts_a_takeover_and_rebuilds_what_is_trimmed() {
    let (mut site, _) = three().await;
    let (shard, tasks) = (site.shard(1, 0), Tasks::new("test"));
    let (edge, ann) = (site.edge(&node("r2/edge/1")), actor("demo", "ann"));
    let id = edge.group_in(shard);
    let mut live = follow(site.store(FAR), shard, None, &tasks);
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    let cursor = next_is(&mut live, 1, "m-1").await;
    edge.send(&ann, id, "m-2", "x").await;
    next_is(&mut live, 2, "m-2").await;
    forget_log(&site, shard).await;
    let mut late = follow(site.store(FAR), shard, Some(cursor), &tasks);
    next_is(&mut late, 2, "m-2").await;
    drop(late);
    site.kill(&node("r1/core/1"));
    site.owner(&shard).await;
    edge.send(&ann, id, "m-3", "x").await;
    assert!(next_is(&mut live, 3, "m-3").await.epoch > cursor.epoch);
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_the_store_goes_back_to_the_fork_of_a_failover() {
    let (mut site, shard) = three().await;
    let tasks = Tasks::new("test");
    let (edge, ann) = (site.edge(&node("r2/edge/1")), actor("local", "ann"));
    let id = edge.group_in(shard);
    let [mut near, mut far] = [HOME, FAR].map(|at| follow(site.store(at), shard, None, &tasks));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "kept", "x").await;
    next_is(&mut near, 1, "kept").await;
    next_is(&mut far, 1, "kept").await;
    come_over(&site, "r1/core/1", shard, AWAY).await;
    for other in [AWAY, FAR] {
        site.simulated().cut(HOME, other);
    }
    edge.send(&ann, id, "lost", "x").await;
    let behind_fork = next_is(&mut near, 2, "lost").await;
    site.kill(&node("r1/core/1"));
    notices(&site, "r2/core/1", "r1/core/1", false).await;
    site.cores[&node("r2/core/1")].core.fail_over(HOME, true).await.unwrap();
    edge.send(&ann, id, "new", "x").await;
    next_is(&mut far, 2, "new").await;
    next_is(&mut follow(site.store(FAR), shard, Some(behind_fork), &tasks), 2, "new").await;
    for other in [AWAY, FAR] {
        site.simulated().heal(HOME, other);
    }
    next_is(&mut far, 3, "lost").await;
}
