//! A tenant's retention policy: its API, its grace period, and the [sweep] that enforces it.

mod bound;
pub(crate) mod evidence;
mod index;
mod policy;
mod sweep;

use std::sync::Arc;

use conversation::rights::Action;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service::decisions::Decision;
use service::{Call, Reply, audit, bad_request};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

pub(crate) use self::index::Indexer;
use self::policy::Policy;
pub(crate) use self::sweep::{Expiry, Visits, repeat_expiry};
use crate::clock::Clock;
use crate::jobs::{Job, Outcome};
use crate::{Shared, decisions};

const TABLE: &str = "retention";
const KEY: &str = "policy";

pub(crate) const JOB: Job =
    Job { table: TABLE, run: |shared, tenant| Box::pin(publish(shared, tenant)) };

/// The retention policy that was set last.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Retention {
    #[serde(flatten)]
    policy: Policy,
    /// When the whole policy applies, in Unix milliseconds, or 0 if none was ever set. The parts
    /// that keep messages longer than before apply at once.
    effective_ms: u64,
}

/// The stored policy and its grace period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Schedule {
    policy: Policy,
    /// The periods in force when `policy` was set. They protect messages until `effective_ms`.
    previous: Option<Policy>,
    effective_ms: u64,
    /// When `policy` was last requested.
    #[serde(default)]
    requested_ms: u64,
    /// Stored together with the policy, so that a crash cannot lose an audit entry.
    unaudited: Vec<Unaudited>,
}

/// A request whose audit entry may not have been written yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Unaudited {
    ts_ms: u64,
    by: UserId,
    detail: Value,
}

impl Schedule {
    async fn load(shared: &Shared, tenant: &TenantId) -> Result<Self, Refusal> {
        Ok(shared.context.table(tenant, TABLE).get(KEY).await?.unwrap_or_default())
    }

    /// Returns whether any message expires once the grace period has ended.
    fn has_limit(&self) -> bool {
        !self.policy.keeps_unlisted() || self.policy.conversations.values().any(Option::is_some)
    }

    fn in_force(&self, now_ms: u64) -> Policy {
        match self.previous.as_ref().filter(|_| now_ms < self.effective_ms) {
            Some(previous) => self.policy.longest(previous),
            None => self.policy.clone(),
        }
    }

    /// Like [`Self::in_force`], but the time that the clock has skipped does not end a grace period.
    fn enforced(&self, clock: &Clock, grace_ms: u64) -> Policy {
        let age = clock.age(self.effective_ms.saturating_sub(grace_ms));
        self.in_force(if age.as_millis() < grace_ms.into() { 0 } else { clock.now_ms() })
    }

    /// Starts the grace period again if it was dated by a clock that was ahead.
    async fn redate(
        self,
        shared: &Shared,
        tenant: &TenantId,
        clock: &Clock,
    ) -> Result<Self, Refusal> {
        let grace_ms = grace_ms(shared, tenant)?;
        let start_ms = self.effective_ms.saturating_sub(grace_ms).min(self.requested_ms);
        if !clock.is_future(start_ms) || (clock.is_behind() && grace_ms > 0) {
            return Ok(self);
        }
        let effective_ms = clock.now_ms() + grace_ms;
        let redate = |old: Self| if old == self { Self { effective_ms, ..old } } else { old };
        let table = shared.context.table(tenant, TABLE);
        Ok(table.update(KEY, |old| Ok(old.map(redate))).await?.unwrap_or_default())
    }

    /// Replaces the policy. Repeating a request does not restart the grace period.
    fn replace(self, policy: Policy, now_ms: u64, grace_ms: u64) -> Self {
        if policy == self.policy && self.effective_ms > 0 {
            return self;
        }
        let in_force = self.in_force(now_ms);
        if policy.shortens(&in_force) {
            let previous = Some(in_force.bounded());
            Self { policy, previous, effective_ms: now_ms + grace_ms, ..self }
        } else {
            Self { policy, previous: None, effective_ms: now_ms, ..self }
        }
    }

    /// Queues the audit entry for the current policy.
    fn requested(mut self, by: UserId, ts_ms: u64) -> Self {
        let detail = json!({
            "keep_s": self.policy.keep_s,
            "kinds": self.policy.kinds,
            "conversation_count": self.policy.conversations.len(),
            "effective_ms": self.effective_ms,
        });
        // Orders concurrent requests in the ledger as they were applied here.
        self.requested_ms = ts_ms.max(self.requested_ms + 1);
        self.unaudited.push(Unaudited { ts_ms, by, detail });
        self
    }

    /// Records the policy in the ledger. Idempotent.
    async fn record(&self, shared: &Shared, tenant: &TenantId) {
        let decision = Decision::Retention { policy: json!(self.policy) };
        decisions::record(shared, tenant, self.requested_ms, decision).await;
    }

    /// Writes the queued audit entries and removes them from the stored schedule. Idempotent.
    async fn audit(&self, shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
        let table = shared.context.table(tenant, TABLE);
        for request in &self.unaudited {
            let Unaudited { ts_ms, by, detail } = request.clone();
            let action = "retention.set".to_owned();
            let entry = audit::Entry { ts_ms, by: Some(by), action, detail };
            audit::append(&shared.context, tenant, &entry).await?;
            let remove = |mut stored: Option<Self>| {
                stored.iter_mut().for_each(|stored| stored.unaudited.retain(|it| it != request));
                Ok(stored)
            };
            Box::pin(table.update(KEY, remove)).await?;
        }
        Ok(())
    }
}

/// Completes an interrupted request, and starts the sweeps.
async fn publish(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    crate::restores::replayed(&shared, &tenant).await?;
    let schedule = Schedule::load(&shared, &tenant).await?;
    if !schedule.unaudited.is_empty() {
        schedule.record(&shared, &tenant).await;
    }
    Box::pin(schedule.audit(&shared, &tenant)).await?;
    if schedule.has_limit() {
        let version = (schedule.requested_ms, schedule.effective_ms);
        index::announce(&shared.context, &tenant, version).await?;
    }
    Ok(None)
}

pub(crate) async fn call(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let tenant = call.actor()?.tenant;
    call.require(Action::SetRetention)?;
    let Schedule { policy, effective_ms, .. } = match call.operation() {
        "retention.show" => Schedule::load(shared, &tenant).await?,
        "retention.set" => Box::pin(set(shared, call)).await?,
        _ => return Err(call.unsupported()),
    };
    Ok(Reply::json(200, &Retention { policy, effective_ms }))
}

async fn set(shared: &Shared, mut call: Call) -> Result<Schedule, Refusal> {
    let (context, actor) = (&shared.context, call.actor()?);
    let body = call.json().await?;
    let policy = Policy::parse(&body, |id| context.conversation(&actor.tenant, id).ok())?;
    let grace_ms = grace_ms(shared, &actor.tenant)?;
    let requested_ms = unix_ms();
    let replace = |old: Option<Schedule>| {
        let schedule = old.unwrap_or_default().replace(policy.clone(), unix_ms(), grace_ms);
        Ok(Some(schedule.requested(actor.user.clone(), requested_ms)))
    };
    let table = context.table(&actor.tenant, TABLE);
    let schedule = table.update(KEY, replace).await?.unwrap_or_default();
    schedule.record(shared, &actor.tenant).await;
    // The job retries a failure.
    let _ = Box::pin(schedule.audit(shared, &actor.tenant)).await;
    Ok(schedule)
}

/// Sets a policy from the ledger with a new grace period, unless the store has it or a later one.
pub(crate) async fn repeat(
    shared: &Shared,
    tenant: &TenantId,
    policy: Value,
    requested_ms: u64,
) -> Result<(), Refusal> {
    let policy: Policy = serde_json::from_value(policy).map_err(bad_request)?;
    let grace_ms = grace_ms(shared, tenant)?;
    let replace = |old: Option<Schedule>| {
        let old = old.unwrap_or_default();
        if old.requested_ms >= requested_ms {
            return Ok(Some(old));
        }
        Ok(Some(Schedule { requested_ms, ..old.replace(policy.clone(), unix_ms(), grace_ms) }))
    };
    shared.context.table(tenant, TABLE).update(KEY, replace).await.map(drop)
}

/// Starts the grace period again if it had not ended at `known_ms`, where the restored history ends.
pub(crate) async fn restart_grace(
    shared: &Shared,
    tenant: &TenantId,
    known_ms: u64,
) -> Result<(), Refusal> {
    let effective_ms = unix_ms() + grace_ms(shared, tenant)?;
    let restart = |old: Schedule| {
        let was_pending = old.previous.is_some() && old.effective_ms > known_ms;
        if was_pending { Schedule { effective_ms, ..old } } else { old }
    };
    shared.context.table(tenant, TABLE).update(KEY, |old| Ok(old.map(restart))).await.map(drop)
}

/// Keeps every message for one grace period, even under a policy that is already in force.
pub(crate) async fn pause(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let effective_ms = unix_ms() + grace_ms(shared, tenant)?;
    let pause = |old: Schedule| {
        let unlimited = Policy::default();
        if old.policy.shortens(&unlimited) {
            Schedule { previous: Some(unlimited), effective_ms, ..old }
        } else {
            old
        }
    };
    shared.context.table(tenant, TABLE).update(KEY, |old| Ok(old.map(pause))).await.map(drop)
}

fn grace_ms(shared: &Shared, tenant: &TenantId) -> Result<u64, Refusal> {
    let tenancy = shared.context.world.tenancy(tenant);
    let tenancy = tenancy.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))?;
    Ok(u64::from(tenancy.retention_grace_s) * 1_000)
}

#[cfg(feature = "schema")]
pub(crate) fn add_schemas(
    requests: &mut schemars::SchemaGenerator,
    responses: &mut schemars::SchemaGenerator,
) {
    requests.subschema_for::<Policy>();
    responses.subschema_for::<Retention>();
}

#[cfg(test)]
mod tests;
