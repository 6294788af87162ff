//! Tests `hearth export` from a local mesh to a file, a real Kafka and a real NATS server.

mod brokers;
mod schema;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::{eventually, eventually_within, http};
use serde_json::{Value, json};

use self::brokers::{Brokers, Process};

/// A JVM starts slowly while other tests are running.
const BROKER_TIMEOUT: Duration = Duration::from_secs(240);

/// The user Ann at one edge, with the ids of the messages sent so far.
struct Sender {
    edge: String,
    token: String,
    sent: BTreeSet<String>,
}

impl Sender {
    fn new(mesh: &Mesh, tenant: &str, region: &str) -> Self {
        Self {
            edge: mesh.edge(region),
            token: mesh.tenant_token(tenant, "ann"),
            sent: BTreeSet::new(),
        }
    }

    /// Sends a request, and retries while the home region is unavailable.
    async fn request(&self, method: &str, path: &str, body: Value) -> Value {
        // Pretty-print the JSON, because `meta` preserves its line breaks.
        let body = if body.is_null() { String::new() } else { format!("{body:#}") };
        let response = eventually(path, || async {
            let request = http::request(method, &self.edge, path, Some(&self.token), body.clone());
            request.await.ok().filter(|response| response.status < 500)
        })
        .await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }

    async fn group(&self, home: &str) -> String {
        let group = json!({"name": "lamp", "members": ["bob"], "home_region": home});
        self.request("POST", "/v1/groups", group).await["conversation_id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    async fn send(&mut self, group: &str, count: usize) {
        for _ in 0..count {
            let name = format!("m-{}", self.sent.len());
            let message = json!({"conversation_id": group, "client_msg_id": name, "body": "Grüße", "meta": {"a": 1}});
            self.request("POST", "/v1/messages", message).await;
            self.sent.insert(name);
        }
    }

    /// Returns `records` if they include all of Ann's messages. Asserts that no record precedes one
    /// with a lower `ver`.
    fn if_complete(&self, records: Vec<Value>) -> Option<Vec<Value>> {
        let mut heads = BTreeMap::new();
        for record in &records {
            let head = heads.entry(record["conversation_id"].as_str()).or_insert(0);
            let ver = record["ver"].as_u64().unwrap();
            assert!(ver <= *head + 1, "after ver {head}: {record}");
            *head = ver.max(*head);
        }
        let has = |name: &String| records.iter().any(|it| it["payload"]["client_msg_id"] == *name);
        self.sent.iter().all(has).then_some(records)
    }

    async fn until_in_file(&self, file: &Path) -> Vec<Value> {
        eventually("all messages in the file", || async {
            let text = fs::read_to_string(file).ok().filter(|text| text.ends_with('\n'))?;
            // A read may race with the repair of a partially written line.
            let records = text.lines().map(|line| serde_json::from_str(line).ok());
            self.if_complete(records.collect::<Option<_>>()?)
        })
        .await
    }

    async fn until_in_brokers(&self, brokers: &Brokers) {
        let nats = || async { self.if_complete(Box::pin(brokers.nats_records()).await?) };
        eventually_within(BROKER_TIMEOUT, "all messages in NATS", nats).await;
        let kafka = || async { self.if_complete(Box::pin(brokers.kafka_records()).await?) };
        eventually_within(BROKER_TIMEOUT, "all messages in Kafka", kafka).await;
    }
}

fn export(mesh: &Mesh, dir: &Path, arguments: &str) -> Command {
    let mut command = mesh.command(&["export"]);
    command.args(arguments.split(' ')).current_dir(dir);
    command
}

fn assert_refused(mut export: Command, reason: &str) {
    let output = export.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(reason), "{stderr}");
}

/// Makes a change of every exported type, and some private changes that must not be exported.
async fn make_public_and_private_changes(ann: &Sender, group: &str) {
    let messages = format!("/v1/conversations/{group}/messages");
    ann.request("PATCH", &format!("{messages}/1"), json!({"client_msg_id": "e", "body": "new"}))
        .await;
    ann.request(
        "PUT",
        &format!("{messages}/1/reactions/%F0%9F%91%8D?client_msg_id=r"),
        Value::Null,
    )
    .await;
    ann.request("DELETE", &format!("{messages}/2?client_msg_id=d"), Value::Null).await;
    ann.request("POST", &format!("/v1/groups/{group}/members"), json!({"add": ["cem"]})).await;
    ann.request("PATCH", "/v1/users/me", json!({"display_name": "secret name"})).await;
    ann.request("PUT", "/v1/blocks/secret-foe", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_export_contains_one_zone_in_order_across_moves_and_crashes() {
    let mut mesh = Mesh::with_services("[egress.zones]\neu = [\"*.example.eu\"]\n");
    let dir = tempfile::tempdir().unwrap();
    let (dir, file) = (dir.path(), dir.path().join("chats"));
    let mut pinned = Sender::new(&mesh, "demo-eu", "eu-west");
    pinned.send(&pinned.group("eu-west").await, 1).await;
    let mut ann = Sender::new(&mesh, "demo", "us-east");
    let group = ann.group("eu-west").await;
    // Move the conversation and move it back, so that whichever shard log is read first contains
    // changes that are ahead of the other.
    for region in ["ap-south", "eu-west"] {
        ann.send(&group, 5).await;
        mesh.run_ok(&["conversation", "move", &group, "--to", region]);
    }
    make_public_and_private_changes(&ann, &group).await;
    ann.send(&group, 1).await;
    let arguments = "file chats --zone global --cursor cursor";
    let mut exporter = Process::run(export(&mesh, dir, arguments), dir.join("log"));
    ann.until_in_file(&file).await;
    assert_refused(export(&mesh, dir, arguments), "another export");
    assert_refused(export(&mesh, dir, "file x --zone mars --cursor c"), "no zone");
    assert_refused(export(&mesh, dir, "nats 192.0.2.1:1 --zone eu --cursor c"), "[egress.zones]");
    assert_refused(
        export(&mesh, dir, "file x --zone eu --cursor chats"),
        "not a valid cursor file",
    );
    fs::create_dir(dir.join("stuck.next")).unwrap();
    assert_refused(
        export(&mesh, dir, "file y --zone global --cursor stuck"),
        "--cursor stuck: cannot write the cursor file",
    );

    // Once this message is in the file, the cursors of all earlier messages have been saved.
    ann.send(&group, 1).await;
    ann.until_in_file(&file).await;
    exporter.kill_9();
    fs::File::options().append(true).open(&file).unwrap().write_all(b"{\"id\":\"torn").unwrap();
    ann.send(&group, 3).await;
    exporter.start();
    ann.until_in_file(&file).await;
    ann.send(&group, 3).await;
    mesh.kill_9();
    mesh.start();
    ann.edge = mesh.edge("us-east");
    ann.send(&group, 1).await;
    ann.until_in_file(&file).await;
    for action in ["kill", "restore"] {
        mesh.run_ok(&["node", action, "eu-west/core/1"]);
    }
    ann.send(&group, 1).await;
    ann.until_in_file(&file).await;
    mesh.run_ok(&["region", "kill", "eu-west"]);
    ann.send(&group, 3).await;

    let records = ann.until_in_file(&file).await;
    schema::assert_valid(&records);
    let first = records.iter().filter(|it| it["payload"]["client_msg_id"] == "m-0");
    assert_eq!(first.count(), 1, "the export resumes from its cursor");
    for record in records {
        assert!(record["tenant"] == "demo" && !record.to_string().contains("secret"), "{record}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_a_trimmed_log_is_in_order_across_moves() {
    let (mesh, dir) = (Mesh::in_world(&small_world()), tempfile::tempdir().unwrap());
    let mut ann = Sender::new(&mesh, "demo", "us-east");
    let group = ann.group("eu-west").await;
    for region in ["ap-south", "us-east", "eu-west"] {
        ann.send(&group, 2).await;
        mesh.run_ok(&["conversation", "move", &group, "--to", region]);
    }
    ann.send(&group, 1).await;
    mesh.purge("global");
    let command = export(&mesh, dir.path(), "file chats --zone global --cursor cursor");
    let _exporter = Process::run(command, dir.path().join("log"));
    ann.until_in_file(&dir.path().join("chats")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: kafka-nats"]
async fn kafka_and_nats_lose_nothing_when_either_side_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let Some(mut brokers) = Brokers::start(dir) else { return };
    let mesh = Mesh::with_services(&format!("[egress.zones]\neu = [\"{}\"]\n", brokers.host));
    let mut ann = Sender::new(&mesh, "demo-eu", "eu-west");
    let groups =
        [ann.group("eu-west").await, ann.group("eu-west").await, ann.group("eu-west").await];
    let send_all = async |ann: &mut Sender| {
        for group in &groups {
            ann.send(group, 4).await;
        }
    };
    ann.until_in_brokers(&brokers).await;
    let mut exporters = [("kafka", " --sasl plain"), ("nats", "")].map(|(sink, extra_args)| {
        let login = "--tls-ca access/ca.pem --user hearth --password-file access/password";
        let to = brokers.address(sink);
        let arguments = format!("{sink} {to} --zone eu --cursor {sink}.cursor {login}{extra_args}");
        Process::run(export(&mesh, dir, &arguments), dir.join(format!("to-{sink}.log")))
    });
    send_all(&mut ann).await;
    ann.until_in_brokers(&brokers).await;

    // On this port, Kafka advertises a host that the zone does not allow.
    let arguments = format!("kafka {}:19095 --zone eu --cursor elsewhere.cursor", brokers.host);
    let misled = Process::run(export(&mesh, dir, &arguments), dir.join("elsewhere.log"));
    let refusal = "the broker elsewhere.invalid, which [egress.zones] eu does not list";
    eventually("a refused broker", || async { misled.logged().find(refusal) }).await;
    drop(misled);

    brokers.kafka.kill_9();
    brokers.nats.kill_9();
    let marks = exporters.each_ref().map(|exporter| exporter.logged().len());
    send_all(&mut ann).await;
    // Kill each exporter while it has records that the broker has not confirmed.
    for (exporter, mark) in exporters.iter_mut().zip(marks) {
        let has_failed = || async { exporter.logged()[mark..].find("did not confirm") };
        eventually("a failed write", has_failed).await;
        exporter.kill_9();
        exporter.start();
    }
    brokers.kafka.start();
    brokers.nats.start();
    send_all(&mut ann).await;
    ann.until_in_brokers(&brokers).await;

    // Together, these exceed the brokers' limit for a message.
    exporters.iter_mut().for_each(Process::kill_9);
    ann.send(&groups[0], 15).await;
    exporters.iter_mut().for_each(Process::start);
    ann.until_in_brokers(&brokers).await;

    let long =
        json!({"conversation_id": groups[0], "client_msg_id": "long", "body": "€".repeat(1500)});
    ann.request("POST", "/v1/messages", long).await;
    for exporter in exporters {
        let exporter = std::cell::RefCell::new(exporter);
        let code = eventually("the export to stop", || async { exporter.borrow_mut().exit_code() });
        assert_eq!(code.await, 1);
        assert!(exporter.borrow().logged().contains(&format!("refuses the record {}", groups[0])));
    }
}
