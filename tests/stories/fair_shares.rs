//! One user or tenant cannot take a resource of an edge from the others. These tests count what is
//! admitted; the `attacks` suite measures latency.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Options, fixed, fixed_token};
use futures_util::future::join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{HANG_TIMEOUT, eventually, http};
use serde_json::{Value, json};

use crate::raw::{self, LOCALHOST, Raw};
use crate::{group, text};

/// Starts one region with the tenants `demo` and `other`. `tenant` holds limits of `other`, and
/// `edge` those of the edge.
fn start(tenant: &str, edge: &str) -> (Mesh, String) {
    let (_, world) =
        topology::world::SHIPPED.iter().find(|(name, _)| *name == "one-region").unwrap();
    let other = "[[tenant]]\nname = \"other\"\nzone = \"eu\"\ndurability = \"region\"";
    let world = format!("{world}\n{other}\n{tenant}\n");
    let limits = format!("[edge]\nhttp_read_timeout_s = 600\n{edge}\n");
    let mesh = Mesh::with_files(&[("--world", &world), ("--limits", &limits)], &[]);
    let edge = mesh.edge("eu-west");
    (mesh, edge)
}

fn count(opened: &[(Raw, u16)], status: u16) -> usize {
    opened.iter().filter(|(_, actual)| *actual == status).count()
}

async fn stream_token(edge: &str, token: &str, device: &str) -> http::HttpResponse {
    http::post(edge, "/v1/ws/token", token, json!({"device_id": device})).await
}

#[tokio::test]
async fn a_user_holds_32_open_requests_and_82_connections() {
    let (mesh, edge) = start("", "");
    let (mallory, ann) = (mesh.token("mallory"), mesh.token("ann"));
    let mut slow = Vec::new();
    for _ in 0..40 {
        slow.push(Raw::slow_body(LOCALHOST, &edge, &mallory).await.unwrap());
    }
    assert_eq!((count(&slow, 100), count(&slow, 429)), (32, 8));
    for path in ["/v1/inbox", "/v1/search?q=tea"] {
        assert_eq!(http::get(&edge, path, &mallory).await.code(), "rate_limited", "{path}");
    }
    assert_eq!(http::get(&edge, "/v1/poll?wait_ms=0", &mallory).await.status, 200);
    drop(slow);
    eventually("the requests to be released", || async {
        (http::get(&edge, "/v1/inbox", &mallory).await.status == 200).then_some(())
    })
    .await;

    let (mut idle, request) = (Vec::new(), raw::head("GET", "/v1/limits", &ann, ""));
    for _ in 0..90 {
        idle.push(Raw::request(LOCALHOST, &edge, &request).await.unwrap());
    }
    assert!(idle.iter().all(|(_, status, _)| *status == 200));
    assert_eq!(idle.iter().filter(|(.., head)| !head.contains("connection: close")).count(), 82);
    Socket::session(&edge, &ann).await;
}

#[tokio::test]
async fn slow_bodies_of_several_users_are_evicted_for_other_users_and_tenants() {
    let (mesh, edge) = start("", "http_connections = 64");
    let mut slow = Vec::new();
    for user in 0..3 {
        let token = mesh.token(&format!("mallory-{user}"));
        for _ in 0..30 {
            slow.push(Raw::slow_body(LOCALHOST, &edge, &token).await.unwrap());
        }
    }
    // The first user takes all 24 slots, the second half of them and the third a third.
    assert_eq!([100, 429, 503].map(|status| count(&slow, status)), [24 + 12 + 8, 6 + 18, 22]);
    for token in [mesh.token("ann"), mesh.tenant_token("other", "bob")] {
        group(&edge, &token, "tea", &[]).await;
        Socket::session(&edge, &token).await;
    }
    tokio::time::timeout(HANG_TIMEOUT, slow[0].0.until_closed()).await.expect("it was evicted");
}

#[tokio::test]
async fn request_bodies_share_a_memory_budget() {
    let (mesh, edge) = start("", "body_memory_bytes = 16777216");
    let (body, mut slow) = (vec![b' '; 261_000], Vec::new());
    for user in 0..3 {
        let token = mesh.token(&format!("mallory-{user}"));
        for _ in 0..32 {
            let (mut raw, _) = Raw::slow_body(LOCALHOST, &edge, &token).await.unwrap();
            raw.write(&body).await;
            slow.push(raw);
        }
    }
    // At most 64 of the 96 bodies fit.
    let mut ended: futures_util::stream::FuturesUnordered<_> =
        slow.iter_mut().map(Raw::until_closed).collect();
    for _ in 0..32 {
        let next = futures_util::StreamExt::next(&mut ended);
        tokio::time::timeout(HANG_TIMEOUT, next).await.expect("a body is evicted or rejected");
    }
    group(&edge, &mesh.tenant_token("other", "bob"), "tea", &[]).await;
}

#[tokio::test]
async fn the_largest_holder_of_event_streams_or_sessions_makes_room() {
    let (mesh, edge) = start("", "http_connections = 16\nsessions = 12");
    let (mallory, bob) = (mesh.token("mallory"), mesh.tenant_token("other", "bob"));
    let mut first = Socket::session(&edge, &mallory).await;
    let mut streams = Vec::new();
    for n in 0..9 {
        let device = raw::device_of_new_type(n);
        streams.push(Raw::events(LOCALHOST, &edge, &mallory, &device).await.unwrap());
    }
    assert_eq!((count(&streams, 200), count(&streams, 503)), (8, 1));
    let (_stream, status) = Raw::events(LOCALHOST, &edge, &bob, "web").await.unwrap();
    assert_eq!(status, 200);
    tokio::time::timeout(HANG_TIMEOUT, streams[0].0.until_closed()).await.expect("it was evicted");
    let mut sessions = Vec::new();
    for _ in 0..4 {
        sessions.push(Socket::session(&edge, &bob).await);
    }
    assert_eq!(first.until_closed().await, Some(1001));
}

#[tokio::test]
async fn a_user_holds_50_sessions_over_all_transports_and_device_types() {
    let (mesh, edge) = start("", "");
    let token = mesh.token("mallory");
    let (mut sockets, mut streams) = (Vec::new(), Vec::new());
    for n in 0..25 {
        let issued = stream_token(&edge, &token, &raw::device_of_new_type(n)).await;
        sockets.push(Socket::session(&edge, &text(&issued.body["token"])).await);
        let device = raw::device_of_new_type(100 + n);
        streams.push(Raw::events(LOCALHOST, &edge, &token, &device).await.unwrap());
    }
    assert_eq!(count(&streams, 200), 25);
    assert_eq!(Socket::open(&edge, &token).await.err().map(|refused| refused.status), Some(429));
    assert_eq!(Raw::events(LOCALHOST, &edge, &token, "new").await.unwrap().1, 429);
    assert_eq!(http::get(&edge, "/v1/poll?wait_ms=0", &token).await.code(), "rate_limited");
    assert_eq!(stream_token(&edge, &token, "new").await.code(), "rate_limited");
    assert_eq!(http::get(&edge, "/v1/limits", &token).await.body["sessions_per_user"], 50);
    drop(streams.pop());
    eventually("room for a session", || async { Socket::open(&edge, &token).await.ok() }).await;
}

/// Sends a watch or an unwatch of `u{n}` for each `n`, and returns its error code or null.
async fn change_watches(socket: &mut Socket, kind: &str, users: std::ops::Range<u32>) -> Value {
    let users: Vec<_> = users.map(|n| format!("u{n}")).collect();
    socket.send(json!({"id": "w", "type": kind, "payload": {"user_ids": users}})).await.unwrap();
    socket.send(json!({"id": "p", "type": "ping"})).await.unwrap();
    let first = socket.next_where("a reply", |frame| frame["re"].is_string()).await;
    if first["re"] == "w" {
        socket.next_of("pong").await;
    }
    first["payload"]["code"].clone()
}

#[tokio::test]
async fn the_sessions_of_a_user_share_2000_presence_watches() {
    let (mesh, edge) = start("", "");
    let token = mesh.token("mallory");
    let mut sessions = join_all([(); 3].map(|()| Socket::session(&edge, &token))).await;
    let (watch, unwatch) = ("presence.watch", "presence.unwatch");
    for session in &mut sessions[..2] {
        assert_eq!(change_watches(session, watch, 0..1_000).await, Value::Null);
    }
    assert_eq!(change_watches(&mut sessions[2], watch, 0..1).await, "quota_exceeded");
    assert_eq!(http::get(&edge, "/v1/poll?watch=u1", &token).await.code(), "quota_exceeded");
    assert_eq!(change_watches(&mut sessions[0], watch, 0..5).await, Value::Null, "nothing new");
    change_watches(&mut sessions[0], unwatch, 0..10).await;
    assert_eq!(change_watches(&mut sessions[2], watch, 0..10).await, Value::Null);
    assert_eq!(change_watches(&mut sessions[2], watch, 10..11).await, "quota_exceeded");
    drop(sessions.remove(1));
    eventually("the watches of the ended session to be released", || async {
        (http::get(&edge, "/v1/poll?wait_ms=0&watch=u1", &token).await.status == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn every_kind_of_flood_is_paused_and_then_closed() {
    let (mesh, edge) = start("", "");
    let sender = mesh.token("sender");
    let send = json!({"type": "message.send", "conversation_id": group(&edge, &sender, "tea", &[]).await,
                      "client_msg_id": "m", "payload": {"body": "hi"}});
    let ping = r#"{"type":"ping"}"#;
    let floods = [
        (sender, raw::frame(raw::TEXT, send.to_string().as_bytes())),
        (mesh.token("pings"), raw::frame(raw::TEXT, ping.as_bytes())),
        (mesh.token("unknown"), raw::frame(raw::TEXT, br#"{"type":"nonsense"}"#)),
        (mesh.token("control"), raw::frame(raw::PING, b"")),
        (mesh.token("fragments"), raw::fragmented(5_000, ping)),
        (mesh.token("endless"), raw::fragmented(100_000, ping)),
    ];
    let edge = &edge;
    join_all(floods.iter().enumerate().map(|(n, (token, frames))| async move {
        let socket = Raw::websocket(LOCALHOST, edge, token).await.unwrap();
        let ended = tokio::time::timeout(HANG_TIMEOUT, socket.flood(frames)).await;
        let (responses, code) = ended.unwrap_or_else(|_| panic!("flood {n} is never closed"));
        assert_eq!(code, Some(1008), "flood {n}");
        // Ten allowances of 256, and what the rate limit admits in a minute.
        assert!(responses < 6_000, "flood {n} got {responses} responses");
    }))
    .await;
}

#[tokio::test]
async fn clients_that_obey_the_retry_delay_are_neither_closed_nor_reordered() {
    let (mesh, edge) = start("", "");
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let pipelining = async {
        let conversation = group(&edge, &ann, "tea", &[]).await;
        let mut socket = Socket::session(&edge, &ann).await;
        let message = |n: u32| {
            json!({"id": format!("m{n}"), "type": "message.send", "conversation_id": conversation,
                   "client_msg_id": format!("m{n}"), "payload": {"body": n.to_string()}})
        };
        socket.send_together((0..700).map(message).collect()).await.unwrap();
        let mut wait_ms = 0;
        for _ in 0..700 {
            let reply = socket.next_where("a reply", |frame| frame["re"].is_string()).await;
            wait_ms = reply["payload"]["retry_after_ms"].as_u64().unwrap_or(wait_ms);
        }
        let stored = http::history(&edge, &conversation, &ann).await;
        let bodies: Vec<_> = stored.iter().map(|message| text(&message["body"])).collect();
        assert_eq!(bodies, (0..bodies.len()).map(|n| n.to_string()).collect::<Vec<_>>());
        tokio::time::sleep(Duration::from_millis(wait_ms + 1)).await;
        socket.send_message(&conversation, "last", "hi").await.unwrap();
        let last = socket.next_where("the last reply", |frame| frame["re"] == "last").await;
        assert_eq!(last["type"], "message.ack", "{last}");
    };
    let sdk = async {
        let mut groups = Vec::new();
        for _ in 0..40 {
            groups.push(group(&edge, &bob, "tea", &[]).await.parse().unwrap());
        }
        let options =
            Options::new(Arc::new(net::OsNet), fixed(vec![edge.clone()]), fixed_token(bob.clone()));
        let (client, events) = Client::connect(options);
        drop(events);
        let sends = groups.iter().cycle().take(120).map(|id| client.send(*id, "hi"));
        let acks = tokio::time::timeout(HANG_TIMEOUT, join_all(sends)).await.unwrap();
        assert!(acks.iter().all(Result::is_ok), "{acks:?}");
    };
    tokio::join!(pipelining, sdk);
    let closes = "hearth_edge_closes_total{code=\"1008\"}";
    assert_eq!(mesh.counter(closes).await, 0);
}

#[tokio::test]
async fn long_polls_do_not_use_up_the_budget_for_sends() {
    let (mesh, edge) = start("requests_per_minute = 6", "");
    let token = mesh.tenant_token("other", "ann");
    let conversation = group(&edge, &token, "tea", &[]).await;
    eventually("the polls to reach their own limit", || async {
        (http::get(&edge, "/v1/poll?wait_ms=0", &token).await.status == 429).then_some(())
    })
    .await;
    for id in ["a", "b", "c"] {
        let message = json!({"conversation_id": conversation, "client_msg_id": id, "body": "hi"});
        assert_eq!(http::post(&edge, "/v1/messages", &token, message).await.status, 201);
    }
}

#[tokio::test]
async fn webhooks_and_membership_changes_count_against_the_tenant_rate() {
    let (mesh, edge) = start("tenant_sends_per_second = 1", "");
    let token = mesh.tenant_token("other", "ann");
    let conversation = group(&edge, &token, "tea", &[]).await;
    let hooks = format!("/v1/conversations/{conversation}/hooks");
    let url = text(&http::post(&edge, &hooks, &token, json!({"name": "ci"})).await.body["url"]);
    let hook = &url[url.find("/v1/hooks/").unwrap()..];
    let forged = format!("{hook}0");
    for _ in 0..5 {
        let response = http::post(&edge, &forged, "", json!({"text": "hi"})).await;
        assert_eq!(response.status, 404, "a forged URL costs the tenant nothing");
    }
    assert_eq!(http::post(&edge, hook, "", json!({"text": "hi"})).await.status, 200);
    let members = format!("/v1/groups/{conversation}/members");
    for (path, body) in [(hook, json!({"text": "hi"})), (&members, json!({"add": ["bob"]}))] {
        let responses =
            join_all((0..8).map(|_| http::post(&edge, path, &token, body.clone()))).await;
        let is_limited = |it: &http::HttpResponse| {
            it.status == 429 && text(&it.body["detail"]).contains("tenant")
        };
        assert!(responses.iter().any(is_limited), "{responses:?}");
    }
}
