//! Works through a tenant's queue. A blocked task gives up its place and is retried later, so that
//! it never delays the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;
use wire::TenantId;
use wire::command::Refusal;
use wire::service::LateJoin;

use super::job;
use crate::erasure_queue::{ErasureId, Queue};
use crate::jobs::{self, Job, Outcome};
use crate::{Shared, restores};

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
}

/// Runs until the queue is empty.
async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let queue = Queue::new(&shared, &tenant);
    let permits = Semaphore::new(RUNNING_MAX);
    let mut tasks = BTreeSet::new();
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
                    if tasks.insert(task.clone()) {
                        running.push(complete(&shared, &tenant, task, &permits).boxed());
                    }
                }
                let delay = LIST_INTERVAL + LIST_INTERVAL_PER_TASK * tasks.len() as u32;
                listing = list(&queue, delay).boxed();
            }
            Some(task) = running.next() => {
                tasks.remove(&task);
            }
        }
    }
}

async fn list(queue: &Queue, delay: Duration) -> Result<Vec<Task>, Refusal> {
    sleep(delay).await;
    let (jobs, joins) = tokio::try_join!(queue.jobs.all(), queue.late_joins(None))?;
    let joins = joins.into_iter().map(|(key, join)| Task::RemoveAgain(key, join));
    Ok(jobs.into_iter().map(|(id, _)| Task::Erase(id)).chain(joins).collect())
}

/// Retries a task until it succeeds, and returns it. Holds a permit only during an attempt.
async fn complete(shared: &Shared, tenant: &TenantId, task: Task, permits: &Semaphore) -> Task {
    // The conversations from which a blocked erasure has already deleted the user's messages.
    let visited = Mutex::new(BTreeSet::new());
    let attempt = || async {
        restores::replayed(shared, tenant).await?;
        let (_permit, mut visited) = (permits.acquire().await, visited.lock().await);
        let work = match &task {
            Task::Erase(id) => job::resume(shared, tenant, id, &mut visited).boxed(),
            Task::RemoveAgain(key, join) => job::remove_again(shared, tenant, key, join).boxed(),
        };
        work.await.map_err(Refusal::from)
    };
    jobs::retry(shared, LateJoin::TABLE, tenant, attempt).await;
    task
}
