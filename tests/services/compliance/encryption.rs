//! Encryption at rest. The zone `global` is encrypted, and the zone `eu` is the control.

mod deployed;
mod providers;

use std::fs;
use std::path::Path;
use std::process::Command;

use hearth_stories::media::{fetch, filler};
use hearth_stories::mesh::{Mesh, assert_fails, load_world, small_world, with_encryption};
use hearth_stories::user::User;
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};

/// A group with a message and a file, and an unfinished upload, each with its own marker.
struct Planted {
    markers: [String; 4],
    group: String,
    file: String,
}

impl Planted {
    async fn new(user: &User, label: &str) -> Self {
        let markers = ["group", "body", "file", "part"].map(|kind| format!("{kind}-{label}-7f3c"));
        let [name, body, file, part] = &markers;
        let group =
            user.request_ok("POST", "/v1/groups", json!({"name": name, "members": []})).await;
        let group = group["conversation_id"].as_str().unwrap().to_owned();
        let file = user.upload(&content(file)).await;
        user.put(part.as_bytes()).await;
        let message = json!({
            "conversation_id": group, "client_msg_id": "1", "body": body,
            "attachments": [{"media_id": file}],
        });
        user.request_ok("POST", "/v1/messages", message).await;
        Self { markers, group, file }
    }

    async fn assert_readable(&self, user: &User) {
        let path = format!("/v1/conversations/{}/messages", self.group);
        eventually("the message in the history", || async {
            let page = user.request_ok("GET", &path, Value::Null).await;
            (page["messages"][0]["body"] == self.markers[1]).then_some(())
        })
        .await;
        let content = content(&self.markers[2]);
        assert!(user.download(&self.file).await.body() == &content);
        let url = &user.metadata(&self.file).await.body["url"];
        let range = fetch("GET", url, &[("range", "bytes=131000-")], b"").await;
        assert!(range.status() == 206 && range.body() == &content[131_000..]);
    }

    /// Returns how many of the markers occur below `dir`.
    fn found_in(&self, dir: &Path) -> usize {
        markers::find(dir, &self.markers.each_ref().map(String::as_str)).len()
    }

    /// Runs an export until it has written the message.
    async fn assert_exported(&self, mut hearth: Command, args: &[&str]) {
        let dir = tempfile::tempdir().unwrap();
        hearth.args(["export", "file", "out", "--cursor", "cursor", "--zone", "global"]).args(args);
        let mut export = tokio::process::Command::from(hearth);
        let _export = export.current_dir(dir.path()).kill_on_drop(true).spawn().unwrap();
        eventually("the message in the export", || async {
            fs::read_to_string(dir.path().join("out"))
                .ok()?
                .contains(&self.markers[1])
                .then_some(())
        })
        .await;
    }
}

/// Returns a file of three encrypted segments.
fn content(marker: &str) -> Vec<u8> {
    [&filler(140_000), marker.as_bytes()].concat()
}

fn encrypted_mesh(world: &str) -> Mesh {
    Mesh::in_world(&with_encryption(world))
}

/// Runs `hearth admin encryption`, and returns the newest key version.
fn keys(mesh: &Mesh, verb: &str, zone: &str) -> Value {
    let output = mesh.run_ok(&["admin", "encryption", verb, "--zone", zone, "--json"]);
    serde_json::from_str::<Value>(&output).unwrap()["version"].take()
}

fn write_secret(path: &Path, text: &str) {
    auth::private::replace(path, text.as_bytes()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_zone_stores_no_plaintext_across_rotations_and_a_crash() {
    let mut mesh = encrypted_mesh(&small_world());
    let ann = User::new(&mesh, "eu-west", "demo", "ann");
    let control = Planted::new(&User::new(&mesh, "eu-west", "demo-eu", "ann"), "control").await;
    let before = Planted::new(&ann, "before").await;
    assert_fails(mesh.command(&["admin", "encryption", "rotate", "--zone", "eu"]), "it is off")
        .await;
    assert_eq!(keys(&mesh, "rotate", "global"), 2);
    let after = Planted::new(&ann, "after").await;
    assert_eq!([&before, &after].map(|planted| key_version(&mesh, &planted.file)), [1, 2]);
    a_thumbnail_and_a_takeout_are_served(&ann).await;

    mesh.kill_9();
    let found = [&control, &before, &after].map(|planted| planted.found_in(mesh.dir()));
    assert_eq!(found, [4, 0, 0]);
    // These occur in every PNG, JPEG and takeout.
    markers::assert_absent(
        mesh.dir(),
        &["\0\0\0\rIHDR", "\x10JFIF\0", "records.jsonl"],
        &control.markers[2],
    );
    the_start_fails_without_the_right_key_and_setting(&mesh).await;

    mesh.start();
    write_secret(&mesh.dir().join("new.key"), &"5a".repeat(32));
    let config = "[[key]]\nzone = 'global'\nkms = { kind = 'file', path = 'new.key' }";
    fs::write(mesh.dir().join("kms.toml"), config).unwrap();
    keys(&mesh, "rewrap", "global");
    fs::remove_file(mesh.dir().join("keys/zone-global.key")).unwrap();
    mesh.purge("global");
    assert_eq!(keys(&mesh, "status", "global"), 2);
    let ann = User::new(&mesh, "us-east", "demo", "ann");
    before.assert_readable(&ann).await;
    after.assert_readable(&ann).await;
    after.assert_exported(mesh.command(&[]), &[]).await;

    let backups = tempfile::tempdir().unwrap();
    let url = backups.path().to_str().unwrap();
    mesh.run_ok(&["backup", "create", "--zone", "global", "--to", url]);
    assert!(mesh.run_ok(&["backup", "drill", "--from", url]).contains("restored and checked"));
}

/// Reads the key version from the header of a stored file.
fn key_version(mesh: &Mesh, file: &str) -> u8 {
    let attempts = mesh.dir().join("eu-west/services/media/m/demo").join(file);
    let attempt = fs::read_dir(attempts).unwrap().next().unwrap().unwrap();
    fs::read(attempt.path().join("full")).unwrap()[1]
}

async fn a_thumbnail_and_a_takeout_are_served(ann: &User) {
    let mut png = std::io::Cursor::new(Vec::new());
    image::GrayImage::new(8, 8).write_to(&mut png, image::ImageFormat::Png).unwrap();
    let media = ann.metadata(&ann.upload(png.get_ref()).await).await.body;
    image::load_from_memory(fetch("GET", &media["thumbnail_url"], &[], b"").await.body()).unwrap();

    let takeout = ann.request_ok("POST", "/v1/takeouts", json!({})).await;
    let path = format!("/v1/takeouts/{}", takeout["takeout_id"].as_str().unwrap());
    let url = eventually("the takeout", || async {
        ann.request_ok("GET", &path, Value::Null).await.get("url").cloned()
    });
    let zip = fetch("GET", &url.await, &[], b"").await;
    assert!(String::from_utf8_lossy(zip.body()).contains("records.jsonl"));
}

async fn the_start_fails_without_the_right_key_and_setting(mesh: &Mesh) {
    let path = mesh.dir().join("keys/zone-global.key");
    let key = fs::read_to_string(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert_fails(mesh.command(&["up"]), "zone-global.key: No such file").await;
    assert!(!path.exists(), "a lost key must not be replaced");
    write_secret(&path, &"00".repeat(32));
    assert_fails(mesh.command(&["up"]), "zone-global.key: wrong key").await;
    write_secret(&path, &key);

    let plain = tempfile::NamedTempFile::new().unwrap();
    fs::write(&plain, small_world()).unwrap();
    let off = mesh.command(&["up", "--world", plain.path().to_str().unwrap()]);
    let reason = r#"zone global: `encryption` was "on" and is now "off""#;
    assert_fails(off, reason).await;
    let (path, world) = (mesh.dir().join("world.toml"), small_world());
    fs::write(&path, &world).unwrap();
    assert_fails(mesh.command(&["up"]), reason).await;
    fs::write(&path, with_encryption(&world)).unwrap();
}
