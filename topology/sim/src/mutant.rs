//! Mutation testing of the invariant checks: each mutant breaks one protocol step on purpose.
//!
//! Most mutants are a layer between a core and its store, so that the nodes run unmodified
//! production code. The others are fail points inside the nodes, which are compiled only into test
//! builds and with the `mutants` feature.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::ValueEnum;
use conversation::log::LogRow;
use conversation::shard::{Cas, Nonce};
use parking_lot::{Mutex, MutexGuard};
use rand::Rng as _;
use store::simulated::Simulated;
use store::{Mark, Store, StoreError};
use tokio::sync::watch;
use tokio::time::sleep;
use wire::{Epoch, Position, RegionId, ShardId, Slot};

/// A protocol step to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mutant {
    /// The owner acknowledges without reading the fence.
    NoFenceRead,
    /// A claimant reads the checkpoint, committed mark and log tail before it raises the fence.
    TailReadBeforeFence,
    /// A claimant adopts the log tail without rewriting it to a quorum.
    NoRewrite,
    /// The fence holds the last value written instead of the highest.
    FenceNotMax,
    /// A seal succeeds after another core has claimed the shard.
    SealNotConditional,
    /// An append is reported as durable as soon as an append to a later slot is.
    AcksOutOfOrder,
    /// A new owner does not deduplicate sends from earlier terms.
    DedupeForgotten,
    /// The feed publishes changes before they are committed.
    FeedBeforeCommit,
    /// An edge resubscribes at the newest change and skips the ones that it missed.
    GapSkipped,
    /// An edge does not resubscribe after its stream to the owner breaks.
    SubscriptionLost,
    /// An edge loses the subscribers of a resumed session's conversations.
    SubscriptionLostOnResume,
    /// An edge does not subscribe to a moved conversation at its new home.
    MoveNotFollowed,
    /// An edge creates a direct conversation without asking its pair record.
    PairRecordSkipped,
    /// A conversation follows its senders although somebody has chosen its home.
    PinnedHomeFollows,
    /// A new owner does not continue its predecessor's moves.
    MoveForgotten,
    /// A conversation may move again as soon as it has arrived.
    MoveWithoutStay,
    /// The owner of a single-region shard does not wait for its projections to reach every region.
    MoveSkipsReplication,
    /// A claimant revokes a timed lease before it is certain to have expired.
    LeaseNotWaitedFor,
    /// A claimant waits forever for the timed lease of a live core that does not serve the shard.
    ReleaseNotRequested,
    /// A salvaged change is not marked as recovered.
    SalvageUnflagged,
    /// An isolated core claims shards from live owners.
    IsolatedCoreClaims,
    /// A node accepts gossip that contradicts its own links.
    FalseGossipAccepted,
    /// A core timestamps messages with its own clock even if its peers disagree with it.
    ClockSkewIgnored,
    /// An owner trims frames that takeovers, followers and consumers still need.
    TrimIgnoresReaders,
    /// The latest receipt wins instead of the highest, so a user's cursor can move backwards.
    CursorMovesBack,
    /// A presence hub keeps the users of a failed edge. Detecting this requires two edges per
    /// region.
    StalePresenceKept,
    /// A replica serves a page without checking that it is complete.
    IncompletePageServed,
    /// An edit's row hides a deletion that closely follows it.
    EditOvertakesDelete,
    /// A new owner does not load the existing reactions to a message.
    ReactionCountedTwice,
    /// An owner sends rejections and responses without effect without confirming its term.
    AnswerUnfenced,
    /// Salvage ignores the changes that were made since the fork.
    SalvageOverwrites,
    /// Salvage delivers text that was edited or deleted before its region was lost.
    SalvageRepublishes,
    /// A message shows the reactions of a lost message with the same seq.
    ReusedSeqInherits,
    /// An erasure does not wait for stranded changes and undelivered notes.
    ErasureSkipsBarrier,
    /// An erasure omits the conversations that the user has left.
    ErasureSkipsLeft,
    /// An erased user who is added to a conversation stays in it.
    LateJoinIgnored,
    /// A region is added and removed without repairing the replicas.
    RepairSkipped,
    /// A leaving region's replica is dropped before its shards are handed over.
    ReplicaDroppedEarly,
    /// An owner accepts an MLS commit although the group has changed since it was verified.
    TwoCommitsAccepted,
    /// A new owner loads an MLS group without its last commit.
    CommitLostAtTakeover,
    /// Salvage appends a stranded MLS commit, which brings back an old epoch.
    SalvageReplaysCommit,
    /// An owner accepts a ciphertext although a member was added after it was encrypted.
    StaleSendAccepted,
    /// A region reads its fence and votes before it has written the frame.
    VoteBeforeWrite,
    /// A voter delivers a frame without knowing of a majority.
    DeliveredWithoutMajority,
    /// A claimant overlooks a term that has opened but is not in the lease row yet.
    OpeningIgnored,
    /// A new owner uses a read that may have missed the previous owner's last frames.
    EarlyReadUncorrected,
    /// A replica serves a page whose last row has not arrived.
    ShortPageServed,
    /// A replica serves a lost message in place of the one that reuses its seq.
    LostMessageServed,
    /// A retention floor is committed before every region has stored it.
    FloorNotReplicated,
    /// A receipt for a lost message masks later receipts with a lower seq.
    ReceiptIgnoresEpoch,
    /// A recovered message is shown to members who joined after it was first sent.
    SalvageNotWithheld,
    /// Salvage looks for the final text of messages in only the first stranded frames.
    SalvageMissesLateEdits,
    /// Salvage drops the ban or removal of a user who has since become an owner.
    SalvageSparesOwner,
    /// Salvage drops a stranded freeze.
    SalvageDropsFreeze,
    /// Salvage drops the changes of a group that has since been frozen.
    FreezeStopsSalvage,
    /// An owner commits the dry run that accompanies a send check.
    DryRunCommits,
    /// An edge releases a provisional ack that its voter has not confirmed.
    ProvisionalAckReleased,
    /// An owner preloads deduplication state from a replica that has missed changes.
    PreloadIgnoresGaps,
    /// An owner that cannot commit keeps its shards.
    StalledOwnerStays,
    /// A core with many shards steps down only for stalled commits.
    LargeCoreStays,
    /// A region that was cut off acts on its verdicts from that time as soon as it sees a majority.
    ReturningRegionClaims,
}

/// Each mutant must be detected by at least one seed from 1 to this value.
pub const SEEDS_MAX: u64 = 120;

impl Mutant {
    /// Returns the mutant's fail point, or `None` if it is implemented in the store layer.
    #[must_use]
    pub fn fail_point(self) -> Option<&'static str> {
        match self {
            Self::FeedBeforeCommit => Some("feed-before-commit"),
            Self::GapSkipped => Some("gap-skipped"),
            Self::SubscriptionLost => Some("subscription-lost"),
            Self::SubscriptionLostOnResume => Some("subscription-lost-on-resume"),
            Self::MoveNotFollowed => Some("move-not-followed"),
            Self::PairRecordSkipped => Some("pair-record-skipped"),
            Self::PinnedHomeFollows => Some("pinned-home-follows"),
            Self::MoveForgotten => Some("move-forgotten"),
            Self::MoveWithoutStay => Some("move-without-stay"),
            Self::MoveSkipsReplication => Some("move-skips-replication"),
            Self::LeaseNotWaitedFor => Some("lease-not-waited-for"),
            Self::ReleaseNotRequested => Some("release-not-requested"),
            Self::SalvageUnflagged => Some("salvage-unflagged"),
            Self::IsolatedCoreClaims => Some("isolated-core-claims"),
            Self::FalseGossipAccepted => Some("false-gossip-accepted"),
            Self::ClockSkewIgnored => Some("clock-skew-ignored"),
            Self::TrimIgnoresReaders => Some("trim-ignores-readers"),
            Self::CursorMovesBack => Some("cursor-moves-back"),
            Self::StalePresenceKept => Some("stale-presence-kept"),
            Self::IncompletePageServed => Some("incomplete-page-served"),
            Self::EditOvertakesDelete => Some("edit-overtakes-delete"),
            Self::ReactionCountedTwice => Some("reaction-counted-twice"),
            Self::AnswerUnfenced => Some("answer-unfenced"),
            Self::SalvageOverwrites => Some("salvage-overwrites"),
            Self::SalvageRepublishes => Some("salvage-republishes"),
            Self::ReusedSeqInherits => Some("reused-seq-inherits"),
            Self::ErasureSkipsBarrier => Some("erasure-skips-barrier"),
            Self::ErasureSkipsLeft => Some("erasure-skips-left"),
            Self::LateJoinIgnored => Some("late-join-ignored"),
            Self::TwoCommitsAccepted => Some("two-commits-accepted"),
            Self::CommitLostAtTakeover => Some("commit-lost-at-takeover"),
            Self::SalvageReplaysCommit => Some("salvage-replays-commit"),
            Self::StaleSendAccepted => Some("stale-send-accepted"),
            Self::DeliveredWithoutMajority => Some("delivered-without-majority"),
            Self::EarlyReadUncorrected => Some("early-read-uncorrected"),
            Self::ShortPageServed => Some("short-page-served"),
            Self::LostMessageServed => Some("lost-message-served"),
            Self::FloorNotReplicated => Some("floor-not-replicated"),
            Self::ReceiptIgnoresEpoch => Some("receipt-ignores-epoch"),
            Self::SalvageNotWithheld => Some("salvage-not-withheld"),
            Self::SalvageMissesLateEdits => Some("salvage-misses-late-edits"),
            Self::SalvageSparesOwner => Some("salvage-spares-owner"),
            Self::SalvageDropsFreeze => Some("salvage-drops-freeze"),
            Self::FreezeStopsSalvage => Some("freeze-stops-salvage"),
            Self::DryRunCommits => Some("dry-run-commits"),
            Self::ProvisionalAckReleased => Some("provisional-ack-released"),
            Self::PreloadIgnoresGaps => Some("preload-ignores-gaps"),
            Self::StalledOwnerStays => Some("stalled-owner-stays"),
            Self::LargeCoreStays => Some("large-core-stays"),
            Self::ReturningRegionClaims => Some("returning-region-claims"),
            _ => None,
        }
    }

    /// Enables the mutant's fail point for all runs in this process, and disables the others.
    ///
    /// # Errors
    /// Fails if the mutant needs a fail point and the binary was built without them.
    pub fn enable(mutant: Option<Self>) -> anyhow::Result<()> {
        for other in Self::value_variants().iter().filter_map(|mutant| mutant.fail_point()) {
            fail::remove(other);
        }
        let Some((mutant, point)) = mutant.and_then(|mutant| Some((mutant, mutant.fail_point()?)))
        else {
            return Ok(());
        };
        if !fail::has_failpoints() {
            bail!(
                "{mutant} needs fail points, which this binary does not have: build it with \
                 `--features hearth-sim/mutants`"
            );
        }
        fail::cfg(point, "return").map_err(anyhow::Error::msg)
    }
}

/// The active mutant and its state, shared by all cores of a run.
pub struct Mutation {
    mutant: Mutant,
    store: Arc<Simulated>,
    state: Mutex<MutationState>,
}

#[derive(Default)]
struct MutationState {
    /// The values that each region's claimant has read before raising the fence.
    early: BTreeMap<(RegionId, ShardId), EarlyRead>,
    /// The epoch that each region last claimed for each shard.
    claimed: BTreeMap<(RegionId, ShardId), Epoch>,
    fences: BTreeMap<ShardId, Epoch>,
    /// The highest confirmed slot of each term.
    durable: BTreeMap<(ShardId, Epoch), watch::Sender<u64>>,
}

/// The tail of a log and the progress marks that a claimant compares it with.
struct EarlyRead {
    tail: Vec<LogRow>,
    marks: [(Mark, Option<Position>); 2],
}

impl Mutation {
    #[must_use]
    pub fn new(mutant: Mutant, store: Arc<Simulated>) -> Arc<Self> {
        Arc::new(Self { mutant, store, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, MutationState> {
        self.state.lock()
    }

    pub(crate) fn is(&self, mutant: Mutant) -> bool {
        self.mutant == mutant
    }

    pub(crate) async fn fence(
        &self,
        store: Arc<dyn Store>,
        shard: ShardId,
    ) -> Result<Epoch, StoreError> {
        match self.mutant {
            Mutant::NoFenceRead => Ok(Epoch(0)),
            Mutant::FenceNotMax => {
                let highest = store.fence(shard).await?;
                Ok(self.state().fences.get(&shard).copied().unwrap_or(highest))
            }
            _ => store.fence(shard).await,
        }
    }

    pub(crate) fn record_claim(&self, region: RegionId, shard: ShardId, observed: Epoch) {
        self.state().claimed.insert((region, shard), observed.next());
    }

    pub(crate) async fn write_fence(
        self: Arc<Self>,
        store: Arc<dyn Store>,
        region: RegionId,
        shard: ShardId,
        epoch: Epoch,
    ) -> Result<(), StoreError> {
        if self.mutant == Mutant::TailReadBeforeFence {
            let tail = store.read_log(shard, Slot(0), 1 << 20).await?;
            let checkpoint = store.mark(shard, &Mark::Checkpoint).await?;
            let committed = store.mark(shard, &Mark::Committed).await?;
            let marks = [(Mark::Checkpoint, checkpoint), (Mark::Committed, committed)];
            self.state().early.insert((region, shard), EarlyRead { tail, marks });
            // A correct claimant may be this slow too. Only the order of the steps is wrong.
            let delay = Duration::from_millis(rand::rng().random_range(300..2_500));
            sleep(delay).await;
        }
        store.write_fence(shard, epoch).await?;
        if self.mutant == Mutant::FenceNotMax {
            self.state().fences.insert(shard, epoch);
            // Replay the write later, as the network might.
            for _ in 0..3 {
                let late = Duration::from_millis(rand::rng().random_range(500..15_000));
                let this = Arc::clone(&self);
                tokio::spawn(async move {
                    sleep(late).await;
                    this.state().fences.insert(shard, epoch);
                });
            }
        }
        Ok(())
    }

    /// Returns the tail that the claimant read early, or `None` if it should read the store.
    pub(crate) fn tail(
        &self,
        region: RegionId,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Option<Vec<LogRow>> {
        let state = self.state();
        let early = state.early.get(&(region, shard))?;
        Some(early.tail.iter().filter(|row| row.at.slot >= from).take(limit).cloned().collect())
    }

    /// Returns the progress mark that the claimant read early, or `None` if it should read the
    /// store.
    pub(crate) fn mark(
        &self,
        region: RegionId,
        shard: ShardId,
        mark: &Mark,
    ) -> Option<Option<Position>> {
        let state = self.state();
        let early = state.early.get(&(region, shard))?;
        early.marks.iter().find(|(read, _)| read == mark).map(|(_, at)| *at)
    }

    pub(crate) async fn append(
        &self,
        store: Arc<dyn Store>,
        region: RegionId,
        shard: ShardId,
        at: Position,
        frame: Bytes,
    ) -> Result<(), StoreError> {
        match self.mutant {
            Mutant::NoRewrite => {
                let claimed = self.state().claimed.get(&(region, shard)).copied();
                if claimed.is_some_and(|claimed| at.epoch < claimed) {
                    Ok(())
                } else {
                    store.append(shard, at, frame).await
                }
            }
            Mutant::AcksOutOfOrder => self.append_over_holes(store, shard, at, frame).await,
            _ => store.append(shard, at, frame).await,
        }
    }

    async fn append_over_holes(
        &self,
        store: Arc<dyn Store>,
        shard: ShardId,
        at: Position,
        frame: Bytes,
    ) -> Result<(), StoreError> {
        let durable = self
            .state()
            .durable
            .entry((shard, at.epoch))
            .or_insert_with(|| watch::Sender::new(0))
            .clone();
        let mut later = durable.subscribe();
        tokio::select! {
            appended = store.append(shard, at, frame) => {
                if appended.is_ok() {
                    durable.send_modify(|highest| *highest = at.slot.0.max(*highest));
                }
                appended
            }
            Ok(_) = later.wait_for(|highest| *highest > at.slot.0) => Ok(()),
        }
    }

    pub(crate) async fn seal(
        &self,
        store: Arc<dyn Store>,
        region: RegionId,
        shard: ShardId,
        epoch: Epoch,
        (nonce, start): (Nonce, Slot),
    ) -> Result<Cas, StoreError> {
        self.state().early.remove(&(region, shard));
        if self.mutant == Mutant::SealNotConditional {
            // A correct claimant may be this slow too.
            let delay = Duration::from_millis(rand::rng().random_range(0..4_000));
            sleep(delay).await;
            return self.store.seal_unchecked(region, shard, epoch, start).await;
        }
        store.seal(shard, epoch, nonce, start).await
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to_possible_value() {
            Some(value) => f.write_str(value.get_name()),
            None => write!(f, "{self:?}"),
        }
    }
}
