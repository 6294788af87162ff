//! External ids, the list of conversations, `meta` and freezes.

mod faults;
mod freezes;

use std::collections::BTreeSet;

use futures_util::future::join_all;
use hearth_stories::eventually;
use hearth_stories::media::fetch;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{User, text};
use serde_json::{Value, json};

use super::{app, app_of, start, user};

/// A parser would change the order, the spaces and the numbers.
const META: &str = r#"{"z": 123456789012345678901234567890,"a":1.50}"#;

fn order(external_id: &str) -> Value {
    json!({"name": "order", "members": ["ann", "bob"], "external_id": external_id})
}

async fn find(app: &User, external_id: &str) -> Value {
    app.get(&format!("/v1/conversations?external_id={external_id}")).await["conversations"].take()
}

async fn freeze(app: &User, id: &str, frozen: bool) {
    let group =
        app.request_ok("PATCH", &format!("/v1/groups/{id}"), json!({"frozen": frozen})).await;
    assert_eq!(group["frozen"], frozen);
}

/// Sends a request and returns the response body, without parsing either.
async fn raw(user: &User, acting: Option<&str>, method: &str, path: &str, body: &str) -> String {
    let authorization = format!("Bearer {}", user.token);
    let mut headers = vec![("authorization", authorization.as_str())];
    headers.extend(acting.map(|name| ("hearth-user", name)));
    let url = json!(format!("{}{path}", user.edge));
    String::from_utf8(fetch(method, &url, &headers, body.as_bytes()).await.body().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_creates_finds_describes_and_freezes_its_groups() {
    let mesh = start("three-regions", "");
    tokio::join!(
        Box::pin(concurrent_creations_give_one_group(&mesh)),
        Box::pin(a_rejected_request_reserves_nothing(&mesh)),
        Box::pin(non_members_find_nothing(&mesh)),
        Box::pin(meta_is_returned_unchanged(&mesh)),
        Box::pin(the_list_has_each_conversation_once(&mesh)),
        Box::pin(freezes::only_the_application_changes_a_frozen_group(&mesh)),
        Box::pin(freezes::a_succession_follows_the_freeze(&mesh)),
        Box::pin(freezes::a_deleted_bot_leaves_after_the_freeze(&mesh)),
    );
}

async fn concurrent_creations_give_one_group(mesh: &Mesh) {
    let variants = [("kind", "channel"), ("encryption", "mls"), ("durability", "region")];
    for (external_id, differs) in [("same", false), ("different", true)] {
        let mut requests = Vec::new();
        for region in mesh.regions() {
            for (field, value) in variants {
                let (app, mut body) = (app(mesh).in_region(mesh, &region), order(external_id));
                body["name"] = json!(format!("{region} {field}"));
                if differs {
                    body[field] = json!(value);
                    body["home_region"] = json!(region);
                }
                requests.push(async move {
                    (app.request("POST", "/v1/groups", body.clone()).await, body)
                });
            }
        }
        let mut responses = join_all(requests).await;
        responses.sort_by_key(|(response, _)| response.status);
        let (created, request) = responses.pop().unwrap();
        assert_eq!(created.status, 201, "{created:?}");
        for (field, value) in request.as_object().unwrap() {
            assert!(field == "members" || created.body[field] == *value, "{field}: {created:?}");
        }
        let id = &created.body["conversation_id"];
        for (response, _) in responses {
            assert_eq!((response.status, &response.body["conversation_id"]), (200, id));
        }
        assert_eq!(find(&app(mesh), external_id).await[0]["conversation_id"], *id);
        assert_eq!(find(&app(mesh), &external_id.to_uppercase()).await, json!([]));
        assert_eq!(find(&app_of(mesh, "other"), external_id).await, json!([]));
    }
}

async fn a_rejected_request_reserves_nothing(mesh: &Mesh) {
    let app = app(mesh);
    for (field, value, code) in [
        ("name", json!(""), "bad_request"),
        ("meta", json!([]), "bad_request"),
        ("meta", json!({"a": "x".repeat(4_089)}), "too_large"),
        ("external_id", json!(""), "bad_request"),
        ("external_id", json!("x".repeat(257)), "too_large"),
    ] {
        let mut body = json!({"name": "n", "kind": "channel", "external_id": "valid"});
        body[field] = value;
        assert_eq!(app.code("POST", "/v1/groups", body).await, code, "{field}");
    }
    for user in [user(mesh, "cem"), app.acting_as("cem")] {
        for body in [order("valid"), json!({"name": "n", "meta": {}})] {
            assert_eq!(user.code("POST", "/v1/groups", body).await, "forbidden");
        }
        assert_eq!(user.code("GET", "/v1/conversations", Value::Null).await, "forbidden");
    }
    assert_eq!(app.status("POST", "/v1/groups", order("valid")).await, 201);
}

async fn non_members_find_nothing(mesh: &Mesh) {
    let (app, bob) = (app(mesh), user(mesh, "bob"));
    let id = app.create_group(order("private")).await;
    let ack = bob.send_as(&id, "first", "hello").await;
    app.send(&id, "missed").await;
    bob.until_joined(&id).await;
    app.change_members(&id, json!({"remove": ["bob"]})).await;
    assert_eq!(bob.send_as(&id, "first", "hello").await.body["seq"], ack.body["seq"]);
    for outsider in [&bob, &user(mesh, "eve")] {
        assert_eq!(outsider.try_send(&id).await, "not_found");
        for (method, path) in [
            ("GET", "groups/ID"),
            ("POST", "groups/ID/join"),
            ("POST", "groups/ID/leave"),
            ("GET", "groups/ID/invites"),
            ("GET", "conversations/ID/messages?at_least_ver=5"),
            ("GET", "conversations/ID/receipts"),
            ("GET", "conversations/ID/hooks"),
            ("PUT", "conversations/ID/pins/1"),
        ] {
            let path = format!("/v1/{}", path.replace("ID", &id));
            assert_eq!(outsider.code(method, &path, Value::Null).await, "not_found", "{path}");
        }
    }
    for patch in [json!({"frozen": true}), json!({"meta": {}, "auto_join": false})] {
        let code = app_of(mesh, "other").code("PATCH", &format!("/v1/groups/{id}"), patch).await;
        assert_eq!(code, "not_found");
    }
    // A former member can still fetch the rest of their membership.
    let mut socket = bob.connect().await;
    let payload = json!({"after": {&id: 1}, "ended": [id]});
    socket.send(json!({"type": "sync", "payload": payload})).await.unwrap();
    socket.next_where("the missed message", |frame| frame["payload"]["body"] == "missed").await;
}

async fn meta_is_returned_unchanged(mesh: &Mesh) {
    let (app, dan) = (app(mesh), user(mesh, "dan"));
    let mut socket = dan.connect().await;
    let body = json!({"name": "n", "members": ["dan"], "external_id": "m", "meta": {"old": 1}});
    let id = app.create_group(body).await;
    assert_eq!(socket.next_of("conversation.joined").await["payload"]["external_id"], "m");
    let (group, patch) = (format!("/v1/groups/{id}"), format!(r#"{{"meta":{META}}}"#));
    for (path, acting) in [(group.as_str(), None), ("/v1/users/me", Some("dan"))] {
        assert!(raw(&app, acting, "PATCH", path, &patch).await.contains(META));
        assert_eq!(dan.code("PATCH", path, json!({"meta": {}})).await, "forbidden");
    }
    socket
        .next_where("the update", |frame| {
            frame["type"] == "conversation.updated" && frame["payload"]["meta"]["a"] == 1.5
        })
        .await;
    for path in [&group, "/v1/inbox", "/v1/users/me", "/v1/users/dan"] {
        eventually(path, || async {
            raw(&dan, None, "GET", path, "").await.contains(META).then_some(())
        })
        .await;
    }
    assert_eq!(dan.get("/v1/inbox").await["conversations"][0]["external_id"], "m");
}

async fn the_list_has_each_conversation_once(mesh: &Mesh) {
    let app = app_of(mesh, "other").in_region(mesh, "us-east");
    let ann = app.acting_as("ann");
    let regional = json!({"name": "n", "durability": "region", "home_region": "eu-west"});
    let ids = tokio::join!(
        app.create_group(order("listed")),
        app.create_group(regional.clone()),
        app.create_group(regional),
        ann.create("channel", &[]),
        ann.direct("bob"),
    );
    let ids = BTreeSet::from(<[String; 5]>::from(ids));
    let all = eventually("the list", || async {
        Some(app.list("/v1/conversations?limit=100", "conversations").await)
            .filter(|all| all.len() >= ids.len())
    })
    .await;
    assert_eq!(all.len(), ids.len());
    assert_eq!(BTreeSet::from_iter(all.iter().map(|it| text(&it["conversation_id"]))), ids);
    assert!(all.contains(&find(&app, "listed").await[0]));
    assert_eq!(app.list("/v1/conversations?limit=1", "conversations").await, all);
    let cursor = text(&app.get("/v1/conversations?limit=1").await["next"]);
    for invalid in [&cursor[4..], "AAAA", "!"] {
        let path = format!("/v1/conversations?cursor={invalid}");
        assert_eq!(app.code("GET", &path, Value::Null).await, "bad_request");
    }
    let path = format!("/v1/conversations?cursor={cursor}");
    assert_eq!(app_of(mesh, "demo").code("GET", &path, Value::Null).await, "bad_request");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn an_inbox_page_with_much_meta_is_shortened() {
    let mesh = start("one-region", "");
    let (app, ann) = (app(&mesh), user(&mesh, "ann"));
    for n in 0..200 {
        let mut body = order(&format!("{n:0256}"));
        body["name"] = json!("n".repeat(256));
        body["meta"] = json!({"a": "x".repeat(4_088)});
        app.send(&app.create_group(body).await, &"🍵".repeat(120)).await;
    }
    let rows = eventually("all rows", || async {
        Some(ann.list("/v1/inbox?limit=200", "conversations").await).filter(|it| it.len() == 200)
    })
    .await;
    assert_eq!(BTreeSet::from_iter(rows.iter().map(|it| text(&it["conversation_id"]))).len(), 200);
    assert!(ann.get("/v1/inbox?limit=200").await["next"].is_string());
}
