//! Atomically written files that only their owner can read, for signing keys and other secrets.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;

/// File name prefix of temporary files.
pub const TEMP_PREFIX: &str = ".new-";

/// Atomically creates a file unless it exists, and creates its directory if needed. Exactly one of
/// several concurrent callers writes the file, and readers never see partial content. Returns
/// whether this call created the file.
///
/// # Errors
/// Returns any I/O error. The file then either does not exist or existed before the call.
pub fn create(path: &Path, content: &[u8]) -> io::Result<bool> {
    let temp = TempFile::write(path, content)?;
    let created = match fs::hard_link(&temp.path, path) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        Err(error) => return Err(error),
    };
    temp.discard()?;
    sync(path)?;
    Ok(created)
}

/// Atomically replaces a file, so that readers see either the old or the new content. Creates the
/// directory if needed.
///
/// # Errors
/// Returns any I/O error. Either the old file is unchanged or the new one is in place.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temp = TempFile::write(path, content)?;
    fs::rename(&temp.path, path)?;
    sync(path)
}

/// Removes the temporary files that killed processes left in a directory. No other process may
/// write to the directory during the call.
///
/// # Errors
/// Returns any I/O error. A missing directory is not an error.
pub fn remove_temp_files(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMP_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns whether users other than the owner can access a file. The group may read a file that
/// root owns, because that is how Kubernetes (`fsGroup`) and systemd provide secrets to a process
/// that does not run as root.
///
/// # Errors
/// Returns any I/O error, for example if the file does not exist.
pub fn is_exposed(path: &Path) -> io::Result<bool> {
    fs::metadata(path).map(|file| is_exposed_mode(file.uid(), file.mode()))
}

fn is_exposed_mode(owner: u32, mode: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden != 0
}

/// A file that does not have its final name yet. It is deleted on drop.
struct TempFile {
    path: PathBuf,
}

impl TempFile {
    fn write(path: &Path, content: &[u8]) -> io::Result<Self> {
        let dir = parent_dir(path);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut name = [0; 8];
        getrandom::fill(&mut name).map_err(|error| io::Error::other(error.to_string()))?;
        let temp = Self { path: dir.join(format!("{TEMP_PREFIX}{}", HEXLOWER.encode(&name))) };
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp.path)?;
        file.write_all(content)?;
        file.sync_all()?;
        Ok(temp)
    }

    fn discard(self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // After a rename or a discard the file is already gone, and `drop` cannot report other
        // errors.
        let _ = fs::remove_file(&self.path);
    }
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Syncs the parent directory, which makes the name of a new file durable.
fn sync(path: &Path) -> io::Result<()> {
    fs::File::open(parent_dir(path))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_created_once_replaced_atomically_and_stays_private() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("folder/secret");
        assert!(create(&path, b"one").unwrap());
        assert!(!create(&path, b"two").unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"one");
        replace(&path, b"three").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"three");
        assert!(!is_exposed(&path).unwrap());
        let names: Vec<_> = fs::read_dir(data.path().join("folder")).unwrap().collect();
        assert_eq!(names.len(), 1, "no temporary file remains: {names:?}");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o604)).unwrap();
        assert!(is_exposed(&path).unwrap());
        replace(&path, b"four").unwrap();
        assert!(!is_exposed(&path).unwrap(), "replacing an exposed file makes it private again");
    }

    #[test]
    fn only_the_files_that_a_killed_process_left_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        create(&path, b"kept").unwrap();
        let left = TempFile::write(&path, b"left").unwrap();
        remove_temp_files(dir.path()).unwrap();
        assert!(path.exists() && !left.path.exists());
    }

    #[test]
    fn the_group_may_read_only_a_file_that_root_owns() {
        let exposed = |owner| [0o400, 0o440, 0o460, 0o444].map(|mode| is_exposed_mode(owner, mode));
        assert_eq!(exposed(0), [false, false, true, true]);
        assert_eq!(exposed(1000), [false, true, true, true]);
    }

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("taken");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("inside"), "").unwrap();
        assert!(replace(&path, b"x").is_err());
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1);
        assert!(is_exposed(&data.path().join("none")).is_err());
    }
}
