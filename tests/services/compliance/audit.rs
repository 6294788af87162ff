//! Tests the hash-chained audit log, and `hearth admin verify` on real evidence.

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::user::User;
use serde_json::{Value, json};

async fn get_containing(user: &User, path: &str, text: &str) -> Value {
    let read = || async { Some(user.get(path).await).filter(|it| it.to_string().contains(text)) };
    eventually(text, read).await
}

/// Runs `hearth admin verify`, and returns its error message if it fails.
fn verify(mesh: &Mesh, document: &Value, keys: &Value) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("document"), document.to_string()).unwrap();
    std::fs::write(dir.path().join("keys"), keys.to_string()).unwrap();
    let mut command = mesh.command(&["admin", "verify", "document", "--keys", "keys"]);
    let output = command.current_dir(&dir).output().unwrap();
    output.status.success().then_some(()).ok_or(String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_chain_names_no_user_and_survives_a_crash_an_erasure_and_a_purge() {
    let mut mesh = Mesh::for_load("one-region");
    let admin = User::with_roles(&mesh, "demo", "adminid", &["tenant_admin"]);
    let officer = User::with_roles(&mesh, "demo", "officer", &["compliance"]);
    let keys = officer.get("/v1/attestation-keys").await;
    assert_eq!(verify(&mesh, &officer.get("/v1/audit").await, &keys), Ok(()));
    assert_eq!(admin.request("GET", "/v1/audit", Value::Null).await.status, 403);
    assert_eq!(officer.request("GET", "/v1/audit?limit=1001", Value::Null).await.status, 400);

    let reason = json!({"reason": "mallory was rude"});
    admin.request_ok("PUT", "/v1/moderation/suspensions/mallory", reason).await;
    let before = get_containing(&officer, "/v1/audit", "user.suspend").await;
    get_containing(&admin, "/v1/moderation/audit", "mallory").await;
    let erasure = admin.request_ok("POST", "/v1/erasures", json!({"user_id": "mallory"})).await;
    mesh.kill_9();
    mesh.start();
    let [admin, officer] = [admin, officer].map(|it| User { edge: mesh.edge("eu-west"), ..it });
    get_containing(&officer, "/v1/audit", "erasure.hidden").await;
    mesh.purge("eu");

    let mut log = get_containing(&officer, "/v1/audit", "erasure.purged").await;
    let parse = |entry: &Value| serde_json::from_str(entry["line"].as_str().unwrap()).unwrap();
    let lines: Vec<Value> = log["entries"].as_array().unwrap().iter().map(parse).collect();
    let actions: Vec<_> = lines.iter().map(|line| &line["action"]).collect();
    assert_eq!(actions, ["user.suspend", "erasure.request", "erasure.hidden", "erasure.purged"]);
    assert_eq!(log["entries"][0], before["entries"][0]);
    assert_eq!(lines[0]["detail"]["subject"], erasure["subject"]);
    assert_eq!(lines[0]["by"], lines[1]["by"]);
    assert!(!log.to_string().contains("mallory") && !log.to_string().contains("adminid"));
    let moderated = admin.get("/v1/moderation/audit").await;
    assert_eq!(moderated["entries"].as_array().unwrap().len(), 1);
    assert!(!moderated.to_string().contains("mallory"), "{moderated}");

    let middle = officer.get("/v1/audit?after=1&limit=2").await;
    assert_eq!(middle["entries"], json!([log["entries"][1], log["entries"][2]]));
    let path = format!("/v1/erasures/{}", erasure["erasure_id"].as_str().unwrap());
    for evidence in [&log, &middle, &officer.get(&path).await] {
        assert_eq!(verify(&mesh, evidence, &keys), Ok(()));
    }
    log["entries"][2]["line"] = json!("{}");
    assert!(verify(&mesh, &log, &keys).unwrap_err().contains("entry 3 was changed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_that_stops_first_reports_its_rejections() {
    let mut mesh = Mesh::in_world(&small_world());
    let officer = User::with_roles(&mesh, "demo-eu", "officer", &["compliance"]);
    let abroad = officer.in_region(&mesh, "us-east");
    // The second rejection would be reported a minute after the first.
    for _ in 0..2 {
        assert_eq!(abroad.code("GET", "/v1/limits", Value::Null).await, "wrong_zone");
        officer.until_audit_count("residency.refuse", 1).await;
    }
    mesh.stop();
    mesh.start();
    officer.in_region(&mesh, "eu-west").until_audit_count("residency.refuse", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_is_audited_although_its_node_crashes_before_the_response() {
    let mut mesh = Mesh::for_load("one-region");
    let admin = User::with_roles(&mesh, "demo", "adminid", &["tenant_admin"]);
    // The response waits until the cached subscriptions of all nodes have expired.
    let body = json!({"url": "http://127.0.0.1:9/audited", "events": ["message.new"]});
    tokio::select! {
        _ = admin.request_ok("POST", "/v1/subscriptions", body) => {}
        _ = get_containing(&admin, "/v1/subscriptions", "audited") => {}
    }
    mesh.kill_9();
    mesh.start();
    let log = admin.in_region(&mesh, "eu-west").get("/v1/moderation/audit").await;
    assert_eq!(log["entries"][0]["action"], "subscription.create");
}
