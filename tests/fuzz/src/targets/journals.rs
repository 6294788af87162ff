//! Journals and high-water files of the embedded store, as read from a damaged disk.

use self::embedded::{ParsedJournal, batch, high_water, item, read};

fuzz!(seeds(), |input| {
    let found = read(input);
    assert!(found.valid_end <= input.len() && found.rows <= input.len());
    assert_eq!(high_water(input), None, "a fuzzer cannot guess the checksum");
    // Use the input as the items of a batch with valid checksums. The commit after that batch must
    // still be found.
    let (first, next) = (batch(input, 1, 1), batch(b"", 0, 2));
    let ParsedJournal { commits, later, .. } = read(&[first, next].concat());
    assert_eq!([commits, later].concat().last(), Some(&2));
});

fn seeds() -> [Vec<u8>; 3] {
    let row = item(b"key", b"value");
    let whole = [batch(&row, 1, 1), batch(&row, 1, 2), batch(&row, 1, 3)].concat();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    [row, whole, damaged]
}

/// The store's file parsers, included by path because the whole store crate is slow to build.
#[path = "../../../../crates/storage/store/src/embedded"]
#[allow(dead_code, reason = "included from another crate")]
mod embedded {
    use std::path::PathBuf;

    use xxhash_rust::xxh3::xxh3_64;

    use self::commit::{Commit, KEY};

    mod commit;
    mod highwater;
    mod journal;

    /// The result of parsing a journal.
    pub(super) struct ParsedJournal {
        /// Numbers of the commits before the first damaged byte.
        pub(super) commits: Vec<u64>,
        /// Offset at which those commits end.
        pub(super) valid_end: usize,
        /// Numbers of the commits after the damage.
        pub(super) later: Vec<u64>,
        /// Number of rows that can be rescued after `valid_end`.
        pub(super) rows: usize,
    }

    pub(super) fn read(bytes: &[u8]) -> ParsedJournal {
        let journal = journal::parse(PathBuf::new(), bytes);
        let numbers = |commits: &[Commit]| commits.iter().map(|commit| commit.number).collect();
        ParsedJournal {
            commits: numbers(&journal.commits),
            valid_end: usize::try_from(journal.valid_end).expect("within the file"),
            later: numbers(&journal.after_damage),
            rows: journal::rescue_bytes(bytes, journal.valid_end, |_, _| true).len(),
        }
    }

    /// Returns the last synced commit recorded in one copy of the high-water file.
    pub(super) fn high_water(copy: &[u8]) -> Option<u64> {
        highwater::parse(copy).map(|mark| mark.synced)
    }

    /// Wraps `items` in a batch that ends with a commit. Computes the checksums, which a fuzzer
    /// cannot guess.
    pub(super) fn batch(items: &[u8], count: u32, number: u64) -> Vec<u8> {
        let commit = Commit { number, synced_before: number - 1 }.to_bytes();
        let items = [items, &item(KEY, &commit)].concat();
        let head = [&[1][..], &(count + 1).to_le_bytes(), &number.to_le_bytes()].concat();
        let end = [&[3][..], &xxh3_64(&items).to_le_bytes(), b"FJL\x03"].concat();
        [head, items, end].concat()
    }

    /// Encodes an item in the journal format.
    pub(super) fn item(key: &[u8], value: &[u8]) -> Vec<u8> {
        let key_length = u16::try_from(key.len()).expect("a short key").to_le_bytes();
        let length = u32::try_from(value.len()).expect("a short value").to_le_bytes();
        let keyspace = 7_u64.to_le_bytes();
        [&[2, 0, 0][..], &keyspace, &key_length, &length, &length, key, value].concat()
    }
}
