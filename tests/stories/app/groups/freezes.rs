//! The requests that a freeze rejects and allows.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{User, text};
use serde_json::{Value, json};

use super::{app, freeze, user};

pub(super) async fn only_the_application_changes_a_frozen_group(mesh: &Mesh) {
    let (app, fay, gus) = (app(mesh), user(mesh, "fay"), user(mesh, "gus"));
    let staff = User::with_roles(mesh, "demo", "staff", &["tenant_admin"]);
    let id =
        fay.create_group(json!({"name": "n", "members": ["bob"], "join_policy": "open"})).await;
    let (group, conversation) = (format!("/v1/groups/{id}"), format!("/v1/conversations/{id}"));
    let (hooks, link) = (format!("{conversation}/hooks"), fay.invite(&id).await);
    let hook = text(&fay.request_ok("POST", &hooks, json!({"name": "ci"})).await["url"]);
    let hook = hook[hook.find("/v1/").unwrap()..].to_owned();
    fay.send_as(&id, "promise", "I will refund it").await;
    freeze(&app, &id, true).await;

    let message = format!("{conversation}/messages/1");
    for (by, method, path, body) in [
        (&fay, "PATCH", message.clone(), json!({"client_msg_id": "e", "body": "no"})),
        (&fay, "DELETE", message.clone(), Value::Null),
        (&fay, "PUT", format!("{message}/reactions/%F0%9F%91%8D"), Value::Null),
        (&fay, "PUT", format!("{conversation}/pins/1"), Value::Null),
        (&fay, "PATCH", group.clone(), json!({"name": "other"})),
        (&fay, "PATCH", group.clone(), json!({"frozen": false})),
        (&fay, "POST", format!("{group}/leave"), Value::Null),
        (&fay, "POST", format!("{group}/members"), json!({"remove": ["fay"]})),
        (&fay, "PUT", format!("{group}/bans/bob"), json!({"kind": "mute"})),
        (&fay, "POST", format!("{group}/invites"), json!({})),
        (&fay, "DELETE", link.clone(), Value::Null),
        (&fay, "POST", hooks.clone(), json!({"name": "more"})),
        (&fay, "POST", hook, json!({"text": "built"})),
        (&gus, "POST", link.clone(), Value::Null),
        (&gus, "POST", format!("{group}/join"), Value::Null),
        (&staff, "POST", format!("{group}/members"), json!({"add": ["gus"]})),
        (&staff, "PATCH", group.clone(), json!({"frozen": false, "auto_join": true})),
    ] {
        assert_eq!(by.code(method, &path, body).await, "forbidden", "{method} {path}");
    }
    assert_eq!(app.acting_as("fay").try_send(&id).await, "forbidden");
    assert_eq!(fay.get(&format!("{group}/permissions")).await["may_post"], false);

    assert_eq!(fay.send_as(&id, "promise", "I will refund it").await.body["seq"], 1);
    assert_eq!(app.send(&id, "under review").await, 2);
    fay.send_receipt("fay", &id, "read", 2).await;
    assert_eq!(fay.get(&format!("{group}/invites")).await["invites"][0]["uses"], 0);
    assert_eq!(fay.get(&hooks).await["hooks"][0]["name"], "ci");
    assert_eq!(fay.get("/v1/inbox").await["conversations"][0]["frozen"], true);
    freeze(&app, &id, false).await;
    assert_eq!(gus.join(&link).await, "ok");
}

pub(super) async fn a_succession_follows_the_freeze(mesh: &Mesh) {
    let (app, ida) = (app(mesh), user(mesh, "ida"));
    let (frozen, control) = tokio::join!(ida.group(&["bob"]), ida.group(&["bob"]));
    let is_inherited = async |id: &str| {
        app.get(&format!("/v1/groups/{id}")).await["members"][0]["role"] == "owner"
    };
    freeze(&app, &frozen, true).await;
    app.request_ok("PUT", "/v1/moderation/suspensions/ida", json!({"reason": "fraud"})).await;
    eventually("a succession", || async { is_inherited(&control).await.then_some(()) }).await;
    assert!(!is_inherited(&frozen).await);
    freeze(&app, &frozen, false).await;
    eventually("the delayed succession", || async { is_inherited(&frozen).await.then_some(()) })
        .await;
}

pub(super) async fn a_deleted_bot_leaves_after_the_freeze(mesh: &Mesh) {
    let app = app(mesh);
    let create =
        async || text(&app.request_ok("POST", "/v1/bots", json!({"name": "b"})).await["user_id"]);
    let mut bots = [create().await, create().await];
    bots.sort();
    let [kept, deleted] = bots;
    let body = json!({"name": "n", "kind": "channel", "members": ["ann", kept, deleted]});
    let id = app.create_group(body).await;
    let members = async || app.get(&format!("/v1/groups/{id}")).await["members"].to_string();
    freeze(&app, &id, true).await;
    assert_eq!(app.status("DELETE", &format!("/v1/bots/{deleted}"), Value::Null).await, 204);
    assert!(members().await.contains(&deleted));
    freeze(&app, &id, false).await;
    eventually("its departure", || async { (!members().await.contains(&deleted)).then_some(()) })
        .await;
    assert!(members().await.contains(&kept));
}
