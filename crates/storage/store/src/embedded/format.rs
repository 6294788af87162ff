//! The [stamp](wire::version) of a region's directory: a number in the file `format`, which is
//! written before anything else. Format 1 had no such file.
//!
//! The number is stored twice, which distinguishes damage from another version. A damaged file is
//! replaced if the high-water file is intact, because its checksum covers the format.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use wire::version::{self, STAMP, Unreadable};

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
/// Returns [`OpenError::OtherFormat`] if this release must not open a replica.
pub fn check_format(data_dir: &Path) -> Result<(), OpenError> {
    let Ok(entries) = fs::read_dir(data_dir) else { return Ok(()) };
    for entry in entries.flatten() {
        let dir = entry.path();
        let found = match read(&dir) {
            Ok(FormatFile::Intact(found)) => found,
            Ok(FormatFile::Missing) if dir.join(HIGH_WATER).is_file() => UNVERSIONED,
            Ok(FormatFile::Missing | FormatFile::Damaged) | Err(_) => continue,
        };
        if let Err(reason) = version::check(found) {
            let name = entry.file_name().to_string_lossy().into_owned();
            return Err(OpenError::OtherFormat { name, dir, reason });
        }
    }
    Ok(())
}

/// Returns the reason why this release must not open a directory that has data. Replaces a damaged
/// file.
pub(super) fn check(dir: &Path) -> io::Result<Option<Unreadable>> {
    let found = match read(dir)? {
        FormatFile::Intact(found) => found,
        FormatFile::Missing => UNVERSIONED,
        FormatFile::Damaged => {
            if !matches!(HighWaterFile::read(&dir.join(HIGH_WATER))?, HighWaterRead::Mark(_)) {
                return Err(io::Error::other(format!(
                    "{} is damaged: copy it from another region, or replace it with the line \
                     `{STAMP}` if this version wrote the directory",
                    dir.join("format").display()
                )));
            }
            stamp(dir)?;
            STAMP
        }
    };
    Ok(version::check(found).err())
}

/// Makes older releases reject the directory. A stamp is never lowered.
pub(super) fn stamp(dir: &Path) -> io::Result<()> {
    if matches!(read(dir)?, FormatFile::Intact(found) if found >= STAMP) {
        return Ok(());
    }
    write_number(dir, &dir.join("format"), format!("{STAMP}\n{STAMP}"))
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
        assert_eq!(check(dir.path()).unwrap(), Some(Unreadable::OtherFormat(UNVERSIONED)));
        stamp(dir.path()).unwrap();
        assert_eq!(check(dir.path()).unwrap(), None);
        fs::write(dir.path().join("format"), format!("{}\n", STAMP + 1)).unwrap();
        stamp(dir.path()).unwrap();
        assert_eq!(check(dir.path()).unwrap(), Some(Unreadable::Later(STAMP + 1)));
        fs::write(dir.path().join("format"), "x").unwrap();
        assert!(check(dir.path()).is_err());
    }
}
