//! Legal holds and takeouts.

mod damage;
mod deployed;
mod erasures;
mod indexes;
mod later_changes;
mod object_lock;
mod operator;
mod outages;
mod restores;
mod takeouts;
mod unknown_users;
mod whole_tenant;

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use hearth_stories::media::fetch;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use hearth_stories::{eventually, markers};
use ring::digest;
use serde_json::{Value, json};

const EU: &str = "eu-west";
const COPY_FAILURES: &str = r#"hearth_consumer_failures_total{consumer="compliance-holds"}"#;
const TAKEOUT_FAILURES: &str = r#"hearth_compliance_job_failures_total{job="takeouts"}"#;

/// Returns two members, an administrator and a compliance officer.
fn people(mesh: &Mesh) -> [User; 4] {
    [("ann", None), ("bob", None), ("ada", Some("tenant_admin")), ("olga", Some("compliance"))]
        .map(|(name, role)| User::with_roles(mesh, "demo", name, role.as_slice()))
}

pub(super) async fn download(user: &User, takeout: &str) -> Takeout {
    let url = user.until_job(takeout, "ready").await["url"].take();
    let response = fetch("GET", &url, &[], b"").await;
    assert_eq!(response.status(), 200, "{response:?}");
    Takeout::open(url, response.body())
}

pub(super) async fn copy_of(officer: &User, hold: &str) -> Takeout {
    let takeout = officer.start_job("takeout", json!({"legal_hold_id": id_of(hold)})).await;
    download(officer, &takeout).await
}

fn id_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap()
}

/// Returns a region's folder for the hold or takeout with this API path.
fn folder(mesh: &Mesh, region: &str, path: &str) -> PathBuf {
    let area = path.split('/').nth(2).unwrap();
    mesh.dir().join(region).join("services").join(area).join("demo").join(id_of(path))
}

/// Returns the folder of the checked uploads.
fn media_folder(mesh: &Mesh) -> PathBuf {
    mesh.dir().join(EU).join("services/media/m")
}

async fn until_gone(path: &Path) {
    eventually(&format!("{path:?} to be deleted"), || async { (!path.exists()).then_some(()) })
        .await;
}

/// Makes every access to a directory fail until the returned function is called.
pub(super) fn obstruct(directory: &Path) -> impl FnOnce() + use<> {
    let (directory, aside) = (directory.to_owned(), directory.with_extension("aside"));
    fs::create_dir_all(&directory).unwrap();
    fs::rename(&directory, &aside).unwrap();
    std::os::unix::fs::symlink(&directory, &directory).unwrap();
    move || {
        use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
        renameat2(AT_FDCWD, &aside, AT_FDCWD, &directory, RenameFlags::RENAME_EXCHANGE).unwrap();
        fs::remove_file(aside).unwrap();
    }
}

async fn until_increased(mesh: &Mesh, series: &str, by: u64) {
    let read = || async { mesh.counter(series).await };
    let before = read().await;
    eventually(series, || async { (read().await >= before + by).then_some(()) }).await;
}

/// A downloaded archive whose manifest has been verified.
pub(super) struct Takeout {
    url: Value,
    pub(super) manifest: Value,
    entries: BTreeMap<String, String>,
}

impl Takeout {
    fn open(url: Value, bytes: &[u8]) -> Self {
        let (zip, mut entries) = (rawzip::ZipArchive::from_slice(bytes).unwrap(), BTreeMap::new());
        let (mut headers, mut described) = (zip.entries(), Vec::new());
        while let Some(header) = headers.next_entry().unwrap() {
            let path = String::from_utf8(header.file_path().as_bytes().to_vec()).unwrap();
            let (entry, mut text) = (zip.get_entry(header.wayfinder()).unwrap(), String::new());
            let inflated = flate2::bufread::DeflateDecoder::new(entry.data());
            entry.verifying_reader(inflated).read_to_string(&mut text).unwrap();
            let hash = digest::digest(&digest::SHA256, text.as_bytes());
            let hash = data_encoding::HEXLOWER.encode(hash.as_ref());
            described.push(json!({"path": path, "bytes": text.len(), "sha256": hash}));
            assert!(entries.insert(path, text).is_none());
        }
        described.retain(|file| file["path"] != "manifest.json");
        let manifest: Value = serde_json::from_str(&entries["manifest.json"]).unwrap();
        assert_eq!(manifest["files"], json!(described));
        Self { url, manifest, entries }
    }

    /// Returns the non-empty texts of a conversation's messages, edits and reactions, in order.
    pub(super) fn texts(&self, conversation: &str) -> Vec<String> {
        let text = |line| {
            let record: Value = serde_json::from_str(line).unwrap();
            let text = record["payload"]["body"].as_str().or(record["payload"]["emoji"].as_str())?;
            (record["conversation_id"] == conversation && !text.is_empty()).then(|| text.to_owned())
        };
        self.entries["records.jsonl"].lines().filter_map(text).collect()
    }

    fn files(&self) -> Vec<&str> {
        let files = self.entries.iter().filter(|(path, _)| path.starts_with("files/"));
        let mut contents: Vec<&str> = files.map(|(_, content)| content.as_str()).collect();
        contents.sort_unstable();
        contents
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_copies_every_later_version_and_a_file_that_is_deleted_before_its_copy() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    let (present, former) = (bob.group(&["ann"]).await, bob.group(&["ann"]).await);
    let (future, named, other) = (bob.group(&[]).await, bob.group(&[]).await, bob.group(&[]).await);
    bob.change_members(&former, json!({"remove": ["ann"]})).await;
    bob.unsend_at(&bob.post(&present, "deleted earlier", &[]).await).await;
    let first = ann.post(&present, "version-1", &[&ann.upload(b"old-file").await]).await;
    for group in [&former, &future, &named, &other] {
        bob.post(group, "earlier", &[]).await;
    }
    bob.set_avatar(&named, b"avatar-1").await;
    bob.set_avatar(&named, b"avatar-2").await;
    let request = json!({"name": "matter-7", "user_ids": ["ann"], "conversation_ids": [named]});
    let hold = officer.start_job("legal_hold", request).await;
    assert_rejections(&admin, &officer, &hold).await;
    let active = officer.until_job(&hold, "active").await;
    assert_eq!(officer.get("/v1/legal-holds").await["legal_holds"], json!([active]));

    // The copy stalls while a file is posted and deleted.
    let repair = obstruct(&folder(&mesh, EU, &hold));
    ann.edit_at(&first, "version-2").await;
    ann.edit_at(&first, "version-3").await;
    ann.unsend_at(&first).await;
    let file = ann.upload(b"brief-file").await;
    ann.unsend_at(&ann.post(&present, "brief", &[&file]).await).await;
    until_increased(&mesh, COPY_FAILURES, 2).await;
    assert_eq!(bob.metadata(&file).await.status, 404);
    repair();
    bob.change_members(&future, json!({"add": ["ann"]})).await;
    bob.set_avatar(&named, b"avatar-3").await;
    // A file that does not exist must not stall the copy.
    for id in ["med_1".to_owned(), format!("med_0001{:028}", 0)] {
        bob.request_ok("PATCH", &format!("/v1/groups/{former}"), json!({"avatar_media_id": id}))
            .await;
    }
    let created = ann.group(&["bob"]).await;
    for group in [&former, &future, &named, &created, &other] {
        bob.unsend_at(&bob.post(group, "later", &[]).await).await;
    }

    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&present), ["version-1", "version-2", "version-3", "brief"]);
    for group in [&former, &future, &named] {
        assert_eq!(copy.texts(group), ["earlier", "later"]);
    }
    assert_eq!((copy.texts(&created), copy.texts(&other)), (vec!["later".into()], vec![]));
    assert_eq!(copy.files(), ["avatar-2", "avatar-3", "brief-file", "old-file"]);
    assert_eq!((&copy.manifest["gaps"], &copy.manifest["up_to_date"]), (&json!([]), &json!(true)));

    let held = ["version-2", "brief-file", "matter-7"];
    markers::assert_present(mesh.dir(), &held);
    officer.delete(&hold).await;
    assert_eq!(officer.status("DELETE", &hold, Value::Null).await, 404);
    assert_eq!(officer.status("GET", &hold, Value::Null).await, 404);
    assert_eq!(fetch("GET", &copy.url, &[], b"").await.status(), 404);
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &held, "earlier");
    officer.until_audit_count("legal_hold.place", 1).await;
    officer.until_audit_count("legal_hold.release", 1).await;
}

async fn assert_rejections(admin: &User, officer: &User, hold: &str) {
    let all = "/v1/legal-holds";
    for (method, path) in [("POST", all), ("GET", all), ("GET", hold), ("DELETE", hold)] {
        assert_eq!(admin.status(method, path, Value::Null).await, 403);
    }
    for (field, body) in [
        ("name", json!({"name": "", "user_ids": ["ann"]})),
        ("user_ids", json!({"name": "x"})),
        ("tenant", json!({"name": "x", "tenant": false})),
        ("tenant", json!({"name": "x", "tenant": true, "user_ids": ["ann"]})),
        ("user_ids", json!({"name": "x", "user_ids": [""]})),
        ("conversation_ids", json!({"name": "x", "conversation_ids": ["x"]})),
    ] {
        let response = officer.request("POST", all, body).await;
        assert!(
            response.status == 400 && response.body.to_string().contains(field),
            "{response:?}"
        );
    }
    let takeout = |id| json!({"legal_hold_id": id});
    assert_eq!(admin.status("POST", "/v1/takeouts", takeout(id_of(hold))).await, 403);
    assert_eq!(officer.status("POST", "/v1/takeouts", takeout("lgh_0")).await, 404);
}
