//! The projected rows as a store would hold them: for each ID, the row with the highest stamp.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use hearth_conversation::dedupe::DedupeEntry;
use hearth_conversation::log::LogFrame;
use hearth_conversation::projection::{
    ChangeContent, ChangeEntry, ChangeRow, ClusteringKey, DedupeRow, Kind, MessageRow, RowId,
    StampedRow, project,
};
use hearth_conversation::sequencer::LoadedConversation;
use wire::change::{Change, Recorded};
use wire::{ClientMsgId, Position};
use xxhash_rust::xxh3::xxh3_64;

/// A log frame with its rows and fingerprint precomputed.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) log: LogFrame,
    rows: Vec<Cell>,
    fingerprint: u64,
}

#[derive(Clone, Debug)]
struct Cell {
    row: StampedRow,
    fingerprint: u64,
}

impl Frame {
    /// With `by_position`, a mutant stamps the rows with the frame's log position.
    pub(super) fn new(log: LogFrame, by_position: bool) -> Rc<Self> {
        let cell = |mut row: StampedRow| {
            if by_position {
                row.stamp = log.at();
            }
            let fingerprint = xxh3_64(format!("{row:?}").as_bytes());
            Cell { row, fingerprint }
        };
        let rows = project(&log).into_iter().map(cell).collect();
        let fingerprint = xxh3_64(&log.to_bytes());
        Rc::new(Self { log, rows, fingerprint })
    }

    /// Returns the frame's change. Every frame in this model has exactly one.
    pub(super) fn change(&self) -> &Change {
        &self.log.changes[0]
    }
}

impl Hash for Frame {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    cells: BTreeMap<RowId, Cell>,
    fingerprint: u64,
}

impl Hash for Table {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl Table {
    pub(super) fn from_frames<'a>(frames: impl IntoIterator<Item = &'a Rc<Frame>>) -> Self {
        let mut table = Self::default();
        frames.into_iter().for_each(|frame| table.project(frame));
        table
    }

    pub(super) fn project(&mut self, frame: &Frame) {
        frame.rows.iter().for_each(|cell| self.write(cell));
    }

    /// Projects only the dedupe rows, which may be replicated before the log rows.
    pub(super) fn project_sends(&mut self, frame: &Frame) {
        frame
            .rows
            .iter()
            .filter(|cell| cell.row.id.kind == Kind::Dedupe)
            .for_each(|cell| self.write(cell));
    }

    fn write(&mut self, cell: &Cell) {
        let existing = self.cells.get(&cell.row.id);
        if existing.is_some_and(|existing| existing.row.stamp > cell.row.stamp) {
            return;
        }
        self.fingerprint ^= cell.fingerprint ^ existing.map_or(0, |existing| existing.fingerprint);
        self.cells.insert(cell.row.id.clone(), cell.clone());
    }

    pub(super) fn load(&self) -> LoadedConversation {
        let mut loaded = LoadedConversation::default();
        for cell in self.cells.values() {
            loaded.add(cell.row.id.kind, &cell.row.value).expect("this version wrote the row");
        }
        loaded
    }

    /// Returns the projected changes in order, with their log positions.
    pub(super) fn changes(&self) -> Vec<(Position, Recorded)> {
        let entries = self.cells.values().filter_map(|cell| cell.row.read::<ChangeRow>());
        let resolve = |entry: ChangeEntry| match entry.content {
            ChangeContent::Change(change) => (entry.at, *change),
            ChangeContent::Message(seq) => (entry.at, self.message(seq)),
            // This model has no edits.
            ChangeContent::Revised(_, change) => (entry.at, *change),
        };
        entries.map(resolve).collect()
    }

    fn message(&self, seq: u64) -> Recorded {
        let key = ClusteringKey::Number(seq);
        let is_match = |cell: &&Cell| (cell.row.id.kind, &cell.row.id.key) == (Kind::Message, &key);
        let found = self
            .cells
            .values()
            .find(is_match)
            .expect("a message is projected together with its change");
        found.row.read::<MessageRow>().expect("this version wrote the row")
    }

    pub(super) fn dedupe_entry(&self, client_msg_id: &ClientMsgId) -> Option<DedupeEntry> {
        let key = ClusteringKey::Send(client_msg_id.clone());
        let cell = self.cells.values().find(|cell| cell.row.id.key == key)?;
        cell.row.read::<DedupeRow>()
    }

    /// Returns whether both tables have the same rows, by comparing fingerprints.
    pub(super) fn same_rows(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}
