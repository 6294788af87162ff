//! Tests of disk failures on a local mesh: a disk that fills up and is freed, and a region's disk
//! that fails and is repaired.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_stories::disk::SmallDisk;
use hearth_stories::media;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::process::try_run;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http};
use serde_json::json;

const MIB: usize = 1024 * 1024;

fn is_private(dir: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(dir).unwrap().permissions().mode() & 0o077 == 0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn concurrent_uploads_leave_the_store_its_space() {
    let Some((disk, dir)) = SmallDisk::mount(240) else { return };
    let mesh = Mesh::up_on(dir);
    let eve = User::new(&mesh, &mesh.regions()[0], "demo", "eve");
    // Uploads leave a fifth of the disk, which is 48 MiB. The files would use all of that.
    disk.fill(64);
    let (content, mut urls) = (media::filler(2 * MIB), Vec::new());
    for _ in 0..32 {
        urls.push(eve.announce("", media::announcement(content.len())).await.1["url"].clone());
    }
    let mut stored = 0;
    for batch in urls.chunks(16) {
        let puts = batch.iter().map(|url| {
            let path = url.as_str().unwrap().strip_prefix(&eve.edge).unwrap();
            http::request("PUT", &eve.edge, path, None, content.clone())
        });
        let responses = futures_util::future::join_all(puts).await;
        stored += responses.iter().flatten().filter(|response| response.status == 200).count();
    }
    assert!((1..=8).contains(&stored), "{stored} files leave less than a fifth of the disk");
    let refused = eve.request("POST", "/v1/media", media::announcement(50 * MIB)).await;
    assert_eq!(refused.code(), "quota_exceeded");
    let token = mesh.tenant_token("demo-eu", "ann");
    let group = crate::group(&eve.edge, &token, "still open", &[]).await;
    let message = json!({"conversation_id": group, "client_msg_id": "m", "body": "hello"});
    assert_eq!(http::post(&eve.edge, "/v1/messages", &token, message).await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_full_disk_rejects_writes_immediately_and_is_reported_until_space_is_freed() {
    // The store reserves 5 % of the disk, which is 12 MiB.
    let Some((disk, dir)) = SmallDisk::mount(240) else { return };
    let log = tempfile::NamedTempFile::new().unwrap();
    let mesh = Mesh::up_logging_to(dir, log.path());
    let log_lines = |text: &str| fs::read_to_string(log.path()).unwrap().matches(text).count();
    assert!(is_private(&mesh.dir().join(&mesh.regions()[0])));
    let region = mesh.regions()[0].clone();
    let (base, admin) = (mesh.edge(&region), mesh.admin(&region));
    let token = mesh.token("ann");
    // Bob stays connected throughout.
    let mut bob = Socket::session(&base, &mesh.token("bob")).await;
    let group = crate::group(&base, &token, "full", &["bob"]).await;
    bob.next_of("conversation.joined").await;
    let send = |name: String| {
        let message = json!({"conversation_id": group, "client_msg_id": name, "body": "hello"});
        http::post(&base, "/v1/messages", &token, message)
    };
    assert_eq!(send("before".into()).await.status, 201);

    disk.fill(10);
    let mut sends = 0;
    let refused = eventually("a refusal", || {
        sends += 1;
        let response = send(format!("full-{sends}"));
        async { Some(response.await).filter(|response| response.status != 201) }
    })
    .await;
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"), "{}", refused.body);
    // The error must come from the store. The edge's own timeout error after thirty seconds has a
    // different text.
    let detail = refused.body["detail"].as_str().unwrap();
    assert!(detail.contains("is full"), "{detail}");
    let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
    assert_eq!(ready.status, 503);
    assert!(ready.body.to_string().contains("store: the disk of the replica"), "{}", ready.body);
    for status in mesh.statuses() {
        assert_eq!(status["store"]["state"], "full", "{status}");
    }
    assert!(mesh.run_ok(&["region", "status"]).contains("store: the disk of the replica"));
    let full = format!("hearth_store_replica_state{{region=\"{region}\",state=\"full\"}} 1");
    eventually("a metric", || async {
        let metrics = http::request("GET", &admin, "/metrics", None, "").await.unwrap();
        let text = metrics.body.as_str().unwrap_or_default().to_owned();
        (text.contains(&full) && text.contains("hearth_store_free_bytes")).then_some(())
    })
    .await;
    // A search makes the indexer try to commit.
    let search = || http::get(&base, "/v1/search?q=hello&limit=100", &token);
    search().await;

    fs::remove_file(disk.filler_file()).unwrap();
    eventually("a write to succeed again", || {
        let response = send(format!("full-{sends}"));
        async { Some(response.await).filter(|response| [200, 201].contains(&response.status)) }
    })
    .await;
    eventually("each replica to log the recovery", || async {
        (log_lines("disk space was freed") == 3).then_some(())
    })
    .await;
    assert_eq!(log_lines("free disk space is below the reserve"), 3, "once for each replica");
    let bodies = http::history(&base, &group, &token).await;
    assert_eq!(bodies.len(), sends + 1, "each message is stored exactly once");
    eventually("the index to catch up", || async {
        (search().await.body["hits"].as_array()?.len() == bodies.len().min(100)).then_some(())
    })
    .await;
    for seq in 1..=bodies.len() {
        assert_eq!(
            bob.next_of("message.new").await["payload"]["seq"],
            seq,
            "the same session receives every message without a gap"
        );
    }
    drop(mesh);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn fast_writers_cannot_overrun_the_reserve_and_history_stays_readable() {
    // Without space for the flush of the first memtables, and with almost none above the reserve.
    for free_mib in [100, 16] {
        let Some((disk, dir)) = SmallDisk::mount(240) else { return };
        fs::write(dir.path().join("world.toml"), small_world()).unwrap();
        let mesh = Mesh::up_on(dir);
        let (base, token) = (mesh.edge("eu-west"), mesh.token("ann"));
        let group = crate::group(&base, &token, "flood", &[]).await;
        disk.fill(free_mib);
        let body = "x".repeat(16_000);
        let send_until_refused = async |writer| {
            let mut sent = 0;
            loop {
                let id = format!("{writer}-{sent}");
                let message = json!({"conversation_id": group, "client_msg_id": id, "body": body});
                // Other failures, such as load shedding, are retried.
                let is_full = eventually("an acknowledgement or a full disk", || async {
                    let response = http::post(&base, "/v1/messages", &token, message.clone()).await;
                    let text = response.body.to_string();
                    assert!(!text.contains("cannot be written"), "{text}");
                    let is_full = text.contains("is full");
                    (is_full || response.status < 300).then_some(is_full)
                });
                if is_full.await {
                    return sent;
                }
                sent += 1;
            }
        };
        let sent = futures_util::future::join_all((0..64).map(send_until_refused)).await;
        let sent: usize = sent.into_iter().sum();
        assert!(sent > 0);
        // The refusal of a retry does not mean that the first attempt failed.
        assert!(http::history(&base, &group, &token).await.len() >= sent);
        for status in mesh.statuses() {
            assert_ne!(status["store"]["state"], "failed", "{status}");
        }
        let free = disk.free_bytes() / MIB;
        println!("{sent} messages left {free} of {free_mib} MiB");
        assert!(free >= 8, "most of the reserve of 12 MiB is left");
    }
}

/// A loop device with an ext4 file system, which the kernel remounts read-only on the first error.
struct FaultyDisk {
    image: tempfile::NamedTempFile,
    device: String,
    mount_point: PathBuf,
}

impl FaultyDisk {
    /// Creates and mounts the disk. Returns `None` and reports a skipped test if that is not
    /// possible.
    fn mount(mount_point: &Path) -> Option<Self> {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(512 * MIB as u64).unwrap();
        fs::create_dir(mount_point).unwrap();
        let file = image.path().to_str().unwrap().to_owned();
        let device = try_run("mkfs.ext4", &["-q", "-F", &file])
            .and_then(|_| try_run("losetup", &["--find", "--show", &file]));
        let Some(device) = device else {
            test_cluster::skip("disk error tests require root, a loop device and mkfs.ext4");
            return None;
        };
        let disk =
            Self { image, device: device.trim().to_owned(), mount_point: mount_point.to_owned() };
        assert!(disk.try_mount(), "{}", disk.device);
        Some(disk)
    }

    fn try_mount(&self) -> bool {
        let mount_point = self.mount_point.to_str().unwrap();
        try_run("mount", &["-t", "ext4", "-o", "errors=remount-ro", &self.device, mount_point])
            .is_some()
    }

    /// Triggers a file system error, as if the kernel had found a damaged block.
    fn trigger_error(&self) {
        let name = self.device.trim_start_matches("/dev/");
        fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "1").unwrap();
        let error = fs::write(self.mount_point.join("probe"), "x").unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    }

    /// Unmounts, checks and remounts the disk, as an operator would.
    async fn repair(&self) {
        try_run("umount", &["--lazy", self.mount_point.to_str().unwrap()]).unwrap();
        eventually("e2fsck to succeed on the unused disk", || async {
            // Exit code 1 means that errors were corrected, and 8 that the device is still in use.
            let check = Command::new("e2fsck").args(["-f", "-y", &self.device]).output().unwrap();
            matches!(check.status.code(), Some(0 | 1)).then_some(())
        })
        .await;
        assert_eq!(
            fs::read_dir(&self.mount_point).unwrap().count(),
            0,
            "nothing may be written under the mount point"
        );
        assert!(self.try_mount());
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        try_run("umount", &["--lazy", self.mount_point.to_str().unwrap()]);
        try_run("losetup", &["--detach", &self.device]);
        let _ = self.image.path();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_read_only_disk_stops_one_replica_which_recovers_when_the_disk_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let region = "eu-west";
    let Some(disk) = FaultyDisk::mount(&dir.path().join(region)) else { return };
    let mesh = Mesh::up_on(dir);
    let (base, admin, token) = (mesh.edge(region), mesh.admin(region), mesh.token("ann"));
    let group = async |durability: &str| {
        let request = json!({"name": durability, "members": [], "home_region": region, "durability": durability});
        crate::make_group(&base, &token, request).await
    };
    let (single_region, multi_region) = (group("region").await, group("multi-region").await);
    let send = async |to: &str, name: &str| {
        let message = json!({"conversation_id": to, "client_msg_id": name, "body": name});
        http::post(&base, "/v1/messages", &token, message).await
    };
    assert_eq!(send(&single_region, "before").await.status, 201);

    disk.trigger_error();
    let refused = send(&single_region, "beside").await;
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"), "{}", refused.body);
    let detail = refused.body["detail"].as_str().unwrap();
    // The first writer gets the original I/O error.
    let has_io_error =
        ["Read-only file system", "Input/output error"].iter().any(|it| detail.contains(it));
    assert!(detail.contains("cannot be written: ") && has_io_error, "{detail}");
    assert_eq!(
        send(&multi_region, "beside").await.status,
        201,
        "two of three replicas accept the write"
    );
    let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
    assert_eq!(ready.status, 503, "{}", ready.body);
    assert!(ready.body.to_string().contains("store: the replica in eu-west"), "{}", ready.body);

    disk.repair().await;
    eventually("the repaired disk to accept the write", || async {
        let response = send(&single_region, "beside").await;
        [200, 201].contains(&response.status).then_some(())
    })
    .await;
    for group in [&single_region, &multi_region] {
        let messages = http::history(&base, group, &token).await;
        let bodies: Vec<_> = messages.iter().map(|message| &message["body"]).collect();
        let expected =
            if group == &single_region { vec!["before", "beside"] } else { vec!["beside"] };
        assert_eq!(bodies, expected, "each message is stored exactly once");
    }
    eventually("a ready region", || async {
        let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
        (ready.status == 200).then_some(())
    })
    .await;
    drop(mesh);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn deleting_erasing_and_purging_use_the_reserve_of_a_full_disk() {
    let Some((disk, dir)) = SmallDisk::mount(240) else { return };
    let mesh = Mesh::up_on_with(dir, &["--world", "one-region"]);
    let [ann, bob] = ["ann", "bob"].map(|name| User::new(&mesh, "eu-west", "demo", name));
    let group = ann.group(&["bob"]).await;
    let seq = ann.send(&group, "hello").await;
    bob.send(&group, "hello").await;
    disk.fill(10);
    eventually("a full disk", || async {
        (mesh.statuses()[0]["store"]["state"] == "full").then_some(())
    })
    .await;
    let message = json!({"conversation_id": group, "client_msg_id": "m", "body": "hello"});
    assert_eq!(http::post(&ann.edge, "/v1/messages", &ann.token, message).await.status, 503);

    ann.delete(&format!("/v1/conversations/{group}/messages/{seq}")).await;
    let admin = User::with_roles(&mesh, "demo", "root", &["tenant_admin"]);
    let request = erasure::request(&admin, json!({"user_id": "bob"})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    mesh.purge("eu");
    erasure::until_state(&admin, &request, "purged").await;
}
