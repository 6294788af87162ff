//! Tests for moving conversations between shards.

use std::time::Duration;

use conversation::moving::TENURES_MAX;
use wire::change::{Event, Home};
use wire::command::Actor;
use wire::stream::FromOwner;
use wire::{ConversationId, ErrorCode, RegionId, ShardId};

use super::edge::{Edge, Stream, ack, actor, send, vers};
use super::failover::start_three_regions;
use super::harness::{DEADLINE, Harness, THREE, node};

pub(crate) async fn recv_redirect(stream: &mut Stream) -> (Option<u64>, Home) {
    loop {
        match stream.buffered.pop_front() {
            Some(FromOwner::Feed { .. }) => {}
            Some(FromOwner::Moved { rid, placement, .. }) => return (rid, placement),
            Some(other) => panic!("{other:?}"),
            None => {
                let next = stream.next().await.expect("the stream is open");
                stream.buffered.push_back(next);
            }
        }
    }
}

/// Sends a new message to the owner of `shard`, and returns the redirect in its reply.
pub(crate) async fn redirect(edge: &Edge, shard: ShardId, id: ConversationId) -> Home {
    redirect_for(&actor("demo", "ann"), edge, shard, id).await
}

pub(crate) async fn redirect_for(
    ann: &Actor,
    edge: &Edge,
    shard: ShardId,
    id: ConversationId,
) -> Home {
    let mut stream = edge.open(shard).await;
    let rid = stream.start(ann, id, send("somewhere", "x")).await;
    stream.flush().await;
    let (reply_rid, placement) = recv_redirect(&mut stream).await;
    assert_eq!(reply_rid, Some(rid));
    placement
}

#[tokio::test(start_paused = true)]
async fn watchers_and_requests_are_redirected_and_the_new_shard_has_all_data() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob"]).await;
    let first = edge.send(&ann, id, "m-1", "x").await;
    let mut watching = edge.open(id.shard).await;
    watching.watch(id, Some(0), &[]).await.unwrap().unwrap();
    let to = Home { generation: 1, shard: harness.shard(2, 0) };
    let core = harness.cores[&node("r3/core/1")].core.clone();
    assert_eq!(core.move_conversation(id, RegionId(2)).await, Ok(to));
    let deliveries = watching.deliveries(3).await;
    assert_eq!(vers(&deliveries)[&id], [1, 2, 3]);
    assert!(matches!(&deliveries[2].change.event, Event::MovedOut(out) if out.to == to));
    assert_eq!(recv_redirect(&mut watching).await, (None, to), "the watch ends");
    assert_eq!(redirect(&edge, id.shard, id).await, to);
    let mut new_owner = edge.open(to.shard).await;
    let retried = ack(new_owner.command(&ann, id, send("m-1", "x")).await.unwrap());
    assert_eq!(
        (retried.seq, retried.duplicate, retried.epoch),
        (1, true, first.epoch),
        "a retry across the move"
    );
    let next = ack(new_owner.command(&ann, id, send("m-2", "x")).await.unwrap());
    assert!(next.seq == 2 && !next.duplicate && next.epoch > first.epoch, "{next:?}");
    new_owner.watch(id, Some(3), &[]).await.unwrap().unwrap();
    let deliveries = new_owner.deliveries(2).await;
    assert_eq!(vers(&deliveries)[&id], [4, 5]);
    assert!(
        matches!(deliveries[0].change.event, Event::MovedIn(_)) && deliveries[0].view.is_some()
    );
    assert_eq!(core.move_conversation(id, RegionId(2)).await, Ok(to), "it is there already");
    let home = Home { generation: 2, shard: id.shard };
    assert_eq!(core.move_conversation(id, RegionId(1)).await, Ok(home));
    assert_eq!(ack(edge.request(&ann, id, send("m-3", "x")).await).seq, 3, "and back");
    assert_eq!(redirect(&edge, to.shard, id).await, home);
}

#[tokio::test(start_paused = true)]
async fn later_owners_of_both_shards_know_about_the_move() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "x").await;
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let to = core.move_conversation(id, RegionId(3)).await.unwrap();
    for dead in ["r1/core/1", "r3/core/1"] {
        harness.kill(&node(dead));
        assert_eq!(
            redirect(&edge, id.shard, id).await,
            to,
            "the old shard redirects after the loss of {dead}"
        );
        let mut new_owner = edge.open(to.shard).await;
        assert_eq!(
            ack(new_owner.command(&ann, id, send("m-1", "x")).await.unwrap()).seq,
            1,
            "the new shard still deduplicates"
        );
        if dead == "r1/core/1" {
            harness.add(&node(dead));
            harness.wait_for_owners().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_region_conversation_can_move_out_of_a_drained_region() {
    for drained in [&["r1/core/1"][..], &["r1/core/1", "r2/core/1", "r3/core/1"]] {
        let (mut harness, shard) = start_three_regions().await;
        let edge = harness.edge(&node("r2/edge/1"));
        let id = edge.group_in(shard);
        edge.create(&actor("local", "ann"), id, &[]).await;
        for name in drained {
            harness.cores[&node(name)].core.drain().await;
        }
        // Idle streams close, so the move has to find the owners again.
        tokio::time::sleep(Duration::from_secs(90)).await;
        let core = &harness.cores[&node("r3/core/1")].core;
        let moved = tokio::time::timeout(DEADLINE, core.move_conversation(id, RegionId(2))).await;
        assert_eq!(moved.unwrap().map(|home| home.shard.home), Ok(RegionId(2)), "{drained:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_catches_up_with_a_conversation_that_is_moved_without_pause() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let mut home = core.move_conversation(id, RegionId(2)).await.unwrap();
    for region in [3, 1, 2, 3, 1] {
        let core = core.clone();
        let moved = tokio::spawn(async move { core.move_conversation(id, RegionId(region)).await });
        // The redirect travels to a distant edge, and the send from there to the new home.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut stream = edge.open(home.shard).await;
        stream.start(&ann, id, send("m-1", "x")).await;
        stream.flush().await;
        match stream.next().await.unwrap() {
            FromOwner::Moved { placement, .. } => home = placement,
            FromOwner::Reply { result, .. } => {
                assert_eq!(ack(result).seq, 1);
                let next = moved.await.unwrap().expect("the move waits, and then succeeds");
                return assert_eq!(next.generation, home.generation + 1);
            }
            other => panic!("{other:?}"),
        }
    }
    panic!("the send followed five moves");
}

#[tokio::test(start_paused = true)]
async fn a_move_beyond_the_limit_fails_at_once() {
    let (mut harness, shard) = start_three_regions().await;
    let edge = harness.edge(&node("r2/edge/1"));
    let id = edge.group_in(shard);
    edge.create(&actor("local", "ann"), id, &[]).await;
    let core = &harness.cores[&node("r3/core/1")].core;
    for (moves, to) in (0..=TENURES_MAX).zip([RegionId(2), shard.home].into_iter().cycle()) {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let moved = tokio::time::timeout(DEADLINE, core.move_conversation(id, to)).await.unwrap();
        let expected = if moves < TENURES_MAX { Ok(to) } else { Err(ErrorCode::RateLimited) };
        assert_eq!(moved.map(|home| home.shard.home).map_err(|it| it.code), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_moves_are_rejected() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let core = harness.cores[&node("r2/core/1")].core.clone();
    let refused = async |id, to| core.move_conversation(id, RegionId(to)).await.unwrap_err().code;
    let unknown = edge.group_in(harness.shard(1, 0));
    assert_eq!(refused(unknown, 2).await, ErrorCode::NotFound);
    assert_eq!(refused(unknown, 9).await, ErrorCode::ResidencyDenied);
    let user_stream = harness
        .world
        .user_stream_id(&actor("demo", "ann").tenant, &actor("demo", "ann").user)
        .unwrap();
    assert_eq!(refused(user_stream, 2).await, ErrorCode::BadRequest);
    let mut stream = edge.open(harness.shard(1, 0)).await;
    let by_an_edge = wire::command::MeshCommand::Move { to: harness.shard(2, 0) };
    let refusal =
        stream.command(&actor("demo", "ann"), unknown, by_an_edge).await.unwrap().unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Forbidden);
}
