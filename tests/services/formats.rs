//! A new store is given the services directory or the buckets of an older build.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use hearth_stories::doctor::failed_checks;
use hearth_stories::erasure::{group, send};
use hearth_stories::media::announcement;
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, assert_fails, small_world};
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, http};
use serde_json::json;
use wire::version::FORMAT;

const MARKER: &str = "hearth-format";
const REGION: &str = "eu-west";

/// Returns the content of every file under `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_services_directory_of_another_format_is_rejected_and_left_untouched() {
    let mut mesh = Mesh::in_world(&small_world());
    let id = User::new(&mesh, REGION, "demo-eu", "ann").upload(b"an old file").await;
    mesh.kill_9();
    let dir = mesh.dir().join(REGION).join("services");
    let backups = tempfile::tempdir().unwrap();
    let to = format!("file://{}", backups.path().display());

    for (marker, reason) in [(Some("2\n"), "has format 2"), (None, "no format marker")] {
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
    mesh.start();
    let file = User::new(&mesh, REGION, "demo-eu", "ann").download(&id).await;
    assert_eq!(file.body(), &b"an old file"[..]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: s3-clamd"]
async fn a_bucket_of_an_older_format_is_rejected_and_left_untouched() {
    let Some(s3) = Server::s3(&["files"]).await else { return };
    let bucket = s3.bucket_dir("files");
    let media = s3.bucket_config("eu", REGION, "files");
    let compliance = media.replace("media.", "compliance.");
    let with_egress = |sections: &str| format!("[egress.zones]\neu = ['127.0.0.1']\n{sections}");
    let ann = |mesh: &Mesh| User::new(mesh, REGION, "demo-eu", "ann");
    let older = Mesh::with_services(&with_egress(&media));
    ann(&older).upload(b"an old file").await;
    drop(older);
    fs::remove_file(bucket.join(MARKER)).unwrap();
    let before = files(&bucket);

    // The sweep would delete the file, because the new store has no record of it.
    let sweeping = format!("[media]\norphan_ttl_s = 1\nsweep_interval_s = 1\n{media}");
    let mut mesh = Mesh::with_services(&with_egress(&sweeping));
    eventually("the sweep to fail", || async {
        let errors = http::counter(&mesh.admin(REGION), "hearth_media_storage_errors_total").await;
        assert_eq!(files(&bucket), before);
        (errors > 0).then_some(())
    })
    .await;
    let impatient = ann(&mesh).retrying(Retry::Never);
    assert_eq!(impatient.code("POST", "/v1/media", announcement(5)).await, "home_unavailable");
    let room = group(&ann(&mesh), json!({"name": "room"})).await;
    send(&ann(&mesh), &room, "m1", json!({"body": "hi"})).await;
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "bucket");
    mesh.kill_9();

    // Services may share a bucket, so each of them must recognize the objects of the other.
    let dir = tempfile::tempdir().unwrap();
    let [services, log] = ["services.toml", "log"].map(|name| dir.path().join(name));
    fs::write(&services, with_egress(&compliance)).unwrap();
    let services = services.to_str().unwrap();
    let mut up = tokio::process::Command::from(mesh.command(&["up", "--services", services]));
    let mut up = up.stderr(fs::File::create(&log).unwrap()).kill_on_drop(true).spawn().unwrap();
    eventually("the compliance service to reject the bucket", || async {
        fs::read_to_string(&log)
            .unwrap()
            .contains("failed to read the erasure ledger")
            .then_some(())
    })
    .await;
    up.kill().await.unwrap();
    let to = format!("file://{}/backups", dir.path().display());
    let back_up = mesh.command(&["backup", "create", "--to", &to, "--services", services]);
    assert_fails(back_up, "no format marker").await;
    assert_eq!(files(&bucket), before);

    mesh.start();
    fs::write(bucket.join(MARKER), FORMAT.to_string()).unwrap();
    assert_eq!(ann(&mesh).code("POST", "/v1/media", announcement(5)).await, "ok");
}
