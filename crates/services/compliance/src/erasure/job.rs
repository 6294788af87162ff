//! The stages of an erasure. Each is idempotent, and changes conversations only through their
//! owners.
//!
//! | stage | for a user | for a conversation |
//! |---|---|---|
//! | announce | writes the record and the audit entry | the same |
//! | delete | closes the stream; removes memberships, messages and reactions | closes it |
//! | anonymize | calls the services; replaces the id in every conversation | calls the services |
//! | clear | empties the stream, last because it lists the conversations | empties it |
//! | report | marks the record as hidden | the same |
//!
//! The erasure of a [`tenant`] has its own steps between the first stage and the last.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use service::{Target, administration};
use tasks::clock::unix_ms;
use tokio::time::{Instant, sleep, timeout};
use wire::command::{Refusal, ScrubTarget};
use wire::service::LateJoin;
use wire::{ConversationId, Subject, TenantId, UserId};

use super::ledger::{self, Milestone};
use super::records::{Record, Records, Step};
use super::tenant;
use super::walk::{CONVERSATIONS_AT_ONCE, Walk};
use crate::barrier::{self, Blocked};
use crate::erasure_queue::{Counts, ErasureId, Job, Progress, Queue, Request, Stage};
use crate::mutants;
use crate::{Shared, audit, holds, takeout};

/// Maximum time that deletions wait for the barrier that makes a single pass sufficient.
const BARRIER_WAIT: Duration = Duration::from_secs(5);
/// Time after a request by which healthy edges have polled it. The [mentions](super::mentions)
/// that slower ones write are removed afterwards.
const EDGE_POLL_MS: u64 = 3_000;

/// Creates the record, journal entry and audit entry of a new job.
pub(super) async fn announce(
    shared: &Shared,
    tenant: &TenantId,
    job: &Job,
) -> Result<Record, Refusal> {
    let (records, id) = (Records::new(shared, tenant), &job.request.erasure_id);
    let record = records.open(&job.request).await?;
    if job.progress.stage != Stage::Announce || record.hidden_ms.is_some() {
        return Ok(record);
    }
    if record.delay_ms == 0 {
        let audit = records.audit(id, "erasure.request", record.requested_ms, job.by.clone());
        let list = records.list(id, record.requested_ms, Step::Immediate);
        tokio::try_join!(list.boxed(), audit.boxed())?;
    } else {
        // The first entry exists unless the store was restored.
        records.list(id, record.requested_ms, Step::Scheduled).await?;
        records.list(id, unix_ms(), Step::Started).await?;
    }
    Ok(record)
}

/// Continues an erasure until it is hidden or blocked.
pub(super) async fn resume(
    shared: &Shared,
    tenant: &TenantId,
    id: &ErasureId,
    visited: &mut BTreeSet<ConversationId>,
) -> Result<(), Blocked> {
    let (queue, records) = (Queue::new(shared, tenant), Records::new(shared, tenant));
    let Some(job) = queue.jobs.get(id).await? else { return Ok(()) };
    let mut run = Run { shared, tenant, id, queue, records, walk: Walk { shared, tenant }, job };
    let result = run.stages(visited).await;
    if let Err(Blocked { regions, .. }) = &result {
        run.records.update(id, |record| record.blocked_by.clone_from(regions)).await?;
    }
    result
}

/// Erases a user from a conversation that their closed stream does not list.
pub(super) async fn remove_again(
    shared: &Shared,
    tenant: &TenantId,
    key: &str,
    LateJoin { user, conversation }: &LateJoin,
) -> Result<(), Blocked> {
    let (queue, subject) = (Queue::new(shared, tenant), Subject::of(tenant, user));
    if !queue.has_late_join(key).await? {
        return Ok(());
    }
    require_holds_placed(shared, tenant).await?;
    let walk = Walk { shared, tenant };
    if !mutants::is_active("late-join-ignored") {
        walk.scrub(*conversation, ScrubTarget::Contributions(user.clone())).await?;
        // The job counts the messages by their sender, so the id must stay until it has.
        let job = queue.jobs.get(&ErasureId::User(subject)).await?;
        if job.is_some_and(|job| job.progress.stage <= Stage::Delete) {
            return Err(Blocked::by(None, "the erasure has not counted the messages yet"));
        }
        walk.scrub(*conversation, ScrubTarget::User(user.clone())).await?;
    }
    Ok(queue.remove_late_join(key).await?)
}

pub(super) async fn require_holds_placed(
    shared: &Shared,
    tenant: &TenantId,
) -> Result<(), Blocked> {
    if holds::is_placing(shared, tenant).await? {
        return Err(Blocked::by(None, "a legal hold is being placed"));
    }
    Ok(())
}

/// One attempt of a job.
struct Run<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    id: &'a ErasureId,
    queue: Queue,
    records: Records<'a>,
    walk: Walk<'a>,
    job: Job,
}

impl Run<'_> {
    async fn stages(&mut self, visited: &mut BTreeSet<ConversationId>) -> Result<(), Blocked> {
        if announce(self.shared, self.tenant, &self.job).await?.hidden_ms.is_some() {
            self.job.progress.stage = Stage::Report;
        }
        loop {
            let stage = match self.job.progress.stage {
                Stage::Announce => Stage::Delete,
                Stage::Delete if self.id.is_tenant() => {
                    self.prepare_tenant().boxed().await.map(|()| Stage::Clear)?
                }
                Stage::Clear if self.id.is_tenant() => {
                    tenant::clear(self.walk, 0, visited).await.map(|()| Stage::Report)?
                }
                Stage::Delete => self.delete(visited).boxed().await.map(|()| Stage::Anonymize)?,
                Stage::Anonymize => self.anonymize().boxed().await.map(|()| Stage::Clear)?,
                Stage::Clear => self.clear().boxed().await.map(|()| Stage::Report)?,
                Stage::Report => return self.report().boxed().await,
            };
            self.save(Progress { stage, after: None, ..self.job.progress }).await?;
        }
    }

    async fn prepare_tenant(&mut self) -> Result<(), Blocked> {
        ledger::write(self.shared, self.tenant, &self.job.request, Milestone::Requested).await?;
        let age_ms = unix_ms().saturating_sub(self.job.request.requested_ms);
        sleep(Duration::from_millis(EDGE_POLL_MS.saturating_sub(age_ms))).await;
        tenant::finish_other_erasures(self.walk).await?;
        self.job.progress.counts = tenant::count(self.walk).await?;
        Ok(())
    }

    async fn delete(&mut self, visited: &mut BTreeSet<ConversationId>) -> Result<(), Blocked> {
        let Request { target, .. } = self.job.request;
        if self.id.conversation().is_some() {
            require_holds_placed(self.shared, self.tenant).await?;
            self.walk.close(target).await?;
            takeout::forget_conversation(self.shared, self.tenant, target).await?;
            self.secure().await?;
            let messages = self.walk.count(target).await?;
            self.job.progress.counts = Counts { conversations: 1, messages };
            return Ok(());
        }
        let closed = self.walk.close(target).await;
        require_holds_placed(self.shared, self.tenant).await?;
        if closed.is_err() || !matches!(timeout(BARRIER_WAIT, self.secure()).await, Ok(Ok(()))) {
            // A region may be away for days, so hide what is reachable in the meantime.
            if let Some(user) = self.user().await? {
                self.walk.delete_reachable(target, &user, visited).await?;
            }
            closed?;
            self.secure().await?;
        }
        let Some(user) = self.user().await? else { return Ok(()) };
        takeout::forget(self.shared, self.tenant, &user).await?;
        for batch in self.batches(self.walk.chats(target).await?) {
            let (walk, mut progress) = (self.walk, self.job.progress);
            let deletions = batch.clone().into_iter().map(|id| walk.delete(id, &user));
            progress.counts.messages += try_join_all(deletions).await?.iter().sum::<u64>();
            progress.counts.conversations += batch.len() as u64;
            self.save(Progress { after: batch.last().copied(), ..progress }).await?;
        }
        Ok(())
    }

    async fn anonymize(&mut self) -> Result<(), Blocked> {
        let (shared, tenant, stream) = (self.shared, self.tenant, self.job.request.target);
        let user = self.job.user.clone();
        let (target, mut places) = match (&user, self.id.conversation()) {
            (Some(user), _) => (Target::User(user.clone()), self.walk.chats(stream).await?),
            (None, Some(id)) => (Target::Conversation(id), BTreeSet::from([id])),
            // The store was restored to a time before this user existed.
            (None, None) => return Ok(()),
        };
        let forgotten = shared.context.forget(tenant, &target, &self.id.to_string()).await?;
        let chats: Vec<_> = places.iter().copied().collect();
        let holds = holds::covering(shared, tenant, user.as_ref(), &chats).await?;
        let keep = |record: &mut Record| {
            record.has_reports |= forgotten.kept.contains("reports");
            record.holds.extend(holds.clone());
        };
        self.records.update(self.id, keep).await?;
        let Some(user) = user else { return Ok(()) };
        places.extend(self.walk.side_effects(stream, &user).await?);
        places.extend(forgotten.conversations);
        places.extend(administration::administered_by(&shared.context, tenant, &user).await?);
        let age_ms = unix_ms().saturating_sub(self.job.request.effective_ms());
        sleep(Duration::from_millis(EDGE_POLL_MS.saturating_sub(age_ms))).await;
        let (walk, progress) = (self.walk, self.job.progress);
        let messages = progress.counts.messages / places.len().max(1) as u64;
        for batch in self.batches(places) {
            let after = batch.last().copied();
            try_join_all(batch.into_iter().map(|id| walk.anonymize(id, &user, messages))).await?;
            self.save(Progress { after, ..progress }).await?;
        }
        Ok(audit::forget(shared, tenant, &user).await?)
    }

    async fn clear(&self) -> Result<(), Blocked> {
        self.walk.scrub(self.job.request.target, ScrubTarget::Everything).await?;
        if let Some(id) = self.id.conversation().filter(|id| id.kind.has_roles()) {
            service::groups::forget(&self.shared.context, self.tenant, id).await?;
        }
        // The services' tables and the queue of late joins could still be lost with a region.
        self.settle().await?;
        let Some(subject) = self.id.subject() else { return Ok(()) };
        for (key, join) in self.queue.late_joins(Some(&subject)).await? {
            remove_again(self.shared, self.tenant, &key, &join).await?;
        }
        Ok(())
    }

    async fn report(&self) -> Result<(), Blocked> {
        let (id, now_ms) = (self.id, unix_ms());
        self.records.unpurged().update(id, |_| Some(())).await?;
        let hide = |record: &mut Record| {
            record.counts = record.counts.max(self.job.progress.counts);
            record.hidden_ms.get_or_insert(conversation::dates::after(record.requested_ms, now_ms));
        };
        let hidden_ms = self.records.update(id, hide).await?.hidden_ms.unwrap_or(now_ms);
        let written =
            ledger::write(self.shared, self.tenant, &self.job.request, Milestone::Hidden).await;
        self.records.audit(id, "erasure.hidden", hidden_ms, None).await?;
        written?;
        self.queue.jobs.update(id, |_| None).await?;
        tracing::info!(tenant = %self.tenant, erasure = %id, "erasure is hidden");
        Ok(())
    }

    /// Waits until the request is in every ledger and the closing of its target is final. After
    /// that, each of the user's conversations is listed in their stream or queued as a late join.
    async fn secure(&self) -> Result<(), Blocked> {
        if mutants::is_active("erasure-skips-barrier") {
            return Ok(());
        }
        ledger::write(self.shared, self.tenant, &self.job.request, Milestone::Requested).await?;
        self.settle().await?;
        // A conversation that was stranded as a whole exists only since its salvage.
        self.walk.close(self.job.request.target).await
    }

    async fn settle(&self) -> Result<(), Blocked> {
        let zone = self.shared.zone_of(self.tenant)?.id;
        let wait = barrier::settled(&self.shared.context, zone).map(Ok).boxed();
        self.shared.erasures.barriers.get_since(zone, Instant::now(), wait).await?
    }

    /// Returns the user to erase. A job from the ledger must first find the id.
    async fn user(&mut self) -> Result<Option<UserId>, Blocked> {
        if self.job.user.is_none() {
            self.job.user = self.walk.user_of(self.job.request.target).await?;
        }
        Ok(self.job.user.clone())
    }

    /// Splits the conversations that the current stage has not finished into batches.
    fn batches(&self, all: BTreeSet<ConversationId>) -> Vec<Vec<ConversationId>> {
        let rest = all.into_iter().filter(|id| Some(*id) > self.job.progress.after);
        rest.collect::<Vec<_>>().chunks(CONVERSATIONS_AT_ONCE).map(<[_]>::to_vec).collect()
    }

    async fn save(&mut self, progress: Progress) -> Result<(), Refusal> {
        self.job.progress = progress;
        self.queue.jobs.update(self.id, |stored| Some(stored?.merge(&self.job))).await?;
        let advance = |record: &mut Record| {
            record.counts = record.counts.max(progress.counts);
            record.blocked_by.clear();
        };
        self.records.update(self.id, advance).await.map(drop)
    }
}
