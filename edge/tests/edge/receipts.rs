//! Sending and receiving read and delivery receipts.

use std::time::Duration;

use serde_json::{Value, json};
use wire::ConversationId;
use wire::command::Query;
use wire::signal::Signal;

use crate::harness::{Harness, wait_until};
use crate::socket::{Client, http};

async fn send_receipt(client: &mut Client, conversation: ConversationId, kind: &str, seq: u64) {
    let payload = json!({"kind": kind, "seq": seq});
    client
        .send(json!({"type": "receipt.send", "conversation_id": conversation, "payload": payload}))
        .await;
}

fn parse_receipt(frame: &Value) -> (&str, &str, u64) {
    let payload = &frame["payload"];
    let text = |field: &str| payload[field].as_str().unwrap();
    (text("user_id"), text("kind"), payload["seq"].as_u64().unwrap())
}

#[tokio::test]
async fn receipts_reach_other_members_and_the_users_other_sessions() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let mut ann = harness.session("ann").await;
    let (mut phone, mut desktop) = (harness.session("bob").await, harness.session("bob").await);
    for n in 1..=9 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
        ann.next_of("message.ack").await;
    }
    send_receipt(&mut phone, group, "delivered", 9).await;
    for client in [&mut ann, &mut desktop] {
        assert_eq!(parse_receipt(&client.next_of("receipt").await), ("bob", "delivered", 9));
    }
    // The edge forwards the latest of these receipts, and drops the stale one from the other
    // session.
    for seq in 1..=7 {
        send_receipt(&mut phone, group, "read", seq).await;
    }
    send_receipt(&mut desktop, group, "read", 2).await;
    for client in [&mut ann, &mut desktop] {
        while parse_receipt(&client.next_of("receipt").await) != ("bob", "read", 7) {}
    }
    phone.send(json!({"id": "p", "type": "ping"})).await;
    let mut next = phone.next().await.unwrap();
    while next["type"] != "pong" {
        assert_ne!(next["type"], "receipt", "a session does not receive its own receipt: {next}");
        next = phone.next().await.unwrap();
    }
    let path = format!("/v1/conversations/{group}/receipts");
    let response =
        http(harness.edge.local_addr(), "GET", &path, Some(&harness.token("ann")), "").await;
    assert_eq!((response.status, &response.body["members"][1]["read_seq"]), (200, &json!(7)));
}

#[tokio::test]
async fn a_read_receipt_waits_for_the_users_settings() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "m1", "hi");
    let mut ann = harness.session("ann").await;
    harness.owner.homes().refuse_settings = true;
    let mut bob = harness.session("bob").await;
    send_receipt(&mut bob, group, "read", 1).await;
    bob.send(json!({"id": "p", "type": "ping"})).await;
    bob.next_of("pong").await;
    // The receipt outlives its session.
    drop(bob);
    harness.owner.homes().refuse_settings = false;
    assert_eq!(parse_receipt(&ann.next_of("receipt").await), ("bob", "read", 1));
}

/// Sends a read receipt for message 2, and then creates that message.
async fn read_ahead(harness: &Harness, bob: &mut Client, group: ConversationId, has_home: bool) {
    let is_head = |query: &&Query| **query == Query::heads();
    let head_queries = || harness.owner.homes().queries.iter().filter(is_head).count();
    let before = head_queries();
    send_receipt(bob, group, "read", 2).await;
    bob.send(json!({"type": "ping"})).await;
    bob.next_of("pong").await;
    if has_home {
        wait_until("the edge asks for the head", || head_queries() > before).await;
    } else {
        // Waiting longer cannot change the outcome.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
    }
    harness.send_message("ann", group, "m2", "unseen");
}

async fn group_with_a_message() -> (Harness, ConversationId) {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "m1", "seen");
    (harness, group)
}

#[tokio::test]
async fn a_receipt_beyond_the_head_is_lowered_if_the_home_rejects_the_query() {
    let (harness, group) = group_with_a_message().await;
    let mut bob = harness.session("bob").await;
    harness.owner.homes().refuse_history = true;
    read_ahead(&harness, &mut bob, group, true).await;
    assert_eq!(first_receipt(&harness).await, 1);
}

#[tokio::test]
async fn a_receipt_beyond_the_head_is_lowered_before_it_waits_for_the_settings() {
    let (harness, group) = group_with_a_message().await;
    harness.owner.homes().refuse_settings = true;
    let mut bob = harness.session("bob").await;
    read_ahead(&harness, &mut bob, group, true).await;
    harness.owner.homes().refuse_settings = false;
    assert_eq!(first_receipt(&harness).await, 1);
}

#[tokio::test]
async fn a_receipt_beyond_the_head_does_not_cover_a_message_from_during_an_outage() {
    let (harness, group) = group_with_a_message().await;
    let mut bob = harness.session("bob").await;
    harness.owner.homes().redirect_to = Some("r1/core/9".parse().unwrap());
    harness.owner.homes().end_streams();
    read_ahead(&harness, &mut bob, group, false).await;
    harness.owner.homes().redirect_to = None;
    assert_eq!(first_receipt(&harness).await, 1);
}

#[tokio::test]
async fn a_valid_receipt_that_the_edge_cannot_check_is_sent_when_the_home_returns() {
    let (harness, group) = group_with_a_message().await;
    let mut bob = harness.session("bob").await;
    harness.owner.homes().drop_feed = true;
    harness.send_message("ann", group, "m2", "seen over HTTP");
    harness.owner.homes().refuse_history = true;
    send_receipt(&mut bob, group, "read", 2).await;
    assert_eq!(first_receipt(&harness).await, 1);
    harness.owner.homes().refuse_history = false;
    let is_whole = |signal: &Signal| matches!(signal, Signal::Receipt { seq: 2, .. });
    wait_until("the whole receipt arrives", || harness.owner.homes().signals.iter().any(is_whole))
        .await;
}

/// Returns the `seq` of the first receipt that reaches the home.
async fn first_receipt(harness: &Harness) -> u64 {
    wait_until("a receipt arrives", || !harness.owner.homes().signals.is_empty()).await;
    let Signal::Receipt { seq, .. } = harness.owner.homes().signals[0] else {
        panic!("no receipt")
    };
    seq
}

#[tokio::test]
async fn an_invalid_receipt_is_rejected() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    send_receipt(&mut ann, group, "smelled", 1).await;
    assert_eq!(ann.next_of("error").await["payload"]["code"], "bad_frame");
    let mut other_zone = group;
    other_zone.shard.zone.0 += 1;
    send_receipt(&mut ann, other_zone, "read", 1).await;
    let error = ann.next_of("error").await;
    assert_eq!(error["payload"]["code"], "not_found");
    assert_eq!(error["conversation_id"], json!(other_zone));
}

#[tokio::test]
async fn a_user_who_hides_read_receipts_does_not_see_those_of_others() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let edge = harness.edge.local_addr();
    let hide = r#"{"settings":{"read_receipts":false}}"#;
    let hidden = http(edge, "PATCH", "/v1/users/me", Some(&harness.token("bob")), hide).await;
    assert_eq!(hidden.status, 200, "{hidden:?}");
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    let mut desktop = harness.session("bob").await;
    for n in 1..=3 {
        harness.send_message("ann", group, &format!("m{n}"), "hi");
    }
    send_receipt(&mut bob, group, "read", 2).await;
    assert_eq!(parse_receipt(&ann.next_of("receipt").await), ("bob", "delivered", 2));
    while parse_receipt(&desktop.next_of("receipt").await) != ("bob", "read", 2) {}
    send_receipt(&mut ann, group, "read", 3).await;
    assert_eq!(parse_receipt(&bob.next_of("receipt").await), ("ann", "delivered", 3));

    let path = format!("/v1/conversations/{group}/receipts?seq=1");
    for (user, shown) in [("ann", [true, false]), ("bob", [false, true])] {
        let page = http(edge, "GET", &path, Some(&harness.token(user)), "").await;
        let members = page.body["members"].as_array().unwrap();
        let read: Vec<_> = members.iter().map(|member| member.get("read_seq").is_some()).collect();
        assert_eq!(read, shown, "{user}: {}", page.body);
        assert!(members.iter().all(|member| member["delivered_seq"].as_u64() >= Some(2)));
    }
    // Enabling receipts again takes effect from the user's next receipt.
    let show = r#"{"settings":{"read_receipts":true}}"#;
    http(edge, "PATCH", "/v1/users/me", Some(&harness.token("bob")), show).await;
    bob.next_of("user.updated").await;
    let mut again = harness.session("bob").await;
    send_receipt(&mut again, group, "read", 3).await;
    while parse_receipt(&ann.next_of("receipt").await) != ("bob", "read", 3) {}
}
