//! The schedule of the device's background work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use wire::ConversationId;

/// Maximum number of the core's jobs that run at once.
const RUNNING_MAX: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Core(e2ee::Job),
    /// Sends the receipts of a conversation. It rarely needs a request, so it does not wait for
    /// jobs that may be stuck on an unavailable home.
    Acknowledge(ConversationId),
}

/// Each task waits at most once, so the user's conversations bound their number.
#[derive(Default)]
pub(super) struct Jobs {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    due: BTreeMap<Task, Instant>,
    running: BTreeSet<Task>,
}

impl State {
    fn earliest(&self) -> Option<(Instant, Task)> {
        let has_room = self.running.len() < RUNNING_MAX;
        let startable = self.due.iter().filter(|(task, _)| {
            (has_room || matches!(task, Task::Acknowledge(_))) && !self.running.contains(task)
        });
        startable.min_by_key(|(_, at)| **at).map(|(task, at)| (*at, task.clone()))
    }
}

impl Jobs {
    /// Runs `task` after `delay`, or earlier if it is already scheduled.
    pub(super) fn schedule(&self, task: Task, delay: Duration) {
        let at = Instant::now() + delay;
        self.state.lock().due.entry(task).and_modify(|due| *due = at.min(*due)).or_insert(at);
        self.changed.notify_one();
    }

    /// Waits for a task to start. It counts as running until [`Self::finish`]. Cancel safe.
    pub(super) async fn next(&self) -> Task {
        loop {
            let earliest = self.state.lock().earliest();
            match earliest {
                Some((at, task)) if at <= Instant::now() => {
                    let mut state = self.state.lock();
                    state.due.remove(&task);
                    state.running.insert(task.clone());
                    return task;
                }
                Some((at, _)) => _ = timeout_at(at, self.changed.notified()).await,
                None => self.changed.notified().await,
            }
        }
    }

    pub(super) fn finish(&self, task: &Task) {
        self.state.lock().running.remove(task);
        self.changed.notify_one();
    }
}
