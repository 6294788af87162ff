//! Decides which writes wake each tenant's [jobs](service::jobs). A job runs where the log of its
//! table is consumed, so it follows takeovers and needs no polling.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use service::jobs::{BACKOFF, Next, Scheduler};
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tokio_util::task::AbortOnDropHandle;
use topology::World;
use wire::command::Refusal;
use wire::{Durability, ShardId, TenantId};

use crate::{Shared, zone_scan};

/// The result of one run: the delay until the next, or `None` to wait for a write to the table. A
/// failed run is retried with a backoff.
pub(crate) type Outcome = Result<Option<Duration>, Refusal>;

/// A job that runs after each write to its table and, from then on, at the start of each term.
pub(crate) struct Job {
    /// The name of the tenant's table. A name that ends with `/` matches all segments of a journal.
    pub(crate) table: &'static str,
    pub(crate) run: fn(Arc<Shared>, TenantId) -> BoxFuture<'static, Outcome>,
}

impl Job {
    fn watches(&self, table: &str) -> bool {
        table == self.table || (self.table.ends_with('/') && table.starts_with(self.table))
    }
}

type Run = dyn Fn(Arc<Shared>, TenantId) -> BoxFuture<'static, Outcome> + Send + Sync;

/// A job that runs while its tenant exists, and reports its failures.
pub(crate) struct TenantJob {
    name: &'static str,
    run: Box<Run>,
    shared: Arc<Shared>,
    tenant: TenantId,
    /// Whether this node has had the tenant in its world.
    is_known: bool,
}

impl TenantJob {
    pub(crate) fn new(
        name: &'static str,
        shared: Arc<Shared>,
        tenant: TenantId,
        run: impl Fn(Arc<Shared>, TenantId) -> BoxFuture<'static, Outcome> + Send + Sync + 'static,
    ) -> Self {
        Self { name, run: Box::new(run), shared, tenant, is_known: false }
    }
}

#[boxed_async]
impl service::jobs::Job for TenantJob {
    async fn run(&mut self) -> Next {
        let world = &self.shared.context.world;
        if !self.is_known {
            wait_for_tenant(world, &self.tenant).await;
            self.is_known = true;
        } else if world.tenancy(&self.tenant).is_none() {
            // The tenant has been removed.
            return Next::Idle;
        }
        match (self.run)(self.shared.clone(), self.tenant.clone()).await {
            Ok(delay) => delay.map_or(Next::Idle, Next::After),
            Err(error) => {
                report(self.name, &self.tenant, &error);
                Next::Retry
            }
        }
    }
}

/// A write can come from a node that has reloaded the world before this one.
async fn wait_for_tenant(world: &World, tenant: &TenantId) {
    let mut backoff = BACKOFF;
    while world.tenancy(tenant).is_none() {
        backoff.pause().await;
    }
}

/// Repeats an attempt with a backoff until it succeeds. Returns `None` if the tenant is removed.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Refusal>>>(
    shared: &Shared,
    job: &'static str,
    tenant: &TenantId,
    attempt: impl Fn() -> F,
) -> Option<T> {
    let mut backoff = BACKOFF;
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
pub(crate) struct JobConsumer {
    runs: Arc<Runs>,
    resuming: Option<AbortOnDropHandle<()>>,
}

struct Runs {
    shared: Arc<Shared>,
    jobs: &'static [Job],
    /// Keyed by tenant and index into `jobs`.
    scheduler: Scheduler<(TenantId, usize)>,
}

impl JobConsumer {
    pub(crate) fn new(shared: Arc<Shared>, jobs: &'static [Job]) -> Self {
        let scheduler = Scheduler::new(&shared.context.tasks, "compliance job");
        Self { runs: Arc::new(Runs { shared, jobs, scheduler }), resuming: None }
    }
}

impl Runs {
    fn wake(&self, tenant: &TenantId, is_due: impl Fn(&Job) -> bool) {
        for (index, job) in self.jobs.iter().enumerate().filter(|(_, job)| is_due(job)) {
            let create = || TenantJob::new(job.table, self.shared.clone(), tenant.clone(), job.run);
            self.scheduler.wake((tenant.clone(), index), create);
        }
    }

    /// Starts the shard's jobs whose tables have been written.
    async fn resume(self: Arc<Self>, shard: ShardId) {
        let tables: BTreeSet<_> = self.jobs.iter().map(|job| job.table).collect();
        let resuming: Vec<_> = tables.into_iter().map(|it| self.resume_table(shard, it)).collect();
        let context = &self.shared.context;
        let complete = async {
            if context.world.zone_table_id(shard.zone).is_some_and(|id| id.shard == shard) {
                let attempt = || zone_scan::complete_table_index(context, shard.zone);
                // Cannot fail, because every error is retried.
                _ = tasks::retry::forever(BACKOFF, |_: &Refusal| true, attempt).await;
            }
        };
        tokio::join!(join_all(resuming), complete);
    }

    async fn resume_table(&self, shard: ShardId, table: &str) {
        let context = &self.shared.context;
        let mut tenants = context.tenants_to_resume(shard.zone, table).await;
        while let Some(tenant) = tenants.next().await {
            if context.world.table_id(&tenant, table).is_some_and(|id| id.shard == shard) {
                self.wake(&tenant, |job| job.table == table);
            }
        }
    }
}

#[boxed_async]
impl Consumer for JobConsumer {
    fn name(&self) -> &'static str {
        "compliance"
    }

    fn begin(&mut self, context: &ConsumerContext) {
        // Single-region shards have no tables.
        if context.shard().durability == Durability::MultiRegion {
            let resume = self.runs.clone().resume(context.shard());
            let task = self.runs.shared.context.tasks.spawn_until_stop("resume jobs", resume);
            self.resuming = Some(AbortOnDropHandle::new(task));
        }
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        for stored in frame.changes.iter().filter_map(|change| change.event.stored()) {
            self.runs.wake(&stored.tenant, |job| job.watches(&stored.table));
        }
        Ok(Done::Now)
    }
}
