//! Tests of a local mesh whose region directories were damaged, deleted or replaced.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::Stdio;

use conversation::projection::Kind;
use hearth_stories::backups::Backups;
use hearth_stories::files::replace;
use hearth_stories::mesh::{Mesh, assert_fails, load_world, small_world, with_encryption};
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http, markers};
use serde_json::{Value, json};

const EU: &str = "eu-west";

fn up() -> (Mesh, tempfile::NamedTempFile) {
    let (dir, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    fs::write(dir.path().join("world.toml"), small_world()).unwrap();
    (Mesh::up_logging_to(dir, log.path()), log)
}

/// Sends a message, and returns its `seq` and `epoch`.
async fn send(user: &User, conversation: &str, body: &str) -> (u64, u64) {
    let id = body.replace(' ', "-");
    let message = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
    let ack = user.request_ok("POST", "/v1/messages", message).await;
    (ack["seq"].as_u64().unwrap(), ack["epoch"].as_u64().unwrap())
}

async fn history(user: &User, conversation: &str) -> Vec<Value> {
    user.get(&format!("/v1/conversations/{conversation}/messages")).await;
    http::history(&user.edge, conversation, &user.token).await
}

fn accept_loss_without_services_and_kill(mesh: &Mesh) {
    let mut up = mesh.command(&["up", "--json", "--no-services", "--accept-loss", EU]);
    let mut process = up.stdout(Stdio::piped()).spawn().unwrap();
    let ready = process.stdout.as_mut().unwrap().read_exact(&mut [0]);
    process.kill().unwrap();
    process.wait().unwrap();
    ready.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_has_forgotten_never_issues_a_position_twice() {
    let (mut mesh, _log) = up();
    let [pinned, global] = ["demo-eu", "demo"].map(|tenant| User::new(&mesh, EU, tenant, "ann"));
    let group = json!({"name": "group", "members": []});
    let shared = erasure::group(&global, group.clone()).await;
    let sole = erasure::group(&pinned, group.clone()).await;
    send(&pinned, &sole, "kept").await;
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    mesh.run_ok(&["backup", "create", "--to", &url]);
    mesh.kill_9();
    let (region, older) = (mesh.dir().join(EU), tempfile::tempdir().unwrap());
    replace(&region, older.path());
    mesh.start();
    let forgotten = send(&pinned, &sole, "forgotten").await;
    send(&global, &shared, "replicated").await;
    mesh.kill_9();

    replace(older.path(), &region);
    assert_fails(mesh.command(&["up"]), "is an older copy").await;
    mesh.start_adding(&["--accept-loss", EU]);
    let again = send(&pinned, &sole, "again").await;
    assert!(again.0 == forgotten.0 && again.1 > forgotten.1, "{again:?} after {forgotten:?}");
    assert_eq!(history(&pinned, &sole).await[0]["body"], "kept");

    mesh.run_ok(&["region", "kill", EU]);
    fs::remove_dir_all(&region).unwrap();
    assert_fails(mesh.command(&["region", "restore", EU]), "--accept-loss eu-west").await;
    mesh.kill_9();
    mesh.start();
    let (_, highest) = send(&pinned, &erasure::group(&pinned, group).await, "anew").await;
    assert!(highest > again.1);
    let (seq, epoch) = send(&global, &shared, "unaffected").await;
    assert_eq!((seq, wire::Era::of(wire::Epoch(epoch)).0), (2, 0));

    mesh.kill_9();
    replace(mesh.dir(), older.path());
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", &url]);
    mesh.start();
    assert!(send(&pinned, &sole, "restored").await.1 > highest);

    let (_, restored) = send(&global, &shared, "restored").await;
    mesh.kill_9();
    replace(older.path(), mesh.dir());
    mesh.start();
    assert!(send(&global, &shared, "put back").await.1 > restored);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_loss_keeps_the_readable_messages_and_counts_the_others() {
    let (mut mesh, log) = up();
    let ann = User::new(&mesh, EU, "demo-eu", "ann");
    let admin = User::with_roles(&mesh, "demo-eu", "keeper", &["tenant_admin"]);
    let group = erasure::group(&ann, json!({"name": "group", "members": ["keeper"]})).await;
    for n in 1..=20 {
        let mut message = json!({"body": format!("message {n} of ann")});
        if [5, 6].contains(&n) {
            let file = ann.upload(format!("file {n} of ann").as_bytes()).await;
            message["attachments"] = json!([{"media_id": file}]);
        }
        ann.send_fields(&group, message).await;
        if n == 10 {
            // After a purge with something to remove, the messages are only in the projections.
            ann.request_ok("PATCH", &format!("/v1/groups/{group}"), json!({"name": "new"})).await;
            mesh.purge("eu");
        }
    }
    // This read waits for the projections, so the later messages are stored twice.
    assert_eq!(history(&ann, &group).await.len(), 20);
    mesh.kill_9();
    markers::damage(&mesh.dir().join(EU), "message 5 of ann");
    markers::damage(&mesh.dir().join(EU), "message 15 of ann");
    assert_fails(mesh.command(&["up"]), "--accept-loss eu-west").await;

    mesh.start_adding(&["--accept-loss", EU]);
    assert_eq!(send(&ann, &group, "afterwards").await.0, 21);
    let seqs: Vec<_> = history(&ann, &group).await.iter().map(|it| it["seq"].clone()).collect();
    assert_eq!(seqs, (1..=21).filter(|seq| *seq != 5).collect::<Vec<u64>>());
    for (query, seq) in [("after=4", 6), ("before=6", 4)] {
        let page = ann.get(&format!("/v1/conversations/{group}/messages?limit=1&{query}")).await;
        assert_eq!(page["messages"][0]["seq"], seq, "{page}");
    }
    let printed = fs::read_to_string(log.path()).unwrap();
    let counts = format!("19 messages are kept, and 1 between them are lost; 1 in {group}");
    assert!(printed.contains(&counts), "{printed}");
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &["file 5 of ann"], "file 6 of ann");
    let request = erasure::request(&admin, json!({"user_id": "ann"})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    mesh.purge("eu");
    assert!(mesh.regions_containing(" of ann").is_empty(), "the gap does not stop an erasure");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_the_only_region_is_refused() {
    let mut mesh = Mesh::up_with(&["--world", "one-region"]);
    mesh.kill_9();
    let (region, older) = (mesh.dir().join(EU), tempfile::tempdir().unwrap());
    replace(&region, older.path());
    mesh.start();
    User::new(&mesh, EU, "demo", "ann").group(&[]).await;
    mesh.kill_9();
    replace(older.path(), &region);
    assert_fails(mesh.command(&["up"]), "is an older copy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_loss_recreates_a_head_and_the_key_record() {
    let mut mesh = Mesh::in_world(&with_encryption(&load_world("one-region")));
    let ann = User::new(&mesh, EU, "demo", "ann");
    let group = ann.group(&[]).await;
    send(&ann, &group, "kept").await;
    mesh.purge(mesh.ready["tenants"][0]["zone"].as_str().unwrap());
    mesh.stop();
    let journal = mesh.dir().join(EU).join("store-1/0.jnl");
    let mut bytes = markers::read_used(&journal).unwrap();
    let id = group.parse::<wire::ConversationId>().unwrap().to_bytes();
    let kinds = [Kind::Facts, Kind::Head, Kind::LastMessage, Kind::Member];
    let keys = kinds.map(|kind| [&[kind.code()][..], &id[..]].concat());
    for row in keys.into_iter().chain([b"wrapped_by".to_vec()]) {
        let offset = bytes.windows(row.len()).position(|it| it == row).unwrap();
        bytes[offset] ^= 0xff;
    }
    fs::write(journal, bytes).unwrap();

    mesh.start_adding(&["--accept-loss", EU]);
    assert_eq!(send(&ann, &group, "afterwards").await.0, 2);
    assert_eq!(history(&ann, &group).await[0]["body"], "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_data_directory_neither_reuses_epochs_nor_undoes_erasures() {
    let (mut mesh, log) = up();
    let admin = User::with_roles(&mesh, "demo", "keeper", &["tenant_admin"]);
    let (ann, group) = (User::new(&mesh, EU, "demo", "ann"), admin.group(&["ann"]).await);
    let next_era = async || wire::Era::of(wire::Epoch(send(&admin, &group, "hello").await.1)).0;
    let [older, latest] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    mesh.kill_9();
    replace(mesh.dir(), older.path());
    replace(older.path(), mesh.dir());
    mesh.start();
    assert_eq!(next_era().await, 0, "a current copy is no rollback");
    let request = erasure::request(&admin, json!({"user_id": "ann"})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    mesh.kill_9();
    replace(mesh.dir(), latest.path());

    for region in mesh.regions() {
        replace(&older.path().join(&region), &mesh.dir().join(&region));
    }
    assert_fails(mesh.command(&["up"]), "would undo erasures").await;
    replace(older.path(), mesh.dir());
    for dir in [mesh.dir(), older.path()] {
        let up = mesh.command(&["up", "--data", dir.to_str().unwrap()]);
        assert_fails(up, "would undo erasures").await;
        let backups = tempfile::tempdir().unwrap();
        let mut create = mesh.command(&["backup", "create", "--data", dir.to_str().unwrap()]);
        create.arg("--to").arg(backups.path());
        assert_fails(create, "(erasures: 1, legal holds: 0;").await;
    }
    for ledger in mesh.regions().iter().map(|region| format!("{region}/ledger")) {
        replace(&latest.path().join(&ledger), &mesh.dir().join(&ledger));
    }
    mesh.start();
    assert_eq!(ann.code("GET", "/v1/inbox", Value::Null).await, "erased");
    assert_eq!(next_era().await, 1);

    let officer = User::with_roles(&mesh, "demo", "olga", &["compliance"]);
    officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["keeper"]})).await;
    mesh.kill_9();
    replace(older.path(), mesh.dir());
    assert_fails(mesh.command(&["up"]), "would undo legal holds").await;
    mesh.start_adding(&[
        "--accept-loss=eu-west",
        "--accept-loss=us-east",
        "--accept-loss=ap-south",
    ]);
    assert_eq!(next_era().await, 2);
    let printed = fs::read_to_string(log.path()).unwrap();
    assert!(printed.contains("(erasures: 1, legal holds: 1)"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_restarts_the_grace_periods_once_and_repeats_a_kept_cancellation() {
    let world = |grace_s: u32| {
        let keys = format!("erasure_grace_s = 3600\nretention_grace_s = {grace_s}");
        load_world("one-region").replace("erasure_grace_s = 0", &keys)
    };
    let mut mesh = Mesh::in_world(&world(0));
    let admin = User::with_roles(&mesh, "demo", "keeper", &["tenant_admin"]);
    let older = tempfile::tempdir().unwrap();
    let in_force = admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 60})).await;
    let request = erasure::request(&admin, json!({"user_id": "ann"})).await;
    let path = format!("/v1/erasures/{}", request["erasure_id"].as_str().unwrap());
    mesh.kill_9();
    fs::write(mesh.dir().join("world.toml"), world(3_600)).unwrap();
    replace(mesh.dir(), older.path());
    mesh.start();
    admin.delete(&path).await;
    mesh.kill_9();

    replace(older.path(), mesh.dir());
    // The start that detects the rollback ends before the compliance service has run.
    accept_loss_without_services_and_kill(&mesh);
    mesh.start();
    let effective_ms = |it: &Value| it["effective_ms"].as_u64().unwrap();
    let (restarted, paused) = (admin.get(&path).await, admin.get("/v1/retention").await);
    assert!(effective_ms(&restarted) > effective_ms(&request), "{restarted}");
    assert!(effective_ms(&paused) > effective_ms(&in_force) + 3_600_000, "{paused}");
    mesh.kill_9();
    mesh.start();
    assert_eq!((admin.get(&path).await, admin.get("/v1/retention").await), (restarted, paused));

    admin.delete(&path).await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    mesh.kill_9();
    let (region, older) = (mesh.dir().join(EU), older.path().join(EU));
    replace(&region.join("ledger"), &older.join("ledger"));
    replace(&older, &region);
    mesh.start_adding(&["--accept-loss", EU]);
    assert_eq!(admin.get(&path).await["state"], "cancelled");
    assert_eq!(admin.get("/v1/retention").await["keep_s"], 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_that_lacks_a_deletion_a_ban_or_a_revocation_is_refused() {
    let mut mesh = Mesh::for_load("one-region");
    let admin = User::with_roles(&mesh, "demo", "keeper", &["tenant_admin"]);
    let group = admin.group(&["banned"]).await;
    let secret = admin.send(&group, "secret").await;
    let bot = admin.request_ok("POST", "/v1/bots", json!({})).await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    let [older, latest] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let marks = external_witness(&mesh).join("decisions.witness");
    let names = || {
        let names = fs::read_dir(&marks).unwrap().map(|it| it.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().contains("log-")).max()
    };
    eventually("the first witness", || async { names() }).await;
    for (method, path, body) in [
        (
            "DELETE",
            format!("/v1/conversations/{group}/messages/{secret}?client_msg_id=d"),
            json!(null),
        ),
        ("PUT", format!("/v1/groups/{group}/bans/banned"), json!({"kind": "ban"})),
        ("DELETE", format!("/v1/bots/{}", bot["user_id"].as_str().unwrap()), json!(null)),
        ("POST", "/v1/users/banned/sign-out".to_owned(), json!(null)),
    ] {
        mesh.stop();
        replace(mesh.dir(), older.path());
        mesh.start();
        let before = names();
        admin.request_ok(method, &path, body).await;
        eventually("a later witness", || async { (names() != before).then_some(()) }).await;
        mesh.stop();
        replace(mesh.dir(), latest.path());
        replace(older.path(), mesh.dir());
        replace(&latest.path().join(EU).join("ledger"), &mesh.dir().join(EU).join("ledger"));
        assert_fails(mesh.command(&["up"]), "would undo deletions, bans or revocations").await;
        replace(latest.path(), mesh.dir());
        mesh.start();
    }
}

/// Returns the directory of a mesh's external witness.
fn external_witness(mesh: &Mesh) -> PathBuf {
    let record = fs::read_to_string(mesh.dir().join("external-witness")).unwrap();
    let default = || std::env::home_dir().unwrap().join(".local/state/hearth");
    std::env::var_os("HEARTH_WITNESS_DIR").map_or_else(default, PathBuf::from).join(record)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_reveal_the_rollback_of_a_whole_machine() {
    let mut mesh = Mesh::up_with(&["--world", "one-region"]);
    let ann = User::new(&mesh, EU, "demo", "ann");
    let group = ann.group(&[]).await;
    let secret = ann.send(&group, "secret").await;
    let [data, witness, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let back_up = ["backup", "create", "--to", backups.path().to_str().unwrap()];
    let roll_back = |mesh: &mut Mesh| {
        mesh.kill_9();
        replace(data.path(), mesh.dir());
        replace(witness.path(), &external_witness(mesh));
    };
    mesh.run_ok(&back_up);
    mesh.kill_9();
    replace(mesh.dir(), data.path());
    replace(&external_witness(&mesh), witness.path());
    mesh.start();
    ann.unsend(&group, secret).await;
    mesh.run_ok(&back_up);

    roll_back(&mut mesh);
    assert_fails(mesh.command(&["up"]), "it lacks changes").await;
    mesh.start_adding(&["--accept-loss", EU]);
    let next_era = async || wire::Era::of(wire::Epoch(send(&ann, &group, "hello").await.1)).0;
    mesh.kill_9();
    mesh.start();
    assert_eq!(next_era().await, 1, "the loss is accepted only once");

    mesh.run_ok(&back_up);
    roll_back(&mut mesh);
    assert_fails(mesh.command(&["up"]), "it lacks changes of backup").await;
    mesh.start();
    assert_eq!(next_era().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_mesh_that_keeps_its_ledger_is_no_other_copy_and_can_be_rolled_back_itself() {
    let (mut mesh, log) = (Mesh::for_load("one-region"), tempfile::NamedTempFile::new().unwrap());
    let admin = User::new(&mesh, EU, "demo", "keeper");
    let group = admin.group(&[]).await;
    let secret = admin.send(&group, "secret").await;
    let [ledger, data, witness] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let backups = Backups::of(&mesh);
    mesh.kill_9();
    replace(&mesh.dir().join(EU).join("ledger"), ledger.path());
    fs::remove_dir_all(mesh.dir()).unwrap();
    fs::create_dir_all(mesh.dir().join(EU)).unwrap();
    replace(ledger.path(), &mesh.dir().join(EU).join("ledger"));
    mesh.run_ok(&["backup", "restore", "--from", backups.url()]);
    mesh.start_logging_to(log.path());
    assert!(!fs::read_to_string(log.path()).unwrap().contains("another copy"));

    backups.add(&mesh);
    mesh.kill_9();
    replace(mesh.dir(), data.path());
    replace(&external_witness(&mesh), witness.path());
    mesh.start();
    admin.unsend(&group, secret).await;
    backups.add(&mesh);
    mesh.kill_9();
    replace(data.path(), mesh.dir());
    replace(witness.path(), &external_witness(&mesh));
    assert_fails(mesh.command(&["up"]), "run `hearth backup restore`").await;
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", backups.url()]);
    mesh.start();
    assert_eq!(history(&admin, &group).await[0]["deleted"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_move_nor_a_restore_makes_the_witness_forget_a_hold() {
    let mut first = Mesh::up_with(&["--world", "one-region"]);
    let [moved, older, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    first.kill_9();
    replace(first.dir(), older.path());
    fs::rename(first.dir(), moved.path()).unwrap();
    let mut mesh = Mesh::up_on(moved);
    let officer = User::with_roles(&mesh, "demo", "olga", &["compliance"]);
    officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    mesh.run_ok(&["backup", "create", "--to", backups.path().to_str().unwrap()]);
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", backups.path().to_str().unwrap()]);
    mesh.start();
    replace(older.path(), first.dir());
    assert_fails(first.command(&["up"]), "would undo legal holds").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_that_is_found_after_an_accepted_loss_brings_its_holds_too() {
    let mut mesh = Mesh::up_with(&["--world", "one-region"]);
    let officer = User::with_roles(&mesh, "demo", "olga", &["compliance", "tenant_admin"]);
    officer.group(&["ann"]).await;
    let [older, ledger] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    mesh.kill_9();
    replace(mesh.dir(), older.path());
    mesh.start();
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    let request = erasure::request(&officer, json!({"user_id": "ann"})).await;
    erasure::until_state(&officer, &request, "hidden").await;
    mesh.kill_9();
    replace(&mesh.dir().join(EU).join("ledger"), ledger.path());
    replace(older.path(), mesh.dir());
    mesh.start_adding(&["--accept-loss", EU]);
    assert_eq!(officer.code("GET", &hold, Value::Null).await, "not_found");
    mesh.kill_9();
    replace(ledger.path(), &mesh.dir().join(EU).join("ledger"));
    mesh.start();
    officer.until_job(&hold, "active").await;
}
