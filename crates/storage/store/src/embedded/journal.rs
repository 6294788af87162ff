//! Reads fjall's journals before fjall opens them, without modifying them.
//!
//! fjall's recovery silently truncates a journal at the first entry that it cannot read. This
//! reader can detect what is missing. It parses fjall's format 3 (`fjall 3.1`), as identified by
//! the `version` file:
//!
//! ```text
//! batch := 1, items u32, seqno u64;  item*;  3, xxh3-64 of the item bytes, "FJL\3"        (integers little endian)
//! item  := 2, value type u8, compression u8, keyspace u64, key length u16, length u32, length on disk u32, key, value
//! ```
//!
//! The file is preallocated, so zeros follow the last batch. Every batch that this store writes
//! ends with a [`Commit`] record.

use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use xxhash_rust::xxh3::xxh3_64;

use super::commit::{Commit, KEY};

const BATCH_HEAD: usize = 13;
const ITEM_HEAD: usize = 21;
const BATCH_END: usize = 13;
const MAGIC: &[u8; 4] = b"FJL\x03";
const SECTOR_BYTES: usize = 512;
const READ_BYTES: u64 = 256 * 1024;
/// Longer than the runs of zeros in headers, keys and stamps.
const UNWRITTEN_BYTES_MIN: usize = 32;
const TRUNCATED: &str = "truncated batch";

/// A key and value read from a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) keyspace: u64,
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
}

/// One journal file.
#[derive(Debug)]
pub(super) struct Journal {
    pub(super) path: PathBuf,
    /// The commits of the intact batches at the start of the file, in order.
    pub(super) commits: Vec<Commit>,
    /// Byte offset at which the last of those batches ends.
    pub(super) valid_end: u64,
    /// Description of the damage at `valid_end`, or `None` if only zeros follow.
    pub(super) damage: Option<&'static str>,
    /// Number of bytes from `valid_end` to the last non-zero byte.
    pub(super) damaged_bytes: u64,
    /// The commits of the intact batches after the damage.
    pub(super) after_damage: Vec<Commit>,
}

/// Reads all journals of a database, oldest first.
pub(super) fn read_all(database: &Path) -> io::Result<Vec<Journal>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(database)? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "jnl")
            && let Some(number) =
                path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok())
        {
            files.push((number, path));
        }
    }
    files.sort();
    files.into_iter().map(|(_, path)| read(path)).collect()
}

fn read(path: PathBuf) -> io::Result<Journal> {
    if let Some(journal) = read_intact(&path)? {
        return Ok(journal);
    }
    let bytes = fs::read(&path)?;
    Ok(parse(path, &bytes))
}

/// Reads a journal without holding all of it in memory. Returns `None` if it is damaged.
fn read_intact(path: &Path) -> io::Result<Option<Journal>> {
    let file = fs::File::open(path)?;
    let mut journal = parse(path.into(), &[]);
    let mut unparsed = Vec::new();
    let mut seqno = None;
    let mut has_ended = false;
    while (&file).take(READ_BYTES).read_to_end(&mut unparsed)? > 0 {
        let mut offset = 0;
        while !has_ended {
            match batch(&unparsed, offset) {
                Ok(batch) if Some(batch.seqno) > seqno => {
                    seqno = Some(batch.seqno);
                    journal.commits.push(batch.commit);
                    offset = batch.end;
                }
                Err(TRUNCATED) => break,
                Ok(_) | Err(_) => has_ended = true,
            }
        }
        journal.valid_end += offset as u64;
        unparsed.drain(..offset);
        if has_ended {
            if !without_zeros(&unparsed).is_empty() {
                return Ok(None);
            }
            unparsed.clear();
        }
    }
    Ok(unparsed.is_empty().then_some(journal))
}

/// Parses the content of a journal file.
pub(super) fn parse(path: PathBuf, bytes: &[u8]) -> Journal {
    let bytes = without_zeros(bytes);
    let mut commits = Vec::new();
    let mut offset = 0;
    let mut seqno = None;
    let damage = loop {
        if offset >= bytes.len() {
            break None;
        }
        match batch(bytes, offset) {
            Ok(batch) if seqno.is_some_and(|before| batch.seqno <= before) => {
                break Some("out-of-order batch");
            }
            Ok(batch) => {
                seqno = Some(batch.seqno);
                commits.push(batch.commit);
                offset = batch.end;
            }
            Err(reason) => break Some(reason),
        }
    };
    let after_damage = if damage.is_some() {
        intact_batches_from(bytes, offset).map(|batch| batch.commit).collect()
    } else {
        Vec::new()
    };
    let damaged_bytes = (bytes.len() - offset.min(bytes.len())) as u64;
    Journal { path, commits, valid_end: offset as u64, damage, damaged_bytes, after_damage }
}

/// Returns the items after `valid_end` that pass the `is_valid` check on their own checksum,
/// whether their batch is intact or not.
pub(super) fn rescue_bytes(
    bytes: &[u8],
    valid_end: u64,
    is_valid: impl Fn(&[u8], &[u8]) -> bool,
) -> Vec<Item> {
    let bytes = without_zeros(bytes);
    let mut items = Vec::new();
    let mut offset = usize::try_from(valid_end).unwrap_or(usize::MAX);
    while offset < bytes.len() {
        match item(bytes, offset) {
            Ok((found, end))
                if is_valid(&bytes[found.key.clone()], &bytes[found.value.clone()]) =>
            {
                items.push(found.to_item(bytes));
                offset = end;
            }
            // A batch header, a batch trailer or damage. An item may start at the next byte.
            _ => offset += 1,
        }
    }
    items
}

/// Returns the range from `valid_end` to the next intact batch, or to the end of the data.
pub(super) fn damaged_range(bytes: &[u8], valid_end: u64) -> Range<usize> {
    let bytes = without_zeros(bytes);
    let start = usize::try_from(valid_end).unwrap_or(usize::MAX).min(bytes.len());
    start..intact_batches_from(bytes, start).next().map_or(bytes.len(), |batch| batch.start)
}

/// Returns whether an interrupted write explains the damage at `valid_end`, as in etcd's WAL. Such a
/// batch ends early, or has a sector that still ends with its preallocated zeros.
pub(super) fn is_torn(bytes: &[u8], valid_end: u64) -> bool {
    let bytes = without_zeros(bytes);
    let start = usize::try_from(valid_end).unwrap_or(usize::MAX).min(bytes.len());
    let record = bytes[start..].windows(KEY.len()).position(|it| it == KEY);
    let trailer = KEY.len() + Commit::default().to_bytes().len() + BATCH_END;
    let end = record.map_or(usize::MAX, |offset| start + offset + trailer);
    if end > bytes.len() && batch(bytes, start).err() == Some(TRUNCATED) {
        return true;
    }
    let last = end.saturating_add(SECTOR_BYTES - 1).min(bytes.len());
    ((start + 1).next_multiple_of(SECTOR_BYTES)..=last).step_by(SECTOR_BYTES).any(|boundary| {
        let from = (boundary - UNWRITTEN_BYTES_MIN).max(start);
        from < end && bytes[from..boundary].iter().all(|&byte| byte == 0)
    })
}

/// Returns whether the bytes are exactly one intact batch.
pub(super) fn is_one_batch(bytes: &[u8]) -> bool {
    let end = bytes.len().saturating_sub(BATCH_END);
    // The checksum is compared first, because that is much faster than parsing.
    bytes.get(BATCH_HEAD..end).is_some_and(|items| xxh3_64(items) == u64_at(bytes, end + 1))
        && batch(bytes, 0).is_ok()
}

/// Strips the trailing zeros. Every batch ends with a non-zero byte.
fn without_zeros(mut bytes: &[u8]) -> &[u8] {
    // Most of a new journal is zeros, and comparing whole pages is much faster.
    while let Some(rest) = bytes.strip_suffix(&[0; 4096]) {
        bytes = rest;
    }
    &bytes[..bytes.iter().rposition(|&b| b != 0).map_or(0, |last| last + 1)]
}

struct Batch {
    seqno: u64,
    commit: Commit,
    start: usize,
    end: usize,
}

struct ItemRanges {
    keyspace: u64,
    key: Range<usize>,
    value: Range<usize>,
}

impl ItemRanges {
    fn to_item(&self, bytes: &[u8]) -> Item {
        Item {
            keyspace: self.keyspace,
            key: bytes[self.key.clone()].into(),
            value: bytes[self.value.clone()].into(),
        }
    }
}

fn batch(bytes: &[u8], offset: usize) -> Result<Batch, &'static str> {
    let head = bytes.get(offset..offset + BATCH_HEAD).ok_or(TRUNCATED)?;
    if head[0] != 1 {
        return Err("invalid batch header");
    }
    let count = u32_at(head, 1);
    let seqno = u64_at(head, 5);
    let first = offset + BATCH_HEAD;
    let mut end = first;
    let mut last = None;
    for _ in 0..count {
        let (ranges, after) = item(bytes, end)?;
        last = Some(ranges);
        end = after;
    }
    let tail = bytes.get(end..end + BATCH_END).ok_or(TRUNCATED)?;
    if tail[0] != 3 || &tail[9..] != MAGIC {
        return Err("missing batch trailer");
    }
    if u64_at(tail, 1) != xxh3_64(&bytes[first..end]) {
        return Err("batch checksum mismatch");
    }
    let last = last.ok_or("empty batch")?;
    if &bytes[last.key.clone()] != KEY {
        return Err("batch without a commit record");
    }
    let commit = Commit::from_bytes(&bytes[last.value]).ok_or("batch without a commit record")?;
    Ok(Batch { seqno, commit, start: offset, end: end + BATCH_END })
}

fn item(bytes: &[u8], offset: usize) -> Result<(ItemRanges, usize), &'static str> {
    let head = bytes.get(offset..offset + ITEM_HEAD).ok_or(TRUNCATED)?;
    if head[0] != 2 || head[1] > 4 || head[2] != 0 {
        return Err("invalid item header");
    }
    let (key, value, on_disk) = (u16_at(head, 11) as usize, u32_at(head, 13), u32_at(head, 17));
    if value != on_disk {
        return Err("item with inconsistent lengths");
    }
    let key = offset + ITEM_HEAD..offset + ITEM_HEAD + key;
    let value = key.end..key.end + value as usize;
    if value.end > bytes.len() {
        return Err(TRUNCATED);
    }
    let end = value.end;
    Ok((ItemRanges { keyspace: u64_at(head, 3), key, value }, end))
}

/// Returns the intact batches at or after offset `from`.
fn intact_batches_from(bytes: &[u8], from: usize) -> impl Iterator<Item = Batch> + '_ {
    let mut offset = from;
    std::iter::from_fn(move || {
        loop {
            let start = offset + bytes.get(offset..)?.iter().position(|&b| b == 1)?;
            match batch(bytes, start) {
                Ok(batch) => {
                    offset = batch.end;
                    return Some(batch);
                }
                Err(_) => offset = start + 1,
            }
        }
    })
}

fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(bytes[offset..offset + 2].try_into().expect("two bytes"))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use proptest::prelude::*;
    use wire::{Epoch, Position, Slot};

    use super::super::engine::{Engine, Sizes};
    use super::*;
    use crate::cell::{self, Cell, Table};

    const COMMITS: u64 = 12;

    fn row(n: u64) -> Cell {
        let stamp = Position { epoch: Epoch(1), slot: Slot(n) };
        Cell::new(
            Table::Log,
            vec![0, 1, 2, n as u8],
            stamp,
            format!("row {n} of the log").as_bytes(),
        )
    }

    /// Writes twelve commits of two rows each, closes the database, and returns the path of its
    /// journal.
    fn write_journal(dir: &Path) -> PathBuf {
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 1 << 20 };
        let (engine, closed) = Engine::open(dir, sizes).unwrap();
        for number in 1..=COMMITS {
            let mut batch = engine.batch(3);
            for cell in [row(2 * number), row(2 * number + 1)] {
                batch.insert(&cell);
            }
            batch.commit(Commit { number, synced_before: number - 1 }, true).unwrap();
        }
        drop(engine);
        closed.wait_blocking(std::time::Duration::from_secs(10));
        dir.join("0.jnl")
    }

    fn numbers(commits: &[Commit]) -> Vec<u64> {
        commits.iter().map(|commit| commit.number).collect()
    }

    fn is_valid(key: &[u8], value: &[u8]) -> bool {
        cell::peek(key, value).is_ok()
    }

    #[test]
    fn a_fjall_journal_is_parsed_with_all_commit_numbers() {
        let dir = tempfile::tempdir().unwrap();
        write_journal(dir.path());
        let journals = read_all(dir.path()).unwrap();
        let [journal] = &journals[..] else { panic!("{journals:?}") };
        assert_eq!(numbers(&journal.commits), (1..=COMMITS).collect::<Vec<_>>());
        assert_eq!((journal.damage, journal.after_damage.len()), (None, 0));
        assert_eq!(
            rescue_bytes(&fs::read(&journal.path).unwrap(), 0, is_valid).len(),
            2 * COMMITS as usize
        );
    }

    #[test]
    fn commits_before_and_after_a_flipped_bit_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = write_journal(dir.path());
        let original = std::fs::read(&path).unwrap();
        let used = without_zeros(&original).to_vec();
        let copy = dir.path().join("damaged");
        // Cover every offset of one batch, and thus every kind of field in fjall's format.
        let batch_bytes = used.len() / COMMITS as usize;
        for offset in 3 * batch_bytes..4 * batch_bytes {
            let mut bytes = used.clone();
            bytes[offset] ^= 0x10;
            std::fs::write(&copy, &bytes).unwrap();
            let journal = read(copy.clone()).unwrap();
            let found = [numbers(&journal.commits), numbers(&journal.after_damage)].concat();
            assert!(journal.commits.len() >= 3 && found.is_sorted(), "byte {offset}: {journal:?}");
            // A flipped bit in a sequence number either breaks the order or is harmless.
            assert!(found.len() >= COMMITS as usize - 1, "byte {offset}: {found:?}");
            if journal.damage.is_some() {
                let saved = rescue_bytes(&bytes, journal.valid_end, is_valid).len();
                let remaining = 2 * (COMMITS as usize - journal.commits.len());
                assert!(saved + 1 >= remaining, "byte {offset}: {saved} of {remaining}");
            }
        }
    }

    #[test]
    fn a_journal_is_read_in_parts_up_to_its_last_byte() {
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 8 << 20 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        for number in 1..=COMMITS {
            let mut batch = engine.batch(2);
            batch.insert(&Cell { value: vec![0; number as usize * 50_000].into(), ..row(number) });
            batch.commit(Commit { number, synced_before: 0 }, false).unwrap();
        }
        drop(engine);
        let path = dir.path().join("0.jnl");
        let whole = parse(path.clone(), &fs::read(&path).unwrap());
        let parts = read_intact(&path).unwrap().unwrap();
        assert_eq!((parts.commits, parts.valid_end), (whole.commits, whole.valid_end));
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(&[1], whole.valid_end + 3 * READ_BYTES).unwrap();
        assert!(read_intact(&path).unwrap().is_none());
    }

    #[test]
    fn an_interrupted_write_is_distinguished_from_a_changed_byte() {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::read(write_journal(dir.path())).unwrap();
        let used = without_zeros(&file);
        let torn = |bytes: &[u8]| {
            let journal = parse(PathBuf::new(), bytes);
            journal.damage.map(|_| is_torn(bytes, journal.valid_end))
        };
        for offset in 0..used.len() {
            assert_ne!(torn(&used[..offset]), Some(false), "cut at {offset}");
            let mut bytes = used.to_vec();
            bytes[offset] ^= 0x10;
            assert_ne!(torn(&bytes), Some(true), "changed at {offset}");
        }
        let starts = intact_batches_from(used, 0).map(|batch| batch.start);
        for offset in starts.chain((0..used.len()).step_by(SECTOR_BYTES)) {
            let mut bytes = used.to_vec();
            bytes[offset..(offset + 1).next_multiple_of(SECTOR_BYTES).min(used.len())].fill(0);
            assert_ne!(torn(&bytes), Some(false), "unwritten from {offset}");
        }
    }

    /// Demonstrates why this reader exists. If this test fails, fjall has become stricter and the
    /// reader may no longer be needed.
    #[test]
    fn fjall_silently_drops_the_commits_after_a_flipped_bit() {
        let dir = tempfile::tempdir().unwrap();
        let path = write_journal(dir.path());
        let mut bytes = std::fs::read(&path).unwrap();
        let start_of_the_fourth =
            (0..3).fold(0, |offset, _| batch(&bytes, offset).ok().unwrap().end);
        bytes[start_of_the_fourth] ^= 0x10;
        std::fs::write(&path, &bytes).unwrap();
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 1 << 20 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        assert_eq!(engine.last_commit().unwrap().number, 3);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn garbage_never_panics_and_never_parses_as_a_commit(bytes in proptest::collection::vec(0..5u8, 0..400)) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("0.jnl");
            std::fs::write(&path, &bytes).unwrap();
            let journal = read(path.clone()).unwrap();
            prop_assert!(journal.commits.is_empty() && journal.after_damage.is_empty());
            prop_assert!(rescue_bytes(&bytes, 0, is_valid).is_empty());
        }
    }
}
