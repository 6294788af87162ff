//! Runs each tenant's background jobs. A job runs where the log of its table is consumed, so it
//! follows takeovers and needs no polling. Two nodes may briefly run the same job, and a run may be
//! dropped at any await point, so every step must be idempotent.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::future::BoxFuture;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::Backoff;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use wire::TenantId;
use wire::command::Refusal;

use crate::Shared;

/// The result of one run: the delay until the next, or `None` to wait for a write to the table. A
/// failed run is retried with a backoff.
pub(crate) type Outcome = Result<Option<Duration>, Refusal>;

/// A job that runs at the start of each term and after each write to its table.
pub(crate) struct Job {
    /// The name of the tenant's table. A name that ends with `/` matches all segments of a journal.
    pub(crate) table: &'static str,
    pub(crate) run: fn(Arc<Shared>, TenantId) -> BoxFuture<'static, Outcome>,
}

impl Job {
    fn watches(&self, table: &str) -> bool {
        table == self.table || (self.table.ends_with('/') && table.starts_with(self.table))
    }

    async fn repeat(&self, shared: Arc<Shared>, tenant: TenantId, written: Arc<Notify>) {
        let mut delay = None;
        loop {
            match delay {
                Some(delay) => drop(tokio::time::timeout(delay, written.notified()).await),
                None => written.notified().await,
            }
            let run = || (self.run)(shared.clone(), tenant.clone());
            delay = retry(&shared, self.table, &tenant, run).await.flatten();
        }
    }
}

/// Repeats an attempt with a backoff until it succeeds. Returns `None` if the tenant is removed.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Refusal>>>(
    shared: &Shared,
    job: &'static str,
    tenant: &TenantId,
    attempt: impl Fn() -> F,
) -> Option<T> {
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
    while shared.context.world.tenancy(tenant).is_some() {
        match attempt().await {
            Ok(value) => return Some(value),
            Err(error) => report(job, tenant, &error),
        }
        backoff.pause().await;
    }
    None
}

/// Counts and logs a failed run of a job.
pub(crate) fn report(job: &'static str, tenant: &TenantId, error: &Refusal) {
    let job = job.trim_end_matches('/');
    metrics::counter!("hearth_compliance_job_failures_total", "job" => job).increment(1);
    if error.code.is_retryable() {
        tracing::debug!(%tenant, job, %error, "compliance job is blocked, retrying");
    } else {
        tracing::warn!(%tenant, job, %error, "compliance job failed, retrying");
    }
}

/// Runs the jobs of one shard during one term.
pub(crate) struct Scheduler {
    shared: Arc<Shared>,
    jobs: &'static [Job],
    /// Keyed by tenant and index into `jobs`.
    running: HashMap<(TenantId, usize), Running>,
}

struct Running {
    written: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Scheduler {
    pub(crate) fn new(shared: Arc<Shared>, jobs: &'static [Job]) -> Self {
        Self { shared, jobs, running: HashMap::new() }
    }

    fn wake(&mut self, tenant: &TenantId, is_due: impl Fn(&Job) -> bool) {
        for (index, job) in self.jobs.iter().enumerate().filter(|(_, job)| is_due(job)) {
            let running = self.running.entry((tenant.clone(), index)).or_insert_with(|| {
                let written = Arc::new(Notify::new());
                let task = job.repeat(self.shared.clone(), tenant.clone(), written.clone());
                let task = self.shared.context.tasks.spawn_until_stop("compliance job", task);
                Running { written, _task: AbortOnDropHandle::new(task) }
            });
            running.written.notify_one();
        }
    }
}

#[boxed_async]
impl Consumer for Scheduler {
    fn name(&self) -> &'static str {
        "compliance"
    }

    fn begin(&mut self, context: &ConsumerContext) {
        let world = self.shared.context.world.clone();
        for tenant in world.current_tenants() {
            self.wake(&tenant.id, |job| {
                world.table_id(&tenant.id, job.table).is_some_and(|id| id.shard == context.shard())
            });
        }
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        for change in &frame.changes {
            if let Some(stored) = change.event.stored() {
                self.wake(&stored.tenant, |job| job.watches(&stored.table));
            }
        }
        Ok(Done::Now)
    }
}
