//! Tests compatibility between a core of this version and a node of the next minor version, over
//! the mesh and on a shared log. The test encodes the newer node's data itself, with additional
//! fields and kinds.

use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogFrame;
use hearth_core_region::Limits;
use store::{Layer, Layered, Store, StoreError};
use wire::change::{Change, Event, Role};
use wire::codec::{self, Numbered as _, Reader, SKIPPABLE, Unknown};
use wire::command::{Command, Query, UserCommand};
use wire::receipt::Receipt;
use wire::stream::{FromOwner, Purpose, ToOwner};
use wire::{ConversationId, Epoch, ErrorCode, Position, RegionId, ShardId, Slot};

use super::edge::{ack, actor, send, user, vers};
use super::harness::{Harness, ONE, THREE, eventually, node};

/// A kind number that only the next version knows.
const NEW_KIND: u16 = 900;

/// Appends the fields that the next version writes after those of this version.
fn append_new_fields(out: &mut Vec<u8>) {
    codec::write(&("a field of the next version", 42u64), out);
}

fn with_new_fields(bytes: &[u8]) -> Bytes {
    let mut bytes = bytes.to_vec();
    append_new_fields(&mut bytes);
    bytes.into()
}

fn unknown() -> Unknown {
    Unknown::new(NEW_KIND, b"who knows".to_vec())
}

#[tokio::test(start_paused = true)]
async fn a_newer_edge_is_served_and_its_unknown_requests_are_rejected() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &[]).await;
    let mut stream = edge.open(id.shard).await;
    let core = harness.owner(&id.shard).await;

    let refused = stream.command(&ann, id, Command::Unknown(unknown())).await.unwrap();
    assert_eq!(refused.unwrap_err().code, ErrorCode::UnknownType);
    let refused = stream.query(Some(&ann), id, Query::Unknown(unknown())).await.unwrap();
    assert_eq!(refused.unwrap_err().code, ErrorCode::UnknownType);

    let skippable = Unknown { flags: SKIPPABLE, ..unknown() };
    stream.send_raw(ToOwner::Unknown(skippable).to_bytes()).await;
    stream.send_raw(ToOwner::Unknown(unknown()).to_bytes()).await;
    assert_eq!(stream.next().await, Some(FromOwner::Unsupported { kind: NEW_KIND }));

    // A channel with a purpose from the next version is rejected, but the link and its other
    // streams stay open.
    let unknown_purpose = Purpose::Unknown(unknown());
    let mut channel = edge.mesh.open(&core, unknown_purpose).await.unwrap();
    let error = channel.recv().await.unwrap_err().to_string();
    assert!(error.contains("purpose"), "{error}");

    let frame = ToOwner::Command {
        rid: 77,
        actor: ann.clone(),
        conversation: id,
        command: send("m-1", "x").into(),
        trace: None,
    };
    stream.send_raw(with_new_fields(&frame.to_bytes())).await;
    assert_eq!(ack(stream.recv_reply(77).await.unwrap()).seq, 1, "additional fields are skipped");
    assert_eq!(ack(stream.command(&ann, id, send("m-2", "x")).await.unwrap()).seq, 2);
}

/// A store layer that simulates a core of the next version. Appended frames have additional fields,
/// and membership changes become an event that this version does not know.
struct NewerLog(Arc<dyn Store>);

#[boxed_async]
impl Layer for NewerLog {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self(store)
    }

    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError> {
        // A takeover rewrites rows, and a position must always hold the same bytes.
        let existing = self.0.read_log(shard, at.slot, 10).await?;
        let frame = match existing.into_iter().find(|row| row.at == at) {
            Some(row) => row.frame,
            None => newer_frame(&frame),
        };
        self.0.append(shard, at, frame).await
    }
}

fn newer_frame(frame: &Bytes) -> Bytes {
    let LogFrame { epoch, slot, ts_ms, changes, receipts } = LogFrame::from_bytes(frame).unwrap();
    let changes: Vec<Vec<u8>> = changes.iter().map(|change| newer_change(change)).collect();
    let mut newer = vec![frame[0]];
    codec::write(&(epoch, slot, ts_ms, changes, receipts), &mut newer);
    with_new_fields(&newer)
}

fn newer_change(change: &Change) -> Vec<u8> {
    let mut fields = Vec::new();
    let mut head = change.event.pack(&mut fields);
    if matches!(change.event, Event::MembersChanged(_)) {
        head.kind = NEW_KIND;
    }
    // This core has already converted an unknown event in an earlier term.
    if !matches!(change.event, Event::Unknown(_)) {
        append_new_fields(&mut fields);
    }
    let Change { conversation, ver, epoch, ts_ms, .. } = change;
    let mut record = Vec::new();
    let event = (head.kind, head.flags, fields);
    codec::write(&(conversation, ver, epoch, ts_ms, event), &mut record);
    append_new_fields(&mut record);
    record
}

/// Decodes a frame as the next version would, and checks that every change and event has its
/// additional fields. Returns the number of changes.
fn count_extended_changes(frame: &[u8]) -> usize {
    type Record = (ConversationId, u64, Epoch, u64, (u16, u8, Vec<u8>));
    let mut reader = Reader::new(&frame[1..]);
    type Frame = (Epoch, Slot, u64, Vec<Vec<u8>>, Vec<Receipt>);
    let (_, _, _, changes, _): Frame = reader.fields().unwrap();
    let new_fields = ("a field of the next version", 42u64);
    assert_eq!(reader.fields(), Ok(new_fields));
    for change in &changes {
        let mut reader = Reader::new(change);
        let (_, _, _, _, (_, _, event)): Record = reader.fields().unwrap();
        assert_eq!(reader.fields(), Ok(new_fields));
        let mut end = Vec::new();
        append_new_fields(&mut end);
        assert!(event.ends_with(&end));
    }
    changes.len()
}

async fn log(harness: &Harness, shard: ShardId) -> Vec<(Position, Bytes)> {
    let rows = harness.store(RegionId(2)).read_log(shard, Slot(0), 1_000).await.unwrap();
    rows.into_iter().map(|row| (row.at, row.frame)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_newer_core_is_taken_over_served_and_handed_back() {
    let mut harness = Harness::empty(THREE);
    let newer = node("r1/core/1");
    let add_newer = |harness: &mut Harness| {
        let store: Arc<dyn Store> = Arc::new(Layered(NewerLog(harness.store(RegionId(1)))));
        harness.add_with(&newer, store, Limits::default());
    };
    add_newer(&mut harness);
    harness.add(&node("r2/core/1"));
    harness.add(&node("r3/core/1"));
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob"]).await;
    assert_eq!(harness.owner(&id.shard).await, newer);
    edge.send(&ann, id, "m-1", "x").await;
    let roles = vec![(user("bob"), Role::Admin)];
    let promoted = UserCommand::change_members(vec![], vec![], roles);
    edge.request(&ann, id, promoted).await.unwrap();
    edge.send(&ann, id, "m-2", "x").await;
    harness.kill(&newer);

    // A core of this version takes over the shard.
    let mut stream = edge.open(id.shard).await;
    let mut written = log(&harness, id.shard).await;
    // The new owner may already have appended frames of its own.
    let newer_epoch = written[0].0.epoch;
    written.retain(|(at, _)| at.epoch == newer_epoch);
    let newer_changes: usize = written.iter().map(|(_, frame)| count_extended_changes(frame)).sum();
    assert!(newer_changes >= 4, "{newer_changes}");
    stream.watch(id, Some(0), &[]).await.unwrap().unwrap();
    let deliveries = stream.deliveries(4).await;
    assert_eq!(vers(&deliveries)[&id], [1, 2, 3, 4]);
    let event = deliveries[2].change.event.clone();
    assert!(matches!(&event, Event::Unknown(unknown) if unknown.kind == NEW_KIND), "{event:?}");
    let retried = ack(stream.command(&ann, id, send("m-2", "x")).await.unwrap());
    assert_eq!((retried.seq, retried.duplicate), (2, true), "a retry across the takeover");
    assert_eq!(ack(stream.command(&ann, id, send("m-3", "x")).await.unwrap()).seq, 3);
    let history = [(1, "m-1".to_owned()), (2, "m-2".to_owned()), (3, "m-3".to_owned())];
    assert_eq!(edge.history(&ann, id).await, history);

    // The takeover rewrote the existing rows byte for byte.
    let now = log(&harness, id.shard).await;
    assert_eq!(now[..written.len()], written, "the log as the newer core wrote it");

    // The newer core takes the shard back and finds its frames unchanged.
    add_newer(&mut harness);
    eventually("the newer core to serve", || {
        (harness.owners(&id.shard) == [newer.clone()]).then_some(())
    })
    .await;
    let mut stream = edge.open(id.shard).await;
    assert_eq!(ack(stream.command(&ann, id, send("m-4", "x")).await.unwrap()).seq, 4);
    stream.watch(id, Some(0), &[]).await.unwrap().unwrap();
    assert_eq!(vers(&stream.deliveries(6).await)[&id], [1, 2, 3, 4, 5, 6]);
    let final_log = log(&harness, id.shard).await;
    assert_eq!(final_log[..written.len()], written);
}
