//! Determines whether a database has anything for a purge to remove.
//!
//! A new database has nothing to remove, and a rewrite that leaves only live data of a zone records
//! that in the copy. The next purge examines every cell that was written since. It skips the rewrite
//! only if all of them come from receipts and from [additions](is_addition). Anything else,
//! including anything unknown, needs a rewrite.

use std::path::PathBuf;

use conversation::projection::{ChangeRow, DedupeRow, Kind};
use serde::{Deserialize, Serialize};
use wire::ZoneId;
use wire::limits::DEDUPE_MS;

use super::engine::{Engine, Seqno, damaged};
use super::{generation, hint, versions};
use crate::cell::{self, Table, key_record_key};
use crate::purge::{Filter, is_addition};
use crate::quorum::ReplicaError;
use crate::row_keys;

/// The rows that additions, receipts and the purge itself write.
const ROUTINE_KINDS: &[Kind] = &[
    Kind::Head,
    Kind::LastMessage,
    Kind::Message,
    Kind::Change,
    Kind::Dedupe,
    Kind::Preview,
    Kind::Activity,
    Kind::ReadCursor,
    Kind::ReadReceipt,
    Kind::Delivered,
    Kind::Mention,
    Kind::LastMention,
    Kind::UserMention,
    Kind::Thread,
    Kind::Reply,
    Kind::LastReply,
    Kind::NewestReply,
    Kind::Follower,
    Kind::UserThread,
    Kind::UserIndex,
    Kind::ScrubMark,
    Kind::Facts,
    Kind::Summary,
    Kind::Member,
    Kind::Role,
    Kind::Inbox,
    Kind::Consent,
    Kind::Reaction,
    Kind::Reactor,
    Kind::ReactorIndex,
    Kind::Setting,
    Kind::Pins,
    Kind::Invite,
    Kind::Restriction,
    Kind::Block,
    Kind::Configured,
    Kind::Profile,
    Kind::Listed,
    Kind::Entry,
    Kind::Split,
];

/// States that a database held nothing to remove from a zone.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Purged {
    zone: ZoneId,
    /// The last commit that this covers.
    as_of: Seqno,
    oldest_dedupe_ms: Option<u64>,
    /// The sum of the epochs of the logs when all frames were last checked for void ones.
    epochs: Option<u128>,
}

impl Purged {
    /// Returns the record for the cells that `filter` has kept, unless more must be removed later.
    pub(super) fn new(filter: &Filter, as_of: Seqno) -> Option<Self> {
        // Unless all replicas have converged, one that missed a deletion could look purged later.
        (filter.drops_removals && !filter.kept.has_remains).then_some(Self {
            zone: filter.request.zone,
            as_of,
            oldest_dedupe_ms: filter.kept.oldest_dedupe_ms,
            epochs: None,
        })
    }

    pub(super) fn load(engine: &Engine, zone: ZoneId) -> Option<Self> {
        let empty = Self { zone, as_of: Seqno::default(), oldest_dedupe_ms: None, epochs: None };
        let is_original = engine.path == generation::path(engine.path.parent()?, 0);
        let found = hint::read(&path(engine, zone)).or(is_original.then_some(empty))?;
        (found.zone == zone && found.as_of <= engine.seqno()).then_some(found)
    }

    /// The commit `as_of` must be in the high-water file, so that its number is never reused.
    pub(super) fn save(&self, engine: &Engine) {
        hint::write(&path(engine, self.zone), self);
    }

    /// Returns a current record if there is still nothing to remove.
    pub(super) fn renew(engine: &Engine, filter: &Filter) -> Option<Self> {
        let last = Self::load(engine, filter.request.zone).filter(|_| filter.drops_removals)?;
        let now = last.advance(engine, filter)?;
        let is_expired = |ts_ms| filter.request.now_ms.saturating_sub(ts_ms) > DEDUPE_MS;
        if now.oldest_dedupe_ms.is_some_and(is_expired) {
            return None;
        }
        // Valid frames are judged by their rows, now or in the next purge. Void ones have no rows,
        // and only a new term can make an earlier frame void.
        let epochs = Some(filter.request.logs.iter().map(|log| u128::from(log.end.epoch.0)).sum());
        let since = if epochs == last.epochs { last.as_of } else { Seqno::default() };
        let is_valid = |key: &[u8], _: &[u8]| Ok(!filter.is_void(key));
        let are_valid = engine.all_written_since(since, last.zone, Table::Log, is_valid).ok()?;
        are_valid.then_some(Self { epochs, ..now })
    }

    /// Returns the record for a copy whose commit `as_of` includes all of the `old` database.
    pub(super) fn for_copy(self, old: &Engine, filter: &Filter, as_of: Seqno) -> Option<Self> {
        Some(Self { as_of, epochs: None, ..self.advance(old, filter)? })
    }

    /// Extends the record to the last commit, unless a row or a key that it adds may hide data.
    fn advance(mut self, engine: &Engine, filter: &Filter) -> Option<Self> {
        let Self { zone, as_of: since, .. } = self;
        let as_of = engine.seqno();
        let accept = |key: &[u8], value: &[u8]| {
            let cell_key = versions::cell_key(Table::Projection, key);
            Ok(self.add_routine(filter, cell_key, value) && is_only_version(engine, key)?)
        };
        let is_routine = engine.all_written_since(since, zone, Table::Projection, accept).ok()?;
        (is_routine && self.has_same_keys(engine)).then_some(Self { as_of, ..self })
    }

    /// Returns whether a row is routine, and tracks the oldest dedupe row.
    fn add_routine(&mut self, filter: &Filter, key: &[u8], value: &[u8]) -> bool {
        let Some((_, kind, _)) = row_keys::parse(key) else { return false };
        let Ok((_, bytes)) = cell::peek(key, value) else { return false };
        if bytes.is_empty() || !ROUTINE_KINDS.contains(&kind) {
            return false;
        }
        if kind == Kind::Dedupe {
            let Some(entry) = filter.decode::<DedupeRow>(key, bytes) else { return false };
            self.oldest_dedupe_ms =
                Some(entry.ts_ms.min(self.oldest_dedupe_ms.unwrap_or(u64::MAX)));
        }
        kind != Kind::Change
            || filter.decode::<ChangeRow>(key, bytes).is_some_and(|it| is_addition(&it))
    }

    fn has_same_keys(&self, engine: &Engine) -> bool {
        let record = key_record_key(self.zone);
        let is_other = |key: &[u8], _: &[u8]| Ok(key != record);
        engine.all_written_since(self.as_of, self.zone, Table::Lease, is_other) == Ok(true)
    }
}

fn path(engine: &Engine, zone: ZoneId) -> PathBuf {
    engine.path.join(format!("purged-z{}", zone.0))
}

fn is_only_version(engine: &Engine, engine_key: &[u8]) -> Result<bool, ReplicaError> {
    if !versions::is_versioned(Table::Projection, engine_key) {
        return Ok(true);
    }
    let key = versions::cell_key(Table::Projection, engine_key);
    let [first, last] = versions::bounds(key);
    for row in engine.table(Table::Projection).range(first..=last) {
        let found = row.key().map_err(damaged)?;
        // The versions of a key precede those of longer keys.
        if *found != *engine_key {
            return Ok(versions::cell_key(Table::Projection, &found) != key);
        }
    }
    Ok(true)
}
