//! Erasure of users and conversations, from the request to the search of every region's files.

use futures_util::future::join_all;
use hearth_stories::erasure::{
    ADMIN, CONTROL, DEVICE, MARKERS, Scenario, TEXT, USER, group, request, send, show, until_state,
};
use hearth_stories::files::copy;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http, markers};
use serde_json::{Value, json};

const EU: &str = "eu-west";
const AP: &str = "ap-south";
const GROUP_MARKERS: [&str; 4] =
    ["zq-group-7d02", "zq-topic-a4c8", "zqgrouptext19e5", "zq-groupfile-f360"];

fn users(mesh: &Mesh) -> (User, User) {
    let token = mesh.run_ok(&["token", "--user", USER, "--device", DEVICE]).trim().to_owned();
    (
        User::with_token(mesh.edge("us-east"), token),
        User::with_roles(mesh, "demo", ADMIN, &["tenant_admin"]),
    )
}

async fn planted() -> (Mesh, Scenario) {
    let mesh = Mesh::in_world(&small_world());
    let (user, admin) = users(&mesh);
    let scenario = Scenario::plant(user, admin).await;
    markers::assert_present(mesh.dir(), MARKERS);
    (mesh, scenario)
}

async fn assert_purged(mesh: &Mesh, scenario: &Scenario, erasure: &Value) {
    mesh.purge("global");
    let erasure = show(&scenario.admin, erasure).await;
    assert_eq!((&erasure["state"], &erasure["waiting_for"]), (&json!("purged"), &json!([])));
    assert_eq!(erasure["attestations"].as_array().unwrap().len(), 3);
    markers::assert_absent(mesh.dir(), MARKERS, CONTROL);
    scenario.assert_hidden().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_erasure_and_a_purge_no_file_of_any_region_has_a_trace() {
    let (mesh, scenario) = planted().await;
    let (admin, officer) =
        (&scenario.admin, User::with_roles(&mesh, "demo", "olga", &["compliance"]));
    invalid_requests_are_rejected(&mesh, &scenario, &officer).await;
    let doomed = plant_group(&mesh).await;
    let (erasure, of_group, own, ()) = tokio::join!(
        Box::pin(scenario.erase()),
        Box::pin(a_conversation_is_erased(&mesh, admin, &doomed)),
        Box::pin(a_note_that_arrives_after_the_request_is_covered(&mesh, admin)),
        Box::pin(an_earlier_hold_keeps_its_copy(&mesh)),
    );
    assert_eq!((&erasure["kept"], &erasure["waiting_for"]), (&json!(["audit"]), &json!([])));
    assert_eq!(request(admin, json!({"user_id": USER})).await, erasure);
    assert_eq!(show(&scenario.user, &erasure).await, erasure);
    let other = format!("/v1/erasures/{}", own["erasure_id"].as_str().unwrap());
    assert_eq!(scenario.user.request("GET", &other, Value::Null).await.code(), "erased");
    assert_listed(&officer, [&erasure, &of_group, &own]).await;

    let again = json!({"name": "again", "members": [USER]});
    assert_eq!(admin.code("POST", "/v1/groups", again).await, "forbidden");

    Box::pin(later_messages_do_not_restore_the_id(admin)).await;

    assert_purged(&mesh, &scenario, &erasure).await;
    markers::assert_absent(mesh.dir(), &[&GROUP_MARKERS[..], &["zq-late-user"]].concat(), CONTROL);
    for region in mesh.regions() {
        let ledger = mesh.dir().join(region).join("ledger");
        markers::assert_present(&ledger, &[erasure["subject"].as_str().unwrap()]);
    }
    eventually("one audit entry for each state of each erasure", || async {
        let log = officer.request_ok("GET", "/v1/audit", Value::Null).await.to_string();
        let actions = ["erasure.request", "erasure.hidden", "erasure.purged"];
        (actions.map(|action| log.matches(action).count()) == [3; 3]).then_some(())
    })
    .await;
}

async fn invalid_requests_are_rejected(mesh: &Mesh, scenario: &Scenario, officer: &User) {
    let Scenario { user, admin, conversations, .. } = scenario;
    let foreign = User::with_roles(mesh, "demo-eu", ADMIN, &["tenant_admin"]);
    for (caller, body, code) in [
        (user, json!({"user_id": ADMIN}), "forbidden"),
        (officer, json!({"user_id": USER}), "forbidden"),
        (admin, json!({}), "bad_request"),
        (admin, json!({"user_id": ""}), "bad_request"),
        (admin, json!({"user_id": "erased:"}), "bad_request"),
        (admin, json!({"user_id": "all:"}), "bad_request"),
        (admin, json!({"user_id": USER, "conversation_id": conversations[0]}), "bad_request"),
        (admin, json!({"conversation_id": conversations[4]}), "bad_request"),
        (&foreign, json!({"conversation_id": conversations[0]}), "not_found"),
    ] {
        assert_eq!(
            caller.request("POST", "/v1/erasures", body.clone()).await.code(),
            code,
            "{body}"
        );
    }
    for (caller, method, path, code) in [
        (&foreign, "DELETE", "/v1/users/me", "forbidden"),
        (user, "GET", "/v1/erasures", "forbidden"),
        (user, "GET", "/v1/erasures/ers_0", "forbidden"),
        (admin, "GET", "/v1/erasures/ers_0", "not_found"),
        (admin, "GET", "/v1/erasures?cursor=x", "bad_request"),
    ] {
        assert_eq!(caller.request(method, path, Value::Null).await.code(), code, "{path}");
    }
}

async fn later_messages_do_not_restore_the_id(admin: &User) {
    let id = group(admin, json!({"name": "later", "members": []})).await;
    let chat = format!("/v1/conversations/{id}");
    let mut content = json!({"body": "x", "mentions": [USER, "bob"]});
    send(admin, &id, "1", json!({"body": "x"})).await;
    send(admin, &id, "2", content.clone()).await;
    let mut session = Socket::session(&admin.edge, &admin.token).await;
    let frame = json!({
        "type": "message.send", "conversation_id": id, "client_msg_id": "3", "payload": content
    });
    session.send(frame).await.unwrap();
    session.next_of("message.ack").await;
    let reused =
        json!({"conversation_id": id, "client_msg_id": "1", "body": "y", "mentions": [USER]});
    assert_eq!(admin.code("POST", "/v1/messages", reused).await, "client_msg_id_reused");
    content["client_msg_id"] = "4".into();
    admin.request_ok("PATCH", &format!("{chat}/messages/1"), content).await;
    let reaction = format!("{chat}/messages/1/reactions/%F0%9F%94%A5?user_id={USER}");
    admin.request_ok("DELETE", &reaction, Value::Null).await;
    let bans = format!("/v1/groups/{id}/bans");
    for (user, kind) in [(USER, "mute"), (USER, "ban"), ("stranger", "ban")] {
        admin.request_ok("PUT", &format!("{bans}/{user}"), json!({"kind": kind})).await;
    }
    let bans = admin.request_ok("GET", &bans, Value::Null).await.to_string();
    assert!(bans.contains("stranger") && !bans.contains(USER), "{bans}");

    let history = http::history(&admin.edge, &id, &admin.token).await;
    let mentions: Vec<_> = history.iter().map(|message| &message["mentions"]).collect();
    assert_eq!(mentions, [&json!(["erased:", "bob"]); 3]);
    let path = format!("{chat}/changes?after_ver=0");
    let changes = admin.request_ok("GET", &path, Value::Null).await.to_string();
    assert!(!changes.contains(USER), "{changes}");
}

async fn assert_listed(reader: &User, expected: [&Value; 3]) {
    let first = reader.request_ok("GET", "/v1/erasures?limit=2", Value::Null).await;
    let path = format!("/v1/erasures?cursor={}", first["next"].as_str().unwrap());
    let second = reader.request_ok("GET", &path, Value::Null).await;
    let listed =
        [&first, &second].map(|page| page["erasures"].as_array().unwrap().clone()).concat();
    assert!(second["next"].is_null() && listed.len() == 3, "{listed:?}");
    assert!(expected.iter().all(|erasure| listed.contains(erasure)), "{listed:?}");
}

async fn plant_group(mesh: &Mesh) -> String {
    let [name, topic, body, file] = GROUP_MARKERS;
    let ann = User::new(mesh, EU, "demo", "ann");
    let id = group(&ann, json!({"name": name, "members": ["bob"]})).await;
    let view = format!("/v1/groups/{id}");
    ann.request_ok("PATCH", &view, json!({"topic": topic})).await;
    let attachments = json!([{"media_id": ann.upload(file.as_bytes()).await}]);
    send(&ann, &id, "1", json!({"body": body, "attachments": attachments})).await;
    markers::assert_present(mesh.dir(), &GROUP_MARKERS);
    id
}

async fn a_conversation_is_erased(mesh: &Mesh, admin: &User, id: &str) -> Value {
    let (ann, view) = (User::new(mesh, EU, "demo", "ann"), format!("/v1/groups/{id}"));
    let mut session = Socket::session(&ann.edge, &ann.token).await;
    let sync = json!({"type": "sync", "payload": {"after": {id: 0}}});
    session.send(sync).await.unwrap();
    session.next_of("sync.done").await;
    let erasure = request(admin, json!({"conversation_id": id})).await;
    assert_eq!(session.next_of("conversation.left").await["conversation_id"], id);
    let erasure = until_state(admin, &erasure, "hidden").await;
    assert_eq!(erasure["counts"], json!({"conversations": 1, "messages": 1}));
    for path in [view, format!("/v1/conversations/{id}/messages")] {
        assert_eq!(ann.request("GET", &path, Value::Null).await.code(), "not_found");
    }
    assert_eq!(request(admin, json!({"conversation_id": id})).await, erasure);
    erasure
}

/// The notes of a large group are rate-limited, and this user's note is the last.
async fn a_note_that_arrives_after_the_request_is_covered(mesh: &Mesh, admin: &User) -> Value {
    let late = User::new(mesh, EU, "demo", "zq-late-user");
    let members = (0..600).map(|n| format!("m{n}")).chain(["zq-late-user".to_owned()]);
    let id = group(admin, json!({"name": "large", "members": Vec::from_iter(members)})).await;
    send(&late, &id, "1", json!({"body": "soon gone"})).await;
    let erasure = late.request_ok("DELETE", "/v1/users/me", Value::Null).await;
    let erasure = until_state(&late, &erasure, "hidden").await;
    let message = http::history(&admin.edge, &id, &admin.token).await.remove(0);
    assert_eq!((&message["sender"], &message["deleted"]), (&json!("erased:"), &json!(true)));
    erasure
}

/// Requests the erasure without waiting for the hold to become active.
async fn an_earlier_hold_keeps_its_copy(mesh: &Mesh) {
    let [admin, officer] =
        ["tenant_admin", "compliance"].map(|it| User::with_roles(mesh, "demo-eu", it, &[it]));
    let held = User::new(mesh, EU, "demo-eu", "held");
    let id = group(&held, json!({"name": "held", "members": []})).await;
    send(&held, &id, "1", json!({"body": "zqheld2f84"})).await;
    let hold = json!({"name": "case", "user_ids": ["held"], "confidential": true});
    assert_eq!(officer.request_ok("POST", "/v1/legal-holds", hold).await["state"], "placing");
    let erasure = request(&admin, json!({"user_id": "held"})).await;
    assert_eq!(until_state(&admin, &erasure, "hidden").await["kept"], json!(["audit"]));
    assert_eq!(show(&officer, &erasure).await["kept"], json!(["audit", "legal_hold"]));
    markers::assert_present(&mesh.dir().join(EU).join("services/legal-holds"), &["zqheld2f84"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_erasure_survives_sigkill_in_every_stage() {
    const MESSAGES: usize = 600;
    let (mut mesh, mut scenario) = planted().await;
    let id = &group(&scenario.admin, json!({"name": "long", "members": [USER]})).await;
    let ids: Vec<_> = (0..MESSAGES).map(|n| n.to_string()).collect();
    for ids in ids.chunks(20) {
        join_all(ids.iter().map(|n| send(&scenario.user, id, n, json!({"body": TEXT})))).await;
    }
    let erasure = request(&scenario.admin, json!({"user_id": USER})).await;
    // The kills follow the request, the first deletion and the first rewritten id.
    // Edges show a message as erased before it is, so the progress is read from the changes.
    let first = format!("/v1/conversations/{id}/messages?after=0&limit=1");
    let later = format!("/v1/conversations/{id}/changes?after_ver={MESSAGES}");
    let last = format!("/v1/conversations/{id}/changes?after_ver={}", 2 * MESSAGES);
    for (path, field) in [(&first, "seq"), (&later, "message.deleted"), (&last, "rewritten")] {
        eventually(field, || async {
            scenario.admin.get(path).await.to_string().contains(field).then_some(())
        })
        .await;
        assert_eq!(show(&scenario.admin, &erasure).await["state"], "pending", "{field}");
        mesh.kill_9();
        mesh.start();
        (scenario.user, scenario.admin) = users(&mesh);
        assert_eq!(scenario.user.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
    }
    let erasure = until_state(&scenario.admin, &erasure, "hidden").await;
    assert_eq!(erasure["counts"], json!({"conversations": 6, "messages": MESSAGES + 6}));
    assert_purged(&mesh, &scenario, &erasure).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_erasure_deletes_at_once_but_waits_for_a_region_that_is_away() {
    let (mesh, mut scenario) = planted().await;
    let far = json!({"name": "far", "members": [USER], "home_region": AP, "durability": "region"});
    let far = group(&scenario.admin, far).await;
    send(&scenario.user, &far, "1", json!({"body": TEXT})).await;
    eventually("the group in the inbox", || async {
        let inbox = scenario.user.request_ok("GET", "/v1/inbox", Value::Null).await;
        inbox.to_string().contains(&far).then_some(())
    })
    .await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    let erasure = request(&scenario.admin, json!({"user_id": USER})).await;
    let path = format!("/v1/conversations/{}/messages", scenario.conversations[0]);
    eventually("the deletions, and the region in waiting_for", || async {
        let page = scenario.admin.request_ok("GET", &path, Value::Null).await;
        let erasure = show(&scenario.admin, &erasure).await;
        assert_eq!(erasure["state"], "pending");
        let is_waiting = erasure["waiting_for"] == json!(["ap-south"]);
        let changes = scenario.admin.get(&path.replace("/messages", "/changes")).await.to_string();
        let is_deleted =
            page["messages"][1]["deleted"] == true && changes.contains("message.deleted");
        (is_waiting && is_deleted).then_some(())
    })
    .await;
    mesh.run_ok(&["region", "restore", "ap-south"]);
    (scenario.user.edge, scenario.admin.edge) = (mesh.edge("ap-south"), mesh.edge("ap-south"));
    assert_eq!(scenario.user.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
    // The erasure could not reach the first of these until now.
    for path in [format!("/v1/conversations/{far}/messages"), path] {
        let page = scenario.admin.request_ok("GET", &path, Value::Null).await.to_string();
        assert!(page.contains("erased:") && !MARKERS.iter().any(|it| page.contains(it)), "{page}");
    }
    let erasure = until_state(&scenario.admin, &erasure, "hidden").await;
    assert_eq!(erasure["counts"], json!({"conversations": 6, "messages": 7}));
    scenario.assert_hidden().await;
    assert_purged(&mesh, &scenario, &erasure).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_user_cannot_be_added_while_their_erasure_waits_for_a_region() {
    let mesh = Mesh::in_world(&small_world());
    let (user, admin) = users(&mesh);
    let id = group(&admin, json!({"name": "again", "members": [USER]})).await;
    send(&user, &id, "1", json!({"body": TEXT})).await;
    eventually("the group in the inbox", || async {
        user.get("/v1/inbox").await.to_string().contains(&id).then_some(())
    })
    .await;
    // The erasure cannot count while a region is away.
    mesh.run_ok(&["region", "kill", AP]);
    let erasure = request(&admin, json!({"user_id": USER})).await;
    let view = format!("/v1/groups/{id}");
    let is_removed =
        || async { (!admin.get(&view).await["members"].to_string().contains(USER)).then_some(()) };
    eventually("the removal", is_removed).await;
    assert_eq!(admin.try_change_members(&id, json!({"add": [USER]})).await, "forbidden");
    mesh.run_ok(&["region", "restore", AP]);
    let erasure = until_state(&admin, &erasure, "hidden").await;
    assert_eq!(erasure["counts"], json!({"conversations": 1, "messages": 1}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_mesh_that_starts_from_a_backup_erases_again_before_it_serves() {
    let (mut mesh, mut scenario) = planted().await;
    let doomed = group(&scenario.admin, json!({"name": GROUP_MARKERS[0], "members": []})).await;
    let backup = tempfile::tempdir().unwrap();
    mesh.stop();
    mesh.regions().iter().for_each(|region| copy(&mesh.dir().join(region), backup.path()));
    mesh.start();
    (scenario.user, scenario.admin) = users(&mesh);
    let newer = group(&scenario.admin, json!({"name": "newer", "members": ["newcomer"]})).await;
    for id in [&doomed, &newer] {
        request(&scenario.admin, json!({"conversation_id": id})).await;
    }
    request(&scenario.admin, json!({"user_id": "newcomer"})).await;
    let erasure = scenario.erase().await;
    mesh.stop();
    for region in mesh.regions() {
        let (current, old) = (mesh.dir().join(&region), backup.path().join(&region));
        copy(&current.join("ledger"), &old);
        std::fs::remove_dir_all(current).unwrap();
        copy(&old, mesh.dir());
    }
    markers::assert_present(mesh.dir(), MARKERS);

    mesh.start();
    (scenario.user, scenario.admin) = users(&mesh);
    scenario.assert_hidden().await;
    let view = scenario.admin.request("GET", &format!("/v1/groups/{doomed}"), Value::Null).await;
    assert_eq!(view.code(), "not_found");
    let newcomer = User::new(&mesh, EU, "demo", "newcomer");
    assert_eq!(newcomer.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
    assert_eq!(show(&scenario.admin, &erasure).await["requested_ms"], erasure["requested_ms"]);
    assert_purged(&mesh, &scenario, &erasure).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_older_copy_of_one_region_does_not_undo_a_purge() {
    let (mut mesh, scenario) = planted().await;
    let (region, older) = (mesh.dir().join("us-east"), tempfile::tempdir().unwrap());
    mesh.stop();
    copy(&region, older.path());
    mesh.start();
    let erasure = scenario.erase().await;
    assert_purged(&mesh, &scenario, &erasure).await;
    mesh.stop();
    std::fs::remove_dir_all(&region).unwrap();
    copy(&older.path().join("us-east"), mesh.dir());
    // The sweeper removes the markers of posted files after a while.
    std::fs::remove_dir_all(region.join("services/media/due")).unwrap();

    mesh.start();
    markers::assert_absent(mesh.dir(), MARKERS, CONTROL);
    scenario.assert_hidden().await;
    assert_purged(&mesh, &scenario, &erasure).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_unreadable_ledger_fails_closed_and_a_lost_one_is_refilled() {
    let mesh = Mesh::in_world(&small_world());
    let (user, admin) = users(&mesh);
    let erasure = request(&admin, json!({"user_id": USER})).await;
    until_state(&admin, &erasure, "hidden").await;
    mesh.purge("global");
    mesh.run_ok(&["region", "kill", AP]);
    let ledger = mesh.dir().join(AP).join("ledger");
    let name = format!("{}.{}", erasure["erasure_id"].as_str().unwrap(), erasure["effective_ms"]);
    let entry = ledger.join(format!("demo/{name}.hidden"));
    let original = std::fs::read(&entry).unwrap();
    std::fs::remove_dir_all(&ledger).unwrap();
    std::fs::write(&ledger, "not a directory").unwrap();

    mesh.run_ok(&["region", "restore", AP]);
    let failures = r#"hearth_compliance_job_failures_total{job="erasure-ledger"}"#;
    eventually("retries of the ledger", || async {
        (mesh.counter(failures).await >= 4).then_some(())
    })
    .await;
    let [user, admin] = [user, admin].map(|it| User { edge: mesh.edge(AP), ..it });
    let response = http::request("GET", &admin.edge, "/v1/inbox", Some(&admin.token), "").await;
    assert_eq!(response.unwrap().code(), "home_unavailable");

    std::fs::remove_file(&ledger).unwrap();
    let refilled = eventually("the ledger entry", || async { std::fs::read(&entry).ok() }).await;
    assert_eq!(refilled, original);
    admin.request_ok("GET", "/v1/inbox", Value::Null).await;
    assert_eq!(user.request("GET", "/v1/inbox", Value::Null).await.code(), "erased");
}
