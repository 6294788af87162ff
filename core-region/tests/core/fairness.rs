//! Tests fairness at a shard's owner when one user sends many requests and others send few.

use std::sync::Arc;

use hearth_core_region::Limits;
use tokio::sync::watch;
use wire::stream::{FromOwner, ToOwner};
use wire::{ConversationId, ErrorCode};

use super::edge::{Edge, Stream, actor, newest, send};
use super::harness::{Harness, ONE, node};
use super::store_shim::StoreShim;

const FLOOD: usize = 500;

/// A core that commits nothing until the gate opens, with pending requests from two users.
struct StalledCore {
    _harness: Harness,
    edge: Edge,
    stream: Stream,
    gate: watch::Sender<bool>,
    conversation: ConversationId,
    /// The request IDs of the flood. `other` is the request ID of the other user.
    flood: Vec<u64>,
    other: u64,
}

/// One user sends far more than the owner can accept, and then another user sends one message.
async fn stall_core(limits: Limits) -> StalledCore {
    let mut harness = Harness::empty(ONE);
    let (gate, open) = watch::channel(true);
    let core = node("r1/core/1");
    let store = StoreShim::gated(harness.store(core.region), open, Arc::default());
    harness.add_with(&core, store, Limits { frames_in_flight: 1, ..limits });
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (mallory, ann) = (actor("demo", "mallory"), actor("demo", "ann"));
    let (mallory_group, ann_group) =
        (edge.group_in(harness.shard(1, 0)), edge.group_in(harness.shard(1, 0)));
    edge.create(&mallory, mallory_group, &[]).await;
    edge.create(&ann, ann_group, &[]).await;
    let mut stream = edge.open(ann_group.shard).await;
    gate.send_replace(false);
    let body = "x".repeat(15_000);
    let mut flood = Vec::new();
    for n in 0..FLOOD {
        flood.push(stream.start(&mallory, mallory_group, send(&format!("m-{n}"), &body)).await);
    }
    let other = stream.start(&ann, ann_group, send("a-1", "tea?")).await;
    stream.flush().await;
    StalledCore { _harness: harness, edge, stream, gate, conversation: ann_group, flood, other }
}

/// See "retry of a send across takeover" in docs/internals/design-rules.md: requests are reordered
/// before they are assigned a seq, and the requests of one user keep their order.
#[tokio::test(start_paused = true)]
async fn a_message_does_not_wait_for_the_flood_of_another_user() {
    let stalled = stall_core(Limits::default()).await;
    let StalledCore { _harness, edge, mut stream, gate, conversation, flood, other } = stalled;
    // The intake rejects this request only after it has forwarded all earlier ones.
    let refused = stream.command(&actor("nobody", "eve"), conversation, send("e-1", "me?")).await;
    refused.unwrap().unwrap_err();
    gate.send_replace(true);
    let mut order = Vec::new();
    while order.len() <= FLOOD {
        match stream.next().await {
            Some(FromOwner::Reply { rid, result: Ok(_) }) => order.push(rid),
            answer => panic!("{answer:?} after {} answers", order.len()),
        }
    }
    let position = order.iter().position(|rid| *rid == other).unwrap();
    assert!(position < FLOOD / 4, "the reply came after {position} messages of the flood");
    order.remove(position);
    assert_eq!(order, flood, "the flood keeps its own order");
    drop(edge);
}

#[tokio::test(start_paused = true)]
async fn a_full_shard_rejects_only_the_user_who_floods_it() {
    let limits = Limits { backlog_per_shard: 100, ..Limits::default() };
    let StalledCore { _harness, edge, mut stream, gate, flood, other, .. } =
        stall_core(limits).await;
    let mut refused = 0;
    while refused < FLOOD / 2 {
        match stream.next().await {
            Some(FromOwner::Reply { rid, result: Err(refusal) }) => {
                assert!(flood.contains(&rid));
                assert_eq!(refusal.code, ErrorCode::Overloaded);
                assert!(refusal.retry_after_ms.is_some());
                refused += 1;
            }
            answer => panic!("{answer:?} while nothing can be committed"),
        }
    }
    gate.send_replace(true);
    let answers = stream.recv_replies(FLOOD + 1 - refused).await;
    answers[&other].as_ref().unwrap();
    drop(edge);
}

#[tokio::test(start_paused = true)]
async fn a_read_is_neither_rejected_nor_delayed_by_the_reads_of_another_user() {
    const OTHER: u64 = 1_000;
    let mut harness = Harness::empty(ONE);
    let (gate, open) = watch::channel(true);
    let core = node("r1/core/1");
    let store = StoreShim::gating_messages(harness.store(core.region), open);
    harness.add_with(&core, store, Limits { concurrent_reads: 2, ..Limits::default() });
    harness.wait_for_owners().await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (mallory, ann) = (actor("demo", "mallory"), actor("demo", "ann"));
    let conversation = edge.group_in(harness.shard(1, 0));
    edge.create(&mallory, conversation, &["ann"]).await;
    let mut stream = edge.open(conversation.shard).await;
    stream.command(&ann, conversation, send("a-1", "tea?")).await.unwrap().unwrap();
    edge.history(&ann, conversation).await;

    gate.send_replace(false);
    let flood = (100..200).map(|rid| (rid, &mallory));
    for (rid, reader) in flood.chain([(OTHER, &ann), (OTHER + 1, &mallory)]) {
        let (actor, query) = (Some(reader.clone()), newest(1));
        stream.send_raw(ToOwner::Query { rid, actor, conversation, query }.to_bytes()).await;
    }
    loop {
        let Some(FromOwner::Reply { rid, result }) = stream.next().await else {
            panic!("no reply")
        };
        assert_eq!((result.unwrap_err().code, rid == OTHER), (ErrorCode::Overloaded, false));
        if rid == OTHER + 1 {
            break;
        }
    }
    gate.send_replace(true);
    let mut served_before = 0;
    loop {
        let Some(FromOwner::Reply { rid, result }) = stream.next().await else {
            panic!("no reply")
        };
        if rid == OTHER {
            result.unwrap();
            break;
        }
        served_before += usize::from(result.is_ok());
    }
    assert!(served_before < 6, "{served_before} reads of the flood came first");
}
