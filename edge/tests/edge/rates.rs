//! Per-user rate limits.

use serde_json::{Value, json};

use crate::harness::Harness;
use crate::socket::{Client, http};

/// Collects the next `count` responses that are of type `kind` or errors.
async fn responses(client: &mut Client, kind: &str, count: usize) -> Vec<Value> {
    let mut responses = Vec::new();
    while responses.len() < count {
        let frame = client.next().await.unwrap();
        if frame["type"] == kind || frame["type"] == "error" {
            responses.push(frame);
        }
    }
    responses
}

#[tokio::test]
async fn messages_over_the_rate_limit_get_a_retry_time_and_are_never_reordered() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    for n in 1..=100 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
    }
    let answers = responses(&mut ann, "message.ack", 100).await;
    let refused = |frame: &&Value| frame["type"] == "error";
    let first = answers.iter().find(refused).expect("the burst limit is 60 messages");
    assert_eq!(first["payload"]["code"], "rate_limited");
    assert!(first["payload"]["retry_after_ms"].as_u64().is_some_and(|ms| ms >= 500), "{first}");
    let acked: Vec<&str> = answers
        .iter()
        .filter(|frame| frame["type"] == "message.ack")
        .map(|frame| frame["client_msg_id"].as_str().unwrap())
        .collect();
    let in_order: Vec<String> = (1..=acked.len()).map(|n| format!("m{n}")).collect();
    assert_eq!(acked, in_order, "only the earliest messages are accepted, in order");
    // Other users are unaffected, and the limited user is served again after waiting.
    bob.send_message(group, "b1", "hi").await;
    assert_eq!(bob.next_of("message.ack").await["client_msg_id"], "b1");
    let mut attempt = 0;
    loop {
        attempt += 1;
        ann.send_message(group, &format!("later-{attempt}"), "hi").await;
        let response = self::responses(&mut ann, "message.ack", 1).await.remove(0);
        match response["payload"]["retry_after_ms"].as_u64() {
            Some(ms) => tokio::time::sleep(std::time::Duration::from_millis(ms)).await,
            None => break,
        }
        assert!(attempt < 20, "{response}");
    }
}

#[tokio::test]
async fn amendments_count_toward_the_message_rate_limit() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    ann.send_message(group, "m", "hi").await;
    ann.next_of("message.ack").await;
    for n in 0..100 {
        ann.send(
            json!({"type": "reaction.set", "conversation_id": group, "client_msg_id": format!("r{n}"),
            "payload": {"seq": 1, "emoji": "👍", "active": n % 2 == 0}}),
        )
        .await;
    }
    let answers = responses(&mut ann, "message.ack", 100).await;
    let limited = |frame: &&Value| frame["payload"]["code"] == "rate_limited";
    let refused = answers.iter().filter(limited).count();
    assert!(
        (1..=41).contains(&refused),
        "{refused} of 100 were rejected, with 59 of the burst of 60 left"
    );

    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    let path = format!("/v1/conversations/{group}/messages/1/reactions/%F0%9F%91%8D");
    let mut tries = 0;
    loop {
        tries += 1;
        let response = http(edge, "PUT", &path, Some(&token), "").await;
        if response.status == 429 {
            break;
        }
        assert!(tries < 200, "{} {}", response.status, response.body);
    }
}

#[tokio::test]
async fn frames_requests_and_new_groups_have_separate_rate_limits() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    for _ in 0..400 {
        ann.send(json!({"type": "ping"})).await;
    }
    let pings = responses(&mut ann, "pong", 400).await;
    let codes: Vec<&Value> = pings.iter().map(|frame| &frame["payload"]["code"]).collect();
    assert!(codes.contains(&&json!("rate_limited")) && codes.contains(&&Value::Null));

    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    let limits = http(edge, "GET", "/v1/limits", Some(&token), "").await;
    assert_eq!((limits.status, &limits.body["sends_per_second"]), (200, &json!(20)));
    assert_eq!(limits.body["conversations_burst"], 50);
    let mut refused = None;
    for n in 0..60 {
        let body = json!({"name": format!("g{n}"), "members": []}).to_string();
        let created = http(edge, "POST", "/v1/groups", Some(&token), &body).await;
        if created.status != 201 {
            refused = Some((n, created));
            break;
        }
    }
    let (created, refused) = refused.expect("the burst limit is 50");
    assert!(created >= 50, "{created}");
    assert_eq!((refused.status, &refused.body["code"]), (429, &json!("rate_limited")));
    assert!(refused.head.to_lowercase().contains("retry-after"), "{}", refused.head);
}

#[tokio::test]
async fn the_limit_of_ten_sessions_per_device_type_is_reported_before_the_upgrade() {
    let harness = Harness::start().await;
    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    let mut sessions = Vec::new();
    for _ in 0..10 {
        sessions.push(harness.session("ann").await);
    }
    let refused = Client::open(edge, &token).await.err().expect("a refusal");
    assert_eq!((refused.status, &refused.body["code"]), (429, &json!("rate_limited")));
    // A browser cannot see why an upgrade failed, so the token request already returns the error.
    let refused = http(edge, "POST", "/v1/ws/token", Some(&token), "").await;
    assert_eq!((refused.status, &refused.body["code"]), (429, &json!("rate_limited")));
    let phone =
        http(edge, "POST", "/v1/ws/token", Some(&token), r#"{"device_id":"phone-1"}"#).await;
    assert_eq!(phone.status, 200, "each device type has its own limit of ten");
    drop(sessions.pop());
    crate::harness::wait_until("the session has ended", || harness.edge.status().sessions < 10)
        .await;
    harness.session("ann").await;
}

#[tokio::test]
async fn throttled_large_frames_arrive_intact_and_in_order() {
    const MESSAGES: u64 = 40;
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let mut sessions = Vec::new();
    for _ in 0..8 {
        sessions.push(harness.session("ann").await);
    }
    // In total, twenty times the number of bytes that can be sent without throttling.
    let body = |seq: u64| format!("{seq:0>15000}");
    for seq in 1..=MESSAGES {
        sessions[0].send_message(group, &format!("m{seq}"), &body(seq)).await;
    }
    for session in &mut sessions {
        for seq in 1..=MESSAGES {
            let message = &session.next_of("message.new").await["payload"];
            assert!(message["seq"] == seq && message["body"] == body(seq), "message {seq}");
        }
    }
}
