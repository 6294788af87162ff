//! Admission of sessions, their lifetime, and draining an edge.

use std::sync::Arc;
use std::time::Duration;

use auth::{DevIssuer, StreamKey, Verifier, VerifierOptions};
use hearth_edge::Limits;
use serde_json::json;

use crate::harness::{Harness, now_ms, tenant, user, wait_until};
use crate::socket::{Client, http, raw};

#[tokio::test]
async fn a_token_is_accepted_as_bearer_or_subprotocol_but_not_in_the_url() {
    let harness = Harness::start().await;
    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    assert_eq!(Client::open(edge, &token).await.unwrap().protocol, None);
    let offer = format!("hearth.v1, hearth.token.{token}");
    let client = Client::open_with(edge, &[("sec-websocket-protocol", &offer)]).await.unwrap();
    assert_eq!(client.protocol.as_deref(), Some("hearth.v1"));
    let response = http(edge, "GET", &format!("/v1/stream?token={token}"), None, "").await;
    assert_eq!((response.status, &response.body["code"]), (401, &json!("unauthenticated")));
    let response = http(edge, "GET", &format!("/v1/inbox?access_token={token}"), None, "").await;
    assert_eq!(response.status, 401);
}

#[tokio::test]
async fn an_invalid_token_is_rejected_with_its_code_before_the_upgrade() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let good = harness.token("ann");
    let (head, _) = good.rsplit_once('.').unwrap();
    for (token, status, code) in [
        ("", 401, "unauthenticated"),
        ("nonsense", 401, "unauthenticated"),
        (&format!("{head}.AAAA"), 401, "unauthenticated"),
        (&harness.tenant_token("demo", "ann", 0), 401, "token_expired"),
        (&harness.tenant_token("nobody", "ann", 60), 403, "forbidden"),
    ] {
        let refused = Client::open(edge, token).await.err().expect("a refusal");
        assert_eq!(
            (refused.status, refused.body["code"].as_str()),
            (status, Some(code)),
            "{token}"
        );
        assert!(refused.head.contains("application/problem+json"));
    }
}

#[tokio::test]
async fn a_stream_token_can_only_open_a_stream() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let response =
        http(edge, "POST", "/v1/ws/token", Some(&token), r#"{"device_id":"phone-1"}"#).await;
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(response.body["url"], format!("ws://{edge}/v1/stream"));
    let stream_token = response.body["token"].as_str().unwrap();
    let mut client = Client::open(edge, stream_token).await.unwrap();
    assert_eq!(client.next_of("hello").await["payload"]["device_id"], "phone-1");
    let again = Client::open(edge, stream_token).await.err().expect("a refusal");
    assert_eq!(
        (again.status, &again.body["code"]),
        (401, &json!("unauthenticated")),
        "a stream token is single-use"
    );
    let refused = http(edge, "GET", "/v1/inbox", Some(stream_token), "").await;
    assert_eq!((refused.status, &refused.body["code"]), (403, &json!("forbidden")));
    let empty = http(edge, "POST", "/v1/ws/token", Some(&token), "").await;
    assert_eq!(empty.status, 200);
    let unknown = http(edge, "POST", "/v1/ws/token", Some(&token), r#"{"color":"red"}"#).await;
    assert_eq!((unknown.status, &unknown.body["code"]), (400, &json!("bad_request")));
}

#[tokio::test]
async fn a_session_ends_when_its_token_expires() {
    let harness = Harness::start().await;
    let mut client =
        Client::open(harness.edge.local_addr(), &harness.tenant_token("demo", "ann", 5))
            .await
            .unwrap();
    client.next_of("hello").await;
    assert_eq!(client.closed().await, Some(4001));
}

#[tokio::test]
async fn a_session_outlives_its_stream_token_but_not_its_identity_token() {
    let stream_token = Duration::from_secs(4);
    let harness =
        Harness::with_limits(Limits { stream_token_ttl: stream_token, ..Limits::default() }).await;
    let edge = harness.edge.local_addr();
    let identity = harness.tenant_token("demo", "ann", 9);
    let response = http(edge, "POST", "/v1/ws/token", Some(&identity), "").await;
    let token = response.body["token"].as_str().unwrap();
    let mut client = Client::open(edge, token).await.unwrap();
    client.next_of("hello").await;
    loop {
        let refused = Client::open(edge, token).await.err();
        if refused.is_some_and(|refused| refused.body["code"] == "token_expired") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    client.send(json!({"type": "ping"})).await;
    client.next_of("pong").await;
    assert_eq!(client.closed().await, Some(4001));
}

#[tokio::test]
async fn an_edge_outside_the_zone_returns_the_edges_inside_it() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.tenant_token("pinned", "ann", 60);
    let refused = Client::open(edge, &token).await.err().expect("a refusal");
    assert_eq!((refused.status, &refused.body["code"]), (421, &json!("wrong_zone")));
    assert_eq!(refused.body["alternatives"], json!(["http://there"]));
    let refused = http(edge, "POST", "/v1/groups", Some(&token), r#"{"name":"x"}"#).await;
    assert_eq!((refused.status, &refused.body["code"]), (421, &json!("wrong_zone")));
}

#[tokio::test]
async fn a_full_edge_returns_retry_after() {
    let harness = Harness::with_limits(Limits { sessions: 1, ..Limits::default() }).await;
    let _ann = harness.session("ann").await;
    let refused = Client::open(harness.edge.local_addr(), &harness.token("bob"))
        .await
        .err()
        .expect("a refusal");
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!("overloaded")));
    assert!(refused.head.contains("retry-after"), "{}", refused.head);
}

#[tokio::test]
async fn a_plain_request_for_a_stream_gets_upgrade_required() {
    let harness = Harness::start().await;
    let response =
        http(harness.edge.local_addr(), "GET", "/v1/stream", Some(&harness.token("ann")), "").await;
    assert_eq!((response.status, &response.body["code"]), (426, &json!("bad_request")));
}

#[tokio::test]
async fn a_draining_edge_sends_all_clients_to_other_edges() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(harness.session("ann").await);
    }
    let (handle, window) = (harness.edge.clone(), Duration::from_secs(1));
    let drain = tokio::spawn(async move { handle.drain(window).await });
    let mut slots = Vec::new();
    for client in &mut clients {
        let goaway = client.next_of("goaway").await;
        assert_eq!(goaway["payload"]["alternatives"], json!(["http://here-2", "http://there"]));
        slots.push(goaway["payload"]["reconnect_after_ms"].as_u64().unwrap());
    }
    slots.sort_unstable();
    assert_eq!(slots, [0, 250, 500, 750]);
    let refused = Client::open(edge, &token).await.err().expect("a refusal");
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!("draining")));
    assert!(refused.head.contains("retry-after"));
    assert_eq!(http(edge, "GET", "/v1/inbox", Some(&token), "").await.status, 503);
    for client in &mut clients {
        assert_eq!(client.closed().await, Some(1001));
    }
    drain.await.unwrap();
    assert_eq!(harness.edge.status().sessions, 0);
    harness.edge.undrain();
    harness.session("ann").await;
}

/// The exact timing is tested in `session::state` with a simulated clock.
#[tokio::test]
async fn an_unresponsive_client_is_disconnected() {
    let harness =
        Harness::with_limits(Limits { heartbeat: Duration::from_secs(2), ..Limits::default() })
            .await;
    let mut responsive = harness.session("ann").await;
    let mut dead = harness.session("bob").await;
    let responsive_task = tokio::spawn(async move { responsive.closed().await });
    wait_until("the unresponsive session has closed", || harness.edge.status().sessions == 1).await;
    assert_eq!(dead.closed().await, Some(4008));
    assert!(!responsive_task.is_finished(), "a client that answers pings stays connected");
}

#[tokio::test]
async fn silent_and_malformed_connections_do_not_exhaust_the_connection_limit() {
    let limits = Limits {
        http_head_timeout: Duration::from_millis(300),
        http_read_timeout: Duration::from_millis(300),
        http_connections: 2,
        ..Limits::default()
    };
    let harness = Harness::with_limits(limits).await;
    let edge = harness.edge.local_addr();
    let silent: Vec<_> =
        futures_util::future::join_all((0..4).map(|_| net::Net::connect(&net::OsNet, edge))).await;
    let response = http(edge, "GET", "/nowhere", None, "").await;
    assert_eq!(response.status, 404);
    drop(silent);
    let body = "POST /v1/groups HTTP/1.1\r\nhost: x\r\nauthorization: Bearer T\r\ncontent-length: 10\r\n\r\n{";
    let response = raw(edge, body.replace('T', &harness.token("ann")).as_bytes()).await;
    assert_eq!(response.status, 400);
    assert_eq!(raw(edge, b"\x16\x03\x01 this is no HTTP\r\n\r\n").await.status, 400);
    let head = format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(100_000));
    assert_eq!(raw(edge, head.as_bytes()).await.status, 431);
}

#[tokio::test]
async fn an_edge_that_stops_leaves_nothing_running() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    harness.edge.stop(Duration::from_secs(5)).await;
    ann.next_of("goaway").await;
    assert_eq!(ann.closed().await, Some(1001));
    wait_until("all sessions have closed", || harness.edge.status().sessions == 0).await;
}

#[tokio::test]
async fn replacing_keys_accepts_new_tokens_and_ends_sessions_of_the_old_keys() {
    let harness = Harness::start().await;
    let (edge, old) = (harness.edge.local_addr(), harness.token("ann"));
    let mut old_session = harness.session("ann").await;
    let old_stream_token = http(edge, "POST", "/v1/ws/token", Some(&old), "").await;
    let old_stream_token = old_stream_token.body["token"].as_str().unwrap().to_owned();
    let issuer = DevIssuer::from_seed([9; 32]);
    let tenants = harness.world.tenants.iter().map(|tenant| tenant.id.clone()).collect();
    let (dev, stream) = (Some(issuer.public_key()), StreamKey::from_seed([8; 32]));
    let verifier =
        Verifier::new(VerifierOptions { tenants, issuers: Vec::new(), dev, stream }).unwrap();
    harness.edge.set_verifier(Arc::new(verifier));
    let refused = Client::open(harness.edge.local_addr(), &harness.token("bob"))
        .await
        .err()
        .expect("a refusal");
    assert_eq!(refused.status, 401);
    let token = issuer.issue(&tenant("demo"), &user("bob"), None, 60, now_ms());
    let mut new_session = Client::open(edge, &token).await.unwrap();
    new_session.next_of("hello").await;
    assert_eq!(old_session.closed().await, Some(4001));
    let refused = Client::open(edge, &old_stream_token).await.err().expect("a refusal");
    assert_eq!(refused.status, 401, "removing a key invalidates the stream tokens derived from it");
    new_session.send(json!({"id": "p", "type": "ping"})).await;
    assert_eq!(new_session.next_of("pong").await["re"], "p");
}

#[tokio::test]
async fn a_session_has_a_maximum_lifetime_and_an_operator_can_end_it_earlier() {
    let harness =
        Harness::with_limits(Limits { session_ttl: Duration::from_secs(2), ..Limits::default() })
            .await;
    assert_eq!(
        harness.session("ann").await.closed().await,
        Some(4001),
        "the session ends although its token is still valid"
    );

    let harness = Harness::start().await;
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    assert_eq!(harness.edge.end_sessions(&tenant("other"), None), 0);
    assert_eq!(harness.edge.end_sessions(&tenant("demo"), Some(&user("ann"))), 1);
    assert_eq!(ann.closed().await, Some(4001));
    bob.send(json!({"id": "p", "type": "ping"})).await;
    assert_eq!(bob.next_of("pong").await["re"], "p");
    assert_eq!(harness.edge.end_sessions(&tenant("demo"), None), 1);
    assert_eq!(bob.closed().await, Some(4001));
}
