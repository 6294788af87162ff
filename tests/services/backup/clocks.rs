//! A wrong wall clock destroys nothing and leaves nothing wrong, and a downtime stops no deletion.

use std::fs;
use std::path::{Path, PathBuf};

use hearth_stories::backups::Backups;
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::user::{User, text};
use hearth_stories::{erasure, eventually, media};
use serde_json::{Value, json};
use tasks::clock::unix_ms;

const DAY_S: u64 = 86_400;

/// Starts a mesh in which a retention policy takes effect at once.
fn start(erasure_grace_s: u64, backup_days: u16) -> Mesh {
    let keys = format!("retention_grace_s = 0\nsweep_s = 1\nerasure_grace_s = {erasure_grace_s}");
    let world = load_world("one-region").replace("erasure_grace_s = 0", &keys);
    Mesh::in_world(
        &world.replace("[[zone]]\n", &format!("[[zone]]\nbackup_days = {backup_days}\n")),
    )
}

fn admin(mesh: &Mesh) -> User {
    User::with_roles(mesh, "demo", "root", &["tenant_admin"])
}

/// Makes a full backup, and returns its directory.
fn back_up(mesh: &Mesh, url: &str) -> PathBuf {
    let output = mesh.run_ok(&["backup", "create", "--full", "--json", "--to", url]);
    let summary: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(summary["prune_error"], Value::Null);
    Path::new(url).join("eu/backups").join(text(&summary["backup_id"]))
}

async fn first_seq(reader: &User, group: &str) -> Value {
    reader.get(&format!("/v1/groups/{group}")).await["first_seq"].take()
}

async fn until_expired(reader: &User, group: &str, seq: u64) {
    let is_expired = || async { (first_seq(reader, group).await == seq + 1).then_some(()) };
    eventually("the expiry", is_expired).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_wrong_clock_destroys_nothing_across_restarts() {
    let (mut mesh, folder) = (start(DAY_S, 1), tempfile::tempdir().unwrap());
    let (url, root) = (folder.path().to_str().unwrap(), admin(&mesh));
    let (kept, brief) = (root.group(&["bob"]).await, root.group(&[]).await);
    root.send(&kept, "recent").await;
    let policy = json!({"keep_s": DAY_S, "conversations": {&brief: 1}});
    root.request_ok("PUT", "/v1/retention", policy).await;
    let mut requests = vec![erasure::request(&root, json!({"user_id": "bob"})).await];
    let takeout = root.start_job("takeout", json!({})).await;
    root.until_job(&takeout, "ready").await;
    let (first, mut groups) = (back_up(&mesh, url), vec![kept]);

    for offset in ["+365d", "+365d", "+0", "+365d", "+0", "-365d", "+0"] {
        mesh.restart_with_clock(offset);
        let root = admin(&mesh);
        let (new, erased) = (root.group(&[]).await, root.group(&[]).await);
        root.send(&new, "new").await;
        groups.push(new);
        requests.push(erasure::request(&root, json!({"conversation_id": erased})).await);
        // This shows that the sweeps run.
        until_expired(&root, &brief, root.send(&brief, "brief").await).await;
        back_up(&mesh, url);
        mesh.run_ok(&["backup", "prune", "--from", url, "--keep-days", "1"]);
        assert!(first.exists(), "{offset}");
        for group in &groups {
            assert_eq!(first_seq(&root, group).await, 1, "{offset}");
        }
        for request in &requests {
            assert_eq!(erasure::show(&root, request).await["state"], "pending", "{offset}");
        }
    }
    let url = admin(&mesh).get(&takeout).await["url"].take();
    assert_eq!(media::fetch("GET", &url, &[], b"").await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn deletions_resume_after_a_long_downtime() {
    let (mut mesh, folder) = (start(1, 1), tempfile::tempdir().unwrap());
    let (url, root) = (folder.path().to_str().unwrap(), admin(&mesh));
    let group = root.group(&["bob"]).await;
    let seq = root.send(&group, "old").await;
    root.request_ok("PUT", "/v1/retention", json!({"keep_s": DAY_S})).await;
    let retired = tempfile::tempdir().unwrap();
    let retired = retired.path().to_str().unwrap();
    let [older, _] = [(); 2].map(|()| back_up(&mesh, retired));
    let prune = ["backup", "prune", "--from", retired, "--keep-days", "1"];
    let old = back_up(&mesh, url);

    mesh.restart_with_clock("+9600h");
    assert!(String::from_utf8_lossy(&mesh.run(&prune).stderr).contains("kept 1 expired"));
    let root = admin(&mesh);
    let request = erasure::request(&root, json!({"user_id": "bob"})).await;
    erasure::until_state(&root, &request, "hidden").await;
    mesh.restart_with_clock("+9605h");
    until_expired(&admin(&mesh), &group, seq).await;
    back_up(&mesh, url);
    mesh.run_ok(&prune);
    assert_eq!((old.exists(), older.exists()), (false, false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn an_erasure_from_before_a_weekend_shows_when_it_will_take_effect() {
    let mut mesh = start(3 * DAY_S, 1);
    let root = admin(&mesh);
    root.group(&["bob"]).await;
    let request = erasure::request(&root, json!({"user_id": "bob"})).await;
    let requested_ms = request["requested_ms"].as_u64().unwrap();
    // It ages by 16 hours at once, and by the other 56 at twice the speed.
    mesh.restart_with_clock("+64h");
    let shown = erasure::show(&admin(&mesh), &request).await;
    let after_h = (shown["effective_ms"].as_u64().unwrap() - requested_ms + 60_000) / 3_600_000;
    assert_eq!((&shown["state"], after_h), (&json!("pending"), 92));
    for offset in ["+78h", "+93h"] {
        mesh.restart_with_clock(offset);
        erasure::show(&admin(&mesh), &request).await;
    }
    erasure::until_state(&admin(&mesh), &request, "hidden").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn deletions_with_a_future_date_count_from_the_correction() {
    let world = load_world("one-region")
        .replace(
            "erasure_grace_s = 0",
            "erasure_grace_s = 3600\nretention_grace_s = 3600\nsweep_s = 1",
        )
        .replace("[[zone]]\n", "[[zone]]\nbackup_days = 1\n");
    let (mut mesh, folder) = (Mesh::in_world(&world), tempfile::tempdir().unwrap());
    let url = folder.path().to_str().unwrap();
    back_up(&mesh, url);
    mesh.restart_with_clock("+365d");
    let root = admin(&mesh);
    let (quiet, busy) = (root.group(&["bob"]).await, root.group(&[]).await);
    let last = root.send(&quiet, "ahead").await;
    root.send(&busy, "ahead").await;
    root.request_ok("PUT", "/v1/retention", json!({"keep_s": 1})).await;
    let request = erasure::request(&root, json!({"user_id": "bob"})).await;
    let ahead = back_up(&mesh, url);

    mesh.restart_with_clock("+0");
    let root = admin(&mesh);
    let later = root.send(&busy, "corrected").await;
    back_up(&mesh, url);
    eventually("the end of the policy's grace period to be corrected", || async {
        let effective_ms = root.get("/v1/retention").await["effective_ms"].as_u64().unwrap();
        (effective_ms < unix_ms() + DAY_S * 1_000).then_some(())
    })
    .await;
    mesh.restart_with_clock("+13h");
    let root = admin(&mesh);
    let hidden = erasure::until_state(&root, &request, "hidden").await;
    assert!(hidden["effective_ms"].as_u64() <= hidden["hidden_ms"].as_u64(), "{hidden}");
    until_expired(&root, &busy, later).await;
    until_expired(&root, &quiet, last).await;
    assert!(ahead.exists());
    mesh.restart_with_clock("+26h");
    back_up(&mesh, url);
    assert!(!ahead.exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_message_with_a_future_date_affects_nothing_after_the_correction() {
    let mut mesh = Mesh::for_load("one-region");
    let root = admin(&mesh);
    let (group, other) = (root.group(&["bob", "cem"]).await, root.group(&[]).await);
    let mute = json!({"kind": "mute", "until_ms": unix_ms() + DAY_S * 1_000});
    root.request_ok("PUT", &format!("/v1/groups/{group}/bans/bob"), mute.clone()).await;
    let link = root.invite(&group).await;
    root.send(&group, "first").await;
    mesh.restart_with_clock("+365d");
    let root = admin(&mesh);
    root.send(&group, "ahead").await;
    let created_ahead = root.group(&[]).await;
    root.until_joined(&created_ahead).await;
    root.send(&root.group(&[]).await, "never followed").await;
    root.until_joined(&root.group(&[]).await).await;
    let cursor = text(&root.get("/v1/poll?wait_ms=0").await["cursor"]);

    mesh.restart_with_clock("+0");
    let (root, user) = (admin(&mesh), |name| User::new(&mesh, "eu-west", "demo", name));
    assert_eq!(user("bob").try_send(&group).await, "forbidden");
    root.request_ok("PUT", &format!("/v1/groups/{group}/bans/cem"), mute).await;
    user("dan").request_ok("POST", &link, Value::Null).await;
    let poll = format!("/v1/poll?wait_ms=0&cursor={cursor}");
    assert_eq!(root.code("GET", &poll, Value::Null).await, "cursor_expired");
    root.send(&group, "corrected").await;
    root.send(&created_ahead, "corrected").await;
    let ack = root.send_fields(&group, json!({"body": "sought"})).await;
    assert!(ack["ts_ms"].as_u64().unwrap() <= unix_ms());
    let around = format!("/v1/conversations/{group}/messages?limit=1&at_ms={}", ack["ts_ms"]);
    assert_eq!(root.get(&around).await["messages"][0]["body"], "sought");
    eventually("the inbox order", || async {
        root.send(&other, "newest").await;
        let inbox = root.get("/v1/inbox?limit=1").await;
        (inbox["conversations"][0]["conversation_id"] == *other).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn logins_work_after_the_restore_of_a_decision_from_the_future() {
    let world = load_world("one-region") + "accounts = true\n";
    let mut mesh = Mesh::in_world(&world);
    let code = &admin(&mesh).request_ok("POST", "/v1/invitations", json!({})).await["code"];
    let password = "a lantern by the window";
    let account = json!({"code": code, "username": "ann", "password": password});
    admin(&mesh).request_ok("POST", "/v1/accounts", account).await;
    let backups = Backups::of(&mesh);

    mesh.restart_with_clock("+1d");
    let root = admin(&mesh);
    let group = root.group(&[]).await;
    root.edit(&group, root.send(&group, "draft").await, "final").await;
    mesh.restart_with_clock("+0");
    backups.restore(&mut mesh, "eu");
    mesh.start();
    let login =
        json!({"tenant": "demo", "username": "ann", "password": password, "device_id": "pc"});
    let token = admin(&mesh).request_ok("POST", "/v1/login", login).await["token"].take();
    let ann = User::with_token(root.edge, token.as_str().unwrap().to_owned());
    assert_eq!(ann.status("GET", "/v1/inbox", Value::Null).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_backup_from_the_future_does_not_bring_back_a_deleted_message() {
    for restored_at in ["+0", "+2d"] {
        let mut mesh = Mesh::for_load("one-region");
        let group = admin(&mesh).group(&[]).await;
        let seq = admin(&mesh).send(&group, "secret").await;
        mesh.restart_with_clock("+1d");
        let backups = Backups::of(&mesh);

        mesh.restart_with_clock("+0");
        admin(&mesh).unsend(&group, seq).await;
        mesh.restart_with_clock(restored_at);
        backups.restore(&mut mesh, "eu");
        mesh.start();
        assert_eq!(admin(&mesh).message(&group, seq).await["deleted"], true);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn links_and_edit_windows_from_the_future_do_not_outlive_their_period() {
    let mut mesh = Mesh::in_world(&(load_world("one-region") + "edit_window_s = 1\n"));
    mesh.restart_with_clock("+10h");
    let root = admin(&mesh);
    let group = root.group(&[]).await;
    let invites = format!("/v1/groups/{group}/invites");
    let brief = root.request_ok("POST", &invites, json!({"ttl_s": 1})).await;
    let (lasting, seq) = (root.invite(&group).await, root.send(&group, "ahead").await);
    let file = root.upload(b"ahead").await;
    let url = root.metadata(&file).await.body["url"].take();

    mesh.restart_with_clock("+1h");
    assert_eq!(admin(&mesh).get(&invites).await["invites"].as_array().unwrap().len(), 1);
    let bob = User::with_roles(&mesh, "demo", "bob", &[]);
    let message = format!("/v1/conversations/{group}/messages/{seq}");
    let edit = json!({"client_msg_id": "late", "body": "late"});
    let codes = [
        bob.join(&format!("/v1/invites/{}", text(&brief["code"]))).await,
        bob.join(&lasting).await,
        admin(&mesh).code("PATCH", &message, edit).await,
        media::fetch("GET", &url, &[], b"").await.status().as_u16().to_string(),
    ];
    assert_eq!(codes, ["invite_expired", "ok", "forbidden", "403"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn periods_keep_their_length_when_the_clock_is_corrected() {
    const HOUR_S: u64 = 3_600;
    let keys = format!("accounts = true\nedit_window_s = {HOUR_S}\n");
    for wrong in ["+10h", "+365d", "-10h", "-365d"] {
        let mut mesh = Mesh::in_world(&(load_world("one-region") + &keys));
        User::with_roles(&mesh, "demo", "bob", &[]).group(&[]).await;
        mesh.restart_with_clock(wrong);
        let (root, ttl) = (admin(&mesh), json!({"ttl_s": HOUR_S}));
        let group = root.group(&[]).await;
        let link =
            root.request_ok("POST", &format!("/v1/groups/{group}/invites"), ttl.clone()).await;
        let link = format!("/v1/invites/{}", text(&link["code"]));
        let code = root.request_ok("POST", "/v1/invitations", ttl).await["code"].take();
        let seq = root.send(&group, "draft").await;
        let suspension = json!({"reason": "spam", "duration_s": HOUR_S});
        root.request_ok("PUT", "/v1/moderation/suspensions/bob", suspension).await;

        // The last two are the dates that the clock showed while it was ahead.
        for (offset, is_running) in
            [("+0", true), ("+2h", false), ("+10h", false), ("+365d", false)]
        {
            mesh.restart_with_clock(offset);
            let (root, user) = (admin(&mesh), |name| User::with_roles(&mesh, "demo", name, &[]));
            let check = json!({"tenant": "demo", "code": code});
            let message = format!("/v1/conversations/{group}/messages/{seq}");
            let edit = json!({"client_msg_id": format!("edit{}", &offset[1..]), "body": offset});
            let running = [
                user("cem").code("GET", &link, Value::Null).await == "ok",
                root.code("POST", "/v1/invitations/check", check).await == "ok",
                root.code("PATCH", &message, edit).await == "ok",
            ];
            // A message does not record its stretch, so it never gains time.
            let is_editable = is_running && wrong.starts_with('+');
            assert_eq!(running, [is_running, is_running, is_editable], "{wrong} {offset}");
            let bob = user("bob");
            eventually("the corrected suspension", || async {
                let code = bob.code("GET", "/v1/inbox", Value::Null).await;
                (code == if is_running { "forbidden" } else { "ok" }).then_some(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn suspensions_and_uploads_from_the_future_count_from_the_correction() {
    let services = tempfile::NamedTempFile::new().unwrap();
    let mut mesh =
        Mesh::for_load_with("one-region", &["--services", services.path().to_str().unwrap()]);
    let bob = async |mesh: &Mesh| {
        User::with_roles(mesh, "demo", "bob", &[]).code("GET", "/v1/inbox", Value::Null).await
    };
    mesh.restart_with_clock("+365d");
    let suspension = json!({"reason": "spam", "duration_s": 1_800});
    admin(&mesh).request_ok("PUT", "/v1/moderation/suspensions/bob", suspension).await;
    let file = admin(&mesh).upload(b"unused").await;

    fs::write(services.path(), "[media]\norphan_ttl_s = 2\nsweep_interval_s = 1\n").unwrap();
    mesh.restart_with_clock("+0");
    assert_eq!(bob(&mesh).await, "forbidden");
    let root = admin(&mesh);
    let is_removed = || async { (root.metadata(&file).await.status == 404).then_some(()) };
    eventually("the removal of the upload", is_removed).await;
    mesh.restart_with_clock("+1h");
    eventually("the end of the suspension", || async { (bob(&mesh).await == "ok").then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_future_date_that_passes_within_the_period_does_not_postpone_retention() {
    let mut mesh = start(0, 1);
    let root = admin(&mesh);
    let (group, brief) = (root.group(&[]).await, root.group(&[]).await);
    root.send(&group, "before").await;
    let policy = json!({"keep_s": 20 * 3_600, "conversations": {&brief: 1}});
    root.request_ok("PUT", "/v1/retention", policy).await;
    let mut sent = Vec::new();
    for offset in ["+17h", "+0", "+11h", "+17h"] {
        mesh.restart_with_clock(offset);
        let root = admin(&mesh);
        sent.push(root.send(&group, offset).await);
        // This shows that the sweeps run.
        until_expired(&root, &brief, root.send(&brief, "brief").await).await;
    }
    mesh.restart_with_clock("+22h");
    until_expired(&admin(&mesh), &group, sent[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_search_rebuild_from_the_future_blocks_no_later_one() {
    let mut mesh = Mesh::for_load("one-region");
    for offset in ["+365d", "+0"] {
        mesh.restart_with_clock(offset);
        let root = admin(&mesh);
        let generation = async || root.get("/v1/search/status").await["generation"].take();
        let before = generation().await;
        root.request_ok("POST", "/v1/search/rebuild", Value::Null).await;
        eventually("a new index", || async { (generation().await != before).then_some(()) }).await;
    }
}
