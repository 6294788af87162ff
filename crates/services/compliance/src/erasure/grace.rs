//! The grace period of an erasure. It precedes the queue, and changes no conversation: edges reject
//! the user, or the writes to the conversation, only while the erasure is [scheduled](Scheduled).

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::{StreamExt as _, stream};
use service::erasure_grace::TABLE;
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

use super::records::{Records, Step};
use super::scheduled::{Phase, Scheduled};
use super::walk::Walk;
use super::{READS_MAX, job};
use crate::clock::Clock;
use crate::erasure_queue::{Buckets, ErasureId, Job, Queue, Request, not_found};
use crate::jobs::{self, Outcome};
use crate::{Shared, decisions, holds, restores};

pub(crate) const JOB: jobs::Job =
    jobs::Job { table: TABLE, run: |shared, tenant| Box::pin(run(shared, tenant)) };

/// Bounds the effect of a change of the wall clock.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// Interval at which a tenant's overdue erasure checks the legal holds.
const HOLD_POLL_MS: u64 = 2_000;

/// Starts the erasures that are due, and completes interrupted requests and cancellations.
async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    let grace = &Grace::new(&shared, &tenant);
    if grace.table.all().await?.is_empty() {
        return Ok(None);
    }
    restores::replayed(&shared, &tenant).await?;
    let all = grace.table.all().await?;
    let steps = stream::iter(all).map(|(_, scheduled)| grace.advance(Some(scheduled)));
    let results: Vec<_> = steps.buffer_unordered(READS_MAX).collect().await;
    let waiting = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    let pause_ms = |it: &Scheduled| {
        let (now_ms, effective_ms) = (unix_ms(), it.effective_ms(unix_ms()));
        let may_be_held = effective_ms < now_ms && it.request.erasure_id.is_tenant();
        // An overdue erasure waits for the time that the clock has skipped.
        if may_be_held { HOLD_POLL_MS } else { effective_ms.abs_diff(now_ms) }
    };
    let next_ms = waiting.iter().flatten().map(pause_ms).min();
    Ok(next_ms.map(|ms| Duration::from_millis(ms).min(SLEEP_MAX)))
}

pub(crate) struct Grace<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    records: Records<'a>,
    table: Buckets<Scheduled>,
}

impl<'a> Grace<'a> {
    pub(crate) fn new(shared: &'a Shared, tenant: &'a TenantId) -> Self {
        let records = Records::new(shared, tenant);
        Self { shared, tenant, records, table: Scheduled::table(shared, tenant) }
    }

    /// Schedules an erasure. A repeated request neither restarts nor shortens the grace period.
    /// Returns `false` if there is no grace period, or if it has ended.
    #[boxed_async]
    pub(super) async fn schedule(&self, job: &Job) -> Result<bool, Refusal> {
        let id = &job.request.erasure_id;
        let mut stored = self.table.get(id).await?;
        loop {
            if stored.as_ref().is_some_and(|it| it.phase == Phase::Due) {
                return Ok(true);
            }
            if self.advance(stored).await?.is_some() {
                return Ok(true);
            }
            // A tenant's erasure always passes the schedule, where legal holds can stop it.
            if (job.request.delay_ms == 0 && !id.is_tenant()) || self.has_started(id).await? {
                return Ok(false);
            }
            let phase = Phase::Requested { by: job.by.clone() };
            let new = Scheduled::new(job.request.clone(), job.user.clone(), phase);
            stored = self.table.update(id, |old| old.or_else(|| Some(new.clone()))).await?;
            // Otherwise, the cancellation of an earlier request must be completed first.
            if !stored.as_ref().is_some_and(Scheduled::is_cancelled) {
                return self.advance(stored).await.map(|_| true);
            }
        }
    }

    /// Cancels an erasure. Idempotent.
    ///
    /// # Errors
    /// `conflict` if it has taken effect, and `not_found` if it was never requested.
    #[boxed_async]
    pub(super) async fn cancel(&self, id: &ErasureId, by: Option<UserId>) -> Result<(), Refusal> {
        let too_late = || Refusal::new(ErrorCode::Conflict, "the erasure has already taken effect");
        loop {
            // An erasure leaves the table only after it has started, so read in this order.
            let stored = self.table.get(id).await?;
            if self.has_started(id).await? {
                return Err(too_late());
            }
            let Some(stored) = stored else {
                return self.records.cancelled(id).await?.map(drop).ok_or_else(not_found);
            };
            let ts_ms = unix_ms().max(stored.request.requested_ms + 1);
            let next = match stored.phase {
                Phase::Requested { .. } | Phase::Cancelled { .. } => Some(stored),
                // A tenant's erasure may be overdue because of a legal hold.
                Phase::Waiting if id.is_tenant() || !self.is_over(&stored).await? => {
                    self.enter(&stored, Some(Phase::Cancelled { by: by.clone(), ts_ms })).await?
                }
                Phase::Waiting | Phase::Due => return Err(too_late()),
            };
            let is_cancelled = next.as_ref().is_some_and(Scheduled::is_cancelled);
            self.advance(next).await?;
            if is_cancelled {
                return Ok(());
            }
        }
    }

    /// Schedules a request from the ledger, unless the restored store knows it or a later one.
    #[boxed_async]
    pub(crate) async fn repeat_request(&self, request: Request) -> Result<(), Refusal> {
        let id = &request.erasure_id;
        let scheduled = self.table.get(id).await?.map(|it| it.request);
        let known = [scheduled, self.records.cancelled(id).await?];
        let is_known = known.iter().flatten().any(|it| it.requested_ms >= request.requested_ms);
        if is_known || self.records.get(id).await?.is_some() {
            return Ok(());
        }
        self.announce(&request, None).await?;
        let new = Scheduled::new(request.clone(), None, Phase::Waiting);
        self.table.update(id, |_| Some(new.clone())).await.map(drop)
    }

    /// Repeats a cancellation from the ledger, however much time has passed.
    #[boxed_async]
    pub(crate) async fn repeat_cancellation(
        &self,
        id: &ErasureId,
        ts_ms: u64,
    ) -> Result<(), Refusal> {
        let cancel = |stored: Option<Scheduled>| {
            let mut stored = stored?;
            if stored.request.requested_ms < ts_ms && !stored.is_cancelled() {
                stored.phase = Phase::Cancelled { by: None, ts_ms };
            }
            Some(stored)
        };
        let stored = self.table.update(id, cancel).await?;
        self.advance(stored.filter(Scheduled::is_cancelled)).await.map(drop)
    }

    /// Starts every grace period again, except for the erasures that have taken effect.
    #[boxed_async]
    pub(crate) async fn restart(&self) -> Result<(), Refusal> {
        for (id, _) in self.table.all().await? {
            let has_started = self.has_started(&id).await?;
            let restart = |stored: Option<Scheduled>| {
                let mut stored = stored.filter(|_| !has_started)?;
                let elapsed_ms = unix_ms().saturating_sub(stored.request.requested_ms);
                stored.request.delay_ms = elapsed_ms + stored.period_ms;
                stored.seen_ms = None;
                // The erasure was not queued, so it has destroyed nothing.
                if stored.phase == Phase::Due {
                    stored.phase = Phase::Waiting;
                }
                Some(stored)
            };
            self.table.update(&id, restart).await?;
        }
        self.records.publish().await
    }

    async fn announce(&self, request: &Request, by: Option<UserId>) -> Result<(), Refusal> {
        let Request { erasure_id, requested_ms, .. } = request;
        self.records.list(erasure_id, *requested_ms, Step::Scheduled).await?;
        self.records.audit(erasure_id, "erasure.request", *requested_ms, by).await
    }

    /// Returns whether an erasure has taken effect.
    #[boxed_async]
    pub(crate) async fn has_started(&self, id: &ErasureId) -> Result<bool, Refusal> {
        let is_queued = Queue::new(self.shared, self.tenant).jobs.get(id).await?.is_some();
        Ok(is_queued || self.records.get(id).await?.is_some())
    }

    /// Returns whether a legal hold stops an erasure. That of a tenant would destroy its copy.
    #[boxed_async]
    async fn is_held(&self, id: &ErasureId) -> Result<bool, Refusal> {
        Ok(id.is_tenant()
            && holds::exist(self.shared, self.tenant).await?
            && !self.has_started(id).await?)
    }

    /// Returns whether a grace period has ended. Records when its start is first seen in the future.
    #[boxed_async]
    async fn is_over(&self, scheduled: &Scheduled) -> Result<bool, Refusal> {
        if scheduled.period_ms == 0 {
            return Ok(true);
        }
        let (start_ms, now_ms) = (scheduled.start_ms(), unix_ms());
        let is_future = conversation::dates::is_future(start_ms, now_ms);
        if !is_future && scheduled.seen_ms.is_none() && now_ms < start_ms + scheduled.period_ms {
            return Ok(false);
        }
        let clock = Clock::of_tenant(self.shared, self.tenant).await?;
        if is_future && scheduled.seen_ms.is_none() {
            let note = |stored: Option<Scheduled>| {
                stored.map(|it| Scheduled { seen_ms: it.seen_ms.or(Some(now_ms)), ..it })
            };
            self.table.update(&scheduled.request.erasure_id, note).await?;
        }
        let mut starts = scheduled.seen_ms.into_iter().chain([start_ms]);
        Ok(starts.any(|ms| clock.age(ms) >= Duration::from_millis(scheduled.period_ms)))
    }

    /// Does all the work that an entry needs now. Returns it if it is then waiting.
    #[boxed_async]
    async fn advance(&self, entry: Option<Scheduled>) -> Result<Option<Scheduled>, Refusal> {
        let mut entry = entry;
        while let Some(scheduled) = entry {
            let (request, id) = (&scheduled.request, &scheduled.request.erasure_id);
            let is_held = self.is_held(id).await?;
            if let Some((ts_ms, decision)) = scheduled.decision() {
                decisions::record(self.shared, self.tenant, ts_ms, decision).await;
            }
            let next = match scheduled.phase.clone() {
                Phase::Requested { by } => {
                    self.announce(request, by).await?;
                    Some(Phase::Waiting)
                }
                Phase::Waiting if !self.is_over(&scheduled).await? => return Ok(Some(scheduled)),
                Phase::Waiting | Phase::Due if is_held => return Ok(Some(scheduled)),
                Phase::Waiting => Some(Phase::Due),
                Phase::Due => self.start(&scheduled).await.map(|()| None)?,
                Phase::Cancelled { by, ts_ms } => {
                    self.records.set_cancelled(request).await?;
                    self.records.publish().await?;
                    self.records.audit(id, "erasure.cancel", ts_ms, by).await?;
                    None
                }
            };
            entry = self.enter(&scheduled, next).await?;
        }
        Ok(None)
    }

    /// Moves an entry to a phase, or removes it, unless it has changed. Returns the stored entry.
    async fn enter(
        &self,
        from: &Scheduled,
        phase: Option<Phase>,
    ) -> Result<Option<Scheduled>, Refusal> {
        let change = |stored: Option<Scheduled>| match stored {
            Some(stored) if stored.is_at(from) => {
                Some(Scheduled { phase: phase.clone()?, ..stored })
            }
            other => other,
        };
        self.table.update(&from.request.erasure_id, change).await
    }

    /// Queues the erasure, and returns once its target stays inaccessible without the entry.
    #[boxed_async]
    async fn start(&self, scheduled: &Scheduled) -> Result<(), Refusal> {
        let (shared, tenant, id) = (self.shared, self.tenant, &scheduled.request.erasure_id);
        if self.records.get(id).await?.is_some_and(|record| record.hidden_ms.is_some()) {
            return Ok(());
        }
        let job = Job { user: scheduled.user.clone(), ..Job::new(scheduled.request.clone()) };
        let job = Queue::new(shared, tenant).add(job).await?;
        job::announce(shared, tenant, &job).await?;
        if let Some(conversation) = id.conversation() {
            job::require_holds_placed(shared, tenant).await?;
            Walk { shared, tenant }.close(conversation).await?;
        }
        Ok(())
    }
}
