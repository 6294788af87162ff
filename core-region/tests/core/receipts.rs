//! Tests for read and delivery receipts.

use std::collections::BTreeMap;

use wire::command::{Actor, Answer, Query};
use wire::signal::Signal;
use wire::stream::{FromOwner, ToOwner};
use wire::{ConversationId, DeviceId, RegionId};

use super::edge::{Stream, actor, send};
use super::harness::{Harness, THREE, node};

/// Sends a receipt for a user, as their edge would.
pub(crate) async fn send_receipt(
    stream: &mut Stream,
    actor: &Actor,
    id: ConversationId,
    read: bool,
    seq: u64,
) {
    let signal = Signal::Receipt { read, seq, private: false, away: false };
    let frame = ToOwner::Signal { actor: actor.clone(), conversation: id, signal };
    stream.send_raw(frame.to_bytes()).await;
}

/// Returns the read seq and the delivered seq of each member.
async fn read(stream: &mut Stream, id: ConversationId) -> BTreeMap<String, (u64, u64)> {
    let ann = actor("demo", "ann");
    let answer =
        stream.query(Some(&ann), id, Query::Receipts { seq: Some(3), since_ms: None }).await;
    let Some(Ok(Answer::Receipts { members, read_count })) = answer else { panic!("{answer:?}") };
    let readers = members.iter().filter(|member| member.read_seq >= Some(3)).count();
    assert_eq!(read_count, u32::try_from(readers).ok());
    let cursors = |member: wire::receipt::MemberReceipts| {
        (member.user_id.to_string(), (member.read_seq.unwrap(), member.delivered_seq))
    };
    members.into_iter().map(cursors).collect()
}

#[tokio::test(start_paused = true)]
async fn read_receipts_survive_a_takeover_and_a_move() {
    let mut harness = Harness::start(THREE).await;
    let edge = harness.edge(&node("r2/edge/1"));
    let (ann, cem) = (actor("demo", "ann"), actor("demo", "cem"));
    let bob_on = |device: &str| Actor {
        device: Some(DeviceId::new(device).unwrap()),
        ..actor("demo", "bob")
    };
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob", "cem"]).await;
    let mut stream = edge.open(id.shard).await;
    for n in 1..=5 {
        stream.command(&ann, id, send(&format!("m-{n}"), "x")).await.unwrap().unwrap();
    }
    stream.watch(id, None, &[]).await.unwrap().unwrap();
    send_receipt(&mut stream, &bob_on("phone"), id, true, 3).await;
    // A receipt can neither lower a cursor nor move it past the last message.
    send_receipt(&mut stream, &bob_on("desk"), id, true, 2).await;
    send_receipt(&mut stream, &cem, id, false, 99).await;
    send_receipt(&mut stream, &actor("demo", "stranger"), id, true, 5).await;
    let expected: BTreeMap<String, (u64, u64)> =
        [("ann", (5, 5)), ("bob", (3, 3)), ("cem", (0, 5))]
            .map(|(name, cursors)| (name.to_owned(), cursors))
            .into();
    assert_eq!(read(&mut stream, id).await, expected);
    let announced: Vec<_> = stream
        .buffered
        .drain(..)
        .map(|frame| match frame {
            FromOwner::Signal(delivery) => (delivery.user.to_string(), delivery.signal),
            other => panic!("{other:?}"),
        })
        .collect();
    let signal = |read, seq| Signal::Receipt { read, seq, private: false, away: false };
    assert_eq!(
        announced,
        [("bob".to_owned(), signal(true, 3)), ("cem".to_owned(), signal(false, 5))]
    );

    // Receipts that a query has returned are committed.
    harness.kill(&node("r1/core/1"));
    let mut stream = edge.open(id.shard).await;
    assert_eq!(read(&mut stream, id).await, expected);
    // The new owner does not have the previous cursor in memory.
    send_receipt(&mut stream, &bob_on("desk"), id, true, 1).await;
    assert_eq!(read(&mut stream, id).await, expected);

    send_receipt(&mut stream, &bob_on("desk"), id, true, 4).await;
    let core = harness.cores[&node("r2/core/1")].core.clone();
    harness.add(&node("r1/core/1"));
    harness.wait_for_owners().await;
    let to = core.move_conversation(id, RegionId(3)).await.unwrap();
    let mut new_owner = edge.open(to.shard).await;
    let moved = read(&mut new_owner, id).await;
    assert_eq!(moved["bob"], (4, 4), "the last receipt before the move is preserved");
}
