//! A destination has one owner, and `hearth backup` reports everything that it lacks.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use hearth_stories::erasure::{self, group, send};
use hearth_stories::mesh::{Mesh, assert_fails, small_world};
use hearth_stories::user::User;
use serde_json::json;
use tempfile::TempDir;

struct Destination(TempDir);

impl Destination {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn command(&self, mesh: &Mesh, verb: &str) -> Command {
        let direction = if verb == "create" { "--to" } else { "--from" };
        let mut command = mesh.command(&["backup", verb, "--zone", "global", direction]);
        command.arg(self.0.path());
        command
    }

    fn restore(&self, mesh: &Mesh, target: &TempDir) -> Command {
        let mut command = self.command(mesh, "restore");
        command.arg("--data").arg(target.path());
        command
    }

    fn path(&self, key: &str) -> PathBuf {
        self.0.path().join("global").join(key)
    }

    /// Erases a new user, and returns whether that changed the mirrored ledger.
    async fn mirrors_erasure(&self, mesh: &Mesh, name: &str) -> bool {
        let user = User::new(mesh, "eu-west", "demo", name);
        let id = group(&user, json!({"name": "tea", "members": []})).await;
        send(&user, &id, "1", json!({"body": "hello"})).await;
        let admin = User::with_roles(mesh, "demo", "root", &["tenant_admin"]);
        let request = erasure::request(&admin, json!({"user_id": name})).await;
        erasure::until_state(&admin, &request, "hidden").await;
        let erasure_id = request["erasure_id"].as_str().unwrap();
        let mut entries = fs::read_dir(self.path("ledger/demo")).into_iter().flatten();
        entries.any(|entry| entry.unwrap().file_name().to_string_lossy().contains(erasure_id))
    }
}

/// Runs a command that must succeed, and returns its stderr.
fn notes(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_copy_mirrors_no_erasure_until_it_supersedes_the_original() {
    let (original, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&original, "create"));
    // A ledger that is carried over includes the original's list of destinations.
    let target = tempfile::tempdir().unwrap();
    let region = target.path().join("eu-west");
    fs::create_dir(&region).unwrap();
    let mut copy_ledger = Command::new("cp");
    copy_ledger.arg("-a").arg(original.dir().join("eu-west/ledger")).arg(region);
    notes(copy_ledger);
    notes(backups.restore(&original, &target));
    let copy = Mesh::up_on(target);
    assert!(!backups.mirrors_erasure(&copy, "ann").await);
    assert!(backups.mirrors_erasure(&original, "bob").await);
    notes(backups.command(&original, "create"));

    notes(backups.command(&copy, "create"));
    assert_fails(backups.command(&original, "create"), "superseded").await;
    assert!(!backups.mirrors_erasure(&original, "cat").await);
    assert!(backups.mirrors_erasure(&copy, "dan").await);
}
