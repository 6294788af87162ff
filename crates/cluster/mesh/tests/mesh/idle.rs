//! The traffic and failure detection of idle nodes that share a process.

use std::time::Duration;

use hearth_mesh::Mesh;
use net::MemoryNet;
use tokio::time::{Instant, sleep};

use crate::support::{Rig, wait_membership};

#[tokio::test(start_paused = true)]
async fn nine_idle_nodes_send_few_packets_and_still_detect_a_crash_quickly() {
    const SECONDS: u64 = 12;
    let (rig, origin, mut nodes) = (Rig::new(), Instant::now(), Vec::new());
    for seed in 0..9 {
        let name = format!("r{}/core/{}", seed % 3 + 1, seed / 3 + 1);
        let mut options = rig.options(&name, &nodes.iter().collect::<Vec<_>>());
        (options.seed, options.timings.origin) = (seed, Some(origin));
        nodes.push(Mesh::start(options).unwrap());
        sleep(Duration::from_millis(37)).await;
    }
    sleep(Duration::from_secs(25)).await;
    let packets = || nodes.iter().map(|it| MemoryNet::datagrams_to(it.local_addr())).sum::<u64>();
    let before = packets();
    sleep(Duration::from_secs(SECONDS)).await;
    let rate = (packets() - before) / SECONDS;
    println!("{rate} packets a second");
    // A keep-alive and its acknowledgement on each of the 36 links make 240.
    assert!((200..285).contains(&rate), "{rate}");

    let mut total = Duration::ZERO;
    for (victim, pause_ms) in nodes[1..].iter().zip([2_030, 2_130, 2_230, 2_330, 2_430, 2_530]) {
        sleep(Duration::from_millis(pause_ms)).await;
        let crashed = Instant::now();
        victim.crash();
        wait_membership(&nodes[0], "the crash", |it| !it.nodes.contains_key(victim.node())).await;
        println!("detected after {:?}", crashed.elapsed());
        assert!(crashed.elapsed() <= Duration::from_millis(1_450));
        total += crashed.elapsed();
    }
    // A single detection depends on the phase of the timers, so the mean has the tighter bound.
    assert!(total / 6 <= Duration::from_millis(1_330), "{total:?} for six crashes");
}
