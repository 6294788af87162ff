//! The permanent records of a tenant's erasures. They are spread over 256 tables by id, and a
//! journal lists them by time.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;
use service::journal::{EntryId, Journal};
use service::{ServiceContext, Table, audit};
use wire::change::Stored;
use wire::command::Refusal;
use wire::{ConversationId, RegionId, TenantId, UserId};

use crate::Shared;
use crate::erasure_queue::{Buckets, Counts, ErasureId, RECORDS, Request, not_found, table_name};
use crate::holds::Coverage;

pub(super) const INDEX: &str = "erasure-index";
const CANCELLED_PREFIX: &str = "cancelled/";
const VERSION_KEY: &str = "version";

/// An erasure that has taken effect.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The [target](Request::target), from which a lost ledger is refilled.
    pub(super) target: Option<ConversationId>,
    pub(super) requested_ms: u64,
    /// See [`Request::delay_ms`].
    pub(super) delay_ms: u64,
    pub(super) hidden_ms: Option<u64>,
    pub(super) purged_ms: Option<u64>,
    /// The regions that blocked the job's last attempt.
    pub(super) blocked_by: BTreeSet<RegionId>,
    pub(super) counts: Counts,
    /// Whether there were open reports about the target.
    pub(super) has_reports: bool,
    pub(super) holds: Coverage,
    pub(super) attestations: Vec<Attested>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Attested {
    pub(super) region: RegionId,
    pub(super) jws: String,
    pub(super) purged_ms: u64,
}

impl Record {
    pub(super) fn new(request: &Request) -> Self {
        let Request { target, requested_ms, delay_ms, .. } = *request;
        Self { target: Some(target), requested_ms, delay_ms, ..Self::default() }
    }

    pub(super) fn is_attested_by(&self, region: RegionId) -> bool {
        self.attestations.iter().any(|it| it.region == region)
    }

    pub(super) fn attest(&mut self, attested: &Attested, zone: &[RegionId]) {
        if self.hidden_ms.is_none() || self.purged_ms.is_some() {
            return;
        }
        if !self.is_attested_by(attested.region) {
            self.attestations.push(attested.clone());
            self.attestations.sort_by_key(|it| it.region);
        }
        if zone.iter().all(|region| self.is_attested_by(*region)) {
            self.purged_ms = self.attestations.iter().map(|it| it.purged_ms).max();
        }
    }
}

/// Returns whether a write is the record of an erasure whose purge a region has attested.
#[must_use]
pub fn is_attested(write: &Stored) -> bool {
    let value = write.value.as_ref().filter(|_| write.table.starts_with(RECORDS));
    let record = value.and_then(|value| serde_json::from_slice::<Record>(value).ok());
    record.is_some_and(|record| !record.attestations.is_empty())
}

/// An entry of the journal.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) id: ErasureId,
    pub(super) ts_ms: u64,
    pub(super) step: Step,
}

/// The event that a journal entry records.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// A request without a grace period.
    Immediate,
    /// A request with a grace period.
    Scheduled,
    /// The end of a grace period.
    Started,
}

pub(super) struct Records<'a> {
    context: &'a ServiceContext,
    tenant: &'a TenantId,
}

impl<'a> Records<'a> {
    pub(super) fn new(shared: &'a Shared, tenant: &'a TenantId) -> Self {
        Self { context: &shared.context, tenant }
    }

    pub(super) async fn get(&self, id: &ErasureId) -> Result<Option<Record>, Refusal> {
        self.table(id).get(&id.to_string()).await
    }

    /// Returns the record of an erasure, and creates it if there is none.
    pub(super) async fn open(&self, request: &Request) -> Result<Record, Refusal> {
        let (id, new) = (&request.erasure_id, Record::new(request));
        let create = |old: Option<Record>| Ok(old.or_else(|| Some(new.clone())));
        Box::pin(self.table(id).update(&id.to_string(), create)).await?.ok_or_else(not_found)
    }

    pub(super) async fn update(
        &self,
        id: &ErasureId,
        change: impl Fn(&mut Record),
    ) -> Result<Record, Refusal> {
        let change = |mut record: Option<Record>| {
            record.iter_mut().for_each(&change);
            Ok(record)
        };
        Box::pin(self.table(id).update(&id.to_string(), change)).await?.ok_or_else(not_found)
    }

    /// Adds an erasure to the journal and changes the [version](Self::version).
    pub(super) async fn list(&self, id: &ErasureId, ts_ms: u64, step: Step) -> Result<(), Refusal> {
        let listed = Listed { id: id.clone(), ts_ms, step };
        let journal = Journal::new(self.context, self.tenant, INDEX);
        journal.append(ts_ms, &id.to_string(), &listed).await?;
        self.publish().await
    }

    /// Changes the [version](Self::version), so that nodes read the journal and the schedule again.
    pub(super) async fn publish(&self) -> Result<(), Refusal> {
        self.context.table(self.tenant, INDEX).put(VERSION_KEY, &rand::random::<u64>()).await
    }

    /// Returns a value that changes after every addition to the journal, or 0 before the first.
    pub(super) async fn version(&self) -> Result<u64, Refusal> {
        Ok(self.context.table(self.tenant, INDEX).get(VERSION_KEY).await?.unwrap_or(0))
    }

    /// Returns one page of the journal, newest first.
    pub(super) async fn page(
        &self,
        after: Option<&EntryId>,
        limit: u16,
    ) -> Result<Vec<(EntryId, Listed)>, Refusal> {
        Journal::new(self.context, self.tenant, INDEX).page(after, limit).await
    }

    /// Returns the latest request for this erasure that was cancelled.
    pub(super) async fn cancelled(&self, id: &ErasureId) -> Result<Option<Request>, Refusal> {
        self.table(id).get(&format!("{CANCELLED_PREFIX}{id}")).await
    }

    pub(super) async fn set_cancelled(&self, request: &Request) -> Result<(), Refusal> {
        let id = &request.erasure_id;
        let latest = |old: Option<Request>| {
            Ok(old.into_iter().chain([request.clone()]).max_by_key(|it| it.requested_ms))
        };
        Box::pin(self.table(id).update(&format!("{CANCELLED_PREFIX}{id}"), latest)).await.map(drop)
    }

    /// Returns the set of erasures that await attestations.
    pub(super) fn unpurged(&self) -> Buckets<()> {
        Buckets::new(self.context.table(self.tenant, "erasure-unpurged"))
    }

    /// Audits a purged erasure and removes it from [`Self::unpurged`].
    pub(super) async fn retire(&self, id: &ErasureId, purged_ms: u64) -> Result<(), Refusal> {
        self.audit(id, "erasure.purged", purged_ms, None).await?;
        self.unpurged().update(id, |_| None).await.map(drop)
    }

    pub(super) async fn audit(
        &self,
        id: &ErasureId,
        action: &str,
        ts_ms: u64,
        by: Option<UserId>,
    ) -> Result<(), Refusal> {
        let detail = match id {
            ErasureId::User(subject) => json!({"erasure_id": id, "subject": subject}),
            ErasureId::Conversation(it) => json!({"erasure_id": id, "conversation_id": it}),
            ErasureId::Tenant(_) => json!({"erasure_id": id, "tenant": self.tenant}),
        };
        let entry = audit::Entry { ts_ms, by, action: action.into(), detail };
        audit::append(self.context, self.tenant, &entry).await
    }

    fn table(&self, id: &ErasureId) -> Table {
        self.context.table(self.tenant, &table_name(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_is_purged_once_every_region_has_attested_after_it_was_hidden() {
        let zone = [RegionId(1), RegionId(2)];
        let by = |region, purged_ms| Attested { region, jws: String::new(), purged_ms };
        let mut record = Record::default();
        record.attest(&by(zone[0], 1), &zone);
        assert!(record.attestations.is_empty(), "a pending erasure cannot be attested");

        record.hidden_ms = Some(2);
        record.attest(&by(zone[1], 7), &zone);
        record.attest(&by(zone[1], 9), &zone);
        assert_eq!((record.attestations.len(), record.purged_ms), (1, None));
        record.attest(&by(zone[0], 5), &zone);
        assert_eq!((record.attestations.len(), record.purged_ms), (2, Some(7)));
    }
}
