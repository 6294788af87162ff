//! The `push-retries` consumer. Each write to a user's retry queue appears as a change in the log
//! and sets a timer here. The cursor stays at that change, so the next owner sets the same timer.
//! Each attempt rewrites the retry queue, which lets the cursor advance. No table is polled.
//! Deferred pushes, digests and address transfers have timers of the same kind.
//!
//! This consumer has its own cursor, because a shared cursor that waits for minutes would repeat
//! all other pushes after a crash.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use service::pools::queue;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::clock::unix_ms;
use tokio::sync::mpsc;
use wire::ConversationId;
use wire::change::Stored;
use wire::command::Actor;

use crate::config::Budget;
use crate::digest::pending::Pending;
use crate::hold::{Hold, Holds};
use crate::recipient::Recipient;
use crate::retry_queue::RetryQueue;
use crate::shared::{Shared, abandon};
use crate::transfers::{self, Transfers};
use crate::user_state::UserState;
use crate::{delivery, digest, stalled};

const TICK: Duration = Duration::from_millis(500);
/// Frames within this interval share a hold, so that the open holds can span the longest backoff.
const HOLD_MS: u64 = 10_000;
/// Maximum number of timers per shard, and (below) of writes queued for the timer
/// task. At either limit, the consumer falls behind.
const TIMERS_MAX: usize = 262_144;
const WRITES_MAX: usize = 256;

/// A user's stream and one of its entries.
type Key = (ConversationId, Job);
/// The timer is `None` if the entry has no waiting work.
type Write = (Key, Option<Timer>);

/// An entry of a user's table that can have a timer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Job {
    Retry,
    Deferred,
    Digest,
    Transfer,
}

impl Job {
    pub(crate) const ALL: [Self; 4] = [Self::Retry, Self::Deferred, Self::Digest, Self::Transfer];

    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Retry => RetryQueue::KEY,
            Self::Deferred => UserState::KEY,
            Self::Digest => Pending::KEY,
            Self::Transfer => Transfers::KEY,
        }
    }
}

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

#[boxed_async]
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
            let Some(stored) = change.event.stored() else { continue };
            let job = Job::ALL.into_iter().find(|job| stored.key == job.key());
            let Some(job) = job.filter(|_| stored.table.is_empty()) else { continue };
            let (hold, _) =
                frame_hold.get_or_insert_with(|| self.holds.acquire(frame.ts_ms / HOLD_MS, tasks));
            let writes = self.writes.get_or_insert_with(|| {
                let (writes, receiver) = queue::channel("push_retry_writes", WRITES_MAX);
                tasks.spawn_until_stop("push retries", run(self.shared.clone(), receiver));
                writes
            });
            let timer = Timer::new(job, stored, self.shared.config.budget, hold);
            let write = ((change.conversation, job), timer);
            if writes.send(write).await.is_err() && !tasks.is_stopping() {
                return Err(ConsumerError::Failed("the retry task panicked".into()));
            }
        }
        Ok(frame_hold.map_or(Done::Now, |(_, done)| done))
    }
}

impl Timer {
    fn new(job: Job, stored: &Stored, budget: Budget, hold: &Hold) -> Option<Self> {
        let value = stored.value.as_ref()?;
        let (due_ms, user) = match job {
            Job::Retry => {
                let queue: RetryQueue = serde_json::from_slice(value).ok()?;
                (queue.due_ms()?, queue.user)
            }
            Job::Deferred => {
                let state: UserState = serde_json::from_slice(value).ok()?;
                (state.next_deferred(budget)?.0, state.user?)
            }
            Job::Digest => {
                let pending: Pending = serde_json::from_slice(value).ok()?;
                (pending.due_ms?, pending.user)
            }
            Job::Transfer => {
                let transfers: Transfers = serde_json::from_slice(value).ok()?;
                (transfers.due_ms, transfers.user)
            }
        };
        let actor = Actor { tenant: stored.tenant.clone(), user, device: None };
        Some(Self { actor, due_ms, _hold: hold.clone() })
    }

    /// Performs the work that is due. The entry is read again, so a stale timer is harmless.
    async fn fire(self, shared: Arc<Shared>, key: Key) -> Key {
        let (permits, job) = (shared.permits(&self.actor.tenant), key.1);
        let permits = if job == Job::Digest { permits.digests } else { permits.retries };
        let permit = permits.acquire_owned().await;
        let recipient = Recipient::new(shared, self.actor.clone());
        let now_ms = self.due_ms.max(unix_ms());
        let work = match job {
            Job::Retry => delivery::retry(&recipient, now_ms).boxed(),
            Job::Deferred => delivery::send_deferred(&recipient, now_ms).boxed(),
            Job::Digest => digest::send(&recipient, now_ms).boxed(),
            Job::Transfer => transfers::retry(&recipient, now_ms).boxed(),
        };
        let result =
            stalled::run(&recipient.shared.stalled, self.actor.clone(), permit, work).await;
        result.unwrap_or_else(|refusal| abandon(&refusal));
        key
    }
}

async fn run(shared: Arc<Shared>, mut writes: mpsc::Receiver<Write>) {
    let mut timers = HashMap::<Key, Timer>::new();
    // Run only one attempt per entry at a time. Otherwise, a push could be sent twice.
    let (mut busy, mut running) = (HashSet::new(), FuturesUnordered::new());
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    while !writes.is_closed() {
        tokio::select! {
            write = writes.recv(), if timers.len() + busy.len() < TIMERS_MAX => match write {
                Some((key, Some(timer))) => drop(timers.insert(key, timer)),
                Some((key, None)) => drop(timers.remove(&key)),
                None => return,
            },
            Some(key) = running.next() => {
                busy.remove(&key);
            }
            _ = ticks.tick(), if !timers.is_empty() => {
                let now_ms = unix_ms();
                let due = timers.extract_if(|key, it| it.due_ms <= now_ms && busy.insert(*key));
                running.extend(due.map(|(key, timer)| timer.fire(shared.clone(), key)));
            }
        }
    }
}
