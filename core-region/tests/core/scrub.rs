//! Tests for scrubs and closures at the owner, at replicas, and across moves and failovers.

mod index;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use consumer::rebuild::Rebuild;
use conversation::dedupe::DedupeEntry;
use conversation::log::LogFrame;
use conversation::projection::{DedupeRow, HandshakeRow, Kind, StampedRow, project};
use conversation::rebuild::Gap;
use conversation::scrub::RowQuery;
use conversation::sequencer::Conversation;
use wire::change::{Event, MlsGroup};
use wire::command::{
    Amendment, Answer, Draft, Edit, MeshCommand, MlsCommand, Query, ScrubTarget, UserCommand,
    VerifiedCommit,
};
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::{ConversationId, Durability, Epoch, ErrorCode, Position, RegionId, ShardId, Slot};

use super::amendments::{amend, react};
use super::edge::{Edge, actor, newest, send, user};
use super::harness::{Harness, node};
use super::notes::wait_for_inbox;
use super::replica::{head, read_replica, replica_history, setup_group};
use super::retention::{expire, lose_home};

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);

/// Lets the projector and the followers catch up. The clock is paused.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}

/// The caller of a scrub.
struct Job {
    worker: Edge,
    tenant: &'static str,
    id: ConversationId,
    shard: ShardId,
    target: ScrubTarget,
    cursor: Bytes,
    deleted: u32,
}

impl Job {
    /// Starts the erasure of bob.
    fn new(harness: &mut Harness, tenant: &'static str, id: ConversationId) -> Self {
        let (worker, target) = (harness.edge(&node("r2/worker/1")), ScrubTarget::User(user("bob")));
        Self { worker, tenant, id, shard: id.shard, target, cursor: Bytes::new(), deleted: 0 }
    }

    fn command(&self) -> MeshCommand {
        MeshCommand::Scrub {
            target: self.target.clone(),
            cursor: self.cursor.clone(),
            barred: Vec::new(),
        }
    }

    /// Runs up to `steps` steps, and returns whether the scrub is complete.
    async fn run(&mut self, steps: usize) -> bool {
        let mut stream = self.worker.open(self.shard).await;
        for _ in 0..steps {
            let answer =
                stream.command(&actor(self.tenant, "erased:"), self.id, self.command()).await;
            let Some(Ok(Answer::Scrubbed { next, deleted, is_waiting })) = answer else {
                panic!("{answer:?}")
            };
            self.deleted += deleted;
            let Some(next) = next else { return true };
            self.cursor = next;
            if is_waiting {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        false
    }
}

/// Expires the messages before `first_seq` and removes their rows. Returns the worker.
pub(crate) async fn expire_and_scrub(
    harness: &Harness,
    worker: Edge,
    id: ConversationId,
    first_seq: u64,
) -> Edge {
    let command = expire(harness, id, first_seq).await;
    worker.request(&actor("demo", "sweep"), id, command).await.unwrap();
    let (target, cursor) = (ScrubTarget::Superseded { after_ver: 0 }, Bytes::new());
    let mut job = Job { worker, tenant: "demo", id, shard: id.shard, target, cursor, deleted: 0 };
    assert!(job.run(100).await);
    settle().await;
    job.worker
}

/// Returns every row that the conversation's first shard has written for it in a region.
async fn written(harness: &Harness, region: RegionId, id: ConversationId) -> Vec<StampedRow> {
    let log = harness.store(region).local().read_log(id.shard, Slot(0), 1_000).await.unwrap();
    let rows = log.iter().flat_map(|row| project(&LogFrame::from_row(row).unwrap()));
    rows.filter(|row| row.id.partition.conversation() == id).collect()
}

/// Returns the kinds of the rows in the other region whose id or current value names bob.
async fn traces(harness: &Harness, id: ConversationId) -> Vec<Kind> {
    settle().await;
    let rows = [written(harness, HOME, id).await, written(harness, AWAY, id).await].concat();
    let mut found = BTreeSet::new();
    for row in rows {
        let stored = harness.store(AWAY).local().raw_rows(&RowQuery::One(row.id)).await.unwrap();
        for row in stored {
            let names_bob = format!("{:?}", row.id).contains("\"bob")
                || row.value.windows(4).any(|bytes| bytes == b"\x03bob");
            found.extend(names_bob.then_some(row.id.kind));
        }
    }
    found.into_iter().collect()
}

fn mention(name: &str) -> Draft {
    Draft { mentions: vec![user("bob")], ..Draft::text(name.parse().unwrap(), "x") }
}

#[tokio::test(start_paused = true)]
async fn a_user_is_scrubbed_across_a_move_and_edges_receive_no_rows() {
    for (tenant, durability) in [("demo", Durability::MultiRegion), ("local", Durability::Region)] {
        let (mut harness, edge, ann, id) = setup_group(tenant, durability).await;
        let (mut job, bob) = (Job::new(&mut harness, tenant, id), actor(tenant, "bob"));
        for command in [send("bob-1", "x"), react("bob-2", 1)] {
            edge.request(&bob, id, command).await.unwrap();
        }
        assert!(traces(&harness, id).await.contains(&Kind::Dedupe));
        let refusal = edge.request(&ann, id, job.command()).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::Forbidden);

        assert!(!job.run(2).await);
        let refusal = edge.request(&bob, id, send("bob-3", "x")).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::NotAMember);
        let core = harness.cores[&node("r3/core/1")].core.clone();
        job.shard = core.move_conversation(id, AWAY).await.unwrap().shard;
        let mut watching = edge.open(job.shard).await;
        watching.watch(id, None, &[]).await.unwrap().unwrap();
        assert!(job.run(100).await);
        assert_eq!((traces(&harness, id).await, job.deleted), (vec![], 1));

        let page = watching.query(Some(&ann), id, newest(9)).await.unwrap().unwrap();
        let Answer::History { messages, notes, .. } = page else { panic!("{page:?}") };
        assert_eq!((messages.len(), notes), (4, vec![]));
        let scrubbed = loop {
            if let Event::Scrubbed(scrubbed) = &watching.deliveries(1).await[0].change.event {
                break scrubbed.clone();
            }
        };
        assert_eq!((scrubbed.user, scrubbed.messages, scrubbed.rows), (None, vec![], vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_pipelined_edit_nor_a_buffered_receipt_nor_a_zombie_restores_the_id() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let mut job = Job::new(&mut harness, "demo", id);
    for command in [UserCommand::Send(mention("m-4")), react("r", 4)] {
        edge.request(&ann, id, command).await.unwrap();
    }
    let (mut signals, mut stream) = (edge.open(id.shard).await, job.worker.open(id.shard).await);
    let signal = Signal::Receipt { read: true, seq: 4, private: false, away: false };
    let receipt = ToOwner::Signal { actor: actor("demo", "bob"), conversation: id, signal };
    signals.send_raw(receipt.to_bytes()).await;
    signals.query(Some(&ann), id, Query::Membership).await.unwrap().unwrap();
    assert!(!job.run(1).await);

    stream.start(&actor("demo", "erased:"), id, job.command()).await;
    let draft = Draft::text("e".parse().unwrap(), "y");
    let edit = Amendment::Edit(Edit { keeps_mentions: true, ..draft.into() });
    stream.start(&ann, id, amend("e", 4, edit)).await;
    stream.flush().await;
    assert!(stream.recv_replies(2).await.values().all(Result::is_ok));
    let page = edge.query(&ann, id, newest(1)).await.unwrap();
    let Answer::History { messages, .. } = page else { panic!("{page:?}") };
    let edited = &messages[0].event.message().unwrap().draft;
    assert!(edited.body.text() == Some("y") && edited.mentions[0].is_erased());

    assert!(job.run(100).await);
    settle().await;
    let rows = written(&harness, HOME, id).await;
    assert!(rows.iter().any(|row| row.id.kind == Kind::Delivered));
    for row in rows.into_iter().rev() {
        harness.store(HOME).project(id.shard, vec![row]).await.unwrap();
    }
    assert_eq!(traces(&harness, id).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lacks_a_rewritten_message_does_not_serve_it() {
    assert_replica_needs(Kind::Message, "ann", UserCommand::Send(mention("m-4")), 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_missed_a_withdrawal_does_not_serve_the_old_count() {
    assert_replica_needs(Kind::Reaction, "bob", react("r", 1), 3).await;
}

/// Runs a command, and then a scrub while a replica is cut off. Asserts that the replica serves no
/// history until it has received the rows of `kind`.
async fn assert_replica_needs(kind: Kind, by: &str, command: UserCommand, messages: usize) {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let mut job = Job::new(&mut harness, "demo", id);
    edge.request(&actor("demo", by), id, command).await.unwrap();
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    assert!(job.run(100).await);
    let as_of = head(&edge, &ann, id).await;
    let rows = written(&harness, HOME, id).await.into_iter();
    let (withheld, others) = rows.partition(|row| row.id.kind == kind);
    harness.store(AWAY).project(id.shard, others).await.unwrap();
    let read = read_replica(&edge, &node("r2/core/1"), &ann, id, (newest(9), as_of)).await;
    assert_eq!(read.unwrap_err().code, ErrorCode::HomeUnavailable);
    harness.store(AWAY).project(id.shard, withheld).await.unwrap();
    assert_eq!(replica_history(&edge, &ann, id, as_of).await.len(), messages);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_waits_for_the_watermark_and_for_salvage_without_blocking_sends() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let mut job = Job::new(&mut harness, "local", id);
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    edge.send(&actor("local", "bob"), id, "bob-stranded", "x").await;
    assert!(!job.run(20).await);
    edge.send(&ann, id, "m-4", "x").await;

    lose_home(&mut harness).await;
    assert!(!job.run(20).await);
    assert_eq!(edge.history(&ann, id).await.len(), 3);
    harness.simulated().heal(HOME, AWAY);
    harness.add(&node("r1/core/1"));
    harness.simulated().repair(HOME);
    harness.simulated().repair(AWAY);
    assert!(job.run(300).await);
    assert_eq!(edge.history(&ann, id).await[3..], [(4, "erased-4".into()), (5, "m-4".into())]);
    assert_eq!((traces(&harness, id).await, job.deleted), (vec![], 1));
}

#[tokio::test(start_paused = true)]
async fn a_stranded_closure_is_salvaged_and_the_group_leaves_every_inbox() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let mut job = Job { target: ScrubTarget::Everything, ..Job::new(&mut harness, "local", id) };
    wait_for_inbox(&edge, "local", "bob", id, true).await;
    assert_ne!(traces(&harness, id).await, []);
    let foreign = job.worker.request(&actor("demo", "erased:"), id, MeshCommand::Close).await;
    assert_eq!(foreign.unwrap_err().code, ErrorCode::NotFound);
    harness.simulated().cut(HOME, AWAY);
    job.worker.request(&actor("local", "erased:"), id, MeshCommand::Close).await.unwrap();
    lose_home(&mut harness).await;
    edge.send(&actor("local", "bob"), id, "bob-1", "x").await;

    harness.simulated().heal(HOME, AWAY);
    harness.add(&node("r1/core/1"));
    harness.simulated().repair(HOME);
    tokio::time::sleep(Duration::from_secs(15)).await;
    for query in [newest(9), Query::View { members_after: None }, Query::Invites] {
        assert_eq!(edge.query(&ann, id, query).await.unwrap_err().code, ErrorCode::NotFound);
    }
    let refusal = edge.request(&ann, id, send("m-1", "1")).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NotFound);
    assert!(job.run(300).await);
    wait_for_inbox(&edge, "local", "bob", id, false).await;
    assert_eq!(traces(&harness, id).await, []);
}

#[tokio::test(start_paused = true)]
async fn an_inbox_shows_a_group_after_its_cached_name_is_scrubbed_but_not_once_it_is_closed() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    wait_for_inbox(&edge, "demo", "ann", id, true).await;
    let stream = edge.world.user_stream_id(&ann.tenant, &ann.user).unwrap();
    let target = ScrubTarget::Superseded { after_ver: 0 };
    let mut job = Job { target, ..Job::new(&mut harness, "demo", stream) };
    assert!(job.run(9).await);
    assert_eq!(harness.store(HOME).inbox(stream).await.unwrap()[0].name, None);
    for expected in [vec![Some("g")], vec![]] {
        settle().await;
        let inbox = edge.query(&ann, stream, Query::Inbox { after: None, limit: 9 }).await;
        let Ok(Answer::Inbox { lines, .. }) = inbox else { panic!("{inbox:?}") };
        assert_eq!(lines.iter().map(|line| line.name.as_deref()).collect::<Vec<_>>(), expected);
        job.worker.request(&actor("demo", "erased:"), id, MeshCommand::Close).await.unwrap();
    }
}

/// Returns the state and the encoded changes that a consumer gets from rebuilt frames.
async fn rebuilt(harness: &Harness, id: ConversationId) -> (Conversation, String) {
    settle().await;
    let store = harness.store(HOME);
    let starts = store.lease(id.shard).await.unwrap().starts;
    let until = Slot(harness.status(&node("r1/core/1"), &id.shard).committed);
    let mut rebuild = Rebuild::new(store, Gap { shard: id.shard, starts, from: Slot(0), until });
    let (mut state, mut text) = (Conversation::empty(id), String::new());
    while let Some(frame) = rebuild.next().await.unwrap() {
        for change in frame.changes.iter().filter(|change| change.conversation == id) {
            state.apply(change, frame.at()).unwrap();
            text.push_str(&String::from_utf8_lossy(change.bytes()));
        }
    }
    (state, text)
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_has_every_ver_but_nothing_that_was_expired_or_scrubbed() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let mut job = Job::new(&mut harness, "demo", id);
    for command in [send("m-4", "outdated"), react("r", 4), send("m-5", "lasting")] {
        edge.request(&ann, id, command).await.unwrap();
    }
    edge.send(&actor("demo", "bob"), id, "m-6", "private").await;
    let found = async || {
        let (state, text) = rebuilt(&harness, id).await;
        assert_eq!((state.head_ver(), state.head_seq()), (head(&edge, &ann, id).await.ver, 6));
        ["outdated", "👍", "private", "\x03bob", "lasting"].map(|marker| text.contains(marker))
    };
    assert_eq!(found().await, [true; 5]);
    job.worker.request(&ann, id, expire(&harness, id, 5).await).await.unwrap();
    assert_eq!(found().await, [false, false, true, true, true]);
    for target in [ScrubTarget::User(user("bob")), ScrubTarget::Superseded { after_ver: 0 }] {
        (job.target, job.cursor) = (target, Bytes::new());
        assert!(job.run(100).await);
        assert_eq!(found().await, [false, false, false, false, true]);
    }
    assert_eq!(harness.store(HOME).messages(id, 1, 9).await.unwrap().len(), 2);
}

/// Builds the first commit of a group, whose GroupInfo names the user.
fn first_commit(name: &str) -> UserCommand {
    let device = wire::DeviceId::new("phone").unwrap();
    let verified = Some(Box::new(VerifiedCommit {
        added: vec![(user(name), device.clone())],
        base: MlsGroup::default(),
        group_id: "g".into(),
        device,
        is_external: false,
        removed: Vec::new(),
        welcome: None,
        group_info: name.to_owned().into(),
        sealed: Default::default(),
        revoked: Vec::new(),
    }));
    let (client_msg_id, commit) = ("commit".parse().unwrap(), "commit".into());
    UserCommand::Mls(MlsCommand::Commit { client_msg_id, commit, verified })
}

#[tokio::test(start_paused = true)]
async fn stranded_handshakes_are_removed_by_salvage_or_else_by_an_erasure() {
    let (mut harness, edge, ann, plain) = setup_group("local", Durability::Region).await;
    let [id, reused] = [0; 2].map(|_| edge.group_in(plain.shard).encrypted());
    let mut job = Job::new(&mut harness, "local", id);
    for id in [id, reused] {
        edge.create(&ann, id, &["bob"]).await;
    }
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    let mut lost = Vec::new();
    for id in [id, reused] {
        edge.request(&actor("local", "bob"), id, first_commit("bob")).await.unwrap();
        let rows = written(&harness, HOME, id).await;
        lost.extend(rows.into_iter().filter(|row| row.id.kind == Kind::Handshake));
    }
    settle().await;
    lose_home(&mut harness).await;
    edge.request(&ann, reused, first_commit("ann")).await.unwrap();
    harness.simulated().heal(HOME, AWAY);
    harness.add(&node("r1/core/1"));
    harness.simulated().repair(HOME);
    tokio::time::sleep(Duration::from_secs(15)).await;
    let stored = async |region, row: &StampedRow| {
        let query = RowQuery::One(row.id.clone());
        let found = harness.store(region).local().raw_rows(&query).await.unwrap();
        found.first().map(|it| it.read::<HandshakeRow>().unwrap().message)
    };
    assert_eq!(stored(HOME, &lost[0]).await, None);
    assert_eq!(stored(HOME, &lost[1]).await, Some(Bytes::from("ann")));

    // Salvage cannot find a row whose frame is gone.
    let orphan = HandshakeRow { ver: 40, ..lost[0].read::<HandshakeRow>().unwrap() };
    let orphan = StampedRow::new(&orphan, orphan.at);
    harness.store(AWAY).project(id.shard, vec![orphan.clone()]).await.unwrap();
    assert!(job.run(300).await);
    assert_eq!(stored(AWAY, &orphan).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_erased_group_keeps_no_dedupe_row_of_a_stranded_request() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let mut job = Job { target: ScrubTarget::Everything, ..Job::new(&mut harness, "local", id) };
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    let edit = super::amendments::edit("e", 4, "y");
    for command in [send("lost", "x"), edit, amend("d", 4, Amendment::Delete)] {
        edge.request(&actor("local", "bob"), id, command).await.unwrap();
    }
    lose_home(&mut harness).await;
    edge.send(&ann, id, "new", "x").await;
    harness.store(AWAY).project(id.shard, written(&harness, HOME, id).await).await.unwrap();
    job.worker.request(&actor("local", "erased:"), id, MeshCommand::Close).await.unwrap();
    assert!(traces(&harness, id).await.contains(&Kind::Dedupe));

    harness.simulated().heal(HOME, AWAY);
    harness.add(&node("r1/core/1"));
    harness.simulated().repair(HOME);
    assert!(job.run(300).await);
    assert_eq!(traces(&harness, id).await, []);
}

#[tokio::test(start_paused = true)]
async fn an_erased_group_loses_the_dedupe_row_of_a_request_that_left_nothing_else() {
    let (mut harness, _edge, _, id) = setup_group("demo", Durability::MultiRegion).await;
    let (store, mut job) = (harness.store(HOME), Job::new(&mut harness, "demo", id));
    let (at, epoch) = (Position::default(), Epoch(1));
    let entry = DedupeEntry { seq: 4, epoch, ts_ms: 0, fingerprint: 1, at, ver: 5 };
    let (sender, client_msg_id) = (user("outsider"), "lost".parse().unwrap());
    let lost = DedupeRow { conversation: id, sender, client_msg_id, entry };
    let row = StampedRow::new(&lost, Position { epoch, ..at });
    store.project(id.shard, vec![row]).await.unwrap();
    let read = async || store.dedupe(id, &lost.sender, &lost.client_msg_id).await.unwrap();
    assert_eq!(read().await, Some(entry));
    job.target = ScrubTarget::Everything;
    job.worker.request(&actor("demo", "erased:"), id, MeshCommand::Close).await.unwrap();
    assert!(job.run(300).await);
    settle().await;
    assert_eq!(read().await, None);
}
