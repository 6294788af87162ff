//! Counts the store requests of idle shards, and tests the polls that they share. Like the CQL
//! store, the simulated store does not report its writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::{follow, with_shared_polls};
use hearth_core_region::Limits;
use store::layer::Operation;
use store::{Layer, Layered, Store, StoreError};
use tasks::Tasks;
use tokio::time::sleep;
use wire::RegionId;

use super::failover::{start_three_regions, wait_for_liveness};
use super::harness::{Harness, THREE, node};

const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];

struct Counted(Arc<dyn Store>, Arc<AtomicUsize>);

#[boxed_async]
impl Layer for Counted {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self(store, self.1.clone())
    }

    async fn run<T: Send + 'static>(&self, operation: Operation<T>) -> Result<T, StoreError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        operation.await
    }
}

/// Returns the store that the log readers of a node use.
pub(crate) fn log_store(store: Arc<dyn Store>, tasks: &Tasks) -> Arc<dyn Store> {
    with_shared_polls(store, [(wire::ZoneId(1), REGIONS.to_vec())].into(), tasks)
}

/// The polls of a group are divided among 16 shards here, and among 64 in a deployment.
#[tokio::test(start_paused = true)]
async fn an_idle_shard_with_nine_readers_takes_fewer_than_three_requests_a_second() {
    const SECONDS: usize = 80;
    let mut harness = Harness::empty(&THREE.replace("shards = 1", "shards = 16"));
    let (requests, tasks) = (Arc::<AtomicUsize>::default(), Tasks::new("test"));
    let (shards, mut readers) = (harness.world.all_shards(), Vec::new());
    for region in REGIONS {
        let store = Arc::new(Layered(Counted(harness.store(region), requests.clone())));
        harness.add_with(&node(&format!("r{}/core/1", region.0)), store.clone(), Limits::default());
        let store = log_store(store, &tasks);
        readers
            .extend(shards.repeat(3).into_iter().map(|it| follow(store.clone(), it, None, &tasks)));
    }
    sleep(Duration::from_secs(10)).await;
    harness.wait_for_owners().await;
    requests.store(0, Ordering::Relaxed);
    sleep(Duration::from_secs(SECONDS as u64)).await;
    let each = requests.load(Ordering::Relaxed) as f64 / (SECONDS * shards.len()) as f64;
    println!("{each:.2} requests per shard and second");
    assert!((1.0..3.0).contains(&each), "{each}");
}

#[tokio::test(start_paused = true)]
async fn a_former_home_does_not_make_a_follower_appear_fresh() {
    let (mut harness, shard) = start_three_regions().await;
    let [home, away, far] = REGIONS;
    sleep(Duration::from_secs(5)).await;
    harness.kill(&node("r1/core/1"));
    wait_for_liveness(&harness, "r2/core/1", "r1/core/1", false).await;
    // The lease names another region, whose marks have not been replicated.
    let (store, nonce) = (harness.store(away), conversation::shard::Nonce(1));
    harness.kill(&node("r2/core/1"));
    store.set_failed_over(shard.zone, home, true).await.unwrap();
    let lease = store.lease(shard).await.unwrap();
    store.claim(shard, lease.epoch, &node("r2/core/1"), nonce, lease.fence_mode).await.unwrap();
    store.seal(shard, lease.epoch.next(), nonce, wire::Slot(0)).await.unwrap();
    harness.simulated().cut(away, far);
    sleep(Duration::from_secs(1)).await;
    let before = harness.store(far).fresh_as_of(shard, far).await.unwrap().unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(harness.store(far).fresh_as_of(shard, far).await, Ok(Some(before)));
}
