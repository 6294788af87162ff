//! Determines whether a database has anything for a purge to remove.
//!
//! A new database has nothing to remove, and a rewrite that leaves only live data of a zone records
//! that in the copy. The next purge examines every cell that was written since. It skips the rewrite
//! only if all of them come from receipts and from [additions](is_addition). Anything else,
//! including anything unknown, needs a rewrite.
//!
//! An expired dedupe row waits for the next rewrite. A scrub cannot find one whose change was lost,
//! so every rewrite is repeated once the dedupe rows that it kept have expired.

use std::iter::Peekable;
use std::path::PathBuf;

use conversation::projection::{ChangeRow, Kind};
use fjall::{Guard, Slice};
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
    /// The time of the last rewrite for this zone.
    rewritten_ms: Option<u64>,
    /// The sum of the epochs of the logs when all frames were last checked for void ones.
    epochs: Option<u128>,
}

impl Purged {
    /// Returns the record for the cells that `filter` has kept, unless more must be removed later.
    pub(super) fn new(filter: &Filter, as_of: Seqno) -> Option<Self> {
        // Unless all replicas have converged, one that missed a deletion could look purged later.
        (filter.drops_removals && !filter.has_remains).then_some(Self {
            zone: filter.request.zone,
            as_of,
            rewritten_ms: Some(filter.request.expiry_ms),
            epochs: None,
        })
    }

    pub(super) fn load(engine: &Engine, zone: ZoneId) -> Option<Self> {
        let empty = Self { zone, as_of: Seqno::default(), rewritten_ms: None, epochs: None };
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
        if last.rewritten_ms.is_some_and(|ms| filter.request.expiry_ms.abs_diff(ms) > DEDUPE_MS) {
            return None;
        }
        let now = last.advance(engine, filter)?;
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
    fn advance(self, engine: &Engine, filter: &Filter) -> Option<Self> {
        let Self { zone, as_of: since, .. } = self;
        let as_of = engine.seqno();
        let mut cursor = Cursor { engine, keys: None };
        let accept = |key: &[u8], value: &[u8]| {
            match routine_kind(filter, versions::cell_key(Table::Projection, key), value) {
                None => Ok(false),
                // Only a scrub clears a fingerprint, and its own change is not routine.
                Some(Kind::Dedupe) => Ok(true),
                Some(_) => cursor.is_only_version(key),
            }
        };
        let is_routine = engine.all_written_since(since, zone, Table::Projection, accept).ok()?;
        (is_routine && self.has_same_keys(engine)).then_some(Self { as_of, ..self })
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

/// Returns the kind of a row, or `None` if the row is not routine.
fn routine_kind(filter: &Filter, key: &[u8], value: &[u8]) -> Option<Kind> {
    let (_, kind, _) = row_keys::parse(key)?;
    let (_, bytes) = cell::peek(key, value).ok()?;
    let is_routine = !bytes.is_empty()
        && ROUTINE_KINDS.contains(&kind)
        && (kind != Kind::Change || is_addition(&filter.decode::<ChangeRow>(key, bytes)?));
    is_routine.then_some(kind)
}

type Keys = Peekable<Box<dyn Iterator<Item = fjall::Result<Slice>>>>;

/// A position among the engine keys of all rows, so that consecutive rows share one seek.
struct Cursor<'a> {
    engine: &'a Engine,
    /// Never between two versions of a row.
    keys: Option<Keys>,
}

impl Cursor<'_> {
    fn is_only_version(&mut self, engine_key: &[u8]) -> Result<bool, ReplicaError> {
        if !versions::is_versioned(Table::Projection, engine_key) {
            return Ok(true);
        }
        let key = versions::cell_key(Table::Projection, engine_key);
        let is_this =
            |next: &fjall::Result<Slice>| next.as_ref().is_ok_and(|it| **it == *engine_key);
        self.keys.take_if(|keys| !keys.peek().is_some_and(is_this));
        let mut keys = self.keys.take().unwrap_or_else(|| self.seek(key));
        keys.next_if(is_this);
        keys.next_if(Result::is_err).transpose().map_err(damaged)?;
        // The versions of a key precede those of longer keys.
        if let Some(Ok(next)) = keys.peek()
            && versions::cell_key(Table::Projection, next) == key
        {
            return Ok(false);
        }
        self.keys = Some(keys);
        Ok(true)
    }

    fn seek(&self, key: &[u8]) -> Keys {
        let rows = self.engine.table(Table::Projection).range(key.to_vec()..);
        let keys: Box<dyn Iterator<Item = _>> = Box::new(rows.map(Guard::key));
        keys.peekable()
    }
}
