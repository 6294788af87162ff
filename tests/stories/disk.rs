//! The disk of a local mesh runs full, and has room again; that of one region errs, and is mended.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

const MIB: usize = 1024 * 1024;

/// A small file system of its own, to be put below a folder.
struct Small(PathBuf);

impl Small {
    /// None: it cannot be mounted here; a line says so.
    fn mount(mib: usize) -> Option<(Self, tempfile::TempDir)> {
        let dir = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir.path())
            .output();
        if mount.is_ok_and(|mount| mount.status.success()) {
            return Some((Self(dir.path().to_owned()), dir));
        }
        test_cluster::skip("a small file system can be mounted by root alone");
        None
    }

    /// Takes what is left of it, but for so much. Never the last byte: a copy that writes at that
    /// moment would have failed, before it could say that it is full.
    fn fill(&self, but_mib: usize) {
        let told =
            Command::new("df").args(["--output=avail", "-B1"]).arg(&self.0).output().unwrap();
        let told = String::from_utf8(told.stdout).unwrap();
        let free: usize = told.lines().next_back().unwrap().trim().parse().unwrap();
        fs::write(self.ballast(), vec![1; free - but_mib * MIB]).unwrap();
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy".as_ref(), self.0.as_os_str()]).status();
        let _ = fs::remove_dir(&self.0);
    }
}

fn statuses(mesh: &Mesh) -> Vec<Value> {
    let told = mesh.must(&["region", "status", "--json"]);
    told.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn is_private(dir: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(dir).unwrap().permissions().mode() & 0o077 == 0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_full_disk_refuses_at_once_and_says_so_everywhere_until_there_is_room() {
    // 5 % of it is the reserve: 12 MiB.
    let Some((disk, dir)) = Small::mount(240) else { return };
    let mesh = Mesh::up_on(dir);
    assert!(is_private(&mesh.dir().join(&mesh.regions()[0])));
    let region = mesh.regions()[0].clone();
    let (base, admin) = (mesh.edge(&region), mesh.admin(&region));
    let token = mesh.token("ann");
    // Bob listens through all of it.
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
        let answer = send(format!("full-{sends}"));
        async { Some(answer.await).filter(|answer| answer.status != 201) }
    })
    .await;
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"), "{}", refused.body);
    // The edge's own words after thirty seconds would be others.
    let said = refused.body["detail"].as_str().unwrap();
    assert!(said.contains("is full"), "{said}");
    let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
    assert_eq!(ready.status, 503);
    assert!(ready.body.to_string().contains("store: the disk of the copy"), "{}", ready.body);
    for status in statuses(&mesh) {
        assert_eq!(status["store"]["state"], "full", "{status}");
    }
    assert!(mesh.must(&["region", "status"]).contains("store: the disk of the copy"));
    let full = format!("hearth_store_copy{{region=\"{region}\",state=\"full\"}} 1");
    eventually("a metric", || async {
        let metrics = http::request("GET", &admin, "/metrics", None, "").await.unwrap();
        let text = metrics.body.as_str().unwrap_or_default().to_owned();
        (text.contains(&full) && text.contains("hearth_store_free_bytes")).then_some(())
    })
    .await;
    // A search makes the indexer try to commit.
    let search = || http::get(&base, "/v1/search?q=hello&limit=100", &token);
    search().await;

    fs::remove_file(disk.ballast()).unwrap();
    eventually("room", || {
        let answer = send(format!("full-{sends}"));
        async { Some(answer.await).filter(|answer| [200, 201].contains(&answer.status)) }
    })
    .await;
    let bodies = http::history(&base, &group, &token).await;
    assert_eq!(bodies.len(), sends + 1, "each once");
    eventually("an index that has caught up", || async {
        (search().await.body["hits"].as_array()?.len() == bodies.len().min(100)).then_some(())
    })
    .await;
    for seq in 1..=bodies.len() {
        assert_eq!(
            bob.next_of("message.new").await["payload"]["seq"],
            seq,
            "the same session, without a hole"
        );
    }
    drop(mesh);
}

/// A disk with an ext4 of its own, which the kernel makes read-only at its first error.
struct Fragile {
    image: tempfile::NamedTempFile,
    device: String,
    at: PathBuf,
}

impl Fragile {
    /// None: it cannot be had here; a line says so.
    fn mount(at: &Path) -> Option<Self> {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(512 * MIB as u64).unwrap();
        fs::create_dir(at).unwrap();
        let file = image.path().to_str().unwrap().to_owned();
        let device = run("mkfs.ext4", &["-q", "-F", &file])
            .and_then(|_| run("losetup", &["--find", "--show", &file]));
        let Some(device) = device else {
            test_cluster::skip("a disk of its own takes root, a loop device and mkfs.ext4");
            return None;
        };
        let disk = Self { image, device: device.trim().to_owned(), at: at.to_owned() };
        assert!(disk.is_mounted_again(), "{}", disk.device);
        Some(disk)
    }

    fn is_mounted_again(&self) -> bool {
        let at = self.at.to_str().unwrap();
        run("mount", &["-t", "ext4", "-o", "errors=remount-ro", &self.device, at]).is_some()
    }

    /// As when the kernel finds a damaged block.
    fn err(&self) {
        let name = self.device.trim_start_matches("/dev/");
        fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "1").unwrap();
        let error = fs::write(self.at.join("probe"), "x").unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    }

    /// What its operator does: takes it out, checks it, and puts it back.
    async fn mend(&self) {
        run("umount", &["--lazy", self.at.to_str().unwrap()]).unwrap();
        eventually("a disk that nobody uses, checked", || async {
            // 1: errors were corrected. 8: somebody still has it.
            let check = Command::new("e2fsck").args(["-f", "-y", &self.device]).output().unwrap();
            matches!(check.status.code(), Some(0 | 1)).then_some(())
        })
        .await;
        assert_eq!(fs::read_dir(&self.at).unwrap().count(), 0, "nothing is filled below it");
        assert!(self.is_mounted_again());
    }
}

impl Drop for Fragile {
    fn drop(&mut self) {
        run("umount", &["--lazy", self.at.to_str().unwrap()]);
        run("losetup", &["--detach", &self.device]);
        let _ = self.image.path();
    }
}

/// What a command says when it succeeds.
fn run(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: disks"]
async fn a_disk_that_becomes_read_only_stops_one_copy_which_is_back_when_the_disk_is_mended() {
    let dir = tempfile::tempdir().unwrap();
    let region = "eu-west";
    let Some(disk) = Fragile::mount(&dir.path().join(region)) else { return };
    let mesh = Mesh::up_on(dir);
    let (base, admin, token) = (mesh.edge(region), mesh.admin(region), mesh.token("ann"));
    let group = async |durability: &str| {
        let what = json!({"name": durability, "members": [], "home_region": region, "durability": durability});
        crate::make_group(&base, &token, what).await
    };
    let (here, everywhere) = (group("region").await, group("multi-region").await);
    let send = async |to: &str, name: &str| {
        let message = json!({"conversation_id": to, "client_msg_id": name, "body": name});
        http::post(&base, "/v1/messages", &token, message).await
    };
    assert_eq!(send(&here, "before").await.status, 201);

    disk.err();
    let refused = send(&here, "beside").await;
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"), "{}", refused.body);
    let said = refused.body["detail"].as_str().unwrap();
    // Whoever wrote first met the error itself.
    let is_told =
        ["Read-only file system", "Input/output error"].iter().any(|it| said.contains(it));
    assert!(said.contains("cannot be written: ") && is_told, "{said}");
    assert_eq!(send(&everywhere, "beside").await.status, 201, "two of three copies take it");
    let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
    assert_eq!(ready.status, 503, "{}", ready.body);
    assert!(ready.body.to_string().contains("store: the copy in eu-west"), "{}", ready.body);

    disk.mend().await;
    eventually("a disk that takes it", || async {
        let answer = send(&here, "beside").await;
        [200, 201].contains(&answer.status).then_some(())
    })
    .await;
    for group in [&here, &everywhere] {
        let messages = http::history(&base, group, &token).await;
        let bodies: Vec<_> = messages.iter().map(|message| &message["body"]).collect();
        let wanted = if group == &here { vec!["before", "beside"] } else { vec!["beside"] };
        assert_eq!(bodies, wanted, "each once");
    }
    eventually("a ready region", || async {
        let ready = http::request("GET", &admin, "/readyz", None, "").await.unwrap();
        (ready.status == 200).then_some(())
    })
    .await;
    drop(mesh);
}
