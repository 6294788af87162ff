//! Searches a directory for markers: unique strings that a test has stored through the API.
//!
//! Unlike `grep`, the search decompresses backups, cold history and the blocks of fjall and
//! Cassandra, and finds bytes that were serialized as a JSON list of numbers. It does not decode
//! the term dictionary of a search index.
//!
//! Tables omit the prefix that a key shares with the previous key, so markers that
//! are used as ids should differ in their first character.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use memchr::memmem;

/// A fjall block header consists of this magic number, the type (1 byte), a checksum (16), the
/// stored and the uncompressed length (4 each), and another checksum (4).
const BLOCK_MAGIC: &[u8] = b"LSM\x03";
const BLOCK_HEADER_BYTES: usize = 33;
const BLOCK_BYTES_MAX: usize = 64 << 20;

/// Returns the markers that occur below `dir`, each with the files whose name or content has it.
#[must_use]
pub fn find(dir: &Path, markers: &[&str]) -> BTreeMap<String, Vec<PathBuf>> {
    let mut found = BTreeMap::<String, Vec<PathBuf>>::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(path) = pending.pop() {
        let mut contents = vec![path.file_name().unwrap_or_default().as_encoded_bytes().to_vec()];
        if path.is_dir() {
            let entries = unless_deleted(std::fs::read_dir(&path)).into_iter().flatten();
            pending.extend(entries.filter_map(unless_deleted).map(|entry| entry.path()));
        } else if path.is_file()
            && let Some(bytes) = unless_deleted(read_used(&path))
        {
            contents.extend(sstable_data(&path, &bytes));
            let blocks = memmem::find_iter(&bytes, BLOCK_MAGIC);
            contents.extend(blocks.filter_map(|at| fjall_block(&bytes[at..])));
            contents.extend(backup_segment(&bytes));
            if path.ends_with("rows") {
                let rows = cold_history::object::decode(&bytes).into_iter().flatten();
                contents.extend(rows.map(|(_, (_, value))| value.to_vec()));
            }
            contents.push(bytes);
        }
        for &marker in markers {
            let numbers: Vec<_> = marker.bytes().map(|byte| byte.to_string()).collect();
            let occurs =
                |text: &str| contents.iter().any(|it| memmem::find(it, text.as_bytes()).is_some());
            if occurs(marker) || occurs(&numbers.join(",")) {
                found.entry(marker.to_owned()).or_default().push(path.clone());
            }
        }
    }
    found
}

/// Reads a file without most of its trailing zeros, of which a preallocated journal mostly consists.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_used(path: &Path) -> std::io::Result<Vec<u8>> {
    const STEP: u64 = 16 << 10;
    let file = std::fs::File::open(path)?;
    let (mut end, mut tail) = (file.metadata()?.len(), [0; 16 << 10]);
    while end >= STEP && file.read_exact_at(&mut tail, end - STEP).is_ok() && tail == [0; 16 << 10]
    {
        end -= STEP;
    }
    // The last record may itself end with zeros.
    let mut bytes = Vec::new();
    file.take(end + STEP).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Asserts that every marker occurs below `dir`.
#[track_caller]
pub fn assert_present(dir: &Path, markers: &[&str]) {
    let found = find(dir, markers);
    let missing: Vec<_> = markers.iter().filter(|it| !found.contains_key(**it)).collect();
    assert!(missing.is_empty(), "not found in {}: {missing:?}", dir.display());
}

/// Asserts that no marker occurs below `dir`, and that the same search finds `control`.
#[track_caller]
pub fn assert_absent(dir: &Path, markers: &[&str], control: &str) {
    let mut found = find(dir, &[markers, &[control]].concat());
    assert!(found.remove(control).is_some(), "the control is not in {}", dir.display());
    assert!(found.is_empty(), "still on disk: {found:#?}");
}

/// Destroys the first occurrence of `text` in the embedded store of a region's directory.
pub fn damage(region: &Path, text: &str) {
    let store = region.join("store").to_string_lossy().into_owned();
    let found = find(region, &[text]);
    let file = found[text].iter().find(|file| file.to_string_lossy().starts_with(&store)).unwrap();
    let mut bytes = std::fs::read(file).unwrap();
    let offset = memmem::find(&bytes, text.as_bytes()).unwrap();
    bytes[offset] ^= 0xff;
    std::fs::write(file, bytes).unwrap();
}

/// A running server may delete a file during the search. Any other error would hide a marker.
fn unless_deleted<T>(result: std::io::Result<T>) -> Option<T> {
    result.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::NotFound, "{error}")).ok()
}

fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    let length = u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize;
    (length <= BLOCK_BYTES_MAX).then_some(length)
}

/// Decompresses the block at the start of `bytes`. Returns `None` if it is not compressed.
fn fjall_block(bytes: &[u8]) -> Option<Vec<u8>> {
    let stored = bytes.get(BLOCK_HEADER_BYTES..)?.get(..length_at(bytes, 21)?)?;
    lz4_flex::block::decompress(stored, length_at(bytes, 25)?).ok()
}

/// Decompresses a segment of a backup, which is the uncompressed length and an LZ4 block.
fn backup_segment(bytes: &[u8]) -> Option<Vec<u8>> {
    lz4_flex::block::decompress(bytes.get(4..)?, length_at(bytes, 0)?).ok()
}

/// Decompresses a `Data.db` file of Cassandra. Its `CompressionInfo.db` ends with the offsets of
/// the chunks. A chunk consists of the uncompressed length, an LZ4 block and a checksum.
fn sstable_data(path: &Path, mut bytes: &[u8]) -> Option<Vec<u8>> {
    let prefix = path.to_str()?.strip_suffix("Data.db")?;
    let info = unless_deleted(std::fs::read(format!("{prefix}CompressionInfo.db")))?;
    let (mut offsets, mut chunks) = (info.rchunks_exact(8), Vec::new());
    while !bytes.is_empty() {
        let offset = u64::from_be_bytes(offsets.next()?.try_into().ok()?);
        let (before, chunk) = bytes.split_at_checked(usize::try_from(offset).ok()?)?;
        let block = chunk.get(4..chunk.len().checked_sub(4)?)?;
        chunks.push(lz4_flex::block::decompress(block, length_at(chunk, 0)?).expect("LZ4"));
        bytes = before;
    }
    chunks.reverse();
    Some(chunks.concat())
}
