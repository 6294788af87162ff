//! Tests that every series exists from the start, and that traffic and faults move the right ones.

use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::json;

/// Waits for samples in the form `name = value` or `name > value`, without the `hearth_` prefix.
async fn expect(admin: &str, conditions: &[&str]) {
    for condition in conditions {
        let words: Vec<_> = condition.split(' ').collect();
        let (name, bound) = (format!("hearth_{}", words[0]), words[2].parse::<f64>().unwrap());
        eventually(condition, || async {
            let value = *http::series(admin).await.get(&name).expect(condition);
            let holds = if words[1] == "=" { value == bound } else { value > bound };
            holds.then_some(())
        })
        .await;
    }
}

/// Sends a message, a duplicate and a rejected message over each transport. Returns the session.
async fn chat(mesh: &Mesh) -> Socket {
    let (edge, ann) = (mesh.edge("eu-west"), mesh.token("ann"));
    let mut socket = Socket::session(&edge, &ann).await;
    let group = crate::group(&edge, &ann, "tea", &["bob"]).await;
    socket.next_of("conversation.joined").await;
    socket
        .send(json!({"type": "resume", "payload": {"ticket": "old", "after_ver": {}}}))
        .await
        .unwrap();
    socket.next_of("error").await;
    for (body, frame, status) in
        [("a", "message.ack", 201), ("a", "message.ack", 200), ("b", "error", 409)]
    {
        socket.send_message(&group, "1", body).await.unwrap();
        socket.next_of(frame).await;
        let message = json!({"conversation_id": group, "client_msg_id": "2", "body": body});
        assert_eq!(http::post(&edge, "/v1/messages", &ann, message).await.status, status);
    }
    socket.send(json!({"type": "presence.watch", "payload": {"user_ids": ["bob"]}})).await.unwrap();
    assert_eq!(http::post(&edge, "/v1/messages", "forged", json!({})).await.status, 401);
    assert_eq!(http::get(&edge, "/v1/unknown", &ann).await.status, 404);
    assert_eq!(http::get(&edge, "/v1/push/vapid", &ann).await.status, 200);
    socket
}

const AFTER_CHAT: &[&str] = &[
    r#"sends_total{outcome="acked"} = 2"#,
    r#"sends_total{outcome="duplicate"} = 2"#,
    r#"sends_total{outcome="rejected"} = 3"#,
    r#"home_sends_total{home="eu-west",outcome="acked"} = 2"#,
    r#"tenant_sends_total{tenant="demo",outcome="rejected"} = 2"#,
    r#"tenant_sessions{tenant="demo"} = 1"#,
    r#"send_deadline_total{outcome="met"} = 2"#,
    "send_seconds_count = 4",
    r#"delivery_seconds_count{scope="local"} = 2"#,
    "sessions_started_total = 1",
    "reconnects_total = 1",
    r#"presence_checks_total{outcome="accurate"} > 0"#,
    r#"http_requests_total{operation="send",outcome="rejected"} = 2"#,
    r#"websocket_requests_total{operation="send",outcome="ok"} = 2"#,
    r#"core_requests_total{operation="command",outcome="rejected"} > 1"#,
    r#"service_requests_total{operation="push",outcome="ok"} > 0"#,
    r#"store_requests_total{operation="append",outcome="ok"} > 2"#,
    r#"queue_depth{queue="edge_sessions"} = 1"#,
    r#"queue_capacity{queue="core_inputs"} > 0"#,
    r#"zone_quorum{zone="global"} = 1"#,
    r#"certificate_expiry_seconds{certificate="mesh"} > 0"#,
    "disk_size_bytes > 0",
    "ready = 1",
    "peers_missing = 0",
];

/// Cached handles and queue probes must not leak between the regions of one process.
const UNTOUCHED: &[&str] = &[
    r#"sends_total{outcome="acked"} = 0"#,
    r#"websocket_requests_total{operation="send",outcome="ok"} = 0"#,
    r#"queue_depth{queue="edge_sessions"} = 0"#,
    r#"queue_capacity{queue="edge_sessions"} > 0"#,
];

#[tokio::test(flavor = "multi_thread")]
async fn traffic_and_faults_change_the_metrics_but_add_no_series() {
    let mesh = Mesh::in_world(&small_world());
    let (admin, survivor) = (mesh.admin("eu-west"), mesh.admin("ap-south"));
    let (before, all_before) = (http::series(&admin).await, mesh.series().await);
    let reference = include_str!("../../docs/reference/metrics.md");
    for name in reference.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()) {
        assert!(before.keys().any(|series| series.starts_with(name)), "{name} has no series");
    }
    assert!(before["process_cpu_seconds_total"] > 0.0);

    let _session = Box::pin(chat(&mesh)).await;
    expect(&admin, AFTER_CHAT).await;
    expect(&survivor, UNTOUCHED).await;
    let (edge, ann) = (mesh.edge("eu-west"), mesh.token("ann"));
    let group = crate::group(&edge, &ann, "far", &[]).await;
    let message = json!({"conversation_id": group, "client_msg_id": "1", "body": "hi"});
    assert_eq!(http::post(&mesh.edge("ap-south"), "/v1/messages", &ann, message).await.status, 201);
    expect(&survivor, &[r#"home_sends_total{home="eu-west",outcome="acked"} = 1"#]).await;

    mesh.run_ok(&["region", "kill", "eu-west"]);
    expect(&admin, &["ready = 0", "peers = 0", r#"tenant_sessions{tenant="demo"} = 0"#]).await;
    let degraded = [
        r#"region_reachable{region="eu-west"} = 0"#,
        r#"zone_quorum{zone="global"} = 1"#,
        r#"store_redundant{zone="global",durability="multi-region"} = 0"#,
        "ready = 1",
    ];
    expect(&survivor, &degraded).await;
    mesh.run_ok(&["region", "kill", "us-east"]);
    let unavailable = [r#"zone_quorum{zone="global"} = 0"#, "ready = 0"];
    expect(&survivor, &unavailable).await;
    expect(&admin, &[r#"admin_requests_total{operation="command",outcome="ok"} = 2"#]).await;
    assert!(!mesh.command(&["ready"]).output().unwrap().status.success());
    let ready = http::request("GET", &survivor, "/readyz", None, "").await.unwrap();
    let reasons = ready.body["reasons"].to_string();
    assert!(ready.status == 503 && reasons.contains("too few replicas"), "{reasons}");

    let mut added = mesh.series().await;
    added.retain(|name, _| !all_before.contains_key(name));
    assert!(added.is_empty(), "{added:?}");
}
