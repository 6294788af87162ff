//! Links that lose packets or are congested. These tests run on virtual time.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use hearth_mesh::{LinkStatus, Mesh};
use net::{Bottleneck, MemoryNet};
use tokio::time::{Instant, sleep, timeout};
use wire::stream::Purpose;

use crate::support::{DEADLINE, Rig, assert_echo, echo, open};

const ONE_WAY: Duration = Duration::from_millis(95);
const FRAME_BYTES: usize = 1_000;

/// Starts two nodes with a long link between them.
async fn ocean() -> (Rig, Vec<Mesh>) {
    let rig = Rig::new();
    rig.conditions.set_delay(1, 2, ONE_WAY);
    let nodes = rig.start_all(&["r1/core/1", "r2/core/1"]).await;
    (rig, nodes)
}

fn link(from: &Mesh, to: &Mesh) -> LinkStatus {
    from.links().into_iter().find(|link| link.peer == *to.node()).unwrap()
}

/// Sends frames at a fixed rate, and returns by how much each exceeded the one-way delay.
async fn stream(nodes: &[Mesh], per_second: u32, seconds: u32) -> Vec<Duration> {
    let mut sender = open(&nodes[0], nodes[1].node()).await;
    let (started, count) = (Instant::now(), per_second * seconds);
    let due = |n| started + Duration::from_secs(1) * n / per_second;
    let send = async {
        for n in 0..count {
            tokio::time::sleep_until(due(n)).await;
            sender.send(Bytes::from_static(&[7; FRAME_BYTES])).await.unwrap();
        }
    };
    let receive = async {
        let (_, _, mut receiver) = nodes[1].accept().await.unwrap();
        let mut delays = Vec::new();
        for n in 0..count {
            receiver.recv().await.unwrap().unwrap();
            delays.push(due(n).elapsed() - ONE_WAY);
        }
        delays
    };
    tokio::join!(send, receive).1
}

/// Returns the percentage of frames that waited for a retransmission or in a queue.
fn percent_late(delays: &[Duration]) -> usize {
    let late = delays.iter().filter(|delay| **delay > Duration::from_millis(50));
    late.count() * 100 / delays.len()
}

#[tokio::test(start_paused = true)]
async fn random_and_bursty_loss_rarely_delay_a_frame_and_are_measured() {
    for (loss, burst_ms, late_max) in [(0.01, 0, 5), (0.05, 0, 35), (0.01, 5, 10)] {
        let (rig, nodes) = ocean().await;
        rig.conditions.set_loss(1, 2, loss);
        rig.conditions.set_burst(1, 2, Duration::from_millis(burst_ms));
        let delays = stream(&nodes, 300, 15).await;
        let (late, measured) = (percent_late(&delays[900..]), link(&nodes[0], &nodes[1]).loss);
        println!("loss {loss} in bursts of {burst_ms} ms: {late} % late, measured {measured:?}");
        assert!(late <= late_max, "{late} % were late at a loss of {loss}");
        assert!((loss / 4.0..loss * 2.5).contains(&measured.unwrap()), "{measured:?} for {loss}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_sends_copies_only_for_a_while_after_a_loss() {
    let (rig, nodes) = ocean().await;
    let datagrams = async || {
        let before = MemoryNet::datagrams_to(nodes[1].local_addr());
        stream(&nodes, 100, 5).await;
        MemoryNet::datagrams_to(nodes[1].local_addr()) - before
    };
    let clean = datagrams().await;
    assert_eq!(link(&nodes[0], &nodes[1]).loss, Some(0.0));
    rig.conditions.set_loss(1, 2, 0.05);
    let lossy = datagrams().await;
    rig.conditions.set_loss(1, 2, 0.0);
    sleep(Duration::from_secs(90)).await;
    let healed = datagrams().await;
    assert!(clean < 600 && lossy > 800 && healed < 600, "{clean}, {lossy}, {healed}");
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_bottleneck_stays_useful_and_no_node_is_declared_dead() {
    for (queue_ms, is_policer) in [(1_000, false), (100, false), (100, true)] {
        let (rig, nodes) = ocean().await;
        let memberships = [0, 1].map(|n| {
            let mut membership = nodes[n].membership();
            membership.mark_unchanged();
            membership
        });
        let bytes_per_s = NonZeroU32::new(200_000).unwrap();
        let queue = Duration::from_millis(queue_ms);
        rig.conditions.set_bottleneck(1, 2, Some(Bottleneck { bytes_per_s, queue, is_policer }));
        rig.conditions.set_loss(1, 2, 0.001);

        // The link needs 15 s for these, without any overhead.
        let started = Instant::now();
        stream(&nodes, 300, 10).await;
        let percent_useful = 1_500_000 / started.elapsed().as_millis();
        rig.conditions.set_loss(1, 2, 0.0);
        // The originals fit now, but their copies would not.
        let delays = stream(&nodes, 140, 50).await;
        let late = percent_late(&delays[140 * 40..]);
        println!("{queue_ms} ms, {is_policer}: {percent_useful} % of the rate, then {late} % late");
        assert!(percent_useful >= 50 && late == 0);
        assert!(memberships.iter().all(|it| !it.has_changed().unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn channels_leave_a_link_with_heavy_loss_and_return_when_it_is_clean() {
    let rig = Rig::new();
    for (a, b, delay_ms) in [(1, 2, 34), (2, 3, 62), (1, 3, 95)] {
        rig.conditions.set_delay(a, b, Duration::from_millis(delay_ms));
    }
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1", "r3/core/1"]).await;
    echo(&nodes[2]);
    let open_lasting = async || {
        let channel = nodes[0].open(nodes[2].node(), Purpose::Replica).await.unwrap();
        assert_echo(channel, "hello").await
    };
    let mut direct = open_lasting().await;
    let call = open(&nodes[0], nodes[2].node()).await;

    rig.conditions.set_loss(1, 3, 0.02);
    assert!(timeout(DEADLINE, direct.recv()).await.is_err(), "light loss moves nothing");
    rig.conditions.set_loss(1, 3, 0.35);
    timeout(DEADLINE, direct.recv()).await.unwrap().unwrap_err();
    let mut relayed = open_lasting().await;
    assert_eq!(relayed.relay(), Some(nodes[1].node()));

    rig.conditions.set_loss(1, 3, 0.0);
    timeout(DEADLINE, relayed.recv()).await.unwrap().unwrap_err();
    assert!(!open_lasting().await.is_relayed());
    assert_echo(call, "a call is never interrupted").await;
}
