//! The `Hearth-User` header, and the audit of the backend.

use std::sync::Arc;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::{User, text};
use serde_json::Value::Null;
use serde_json::{Value, json};
use wire::Subject;

use super::{app, app_of, start, user};

pub(super) async fn the_header_is_validated(mesh: &Mesh) {
    let app = app(mesh);
    let (edges, token) =
        (client::fixed(vec![app.edge.clone()]), client::fixed_token(app.token.clone()));
    let sdk = client::Http::new(&client::Options::new(Arc::new(net::OsNet), edges, token));
    let me = sdk.acting_as(&"zoë +100%".parse().unwrap()).me().await.unwrap();
    assert_eq!(json!(me)["user_id"], "zoë +100%");
    assert!(me.roles.is_empty());

    for (code, ids) in [
        ("forbidden", ["app:", "app%3Ax", "bot:1", "hook:1", "erased:", "all:"]),
        ("bad_request", ["", "%", "%zz", "%ff", "%00", &"x".repeat(129)]),
    ] {
        for id in ids {
            assert_eq!(app.acting_as(id).code("GET", "/v1/users/me", Null).await, code, "{id}");
        }
    }
    let root = User::with_roles(mesh, "demo", "root", &["tenant_admin"]);
    assert_eq!(root.acting_as("root").code("GET", "/v1/users/me", Null).await, "forbidden");
    for line in [
        "POST /v1/ws/token",
        "GET /v1/poll",
        "GET /v1/events",
        "GET /v1/identity",
        "PUT /v1/devices/phone/key-packages",
        "POST /v1/key-packages/claim",
    ] {
        let (method, path) = line.split_once(' ').unwrap();
        for caller in [&app, &app.acting_as("ann")] {
            assert_eq!(caller.code(method, path, Null).await, "forbidden", "{line}");
        }
    }
    let bearer = format!("Bearer {}", app.token);
    let headers = [("authorization", bearer.as_str()), ("hearth-user", "ann")];
    assert_eq!(Socket::open_with(&app.edge, &headers).await.err().unwrap().status, 403);
}

pub(super) async fn acting_is_independent_of_the_users_tokens(mesh: &Mesh) {
    let app = app(mesh);
    let (ghost, group) = (app.acting_as("ghost"), app.group(&["ghost"]).await);
    app.request_ok("POST", "/v1/users/ghost/sign-out", Null).await;
    let message = ghost.message(&group, ghost.send(&group, "hi").await).await;
    assert_eq!([&message["sender"], &message["device_id"]], ["ghost", "app:"]);
    assert_ne!(message["bot"], true);
    let request = json!({"url": "http://127.0.0.1:9/events", "events": ["reaction"], "conversation_id": group});
    ghost.request_ok("POST", "/v1/subscriptions", request).await;
    assert_eq!(ghost.get("/v1/subscriptions").await["subscriptions"][0]["state"], "active");
    assert_eq!(ghost.get("/v1/devices").await["devices"], json!([]));

    for name in ["Spirit", "Phantom"] {
        let profile =
            ghost.request_ok("PATCH", "/v1/users/me", json!({"display_name": name})).await;
        assert_eq!(profile["display_name"], name);
    }

    // A sign-in would list the user before one who signs in later.
    let later = user(mesh, "ghostwriter");
    let listed = eventually("a sign-in", || async {
        let users = later.list("/v1/users?query=ghost", "users").await;
        Some(users).filter(|users| users.iter().any(|it| it["user_id"] == "ghostwriter"))
    });
    assert_eq!(listed.await.len(), 1);

    app.acting_as("late")
        .request_ok("PATCH", "/v1/users/me", json!({"display_name": "Zora"}))
        .await;
    let late = user(mesh, "late");
    eventually("the name that the backend set", || async {
        late.list("/v1/users?query=zora", "users").await.pop()
    })
    .await;
}

#[tokio::test]
async fn the_audit_entries_of_served_requests_survive_a_crash() {
    let mut mesh = start("one-region", "");
    let app = app(&mesh);
    let (group, as_ann) = (app.group(&["ann", "bob"]).await, app.acting_as("ann"));
    tokio::join!(app.history(&group, 0), as_ann.history(&group, 0));
    assert_eq!(app.acting_as("bob").try_send(&group).await, "ok");
    mesh.kill_9();
    mesh.start();
    let officer = User::with_roles(&mesh, "demo", "officer", &["compliance", "moderator"]);
    eventually("all entries", || async {
        let log = officer.get("/v1/audit").await.to_string();
        let has_act = |user: &str| {
            log.contains(&Subject::of(&"demo".parse().unwrap(), &user.parse().unwrap()).to_string())
        };
        (log.contains("app.read") && has_act("ann") && has_act("bob")).then_some(())
    })
    .await;
    assert_eq!(officer.get("/v1/moderation/audit").await["entries"], json!([]));
}

/// Uses the tenant `other`, whose audit log no other story writes to.
pub(super) async fn reads_and_acts_are_audited_once(mesh: &Mesh) {
    let (app, ann) = (app_of(mesh, "other"), User::new(mesh, "eu-west", "other", "ann"));
    let (mut groups, file) = (Vec::new(), ann.upload(b"invoice").await);
    for (body, files) in
        [("read", &[][..]), ("found", &[]), ("file", &[file.as_str()]), ("unseen", &[])]
    {
        let group = ann.group(&[]).await;
        ann.post(&group, body, files).await;
        groups.push(group);
    }
    let foreign = user(mesh, "stranger").group(&[]).await;
    user(mesh, "stranger").send(&foreign, "found abroad").await;
    for _ in 0..2 {
        app.history(&groups[0], 0).await;
        app.expect_hits("found", &["found"]).await;
        assert_eq!(app.download(&file).await.body(), "invoice");
        app.send(&groups[3], "notice").await;
        assert_eq!(app.status("GET", &format!("/v1/groups/{foreign}"), Null).await, 404);
        app.acting_as("ann").get("/v1/inbox").await;
    }
    app.acting_as("last").get("/v1/inbox").await;

    let subject = |user: &str| Subject::of(&"other".parse().unwrap(), &user.parse().unwrap());
    let mut expected: Vec<Value> =
        groups[..3].iter().map(|id| json!(["app.read", {"conversation_id": id}])).collect();
    expected.extend(["ann", "last"].map(|user| json!(["app.act", {"subject": subject(user)}])));
    let officer = User::with_roles(mesh, "other", "officer", &["compliance"]);
    let entries = eventually("the audit entries", || async {
        let mut entries = Vec::new();
        for entry in officer.get("/v1/audit").await["entries"].as_array()? {
            let line: Value = serde_json::from_str(&text(&entry["line"])).unwrap();
            entries.push(json!([line["action"], line["detail"]]));
        }
        Some(entries).filter(|entries| expected.iter().all(|it| entries.contains(it)))
    });
    assert_eq!(entries.await.len(), expected.len());

    // Signing the backend out revokes its token under every id.
    app.request_ok("POST", "/v1/users/me/sign-out", Null).await;
    assert_eq!(app.acting_as("ann").code("GET", "/v1/inbox", Null).await, "unauthenticated");
}
