//! `skip` and `resend`, with which a subscriber moves events to and from the dead letters.
//!
//! Neither posts anything itself. The deliveries do, with their usual checks of the subscriber, and
//! with the content that a message has at that time.

use std::collections::HashSet;
use std::time::Duration;

use conversation::rights::Action;
use futures_util::future::try_join_all;
use service::{Call, Reply};
use tasks::clock::unix_ms;
use tokio::time::{sleep, timeout};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use super::Outgoing;
use super::cursor::{Cursor, Kind, RESEND_TABLE};
use super::dead_letters::{DeadLetter, DeadLetters};
use super::delivery::HOLDERS;
use super::notices::{Notice, Queue, Stage};
use super::subscriptions::Subscription;
use crate::not_found;

/// The time that a `skip` request waits for the deliveries.
const SKIP_TIMEOUT: Duration = Duration::from_secs(5);
const SKIP_POLL_INTERVAL: Duration = Duration::from_millis(500);
const CONCURRENT_WRITES_MAX: usize = 32;

impl Outgoing {
    /// `POST /v1/subscriptions/{id}/skip`
    pub(crate) async fn skip(&self, call: Call) -> Result<Reply, Refusal> {
        let (tenant, subscription) = self.lookup_running(call).await?;
        let count = |all: &mut Vec<Subscription>| {
            if let Some(own) = all.iter_mut().find(|it| it.id == subscription.id) {
                own.skips = own.skips.max(subscription.skips + 1);
            }
            Ok(())
        };
        let waiting = self.notices(&tenant, &subscription, Stage::Waiting).await?;
        self.set_stages(&tenant, &waiting, Stage::Skipped).await?;
        self.subscriptions.update(&tenant, &subscription.list(), count).await?;
        // The request is durable. An error would invite a retry, which skips the next event too.
        let skipped = Box::pin(self.until_skipped(&tenant, &subscription));
        Ok(match timeout(SKIP_TIMEOUT, skipped).await {
            Ok(Ok(())) => Reply::empty(),
            Ok(Err(_)) | Err(_) => Reply::json(202, &serde_json::json!({})),
        })
    }

    /// `POST /v1/subscriptions/{id}/resend`. A dead letter is removed only after it has been queued, so
    /// a failed request can be repeated.
    pub(crate) async fn resend(&self, call: Call) -> Result<Reply, Refusal> {
        let (tenant, subscription) = self.lookup_running(call).await?;
        self.subscriptions.wake(&tenant, &subscription).await?;
        let letters = DeadLetters::new(&self.context, &tenant, &subscription.id);
        let buckets = letters.buckets().await?;
        let notices = self.notices(&tenant, &subscription, Stage::Dead).await?;
        self.set_stages(&tenant, &notices, Stage::Waiting).await?;
        let queued: HashSet<String> = notices.iter().map(Notice::id).collect();
        for mut bucket in buckets {
            // The entry is the only record of a `user.erased` that has left the queue.
            bucket.retain(|it| {
                it.erasure_id.is_none()
                    || it.event_id.as_ref().is_some_and(|id| queued.contains(id))
            });
            let conversations: Vec<&[DeadLetter]> =
                bucket.chunk_by(|a, b| a.conversation_id == b.conversation_id).collect();
            for batch in conversations.chunks(CONCURRENT_WRITES_MAX) {
                try_join_all(batch.iter().map(|it| self.queue_resend(&tenant, &subscription, it)))
                    .await?;
            }
            letters.remove(&bucket).await?;
        }
        Ok(Reply::empty())
    }

    /// Stores a cursor for the dead letters of one conversation.
    async fn queue_resend(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        letters: &[DeadLetter],
    ) -> Result<(), Refusal> {
        let Some(conversation) = letters.first().and_then(|it| it.conversation_id) else {
            return Ok(());
        };
        let table =
            self.context.world.table_id(tenant, RESEND_TABLE).ok_or_else(|| not_found("tenant"))?;
        let since_ms = unix_ms();
        let ranges = letters.iter().map(|it| it.from_ver..=it.to_ver).collect();
        let cursor = Cursor {
            subscription: subscription.id.clone(),
            conversation,
            shard: table.shard,
            holder: *HOLDERS.start(),
            ver: 0,
            pending_ms: Some(since_ms),
            failure: None,
            kind: Kind::Resend { since_ms, ranges },
        };
        cursor.store(&self.context, tenant, Cursor::advance).await.map(drop)
    }

    /// Waits until the events that were failing when `subscription` was read are dead letters.
    async fn until_skipped(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
    ) -> Result<(), Refusal> {
        let is_pending = |cursor: &Cursor| {
            cursor.subscription == subscription.id
                && cursor.failure.as_ref().is_some_and(|it| it.skips <= subscription.skips)
        };
        loop {
            let cursors =
                Cursor::all(&self.context, tenant, std::slice::from_ref(&subscription.id)).await?;
            let notices = self.notices(tenant, subscription, Stage::Skipped).await?;
            if notices.is_empty() && !cursors.iter().any(is_pending) {
                return Ok(());
            }
            sleep(SKIP_POLL_INTERVAL).await;
        }
    }

    async fn notices(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        stage: Stage,
    ) -> Result<Vec<Notice>, Refusal> {
        let mut notices = Vec::new();
        for queue in Queue::ALL {
            if subscription.events.contains(&queue.event()) {
                notices.extend(queue.list(&self.context, tenant).await?);
            }
        }
        notices.retain(|it| it.subscription == subscription.id && it.stage == stage);
        Ok(notices)
    }

    async fn set_stages(
        &self,
        tenant: &TenantId,
        notices: &[Notice],
        stage: Stage,
    ) -> Result<(), Refusal> {
        for batch in notices.chunks(CONCURRENT_WRITES_MAX) {
            try_join_all(batch.iter().map(|it| it.set_stage(&self.context, tenant, stage))).await?;
        }
        Ok(())
    }

    pub(super) async fn lookup_running(
        &self,
        call: Call,
    ) -> Result<(TenantId, Subscription), Refusal> {
        let as_admin = call.require(Action::ManageSubscriptions);
        let (tenant, subscription) = self.lookup(call).await?;
        if subscription.conversation.is_none() {
            as_admin?;
        }
        if subscription.has_ended() || subscription.expires_at_ms.is_some_and(|ms| ms <= unix_ms())
        {
            return Err(Refusal::new(ErrorCode::Conflict, "the subscription has ended or expired"));
        }
        Ok((tenant, subscription))
    }
}
