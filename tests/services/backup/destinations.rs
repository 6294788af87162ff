//! A destination has one owner, and `hearth backup` reports everything that it lacks.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use hearth_stories::erasure::{self, group, send};
use hearth_stories::files::{self, copy_contents};
use hearth_stories::mesh::{Mesh, assert_fails, small_world, with_encryption};
use hearth_stories::user::User;
use serde_json::{Value, json};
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

    fn create_from(&self, mesh: &Mesh, copy: &TempDir) -> Command {
        let mut command = self.command(mesh, "create");
        command.arg("--data").arg(copy.path());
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

    /// Erases a new user, and returns whether that mesh's next backup brings it to the destination.
    async fn mirrors_erasure(&self, mesh: &Mesh, name: &str) -> bool {
        let user = User::new(mesh, "eu-west", "demo", name);
        let id = group(&user, json!({"name": "tea", "members": []})).await;
        send(&user, &id, "1", json!({"body": "hello"})).await;
        let admin = User::with_roles(mesh, "demo", "root", &["tenant_admin"]);
        let request = erasure::request(&admin, json!({"user_id": name})).await;
        erasure::until_state(&admin, &request, "hidden").await;
        self.command(mesh, "create").output().unwrap();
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
async fn only_the_owner_of_a_destination_brings_its_erasures_there() {
    let (original, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&original, "create"));
    // A ledger that is carried over includes the original's list of destinations.
    let target = tempfile::tempdir().unwrap();
    let region = target.path().join("eu-west");
    fs::create_dir(&region).unwrap();
    files::copy(&original.dir().join("eu-west/ledger"), &region);
    notes(backups.restore(&original, &target));
    let copy = Mesh::up_on(target);
    assert!(backups.mirrors_erasure(&original, "bob").await);

    notes(backups.command(&copy, "create"));
    assert_fails(backups.command(&original, "create"), "superseded").await;
    assert!(!backups.mirrors_erasure(&original, "cat").await);
    assert!(backups.mirrors_erasure(&copy, "dan").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_detects_the_loss_of_what_followed_the_backup() {
    let (mut mesh, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&mesh, "create"));
    notes(backups.restore(&mesh, &tempfile::tempdir().unwrap()));
    assert!(backups.mirrors_erasure(&mesh, "ann").await);
    mesh.stop();
    for lost in ["ledger", "eras", "owners"] {
        fs::rename(backups.path(lost), backups.path("aside")).unwrap();
        assert_fails(backups.command(&mesh, "verify"), "is missing").await;
        fs::rename(backups.path("aside"), backups.path(lost)).unwrap();
    }
    // A restore of the embedded store skips two eras.
    let marker = fs::read_to_string(backups.path("eras/3")).unwrap();
    fs::write(backups.path("eras/3"), format!("1{marker}")).unwrap();
    assert_fails(backups.command(&mesh, "verify"), "is damaged").await;
    notes(backups.command(&mesh, "create"));
    notes(backups.command(&mesh, "verify"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_cannot_use_up_the_eras_of_a_destination() {
    let (mut mesh, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&mesh, "create"));
    mesh.stop();
    let target = tempfile::tempdir().unwrap();
    let restore = |era: &str| {
        let mut command = backups.restore(&mesh, &target);
        command.args(["--era", era]);
        command
    };
    let ledger = target.path().join("eu-west/ledger");
    fs::create_dir_all(&ledger).unwrap();
    for era in ["18", "128", "129"] {
        assert_fails(restore(era), "pass at most 17").await;
    }
    assert!(!backups.path("eras").exists());
    let entries = fs::read_dir(target.path()).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["eu-west", "hearth.lock"], "a refused restore removes what it has added");
    assert!(ledger.exists());

    // The error tells the operator how to record an era that was used elsewhere.
    fs::create_dir(backups.path("eras")).unwrap();
    fs::write(backups.path("eras/30"), "unknown\n").unwrap();
    notes(restore("47"));
    assert!(backups.path("eras/47").exists());
}

fn snapshot(mesh: &Mesh) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy_contents(mesh.dir(), dir.path());
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_behind_the_newest_backup_is_refused_unless_it_replaces_the_original() {
    let (mut mesh, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&mesh, "create"));
    mesh.stop();
    let [older, drill, put_back] = [(); 3].map(|()| snapshot(&mesh));
    notes(backups.create_from(&mesh, &older));
    mesh.start();
    User::new(&mesh, "eu-west", "demo", "ann").group(&[]).await;
    notes(backups.command(&mesh, "create"));
    assert_fails(backups.create_from(&mesh, &older), "it lacks changes that backup").await;

    mesh.kill_9();
    let abandoned = snapshot(&mesh);
    fs::remove_dir_all(mesh.dir()).unwrap();
    copy_contents(put_back.path(), mesh.dir());
    assert_fails(mesh.command(&["up"]), "it lacks changes of backup").await;
    let accept = ["--accept-loss=eu-west", "--accept-loss=us-east", "--accept-loss=ap-south"];
    mesh.start_adding(&accept);
    let drill = Mesh::up_on_with(drill, &accept);
    assert_fails(backups.command(&drill, "create"), "runs at another path").await;
    notes(backups.command(&mesh, "create"));
    assert_fails(backups.create_from(&mesh, &abandoned), "it lacks changes that backup").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_copy_takes_the_destination_over_from_its_stopped_original() {
    let (mut original, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&original, "create"));
    original.stop();
    let copy = Mesh::up_on(snapshot(&original));
    assert!(backups.mirrors_erasure(&copy, "bob").await);
    assert_fails(backups.command(&original, "create"), "superseded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_while_the_original_is_renamed_affects_neither_it_nor_its_backups() {
    let (mut original, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&original, "create"));
    original.stop();
    let (copy, renamed) = (snapshot(&original), tempfile::tempdir().unwrap());
    fs::rename(original.dir(), renamed.path()).unwrap();
    let mut drill = Mesh::up_on(copy);
    let admin = User::with_roles(&drill, "demo", "root", &["tenant_admin"]);
    let request = erasure::request(&admin, json!({"user_id": "bob"})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    assert!(!backups.path("ledger/demo").exists());
    drill.stop();
    assert!(backups.mirrors_erasure(&Mesh::up_on(renamed), "ann").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_a_snapshot_is_followed_by_the_decisions_since_the_snapshot() {
    let (mut mesh, backups) = (Mesh::in_world(&small_world()), Destination::new());
    notes(backups.command(&mesh, "create"));
    let admin = User::with_roles(&mesh, "demo", "root", &["tenant_admin", "compliance"]);
    let hold = admin.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    admin.until_job(&hold, "active").await;
    mesh.kill_9();
    // A region that is rebuilt has the hold, but not its mark.
    let marks = |region| mesh.dir().join(format!("{region}/services/decisions.witness"));
    let marks: Vec<_> = mesh.regions().into_iter().map(marks).filter(|it| it.exists()).collect();
    marks.iter().try_for_each(fs::remove_dir_all).unwrap();
    let older = snapshot(&mesh);
    mesh.start();
    let names = fs::read_dir(&marks[0]).unwrap().map(|it| it.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("hold-")).count(), 1);
    admin.delete(&hold).await;
    let id = super::succeeds(backups.create_from(&mesh, &older)).await[0]["backup_id"].take();
    notes(backups.command(&mesh, "create"));

    let target = tempfile::tempdir().unwrap();
    let selection = ["--json", "--backup", id.as_str().unwrap()];
    let output = backups.restore(&mesh, &target).args(selection).output().unwrap();
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(summary["repeated"], json!({"erasures": 0, "holds": 0, "releases": 1}));
}

/// Returns the paths of all regions' copies of a file.
fn copies(mesh: &Mesh, id: &str) -> Vec<PathBuf> {
    let dir = |region| mesh.dir().join(format!("{region}/services/media/m/demo/{id}"));
    let attempts = mesh.regions().into_iter().flat_map(|it| fs::read_dir(dir(it))).flatten();
    attempts.map(|attempt| attempt.unwrap().path().join("full")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_reports_a_lost_or_damaged_file_until_its_message_is_deleted() {
    let (mesh, backups) = (Mesh::in_world(&with_encryption(&small_world())), Destination::new());
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    let tea = group(&ann, json!({"name": "tea", "members": []})).await;
    let post = async |content: &str| {
        let id = ann.upload(content.as_bytes()).await;
        send(&ann, &tea, content, json!({"body": "file", "attachments": [{"media_id": id}]})).await;
        id
    };
    let early = post("early").await;
    fs::remove_file(&copies(&mesh, &early)[0]).unwrap();
    let report = notes(backups.command(&mesh, "create"));
    assert!(!report.contains("missing"), "one copy is enough: {report}");
    fs::remove_file(&copies(&mesh, &early)[1]).unwrap();
    assert!(notes(backups.command(&mesh, "create")).contains(&early));

    let complete = fs::read_to_string(backups.path("latest")).unwrap();
    let (lost, damaged) = (post("lost").await, post("damaged").await);
    copies(&mesh, &lost).iter().for_each(|path| fs::remove_file(path).unwrap());
    copies(&mesh, &damaged).iter().for_each(|path| fs::write(path, "other").unwrap());
    for (verb, id) in [("create", &lost), ("list", &lost), ("verify", &damaged)] {
        assert_fails(backups.command(&mesh, verb), id).await;
    }
    let fresh = Destination::new();
    assert_fails(fresh.command(&mesh, "create"), &early).await;
    let target = tempfile::tempdir().unwrap();
    assert_fails(backups.restore(&mesh, &target), "--allow-incomplete").await;
    assert_fails(backups.restore(&mesh, &target), &format!("--backup {complete}")).await;
    let mut restore = backups.restore(&mesh, &target);
    restore.arg("--allow-incomplete");
    let report = notes(restore);
    assert!(report.contains(&lost) && report.contains("zone eu was not restored"), "{report}");
    let kept = copies(&mesh, &early).remove(1);
    assert!(target.path().join(kept.strip_prefix(mesh.dir()).unwrap()).exists());

    for seq in 1..=3 {
        ann.delete(&format!("/v1/conversations/{tea}/messages/{seq}")).await;
    }
    hearth_stories::eventually("a complete backup", || async {
        backups.command(&mesh, "create").output().unwrap().status.success().then_some(())
    })
    .await;
    notes(backups.command(&mesh, "verify"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_mesh_is_backed_up_with_the_services_file_of_its_last_start() {
    let services = tempfile::NamedTempFile::new().unwrap();
    let path = services.path().to_str().unwrap().to_owned();
    let mut mesh = Mesh::up_with(&["--world", "one-region", "--services", &path]);
    mesh.stop();
    let backups = tempfile::tempdir().unwrap();
    let create = ["backup", "create", "--to", backups.path().to_str().unwrap()];
    assert!(notes(mesh.command(&create)).contains(&path));
    drop(services);
    assert_fails(mesh.command(&create), "pass --services").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_omits_damaged_copies_and_names_vanished_objects_of_holds_and_takeouts() {
    let (mesh, backups) = (Mesh::in_world(&with_encryption(&small_world())), Destination::new());
    let ann = User::with_roles(&mesh, "demo", "ann", &["compliance"]);
    let file = ann.upload(b"evidence").await;
    ann.post(&ann.group(&[]).await, "text", &[&file]).await;
    let hold = ann.start_job("legal_hold", json!({"name": "matter", "user_ids": ["ann"]})).await;
    ann.until_job(&ann.start_job("takeout", json!({})).await, "ready").await;
    ann.until_job(&hold, "active").await;
    let paths = copies(&mesh, &file);
    fs::write(&paths[0], "other").unwrap();
    let report = notes(backups.command(&mesh, "create"));
    assert!(report.contains("damaged in one region") && !report.contains("missing"), "{report}");
    let target = tempfile::tempdir().unwrap();
    notes(backups.restore(&mesh, &target));
    let restored = |n: usize| target.path().join(paths[n].strip_prefix(mesh.dir()).unwrap());
    assert!(!restored(0).exists() && restored(1).exists());

    for region in mesh.regions() {
        for area in ["legal-holds", "takeouts"] {
            // Not every region has objects.
            let _ = fs::remove_dir_all(mesh.dir().join(&region).join("services").join(area));
        }
    }
    let fresh = Destination::new();
    assert_fails(fresh.command(&mesh, "create"), "legal-holds/demo/").await;
    ann.delete(&hold).await;
    assert!(notes(fresh.command(&mesh, "create")).contains("takeouts/demo/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_changes_nothing_and_a_restore_finds_an_intact_backup_by_its_time() {
    let (mesh, backups) = (Mesh::in_world(&small_world()), Destination::new());
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    let id = ann.group(&[]).await;
    let mut made = Vec::new();
    for _ in 0..3 {
        ann.send(&id, "hello").await;
        made.extend(super::succeeds(backups.command(&mesh, "create")).await);
    }
    let files = || Command::new("find").arg(backups.0.path()).args(["-printf", "%p %T@ "]).output();
    let before = files().unwrap();
    let report = super::succeeds(backups.command(&mesh, "drill")).await.remove(0);
    assert_eq!((&report["conversations"], &report["messages"]), (&json!(1), &json!(3)));
    assert_eq!(files().unwrap(), before);

    let ids: Vec<&str> = made.iter().map(|it| it["backup_id"].as_str().unwrap()).collect();
    fs::write(backups.path(&format!("backups/{}/logs-0", ids[2])), "damaged").unwrap();
    let just_before = |n: usize| (made[n]["created_ms"].as_u64().unwrap() - 1).to_string();
    for (at, restored) in
        [(None, Some(1)), (Some(just_before(1)), Some(0)), (Some(just_before(0)), None)]
    {
        let target = tempfile::tempdir().unwrap();
        let output = backups
            .restore(&mesh, &target)
            .args(at.iter().flat_map(|at| ["--at", at, "--allow-incomplete"]))
            .output()
            .unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(ids.iter().position(|id| stdout.contains(id)), restored, "{stderr}");
        assert_eq!(output.status.success(), restored.is_some());
        assert_eq!(stderr.contains(ids[2]), restored.is_some(), "{stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_full_destination_is_pruned_and_root_leaves_no_files_in_that_of_another_user() {
    let Some((disk, dir)) = hearth_stories::disk::SmallDisk::mount(16) else { return };
    let (mut mesh, backups) = (Mesh::in_world(&small_world()), Destination(dir));
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    ann.upload(&super::noise(1 << 20)).await;
    let full = |mesh: &Mesh| {
        let mut command = backups.command(mesh, "create");
        command.arg("--full");
        command
    };
    for _ in 0..3 {
        notes(full(&mesh));
    }
    disk.fill(0);
    assert_fails(full(&mesh), "No space left").await;
    mesh.stop();
    let world = mesh.dir().join("world.toml");
    let brief =
        fs::read_to_string(&world).unwrap().replace("[[zone]]", "[[zone]]\nbackup_days = 0");
    fs::write(world, brief).unwrap();
    notes(full(&mesh));

    std::os::unix::fs::chown(backups.path(""), Some(997), None).unwrap();
    assert_fails(full(&mesh), "sudo -u '#997'").await;
    assert_fails(backups.restore(&mesh, &tempfile::tempdir().unwrap()), "sudo -u '#997'").await;
}
