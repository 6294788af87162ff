//! Reads every intact cell of a database that fjall cannot open, and finds out what is missing.
//! Each cell has its own checksum and stamp, so neither the structure of the files nor the order of
//! reading matters. This module only reads.

mod blocks;

use std::ops::RangeInclusive;
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use wire::ZoneId;

use super::commit::{self, Commit};
use super::journal::{self, Item, Journal};
use super::{tables, versions};
use crate::cell::{self, Cell, Table};

/// The longest range in which a flipped bit is located. The cost grows with its square, and is
/// about a second at this size.
const CORRECTABLE_BYTES_MAX: usize = 40 * 1024;
/// fjall numbers its keyspaces from 1, in the order in which `Engine::open` creates them.
const COMMIT_KEYSPACE: u64 = Table::ALL.len() as u64 + 1;
const ALL_ZONES: RangeInclusive<ZoneId> = ZoneId(0)..=ZoneId(u16::MAX);

/// The readable contents of a database.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The journals, with all intact batches counted as their commits.
    pub(super) journals: Vec<Journal>,
    /// The highest commit number found, or 0 if there is none.
    pub(super) last_commit: u64,
    /// The zones whose rows may have been in each unreadable part of a table file.
    pub(super) holes: Vec<RangeInclusive<ZoneId>>,
}

/// Passes the intact cells to `sink`, one file at a time.
pub(super) fn read(
    database: &Path,
    mut sink: impl FnMut(Vec<Cell>) -> io::Result<()>,
) -> io::Result<Survey> {
    let mut survey = Survey::default();
    if !database.try_exists()? {
        return Ok(survey);
    }
    for keyspace in 1..=COMMIT_KEYSPACE {
        let (files, is_complete) = tables::files(database, keyspace)?;
        let mut holes = Vec::from_iter((!is_complete).then_some(ALL_ZONES));
        for file in files {
            let items = blocks::read(&mut fs::read(file)?, keyspace, &mut holes);
            sink(survey.cells(items))?;
        }
        if keyspace != COMMIT_KEYSPACE {
            survey.holes.append(&mut holes);
        }
    }
    for found in journal::read_all(database)? {
        let mut bytes = fs::read(&found.path)?;
        if found.damage.is_some() {
            let batch = journal::damaged_range(&bytes, found.valid_end);
            correct_bit(&mut bytes[batch], journal::is_one_batch);
        }
        sink(survey.cells(journal::rescue_bytes(&bytes, 0, is_intact)))?;
        let mut journal = journal::parse(found.path, &bytes);
        // Without an earlier commit, the numbers would not show that the first batch is missing.
        if !journal.commits.is_empty() {
            journal.commits.append(&mut journal.after_damage);
        }
        survey.journals.push(journal);
    }
    Ok(survey)
}

impl Survey {
    /// Returns whether the journals go back to the creation of the database. Unless they lack a
    /// commit, the table files then contain nothing else.
    pub(super) fn has_first_journal(&self) -> bool {
        self.journals.first().is_some_and(|it| it.path.ends_with("0.jnl") && !it.commits.is_empty())
    }

    fn cells(&mut self, items: Vec<Item>) -> Vec<Cell> {
        let records = items.iter().filter(|item| item.key == commit::KEY);
        let numbers = records.filter_map(|item| Some(Commit::from_bytes(&item.value)?.number));
        self.last_commit = numbers.fold(self.last_commit, u64::max);
        items.into_iter().filter_map(as_cell).collect()
    }
}

fn is_intact(key: &[u8], value: &[u8]) -> bool {
    if key == commit::KEY {
        return Commit::from_bytes(value).is_some();
    }
    cell::peek(key, value).is_ok()
        || cell::peek(versions::cell_key(Table::Projection, key), value).is_ok()
}

fn as_cell(item: Item) -> Option<Cell> {
    let table = Table::ALL.into_iter().find(|&table| table as u64 + 1 == item.keyspace)?;
    let key = Bytes::copy_from_slice(versions::cell_key(table, &item.key));
    cell::peek(&key, &item.value).ok()?;
    Some(Cell { table, key, value: item.value.into() })
}

/// Restores a single flipped bit by trying each one against a checksum. Returns whether the bytes
/// are valid now.
fn correct_bit(bytes: &mut [u8], is_valid: impl Fn(&[u8]) -> bool) -> bool {
    if bytes.len() > CORRECTABLE_BYTES_MAX {
        return false;
    }
    for bit in 0..8 * bytes.len() {
        bytes[bit / 8] ^= 1 << (bit % 8);
        if is_valid(bytes) {
            return true;
        }
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    false
}
