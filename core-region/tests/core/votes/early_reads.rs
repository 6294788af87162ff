//! Tests of the loads that overlap a takeover or a move (H2 and H3).

use conversation::projection::StampedRow;
use wire::Slot;
use wire::command::{ExpectedTransfer, MeshCommand, UserCommand};
use wire::stream::ToOwner;

use super::*;
use crate::moves::recv_redirect;

const QUEUED_MAX: usize = 8;

/// A store on which projections start late, so that every early read misses them.
struct SlowProjections(Arc<dyn Store>);

#[boxed_async]
impl Layer for SlowProjections {
    fn below(&self) -> &Arc<dyn Store> {
        &self.0
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self(below)
    }

    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        sleep(8 * ONE_WAY).await;
        self.0.project(shard, rows).await
    }
}

impl Scene {
    async fn with_slow_projections() -> Self {
        Self::with_cores(THREE, |harness| {
            for core in ["r1/core/1", "r2/core/1", "r3/core/1"].map(node) {
                let store = Arc::new(Layered(SlowProjections(harness.store(core.region))));
                harness.add_with(
                    &core,
                    store,
                    Limits { gated_per_shard: QUEUED_MAX, ..Limits::default() },
                );
            }
        })
        .await
    }

    /// Starts a move from region 1 to region 2, and waits until a send is redirected. Returns a
    /// stream to the destination and the time of the send.
    async fn start_move(&self) -> (Stream, Instant) {
        let (id, source) = (self.id, node("r1/core/1"));
        let core = self.harness.cores[&source].core.clone();
        let mut stream = open(&self.edge, &source, Purpose::Shard(id.shard)).await;
        tokio::spawn(async move { core.move_conversation(id, RegionId(2)).await });
        sleep(ONE_WAY / 8).await;
        let sent = Instant::now();
        stream.start(&ann(), id, send("held", "x")).await;
        stream.flush().await;
        let (_, home) = recv_redirect(&mut stream).await;
        (open(&self.edge, &node("r2/core/1"), Purpose::Shard(home.shard)).await, sent)
    }

    /// Kills the owner, and returns a stream to a successor that has just started its claim.
    async fn start_takeover(&mut self, edge: &Edge) -> Stream {
        self.harness.kill(&node("r1/core/1"));
        self.leaves(&node("r2/core/1"), Stage::Elsewhere).await;
        open(edge, &node("r2/core/1"), Purpose::Shard(self.id.shard)).await
    }

    /// Retries the second message and sends a third.
    async fn assert_continues(&self, mut stream: Stream) {
        let retry = stream.start(&ann(), self.id, send("last", "x")).await;
        let next = stream.start(&ann(), self.id, send("held", "x")).await;
        stream.flush().await;
        for (rid, expected) in [(retry, (2, true)), (next, (3, false))] {
            let ack = ack(stream.recv_reply(rid).await.unwrap());
            assert_eq!((ack.seq, ack.duplicate), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_delays_an_ack_by_two_round_trips() {
    let scene = Scene::start(THREE).await;
    scene.edge.send(&ann(), scene.id, "last", "x").await;
    let (mut stream, sent) = scene.start_move().await;
    // Like an edge's watch, this read is queued ahead of the send.
    let (conversation, query) = (scene.id, Query::Membership);
    let read = ToOwner::Query { rid: 99, actor: Some(ann()), conversation, query };
    stream.send_raw(read.to_bytes()).await;
    let rid = stream.start(&ann(), scene.id, send("held", "x")).await;
    stream.flush().await;
    let held = ack(stream.recv_replies(2).await.remove(&rid).unwrap());
    assert_eq!((held.seq, round_trips(sent)), (3, 4.0));
    let sent = Instant::now();
    ack(stream.command(&ann(), scene.id, send("usual", "x")).await.unwrap());
    assert_eq!(round_trips(sent), 2.0);
}

#[tokio::test(start_paused = true)]
async fn the_request_of_a_service_does_not_delay_the_redirect_of_an_edge() {
    let mut scene = Scene::with_slow_projections().await;
    let (id, source) = (scene.id, node("r1/core/1"));
    let worker = scene.harness.edge(&node("r1/worker/1"));
    sleep(SETTLE).await;
    let mut service = open(&worker, &source, Purpose::Shard(id.shard)).await;
    let mut edge = open(&scene.edge, &source, Purpose::Shard(id.shard)).await;
    let core = scene.harness.cores[&source].core.clone();
    tokio::spawn(async move { core.move_conversation(id, RegionId(2)).await });
    for stream in [&mut service, &mut edge] {
        sleep(ONE_WAY / 8).await;
        let query = ToOwner::Query { rid: 2, actor: None, conversation: id, query: Query::heads() };
        stream.send_raw(query.to_bytes()).await;
    }
    recv_redirect(&mut edge).await;
    let early = tokio::time::timeout(ONE_WAY, recv_redirect(&mut service)).await;
    assert!(early.is_err(), "the edge has waited for the arrival");
    recv_redirect(&mut service).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_knows_the_messages_that_its_early_reads_missed() {
    for is_move in [false, true] {
        let mut scene = Scene::with_slow_projections().await;
        let far = scene.edge_in_region_two().await;
        scene.edge.send(&ann(), scene.id, "last", "x").await;
        let stream =
            if is_move { scene.start_move().await.0 } else { scene.start_takeover(&far).await };
        scene.assert_continues(stream).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_rejects_a_member_whose_departure_its_early_read_missed() {
    for is_move in [false, true] {
        let mut scene = Scene::with_slow_projections().await;
        let (far, bob) = (scene.edge_in_region_two().await, actor("demo", "bob"));
        scene.id = scene.edge.group_in(scene.id.shard);
        scene.edge.create(&ann(), scene.id, &["bob"]).await;
        sleep(SETTLE).await;
        scene
            .edge
            .request(&bob, scene.id, UserCommand::Leave { barred: Vec::new() })
            .await
            .unwrap();
        let mut stream =
            if is_move { scene.start_move().await.0 } else { scene.start_takeover(&far).await };
        let refusal = stream.command(&bob, scene.id, send("a", "x")).await.unwrap().unwrap_err();
        assert!(!refusal.code.is_retryable(), "{refusal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn redirected_sends_survive_a_failure_of_the_source_before_its_offer() {
    let mut scene = Scene::with_slow_projections().await;
    scene.edge.send(&ann(), scene.id, "last", "x").await;
    let (stream, _) = scene.start_move().await;
    scene.harness.kill(&node("r1/core/1"));
    scene.assert_continues(stream).await;
}

#[tokio::test(start_paused = true)]
async fn a_destination_that_has_missed_the_announcement_holds_the_sends_of_a_redirected_edge() {
    let scene = Scene::start(THREE).await;
    let (id, to) = (scene.id, scene.harness.shard(2, 0));
    scene.edge.send(&ann(), id, "last", "x").await;
    // Like a new owner, it reads the conversation before the rows of the move exist.
    let mut stream = open(&scene.edge, &node("r2/core/1"), Purpose::Shard(to)).await;
    let query = Query::Arrival { generation: 1 };
    stream
        .send_raw(ToOwner::Query { rid: 98, actor: None, conversation: id, query }.to_bytes())
        .await;
    let rid = stream.start(&ann(), id, send("held", "x")).await;
    stream.flush().await;
    sleep(SETTLE).await;
    let mesh = &scene.harness.cores[&node("r3/core/1")].mesh;
    let source = mesh.open(&node("r1/core/1"), Purpose::Shard(id.shard)).await.unwrap();
    Stream::new(source).command(&ann(), id, MeshCommand::Move { to }).await.unwrap().unwrap();
    let mut replies = stream.recv_replies(2).await;
    assert_eq!(replies.remove(&98), Some(Ok(Answer::Noted)));
    assert_eq!(ack(replies.remove(&rid).unwrap()).seq, 3);
}

#[tokio::test(start_paused = true)]
async fn an_announcement_without_a_move_only_delays_requests() {
    let scene = Scene::start(THREE).await;
    let (id, other) = (scene.id, scene.harness.shard(2, 0));
    let announce = async |owner: &str, shard| {
        let mesh = &scene.harness.cores[&node("r3/core/1")].mesh;
        let mut stream = Stream::new(mesh.open(&node(owner), Purpose::Shard(shard)).await.unwrap());
        let unprojected = Slot(0)..Slot(u64::MAX);
        let transfer =
            ExpectedTransfer { generation: 1, from: id.shard, epoch: Epoch(1), unprojected };
        stream.command(&ann(), id, MeshCommand::ExpectTransfer(transfer)).await.unwrap()
    };
    assert_eq!(announce("r1/core/1", id.shard).await.unwrap_err().code, ErrorCode::Conflict);
    announce("r2/core/1", other).await.unwrap();
    assert_eq!(crate::moves::redirect(&scene.edge, other, id).await.shard, id.shard);
    assert_eq!(scene.edge.send(&ann(), id, "a", "x").await.seq, 2);
}

#[tokio::test(start_paused = true)]
async fn redirected_sends_that_fill_the_destination_do_not_block_it() {
    let mut scene = Scene::with_slow_projections().await;
    let (mut stream, _) = scene.start_move().await;
    scene.harness.kill(&node("r1/core/1"));
    for n in 0..10 * QUEUED_MAX {
        stream.start(&ann(), scene.id, send(&format!("m-{n}"), "x")).await;
    }
    stream.flush().await;
    let mut replies = stream.recv_replies(10 * QUEUED_MAX).await.into_values();
    assert_eq!(replies.next().unwrap().unwrap_err().code, ErrorCode::Overloaded);
    ack(replies.next_back().unwrap());
}
