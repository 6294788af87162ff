//! Old history in object storage.

mod costs;
mod outages;
mod servers;

use std::fs;
use std::path::PathBuf;

use hearth_stories::disk::SmallDisk;
use hearth_stories::erasure::{request, until_state};
use hearth_stories::files::{self, replace};
use hearth_stories::mesh::{
    Mesh, assert_fails, load_world, small_world, with_cold_history, with_encryption,
};
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};

use super::holds::{copy_of, download, obstruct};

const EU: &str = "eu-west";
/// A full bucket and the newest page, which stays in the database.
pub(super) const MESSAGES: usize = 2_048 + 200;
const KEPT: &str = "zqkept";
/// The texts that [`Chat::hide`] deletes, replaces and erases.
const HIDDEN: [&str; 4] = ["zqdeleted", "zqreplaced", "zqerased", "zq-bob"];

/// Sends messages with random ids, as the SDKs do.
pub(super) async fn fill(sender: &User, group: &str, bodies: &[&str]) {
    let mut socket = sender.connect().await;
    for window in bodies.chunks(32) {
        for body in window {
            let id = format!("{:032x}", rand::random::<u128>());
            socket.send_message(group, &id, body).await.unwrap();
        }
        for _ in window {
            socket.next_of("message.ack").await;
        }
    }
}

pub(super) fn folder(mesh: &Mesh, region: &str) -> PathBuf {
    mesh.dir().join(region).join("services/history")
}

fn officer(mesh: &Mesh) -> User {
    User::with_roles(mesh, "demo", "olga", &["tenant_admin", "compliance"])
}

/// A group whose first bucket has one of everything.
struct Chat {
    id: String,
}

impl Chat {
    async fn new(olga: &User, bob: &User, durability: &str) -> Self {
        let group = json!({"name": "zq-control", "members": ["zq-bob"], "durability": durability});
        let chat = Self { id: olga.create_group(group).await };
        for (sender, body) in [(olga, KEPT), (olga, HIDDEN[0]), (olga, HIDDEN[1]), (bob, HIDDEN[2])]
        {
            sender.send(&chat.id, body).await;
        }
        olga.send_fields(&chat.id, json!({"body": "reply", "thread": 1, "mentions": ["zq-bob"]}))
            .await;
        chat.react(bob).await;
        fill(olga, &chat.id, &vec!["filler"; MESSAGES]).await;
        chat
    }

    async fn in_mesh(mesh: &Mesh, durability: &str) -> Self {
        Self::new(&officer(mesh), &User::new(mesh, EU, "demo", "zq-bob"), durability).await
    }

    fn path(&self, rest: &str) -> String {
        format!("/v1/conversations/{}/{rest}", self.id)
    }

    async fn react(&self, user: &User) {
        user.request_ok("PUT", &self.path("messages/1/reactions/%F0%9F%91%8D"), Value::Null).await;
    }

    /// Reads cold pages, and pages that are partly cold.
    async fn pages(&self, reader: &User) -> Vec<Value> {
        let mut pages = Vec::new();
        for (path, field) in [
            ("messages?after=0", "messages"),
            ("messages?before=2070", "messages"),
            ("threads/1/messages", "messages"),
            ("changes?after_ver=1&limit=50", "changes"),
            ("changes?after_ver=2030&limit=50", "changes"),
        ] {
            let page = reader.get(&self.path(path)).await;
            assert!(page[field][0].is_object(), "{path}: {page}");
            pages.push(page[field].clone());
        }
        pages
    }

    /// Changes cold messages in every way, and returns the erasure.
    async fn hide(&self, olga: &User) -> Value {
        olga.unsend(&self.id, 2).await;
        olga.edit(&self.id, 3, "edited").await;
        self.react(olga).await;
        olga.send_fields(&self.id, json!({"body": "late reply", "thread": 1})).await;
        let erasure = request(olga, json!({"user_id": "zq-bob"})).await;
        until_state(olga, &erasure, "hidden").await;
        self.assert_hidden(olga).await;
        erasure
    }

    async fn assert_hidden(&self, olga: &User) {
        let pages = json!(self.pages(olga).await);
        assert!(HIDDEN.iter().all(|text| !pages.to_string().contains(text)), "{pages}");
        let (root, edited) = (&pages[0][0], &pages[0][2]);
        assert!(root["body"] == KEPT && edited["body"] == "edited", "{root} {edited}");
        assert!(root["thread_replies"] == 2 && root["reactions"][0]["count"] == 1, "{root}");
    }

    /// No node may have the objects in its cache.
    async fn assert_only_old_messages_fail(&self, olga: &User) {
        olga.send(&self.id, "the shard is served").await;
        let once = olga.clone().retrying(Retry::Never);
        for path in ["messages?after=0", "messages?before=2070", "changes?after_ver=1"] {
            assert_eq!(once.code("GET", &self.path(path), Value::Null).await, "home_unavailable");
        }
        let edit = json!({"client_msg_id": "refused", "body": "refused"});
        assert_eq!(once.code("PATCH", &self.path("messages/9"), edit).await, "home_unavailable");
        once.send(&self.id, "behind the edit").await;
        assert_eq!(once.history(&self.id, 0).await.len(), 50);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_messages_move_to_objects_unnoticed_and_are_purged_there() {
    let mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let (chat, olga) = (Chat::in_mesh(&mesh, "region").await, officer(&mesh));
    let before = chat.pages(&olga).await;
    mesh.purge("eu");
    markers::assert_present(&folder(&mesh, EU), &HIDDEN);
    let places = markers::find(mesh.dir(), &[KEPT]).remove(KEPT).unwrap();
    assert!(
        places.iter().all(|it| it.starts_with(mesh.dir().join(EU).join("services"))),
        "{places:?}"
    );
    assert_eq!(chat.pages(&olga).await, before);

    let erasure = chat.hide(&olga).await;
    mesh.purge("eu");
    until_state(&olga, &erasure, "purged").await;
    markers::assert_absent(mesh.dir(), &HIDDEN, KEPT);
    chat.assert_hidden(&olga).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn without_its_storage_only_old_messages_fail_and_nothing_is_attested() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let chat = Chat::in_mesh(&mesh, "region").await;
    mesh.purge("eu");
    mesh.kill_9();
    let repair = obstruct(&folder(&mesh, EU));
    mesh.start();
    let (olga, bob) = (officer(&mesh), User::new(&mesh, EU, "demo", "zq-bob"));
    chat.assert_only_old_messages_fail(&olga).await;
    bob.get("/v1/inbox").await;
    let erasure = request(&olga, json!({"user_id": "zq-bob"})).await;
    chat.assert_only_old_messages_fail(&olga).await;
    repair();
    until_state(&olga, &erasure, "hidden").await;

    let object = files::list(&folder(&mesh, EU)).remove(0);
    let intact = fs::read(&object).unwrap();
    fs::write(&object, &intact[1..]).unwrap();
    assert!(!mesh.run(&["admin", "purge", "--zone", "eu"]).status.success());
    assert_eq!(hearth_stories::erasure::show(&olga, &erasure).await["state"], "hidden");
    fs::write(&object, intact).unwrap();
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &HIDDEN[2..], KEPT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn objects_do_not_use_the_disk_reserve() {
    let Some((disk, mount)) = SmallDisk::mount(512) else { return };
    let dir = tempfile::tempdir_in(mount.path()).unwrap();
    fs::write(dir.path().join("world.toml"), with_cold_history(&load_world("one-region"))).unwrap();
    let mesh = Mesh::up_on(dir);
    let chat = Chat::in_mesh(&mesh, "region").await;
    let before = chat.pages(&officer(&mesh)).await;
    // The service reserves a fifth of this disk, and the store a twentieth.
    disk.fill(90);
    assert_fails(mesh.command(&["admin", "purge", "--zone", "eu"]), "cannot store").await;
    assert!(files::list(&folder(&mesh, EU)).is_empty());
    assert_eq!(chat.pages(&officer(&mesh)).await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn with_the_setting_removed_every_service_still_reads_and_deletes_cold_history() {
    let keys = "[[tenant]]\nretention_grace_s = 0\nsweep_s = 1\n";
    let world = load_world("one-region").replacen("[[tenant]]\n", keys, 1);
    let mut mesh = Mesh::in_world(&with_cold_history(&world));
    let chat = Chat::in_mesh(&mesh, "region").await;
    mesh.purge("eu");
    mesh.stop();
    fs::write(mesh.dir().join("world.toml"), world).unwrap();
    fs::remove_dir_all(mesh.dir().join(EU).join("services/search")).unwrap();
    mesh.start();
    let (olga, bob) = (officer(&mesh), User::new(&mesh, EU, "demo", "zq-bob"));
    olga.expect_hits(KEPT, &[KEPT]).await;
    let takeout = download(&bob, &bob.start_job("takeout", json!({})).await).await;
    assert_eq!(takeout.texts(&chat.id), [HIDDEN[2], "👍"]);
    until_exported(mesh.command(&["export", "file", "out", "--zone", "eu"])).await;
    let hold = json!({"name": "case", "conversation_ids": [chat.id]});
    let hold = olga.start_job("legal_hold", hold).await;
    olga.until_job(&hold, "active").await;

    olga.request_ok("PUT", "/v1/retention", json!({"keep_s": 1})).await;
    let is_empty = || async { olga.history(&chat.id, 0).await.is_empty().then_some(()) };
    eventually("the messages to expire", is_empty).await;
    mesh.purge("eu");
    assert!(files::list(&folder(&mesh, EU)).is_empty());
    assert_eq!(copy_of(&olga, &hold).await.texts(&chat.id)[0], KEPT);
}

async fn until_exported(mut export: std::process::Command) {
    let dir = tempfile::tempdir().unwrap();
    export.args(["--cursor", "cursor"]).current_dir(dir.path());
    let _export = tokio::process::Command::from(export).kill_on_drop(true).spawn().unwrap();
    eventually("the export", || async { markers::find(dir.path(), &[KEPT]).remove(KEPT) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn erasing_a_conversation_or_a_tenant_empties_its_objects() {
    let mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let (chat, olga) = (Chat::in_mesh(&mesh, "region").await, officer(&mesh));
    let channel = olga.create("channel", &[]).await;
    fill(&olga, &channel, &vec!["zqchannel"; MESSAGES]).await;
    mesh.purge("eu");
    until_state(&olga, &request(&olga, json!({"conversation_id": chat.id})).await, "hidden").await;
    mesh.purge("eu");
    markers::assert_absent(&folder(&mesh, EU), &[KEPT, "zq-control", "zq-bob"], "zqchannel");
    assert_eq!(olga.message(&channel, 1).await["body"], "zqchannel");
    mesh.run_ok(&["admin", "tenant", "erase", "demo", "--confirm", "demo"]);
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &[KEPT, "zqchannel", "olga"], "demo");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn encrypted_objects_survive_a_move_a_rotation_damage_a_failover_and_a_restore() {
    let mut mesh = Mesh::in_world(&with_encryption(&with_cold_history(&small_world())));
    let (chat, olga) = (Chat::in_mesh(&mesh, "region").await, officer(&mesh));
    let shelf = tempfile::tempdir().unwrap();
    let backups = format!("file://{}", shelf.path().display());
    mesh.run_ok(&["conversation", "move", &chat.id, "--to", "ap-south"]);
    mesh.purge("global");
    mesh.run_ok(&["backup", "create", "--to", &backups]);
    markers::assert_absent(&folder(&mesh, EU), &[KEPT], "rows");
    mesh.run_ok(&["admin", "encryption", "rotate", "--zone", "global"]);

    fs::remove_dir_all(folder(&mesh, EU)).unwrap();
    files::list(&folder(&mesh, "us-east"))
        .iter()
        .for_each(|file| fs::write(file, [7; 99]).unwrap());
    mesh.purge("global");
    mesh.run_ok(&["region", "kill", "ap-south"]);
    mesh.run_ok(&["region", "failover", "ap-south", "--accept-loss"]);
    assert_eq!(olga.message(&chat.id, 1).await["body"], KEPT);
    mesh.run_ok(&["region", "restore", "ap-south"]);
    chat.hide(&olga).await;
    mesh.purge("global");
    mesh.run_ok(&["backup", "create", "--to", &backups]);

    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", &backups]);
    mesh.start();
    mesh.purge("global");
    chat.assert_hidden(&officer(&mesh)).await;

    mesh.regions().iter().for_each(|it| fs::remove_dir_all(folder(&mesh, it)).unwrap());
    assert_fails(mesh.command(&["admin", "purge", "--zone", "global"]), "history/z1").await;
    assert_fails(mesh.command(&["backup", "create", "--to", &backups]), "history/z1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn an_accepted_loss_does_not_count_even_unavailable_cold_history_as_lost() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let chat = Chat::in_mesh(&mesh, "region").await;
    let before = chat.pages(&officer(&mesh)).await;
    mesh.purge("eu");
    mesh.stop();
    let (region, shelf) = (mesh.dir().join(EU), tempfile::tempdir().unwrap());
    replace(&region, &shelf.path().join(EU));
    mesh.start();
    officer(&mesh).send(&chat.id, "lost").await;
    mesh.stop();
    replace(&shelf.path().join(EU), &region);
    assert_fails(mesh.command(&["up"]), "--accept-loss").await;
    let object = files::list(&folder(&mesh, EU)).remove(0);
    let intact = fs::read(&object).unwrap();
    fs::remove_file(&object).unwrap();
    mesh.start_adding(&["--accept-loss=eu-west"]);
    fs::write(&object, intact).unwrap();
    assert_eq!(chat.pages(&officer(&mesh)).await, before);
}
