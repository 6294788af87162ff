//! Recovers the frames that only a lost region has, while the shard is served elsewhere
//! ([`Salvage`], R7). Each stranded change is submitted to the owner task like a request, and the
//! task appends only those that it does not already have and that no newer change supersedes.
//!
//! A lost region can be unreachable indefinitely. Until it responds, the fork stays open and the
//! salvage retries.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use conversation::log::{LogFrame, LogFrameError, LogRow};
use conversation::sequencer::{Conflicts, FinalRevisions, StrandedMessages, handshake_removal};
use conversation::shard::salvage::{SalvageOp, SalvageResult};
use conversation::shard::{Fork, Nonce, Salvage};
use store::{Store, StoreError};
use tasks::Backoff;
use tokio::sync::mpsc;
use wire::change::{Change, Event};
use wire::command::Refusal;
use wire::{ConversationId, Epoch, NodeId, Position, RegionId, ShardId};

use crate::input::{Input, OwnerRequest};
use crate::mutants;
use crate::outbox::{Outbox, Outgoing};
use crate::status::Progress;

/// Maximum number of submitted changes that await a reply.
const OUTSTANDING_MAX: usize = 256;
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Runs the salvage for one term.
pub(crate) struct Salvager {
    pub(crate) shard: ShardId,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) progress: Arc<Progress>,
    /// The request queue of the owner task.
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) epoch: Epoch,
    /// The nonce of the term's claim.
    pub(crate) nonce: Nonce,
}

/// The reason why a step failed. Failed steps are retried.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("failed to decode a stranded row: {0}")]
    Row(#[from] LogFrameError),
    #[error("a stranded change was rejected: {0:?}")]
    Refused(Refusal),
    #[error("a stranded row is no longer readable")]
    Missing,
    #[error("the term has ended")]
    TermEnded,
}

impl Salvager {
    /// Salvages the forks, oldest first. If the future is dropped, the current fork stays open for
    /// the next owner.
    pub(crate) async fn run(self, forks: Vec<Fork>) {
        for fork in forks {
            self.salvage(fork).await;
        }
    }

    async fn salvage(&self, fork: Fork) {
        let (from, start) = (fork.from, fork.start);
        tracing::info!(
            from = from.0,
            start = start.0,
            "salvage of a fork will start when the lost region is reachable"
        );
        let mut salvage = Salvage::new(self.epoch, self.nonce, fork);
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let (mut messages, mut revisions) = (HashMap::new(), None);
        while let Some(step) = salvage.next() {
            let result = match self.perform(&salvage, step, &mut messages, &mut revisions).await {
                Ok(result) => {
                    backoff.reset();
                    result
                }
                Err(error) => {
                    tracing::debug!(%error, from = from.0, "salvage step failed, retrying");
                    backoff.pause().await;
                    SalvageResult::Unknown
                }
            };
            if let Err(unfinished) = salvage.on(result) {
                return tracing::info!(%unfinished, "salvage stopped before completion");
            }
        }
        self.progress.on_fork_salvaged();
        tracing::info!(
            from = from.0,
            start = start.0,
            "salvage complete, all stranded changes are recovered"
        );
    }

    async fn perform(
        &self,
        salvage: &Salvage,
        step: SalvageOp,
        messages: &mut HashMap<ConversationId, StrandedMessages>,
        revisions: &mut Option<FinalRevisions>,
    ) -> Result<SalvageResult, StepError> {
        let Self { shard, store, .. } = self;
        Ok(match step {
            SalvageOp::WriteFence { region, epoch } => {
                store.at(region).write_fence(*shard, epoch).await?;
                SalvageResult::Fenced
            }
            SalvageOp::ReadOld { region, from, limit } => {
                SalvageResult::OldRows(store.at(region).read_log(*shard, from, limit).await?)
            }
            SalvageOp::Recover { rows } => {
                let known = match revisions.take() {
                    Some(known) => known,
                    None => self.read_revisions(salvage.clone()).await?,
                };
                let changes =
                    self.final_changes(salvage.region(), &rows, revisions.insert(known)).await?;
                self.fetch_cold_targets(&changes).await?;
                let at = rows.first().map(|row| row.at).unwrap_or_default();
                self.recover(requests(at, changes, messages)).await?;
                SalvageResult::Recovered
            }
            SalvageOp::Close { fork, epoch, nonce } => {
                SalvageResult::Cas(store.close_fork(*shard, epoch, nonce, fork).await?)
            }
            SalvageOp::ReadLease => SalvageResult::Lease(store.lease(*shard).await?),
        })
    }

    /// Reads the remaining stranded rows ahead of their recovery, by running a copy of the salvage
    /// that writes nothing.
    async fn read_revisions(&self, mut dry_run: Salvage) -> Result<FinalRevisions, StepError> {
        if mutants::is_active("salvage-republishes") {
            return Ok(FinalRevisions::default());
        }
        let mut revisions = FinalRevisions::default();
        while let Some(step) = dry_run.next() {
            let result = match step {
                SalvageOp::ReadOld { region, from, limit } => {
                    let rows = self.store.at(region).read_log(self.shard, from, limit).await?;
                    SalvageResult::OldRows(rows)
                }
                SalvageOp::Recover { mut rows } => {
                    if mutants::is_active("salvage-misses-late-edits") {
                        rows.truncate(4);
                    }
                    for row in &rows {
                        revisions.observe(&LogFrame::from_row(row)?);
                    }
                    SalvageResult::Recovered
                }
                SalvageOp::WriteFence { .. } | SalvageOp::Close { .. } | SalvageOp::ReadLease => {
                    break;
                }
            };
            dry_run.on(result).expect("each result matches its operation");
        }
        Ok(revisions)
    }

    /// Returns the changes of these rows from `region`, with the final content of each message.
    async fn final_changes(
        &self,
        region: RegionId,
        rows: &[LogRow],
        revisions: &FinalRevisions,
    ) -> Result<Vec<Change>, StepError> {
        let mut changes = Vec::new();
        for row in rows {
            let frame = LogFrame::from_row(row)?;
            for change in frame.changes {
                let change = change.into_change();
                changes.extend(handshake_removal(&change, row.at));
                let Some(at) = revisions.frame_after(&change) else {
                    changes.push(change);
                    continue;
                };
                let last = match rows.iter().find(|row| row.at == at) {
                    Some(row) => row.clone(),
                    None => self.read_row(region, at).await?,
                };
                changes.extend(FinalRevisions::apply(&LogFrame::from_row(&last)?, change));
            }
        }
        Ok(changes)
    }

    /// Caches the objects with the messages that the changes refer to. While one is unavailable, the
    /// salvage waits here instead of delaying a conversation's sends with each attempt.
    async fn fetch_cold_targets(&self, changes: &[Change]) -> Result<(), StoreError> {
        if self.store.without_cold().is_none() {
            return Ok(());
        }
        for change in changes {
            let Some(seq) = target_of(&change.event) else { continue };
            let read = self.store.messages(change.conversation, seq, seq).await;
            if let Err(error @ StoreError::ColdUnavailable { .. }) = read {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reads one row, which follows those of earlier epochs in its slot.
    async fn read_row(&self, region: RegionId, at: Position) -> Result<LogRow, StepError> {
        let (store, mut limit) = (self.store.at(region), 1);
        loop {
            let rows = store.read_log(self.shard, at.slot, limit).await?;
            match rows.get(limit - 1).filter(|row| row.at.slot == at.slot) {
                Some(row) if row.at == at => return Ok(row.clone()),
                Some(_) => limit += 1,
                None => return Err(StepError::Missing),
            }
        }
    }

    /// Submits the requests in order and waits for every reply. A reply means that the change is
    /// acknowledged or was already present.
    async fn recover(&self, mut stranded: VecDeque<OwnerRequest>) -> Result<(), StepError> {
        let outbox = Arc::new(Outbox::new(self.node.clone(), OUTSTANDING_MAX, 0));
        let (mut outstanding, mut taken) = (0, VecDeque::new());
        while outstanding > 0 || !stranded.is_empty() {
            while outstanding < OUTSTANDING_MAX
                && let Some(request) = stranded.pop_front()
            {
                outbox.admit().await;
                self.inputs
                    .send(Input::new(outbox.clone(), request, 0))
                    .await
                    .map_err(|_| StepError::TermEnded)?;
                outstanding += 1;
            }
            if !outbox.take(&mut taken).await {
                return Err(StepError::TermEnded);
            }
            for out in taken.drain(..) {
                match out {
                    Outgoing::Reply { outcome: Ok(_), .. } => outstanding -= 1,
                    Outgoing::Reply { outcome: Err(refusal), .. } => {
                        return Err(StepError::Refused(refusal));
                    }
                    _ => return Err(StepError::TermEnded),
                }
            }
        }
        Ok(())
    }
}

/// Returns the seq of the message that the owner loads in order to recover an event.
fn target_of(event: &Event) -> Option<u64> {
    if let Event::Revised(revised) = event {
        Some(revised.message.seq)
    } else if let Event::Reacted(reacted) = event {
        Some(reacted.seq)
    } else if let Event::Pinned(pinned) = event {
        Some(pinned.seq)
    } else {
        event.message()?.draft.thread
    }
}

/// Returns the requests that recover the changes from the page of the log at `at`, in order. The
/// changes of each conversation form one batch.
fn requests(
    at: Position,
    stranded: Vec<Change>,
    messages: &mut HashMap<ConversationId, StrandedMessages>,
) -> VecDeque<OwnerRequest> {
    let mut batches: HashMap<ConversationId, Conflicts> = HashMap::new();
    let mut changes: Vec<(Change, u64)> = Vec::new();
    for change in stranded {
        let messages = messages.entry(change.conversation).or_default();
        let batch = batches.entry(change.conversation).or_insert_with(|| Conflicts::new(at));
        batch.track(&change, messages);
        changes.push((change, messages.first_seq()));
    }
    let batches: HashMap<ConversationId, Arc<Conflicts>> =
        batches.into_iter().map(|(id, batch)| (id, Arc::new(batch))).collect();
    let requests = changes.into_iter().map(|(change, first_seq)| OwnerRequest::Recover {
        rid: 0,
        batch: batches[&change.conversation].clone(),
        stranded: Box::new(change),
        first_seq,
    });
    requests.collect()
}
