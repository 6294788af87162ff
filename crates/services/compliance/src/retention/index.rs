//! Lists each tenant's chats in a fixed number of tables, its *slices*, so that a sweep reads no
//! other tenant's conversations. A slice is swept by the node that consumes its table's shard.
//!
//! A consumer adds each new chat. One scan of the zone adds those of release 0.2.0, and after a
//! restore or an accepted loss those whose entries may be gone.

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _};
use service::jobs::{BACKOFF, Scheduler};
use service::{Consumer, ConsumerContext, ConsumerError, Done, ServiceContext, Table};
use tokio_util::task::AbortOnDropHandle;
use wire::change::Event;
use wire::command::Refusal;
use wire::{ConversationId, Durability, Era, Part, ShardId, TenantId, ZoneId};

use super::sweep;
use crate::jobs::{self, TenantJob};
use crate::zone_scan::{self, unreadable};
use crate::{Shared, is_tenant_erased};

const TABLE_PREFIX: &str = "chats/";
/// The prefix of a conversation's ID, which is its key.
const CHAT_PREFIX: &str = "cnv_";
/// The key of a slice whose value changes with the policy.
const POLICY_KEY: &str = "policy";
/// The key in the zone's table of the last era in which a scan has completed the slices.
const ERA_KEY: &str = "retention/indexed-era";
const SLICES_MIN: u16 = 8;
const CONCURRENT_INSERTS_MAX: usize = 32;

/// One of the tables that list a tenant's chats.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Slice {
    pub(super) tenant: TenantId,
    number: u16,
}

impl Slice {
    /// This and [`Slice::of`] are part of the storage format. A zone's founding shards never change.
    fn count(context: &ServiceContext, tenant: &TenantId) -> u16 {
        context.world.zone_of(tenant).map_or(0, |zone| zone.founding_shards).max(SLICES_MIN)
    }

    pub(super) fn of(context: &ServiceContext, tenant: &TenantId, id: ConversationId) -> Self {
        let hash = u16::from_be_bytes([id.unique[10], id.unique[11]]);
        Self { tenant: tenant.clone(), number: hash % Self::count(context, tenant) }
    }

    fn all(context: &ServiceContext, tenant: &TenantId) -> impl Iterator<Item = Self> {
        (0..Self::count(context, tenant)).map(|number| Self { tenant: tenant.clone(), number })
    }

    fn name(&self) -> String {
        format!("{TABLE_PREFIX}{}", self.number)
    }

    fn table(&self, context: &ServiceContext) -> Table {
        context.table(&self.tenant, &self.name())
    }

    /// Returns the chats in one part of the table, and adds the parts below it to `remaining`.
    pub(super) async fn read_part(
        &self,
        context: &ServiceContext,
        part: Part,
        remaining: &mut Vec<Part>,
    ) -> Result<Vec<ConversationId>, Refusal> {
        let (ids, is_split) = self.table(context).list_part(part, CHAT_PREFIX).await?;
        remaining.extend(part.children().filter(|_| is_split));
        Ok(ids)
    }
}

/// Starts the sweeps of all slices, unless they know this `version` of the policy.
pub(super) async fn announce(
    context: &ServiceContext,
    tenant: &TenantId,
    version: (u64, u64),
) -> Result<(), Refusal> {
    let write = |slice: Slice| async move {
        Box::pin(slice.table(context).update(POLICY_KEY, |_| Ok(Some(version)))).await
    };
    try_join_all(Slice::all(context, tenant).map(write).collect::<Vec<_>>()).await.map(drop)
}

/// Returns the zone's era, unless its scan has finished.
async fn incomplete_era(context: &ServiceContext, zone: ZoneId) -> Result<Option<Era>, Refusal> {
    let era = Box::pin(context.era(zone)).await?;
    Ok((context.zone_table(zone).get(ERA_KEY).await? != Some(era)).then_some(era))
}

/// Waits until the slices list every chat but the newest.
pub(super) async fn until_complete(context: &ServiceContext, zone: ZoneId) -> Result<(), Refusal> {
    let mut backoff = BACKOFF;
    while incomplete_era(context, zone).await?.is_some() {
        backoff.pause().await;
    }
    Ok(())
}

#[boxed_async]
async fn complete(shared: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    let context = &shared.context;
    let Some(era) = incomplete_era(context, zone).await? else { return Ok(()) };
    let visit = |id: ConversationId| async move {
        if id.kind.is_chat()
            && let Some(tenant) = tenant_unless_closed(context, id).await
        {
            insert(shared, &tenant, id).await;
        }
        Ok(())
    };
    let ids = zone_scan::conversations(context, zone);
    ids.try_for_each_concurrent(CONCURRENT_INSERTS_MAX, visit).await?;
    context.zone_table(zone).put(ERA_KEY, &era).await
}

/// Retries until the store responds, so that one timeout does not restart the scan.
async fn tenant_unless_closed(context: &ServiceContext, id: ConversationId) -> Option<TenantId> {
    let read = || async { context.store.conversation(id).await.map_err(unreadable) };
    let rows = tasks::retry::forever(BACKOFF, report, read).await.ok()??;
    rows.facts.filter(|_| rows.closed.is_none()).map(|facts| facts.tenant)
}

/// Counts and logs a failure that will be retried.
fn report(error: &Refusal) -> bool {
    metrics::counter!("hearth_compliance_job_failures_total", "job" => super::TABLE).increment(1);
    tracing::warn!(%error, "indexing chats for retention failed, retrying");
    true
}

/// Lists a new chat. Its tenant may have been added to the world of other nodes first.
async fn insert_new(shared: Arc<Shared>, tenant: TenantId, id: ConversationId) {
    let (context, mut backoff) = (&shared.context, BACKOFF);
    while context.world.tenancy(&tenant).is_none() {
        backoff.pause().await;
        if Box::pin(tenant_unless_closed(context, id)).await.is_none() {
            return;
        }
    }
    insert(&shared, &tenant, id).await;
}

/// Retries until the chat is listed, or its tenant is erased or removed.
#[boxed_async]
async fn insert(shared: &Shared, tenant: &TenantId, id: ConversationId) {
    let context = &shared.context;
    let attempt = || async {
        let written = Slice::of(context, tenant, id).table(context).put(&id.to_string(), &id).await;
        let is_final = written.as_ref().is_err_and(|error| !error.code.is_retryable());
        if is_final && is_tenant_erased(context, tenant).await? { Ok(()) } else { written }
    };
    jobs::retry(shared, super::TABLE, tenant, attempt).await;
}

/// Lists the chats that a shard creates, and sweeps the slices whose tables it has.
pub(crate) struct Indexer {
    sweeps: Arc<Sweeps>,
    resuming: Option<AbortOnDropHandle<()>>,
}

struct Sweeps {
    shared: Arc<Shared>,
    scheduler: Scheduler<Slice>,
}

impl Indexer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let scheduler = Scheduler::new(&shared.context.tasks, "retention sweep");
        Self { sweeps: Arc::new(Sweeps { shared, scheduler }), resuming: None }
    }
}

impl Sweeps {
    fn wake(&self, slice: Slice) {
        let tenant = slice.tenant.clone();
        self.scheduler.wake(slice.clone(), || {
            let run = move |shared, _| Box::pin(sweep::run(shared, slice.clone())) as _;
            TenantJob::new(super::TABLE, self.shared.clone(), tenant, run)
        });
    }

    async fn resume(self: Arc<Self>, shard: ShardId) {
        let context = &self.shared.context;
        let is_here = |id: Option<ConversationId>| id.is_some_and(|id| id.shard == shard);
        let scan = async {
            if is_here(context.world.zone_table_id(shard.zone)) {
                let attempt = || complete(&self.shared, shard.zone);
                // Cannot fail, because every error is retried.
                _ = tasks::retry::forever(BACKOFF, report, attempt).await;
            }
        };
        let wake = async {
            let mut tenants = context.tenants_to_resume(shard.zone, super::TABLE).await;
            while let Some(tenant) = tenants.next().await {
                let slices = Slice::all(context, &tenant);
                let own = slices.filter(|it| is_here(context.world.table_id(&tenant, &it.name())));
                own.for_each(|slice| self.wake(slice));
            }
        };
        tokio::join!(scan, wake);
    }
}

#[boxed_async]
impl Consumer for Indexer {
    /// The cursor is stored under this name. Its prefix exempts it from the wait of a purge, after
    /// which it receives rebuilt frames.
    fn name(&self) -> &'static str {
        "push-retention"
    }

    fn needs_history(&self) -> bool {
        false
    }

    fn begin(&mut self, context: &ConsumerContext) {
        // Single-region shards have no tables.
        if context.shard().durability == Durability::MultiRegion {
            let resume = self.sweeps.clone().resume(context.shard());
            let task = self.sweeps.shared.context.tasks.spawn_until_stop("resume jobs", resume);
            self.resuming = Some(AbortOnDropHandle::new(task));
        }
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let mut inserts = Vec::new();
        for change in &frame.changes {
            if let Event::Created(created) = &change.event
                && change.conversation.kind.is_chat()
            {
                let (tenant, id) = (created.tenant.clone(), change.conversation);
                inserts.push(insert_new(self.sweeps.shared.clone(), tenant, id));
            } else if let Some(stored) = change.event.stored().filter(|it| it.key == POLICY_KEY)
                && let Some(Ok(number)) = stored.table.strip_prefix(TABLE_PREFIX).map(str::parse)
            {
                self.sweeps.wake(Slice { tenant: stored.tenant.clone(), number });
            }
        }
        if inserts.is_empty() {
            return Ok(Done::Now);
        }
        Ok(Done::When(Box::pin(async move {
            join_all(inserts).await;
            Ok(())
        })))
    }

    /// A failure to list a chat delays no sweep of another.
    fn may_run_ahead(&self) -> bool {
        true
    }
}
