//! Tests for the retention floor at the owner and at replicas, and across failovers and moves.

use std::time::Duration;

use conversation::log::LogFrame;
use conversation::moving::stamp;
use conversation::projection::{FloorRow, Kind, StampedRow, project};
use wire::change::Event;
use wire::command::{Amendment, Answer, Draft, MeshCommand, Query, UserCommand};
use wire::{ClientMsgId, ConversationId, Durability, ErrorCode, Position, RegionId, Slot};

use super::amendments::{amend, react};
use super::edge::{Edge, ack, actor, newest};
use super::harness::{DEADLINE, Harness, node};
use super::replica::{head, read_replica, replica_history, setup_group};

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);

/// Lets the projector and the followers catch up. The clock is paused.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}

/// Kills the home region's core and fails over. Its timed lease expires in real time, so a paused
/// clock would reach the failover's timeout first.
pub(crate) async fn lose_home(harness: &mut Harness) {
    tokio::time::resume();
    harness.kill(&node("r1/core/1"));
    harness.cores[&node("r2/core/1")].core.fail_over(HOME, true).await.unwrap();
    tokio::time::pause();
}

/// Builds the command that expires the messages before `first_seq`.
pub(crate) async fn expire(harness: &Harness, id: ConversationId, first_seq: u64) -> MeshCommand {
    settle().await;
    let changes = harness.store(HOME).placed_changes(id, 0, 99).await.unwrap();
    let seq = |event: &Event| event.message().map(|message| message.seq);
    let (at, last) = changes.iter().find(|(_, it)| seq(&it.event) == Some(first_seq - 1)).unwrap();
    let detached = vec!["a file".into()];
    MeshCommand::Expire { first_seq, detached, after_ver: 1, last_stamp: stamp(last, *at) }
}

/// Sends the command twice, because the first request only starts the polling of the watermark.
async fn submit(
    worker: &Edge,
    (tenant, id): (&str, ConversationId),
    command: &MeshCommand,
) -> Result<Answer, ErrorCode> {
    let by = actor(tenant, "sweep");
    let _ = worker.request(&by, id, command.clone()).await;
    settle().await;
    worker.request(&by, id, command.clone()).await.map_err(|refusal| refusal.code)
}

/// Returns the floor and the seqs of a complete page.
fn page(answer: &Answer) -> (u64, Vec<u64>) {
    let Answer::History { messages, first_seq, has_more: false, .. } = answer else {
        panic!("{answer:?}")
    };
    (*first_seq, messages.iter().map(|it| it.event.message().unwrap().seq).collect())
}

/// Returns the rows of the last frame that changed the conversation in its home region.
async fn last_rows(harness: &Harness, id: ConversationId) -> Vec<StampedRow> {
    let log = harness.store(HOME).local().read_log(id.shard, Slot(0), 1_000).await.unwrap();
    let mut frames = log.iter().map(|row| LogFrame::from_row(row).unwrap());
    project(&frames.rfind(|frame| frame.changes.iter().any(|it| it.conversation == id)).unwrap())
}

fn reply(name: &str, root: u64) -> UserCommand {
    UserCommand::Send(Draft {
        thread: Some(root),
        ..Draft::text(ClientMsgId::new(name).unwrap(), "x")
    })
}

#[tokio::test(start_paused = true)]
async fn expired_messages_cannot_be_read_amended_or_resent_and_stay_hidden_after_a_move() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let worker = harness.edge(&node("r2/worker/1"));
    let pin = |seq| UserCommand::Pin { seq, pinned: true };
    for command in [reply("t", 1), react("r", 1), pin(1), pin(3)] {
        edge.request(&ann, id, command).await.unwrap();
    }
    let (lower, command) = (expire(&harness, id, 2).await, expire(&harness, id, 3).await);
    assert_eq!(submit(&edge, ("demo", id), &command).await, Err(ErrorCode::Forbidden));
    assert_eq!(submit(&worker, ("local", id), &command).await, Err(ErrorCode::NotFound));
    assert_eq!(page(&edge.query(&ann, id, newest(9)).await.unwrap()), (1, vec![1, 2, 3, 4]));
    for command in [command, lower] {
        assert_eq!(submit(&worker, ("demo", id), &command).await, Ok(Answer::Noted));
    }
    for command in [reply("u", 2), react("s", 1), pin(2), amend("d", 2, Amendment::Delete)] {
        assert_eq!(edge.request(&ann, id, command).await.unwrap_err().code, ErrorCode::NotFound);
    }
    assert!(edge.send(&ann, id, "m-1", "1").await.duplicate);
    let answer = edge.query(&ann, id, Query::Changes { after_ver: 0, limit: 99 }).await.unwrap();
    let Answer::Changes { changes, head_ver: 9 } = answer else { panic!("{answer:?}") };
    let hidden = changes.iter().filter(|it| it.change.event.is_hidden());
    assert_eq!(hidden.map(|it| it.change.ver).collect::<Vec<_>>(), [2, 3, 6, 7]);

    let to = harness.cores[&node("r3/core/1")].core.move_conversation(id, AWAY).await.unwrap();
    let mut stream = edge.open(to.shard).await;
    let history = stream.query(None, id, newest(9)).await.unwrap().unwrap();
    assert_eq!(page(&history), (3, vec![3, 4]));
    let thread = Query::Thread { root: 1, before: None, after: None, limit: 1 };
    assert_eq!(page(&stream.query(Some(&ann), id, thread).await.unwrap().unwrap()), (3, vec![4]));
    let answer = stream.query(None, id, Query::View { members_after: None }).await.unwrap();
    let Ok(Answer::View { view, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!((view.first_seq, view.pins), (3, vec![3]));
    let answer = stream.command(&ann, id, reply("v", 1)).await;
    assert!(matches!(answer, Some(Ok(Answer::Ack(_)))), "the thread is still open: {answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lacks_the_floor_row_serves_no_expired_message() {
    let (mut harness, edge, ann, id) = setup_group("demo", Durability::MultiRegion).await;
    let (worker, command) = (harness.edge(&node("r2/worker/1")), expire(&harness, id, 3).await);
    harness.simulated().cut(HOME, AWAY);
    submit(&worker, ("demo", id), &command).await.unwrap();
    let (as_of, replica) = (head(&edge, &ann, id).await, harness.store(AWAY).local());
    let (floor, others) =
        last_rows(&harness, id).await.into_iter().partition(|row| row.id.kind == Kind::Floor);
    replica.project(id.shard, others).await.unwrap();
    read_replica(&edge, &node("r2/core/1"), &ann, id, (newest(9), as_of)).await.unwrap_err();
    replica.project(id.shard, floor).await.unwrap();
    assert_eq!(replica_history(&edge, &ann, id, as_of).await, ["m-3"]);
}

#[tokio::test(start_paused = true)]
async fn a_floor_rises_only_behind_the_watermark_and_is_salvaged_after_a_fork() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let worker = harness.edge(&node("r2/worker/1"));
    submit(&worker, ("local", id), &expire(&harness, id, 2).await).await.unwrap();
    settle().await;
    harness.simulated().cut(HOME, AWAY);
    edge.send(&ann, id, "lost", "x").await;
    let early = expire(&harness, id, 5).await;
    assert_eq!(submit(&worker, ("local", id), &early).await, Err(ErrorCode::HomeUnavailable));
    submit(&worker, ("local", id), &expire(&harness, id, 4).await).await.unwrap();

    // Rows that arrive without their frame make the successor replay the placeholders.
    let store = harness.store(AWAY);
    store.project(id.shard, last_rows(&harness, id).await).await.unwrap();
    lose_home(&mut harness).await;
    assert_eq!(page(&edge.query(&ann, id, newest(9)).await.unwrap()), (4, vec![]));
    assert!(edge.send(&ann, id, "m-1", "1").await.duplicate);
    assert_eq!(edge.send(&ann, id, "new", "x").await.seq, 4);

    harness.simulated().heal(HOME, AWAY);
    let salvaged = async {
        while !store.lease(id.shard).await.unwrap().forks.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(DEADLINE, salvaged).await.unwrap();
    submit(&worker, ("local", id), &early).await.expect_err("seq 4 is another message now");
    assert_eq!(page(&edge.query(&ann, id, newest(9)).await.unwrap()), (4, vec![4, 5]));
    let last = store.changes(id, 0, 99).await.unwrap().pop().unwrap();
    assert!(matches!(&last.event, Event::Expired(it) if it.detached == ["a file"]), "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn a_floor_that_was_stored_ahead_of_its_commit_survives_a_failover() {
    let (mut harness, edge, ann, id) = setup_group("local", Durability::Region).await;
    let worker = harness.edge(&node("r2/worker/1"));
    submit(&worker, ("local", id), &expire(&harness, id, 2).await).await.unwrap();
    settle().await;
    harness.store(AWAY).project(id.shard, vec![FloorRow::ahead_of_commit(id, 3)]).await.unwrap();
    harness.simulated().cut(HOME, AWAY);
    lose_home(&mut harness).await;
    assert_eq!(page(&edge.query(&ann, id, newest(9)).await.unwrap()), (3, vec![3]));
    let (detached, last_stamp) = (Vec::new(), Position::default());
    let dry_run = MeshCommand::Expire { first_seq: 0, detached, after_ver: 0, last_stamp };
    let committed = ack(worker.request(&actor("local", "sweep"), id, dry_run).await);
    assert_eq!(committed.seq, 2, "the sweep has to repeat the expiry");
}
