//! Many requests of one user beside a few of others, at the owner of their shard.

use std::sync::Arc;

use hearth_core_region::Limits;
use tokio::sync::watch;
use wire::stream::FromOwner;
use wire::{ConversationId, ErrorCode};

use super::edge::{Edge, Stream, actor, send};
use super::harness::{Harness, ONE, node};
use super::store_shim::StoreShim;

const FLOOD: usize = 500;

/// A core that commits nothing until the gate opens; asked by two users.
struct Jam {
    _site: Harness,
    edge: Edge,
    stream: Stream,
    gate: watch::Sender<bool>,
    conversation: ConversationId,
    /// What the flood was answered to, and what the other user was.
    flood: Vec<u64>,
    other: u64,
}

/// One user sends far more than the owner takes in, then another one sends a message.
async fn jam(limits: Limits) -> Jam {
    let mut site = Harness::empty(ONE);
    let (gate, open) = watch::channel(true);
    let core = node("r1/core/1");
    let store = StoreShim::gated(site.store(core.region), open, Arc::default());
    site.add_with(&core, store, Limits { frames_in_flight: 1, ..limits });
    site.settled().await;
    let edge = site.edge(&node("r1/edge/1"));
    let (mallory, ann) = (actor("demo", "mallory"), actor("demo", "ann"));
    let (of_mallory, of_ann) = (edge.group_in(site.shard(1, 0)), edge.group_in(site.shard(1, 0)));
    edge.create(&mallory, of_mallory, &[]).await;
    edge.create(&ann, of_ann, &[]).await;
    let mut stream = edge.open(of_ann.shard).await;
    gate.send_replace(false);
    let body = "x".repeat(15_000);
    let mut flood = Vec::new();
    for n in 0..FLOOD {
        flood.push(stream.start(&mallory, of_mallory, send(&format!("m-{n}"), &body)).await);
    }
    let other = stream.start(&ann, of_ann, send("a-1", "tea?")).await;
    stream.flush().await;
    Jam { _site: site, edge, stream, gate, conversation: of_ann, flood, other }
}

/// Touches "retry of a send across takeover" of DESIGN 3.1: requests are put in order before they
/// get their numbers, those of one user as they came.
#[tokio::test(start_paused = true)]
async fn a_message_does_not_wait_for_the_flood_of_another_user() {
    let jam = jam(Limits::default()).await;
    let Jam { _site, edge, mut stream, gate, conversation, flood, other } = jam;
    // The intake refuses it, when it has passed on everything before it.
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
    let place = order.iter().position(|rid| *rid == other).unwrap();
    assert!(place < FLOOD / 4, "answered after {place} messages of the flood");
    order.remove(place);
    assert_eq!(order, flood, "the flood keeps its own order");
    drop(edge);
}

#[tokio::test(start_paused = true)]
async fn a_full_shard_refuses_the_one_who_floods_it_and_nobody_else() {
    let limits = Limits { backlog_per_shard: 100, ..Limits::default() };
    let Jam { _site, edge, mut stream, gate, flood, other, .. } = jam(limits).await;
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
    let answers = stream.answers(FLOOD + 1 - refused).await;
    answers[&other].as_ref().unwrap();
    drop(edge);
}
