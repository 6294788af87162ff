//! Tests that an inbox is sorted by activity, even though not every message is written to the
//! members' user streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conversation::activity;
use conversation::log::LogFrame;
use conversation::projection::project;
use hearth_core_region::Limits;
use store::Store;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::change::{Active, Change, Created, Event, Joined, Message, Recorded, Role, UserEvent};
use wire::command::{Actor, Answer, Draft, InboxCursor, InboxItem, Query};
use wire::{ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Slot};

use super::edge::{Edge, actor};
use super::harness::{DEADLINE, Harness, ONE, THREE, node};
use super::notes::wait_for_inbox;
use super::store_shim::StoreShim;

type Page = (Vec<InboxItem>, Option<InboxCursor>);

async fn recent(edge: &Edge, actor: &Actor, after: Option<InboxCursor>, limit: u16) -> Page {
    let stream = edge.world.user_stream_id(&actor.tenant, &actor.user).unwrap();
    match edge.query(actor, stream, Query::Recent { after, limit, read: Vec::new() }).await.unwrap()
    {
        Answer::Recent { lines, next } => (lines, next),
        other => panic!("{other:?}"),
    }
}

fn ids(lines: &[InboxItem]) -> Vec<ConversationId> {
    lines.iter().map(|line| line.conversation).collect()
}

/// Waits until the inbox starts with these conversations. Notes and heads are written shortly after
/// the ack.
async fn wait_for_first(edge: &Edge, actor: &Actor, limit: u16, first: &[ConversationId]) -> Page {
    let started_at = Instant::now();
    loop {
        let page = recent(edge, actor, None, limit).await;
        if ids(&page.0).starts_with(first) {
            return page;
        }
        assert!(started_at.elapsed() < DEADLINE, "{:?} and not {first:?}", ids(&page.0));
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Waits for the wall clock, which does not follow paused time. Conversations that were last active
/// in the same millisecond are sorted by their random IDs.
async fn next_millisecond() {
    let now_ms = unix_ms();
    while unix_ms() == now_ms {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_inbox_is_newest_first_and_no_page_changes_while_messages_arrive() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let mut groups = Vec::new();
    for n in 0..9 {
        let id = edge.group_in(harness.shard(1, n % 2));
        edge.create(&ann, id, &["bob"]).await;
        wait_for_inbox(&edge, "demo", "bob", id, true).await;
        groups.push(id);
        next_millisecond().await;
    }
    let send = async |group: usize, id: &str| {
        edge.send(&ann, groups[group], id, "hello").await;
        next_millisecond().await;
    };
    // Send more messages than are individually notified, so that the last ones are found only
    // through the heads.
    for n in 0..7 {
        send(2, &format!("m-{n}")).await;
        send(5, &format!("m-{n}")).await;
    }
    let order = [5, 2, 8, 7, 6, 4, 3, 1, 0].map(|n| groups[n]);
    let (first, next) = wait_for_first(&edge, &bob, 3, &order[..3]).await;
    assert_eq!((first[0].head_seq, first[0].read_seq), (7, 0));

    // Activate a conversation from the first page, one from a later page, and a new one.
    send(2, "late").await;
    send(1, "late").await;
    let new = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, new, &["bob"]).await;
    wait_for_first(&edge, &bob, 3, &[new, groups[1], groups[2]]).await;
    let (mut seen, mut after) = (ids(&first), next);
    while let Some(cursor) = after {
        let (lines, next) = recent(&edge, &bob, Some(cursor), 3).await;
        seen.extend(ids(&lines));
        after = next;
    }
    assert_eq!(seen, order);
}

#[tokio::test(start_paused = true)]
async fn a_message_is_not_written_to_the_streams_of_all_members() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob"]).await;
    for n in 0..40 {
        edge.send(&ann, id, &format!("m-{n}"), "hello").await;
    }
    let other = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, other, &["bob"]).await;
    wait_for_inbox(&edge, "demo", "bob", other, true).await;
    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let changes = Query::Changes { after_ver: 0, limit: 100 };
    let Answer::Changes { changes, .. } = edge.query(&bob, stream, changes).await.unwrap() else {
        panic!("not changes")
    };
    let is_note = |event: &Event| matches!(event, Event::User(UserEvent::Active(_)));
    let notes = changes.iter().filter(|delivery| is_note(&delivery.change.event)).count();
    // Allow one more, because the conversation's daily note may fall due during the test.
    assert!(notes <= activity::FIRST_MESSAGES as usize + 1, "{notes} notes about 40 messages");
}

#[tokio::test(start_paused = true)]
async fn the_last_member_of_a_large_new_group_is_notified_of_its_first_messages() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, zoe) = (actor("demo", "ann"), actor("demo", "zoe"));
    let others: Vec<String> = (0..900).map(|n| format!("member-{n}")).collect();
    let members: Vec<&str> = others.iter().map(String::as_str).chain(["zoe"]).collect();
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &members).await;
    edge.send(&ann, id, "first", "hello").await;
    let (stream, started_at) =
        (edge.world.user_stream_id(&zoe.tenant, &zoe.user).unwrap(), Instant::now());
    loop {
        let answer = edge.query(&zoe, stream, Query::Changes { after_ver: 0, limit: 9 }).await;
        if let Ok(Answer::Changes { changes, .. }) = answer
            && changes
                .iter()
                .any(|delivery| matches!(delivery.change.event, Event::User(UserEvent::Active(_))))
        {
            return;
        }
        assert!(started_at.elapsed() < DEADLINE, "the activity note overtook the join note");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Writes the rows that the owners would have written for a user in many conversations, each with
/// one message.
async fn populate(store: &Arc<dyn Store>, edge: &Edge, actor: &Actor, groups: &[ConversationId]) {
    let stream = edge.world.user_stream_id(&actor.tenant, &actor.user).unwrap();
    let created = |name: Option<&str>| {
        Event::Created(Created {
            tenant: actor.tenant.clone(),
            name: name.map(Into::into),
            by: actor.user.clone(),
            members: vec![(actor.user.clone(), Role::Owner)],
            follows_members: false,
        })
    };
    let mut ver = 0;
    let mut stream_change = |ts_ms, event| {
        ver += 1;
        Change { conversation: stream, ver, epoch: Epoch(1), ts_ms, event }
    };
    let mut changes = vec![stream_change(1, created(None))];
    for (&conversation, ts_ms) in groups.iter().zip((1_700_000_000_000..).step_by(10)) {
        let draft = Draft::text(ClientMsgId::new("m-1").unwrap(), "hello");
        let message = Message {
            seq: 1,
            sender: actor.user.clone(),
            device: None,
            draft,
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        };
        let change = |ver, event| Change { conversation, ver, epoch: Epoch(1), ts_ms, event };
        changes.extend([change(1, created(Some("g"))), change(2, Event::Message(message))]);
        let joined = Joined {
            conversation,
            name: None,
            joined_seq: 1,
            at_ver: 1,
            since: Default::default(),
        };
        changes.push(stream_change(ts_ms, Event::User(UserEvent::Joined(joined))));
        let active = Active { conversations: vec![activity::note_for(conversation, 1, ts_ms)] };
        changes.push(stream_change(ts_ms, Event::User(UserEvent::Active(active))));
    }
    let changes = changes.into_iter().map(Recorded::from).collect();
    let frame = LogFrame { epoch: Epoch(1), slot: Slot(0), ts_ms: 1, changes, receipts: vec![] };
    store.project(stream.shard, project(&frame)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_page_of_a_large_inbox_reads_only_the_heads_of_its_lines() {
    let mut harness = Harness::empty(ONE);
    let heads = Arc::new(AtomicUsize::new(0));
    let (core, ann) = (node("r1/core/1"), actor("demo", "ann"));
    let store = harness.store(core.region);
    harness.add_with(&core, StoreShim::counting(store.clone(), heads.clone()), Limits::default());
    let edge = harness.edge(&node("r1/edge/1"));
    let group = |n: u16| ConversationId {
        kind: ConversationKind::Group,
        shard: harness.shard(1, n % 2),
        unique: std::array::from_fn(|at| n.wrapping_mul(40_503).to_be_bytes()[at % 2]),
    };
    let mut groups: Vec<_> = (0..10_000).map(group).collect();
    // The rows claim the first slot, so fill it in both shards. Later writes then replace them.
    for n in 0..2 {
        edge.create(&actor("demo", "bob"), edge.group_in(harness.shard(1, n)), &[]).await;
    }
    populate(&store, &edge, &ann, &groups).await;

    let read = || heads.swap(0, Ordering::SeqCst);
    read();
    groups.reverse();
    let (first, next) = recent(&edge, &ann, None, 50).await;
    assert_eq!((ids(&first), read()), (groups[..50].to_vec(), 50));
    let (second, _) = recent(&edge, &ann, next, 50).await;
    assert_eq!((ids(&second), read()), (groups[50..100].to_vec(), 50));

    edge.send(&ann, groups[7_000], "m-2", "hello").await;
    let (first, _) = wait_for_first(&edge, &ann, 50, &[groups[7_000], groups[0]]).await;
    assert_eq!(first[0].head_seq, 2);
    read();
    recent(&edge, &ann, None, 50).await;
    assert_eq!(read(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_page_of_many_active_groups_reads_only_its_lines_and_after_a_restart_each_time_once() {
    const GROUPS: usize = 200;
    let settle = || tokio::time::sleep(std::time::Duration::from_secs(3));
    for (tenant, durability) in [("demo", Durability::MultiRegion), ("local", Durability::Region)] {
        let mut harness = Harness::empty(THREE);
        let heads = Arc::new(AtomicUsize::new(0));
        let cores = ["r1/core/1", "r2/core/1", "r3/core/1"].map(node);
        let start = async |harness: &mut Harness| {
            for core in &cores {
                let store = StoreShim::counting(harness.store(core.region), heads.clone());
                harness.add_with(core, store, Limits::default());
            }
            harness.wait_for_owners().await;
            settle().await;
        };
        start(&mut harness).await;
        let (edge, ann) = (harness.edge(&node("r1/edge/1")), actor(tenant, "ann"));
        let mut shards = harness.world.all_shards();
        shards.retain(|shard| shard.durability == durability);
        let groups: Vec<_> =
            shards.iter().cycle().take(GROUPS).map(|it| edge.group_in(*it)).collect();
        let fill = async |id: &ConversationId| {
            edge.create(&ann, *id, &[]).await;
            for n in 0..activity::FIRST_MESSAGES {
                edge.send(&ann, *id, &format!("m-{n}"), "hello").await;
            }
        };
        for groups in groups.chunks(50) {
            futures_util::future::join_all(groups.iter().map(fill)).await;
        }
        // No note reports these messages.
        let reads_after_sending_to = async |id: ConversationId| {
            settle().await;
            edge.send(&ann, id, "late", "hello").await;
            settle().await;
            heads.store(0, Ordering::SeqCst);
            let page = ids(&recent(&edge, &ann, None, 50).await.0);
            assert_eq!(page[0], id);
            (heads.load(Ordering::SeqCst), page)
        };
        let (warm, mut before) = reads_after_sending_to(groups[0]).await;
        assert_eq!(warm, 51, "{tenant}");

        let away = groups[3..].iter().filter(|id| id.shard.home != cores[0].region).take(70);
        for id in away.filter(|_| durability == Durability::Region) {
            harness.cores[&cores[0]].core.move_conversation(*id, cores[0].region).await.unwrap();
        }
        cores.iter().for_each(|core| harness.kill(core));
        start(&mut harness).await;
        let (cold, _) = reads_after_sending_to(groups[1]).await;
        let (again, after) = reads_after_sending_to(groups[2]).await;
        let moved = if durability == Durability::Region { 70 } else { 0 };
        // The round that reads the last 46 unknown groups is filled up to a page.
        let times = GROUPS.next_multiple_of(51) + moved;
        assert!(cold <= times + 2 * 51 && again <= 2 * 51, "{tenant}: {cold}, then {again}");
        // With paused time, a busy machine can make the first groups appear to be the newest.
        before.retain(|id| !groups[1..3].contains(id));
        assert_eq!(after[2..], before[..48]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_whose_rows_lag_behind_its_announcement_is_on_one_page() {
    let settle = || tokio::time::sleep(std::time::Duration::from_secs(3));
    let mut harness = Harness::empty(THREE);
    for core in ["r1/core/1", "r2/core/1", "r3/core/1"] {
        harness.add(&node(core));
    }
    harness.wait_for_owners().await;
    let (edge, ann) = (harness.edge(&node("r1/edge/1")), actor("local", "ann"));
    let reader = harness.world.user_stream_id(&ann.tenant, &ann.user).unwrap().shard.home;
    let group = |is_near| {
        let mut shards = harness.world.all_shards();
        shards.retain(|it| it.durability == Durability::Region && (it.home == reader) == is_near);
        edge.group_in(shards[0])
    };
    let groups = [false, true, true].map(group);
    for id in groups {
        edge.create(&ann, id, &[]).await;
        for n in 0..activity::FIRST_MESSAGES {
            edge.send(&ann, id, &format!("m-{n}"), "hello").await;
        }
        settle().await;
    }
    harness.simulated().cut(groups[0].shard.home, reader);
    for id in [groups[0], groups[2]] {
        edge.send(&ann, id, "late", "hello").await;
        settle().await;
    }
    let (mut lines, next) = recent(&edge, &ann, None, 2).await;
    lines.extend(recent(&edge, &ann, next, 2).await.0);
    assert_eq!(ids(&lines), [groups[2], groups[0], groups[1]]);
}
