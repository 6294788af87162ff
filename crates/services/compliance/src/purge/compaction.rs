//! Asks `hearth upkeep` to compact the database for a saved run, and finds out when it has.

use std::time::Duration;

use store::StoreError;
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{Epoch, ErrorCode, Position, Slot};

use super::uncompacted::{self, Runs};
use crate::Shared;
use crate::upkeep::{
    LEADER_FAILED, LEADER_SEEN, Marks, PURGE_COMPACTED, PURGE_REQUESTED, PURGE_SETTLED,
};
use crate::zone_scan::unreadable;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Covers the rounding to seconds, and the difference to the servers' clocks.
const MARGIN_S: u64 = 2;

/// On CQL, a slot is too small for a whole ID.
fn slot_of(run: u64) -> Slot {
    Slot(run % (1 << 40))
}

/// Requests the compaction for a run that has written all its tombstones.
pub(super) async fn request(marks: Marks<'_>, run: u64) -> Result<Position, Refusal> {
    marks.set_time(PURGE_SETTLED, unix_ms() / 1_000 + MARGIN_S).await.map_err(unreadable)?;
    let (last, slot) = (marks.read(PURGE_REQUESTED).await.map_err(unreadable)?, slot_of(run));
    let at = Position { epoch: Epoch(last.epoch.0 + u64::from(slot <= last.slot)), slot };
    marks.write(PURGE_REQUESTED, at).await.map_err(unreadable)?;
    Ok(at)
}

/// Waits until a request or a later one is fulfilled, or `hearth upkeep` fails or stops.
pub(super) async fn wait(marks: Marks<'_>, request: Position) -> Result<(), Refusal> {
    let earlier_failure = marks.read(LEADER_FAILED).await.map_err(unreadable)?;
    let outcome = || async move {
        if marks.read(PURGE_COMPACTED).await? >= request {
            return Ok::<_, StoreError>(Some(true));
        }
        let has_failed = marks.read(LEADER_FAILED).await? != earlier_failure;
        Ok((has_failed || !marks.is_recent(LEADER_SEEN).await?).then_some(false))
    };
    loop {
        // The store is briefly unavailable while its only server restarts.
        match outcome().await {
            Ok(Some(true)) => return Ok(()),
            Ok(Some(false)) => {
                let problem = "`hearth upkeep` has failed or stopped, and continues once the cause \
                               is removed: see `hearth doctor`, and its log on the database servers";
                return Err(Refusal::new(ErrorCode::HomeUnavailable, problem));
            }
            Ok(None) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns the ID of the saved run that has been compacted, if any, and all saved runs.
pub(super) async fn compacted(
    shared: &Shared,
    marks: Marks<'_>,
) -> Result<Option<(u64, Runs)>, Refusal> {
    let at = marks.read(PURGE_COMPACTED).await.map_err(unreadable)?;
    let runs = uncompacted::list(shared, marks.zone.id).await?;
    let id = runs.keys().copied().find(|&id| slot_of(id) == at.slot);
    Ok(id.map(|id| (id, runs)))
}
