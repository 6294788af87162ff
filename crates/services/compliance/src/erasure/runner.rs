//! Works through a tenant's queue. A blocked task gives up its place and is retried later, so that
//! it never delays the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tasks::Backoff;
use tokio::time::{Instant, sleep};
use wire::command::Refusal;
use wire::service::LateJoin;
use wire::{ConversationId, TenantId};

use super::{job, restore};
use crate::Shared;
use crate::barrier::Blocked;
use crate::erasure_queue::{ErasureId, Queue};
use crate::jobs::{self, Job, Outcome};

pub(crate) const JOB: Job =
    Job { table: LateJoin::TABLE, run: |shared, tenant| Box::pin(run(shared, tenant)) };

const RUNNING_MAX: usize = 64;
/// Interval at which the queue is read while it has work.
const LIST_INTERVAL: Duration = Duration::from_millis(400);
/// Added to that interval for each task, which bounds the cost of reading a long queue.
const LIST_INTERVAL_PER_TASK: Duration = Duration::from_millis(1);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Erase(ErasureId),
    RemoveAgain(String, LateJoin),
    ReadLedger,
}

/// The state of a task between its attempts.
struct Attempts {
    due: Instant,
    backoff: Backoff,
    /// The conversations from which a blocked erasure has already deleted the user's messages.
    visited: BTreeSet<ConversationId>,
}

/// Runs until the queue is empty.
async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let queue = Queue::new(&shared, &tenant);
    // A running task has no value.
    let mut tasks = BTreeMap::from([(Task::ReadLedger, Some(Attempts::new()))]);
    let mut running = FuturesUnordered::new();
    let mut listing = list(&queue, Duration::ZERO).boxed();
    loop {
        tokio::select! {
            listed = &mut listing => {
                let is_empty = listed.as_ref().is_ok_and(Vec::is_empty);
                if tasks.is_empty() && (is_empty || listed.is_err()) {
                    return listed.map(|_| None);
                }
                for task in listed.unwrap_or_default() {
                    tasks.entry(task).or_insert_with(|| Some(Attempts::new()));
                }
                let delay = LIST_INTERVAL + LIST_INTERVAL_PER_TASK * tasks.len() as u32;
                listing = list(&queue, delay).boxed();
            }
            Some((task, retry)) = running.next() => match retry {
                Some(attempts) => drop(tasks.insert(task, Some(attempts))),
                None => drop(tasks.remove(&task)),
            },
        }
        while running.len() < RUNNING_MAX
            && let Some((task, attempts)) = take_due(&mut tasks)
        {
            running.push(attempt(&shared, &tenant, task, attempts));
        }
    }
}

async fn list(queue: &Queue, delay: Duration) -> Result<Vec<Task>, Refusal> {
    sleep(delay).await;
    let (jobs, joins) = tokio::try_join!(queue.jobs.all(), queue.late_joins(None))?;
    let joins = joins.into_iter().map(|(key, join)| Task::RemoveAgain(key, join));
    Ok(jobs.into_iter().map(|(id, _)| Task::Erase(id)).chain(joins).collect())
}

/// Marks the task that has been due for longest as running.
fn take_due(tasks: &mut BTreeMap<Task, Option<Attempts>>) -> Option<(Task, Attempts)> {
    let waiting = tasks.iter_mut().filter_map(|(task, it)| Some((it.as_ref()?.due, task, it)));
    let (due, task, attempts) = waiting.min_by_key(|(due, ..)| *due)?;
    Some((task.clone(), attempts.take_if(|_| due <= Instant::now())?))
}

/// Runs a task once. The result has its new state if it must be retried.
fn attempt<'a>(
    shared: &'a Shared,
    tenant: &'a TenantId,
    task: Task,
    mut attempts: Attempts,
) -> BoxFuture<'a, (Task, Option<Attempts>)> {
    Box::pin(async move {
        let work = match &task {
            Task::Erase(id) => job::resume(shared, tenant, id, &mut attempts.visited).boxed(),
            Task::RemoveAgain(key, join) => job::remove_again(shared, tenant, key, join).boxed(),
            Task::ReadLedger => restore::after_failover(shared, tenant).boxed(),
        };
        let Err(Blocked { refusal, .. }) = work.await else { return (task, None) };
        jobs::report(JOB.table, tenant, &refusal);
        attempts.due = Instant::now() + attempts.backoff.next_pause();
        (task, shared.context.world.tenancy(tenant).map(|_| attempts))
    })
}

impl Attempts {
    fn new() -> Self {
        let backoff = Backoff::new(LIST_INTERVAL, Duration::from_secs(5));
        Self { due: Instant::now(), backoff, visited: BTreeSet::new() }
    }
}
