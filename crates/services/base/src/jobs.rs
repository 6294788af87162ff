//! Runs the services' deferred work. See `docs/internals/background-work.md`.
//!
//! A [`Job`] finds its pending work in durable state, so it needs no queue and survives a restart.
//! Two nodes may briefly run the same job, and a run may be dropped at any await point, so every step
//! must be idempotent.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use parking_lot::Mutex;
use tasks::{Backoff, Tasks};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// The default pauses between failed runs.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// When a job runs next.
#[derive(Clone, Copy, Debug)]
pub enum Next {
    /// When it is woken.
    Idle,
    /// After this time, or when it is woken.
    After(Duration),
    /// After a pause that grows with each consecutive failure. Waking it does not shorten that.
    Retry,
}

#[boxed_async]
pub trait Job: Send + 'static {
    /// Does all pending work, and reports its own failures.
    async fn run(&mut self) -> Next;

    fn backoff(&self) -> Backoff {
        BACKOFF
    }
}

/// Runs a job at `next`, and from then on as it requests, until the node stops. `wake` stores one
/// notification, so work that is added during a run causes another.
pub async fn repeat(mut job: impl Job, mut next: Next, wake: Arc<Notify>) {
    let mut backoff = job.backoff();
    loop {
        match next {
            Next::Idle => wake.notified().await,
            Next::After(delay) => _ = tokio::time::timeout(delay, wake.notified()).await,
            Next::Retry => backoff.pause().await,
        }
        next = job.run().await;
        if !matches!(next, Next::Retry) {
            backoff.reset();
        }
    }
}

/// Runs a job that nothing wakes, first after `delay`.
pub fn sweep(tasks: &Tasks, name: &'static str, delay: Duration, job: impl Job) {
    tasks.spawn_until_stop(name, repeat(job, Next::After(delay), Arc::default()));
}

/// The jobs that the writes of one shard wake, by key. Dropping it stops them, so a consumer that
/// owns one runs its jobs for exactly one term.
pub struct Scheduler<K> {
    tasks: Tasks,
    name: &'static str,
    running: Mutex<HashMap<K, Running>>,
}

struct Running {
    wake: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl<K: Eq + Hash> Scheduler<K> {
    #[must_use]
    pub fn new(tasks: &Tasks, name: &'static str) -> Self {
        Self { tasks: tasks.clone(), name, running: Mutex::default() }
    }

    /// Wakes a job. Calls `create` if it has not run in this term.
    pub fn wake<J: Job>(&self, key: K, create: impl FnOnce() -> J) {
        let mut all = self.running.lock();
        let running = all.entry(key).or_insert_with(|| {
            let wake = Arc::new(Notify::new());
            let task = repeat(create(), Next::Idle, wake.clone());
            let task = self.tasks.spawn_until_stop(self.name, task);
            Running { wake, _task: AbortOnDropHandle::new(task) }
        });
        running.wake.notify_one();
    }
}
