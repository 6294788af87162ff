//! Checks the shard logs at the end of a run: each log has no gaps, each row is on disk at the
//! quorum of its durability class, and the projections match the log exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::log::LogFrame;
use store::StoreError;
use store::simulated::Simulated;
use topology::World;
use wire::change::Change;
use wire::{ConversationId, Durability, RegionId, ShardId};

use super::{Logs, amendments};
use crate::salvage;

/// Number of log rows per read.
const ROWS_PER_READ: usize = 4_096;

/// The valid frames of each shard.
pub type Frames = BTreeMap<ShardId, Vec<LogFrame>>;

/// Reads the valid frames of a shard in order: first the trimmed ones, then the log as read at
/// quorum from the home region.
pub(super) async fn read(
    replicas: Arc<Simulated>,
    shard: ShardId,
    home: RegionId,
) -> Result<Vec<LogFrame>, StoreError> {
    let store = replicas.store(home);
    let starts = store.lease(shard).await?.starts;
    let mut from = store.trimmed(shard).await?;
    let trimmed = replicas.full_log(shard).into_iter().filter(|row| row.at.slot < from);
    let mut frames: Vec<LogFrame> = trimmed
        .filter(|row| starts.owns(row.at))
        .filter_map(|row| LogFrame::from_row(&row).ok())
        .collect();
    loop {
        let rows = store.read_log(shard, from, ROWS_PER_READ).await?;
        let owned = rows.iter().filter(|row| row.at.slot >= from && starts.owns(row.at));
        frames.extend(owned.filter_map(|row| LogFrame::from_row(row).ok()));
        match rows.last() {
            // Several epochs may share a slot, so read the last slot again. Duplicates are removed
            // below.
            Some(last) if rows.len() == ROWS_PER_READ && last.at.slot > from => from = last.at.slot,
            _ => break,
        }
    }
    frames.dedup_by_key(|frame| frame.at());
    Ok(frames)
}

/// Returns the violations, each with the name of its invariant.
pub(super) fn check(
    frames: &Frames,
    logs: &Logs,
    store: &Simulated,
    world: &World,
) -> Vec<(&'static str, String)> {
    let mut violations = Vec::new();
    let mut logged: BTreeMap<ConversationId, Vec<&Change>> = BTreeMap::new();
    for (shard, frames) in frames {
        for (expected, frame) in frames.iter().enumerate() {
            if frame.slot.0 != expected as u64 {
                violations.push(("hole", format!("slot {expected} of {shard} has no valid row")));
                break;
            }
        }
        let needed = match shard.durability {
            Durability::Region => 1,
            Durability::MultiRegion => {
                world.zone(shard.zone).map_or(1, |zone| zone.regions.len() / 2 + 1)
            }
        };
        let under_replicated =
            frames.iter().find(|frame| store.replica_count(*shard, frame.at()) < needed);
        if let Some(frame) = under_replicated {
            let copies = store.replica_count(*shard, frame.at());
            let detail = format!(
                "slot {} (epoch {}) of {shard} is on {copies} replicas, expected {needed}",
                frame.slot.0, frame.epoch.0
            );
            violations.push(("durable", detail));
        }
        for change in frames.iter().flat_map(|frame| &frame.changes) {
            logged.entry(change.conversation).or_default().push(change);
        }
    }
    for (id, projected) in logs {
        let mut logged: Vec<Change> =
            logged.remove(id).unwrap_or_default().into_iter().cloned().collect();
        // The conversation may have moved between shards.
        logged.sort_by_key(|change| change.ver);
        violations.extend(amendments::check(&logged).map(|detail| ("amended", detail)));
        violations.extend(salvage::check_republished(&logged).map(|it| ("republished", it)));
        let logged =
            amendments::as_read(logged.into_iter().map(|it| it.bare().unwrap_or(it)).collect());
        let differs = logged.iter().zip(projected).find(|(logged, projected)| logged != projected);
        if let Some((logged, projected)) = differs {
            let detail = format!(
                "{id} differs between the log (ver {}, epoch {}) and the projections (ver {}, epoch {})",
                logged.ver, logged.epoch.0, projected.ver, projected.epoch.0
            );
            violations.push(("projected", detail));
        } else if logged.len() != projected.len() {
            let detail = format!(
                "{id} has {} changes in the log and {} in the projections",
                logged.len(),
                projected.len()
            );
            violations.push(("projected", detail));
        }
    }
    violations
}
