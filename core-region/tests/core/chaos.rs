//! Kills owners repeatedly under load, on a store that loses, delays and reorders operations. The
//! checker that the replay and the simulator use must find no violation.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use checker::{Checker, Observed};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use store::simulated::FaultProfile;
use wire::command::{Actor, UserCommand};
use wire::stream::FromOwner;
use wire::{ClientMsgId, ConversationId, Durability, NodeId, RegionId};

use super::edge::{Edge, ack, actor, send};
use super::harness::{DEADLINE, Harness, TWO_AT_HOME, node};

const SENDERS: usize = 3;
const SENDS: usize = 400;
/// Delay between two replies, so that the load lasts as long as the crashes do.
const PAUSE: Duration = Duration::from_millis(15);
const WINDOW: usize = 16;
const KILLS: usize = 4;

type Shared = Arc<Mutex<Checker>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_messages_are_not_lost_duplicated_or_reordered_when_owners_crash_on_a_faulty_store()
 {
    let seed = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("HEARTH_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut harness = Harness::empty(TWO_AT_HOME);
    harness.add_all();
    harness.wait_for_owners().await;
    let ms = Duration::from_millis;
    harness.simulated().set_fault_profile(FaultProfile {
        delay: ms(1)..ms(30),
        loss_rate: 0.03,
        late_rate: 0.05,
        late_by: ms(500)..ms(5_000),
        statement_timeout: ms(400),
        ..FaultProfile::calm()
    });
    let shards = harness.world.shards_homed_in(RegionId(1));
    let shard = *shards.iter().find(|shard| shard.durability == Durability::MultiRegion).unwrap();
    let checker: Shared = Arc::default();
    let edges: Vec<Edge> = (1..=3).map(|n| harness.edge(&node(&format!("r{n}/edge/9")))).collect();
    let id = edges[0].group_in(shard);
    let names: Vec<String> = (0..SENDERS).map(|n| format!("user-{n}")).collect();
    edges[0]
        .create(&actor("demo", "ann"), id, &names.iter().map(String::as_str).collect::<Vec<_>>())
        .await;

    let mut tasks = Vec::new();
    for (lane, (edge, name)) in (0..).zip(edges.into_iter().zip(names)) {
        let watching = Edge::new(edge.world.clone(), edge.mesh.clone());
        tasks.push(tokio::spawn(observe(watching, id, name.clone(), checker.clone())));
        tasks.push(tokio::spawn(write(edge, id, actor("demo", &name), lane, checker.clone())));
    }
    for _ in 0..KILLS {
        tokio::time::sleep(ms(random.random_range(200..1_500))).await;
        let victims: Vec<NodeId> = harness.owners(&shard);
        for victim in victims {
            harness.kill(&victim);
            tokio::time::sleep(ms(random.random_range(0..3_000))).await;
            harness.add(&victim);
        }
    }
    for task in tasks {
        tokio::time::timeout(DEADLINE * 2, task)
            .await
            .expect("all messages are sent and observed in time")
            .unwrap();
    }
    let report = checker.lock().unwrap().report();
    assert!(report.is_clean(), "seed {seed}: {report:?}");
    assert_eq!(report.acked, (SENDERS * SENDS) as u64);
}

/// Sends messages in order, several at a time. After a disconnect, resends the unacknowledged ones
/// in order.
async fn write(edge: Edge, id: ConversationId, actor: Actor, lane: u64, checker: Shared) {
    let mut unacked: VecDeque<(String, UserCommand)> = VecDeque::new();
    let mut next = 0;
    while next < SENDS || !unacked.is_empty() {
        let mut stream = edge.open(id.shard).await;
        let mut rids = VecDeque::new();
        for (_, command) in &unacked {
            rids.push_back(stream.start(&actor, id, command.clone()).await);
        }
        loop {
            while unacked.len() < WINDOW && next < SENDS {
                let name = format!("m-{next}");
                next += 1;
                let command = send(&name, "hello");
                let cmid = ClientMsgId::new(&name).unwrap();
                checker.lock().unwrap().sent(lane, id, &actor.user, &cmid, "hello");
                rids.push_back(stream.start(&actor, id, command.clone()).await);
                unacked.push_back((name, command));
            }
            stream.flush().await;
            let Some(rid) = rids.pop_front() else { return };
            let Some(answer) = stream.recv_reply(rid).await else { break };
            tokio::time::sleep(PAUSE).await;
            let (name, _) = unacked.pop_front().unwrap();
            let cmid = ClientMsgId::new(&name).unwrap();
            checker.lock().unwrap().acked(id, &actor.user, &cmid, &ack(answer));
        }
    }
}

/// Watches until all messages have been observed. After a disconnect, resumes from the last `ver`.
async fn observe(edge: Edge, id: ConversationId, name: String, checker: Shared) {
    let (mut last_ver, mut seen) = (0, 0);
    while seen < SENDERS * SENDS {
        let mut stream = edge.open(id.shard).await;
        stream.watch_again(id, last_ver).await;
        while seen < SENDERS * SENDS
            && let Some(frame) = stream.next().await
        {
            let deliveries = match frame {
                FromOwner::Feed { deliveries } => deliveries,
                FromOwner::Lagged { .. } => {
                    stream.watch_again(id, last_ver).await;
                    continue;
                }
                _ => continue,
            };
            for delivery in deliveries {
                assert_eq!(
                    delivery.change.ver,
                    last_ver + 1,
                    "{name}: gap or duplicate in the feed"
                );
                last_ver += 1;
                if let Some(message) = Observed::from_change(&delivery.change) {
                    seen += 1;
                    checker.lock().unwrap().observed(&name, id, &message);
                }
            }
        }
    }
    checker.lock().unwrap().complete(&name, id, 1);
}
