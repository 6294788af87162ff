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
use wire::{Durability, ShardId, TenantId, ZoneId};

use crate::{Shared, zone_scan};

/// The jobs of this table all run on the shard of the zone's table, so that they can share a scan.
pub(crate) const RETENTION_TABLE: &str = "retention";
/// The key in the zone's table that names the last tenant to write its [`RETENTION_TABLE`].
const RETENTION_KEY: &str = "retention/written";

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

struct TenantJob {
    job: &'static Job,
    shared: Arc<Shared>,
    tenant: TenantId,
    /// Whether this node has had the tenant in its world.
    is_known: bool,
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
        match (self.job.run)(self.shared.clone(), self.tenant.clone()).await {
            Ok(delay) => delay.map_or(Next::Idle, Next::After),
            Err(error) => {
                report(self.job.table, &self.tenant, &error);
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
            self.scheduler.wake((tenant.clone(), index), || TenantJob {
                job,
                shared: self.shared.clone(),
                tenant: tenant.clone(),
                is_known: false,
            });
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
            if shard_of(&context.world, &tenant, table) == Some(shard) {
                self.wake(&tenant, |job| job.table == table);
            }
        }
    }
}

/// Returns the shard that resumes the jobs of a table.
fn shard_of(world: &World, tenant: &TenantId, table: &str) -> Option<ShardId> {
    let id = if table == RETENTION_TABLE {
        world.zone_table_id(world.tenancy(tenant)?.zone)
    } else {
        world.table_id(tenant, table)
    };
    id.map(|id| id.shard)
}

/// Wakes the retention jobs of some tenants through the log of the zone's table.
async fn forward(
    shared: Arc<Shared>,
    zone: ZoneId,
    tenants: BTreeSet<TenantId>,
) -> Result<(), ConsumerError> {
    let table = shared.context.zone_table(zone);
    for tenant in &tenants {
        // Unlike `retry`, this includes a tenant that this node does not know yet.
        let mut backoff = BACKOFF;
        while let Err(error) = table.put(RETENTION_KEY, tenant).await {
            report(RETENTION_TABLE, tenant, &error);
            backoff.pause().await;
        }
    }
    Ok(())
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
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let (shared, zone) = (&self.runs.shared, context.shard().zone);
        let mut forwarded = BTreeSet::new();
        for change in &frame.changes {
            let Some(stored) = change.event.stored() else { continue };
            if stored.table == RETENTION_TABLE {
                forwarded.insert(stored.tenant.clone());
            } else if stored.key == RETENTION_KEY
                && shared.context.world.zone_table_id(zone) == Some(change.conversation)
                && let Ok(tenant) =
                    serde_json::from_slice(stored.value.as_deref().unwrap_or_default())
            {
                self.runs.wake(&tenant, |job| job.table == RETENTION_TABLE);
            } else {
                self.runs.wake(&stored.tenant, |job| job.watches(&stored.table));
            }
        }
        if forwarded.is_empty() {
            return Ok(Done::Now);
        }
        Ok(Done::When(Box::pin(forward(shared.clone(), zone, forwarded))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_job_waits_for_the_reload_that_adds_its_tenant() {
        let (mut world, updated) = (World::default_world(), World::default_world());
        world.tenants.remove(0);
        let added = &updated.tenants[0];
        let mut waiting = std::pin::pin!(wait_for_tenant(&world, &added.id));
        assert!(tokio::time::timeout(Duration::from_secs(600), &mut waiting).await.is_err());
        world.reload_tenants(&updated);
        waiting.await;
    }
}
