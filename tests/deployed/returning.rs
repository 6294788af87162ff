//! A region that returns after an outage must catch up while the writers continue at full speed.

use std::time::{Duration, Instant};

use hearth_stories::deployment::Node;
use hearth_stories::eventually_within;
use hearth_stories::load::{Load, Pace};
use store::Mark;
use store_cql::Scylla;
use wire::{Durability, RegionId, ShardId};

use crate::processes::{CATCH_UP_TIMEOUT, with_managed_servers};

/// Number of messages that the region misses, in addition to those sent while it restarts.
const MISSED: usize = 3_000;
/// The lag of a shard at which a failback proceeds.
const LAG_FRAMES_MAX: u64 = 256;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_returning_region_catches_up_with_writers_that_never_pause() {
    let Some(deployment) = with_managed_servers().await else { return };
    let mut options = crate::cql::options(&deployment.cluster, RegionId(1), deployment.prefix());
    options.zones.truncate(1);
    let store = Scylla::connect(options).await.unwrap().store().await.unwrap();
    let pace = Pace { durability: Durability::Region, pause: Duration::ZERO, writers: 1 };
    let load = Load::start(&deployment, pace).await;
    deployment.nodes_of(3).for_each(Node::kill);
    deployment.cluster.nodes[2].kill();
    let before = load.acked();
    let has_missed = || async { (load.acked() >= before + MISSED).then_some(()) };
    eventually_within(CATCH_UP_TIMEOUT, "messages during the outage", has_missed).await;
    deployment.restart_all();

    let (returned, before) = (Instant::now(), load.acked());
    let lag = async |shard: ShardId| {
        let (home, follower) = (store.at(shard.home), Mark::Follower(RegionId(3)));
        let followed = home.mark(shard, &follower).await.ok()?.unwrap_or_default();
        let committed = home.mark(shard, &Mark::Committed).await.ok()??;
        Some(committed.slot.0.saturating_sub(followed.slot.0))
    };
    let shards = [0, 1].map(|n| load.groups[n].conversation.shard);
    let lags = async || Some([lag(shards[0]).await?, lag(shards[1]).await?]);
    let missed = eventually_within(CATCH_UP_TIMEOUT, "the marks", &lags).await;
    assert!(missed.iter().any(|&lag| lag > LAG_FRAMES_MAX), "the region is behind: {missed:?}");
    eventually_within(CATCH_UP_TIMEOUT, "the region to catch up", || async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (lags, acked) = (lags().await?, load.acked() - before);
        println!("after {:.0?} and {acked} messages: {lags:?} frames behind", returned.elapsed());
        lags.iter().all(|&lag| lag <= LAG_FRAMES_MAX).then_some(())
    })
    .await;
    deployment.until_healthy().await;
    load.finish().await.assert_clean();
}
