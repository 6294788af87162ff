//! Deletes evidence that has expired, or that an interrupted request has left behind. A tenant is
//! swept by the node that consumes the shard of its reports.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::dates::is_future;
use service::ServiceContext;
use service::evidence::{Cutoffs, Kept, SWEEP_INTERVAL_MAX, cutoffs};
use service::jobs::{Job, Next};
use service::journal::EntryId;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::{ShardId, TenantId};

use super::evidence::Evidence;
use super::{Action, PAGE_ENTRIES, ROWS, Reports, Row, files, next_page};

/// A reloaded world can add a tenant or shorten its `sweep_s`.
const WORLD_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// After this time, evidence that has no report will not get one.
const ORPHAN_AGE_MS: u64 = 2 * 86_400_000;

/// The sweeps of one shard's tenants.
pub(crate) struct Expiry {
    context: ServiceContext,
    shard: ShardId,
    swept_at: HashMap<TenantId, Instant>,
}

impl Expiry {
    pub(crate) fn new(context: ServiceContext, shard: ShardId) -> Self {
        Self { context, shard, swept_at: HashMap::new() }
    }
}

#[boxed_async]
impl Job for Expiry {
    async fn run(&mut self) -> Next {
        let Self { context, shard, swept_at } = self;
        let (mut due, mut delay) = (Vec::new(), WORLD_CHECK_INTERVAL);
        for tenant in context.world.tenants_in(shard.zone) {
            if context.world.table_id(&tenant, ROWS).is_some_and(|id| id.shard == *shard)
                && let Some(tenancy) = context.world.tenancy(&tenant)
            {
                let interval = Duration::from_secs(tenancy.sweep_s.into()) / 2;
                let interval = interval.min(SWEEP_INTERVAL_MAX);
                delay = delay.min(interval);
                if swept_at.get(&tenant).is_none_or(|at| at.elapsed() >= interval) {
                    due.push(tenant);
                }
            }
        }
        if due.is_empty() {
            return Next::After(delay);
        }
        let Ok(with_reports) = context.tenants_with_table(shard.zone, ROWS).await else {
            return Next::Retry;
        };
        for tenant in due {
            let started = Instant::now();
            if with_reports.contains(&tenant)
                && let Err(error) = sweep(context, &tenant).await
            {
                tracing::warn!(%tenant, %error, "failed to delete expired evidence, retrying");
                delay = delay.min(RETRY_DELAY);
            } else {
                swept_at.insert(tenant, started);
            }
        }
        Next::After(delay)
    }
}

#[boxed_async]
async fn sweep(context: &ServiceContext, tenant: &TenantId) -> Result<(), Refusal> {
    let reports = Reports::new(context, tenant);
    let mut stored = copy_times(&reports).await?;
    let (mut after, mut failure) = (None, None);
    while !stored.is_empty() {
        let page = reports.rows.page::<Row>(after.as_ref(), PAGE_ENTRIES).await?;
        after = next_page(&page);
        let mut kept = Vec::new();
        for (id, row) in page {
            let Some(copied_ms) = stored.remove(&row.evidence) else { continue };
            if row.report.has(Action::Dismiss) {
                reports.evidence.delete(&row.evidence).await?;
            } else {
                kept.push(Candidate { id, row, copied_ms });
            }
        }
        // Dismissed reports on later pages depend on no other service.
        if failure.is_none() && !kept.is_empty() {
            failure = expire(context, tenant, &kept).await.err();
        }
        if after.is_none() {
            break;
        }
    }
    for orphan in stored.keys().filter(|id| id.ts_ms() + ORPHAN_AGE_MS < unix_ms()) {
        reports.evidence.delete(orphan).await?;
    }
    failure.map_or(Ok(()), Err)
}

/// Returns the times of the copied messages in each stored piece of evidence.
async fn copy_times(reports: &Reports<'_>) -> Result<BTreeMap<EntryId, Vec<u64>>, Refusal> {
    let (mut times, mut after) = (BTreeMap::new(), None);
    loop {
        let page = reports.evidence.page::<Evidence>(after.as_ref(), PAGE_ENTRIES).await?;
        after = next_page(&page);
        times.extend(page.into_iter().map(|(id, evidence)| (id, evidence.copied_ms())));
        if after.is_none() {
            return Ok(times);
        }
    }
}

/// A report that has evidence.
struct Candidate {
    id: EntryId,
    row: Row,
    copied_ms: Vec<u64>,
}

#[boxed_async]
async fn expire(
    context: &ServiceContext,
    tenant: &TenantId,
    candidates: &[Candidate],
) -> Result<(), Refusal> {
    let reports = Reports::new(context, tenant);
    let facts = candidates.iter().map(|Candidate { row, copied_ms, .. }| Kept {
        conversation: row.report.conversation_id,
        sender: row.report.sender.clone(),
        copied_ms: copied_ms.clone(),
        decided_ms: row.report.decided_ms(),
    });
    let facts: Vec<Kept> = facts.collect();
    let Cutoffs { before_ms, present_ms } = cutoffs(context, tenant, facts).await?;
    for (Candidate { id, row, copied_ms }, cutoff_ms) in candidates.iter().zip(before_ms) {
        let latest_ms = copied_ms.last().copied().max(row.report.decided_ms()).unwrap_or(0);
        // A date from a clock that was ahead would keep the evidence for that much longer.
        if let Some(now_ms) = present_ms
            && is_future(latest_ms, now_ms)
        {
            reports.update(id, |row| row.report.redate(now_ms)).await?;
            let redate = |stored: Option<Evidence>| Ok(stored.map(|it| it.redated(now_ms)));
            reports.evidence.update(&row.evidence, redate).await?;
        }
        if cutoff_ms == 0 {
            continue;
        }
        let trim = |stored: Option<Evidence>| stored.and_then(|it| it.since(cutoff_ms));
        // The files go first, because no later sweep visits a report without evidence.
        if !row.files.is_empty() && trim(reports.evidence.get(&row.evidence).await?).is_none() {
            Box::pin(files::release(context, tenant, (id, row), |_: &mut Row| {})).await?;
        }
        reports.evidence.update(&row.evidence, |stored| Ok(trim(stored))).await?;
    }
    Ok(())
}
