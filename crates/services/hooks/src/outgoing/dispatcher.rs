//! The log consumer that starts and wakes the deliveries of one shard. It never waits for a webhook
//! receiver.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use boxed_async::boxed_async;
use conversation::dates;
use conversation::log::LogFrame;
use futures_util::future::{join, try_join_all};
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use service::{Consumer, ConsumerContext, ConsumerError, Done, hook_aliases};
use tasks::clock::unix_ms;
use tokio_util::task::AbortOnDropHandle;
use wire::change::{Change, Event};
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, ShardId, TenantId};

use super::announcer::Announcers;
use super::cursor::{Cursor, Kind, RESEND_TABLE};
use super::delivery::{Claimed, Handle, Wanted};
use super::event::EventType;
use super::{MESH_BACKOFF, Outgoing, retry_until_final, subscriptions};

/// Deliveries by subscription and conversation. Their number is bounded by the size of the tenants'
/// cursor tables.
type Deliveries = HashMap<Key, Handle>;
type Key = (String, ConversationId, Kind);

/// Dropping the dispatcher aborts its deliveries. Their cursors remain stored for the next
/// dispatcher.
pub(crate) struct Dispatcher {
    outgoing: Arc<Outgoing>,
    deliveries: Arc<Mutex<Deliveries>>,
    resuming: Option<AbortOnDropHandle<()>>,
    announcers: Arc<Announcers>,
}

impl Dispatcher {
    pub(crate) fn new(outgoing: Arc<Outgoing>) -> Self {
        Self {
            announcers: Arc::new(Announcers::new(outgoing.clone())),
            outgoing,
            deliveries: Arc::default(),
            resuming: None,
        }
    }

    /// Starts the deliveries that a `resend` request has stored.
    fn start_resends(&self, change: &Change) {
        if let Some(stored) = change.event.stored()
            && stored.table == RESEND_TABLE
            && let Some(value) = &stored.value
            && let Ok(cursors) = serde_json::from_slice::<Vec<Cursor>>(value)
        {
            for cursor in cursors {
                start_stored(&self.outgoing, &mut self.deliveries.lock(), &stored.tenant, cursor);
            }
        }
    }

    /// Wakes or starts the deliveries that subscribe to this change. Returns the claims of the
    /// newly started ones.
    async fn dispatch(
        &self,
        shard: ShardId,
        change: &Change,
        at_ms: u64,
    ) -> Result<Vec<Claimed>, Refusal> {
        let Outgoing { context, subscriptions, .. } = &*self.outgoing;
        let tenant = context.tenant_of(change).await?;
        let mut claims = Vec::new();
        let Some(active) = subscriptions.active(&tenant, at_ms).await? else {
            return Ok(claims);
        };
        let (mut deliveries, conversation) = (self.deliveries.lock(), change.conversation);
        let is_earlier = |ms| ms < at_ms || dates::is_future(ms, tasks::clock::unix_ms());
        let existing =
            active.receivers(conversation).filter(|it| is_earlier(it.subscription.created_ms));
        for receiver in existing.filter(|it| it.subscription.wants(change)) {
            let kind =
                receiver.subscription.conversation.map_or(Kind::Tenant, |_| Kind::Conversation);
            let key = (receiver.subscription.id.clone(), conversation, kind.clone());
            let wanted = Wanted { change, tenant: &tenant, owner: &receiver.subscription.owner };
            if deliveries.get_mut(&key).is_some_and(|it| it.wake(&self.outgoing, wanted)) {
                continue;
            }
            let (subscription, ver) = (key.0.clone(), change.ver.saturating_sub(1));
            let cursor = Cursor {
                subscription,
                conversation,
                shard,
                holder: 0,
                ver,
                pending_ms: Some(at_ms),
                failure: None,
                kind,
            };
            let (handle, claimed) = Handle::start(&self.outgoing, &tenant, cursor, Some(wanted));
            insert(&mut deliveries, key, handle);
            claims.push(claimed);
        }
        Ok(claims)
    }
}

#[boxed_async]
impl Consumer for Dispatcher {
    fn name(&self) -> &'static str {
        "hooks"
    }

    fn begin(&mut self, consumer_context: &ConsumerContext) {
        let (outgoing, shard) = (self.outgoing.clone(), consumer_context.shard());
        let announcers = Arc::downgrade(&self.announcers);
        let deliveries = Arc::downgrade(&self.deliveries);
        let task = self.outgoing.context.tasks.spawn_until_stop("resume webhooks", async move {
            let tenants =
                outgoing.context.tenants_to_resume(shard.zone, subscriptions::TABLE).await;
            let start = |tenant: TenantId| {
                if let Some(announcers) = announcers.upgrade() {
                    announcers.resume(&tenant, shard);
                }
                let aliases = add_aliases(outgoing.clone(), tenant.clone(), shard);
                join(aliases, resume(outgoing.clone(), deliveries.clone(), tenant, shard)).map(drop)
            };
            tenants.for_each_concurrent(None, start).await;
        });
        self.resuming = Some(AbortOnDropHandle::new(task));
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        consumer_context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let mut claims = Vec::new();
        for change in &frame.changes {
            self.announcers.on_change(change);
            self.start_resends(change);
            // A creation event contains the tenant. Caching it now saves a read for the first
            // message.
            let is_creation = matches!(change.event, Event::Created(_));
            if !change.conversation.kind.is_chat()
                || (!is_creation && EventType::from_change(change).is_none())
            {
                continue;
            }
            // Use the frame's timestamp, because a change's own timestamp may be older than its
            // request.
            match retry_until_final(|| self.dispatch(consumer_context.shard(), change, frame.ts_ms))
                .await
            {
                Ok(started) => claims.extend(started),
                // The tenant has been removed from the world.
                Err(refusal) if refusal.code == ErrorCode::NotFound => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        if claims.is_empty() {
            return Ok(Done::Now);
        }
        let ended =
            |_| ConsumerError::Failed("a delivery ended before it stored its cursor".into());
        Ok(Done::When(Box::pin(async move { try_join_all(claims).await.map(drop).map_err(ended) })))
    }
}

/// After a failure, the next term of the shard tries again.
async fn add_aliases(outgoing: Arc<Outgoing>, tenant: TenantId, shard: ShardId) {
    let backfill = || hook_aliases::backfill(&outgoing.context, &tenant, shard);
    match retry_until_final(backfill).await {
        Err(error) if error.code != ErrorCode::NotFound => {
            tracing::warn!(%tenant, %error, "failed to add the aliases of webhooks from 0.2.0");
        }
        Ok(()) | Err(_) => {}
    }
}

/// Starts a delivery for each cursor that an earlier dispatcher of the shard left.
async fn resume(
    outgoing: Arc<Outgoing>,
    deliveries: Weak<Mutex<Deliveries>>,
    tenant: TenantId,
    shard: ShardId,
) {
    let read = || async {
        match outgoing.subscriptions.active(&tenant, unix_ms()).await? {
            Some(active) => {
                let ids: Vec<String> =
                    active.tenant_wide_with_expired().map(|it| it.id.clone()).collect();
                Cursor::all(&outgoing.context, &tenant, &ids).await
            }
            None => Ok(Vec::new()),
        }
    };
    let cursors = tasks::retry::forever(MESH_BACKOFF, |_: &Refusal| true, read).await;
    let Some(deliveries) = deliveries.upgrade() else { return };
    for cursor in cursors.into_iter().flatten().filter(|cursor| cursor.shard == shard) {
        start_stored(&outgoing, &mut deliveries.lock(), &tenant, cursor);
    }
}

/// Starts the delivery of a stored cursor, unless it is running.
fn start_stored(
    outgoing: &Arc<Outgoing>,
    deliveries: &mut Deliveries,
    tenant: &TenantId,
    cursor: Cursor,
) {
    let key = (cursor.subscription.clone(), cursor.conversation, cursor.kind.clone());
    if deliveries.get(&key).is_none_or(Handle::has_ended) {
        insert(deliveries, key, Handle::start(outgoing, tenant, cursor, None).0);
    }
}

fn insert(deliveries: &mut Deliveries, key: Key, handle: Handle) {
    // Remove finished deliveries before the map has to grow.
    if deliveries.len() == deliveries.capacity() {
        deliveries.retain(|_, delivery| !delivery.has_ended());
    }
    deliveries.insert(key, handle);
}
