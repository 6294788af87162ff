//! Tests for reads from a region's replica of conversations that are served in another region.

use std::time::Duration;

use conversation::log::LogFrame;
use conversation::projection::{Kind, project_all};
use store::simulated::ReplicaFaults;
use wire::change::Event;
use wire::command::{Actor, Amendment, Answer, Query, Refusal, UserCommand};
use wire::stream::{AsOf, FromOwner, Purpose, ToReplica};
use wire::{ClientMsgId, ConversationId, Durability, NodeId, RegionId, Slot};

use super::amendments::{amend, edit};
use super::edge::{Edge, actor, newest, seq_and_id};
use super::harness::{DEADLINE, Harness, THREE, node};
use super::retention::lose_home;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);
const FAR: RegionId = RegionId(3);

/// Creates a group of ann and bob in which ann has sent "1" to "3". The returned edge is in a
/// region that does not serve the group.
pub(crate) async fn setup_group(
    tenant: &str,
    durability: Durability,
) -> (Harness, Edge, Actor, ConversationId) {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let shards = harness.world.shards_homed_in(HOME);
    let shard = shards.into_iter().find(|shard| shard.durability == durability).unwrap();
    let (ann, id) = (actor(tenant, "ann"), edge.group_in(shard));
    edge.create(&ann, id, &["bob"]).await;
    for n in 1..=3 {
        edge.send(&ann, id, &format!("m-{n}"), &n.to_string()).await;
    }
    (harness, edge, ann, id)
}

/// Returns the conversation's head at the owner.
pub(crate) async fn head(edge: &Edge, actor: &Actor, id: ConversationId) -> AsOf {
    match edge.query(actor, id, Query::View { members_after: None }).await.unwrap() {
        Answer::View { view, .. } => {
            AsOf { ver: view.head_ver, seq: view.head_seq, epoch: view.epoch }
        }
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn read_replica(
    edge: &Edge,
    core: &NodeId,
    reader: &Actor,
    id: ConversationId,
    (query, as_of): (Query, AsOf),
) -> Result<Answer, Refusal> {
    let (mut sender, mut receiver) = edge.mesh.open(core, Purpose::Replica).await.unwrap().split();
    let reader = reader.clone();
    let read = ToReplica::Read { rid: 7, reader, conversation: id, query, as_of };
    sender.send(read.to_bytes()).await.unwrap();
    match FromOwner::from_bytes(&receiver.recv().await.unwrap().unwrap()).unwrap() {
        FromOwner::Reply { rid: 7, result } => result,
        other => panic!("{other:?}"),
    }
}

/// Retries a replica read until the region has the required rows, and returns the response.
async fn read_with_retry(
    edge: &Edge,
    reader: &Actor,
    id: ConversationId,
    (query, as_of): (Query, AsOf),
) -> Answer {
    let retrying = async {
        loop {
            let request = (query.clone(), as_of);
            if let Ok(answer) = read_replica(edge, &node("r2/core/1"), reader, id, request).await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, retrying).await.expect("the rows were not replicated in time")
}

/// Returns the `client_msg_id`s of the newest messages, read from the replica.
pub(crate) async fn replica_history(
    edge: &Edge,
    reader: &Actor,
    id: ConversationId,
    as_of: AsOf,
) -> Vec<String> {
    match read_with_retry(edge, reader, id, (newest(200), as_of)).await {
        Answer::History { messages, head_seq, head_ver, .. } => {
            assert_eq!((head_seq, head_ver), (as_of.seq, as_of.ver));
            messages.iter().map(|change| seq_and_id(change).1).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_serves_pages_locally_and_only_up_to_the_version_of_the_edge() {
    let (harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let earlier = head(&edge, &ann, id).await;
    edge.send(&ann, id, "m-4", "4").await;
    let later = head(&edge, &ann, id).await;
    assert_eq!(replica_history(&edge, &ann, id, later).await, ["m-1", "m-2", "m-3", "m-4"]);

    // From here on, no read can leave the region.
    harness.simulated().cut(AWAY, HOME);
    harness.simulated().cut(AWAY, FAR);
    assert_eq!(replica_history(&edge, &ann, id, later).await, ["m-1", "m-2", "m-3", "m-4"]);
    assert_eq!(replica_history(&edge, &ann, id, earlier).await, ["m-1", "m-2", "m-3"]);
    let changes = Query::Changes { after_ver: earlier.ver, limit: 9 };
    match read_replica(&edge, &node("r2/core/1"), &ann, id, (changes, later)).await {
        Ok(Answer::Changes { changes, head_ver }) => {
            assert_eq!((changes.len(), head_ver), (1, later.ver));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_misses_a_change_rejects_pages_that_it_may_affect() {
    let (harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let earlier = head(&edge, &ann, id).await;
    replica_history(&edge, &ann, id, earlier).await;

    let drop_all = ReplicaFaults { loss_rate: 1.0, ..ReplicaFaults::default() };
    harness.simulated().set_replica_faults(AWAY, drop_all);
    let (client_msg_id, seq) = (ClientMsgId::new("d-1").unwrap(), 2);
    let deleted = UserCommand::Amend { client_msg_id, seq, amendment: Amendment::Delete };
    edge.request(&ann, id, deleted).await.unwrap();
    let now = head(&edge, &ann, id).await;
    // Reading history forces the owner to project.
    edge.history(&ann, id).await;
    harness.simulated().set_replica_faults(AWAY, ReplicaFaults::default());
    edge.send(&ann, id, "m-4", "4").await;
    let later = head(&edge, &ann, id).await;
    edge.history(&ann, id).await;
    let old = Query::History { before: Some(3), after: None, limit: 9, notes: true };
    for (query, as_of) in [(newest(9), now), (old.clone(), now), (old.clone(), later)] {
        let answer = read_replica(&edge, &node("r2/core/1"), &ann, id, (query, as_of)).await;
        assert!(answer.is_err(), "{answer:?}");
    }
    read_with_retry(&edge, &ann, id, (newest(1), later)).await;

    harness.simulated().repair(AWAY);
    match read_replica(&edge, &node("r2/core/1"), &ann, id, (old, later)).await {
        Ok(Answer::History { messages, .. }) => {
            let is_deleted = |event: &Event| event.message().is_some_and(|it| it.is_deleted());
            let deleted: Vec<_> = messages.iter().map(|change| is_deleted(&change.event)).collect();
            assert_eq!(deleted, [false, true]);
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_rejects_a_page_with_one_row_of_a_later_change() {
    let withdrawal = Amendment::React { emoji: "👍".into(), active: false };
    for (command, kind) in
        [(edit("e", 2, "new"), Kind::Message), (amend("w", 2, withdrawal), Kind::Reaction)]
    {
        let (harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
        let reaction = Amendment::React { emoji: "👍".into(), active: true };
        edge.request(&ann, id, amend("r", 2, reaction)).await.unwrap();
        let page = Query::History { before: None, after: None, limit: 9, notes: true };
        let request = (page, head(&edge, &ann, id).await);
        read_with_retry(&edge, &ann, id, request.clone()).await;

        let drop_all = ReplicaFaults { loss_rate: 1.0, ..ReplicaFaults::default() };
        harness.simulated().set_replica_faults(AWAY, drop_all);
        edge.request(&ann, id, command).await.unwrap();
        edge.history(&ann, id).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        harness.simulated().set_replica_faults(AWAY, ReplicaFaults::default());
        let core = node("r2/core/1");
        read_replica(&edge, &core, &ann, id, request.clone()).await.unwrap();

        let log = harness.store(HOME).local().read_log(id.shard, Slot(0), 99).await.unwrap();
        let frames: Vec<_> = log.iter().map(|row| LogFrame::from_row(row).unwrap()).collect();
        let mut rows = project_all(&frames);
        rows.retain(|row| row.id.kind == kind);
        harness.store(AWAY).local().project(id.shard, rows).await.unwrap();
        let answer = read_replica(&edge, &core, &ann, id, request).await;
        assert!(answer.is_err(), "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversation_of_a_lost_region_can_be_read_in_the_others() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let earlier = head(&edge, &ann, id).await;
    replica_history(&edge, &ann, id, earlier).await;
    harness.kill(&node("r1/core/1"));
    for other in [AWAY, FAR] {
        harness.simulated().cut(HOME, other);
    }
    assert_eq!(replica_history(&edge, &ann, id, earlier).await, ["m-1", "m-2", "m-3"]);
    let other_term = AsOf { epoch: earlier.epoch.next(), ..earlier };
    let answer = read_replica(&edge, &node("r2/core/1"), &ann, id, (newest(9), other_term)).await;
    assert!(answer.is_err(), "the replica does not have the changes of another term: {answer:?}");
}

/// Copies the rows of one region's log to the third region, either those of messages or the others.
async fn copy_rows(harness: &Harness, from: RegionId, id: ConversationId, messages: bool) {
    let log = harness.store(from).local().read_log(id.shard, Slot(0), 99).await.unwrap();
    let frames: Vec<_> = log.iter().map(|row| LogFrame::from_row(row).unwrap()).collect();
    let mut rows = project_all(&frames);
    rows.retain(|row| (row.id.kind == Kind::Message) == messages);
    harness.store(FAR).local().project(id.shard, rows).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_replica_omits_no_acknowledged_message_after_the_shard_has_changed_regions() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let earlier = head(&edge, &ann, id).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    harness.simulated().cut(HOME, AWAY);
    edge.send(&ann, id, "lost", "x").await;
    copy_rows(&harness, HOME, id, true).await;
    lose_home(&mut harness).await;
    head(&edge, &ann, id).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    harness.simulated().cut(AWAY, FAR);
    edge.send(&ann, id, "m-4", "x").await;
    let reused = head(&edge, &ann, id).await;
    copy_rows(&harness, AWAY, id, false).await;
    let (core, query) = (
        node("r3/core/1"),
        Query::History { before: None, after: Some(0), limit: 9, notes: false },
    );
    let is_served =
        async |as_of| read_replica(&edge, &core, &ann, id, (query.clone(), as_of)).await.is_ok();
    assert!(!is_served(earlier).await, "the session has not followed the new owner");
    assert!(!is_served(reused).await, "the last row holds the lost message");
    copy_rows(&harness, AWAY, id, true).await;
    assert!(is_served(reused).await);

    edge.send(&ann, id, "m-5", "x").await;
    let last = head(&edge, &ann, id).await;
    copy_rows(&harness, AWAY, id, false).await;
    assert!(!is_served(last).await, "the last row is missing");
    copy_rows(&harness, AWAY, id, true).await;
    assert!(is_served(last).await);
}
