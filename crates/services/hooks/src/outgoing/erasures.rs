//! Deletes the subscriptions of an erased user or conversation, and delivers `user.erased`.
//!
//! Undelivered events wait in a table, and are posted by the dispatcher of that table's shard. They
//! contain the user's id, so a purge makes one last attempt and turns them into dead letters.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::{Forget, Target, pools};
use tasks::clock::unix_ms;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use wire::change::{Change, Event};
use wire::client::Envelope;
use wire::command::Refusal;
use wire::{ErrorCode, ShardId, TenantId, UserId, ZoneId};

use super::Outgoing;
use super::dead_letters::{DeadLetter, DeadLetters};
use super::event::EventType;
use super::retry::{Attempt, Verdict};
use super::subscriptions::{State, Subscription};
use crate::accounts::{self, Account};
use crate::names;

/// The table of [`Notice`]s, keyed by event id.
const QUEUE: &str = "hooks/erasures";
const CONCURRENT_POSTS_MAX: usize = 32;

/// An undelivered `user.erased` for one subscription.
#[derive(Serialize, Deserialize)]
struct Notice {
    subscription: String,
    erasure_id: String,
    user_id: UserId,
    ts_ms: u64,
}

/// The tasks that post the notices of the tenants whose queue is in one shard.
pub(super) struct Announcers {
    outgoing: Arc<Outgoing>,
    running: HashMap<TenantId, (Arc<Notify>, AbortOnDropHandle<()>)>,
}

impl Announcers {
    pub(super) fn new(outgoing: Arc<Outgoing>) -> Self {
        Self { outgoing, running: HashMap::new() }
    }

    pub(super) fn resume(&mut self, tenant: &TenantId, shard: ShardId) {
        if self.outgoing.context.world.table_id(tenant, QUEUE).is_some_and(|id| id.shard == shard) {
            self.wake(tenant);
        }
    }

    pub(super) fn on_change(&mut self, change: &Change) {
        if let Event::Stored(stored) = &change.event
            && stored.table == QUEUE
            && stored.value.is_some()
        {
            self.wake(&stored.tenant);
        }
    }

    fn wake(&mut self, tenant: &TenantId) {
        let (queued, _) = self.running.entry(tenant.clone()).or_insert_with(|| {
            let queued = Arc::new(Notify::new());
            let run = announce(self.outgoing.clone(), tenant.clone(), queued.clone());
            let task = self.outgoing.context.tasks.spawn_until_stop("erasure webhooks", run);
            (queued, AbortOnDropHandle::new(task))
        });
        queued.notify_one();
    }
}

async fn announce(outgoing: Arc<Outgoing>, tenant: TenantId, queued: Arc<Notify>) {
    let mut backoff = outgoing.policy.backoff();
    queued.notified().await;
    loop {
        let pause = backoff.next_pause();
        let pause = match Box::pin(outgoing.post_notices(&tenant, Some(pause))).await {
            Ok(pause) => pause,
            Err(refusal) => (refusal.code != ErrorCode::NotFound).then_some(pause),
        };
        if tokio::time::timeout(pause.unwrap_or(Duration::MAX), queued.notified()).await.is_ok() {
            backoff.reset();
        }
    }
}

impl Outgoing {
    pub(crate) async fn forget(&self, request: &Forget) -> Result<(), Refusal> {
        let Forget { tenant, target, erasure_id, .. } = request;
        match target {
            Target::User(user) => {
                self.unsubscribe_user(tenant, user).await?;
                self.queue_notices(tenant, user, erasure_id).await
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

    /// Makes the last attempt for every notice in the zone.
    pub(crate) async fn abandon_notices(&self, zone: ZoneId) -> Result<(), Refusal> {
        for tenant in self.context.world.current_tenants() {
            if tenant.zone == zone {
                Box::pin(self.post_notices(&tenant.id, None)).await?;
            }
        }
        Ok(())
    }

    async fn queue_notices(
        &self,
        tenant: &TenantId,
        user: &UserId,
        erasure_id: &str,
    ) -> Result<(), Refusal> {
        for subscription in self.subscriptions.all(tenant).await? {
            if subscription.events.contains(&EventType::UserErased) {
                // A repeated call queues the event again, with the same id.
                let id =
                    format!("evt_{}", names::hash(&format!("{}.{erasure_id}", subscription.id)));
                let (erasure_id, user_id) = (erasure_id.to_owned(), user.clone());
                let notice =
                    Notice { subscription: subscription.id, erasure_id, user_id, ts_ms: unix_ms() };
                self.context.table(tenant, QUEUE).put(&id, &notice).await?;
            }
        }
        Ok(())
    }

    /// Attempts each notice once, and returns the delay before the next round if any remain.
    /// Without a `pause`, a failure is final.
    async fn post_notices(
        &self,
        tenant: &TenantId,
        pause: Option<Duration>,
    ) -> Result<Option<Duration>, Refusal> {
        let queue = &self.context.table(tenant, QUEUE);
        let posts = stream::iter(queue.list::<Notice>("").await?).map(|(id, notice)| async move {
            let delay = Box::pin(self.post_notice(tenant, &id, notice, pause)).await?;
            if delay.is_none() {
                queue.delete(&id).await?;
            }
            Ok(delay)
        });
        let results: Vec<Result<_, Refusal>> =
            posts.buffer_unordered(CONCURRENT_POSTS_MAX).collect().await;
        results
            .into_iter()
            .try_fold(None, |longest: Option<Duration>, delay| Ok(longest.max(delay?)))
    }

    async fn post_notice(
        &self,
        tenant: &TenantId,
        id: &str,
        notice: Notice,
        pause: Option<Duration>,
    ) -> Result<Option<Duration>, Refusal> {
        let Some(active) = self.subscriptions.active(tenant, unix_ms()).await? else {
            return Ok(None);
        };
        let found = active.tenant_wide().find(|it| it.id == notice.subscription);
        let Some(subscription) = found else { return Ok(None) };
        let attempt = self.attempt_notice(tenant, subscription, id, &notice).await?;
        let age = Duration::from_millis(unix_ms().saturating_sub(notice.ts_ms));
        let verdict = match pause {
            Some(pause) => self.policy.decide(attempt, age, pause),
            None => self.policy.decide(attempt, Duration::MAX, Duration::ZERO),
        };
        metrics::counter!("hearth_hooks_attempts_total", "outcome" => verdict.label()).increment(1);
        match verdict {
            Verdict::Delivered => {}
            Verdict::Retry(delay) => return Ok(Some(delay)),
            Verdict::Gone => self.subscriptions.disable(tenant, subscription, State::Gone).await?,
            Verdict::DeadLetter => {
                let letter = DeadLetter {
                    conversation_id: None,
                    erasure_id: Some(notice.erasure_id),
                    from_ver: 0,
                    to_ver: 0,
                    failed_ms: unix_ms(),
                    status: attempt.status(),
                    error: attempt.error().unwrap_or_default().to_owned(),
                };
                DeadLetters::new(&self.context, tenant, subscription).add(&letter).await?;
            }
        }
        Ok(None)
    }

    /// Posts a notice. A paused subscription counts as unreachable.
    async fn attempt_notice(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        id: &str,
        notice: &Notice,
    ) -> Result<Attempt, Refusal> {
        let account = self.accounts.state(tenant, &subscription.owner, accounts::LAG).await?;
        if account != Account::Active || subscription.state != State::Active {
            return Ok(Attempt::Unreachable);
        }
        let slot = self.deliveries.try_acquire(tenant.clone(), subscription.owner.clone(), 1);
        let slot = slot.map_err(|bound| pools::rejected("deliveries", bound))?;
        let payload = json!({"erasure_id": notice.erasure_id, "user_id": notice.user_id});
        let envelope =
            Envelope { id: Some(id.to_owned()), ..Envelope::new("user.erased", payload) };
        Ok(self.attempt(self.zone(tenant)?, subscription, id, envelope.to_json(), &slot).await)
    }
}
