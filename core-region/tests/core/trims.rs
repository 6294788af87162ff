//! Tests that owners trim their logs without affecting readers.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use store::Store;
use wire::{ConversationId, Durability, RegionId, ShardId, Slot};

use super::edge::{Edge, ack, actor, send, user};
use super::harness::{DEADLINE, Harness, THREE, eventually, node};
use super::notes::wait_for_inbox;

const HOME: RegionId = RegionId(1);

/// Sets the log retention to half a second. Must be called before any core is started.
fn with_short_retention(mut harness: Harness) -> Harness {
    for zone in &mut Arc::make_mut(&mut harness.world).zones {
        zone.log_kept = Duration::from_millis(500);
    }
    harness
}

/// Returns one shard of each durability, with its tenant.
fn shards(harness: &Harness) -> [(ShardId, &'static str); 2] {
    let shards = harness.world.shards_homed_in(HOME);
    [(Durability::MultiRegion, "demo"), (Durability::Region, "local")]
        .map(|(class, tenant)| (*shards.iter().find(|s| s.durability == class).unwrap(), tenant))
}

async fn trimmed(store: &Arc<dyn Store>, shard: ShardId) -> Slot {
    store.trimmed(shard).await.unwrap()
}

async fn wait_for_trim(store: &Arc<dyn Store>, shard: ShardId, up_to: Slot) {
    let trim = async {
        while trimmed(store, shard).await < up_to {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, trim).await.expect("the log is not trimmed");
}

/// Sends the messages with these numbers, and returns the slot after them.
async fn send_messages(
    harness: &Harness,
    edge: &Edge,
    tenant: &str,
    id: ConversationId,
    numbers: RangeInclusive<u64>,
) -> Slot {
    for n in numbers {
        edge.send(&actor(tenant, "ann"), id, &format!("m-{n}"), "x").await;
    }
    Slot(harness.status(&node("r1/core/1"), &id.shard).committed)
}

async fn takeovers_after_a_trim(mut harness: Harness) {
    let one = node("r1/core/1");
    harness.add_all();
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let mut ids = Vec::new();
    for (shard, tenant) in shards(&harness) {
        let id = edge.group_in(shard);
        edge.create(&actor(tenant, "ann"), id, &["bob"]).await;
        let end = send_messages(&harness, &edge, tenant, id, 1..=40).await;
        // The last row is never trimmed.
        wait_for_trim(&harness.store(RegionId(2)), shard, Slot(end.0 - 1)).await;
        ids.push((id, tenant));
    }
    harness.kill(&one);
    harness.add(&one);
    for (id, tenant) in ids {
        let ann = actor(tenant, "ann");
        let mut stream = edge.open(id.shard).await;
        let retried = ack(stream.command(&ann, id, send("m-7", "x")).await.unwrap());
        assert_eq!(retried.seq, 7, "{tenant}: a retried send is deduplicated");
        let next = ack(stream.command(&ann, id, send("m-41", "x")).await.unwrap());
        assert_eq!(next.seq, 41, "{tenant}");
        assert_eq!(edge.history(&ann, id).await.len(), 41, "{tenant}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_owner_serves_a_shard_after_a_trim() {
    takeovers_after_a_trim(with_short_retention(Harness::empty(THREE))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_owner_serves_a_shard_after_a_trim_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    takeovers_after_a_trim(with_short_retention(Harness::on_disk(THREE, dir.path()))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_a_follower_or_consumer_has_not_read_are_not_trimmed() {
    let mut harness = with_short_retention(Harness::empty(THREE));
    let [one, two, three] = ["r1/core/1", "r2/core/1", "r3/core/1"].map(node);
    harness.add(&one);
    let edge = harness.edge(&node("r1/edge/1"));
    let [(multi_region, demo), (local, tenant)] = shards(&harness);
    let store = harness.store(HOME);
    // A member whose user stream is homed in region 2, which is not running.
    let stream = |name: &str| {
        harness.world.user_stream_id(&actor(tenant, name).tenant, &user(name)).unwrap()
    };
    let far = (0..)
        .map(|n| format!("user-{n}"))
        .find(|name| stream(name).shard.home == two.region)
        .unwrap();
    let blocked_group = edge.group_in(local);
    edge.create(&actor(tenant, "ann"), blocked_group, &[&far]).await;
    let blocked_end = send_messages(&harness, &edge, tenant, blocked_group, 1..=20).await;
    // Newer rows in another log are trimmed.
    let id = edge.group_in(multi_region);
    edge.create(&actor(demo, "ann"), id, &[]).await;
    for numbers in [1..=20, 21..=40] {
        let end = send_messages(&harness, &edge, demo, id, numbers).await;
        wait_for_trim(&store, multi_region, Slot(end.0 - 1)).await;
    }
    assert_eq!(
        trimmed(&store, local).await,
        Slot(0),
        "two followers and a pending note still need the whole log"
    );

    // Start the followers, region 3 first. The note waits for region 2.
    harness.add(&three);
    harness.add(&two);
    wait_for_inbox(&harness.edge(&node("r2/edge/1")), tenant, &far, blocked_group, true).await;
    wait_for_trim(&store, local, Slot(blocked_end.0 - 1)).await;
    let find_follower = || {
        let followers = harness.cores[&three].core.status().followers;
        followers
            .into_iter()
            .find(|follower| follower.shard == local && follower.next >= blocked_end.0)
    };
    eventually("the follower to catch up", find_follower).await;
    let replicated = harness.store(three.region).messages(blocked_group, 1, 100).await.unwrap();
    assert_eq!(replicated.len(), 20);
}
