//! Tests cores on the embedded store: after a full stop, they recover from the disk alone.

use super::edge::{ack, actor, send};
use super::harness::{Harness, ONE, THREE, node};

/// Number of sends per run, which exceeds a conversation's in-memory deduplication window.
const SENDS_PER_RUN: usize = 700;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cores_recover_from_the_disk_after_a_full_restart() {
    let dir = tempfile::tempdir().unwrap();
    for (world, runs) in [(ONE, 3), (THREE, 2)] {
        let dir = dir.path().join(runs.to_string());
        let mut id = None;
        for incarnation in 0..runs {
            let mut harness = Harness::on_disk(world, &dir);
            harness.add_all();
            harness.wait_for_owners().await;
            let edge = harness.edge(&node("r1/edge/1"));
            let ann = actor("demo", "ann");
            let id = match id {
                Some(id) => id,
                None => {
                    let new = edge.group_in(harness.shard(1, 0));
                    edge.create(&ann, new, &[]).await;
                    *id.insert(new)
                }
            };
            let mut stream = edge.open(id.shard).await;
            // Resend the messages of all earlier runs, then send new ones.
            for n in 0..(incarnation + 1) * SENDS_PER_RUN {
                stream.start(&ann, id, send(&format!("m-{n}"), "x")).await;
            }
            stream.flush().await;
            let acks: Vec<_> = stream
                .recv_replies((incarnation + 1) * SENDS_PER_RUN)
                .await
                .into_values()
                .map(ack)
                .collect();
            for (n, ack) in acks.iter().enumerate() {
                // Account for the extra messages sent at the end of each run.
                let seq = n + 1 + (SENDS_PER_RUN + 1) * (n / SENDS_PER_RUN);
                assert_eq!(
                    (ack.seq, ack.duplicate),
                    (seq as u64, n < incarnation * SENDS_PER_RUN),
                    "message {n} in incarnation {incarnation}"
                );
            }
            // Send one message twice in a single batch, further apart than the in-memory
            // deduplication window.
            let twice = format!("twice-{incarnation}");
            let first = stream.start(&ann, id, send(&twice, "x")).await;
            for n in 0..SENDS_PER_RUN {
                stream.start(&ann, id, send(&format!("{twice}-{n}"), "x")).await;
            }
            let last = stream.start(&ann, id, send(&twice, "x")).await;
            stream.flush().await;
            let answers = stream.recv_replies(SENDS_PER_RUN + 2).await;
            let (first, retried) = (ack(answers[&first].clone()), ack(answers[&last].clone()));
            assert_eq!((retried.seq, first.duplicate, retried.duplicate), (first.seq, false, true));
            for node in harness.cores.keys().cloned().collect::<Vec<_>>() {
                harness.kill(&node);
            }
        }
    }
}
