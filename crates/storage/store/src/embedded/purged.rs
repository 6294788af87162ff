//! Determines whether a database has anything for a purge to remove.
//!
//! A rewrite that leaves only live rows of a zone records that in the new database. The next purge
//! examines every cell that was written since. It skips the rewrite only if all of them come from
//! new messages and receipts, which hide nothing: their frames and the rows that they replace
//! contain only copies of live data. Anything else, including anything unknown, needs a rewrite.

use std::path::PathBuf;

use conversation::projection::{ChangeContent, ChangeRow, Kind};
use serde::{Deserialize, Serialize};
use wire::ZoneId;
use wire::change::{Event, UserEvent};
use wire::limits::DEDUPE_MS;

use super::engine::{Engine, Seqno, damaged};
use super::{hint, versions};
use crate::cell::{self, Table, key_record_key, zone_range};
use crate::purge::{Filter, Kept};
use crate::quorum::ReplicaError;
use crate::row_keys;

/// The rows that new messages, receipts and the purge itself write.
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
];

/// States that a database held nothing to remove from a zone.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Purged {
    zone: ZoneId,
    /// The last commit that this covers.
    pub(super) as_of: Seqno,
    oldest_dedupe_ms: Option<u64>,
    /// The sums of the epochs and slots at which the logs ended.
    epochs: u128,
    slots: u128,
}

impl Purged {
    /// Returns the record for the cells that `filter` has kept, unless more must be removed later.
    pub(super) fn new(filter: &Filter, as_of: Seqno) -> Option<Self> {
        let ends = || filter.request.logs.iter().map(|log| log.end);
        // Unless all replicas have converged, one that missed a deletion could look purged later.
        (filter.drops_removals && !filter.kept.has_remains).then(|| Self {
            zone: filter.request.zone,
            as_of,
            oldest_dedupe_ms: filter.kept.oldest_dedupe_ms,
            epochs: ends().map(|end| u128::from(end.epoch.0)).sum(),
            slots: ends().map(|end| u128::from(end.slot.0)).sum(),
        })
    }

    pub(super) fn load(engine: &Engine, zone: ZoneId) -> Option<Self> {
        let found: Self = hint::read(&path(engine, zone))?;
        (found.zone == zone && found.as_of <= engine.seqno()).then_some(found)
    }

    /// The commit `as_of` must be in the high-water file, so that its number is never reused.
    pub(super) fn save(&self, engine: &Engine) {
        hint::write(&path(engine, self.zone), self);
    }

    /// Returns a current record if there is still nothing to remove.
    pub(super) fn renew(engine: &Engine, filter: &mut Filter) -> Option<Self> {
        let last = Self::load(engine, filter.request.zone)?;
        let as_of = engine.seqno();
        let is_expired = |ts_ms| filter.request.now_ms.saturating_sub(ts_ms) > DEDUPE_MS;
        if last.oldest_dedupe_ms.is_some_and(is_expired) || !last.has_same_keys(engine) {
            return None;
        }
        let (from, to) = zone_range(last.zone);
        let mut frames = engine.raw_rows(Table::Log, &from, &to);
        if !frames.all(|row| row.is_ok_and(|(key, value)| filter.keeps(Table::Log, &key, &value))) {
            return None;
        }
        // The frames that remain are judged by their rows, now or in the next purge.
        filter.kept = Kept { has_remains: false, oldest_dedupe_ms: last.oldest_dedupe_ms };
        let accept = |key: &[u8], value: &[u8]| {
            let cell_key = versions::cell_key(Table::Projection, key);
            Ok(is_routine(filter, cell_key, value) && is_only_version(engine, key)?)
        };
        if engine.all_written_since(last.as_of, last.zone, Table::Projection, accept) != Ok(true) {
            return None;
        }
        // A replaced owner may have left frames without rows in the part that has been trimmed.
        Self::new(filter, as_of).filter(|now| now.epochs == last.epochs || now.slots == last.slots)
    }

    /// Returns whether no frame, row or key of the zone has been written since.
    pub(super) fn is_untouched(&self, engine: &Engine) -> bool {
        // An empty value deletes a trimmed frame.
        let is_untouched = |table| {
            engine.all_written_since(self.as_of, self.zone, table, |_, value| Ok(value.is_empty()))
        };
        is_untouched(Table::Log) == Ok(true)
            && is_untouched(Table::Projection) == Ok(true)
            && self.has_same_keys(engine)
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

fn is_routine(filter: &mut Filter, key: &[u8], value: &[u8]) -> bool {
    let Some((_, kind, _)) = row_keys::parse(key) else { return false };
    let Ok((_, bytes)) = cell::peek(key, value) else { return false };
    if bytes.is_empty() || !ROUTINE_KINDS.contains(&kind) {
        return false;
    }
    if kind != Kind::Change {
        return filter.keeps(Table::Projection, key, value);
    }
    filter.decode::<ChangeRow>(key, bytes).is_some_and(|entry| match entry.content {
        ChangeContent::Message(_) => true,
        ChangeContent::Revised(..) => false,
        ChangeContent::Change(change) => matches!(
            change.event,
            Event::User(
                UserEvent::Active(_) | UserEvent::Mentioned(_) | UserEvent::ThreadChanged(_)
            )
        ),
    })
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
