//! The operations that a takeover requests from its driver, and their results. An operation is
//! complete once the store confirms it at the consistency level listed here. No other guarantee may
//! be assumed.
//!
//! | operation | multi-region | single-region |
//! |---|---|---|
//! | `ReadLease` | SERIAL read of the shard's row in `ctl` | same |
//! | `Claim`, `Seal`, `SwapLease` | conditional write of that row, SERIAL, committed at QUORUM | same |
//! | `ReadCores` | SERIAL read of the region's partition of core leases in `ctl` | same |
//! | `RevokeCores` | a conditional write for each incarnation, SERIAL, committed at QUORUM | same |
//! | `Vote` | LOCAL_QUORUM in each region of a majority | not used |
//! | `WriteFence`, `ReadMarks`, `ReadTail`, `Rewrite` | QUORUM over the zone | LOCAL_QUORUM in the **claimant's own** region, whether or not it is the home region |
//!
//! SERIAL needs a majority of the zone's `ctl` replicas. A zone of two regions needs a third voter
//! to survive the loss of one (R9).

use wire::stream::VoteRequest;
use wire::{Epoch, NodeId, Position, RegionId, Slot};

use crate::log::LogRow;
use crate::shard::core_lease::{Beat, CoreLease, Uptime};
use crate::shard::lease::{Cas, FenceMode, Lease, Nonce};
use crate::shard::votes::{Voters, Votes};

/// The next operation for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Serial read of the lease row.
    ReadLease,
    /// Serial read of all core leases in a region. It returns every incarnation registered before
    /// the read.
    ReadCores { region: RegionId },
    /// Wait until the driver's clock reaches `until`.
    WaitUntil {
        /// A time on the same clock as the one in [`OpResult::Cores`].
        until: Uptime,
    },
    /// Revoke leases with independent conditional writes, in any order: [`CoreLease::revoked_at`].
    RevokeCores {
        region: RegionId,
        /// Each incarnation, with the heartbeat that its row must still hold.
        heartbeats: Vec<(Nonce, Beat)>,
    },
    /// Conditional write of epoch `observed + 1`: [`Lease::claimed`].
    Claim {
        /// The epoch that the row must still hold.
        observed: Epoch,
        nonce: Nonce,
        /// The fence mode for the claimed term.
        fence_mode: FenceMode,
    },
    /// Quorum write of the fence, a max-register.
    WriteFence { epoch: Epoch },
    /// Quorum read of the checkpoint and the committed mark.
    ReadMarks {
        /// Whether the shard is being taken over from another region. The shard's own checkpoint
        /// may replicate here before the rows and projections that it covers. In that case the
        /// driver therefore returns the checkpoint of this region's follower, which has read and
        /// projected the log itself, or none.
        cross_region: bool,
    },
    /// Quorum read of the log, including all epochs, ordered by (slot, epoch). It is repeated for
    /// the same slot while rows are known to be replicating (R8), so the driver should pause
    /// between attempts.
    ReadTail {
        from: Slot,
        /// Maximum number of rows to return. A shorter page marks the end of the log.
        limit: usize,
    },
    /// Collect the responses of a majority of the regions.
    Vote { voters: Voters, request: VoteRequest },
    /// Quorum write of each of these rows, unchanged, under its own key.
    Rewrite {
        /// The kept tail, in slot order.
        rows: Vec<LogRow>,
    },
    /// Conditional write of the start slot: [`Lease::sealed_at`], which also determines whether the
    /// log forks.
    Seal {
        epoch: Epoch,
        /// The claim's nonce. The row must still hold both `epoch` and this nonce.
        nonce: Nonce,
        /// The end of the tail.
        start: Slot,
    },
    /// Replaces [`Op::Seal`] if this term or the previous one commits by votes. Writes `next` on
    /// condition that the row [is unchanged](Lease::is_unchanged_since).
    SwapLease { observed: Box<Lease>, next: Box<Lease> },
}

/// The result of an [`Op`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum OpResult {
    /// Result of [`Op::ReadLease`].
    Lease(Lease),
    /// Result of [`Op::ReadCores`].
    Cores {
        leases: Vec<CoreLease>,
        /// The driver's clock, read **after** the response arrived (L4).
        replied_at: Uptime,
    },
    /// Result of [`Op::WaitUntil`]: a reading of the driver's clock.
    Clock(Uptime),
    /// Result of a conditional write. [`Op::RevokeCores`] is applied only if all of its writes were.
    Cas(Cas),
    /// Result of [`Op::WriteFence`]: the fence was written at quorum.
    Fenced,
    /// Result of [`Op::ReadMarks`].
    Marks {
        /// Everything before this position is projected.
        checkpoint: Option<Position>,
        /// Everything before this position was acknowledged.
        committed: Option<Position>,
    },
    /// Result of [`Op::ReadTail`].
    Tail(Vec<LogRow>),
    /// Result of [`Op::Vote`].
    Votes(Votes),
    /// Result of [`Op::Rewrite`]: all rows were written at quorum.
    Rewritten,
    /// The operation failed or timed out, and may or may not have taken effect. The state machine
    /// decides how to proceed, and the driver chooses how long to wait.
    Unknown,
}

/// The error returned if a takeover fails. No acknowledged data was modified, and the shard is as
/// another owner left it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum TakeoverError {
    /// Another claim was made after or instead of ours.
    #[error("another core claimed the shard: epoch {} is newer", epoch.0)]
    Superseded { epoch: Epoch, owner: Option<NodeId> },
    /// The log ends before a slot that it is known to have reached, so acknowledged rows were
    /// destroyed. Serving the shard would hide the data loss.
    #[error("the log ends at slot {} but was committed up to slot {}", end.0, committed.0)]
    LogTruncated {
        /// The first slot without a row.
        end: Slot,
        /// The slot before which every row must exist.
        committed: Slot,
    },
    /// The previous owner acknowledges under a timed lease, but this process has none and cannot
    /// determine when that lease expires. A core with timed leases must take over the shard.
    #[error(
        "the shard uses timed leases, which are not enabled on this node: configure them \
         for its zone"
    )]
    NoTimedLease,
    /// The previous region acknowledges without a timed lease, so there is no way to prove that it
    /// has stopped.
    #[error("region {} acknowledges without a timed lease: bring it back, and let it release the shard", region.0)]
    Untimed { region: RegionId },
    /// The lease row is older than one read earlier. Either it was restored from a backup, or its
    /// quorums do not intersect.
    #[error("the lease went back from epoch {} to {}", seen.0, found.0)]
    LeaseWentBack { seen: Epoch, found: Epoch },
    /// The driver passed a result that does not match the pending operation. This is a bug.
    #[error("the result does not match the pending operation")]
    UnexpectedResult,
}
