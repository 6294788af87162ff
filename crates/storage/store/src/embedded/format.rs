//! The format version of a region's directory: a number in the file `format`, which is written
//! before anything else.
//!
//! Rows and frames are extensible ([`conversation::projection`]), so most changes do not affect the
//! version. A change that makes old files unreadable increments it, and directories with another
//! version are rejected. Format 1 had no such file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

pub(super) const FORMAT: u32 = 2;
const UNVERSIONED: u32 = 1;

/// Checks that the directory has the current format, and writes the format file if the directory
/// has no data yet. Returns the version found if it differs.
pub(super) fn check(dir: &Path, has_data: bool) -> io::Result<Option<u32>> {
    let path = dir.join("format");
    let found = match read_number(&path)? {
        Some(found) => found,
        None if has_data => UNVERSIONED,
        None => {
            write_number(dir, &path, FORMAT)?;
            FORMAT
        }
    };
    Ok(Some(found).filter(|found| *found != FORMAT))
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
pub(super) fn write_number(dir: &Path, path: &Path, number: u32) -> io::Result<()> {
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
        fs::write(dir.path().join("format"), "7\n").unwrap();
        assert_eq!(check(dir.path(), true).unwrap(), Some(7));
        fs::write(dir.path().join("format"), "x").unwrap();
        assert!(check(dir.path(), true).is_err());
    }
}
