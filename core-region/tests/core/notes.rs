//! Tests for the consumer that notifies user streams of membership changes.

use std::sync::Arc;
use std::time::Duration;

use consumer::{Consumer, ConsumerContext, ConsumerError, Consumers, Done};
use conversation::log::LogFrame;
use hearth_core_region::InboxNotifier;
use store::Mark;
use tokio::sync::watch;
use wire::command::{Answer, InboxItem, MeshCommand, Query, UserCommand};
use wire::service::LateJoin;
use wire::{ConversationId, Durability, RegionId};

use super::edge::{Edge, actor, user};
use super::harness::{Harness, ONE, THREE, node};

async fn inbox(edge: &Edge, tenant: &str, name: &str, limit: u16) -> Vec<InboxItem> {
    let member = actor(tenant, name);
    let stream = edge.world.user_stream_id(&member.tenant, &member.user).unwrap();
    match edge.query(&member, stream, Query::Inbox { after: None, limit }).await.unwrap() {
        Answer::Inbox { lines, .. } => lines,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn wait_for_inbox(
    edge: &Edge,
    tenant: &str,
    name: &str,
    id: ConversationId,
    is_listed: bool,
) {
    let started_at = tokio::time::Instant::now();
    while inbox(edge, tenant, name, 0).await.iter().any(|line| line.conversation == id) != is_listed
    {
        assert!(started_at.elapsed() < super::harness::DEADLINE, "{name} was not notified");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_find_their_conversations_in_their_inbox() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob", "cem"]).await;
    edge.send(&ann, id, "m-1", "hello").await;
    for name in ["ann", "bob", "cem"] {
        wait_for_inbox(&edge, "demo", name, id, true).await;
    }
    // The head of a conversation in another shard appears in an inbox shortly after the ack.
    let started_at = tokio::time::Instant::now();
    let mut lines = inbox(&edge, "demo", "bob", 50).await;
    while lines[0].head_seq < 1 && started_at.elapsed() < super::harness::DEADLINE {
        tokio::time::sleep(Duration::from_millis(20)).await;
        lines = inbox(&edge, "demo", "bob", 50).await;
    }
    let [line] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(
        (line.at_ver, line.joined_seq, line.head_seq, line.name.as_deref()),
        (1, 1, 1, Some("g"))
    );
    let read = inbox(&edge, "demo", "ann", 50).await[0].read_seq;
    assert_eq!((read, line.read_seq), (1, 0), "a user's own messages count as read");

    let command = UserCommand::change_members(vec![user("dan")], vec![user("bob")], vec![]);
    edge.request(&ann, id, command).await.unwrap();
    wait_for_inbox(&edge, "demo", "bob", id, false).await;
    wait_for_inbox(&edge, "demo", "dan", id, true).await;

    // Both users open the same direct conversation concurrently.
    let (a, b) = (actor("demo", "ann"), actor("demo", "bob"));
    let direct = harness.world.direct_id(&a.tenant, &a.user, &b.user).unwrap();
    let (from_a, from_b) = tokio::join!(
        edge.request(&a, direct, UserCommand::OpenDirect { with: b.user.clone() }),
        edge.request(&b, direct, UserCommand::OpenDirect { with: a.user.clone() }),
    );
    let created = |answer| match answer {
        Ok(Answer::View { view, created }) => (view.conversation, created),
        other => panic!("{other:?}"),
    };
    let (from_a, from_b) = (created(from_a), created(from_b));
    assert_eq!((from_a.0, from_b.0), (direct, direct));
    assert!(from_a.1 ^ from_b.1, "created once");
    wait_for_inbox(&edge, "demo", "bob", direct, true).await;
}

#[tokio::test(start_paused = true)]
async fn a_note_survives_its_sender_and_arrives_when_the_target_region_returns() {
    let mut harness = Harness::empty(THREE);
    let (one, two, three) = (node("r1/core/1"), node("r2/core/1"), node("r3/core/1"));
    harness.add(&one);
    let edge = harness.edge(&node("r1/edge/1"));
    // Pick one single-region user whose stream is homed in region 2, which is down, and one in
    // region 1.
    let user_homed_in = |region: u16| {
        let mut names = (0..).map(|n| format!("user-{n}"));
        let home = |name: &String| {
            harness
                .world
                .user_stream_id(&actor("local", name).tenant, &user(name))
                .unwrap()
                .shard
                .home
                .0
                == region
        };
        names.find(home).unwrap()
    };
    let (far, near) = (user_homed_in(2), user_homed_in(1));
    let shard = *harness
        .world
        .shards_homed_in(wire::RegionId(1))
        .iter()
        .find(|shard| shard.durability == Durability::Region)
        .unwrap();
    let id = edge.group_in(shard);
    edge.create(&actor("local", "ann"), id, &[&far, &near]).await;
    wait_for_inbox(&edge, "local", &near, id, true).await;

    harness.kill(&one);
    harness.add(&one);
    harness.add(&two);
    harness.add(&three);
    let edge = harness.edge(&node("r2/edge/1"));
    wait_for_inbox(&edge, "local", &far, id, true).await;
    wait_for_inbox(&edge, "local", &near, id, true).await;
}

/// An inbox notifier that processes no frame until it is released.
struct Delayed(InboxNotifier, watch::Receiver<bool>);

#[boxed_async::boxed_async]
impl Consumer for Delayed {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.1.wait_for(|is_released| *is_released).await.map(drop).unwrap();
        self.0.on_frame(frame, context).await
    }
}

/// An erasure waits for the notifier's cursor, and then reads the stream and the queue.
#[tokio::test(start_paused = true)]
async fn a_join_whose_note_finds_the_stream_closed_is_queued_before_the_cursor_passes() {
    let (mut harness, notifier) = (Harness::empty(THREE), InboxNotifier::factory());
    let (release, is_released) = watch::channel(false);
    harness.consumers = Consumers::new().with(move || Delayed(notifier(), is_released.clone()));
    harness.add_all();
    harness.wait_for_owners().await;
    let (edge, worker) = (harness.edge(&node("r1/edge/1")), harness.edge(&node("r1/worker/1")));
    let (job, store) = (actor("demo", "erased:"), harness.store(RegionId(1)));
    let stream = edge.world.user_stream_id(&job.tenant, &user("bob")).unwrap();
    let queue = edge.world.table_id(&job.tenant, LateJoin::TABLE).unwrap();
    let id = edge.group_in(stream.shard);
    edge.create(&actor("demo", "ann"), id, &["bob"]).await;
    worker.request(&job, stream, MeshCommand::Close).await.unwrap();
    // The clock is paused, so this lets everything that is not held back finish.
    tokio::time::sleep(Duration::from_secs(3)).await;

    let joined_at = store.change_entries(id, 0, 1).await.unwrap()[0].at;
    let has_passed = async || {
        let cursor = store.mark(id.shard, &Mark::Consumer("notes".into())).await.unwrap();
        cursor.is_some_and(|cursor| cursor.slot > joined_at.slot)
    };
    let queued = async || {
        let query = Query::Entries { prefix: LateJoin::prefix(None).into(), after: None, limit: 9 };
        let answer = worker.query(&job, queue, query).await;
        let Ok(Answer::Entries { entries, .. }) = answer else { panic!("{answer:?}") };
        entries
    };
    assert!(!has_passed().await && queued().await.is_empty(), "the note is still pending");

    release.send_replace(true);
    let started_at = tokio::time::Instant::now();
    while !has_passed().await {
        assert!(started_at.elapsed() < super::harness::DEADLINE, "the cursor did not advance");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let values: Vec<_> = queued().await.into_iter().map(|entry| entry.value).collect();
    let expected = format!(r#"{{"user":"bob","conversation":"{id}"}}"#);
    assert_eq!(values, [Some(bytes::Bytes::from(expected))]);
    assert!(store.inbox(stream).await.unwrap().is_empty(), "only the queue lists the group");
}
