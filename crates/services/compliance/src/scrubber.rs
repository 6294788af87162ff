//! Scrubs deleted, replaced and expired values from the rows of a zone before each purge.
//!
//! A scrub takes a `ver`, so it is batched instead of following each edit. Every conversation has a
//! [mark](ScrubMarkRow), and only the changes after it are examined. Without a mark all of them
//! are.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::projection::{ChangeContent, ScrubMarkRow, StampedRow, stamp_of_receipt};
use conversation::scrub::superseded_after;
use futures_util::StreamExt as _;
use futures_util::future::try_join;
use parking_lot::Mutex;
use service::ServiceContext;
use store::{Store, StoreError};
use tokio::time::Instant;
use wire::command::{Actor, Answer, MeshCommand, Refusal, ScrubTarget};
use wire::{ConversationId, ErrorCode, ShardId, TenantId, UserId, ZoneId};

use crate::Shared;
use crate::zone_scan::{self, unreadable};

/// Maximum number of conversations that are examined or scrubbed concurrently.
const CONCURRENCY: usize = 128;
const CHANGES_PER_READ: usize = 128;
/// Retry interval and timeout of a scrub that waits for replication or a salvage.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Scrubs everything that the projected changes of a zone have superseded. If a conversation fails,
/// the others are still processed, and the next call continues with what is left.
pub(crate) async fn flush(shared: &Arc<Shared>, zone: ZoneId) -> Result<(), Refusal> {
    let (context, unavailable) = (&shared.context, Mutex::default());
    let mut results = zone_scan::conversations(context, zone)
        .map(|id| Box::pin(visit(context, id, &unavailable)))
        .buffer_unordered(CONCURRENCY);
    let mut outcome = Ok(());
    while let Some(result) = results.next().await {
        outcome = outcome.and(result);
    }
    outcome
}

/// `unavailable` collects the shards that have timed out, so that each delays a flush only once.
async fn visit(
    context: &ServiceContext,
    id: Result<ConversationId, Refusal>,
    unavailable: &Mutex<HashSet<ShardId>>,
) -> Result<(), Refusal> {
    let id = id?;
    let Backlog { after_ver, mark } = examine(&*context.store, id).await.map_err(unreadable)?;
    if let Some(after_ver) = after_ver {
        if unavailable.lock().contains(&id.shard) {
            return Err(waiting());
        }
        scrub(context, id, after_ver).await.inspect_err(|error| {
            unavailable.lock().extend(error.code.is_retryable().then_some(id.shard));
        })?;
    }
    save(&*context.store, mark).await.map_err(unreadable)
}

/// The result of examining the changes after a conversation's mark.
#[derive(Debug, Default, PartialEq, Eq)]
struct Backlog {
    /// The `ver` after which a scrub must start, or `None` if none is needed.
    after_ver: Option<u64>,
    /// The mark to save after that scrub, or `None` if there are no new changes.
    mark: Option<ScrubMarkRow>,
}

async fn examine(store: &dyn Store, id: ConversationId) -> Result<Backlog, StoreError> {
    let (outline, mut ver) = try_join(store.outline(id), scrubbed_ver(store, id)).await?;
    let head_ver = outline.head.map_or(0, |head| head.head_ver);
    let mut backlog = Backlog::default();
    while ver < head_ver {
        let entries = store.change_entries(id, ver, CHANGES_PER_READ).await?;
        if entries.is_empty() {
            // A row is missing in this region, so the owner must examine everything.
            return Ok(Backlog { after_ver: Some(0), ..backlog });
        }
        for entry in entries {
            let after_ver = match &entry.content {
                ChangeContent::Message(_) => None,
                ChangeContent::Change(it) | ChangeContent::Revised(_, it) => superseded_after(it),
            };
            ver += 1;
            backlog.after_ver = backlog.after_ver.into_iter().chain(after_ver).min();
            backlog.mark = Some(ScrubMarkRow { conversation: id, ver, at: entry.at });
        }
    }
    Ok(backlog)
}

/// Returns the `ver` of the conversation's mark, or 0 if it has no valid one.
async fn scrubbed_ver(store: &dyn Store, id: ConversationId) -> Result<u64, StoreError> {
    let Some(mark) = store.scrub_mark(id).await? else { return Ok(0) };
    let marked = store.change_entries(id, mark.ver - 1, 1).await?;
    Ok(if marked.first().is_some_and(|entry| entry.at == mark.at) { mark.ver } else { 0 })
}

async fn save(store: &dyn Store, mark: Option<ScrubMarkRow>) -> Result<(), StoreError> {
    let Some(mark) = mark else { return Ok(()) };
    let row = StampedRow::new(&mark, stamp_of_receipt(mark.ver));
    store.project(mark.conversation.shard, vec![row]).await
}

async fn scrub(
    context: &ServiceContext,
    id: ConversationId,
    after_ver: u64,
) -> Result<(), Refusal> {
    // The owner ignores the tenant for this target, and a directory has no record of its own.
    let tenant = TenantId::new("mesh").expect("valid tenant id");
    let actor = Actor { tenant, user: UserId::erased(), device: None };
    let (mut cursor, mut progressed) = (Bytes::new(), Instant::now());
    loop {
        let target = ScrubTarget::Superseded { after_ver };
        let command = MeshCommand::Scrub { target, cursor, barred: Vec::new() };
        let answer = context.command(id, actor.clone(), command).await?;
        let Answer::Scrubbed { next, is_waiting, .. } = answer else {
            return Err(Refusal::new(ErrorCode::Internal, "unexpected response to a scrub"));
        };
        let Some(next) = next else { return Ok(()) };
        cursor = next;
        if !is_waiting {
            progressed = Instant::now();
        } else if progressed.elapsed() < WAIT_TIMEOUT {
            tokio::time::sleep(WAIT_INTERVAL).await;
        } else {
            return Err(waiting());
        }
    }
}

fn waiting() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "a scrub is waiting for a region")
}

#[cfg(test)]
mod tests {
    use conversation::log::LogFrame;
    use conversation::projection::project;
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use wire::change::{Change, Event, Expired, Scrubbed};
    use wire::{ConversationKind, Durability, Epoch, RegionId, Slot};

    use super::*;

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    const ID: ConversationId =
        ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };

    /// Projects a change that needs a scrub after the given `ver`, or none.
    async fn commit(store: &dyn Store, epoch: u64, ver: u64, needs: Option<u64>) {
        let event = needs.map_or(Event::Scrubbed(Scrubbed::default()), |after_ver| {
            Event::Expired(Expired { first_seq: 2, detached: Vec::new(), pins: None, after_ver })
        });
        let epoch = Epoch(epoch);
        let changes = vec![Change { conversation: ID, ver, epoch, ts_ms: 1, event }.into()];
        let frame = LogFrame { epoch, slot: Slot(ver), ts_ms: 1, changes, receipts: Vec::new() };
        store.project(SHARD, project(&frame)).await.unwrap();
    }

    #[tokio::test]
    async fn only_the_changes_after_a_valid_mark_are_examined() {
        let simulated = Simulated::new(SimulatedOptions {
            seed: 1,
            regions: vec![SHARD.home],
            zones: vec![(SHARD.zone, vec![SHARD.home])],
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        });
        let store = simulated.store(SHARD.home);
        let store = &*store;
        for (ver, needs) in (1..).zip([None, None, Some(1), Some(2)]) {
            commit(store, 1, ver, needs).await;
        }
        let backlog = examine(store, ID).await.unwrap();
        assert_eq!(backlog.after_ver, Some(1));
        save(store, backlog.mark).await.unwrap();
        assert_eq!(examine(store, ID).await.unwrap(), Backlog::default());
        commit(store, 1, 5, Some(3)).await;
        assert_eq!(examine(store, ID).await.unwrap().after_ver, Some(3));
        commit(store, 2, 4, None).await;
        assert_eq!(examine(store, ID).await.unwrap().after_ver, Some(1), "a fork voids the mark");
        commit(store, 2, 7, None).await;
        assert_eq!(examine(store, ID).await.unwrap().after_ver, Some(0), "a row is missing");
    }
}
