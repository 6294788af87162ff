//! Supervised tasks. Each task has a name, and its panic is logged, counted and recorded. The tasks
//! of a component shut down together, within a deadline.
//!
//! A component owns one [`Tasks`] and lists its panics in its status, so that `/readyz` reports
//! them. The owner of several components stops them one at a time, in the order in which work flows
//! through them.

use std::any::Any;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, CatchUnwind};
use parking_lot::Mutex;
use pin_project_lite::pin_project;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;

/// Time allowed for killed tasks to reach their next await point, where they are dropped.
const KILL_GRACE: Duration = Duration::from_millis(500);

/// The tasks of one component. Clones refer to the same set of tasks.
#[derive(Clone, Debug)]
pub struct Tasks(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    component: &'static str,
    tracker: TaskTracker,
    phase: AtomicU8,
    stop: CancellationToken,
    kill: CancellationToken,
    panicked: Mutex<Vec<&'static str>>,
}

/// Values of [`Inner::phase`], which only increases.
const RUNNING: u8 = 0;
const STOPPING: u8 = 1;
const KILLED: u8 = 2;

/// The outcome of [`Tasks::stop`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// All tasks finished before the deadline.
    InTime,
    /// This many tasks missed the deadline and were dropped at an await point.
    Dropped(usize),
    /// This many tasks neither finished nor reached an await point. They end with the runtime.
    Stuck(usize),
}

impl Tasks {
    /// Creates an empty task set for the named component.
    #[must_use]
    pub fn new(component: &'static str) -> Self {
        Self(Arc::new(Inner {
            component,
            tracker: TaskTracker::new(),
            phase: AtomicU8::new(RUNNING),
            stop: CancellationToken::new(),
            kill: CancellationToken::new(),
            panicked: Mutex::default(),
        }))
    }

    /// Spawns a task that is expected to finish on its own after the [`Tasks::stopping`] token is
    /// cancelled.
    ///
    /// A panic in the task is logged, counted in `hearth_task_panics_total` and recorded
    /// ([`Tasks::panicked`]). Tasks spawned during shutdown still run, and the shutdown waits for
    /// them too.
    pub fn spawn<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(KILLED, name, Box::pin(task))
    }

    /// Like [`Tasks::spawn`], but the task is dropped at its next await point when shutdown begins.
    pub fn spawn_until_stop<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(STOPPING, name, Box::pin(task))
    }

    /// Like [`Tasks::spawn`], but saves an allocation at the cost of compile time. For sessions and
    /// for tasks that are spawned per message.
    pub fn spawn_unboxed<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_until(KILLED, name, task)
    }

    /// Combines [`Tasks::spawn_unboxed`] and [`Tasks::spawn_until_stop`].
    pub fn spawn_unboxed_until_stop<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_until(STOPPING, name, task)
    }

    /// Not generic, so that all boxed tasks share one copy of tokio's task machinery.
    fn spawn_boxed(
        &self,
        until: u8,
        name: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> JoinHandle<()> {
        self.spawn_until(until, name, task)
    }

    fn spawn_until<F>(&self, until: u8, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let token = if until == KILLED { &self.0.kill } else { &self.0.stop };
        self.0.tracker.spawn(Supervised {
            ended: token.clone().cancelled_owned(),
            registered: false,
            until,
            name,
            tasks: self.clone(),
            task: AssertUnwindSafe(task).catch_unwind(),
        })
    }

    /// Returns a token that is cancelled when shutdown begins. It is a child token, so it is safe
    /// to pass to other code: cancelling it stops no other task.
    #[must_use]
    pub fn stopping(&self) -> CancellationToken {
        self.0.stop.child_token()
    }

    /// Returns whether shutdown has begun.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.phase.load(Ordering::Acquire) != RUNNING
    }

    /// Returns the names of the tasks that have panicked, oldest first. A component with a panicked
    /// task is not ready.
    #[must_use]
    pub fn panicked(&self) -> Vec<&'static str> {
        self.0.panicked.lock().clone()
    }

    /// Returns the number of running tasks.
    #[must_use]
    pub fn running(&self) -> usize {
        self.0.tracker.len()
    }

    /// Signals the tasks to stop, without waiting for them.
    pub fn begin_stop(&self) {
        self.0.phase.fetch_max(STOPPING, Ordering::AcqRel);
        self.0.stop.cancel();
        self.0.tracker.close();
    }

    /// Signals the tasks to stop, waits for them until the deadline, then drops the rest. Takes at
    /// most `deadline` plus half a second. Dropping the future does not withdraw the signal.
    pub async fn stop(&self, deadline: Duration) -> Stopped {
        self.begin_stop();
        let tracker = &self.0.tracker;
        if tokio::time::timeout(deadline, tracker.wait()).await.is_ok() {
            return Stopped::InTime;
        }
        let late = tracker.len();
        self.kill();
        let dropped = tokio::time::timeout(KILL_GRACE, tracker.wait()).await;
        let stuck = tracker.len();
        let component = self.0.component;
        tracing::warn!(component, late, stuck, "tasks did not stop in time, dropping them");
        if dropped.is_ok() { Stopped::Dropped(late) } else { Stopped::Stuck(stuck) }
    }

    /// Drops every task at its next await point, as if the machine had failed. No task observes a
    /// stop signal first.
    pub fn kill(&self) {
        self.0.phase.store(KILLED, Ordering::Release);
        self.0.kill.cancel();
        self.0.stop.cancel();
        self.0.tracker.close();
    }

    fn report_panic(&self, task: &'static str, payload: &(dyn Any + Send)) {
        let why = payload
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("no message");
        let component = self.0.component;
        tracing::error!(component, task, why, "task panicked");
        metrics::counter!("hearth_task_panics_total", "component" => component).increment(1);
        self.0.panicked.lock().push(task);
    }
}

pin_project! {
    // A hand-written future, because an async block would store the task twice, and a session's
    // task accounts for most of the session's memory.
    struct Supervised<F> {
        #[pin]
        task: CatchUnwind<AssertUnwindSafe<F>>,
        #[pin]
        ended: WaitForCancellationFutureOwned,
        registered: bool,
        until: u8,
        name: &'static str,
        tasks: Tasks,
    }
}

impl<F: Future<Output = ()>> Future for Supervised<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Polling the token takes a lock that all tasks share. A task's waker never changes, so one
        // poll is enough: the token wakes the task, and the phase gives the reason.
        if !*this.registered {
            *this.registered = true;
            if this.ended.poll(cx).is_ready() {
                return Poll::Ready(());
            }
        }
        if this.tasks.0.phase.load(Ordering::Acquire) >= *this.until {
            return Poll::Ready(());
        }
        if let Err(payload) = ready!(this.task.poll(cx)) {
            this.tasks.report_panic(this.name, &*payload);
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests;
