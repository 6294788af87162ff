//! Runs a takeover against the store. It claims, fences, reads, rewrites and seals as the
//! [`Takeover`] state machine directs, then projects the tail of the log, so that everything before
//! the new term is in the projections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conversation::log::{LogFrame, LogFrameError, LogRow};
use conversation::shard::{
    Cas, Claimant, Lease, Op, OpResult, Takeover, TakeoverError, Term, Uptime,
};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use store::{CoreKey, Mark, Store, StoreError};
use wire::{NodeId, ShardId};

use crate::clock;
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

/// An attempt to claim a shard. It retries for as long as the store is unavailable.
///
/// Dropping it before the claim is written leaves the shard unchanged. After that it should run to
/// completion while the process is alive, because a later claimant cannot distinguish an abandoned
/// claim from an owner that acknowledges under a valid lease.
pub(crate) struct Claim {
    store: Arc<dyn Store>,
    shard: ShardId,
    me: NodeId,
    takeover: Takeover,
    /// Results of operations that ran ahead of time, kept until the state machine requests them.
    ahead: Vec<(Op, OpResult)>,
    has_read_marks: bool,
    began: Instant,
    last: Instant,
}

impl Claim {
    /// Creates a claim for the node `me`. `observed` is the shard's lease, if it was just read.
    ///
    /// # Errors
    /// Fails if the claim cannot succeed.
    pub(crate) fn new(
        store: Arc<dyn Store>,
        shard: ShardId,
        me: NodeId,
        claimant: Claimant,
        observed: Option<&Lease>,
    ) -> Result<Self, ClaimError> {
        let takeover = match observed {
            Some(lease) => Takeover::over(lease, claimant)?,
            None => Takeover::new(claimant),
        };
        let (ahead, now) = (Vec::new(), Instant::now());
        Ok(Self { store, shard, me, takeover, ahead, has_read_marks: false, began: now, last: now })
    }

    /// Runs all steps before the claim is written, including the wait until a dead owner can no
    /// longer acknowledge.
    ///
    /// # Errors
    /// Fails if the takeover fails.
    pub(crate) async fn prepare(mut self) -> Result<Self, ClaimError> {
        while let Some(todo) = self.takeover.next().filter(|todo| !matches!(todo, Op::Claim { .. }))
        {
            self.step(todo).await?;
        }
        Ok(self)
    }

    /// Runs the remaining steps. Dropping the future is equivalent to a crash during the takeover.
    ///
    /// # Errors
    /// Fails if the takeover fails or the tail of the log cannot be decoded.
    pub(crate) async fn finish(mut self) -> Result<Term, ClaimError> {
        while let Some(todo) = self.takeover.next() {
            self.step(todo).await?;
        }
        let Self { store, shard, takeover, began, last, .. } = self;
        let term = takeover.finished().ok_or(TakeoverError::UnexpectedResult)?;
        project_tail(&store, shard, &term).await?;
        metrics::histogram!("hearth_takeover_step_seconds", "step" => "project")
            .record(last.elapsed());
        metrics::histogram!("hearth_takeover_seconds").record(began.elapsed());
        tracing::info!(
            epoch = term.epoch.0,
            start = term.start.0,
            tail = term.tail.len(),
            took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            "took over the shard"
        );
        Ok(term)
    }

    async fn step(&mut self, todo: Op) -> Result<(), ClaimError> {
        let step = name(&todo);
        if let Op::WaitUntil { .. } = todo {
            tracing::info!("waiting for the previous owner's timed lease to expire");
        }
        if let Op::ReadMarks { .. } = todo
            && std::mem::replace(&mut self.has_read_marks, true)
        {
            // Rows are still being replicated to this region.
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        let done = match self.result_of(todo).await {
            Ok(done) => done,
            Err(error) => {
                tracing::debug!(%error, step, "takeover step: outcome unknown, retrying");
                tokio::time::sleep(RETRY_BACKOFF).await;
                OpResult::Unknown
            }
        };
        self.takeover.on(done)?;
        let now = Instant::now();
        metrics::histogram!("hearth_takeover_step_seconds", "step" => step).record(now - self.last);
        self.last = now;
        Ok(())
    }

    /// Performs an operation, along with any later operations that may run concurrently. If one of
    /// those fails, it is repeated when its step is reached.
    async fn result_of(&mut self, todo: Op) -> Result<OpResult, StoreError> {
        if let Some(at) = self.ahead.iter().position(|(op, _)| *op == todo) {
            return Ok(self.ahead.swap_remove(at).1);
        }
        let perform = |op| perform(&self.store, self.shard, &self.me, op);
        let mut ahead = self.takeover.ahead();
        ahead.retain(|op| self.ahead.iter().all(|(done, _)| done != op));
        let (done, results) =
            tokio::join!(perform(todo), join_all(ahead.iter().cloned().map(perform)));
        let results = ahead.into_iter().zip(results);
        self.ahead.extend(results.filter_map(|(op, result)| Some((op, result.ok()?))));
        done
    }
}

fn name(todo: &Op) -> &'static str {
    match todo {
        Op::ReadLease => "read_lease",
        Op::ReadCores { .. } | Op::WaitUntil { .. } | Op::BreakCores { .. } => "break",
        Op::Claim { .. } => "claim",
        Op::WriteFence { .. } => "fence",
        Op::ReadMarks { .. } => "marks",
        Op::ReadTail { .. } => "tail",
        Op::Rewrite { .. } => "rewrite",
        Op::Seal { .. } => "seal",
    }
}

async fn perform(
    store: &Arc<dyn Store>,
    shard: ShardId,
    me: &NodeId,
    todo: Op,
) -> Result<OpResult, StoreError> {
    Ok(match todo {
        Op::ReadLease => OpResult::Lease(store.lease(shard).await?),
        Op::ReadCores { region } => {
            let leases = store.core_leases(shard.zone, region).await?;
            OpResult::Cores { leases, replied_at: clock::now() }
        }
        Op::WaitUntil { until } => OpResult::Clock(waited(until).await),
        Op::BreakCores { region, lives } => {
            let mut all = Cas::Applied;
            for (incarnation, beat) in lives {
                let of = CoreKey { zone: shard.zone, region, incarnation };
                if store.break_core(of, beat).await? == Cas::Refused {
                    all = Cas::Refused;
                }
            }
            OpResult::Cas(all)
        }
        Op::Claim { observed, nonce, fence_mode } => {
            OpResult::Cas(store.claim(shard, observed, me, nonce, fence_mode).await?)
        }
        Op::WriteFence { epoch } => {
            store.write_fence(shard, epoch).await?;
            OpResult::Fenced
        }
        Op::ReadMarks { across } => {
            let checkpoint = if across { Mark::Follower(me.region) } else { Mark::Checkpoint };
            let (checkpoint, committed) = tokio::try_join!(
                store.mark(shard, &checkpoint),
                store.mark(shard, &Mark::Committed)
            )?;
            OpResult::Marks { checkpoint, committed }
        }
        Op::ReadTail { from, limit } => OpResult::Tail(store.read_log(shard, from, limit).await?),
        Op::Rewrite { rows } => {
            rewrite(store, shard, rows).await?;
            OpResult::Rewritten
        }
        Op::Seal { epoch, nonce, start } => {
            OpResult::Cas(store.seal(shard, epoch, nonce, start).await?)
        }
    })
}

/// Waits until the lease clock reaches `until`. The fail point is for the simulator's mutation
/// tests and has no effect in other builds.
async fn waited(until: Uptime) -> Uptime {
    fail::fail_point!("lease-not-waited-for", |_| until);
    clock::until(until).await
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
async fn project_tail(
    store: &Arc<dyn Store>,
    shard: ShardId,
    term: &Term,
) -> Result<(), LogFrameError> {
    let frames = term.tail.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?;
    stream::iter(frames.chunks(BATCH_FRAMES))
        .for_each_concurrent(CONCURRENT_BATCHES_MAX, |frames| project_frames(store, shard, frames))
        .await;
    Ok(())
}
