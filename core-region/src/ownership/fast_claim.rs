//! Runs a [`FastTakeover`] if the previous term allows it, and a full [`Claim`] otherwise.
//!
//! | round trip | takeover | at the same time |
//! |---|---|---|
//! | 1 | raises the fence and reads the log | projects the frames that are known to be committed, while the [warmup](crate::owner::Warmup) loads conversations |
//! | 2 | collects the votes for the opening | the term commits its first frames |
//! | 3 | starts to record the term in the lease row | |
//!
//! If the tail has other frames, they are projected after the opening, and the term starts two
//! round trips later (T4).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use consumer::retry::retry_forever;
use conversation::shard::{AckBy, Cas, FastTakeover, Lease, Opening, Term, Voters};
use futures_util::future::{BoxFuture, FutureExt, ready};
use futures_util::stream::{self, StreamExt};
use store::votes::PROMISE_ROWS_MAX;
use store::{Mark, Store};
use wire::stream::VoteRequest;
use wire::{Position, ShardId};

use super::OwnershipOptions;
use super::claim::{Claim, ClaimError, project_tail, report_takeover};
use crate::votes::{Phase, VoteCollector};

/// Maximum number of adopted rows whose votes are collected concurrently.
const CONCURRENT_VOTES_MAX: usize = 60;

/// A term that can start to serve.
pub(super) struct Acquired {
    pub(super) term: Term,
    pub(super) collector: Option<Arc<VoteCollector>>,
    /// The remaining steps of the takeover. The term must end if this resolves to `false`.
    pub(super) rest: BoxFuture<'static, bool>,
}

/// Takes over the shard. Dropping the future is equivalent to a crash during the takeover.
///
/// # Errors
/// See [`Claim::finish`].
pub(super) async fn acquire(
    shared: &OwnershipOptions,
    shard: ShardId,
    mut claim: Claim,
) -> Result<Acquired, ClaimError> {
    let start_collector = |voters: Voters| {
        let rtt_min = shared.limits.voter_rtt_min;
        VoteCollector::start(&shared.mesh, &shared.store, &shared.tasks, shard, voters, rtt_min)
    };
    if let Some(takeover) = claim.fast.take() {
        let (store, collector) = (shared.store.clone(), start_collector(takeover.voters()));
        if let Some(acquired) = (FastClaim { store, shard, takeover, collector }).run(shared).await
        {
            return Ok(acquired);
        }
        tracing::info!("the fast takeover is not possible, claiming the lease row");
    }
    let term = claim.finish().await?;
    let collector =
        if let AckBy::Votes(voters) = term.ack_by { Some(start_collector(voters)) } else { None };
    let collector = collector.inspect(|collector| collector.enter(Phase::Recorded));
    Ok(Acquired { term, collector, rest: ready(true).boxed() })
}

struct FastClaim {
    store: Arc<dyn Store>,
    shard: ShardId,
    takeover: FastTakeover,
    collector: Arc<VoteCollector>,
}

impl FastClaim {
    async fn run(self, shared: &OwnershipOptions) -> Option<Acquired> {
        let started_at = Instant::now();
        let prepare = self.takeover.prepare();
        let (votes, checkpoint, committed, projected) = tokio::join!(
            self.collector.collect(&prepare),
            retry_forever(|| self.store.mark(self.shard, &Mark::Checkpoint)),
            retry_forever(|| self.store.mark(self.shard, &Mark::Committed)),
            self.project_committed(shared.standby.committed(self.shard)),
        );
        metrics::histogram!("hearth_takeover_step_seconds", "step" => "prepare")
            .record(started_at.elapsed());
        let Opening { term, mut requests, recorded } =
            self.takeover.resolve(&shared.node, &votes, [checkpoint.ok()?, committed.ok()?])?;
        let projected = projected.unwrap_or_default();
        let unprojected: Vec<_> =
            term.tail.iter().filter(|row| !projected.contains(&row.at)).cloned().collect();
        if !unprojected.is_empty() {
            if !self.open(std::mem::take(&mut requests)).await {
                return None;
            }
            project_tail(&self.store, self.shard, &unprojected).await.ok()?;
        }
        report_takeover(&term, started_at);
        let collector = Some(self.collector.clone());
        let rest = async move { self.open(requests).await && self.record(&recorded).await };
        Some(Acquired { term, collector, rest: rest.boxed() })
    }

    /// Projects this region's frames between the checkpoint and `committed`, and returns their
    /// positions. Every later term keeps them, so this is safe whoever wins the shard (T5).
    async fn project_committed(&self, committed: Position) -> Option<HashSet<Position>> {
        let lease = Some(self.takeover.observed()).filter(|it| it.epoch == committed.epoch)?;
        let local = self.store.local();
        let from = local.mark(self.shard, &Mark::Checkpoint).await.ok()??.slot;
        let mut rows = local.read_log(self.shard, from, PROMISE_ROWS_MAX).await.ok()?;
        rows.retain(|row| row.at.slot < committed.slot && lease.starts.owns(row.at));
        project_tail(&self.store, self.shard, &rows).await.ok()?;
        Some(rows.iter().map(|row| row.at).collect())
    }

    /// Returns whether the regions have accepted the opening's requests.
    async fn open(&self, requests: Vec<VoteRequest>) -> bool {
        let accepted = stream::iter(requests).map(|request| self.propose(request));
        let is_open = accepted.buffer_unordered(CONCURRENT_VOTES_MAX).all(ready).await;
        if is_open {
            self.collector.enter(Phase::Open);
        }
        is_open
    }

    async fn propose(&self, request: VoteRequest) -> bool {
        let (votes, written) = tokio::join!(
            self.collector.collect(&request),
            retry_forever(|| store::votes::write(&*self.store, self.shard, &request)),
        );
        written.is_ok() && self.takeover.voters().accept(self.takeover.epoch(), &votes)
    }

    /// Writes the term to the lease row. Returns `false` if another core has claimed the shard.
    async fn record(&self, recorded: &Lease) -> bool {
        let Self { store, shard, takeover, collector } = self;
        let swap = || store.swap_lease(*shard, takeover.observed(), recorded);
        // A rejection may be caused by an earlier attempt whose outcome was unknown.
        let is_recorded = retry_forever(swap).await == Ok(Cas::Applied)
            || retry_forever(|| store.lease(*shard)).await.is_ok_and(|lease| lease == *recorded);
        if is_recorded {
            collector.enter(Phase::Recorded);
        }
        is_recorded
    }
}
