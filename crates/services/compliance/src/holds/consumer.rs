//! Follows the log and copies the changes of held conversations. For a tenant without holds, it
//! costs a node one table read per second while that tenant is writing.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use conversation::{named_users, remove_user};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::Backoff;
use wire::change::{Change, Event, Role, StreamPosition};
use wire::command::Refusal;
use wire::{ConversationId, Position, ShardId, Subject, TenantId, UserId};

use super::index::{Entry, Index};
use super::segment::{Batch, Source};
use super::vault::Vault;
use super::{Hold, Scope, cached, ledger, snapshot, whole_tenant};
use crate::history::author;
use crate::{Shared, erasure_queue};

/// The consumer stops reading the log while this many bytes are waiting to be written.
const PENDING_BYTES_MAX: usize = 1 << 20;
const CONCURRENT_WRITES_MAX: usize = 4;

pub(crate) struct Copier {
    shared: Arc<Shared>,
    index: Index,
    queue: Arc<Queue>,
    /// The last erased user that was looked up, because an erasure makes long runs of changes.
    last_erased: Mutex<Option<(Subject, u64)>>,
}

/// A tenant, its hold, the conversation and the source of the records.
type Destination = (TenantId, String, ConversationId, Source);

/// Group commit: records that arrive during a write are combined into the next one.
#[derive(Default)]
struct Queue {
    pending: Mutex<BTreeMap<Destination, Batch>>,
    /// Locked during a write. It keeps an error, because the failed write may have contained the
    /// records of any waiting frame.
    failure: tokio::sync::Mutex<Option<Refusal>>,
}

#[boxed_async]
impl Consumer for Copier {
    fn name(&self) -> &'static str {
        service::legal_holds::CONSUMER
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.process(&frame, Source::Log, context).await
    }

    async fn on_rebuilt_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.process(&frame, Source::Rebuilt, context).await
    }
}

impl Copier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            index: Index::default(),
            queue: Arc::default(),
            last_erased: Mutex::default(),
        }
    }

    async fn process(
        &self,
        frame: &LogFrame,
        source: Source,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let mut has_records = false;
        for change in &frame.changes {
            let id = change.conversation;
            if !id.kind.is_chat() || !is_created(change, frame, context).await? {
                continue;
            }
            let (tenant, holds) = self.holds_of(change).await;
            for hold in holds.iter() {
                if !self.is_held(&tenant, hold, change, context.shard(), frame).await? {
                    continue;
                }
                let copy = Box::pin(self.without_earlier_erasures(&tenant, hold, change)).await?;
                let mut pending = self.queue.pending.lock();
                let batch = pending.entry((tenant.clone(), hold.id.clone(), id, source));
                let batch = batch.or_default();
                batch.push(&self.shared.context.world, &tenant, &copy);
                // After a move, the previous shard's consumer may not have reached the message yet.
                if let Event::Revised(revised) = &change.event
                    && id.shard != context.shard()
                    && copy.event == change.event
                {
                    batch.files.extend(revised.detached.iter().map(ToString::to_string));
                }
                has_records = true;
            }
        }
        if !has_records {
            return Ok(Done::Now);
        }
        let bytes: usize = self.queue.pending.lock().values().map(|it| it.lines.len()).sum();
        let flush = Box::pin(self.queue.clone().flush(self.shared.clone()));
        if bytes < PENDING_BYTES_MAX {
            Ok(Done::When(flush))
        } else {
            flush.await.map(|()| Done::Now)
        }
    }

    /// The deletions and removals of an erasure name its user. They can follow a hold that was placed
    /// after the erasure took effect, for example when a restore repeats both.
    async fn without_earlier_erasures<'a>(
        &self,
        tenant: &TenantId,
        hold: &Hold,
        change: &'a Change,
    ) -> Result<Cow<'a, Change>, Refusal> {
        let mut copy = Cow::Borrowed(change);
        if !named_users(&change.event).iter().any(UserId::is_erased) {
            return Ok(copy);
        }
        let users = author(&change.event).into_iter().chain(removed_members(&change.event));
        for user in users.filter(|user| !user.is_erased()).collect::<Vec<_>>() {
            if self.erased_ms(tenant, user).await?.is_some_and(|it| it < hold.placed_ms) {
                remove_user(&mut copy.to_mut().event, change.ver, user);
            }
        }
        Ok(copy)
    }

    async fn erased_ms(&self, tenant: &TenantId, user: &UserId) -> Result<Option<u64>, Refusal> {
        let subject = Subject::of(tenant, user);
        if let Some((_, ms)) = self.last_erased.lock().as_ref().filter(|(it, _)| *it == subject) {
            return Ok(Some(*ms));
        }
        let erased_ms = erasure_queue::erased_ms(&self.shared, tenant, &subject).await?;
        *self.last_erased.lock() = erased_ms.map(|ms| (subject, ms));
        Ok(erased_ms)
    }

    /// Waits out an outage instead of failing, because most tenants have no holds.
    async fn holds_of(&self, change: &Change) -> (TenantId, Arc<[Hold]>) {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
        loop {
            if let Ok(tenant) = self.shared.context.tenant_of(change).await
                && let Ok(holds) = cached(&self.shared, &tenant).await
            {
                return (tenant, holds);
            }
            backoff.pause().await;
        }
    }

    async fn is_held(
        &self,
        tenant: &TenantId,
        hold: &Hold,
        change: &Change,
        shard: ShardId,
        frame: &LogFrame,
    ) -> Result<bool, Refusal> {
        // A carried text may have been erased, or have expired, before the hold.
        if crate::decisions::is_restored_epoch(frame.epoch) && change.ts_ms < hold.placed_ms {
            return Ok(false);
        }
        if hold.is_whole_tenant {
            let at = Position { epoch: frame.epoch, slot: frame.slot };
            return whole_tenant::follow(&self.shared, tenant, hold, change, shard, at).await;
        }
        let entry = Box::pin(self.entry(tenant, hold, change, shard)).await?;
        let at = StreamPosition { epoch: change.epoch, ver: change.ver };
        Ok(entry.is_some_and(|entry| at > entry.since))
    }

    /// Returns the conversation's entry in the hold, after adding it if this change requires that.
    async fn entry(
        &self,
        tenant: &TenantId,
        hold: &Hold,
        change: &Change,
        shard: ShardId,
    ) -> Result<Option<Entry>, Refusal> {
        let (shared, id) = (&*self.shared, change.conversation);
        let known = match matches!(change.event, Event::MovedIn(_)) {
            true => self.index.reload(shared, tenant, hold, id).await?,
            false => self.index.entry(shared, tenant, hold, id).await?,
        };
        if known.is_some_and(|entry| entry.snapshot_after.is_none())
            || !self.enters_scope(tenant, hold, change).await?
        {
            return Ok(known);
        }
        let entry = match known {
            Some(entry) => entry,
            // The frames after this one may contain text that was deleted before the hold.
            None if change.ts_ms < hold.placed_ms
                && !conversation::dates::is_future(hold.placed_ms, tasks::clock::unix_ms()) =>
            {
                snapshot::entry_at_head(shared, id).await?
            }
            None => Entry {
                since: StreamPosition { epoch: change.epoch, ver: change.ver - 1 },
                snapshot_after: (change.ver > 1).then_some(0),
                joined_in: Some(shard),
            },
        };
        // A backup that has a conversation also has its first members.
        if change.ver > 1 {
            let ts_ms = change.ts_ms.max(hold.placed_ms);
            ledger::record_coverage(shared, tenant, hold, &[id], ts_ms).await;
        }
        Box::pin(snapshot::complete(shared, tenant, hold, id, entry)).await?;
        self.index.reload(shared, tenant, hold, id).await
    }

    async fn enters_scope(
        &self,
        tenant: &TenantId,
        hold: &Hold,
        change: &Change,
    ) -> Result<bool, Refusal> {
        let (id, added) = (change.conversation, added_members(&change.event));
        let has_moved = matches!(change.event, Event::MovedIn(_));
        if added.is_empty() && !has_moved {
            return Ok(false);
        }
        let scope = Scope::of(&self.shared, tenant, &hold.id).await?;
        if scope.conversations.contains(&id) || added.iter().any(|it| scope.names(tenant, &it.0)) {
            return Ok(true);
        }
        if !has_moved || scope.users.is_empty() {
            return Ok(false);
        }
        // The previous shard's consumer may not have reached the join yet.
        let mut after = None;
        loop {
            let view = snapshot::view(&self.shared, id, after).await?;
            let is_held = view.members.iter().any(|member| scope.names(tenant, &member.user_id));
            after = view.members_next;
            if is_held || after.is_none() {
                return Ok(is_held);
            }
        }
    }
}

impl Queue {
    async fn flush(self: Arc<Self>, shared: Arc<Shared>) -> Result<(), ConsumerError> {
        let (mut failure, shared) = (self.failure.lock().await, &*shared);
        if failure.is_none() {
            let batches = std::mem::take(&mut *self.pending.lock());
            let write = |((tenant, hold, id, source), batch): (Destination, Batch)| async move {
                Vault::new(shared, &tenant, &hold).write(id, source, batch).await
            };
            let batches = stream::iter(batches).map(Ok);
            *failure = batches.try_for_each_concurrent(CONCURRENT_WRITES_MAX, write).await.err();
        }
        failure.clone().map_or(Ok(()), |refusal| Err(refusal.into()))
    }
}

/// A direct conversation can have changes, such as blocks, before it is created and has a tenant.
async fn is_created(
    change: &Change,
    frame: &LogFrame,
    context: &ConsumerContext,
) -> Result<bool, ConsumerError> {
    if change.conversation.kind != wire::ConversationKind::Direct
        || change.event.request().is_some()
        || matches!(change.event, Event::Created(_))
    {
        return Ok(true);
    }
    context.wait_projected(frame.slot).await;
    let rows = context.store().conversation(change.conversation).await?;
    Ok(rows.is_some_and(|rows| rows.facts.is_some()))
}

fn added_members(event: &Event) -> &[(UserId, Role)] {
    if let Event::Created(created) = event {
        return &created.members;
    }
    if let Event::MembersChanged(changed) = event { &changed.added } else { &[] }
}

fn removed_members(event: &Event) -> &[UserId] {
    if let Event::MembersChanged(changed) = event { &changed.removed } else { &[] }
}
