//! State shared between the edges of a region, and reads shared between sessions.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hearth_edge::Limits;
use region_cache::RegionCache;
use serde_json::{Value, json};
use wire::command::Query;

use crate::harness::{Harness, TIMEOUT, wait_until};
use crate::socket::{Client, HttpResponse, http};

async fn open(edge: &hearth_edge::Edge, token: &str) -> Result<Client, HttpResponse> {
    let mut client = Client::open(edge.local_addr(), token).await?;
    assert_eq!(client.next().await.unwrap()["type"], "hello");
    Ok(client)
}

#[tokio::test]
async fn a_user_can_list_devices_and_end_a_devices_sessions_on_all_edges() {
    let harness = Harness::start().await;
    let (other, _mesh) = harness.another_edge().await;
    let (phone, web) = (harness.device_token("ann", "phone"), harness.device_token("ann", "web"));
    let mut phone_at_first = open(&harness.edge, &phone).await.unwrap();
    let _tablet = open(&harness.edge, &harness.device_token("ann", "tablet")).await.unwrap();
    let mut phone_at_second = open(&other, &phone).await.unwrap();
    let mut web_session = open(&other, &web).await.unwrap();
    let mut bob = open(&other, &harness.device_token("bob", "phone")).await.unwrap();
    let devices = || async {
        let response = http(other.local_addr(), "GET", "/v1/devices", Some(&web), "").await;
        assert_eq!(response.status, 200, "{response:?}");
        let names = response.body["devices"].as_array().unwrap().iter().map(|device| {
            assert_eq!(device["region"], "here");
            assert!(device["last_seen_ms"].as_u64().unwrap() > 0);
            device["device_id"].as_str().unwrap().to_owned()
        });
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    };
    let both_are_known = async {
        while devices().await != ["phone", "tablet", "web"] {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, both_are_known)
        .await
        .expect("both edges register their sessions");
    let remove = |path: &'static str| http(other.local_addr(), "DELETE", path, Some(&web), "");
    assert_eq!(remove("/v1/devices/phone").await.status, 204);
    assert_eq!(
        (phone_at_second.closed().await, phone_at_first.closed().await),
        (Some(4003), Some(4003))
    );
    assert_eq!(devices().await, ["tablet", "web"]);
    assert_eq!(remove("/v1/devices/phone").await.status, 204, "the device is already removed");
    for session in [&mut web_session, &mut bob] {
        session.send(json!({"type": "ping"})).await;
        assert_eq!(session.next_of("pong").await["type"], "pong");
    }
}

#[tokio::test]
async fn the_session_limit_applies_across_the_edges_of_a_region() {
    let harness = Harness::start().await;
    let (other, _mesh) = harness.another_edge().await;
    wait_until("both edges know each other", || {
        harness.edge.status().edges.min(other.status().edges) == 2
    })
    .await;
    let token = harness.device_token("ann", "phone");
    let mut sessions = Vec::new();
    for n in 0..10 {
        let edge = if n % 2 == 0 { &harness.edge } else { &other };
        sessions.push(open(edge, &token).await.unwrap());
    }
    for edge in [&harness.edge, &other] {
        let refused =
            open(edge, &token).await.err().expect("an eleventh phone session is rejected");
        assert_eq!((refused.status, &refused.body["code"]), (429, &json!("rate_limited")));
    }
    open(&other, &harness.device_token("ann", "web"))
        .await
        .expect("another device type is accepted");
    // Ending a session frees capacity, even at the other edge.
    drop(sessions.remove(0));
    let again = async {
        while open(&other, &token).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, again).await.expect("there is room again");
}

/// Simulates the crash of an edge: its clients reconnect together and all miss the same messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_reconnecting_sessions_share_the_reads_of_a_missing_page() {
    const USERS: usize = 200;
    // All clients connect from the same address.
    let harness = Harness::with_limits(Limits {
        unauthenticated_per_minute: 10_000,
        connections_per_address: 10_000,
        ..Limits::default()
    })
    .await;
    let names: Vec<String> = (0..USERS).map(|n| format!("u{n}")).collect();
    let members: Vec<&str> = names.iter().map(String::as_str).collect();
    let group = harness.group("ann", &members);
    for n in 1..=30 {
        harness.send_message("ann", group, &format!("m{n}"), "missed by all");
    }
    let reconnect = |n: usize| {
        let token = harness.token(&names[n % USERS]);
        let edge = harness.edge.clone();
        let deadline = Instant::now() + Duration::from_secs(60);
        async move {
            let mut client = loop {
                match open(&edge, &token).await {
                    // On a busy machine, the edge defers handshakes.
                    Err(response) if response.status == 503 && Instant::now() < deadline => {
                        let delay_ms = response.body["retry_after_ms"].as_u64().unwrap();
                        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                    }
                    opened => break opened.unwrap(),
                }
            };
            // Each client resumes from a slightly different position.
            client.sync(group, (n % 7) as u64).await;
            let (seqs, done) = client.synced().await;
            assert_eq!(seqs, ((n as u64 % 7) + 1..=30).collect::<Vec<_>>(), "session {n}");
            assert_eq!(done["payload"]["heads"][group.to_string()], 30);
            client
        }
    };
    let mut sessions = Vec::new();
    for wave in 0..10 {
        sessions.extend(join_all((wave * 200..(wave + 1) * 200).map(reconnect)).await);
    }
    assert_eq!(sessions.len(), 2_000);
    let pages = |query: &&Query| matches!(query, Query::History { .. } | Query::Changes { .. });
    let read = harness.owner.homes().queries.iter().filter(pages).count();
    println!("{read} pages were read for 2,000 sessions");
    assert!(read <= 20, "{read} pages were read");
}

#[tokio::test]
async fn an_edge_keeps_serving_when_redis_is_unreachable() {
    let harness = Harness::start().await;
    let unreachable = std::collections::BTreeMap::from([(
        wire::ZoneId(1),
        region_cache::RedisOptions { servers: vec!["127.0.0.1:1".into()], ..Default::default() },
    )]);
    let cache = RegionCache::in_process().with_redis(wire::RegionId(1), unreachable).unwrap();
    let (edge, _mesh) = harness.another_edge_with(&cache).await;
    let group = harness.group("ann", &["bob"]);
    let (ann, bob) = (harness.device_token("ann", "phone"), harness.token("bob"));
    let (mut ann, mut bob) = (open(&edge, &ann).await.unwrap(), open(&edge, &bob).await.unwrap());
    for n in 1..=20 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
        assert_eq!(ann.next_of("message.ack").await["payload"]["seq"], n);
        assert_eq!(bob.next_of("message.new").await["payload"]["seq"], n);
    }
    bob.sync(group, 5).await;
    assert_eq!(bob.synced().await.0, (6..=20).collect::<Vec<_>>());
    let token = harness.token("ann");
    let devices = http(edge.local_addr(), "GET", "/v1/devices", Some(&token), "").await;
    let code: &Value = &devices.body["code"];
    assert_eq!((devices.status, code), (503, &json!("overloaded")));
}
