//! A file system that a test can fill.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

const MIB: usize = 1024 * 1024;

/// A small tmpfs that is mounted on a directory.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts the file system. Returns `None` and reports a skipped test if mounting fails.
    pub fn mount(mib: usize) -> Option<(Self, tempfile::TempDir)> {
        let dir = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir.path())
            .output();
        if mount.is_ok_and(|mount| mount.status.success()) {
            return Some((Self(dir.path().to_owned()), dir));
        }
        test_cluster::skip("mounting a tmpfs requires root");
        None
    }

    /// Fills the file system, leaving `remaining_mib` MiB free. Some space must remain, because a
    /// replica that is writing at that moment would otherwise fail before it could report that the
    /// disk is full.
    pub fn fill(&self, remaining_mib: usize) {
        let bytes = (self.free_bytes() - remaining_mib * MIB).to_string();
        let status =
            Command::new("fallocate").args(["-l", &bytes]).arg(self.filler_file()).status();
        assert!(status.unwrap().success());
    }

    pub fn free_bytes(&self) -> usize {
        let output =
            Command::new("df").args(["--output=avail", "-B1"]).arg(&self.0).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        output.lines().next_back().unwrap().trim().parse().unwrap()
    }

    pub fn filler_file(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy".as_ref(), self.0.as_os_str()]).status();
        let _ = fs::remove_dir(&self.0);
    }
}
