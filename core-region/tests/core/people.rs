//! Tests that a user stream forwards blocks to direct conversations, wherever they are placed.

use wire::command::{Answer, Query, UserCommand};
use wire::person::ProfileChange;
use wire::{ConversationId, Durability, ErrorCode, RegionId, ShardId};

use super::edge::{actor, send, user};
use super::harness::{DEADLINE, Harness, ONE, THREE, node};
use super::notes::wait_for_inbox;

/// This must work without an edge, because the edge that received the block may have crashed.
#[tokio::test(start_paused = true)]
async fn a_block_reaches_the_direct_conversation_and_survives_a_takeover() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let ann_stream = edge.world.user_stream_id(&ann.tenant, &ann.user).unwrap();
    let direct = edge.world.direct_id(&ann.tenant, &ann.user, &bob.user).unwrap();
    let open = || UserCommand::OpenDirect { with: user("ann") };
    edge.request(&bob, direct, open()).await.unwrap();
    let display_name = Some("Ann".into());
    let name = ProfileChange { display_name, ..ProfileChange::default() };
    edge.request(&ann, ann_stream, UserCommand::ChangeProfile(name)).await.unwrap();
    let block = |active| UserCommand::Block { user: user("bob"), active, since: None };
    let answer = edge.request(&ann, ann_stream, block(true)).await.unwrap();
    assert!(matches!(answer, Answer::Blocked { since: Some(_) }), "{answer:?}");

    let started_at = tokio::time::Instant::now();
    let mut n = 0;
    while edge.request(&bob, direct, send(&format!("m-{n}"), "x")).await.is_ok() {
        assert!(started_at.elapsed() < DEADLINE, "the direct conversation was not notified");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        n += 1;
    }
    let owner = harness.owner(&direct.shard).await;
    harness.kill(&owner);
    let refused = edge.request(&bob, direct, send("late", "x")).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Blocked);

    let Answer::Person(person) =
        edge.query(&bob, ann_stream, Query::Person { user: user("ann") }).await.unwrap()
    else {
        panic!("a person")
    };
    assert_eq!((person.profile.display_name.as_str(), person.private), ("Ann", None));
    let other =
        edge.query(&bob, ann_stream, Query::Person { user: user("cem") }).await.unwrap_err();
    assert_eq!(other.code, ErrorCode::BadRequest, "the query must target the named user's stream");
}

#[tokio::test(start_paused = true)]
async fn a_placed_direct_conversation_is_found_after_a_takeover_and_receives_blocks() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let record = edge.world.direct_id(&ann.tenant, &ann.user, &bob.user).unwrap();
    let placed = ConversationId { shard: harness.shard(1, 0), ..record };
    let place = |shard| UserCommand::PlaceDirect { with: user("bob"), shard };
    let answer = |is_new| Ok(Answer::Direct { conversation: placed, is_new, blocks: Vec::new() });
    assert_eq!(edge.request(&ann, record, place(Some(placed.shard))).await, answer(true));
    let open = || UserCommand::OpenDirect { with: user("ann") };
    edge.request(&bob, placed, open()).await.unwrap();
    harness.kill(&harness.owner(&record.shard).await);
    assert_eq!(edge.request(&bob, record, open()).await, answer(false));

    // The user's stream follows the record, without an edge.
    let stream = edge.world.user_stream_id(&ann.tenant, &ann.user).unwrap();
    let block = UserCommand::Block { user: user("bob"), active: true, since: None };
    edge.request(&ann, stream, block).await.unwrap();
    let (started_at, mut n) = (tokio::time::Instant::now(), 0);
    while edge.request(&bob, placed, send(&format!("m-{n}"), "x")).await.is_ok() {
        assert!(started_at.elapsed() < DEADLINE, "the direct conversation was not notified");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        n += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_waits_for_a_lost_region_delays_no_other_notes() {
    let mut harness = Harness::start(THREE).await;
    let ann = actor("demo", "ann");
    let stream = harness.world.user_stream_id(&ann.tenant, &ann.user).unwrap();
    let edge = harness.edge(&node(&format!("r{}/edge/1", stream.shard.home.0)));
    let record = edge.world.direct_id(&ann.tenant, &ann.user, &user("bob")).unwrap();
    let home = RegionId(stream.shard.home.0 % 3 + 1);
    let lost = ShardId { home, durability: Durability::Region, ..stream.shard };
    let place = UserCommand::PlaceDirect { with: user("bob"), shard: Some(lost) };
    edge.request(&ann, record, place).await.unwrap();
    harness.kill(&harness.owner(&lost).await);

    let block = UserCommand::Block { user: user("bob"), active: true, since: None };
    edge.request(&ann, stream, block).await.unwrap();
    for _ in 0..consumer::runner::FRAMES_OPEN_DEFAULT {
        edge.create(&ann, edge.group_in(stream.shard), &[]).await;
    }
    let id = edge.group_in(stream.shard);
    edge.create(&ann, id, &["cem"]).await;
    wait_for_inbox(&edge, "demo", "cem", id, true).await;
}
