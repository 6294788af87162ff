//! The operations by which a region votes (rules V1 to V8 in docs/internals/design-rules.md). They
//! are built from plain writes and reads at the region's local quorum, so every store has them.
//!
//! All functions are cancel safe in the sense of [`Store`], and can fail with any [`StoreError`].

use std::sync::Arc;

use conversation::log::LogRow;
use conversation::shard::{Lease, Voters, Votes};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::try_join;
use wire::limits::SLOTS_PER_CHUNK;
use wire::stream::{Promise, Vote, VoteRequest};
use wire::{Position, RegionId, ShardId, Slot};

use crate::{Mark, Store, StoreError};

/// Maximum number of rows in a promise.
pub const PROMISE_ROWS_MAX: usize = 2_048;
/// Number of rows read to find a given epoch's row in a slot.
const ROWS_PER_SLOT_MAX: usize = 64;
const BIDS: [Mark; 2] = [Mark::HighestBid, Mark::LowestBid];

/// Returns the view of a store that accesses the local quorum of `region`.
#[must_use]
pub fn in_region(store: &dyn Store, region: RegionId) -> Arc<dyn Store> {
    store.local().at(region)
}

/// Obtains the vote of one region. `region` is a view from [`in_region`].
pub async fn vote(
    region: &dyn Store,
    shard: ShardId,
    request: &VoteRequest,
) -> Result<Vote, StoreError> {
    write(region, shard, request).await?;
    if let VoteRequest::Prepare { from, .. } = request {
        let promise = Box::pin(read_promise(region, shard, *from));
        let (fence, promise) = try_join!(region.fence(shard), promise)?;
        return Ok(Vote { fence, promise });
    }
    Ok(Vote { fence: region.fence(shard).await?, promise: Promise::default() })
}

/// Performs only the writes of a request, at the quorum of the given view.
pub async fn write(
    store: &dyn Store,
    shard: ShardId,
    request: &VoteRequest,
) -> Result<(), StoreError> {
    match request {
        VoteRequest::Fence => Ok(()),
        VoteRequest::Append { at, frame } => store.append(shard, *at, frame.clone()).await,
        VoteRequest::Open(at) => store.write_mark(shard, &Mark::Opening, *at).await,
        VoteRequest::Checkpoint(at) => store.write_mark(shard, &Mark::Checkpoint, *at).await,
        VoteRequest::Prepare { epoch, bids, .. } => {
            let marks = BIDS;
            let mut writes = vec![store.write_fence(shard, *epoch)];
            for (mark, bid) in marks.iter().zip(bids.iter().flatten()) {
                writes.push(store.write_mark(shard, mark, *bid));
            }
            try_join_all(writes).await.map(drop)
        }
    }
}

async fn read_promise(
    region: &dyn Store,
    shard: ShardId,
    from: Option<Slot>,
) -> Result<Promise, StoreError> {
    let mark = async |mark: Mark| region.mark(shard, &mark).await;
    let log = async {
        let checkpoint = if from.is_none() { mark(Mark::Checkpoint).await? } else { None };
        let from = from.unwrap_or(checkpoint.unwrap_or_default().slot);
        Ok((checkpoint, from, region.read_log(shard, from, PROMISE_ROWS_MAX).await?))
    };
    let [highest, lowest] = BIDS.map(&mark);
    let (highest, lowest, opening, (checkpoint, from, rows)) =
        try_join!(highest, lowest, mark(Mark::Opening), log)?;
    // A region that was down has a gap in its log, and a read may stop at a gap of a whole chunk.
    let last = rows.last().map_or(from, |row| row.at.slot);
    let until = if rows.len() < PROMISE_ROWS_MAX { Slot(last.0 + SLOTS_PER_CHUNK) } else { last };
    let rows = rows.into_iter().map(|row| (row.at, row.frame)).collect();
    Ok(Promise { bids: [highest, lowest], opening, checkpoint, rows, until })
}

/// Obtains the votes of a majority without the help of other cores, which takes two round trips.
pub async fn from_majority(
    store: &dyn Store,
    shard: ShardId,
    voters: Voters,
    request: &VoteRequest,
) -> Result<Votes, StoreError> {
    in_majority(store, voters, |region| async move { vote(&*region, shard, request).await }).await
}

/// Reads the log in a majority of the voters. A frame can be projected (T5) or acknowledged (V7)
/// before it is at the zone's quorum, but then one of these regions has it (V8).
pub async fn read_voted(
    store: &dyn Store,
    shard: ShardId,
    voters: Voters,
    from: Slot,
) -> Result<Vec<(RegionId, Vec<LogRow>)>, StoreError> {
    let read = |region: Arc<dyn Store>| async move {
        region.read_log(shard, from, PROMISE_ROWS_MAX).await
    };
    in_majority(store, voters, read).await
}

/// Runs an operation in every voting region, and returns the first majority of the results.
async fn in_majority<T, F: Future<Output = Result<T, StoreError>>>(
    store: &dyn Store,
    voters: Voters,
    operation: impl Fn(Arc<dyn Store>) -> F,
) -> Result<Vec<(RegionId, T)>, StoreError> {
    let mut pending = FuturesUnordered::new();
    for region in voters.regions() {
        let result = operation(in_region(store, region));
        pending.push(async move { Ok((region, result.await?)) });
    }
    let mut results = Vec::new();
    while results.len() < voters.majority() {
        match pending.next().await.unwrap_or(Err(StoreError::Unknown)) {
            Ok(result) => results.push(result),
            Err(error) if results.len() + pending.len() < voters.majority() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(results)
}

/// Returns whether the log may be trimmed up to `checkpoint`, because every claimant will start
/// there or later (T6). The checkpoint must have been written at the shard's quorum before `lease`
/// was read.
pub async fn may_trim(
    store: &dyn Store,
    shard: ShardId,
    lease: &Lease,
    checkpoint: Position,
) -> Result<bool, StoreError> {
    if lease.epoch != checkpoint.epoch {
        return Ok(false);
    }
    let Some(voters) = lease.voters() else { return Ok(true) };
    let votes = from_majority(store, shard, voters, &VoteRequest::Checkpoint(checkpoint)).await?;
    Ok(voters.accept(checkpoint.epoch, &votes))
}

/// Reads the lease row, and adds the start of a term that has appended frames but is not recorded
/// yet. A reader that goes beyond the committed mark needs this to find every acknowledged frame.
/// If that term has acknowledged nothing, a later result may omit it again.
pub async fn lease_with_opening(store: &dyn Store, shard: ShardId) -> Result<Lease, StoreError> {
    let mut lease = store.lease(shard).await?;
    while let Some(reserved) = lease.reserved_epoch() {
        let opening = store.mark(shard, &Mark::Opening).await?.unwrap_or_default();
        if opening.epoch > reserved {
            // Another term has been recorded since the lease was read.
            lease = store.lease(shard).await?;
            continue;
        }
        if opening.epoch == reserved {
            let rows = store.read_log(shard, opening.slot, ROWS_PER_SLOT_MAX).await?;
            if rows.iter().any(|row| row.at == opening) {
                lease.epoch = lease.epoch.max(reserved);
                lease.starts.insert(reserved, opening.slot);
            }
        }
        break;
    }
    Ok(lease)
}
