//! An ext4 file system on a loop device that can lose everything that was not synced.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::Rng as _;
use rand::rngs::StdRng;

const SECTOR_BYTES: usize = 512;

pub(super) struct VolatileDisk {
    /// Holds the image and the compiled helpers.
    pub(super) scratch: tempfile::TempDir,
    mount_point: PathBuf,
}

/// The content of a file in the page cache.
struct CachedFile {
    path: PathBuf,
    inode: u64,
    bytes: Vec<u8>,
}

impl VolatileDisk {
    /// Returns `None` and reports a skipped test if the disk cannot be mounted.
    pub(super) fn create(mount_point: &Path) -> Option<Self> {
        let disk = Self { scratch: tempfile::tempdir().unwrap(), mount_point: mount_point.into() };
        let mut format = Command::new("mkfs.ext4");
        if !succeeds(format.arg("-q").arg(disk.image()).arg("2G")) || !disk.mount() {
            test_cluster::skip("power loss tests require root, a loop device and mkfs.ext4");
            return None;
        }
        Some(disk)
    }

    fn image(&self) -> PathBuf {
        self.scratch.path().join("image")
    }

    fn mount(&self) -> bool {
        // Without these options, ext4 syncs every five seconds and before a rename.
        let options = ["-o", "loop,commit=300,noauto_da_alloc"];
        succeeds(Command::new("mount").args(options).arg(self.image()).arg(&self.mount_point))
    }

    /// Compiles one of the C files in this directory.
    pub(super) fn compile(&self, name: &str, flags: &[&str]) -> PathBuf {
        let source = format!("{}/stories/power_loss/{name}.c", env!("CARGO_MANIFEST_DIR"));
        let output = self.scratch.path().join(name);
        assert!(succeeds(Command::new("cc").args(flags).arg(source).arg("-o").arg(&output)));
        output
    }

    pub(super) fn sync(&self) {
        assert!(succeeds(Command::new("sync").arg("-f").arg(&self.mount_point)));
    }

    /// Discards all unsynced writes. No process may be using the disk.
    pub(super) fn cut_power(&self) {
        assert!(succeeds(Command::new(self.compile("shut_down", &[])).arg(&self.mount_point)));
        assert!(succeeds(Command::new("umount").arg(&self.mount_point)));
        assert!(self.mount());
    }

    /// Like [`VolatileDisk::cut_power`], but a random half of the unsynced sectors survive. Returns
    /// their number.
    pub(super) fn cut_power_and_tear(&self, random: &mut StdRng) -> usize {
        let cached = read_files(&self.mount_point);
        self.cut_power();
        let mut written = 0;
        for CachedFile { path, inode, bytes } in cached {
            // If a rename was lost, the path refers to another file.
            if !fs::metadata(&path).is_ok_and(|found| found.ino() == inode) {
                continue;
            }
            let durable = fs::read(&path).unwrap();
            let file = fs::File::options().write(true).open(&path).unwrap();
            for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(bytes.chunks(SECTOR_BYTES)) {
                if durable.get(offset..offset + sector.len()) != Some(sector) && random.random() {
                    file.write_all_at(sector, offset as u64).unwrap();
                    written += 1;
                }
            }
        }
        self.sync();
        written
    }
}

impl Drop for VolatileDisk {
    fn drop(&mut self) {
        succeeds(Command::new("umount").arg("--lazy").arg(&self.mount_point));
        _ = fs::remove_dir(&self.mount_point);
    }
}

fn read_files(path: &Path) -> Vec<CachedFile> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.flat_map(|entry| read_files(&entry.unwrap().path())).collect();
    }
    let inode = path.metadata().unwrap().ino();
    vec![CachedFile { path: path.into(), inode, bytes: fs::read(path).unwrap() }]
}

fn succeeds(command: &mut Command) -> bool {
    command.status().is_ok_and(|status| status.success())
}
