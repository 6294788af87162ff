//! Who can use an invite link, and for how long.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};
use serde_json::{Value, json};

use super::users;
use crate::text;

const NONE: Value = Value::Null;

pub(super) async fn a_removed_member_needs_a_new_link(mesh: &Mesh) {
    let [host, guest, other] = users(mesh, ["host", "guest", "other"]);
    let group = host.create("group", &[]).await;
    let link = host.invite(&group).await;
    assert_eq!(guest.join(&link).await, "ok");
    guest.request_ok("POST", &format!("/v1/groups/{group}/leave"), NONE).await;
    assert_eq!(guest.join(&link).await, "ok", "a user who left can return");
    host.try_change_members(&group, json!({"remove": ["guest"]})).await;
    assert_eq!(guest.join(&link).await, "forbidden");
    assert_eq!(other.join(&link).await, "ok");
    assert_eq!(guest.join(&host.invite(&group).await).await, "ok");
}

pub(super) async fn a_link_stops_with_its_creators_role(mesh: &Mesh) {
    let [chief, deputy, late] = users(mesh, ["chief", "deputy", "late"]);
    let group = chief.create("group", &["deputy"]).await;
    chief.try_change_members(&group, json!({"roles": {"deputy": "admin"}})).await;
    let link = deputy.invite(&group).await;
    chief.try_change_members(&group, json!({"roles": {"deputy": "member"}})).await;
    assert_eq!(late.join(&link).await, "not_found");
    for (policy, code) in [("link", "ok"), ("invite", "not_found")] {
        chief
            .request_ok("PATCH", &format!("/v1/groups/{group}"), json!({"join_policy": policy}))
            .await;
        assert_eq!(late.code("GET", &link, NONE).await, code);
    }
}

pub(super) async fn a_link_stops_with_its_creators_account(mesh: &Mesh) {
    let [keeper, sam, visitor] = users(mesh, ["keeper", "sam", "visitor"]);
    let token = mesh.token_with_roles("demo", "root", &["tenant_admin"]);
    let root = User::with_token(visitor.edge.clone(), token).retrying(Retry::RateLimited);
    let created = root.request_ok("POST", "/v1/bots", json!({"name": "bot"})).await;
    let bot = User::with_token(visitor.edge.clone(), text(&created["token"]))
        .retrying(Retry::RateLimited);
    let bot_id = text(&created["user_id"]);
    let group = keeper.create("group", &["sam", &bot_id]).await;
    keeper
        .request_ok("PATCH", &format!("/v1/groups/{group}"), json!({"join_policy": "link"}))
        .await;
    let (by_sam, by_bot) = (sam.invite(&group).await, bot.invite(&group).await);

    let suspension = "/v1/moderation/suspensions/sam";
    root.request_ok("PUT", suspension, json!({"reason": "spam"})).await;
    root.request_ok("DELETE", &format!("/v1/bots/{bot_id}"), NONE).await;
    assert_eq!([visitor.join(&by_sam).await, visitor.join(&by_bot).await], ["not_found"; 2]);
    let listed = keeper.get(&format!("/v1/groups/{group}/invites")).await;
    let [link] = &listed["invites"].as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!((&link["invited_by"], &link["paused"]), (&json!("sam"), &json!(true)));
    root.request_ok("DELETE", suspension, NONE).await;
    assert_eq!(visitor.join(&by_sam).await, "ok");
}

pub(super) async fn links_can_be_previewed_listed_and_revoked(mesh: &Mesh) {
    let [maker, joiner] = users(mesh, ["maker", "joiner"]);
    let group = maker.create("group", &[]).await;
    let (link, invites) = (maker.invite(&group).await, format!("/v1/groups/{group}/invites"));
    let preview = json!({"name": "tea", "member_count": 1, "invited_by": "maker"});
    assert_eq!(joiner.get(&link).await, preview);
    let foreign = User::with_token(mesh.edge("eu-west"), mesh.tenant_token("demo-eu", "maker"))
        .retrying(Retry::RateLimited);
    assert_eq!(foreign.code("GET", &link, NONE).await, "not_found");
    assert_eq!(joiner.code("GET", &invites, NONE).await, "not_a_member");
    assert_eq!(joiner.join(&link).await, "ok");
    assert_eq!(joiner.code("GET", &invites, NONE).await, "forbidden");

    let listed = maker.get(&invites).await["invites"][0].clone();
    assert_eq!((&listed["invited_by"], &listed["uses"]), (&json!("maker"), &json!(1)));
    let by_id = format!("{invites}/{}", text(&listed["invite_id"]));
    assert_eq!(joiner.code("DELETE", &by_id, NONE).await, "forbidden");
    maker.request_ok("DELETE", &by_id, NONE).await;
    assert_eq!(joiner.code("GET", &link, NONE).await, "not_found");
    assert_eq!(maker.get(&invites).await, json!({"invites": []}));
}
