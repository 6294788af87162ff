//! Drives the [`Owner`] state machine: appends its rows, collects their votes, reads the fence and
//! the clock on request, and reports the results back.
//! The only policy here is the pacing of frames.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use conversation::log::{LogFrame, LogRow};
use conversation::shard::owner::{Appended, FenceRead, Stopped};
use conversation::shard::renewal::LeaseGrant;
use conversation::shard::{Owner, Term, Votes};
use futures_util::stream::FuturesUnordered;
use store::{Store, StoreError, WriteKind};
use tokio::sync::watch;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::stream::VoteRequest;
use wire::{Epoch, ErrorCode, ShardId, Slot};

use crate::clock;
use crate::lease_renewal::TimedLease;
use crate::limits::Limits;
use crate::owner::watchdog::{Activity, Counts};
use crate::votes::{Traces, VoteCollector};

/// Initial backoff before retrying an append or a fence read whose outcome is unknown. It doubles
/// on each retry.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// Maximum number of times that [`RETRY_BACKOFF`] is doubled.
const DOUBLINGS_MAX: u32 = 4;
/// Target number of frames in flight when commits are fast.
const TARGET_IN_FLIGHT: f64 = 4.0;
/// Maximum pacing delay of a frame when commits are slow, unless too many would be in flight.
const PACING_DELAY_MAX: Duration = Duration::from_millis(10);
/// Weight of the newest sample in the moving average of the commit latency.
const LATENCY_EWMA_WEIGHT: f64 = 0.2;

/// Retry delay suggested to clients while the store rejects writes. The store checks once per
/// second whether it can accept writes again.
const REFUSED_RETRY_MS: u64 = 2_000;

/// The result of appending one row.
pub(in crate::owner) struct AppendResult {
    pub(in crate::owner) slot: Slot,
    /// The number of previous attempts to append the row.
    retries: u32,
    outcome: Result<(), StoreError>,
}

/// The result of reading the fence.
pub(in crate::owner) struct FenceResult {
    /// `None` for an idle read, whose only purpose is to detect a successor.
    ticket: Option<FenceRead>,
    fence: Result<Epoch, StoreError>,
}

/// When the next frame may be launched.
#[derive(Debug, PartialEq)]
pub(in crate::owner) enum Launch {
    Now,
    At(Instant),
    /// After an in-flight frame has been committed.
    AfterCommit,
}

impl AppendResult {
    /// Returns whether the append failed and may have to be retried.
    pub(in crate::owner) fn has_failed(&self) -> bool {
        self.outcome.is_err()
    }
}

type Operation<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Commits the frames of one term in slot order.
pub(in crate::owner) struct Pipeline {
    owner: Owner,
    store: Arc<dyn Store>,
    shard: ShardId,
    /// The timed lease of this process in the shard's zone, or `None` if the term does not use one.
    pub(in crate::owner) lease: Option<watch::Receiver<TimedLease>>,
    /// `None` unless the term commits by votes.
    collector: Option<Arc<VoteCollector>>,
    in_flight_max: usize,
    pacing_delay_min: Duration,
    /// Frames whose votes are being collected.
    pub(in crate::owner) ballots: FuturesUnordered<Operation<(Slot, Votes)>>,
    /// Appends in progress.
    pub(in crate::owner) appends: FuturesUnordered<Operation<AppendResult>>,
    /// Fence reads in progress.
    pub(in crate::owner) fence_reads: FuturesUnordered<Operation<FenceResult>>,
    last_launch: Option<Instant>,
    /// The number of fence reads that have succeeded.
    fence_successes: u64,
    /// The number of consecutive failed fence reads.
    fence_failures: u32,
    /// Moving average of the commit latency, in seconds.
    commit_seconds: f64,
    metrics: PipelineMetrics,
}

struct PipelineMetrics {
    commits: metrics::Counter,
    changes: metrics::Histogram,
    seconds: metrics::Histogram,
    in_flight: telemetry::GaugeShare,
    retries: metrics::Counter,
}

impl Pipeline {
    pub(in crate::owner) fn new(
        term: &Term,
        store: Arc<dyn Store>,
        shard: ShardId,
        lease: Option<watch::Receiver<TimedLease>>,
        collector: Option<Arc<VoteCollector>>,
        limits: &Limits,
    ) -> Self {
        let label = shard.to_string();
        Self {
            owner: Owner::new(term),
            store,
            shard,
            lease: lease.filter(|_| term.ack_by.uses_timed_lease()),
            collector,
            ballots: FuturesUnordered::new(),
            in_flight_max: limits.frames_in_flight.max(1),
            pacing_delay_min: limits.pacing_delay_min,
            appends: FuturesUnordered::new(),
            fence_reads: FuturesUnordered::new(),
            last_launch: None,
            fence_successes: 0,
            fence_failures: 0,
            commit_seconds: 0.0,
            metrics: PipelineMetrics {
                commits: metrics::counter!("hearth_commits_total"),
                changes: metrics::histogram!("hearth_commit_changes"),
                seconds: metrics::histogram!("hearth_commit_seconds"),
                in_flight: metrics::gauge!("hearth_frames_in_flight", "shard" => label).into(),
                retries: metrics::counter!("hearth_append_retries_total"),
            },
        }
    }

    /// Returns when the next frame may be launched. With nothing in flight, or with `eager` (a full
    /// frame is waiting), that is immediately. Otherwise launches are spread evenly over the commit
    /// latency. This yields few large frames with nearby replicas, and a short wait for the next
    /// frame with distant ones.
    pub(in crate::owner) fn may_launch(&self, eager: bool) -> Launch {
        let in_flight = self.owner.in_flight();
        if in_flight >= self.in_flight_max {
            return Launch::AfterCommit;
        }
        let Some(launched) = self.last_launch.filter(|_| in_flight > 0 && !eager) else {
            return Launch::Now;
        };
        let spread = |frames: f64| Duration::from_secs_f64(self.commit_seconds / frames);
        // A stall must not slow the pace for long after it has ended.
        let gap_min = spread(self.in_flight_max as f64).min(3 * PACING_DELAY_MAX);
        let gap = spread(TARGET_IN_FLIGHT).min(PACING_DELAY_MAX).max(gap_min);
        let next = launched + gap.max(self.pacing_delay_min);
        if Instant::now() >= next { Launch::Now } else { Launch::At(next) }
    }

    /// Starts appending a frame, which must be for the next slot.
    pub(in crate::owner) fn append(
        &mut self,
        frame: &LogFrame,
        traces: Traces,
    ) -> Result<(), Stopped> {
        let row = self.owner.append(frame.to_bytes())?;
        debug_assert_eq!(row.at, frame.at());
        if let Some(collector) = self.collector.clone() {
            let row = row.clone();
            let committed = self.owner.committed().slot;
            self.ballots.push(Box::pin(async move {
                (row.at.slot, collector.collect_for_frame(row, traces, committed).await)
            }));
        }
        self.write(row, 0);
        self.last_launch = Some(Instant::now());
        self.metrics.in_flight.set(self.owner.in_flight() as u64);
        Ok(())
    }

    fn write(&self, row: LogRow, retries: u32) {
        let store = self.store.clone();
        let shard = self.shard;
        self.appends.push(Box::pin(async move {
            if retries > 0 {
                tokio::time::sleep(RETRY_BACKOFF * 2u32.pow((retries - 1).min(DOUBLINGS_MAX)))
                    .await;
            }
            let outcome = store.append(shard, row.at, row.frame).await;
            AppendResult { slot: row.at.slot, retries, outcome }
        }));
    }

    /// Handles the result of an append, and retries it if the outcome is unknown.
    pub(in crate::owner) fn on_append(&mut self, result: AppendResult) -> Result<(), Stopped> {
        let appended = match result.outcome {
            Ok(()) => Appended::Durable,
            Err(error) => {
                if result.retries == 0 {
                    tracing::warn!(%error, slot = result.slot.0, "append outcome unknown, retrying");
                }
                self.metrics.retries.increment(1);
                Appended::Unknown
            }
        };
        if let Some(row) = self.owner.on_append(result.slot, appended)? {
            self.write(row, result.retries + 1);
        }
        self.read_fence();
        Ok(())
    }

    pub(in crate::owner) fn on_votes(&mut self, slot: Slot, votes: Votes) -> Result<(), Stopped> {
        votes.iter().try_for_each(|(region, vote)| self.owner.on_vote(slot, *region, vote.fence))
    }

    /// Returns whether another region may deliver a frame before this owner knows it is committed.
    pub(in crate::owner) fn has_voters(&self) -> bool {
        self.collector.is_some()
    }

    /// Returns the progress of commits and fence reads. The caller adds the other kinds of work.
    pub(in crate::owner) fn activity(&self) -> Activity {
        let launched = self.owner.next_slot().0;
        let committed = self.owner.committed().slot.0;
        // A commit includes a check of the term, and ends the idle reads that would retry one.
        let checked = self.fence_successes + committed;
        let is_valid = |grant: LeaseGrant| clock::now() < grant.until;
        let grant = self.lease.as_ref().map(|lease| lease.borrow().grant);
        Activity {
            commits: Counts { started: launched, finished: committed },
            checks: Counts {
                started: checked + u64::from(!self.fence_reads.is_empty()),
                finished: checked,
            },
            is_lease_expired: grant.is_some_and(|grant| !grant.is_some_and(is_valid)),
            has_voters: self.has_voters(),
            ..Activity::default()
        }
    }

    /// Starts confirming the term for the answers decided so far, of which there are `decided`.
    pub(in crate::owner) fn on_answers(&mut self, decided: u64) {
        self.owner.on_answers(decided);
        self.read_fence();
    }

    /// See [`Owner::confirmed_answers`].
    pub(in crate::owner) fn confirmed_answers(&self) -> u64 {
        self.owner.confirmed_answers()
    }

    /// Starts a fence read if the state machine needs one.
    fn read_fence(&mut self) {
        let ticket @ Some(_) = self.owner.start_fence_read() else { return };
        self.fence_reads.push(match self.collector.clone() {
            Some(collector) => Box::pin(async move {
                let votes = collector.collect(&VoteRequest::Fence).await;
                let fence = votes.iter().map(|(_, vote)| vote.fence).max();
                FenceResult { ticket, fence: fence.ok_or(StoreError::Unknown) }
            }),
            None => fence(self.store.clone(), self.shard, ticket, self.fence_failures),
        });
    }

    /// Reads the fence while nothing is in flight, so that an idle owner detects a successor.
    pub(in crate::owner) fn read_fence_when_idle(&mut self) {
        if self.owner.in_flight() == 0 && self.fence_reads.is_empty() {
            self.fence_reads.push(fence(self.store.clone(), self.shard, None, 0));
        }
    }

    /// Handles the result of a fence read. Returns the slots that may now be acknowledged, in
    /// order.
    pub(in crate::owner) fn on_fence(
        &mut self,
        result: FenceResult,
    ) -> Result<Range<u64>, Stopped> {
        let fence = match result.fence {
            Ok(fence) => {
                self.fence_failures = 0;
                self.fence_successes += 1;
                Some(fence)
            }
            Err(error) => {
                if self.fence_failures == 0 {
                    tracing::warn!(%error, "failed to read the fence, suspending acknowledgements until it is readable");
                }
                self.fence_failures += 1;
                None
            }
        };
        let acked = match result.ticket {
            Some(ticket) => self.owner.on_fence(ticket, fence)?,
            None => {
                self.owner.on_idle_fence(fence)?;
                0..0
            }
        };
        self.read_fence();
        Ok(acked)
    }

    /// Counts the votes, or reads the clock if the state machine needs to validate its timed lease.
    /// Returns the slots that may now be acknowledged, in order.
    pub(in crate::owner) fn check_term(&mut self) -> Result<Range<u64>, Stopped> {
        if self.has_voters() {
            return Ok(self.owner.take_voted());
        }
        let lease = self.lease.as_ref().map_or(TimedLease::default(), |lease| *lease.borrow());
        let Some(read) = self.owner.start_clock_read() else { return Ok(0..0) };
        self.owner.on_clock(read, clock::now(), lease.grant)
    }

    /// Handles a change of the timed lease. If the lease was revoked, the term stops.
    pub(in crate::owner) fn on_lease_change(&mut self) -> Result<(), Stopped> {
        let lease =
            self.lease.as_mut().map_or(TimedLease::default(), |lease| *lease.borrow_and_update());
        if lease.incarnation.map(|incarnation| incarnation.nonce) == self.owner.incarnation() {
            return Ok(());
        }
        self.owner.stop();
        self.owner.stopped().map_or(Ok(()), Err)
    }

    /// Returns the error for new commands while the store rejects writes, or `None` if it accepts
    /// them.
    pub(in crate::owner) fn refusal(&self, kind: WriteKind) -> Option<Refusal> {
        let reason = self.store.rejects_writes(self.shard, kind)?;
        let mut refusal = Refusal::new(ErrorCode::HomeUnavailable, format!("{reason}; try again"));
        refusal.retry_after_ms = Some(REFUSED_RETRY_MS);
        Some(refusal)
    }

    /// Releases the shard, which requires that no frame is in flight. Returns the end slot to
    /// record.
    pub(in crate::owner) fn release(&mut self) -> Option<Slot> {
        self.owner.release()
    }

    /// Records the latency of a commit, for metrics and pacing.
    pub(in crate::owner) fn record_commit(
        &mut self,
        frame: &LogFrame,
        launched: std::time::Instant,
    ) {
        let elapsed = launched.elapsed();
        self.commit_seconds += LATENCY_EWMA_WEIGHT * (elapsed.as_secs_f64() - self.commit_seconds);
        self.metrics.commits.increment(1);
        self.metrics.changes.record(frame.changes.len() as f64);
        self.metrics.seconds.record(elapsed);
        self.metrics.in_flight.set(self.owner.in_flight() as u64);
    }
}

/// Resolves when the timed lease changes. Never resolves if the term does not use a timed lease.
/// Cancel safe.
pub(in crate::owner) async fn lease_changed(lease: &mut Option<watch::Receiver<TimedLease>>) {
    let Some(lease) = lease else { return std::future::pending().await };
    // The channel closes only when the core stops.
    if lease.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Reads the fence, after a backoff that depends on the number of preceding `failures`.
fn fence(
    store: Arc<dyn Store>,
    shard: ShardId,
    ticket: Option<FenceRead>,
    failures: u32,
) -> Operation<FenceResult> {
    Box::pin(async move {
        if failures > 0 {
            tokio::time::sleep(RETRY_BACKOFF * 2u32.pow((failures - 1).min(DOUBLINGS_MAX))).await;
        }
        let fence = store.fence(shard).await;
        FenceResult { ticket, fence }
    })
}
