//! Deleted and replaced values are in no file after a purge.

use hearth_stories::media;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};

const CONTROL: &str = "keptcontrol";
const GONE: [&str; 10] = [
    "gonebody",
    "gonedraft",
    "gonecontent",
    "gonefilename",
    "Gonedisplayname",
    "gonestatus",
    "gonegroupname",
    "gonetopic",
    "gonepushtoken",
    "goneevidence",
];
/// The receiver's keys from the example in RFC 8291.
const P256DH: &str =
    "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4";
const AUTH: &str = "BTBZMqHH6r4Tts7J_aSIgg";

async fn send(user: &User, group: &str, id: &str, mut message: Value) -> Value {
    (message["conversation_id"], message["client_msg_id"]) = (json!(group), json!(id));
    user.request_ok("POST", "/v1/messages", message).await
}

/// Stores all values, and then deletes or replaces them. Returns the group and a webhook secret.
async fn store_and_delete(mesh: &Mesh, ann: &User, bob: &User) -> (String, String) {
    let profile = json!({"display_name": "Gonedisplayname", "status_text": "gonestatus"});
    ann.request_ok("PATCH", "/v1/users/me", profile).await;
    let group = json!({"name": "gonegroupname", "members": ["bob"]});
    let group = text(&ann.request_ok("POST", "/v1/groups", group).await["conversation_id"]);
    let settings = format!("/v1/groups/{group}");
    ann.request_ok("PATCH", &settings, json!({"topic": "gonetopic"})).await;
    let file = json!({"name": "gonefilename", "content_type": "text/plain", "bytes": 11});
    let (file, upload) = ann.announce("", file).await;
    media::put(&upload["url"], b"gonecontent").await;
    ann.complete(&file).await;
    send(ann, &group, "1", json!({"body": "gonebody", "attachments": [{"media_id": file}]})).await;
    for (id, body) in [("2", "gonedraft"), ("3", CONTROL), ("4", "goneevidence")] {
        send(ann, &group, id, json!({"body": body})).await;
    }
    let report = json!({"conversation_id": group, "seq": 4, "reason": "spam"});
    let report = text(&bob.request_ok("POST", "/v1/reports", report).await["report_id"]);
    let keys = json!({"p256dh": P256DH, "auth": AUTH});
    let push = json!({"endpoint": "http://127.0.0.1:9/gonepushtoken", "keys": keys});
    let push = json!({"provider": "webpush", "subscription": push});
    ann.request_ok("PUT", "/v1/devices/phone/push", push).await;
    let hook = json!({"url": "http://127.0.0.1:9/", "events": ["message.new"]});
    let hook = ann.request_ok("POST", "/v1/subscriptions", hook).await;
    // The secret is stored as a JSON list of its bytes.
    let secret = text(&hook["secret"]).replace("whsec_", "");
    let secret = json!(data_encoding::BASE64.decode(secret.as_bytes()).unwrap()).to_string();
    markers::assert_present(mesh.dir(), &[&GONE[..], &[secret.as_str()]].concat());
    until_found(ann, "gonebody").await;

    let messages = format!("/v1/conversations/{group}/messages");
    for path in [
        format!("/v1/subscriptions/{}", text(&hook["subscription_id"])),
        format!("{messages}/1?client_msg_id=5"),
        format!("{messages}/4?client_msg_id=6"),
        format!("/v1/moderation/reports/{report}/evidence"),
        "/v1/devices/phone/push".to_owned(),
    ] {
        ann.request_ok("DELETE", &path, Value::Null).await;
    }
    for (path, body) in [
        (format!("{messages}/2"), json!({"client_msg_id": "7", "body": "edited"})),
        ("/v1/users/me".to_owned(), json!({"display_name": "Ann", "status_text": "here"})),
        (settings, json!({"name": "tea", "topic": "green"})),
    ] {
        ann.request_ok("PATCH", &path, body).await;
    }
    (group, secret)
}

async fn hits(user: &User, word: &str) -> usize {
    let found = user.request_ok("GET", &format!("/v1/search?q={word}"), Value::Null).await;
    found["hits"].as_array().unwrap().len()
}

async fn until_found(user: &User, word: &str) {
    eventually(word, || async { (hits(user, word).await == 1).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_values_are_in_no_file_after_a_purge_and_a_rebuild_of_the_index() {
    // The full world, so that the purge covers several shards and cores in each region.
    let mut mesh = Mesh::for_load("three-regions");
    let ann = User::with_roles(&mesh, "demo", "ann", &["tenant_admin", "moderator"]);
    let bob = User::new(&mesh, "us-east", "demo", "bob");
    let (group, secret) = store_and_delete(&mesh, &ann, &bob).await;
    let report = json!({"zone": "global", "purged": mesh.regions(), "waiting_for": []});
    assert_eq!(mesh.purge("global"), report);
    let assert_purged = |mesh: &Mesh| {
        for region in mesh.regions() {
            let gone = [&GONE[..], &[secret.as_str()]].concat();
            markers::assert_absent(&mesh.dir().join(region), &gone, CONTROL);
        }
    };
    assert_purged(&mesh);
    assert!(!mesh.run(&["admin", "purge", "--zone", "nowhere"]).status.success());

    // The logs are empty now, so a takeover and a new index have only the projections.
    mesh.kill_9();
    std::fs::remove_dir_all(mesh.dir().join("eu-west/services/search")).unwrap();
    mesh.start();
    let ann = User { edge: mesh.edge("eu-west"), ..ann };
    assert_eq!(send(&ann, &group, "3", json!({"body": CONTROL})).await["seq"], 3);
    assert_eq!(send(&ann, &group, "8", json!({"body": "later"})).await["seq"], 5);
    until_found(&ann, CONTROL).await;
    until_found(&ann, "edited").await;
    assert_eq!((hits(&ann, "gonebody").await, hits(&ann, "gonedraft").await), (0, 0));
    assert_purged(&mesh);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: compliance"]
async fn a_purge_waits_for_a_region_that_is_down_and_runs_by_itself_when_it_is_due() {
    let mut mesh = Mesh::for_load("three-regions");
    let ann = User::with_roles(&mesh, "demo", "ann", &["tenant_admin", "moderator"]);
    store_and_delete(&mesh, &ann, &User::new(&mesh, "us-east", "demo", "bob")).await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    let output = mesh.run(&["admin", "purge", "--zone", "global", "--json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &report["waiting_for"]), (Some(1), &json!(["ap-south"])));
    assert_eq!(report["purged"], json!([]), "the others must keep their removals");
    markers::assert_present(&mesh.dir().join("ap-south"), &["gonebody"]);
    mesh.run_ok(&["region", "restore", "ap-south"]);
    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &GONE, CONTROL);

    // Without something to remove, the purge would keep the database.
    for status in ["away", "back"] {
        ann.request_ok("PATCH", "/v1/users/me", json!({"status_text": status})).await;
    }
    mesh.kill_9();
    let last_purge = mesh.dir().join("eu-west/services/last-purge-1");
    std::fs::write(&last_purge, "0").unwrap();
    assert!(mesh.dir().join("ap-south/store-1").exists());
    mesh.start();
    let has_run = || async { (std::fs::read(&last_purge).unwrap() != b"0").then_some(()) };
    eventually("the scheduled purge", has_run).await;
    assert!(!mesh.dir().join("ap-south/store-1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: compliance"]
async fn a_purge_keeps_the_database_until_something_is_hidden() {
    let mut mesh = Mesh::for_load("one-region");
    let region = mesh.regions().remove(0);
    let purged_generation = |mesh: &Mesh| {
        let report = mesh.purge(&text(&mesh.ready["tenants"][0]["zone"]));
        assert_eq!(report["purged"], json!([region]));
        std::fs::read_to_string(mesh.dir().join(&region).join("generation")).ok()
    };
    let ann = User::new(&mesh, &region, "demo", "ann");
    let group = ann.group(&["bob"]).await;
    send(&ann, &group, "1", json!({"body": CONTROL})).await;
    let first = purged_generation(&mesh);
    assert_eq!(first, None, "a new group and its messages hide nothing");
    send(&ann, &group, "2", json!({"body": "gonedraft"})).await;
    assert_eq!(purged_generation(&mesh), first, "after a message");
    mesh.kill_9();
    // The index has committed what the purge trimmed from the log.
    markers::assert_present(&mesh.dir().join(&region).join("services/search"), &["max_doc"]);
    mesh.start();
    assert_eq!(purged_generation(&mesh), first, "after a restart");
    let edit = json!({"client_msg_id": "3", "body": "edited"});
    ann.request_ok("PATCH", &format!("/v1/conversations/{group}/messages/2"), edit).await;
    assert_ne!(purged_generation(&mesh), first);
    markers::assert_absent(mesh.dir(), &["gonedraft"], CONTROL);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak: compliance"]
async fn a_group_name_that_one_purge_has_kept_is_removed_after_a_rename_or_an_erasure() {
    let mesh = Mesh::for_load("one-region");
    let ann = User::with_roles(&mesh, "demo", "ann", &["tenant_admin", "compliance"]);
    let mut groups = Vec::new();
    for name in ["gonerenamed", "goneerased"] {
        let body = json!({"name": name, "members": ["bob"]});
        groups.push(text(&ann.request_ok("POST", "/v1/groups", body).await["conversation_id"]));
    }
    mesh.purge("eu");
    ann.request_ok("PATCH", &format!("/v1/groups/{}", groups[0]), json!({"name": CONTROL})).await;
    let erasure = ann.start_job("erasure", json!({"conversation_id": groups[1]})).await;
    ann.until_job(&erasure, "hidden").await;
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &["gonerenamed", "goneerased"], CONTROL);
}
