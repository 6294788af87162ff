//! Every version must open the data directory, the backup and the device keys that each earlier
//! release wrote. `tests/releases/create` stores them in `tests/releases/VERSION.tar.gz`.

mod content;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_stories::e2ee::Offline;
use hearth_stories::files::copy_contents;
use hearth_stories::mesh::{Mesh, hearth, released_hearth};
use hearth_stories::process::run_ok;
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http, markers};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Fields that depend on the time or the port, or that a restore changes.
const VARIABLE_FIELDS: [&str; 8] =
    ["url", "thumbnail_url", "expires_at_ms", "effective_ms", "lag_ms", "epoch", "era", "next"];

/// The file `expected.json` of an archive. New fields need a default.
#[derive(Default, Serialize, Deserialize)]
struct Expected {
    reads: Vec<Read>,
    /// A multi-region group, its number of messages, and the path of its incoming webhook.
    group: String,
    messages: u64,
    hook: String,
    /// A file in the encrypted zone.
    media_id: String,
    /// An end-to-end encrypted group.
    mls_group: String,
}

/// A `GET` request of an admin, and the release's response.
#[derive(Serialize, Deserialize)]
struct Read {
    tenant: String,
    path: String,
    response: Value,
}

fn admin(mesh: &Mesh, tenant: &str) -> User {
    User::with_roles(mesh, tenant, erasure::ADMIN, &["tenant_admin", "compliance"])
}

fn archives() -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let archives: Vec<_> = paths.filter(|it| it.extension().is_some_and(|it| it == "gz")).collect();
    assert!(!archives.is_empty());
    archives
}

fn unpack(archive: &Path) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    run_ok(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()));
    dir
}

/// Returns the first part of `old` that `new` lacks. Later versions may add fields.
fn difference(old: &Value, new: &Value) -> Option<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            let mut fields = old.iter().filter(|(name, _)| !VARIABLE_FIELDS.contains(&&***name));
            fields.find_map(|(name, old)| Some(format!(".{name}{}", difference(old, &new[name])?)))
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let mut items = old.iter().zip(new).enumerate();
            items.find_map(|(n, (old, new))| Some(format!("[{n}]{}", difference(old, new)?)))
        }
        _ => (old != new).then(|| format!(" was {old}, but is {new}")),
    }
}

/// Checks that a mesh has the content of an unpacked archive, and continues to work with it.
async fn verify(mesh: &Mesh, unpacked: &Path) {
    let expected = fs::read(unpacked.join("expected.json")).unwrap();
    let expected: Expected = serde_json::from_slice(&expected).unwrap();
    let (keeper, sealed) = (admin(mesh, "demo"), admin(mesh, "demo-eu"));
    for read in &expected.reads {
        let reader = if read.tenant == "demo" { &keeper } else { &sealed };
        let difference = difference(&read.response, &reader.get(&read.path).await);
        assert_eq!(difference, None, "{}", read.path);
    }
    assert_eq!(sealed.download(&expected.media_id).await.body(), content::FILE);
    keeper.expect_hits(content::RARE_WORD, &[content::RARE_WORD]).await;
    for (user, code) in [(content::ERASED, "erased"), (content::SUSPENDED, "forbidden")] {
        let user = User::new(mesh, "us-east", "demo", user);
        assert_eq!(user.code("GET", "/v1/inbox", Value::Null).await, code);
    }
    sealed.request_ok("POST", "/v1/login", content::login()).await;

    assert_eq!(keeper.send(&expected.group, "new").await, expected.messages + 1);
    Box::pin(post_to_hook(mesh, &keeper, &expected)).await;

    let device = Offline::new(mesh, content::DEVICE_OWNER);
    copy_contents(&unpacked.join("device"), device.dir());
    let (device, id) = (device.connect().await, expected.mls_group.parse().unwrap());
    device.send(id, "new").await;
    assert_eq!(device.read(id).await, [content::SECRET, "new"]);

    let erasure = erasure::request(&keeper, json!({"user_id": erasure::USER})).await;
    erasure::until_state(&keeper, &erasure, "hidden").await;
    eventually("the erased messages to leave the index", || async {
        keeper.search_page(erasure::TEXT).await["hits"][0].is_null().then_some(())
    })
    .await;
    mesh.purge("global");

    let path = format!("/v1/groups/{}", expected.group);
    assert_eq!(keeper.get(&path).await["first_seq"], 1);
    keeper.request_ok("PUT", "/v1/retention", json!({"keep_s": 1})).await;
    eventually("the release's messages to expire", || async {
        (keeper.get(&path).await["first_seq"] != 1).then_some(())
    })
    .await;
}

/// Checks that the webhook posts under its stored id, and that a block of its creator or of that id
/// covers it.
async fn post_to_hook(mesh: &Mesh, keeper: &User, expected: &Expected) {
    let (group, seq) = (&expected.group, expected.messages + 2);
    let reader = User::new(mesh, "us-east", "demo", "reader");
    keeper.change_members(group, json!({"add": ["reader"]})).await;
    reader.until_joined(group).await;
    let posted = http::post(&keeper.edge, &expected.hook, "", json!({"body": "new"})).await;
    assert_eq!(posted.body["seq"], seq, "{posted:?}");
    let hooks = keeper.get(&format!("/v1/conversations/{group}/hooks")).await;
    let hook = hooks["hooks"][0]["user_id"].as_str().unwrap();
    assert_eq!(keeper.message(group, seq).await["sender"], hook);
    for user in [erasure::ADMIN, hook] {
        for (method, unread) in [("DELETE", 1), ("PUT", 0)] {
            reader.request_ok(method, &format!("/v1/blocks/{user}"), Value::Null).await;
            eventually(&format!("{unread} unread after {method} {user}"), || async {
                (reader.get("/v1/unread").await["unread"] == unread).then_some(())
            })
            .await;
        }
        reader.delete(&format!("/v1/blocks/{user}")).await;
    }
}

/// Starts a mesh in which a retention policy takes effect at once.
fn start(data: TempDir, witnesses: &Path) -> Mesh {
    let (path, tenant) = (data.path().join("world.toml"), "[[tenant]]\n");
    let keys = format!("{tenant}retention_grace_s = 0\nsweep_s = 1\n");
    fs::write(&path, fs::read_to_string(&path).unwrap().replacen(tenant, &keys, 1)).unwrap();
    Mesh::up_with_witnesses(data, witnesses)
}

// Each test has its own witnesses, because it would otherwise find that another copy has run since.
async fn open_data_directory(archive: &Path) {
    let (unpacked, data) = (unpack(archive), tempfile::tempdir().unwrap());
    copy_contents(&unpacked.path().join("data"), data.path());
    let mesh = start(data, &unpacked.path().join("witnesses"));
    verify(&mesh, unpacked.path()).await;
    // Releases 0.2.0 and 0.3.0 reject any other number than their format.
    for file in ["format", "services/hearth.format", "ledger/hearth.format"] {
        let text = fs::read_to_string(mesh.dir().join("eu-west").join(file)).unwrap();
        let stamp: u32 = text.split_whitespace().next().unwrap().parse().unwrap();
        assert!(stamp > wire::version::FORMAT, "{file} has {stamp}");
    }
}

async fn restore_backup(archive: &Path) {
    let (unpacked, data) = (unpack(archive), tempfile::tempdir().unwrap());
    let (backups, witnesses) = (unpacked.path().join("backups"), unpacked.path().join("witnesses"));
    let mut restore = Command::new(hearth());
    restore.args(["backup", "restore", "--from"]).arg(backups).arg("--data").arg(data.path());
    run_ok(restore.env("HEARTH_WITNESS_DIR", &witnesses));
    verify(&start(data, &witnesses), unpacked.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_every_release_opens() {
    for archive in archives() {
        Box::pin(open_data_directory(&archive)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_every_release_is_restored() {
    for archive in archives() {
        Box::pin(restore_backup(&archive)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn the_decisions_that_the_last_release_has_mirrored_are_repeated() {
    let release = released_hearth();
    let (mut mesh, backups) = (Mesh::up_with_program(&release), tempfile::tempdir().unwrap());
    let run =
        |args: &[&str]| run_ok(Command::new(&release).args(args).env("HEARTH_DATA", mesh.dir()));
    let user = |name, role| {
        let token = run(&["token", "--user", name, "--role", role]);
        User::with_token(mesh.edge("eu-west"), token.trim().to_owned())
    };
    let (root, spammer) = (user("root", "moderator"), user("spammer", "moderator"));
    let group = root.group(&["spammer"]).await;
    let (link, secret) = (root.invite(&group).await, root.send(&group, "secret").await);
    let url = backups.path().to_str().unwrap();
    run(&["backup", "create", "--to", url]);
    root.unsend(&group, secret).await;
    root.request_ok("PUT", "/v1/moderation/suspensions/spammer", json!({"reason": "spam"})).await;
    root.request_ok("PUT", &format!("/v1/groups/{group}/bans/troll"), json!({"kind": "ban"})).await;
    let spares = backups.path().join("global/spares");
    eventually("the mirrored ban", || async { markers::find(&spares, &["restrict"]).pop_first() })
        .await;

    mesh.stop();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", url]);
    mesh.start();
    assert_eq!(root.message(&group, secret).await["deleted"], true);
    assert_eq!(spammer.code("GET", "/v1/inbox", Value::Null).await, "forbidden");
    let troll = User::new(&mesh, "eu-west", "demo", "troll");
    eventually("the ban", || async { (troll.join(&link).await == "forbidden").then_some(()) })
        .await;
}

/// Keeps the archive at `HEARTH_RELEASE_ARCHIVE`, if that is set.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn the_archive_for_the_next_release_can_be_created() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    Box::pin(content::write(dir.path())).await;
    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-czf"]);
    run_ok(tar.arg(archive.path()).arg("-C").arg(dir.path()).arg("."));
    Box::pin(open_data_directory(archive.path())).await;
    Box::pin(restore_backup(archive.path())).await;
    if let Some(path) = std::env::var_os("HEARTH_RELEASE_ARCHIVE") {
        fs::write(path, fs::read(archive.path()).unwrap()).unwrap();
    }
}
