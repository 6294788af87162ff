//! Scrubs deleted, replaced and expired values from the rows of a zone before each purge.
//!
//! A scrub takes a `ver`, so it is batched instead of following each edit. Every conversation has a
//! [mark](ScrubMarkRow), and only the changes after it are examined. Without a mark all of them
//! are.
//!
//! A scrub makes the embedded store copy its replicas. Those that would remove nothing hidden
//! therefore wait for a purge that needs another scrub.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use conversation::projection::{
    ChangeContent, ChangeEntry, ScrubMarkRow, StampedRow, stamp_of_receipt,
};
use conversation::scrub::{hides_nothing, superseded_after};
use futures_util::StreamExt as _;
use futures_util::future::try_join;
use parking_lot::Mutex;
use service::ServiceContext;
use store::{Store, StoreError};
use tokio::time::Instant;
use wire::change::{Change, Event, UserEvent};
use wire::command::{Actor, Answer, MeshCommand, Refusal, ScrubTarget};
use wire::{ConversationId, ErrorCode, ShardId, TenantId, UserId, ZoneId};

use crate::Shared;
use crate::zone_scan::{self, unreadable};

/// Maximum number of conversations that are examined or scrubbed concurrently.
const CONCURRENCY: usize = 128;
const CHANGES_PER_READ: usize = 128;
/// Every purge examines the changes of the deferred scrubs again, so their number is limited.
const DEFERRED_CHANGES_MAX: u64 = 50_000;
/// Retry interval and timeout of a scrub that waits for replication or a salvage.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Scrubs everything that the projected changes of a zone have superseded. If a conversation fails,
/// the others are still processed, and the next call continues with what is left.
pub(crate) async fn flush(shared: &Arc<Shared>, zone: ZoneId) -> Result<(), Refusal> {
    let (context, state) = (&shared.context, Flush::default());
    scan(context, zone, &state).await?;
    if state.scrubs_all.load(Ordering::Relaxed)
        && state.deferred_changes.load(Ordering::Relaxed) > 0
    {
        scan(context, zone, &state).await?;
    }
    Ok(())
}

#[derive(Default)]
struct Flush {
    /// The shards that have timed out, so that each delays a flush only once.
    unavailable: Mutex<HashSet<ShardId>>,
    /// Whether no more scrubs are deferred.
    scrubs_all: AtomicBool,
    deferred_changes: AtomicU64,
}

async fn scan(context: &ServiceContext, zone: ZoneId, state: &Flush) -> Result<(), Refusal> {
    let mut results = zone_scan::conversations(context, zone)
        .map(|id| Box::pin(visit(context, id, state)))
        .buffer_unordered(CONCURRENCY);
    let mut outcome = Ok(());
    while let Some(result) = results.next().await {
        outcome = outcome.and(result);
    }
    outcome
}

async fn visit(
    context: &ServiceContext,
    id: Result<ConversationId, Refusal>,
    Flush { unavailable, scrubs_all, deferred_changes }: &Flush,
) -> Result<(), Refusal> {
    let id = id?;
    let Backlog { after_ver, hides_data, changes, mark } =
        examine(&*context.store, id).await.map_err(unreadable)?;
    if let Some(after_ver) = after_ver {
        scrubs_all.fetch_or(hides_data, Ordering::Relaxed);
        if !scrubs_all.load(Ordering::Relaxed) {
            // The mark stays, so the next purge examines these changes again.
            let deferred = deferred_changes.fetch_add(changes, Ordering::Relaxed) + changes;
            scrubs_all.fetch_or(deferred > DEFERRED_CHANGES_MAX, Ordering::Relaxed);
            return Ok(());
        }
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
    /// Whether that scrub may remove anything that is hidden.
    hides_data: bool,
    /// The number of changes that were examined.
    changes: u64,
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
            return Ok(Backlog { after_ver: Some(0), hides_data: true, ..backlog });
        }
        let has_only_messages = entries.iter().all(|entry| sent_seq(entry).is_some());
        let last_seq = entries.last().and_then(sent_seq).filter(|_| has_only_messages);
        for entry in entries {
            if let ChangeContent::Change(change) | ChangeContent::Revised(_, change) =
                &entry.content
                && let Some(after_ver) = superseded_after(change)
            {
                backlog.after_ver = Some(after_ver.min(backlog.after_ver.unwrap_or(u64::MAX)));
                backlog.hides_data = backlog.hides_data || hides_data(store, change).await?;
            }
            ver += 1;
            backlog.changes += 1;
            backlog.mark = Some(ScrubMarkRow { conversation: id, ver, at: entry.at });
        }
        if let (Some(seq), Some(mark)) = (last_seq, &mut backlog.mark) {
            skip_messages(store, mark, seq, head_ver).await?;
            ver = mark.ver;
        }
    }
    Ok(backlog)
}

/// Advances `mark` past consecutive new messages, which need no scrub, using exponential search.
/// `seq` is the message at the mark. A range contains only new messages if `seq` and `ver` increase
/// by the same amount.
async fn skip_messages(
    store: &dyn Store,
    mark: &mut ScrubMarkRow,
    mut seq: u64,
    head_ver: u64,
) -> Result<(), StoreError> {
    let mut step = CHANGES_PER_READ as u64;
    while mark.ver < head_ver {
        step = (2 * step).min(head_ver - mark.ver);
        seq += step;
        let found = store.change_entries(mark.conversation, mark.ver + step - 1, 1).await?.pop();
        let Some(entry) = found.filter(|entry| sent_seq(entry) == Some(seq)) else { break };
        mark.ver += step;
        mark.at = entry.at;
    }
    Ok(())
}

fn sent_seq(entry: &ChangeEntry) -> Option<u64> {
    entry.seq().filter(|_| matches!(entry.content, ChangeContent::Message(_)))
}

/// A join has a copy of the group's name, which is hidden once the group is renamed or erased.
async fn hides_data(store: &dyn Store, change: &Change) -> Result<bool, StoreError> {
    let Event::User(UserEvent::Joined(joined)) = &change.event else {
        return Ok(!hides_nothing(change));
    };
    let line = store.inbox_lines(&UserId::erased(), &[joined.conversation]).await?.pop();
    let Some(line) = line.filter(|line| !line.is_closed) else { return Ok(true) };
    Ok(line.heads.is_none_or(|heads| heads.new_name.or(line.created_name) != joined.name))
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
            return Err(service::unexpected_answer());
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
    use conversation::projection::{ChangeRow, Content, project};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use wire::change::{Change, Closed, Created, Event, Expired, Joined, Scrubbed};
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
        commit_event(store, epoch, ver, event).await;
    }

    async fn commit_event(store: &dyn Store, epoch: u64, ver: u64, event: Event) {
        let epoch = Epoch(epoch);
        let changes = vec![Change { conversation: ID, ver, epoch, ts_ms: 1, event }.into()];
        let frame = LogFrame { epoch, slot: Slot(ver), ts_ms: 1, changes, receipts: Vec::new() };
        store.project(SHARD, project(&frame)).await.unwrap();
    }

    fn one_region() -> Simulated {
        Simulated::new(SimulatedOptions {
            seed: 1,
            regions: vec![SHARD.home],
            zones: vec![(SHARD.zone, vec![SHARD.home])],
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        })
    }

    #[tokio::test]
    async fn the_name_in_a_join_is_hidden_unless_its_group_still_has_it() {
        let simulated = one_region();
        let store = simulated.store(SHARD.home);
        let is_hidden = async |name: &str| {
            let (name, since) = (Some(name.into()), Default::default());
            let joined = Joined { conversation: ID, name, joined_seq: 1, at_ver: 1, since };
            let event = Event::User(UserEvent::Joined(joined));
            let change = Change { conversation: ID, ver: 1, epoch: Epoch(1), ts_ms: 1, event };
            hides_data(&*store, &change).await.unwrap()
        };
        assert!(is_hidden("current").await, "a fork has discarded the group");
        let (tenant, name) = (TenantId::new("demo").unwrap(), Some("current".into()));
        let created = Created {
            tenant: tenant.clone(),
            name,
            by: UserId::app(),
            members: Vec::new(),
            follows_members: false,
        };
        commit_event(&*store, 1, 1, Event::Created(created)).await;
        assert!(!is_hidden("current").await && is_hidden("former").await);
        commit_event(&*store, 1, 2, Event::Closed(Closed { tenant })).await;
        assert!(is_hidden("current").await);
    }

    #[tokio::test]
    async fn runs_of_messages_are_skipped_but_no_change_between_them() {
        const HEAD_VER: u64 = 10_000;
        for expiry_ver in [129, 384, 385, 5_000, HEAD_VER - 1] {
            let simulated = one_region();
            let store = simulated.store(SHARD.home);
            let vers = (1..HEAD_VER).filter(|ver| *ver != expiry_ver);
            let rows = vers.zip(1..).map(|(ver, seq)| {
                let at = wire::Position { epoch: Epoch(1), slot: Slot(ver) };
                let content = Content::Message(seq);
                StampedRow::new(&ChangeRow { conversation: ID, ver, at, content }, at)
            });
            store.project(SHARD, rows.collect()).await.unwrap();
            commit(&*store, 1, expiry_ver, Some(7)).await;
            commit(&*store, 1, HEAD_VER, None).await;
            let backlog = examine(&*store, ID).await.unwrap();
            assert_eq!((backlog.after_ver, backlog.mark.unwrap().ver), (Some(7), HEAD_VER));
            assert!(backlog.changes < 1_500, "{backlog:?}");
        }
    }

    #[tokio::test]
    async fn only_the_changes_after_a_valid_mark_are_examined() {
        let simulated = one_region();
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
