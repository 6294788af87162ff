//! Runs the independent steps of a job concurrently, so that a slow or failing one delays no other.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use wire::TenantId;
use wire::command::Refusal;
use wire::service::CallHead;

use crate::{Shared, jobs};

/// The interval at which a job looks for new and obsolete steps while any step is running.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Run<K> =
    for<'a> fn(&'a Arc<Shared>, &'a TenantId, &'a K) -> BoxFuture<'a, Result<(), Refusal>>;

/// The running steps of one job. Dropping it cancels them.
pub(crate) struct Steps<K> {
    job: &'static str,
    run: Run<K>,
    running: HashMap<K, AbortOnDropHandle<()>>,
    finished: Arc<Notify>,
}

impl<K: Clone + Eq + Hash + Send + Sync + 'static> Steps<K> {
    pub(crate) fn new(job: &'static str, run: Run<K>) -> Self {
        Self { job, run, running: HashMap::new(), finished: Arc::default() }
    }

    /// Starts the steps that are due and cancels all others. Returns when the caller should
    /// determine them again.
    pub(crate) async fn drive(&mut self, shared: &Arc<Shared>, tenant: &TenantId, due: Vec<K>) {
        self.running.retain(|step, task| due.contains(step) && !task.is_finished());
        for step in due {
            if !self.running.contains_key(&step) {
                let task = self.spawn(shared, tenant.clone(), step.clone());
                self.running.insert(step, task);
            }
        }
        // A timeout is not an error here.
        let _ = tokio::time::timeout(POLL_INTERVAL, self.finished.notified()).await;
    }

    fn spawn(&self, shared: &Arc<Shared>, tenant: TenantId, step: K) -> AbortOnDropHandle<()> {
        let (job, run, finished) = (self.job, self.run, self.finished.clone());
        let (tasks, shared) = (&shared.context.tasks, shared.clone());
        AbortOnDropHandle::new(tasks.spawn_until_stop("compliance step", async move {
            jobs::retry(&shared, job, &tenant, || run(&shared, &tenant, &step)).await;
            finished.notify_one();
        }))
    }
}

/// Calls an operation in every region of the tenant's zone, even if it fails in one of them.
pub(crate) async fn call_everywhere(
    shared: &Shared,
    tenant: &TenantId,
    operation: &str,
    path: Vec<String>,
) -> Result<(), Refusal> {
    let context = &shared.context;
    let head = CallHead { path, ..CallHead::new("compliance", operation, tenant.clone()) };
    let regions = context.world.zone_of(tenant).map_or(Vec::new(), |zone| zone.regions.clone());
    let call =
        |region| context.call(CallHead { region: Some(region), ..head.clone() }, service::body(""));
    join_all(regions.into_iter().map(call)).await.into_iter().try_for_each(|reply| reply.map(drop))
}
