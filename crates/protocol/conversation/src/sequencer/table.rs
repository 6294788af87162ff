//! Key-value tables that hold the durable state of services, in a registry or a user's own stream.
//! Writes are ordinary changes, so they have the same data residency and failover as messages.

use std::collections::BTreeMap;
use std::ops::Bound;

use smol_str::SmolStr;
use wire::change::{Event, Lineage, Stored, StreamPosition, TableEvent};
use wire::command::{Actor, Answer, Refusal, TableWrite};
use wire::{ConversationKind, ErrorCode};

use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;

const KEY_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 128 * 1024;
/// Maximum number of keys per table. Deleted keys count too, until a scrub removes them.
const KEYS_MAX: usize = 16_384;
const TABLE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Target size of a page. The entry that reaches this size is the last on the page.
const PAGE_BYTES: usize = 256 * 1024;
/// Upper estimate of the size of an entry without its value.
const ENTRY_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<SmolStr, Stored>,
    value_bytes: usize,
}

impl Table {
    pub(super) fn load(entries: impl Iterator<Item = Stored>) -> Self {
        let mut table = Self::default();
        entries.for_each(|stored| table.apply(stored));
        table
    }

    pub(super) fn apply(&mut self, stored: Stored) {
        self.value_bytes += value_bytes(&stored);
        let replaced = self.entries.insert(stored.key.clone(), stored);
        self.value_bytes -= replaced.as_ref().map_or(0, value_bytes);
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.value_bytes -= self.entries.remove(key).as_ref().map_or(0, value_bytes);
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
        if self.entries.len() + writes.len() > KEYS_MAX
            || self.value_bytes + bytes > TABLE_BYTES_MAX
        {
            return Err(Refusal::new(ErrorCode::QuotaExceeded, "the table is full"));
        }
        Ok(())
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.value_bytes + self.entries.len() * ENTRY_BYTES
    }

    /// Validates a write and returns whether it must be committed.
    fn validate(&self, write: &TableWrite) -> Result<bool, Refusal> {
        let bytes = write.value.as_ref().map_or(0, |value| value.len());
        if !(1..=KEY_BYTES_MAX).contains(&write.key.len()) || bytes > VALUE_BYTES_MAX {
            return Err(Refusal::new(ErrorCode::TooLarge, "the entry or its key is too large"));
        }
        let existing = self.entries.get(&write.key);
        if existing.is_some_and(|existing| existing.etag == write.etag) {
            return Ok(false);
        }
        let present = existing.filter(|existing| existing.value.is_some());
        if write.if_match.is_some_and(|etag| etag != present.map_or(0, |present| present.etag)) {
            return Err(Refusal::new(ErrorCode::Conflict, "the entry was modified concurrently"));
        }
        if write.value.is_none() {
            return Ok(present.is_some());
        }
        if (existing.is_none() && self.entries.len() >= KEYS_MAX)
            || self.value_bytes - existing.map_or(0, value_bytes) + bytes > TABLE_BYTES_MAX
        {
            return Err(Refusal::new(ErrorCode::QuotaExceeded, "the table is full"));
        }
        Ok(true)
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
        if !self.table.validate(&write)? {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let TableWrite { table, key, value, etag, .. } = write;
        let tenant = actor.tenant.clone();
        let event = |since: StreamPosition| {
            let lineage = self.table.lineage(&key, since.ver);
            let stored = Stored { tenant, table, key, value, etag, since, lineage };
            Event::Table(TableEvent::Stored(stored))
        };
        if self.id.kind == ConversationKind::Registry || self.is_closed {
            let since =
                StreamPosition { epoch: self.visible_epoch(context), ver: self.head_ver + 1 };
            return Ok(self.commit(context, event(since)));
        }
        self.check_own_stream(actor)?;
        Ok(self.commit_own(context, actor, event))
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
        Answer::Entries { entries, has_more: rest.next().is_some() }
    }
}
