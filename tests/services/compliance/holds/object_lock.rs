//! Legal holds and the audit log in a bucket with Object Lock, checked with curl as the S3 client.

use std::process::Command;

use hearth_stories::media::servers::Server;

use super::*;

struct Bucket<'a> {
    server: &'a Server,
    name: &'static str,
}

impl<'a> Bucket<'a> {
    /// Creates a bucket with Object Lock, and writes a services file that uses it.
    fn create(server: &'a Server, name: &'static str, services: &str) -> Self {
        let bucket = Self { server, name };
        assert_eq!(bucket.request("PUT", "", &["x-amz-bucket-object-lock-enabled: true"]).0, 200);
        let config = server.bucket_config("eu", EU, name).replace("media.", "compliance.");
        fs::write(services, format!("[compliance]\nobject_lock = true\n{config}")).unwrap();
        bucket
    }

    /// Sends a request with the administrator's key, and returns the status and the body.
    fn request(&self, method: &str, path: &str, headers: &[&str]) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-w", "\n%{http_code}", "-X", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "story:story-secret"]);
        curl.args(headers.iter().flat_map(|header| ["-H", header]));
        let output =
            curl.arg(format!("http://127.0.0.1:{}/{}{path}", self.server.port, self.name)).output();
        let output = String::from_utf8_lossy(&output.unwrap().stdout).into_owned();
        let (body, status) = output.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    /// Returns the request path of every version and delete marker under a top-level directory.
    fn versions(&self, area: &str) -> Vec<String> {
        let (status, xml) = self.request("GET", &format!("?prefix={area}%2F&versions="), &[]);
        assert_eq!(status, 200, "{xml}");
        let values = |tag| xml.split(tag).skip(1).map(|rest| rest.split('<').next().unwrap());
        let versions = values("<Key>").zip(values("<VersionId>"));
        let objects = versions.filter(|(key, _)| !key.ends_with('/'));
        objects.map(|(key, version)| format!("/{key}?versionId={version}")).collect()
    }

    fn destroy(&self, version: &str) -> u16 {
        self.request("DELETE", version, &["x-amz-bypass-governance-retention: true"]).0
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: object-lock"]
async fn object_lock_protects_a_hold_until_its_release_and_the_audit_log_beyond() {
    let Some(server) = Server::seaweedfs().await else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    let services = file.path().to_str().unwrap();
    let bucket = Bucket::create(&server, "worm", services);
    assert_eq!(bucket.request("PUT", "/control/unlocked", &[]).0, 200);
    assert_eq!(bucket.destroy(&bucket.versions("control")[0]), 204);
    let mut mesh = Mesh::for_load_with("one-region", &["--services", services]);
    let [ann, _, _, officer] = people(&mesh);
    // This size needs a multipart upload.
    let (group, large) = (ann.group(&[]).await, "x".repeat(6 << 20));
    let message = ann.post(&group, "first", &[&ann.upload(large.as_bytes()).await]).await;
    let hold =
        officer.start_job("legal_hold", json!({"name": "matter", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    ann.edit_at(&message, "second").await;
    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["first", "second"]);
    assert!(copy.files() == [large.as_str()] && !folder(&mesh, EU, &hold).exists());

    let held = bucket.versions("legal-holds");
    assert_eq!(held.iter().map(|version| bucket.destroy(version)).collect::<Vec<_>>(), [403; 3]);
    assert_eq!(bucket.versions("takeouts").len(), 2, "the archive and its checksums");
    officer.delete(&hold).await;
    for area in ["legal-holds", "takeouts"] {
        eventually(area, || async { bucket.versions(area).is_empty().then_some(()) }).await;
    }
    officer.until_audit_count("legal_hold.release", 1).await;
    let audit = bucket.versions("audit");
    assert!(bucket.request("GET", &audit[0], &[]).1.contains("legal_hold.place"));
    assert_eq!(bucket.destroy(&audit[0]), 403);

    let hold = officer.start_job("legal_hold", json!({"name": "next", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    let backups = tempfile::tempdir().unwrap();
    let url = backups.path().to_str().unwrap();
    mesh.run_ok(&["backup", "create", "--to", url]);
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    let bucket = Bucket::create(&server, "restored", services);
    mesh.run_ok(&["backup", "restore", "--from", url, "--services", services]);
    let restored = ["legal-holds", "audit"].map(|area| bucket.versions(area).remove(0));
    mesh.start();
    let locked = || async { bucket.versions("ledger%2Flocked.restores").pop() };
    eventually("the restored objects to be locked", locked).await;
    assert_eq!(restored.map(|version| bucket.destroy(&version)), [403; 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: versions"]
async fn a_purge_leaves_no_earlier_version_also_after_a_restore_beside_the_same_bucket() {
    let Some(server) = Server::seaweedfs().await else { return };
    let (file, backups) = (tempfile::NamedTempFile::new().unwrap(), tempfile::tempdir().unwrap());
    let (services, url) = (file.path().to_str().unwrap(), backups.path().to_str().unwrap());
    // Object Lock implies versioning.
    let bucket = Bucket::create(&server, "versioned", services);
    let media = server.bucket_config("eu", EU, bucket.name);
    fs::write(services, format!("{media}{}", media.replace("media.", "compliance."))).unwrap();
    let mut mesh = Mesh::for_load_with("one-region", &["--services", services]);
    let [ann, bob, admin, _] = people(&mesh);
    let group = ann.group(&["bob"]).await;
    let kept = ann.upload(b"zq-kept").await;
    ann.post(&group, "file", &[&kept]).await;
    bob.post(&group, "zq-erased", &[&bob.upload(b"zq-erased").await]).await;
    download(&bob, &bob.start_job("takeout", json!({})).await).await;
    mesh.run_ok(&["backup", "create", "--to", url]);
    bob.post(&group, "lost", &[&bob.upload(b"zq-erased, and not backed up").await]).await;

    let (restore, other) = (
        ["backup", "restore", "--from", url, "--services", services],
        tempfile::tempdir().unwrap(),
    );
    let mut beside_running = mesh.command(&restore);
    beside_running.arg("--data").arg(other.path());
    hearth_stories::mesh::assert_fails(beside_running, "is still running").await;
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&restore);
    mesh.start();

    let erasure = admin.start_job("erasure", json!({"user_id": "bob"})).await;
    admin.until_job(&erasure, "hidden").await;
    mesh.purge("eu");
    admin.until_job(&erasure, "purged").await;
    for version in ["m", "in", "takeouts"].map(|area| bucket.versions(area)).concat() {
        let (status, content) = bucket.request("GET", &version, &[]);
        assert!(status != 200 || content == "zq-kept", "{version}");
    }
    assert_eq!(&ann.download(&kept).await.body()[..], b"zq-kept");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: versions"]
async fn a_restart_during_an_outage_of_the_ledgers_bucket_serves_all_but_erased_users() {
    let Some(server) = Server::seaweedfs().await else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    let services = file.path().to_str().unwrap();
    Bucket::create(&server, "down", services);
    let mut mesh = Mesh::for_load_with("one-region", &["--services", services]);
    let [ann, bob, admin, _] = people(&mesh);
    let group = ann.group(&["bob"]).await;
    admin.until_job(&admin.start_job("erasure", json!({"user_id": "bob"})).await, "hidden").await;
    drop(server);
    mesh.stop();
    mesh.start();
    ann.send(&group, "during the outage").await;
    assert!(
        ann.get(&format!("/v1/conversations/{group}/messages"))
            .await
            .to_string()
            .contains("outage")
    );
    assert_eq!(bob.code("GET", "/v1/inbox", Value::Null).await, "erased");
}
