//! Tests of reads as of the announced head, and counts of the store calls for an inbox page and for
//! a first message.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::dedupe::DedupeEntry;
use conversation::projection::{ChangeEntry, StampedRow};
use conversation::sequencer::LoadedConversation;
use hearth_core_region::Limits;
use store::{InboxLine, Layer, Layered, Store, StoreError};
use tokio::time::timeout;
use topology::placement::{self, LiveNodes};
use wire::change::Recorded;
use wire::command::{Actor, Answer, Query, UserCommand};
use wire::stream::{Announcement, FromOwner, Purpose, ToReplica};
use wire::{ClientMsgId, ConversationId, Durability, Epoch, Position, RegionId, ShardId, UserId};

use super::edge::{Edge, actor, newest, user};
use super::harness::{DEADLINE, Harness, ONE, THREE, eventually, node};
use super::notes::wait_for_inbox;

/// Counts store calls by name. Each inbox line counts as one.
#[derive(Clone)]
struct Tally {
    store: Arc<dyn Store>,
    calls: Calls,
    /// The groups whose loads are counted. Each load waits for a deduplication lookup to start.
    groups: Vec<ConversationId>,
}

type Calls = Arc<Mutex<BTreeMap<&'static str, usize>>>;

impl Tally {
    fn count(&self, name: &'static str, calls: usize) -> &Arc<dyn Store> {
        *self.calls.lock().unwrap().entry(name).or_default() += calls;
        &self.store
    }
}

#[boxed_async]
impl Layer for Tally {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, ..self.clone() }
    }

    async fn conversation(
        &self,
        id: ConversationId,
    ) -> Result<Option<LoadedConversation>, StoreError> {
        if !self.groups.contains(&id) {
            // The test edge also queries a nonexistent group to find the owner.
            return self.store.conversation(id).await;
        }
        let has_started = || self.calls.lock().unwrap().contains_key("dedupe").then_some(());
        eventually("the lookup starts during the load", has_started).await;
        self.count("load", 1).conversation(id).await
    }

    async fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
    ) -> Result<Option<DedupeEntry>, StoreError> {
        self.count("dedupe", 1).dedupe(id, sender, client_msg_id).await
    }

    async fn change_entries(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<ChangeEntry>, StoreError> {
        if self.groups.contains(&id) {
            self.count("preload", 1);
        }
        self.store.change_entries(id, after_ver, limit).await
    }

    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError> {
        self.count("append", 1).append(shard, at, frame).await
    }

    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.count("project", 1).project(shard, rows).await
    }

    async fn inbox_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
    ) -> Result<Vec<InboxLine>, StoreError> {
        self.count("line", ids.len()).inbox_lines(user, ids).await
    }

    async fn placed_changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<(Position, Recorded)>, StoreError> {
        self.count("changes", 1).placed_changes(id, after_ver, limit).await
    }
}

fn add_counted(harness: &mut Harness, name: &str, groups: Vec<ConversationId>) -> Calls {
    let (core, calls) = (node(name), Calls::default());
    let tally = Tally { store: harness.store(core.region), calls: calls.clone(), groups };
    harness.add_with(&core, Arc::new(Layered(tally)), Limits::default());
    calls
}

/// Lets virtual time pass until all background work is done.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}

async fn read_latest(
    edge: &Edge,
    region: u16,
    reader: &Actor,
    (conversation, query): (ConversationId, Query),
) -> Option<Answer> {
    let live = LiveNodes::from_view(edge.mesh.membership().borrow().draining_flags());
    let core = placement::voter(&conversation.shard, RegionId(region), &live)?.clone();
    let (mut sender, mut receiver) = edge.mesh.open(&core, Purpose::Replica).await.unwrap().split();
    let (reader, shard) = (reader.clone(), conversation.shard);
    let read =
        ToReplica::ReadLatest { rid: 1, reader, conversation, shard, query, at_least_ver: 0 };
    sender.send(read.to_bytes()).await.unwrap();
    match FromOwner::from_bytes(&receiver.recv().await.unwrap().unwrap()).unwrap() {
        FromOwner::Reply { result, .. } => result.ok(),
        other => panic!("{other:?}"),
    }
}

/// Returns the head seq of the newest page, or `None` if the replica declines.
pub(crate) async fn head_in(
    edge: &Edge,
    region: u16,
    reader: &Actor,
    id: ConversationId,
) -> Option<u64> {
    match read_latest(edge, region, reader, (id, newest(50))).await? {
        Answer::History { head_seq, messages, .. } => {
            assert_eq!(messages.len() as u64, head_seq.min(50));
            Some(head_seq)
        }
        other => panic!("{other:?}"),
    }
}

async fn group_of_ann_and_bob() -> (Harness, Edge, ConversationId) {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let shards = harness.world.shards_homed_in(RegionId(1));
    let shard = shards.into_iter().find(|it| it.durability == Durability::MultiRegion).unwrap();
    let (ann, id) = (actor("demo", "ann"), edge.group_in(shard));
    settle().await;
    edge.create(&ann, id, &["bob"]).await;
    edge.send(&ann, id, "m-1", "hello").await;
    settle().await;
    (harness, edge, id)
}

#[tokio::test(start_paused = true)]
async fn every_region_serves_history_and_inbox_without_a_quorum() {
    let (harness, edge, id) = group_of_ann_and_bob().await;
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        harness.simulated().cut(RegionId(a), RegionId(b));
    }
    let bob = actor("demo", "bob");
    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let inbox = (stream, Query::Recent { after: None, limit: 50, read: Vec::new() });
    for region in 1..=3 {
        assert_eq!(head_in(&edge, region, &bob, id).await, Some(1));
        assert_eq!(head_in(&edge, region, &actor("demo", "eve"), id).await, None);
        let answer = read_latest(&edge, region, &bob, inbox.clone()).await;
        let Some(Answer::Recent { lines, .. }) = answer else { panic!("{answer:?}") };
        assert_eq!((lines.len(), lines[0].head_seq), (1, 1));
        assert!(read_latest(&edge, region, &actor("demo", "eve"), inbox.clone()).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn the_cores_of_a_region_share_the_heads_and_an_inbox_stays_local() {
    const GROUPS: usize = 24;
    let world = THREE.replace("cores = 1", "cores = 3").replacen("shards = 1", "shards = 8", 1);
    let mut harness = Harness::start(&world).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let mut shards = harness.world.all_shards();
    shards.retain(|it| it.zone.0 == 1 && it.durability == Durability::MultiRegion);
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let groups: Vec<_> = shards[..GROUPS].iter().map(|shard| edge.group_in(*shard)).collect();
    settle().await;
    for &id in &groups {
        edge.create(&ann, id, &["bob"]).await;
        edge.send(&ann, id, "m-1", "hello").await;
    }
    settle().await;
    let in_region = harness.cores.iter().filter(|(node, _)| node.region == RegionId(2));
    let counts: Vec<_> = in_region.map(|(_, it)| it.core.remembered_heads()).collect();
    // The others are the user streams.
    assert_eq!(counts.iter().sum::<usize>(), GROUPS + 2, "{counts:?}");
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");

    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        harness.simulated().cut(RegionId(a), RegionId(b));
    }
    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let inbox = (stream, Query::Recent { after: None, limit: 50, read: Vec::new() });
    let answer = read_latest(&edge, 2, &bob, inbox).await;
    let Some(Answer::Recent { lines, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line.head_seq)), [1; GROUPS]);
    for id in groups {
        assert_eq!(head_in(&edge, 2, &bob, id).await, Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_missed_rows_serves_neither_old_pages_nor_removed_members() {
    let (harness, edge, id) = group_of_ann_and_bob().await;
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    assert_eq!(head_in(&edge, 2, &bob, id).await, Some(1));
    // Only the store is cut, so announcements still arrive.
    harness.simulated().cut(RegionId(2), RegionId(1));
    harness.simulated().cut(RegionId(2), RegionId(3));
    edge.send(&ann, id, "m-2", "hello").await;
    assert_eq!(head_in(&edge, 2, &ann, id).await, None, "the acknowledged message is missing");
    let remove = vec![user("bob")];
    let remove = UserCommand::change_members(Vec::new(), remove, Vec::new());
    edge.request(&ann, id, remove).await.unwrap();
    for region in 1..=3 {
        assert_eq!(head_in(&edge, region, &bob, id).await, None);
    }
    settle().await;
    assert_eq!(head_in(&edge, 3, &ann, id).await, Some(2));
    assert_eq!(head_in(&edge, 3, &bob, id).await, None);
}

#[tokio::test(start_paused = true)]
async fn reads_become_local_again_after_a_takeover() {
    let (mut harness, edge, id) = group_of_ann_and_bob().await;
    let owner = harness.owner(&id.shard).await;
    harness.kill(&owner);
    let bob = actor("demo", "bob");
    settle().await;
    let started = tokio::time::Instant::now();
    while head_in(&edge, 2, &bob, id).await != Some(1) {
        assert!(started.elapsed() < DEADLINE, "the replica never learned the head");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_core_cannot_announce_a_shard_of_a_zone_that_excludes_its_region() {
    let zone = "[[zone]]\nid = 2\nname = 'near'\nregions = ['one']\nshards = 1\n";
    let tenant = "[[tenant]]\nname = 'near'\nzone = 'near'\ndurability = 'region'\n";
    let mut harness = Harness::start(&[THREE, zone, tenant].concat()).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let shard = harness.world.all_shards().into_iter().find(|it| it.zone.0 == 2).unwrap();
    let (ann, id) = (actor("near", "ann"), edge.group_in(shard));
    settle().await;
    edge.create(&ann, id, &[]).await;
    edge.send(&ann, id, "m-1", "hello").await;

    let (liar, victim) = (harness.join(&node("r2/core/2"), true), node("r1/core/1"));
    let mut subscription = loop {
        let (peer, purpose, channel) = timeout(DEADLINE, liar.accept()).await.unwrap().unwrap();
        if peer == victim && purpose == Purpose::Replica {
            break channel;
        }
    };
    // If this term were recorded, the announcements of the real owner would be ignored.
    let forged = Announcement::Frame { shard, term: Epoch(1_000), heads: Vec::new() };
    subscription.send(forged.to_bytes()).await.unwrap();
    settle().await;
    assert_eq!(head_in(&edge, 1, &ann, id).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn an_inbox_page_reads_each_line_once() {
    let mut harness = Harness::empty(ONE);
    let calls = add_counted(&mut harness, "r1/core/1", Vec::new());
    harness.wait_for_owners().await;
    settle().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    for n in 0..60 {
        let id = edge.group_in(harness.shard(1, n % 2));
        edge.create(&ann, id, &["bob"]).await;
        edge.send(&ann, id, "m-1", "hello").await;
        wait_for_inbox(&edge, "demo", "bob", id, true).await;
    }
    settle().await;
    calls.lock().unwrap().clear();
    let stream = edge.world.user_stream_id(&bob.tenant, &bob.user).unwrap();
    let page =
        edge.query(&bob, stream, Query::Recent { after: None, limit: 50, read: Vec::new() }).await;
    assert!(matches!(page, Ok(Answer::Recent { lines, .. }) if lines.len() == 50));
    assert_eq!(*calls.lock().unwrap(), BTreeMap::from([("line", 50)]));
}

#[tokio::test(start_paused = true)]
async fn a_first_message_looks_for_duplicates_while_the_conversation_loads() {
    let mut harness = Harness::empty(ONE);
    let first = node("r1/core/1");
    harness.add(&first);
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let ids = [(); 2].map(|()| edge.group_in(harness.shard(1, 0)));
    for id in ids {
        edge.create(&ann, id, &[]).await;
        // The first four messages also write to the members' user streams.
        for n in 1..=5 {
            edge.send(&ann, id, &format!("m-{n}"), "x").await;
        }
    }
    settle().await;
    harness.kill(&first);
    let calls = add_counted(&mut harness, "r1/core/2", ids.to_vec());
    harness.wait_for_owners().await;
    settle().await;

    calls.lock().unwrap().clear();
    assert_eq!(edge.send(&ann, ids[0], "m-6", "x").await.seq, 6);
    settle().await;
    let expected = ["load", "dedupe", "preload", "append", "project"].map(|name| (name, 1));
    assert_eq!(*calls.lock().unwrap(), BTreeMap::from(expected));

    calls.lock().unwrap().clear();
    let retried = edge.send(&ann, ids[1], "m-3", "x").await;
    assert_eq!((retried.seq, retried.duplicate), (3, true));
}
