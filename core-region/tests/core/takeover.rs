//! Tests that acknowledged messages are kept exactly once and in one order when owners crash,
//! pause, disagree or hand over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use conversation::dedupe::DEDUPE_RECENT;
use hearth_core_region::{Core, Limits, Stage};
use tokio::sync::watch;
use wire::command::{Draft, UserCommand};
use wire::stream::{NodeRequest, Purpose, StreamEnd};
use wire::{ConversationId, ErrorCode, NodeId, ShardId, UserId};

use super::edge::{Edge, Stream, ack, actor, send};
use super::harness::{Harness, ONE, THREE, TWO_AT_HOME, eventually, node};
use super::store_shim::StoreShim;

/// Sends `count` messages from `m-<from>` on, one at a time, through the current owner. Returns the
/// seq and epoch of each ack.
async fn send_all(edge: &Edge, id: ConversationId, from: usize, count: usize) -> Vec<(u64, u64)> {
    let ann = actor("demo", "ann");
    let mut acks = Vec::new();
    let mut stream = edge.open(id.shard).await;
    for n in from..from + count {
        let answer = loop {
            match stream.command(&ann, id, send(&format!("m-{n}"), "x")).await {
                Some(answer) => break answer,
                None => stream = edge.open(id.shard).await,
            }
        };
        let ack = ack(answer);
        acks.push((ack.seq, ack.epoch.0));
    }
    acks
}

fn all_ids(count: usize) -> Vec<(u64, String)> {
    (0..count).map(|n| (n as u64 + 1, format!("m-{n}"))).collect()
}

#[tokio::test(start_paused = true)]
async fn another_core_takes_over_after_a_crash_and_a_retry_keeps_its_seq() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    let before = send_all(&edge, id, 0, 20).await;
    // These are in flight during the crash. Their outcome is unknown, so all are resent.
    let mut stream = edge.open(id.shard).await;
    for n in 20..60 {
        stream.start(&ann, id, send(&format!("m-{n}"), "x")).await;
    }
    stream.flush().await;
    let owner = harness.owner(&id.shard).await;
    harness.kill(&owner);
    let after = send_all(&edge, id, 20, 60).await;
    assert_ne!(harness.owner(&id.shard).await, owner);
    let seqs: Vec<u64> = before.iter().chain(&after).map(|(seq, _)| *seq).collect();
    assert_eq!(seqs, (1..=80).collect::<Vec<_>>());
    assert!(after.last().unwrap().1 > before[0].1, "the epoch is higher");
    for n in [0, 19, 20, 59] {
        let retried = edge.send(&ann, id, &format!("m-{n}"), "x").await;
        assert_eq!((retried.seq, retried.duplicate), (n + 1, true));
    }
    assert_eq!(edge.history(&ann, id).await, all_ids(80));
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_recognizes_a_retry_whose_mention_was_erased_since() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(harness.shard(1, 0)));
    edge.create(&ann, id, &[]).await;
    let mention = async |body: &str, user: UserId| {
        let draft = Draft { mentions: vec![user], ..Draft::text("first".parse().unwrap(), body) };
        edge.open(id.shard).await.command(&ann, id, UserCommand::Send(draft)).await.unwrap()
    };
    ack(mention("hi", UserId::new("bob").unwrap()).await);
    // The first attempt leaves the cache of recent sends, and a new owner has not read its message.
    send_all(&edge, id, 0, DEDUPE_RECENT).await;
    let owner = harness.owner(&id.shard).await;
    harness.kill(&owner);
    send_all(&edge, id, DEDUPE_RECENT, 1).await;
    let retried = ack(mention("hi", UserId::erased()).await);
    assert_eq!((retried.seq, retried.duplicate), (1, true));
    let reused = mention("other", UserId::erased()).await.unwrap_err();
    assert_eq!(reused.code, ErrorCode::ClientMsgIdReused);
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_stops_dedupe_lookups_for_new_sends_and_still_detects_retries() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    harness.add(&first);
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(harness.shard(1, 0)));
    edge.create(&ann, id, &[]).await;
    send_all(&edge, id, 0, 20).await;
    let lookups = Arc::new(AtomicUsize::new(0));
    let store = StoreShim::counting_lookups(harness.store(second.region), lookups.clone());
    harness.add_with(&second, store, Limits::default());
    harness.kill(&first);
    send_all(&edge, id, 20, 200).await;
    let before = lookups.load(Ordering::SeqCst);
    assert!(before > 0, "the conversation was loaded");
    send_all(&edge, id, 220, 100).await;
    assert_eq!(lookups.load(Ordering::SeqCst), before);
    for n in (0..20).chain([20, 319]) {
        let retried = edge.send(&ann, id, &format!("m-{n}"), "x").await;
        assert_eq!((retried.seq, retried.duplicate), (n + 1, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_is_handed_over_and_back_without_errors() {
    // Placement assigns only the third shard to the second core.
    let mut harness = Harness::empty(&ONE.replace("shards = 2", "shards = 3"));
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    harness.add(&first);
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let shards = [harness.shard(1, 0), harness.shard(1, 2)];
    let ids = shards.map(|shard| edge.group_in(shard));
    for id in ids {
        edge.create(&ann, id, &[]).await;
    }
    let sending: Vec<_> = ids
        .into_iter()
        .map(|id| {
            let edge = Edge::new(edge.world.clone(), edge.mesh.clone());
            tokio::spawn(async move { send_all(&edge, id, 0, 400).await })
        })
        .collect();
    harness.add(&second);
    // The new core gets its share. The first core then drains, and afterward takes its share back.
    let shares =
        |harness: &Harness, node: &NodeId| harness.cores[node].core.status().serving().count();
    eventually("the new core to get its share", || {
        (shares(&harness, &second) == expected_share(&harness, &second)).then_some(())
    })
    .await;
    let draining = harness.cores[&first].core.clone();
    draining.drain().await;
    harness.wait_for_owners().await;
    assert_eq!((shares(&harness, &first), shares(&harness, &second)), (0, 3));
    draining.undrain();
    eventually("the first core to get its share back", || {
        (shares(&harness, &first) == expected_share(&harness, &first)).then_some(())
    })
    .await;
    for (id, sending) in ids.into_iter().zip(sending) {
        let acks = sending.await.unwrap();
        assert_eq!(
            acks.iter().map(|(seq, _)| *seq).collect::<Vec<_>>(),
            (1..=400).collect::<Vec<_>>()
        );
        assert!(acks.is_sorted_by_key(|(_, epoch)| *epoch), "the epoch never falls");
        assert_eq!(edge.history(&ann, id).await.len(), 200);
    }
    assert!(harness.cores.values().all(|running| running.core.status().panicked.is_empty()));
}

/// Regression test from a rolling restart: a handover request that the owner had fulfilled long ago
/// was still queued, so the owner took the shard back from its successor.
#[tokio::test(start_paused = true)]
async fn a_draining_core_does_not_reclaim_a_shard_after_handing_it_over() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    harness.add(&first);
    harness.add(&second);
    harness.wait_for_owners().await;
    let terms = |harness: &Harness, core: &NodeId| -> BTreeMap<ShardId, u64> {
        let status = harness.cores[core].core.status();
        status.serving().map(|shard| (shard.shard, shard.epoch)).collect()
    };
    let before = terms(&harness, &first);
    assert!(!before.is_empty());
    for shard in before.keys() {
        let channel = harness.cores[&second].mesh.open(&first, Purpose::Control).await.unwrap();
        let (mut sender, mut receiver) = channel.split();
        let request = NodeRequest::Handover { rid: 1, shard: *shard, committed: None };
        sender.send(request.to_bytes()).await.unwrap();
        receiver.recv().await.unwrap().unwrap();
    }
    harness.cores[&first].core.drain().await;
    harness.wait_for_owners().await;
    let after = terms(&harness, &second);
    for (shard, epoch) in before {
        assert_eq!(after[&shard], epoch + 1, "{shard} changed owner exactly once");
    }
}

/// Returns the number of shards that a core should own while all cores are alive.
fn expected_share(harness: &Harness, node: &NodeId) -> usize {
    let live = topology::placement::LiveNodes::new(harness.cores.keys().cloned());
    let shards = harness.world.all_shards();
    shards
        .iter()
        .filter(|shard| {
            topology::placement::owner(&harness.world, shard, &live).as_ref() == Some(node)
        })
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_stopping_owner_replies_to_accepted_requests_and_closes_its_streams() {
    let mut harness = Harness::empty(ONE);
    let first = node("r1/core/1");
    let core = harness.add(&first);
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    let mut stream = edge.open(id.shard).await;
    let first_send = stream.start(&ann, id, send("m-0", "x")).await;
    stream.flush().await;
    stream.recv_reply(first_send).await.unwrap().unwrap();
    let started_at = tokio::time::Instant::now();
    core.stop(Duration::from_secs(20)).await;
    assert!(started_at.elapsed() < Duration::from_secs(15), "every task stops before the deadline");
    assert!(stream.next().await.is_none());
    assert_eq!(stream.ended, Some(StreamEnd::Stopping));
    let status = harness.status(&first, &id.shard);
    assert_eq!((status.stage, status.committed), (Stage::Elsewhere, status.projected));
}

#[tokio::test(start_paused = true)]
async fn a_superseded_owner_acknowledges_nothing_and_closes_its_streams() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    let (open_gate, open) = watch::channel(true);
    let waiting = Arc::new(AtomicUsize::new(0));
    let store = harness.store(first.region);
    harness.add_with(&first, StoreShim::gated(store, open, waiting.clone()), Limits::default());
    harness.wait_for_owners().await;
    let edge = harness.edge_to(&node("r1/edge/1"), &[&first]);
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    send_all(&edge, id, 0, 3).await;
    let committed = harness.status(&first, &id.shard).committed;

    // The old owner appends, then pauses before it reads the fence.
    let mut stream = edge.open(id.shard).await;
    open_gate.send_replace(false);
    let waited = waiting.load(Ordering::SeqCst);
    let unanswered = stream.start(&ann, id, send("m-3", "x")).await;
    stream.flush().await;
    eventually("the old owner's append", || {
        (waiting.load(Ordering::SeqCst) > waited + 1).then_some(())
    })
    .await;

    // A core that cannot see the first one takes over the shard and finds the append in the tail of
    // the log.
    harness.add_alone(&second);
    let other = harness.edge_to(&node("r1/edge/2"), &[&second]);
    let retried = other.send(&ann, id, "m-3", "x").await;
    assert_eq!((retried.seq, retried.duplicate), (4, true));
    assert_eq!(other.send(&ann, id, "m-4", "x").await.seq, 5);

    open_gate.send_replace(true);
    assert_eq!(stream.recv_reply(unanswered).await, None, "the old owner must not acknowledge");
    assert!(matches!(stream.ended, Some(StreamEnd::NotOwner { .. })), "{:?}", stream.ended);
    assert_eq!(harness.status(&first, &id.shard).committed, committed);
    assert_eq!(other.history(&ann, id).await, all_ids(5));
}

#[tokio::test(start_paused = true)]
async fn two_competing_owners_neither_lose_nor_duplicate_messages() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    // The cores cannot see each other, so each claims the shard whenever it can.
    harness.add_alone(&first);
    harness.add_alone(&second);
    let edges = [
        harness.edge_to(&node("r1/edge/1"), &[&first]),
        harness.edge_to(&node("r1/edge/2"), &[&second]),
    ];
    let ann = actor("demo", "ann");
    let id = edges[0].group_in(harness.shard(1, 0));
    edges[0].create(&ann, id, &[]).await;
    let sending = edges.map(|edge| {
        tokio::spawn(async move {
            let mut acks = Vec::new();
            for n in 0..15 {
                let name = format!("{}-{n}", edge.mesh.node().name);
                acks.push((edge.send(&actor("demo", "ann"), id, &name, "x").await.seq, name));
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            (edge, acks)
        })
    });
    let mut acked = Vec::new();
    let mut edge = None;
    for sending in sending {
        let (task_edge, acks) = sending.await.unwrap();
        assert!(acks.is_sorted(), "in the order in which they were sent");
        acked.extend(acks);
        edge = Some(task_edge);
    }
    // An idle owner that was superseded serves stale reads. A write forces it to check the fence.
    let edge = edge.unwrap();
    acked.push((edge.send(&ann, id, "last", "x").await.seq, "last".into()));
    acked.sort();
    assert_eq!(edge.history(&ann, id).await, acked);
    assert_eq!(acked.iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), (1..=31).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_successor_region_serves_a_lost_home_region_and_hands_back() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let ann = actor("demo", "ann");
    let shard = *harness
        .world
        .shards_homed_in(wire::RegionId(1))
        .iter()
        .find(|shard| shard.durability == wire::Durability::MultiRegion)
        .unwrap();
    let id = edge.group_in(shard);
    edge.create(&ann, id, &["bob"]).await;
    let home = node("r1/core/1");
    assert_eq!(harness.owner(&shard).await, home);
    let before = send_all(&edge, id, 0, 10).await;
    harness.simulated().crash(home.region, store::simulated::Crash::Machine);
    harness.kill(&home);
    let after = send_all(&edge, id, 10, 10).await;
    assert_eq!(
        harness.owner(&shard).await,
        node("r2/core/1"),
        "the first successor region takes over"
    );
    harness.simulated().restart(home.region);
    harness.simulated().repair(home.region);
    harness.add(&home);
    eventually("the home region to serve the shard again", || {
        (harness.owners(&shard) == [home.clone()]).then_some(())
    })
    .await;
    let back = send_all(&edge, id, 20, 10).await;
    let all: Vec<_> = [before, after, back].concat();
    assert_eq!(all.iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), (1..=30).collect::<Vec<_>>());
    assert!(
        all[0].1 < all[10].1 && all[10].1 < all[20].1,
        "each owner has a higher epoch: {all:?}"
    );
    assert_eq!(edge.history(&ann, id).await, all_ids(30));
    let kick = UserCommand::change_members(vec![], vec![super::edge::user("bob")], vec![]);
    edge.request(&ann, id, kick).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_draining_region_hands_over_directly_to_its_successor_and_takes_the_shard_back() {
    let mut harness = Harness::start(TWO_AT_HOME).await;
    let edge = harness.edge(&node("r3/edge/1"));
    let ann = actor("demo", "ann");
    let shard = harness.shard(1, 0);
    let id = edge.group_in(shard);
    let epoch = edge.create(&ann, id, &[]).await.epoch;
    let sending = {
        let edge = Edge::new(edge.world.clone(), edge.mesh.clone());
        tokio::spawn(async move { send_all(&edge, id, 0, 300).await })
    };
    let home = ["r1/core/1", "r1/core/2"].map(|name| harness.cores[&node(name)].core.clone());
    tokio::join!(home[0].drain(), home[1].drain());
    eventually("the successor", || (harness.owners(&shard) == [node("r2/core/1")]).then_some(()))
        .await;
    let away = edge.send(&ann, id, "away", "x").await;
    assert_eq!(
        away.epoch.0,
        epoch.0 + 1,
        "the shard must not pass through the other draining core"
    );
    home.iter().for_each(Core::undrain);
    eventually("the home region to serve the shard again", || {
        harness.owners(&shard).iter().any(|owner| owner.region == shard.home).then_some(())
    })
    .await;
    let acks = sending.await.unwrap();
    assert!(acks.is_sorted());
    assert_eq!(edge.history(&ann, id).await.last().map(|(seq, _)| *seq), Some(301));
}

#[tokio::test(start_paused = true)]
async fn a_core_that_does_not_serve_a_shard_redirects_to_the_owner() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let shard = harness.shard(1, 0);
    edge.open(shard).await;
    let owner = harness.owner(&shard).await;
    let other = harness.cores.keys().find(|node| **node != owner).unwrap();
    let end = Stream::open(&edge.mesh, shard, other).await.unwrap().err();
    assert_eq!(end, Some(StreamEnd::NotOwner { owner: Some(owner) }));
}
