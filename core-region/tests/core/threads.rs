//! Tests for followed threads and mentions across crashes, retention and salvage.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hearth_core_region::Limits;
use wire::change::StreamPosition;
use wire::command::{Actor, Answer, Draft, MessagePosition, Query, ThreadChange, UserCommand};
use wire::{ConversationId, Durability, RegionId};

use super::amendments::edit;
use super::edge::{Edge, actor, user};
use super::harness::{DEADLINE, Harness, ONE, THREE, node};
use super::replica::head;
use super::retention::lose_home;
use super::scrub::expire_and_scrub;
use super::store_shim::StoreShim;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);

fn message(name: &str, thread: Option<u64>, mentions: &[&str]) -> UserCommand {
    let mentions = mentions.iter().copied().map(user).collect();
    UserCommand::Send(Draft { thread, mentions, ..Draft::text(name.parse().unwrap(), "x") })
}

/// Creates a group of ann, bob, cat, dan and eve.
async fn setup(
    tenant: &str,
    durability: Durability,
) -> (Harness, Edge, [Actor; 5], ConversationId) {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let shards = harness.world.shards_homed_in(HOME);
    let id = edge.group_in(shards.into_iter().find(|it| it.durability == durability).unwrap());
    let names = ["ann", "bob", "cat", "dan", "eve"];
    let actors = names.map(|name| actor(tenant, name));
    edge.create(&actors[0], id, &names[1..]).await;
    (harness, edge, actors, id)
}

/// Follows the newest message, as an edge does.
async fn follow(edge: &Edge, by: &Actor, conversation: ConversationId) {
    let head = head(edge, by, conversation).await;
    edge.request(by, conversation, UserCommand::Follow { root: head.seq }).await.unwrap();
    let at = StreamPosition { epoch: head.epoch, ver: head.ver };
    let last = MessagePosition { conversation, seq: head.seq, thread: None, ts_ms: 1, at };
    let stream = edge.world.user_stream_id(&by.tenant, &by.user).unwrap();
    let command = UserCommand::ChangeThread { last, change: ThreadChange::Follow };
    edge.request(by, stream, command).await.unwrap();
}

/// Lets takeovers and notes complete. The clock is paused.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(10)).await;
}

/// Returns the root of each listed thread, with the last reply that was reported to the user.
async fn threads_of(edge: &Edge, by: &Actor) -> Vec<(u64, u64)> {
    let stream = edge.world.user_stream_id(&by.tenant, &by.user).unwrap();
    let answer = edge.query(by, stream, Query::FollowedThreads { after: None, limit: 9 }).await;
    let Ok(Answer::FollowedThreads { threads, .. }) = answer else { panic!("{answer:?}") };
    let mut found = Vec::new();
    for item in threads {
        let query =
            Query::ThreadStates { conversation: item.conversation, roots: Some(vec![item.root]) };
        let answer = edge.query(by, stream, query).await;
        let Ok(Answer::ThreadStates(states)) = answer else { panic!("{answer:?}") };
        found.push((item.root, states[0].last_seq));
    }
    found
}

async fn mentions_of(edge: &Edge, by: &Actor) -> Vec<u64> {
    let stream = edge.world.user_stream_id(&by.tenant, &by.user).unwrap();
    let answer = edge.query(by, stream, Query::Mentions { after: None, limit: 99 }).await;
    let Ok(Answer::Mentions { mentions, .. }) = answer else { panic!("{answer:?}") };
    mentions.iter().map(|(mention, _)| mention.seq).collect()
}

#[tokio::test(start_paused = true)]
async fn the_lists_survive_a_crash_and_a_page_reads_only_its_own_conversations() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    harness.add(&first);
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    for n in 0..60 {
        let id = edge.group_in(harness.shard(1, n % 2));
        edge.create(&ann, id, &["bob"]).await;
        edge.send(&ann, id, "root", "hello").await;
        let text = Draft::text("reply".parse().unwrap(), "hello");
        let reply = Draft { thread: Some(1), mentions: vec![user("bob")], ..text };
        edge.request(&ann, id, UserCommand::Send(reply)).await.unwrap();
    }
    let lines = Arc::new(AtomicUsize::new(0));
    let store = StoreShim::counting(harness.store(second.region), lines.clone());
    harness.kill(&first);
    harness.add_with(&second, store, Limits::default());
    // The clock is paused, so this runs the takeover and its notes to completion.
    tokio::time::sleep(Duration::from_secs(30)).await;

    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let (mut thread_cursor, mut mention_cursor) = (None, None);
    for _ in 0..6 {
        lines.store(0, Ordering::SeqCst);
        let query = Query::FollowedThreads { after: thread_cursor, limit: 10 };
        let answer = edge.query(&bob, stream, query).await.unwrap();
        let Answer::FollowedThreads { threads, next } = answer else { panic!("not threads") };
        thread_cursor = next;
        let query = Query::Mentions { after: mention_cursor, limit: 10 };
        let answer = edge.query(&bob, stream, query).await.unwrap();
        let Answer::Mentions { mentions, next } = answer else { panic!("not mentions") };
        mention_cursor = next;
        assert_eq!((threads.len(), mentions.len(), lines.load(Ordering::SeqCst)), (10, 10, 20));
    }
    assert_eq!((thread_cursor, mention_cursor), (None, None));
}

#[tokio::test(start_paused = true)]
async fn an_unread_reply_counts_once_and_only_in_the_badge_of_its_own_conversation() {
    let (_harness, edge, [ann, bob, ..], id) = setup("demo", Durability::MultiRegion).await;
    let other = edge.group_in(id.shard);
    edge.create(&ann, other, &["bob"]).await;
    edge.request(&ann, other, message("1", None, &["bob"])).await.unwrap();
    edge.request(&bob, id, message("root", None, &[])).await.unwrap();
    edge.request(&ann, id, message("2", Some(1), &["bob"])).await.unwrap();
    settle().await;
    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let answer = edge.query(&bob, stream, Query::Badges).await;
    let Ok(Answer::Recent { lines, .. }) = answer else { panic!("{answer:?}") };
    let counts = |id| {
        let preview = &lines.iter().find(|it| it.conversation == id).unwrap().preview;
        (preview.replies, preview.mentions)
    };
    assert_eq!([id, other].map(counts), [(1, 0), (0, 1)]);
}

#[tokio::test(start_paused = true)]
async fn followers_are_notified_until_the_whole_thread_has_expired() {
    let (mut harness, edge, [ann, bob, cat, dan, eve], id) =
        setup("demo", Durability::MultiRegion).await;
    edge.request(&ann, id, message("root", None, &["bob"])).await.unwrap();
    follow(&edge, &cat, id).await;
    edge.request(&dan, id, message("2", Some(1), &[])).await.unwrap();
    edge.request(&eve, id, message("3", Some(1), &[])).await.unwrap();
    settle().await;
    assert_eq!(mentions_of(&edge, &bob).await, [1]);

    let worker = harness.edge(&node("r2/worker/1"));
    let worker = expire_and_scrub(&harness, worker, id, 3).await;
    assert_eq!(harness.store(HOME).messages(id, 1, 9).await.unwrap().len(), 1);
    edge.request(&eve, id, message("4", Some(1), &[])).await.unwrap();
    settle().await;
    for follower in [&ann, &bob, &cat, &dan] {
        assert_eq!(threads_of(&edge, follower).await, [(1, 4)], "{follower:?}");
    }
    assert_eq!(mentions_of(&edge, &bob).await, [0_u64; 0]);

    expire_and_scrub(&harness, worker, id, 5).await;
    assert_eq!(threads_of(&edge, &ann).await, []);
    assert_eq!(harness.store(HOME).followers(id, 1).await.unwrap().users.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn removing_a_mention_from_the_root_does_not_end_a_follow_that_has_begun() {
    let (_harness, edge, [ann, bob, ..], id) = setup("demo", Durability::MultiRegion).await;
    let roots = ["1", "2"].map(|name| message(name, None, &["bob"]));
    for command in roots.into_iter().chain([message("3", Some(1), &[])]) {
        edge.request(&ann, id, command).await.unwrap();
    }
    settle().await;
    for root in [1, 2] {
        edge.request(&ann, id, edit(&format!("e{root}"), root, "nobody")).await.unwrap();
        edge.request(&ann, id, message(&format!("r{root}"), Some(root), &[])).await.unwrap();
    }
    settle().await;
    assert_eq!(threads_of(&edge, &bob).await, [(1, 4)]);
}

#[tokio::test(start_paused = true)]
async fn announcements_in_a_large_group_are_listed_despite_a_crash() {
    let mut harness = Harness::empty(ONE);
    let (first, second) = (node("r1/core/1"), node("r1/core/2"));
    harness.add(&first);
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(harness.shard(1, 0)));
    let names: Vec<String> = (0..210).map(|n| format!("u{n}")).collect();
    edge.create(&ann, id, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    for name in ["1", "2", "3"] {
        settle().await;
        let mentions = vec![wire::UserId::everyone()];
        let draft = Draft { mentions, ..Draft::text(name.parse().unwrap(), "x") };
        edge.request(&ann, id, UserCommand::Send(draft)).await.unwrap();
    }
    harness.kill(&first);
    harness.add(&second);
    // The clock is paused, so this runs the takeover and its notes to completion.
    tokio::time::sleep(Duration::from_secs(30)).await;
    for name in names.iter().step_by(10) {
        assert_eq!(mentions_of(&edge, &actor("demo", name)).await, [3, 2, 1], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn follows_and_mentions_move_to_the_new_seq_of_a_salvaged_root() {
    let (mut harness, edge, [ann, bob, cat, dan, eve], id) =
        setup("local", Durability::Region).await;
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    edge.request(&ann, id, message("root", None, &["bob"])).await.unwrap();
    follow(&edge, &cat, id).await;
    edge.request(&dan, id, message("reply", Some(1), &[])).await.unwrap();
    lose_home(&mut harness).await;
    assert_eq!(edge.send(&eve, id, "other", "x").await.seq, 1);

    harness.simulated().heal(HOME, AWAY);
    let store = harness.store(AWAY);
    let salvaged = async {
        while !store.lease(id.shard).await.unwrap().forks.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(DEADLINE, salvaged).await.unwrap();
    edge.request(&eve, id, message("4", Some(2), &[])).await.unwrap();
    edge.request(&eve, id, message("5", Some(1), &[])).await.unwrap();
    settle().await;
    for follower in [&ann, &bob, &cat, &dan] {
        assert_eq!(threads_of(&edge, follower).await, [(2, 4)], "{follower:?}");
    }
    assert_eq!(mentions_of(&edge, &bob).await, [2]);
}
