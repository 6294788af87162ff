//! The rights of `app:` that the model-based test does not cover.

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hearth_stories::backups::Backups;
use hearth_stories::e2ee::Online;
use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{User, text};
use serde_json::Value::Null;
use serde_json::json;

use super::{acting, app, app_of, start, user};

#[tokio::test]
async fn the_backend_manages_its_tenant_and_acts_as_its_users() {
    let mesh = start("one-region", "");
    tokio::join!(
        it_is_never_a_member_or_a_target(&mesh).boxed_local(),
        it_takes_part_in_threads_without_any_state(&mesh).boxed_local(),
        what_it_creates_outlasts_its_token(&mesh).boxed_local(),
        it_manages_an_encrypted_group_from_outside(&mesh).boxed_local(),
        a_suspended_member_does_not_inherit_from_a_banned_owner(&mesh).boxed_local(),
        acting::the_header_is_validated(&mesh).boxed_local(),
        acting::acting_is_independent_of_the_users_tokens(&mesh).boxed_local(),
        acting::reads_and_acts_are_audited_once(&mesh).boxed_local(),
    );
}

async fn it_is_never_a_member_or_a_target(mesh: &Mesh) {
    let (app, root) = (app(mesh), User::with_roles(mesh, "demo", "root", &["tenant_admin"]));
    let group = root.group(&[]).await;
    for (method, path, body) in [
        ("PUT", "/v1/blocks/app:".to_owned(), Null),
        ("POST", "/v1/groups".to_owned(), json!({"name": "x", "members": ["app:"]})),
        ("POST", format!("/v1/groups/{group}/members"), json!({"add": ["app:"]})),
        ("POST", format!("/v1/groups/{group}/members"), json!({"add": ["app:x"]})),
        ("PUT", format!("/v1/groups/{group}/bans/app:"), json!({"kind": "ban"})),
        ("PUT", "/v1/moderation/suspensions/app:".to_owned(), json!({"reason": "x"})),
        ("POST", "/v1/conversations".to_owned(), json!({"kind": "direct", "user_id": "app:"})),
        ("POST", "/v1/erasures".to_owned(), json!({"user_id": "app:"})),
    ] {
        for caller in [&root, &app] {
            assert_eq!(caller.code(method, &path, body.clone()).await, "bad_request", "{path}");
        }
    }
    assert_eq!(app.code("DELETE", "/v1/users/me", Null).await, "bad_request");
    assert_eq!(app.code("GET", "/v1/audit", Null).await, "forbidden");
}

async fn it_takes_part_in_threads_without_any_state(mesh: &Mesh) {
    let (app, tom) = (app(mesh), user(mesh, "tom"));
    let group = app.group(&["tom"]).await;
    let path = format!("/v1/conversations/{group}");
    app.send(&group, "Your order has shipped").await;
    tom.send_fields(&group, json!({"body": "when?", "thread": 1, "mentions": ["app:"]})).await;
    app.send_fields(&group, json!({"body": "today", "thread": 1})).await;
    let thread = app.get(&format!("{path}/threads/1/messages")).await;
    assert_eq!(thread["messages"][2]["sender"], "app:");
    assert_eq!(thread["messages"][2]["bot"], true);
    eventually("an unread reply", || async {
        (tom.get("/v1/threads").await["threads"][0]["unread"] == 1).then_some(())
    })
    .await;

    app.request_ok("POST", &format!("{path}/receipts"), json!({"kind": "read", "seq": 3})).await;
    assert_eq!(app.get(&format!("{path}/receipts")).await["members"].as_array().unwrap().len(), 1);
    assert_eq!(app.code("PUT", &format!("{path}/threads/1/follow"), Null).await, "bad_request");
    for (list, field) in
        [("inbox", "conversations"), ("threads", "threads"), ("mentions", "mentions")]
    {
        assert_eq!(app.get(&format!("/v1/{list}")).await[field], json!([]));
    }
}

async fn what_it_creates_outlasts_its_token(mesh: &Mesh) {
    let app = app(mesh);
    let request = json!({"url": "http://127.0.0.1:9/events", "events": ["user.erased"]});
    let subscription = app.request_ok("POST", "/v1/subscriptions", request).await;
    assert_eq!(subscription["expires_at_ms"], Null);
    let bot = app.request_ok("POST", "/v1/bots", json!({"name": "Assistant"})).await;
    let group = app.group(&[&text(&bot["user_id"])]).await;
    User::with_token(app.edge.clone(), text(&bot["token"])).send(&group, "hello").await;
    let avatar = app.set_avatar(&group, b"logo").await;
    let guest = user(mesh, "guest");
    assert_eq!(guest.join(&app.invite(&group).await).await, "ok");
    eventually("the avatar", || async {
        (guest.metadata(&avatar).await.status == 200).then_some(())
    })
    .await;
}

async fn it_manages_an_encrypted_group_from_outside(mesh: &Mesh) {
    let app = app(mesh);
    let (doctor, patient) = (Online::new(mesh, "doctor").await, Online::new(mesh, "patient").await);
    let request = json!({"name": "visit", "members": ["doctor", "nurse"], "encryption": "mls"});
    let group = app.create_group(request).await;
    app.change_members(&group, json!({"add": ["patient"], "remove": ["nurse"]})).await;
    doctor.send(group.parse().unwrap(), "results").await;
    assert_eq!(patient.read(group.parse().unwrap()).await, ["results"]);

    assert_eq!(app.get(&format!("/v1/groups/{group}")).await["member_count"], 2);
    assert_eq!(app.try_send(&group).await, "forbidden");
    for read in ["messages", "changes", "mls"] {
        assert_eq!(
            app.code("GET", &format!("/v1/conversations/{group}/{read}"), Null).await,
            "forbidden"
        );
    }
}

async fn a_suspended_member_does_not_inherit_from_a_banned_owner(mesh: &Mesh) {
    let app = app(mesh);
    let path = format!("/v1/groups/{}", user(mesh, "owner").group(&["heir1", "heir2"]).await);
    app.request_ok("PUT", "/v1/moderation/suspensions/heir1", json!({"reason": "spam"})).await;
    app.request_ok("PUT", &format!("{path}/bans/owner"), json!({"kind": "ban"})).await;
    let members = app.get(&path).await["members"].take();
    assert_eq!([&members[0]["role"], &members[1]["role"]], ["member", "owner"]);
}

async fn concurrent_retries_create_one_group(mesh: &Mesh) {
    let request = json!({"name": "race", "members": [], "client_group_id": "race"});
    let apps = ["eu-west", "us-east", "ap-south"].map(|it| app(mesh).in_region(mesh, it));
    for callers in [apps.each_ref().map(|it| it.acting_as("bob")), apps] {
        let ids = join_all(callers.iter().map(|it| it.create_group(request.clone()))).await;
        assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn a_restore_keeps_the_backends_data_and_repeats_its_decisions() {
    let mut mesh = start("one-region", "");
    let before = app(&mesh);
    let group = before.group(&["ann", "banned", "left", "removed"]).await;
    let path = format!("/v1/groups/{group}");
    before.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Shop"})).await;
    before.send(&group, "paid").await;
    before.send(&group, "mistake").await;
    let backups = Backups::of(&mesh);
    before.unsend(&group, 2).await;
    before.change_members(&group, json!({"remove": ["removed"]})).await;
    before.request_ok("PUT", &format!("{path}/bans/banned"), json!({"kind": "ban"})).await;
    before.acting_as("left").request_ok("POST", &format!("{path}/leave"), Null).await;
    backups.restore(&mut mesh, "eu");
    mesh.start();

    let (app, ann) = (app(&mesh), user(&mesh, "ann"));
    ann.until_deleted(&group, 2).await;
    assert_eq!(ann.message(&group, 1).await["sender"], "app:");
    assert_eq!(ann.get("/v1/users/app:").await["display_name"], "Shop");
    let details = app.get(&path).await;
    assert_eq!(details["member_count"], 1);
    assert_eq!(details["members"][0]["role"], "member");
    assert_eq!(app.get(&format!("{path}/bans")).await["bans"][0]["user_id"], "banned");
    assert_eq!(app_of(&mesh, "other").code("GET", &path, Null).await, "not_found");
}

#[tokio::test]
#[ignore = "soak: app"]
async fn the_backend_keeps_its_rights_at_replicas_and_through_faults() {
    let mut mesh = start("three-regions", "");
    let request = json!({"name": "order", "members": ["ann"], "client_group_id": "1", "history_visibility": "joined"});
    Box::pin(concurrent_retries_create_one_group(&mesh)).await;
    let group = app(&mesh).create_group(request.clone()).await;
    assert_eq!(app(&mesh).in_region(&mesh, "ap-south").create_group(request).await, group);
    let encrypted =
        app(&mesh).create_group(json!({"name": "x", "members": [], "encryption": "mls"})).await;
    for step in ["start", "move", "takeover", "restart"] {
        match step {
            "start" => {}
            "move" => _ = mesh.run_ok(&["conversation", "move", &group, "--to", "ap-south"]),
            "takeover" => _ = mesh.run_ok(&["region", "kill", "ap-south"]),
            _ => {
                mesh.kill_9();
                mesh.start();
            }
        }
        let [app, other] =
            ["demo", "other"].map(|it| app_of(&mesh, it).in_region(&mesh, "us-east"));
        assert_eq!(app.send_as(&group, "notice", "paid").await.body["seq"], 1, "{step}");
        app.edit(&group, 1, step).await;
        let ack = app.acting_as("ann").send_fields(&group, json!({"body": "ok"})).await;
        // A replica serves a reader from their second request on.
        for _ in 0..5 {
            assert_eq!(app.history(&group, ack["ver"].as_u64().unwrap()).await[0]["body"], step);
            for (caller, id, code) in
                [(&other, &group, "not_found"), (&app, &encrypted, "forbidden")]
            {
                assert_eq!(
                    caller.code("GET", &format!("/v1/conversations/{id}/messages"), Null).await,
                    code
                );
            }
        }
    }
}
