//! Tests that a faulty consumer only lags and does not otherwise affect its shard.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::{Consumer, ConsumerContext, ConsumerError, Consumers, Done};
use conversation::log::LogFrame;
use hearth_core_region::ConsumerStatus;
use tokio::sync::watch;
use tokio::time::Instant;

use super::edge::{actor, send};
use super::harness::{DEADLINE, Harness, ONE, eventually, node};

/// More frames than a shard's ring buffer holds.
const SENDS: usize = 400;

/// The way in which a consumer misbehaves while the fault is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Stalls,
    Panics,
    Fails,
    /// Accepts frames but never finishes one.
    NeverDone,
    IsSlow,
}

struct Faulty {
    name: &'static str,
    fault: Fault,
    is_on: watch::Receiver<bool>,
    /// The slots of the frames that have been processed.
    seen: Arc<Mutex<Vec<u64>>>,
    has_panicked: Arc<AtomicBool>,
}

#[boxed_async]
impl Consumer for Faulty {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let is_on = *self.is_on.borrow();
        let mut enabled = self.is_on.clone();
        let (seen, slot) = (self.seen.clone(), frame.slot.0);
        match self.fault {
            Fault::Stalls => {
                let _ = enabled.wait_for(|enabled| !enabled).await;
            }
            Fault::Panics if is_on && slot > 3 => {
                self.has_panicked.store(true, Ordering::Relaxed);
                panic!("fault injected by the test")
            }
            Fault::Fails if is_on && slot > 3 => {
                return Err(ConsumerError::Failed("fault injected by the test".into()));
            }
            Fault::NeverDone => {
                return Ok(Done::When(Box::pin(async move {
                    let _ = enabled.wait_for(|enabled| !enabled).await;
                    seen.lock().unwrap().push(slot);
                    Ok(())
                })));
            }
            Fault::IsSlow if is_on => tokio::time::sleep(Duration::from_millis(50)).await,
            Fault::Panics | Fault::Fails | Fault::IsSlow => {}
        }
        seen.lock().unwrap().push(slot);
        Ok(Done::Now)
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_panicking_failing_or_slow_consumer_lags_without_delaying_acks() {
    let (enabled_tx, enabled) = watch::channel(true);
    let faults = [
        ("still", Fault::Stalls),
        ("panics", Fault::Panics),
        ("fails", Fault::Fails),
        ("open", Fault::NeverDone),
        ("slow", Fault::IsSlow),
    ];
    let has_panicked = Arc::<AtomicBool>::default();
    let seen = faults.map(|_| Arc::<Mutex<Vec<u64>>>::default());
    let mut consumers = Consumers::new();
    for ((name, fault), seen) in faults.into_iter().zip(&seen) {
        let (seen, is_on, has_panicked) = (seen.clone(), enabled.clone(), has_panicked.clone());
        consumers = consumers.with(move || Faulty {
            name,
            fault,
            is_on: is_on.clone(),
            seen: seen.clone(),
            has_panicked: has_panicked.clone(),
        });
    }
    let mut harness = Harness::empty(ONE);
    harness.consumers = consumers;
    let owner = node("r1/core/1");
    harness.add(&owner);
    let shard = harness.shard(1, 0);
    harness.owner(&shard).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let id = edge.group_in(shard);
    edge.create(&ann, id, &[]).await;

    // Send one message per frame, to produce many frames.
    let mut stream = edge.open(shard).await;
    let started_at = Instant::now();
    for n in 0..SENDS {
        let reply = stream.command(&ann, id, send(&format!("m-{n}"), "x")).await;
        reply.expect("the stream is open").expect("acknowledged");
    }
    assert!(started_at.elapsed() < DEADLINE, "acks waited for a consumer");
    let committed = harness.status(&owner, &shard).committed;
    assert!(committed > SENDS as u64);

    let status = |harness: &Harness, name: &str| -> Option<ConsumerStatus> {
        let consumers = harness.status(&owner, &shard).consumers;
        consumers.into_iter().find(|consumer| consumer.name == name)
    };
    for (name, _) in faults {
        eventually("each consumer to report its lag", || {
            status(&harness, name).filter(|status| status.lag_frames > 50)
        })
        .await;
    }
    for name in ["panics", "fails"] {
        eventually("the failure to be reported", || {
            status(&harness, name).filter(|status| status.is_failing)
        })
        .await;
    }
    assert!(has_panicked.load(Ordering::Relaxed));
    assert_eq!(harness.cores[&owner].core.status().panicked, [""; 0], "the core is healthy");

    enabled_tx.send_replace(false);
    for ((name, _), seen) in faults.into_iter().zip(seen) {
        eventually("each consumer to catch up", || {
            status(&harness, name).filter(|status| status.lag_frames == 0 && !status.is_failing)
        })
        .await;
        let mut slots = seen.lock().unwrap().clone();
        slots.sort_unstable();
        slots.dedup();
        let all: Vec<u64> = (0..committed).collect();
        assert_eq!(slots, all, "{name} has seen every frame");
    }
}
