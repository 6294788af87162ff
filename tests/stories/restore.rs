//! Restore drills: the whole mesh is destroyed, and restored from a backup.

mod clients;

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hearth_stories::backups::Backups;
use hearth_stories::erasure::{self, group};
use hearth_stories::files;
use hearth_stories::mesh::{Mesh, hearth, small_world};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::terminal::Terminal;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::clients::{Application, Offline};
use crate::text;

struct Drill {
    mesh: Mesh,
    backups: TempDir,
    ann: User,
}

impl Drill {
    fn start() -> Self {
        let mesh = Mesh::in_world(&small_world());
        let ann = User::with_roles(&mesh, "demo", "ann", &["tenant_admin"]);
        Self { mesh, backups: tempfile::tempdir().unwrap(), ann }
    }

    fn url(&self) -> String {
        format!("file://{}", self.backups.path().display())
    }

    /// Returns the size of the backup in bytes.
    fn back_up(&self) -> u64 {
        let zones = self.mesh.run_ok(&["backup", "create", "--to", &self.url(), "--json"]);
        let zones = zones.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        zones.map(|zone| zone["bytes"].as_u64().unwrap()).sum()
    }

    /// Deletes everything, including the ledgers. Returns the time until the mesh is ready again.
    fn destroy_and_restore(&mut self) -> Duration {
        self.destroy_and_restore_from(&self.url())
    }

    fn destroy_and_restore_from(&mut self, url: &str) -> Duration {
        self.mesh.kill_9();
        std::fs::remove_dir_all(self.mesh.dir()).unwrap();
        let started = Instant::now();
        self.mesh.run_ok(&["backup", "restore", "--from", url]);
        self.mesh.start();
        started.elapsed()
    }

    async fn group(&self, durability: &str) -> String {
        let body = json!({"name": "g", "members": ["bob", "eve"], "durability": durability});
        group(&self.ann, body).await
    }

    async fn direct(&self) -> String {
        let body = json!({"kind": "direct", "user_id": "bob"});
        text(&self.ann.request_ok("POST", "/v1/conversations", body).await["conversation_id"])
    }

    /// Sends a message to each conversation, and returns the epochs.
    async fn send(&self, conversations: &[&String], body: &str) -> Vec<u64> {
        let sends = conversations.iter().map(|id| {
            let message = json!({"conversation_id": id, "client_msg_id": body, "body": body});
            self.ann.request_ok("POST", "/v1/messages", message)
        });
        join_all(sends).await.iter().map(|ack| ack["epoch"].as_u64().unwrap()).collect()
    }

    /// Connects to the user's persistent MQTT session.
    async fn mqtt(&self, user: &User) -> Mqtt {
        let connect = Connect::new(5, "sensor", &user.token).persistent();
        Mqtt::session(&text(&self.mesh.ready["regions"][0]["mqtt"]), &connect).await.0
    }

    fn move_to(&self, conversation: &str, region: &str) {
        self.mesh.run_ok(&["conversation", "move", conversation, "--to", region]);
    }

    /// Erases Eve, and waits until her messages are hidden.
    async fn erase(&self) {
        let erasure = erasure::request(&self.ann, json!({"user_id": "eve"})).await;
        erasure::until_state(&self.ann, &erasure, "hidden").await;
    }

    /// The first response that shows the conversation must already lack her message.
    async fn assert_erased(&self, eve: &User, conversation: &str) {
        let path = format!("/v1/conversations/{conversation}/messages");
        let page = self.ann.request_ok("GET", &path, Value::Null).await;
        assert_eq!(page["messages"][0]["sender"], "erased:", "{page}");
        erasure::assert_scrubbed(&self.ann, conversation).await;
        assert_eq!(eve.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
    }

    /// Returns Eve, and a group with one message from her.
    async fn plant_eve(&self) -> (User, String) {
        let eve = User::new(&self.mesh, "us-east", "demo", "eve");
        let id = group(&self.ann, json!({"name": "hers", "members": ["eve"]})).await;
        erasure::send(&eve, &id, "1", json!({"body": "private"})).await;
        (eve, id)
    }

    /// Continues an export from its cursor file until it has written `body`.
    async fn export_until(&self, dir: &TempDir, body: &str) {
        let args = ["export", "file", "out.jsonl", "--zone", "global", "--cursor", "cursor"];
        let mut export = tokio::process::Command::from(self.mesh.command(&args));
        let mut export = export.current_dir(dir).kill_on_drop(true).spawn().unwrap();
        eventually(&format!("{body} in the export"), || async {
            let records = std::fs::read_to_string(dir.path().join("out.jsonl")).ok()?;
            (records.contains(body) && dir.path().join("cursor").exists()).then_some(())
        })
        .await;
        export.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restore_erased_users_stay_erased_and_every_client_converges() {
    let mut drill = Drill::start();
    let (eve, hers) = drill.plant_eve().await;
    let bob = User::new(&drill.mesh, "ap-south", "demo", "bob");
    let (overtaken, shorter) = (drill.group("multi-region").await, drill.group("region").await);
    let unchanged = group(&drill.ann, json!({"name": "quiet", "members": ["bob"]})).await;
    let mut connected = Application::start(&bob, &[&overtaken, &shorter, &unchanged]).await;
    drill.send(&[&overtaken, &shorter, &unchanged], "kept").await;
    let mut sensor = drill.mqtt(&bob).await;
    sensor.subscribe(&[(&format!("c/{overtaken}"), 1)]).await;
    sensor.disconnect().await;
    let backups = Backups::of(&drill.mesh);

    let (gone, direct) = (drill.group("multi-region").await, drill.direct().await);
    drill.send(&[&overtaken, &shorter, &gone, &direct], "lost").await;
    drill.erase().await;
    let before = [(&overtaken, "kept lost"), (&shorter, "kept lost"), (&unchanged, "kept")];
    connected.until(&[&before[..], &[(&gone, "lost"), (&direct, "lost")]].concat()).await;
    let (stored, offline) = (connected.store(), Offline::disconnect(&bob).await);

    backups.restore(&mut drill.mesh, "global");
    drill.mesh.start();
    drill.assert_erased(&eve, &hers).await;
    assert_eq!(drill.direct().await, direct);
    drill.send(&[&overtaken, &unchanged, &direct], "new").await;
    drill.send(&[&overtaken], "newer").await;
    let after = [
        (&overtaken, "kept new newer"),
        (&shorter, "kept"),
        (&unchanged, "kept new"),
        (&direct, "new"),
    ];
    connected.until(&after).await;
    Application::restart(&bob, stored).until(&after).await;
    let positions = json!({&overtaken: 2, &shorter: 2, &unchanged: 1, &direct: 1});
    Box::pin(offline.assert_reset(&bob, &positions, &[&overtaken, &shorter, &direct])).await;
    // All of these sessions have the same device.
    let all = [&overtaken, &shorter, &direct];
    for (is_current, ahead) in
        [(None, &all[..]), (None, &all), (Some(false), &all), (Some(true), &all[1..2])]
    {
        let [first, second] = clients::bare_syncs(&drill.ann, &positions, is_current).await;
        assert_eq!(first, ahead.iter().copied().cloned().collect(), "{is_current:?}");
        assert_eq!(second, [shorter.clone()].into(), "only one is beyond its head");
    }

    // The restored session cannot know whether its client has received the lost message.
    let mut sensor = drill.mqtt(&bob).await;
    let reset = sensor.next_event("sync.reset").await;
    assert_eq!(serde_json::from_slice::<Value>(&reset.payload).unwrap()["payload"]["head_seq"], 1);
    assert_eq!(sensor.receive().await, (2, "new".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_of_the_same_backup_raises_every_epoch() {
    let (mut drill, export) = (Drill::start(), tempfile::tempdir().unwrap());
    let (moved, local) = (drill.group("multi-region").await, drill.group("region").await);
    drill.move_to(&local, "us-east");
    drill.send(&[&moved, &local], "kept").await;
    drill.back_up();
    let mut environment = std::process::Command::new("script");
    environment.env("HEARTH_DATA", drill.mesh.dir());
    let chat = format!("{} chat --user bob {moved} | cat", hearth().display());
    let terminal = Terminal::run(environment, &chat);
    let mut highest = 0;
    let copy = export.path().join("copy");
    files::copy(drill.backups.path(), &copy);
    for (body, source) in [
        ("first-history", None),
        ("second-history", Some(drill.url())),
        ("third-history", Some(format!("file://{}", copy.display()))),
        ("fourth-history", Some(drill.url())),
    ] {
        if let Some(url) = source {
            drill.destroy_and_restore_from(&url);
        }
        let view = drill.ann.request_ok("GET", &format!("/v1/groups/{local}"), Value::Null).await;
        drill.move_to(&moved, "ap-south");
        let mut epochs = drill.send(&[&moved, &local, &drill.direct().await], body).await;
        epochs.extend(view["epoch"].as_u64());
        assert!(epochs.iter().all(|epoch| *epoch > highest), "{epochs:?} after {highest}");
        highest = epochs.into_iter().max().unwrap();
        drill.export_until(&export, body).await;
        if let Some(terminal) = &terminal {
            terminal.wait_for(body).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: restore"]
async fn a_million_messages_are_restored() {
    const GROUPS: usize = 100;
    let total = std::env::var("HEARTH_MESSAGES").map_or(1_000_000, |n| n.parse::<usize>().unwrap());
    let mut drill = Drill::start();
    let (eve, hers) = drill.plant_eve().await;
    let (mut writers, mut groups) = (Vec::new(), Vec::new());
    for n in 0..GROUPS {
        let writer = User::new(&drill.mesh, "eu-west", "demo", &format!("writer-{n}"));
        groups.push(group(&writer, json!({"name": "load", "members": ["ann"]})).await);
        writers.push(writer);
    }
    clients::fill(&writers, &groups, total / GROUPS).await;
    let started = Instant::now();
    let (bytes, full) = (drill.back_up(), started.elapsed());
    println!("{total} messages: full backup of {bytes} bytes in {full:.1?}");
    drill.send(&groups.iter().collect::<Vec<_>>(), "later").await;
    let started = Instant::now();
    let (bytes, incremental) = (drill.back_up(), started.elapsed());
    println!("{GROUPS} more: incremental backup of {bytes} bytes in {incremental:.1?}");
    drill.erase().await;

    let started = Instant::now();
    let ready = drill.destroy_and_restore();
    drill.assert_erased(&eve, &hers).await;
    println!("ready after {ready:.1?}, first read after {:.1?}", started.elapsed());
    for id in &groups {
        let history = http::history(&drill.ann.edge, id, &drill.ann.token).await;
        let expected =
            (0..total / GROUPS).map(|n| clients::body(id, n)).chain(["later".to_owned()]);
        assert!(history.iter().map(|message| text(&message["body"])).eq(expected), "{id}");
    }
}
