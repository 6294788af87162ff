//! Data and services directories, erasure ledgers and buckets that another build has written.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_stories::doctor::failed_checks;
use hearth_stories::erasure::{group, send};
use hearth_stories::eventually;
use hearth_stories::media::announcement;
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, assert_fails, hearth, small_world};
use hearth_stories::user::{Retry, User};
use serde_json::json;
use wire::version::FORMAT;

const MARKER: &str = "hearth.format";
const UNMARKED: &str = "without the format marker";
const REGION: &str = "eu-west";

fn ann(mesh: &Mesh) -> User {
    User::new(mesh, REGION, "demo-eu", "ann")
}

/// Declares an upload once, and returns the error code or `ok`.
async fn declare_upload(mesh: &Mesh) -> String {
    ann(mesh).retrying(Retry::Never).code("POST", "/v1/media", announcement(5)).await
}

/// Returns everything under `dir`, with the content of each file.
fn files(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        }
        let content = fs::read(&path).ok();
        found.insert(path, content);
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_an_older_format_is_rejected_and_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    fs::create_dir_all(data.join("eu-west")).unwrap();
    fs::write(data.join("eu-west/format"), "2\n").unwrap();
    fs::write(data.join("world.toml"), "removed_key = true\n").unwrap();
    let before = files(root.path());
    let backups = format!("file://{}/backups", root.path().display());
    let command = |args: &[&str]| {
        let mut command = Command::new(hearth());
        command.args(args).arg("--data").arg(&data);
        command
    };
    for args in [&["up"][..], &["backup", "create", "--to", &backups]] {
        for reason in ["has format 2", "--data DIR"] {
            assert_fails(command(args), reason).await;
        }
        assert_eq!(files(root.path()), before, "{args:?}");
    }
    let doctor = command(&["doctor"]).output().unwrap();
    assert!(String::from_utf8(doctor.stdout).unwrap().contains("has format 2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_services_directory_or_ledger_of_another_format_is_rejected_and_left_untouched() {
    let mut mesh = Mesh::in_world(&small_world());
    let id = ann(&mesh).upload(b"an old file").await;
    mesh.kill_9();
    let backups = tempfile::tempdir().unwrap();
    let to = format!("file://{}", backups.path().display());
    // This registers the destination in the ledger.
    mesh.run_ok(&["backup", "create", "--to", &to]);

    for dir in ["services", "ledger"].map(|name| mesh.dir().join(REGION).join(name)) {
        let foreign = format!("{FORMAT} 1\n");
        for (marker, reason) in [
            (Some("2\n"), "has format 2"),
            (Some(&foreign), "belongs to another mesh"),
            (None, UNMARKED),
        ] {
            match marker {
                Some(content) => fs::write(dir.join(MARKER), content).unwrap(),
                None => fs::remove_file(dir.join(MARKER)).unwrap(),
            }
            let before = files(&dir);
            assert_fails(mesh.command(&["up"]), reason).await;
            assert_fails(mesh.command(&["backup", "create", "--to", &to]), reason).await;
            assert_eq!(files(&dir), before);
        }
        // The error recommends this if only the marker was lost.
        fs::write(dir.join(MARKER), FORMAT.to_string()).unwrap();
    }
    mesh.start();
    assert_eq!(ann(&mesh).download(&id).await.body(), &b"an old file"[..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_data_names_the_oldest_release_that_may_open_it() {
    let mut mesh = Mesh::in_world(&small_world());
    mesh.kill_9();
    let [backups, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, restored) = (format!("file://{}", backups.path().display()), target.path());
    let create = ["backup", "create", "--to", &url, "--zone", "eu", "--json"];
    let [earlier, newest] = [(); 2].map(|()| {
        let created: serde_json::Value = serde_json::from_str(&mesh.run_ok(&create)).unwrap();
        created["backup_id"].as_str().unwrap().to_owned()
    });
    let restore = ["backup", "restore", "--from", &url, "--data", restored.to_str().unwrap()];
    let restore_earlier = [&restore[..], &["--backup", &earlier]].concat();
    let (region, up) = (mesh.dir().join(REGION), &["up"][..]);
    let manifest = backups.path().join(format!("eu/backups/{newest}/manifest"));
    for (file, commands) in [
        (region.join("format"), vec![up, &create]),
        (region.join("services").join(MARKER), vec![up, &create]),
        (region.join("ledger").join(MARKER), vec![up, &create]),
        (manifest, vec![&create[..], &restore, &restore_earlier]),
    ] {
        let original = fs::read_to_string(&file).unwrap();
        let first_word = original.split_whitespace().next().unwrap();
        let stamp = first_word.trim_start_matches("hearth-backup-");
        assert_ne!(stamp.parse::<u32>().unwrap(), FORMAT, "0.3.0 would open {}", file.display());

        let copies = if file.ends_with("format") { 2 } else { 1 };
        fs::write(&file, original.replacen(stamp, "7002000", copies)).unwrap();
        let dirs = [file.parent().unwrap(), backups.path(), restored];
        let before = dirs.map(files);
        for args in commands {
            assert_fails(mesh.command(args), "needs Hearth 7.2.0 or later").await;
            assert!(dirs.map(files) == before, "{args:?} wrote beside {}", file.display());
        }
        fs::write(&file, original).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_rejects_an_older_or_misplaced_ledger_before_it_writes_to_its_target() {
    let mesh = Mesh::in_world(&small_world());
    let [backups, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, target) = (format!("file://{}", backups.path().display()), target.path());
    mesh.run_ok(&["backup", "create", "--to", &url]);
    let restore = ["backup", "restore", "--from", &url, "--data", target.to_str().unwrap()];
    for (ledger, format, reason) in [
        ("eu-west/ledger", 2, "has format 2"),
        ("eu_west/ledger", FORMAT, "it contains eu_west/ledger"),
        ("eu-west/ledger/ledger", FORMAT, "up one level"),
    ] {
        fs::create_dir_all(target.join(ledger)).unwrap();
        fs::write(target.join(ledger).join(MARKER), format.to_string()).unwrap();
        let before = files(target);
        assert_fails(mesh.command(&restore), reason).await;
        assert_eq!(files(target), before);
        fs::remove_dir_all(target.join(ledger)).unwrap();
    }
    // A restore that is killed at its first write leaves such a file.
    fs::write(target.join(".new-0123"), "").unwrap();
    mesh.run_ok(&restore);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_checked_again_while_the_mesh_runs() {
    let mut mesh = Mesh::in_world(&small_world());
    let dir = mesh.dir().join(REGION).join("services");
    ann(&mesh).upload(b"an old file").await;
    fs::write(dir.join(MARKER), "2\n").unwrap();
    let before = files(&dir.join("media"));
    assert_eq!(declare_upload(&mesh).await, "home_unavailable");
    assert_eq!(files(&dir.join("media")), before);
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "disk");

    // A directory that was emptied gets a new marker before its next file.
    fs::rename(&dir, dir.with_file_name("moved")).unwrap();
    fs::create_dir_all(dir.join("media")).unwrap();
    let id = ann(&mesh).upload(b"a new file").await;
    mesh.kill_9();
    mesh.start();
    assert_eq!(ann(&mesh).download(&id).await.body(), &b"a new file"[..]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: s3-clamd"]
async fn a_bucket_of_an_older_format_is_rejected_and_left_untouched() {
    let Some(s3) = Server::s3(&["files"]).await else { return };
    let bucket = s3.bucket_dir("files");
    let media = s3.bucket_config("eu", REGION, "files");
    let compliance = media.replace("media.", "compliance.");
    let with_egress = |sections: &str| format!("[egress.zones]\neu = ['127.0.0.1']\n{sections}");
    let older = Mesh::with_services(&with_egress(&media));
    ann(&older).upload(b"an old file").await;
    drop(older);
    fs::remove_file(bucket.join(MARKER)).unwrap();
    let before = files(&bucket);

    // The sweep would delete the file, because the new store has no record of it.
    let sweeping = format!("[media]\norphan_ttl_s = 1\nsweep_interval_s = 1\n{media}");
    let mut mesh = Mesh::with_services(&with_egress(&sweeping));
    eventually("the sweep to fail", || async {
        let errors = mesh.counter("hearth_media_storage_errors_total").await;
        assert_eq!(files(&bucket), before);
        (errors > 0).then_some(())
    })
    .await;
    assert_eq!(declare_upload(&mesh).await, "home_unavailable");
    let room = group(&ann(&mesh), json!({"name": "room"})).await;
    send(&ann(&mesh), &room, "m1", json!({"body": "hi"})).await;
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "bucket");
    mesh.kill_9();

    // Services may share a bucket, so each of them must recognize the objects of the other.
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name).display().to_string();
    let (services, backups) = (path("services.toml"), format!("file://{}", path("backups")));
    fs::write(&services, with_egress(&compliance)).unwrap();
    mesh.run_ok(&["backup", "create", "--to", &backups, "--services", "/dev/null"]);
    for command in [
        &["up"][..],
        &["backup", "create", "--to", &backups],
        &["backup", "restore", "--from", &backups, "--data", &path("restored")],
    ] {
        let command = mesh.command(&[command, &["--services", &services]].concat());
        assert_fails(command, UNMARKED).await;
    }
    assert_eq!(files(&bucket), before);
    assert!(!Path::new(&path("restored")).exists());

    mesh.start();
    fs::write(bucket.join(MARKER), FORMAT.to_string()).unwrap();
    assert_eq!(declare_upload(&mesh).await, "ok");
}
