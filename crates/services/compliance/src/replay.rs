//! Repeats the [decisions](crate::decisions) that followed a restored backup, before the edges serve
//! the tenant. One node does this under a lease, because two would interleave their decisions.
//! Every step is idempotent, so an interrupted replay starts from the beginning.
//!
//! The restore itself has [carried](crate::later) the later changes of conversations and tables. The
//! steps for those serve only the ledgers of releases 0.2.0 and 0.3.0.

mod conversations;
mod deferred;
mod devices;
mod locks;
mod loss;
mod owners;
mod settings;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use service::audit;
use service::decisions::{Action, Decision, Entry};
use tasks::clock::unix_ms;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, TenantId};

pub(crate) use self::deferred::JOB;
use crate::barrier::Blocked;
use crate::decisions::{self, Area, Counts, OVERLAP_MS, Reopened, RestoreMarker};
use crate::erasure::{self, Grace};
use crate::erasure_queue::ErasureId;
use crate::jobs::retry;
use crate::restores::{KEY, Lease, POLL_INTERVAL, Progress, TABLE};
use crate::{Shared, history, holds, retention};

const LEASE_MS: u64 = 30_000;
/// Both the interval and the timeout of a renewal. The rest of the lease covers requests in flight.
const RENEWAL: Duration = Duration::from_secs(7);
const HOLD_WARNING_INTERVAL: Duration = Duration::from_secs(30);
const CONCURRENCY: usize = 32;
/// The time for which edges and services cache the suspensions and revocations.
const CACHE_LAG: Duration = Duration::from_secs(3);

pub(crate) fn start(shared: &Arc<Shared>, tenants: Vec<TenantId>) {
    let node = shared.clone();
    shared.context.tasks.spawn_until_stop("replay", async move {
        let (shared, permits) = (&*node, &Semaphore::new(CONCURRENCY));
        let check = |tenant: TenantId| async move {
            let replay = Replay { shared, tenant: &tenant };
            retry(shared, TABLE, &tenant, || replay.complete(permits)).await;
            shared.restores.remove(&tenant);
            retry(shared, TABLE, &tenant, || replay.lock_restored_objects()).await;
        };
        join_all(tenants.into_iter().map(check)).await;
    });
}

struct Replay<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
}

#[boxed_async]
impl Replay<'_> {
    /// Returns when this node or another has replayed the last restore and the last [loss].
    async fn complete(&self, permits: &Semaphore) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        let permit = permits.acquire().await;
        let markers = decisions::read::<RestoreMarker>(shared, tenant, Area::Restores, 0).await?;
        let (last, lost_ms) = (markers.last(), shared.config.losses.get(tenant).copied());
        let Some(restored_ms) = last.map(|it| it.restored_ms).max(lost_ms) else { return Ok(()) };
        // A marker is dated after every decision, even one of a clock that was ahead. New logins must
        // not count as lost until then.
        let now_ms = unix_ms();
        let lost_periods: Vec<_> =
            markers.iter().map(|it| (it.backup_ms, it.restored_ms.min(now_ms))).collect();
        if let Some(last) = last {
            erasure::announce_restore(shared, tenant, last.restored_ms, lost_periods.clone());
        }
        if self.local_progress().await?.restored_ms >= restored_ms {
            return Ok(());
        }
        drop(permit);
        let done_ms = loop {
            let progress = self.acquire(restored_ms).await?;
            if progress.restored_ms >= restored_ms {
                return Ok(());
            }
            erasure::withhold(shared, tenant);
            if progress.lease.is_some_and(|lease| self.is_own(&lease)) {
                break progress.restored_ms;
            }
            sleep(POLL_INTERVAL).await;
        };
        let replay = async {
            if let Some(last) = last.filter(|it| it.restored_ms > done_ms) {
                self.run(&markers, last, done_ms).await?;
            }
            if lost_ms > Some(done_ms) {
                self.recover_from_loss(&markers).await?;
            }
            Ok::<(), Refusal>(())
        };
        tokio::select! {
            replayed = replay => replayed?,
            lost = self.renew(restored_ms) => return Err(lost),
        }
        let progress = Progress { restored_ms, lease: None, lost_periods };
        shared.context.table(tenant, TABLE).put(KEY, &progress).await
    }

    /// Reads this region's replica, so that an ordinary restart does not depend on other regions.
    async fn local_progress(&self) -> Result<Progress, Blocked> {
        let context = &self.shared.context;
        let Some(id) = context.world.table_id(self.tenant, TABLE) else {
            return Ok(Progress::default());
        };
        let rows = context.store.local().conversation(id).await?.unwrap_or_default();
        let value = rows.entries.into_iter().find_map(|row| row.stored.value);
        Ok(value.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or_default())
    }

    /// Takes or extends the lease, unless the replay is complete or another node has it.
    async fn acquire(&self, restored_ms: u64) -> Result<Progress, Refusal> {
        let context = &self.shared.context;
        let acquire = |stored: Option<Progress>| {
            let (mut progress, now_ms) = (stored.unwrap_or_default(), unix_ms());
            let is_free =
                progress.lease.as_ref().is_none_or(|it| self.is_own(it) || it.until_ms < now_ms);
            if is_free && progress.restored_ms < restored_ms {
                let node = context.node.to_string();
                progress.lease = Some(Lease { node, until_ms: now_ms + LEASE_MS });
            }
            Ok(Some(progress))
        };
        Ok(context.table(self.tenant, TABLE).update(KEY, acquire).await?.unwrap_or_default())
    }

    /// Returns when the lease may be lost.
    async fn renew(&self, restored_ms: u64) -> Refusal {
        loop {
            sleep(RENEWAL).await;
            let renewed = timeout(RENEWAL, self.acquire(restored_ms)).await;
            if !matches!(renewed, Ok(Ok(Progress { lease: Some(it), .. })) if self.is_own(&it)) {
                return Refusal::new(ErrorCode::HomeUnavailable, "the replay has lost its lease");
            }
        }
    }

    fn is_own(&self, lease: &Lease) -> bool {
        lease.node == self.shared.context.node.to_string()
    }

    /// `done_ms` is the time of the last restore whose replay the store contains.
    async fn run(
        &self,
        all: &[RestoreMarker],
        last: &RestoreMarker,
        done_ms: u64,
    ) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        // The backup may have been made after an earlier restore, but before its replay.
        let mut markers = Vec::from_iter(all);
        markers.retain(|it| done_ms < it.restored_ms && it.restored_ms <= last.backup_ms);
        markers.push(last);
        let backup_ms = markers.iter().map(|it| it.backup_ms).min().unwrap_or_default();
        // Repeating that replay would undo the changes that followed it.
        let since_ms = backup_ms.saturating_sub(OVERLAP_MS).max(done_ms.min(backup_ms));
        let mut entries = self.prepare(all, since_ms).await?;
        // A change that is repeated out of order could undo a later one that was carried.
        let carried_ms = markers.iter().map(|it| it.carried_until_ms).min().flatten();
        entries.retain(|entry| Some(entry.ts_ms) > carried_ms || is_timeless(entry));
        let known_ms = markers.iter().filter_map(|it| it.skipped_since_ms).chain(carried_ms).min();
        Box::pin(retention::restart_grace(shared, tenant, known_ms.unwrap_or(backup_ms))).await?;
        if markers.iter().any(|it| it.carried_until_ms.is_some()) {
            // Notes carry blocks to the direct conversations, and removals to the inboxes.
            history::wait_for_consumer(shared, tenant, history::INBOX_CONSUMER).await?;
        }
        let skipped = self.apply_all(&entries).await?;
        Grace::new(shared, tenant).restart().await?;
        for marker in markers {
            let RestoreMarker { restored_ms, backup_id, backup_ms, era, repeated, .. } = marker;
            let detail = json!({
                "backup_id": backup_id,
                "backup_ms": backup_ms,
                "era": era,
                "repeated": repeated,
                "skipped": skipped,
                "skipped_since_ms": marker.skipped_since_ms,
            });
            let action = "mesh.restore".to_owned();
            let entry = audit::Entry { ts_ms: *restored_ms, by: None, action, detail };
            audit::append(&shared.context, tenant, &entry).await?;
        }
        tracing::info!(%tenant, ?skipped, "repeated the decisions that followed the backup");
        Ok(())
    }

    /// Queues the erasures that have taken effect, and returns the entries to apply, in order.
    async fn prepare(&self, all: &[RestoreMarker], since_ms: u64) -> Result<Vec<Entry>, Refusal> {
        let &Self { shared, tenant } = self;
        let batches = decisions::read::<Vec<Entry>>(shared, tenant, Area::Decisions, since_ms);
        let mut entries = batches.await?.concat();
        entries.retain(|entry| entry.ts_ms >= since_ms);
        entries.extend(self.reopened(all));
        let mut entries = without_skipped(entries, all);
        // The first conversations of a hold have the time of its placement.
        entries.sort_by_key(|it| {
            (it.ts_ms, it.position, matches!(it.decision, Decision::Coverage { .. }))
        });

        // These jobs wait for the replay. Queueing them keeps their data out of later holds.
        Box::pin(erasure::requeue_lost(shared, tenant)).await?;
        if Grace::new(shared, tenant).has_started(&ErasureId::of_tenant(tenant)).await? {
            // The other decisions concern only data that is about to be erased.
            entries.retain(|it| {
                matches!(it.decision, Decision::Erasure { .. } | Decision::Cancellation { .. })
            });
        }
        Ok(entries)
    }

    /// Returns the requests of the erasures whose ledger entries are void. All of them are skipped.
    fn reopened(&self, markers: &[RestoreMarker]) -> Vec<Entry> {
        let tenancy = self.shared.context.world.tenancy(self.tenant);
        let delay_ms = tenancy.map_or(0, |it| u64::from(it.erasure_grace_s) * 1_000);
        let entry = |Reopened(request): &Reopened| {
            let (erasure_id, target) = (request.erasure_id.to_string(), request.target);
            let decision = Decision::Erasure { erasure_id, target, delay_ms };
            Entry { ts_ms: request.requested_ms, position: None, decision }
        };
        markers.iter().flat_map(|marker| &marker.reopened).map(entry).collect()
    }

    /// Applies the entries in order. Conversations are independent, so they proceed concurrently
    /// from one hold or policy to the next. Returns the numbers of the skipped entries.
    async fn apply_all(&self, entries: &[Entry]) -> Result<Counts, Refusal> {
        let (&Self { shared, tenant }, mut skipped) = (self, Counts::new());
        if entries.is_empty() {
            return Ok(skipped);
        }
        // User ids are read from the streams, which must have received their notes.
        history::wait_for_consumer(shared, tenant, history::INBOX_CONSUMER).await?;
        for run in entries.chunk_by(is_same_run) {
            let lanes = lanes_of(run);
            let changes_conversations = lanes.keys().any(Option::is_some);
            let mut warned_at = tokio::time::Instant::now();
            while changes_conversations && holds::is_placing(shared, tenant).await? {
                if warned_at.elapsed() > HOLD_WARNING_INTERVAL {
                    tracing::warn!(%tenant, "a restored tenant waits for a legal hold; check that its media service runs");
                    warned_at = tokio::time::Instant::now();
                }
                sleep(POLL_INTERVAL).await;
            }
            let lanes: Vec<_> = lanes.into_values().map(|lane| self.apply_lane(lane)).collect();
            for kind in stream::iter(lanes).buffer_unordered(CONCURRENCY).concat().await {
                *skipped.entry(kind).or_default() += 1;
            }
        }
        let groups: BTreeSet<ConversationId> =
            entries.iter().filter_map(owners::appointment).map(|(id, _)| id).collect();
        for id in groups {
            retry(shared, TABLE, tenant, || self.dismiss_stand_in(id, None)).await;
        }
        let is_cached = entries.iter().any(|it| {
            matches!(
                it.decision,
                Decision::Suspension { .. }
                    | Decision::Deactivation { .. }
                    | Decision::TokenRevocation(_)
                    | Decision::Account { .. }
            )
        });
        let caches_expired = sleep(if is_cached { CACHE_LAG } else { Duration::ZERO });
        // Notes carry blocks to the direct conversations, and removals to the inboxes.
        history::wait_for_consumer(shared, tenant, history::INBOX_CONSUMER).await?;
        caches_expired.await;
        Ok(skipped)
    }

    /// Returns the kinds of the entries that the restored data rejects for good.
    async fn apply_lane(&self, entries: Vec<Entry>) -> Vec<String> {
        let mut skipped = Vec::new();
        for entry in &entries {
            let attempt = || async {
                match self.apply(entry).await {
                    Err(error) if !is_final(&error) => Err(error),
                    outcome => Ok(outcome.err()),
                }
            };
            if let Some(error) = retry(self.shared, TABLE, self.tenant, attempt).await.flatten() {
                let (tenant, kind, ts_ms) = (self.tenant, entry.decision.kind(), entry.ts_ms);
                tracing::warn!(%tenant, kind, ts_ms, code = %error.code, "a decision cannot be repeated");
                skipped.push(kind.to_owned());
            }
        }
        skipped
    }
}

/// Removes the entries that any restore has skipped. A skipped erasure is cancelled instead, so that
/// the tenant can find it and request it again.
fn without_skipped(entries: Vec<Entry>, markers: &[RestoreMarker]) -> Vec<Entry> {
    let mut kept = Vec::new();
    for entry in entries {
        if !markers.iter().any(|marker| marker.skips(&entry)) {
            kept.push(entry);
        } else if let Decision::Erasure { erasure_id, .. } = &entry.decision {
            let decision = Decision::Cancellation { erasure_id: erasure_id.clone() };
            kept.push(Entry { ts_ms: entry.ts_ms + 1, position: None, decision });
            kept.push(entry);
        }
    }
    kept
}

/// Groups entries by the conversation that they concern, if any.
fn lanes_of(entries: &[Entry]) -> BTreeMap<Option<ConversationId>, Vec<Entry>> {
    let mut lanes = BTreeMap::<_, Vec<Entry>>::new();
    for entry in entries {
        if let Decision::Coverage { hold, conversations } = &entry.decision {
            for &id in conversations {
                let decision = Decision::Coverage { hold: hold.clone(), conversations: vec![id] };
                lanes.entry(Some(id)).or_default().push(Entry { decision, ..*entry });
            }
        } else if let Decision::Conversation { id, .. } | Decision::Expiry { id, .. } =
            entry.decision
        {
            lanes.entry(Some(id)).or_default().push(entry.clone());
        } else {
            lanes.entry(None).or_default().push(entry.clone());
        }
    }
    lanes
}

fn is_same_run(a: &Entry, b: &Entry) -> bool {
    let is_barrier = |it: &Entry| {
        matches!(
            it.decision,
            Decision::Hold { .. } | Decision::Release { .. } | Decision::Retention { .. }
        )
    };
    is_barrier(a) == is_barrier(b)
}

/// Returns whether a decision is safe to repeat at any time. Those of services yield to later ones.
fn is_timeless(entry: &Entry) -> bool {
    let Decision::Conversation { action, .. } = &entry.decision else {
        return entry.position.is_none();
    };
    matches!(action, Action::Delete { .. } | Action::RevokeInvite { .. })
}

fn is_final(error: &Refusal) -> bool {
    !error.code.is_retryable() && error.code != ErrorCode::Internal
}
