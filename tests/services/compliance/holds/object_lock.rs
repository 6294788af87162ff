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
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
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
