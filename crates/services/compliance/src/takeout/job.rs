//! Builds a tenant's takeouts, and deletes those that have ended.

use std::sync::Arc;
use std::time::Duration;

use service::audit;
use wire::TenantId;
use wire::command::Refusal;

use super::build::Build;
use super::{Phase, TABLE, Takeout, all, find, latest_key, prefix, remove, table};
use crate::Shared;
use crate::clock::Clock;
use crate::jobs::Outcome;
use crate::steps::{Steps, call_everywhere};

/// Maximum number of a tenant's takeouts that are being built or retried.
const BUILDS_MAX: usize = 64;
const IDS_PER_CALL: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Audit,
    Build(String),
    Delete,
}

pub(super) async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let mut steps = Steps::new(TABLE, |shared, tenant, step| match step {
        Step::Audit => Box::pin(audit_all(shared, tenant)),
        Step::Build(id) => Box::pin(build(shared, tenant, id)),
        Step::Delete => Box::pin(delete_ended(shared, tenant)),
    });
    loop {
        let takeouts = all(&shared, &tenant).await?;
        let (due, next_expiry) = plan(takeouts, &Clock::of_tenant(&shared, &tenant).await?);
        if due.is_empty() {
            return Ok(next_expiry);
        }
        steps.drive(&shared, &tenant, due).await;
    }
}

/// Returns the steps that are due, and the time until the next takeout expires.
fn plan(mut takeouts: Vec<(String, Takeout)>, clock: &Clock) -> (Vec<Step>, Option<Duration>) {
    takeouts.sort_by_key(|(_, takeout)| takeout.requested_ms);
    let running = takeouts.iter().filter(|(_, it)| matches!(it.phase, Phase::Running(_)));
    let mut due: Vec<_> = running.take(BUILDS_MAX).map(|(id, _)| Step::Build(id.clone())).collect();
    due.extend(takeouts.iter().any(|(_, it)| it.unaudited.is_some()).then_some(Step::Audit));
    due.extend(takeouts.iter().any(|(_, it)| it.has_ended(clock)).then_some(Step::Delete));
    let remaining = takeouts.iter().filter_map(|(_, takeout)| {
        let Phase::Ready(output) = &takeout.phase else { return None };
        Some(output.remaining(clock))
    });
    (due, remaining.min())
}

async fn audit_all(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    for (id, takeout) in all(shared, tenant).await? {
        write_audit(shared, tenant, &id, &takeout).await?;
    }
    Ok(())
}

/// Writes the request to the audit log unless that has been done.
pub(super) async fn write_audit(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
    takeout: &Takeout,
) -> Result<(), Refusal> {
    let by @ Some(_) = takeout.unaudited.clone() else { return Ok(()) };
    let (action, detail) = ("takeout.create".to_owned(), takeout.audit_detail(id));
    let entry = audit::Entry { ts_ms: takeout.requested_ms, by, action, detail };
    audit::append(&shared.context, tenant, &entry).await?;
    let clear = |old: Option<Takeout>| Ok(old.map(|old| Takeout { unaudited: None, ..old }));
    Box::pin(table(shared, tenant).update(id, clear)).await.map(drop)
}

async fn build(shared: &Arc<Shared>, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
    let _permit = shared.takeouts.builds.acquire(tenant.clone(), ()).await;
    let Some(takeout) = find(shared, tenant, id).await? else {
        return remove(shared, tenant, id).await;
    };
    let Phase::Running(input) = &takeout.phase else { return Ok(()) };
    let archive = shared.archives.of(tenant).await?;
    let build = Build { shared, tenant, archive, prefix: prefix(tenant, id) };
    let output = Box::pin(build.run(input, takeout.audit_detail(id))).await?;
    // An erasure or a release may have deleted the objects before the last one was written.
    if find(shared, tenant, id).await?.is_none() {
        build.archive.delete_under(&build.prefix).await?;
        return remove(shared, tenant, id).await;
    }
    let finish = |mut takeout: Option<Takeout>| {
        if let Some(Takeout { phase: phase @ Phase::Running(_), .. }) = &mut takeout {
            *phase = Phase::Ready(output.clone());
        }
        Ok(takeout)
    };
    table(shared, tenant).update(id, finish).await.map(drop)
}

/// An entry is kept until every region has deleted its objects, including one that is away.
async fn delete_ended(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let (table, mut ended) = (table(shared, tenant), all(shared, tenant).await?);
    let clock = Clock::of_tenant(shared, tenant).await?;
    ended.retain(|(_, takeout)| takeout.has_ended(&clock));
    let mut result = Ok(());
    for chunk in ended.chunks(IDS_PER_CALL) {
        let ids = chunk.iter().map(|(id, _)| id.clone()).collect();
        result = result.and(call_everywhere(shared, tenant, "takeout.destroy", ids).await);
    }
    result?;
    for (id, takeout) in ended {
        write_audit(shared, tenant, &id, &takeout).await?;
        let clear = |latest: Option<(String, u64)>| Ok(latest.filter(|(latest, _)| *latest != id));
        table.update(&latest_key(&takeout.requester), clear).await?;
        table.delete(&id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wire::{RegionId, Subject, UserId};

    use super::super::{KEEP_MS, Origin, Output};
    use super::*;

    #[test]
    fn a_ready_takeout_causes_no_work_until_it_expires() {
        let (key, secret) = (String::new(), String::new());
        let output = Output {
            region: RegionId(1),
            key,
            sha256: String::new(),
            kept_until_ms: KEEP_MS,
            secret,
        };
        let takeout = Takeout {
            of: Origin::Hold("lgh_1".into()),
            requester: Subject::of(&TenantId::new("demo").unwrap(), &UserId::new("ann").unwrap()),
            requested_ms: 0,
            unaudited: None,
            phase: Phase::Ready(output),
        };
        let plan_at = |now_ms| plan(vec![("tko_1".into(), takeout.clone())], &Clock::at(now_ms));
        assert_eq!(plan_at(KEEP_MS - 5), (vec![], Some(Duration::from_millis(5))));
        assert_eq!(plan_at(KEEP_MS).0, [Step::Delete]);
    }
}
