//! The format version of a region's directory: a number in the file `format`, which is written
//! before anything else.
//!
//! Directories with another version than [`FORMAT`] are rejected. Format 1 had no such file.
//!
//! The number is stored twice, which distinguishes damage from another version. A damaged file is
//! replaced if the high-water file is intact, because its checksum covers the version.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use wire::version::FORMAT;

use super::files::HIGH_WATER;
use super::highwater::{HighWaterFile, HighWaterRead};
use super::report::OpenError;

const UNVERSIONED: u32 = 1;

enum FormatFile {
    Missing,
    Damaged,
    Intact(u32),
}

/// Checks the format of every replica in a data directory, without writing anything. It skips what
/// it cannot read, which either is no replica or fails when the replica is opened.
///
/// # Errors
/// Returns [`OpenError::OtherFormat`] if a replica has another format.
pub fn check_format(data_dir: &Path) -> Result<(), OpenError> {
    let Ok(entries) = fs::read_dir(data_dir) else { return Ok(()) };
    for entry in entries.flatten() {
        let dir = entry.path();
        let found = match read(&dir) {
            Ok(FormatFile::Intact(found)) => found,
            Ok(FormatFile::Missing) if dir.join(HIGH_WATER).is_file() => UNVERSIONED,
            Ok(FormatFile::Missing | FormatFile::Damaged) | Err(_) => continue,
        };
        if found != FORMAT {
            let name = entry.file_name().to_string_lossy().into_owned();
            return Err(OpenError::OtherFormat { name, dir, found, supported: FORMAT });
        }
    }
    Ok(())
}

/// Checks that the directory has the current format, and writes the format file if the directory
/// has no data yet or the file is damaged. Returns the version found if it differs.
pub(super) fn check(dir: &Path, has_data: bool) -> io::Result<Option<u32>> {
    let path = dir.join("format");
    let mark = || HighWaterFile::read(&dir.join(HIGH_WATER));
    let found = match read(dir)? {
        FormatFile::Intact(found) => found,
        FormatFile::Missing if has_data => UNVERSIONED,
        FormatFile::Damaged if has_data && !matches!(mark()?, HighWaterRead::Mark(_)) => {
            return Err(io::Error::other(format!(
                "{} is damaged: copy it from another region, or replace it with the line \
                 `{FORMAT}` if this version wrote the directory",
                path.display()
            )));
        }
        FormatFile::Missing | FormatFile::Damaged => {
            write_number(dir, &path, format!("{FORMAT}\n{FORMAT}"))?;
            FORMAT
        }
    };
    Ok(Some(found).filter(|found| *found != FORMAT))
}

fn read(dir: &Path) -> io::Result<FormatFile> {
    let text = match fs::read(dir.join("format")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FormatFile::Missing),
        bytes => String::from_utf8_lossy(&bytes?).into_owned(),
    };
    // Earlier formats have only one line.
    let first = text.split_once('\n').map(|(first, _)| first);
    let number = first.filter(|first| text.lines().all(|line| line == *first));
    Ok(number.and_then(|it| it.parse().ok()).map_or(FormatFile::Damaged, FormatFile::Intact))
}

/// Returns the number in a file, or `None` if the file does not exist.
pub(super) fn read_number(path: &Path) -> io::Result<Option<u32>> {
    let invalid = |_| io::Error::other(format!("{} does not contain a number", path.display()));
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text?.trim().parse().map(Some).map_err(invalid),
    }
}

/// Writes a file in `dir` via a temporary name, because a truncated file would be unreadable.
pub(super) fn write_number(dir: &Path, path: &Path, number: impl Display) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    writeln!(file, "{number}")?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_gets_the_current_format_and_other_formats_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(
            check(dir.path(), true).unwrap(),
            Some(1),
            "data without a format file is format 1"
        );
        assert_eq!(check(dir.path(), false).unwrap(), None);
        assert_eq!(check(dir.path(), true).unwrap(), None);
        fs::write(dir.path().join("format"), "2\n").unwrap();
        assert_eq!(check(dir.path(), true).unwrap(), Some(2));
        fs::write(dir.path().join("format"), "x").unwrap();
        assert!(check(dir.path(), true).is_err());
    }
}
