//! Owners trim their logs, and nobody who still reads them notices.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use store::Store;
use wire::{ConversationId, Durability, RegionId, ShardId, Slot};

use super::edge::{Edge, ack, actor, send, user};
use super::harness::{DEADLINE, Harness, THREE, eventually, node};
use super::notes::until_in;

const HOME: RegionId = RegionId(1);

/// With logs that keep a row for half a second, and no core yet.
fn forgetful(mut site: Harness) -> Harness {
    for zone in &mut Arc::make_mut(&mut site.world).zones {
        zone.log_kept = Duration::from_millis(500);
    }
    site
}

/// One of each class.
fn shards(site: &Harness) -> [(ShardId, &'static str); 2] {
    let shards = site.world.shards_homed_in(HOME);
    [(Durability::MultiRegion, "demo"), (Durability::Region, "local")]
        .map(|(class, tenant)| (*shards.iter().find(|s| s.durability == class).unwrap(), tenant))
}

async fn trimmed(store: &Arc<dyn Store>, shard: ShardId) -> Slot {
    store.trimmed(shard).await.unwrap().unwrap()
}

async fn until_trimmed(store: &Arc<dyn Store>, shard: ShardId, up_to: Slot) {
    let trim = async {
        while trimmed(store, shard).await < up_to {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, trim).await.expect("the log is not trimmed");
}

/// Sends the messages of these numbers, and returns the slot before which they stand.
async fn say(
    site: &Harness,
    edge: &Edge,
    tenant: &str,
    id: ConversationId,
    numbers: RangeInclusive<u64>,
) -> Slot {
    for n in numbers {
        edge.send(&actor(tenant, "ann"), id, &format!("m-{n}"), "x").await;
    }
    Slot(site.status(&node("r1/core/1"), &id.shard).committed)
}

async fn takeovers_after_a_trim(mut site: Harness) {
    let one = node("r1/core/1");
    site.add_all();
    site.settled().await;
    let edge = site.edge(&node("r2/edge/1"));
    let mut ids = Vec::new();
    for (shard, tenant) in shards(&site) {
        let id = edge.group_in(shard);
        edge.create(&actor(tenant, "ann"), id, &["bob"]).await;
        let end = say(&site, &edge, tenant, id, 1..=40).await;
        // The last row stays.
        until_trimmed(&site.store(RegionId(2)), shard, Slot(end.0 - 1)).await;
        ids.push((id, tenant));
    }
    site.kill(&one);
    site.add(&one);
    for (id, tenant) in ids {
        let ann = actor(tenant, "ann");
        let mut stream = edge.open(id.shard).await;
        let again = ack(stream.command(&ann, id, send("m-7", "x")).await.unwrap());
        assert_eq!(again.seq, 7, "{tenant}: a send that was repeated is known");
        let next = ack(stream.command(&ann, id, send("m-41", "x")).await.unwrap());
        assert_eq!(next.seq, 41, "{tenant}");
        assert_eq!(edge.history(&ann, id).await.len(), 41, "{tenant}");
    }
}

#[tokio::test(start_paused = true)]
async fn who_takes_over_a_shard_after_a_trim_serves_it() {
    takeovers_after_a_trim(forgetful(Harness::empty(THREE))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_takes_over_a_shard_after_a_trim_on_disk_serves_it() {
    let dir = tempfile::tempdir().unwrap();
    takeovers_after_a_trim(forgetful(Harness::on_disk(THREE, dir.path()))).await;
}

#[tokio::test(start_paused = true)]
async fn what_a_region_or_a_consumer_has_not_read_is_not_trimmed() {
    let mut site = forgetful(Harness::empty(THREE));
    let [one, two, three] = ["r1/core/1", "r2/core/1", "r3/core/1"].map(node);
    site.add(&one);
    let edge = site.edge(&node("r1/edge/1"));
    let [(wide, demo), (local, tenant)] = shards(&site);
    let store = site.store(HOME);
    // A member whose own stream is at home in region 2, which does not run.
    let stream =
        |name: &str| site.world.user_stream_id(&actor(tenant, name).tenant, &user(name)).unwrap();
    let far = (0..)
        .map(|n| format!("user-{n}"))
        .find(|name| stream(name).shard.home == two.region)
        .unwrap();
    let held = edge.group_in(local);
    edge.create(&actor(tenant, "ann"), held, &[&far]).await;
    let held_end = say(&site, &edge, tenant, held, 1..=20).await;
    // Later rows of another log are trimmed.
    let id = edge.group_in(wide);
    edge.create(&actor(demo, "ann"), id, &[]).await;
    for numbers in [1..=20, 21..=40] {
        let end = say(&site, &edge, demo, id, numbers).await;
        until_trimmed(&store, wide, Slot(end.0 - 1)).await;
    }
    assert_eq!(trimmed(&store, local).await, Slot(0), "two followers and a note lack all of it");

    // The followers come, in region 3 first; the note waits for region 2.
    site.add(&three);
    site.add(&two);
    until_in(&site.edge(&node("r2/edge/1")), tenant, &far, held, true).await;
    until_trimmed(&store, local, Slot(held_end.0 - 1)).await;
    let followed = || {
        let followers = site.cores[&three].core.status().followers;
        followers
            .into_iter()
            .find(|follower| follower.shard == local && follower.next >= held_end.0)
    };
    eventually("the follower to have everything", followed).await;
    let there = site.store(three.region).messages(held, 1, 100).await.unwrap();
    assert_eq!(there.len(), 20);
}
