//! Key-value tables that hold the durable state of services, in a registry or a user's own stream.
//! Writes are ordinary changes, so they have the same data residency and failover as messages.
//!
//! Each write also deletes some expired entries, so they never fill a table and no timer is needed.
//! The limits apply to one conversation. A registry that reaches them may [split](super::split).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use smol_str::SmolStr;
use wire::change::{Change, Event, Lineage, Stored, StreamPosition, TableEvent};
use wire::command::{Actor, Answer, Refusal, TableWrite};
use wire::{ConversationKind, ErrorCode};

use super::split::table_full;
use super::{Conversation, Decision, Outcome};
use crate::dates::BELIEVED_MS;
use crate::moving::DecisionContext;

const KEY_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 128 * 1024;
/// Maximum number of keys per table that have a value.
const KEYS_MAX: usize = 16_384;
/// Maximum number of keys including the deleted ones, which remain until a scrub removes them.
const ENTRIES_MAX: usize = 4 * KEYS_MAX;
/// Maximum number of expired entries that one write deletes.
const EXPIRIES_PER_WRITE: usize = 16;
/// Time for which they stay after a jump of the clock, unless the table needs their room.
const SPARED_MS: u64 = BELIEVED_MS;
const TABLE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Entries never move, so those of a table that may split can grow in place up to this total.
const GROWN_BYTES_MAX: usize = 4 * TABLE_BYTES_MAX;
/// Target size of a page. The entry that reaches this size is the last on the page.
const PAGE_BYTES: usize = 256 * 1024;
/// Upper estimate of the size of an entry without its value.
const ENTRY_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<SmolStr, Stored>,
    /// The keys of the values that expire, ordered by that time.
    by_expiry: BTreeSet<(u64, SmolStr)>,
    /// The time that the clock last skipped, perhaps by mistake.
    skipped: Range<u64>,
    value_count: usize,
    value_bytes: usize,
}

impl Table {
    /// `last_ms` is the time of the last change, which may have followed a jump of the clock.
    pub(super) fn load(entries: impl Iterator<Item = Stored>, last_ms: u64) -> Self {
        let mut table = Self { skipped: 0..last_ms, ..Self::default() };
        entries.for_each(|stored| table.apply(stored));
        table
    }

    /// Records the times of two consecutive changes.
    pub(super) fn advance(&mut self, last_ms: u64, now_ms: u64) {
        self.skipped = self.skipped_until(last_ms, now_ms);
    }

    fn skipped_until(&self, last_ms: u64, now_ms: u64) -> Range<u64> {
        let believed_ms = last_ms.saturating_add(BELIEVED_MS);
        if last_ms > 0 && now_ms > believed_ms { believed_ms..now_ms } else { self.skipped.clone() }
    }

    /// Returns whether only a recent jump of the clock has expired an entry.
    fn is_spared(&self, stored: &Stored, last_ms: u64, now_ms: u64) -> bool {
        let skipped = self.skipped_until(last_ms, now_ms);
        now_ms.abs_diff(skipped.end) < SPARED_MS
            && stored.expires_ms.is_some_and(|ms| skipped.contains(&ms))
    }

    pub(super) fn apply(&mut self, stored: Stored) {
        self.remove(&stored.key);
        self.value_count += usize::from(stored.value.is_some());
        self.value_bytes += value_bytes(&stored);
        if let Some(expires_ms) = stored.expires_ms {
            self.by_expiry.insert((expires_ms, stored.key.clone()));
        }
        self.entries.insert(stored.key.clone(), stored);
    }

    pub(super) fn remove(&mut self, key: &str) {
        let Some(stored) = self.entries.remove(key) else { return };
        self.value_count -= usize::from(stored.value.is_some());
        self.value_bytes -= value_bytes(&stored);
        if let Some(expires_ms) = stored.expires_ms {
            self.by_expiry.remove(&(expires_ms, stored.key));
        }
    }

    pub(super) fn positions(&self) -> BTreeMap<SmolStr, StreamPosition> {
        self.entries.iter().map(|(key, stored)| (key.clone(), stored.since)).collect()
    }

    pub(super) fn since(&self, key: &str) -> Option<StreamPosition> {
        self.entries.get(key).map(|stored| stored.since)
    }

    /// Returns the lineage of a write to `key` with the `ver` `own`.
    pub(super) fn lineage(&self, key: &str, own: u64) -> Lineage {
        match self.entries.get(key) {
            Some(last) => Lineage { first: last.lineage.first, previous: last.lineage.own, own },
            None => Lineage { first: own, previous: own, own },
        }
    }

    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Stored> {
        let entries = self.entries.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        entries.map(|(_, stored)| stored).take_while(move |stored| stored.key.starts_with(prefix))
    }

    /// Checks that the table has room for these values even if all of their keys are new.
    pub(super) fn check_room(
        &self,
        writes: &[(SmolStr, Option<bytes::Bytes>)],
    ) -> Result<(), Refusal> {
        let bytes: usize = writes.iter().flat_map(|(_, value)| value).map(|it| it.len()).sum();
        if self.value_count + writes.len() > KEYS_MAX
            || self.entries.len() + writes.len() > ENTRIES_MAX
            || self.value_bytes + bytes > TABLE_BYTES_MAX
        {
            return Err(table_full());
        }
        Ok(())
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.value_bytes + self.entries.len() * ENTRY_BYTES
    }

    /// Returns the expired entries that a write to `key` deletes.
    fn expired(&self, key: &str, now_ms: u64) -> Vec<&Stored> {
        let due = self.by_expiry.iter().take_while(|(expires_ms, _)| *expires_ms <= now_ms);
        let entries = due.filter_map(|(_, key)| self.entries.get(key));
        entries.filter(|stored| stored.key != key).take(EXPIRIES_PER_WRITE).collect()
    }

    /// Returns the entry of a key unless it is deleted.
    fn present(&self, key: &str) -> Option<&Stored> {
        self.entries.get(key).filter(|stored| stored.value.is_some())
    }

    /// Returns whether a write that also deletes `expired` stays within the limits.
    fn fits(&self, write: &TableWrite, expired: &[&Stored], may_split: bool) -> bool {
        let Some(value) = &write.value else { return true };
        let existing = self.entries.get(&write.key);
        let freed_bytes: usize = expired.iter().copied().chain(existing).map(value_bytes).sum();
        let bytes = self.value_bytes - freed_bytes + value.len();
        if self.present(&write.key).is_some() {
            return bytes <= if may_split { GROWN_BYTES_MAX } else { TABLE_BYTES_MAX };
        }
        self.value_count - expired.len() < KEYS_MAX
            && (existing.is_some() || self.entries.len() < ENTRIES_MAX)
            && bytes <= TABLE_BYTES_MAX
    }
}

fn value_bytes(stored: &Stored) -> usize {
    stored.value.as_ref().map_or(0, |value| value.len())
}

impl Conversation {
    /// Decides a table write. The caller has already checked that this conversation holds the table
    /// named in the write.
    pub(super) fn decide_write(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        write: TableWrite,
    ) -> Result<Decision, Refusal> {
        let bytes = write.value.as_ref().map_or(0, |value| value.len());
        if !(1..=KEY_BYTES_MAX).contains(&write.key.len()) || bytes > VALUE_BYTES_MAX {
            return Err(Refusal::new(ErrorCode::TooLarge, "the entry or its key is too large"));
        }
        if self.table.entries.get(&write.key).is_some_and(|stored| stored.etag == write.etag) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let present = self.table.present(&write.key);
        let may_split = write.may_split && self.can_split();
        let mut expired = self.table.expired(&write.key, context.now_ms);
        if self.table.fits(&write, &[], may_split) {
            expired.retain(|stored| !self.table.is_spared(stored, self.last_ts_ms, context.now_ms));
        }
        let redirect = || {
            self.redirect_to_child(context, &write.key, self.expire_entries(context, 0, &expired))
        };
        if self.is_split && present.is_none() {
            return redirect();
        }
        if write.if_match.is_some_and(|etag| etag != present.map_or(0, |present| present.etag)) {
            return Err(Refusal::new(ErrorCode::Conflict, "the entry was modified concurrently"));
        }
        if write.value.is_none() && present.is_none() {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        if !self.table.fits(&write, &expired, may_split) {
            return if may_split && present.is_none() { redirect() } else { Err(table_full()) };
        }
        let mut decision = self.commit_write(context, actor, write)?;
        if let Decision::Commit(changes) = &mut decision {
            changes.extend(self.expire_entries(context, changes.len() as u64, &expired));
        }
        Ok(decision)
    }

    fn commit_write(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        write: TableWrite,
    ) -> Result<Decision, Refusal> {
        let TableWrite { table, key, value, etag, expires_ms, .. } = write;
        let expires_ms = expires_ms.filter(|_| value.is_some());
        let tenant = actor.tenant.clone();
        let event = |since: StreamPosition| {
            let lineage = self.table.lineage(&key, since.ver);
            let stored = Stored { tenant, table, key, value, etag, since, lineage, expires_ms };
            Event::Table(TableEvent::Stored(stored))
        };
        if self.id.kind == ConversationKind::Registry || self.is_closed {
            return Ok(self.commit(context, event(self.write_position(context, 0))));
        }
        self.check_own_stream(actor)?;
        Ok(self.commit_own(context, actor, event))
    }

    /// Returns the deletions of expired entries, which follow `first` other changes of a decision.
    fn expire_entries(
        &self,
        context: DecisionContext<'_>,
        first: u64,
        expired: &[&Stored],
    ) -> Vec<Change> {
        let delete = |(offset, stored): (u64, &Stored)| {
            let since = self.write_position(context, offset);
            let lineage = self.table.lineage(&stored.key, since.ver);
            let deleted =
                Stored { value: None, expires_ms: None, since, lineage, ..stored.clone() };
            self.new_change(context, offset, Event::Table(TableEvent::Stored(deleted)))
        };
        (first..).zip(expired.iter().copied()).map(delete).collect()
    }

    fn write_position(&self, context: DecisionContext<'_>, offset: u64) -> StreamPosition {
        StreamPosition { epoch: self.visible_epoch(context), ver: self.head_ver + 1 + offset }
    }

    /// Returns the used percentage of the nearest limit at which writes are rejected.
    #[must_use]
    pub fn table_percent_full(&self, may_split: bool) -> usize {
        let Table { entries, value_count, value_bytes, .. } = &self.table;
        if may_split && self.can_split() {
            return value_bytes / (GROWN_BYTES_MAX / 100);
        }
        let of_keys = (100 * value_count / KEYS_MAX).max(100 * entries.len() / ENTRIES_MAX);
        of_keys.max(value_bytes / (TABLE_BYTES_MAX / 100))
    }

    /// Returns the position of the last write or deletion of a key.
    pub(super) fn entry_since(&self, key: &str) -> Option<StreamPosition> {
        self.table.since(key)
    }

    /// Handles [`Query::Entries`](wire::command::Query::Entries).
    #[must_use]
    pub fn entries(&self, prefix: &str, after: Option<&str>, limit: u16) -> Answer {
        let from =
            after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let mut rest = self
            .table
            .entries
            .range::<str, _>((from, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter_map(|(_, stored)| stored.value.is_some().then_some(stored));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while entries.len() < limit.into()
            && bytes < PAGE_BYTES
            && let Some(stored) = rest.next()
        {
            bytes += ENTRY_BYTES + value_bytes(stored);
            entries.push(stored.clone());
        }
        Answer::Entries { entries, has_more: rest.next().is_some(), is_split: self.is_split }
    }
}
