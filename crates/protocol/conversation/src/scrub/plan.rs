//! Collects the writes of one step and advances the cursor.

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::change::{Change, Recorded, RowWrite, Scrubbed, StreamPosition};
use wire::command::ScrubTarget;
use wire::limits::LOG_FRAME_BYTES;
use wire::{Epoch, Position, UserId};

use super::{Cursor, Horizon, PAGE_ROWS, Page, Pass, Scrub, Stage};
use crate::moving::DecisionContext;
use crate::projection::{Projection, RowId, StampedRow};
use crate::shard::Starts;

/// A step ends with the change or row at which its writes reach this size.
const STEP_BYTES: usize = LOG_FRAME_BYTES * 3 / 4;

/// The state of the conversation at its head, which may be ahead of the [`Horizon`].
pub(crate) trait CurrentState {
    fn has_member(&self, user: &UserId) -> bool;

    /// Returns whether the user's current membership includes this message.
    fn has_member_since(&self, user: &UserId, seq: u64) -> bool;

    /// Returns whether a row with this stamp comes from the lost side of a fork.
    fn is_abandoned(&self, stamp: Position, starts: &Starts) -> bool;

    /// Returns the position of the last write or deletion of a table key.
    fn last_write(&self, key: &str) -> Option<StreamPosition>;
}

/// A step that is being decided.
pub(crate) struct Plan<'a> {
    pub(super) state: &'a dyn CurrentState,
    pub(super) scrub: &'a Scrub,
    pub(super) horizon: &'a Horizon,
    pub(super) page: &'a Page,
    pub(super) context: DecisionContext<'a>,
    pub(super) cursor: Cursor,
    pub(super) anonymized: Vec<(u64, u32)>,
    rows: BTreeMap<RowId, RowWrite>,
    /// The rewritten messages by `ver`.
    messages: BTreeMap<u64, Recorded>,
    bytes: usize,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        state: &'a dyn CurrentState,
        scrub: &'a Scrub,
        horizon: &'a Horizon,
        page: &'a Page,
        context: DecisionContext<'a>,
    ) -> Self {
        let (cursor, anonymized) = (scrub.cursor.clone(), Vec::new());
        let (rows, messages) = (BTreeMap::new(), BTreeMap::new());
        Self { state, scrub, horizon, page, context, cursor, anonymized, rows, messages, bytes: 0 }
    }

    /// Returns the event to commit, if any, and the next cursor unless the scrub is complete.
    pub(crate) fn decide(mut self) -> (Option<Scrubbed>, Option<Cursor>) {
        let is_lookup = self.start_lookup();
        self.cursor.stage = match self.scrub.cursor.stage {
            Stage::Changes(_) => match self.walk_changes() {
                Some(after) => Stage::Changes(after),
                None => self.end_changes(),
            },
            Stage::Revocations(_) => self.walk_changes().map_or(FIRST_ROWS, Stage::Revocations),
            Stage::Rows { pass, query, .. } => {
                self.walk_rows(pass, query).unwrap_or_else(|| self.end_rows(pass))
            }
            Stage::Confirm => Stage::Confirm,
        };
        let is_complete = self.cursor.stage == Stage::Confirm
            && self.cursor.required_ver <= self.horizon.ver
            && !self.cursor.selection.is_outdated;
        let scrubbed = Scrubbed {
            user: self.scrub.user().cloned(),
            messages: self.messages.into_values().collect(),
            rows: self.rows.into_values().collect(),
            anonymized: self.anonymized,
            ..Scrubbed::default()
        };
        ((self.bytes > 0 || is_lookup).then_some(scrubbed), (!is_complete).then_some(self.cursor))
    }

    /// Returns the `ver` after which to continue, or `None` after the last change.
    fn walk_changes(&mut self) -> Option<u64> {
        let (mut after, _) = self.scrub.changes();
        for entry in &self.page.entries {
            if self.bytes >= STEP_BYTES {
                break;
            }
            self.forget_change(entry);
            after += 1;
        }
        (self.scrub.skip_from(after) < self.scrub.last_ver()).then_some(after)
    }

    fn end_changes(&mut self) -> Stage {
        self.cursor.selection.walked = Epoch(0);
        // A replay stops at a change whose message is missing.
        let removes_messages =
            self.cursor.expired_seq.is_some() || self.scrub.target == ScrubTarget::Everything;
        if removes_messages || self.cursor.deferred_ver.is_some() {
            self.require_head();
        }
        self.cursor.deferred_ver.map_or(FIRST_ROWS, |ver| Stage::Revocations(ver - 1))
    }

    fn end_rows(&mut self, pass: Pass) -> Stage {
        match pass {
            Pass::Lookup => Stage::Changes(0),
            Pass::Content if self.scrub.has_query(Pass::Index, 0) => Stage::first(Pass::Index),
            Pass::Content | Pass::Index => {
                self.require_head();
                Stage::Confirm
            }
        }
    }

    /// Makes the next step wait until every region has this one.
    fn require_head(&mut self) {
        self.cursor.required_ver = self.scrub.head_ver + u64::from(self.bytes > 0);
    }

    /// Returns where to continue, or `None` after the last query.
    fn walk_rows(&mut self, pass: Pass, mut query: usize) -> Option<Stage> {
        for (read, rows) in self.scrub.queries().iter().zip(&self.page.rows) {
            let is_paged = read.is_paged();
            for (index, row) in rows.iter().enumerate() {
                match pass {
                    Pass::Lookup => self.select(row),
                    Pass::Content | Pass::Index => self.forget_row(row),
                }
                if self.bytes >= STEP_BYTES || (is_paged && index + 1 == PAGE_ROWS) {
                    let from = [row.id.key.to_bytes(), vec![0]].concat();
                    return Some(Stage::Rows { pass, query, from });
                }
            }
            query += 1;
        }
        self.scrub.has_query(pass, query).then(|| Stage::Rows { pass, query, from: Vec::new() })
    }

    pub(super) fn put<T: Projection>(&mut self, row: &T) {
        let StampedRow { id, value, .. } = StampedRow::new(row, Position::default());
        self.write(id, Some(value), None);
    }

    pub(super) fn remove(&mut self, id: RowId) {
        self.write(id, None, None);
    }

    pub(super) fn write(&mut self, id: RowId, value: Option<Bytes>, up_to: Option<Position>) {
        let write = RowWrite { value, up_to, ..id.removal() };
        self.bytes += wire::codec::size(&write);
        self.rows.insert(id, write);
    }

    pub(super) fn put_message(&mut self, sent: Change) {
        let sent = Recorded::from(sent);
        self.bytes += sent.bytes().len();
        self.messages.insert(sent.ver, sent);
    }
}

const FIRST_ROWS: Stage = Stage::Rows { pass: Pass::Content, query: 0, from: Vec::new() };
