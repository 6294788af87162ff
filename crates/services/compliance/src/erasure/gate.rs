//! The subjects of a tenant's erased users, which edges poll in order to reject them. A node merges
//! its region's ledger and the tenant's journal in memory, so it can respond while either is
//! unreachable. Each response also has the complete list of the erasures in their grace period.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use service::{Call, Reply};
use tasks::clock::unix_ms;
use tokio::time::{Instant, timeout};
use wire::command::Refusal;
use wire::{ErrorCode, Subject, TenantId};

use super::records::{Records, Step};
use super::scheduled::Pending;
use crate::{Shared, restores};

const SUBJECTS_PER_PAGE: usize = 100_000;
const ENTRIES_PER_READ: u16 = 256;
/// Timeout for reading the journal. A tenant's first requests at an edge wait for the poll.
const REFRESH_WAIT: Duration = Duration::from_millis(700);
/// The journal is ordered by request time, so a refresh rereads this much before the previous one.
const OVERLAP_MS: u64 = 60_000;
/// Interval at which a changed journal is read completely, to find entries that were added later
/// than [`OVERLAP_MS`] allows.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Gate(Mutex<HashMap<TenantId, List>>);

/// An append-only list. A cursor is a position in it.
struct List {
    /// Distinguishes this list's cursors from those of other nodes and processes.
    nonce: u64,
    subjects: Vec<Subject>,
    contained: HashSet<Subject>,
    pending: Pending,
    /// The start of the last successful refresh. The list reflects every request before it.
    refreshed_at: Option<Instant>,
    /// The time of the last restore in the ledger. It is set before the first poll succeeds.
    restored_ms: u64,
    /// For each restore, the time of its backup and its own time.
    lost_periods: Vec<(u64, u64)>,
    store: StoreState,
    /// Whether erasures that this region has missed are being applied. Only new edges wait for it.
    is_catching_up: bool,
    reader: Arc<tokio::sync::Mutex<Reader>>,
}

/// The result of comparing the store with the ledger.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreState {
    /// Polls fail, so running edges keep their list and new edges wait.
    Unchecked,
    /// The store contains data that was already erased. Edges stop serving the tenant.
    Restored,
    Current,
}

/// The position of a list in the journal.
#[derive(Default)]
struct Reader {
    version: u64,
    read_ms: u64,
    full_read_due: Option<Instant>,
}

#[derive(Deserialize)]
struct PollQuery {
    cursor: Option<String>,
    /// Whether the response must reflect every earlier request.
    #[serde(default)]
    fresh: bool,
}

#[derive(Debug, PartialEq, Serialize)]
struct Page {
    cursor: String,
    subjects: Vec<Subject>,
    pending: Pending,
    /// The time since [`List::refreshed_at`].
    age: Option<Duration>,
    restored_ms: u64,
    lost_periods: Vec<(u64, u64)>,
    more: bool,
    restoring: bool,
}

impl Gate {
    pub(super) fn add(&self, tenant: &TenantId, subjects: impl IntoIterator<Item = Subject>) {
        self.with(tenant, |list| {
            let new = subjects.into_iter().filter(|it| list.contained.insert(it.clone()));
            list.subjects.extend(new);
        });
    }

    /// Sets the pending erasures that apply until the first refresh.
    pub(super) fn set_pending(&self, tenant: &TenantId, pending: Pending) {
        self.with(tenant, |list| {
            if list.pending.ver == 0 {
                list.pending = pending;
            }
        });
    }

    pub(super) fn contains(&self, tenant: &TenantId, subject: &Subject) -> bool {
        self.with(tenant, |list| list.contained.contains(subject))
    }

    pub(super) fn state(&self, tenant: &TenantId) -> StoreState {
        self.with(tenant, |list| list.store)
    }

    pub(super) fn set_state(&self, tenant: &TenantId, state: StoreState) {
        self.with(tenant, |list| list.store = state);
    }

    pub(super) fn set_catching_up(&self, tenant: &TenantId, is_catching_up: bool) {
        self.with(tenant, |list| list.is_catching_up = is_catching_up);
    }

    /// Returns whether a poll must fail. An edge has no cursor until it serves the tenant.
    fn rejects(&self, tenant: &TenantId, cursor: Option<&str>) -> bool {
        self.with(tenant, |list| {
            list.store == StoreState::Unchecked || (list.is_catching_up && cursor.is_none())
        })
    }

    /// Returns the subjects after a cursor, or `None` if its holder is up to date.
    fn page(&self, tenant: &TenantId, known: &str) -> Option<Page> {
        self.with(tenant, |list| {
            let (restoring, length) = (list.store == StoreState::Restored, list.subjects.len());
            let prefix = format!("{:x}-{}-", list.nonce, u8::from(restoring));
            let from = known.strip_prefix(&prefix).and_then(|rest| rest.split_once('-'));
            let from = from.and_then(|(from, _)| from.parse::<usize>().ok());
            let from = from.filter(|from| *from <= length).unwrap_or(0);
            let to = length.min(from + SUBJECTS_PER_PAGE);
            let cursor = format!("{prefix}{to}-{}", list.pending.ver);
            (restoring || cursor != known).then(|| Page {
                cursor,
                subjects: list.subjects[from..to].to_vec(),
                pending: list.pending.clone(),
                age: list.refreshed_at.map(|at| at.elapsed()),
                restored_ms: list.restored_ms,
                lost_periods: list.lost_periods.clone(),
                more: to < length,
                restoring,
            })
        })
    }

    fn with<T>(&self, tenant: &TenantId, action: impl FnOnce(&mut List) -> T) -> T {
        action(self.0.lock().entry(tenant.clone()).or_insert_with(|| List {
            nonce: rand::random(),
            subjects: Vec::new(),
            contained: HashSet::new(),
            pending: Pending::default(),
            refreshed_at: None,
            restored_ms: 0,
            lost_periods: Vec::new(),
            store: StoreState::Current,
            is_catching_up: false,
            reader: Arc::default(),
        }))
    }
}

/// Makes the edges discard the subjects that they received before a restore, and refuse the tokens
/// of the logins that it has lost.
pub(crate) fn announce_restore(
    shared: &Shared,
    tenant: &TenantId,
    restored_ms: u64,
    lost_periods: Vec<(u64, u64)>,
) {
    shared.erasures.gate.with(tenant, |list| {
        list.restored_ms = restored_ms;
        list.lost_periods = lost_periods;
    });
}

pub(super) async fn poll(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    if restores::is_ledger_unreachable(shared, &call.head.tenant) {
        // As if this service were down. That also fails if the store has an unchecked restore.
        return super::stored_lists(shared.context.clone()).call(call).await;
    }
    let PollQuery { cursor, fresh } = call.parameters()?;
    let (gate, tenant) = (&shared.erasures.gate, &call.head.tenant);
    let reader = gate.with(tenant, |list| list.reader.clone());
    if fresh {
        refresh(shared, tenant).await?;
    } else if let Ok(mut reader) = reader.clone().try_lock_owned() {
        let (node, tenant) = (shared.clone(), tenant.clone());
        shared.context.tasks.spawn_until_stop("erasure list", async move {
            if let Err(error) = reader.refresh(&node, &tenant).await {
                tracing::debug!(%tenant, %error, "failed to refresh the list of erased users");
            }
        });
    }
    drop(timeout(REFRESH_WAIT, reader.lock()).await);
    if restores::is_zone_unchecked(shared, tenant) || gate.rejects(tenant, cursor.as_deref()) {
        return Err(Refusal::new(
            ErrorCode::HomeUnavailable,
            "the erasure ledger is being checked",
        ));
    }
    let page = gate.page(tenant, &cursor.unwrap_or_default());
    Ok(page.map_or_else(Reply::empty, |page| Reply::json(200, &page)))
}

/// Brings this node's lists up to date.
pub(super) async fn refresh(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    refresh_since(shared, tenant, Instant::now()).await
}

/// Like [`refresh`], but any refresh that started after `since` suffices.
pub(super) async fn refresh_since(
    shared: &Shared,
    tenant: &TenantId,
    since: Instant,
) -> Result<(), Refusal> {
    let gate = &shared.erasures.gate;
    let reader = gate.with(tenant, |list| list.reader.clone());
    let mut reader = reader.lock().await;
    if gate.with(tenant, |list| list.refreshed_at) > Some(since) {
        return Ok(());
    }
    Box::pin(reader.refresh(shared, tenant)).await
}

impl Reader {
    async fn refresh(&mut self, shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
        let started = Instant::now();
        self.read(shared, tenant).await?;
        shared.erasures.gate.with(tenant, |list| list.refreshed_at = Some(started));
        Ok(())
    }

    async fn read(&mut self, shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
        let (records, now_ms) = (Records::new(shared, tenant), unix_ms());
        let version = records.version().await?;
        let is_full = self.full_read_due.is_some_and(|due| due <= Instant::now());
        if version == self.version && !is_full {
            return Ok(());
        }
        let since_ms = if is_full { 0 } else { self.read_ms.saturating_sub(OVERLAP_MS) };
        // Read first and published last, so that a user whose grace period ends is always in a list.
        let pending = Pending::load(shared, tenant).await;
        let mut after = None;
        loop {
            let mut page = records.page(after.as_ref(), ENTRIES_PER_READ).await?;
            let started = page.iter().filter(|(_, it)| it.step != Step::Scheduled);
            shared.erasures.gate.add(tenant, started.filter_map(|(_, it)| it.id.rejected()));
            let has_more = page.len() == usize::from(ENTRIES_PER_READ);
            let last = page.pop().filter(|(_, it)| has_more && it.ts_ms >= since_ms);
            let Some((last, _)) = last else { break };
            after = Some(last);
        }
        let pending = pending?;
        shared.erasures.gate.with(tenant, |list| list.pending = pending);
        let due = self.full_read_due.unwrap_or_else(|| Instant::now() + FULL_READ_INTERVAL);
        *self = Self { version, read_ms: now_ms, full_read_due: (since_ms > 0).then_some(due) };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject(n: usize) -> Subject {
        Subject::new(format!("{n:032x}")).unwrap()
    }

    #[test]
    fn a_cursor_yields_each_subject_once_and_a_foreign_cursor_yields_all() {
        let (gate, tenant) = (Gate::default(), TenantId::new("demo").unwrap());
        gate.add(&tenant, (0..=SUBJECTS_PER_PAGE).map(subject));
        let first = gate.page(&tenant, "").unwrap();
        assert_eq!((first.subjects.len(), first.more), (SUBJECTS_PER_PAGE, true));
        let second = gate.page(&tenant, &first.cursor).unwrap();
        assert_eq!((second.subjects, second.more), (vec![subject(SUBJECTS_PER_PAGE)], false));
        gate.add(&tenant, [subject(3)]);
        assert_eq!(gate.page(&tenant, &second.cursor), None);

        let other = Gate::default();
        other.add(&tenant, [subject(1)]);
        assert!(gate.page(&tenant, &other.page(&tenant, "").unwrap().cursor) == Some(first));
    }

    #[test]
    fn an_unchecked_ledger_fails_all_polls_and_a_missed_erasure_only_those_of_new_edges() {
        let (gate, tenant) = (Gate::default(), TenantId::new("demo").unwrap());
        let rejected = || [None, Some("cursor")].map(|cursor| gate.rejects(&tenant, cursor));
        assert_eq!(rejected(), [false, false]);
        gate.set_state(&tenant, StoreState::Unchecked);
        assert_eq!(rejected(), [true, true]);
        gate.set_catching_up(&tenant, true);
        gate.set_state(&tenant, StoreState::Current);
        assert_eq!(rejected(), [true, false]);
    }

    #[test]
    fn every_poll_reports_a_restore_and_one_more_reports_its_end() {
        let (gate, tenant) = (Gate::default(), TenantId::new("demo").unwrap());
        let mut cursor = gate.page(&tenant, "").unwrap().cursor;
        for state in [StoreState::Restored, StoreState::Restored, StoreState::Current] {
            gate.set_state(&tenant, state);
            let page = gate.page(&tenant, &cursor).unwrap();
            assert_eq!(page.restoring, state == StoreState::Restored);
            cursor = page.cursor;
        }
        assert_eq!(gate.page(&tenant, &cursor), None);
    }
}
