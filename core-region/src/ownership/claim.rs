//! Runs a takeover against the store. It claims, fences, reads, rewrites and seals as the
//! [`Takeover`] state machine directs, then projects the tail of the log, so that everything before
//! the new term is in the projections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conversation::log::{LogFrame, LogFrameError, LogRow};
use conversation::shard::{
    AckBy, Cas, Claimant, FastTakeover, Lease, Op, OpResult, Takeover, TakeoverError, Term,
};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use store::{CoreKey, Mark, Store, StoreError};
use wire::{Era, NodeId, ShardId};

use crate::clock;
use crate::mutants;
use crate::projector::project_frames;

/// Maximum number of rows that are rewritten concurrently.
const CONCURRENT_REWRITES_MAX: usize = 64;
/// Number of frames per projection batch, and maximum number of concurrent batches.
const BATCH_FRAMES: usize = 64;
const CONCURRENT_BATCHES_MAX: usize = 4;
/// Delay before retrying an operation whose outcome is unknown.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    /// Another core owns the shard, or the log is corrupt.
    #[error(transparent)]
    Lost(#[from] TakeoverError),
    /// This version cannot decode a row in the tail of the log.
    #[error("failed to decode the tail of the log: {0}")]
    Tail(#[from] LogFrameError),
}

impl ClaimError {
    /// Returns whether every claim will fail in the same way until the store is repaired.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, Self::Lost(TakeoverError::LogTruncated { .. }) | Self::Tail(_))
    }
}

/// An attempt to claim a shard. It retries for as long as the store is unavailable.
///
/// Dropping it before the claim is written leaves the shard unchanged. After that it should run to
/// completion while the process is alive, because a later claimant cannot distinguish an abandoned
/// claim from an owner that acknowledges under a valid lease.
pub(crate) struct Claim {
    store: Arc<dyn Store>,
    shard: ShardId,
    node: NodeId,
    era: Era,
    takeover: Takeover,
    /// The shorter takeover to try first, if the previous term allows it.
    pub(super) fast: Option<FastTakeover>,
    /// Results of operations that ran ahead of time, kept until the state machine requests them.
    prefetched: Vec<(Op, OpResult)>,
    has_read_marks: bool,
    started_at: Instant,
    last_step_at: Instant,
}

impl Claim {
    /// Creates a claim for the node `node`. `observed` is the shard's lease, if it was just read.
    ///
    /// # Errors
    /// Fails if the claim cannot succeed.
    pub(crate) fn new(
        store: Arc<dyn Store>,
        shard: ShardId,
        node: NodeId,
        claimant: Claimant,
        era: Era,
        observed: Option<Lease>,
    ) -> Result<Self, ClaimError> {
        let observed = observed.map(|lease| lease.in_era(era));
        let fast = observed.as_ref().and_then(|lease| FastTakeover::new(lease, &claimant));
        let takeover = match observed {
            Some(lease) => Takeover::from_lease(&lease, claimant)?,
            None => Takeover::new(claimant),
        };
        let (prefetched, now) = (Vec::new(), Instant::now());
        Ok(Self {
            store,
            shard,
            node,
            era,
            takeover,
            fast,
            prefetched,
            has_read_marks: false,
            started_at: now,
            last_step_at: now,
        })
    }

    /// Runs all steps before the claim is written, including the wait until a dead owner can no
    /// longer acknowledge.
    ///
    /// # Errors
    /// Fails if the takeover fails.
    pub(crate) async fn prepare(mut self) -> Result<Self, ClaimError> {
        while let Some(next_op) =
            self.takeover.next().filter(|next_op| !matches!(next_op, Op::Claim { .. }))
        {
            self.step(next_op).await?;
        }
        Ok(self)
    }

    /// Runs the remaining steps. Dropping the future is equivalent to a crash during the takeover.
    ///
    /// # Errors
    /// Fails if the takeover fails or the tail of the log cannot be decoded.
    pub(crate) async fn finish(mut self) -> Result<Term, ClaimError> {
        while let Some(next_op) = self.takeover.next() {
            self.step(next_op).await?;
        }
        let Self { store, shard, takeover, started_at, last_step_at, .. } = self;
        let term = takeover.finished().ok_or(TakeoverError::UnexpectedResult)?;
        project_tail(&store, shard, &term.tail).await?;
        metrics::histogram!("hearth_takeover_step_seconds", "step" => "project")
            .record(last_step_at.elapsed());
        report_takeover(&term, started_at);
        Ok(term)
    }

    async fn step(&mut self, next_op: Op) -> Result<(), ClaimError> {
        let step = step_name(&next_op);
        if let Op::WaitUntil { .. } = next_op {
            tracing::info!("waiting for the previous owner's timed lease to expire");
        }
        if let Op::ReadMarks { .. } = next_op
            && std::mem::replace(&mut self.has_read_marks, true)
        {
            // Rows are still being replicated to this region.
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        let done = match self.execute(next_op).await {
            Ok(OpResult::Lease(lease)) => OpResult::Lease(lease.in_era(self.era)),
            Ok(done) => done,
            Err(error) => {
                tracing::debug!(%error, step, "takeover step: outcome unknown, retrying");
                tokio::time::sleep(RETRY_BACKOFF).await;
                OpResult::Unknown
            }
        };
        self.takeover.on(done)?;
        let now = Instant::now();
        metrics::histogram!("hearth_takeover_step_seconds", "step" => step)
            .record(now - self.last_step_at);
        self.last_step_at = now;
        Ok(())
    }

    /// Performs an operation, along with any later operations that may run concurrently. If one of
    /// those fails, it is repeated when its step is reached.
    async fn execute(&mut self, next_op: Op) -> Result<OpResult, StoreError> {
        if let Some(at) = self.prefetched.iter().position(|(op, _)| *op == next_op) {
            return Ok(self.prefetched.swap_remove(at).1);
        }
        let perform = |op| perform(&self.store, self.shard, &self.node, op);
        let mut prefetched = self.takeover.concurrent_ops();
        prefetched.retain(|op| self.prefetched.iter().all(|(done, _)| done != op));
        let (done, results) =
            tokio::join!(perform(next_op), join_all(prefetched.iter().cloned().map(perform)));
        let results = prefetched.into_iter().zip(results);
        self.prefetched.extend(results.filter_map(|(op, result)| Some((op, result.ok()?))));
        done
    }
}

pub(super) fn report_takeover(term: &Term, started_at: Instant) {
    metrics::histogram!("hearth_takeover_seconds").record(started_at.elapsed());
    tracing::info!(
        epoch = term.epoch.0,
        start = term.start.0,
        tail = term.tail.len(),
        votes = matches!(term.ack_by, AckBy::Votes(_)),
        took_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX),
        "took over the shard"
    );
}

fn step_name(next_op: &Op) -> &'static str {
    match next_op {
        Op::ReadLease => "read_lease",
        Op::ReadCores { .. } | Op::WaitUntil { .. } | Op::RevokeCores { .. } => "break",
        Op::Claim { .. } => "claim",
        Op::WriteFence { .. } => "fence",
        Op::ReadMarks { .. } => "marks",
        Op::ReadTail { .. } => "tail",
        Op::Rewrite { .. } => "rewrite",
        Op::Vote { .. } => "prepare",
        Op::Seal { .. } | Op::SwapLease { .. } => "seal",
    }
}

async fn perform(
    store: &Arc<dyn Store>,
    shard: ShardId,
    node: &NodeId,
    next_op: Op,
) -> Result<OpResult, StoreError> {
    Ok(match next_op {
        Op::ReadLease => OpResult::Lease(store.lease(shard).await?),
        Op::ReadCores { region } => {
            let leases = store.core_leases(shard.zone, region).await?;
            OpResult::Cores { leases, replied_at: clock::now() }
        }
        Op::WaitUntil { until } if mutants::is_active("lease-not-waited-for") => {
            OpResult::Clock(until)
        }
        Op::WaitUntil { until } => OpResult::Clock(clock::until(until).await),
        Op::RevokeCores { region, heartbeats: incarnations } => {
            let mut all = Cas::Applied;
            for (incarnation, beat) in incarnations {
                let key = CoreKey { zone: shard.zone, region, incarnation };
                if store.break_core(key, beat).await? == Cas::Refused {
                    all = Cas::Refused;
                }
            }
            OpResult::Cas(all)
        }
        Op::Claim { observed, nonce, fence_mode } => {
            OpResult::Cas(store.claim(shard, observed, node, nonce, fence_mode).await?)
        }
        Op::WriteFence { epoch } => {
            store.write_fence(shard, epoch).await?;
            OpResult::Fenced
        }
        Op::ReadMarks { cross_region: across } => {
            let checkpoint = if across { Mark::Follower(node.region) } else { Mark::Checkpoint };
            let (checkpoint, committed) = tokio::try_join!(
                store.mark(shard, &checkpoint),
                store.mark(shard, &Mark::Committed)
            )?;
            OpResult::Marks { checkpoint, committed }
        }
        Op::ReadTail { from, limit } => OpResult::Tail(store.read_log(shard, from, limit).await?),
        Op::Vote { voters, request } => {
            OpResult::Votes(store::votes::from_majority(&**store, shard, voters, &request).await?)
        }
        Op::SwapLease { observed, next } => {
            OpResult::Cas(store.swap_lease(shard, &observed, &next).await?)
        }
        Op::Rewrite { rows } => {
            rewrite(store, shard, rows).await?;
            OpResult::Rewritten
        }
        Op::Seal { epoch, nonce, start } => {
            OpResult::Cas(store.seal(shard, epoch, nonce, start).await?)
        }
    })
}

async fn rewrite(
    store: &Arc<dyn Store>,
    shard: ShardId,
    rows: Vec<LogRow>,
) -> Result<(), StoreError> {
    let writes = rows.into_iter().map(|row| store.append(shard, row.at, row.frame));
    stream::iter(writes).buffer_unordered(CONCURRENT_REWRITES_MAX).try_collect().await
}

/// Projects the tail of the log. The order does not matter, because each row is stamped with its
/// frame's position and the latest stamp wins.
pub(super) async fn project_tail(
    store: &Arc<dyn Store>,
    shard: ShardId,
    rows: &[LogRow],
) -> Result<(), LogFrameError> {
    let frames = rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?;
    stream::iter(frames.chunks(BATCH_FRAMES))
        .for_each_concurrent(CONCURRENT_BATCHES_MAX, |frames| project_frames(store, shard, frames))
        .await;
    Ok(())
}
