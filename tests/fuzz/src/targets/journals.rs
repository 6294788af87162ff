//! Journals and high-water files of the embedded store, as a damaged disk gives them back.

use self::embedded::{Found, batch, high_water, item, read};

fuzz!(seeds(), |input| {
    let found = read(input);
    assert!(found.valid_end <= input.len() && found.rows <= input.len());
    assert_eq!(high_water(input), None, "no fuzzer finds its checksum");
    // The same as items of a batch with good checksums: behind it, the next commit is found.
    let (first, next) = (batch(input, 1, 1), batch(b"", 0, 2));
    let Found { commits, later, .. } = read(&[first, next].concat());
    assert_eq!([commits, later].concat().last(), Some(&2));
});

fn seeds() -> [Vec<u8>; 3] {
    let row = item(b"key", b"value");
    let whole = [batch(&row, 1, 1), batch(&row, 1, 2), batch(&row, 1, 3)].concat();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    [row, whole, damaged]
}

/// The readers of the store's own files. Taken as they are: the whole store takes long to build.
#[path = "../../../../crates/store/src/embedded"]
#[allow(dead_code, reason = "a part of another crate")]
mod embedded {
    use std::path::PathBuf;

    use xxhash_rust::xxh3::xxh3_64;

    use self::commit::{Commit, KEY};

    mod commit;
    mod highwater;
    mod journal;

    /// What was found in a journal.
    pub(super) struct Found {
        /// The numbers of the commits before the first damage.
        pub(super) commits: Vec<u64>,
        /// Where they end.
        pub(super) valid_end: usize,
        /// The numbers of those behind it.
        pub(super) later: Vec<u64>,
        /// Rows that can still be read behind `valid_end`.
        pub(super) rows: usize,
    }

    pub(super) fn read(bytes: &[u8]) -> Found {
        let journal = journal::parse(PathBuf::new(), bytes);
        let numbers = |commits: &[Commit]| commits.iter().map(|commit| commit.number).collect();
        Found {
            commits: numbers(&journal.commits),
            valid_end: usize::try_from(journal.valid_end).expect("within the file"),
            later: numbers(&journal.later),
            rows: journal::salvaged(bytes, journal.valid_end, |_, _| true).len(),
        }
    }

    /// The last synced commit that a copy of the high-water file names.
    pub(super) fn high_water(copy: &[u8]) -> Option<u64> {
        highwater::parse(copy).map(|mark| mark.synced)
    }

    /// A batch around items, with all of its checksums, which no fuzzer finds. It ends in a commit.
    pub(super) fn batch(items: &[u8], count: u32, number: u64) -> Vec<u8> {
        let commit = Commit { number, synced_before: number - 1 }.to_bytes();
        let items = [items, &item(KEY, &commit)].concat();
        let head = [&[1][..], &(count + 1).to_le_bytes(), &number.to_le_bytes()].concat();
        let end = [&[3][..], &xxh3_64(&items).to_le_bytes(), b"FJL\x03"].concat();
        [head, items, end].concat()
    }

    /// An item as it stands in a journal.
    pub(super) fn item(key: &[u8], value: &[u8]) -> Vec<u8> {
        let key_length = u16::try_from(key.len()).expect("a short key").to_le_bytes();
        let length = u32::try_from(value.len()).expect("a short value").to_le_bytes();
        let keyspace = 7_u64.to_le_bytes();
        [&[2, 0, 0][..], &keyspace, &key_length, &length, &length, key, value].concat()
    }
}
