//! The grace period of erasures, and their cancellation.

use hearth_stories::erasure::{group, request, send, show, until_state};
use hearth_stories::mesh::{Mesh, assert_fails, load_world};
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};

/// Starts a mesh whose erasures inherit this grace period from retention.
pub(super) fn mesh_with_grace(seconds: u32) -> Mesh {
    let grace = format!("retention_grace_s = {seconds}");
    Mesh::in_world(&load_world("one-region").replace("erasure_grace_s = 0", &grace))
}

pub(super) fn path(erasure: &Value) -> String {
    format!("/v1/erasures/{}", text(&erasure["erasure_id"]))
}

fn people(mesh: &Mesh) -> [User; 2] {
    let admin = User::with_roles(mesh, "demo", "dpo", &["tenant_admin", "compliance"]);
    [admin, User::with_roles(mesh, "demo", "zq-ann", &[])]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_destroys_nothing_during_its_grace_period_and_can_be_cancelled() {
    let mut mesh = mesh_with_grace(3_600);
    let [admin, ann] = people(&mesh);
    let id = group(&admin, json!({"name": "g", "members": ["zq-ann"]})).await;
    send(&ann, &id, "1", json!({"body": "kept"})).await;
    let hook = admin.request_ok("POST", &format!("/v1/conversations/{id}/hooks"), json!({})).await;
    let hook = text(&hook["url"]);
    let mut session = ann.connect().await;

    let of_ann = ann.request_ok("DELETE", "/v1/users/me", Value::Null).await;
    assert_eq!(of_ann["effective_ms"], of_ann["requested_ms"].as_u64().unwrap() + 3_600_000);
    assert_eq!(session.until_closed().await, Some(4003));
    assert_eq!(request(&admin, json!({"user_id": "zq-ann"})).await, of_ann);
    send(&admin, &id, "2", json!({"body": "hi", "mentions": ["zq-ann"]})).await;
    let of_group = request(&admin, json!({"conversation_id": id})).await;
    let write = json!({"conversation_id": id, "client_msg_id": "3", "body": "x"});
    assert_eq!(admin.code("POST", "/v1/messages", write.clone()).await, "forbidden");

    mesh.kill_9();
    mesh.start();
    let [admin, ann] = people(&mesh);
    assert_eq!(ann.code("DELETE", &path(&of_ann), Value::Null).await, "erased");
    assert_eq!(admin.code("POST", "/v1/messages", write.clone()).await, "forbidden");
    let hook = &hook[hook.find("/v1/").unwrap()..];
    assert_eq!(admin.code("POST", hook, json!({"text": "x"})).await, "forbidden");
    for _ in 0..2 {
        assert_eq!(admin.status("DELETE", &path(&of_ann), Value::Null).await, 204);
    }
    assert_eq!(show(&admin, &of_ann).await["state"], "cancelled");
    assert_eq!(ann.code("DELETE", &path(&of_group), Value::Null).await, "forbidden");
    let messages = &ann.get(&format!("/v1/conversations/{id}/messages")).await["messages"];
    assert_eq!(messages[0]["body"], "kept");
    assert_eq!(messages[1]["mentions"], json!(["zq-ann"]));

    // A thief erases everyone, including the only admin.
    let again = request(&admin, json!({"user_id": "zq-ann"})).await;
    request(&admin, json!({"user_id": "dpo"})).await;
    let cancel = |args: &[&str]| mesh.run_ok(&[&["admin", "erasure", "cancel"], args].concat());
    assert_eq!(cancel(&["--since", "2999-01-01T00:00:00+01:00"]), "");
    assert_eq!(cancel(&["--since", &again["requested_ms"].to_string()]).lines().count(), 2);
    assert_eq!(cancel(&[&text(&of_group["erasure_id"])]).lines().count(), 1);
    assert_eq!(cancel(&["--since", "2d"]), "");
    eventually("access to return", || async {
        (ann.status("POST", "/v1/messages", write.clone()).await < 300).then_some(())
    })
    .await;
    let listed = admin.list("/v1/erasures?limit=2", "erasures").await;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| text(&it["state"]))), ["cancelled"; 3]);
    admin.until_audit_count("erasure.cancel", 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_final_after_its_grace_period() {
    let mesh = mesh_with_grace(1);
    let [admin, ann] = people(&mesh);
    let id = group(&ann, json!({"name": "zq-control", "members": ["dpo"]})).await;
    let doomed = group(&admin, json!({"name": "zq-doomed", "members": []})).await;
    send(&ann, &id, "1", json!({"body": "zq-text"})).await;
    let of_ann = request(&admin, json!({"user_id": "zq-ann"})).await;
    let of_group = request(&admin, json!({"conversation_id": doomed})).await;
    for erasure in [&of_group, &of_ann] {
        let hidden = until_state(&admin, erasure, "hidden").await;
        assert_eq!(hidden["effective_ms"], erasure["effective_ms"]);
        assert_eq!(admin.code("DELETE", &path(erasure), Value::Null).await, "conflict");
    }
    let cancel = mesh.command(&["admin", "erasure", "cancel", &text(&of_ann["erasure_id"])]);
    assert_fails(cancel, "already in effect").await;
    let write = json!({"conversation_id": doomed, "client_msg_id": "1", "body": "x"});
    assert_eq!(admin.code("POST", "/v1/messages", write).await, "not_found");
    assert_eq!(admin.list("/v1/erasures?limit=1", "erasures").await.len(), 2);
    admin.until_audit_count("erasure.request", 2).await;
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &["zq-ann", "zq-text", "zq-doomed"], "zq-control");
}
