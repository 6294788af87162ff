//! Restores of a backup that later changes have followed to its destination.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::mesh::Mesh;
use crate::process::run_ok;

/// A destination, and the backup in it that is restored.
pub struct Backups {
    dir: TempDir,
    pub id: String,
}

impl Backups {
    /// Makes a first backup in a new destination.
    #[must_use]
    pub fn of(mesh: &Mesh) -> Self {
        let mut backups = Self { dir: tempfile::tempdir().unwrap(), id: String::new() };
        backups.id = backups.add(mesh);
        backups
    }

    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    #[must_use]
    pub fn url(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }

    /// Brings everything that a running or stopped mesh has committed to the destination. Returns
    /// the ID of the new backup.
    pub fn add(&self, mesh: &Mesh) -> String {
        let output = mesh.run_ok(&["backup", "create", "--json", "--to", self.url()]);
        let first: Value = output.lines().next().unwrap().parse().unwrap();
        first["backup_id"].as_str().unwrap().to_owned()
    }

    /// Returns the command that restores the backup into a directory.
    #[must_use]
    pub fn command(&self, mesh: &Mesh, target: &Path) -> Command {
        let mut command = mesh.command(&["backup", "restore", "--json", "--from", self.url()]);
        command.args(["--backup", &self.id, "--data"]).arg(target);
        command
    }

    /// Kills a mesh after all its changes have reached the destination, and replaces its data
    /// directory with the backup. Returns the counts that are printed for a zone.
    pub fn restore(&self, mesh: &mut Mesh, zone: &str) -> Value {
        if mesh.is_running() {
            mesh.kill_9();
        }
        self.add(mesh);
        fs::remove_dir_all(mesh.dir()).unwrap();
        let output = run_ok(&mut self.command(mesh, mesh.dir()));
        let mut zones = output.lines().map(|line| line.parse::<Value>().unwrap());
        zones.find(|it| it["zone"] == zone).unwrap()["repeated"].take()
    }
}
