//! A tenant's unfinished erasures, and the conversations to which erased users have been added.
//! [`crate::erasure`] works through them, and legal holds and takeouts order themselves by them.

mod id;

use std::collections::BTreeMap;
use std::marker::PhantomData;

use boxed_async::boxed_async;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use wire::command::Refusal;
use wire::service::LateJoin;
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

pub(crate) use self::id::{ErasureId, not_found};
use crate::Shared;

pub(crate) const BUCKET_PREFIX: &str = "bucket/";
/// Starts the name of each table of permanent records.
pub(crate) const RECORDS: &str = "erasures/";

/// Everything that is needed to repeat an erasure.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) erasure_id: ErasureId,
    /// The conversation to erase, or the user's stream.
    pub(crate) target: ConversationId,
    pub(crate) requested_ms: u64,
    /// The time from the request to the end of its grace period.
    #[serde(default)]
    pub(crate) delay_ms: u64,
}

impl Request {
    pub(crate) fn effective_ms(&self) -> u64 {
        self.requested_ms + self.delay_ms
    }
}

/// The extent of an erasure. The numbers are final once it is `hidden`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ErasureCounts"))]
pub(crate) struct Counts {
    /// The conversations that the user is or was in, or 1 for the erasure of a conversation.
    pub(crate) conversations: u64,
    /// The erased messages, excluding those that were already deleted.
    pub(crate) messages: u64,
}

/// An unfinished erasure.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) request: Request,
    /// The user to erase. Absent for a conversation, once the id is no longer needed, and in a job
    /// from the ledger until the id has been read from the user's stream.
    pub(crate) user: Option<UserId>,
    /// The requester, until the audit entry is written.
    pub(crate) by: Option<UserId>,
    pub(crate) progress: Progress,
}

/// The position of a job. It only increases, so a replaced runner cannot move it back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    /// The stage is complete up to this conversation.
    pub(crate) after: Option<ConversationId>,
    pub(crate) counts: Counts,
}

/// The stages of a job, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    #[default]
    Announce,
    Delete,
    Anonymize,
    Clear,
    Report,
}

impl Job {
    pub(crate) fn new(request: Request) -> Self {
        Self { request, user: None, by: None, progress: Progress::default() }
    }

    /// Adopts the progress of another copy of this job, and drops the ids that are no longer needed.
    pub(crate) fn merge(self, other: &Self) -> Self {
        let progress = self.progress.max(other.progress);
        let user = self.user.or_else(|| other.user.clone());
        Self {
            request: self.request,
            user: user.filter(|_| progress.stage < Stage::Report),
            by: self.by.filter(|_| progress.stage == Stage::Announce),
            progress,
        }
    }
}

pub(crate) struct Queue {
    pub(crate) jobs: Buckets<Job>,
    table: Table,
}

impl Queue {
    pub(crate) fn new(shared: &Shared, tenant: &TenantId) -> Self {
        let table = shared.context.table(tenant, LateJoin::TABLE);
        Self { jobs: Buckets::new(table.clone()), table }
    }

    /// Adds a job unless the erasure already has one. Returns the queued job.
    pub(crate) async fn add(&self, job: Job) -> Result<Job, Refusal> {
        let add = |old: Option<Job>| Some(old.map_or_else(|| job.clone(), |old| old.merge(&job)));
        let queued = self.jobs.update(&job.request.erasure_id, add).await?;
        Ok(queued.unwrap_or(job))
    }

    /// Returns the late joins of one user or of all users, with their keys.
    pub(crate) async fn late_joins(
        &self,
        subject: Option<&Subject>,
    ) -> Result<Vec<(String, LateJoin)>, Refusal> {
        self.table.list(&LateJoin::prefix(subject)).await
    }

    pub(crate) async fn has_late_join(&self, key: &str) -> Result<bool, Refusal> {
        Ok(self.table.get::<IgnoredAny>(key).await?.is_some())
    }

    pub(crate) async fn remove_late_join(&self, key: &str) -> Result<(), Refusal> {
        self.table.delete(key).await
    }
}

/// A map from erasures to small values. It reuses 4,096 keys of a table, so neither its size nor
/// its deleted entries reach the table's key limit.
pub(crate) struct Buckets<T> {
    table: Table,
    values: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Buckets<T> {
    pub(crate) fn new(table: Table) -> Self {
        Self { table, values: PhantomData }
    }

    pub(crate) async fn all(&self) -> Result<Vec<(ErasureId, T)>, Refusal> {
        let buckets = self.table.list::<BTreeMap<ErasureId, T>>(BUCKET_PREFIX).await?;
        Ok(buckets.into_iter().flat_map(|(_, bucket)| bucket).collect())
    }

    pub(crate) async fn get(&self, id: &ErasureId) -> Result<Option<T>, Refusal> {
        let bucket = self.table.get::<BTreeMap<ErasureId, T>>(&bucket_key(id)).await?;
        Ok(bucket.and_then(|mut bucket| bucket.remove(id)))
    }

    /// Updates one value by compare-and-swap, and returns the new value.
    pub(crate) async fn update(
        &self,
        id: &ErasureId,
        change: impl Fn(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        let change = |bucket: Option<BTreeMap<ErasureId, T>>| {
            let mut bucket = bucket.unwrap_or_default();
            if let Some(value) = change(bucket.remove(id)) {
                bucket.insert(id.clone(), value);
            }
            Ok((!bucket.is_empty()).then_some(bucket))
        };
        let bucket = Box::pin(self.table.update(&bucket_key(id), change)).await?;
        Ok(bucket.and_then(|mut bucket| bucket.remove(id)))
    }
}

/// Returns the unfinished erasures, each with the time at which it took effect.
pub(crate) async fn pending(
    shared: &Shared,
    tenant: &TenantId,
) -> Result<Vec<(ErasureId, u64)>, Refusal> {
    let jobs = Queue::new(shared, tenant).jobs.all().await?;
    Ok(jobs.into_iter().map(|(id, job)| (id, job.request.effective_ms())).collect())
}

/// Returns whether an erasure of this user has taken effect.
pub(crate) async fn is_erased(
    shared: &Shared,
    tenant: &TenantId,
    user: &Subject,
) -> Result<bool, Refusal> {
    Ok(erased_ms(shared, tenant, user).await?.is_some())
}

/// Returns the time at which an erasure of this user took effect.
pub(crate) async fn erased_ms(
    shared: &Shared,
    tenant: &TenantId,
    user: &Subject,
) -> Result<Option<u64>, Refusal> {
    /// The times in `erasure::records::Record`, whose module depends on the callers of this one.
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Record {
        requested_ms: u64,
        delay_ms: u64,
    }
    let id = ErasureId::User(user.clone());
    let records = shared.context.table(tenant, &table_name(&id));
    Ok(records.get::<Record>(&id.to_string()).await?.map(|it| it.requested_ms + it.delay_ms))
}

/// Returns `erased` once the erasure of the whole tenant is final.
pub(crate) async fn require_tenant(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    if is_tenant_erased(&shared.context, tenant).await? {
        return Err(Refusal::new(ErrorCode::Erased, "this tenant has been erased"));
    }
    Ok(())
}

/// Returns whether the erasure of the whole tenant can no longer be cancelled.
///
/// # Errors
/// Fails if the tenant's tables are unavailable.
#[boxed_async]
pub async fn is_tenant_erased(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<bool, Refusal> {
    let id = ErasureId::of_tenant(tenant);
    // An erasure is in the next of these places before it leaves the previous one.
    let schedule = context.table(tenant, service::erasure_grace::TABLE);
    let scheduled = Buckets::<serde_json::Value>::new(schedule).get(&id).await?;
    let records = context.table(tenant, &table_name(&id));
    let jobs = Buckets::<Job>::new(context.table(tenant, LateJoin::TABLE));
    Ok(scheduled.is_some_and(|it| it["phase"] == "Due")
        || jobs.get(&id).await?.is_some()
        || records.get::<IgnoredAny>(&id.to_string()).await?.is_some())
}

/// Returns the name of the table that holds an erasure's record.
pub(crate) fn table_name(id: &ErasureId) -> String {
    format!("{RECORDS}{}", id.partition(2))
}

fn bucket_key(id: &ErasureId) -> String {
    format!("{BUCKET_PREFIX}{}", id.partition(3))
}

#[cfg(test)]
mod tests {
    use topology::World;

    use super::*;

    fn ids(user: &str) -> (TenantId, UserId, ErasureId) {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        let id = ErasureId::User(Subject::of(&tenant, &user));
        (tenant, user, id)
    }

    #[test]
    fn a_stale_runner_restores_neither_the_position_nor_the_user_id() {
        let (tenant, user, erasure_id) = ids("marlowe");
        let target = World::default_world().user_stream_id(&tenant, &user).unwrap();
        let request = Request { erasure_id, target, requested_ms: 1, delay_ms: 0 };
        let stale = Job { user: Some(user.clone()), by: Some(user), ..Job::new(request) };
        let names_user = |job: &Job| serde_json::to_string(job).unwrap().contains("marlowe");
        assert!(names_user(&stale.clone().merge(&stale)));

        let progress = Progress { stage: Stage::Report, ..Progress::default() };
        let stored = stale.clone().merge(&Job { progress, ..stale.clone() }).merge(&stale);
        assert_eq!(stored.progress, progress);
        assert!(!names_user(&stored));
    }

    #[test]
    fn more_erasures_than_a_table_has_keys_are_spread_evenly() {
        let (mut buckets, mut tables) = (BTreeMap::new(), BTreeMap::new());
        for n in 0..20_000 {
            let (.., id) = ids(&n.to_string());
            *buckets.entry(bucket_key(&id)).or_insert(0) += 1;
            *tables.entry(table_name(&id)).or_insert(0) += 1;
        }
        assert!(buckets.len() <= 4_096 && buckets.values().all(|count| *count < 25));
        assert!(tables.values().all(|count| *count < 150));
    }
}
