//! The succession of owners, and the rights of tenant admins.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};
use serde_json::{Value, json};

use super::users;
use crate::text;

const NONE: Value = Value::Null;

pub(super) fn tenant_admin(mesh: &Mesh, name: &str) -> User {
    User::with_roles(mesh, "demo", name, &["tenant_admin"]).retrying(Retry::RateLimited)
}

async fn owners(reader: &User, group: &str) -> Vec<String> {
    let view = reader.get(&format!("/v1/groups/{group}")).await;
    let members = view["members"].as_array().unwrap().iter();
    members.filter(|it| it["role"] == "owner").map(|it| text(&it["user_id"])).collect()
}

async fn suspend(admin: &User, user: &str) {
    let path = format!("/v1/moderation/suspensions/{user}");
    admin.request_ok("PUT", &path, json!({"reason": "spam"})).await;
}

pub(super) async fn bots_and_restricted_users_do_not_inherit(mesh: &Mesh) {
    let ([ann, zoe], root) = (users(mesh, ["ann", "zoe"]), tenant_admin(mesh, "root"));
    let bot = root.request_ok("POST", "/v1/bots", json!({"name": "bot"})).await;
    let group = ann.group(&[&text(&bot["user_id"]), "muted", "spammer", "zoe"]).await;
    let path = format!("/v1/groups/{group}");
    ann.request_ok("PUT", &format!("{path}/bans/muted"), json!({"kind": "mute"})).await;
    suspend(&root, "spammer").await;
    ann.request_ok("POST", &format!("{path}/leave"), NONE).await;
    assert_eq!(owners(&zoe, &group).await, ["zoe"]);
    root.change_members(&group, json!({"remove": ["zoe"]})).await;
    assert!(owners(&root, &group).await.is_empty());
    root.change_members(&group, json!({"add": ["ann"], "roles": {"ann": "owner"}})).await;
    ann.change_members(&group, json!({"remove": [bot["user_id"]]})).await;
}

pub(super) async fn a_deleted_bot_leaves_its_groups(mesh: &Mesh) {
    let ([bob], root) = (users(mesh, ["bob"]), tenant_admin(mesh, "root"));
    let created = root.request_ok("POST", "/v1/bots", json!({"name": "bot"})).await;
    let group = User::with_token(bob.edge.clone(), text(&created["token"])).group(&["bob"]).await;
    root.delete(&format!("/v1/bots/{}", text(&created["user_id"]))).await;
    assert_eq!(owners(&bob, &group).await, ["bob"]);
}

pub(super) async fn the_bot_of_a_suspended_creator_gets_a_co_owner(mesh: &Mesh) {
    let ([joe], maker) = (users(mesh, ["joe"]), tenant_admin(mesh, "maker"));
    let bot = maker.request_ok("POST", "/v1/bots", json!({"name": "bot"})).await;
    let group = User::with_token(joe.edge.clone(), text(&bot["token"])).group(&["joe"]).await;
    suspend(&tenant_admin(mesh, "root"), "maker").await;
    eventually("a second owner", || async {
        (owners(&joe, &group).await.len() == 2).then_some(())
    })
    .await;
}

pub(super) async fn a_suspended_owner_gets_a_co_owner(mesh: &Mesh) {
    let [cat, dan] = users(mesh, ["cat", "dan"]);
    let group = cat.group(&["dan", "ida"]).await;
    suspend(&tenant_admin(mesh, "root"), "cat").await;
    eventually("a second owner", || async {
        (owners(&dan, &group).await == ["cat", "dan"]).then_some(())
    })
    .await;
    dan.change_members(&group, json!({"roles": {"dan": "member"}})).await;
    assert_eq!(owners(&dan, &group).await, ["cat", "ida"]);
}

pub(super) async fn a_succession_survives_an_outage_and_a_restart(mesh: &mut Mesh) {
    let [founder] = users(mesh, ["founder"]);
    let request = json!({"name": "g", "members": ["heir"], "home_region": "ap-south", "durability": "region"});
    let group = founder.create_group(request).await;
    founder.until_joined(&group).await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    suspend(&tenant_admin(mesh, "root"), "founder").await;
    mesh.kill_9();
    mesh.start();
    let root = tenant_admin(mesh, "root");
    eventually("a second owner", || async {
        (owners(&root, &group).await == ["founder", "heir"]).then_some(())
    })
    .await;
}

pub(super) async fn an_erased_owners_channel_awaits_a_tenant_admin(mesh: &Mesh) {
    let ([eve, fay], root) = (users(mesh, ["eve", "fay"]), tenant_admin(mesh, "root"));
    let channel = eve.create("channel", &["deputy", "fay"]).await;
    eve.change_members(&channel, json!({"roles": {"deputy": "admin"}})).await;
    assert_eq!(owners(&root, &channel).await, ["eve"]);
    suspend(&root, "deputy").await;
    root.start_job("erasure", json!({"user_id": "eve"})).await;
    eventually("no owner", || async { owners(&root, &channel).await.is_empty().then_some(()) })
        .await;
    root.change_members(&channel, json!({"roles": {"fay": "owner"}})).await;
    assert_eq!(fay.try_send(&channel).await, "ok");
}

pub(super) async fn a_tenant_admin_manages_members_but_reads_only_as_one(mesh: &Mesh) {
    let [gil] = users(mesh, ["gil"]);
    let [root, outsider] = ["root", "outsider"].map(|name| tenant_admin(mesh, name));
    let (group, direct) = (gil.group(&["hal"]).await, gil.direct("hal").await);
    let (base, join) = (format!("/v1/conversations/{group}"), json!({"add": ["root"]}));
    outsider.change_members(&group, json!({"roles": {"hal": "admin"}})).await;
    let erasure = root.start_job("erasure", json!({"user_id": "outsider"})).await;

    let moderator = User::with_roles(mesh, "demo", "mod", &["moderator", "compliance"]);
    assert_eq!(moderator.try_change_members(&group, join.clone()).await, "not_a_member");
    assert_eq!(root.try_change_members(&direct, join.clone()).await, "not_found");
    assert_eq!(root.code("GET", &format!("/v1/groups/{direct}"), NONE).await, "not_found");
    for route in ["messages", "changes?after_ver=0", "receipts", "hooks"] {
        assert_eq!(root.code("GET", &format!("{base}/{route}"), NONE).await, "not_a_member");
    }
    assert_eq!(root.try_send(&group).await, "not_a_member");
    root.change_members(&group, join).await;
    root.get(&format!("{base}/messages")).await;

    let audit = root.get("/v1/moderation/audit").await;
    let entries = audit["entries"].as_array().unwrap().iter();
    let about_group = entries.filter(|it| it["detail"]["conversation_id"] == group);
    assert_eq!(
        about_group.map(|it| text(&it["action"])).collect::<Vec<_>>(),
        ["group.administer"; 2]
    );
    root.until_job(&erasure, "hidden").await;
    let changes = gil.get(&format!("{base}/changes?after_ver=0")).await.to_string();
    assert!(changes.contains("erased:") && !changes.contains("outsider"), "{changes}");
}

pub(super) async fn a_tenant_admin_has_no_rights_in_another_tenant(mesh: &Mesh) {
    let [host] = users(mesh, ["host"]);
    let group = host.create("group", &[]).await;
    let foreign = User::with_roles(mesh, "demo-eu", "host", &["tenant_admin"]);
    assert_eq!(foreign.code("GET", &format!("/v1/groups/{group}"), NONE).await, "not_found");
    assert_eq!(foreign.try_change_members(&group, json!({"remove": ["host"]})).await, "not_found");
}
