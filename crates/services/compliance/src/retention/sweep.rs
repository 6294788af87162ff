//! Raises the retention floors of a tenant's conversations. The floor is the only cursor, so a
//! sweep can be interrupted and repeated at any point.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use conversation::moving::stamp;
use conversation::projection::{ChangeEntry, FloorRow, Partition};
use futures_util::future::{try_join_all, try_join3};
use futures_util::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use service::pools::FairSemaphore;
use store::{Store, StoreError};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::change::Recorded;
use wire::command::{Actor, Answer, MeshCommand, Refusal};
use wire::{
    ConversationId, Durability, Epoch, ErrorCode, Part, Position, ShardId, TenantId, UserId,
};

use super::bound::Bound;
use super::index::{self, Slice};
use super::{Policy, Schedule};
use crate::clock::Clock;
use crate::jobs::{self, Outcome};
use crate::mutants;
use crate::zone_scan::unreadable;
use crate::{Shared, holds, restores};

/// Maximum number of conversations that are swept concurrently.
const CONCURRENCY: usize = 32;
/// Bounds on the number of messages per read. The first is small, because it often finds nothing.
const PAGE_MIN: u64 = 16;
const PAGE_MAX: u64 = 256;
/// A batch ends once it has this many messages or files.
const BATCH_MESSAGES: u64 = 16_384;
const BATCH_FILES: usize = 256;
/// Time after which an owner counts as unavailable for the rest of a sweep.
const OWNER_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum delay before a sweep that skipped conversations is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// A clock counts as behind for at most this long, so no longer period can end meanwhile.
const SHORT_PERIOD_S: u64 = 86_400;

/// Limits the conversations that a node sweeps concurrently. Further ones wait, and tenants take
/// turns.
pub(crate) struct Visits(FairSemaphore<TenantId, ()>);

impl Default for Visits {
    fn default() -> Self {
        Self(FairSemaphore::new(256))
    }
}

pub(super) async fn run(shared: Arc<Shared>, slice: Slice) -> Outcome {
    let (context, tenant) = (&shared.context, slice.tenant.clone());
    let Some(tenancy) = context.world.tenancy(&tenant) else { return Ok(None) };
    let is_restored = restores::replayed(&shared, &tenant).await?;
    let started = Instant::now();
    let schedule = Schedule::load(&shared, &tenant).await?;
    if !schedule.has_limit() {
        return Ok(None);
    }
    let clock = Clock::of_tenant(&shared, &tenant).await?;
    let schedule = Box::pin(schedule.redate(&shared, &tenant, &clock)).await?;
    let policy = schedule.enforced(&clock, super::grace_ms(&shared, &tenant)?);
    let is_indexed = !policy.keeps_unlisted();
    let has_lost_rows = is_restored && has_lost_rows(&shared, &tenant).await?;
    let sweep = Sweep {
        shared: &shared,
        tenant,
        policy,
        clock,
        is_indexed,
        has_lost_rows,
        repeated: None,
        unavailable: Mutex::default(),
    };
    let mut failure = None;
    if is_indexed {
        Box::pin(index::until_complete(context, tenancy.zone)).await?;
        let mut parts = vec![Part::ROOT];
        while let Some(part) = parts.pop() {
            let ids = Box::pin(slice.read_part(context, part, &mut parts)).await?;
            failure = failure.or(sweep.visit_all(ids).await);
        }
    } else {
        let mut ids: Vec<_> = sweep.policy.conversations.keys().copied().collect();
        ids.retain(|id| Slice::of(context, &slice.tenant, *id) == slice);
        failure = sweep.visit_all(ids).await;
    }
    // The other half of `sweep_s` is the time that a sweep may take.
    let interval = Duration::from_secs(tenancy.sweep_s.into()) / 2;
    let mut delay = interval.saturating_sub(started.elapsed()).max(interval / 4);
    if sweep.clock.now_ms() < schedule.effective_ms {
        delay = delay.min(Duration::from_millis(schedule.effective_ms.saturating_sub(unix_ms())));
    }
    if let Some(error) = failure {
        jobs::report(super::TABLE, &sweep.tenant, &error);
        delay = delay.min(RETRY_DELAY);
    }
    Ok(Some(delay))
}

/// An expiry from the ledger, with the epoch and the time of its change.
#[derive(Clone, Copy)]
pub(crate) struct Expiry {
    pub(crate) first_seq: u64,
    pub(crate) epoch: Epoch,
    pub(crate) ts_ms: u64,
}

/// Repeats an expiry after a restore, except where its policy is in a new grace period.
pub(crate) async fn repeat_expiry(
    shared: &Shared,
    tenant: &TenantId,
    id: ConversationId,
    expiry: Expiry,
) -> Result<(), Refusal> {
    let policy = if super::grace_ms(shared, tenant)? == 0 {
        // The expiry may have been committed just after a longer policy.
        Policy { keep_s: Some(0), ..Policy::default() }
    } else {
        Schedule::load(shared, tenant).await?.in_force(unix_ms())
    };
    let sweep = Sweep {
        shared,
        tenant: tenant.clone(),
        policy,
        clock: Clock::at(expiry.ts_ms),
        is_indexed: false,
        has_lost_rows: has_lost_rows(shared, tenant).await?,
        repeated: Some(expiry),
        unavailable: Mutex::default(),
    };
    sweep.visit(id).await
}

/// A lost object of cold history is replaced by placeholders, but a lost row leaves nothing.
async fn has_lost_rows(shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
    Ok(restores::losses(shared, tenant).await?.iter().any(|loss| loss.conversation.is_none()))
}

struct Sweep<'a> {
    shared: &'a Shared,
    tenant: TenantId,
    /// The policy that was in force at the start.
    policy: Policy,
    /// The clock at the start, or at the time of the expiry that is repeated.
    clock: Clock,
    /// Whether the conversations come from the index, so that their tenant is known.
    is_indexed: bool,
    /// Whether a missing message may be lost, and not merely late.
    has_lost_rows: bool,
    /// Limits the sweep to the messages of an earlier expiry.
    repeated: Option<Expiry>,
    /// The shards that have timed out. They are skipped, so that they cannot delay the others.
    unavailable: Mutex<HashSet<ShardId>>,
}

/// Consecutive messages that expire in one change.
#[derive(Default)]
struct Batch {
    first_ver: Option<u64>,
    /// The seq after the last message.
    end_seq: u64,
    last: Option<Recorded>,
    /// The date by which the last message is due.
    last_ms: u64,
    files: BTreeSet<String>,
    is_full: bool,
}

impl Sweep<'_> {
    /// Returns the first failure.
    async fn visit_all(&self, ids: Vec<ConversationId>) -> Option<Refusal> {
        let mut results =
            stream::iter(ids).map(|id| Box::pin(self.visit(id))).buffer_unordered(CONCURRENCY);
        let mut failure = None;
        while let Some(result) = results.next().await {
            // The conversation may have been erased.
            failure = failure.or(result.err().filter(|error| error.code != ErrorCode::NotFound));
        }
        failure
    }

    async fn visit(&self, id: ConversationId) -> Result<(), Refusal> {
        let store = &self.shared.context.store;
        let _permit = self.shared.visits.0.acquire(self.tenant.clone(), ()).await;
        if self.unavailable.lock().contains(&id.shard) {
            return Ok(());
        }
        if !self.is_indexed {
            let tenant = service::stored_tenant(&**store, id, async { Ok(store.clone()) });
            if Box::pin(tenant).await.map_err(unreadable)?.as_ref() != Some(&self.tenant) {
                return Ok(());
            }
        }
        let floor = store.first_seq(id).await.map_err(unreadable)?;
        let mut from = self.committed_floor(id, floor).await?;
        loop {
            let batch = self.collect(id, from, floor).await?;
            self.expire(id, &batch, floor).await?;
            if !batch.is_full {
                break;
            }
            from = batch.end_seq;
        }
        let Some(keep_s) = self.policy.period_of(id) else { return Ok(()) };
        Box::pin(Bound::record(self.shared, &self.tenant, &self.clock, id, keep_s)).await
    }

    /// Returns the floor in the log. It is below the stored one if an expiry was interrupted or
    /// lost with a region. That expiry is then repeated, to release its files.
    async fn committed_floor(&self, id: ConversationId, stored: u64) -> Result<u64, Refusal> {
        if stored == 1 || id.shard.durability == Durability::MultiRegion {
            return Ok(stored);
        }
        let answer = self.submit(id, dry_run(Position::default())).await?;
        Ok(if let Answer::Ack(ack) = answer { ack.seq } else { stored })
    }

    /// Reads the expiring messages that start at `from`. They end at the first message that is
    /// kept.
    async fn collect(&self, id: ConversationId, from: u64, floor: u64) -> Result<Batch, Refusal> {
        let mut batch = Batch { end_seq: from, ..Batch::default() };
        let (mut next_seq, mut count, mut bound) = (from, PAGE_MIN, Bound::default());
        loop {
            let to = next_seq + count - 1;
            let page = self.shared.context.store.messages(id, next_seq, to).await;
            for change in page.map_err(unreadable)? {
                let Some(message) = change.event.message().filter(|it| it.seq == next_seq) else {
                    break;
                };
                let mut sent_ms = change.ts_ms;
                if next_seq >= bound.end_seq && !self.covers(next_seq, &change, sent_ms) {
                    bound = Box::pin(self.bound_of(next_seq, &change)).await?;
                }
                if next_seq < bound.end_seq {
                    sent_ms = sent_ms.min(bound.sent_ms);
                }
                if next_seq >= floor && !self.covers(next_seq, &change, sent_ms) {
                    return Ok(batch);
                }
                let attachments = message.draft.attachments.iter();
                batch.files.extend(attachments.map(|it| it.media_id.to_string()));
                batch.first_ver.get_or_insert(change.ver);
                next_seq += 1;
                (batch.end_seq, batch.last, batch.last_ms) = (next_seq, Some(change), sent_ms);
                if batch.files.len() >= BATCH_FILES || batch.end_seq - from >= BATCH_MESSAGES {
                    return Ok(Batch { is_full: true, ..batch });
                }
            }
            if next_seq <= to {
                // A row that has not arrived yet ends the batch too, because it may have files.
                let Some(seq) = Box::pin(self.skip_lost(id, next_seq, &batch)).await? else {
                    return Ok(batch);
                };
                // The scrub must also find the placeholders before the batch's first message.
                batch.first_ver.get_or_insert(1);
                next_seq = seq;
            }
            count = PAGE_MAX;
        }
    }

    /// Returns the first message from `seq` on, if it is due and a loss has removed those before it.
    async fn skip_lost(
        &self,
        id: ConversationId,
        seq: u64,
        batch: &Batch,
    ) -> Result<Option<u64>, Refusal> {
        if !self.has_lost_rows {
            return Ok(None);
        }
        let store = &self.shared.context.store;
        let next = next_message(&**store, id, seq).await.map_err(unreadable)?;
        let Some((next_seq, next)) = next.filter(|(seq, sent)| self.covers(*seq, sent, sent.ts_ms))
        else {
            return Ok(None);
        };
        // Accepting a loss replaces the changes of the lost messages. A late row still has its own.
        let mut ver = batch.last.as_ref().map_or(0, |last| last.ver);
        while ver < next.ver {
            let entries = store.change_entries(id, ver, PAGE_MAX as usize).await;
            let entries = entries.map_err(unreadable)?;
            let mut seqs = entries.iter().filter_map(ChangeEntry::seq);
            if entries.is_empty() || seqs.any(|it| (seq..next_seq).contains(&it)) {
                return Ok(None);
            }
            ver += entries.len() as u64;
        }
        Ok(Some(next_seq))
    }

    /// Returns a bound that includes this message, if its date is doubtful.
    async fn bound_of(&self, seq: u64, sent: &Recorded) -> Result<Bound, Refusal> {
        let Self { shared, tenant, clock, .. } = self;
        let recorded = Bound::recorded(shared, tenant, clock, sent).await?.unwrap_or_default();
        if seq < recorded.end_seq || !self.needs_bound(sent) {
            return Ok(recorded);
        }
        Bound::find(shared, tenant, clock, sent.conversation, seq).await
    }

    /// Returns whether a message has a future date that may keep it too long. A clock that is behind
    /// makes that true of every conversation, so only short periods are worth the search then.
    fn needs_bound(&self, sent: &Recorded) -> bool {
        let is_urgent = |keep_s| !self.clock.is_behind() || keep_s <= SHORT_PERIOD_S;
        self.clock.is_future(sent.ts_ms)
            && self.repeated.is_none()
            && self.policy.period_of(sent.conversation).is_some_and(is_urgent)
    }

    fn covers(&self, seq: u64, sent: &Recorded, sent_ms: u64) -> bool {
        let id = sent.conversation;
        let Some(Expiry { first_seq, epoch, .. }) = self.repeated else {
            return self.is_due(&self.policy, id, sent_ms);
        };
        // The expiry has already found a future date to be wrong.
        let sent_ms = if self.clock.is_future(sent_ms) { 0 } else { sent_ms };
        // A later era reuses the `seq` numbers.
        seq < first_seq && sent.epoch <= epoch && self.is_due(&self.policy, id, sent_ms)
    }

    fn is_due(&self, policy: &Policy, id: ConversationId, sent_ms: u64) -> bool {
        policy
            .period_of(id)
            .is_some_and(|keep_s| self.clock.age(sent_ms) > Duration::from_secs(keep_s))
    }

    async fn expire(&self, id: ConversationId, batch: &Batch, floor: u64) -> Result<(), Refusal> {
        let Some(last) = &batch.last else { return Ok(()) };
        let Self { shared, tenant, .. } = self;
        let entries = shared.context.store.change_entries(id, last.ver - 1, 1);
        // A sweep can take long, and both a longer policy and a legal hold apply at once.
        let (entries, schedule, is_placing) = Box::pin(try_join3(
            async { entries.await.map_err(unreadable) },
            Schedule::load(shared, tenant),
            holds::is_placing(shared, tenant),
        ))
        .await?;
        if is_placing {
            return Err(postponed("a legal hold is being placed"));
        }
        if batch.end_seq > floor && self.repeated.is_none() {
            let policy = schedule.enforced(&self.clock, super::grace_ms(shared, tenant)?);
            if !self.is_due(&policy, id, batch.last_ms) {
                return Err(postponed("the policy has changed"));
            }
        }
        let entry = entries.first().filter(|entry| entry.seq() == Some(batch.end_seq - 1));
        let entry = entry.ok_or_else(|| postponed("a change has not been replicated yet"))?;
        let last_stamp = stamp(last, entry.at);
        if id.shard.durability == Durability::Region && !mutants::is_active("floor-not-replicated")
        {
            self.submit(id, dry_run(last_stamp)).await?;
            self.with_timeout(id, Box::pin(self.replicate_floor(id, batch.end_seq))).await?;
        }
        let command = MeshCommand::Expire {
            first_seq: batch.end_seq,
            detached: batch.files.iter().map(Into::into).collect(),
            after_ver: batch.first_ver.map_or(0, |ver| ver - 1),
            last_stamp,
        };
        self.submit(id, command).await.map(drop)
    }

    /// Stores a floor in every region, so that a failover cannot bring its messages back.
    async fn replicate_floor(&self, id: ConversationId, first_seq: u64) -> Result<(), Refusal> {
        let context = &self.shared.context;
        let zone = context.world.zone(id.shard.zone).ok_or_else(|| postponed("unknown zone"))?;
        let stores: Vec<_> = zone.regions.iter().map(|it| context.store.at(*it)).collect();
        // The regions would disagree for as long as one of them is unreachable.
        let reads: Vec<_> = stores.iter().map(|store| store.first_seq(id)).collect();
        try_join_all(reads).await.map_err(unreadable)?;
        let rows = vec![FloorRow::ahead_of_commit(id, first_seq)];
        let writes: Vec<_> = stores.iter().map(|it| it.project(id.shard, rows.clone())).collect();
        try_join_all(writes).await.map(drop).map_err(unreadable)
    }

    async fn submit(&self, id: ConversationId, command: MeshCommand) -> Result<Answer, Refusal> {
        let actor = Actor { tenant: self.tenant.clone(), user: UserId::erased(), device: None };
        self.with_timeout(id, self.shared.context.command(id, actor, command)).await
    }

    async fn with_timeout<T>(
        &self,
        id: ConversationId,
        request: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        tokio::time::timeout(OWNER_TIMEOUT, request).await.unwrap_or_else(|_| {
            self.unavailable.lock().insert(id.shard);
            Err(postponed("a shard's owner or one of its replicas is not responding"))
        })
    }
}

/// Returns the first stored message from `seq` on, with its seq.
async fn next_message(
    store: &dyn Store,
    id: ConversationId,
    mut seq: u64,
) -> Result<Option<(u64, Recorded)>, StoreError> {
    let head_seq = store.last_activity(id).await?.last_message.map_or(0, |last| last.seq);
    while seq <= head_seq {
        // A read ends at a bucket in which it finds nothing.
        let to = (seq + PAGE_MAX - 1).min(Partition::last_of_bucket(seq));
        if let Some(sent) = store.messages(id, seq, to).await?.into_iter().next() {
            return Ok(sent.event.message().map(|message| message.seq).zip(Some(sent)));
        }
        seq = to + 1;
    }
    Ok(None)
}

fn dry_run(last_stamp: Position) -> MeshCommand {
    MeshCommand::Expire { first_seq: 0, detached: Vec::new(), after_ver: 0, last_stamp }
}

fn postponed(reason: &str) -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, reason)
}
