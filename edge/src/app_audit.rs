//! Reports to the audit log which conversations a tenant's backend reads, and as whom it acts.
//!
//! Each is reported once an hour. Reports are batched and retried in the background, and a request
//! waits until its report is durable. While a tenant's backlog is full, an access that needs a
//! report is rejected.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use serde_json::json;
use shard_client::calls;
use tasks::Backoff;
use tasks::clock::unix_ms;
use telemetry::queue;
use tokio::sync::watch;
use tokio::time::timeout;
use wire::command::{Actor, Refusal};
use wire::service::{
    AppAccess, AppAccesses, CallHead, READ_HEADER, REPORT_APP_ACCESSES, STORED_LISTS,
};
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

use crate::env::Env;
use crate::problem::internal;

const INTERVAL_MS: u64 = 3_600_000;
/// The accesses that are remembered for each tenant. An evicted one is reported again.
const REPORTED_MAX: NonZeroUsize = NonZeroUsize::new(262_144).expect("the value is non-zero");
/// Maximum number of a tenant's accesses that wait for a batch.
const BACKLOG_MAX: usize = 65_536;
const BATCH_MAX: usize = 256;
/// Maximum time for which a request waits for its report. It allows for a takeover.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The report of an access, which may not be durable yet.
#[derive(Debug)]
struct Report {
    number: u64,
    written: watch::Receiver<u64>,
}

impl Report {
    /// Waits until the audit log has the report.
    async fn durable(mut self) -> Result<(), Refusal> {
        let written = self.written.wait_for(|written| *written >= self.number);
        if Box::pin(timeout(WRITE_TIMEOUT, written)).await.is_ok_and(|it| it.is_ok()) {
            return Ok(());
        }
        let refusal = Refusal::new(ErrorCode::HomeUnavailable, "the audit log is unavailable");
        Err(Refusal { retry_after_ms: Some(1_000), ..refusal })
    }
}

pub(crate) struct AppAudit {
    env: Arc<Env>,
    hasher: RandomState,
    tenants: Mutex<HashMap<TenantId, Accesses>>,
}

/// The accesses of one tenant's backend.
struct Accesses {
    /// The monotonic time and the number of each report. Keyed by a hash, because an edge may not
    /// keep a user id for an hour.
    reported: LruCache<u64, (u64, u64)>,
    /// The number of the last report that was queued.
    queued: u64,
    /// The number of the last durable report.
    written: watch::Sender<u64>,
    backlog: VecDeque<(u64, AppAccess)>,
    has_sender: bool,
}

impl AppAudit {
    pub(crate) fn new(env: &Arc<Env>) -> Arc<Self> {
        let audit = Arc::new(Self {
            env: env.clone(),
            hasher: RandomState::new(),
            tenants: Mutex::default(),
        });
        queue::track("edge_app_audit", &audit, |audit| {
            let longest = audit.tenants.lock().values().map(|it| it.backlog.len()).max();
            (longest.unwrap_or(0), BACKLOG_MAX)
        });
        audit
    }

    /// Durably records a successful read, if the reader is `app:`.
    pub(crate) async fn record_read(
        self: &Arc<Self>,
        reader: &Actor,
        id: ConversationId,
    ) -> Result<(), Refusal> {
        if !reader.is_app() {
            return Ok(());
        }
        self.queue_read(&reader.tenant, id)?.durable().await
    }

    /// Durably records that the backend acts as a user.
    pub(crate) async fn record_act(
        self: &Arc<Self>,
        tenant: &TenantId,
        user: &UserId,
    ) -> Result<(), Refusal> {
        let access = || AppAccess::Act(Subject::of(tenant, user));
        self.record(tenant, self.hasher.hash_one(("act", user)), access)?.durable().await
    }

    /// Durably records and removes each [`READ_HEADER`] of a service's reply.
    pub(crate) async fn record_reply(
        self: &Arc<Self>,
        tenant: &TenantId,
        headers: &mut Vec<(String, String)>,
    ) -> Result<(), Refusal> {
        let mut reports = Vec::new();
        for (_, id) in headers.extract_if(.., |(name, _)| name == READ_HEADER) {
            reports.push(self.queue_read(tenant, id.parse().map_err(|_| internal())?)?);
        }
        match reports.into_iter().max_by_key(|report| report.number) {
            Some(last) => last.durable().await,
            None => Ok(()),
        }
    }

    fn queue_read(
        self: &Arc<Self>,
        tenant: &TenantId,
        id: ConversationId,
    ) -> Result<Report, Refusal> {
        self.record(tenant, self.hasher.hash_one(("read", id)), || AppAccess::Read(id))
    }

    fn record(
        self: &Arc<Self>,
        tenant: &TenantId,
        key: u64,
        access: impl FnOnce() -> AppAccess,
    ) -> Result<Report, Refusal> {
        let mut tenants = self.tenants.lock();
        let accesses = tenants.entry(tenant.clone()).or_insert_with(Accesses::new);
        let report = accesses.push(key, self.env.now_ms(), access)?;
        if !accesses.has_sender && !accesses.backlog.is_empty() {
            accesses.has_sender = true;
            self.env.tasks.spawn_until_stop("app audit", self.clone().send(tenant.clone()));
        }
        Ok(report)
    }

    /// Sends a tenant's backlog until it is empty. The audit log stores a repeated entry only once.
    async fn send(self: Arc<Self>, tenant: TenantId) {
        let Env { world, mesh, .. } = &*self.env;
        let head = CallHead::new(STORED_LISTS, REPORT_APP_ACCESSES, tenant.clone());
        while let Some(batch) = self.take_batch(&tenant) {
            let body = json!(batch).to_string();
            let call =
                || Box::pin(calls::call(world, mesh, head.clone(), calls::body(body.clone())));
            let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));
            while let Err(refusal) = call().await.map(drop) {
                tracing::warn!(%tenant, code = %refusal.code, "failed to audit the accesses of app:");
                if self.env.lacks_stored_lists(&tenant) {
                    break;
                }
                backoff.pause().await;
            }
        }
    }

    fn take_batch(&self, tenant: &TenantId) -> Option<AppAccesses> {
        self.tenants.lock().get_mut(tenant)?.take_batch()
    }
}

impl Accesses {
    fn new() -> Self {
        Self {
            reported: LruCache::sparse(REPORTED_MAX),
            queued: 0,
            written: watch::Sender::new(0),
            backlog: VecDeque::new(),
            has_sender: false,
        }
    }

    /// Marks the previous batch as durable, and returns the next one.
    fn take_batch(&mut self) -> Option<AppAccesses> {
        self.written.send_replace(self.queued - self.backlog.len() as u64);
        self.has_sender = !self.backlog.is_empty();
        let accesses = self.backlog.drain(..self.backlog.len().min(BATCH_MAX)).collect();
        self.has_sender.then_some(AppAccesses { accesses })
    }

    /// Queues an access unless it was reported within the last hour.
    fn push(
        &mut self,
        key: u64,
        now_ms: u64,
        access: impl FnOnce() -> AppAccess,
    ) -> Result<Report, Refusal> {
        let written = self.written.subscribe();
        if let Some(&(reported_ms, number)) = self.reported.get(&key)
            && now_ms < reported_ms + INTERVAL_MS
        {
            return Ok(Report { number, written });
        }
        if self.backlog.len() >= BACKLOG_MAX {
            queue::dropped("edge_app_audit");
            let refusal =
                Refusal::new(ErrorCode::Overloaded, "the audit log is behind; retry later");
            return Err(Refusal { retry_after_ms: Some(1_000), ..refusal });
        }
        self.queued += 1;
        self.reported.put(key, (now_ms, self.queued));
        self.backlog.push_back((unix_ms(), access()));
        Ok(Report { number: self.queued, written })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access() -> AppAccess {
        AppAccess::Act("0".repeat(32).parse().unwrap())
    }

    #[test]
    fn an_access_is_reported_once_an_hour() {
        let mut accesses = Accesses::new();
        for (now_ms, reports) in
            [(0, 1), (INTERVAL_MS - 1, 1), (INTERVAL_MS, 2), (INTERVAL_MS + 1, 2)]
        {
            accesses.push(1, now_ms, access).unwrap();
            assert_eq!(accesses.backlog.len(), reports);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn every_request_for_an_access_waits_until_its_batch_is_written() {
        let mut accesses = Accesses::new();
        let first = accesses.push(1, 0, access).unwrap();
        accesses.take_batch().unwrap();
        let [repeated, later] = [1, 2].map(|key| accesses.push(key, 0, access).unwrap());
        assert_eq!(repeated.durable().await.unwrap_err().code, ErrorCode::HomeUnavailable);
        accesses.take_batch().unwrap();
        first.durable().await.unwrap();
        later.durable().await.unwrap_err();
        assert!(accesses.take_batch().is_none());
        accesses.push(2, 0, access).unwrap().durable().await.unwrap();
    }

    #[test]
    fn a_full_backlog_rejects_only_unreported_accesses() {
        let mut accesses = Accesses::new();
        accesses.push(1, 0, access).unwrap();
        accesses.backlog.resize(BACKLOG_MAX, (0, access()));
        accesses.push(1, 0, access).unwrap();
        assert_eq!(accesses.push(2, 0, access).unwrap_err().code, ErrorCode::Overloaded);
        accesses.backlog.clear();
        accesses.push(2, 0, access).unwrap();
        assert_eq!(accesses.backlog.len(), 1);
    }
}
