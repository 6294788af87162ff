//! Verifies fjall's table files before fjall opens them, without modifying them.
//!
//! fjall records the checksum of every file but does not verify it. A table list (`v<n>`) with a
//! flipped bit opens as a database with missing tables, whose files are then deleted as orphans.
//! Each keyspace directory contains these files, with little-endian integers:
//!
//! ```text
//! current      n u64, XXH3-128 of v<n>, 0
//! v<n>         an sfa archive; its section "tables" is:
//!              levels u8; per level: runs u8; per run: tables u32;
//!              per table: id u64, 0, XXH3-128 of the file tables/<id>, seqno u64
//! tables/<id>  the rows
//! ```

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

/// Returns whether a file is already known to have a checksum.
type WasVerified<'a> = &'a dyn Fn(&Path, u128) -> bool;

/// The result of verifying the table files.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TableCheck {
    /// All files are intact. Contains the number of bytes verified.
    Intact(u64),
    /// A file is damaged. Contains its path and a description.
    Damaged(PathBuf, String),
}

/// Verifies all table lists of the database, and the tables that were not verified earlier.
pub(super) fn check(database: &Path, was_verified: WasVerified<'_>) -> io::Result<TableCheck> {
    let mut bytes = 0;
    let keyspaces = database.join("keyspaces");
    let entries = match fs::read_dir(&keyspaces) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(TableCheck::Damaged(keyspaces, "the directory is missing".to_owned()));
        }
        entries => entries?,
    };
    for entry in entries {
        let dir = entry?.path();
        if dir.is_dir() {
            match check_keyspace(&dir, was_verified)? {
                TableCheck::Intact(verified) => bytes += verified,
                damaged => return Ok(damaged),
            }
        }
    }
    Ok(TableCheck::Intact(bytes))
}

fn check_keyspace(dir: &Path, was_verified: WasVerified<'_>) -> io::Result<TableCheck> {
    let current = dir.join("current");
    // Without this file, fjall deletes the whole directory.
    let Some((list, sum)) = read_current(dir, &current)? else {
        return Ok(TableCheck::Damaged(
            current,
            "the pointer to the current table list is unreadable".to_owned(),
        ));
    };
    if checksum(&list)?.is_none_or(|(found, _)| found != sum) {
        return Ok(TableCheck::Damaged(list, "table list checksum mismatch".to_owned()));
    }
    let tables = match read_list(&list) {
        Ok(tables) => tables,
        Err(error) => {
            return Ok(TableCheck::Damaged(list, format!("the table list is unreadable: {error}")));
        }
    };
    let mut bytes = 0;
    for (id, sum) in tables {
        let path = dir.join("tables").join(id.to_string());
        if was_verified(&path, sum) {
            continue;
        }
        match checksum(&path)? {
            Some((found, length)) if found == sum => bytes += length,
            Some(_) => {
                return Ok(TableCheck::Damaged(path, "table checksum mismatch".to_owned()));
            }
            None => return Ok(TableCheck::Damaged(path, "a table is missing".to_owned())),
        }
    }
    Ok(TableCheck::Intact(bytes))
}

/// Returns the table files of a keyspace, and whether they are known to be all of them.
pub(super) fn files(database: &Path, keyspace: u64) -> io::Result<(Vec<PathBuf>, bool)> {
    let dir = database.join("keyspaces").join(keyspace.to_string());
    let tables = dir.join("tables");
    if let Some((list, sum)) = read_current(&dir, &dir.join("current"))?
        && checksum(&list)?.is_some_and(|(found, _)| found == sum)
    {
        let listed = read_list(&list)?.into_iter().map(|(id, _)| tables.join(id.to_string()));
        let (present, missing): (Vec<_>, Vec<_>) = listed.partition(|path| path.exists());
        return Ok((present, missing.is_empty()));
    }
    if !tables.try_exists()? {
        return Ok((Vec::new(), false));
    }
    let found = fs::read_dir(tables)?.map(|entry| Ok(entry?.path()));
    Ok((found.collect::<io::Result<_>>()?, false))
}

fn read_current(dir: &Path, current: &Path) -> io::Result<Option<(PathBuf, u128)>> {
    let bytes = match fs::read(current) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let parsed = bytes.split_first_chunk::<8>().and_then(|(version, rest)| {
        let (sum, rest) = rest.split_first_chunk::<16>()?;
        (rest == [0]).then(|| {
            (dir.join(format!("v{}", u64::from_le_bytes(*version))), u128::from_le_bytes(*sum))
        })
    });
    Ok(parsed)
}

/// Reads the ids and checksums of all tables.
fn read_list(path: &Path) -> io::Result<Vec<(u64, u128)>> {
    let archive = sfa::Reader::new(path).map_err(|error| io::Error::other(format!("{error:?}")))?;
    let section = archive
        .toc()
        .section(b"tables")
        .ok_or_else(|| io::Error::other("no section \"tables\""))?;
    let mut reader = section.buf_reader(path)?;
    let mut tables = Vec::new();
    for _level in 0..byte(&mut reader)? {
        for _run in 0..byte(&mut reader)? {
            for _table in 0..u32::from_le_bytes(read(&mut reader)?) {
                let id = u64::from_le_bytes(read(&mut reader)?);
                let _kind_of_checksum = byte(&mut reader)?;
                let sum = u128::from_le_bytes(read(&mut reader)?);
                let _seqno: [u8; 8] = read(&mut reader)?;
                tables.push((id, sum));
            }
        }
    }
    Ok(tables)
}

fn byte(reader: &mut impl Read) -> io::Result<u8> {
    read::<1>(reader).map(|[byte]| byte)
}

fn read<const N: usize>(reader: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Returns the checksum and length of a file, or `None` if the file does not exist.
pub(super) fn checksum(path: &Path) -> io::Result<Option<(u128, u64)>> {
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut hash = Xxh3::new();
    let mut length = 0;
    let mut buffer = vec![0; 256 * 1024];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(Some((hash.digest128(), length))),
            n => {
                hash.update(&buffer[..n]);
                length += n as u64;
            }
        }
    }
}
