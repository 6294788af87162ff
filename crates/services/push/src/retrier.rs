//! The `push-retries` consumer. Each write to a user's retry queue appears as a change in the log
//! and sets a timer here. The cursor stays at that change, so the next owner sets the same timer.
//! Each attempt rewrites the retry queue, which lets the cursor advance. No table is polled.
//!
//! This consumer has its own cursor, because a shared cursor that waits for minutes would repeat
//! all other pushes after a crash.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conversation::log::LogFrame;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::clock::unix_ms;
use tokio::sync::mpsc;
use wire::ConversationId;
use wire::change::{Event, Stored};
use wire::command::Actor;

use crate::delivery;
use crate::hold::{Hold, Holds};
use crate::recipient::Recipient;
use crate::retry_queue::RetryQueue;
use crate::shared::{Shared, abandon};

const TICK: Duration = Duration::from_millis(500);
/// Frames within this interval share a hold, so that the open holds can span the longest backoff.
const HOLD_MS: u64 = 10_000;
/// Maximum number of users per shard with a retry queue, and (below) of writes queued for the timer
/// task. At either limit, the consumer falls behind.
const TIMERS_MAX: usize = 262_144;
const WRITES_MAX: usize = 256;

/// A user's stream and its timer, which is `None` if the retry queue is empty.
type Write = (ConversationId, Option<Timer>);

pub(crate) struct Retrier {
    shared: Arc<Shared>,
    holds: Holds,
    /// Sender to the timer task. The task starts with the first write and ends when this sender is
    /// dropped.
    writes: Option<mpsc::Sender<Write>>,
}

struct Timer {
    actor: Actor,
    due_ms: u64,
    _hold: Hold,
}

impl Retrier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, holds: Holds::default(), writes: None }
    }
}

#[async_trait]
impl Consumer for Retrier {
    fn name(&self) -> &'static str {
        "push-retries"
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let (tasks, mut frame_hold) = (&self.shared.context.tasks, None);
        for change in &frame.changes {
            let Event::Stored(stored) = &change.event else { continue };
            if stored.key != RetryQueue::KEY || !stored.table.is_empty() {
                continue;
            }
            let (hold, _) =
                frame_hold.get_or_insert_with(|| self.holds.acquire(frame.ts_ms / HOLD_MS, tasks));
            let writes = self.writes.get_or_insert_with(|| {
                let (writes, receiver) = mpsc::channel(WRITES_MAX);
                tasks.spawn_until_stop("push retries", run(self.shared.clone(), receiver));
                writes
            });
            let write = (change.conversation, Timer::new(stored, hold));
            if writes.send(write).await.is_err() && !tasks.is_stopping() {
                return Err(ConsumerError::Failed("the retry task panicked".into()));
            }
        }
        Ok(frame_hold.map_or(Done::Now, |(_, done)| done))
    }
}

impl Timer {
    fn new(stored: &Stored, hold: &Hold) -> Option<Self> {
        let queue: RetryQueue = serde_json::from_slice(stored.value.as_ref()?).ok()?;
        let due_ms = queue.due_ms()?;
        let actor = Actor { tenant: stored.tenant.clone(), user: queue.user, device: None };
        Some(Self { actor, due_ms, _hold: hold.clone() })
    }

    /// Sends the due retries. The retry queue is read again, so a stale timer is harmless.
    async fn fire(self, shared: Arc<Shared>, stream: ConversationId) -> ConversationId {
        let _permit = shared.permits(&self.actor.tenant).retries.acquire_owned().await;
        let recipient = Recipient::new(shared, self.actor.clone());
        let retried = Box::pin(delivery::retry(&recipient, self.due_ms.max(unix_ms()))).await;
        retried.unwrap_or_else(|refusal| abandon(&refusal));
        stream
    }
}

async fn run(shared: Arc<Shared>, mut writes: mpsc::Receiver<Write>) {
    let mut timers = HashMap::<ConversationId, Timer>::new();
    // Run only one attempt per user at a time. Otherwise, a push could be sent twice.
    let (mut busy, mut running) = (HashSet::new(), FuturesUnordered::new());
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    while !writes.is_closed() {
        tokio::select! {
            write = writes.recv(), if timers.len() + busy.len() < TIMERS_MAX => match write {
                Some((stream, Some(timer))) => drop(timers.insert(stream, timer)),
                Some((stream, None)) => drop(timers.remove(&stream)),
                None => return,
            },
            Some(stream) = running.next() => {
                busy.remove(&stream);
            }
            _ = ticks.tick(), if !timers.is_empty() => {
                let now_ms = unix_ms();
                let due = timers.extract_if(|stream, it| it.due_ms <= now_ms && busy.insert(*stream));
                running.extend(due.map(|(stream, timer)| timer.fire(shared.clone(), stream)));
            }
        }
    }
}
