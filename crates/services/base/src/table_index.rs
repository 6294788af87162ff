//! A zone's index of the tables that each tenant has written, so that background work and polls can
//! skip the other tenants (decision 0044).
//!
//! An entry is committed before the first write, and is never removed. The index can therefore list
//! an empty table, but never omits a written one. It is an append-only list in the zone's table, so a
//! node that has read it once reads only its last segment again.
//!
//! A restore or an accepted loss can drop entries. In a new era, the index is therefore incomplete
//! until a scan of the zone has added them again.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use boxed_async::boxed_async;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tasks::Coalescer;
use tokio::time::timeout;
use wire::command::Refusal;
use wire::{Era, TenantId};

use crate::owners::{REQUEST_TIMEOUT, unavailable};
use crate::table::{Table, WriteHook};

const PREFIX: &str = "tables/";
/// The key of the last era in which the index was completed.
const ERA_KEY: &str = "restore/indexed-era";
const SEGMENT_ENTRIES: usize = 128;

/// A tenant and a [family] of tables.
type Entry = (TenantId, String);

/// One node's view of the index of one zone.
pub struct TableIndex {
    table: Table,
    state: Mutex<State>,
    /// Held during each request, so that concurrent writers share the next one.
    cursor: tokio::sync::Mutex<Cursor>,
    refreshes: Coalescer<(), Result<(), Refusal>>,
    era_checks: Coalescer<(), Result<Option<Era>, Refusal>>,
}

#[derive(Default)]
struct State {
    families: BTreeMap<String, Family>,
    /// The entries that writers are waiting for. A tenant has at most one for each family.
    pending: BTreeSet<Entry>,
    /// Whether `families` may have entries that the store lacks. The next read replaces it.
    is_stale: bool,
    /// Whether the index is known to be complete in the current era.
    is_complete: bool,
}

#[derive(Default)]
struct Family {
    tenants: BTreeSet<TenantId>,
    /// Does not depend on the order in which the tenants were added.
    digest: u64,
}

#[derive(Default)]
struct Cursor {
    /// The segments before this one are known, and no longer change.
    segment: u32,
    has_read: bool,
}

/// Returns the leading letters of a table's name. Tables that share them share an entry, which
/// bounds the entries of a tenant. This function is part of the storage format.
fn family(table: &str) -> &str {
    table.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default()
}

fn key(segment: u32) -> String {
    format!("{PREFIX}{segment:06}")
}

/// Like [`TableIndex::tenants`], for one row of the zone's table. It needs no shard owner. `None`
/// selects every table.
#[must_use]
pub fn tenants_in_row(row: &wire::change::Stored, table: Option<&str>) -> Vec<TenantId> {
    let value = row.value.as_deref().filter(|_| row.key.starts_with(PREFIX));
    let entries = value.and_then(|value| serde_json::from_slice::<Vec<Entry>>(value).ok());
    let is_selected = |(_, name): &Entry| table.is_none_or(|table| name == family(table));
    entries.into_iter().flatten().filter(is_selected).map(|(tenant, _)| tenant).collect()
}

#[boxed_async]
impl TableIndex {
    pub(crate) fn new(zone_table: Table) -> Self {
        Self {
            table: zone_table,
            state: Mutex::default(),
            cursor: tokio::sync::Mutex::default(),
            refreshes: Coalescer::default(),
            era_checks: Coalescer::default(),
        }
    }

    /// Reads the entries of all writes that were committed before the call. Cancel safe.
    ///
    /// # Errors
    /// `home_unavailable` after 10 s.
    pub async fn refresh(&self) -> Result<(), Refusal> {
        let read = async { self.read(&mut *self.cursor.lock().await).await };
        timeout(REQUEST_TIMEOUT, self.refreshes.run((), read)).await.map_err(|_| unavailable())?
    }

    /// Returns the zone's era, which `read_era` must read, if the index may lack entries in it.
    ///
    /// # Errors
    /// `home_unavailable` after 10 s.
    pub async fn incomplete_era(
        &self,
        read_era: BoxFuture<'_, Result<Era, Refusal>>,
    ) -> Result<Option<Era>, Refusal> {
        let check = async {
            if self.state.lock().is_complete {
                return Ok(None);
            }
            let era = read_era.await?;
            let is_complete = era == Era(0) || self.table.get(ERA_KEY).await? == Some(era);
            self.state.lock().is_complete = is_complete;
            Ok((!is_complete).then_some(era))
        };
        timeout(REQUEST_TIMEOUT, self.era_checks.run((), check)).await.map_err(|_| unavailable())?
    }

    /// Records that every table from before this era has been [inserted](Self::insert).
    ///
    /// # Errors
    /// Those of a write to a [`Table`].
    pub async fn set_complete(&self, era: Era) -> Result<(), Refusal> {
        self.table.put(ERA_KEY, &era).await
    }

    /// Like [`Self::tenants`], for all tables.
    pub(crate) fn all_tenants(&self) -> BTreeSet<TenantId> {
        self.state.lock().families.values().flat_map(|it| &it.tenants).cloned().collect()
    }

    /// Returns the tenants that may have written a table before the last [refresh](Self::refresh).
    /// Some may have left the world since.
    #[must_use]
    pub fn tenants(&self, table: &str) -> Vec<TenantId> {
        let state = self.state.lock();
        state.families.get(family(table)).iter().flat_map(|it| &it.tenants).cloned().collect()
    }

    /// Returns a value that changes with the result of [`Self::tenants`].
    #[must_use]
    pub fn digest(&self, table: &str) -> u64 {
        self.state.lock().families.get(family(table)).map_or(0, |it| it.digest)
    }

    /// Adds an entry, unless this node knows that it exists. Cancel safe.
    ///
    /// # Errors
    /// Those of a write to a [`Table`].
    pub async fn insert(&self, tenant: &TenantId, table: &str) -> Result<(), Refusal> {
        let is_missing = || self.state.lock().enqueue(tenant, family(table));
        if !is_missing() {
            return Ok(());
        }
        let insert = async {
            let mut cursor = self.cursor.lock().await;
            if !cursor.has_read {
                self.read(&mut cursor).await?;
            }
            while is_missing() {
                self.append_pending(&mut cursor).await?;
            }
            Ok(())
        };
        timeout(REQUEST_TIMEOUT, insert).await.map_err(|_| unavailable())?
    }

    /// Discards this node's view, because a restore may have removed entries.
    pub(crate) async fn reset(&self) {
        let mut cursor = self.cursor.lock().await;
        *cursor = Cursor::default();
        let mut state = self.state.lock();
        state.is_stale = true;
        state.is_complete = false;
    }

    async fn read(&self, cursor: &mut Cursor) -> Result<(), Refusal> {
        let after = cursor.segment.checked_sub(1).map(key);
        let segments = self.table.page::<Vec<Entry>>(PREFIX, after.as_deref(), u16::MAX).await?;
        let mut state = self.state.lock();
        if state.is_stale {
            *state = State::default();
        }
        let mut is_contiguous = true;
        for (found, entries) in segments {
            is_contiguous &= found == key(cursor.segment) && entries.len() >= SEGMENT_ENTRIES;
            cursor.segment += u32::from(is_contiguous);
            state.extend(entries);
        }
        cursor.has_read = true;
        Ok(())
    }

    /// Group commit: fills the current segment with pending entries.
    async fn append_pending(&self, cursor: &mut Cursor) -> Result<(), Refusal> {
        let append = |stored| Ok(Some(self.state.lock().fill(stored)));
        let entries = self.table.update(&key(cursor.segment), append).await?.unwrap_or_default();
        cursor.segment += u32::from(entries.len() >= SEGMENT_ENTRIES);
        self.state.lock().extend(entries);
        Ok(())
    }
}

#[boxed_async]
impl WriteHook for TableIndex {
    async fn before_write(&self, tenant: &TenantId, table: &str) -> Result<(), Refusal> {
        self.insert(tenant, table).await
    }
}

impl State {
    /// Returns whether an entry is missing, in which case it is now pending.
    fn enqueue(&mut self, tenant: &TenantId, family: &str) -> bool {
        let known = self.families.get(family).filter(|_| !self.is_stale);
        let is_missing = known.is_none_or(|it| !it.tenants.contains(tenant));
        if is_missing {
            self.pending.insert((tenant.clone(), family.to_owned()));
        }
        is_missing
    }

    /// Returns a segment with as many pending entries as fit.
    fn fill(&self, stored: Option<Vec<Entry>>) -> Vec<Entry> {
        let stored = stored.unwrap_or_default();
        let new = self.pending.iter().filter(|entry| !stored.contains(entry));
        stored.iter().chain(new).take(SEGMENT_ENTRIES).cloned().collect()
    }

    /// Adds committed entries.
    fn extend(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.pending.remove(&entry);
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&entry);
            let (tenant, name) = entry;
            let family = self.families.entry(name).or_default();
            if family.tenants.insert(tenant) {
                family.digest ^= hash;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_of_one_feature_share_a_family() {
        assert_eq!(["audit", "audit/", "audit/7", "audit-chain"].map(family), ["audit"; 4]);
    }

    #[test]
    fn an_entry_stays_pending_until_a_segment_with_it_is_committed() {
        let tenant = |n: usize| TenantId::new(format!("t{n:03}")).unwrap();
        let mut state = State::default();
        assert!((0..=SEGMENT_ENTRIES).all(|n| state.enqueue(&tenant(n), "audit")));
        let stored = vec![(tenant(1), "audit".to_owned()), (tenant(1), "hooks".to_owned())];
        let first = state.fill(Some(stored.clone()));
        assert!(first.starts_with(&stored) && first.len() == SEGMENT_ENTRIES);
        assert_eq!(state.fill(Some(first.clone())), first);
        assert!(state.enqueue(&tenant(0), "audit"));

        state.extend(first);
        assert!(!state.enqueue(&tenant(0), "audit"));
        assert_eq!(state.fill(None).len(), 2);
        state.is_stale = true;
        assert!(state.enqueue(&tenant(0), "audit"));
    }
}
