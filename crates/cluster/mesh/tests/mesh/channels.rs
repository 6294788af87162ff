//! Channels between two nodes over real QUIC.

use std::time::Duration;

use crate::support::{DEADLINE, Rig, assert_echo, echo, node, open};
use bytes::Bytes;
use hearth_mesh::{FEED_BYTES_MAX, OpenError, RecvError, STREAM_WINDOW_BYTES, SendError};
use tokio::time::timeout;
use wire::limits::MESH_FRAME_BYTES;
use wire::stream::Purpose;
use wire::{Durability, RegionId, ShardId, ZoneId};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_authenticated_nodes_exchange_frames_of_every_size_in_order() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1"]).await;
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(2), durability: Durability::MultiRegion, n: 3 };
    let channel = nodes[0].open(nodes[1].node(), Purpose::Shard(shard)).await.unwrap();
    assert!(!channel.is_relayed());
    let (mut sender, mut receiver) = channel.split();
    let (from, purpose, accepted) = timeout(DEADLINE, nodes[1].accept()).await.unwrap().unwrap();
    assert_eq!((&from, purpose), (nodes[0].node(), Purpose::Shard(shard)));
    assert_eq!(accepted.peer(), nodes[0].node());

    let frames: Vec<Bytes> = [0, 1, 4096, 4097, 70_000, 3, MESH_FRAME_BYTES, 256]
        .iter()
        .enumerate()
        .map(|(n, len)| Bytes::from(vec![n as u8; *len]))
        .collect();
    let sent = frames.clone();
    let sending = tokio::spawn(async move {
        for frame in sent {
            sender.feed(frame).await.unwrap();
        }
        sender.finish().await.unwrap();
    });
    let (mut peer_tx, mut peer_rx) = accepted.split();
    let mut got = Vec::new();
    while let Some(frame) = timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap() {
        got.push(frame);
    }
    sending.await.unwrap();
    assert!(got == frames, "{:?}", got.iter().map(Bytes::len).collect::<Vec<_>>());
    // The reverse direction stays open after the first has finished.
    peer_tx.send(Bytes::from_static(b"done")).await.unwrap();
    assert_eq!(
        timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap().as_deref(),
        Some(&b"done"[..])
    );
    drop(peer_tx);
    assert_eq!(timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap(), None);
}

#[tokio::test]
async fn an_oversized_frame_is_rejected_before_sending_and_the_channel_stays_open() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r1/core/1"]).await;
    echo(&nodes[1]);
    let (mut sender, mut receiver) = open(&nodes[0], nodes[1].node()).await.split();
    let oversized = Bytes::from(vec![0; MESH_FRAME_BYTES + 1]);
    assert_eq!(sender.send(oversized).await, Err(SendError::TooLarge(MESH_FRAME_BYTES + 1)));
    sender.send(Bytes::from_static(b"still here")).await.unwrap();
    assert_eq!(
        timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap().as_deref(),
        Some(&b"still here"[..])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_receiver_blocks_its_sender_but_not_other_channels() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1"]).await;
    let (mut sender, _receiver) = open(&nodes[0], nodes[1].node()).await.split();
    let (_, _, stuck) = timeout(DEADLINE, nodes[1].accept()).await.unwrap().unwrap();
    echo(&nodes[1]);

    let frame = Bytes::from(vec![1; 1000]);
    let mut sent_bytes = 0;
    while timeout(Duration::from_millis(500), sender.send(frame.clone())).await.is_ok() {
        sent_bytes += frame.len();
        assert!(sent_bytes < 100_000_000, "the sender never waits");
    }
    let bound = STREAM_WINDOW_BYTES as usize + FEED_BYTES_MAX + 2 * frame.len();
    assert!(sent_bytes <= bound, "{sent_bytes} bytes were accepted, but the limit is {bound}");
    // Another channel on the same link is not blocked.
    assert_echo(open(&nodes[0], nodes[1].node()).await, "past the stuck one").await;
    // Sending resumes as soon as the receiver reads.
    let (_peer_tx, mut peer_rx) = stuck.split();
    let reading = tokio::spawn(async move {
        let mut got = 0;
        while let Some(frame) = peer_rx.recv().await.unwrap() {
            assert!(frame.len() == 1000 && frame.iter().all(|byte| *byte == 1));
            got += frame.len();
        }
        got
    });
    timeout(DEADLINE, sender.finish()).await.unwrap().unwrap();
    let got = timeout(DEADLINE, reading).await.unwrap().unwrap();
    assert_eq!(
        got,
        sent_bytes + frame.len(),
        "the frame whose send was cancelled arrives exactly once"
    );
}

#[tokio::test]
async fn a_burst_of_channels_for_every_shard_of_a_large_zone_is_accepted() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r1/core/1"]).await;
    let mut opened = Vec::new();
    // Three homes and two durability classes.
    for _ in 0..64 * 3 * 2 {
        opened.push(open(&nodes[0], nodes[1].node()).await);
    }
    // This waits until the channels have arrived.
    let _report = nodes[0].open(nodes[1].node(), Purpose::Report).await.unwrap();
    timeout(DEADLINE, nodes[1].accept_report()).await.unwrap().unwrap();
    echo(&nodes[1]);
    for channel in opened {
        assert_echo(channel, "accepted").await;
    }
}

#[tokio::test]
async fn channels_beyond_the_accept_queue_are_rejected_as_busy() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r1/core/1"]).await;
    // One link cannot fill the queue.
    for _ in 256..16_384 {
        open(&nodes[1], nodes[1].node()).await;
    }
    let mut opened = Vec::new();
    for _ in 0..300 {
        opened.push(open(&nodes[0], nodes[1].node()).await.split());
    }
    let (mut waiting, mut busy) = (0, 0);
    for (_, receiver) in &mut opened {
        match timeout(Duration::from_millis(300), receiver.recv()).await {
            Err(_) => {
                waiting += 1;
                if waiting > 2 {
                    break;
                }
            }
            Ok(Err(RecvError::Broken(reason))) if reason.contains("busy") => busy += 1,
            Ok(other) => panic!("{other:?}"),
        }
    }
    // There was room for 256, so the first ones are queued and the last ones were rejected.
    let mut last = opened.pop().unwrap().1;
    let refused = timeout(DEADLINE, last.recv()).await.unwrap();
    assert!(
        matches!(&refused, Err(RecvError::Broken(reason)) if reason.contains("busy")),
        "{refused:?} {busy}"
    );
    // Once the node accepts channels, new ones succeed again.
    echo(&nodes[1]);
    assert_echo(open(&nodes[0], nodes[1].node()).await, "room again").await;
}

#[tokio::test]
async fn a_reset_channel_returns_an_error_and_a_dropped_one_ends_cleanly() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r1/core/1"]).await;
    let (mut sender, _receiver) = open(&nodes[0], nodes[1].node()).await.split();
    sender.send(Bytes::from_static(b"last words")).await.unwrap();
    drop(sender);
    let (_, _, accepted) = timeout(DEADLINE, nodes[1].accept()).await.unwrap().unwrap();
    let (_peer_tx, mut peer_rx) = accepted.split();
    assert_eq!(
        timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap().as_deref(),
        Some(&b"last words"[..])
    );
    assert_eq!(timeout(DEADLINE, peer_rx.recv()).await.unwrap().unwrap(), None);

    let (sender, _receiver) = open(&nodes[0], nodes[1].node()).await.split();
    let (_, _, accepted) = timeout(DEADLINE, nodes[1].accept()).await.unwrap().unwrap();
    sender.reset();
    let (mut peer_tx, mut peer_rx) = accepted.split();
    assert!(matches!(timeout(DEADLINE, peer_rx.recv()).await.unwrap(), Err(RecvError::Broken(_))));
    // The sender gets an error once the receiver is dropped.
    drop(_receiver);
    let send_fails = async {
        while peer_tx.send(Bytes::from_static(b"anyone?")).await.is_ok() {
            tokio::task::yield_now().await
        }
    };
    timeout(DEADLINE, send_fails).await.unwrap();
}

#[tokio::test]
async fn opening_a_channel_to_an_unknown_node_fails() {
    let rig = Rig::new();
    let mesh = rig.start("r1/edge/1", &[]);
    let unknown = node("r9/core/9");
    assert_eq!(
        mesh.open(&unknown, Purpose::Control).await.unwrap_err(),
        OpenError::Unknown(unknown)
    );
}

#[tokio::test]
async fn a_shutdown_delivers_flushed_frames_and_ends_accept_and_open() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r1/core/1"]).await;
    let (mut sender, receiver) = open(&nodes[0], nodes[1].node()).await.split();
    let (_, _, accepted) = timeout(DEADLINE, nodes[1].accept()).await.unwrap().unwrap();
    let body = Bytes::from(vec![9; 300_000]);
    sender.send(body.clone()).await.unwrap();
    drop((sender, receiver));
    let reading = tokio::spawn(async move { accepted.split().1.recv().await.unwrap() });
    nodes[0].shutdown(DEADLINE).await;
    assert_eq!(timeout(DEADLINE, reading).await.unwrap().unwrap(), Some(body));
    assert!(nodes[0].accept().await.is_none());
    assert_eq!(
        nodes[0].open(nodes[1].node(), Purpose::Control).await.unwrap_err(),
        OpenError::Stopped
    );
    // The node left gracefully, so it is removed without being suspected.
    crate::support::wait_members(&nodes[1], &["r1/core/1"]).await;
}
