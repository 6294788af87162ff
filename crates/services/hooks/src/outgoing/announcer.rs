//! Queues and posts `user.erased` and `user.offline_digest`, and deletes the subscriptions of an
//! erased user or conversation.
//!
//! A queue is posted by the dispatcher of its table's shard, in no particular order. `user.erased`
//! contains the user's id, so a purge makes one last attempt and turns it into a dead letter that has only
//! their subject.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::future::join_all;
use serde::Deserialize;
use service::jobs::{Job, Next, Scheduler};
use service::{Call, Forget, Reply, Target, pools};
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::time::{Instant, sleep};
use wire::change::Change;
use wire::command::Refusal;
use wire::{ErrorCode, ShardId, TenantId, UserId, ZoneId};

use super::Outgoing;
use super::dead_letters::{DeadLetter, DeadLetters};
use super::health::DeliveryError;
use super::notices::{Notice, Queue, Stage, Subject};
use super::retry::{Attempt, Verdict};
use super::subscriptions::{State, Subscription};
use crate::accounts::{self, Standing};

/// Maximum number of concurrent posts from one queue to one subscription.
const CONCURRENT_POSTS_MAX: usize = 32;
/// A round starts no post after this long, because notices may have been added or removed.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// Each round reads the whole queue, so the pause between rounds grows with its length.
const PAUSE_PER_NOTICE: Duration = Duration::from_micros(200);
/// The age up to which a digest is held back or can be resent.
/// Older ones would crowd out new ones.
const DIGEST_AGE_MS_MAX: u64 = 3 * 24 * 3_600_000;

/// The number of undelivered `user.erased` that a purge keeps, which is a quarter of their queue.
const PURGED_MAX: usize = 4_096;

/// The body of the operation `offline_digest`.
#[derive(Deserialize)]
struct Digest {
    /// The same for every retry of the call.
    id: String,
    user_id: UserId,
    payload: serde_json::Value,
}

/// The tasks that post the queues that are stored in one shard.
pub(super) struct Announcers {
    outgoing: Arc<Outgoing>,
    scheduler: Scheduler<(TenantId, Queue)>,
}

impl Announcers {
    pub(super) fn new(outgoing: Arc<Outgoing>) -> Self {
        Self { scheduler: Scheduler::new(&outgoing.context.tasks, "user webhooks"), outgoing }
    }

    pub(super) fn resume(&self, tenant: &TenantId, shard: ShardId) {
        for queue in Queue::ALL {
            let table = self.outgoing.context.world.table_id(tenant, queue.table());
            if table.is_some_and(|id| id.shard == shard) {
                self.wake(tenant, queue);
            }
        }
    }

    pub(super) fn on_change(&self, change: &Change) {
        if let Some(stored) = change.event.stored()
            && stored.value.is_some()
            && let Some(queue) = Queue::ALL.into_iter().find(|it| stored.table == it.table())
        {
            self.wake(&stored.tenant, queue);
        }
    }

    fn wake(&self, tenant: &TenantId, queue: Queue) {
        self.scheduler.wake((tenant.clone(), queue), || Announcer {
            outgoing: self.outgoing.clone(),
            tenant: tenant.clone(),
            queue,
            schedules: HashMap::new(),
        });
    }
}

/// The time of a notice's next attempt. It is not stored, so a restart retries every notice.
struct Schedule {
    due: Instant,
    backoff: Backoff,
}

/// Posts one queue of one tenant.
struct Announcer {
    outgoing: Arc<Outgoing>,
    tenant: TenantId,
    queue: Queue,
    schedules: HashMap<(String, Stage), Schedule>,
}

#[boxed_async]
impl Job for Announcer {
    async fn run(&mut self) -> Next {
        let Self { outgoing, tenant, queue, schedules } = self;
        let notices = match queue.list(&outgoing.context, tenant).await {
            Ok(notices) => notices,
            // The tenant has been removed.
            Err(refusal) if refusal.code == ErrorCode::NotFound => return Next::Idle,
            Err(_) => return Next::Retry,
        };
        let length = u32::try_from(notices.len()).unwrap_or(u32::MAX);
        let mut by_subscription = HashMap::<String, Vec<(Notice, Schedule)>>::new();
        for notice in notices {
            if notice.stage == Stage::Dead {
                if is_outdated(&notice) {
                    // If this fails, the next round tries again.
                    let _ = notice.dequeue(&outgoing.context, tenant).await;
                }
                continue;
            }
            let first = || Schedule { due: Instant::now(), backoff: outgoing.policy.backoff() };
            let schedule = schedules.remove(&(notice.id(), notice.stage)).unwrap_or_else(first);
            by_subscription
                .entry(notice.subscription.clone())
                .or_default()
                .push((notice, schedule));
        }
        let rounds =
            join_all(by_subscription.into_values().map(|it| outgoing.post_due(tenant, it)));
        let remaining = rounds.await;
        *schedules = remaining
            .into_iter()
            .flatten()
            .map(|(notice, next)| ((notice.id(), notice.stage), next))
            .collect();
        sleep(PAUSE_PER_NOTICE * length).await;
        let due = schedules.values().map(|it| it.due).min();
        due.map_or(Next::Idle, |due| Next::After(due.saturating_duration_since(Instant::now())))
    }
}

fn is_outdated(notice: &Notice) -> bool {
    notice.subject.queue() == Queue::Digests && notice.ts_ms + DIGEST_AGE_MS_MAX < unix_ms()
}

impl Outgoing {
    /// Returns 200 if anyone subscribes to digests, and 204 otherwise. Only the push service calls
    /// this operation and the next.
    pub(crate) async fn wants_digests(&self, call: Call) -> Result<Reply, Refusal> {
        let tenant = call.head.tenant.clone();
        let subscribers = self.subscribers(&tenant, Queue::Digests).await?;
        Ok(if subscribers.is_empty() { Reply::empty() } else { Reply::json(200, &true) })
    }

    /// Queues a digest for every subscriber. Returns `quota_exceeded` if the queue is full.
    pub(crate) async fn queue_digest(&self, mut call: Call) -> Result<Reply, Refusal> {
        let Digest { id, user_id, payload } = call.json().await?;
        let subject = Subject::Digest { digest_id: id, payload };
        self.queue_notices(&call.head.tenant, &user_id, subject).await.map(|()| Reply::empty())
    }

    pub(crate) async fn forget(&self, request: &Forget) -> Result<(), Refusal> {
        let Forget { tenant, target, erasure_id, .. } = request;
        match target {
            Target::User(user) => {
                self.unsubscribe_user(tenant, user).await?;
                for digest in Queue::Digests.list(&self.context, tenant).await? {
                    if digest.user_id == *user {
                        digest.dequeue(&self.context, tenant).await?;
                    }
                }
                let subject = Subject::Erasure { erasure_id: erasure_id.clone() };
                self.queue_notices(tenant, user, subject).await
            }
            Target::Conversation(id) => {
                for subscription in self.subscriptions.all(tenant).await? {
                    if subscription.conversation == Some(*id) {
                        self.remove(tenant, &[subscription]).await?;
                    }
                }
                Ok(())
            }
        }
    }

    /// Makes the last attempt for every `user.erased` in the zone.
    pub(crate) async fn abandon_notices(&self, zone: ZoneId) -> Result<(), Refusal> {
        for tenant in self.context.used_tenants(zone).await? {
            let notices = Queue::Erasures.list(&self.context, &tenant).await?;
            for batch in notices.chunks(CONCURRENT_POSTS_MAX) {
                let posts = join_all(batch.iter().map(|it| self.post_notice(&tenant, it, None)));
                posts.await.into_iter().try_for_each(|posted| posted.map(drop))?;
            }
            if notices.len() > PURGED_MAX {
                let mut kept = Queue::Erasures.list(&self.context, &tenant).await?;
                kept.retain(|it| it.stage == Stage::Dead);
                kept.sort_by_key(|it| it.ts_ms);
                for oldest in kept.iter().rev().skip(PURGED_MAX) {
                    oldest.dequeue(&self.context, &tenant).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the ids of the subscriptions to a queue's event.
    async fn subscribers(&self, tenant: &TenantId, queue: Queue) -> Result<Vec<String>, Refusal> {
        let active = self.subscriptions.active(tenant, unix_ms()).await?;
        let all = active.iter().flat_map(|active| active.tenant_wide());
        Ok(all.filter(|it| it.events.contains(&queue.event())).map(|it| it.id.clone()).collect())
    }

    async fn queue_notices(
        &self,
        tenant: &TenantId,
        user: &UserId,
        subject: Subject,
    ) -> Result<(), Refusal> {
        for subscription in self.subscribers(tenant, subject.queue()).await? {
            let (user_id, subject) = (user.clone(), subject.clone());
            let notice = Notice {
                subscription,
                user_id,
                ts_ms: unix_ms(),
                failed_ms: None,
                stage: Stage::Waiting,
                subject,
            };
            notice.enqueue(&self.context, tenant).await?;
        }
        Ok(())
    }

    /// Posts the due notices of one subscription, and returns those that remain queued.
    async fn post_due(
        &self,
        tenant: &TenantId,
        mut waiting: Vec<(Notice, Schedule)>,
    ) -> Vec<(Notice, Schedule)> {
        let (start, mut failed) = (Instant::now(), Vec::new());
        waiting.sort_by_key(|(_, schedule)| schedule.due);
        loop {
            let due = waiting.partition_point(|(_, schedule)| schedule.due <= start);
            if due == 0 || start.elapsed() > ROUND_MAX {
                waiting.append(&mut failed);
                return waiting;
            }
            let batch = waiting.drain(..due.min(CONCURRENT_POSTS_MAX));
            let posts = join_all(batch.map(|(notice, mut schedule)| async move {
                let pause = schedule.backoff.next_pause();
                let posted = Box::pin(self.post_notice(tenant, &notice, Some(pause))).await;
                schedule.due = Instant::now() + posted.unwrap_or(Some(pause))?;
                Some((notice, schedule))
            }));
            failed.extend(posts.await.into_iter().flatten());
        }
    }

    /// Attempts a notice once, and returns the delay before the next attempt if one is needed.
    /// Without a `pause`, the user's id leaves the queue in any case.
    async fn post_notice(
        &self,
        tenant: &TenantId,
        notice: &Notice,
        pause: Option<Duration>,
    ) -> Result<Option<Duration>, Refusal> {
        let active = self.subscriptions.active(tenant, unix_ms()).await?.unwrap_or_default();
        let found = active.tenant_wide_with_expired().find(|it| it.id == notice.subscription);
        let Some(subscription) = found else {
            return notice.dequeue(&self.context, tenant).await.map(|()| None);
        };
        if notice.stage == Stage::Dead {
            return notice.pseudonymize(&self.context, tenant).await.map(|()| None);
        }
        let is_purge = pause.is_none();
        let abandon =
            |cause| Box::pin(self.abandon_notice(tenant, subscription, notice, cause, is_purge));
        if subscription.state_at(unix_ms()) == State::Expired {
            return abandon(DeliveryError::unattempted("expired")).await.map(|()| None);
        }
        let pause = pause.filter(|_| notice.stage == Stage::Waiting);
        if self.standing(tenant, subscription, accounts::LAG).await? != Standing::Active {
            if pause.is_some() && !is_outdated(notice) {
                return Ok(pause);
            }
            return abandon(DeliveryError::unattempted("paused")).await.map(|()| None);
        }
        let attempt = Box::pin(self.attempt_notice(tenant, subscription, notice)).await?;
        let verdict = match pause.filter(|_| attempt.error().is_some()) {
            Some(pause) => {
                let since_ms = notice.failing_since_ms(&self.context, tenant).await?;
                let age = Duration::from_millis(unix_ms().saturating_sub(since_ms));
                self.policy.decide(attempt, age, pause)
            }
            None => self.policy.decide(attempt, Duration::MAX, Duration::ZERO),
        };
        metrics::counter!("hearth_hooks_attempts_total", "outcome" => verdict.label()).increment(1);
        match verdict {
            Verdict::Delivered => {}
            Verdict::Retry(delay) => return Ok(Some(delay)),
            Verdict::Gone => self.subscriptions.disable(tenant, subscription, State::Gone).await?,
            Verdict::DeadLetter => {
                let cause =
                    DeliveryError::of(attempt).expect("only a failure causes a dead letter");
                return abandon(cause).await.map(|()| None);
            }
        }
        notice.dequeue(&self.context, tenant).await.map(|()| None)
    }

    /// Makes a dead letter of a notice. The notice stays queued for a resend.
    async fn abandon_notice(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        notice: &Notice,
        cause: DeliveryError,
        is_purge: bool,
    ) -> Result<(), Refusal> {
        let erasure_id = match &notice.subject {
            Subject::Erasure { erasure_id } => Some(erasure_id.clone()),
            Subject::Digest { .. } => None,
        };
        let letter = DeadLetter {
            erasure_id,
            event_id: Some(notice.id()),
            ..DeadLetter::new(None, 0..=0, cause)
        };
        let letters = DeadLetters::new(&self.context, tenant, &subscription.id);
        match letters.add(&letter, None).await {
            // A full list must not block a purge.
            Err(refusal) if refusal.code == ErrorCode::QuotaExceeded && is_purge => {
                self.subscriptions.note_missed(tenant, subscription, notice.ts_ms).await?;
            }
            added => added?,
        }
        if is_purge {
            notice.pseudonymize(&self.context, tenant).await
        } else {
            notice.set_stage(&self.context, tenant, Stage::Dead).await
        }
    }

    async fn attempt_notice(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        notice: &Notice,
    ) -> Result<Attempt, Refusal> {
        let slot = self.deliveries.try_acquire(tenant.clone(), subscription.owner.clone(), 1);
        let slot = slot.map_err(|bound| pools::rejected("deliveries", bound))?;
        let (zone, id) = (self.zone(tenant)?, notice.id());
        let attempt = self.attempt(zone, subscription, &id, notice.body(), &slot).await;
        self.health.record(tenant, subscription, attempt).await;
        Ok(attempt)
    }
}
