//! Tests that a client without a WebSocket reads its own writes and misses nothing between polls.

use std::time::Duration;

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use crate::user::sign_in;
use crate::{group, make_group, text};

async fn mention_bob(sender: &User, id: &str, key: &str) {
    let message =
        json!({"conversation_id": id, "client_msg_id": key, "body": key, "mentions": ["bob"]});
    sender.request_ok("POST", "/v1/messages", message).await;
}

async fn mark_read(reader: &User, id: &str, seq: u64) {
    let path = format!("/v1/conversations/{id}/receipts");
    reader.request_ok("POST", &path, json!({"kind": "read", "seq": seq})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_receipt_shows_in_the_next_read() {
    let mesh = Mesh::up_with(&["--no-services"]);
    let (ann, bob) = (sign_in(&mesh, 0, "ann"), sign_in(&mesh, 1, "bob"));
    let id = group(&ann.edge, &ann.token, "tea", &["bob"]).await;
    for key in ["a", "b", "c"] {
        mention_bob(&ann, &id, key).await;
    }
    let has_all = || async { (bob.get("/v1/unread").await["mentions"] == 3).then_some(()) };
    eventually("three mentions", has_all).await;
    let path = format!("/v1/conversations/{id}/receipts");
    let delivered = json!({"kind": "delivered", "seq": 1});
    bob.request_ok("POST", &format!("{path}?device_id=phone"), delivered).await;
    let phone = json!([{"device_id": "phone", "delivered_seq": 1}]);
    let has_phone =
        || async { (bob.get(&path).await["members"][1]["devices"] == phone).then_some(()) };
    eventually("a receipt of the named device", has_phone).await;
    for (seq, read) in [(2, 2), (1, 2), (99, 3)] {
        mark_read(&bob, &id, seq).await;
        let totals = bob.get("/v1/unread").await;
        assert_eq!([&totals["unread"], &totals["mentions"]], [&json!(3 - read); 2]);
        assert_eq!(bob.get("/v1/inbox").await["conversations"][0]["read_seq"], read);
        let receipts = bob.get(&format!("/v1/conversations/{id}/receipts?seq={read}")).await;
        assert_eq!(receipts["members"][1]["read_seq"], read);
        assert_eq!(receipts["read_count"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_or_an_edit_shows_in_the_next_read() {
    let mesh = Mesh::up_with(&["--wan", "--no-services"]);
    let ann = sign_in(&mesh, 0, "ann");
    let mut groups = Vec::new();
    for home in &mesh.regions()[..2] {
        for durability in ["multi-region", "region"] {
            let request = json!({"name": "tea", "members": ["bob"], "home_region": home,
                                 "durability": durability});
            groups.push(make_group(&ann.edge, &ann.token, request).await);
        }
    }
    let has_all = || async { ann.get("/v1/inbox").await["conversations"].get(3).map(|_| ()) };
    eventually("four groups in the inbox", has_all).await;
    // Each message moves its group from the end of the inbox to the first page.
    for id in groups {
        let path = format!("/v1/conversations/{id}/messages");
        let expect = async |body: &str| {
            let (inbox, page) = tokio::join!(ann.get("/v1/inbox?limit=1"), ann.get(&path));
            assert_eq!(inbox["conversations"][0]["last"]["preview"], body, "{inbox}");
            assert_eq!(page["messages"][0]["body"], body);
        };
        mention_bob(&ann, &id, "sent").await;
        expect("sent").await;
        let edit = json!({"client_msg_id": "e", "body": "edited"});
        ann.request_ok("PATCH", &format!("{path}/1"), edit).await;
        expect("edited").await;
    }
}

async fn poll_after(user: &User, previous: &Value, query: &str) -> Value {
    user.get(&format!("/v1/poll?{query}&cursor={}", text(&previous["cursor"]))).await
}

fn types(page: &Value) -> Vec<String> {
    page["events"].as_array().unwrap().iter().map(|event| text(&event["type"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_returns_the_signals_since_the_previous_one_once() {
    let mesh = Mesh::up_with(&["--no-services"]);
    let (ann, bob) = (sign_in(&mesh, 0, "ann"), sign_in(&mesh, 1, "bob"));
    // The socket shows when an event has reached Ann's edge.
    let mut socket = Socket::session(&ann.edge, &ann.token).await;
    let id = group(&ann.edge, &ann.token, "tea", &["bob"]).await;
    socket.next_of("conversation.joined").await;
    let mut page = Value::Null;
    // Finished polls do not count against the limit of ten sessions.
    for _ in 0..12 {
        let response = http::get(&ann.edge, "/v1/poll?wait_ms=0", &ann.token).await;
        assert_eq!(response.status, 200);
        page = response.body;
    }
    mention_bob(&ann, &id, "a").await;
    socket.next_of("message.new").await;
    mark_read(&bob, &id, 1).await;
    socket.next_of("receipt").await;
    bob.request_ok("POST", &format!("/v1/conversations/{id}/typing"), json!({"state": "start"}))
        .await;
    socket.next_of("typing").await;
    let mut received = Vec::new();
    for _ in 0..3 {
        page = poll_after(&ann, &page, "wait_ms=0").await;
        received.extend(types(&page));
    }
    assert_eq!(received, ["message.new", "receipt", "typing"]);

    // Each of the next polls goes to another edge, which has no parked session.
    socket.send(json!({"type": "presence.watch", "payload": {"user_ids": ["bob"]}})).await.unwrap();
    socket.next_of("presence").await;
    mention_bob(&ann, &id, "b").await;
    mark_read(&bob, &id, 2).await;
    socket.next_of("receipt").await;
    bob.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Bob"})).await;
    socket.next_of("user.updated").await;
    ann.request_ok("PUT", "/v1/blocks/eve", Value::Null).await;
    received.clear();
    for region in [1, 2, 0, 1] {
        page = poll_after(&sign_in(&mesh, region, "ann"), &page, "wait_ms=0&watch=bob").await;
        received.extend(types(&page).into_iter().filter(|kind| kind != "presence"));
    }
    assert_eq!(received, ["message.new", "user.blocked", "user.updated", "receipt"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_presence_change_between_polls_ends_the_next_one_at_any_edge() {
    let mesh = Mesh::up_with(&["--no-services"]);
    let (ann, bob) = (sign_in(&mesh, 0, "ann"), sign_in(&mesh, 1, "bob"));
    bob.request_ok("PATCH", "/v1/users/me", json!({"settings": {"show_presence": "everyone"}}))
        .await;
    let first = sign_in(&mesh, 2, "ann").get("/v1/poll?wait_ms=0&watch=bob").await;
    let mut socket = Socket::session(&ann.edge, &ann.token).await;
    socket.send(json!({"type": "presence.watch", "payload": {"user_ids": ["bob"]}})).await.unwrap();
    let _online = Socket::session(&bob.edge, &bob.token).await;
    socket.next_where("bob to be online", |frame| frame["payload"]["state"] == "online").await;
    let poll = poll_after(&ann, &first, "wait_ms=30000&watch=bob");
    let page = tokio::time::timeout(Duration::from_secs(29), poll).await.expect("it ends early");
    assert_eq!(page["events"][0]["payload"]["state"], "online");
    let unchanged = poll_after(&ann, &page, "wait_ms=30000&watch=bob");
    assert!(tokio::time::timeout(Duration::from_secs(1), unchanged).await.is_err());
}
