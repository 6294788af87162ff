//! Channels from a node to itself, which must behave like channels between two nodes.

use std::time::Duration;

use bytes::Bytes;
use hearth_mesh::{
    Channel, FEED_BYTES_MAX, Mesh, OpenError, RecvError, STREAM_WINDOW_BYTES, SendError,
};
use tokio::time::timeout;
use wire::limits::MESH_FRAME_BYTES;
use wire::stream::Purpose;
use wire::{Durability, RegionId, ShardId, ZoneId};

use crate::support::{DEADLINE, Rig, assert_echo, echo, open};

fn start() -> Mesh {
    Rig::new().start("r1/core/1", &[])
}

/// Opens a loopback channel and returns both ends.
async fn ends(mesh: &Mesh) -> (Channel, Channel) {
    let opener = open(mesh, mesh.node()).await;
    let (_, _, acceptor) = timeout(DEADLINE, mesh.accept()).await.unwrap().unwrap();
    (opener, acceptor)
}

#[tokio::test]
async fn a_node_exchanges_frames_of_every_size_with_itself_both_ways() {
    let mesh = start();
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 3 };
    let opener = mesh.open(mesh.node(), Purpose::Shard(shard)).await.unwrap();
    assert!(opener.peer() == mesh.node() && !opener.is_relayed());
    let (from, purpose, acceptor) = timeout(DEADLINE, mesh.accept()).await.unwrap().unwrap();
    assert_eq!(
        (&from, purpose, acceptor.peer()),
        (mesh.node(), Purpose::Shard(shard), mesh.node())
    );

    let frames: Vec<Bytes> = [0, 1, 4096, 4097, 70_000, 3, MESH_FRAME_BYTES, 256]
        .iter()
        .enumerate()
        .map(|(n, len)| Bytes::from(vec![n as u8; *len]))
        .collect();
    let ((mut sender, mut receiver), (mut peer_tx, mut peer_rx)) =
        (opener.split(), acceptor.split());
    let oversized = Bytes::from(vec![0; MESH_FRAME_BYTES + 1]);
    assert_eq!(sender.feed(oversized).await, Err(SendError::TooLarge(MESH_FRAME_BYTES + 1)));
    let sent = frames.clone();
    let sending = tokio::spawn(async move {
        for frame in sent {
            sender.feed(frame).await.unwrap();
        }
        sender.finish().await.unwrap();
    });
    let mut got = Vec::new();
    while let Some(frame) = timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap() {
        got.push(frame);
    }
    sending.await.unwrap();
    assert!(got == frames, "{:?}", got.iter().map(Bytes::len).collect::<Vec<_>>());
    // The reverse direction stays open after the first has finished.
    peer_tx.send(Bytes::from_static(b"done")).await.unwrap();
    let reply = timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap();
    assert_eq!(reply.as_deref(), Some(&b"done"[..]));
    drop(peer_tx);
    assert_eq!(timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap(), None);
}

#[tokio::test]
async fn a_stalled_loopback_receiver_blocks_its_sender() {
    let mesh = start();
    for size in [1000, 1] {
        let (opener, acceptor) = ends(&mesh).await;
        let (mut sender, _receiver) = opener.split();
        let frame = Bytes::from(vec![1; size]);
        let mut sent_bytes = 0;
        while timeout(Duration::from_millis(200), sender.send(frame.clone())).await.is_ok() {
            sent_bytes += frame.len();
            let bound = STREAM_WINDOW_BYTES as usize + FEED_BYTES_MAX;
            assert!(
                sent_bytes <= bound,
                "{sent_bytes} bytes were accepted, but the limit is {bound}"
            );
        }
        // Sending resumes as soon as the receiver reads.
        let (_peer_tx, mut peer_rx) = acceptor.split();
        let reading = tokio::spawn(async move {
            let mut got = 0;
            while let Some(frame) = peer_rx.recv().await.unwrap() {
                assert!(frame.len() == size && frame.iter().all(|byte| *byte == 1));
                got += frame.len();
            }
            got
        });
        timeout(DEADLINE, sender.finish()).await.unwrap().unwrap();
        let got = timeout(DEADLINE, reading).await.unwrap().unwrap();
        assert_eq!(
            got,
            sent_bytes + size,
            "the frame whose send was cancelled arrives exactly once"
        );
    }
}

#[tokio::test]
async fn a_reset_loopback_returns_an_error_and_a_dropped_one_ends_cleanly() {
    let mesh = start();
    let (opener, acceptor) = ends(&mesh).await;
    let (mut sender, _receiver) = opener.split();
    sender.send(Bytes::from_static(b"last words")).await.unwrap();
    drop(sender);
    let (_peer_tx, mut peer_rx) = acceptor.split();
    let last = timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap();
    assert_eq!(last.as_deref(), Some(&b"last words"[..]));
    assert_eq!(timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap(), None);

    let (opener, acceptor) = ends(&mesh).await;
    let ((sender, receiver), (mut peer_tx, mut peer_rx)) = (opener.split(), acceptor.split());
    sender.reset();
    let result = timeout(DEADLINE, peer_rx.recv()).await.unwrap();
    assert!(matches!(result, Err(RecvError::Broken(_))), "{result:?}");
    // Dropping the receiver fails the sender, even while the sender is blocked.
    let full = async { while peer_tx.send(Bytes::from(vec![7; 60_000])).await.is_ok() {} };
    let close = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        drop(receiver);
    };
    timeout(DEADLINE, async { tokio::join!(full, close) }).await.unwrap();
}

#[tokio::test]
async fn loopbacks_beyond_the_accept_queue_are_rejected_as_busy() {
    let mesh = start();
    let mut opened = Vec::new();
    for _ in 0..=16_384 {
        opened.push(open(&mesh, mesh.node()).await);
    }
    let refused = timeout(DEADLINE, opened.pop().unwrap().recv()).await.unwrap();
    assert!(
        matches!(&refused, Err(RecvError::Broken(reason)) if reason.contains("busy")),
        "{refused:?}"
    );
    echo(&mesh);
    assert_echo(opened.swap_remove(0), "still waiting").await;
    assert_echo(open(&mesh, mesh.node()).await, "room again").await;
}

#[tokio::test]
async fn a_shutdown_waits_for_loopbacks_and_breaks_those_still_open() {
    let mesh = start();
    let (opener, acceptor) = ends(&mesh).await;
    let stopping = tokio::spawn({
        let mesh = mesh.clone();
        async move { mesh.shutdown(DEADLINE).await }
    });
    echoes_through(opener, acceptor).await;
    timeout(DEADLINE, stopping).await.unwrap().unwrap();
    let refused = mesh.open(mesh.node(), Purpose::Control).await.unwrap_err();
    assert_eq!(refused, OpenError::Stopped);

    let mesh = start();
    let (mut opener, mut acceptor) = ends(&mesh).await;
    mesh.shutdown(Duration::from_millis(100)).await;
    assert!(matches!(opener.recv().await, Err(RecvError::Broken(_))));
    let sent = acceptor.send(Bytes::from_static(b"anyone?")).await;
    assert!(matches!(sent, Err(SendError::Broken(_))), "{sent:?}");
}

/// Sends one frame in each direction, then drops both ends.
async fn echoes_through(mut opener: Channel, mut acceptor: Channel) {
    opener.send(Bytes::from_static(b"ping")).await.unwrap();
    assert_eq!(acceptor.recv().await.unwrap().as_deref(), Some(&b"ping"[..]));
    acceptor.send(Bytes::from_static(b"pong")).await.unwrap();
    assert_eq!(opener.recv().await.unwrap().as_deref(), Some(&b"pong"[..]));
}
