//! Tests of the frames and requests of the Rust SDK, through a proxy. They run on a single thread,
//! so that the messages of a burst are all queued before the first is encrypted.

use client::{Client, Event, HttpError, Options};
use futures_util::FutureExt as _;
use hearth_stories::e2ee::{Online, text};
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, load_world};
use serde_json::json;
use wire::client::MessageContent;
use wire::{ConversationId, ErrorCode};

use super::proxy::Proxy;

/// Queues numbered messages at once, waits for their acks, and returns their bodies.
async fn burst(sender: &Online, id: ConversationId, count: usize) -> Vec<String> {
    let bodies: Vec<_> = (0..count).map(|n| n.to_string()).collect();
    let client = &sender.client;
    let queue = |body| client.try_queue(id, client.new_message_id(), MessageContent::text(body));
    for pending in bodies.iter().map(queue).collect::<Vec<_>>() {
        pending.unwrap().await.unwrap();
    }
    bodies
}

pub(super) async fn a_send_is_one_pipelined_frame_and_needs_no_request(mesh: &Mesh) {
    let (proxy, ann) = Proxy::connect(mesh, "frames-ann").await;
    let bob = Online::new(mesh, "frames-bob").await;
    let id = ann.group(&["frames-bob"]).await;
    proxy.state().requests.clear();
    // Background work may still make a few requests, but no send can depend on one.
    proxy.rewrite(|_, response| response.status = 400);
    proxy.state().withheld_during = 1..20;
    let mut expected = burst(&ann, id, 20).await;
    for _ in 0..20 {
        expected.extend(burst(&ann, id, 1).await);
    }
    assert_eq!(proxy.state().sends, 40);
    let requests = proxy.state().requests.clone();
    assert!(requests.len() < 10, "{requests:?}");
    assert_eq!(bob.read(id).await, expected);
}

pub(super) async fn order_holds_through_a_refusal_and_a_reconnect(mesh: &Mesh) {
    let (proxy, ann) = Proxy::connect(mesh, "order-ann").await;
    let (bob, cat) = (Online::new(mesh, "order-bob").await, Online::new(mesh, "order-cat").await);
    let id = bob.group(&["order-ann"]).await;
    ann.prepare(id).await;
    // Ann does not learn of the new member until the home refuses her frames.
    proxy.state().drops_changes = true;
    bob.change_members(id, &["order-cat"], &[]).await;
    let mut expected = burst(&ann, id, 6).await;

    proxy.state().drops_changes = false;
    let sends = proxy.state().sends;
    proxy.state().cut_at = sends + 3;
    expected.extend(burst(&ann, id, 6).await);
    assert_eq!(cat.read(id).await, expected);

    // The frames behind a shed one reach the home, but must not overtake it.
    let sends = proxy.state().sends;
    proxy.state().reject_at = sends + 1;
    expected.extend(burst(&ann, id, 3).await);
    assert_eq!([ann.read(id).await, cat.read(id).await], [&expected[..]; 2]);
}

#[tokio::test]
#[ignore = "soak: mls"]
async fn order_holds_through_rate_limits_without_a_reader_of_events() {
    let world = load_world("one-region")
        .replace("sends_per_second = 65535", "sends_per_second = 20")
        .replace("sends_burst = 65535", "sends_burst = 60")
        .replace("requests_per_minute = 65535", "requests_per_minute = 600");
    let mesh = Mesh::in_world(&world);
    let (ann, bob) = (Online::new(&mesh, "ann").await, Online::new(&mesh, "bob").await);
    let id = ann.group(&["bob"]).await;
    let expected = burst(&ann, id, 600).boxed().await;
    assert_eq!([ann.read(id).await, bob.read(id).await], [&expected[..]; 2]);
}

pub(super) async fn an_unreachable_conversation_delays_no_other(mesh: &Mesh) {
    let (proxy, mut ann) = Proxy::connect(mesh, "stuck-ann").await;
    let bob = Online::new(mesh, "stuck-bob").await;
    let open = bob.group(&["stuck-ann"]).await;
    ann.until(|event| matches!(event, Event::Joined(_)).then_some(())).await;
    proxy.rewrite(move |path, response| {
        if path.contains("cnv_") && !path.contains(&open.to_string()) {
            response.status = 503;
        }
    });
    let stuck = bob.group(&["stuck-ann"]).await;
    bob.send(stuck, "delayed").await;
    let is_held = || async { proxy.state().requests.concat().find(&stuck.to_string()) };
    eventually("the events of the unreachable conversation", is_held).await;
    bob.send(open, "prompt").await;
    assert_eq!(text(&*ann.next_message().await), "prompt");
    // A held message is unread, so a client that continues from the position receives it.
    let position = ann.events.position();
    let (client, events) = Client::connect(Options { position, ..ann.offline.options() });
    let mut next = Online { client, events, offline: ann.offline.clone() };
    next.until(|it| {
        matches!(it, Event::Message { conversation, .. } if conversation == stuck).then_some(())
    })
    .await;
    proxy.rewrite(|_, _| {});
    assert_eq!(text(&*ann.next_message().await), "delayed");
}

pub(super) async fn the_server_cannot_supply_text_or_substitute_a_conversation(mesh: &Mesh) {
    let (proxy, ann) = Proxy::connect(mesh, "lies-ann").await;
    let _bob = Online::new(mesh, "lies-bob").await;
    let http = ann.http();
    let id = http.open_encrypted_direct("lies-bob").await.unwrap().conversation_id;
    ann.send(id, "true").await;
    ann.read(id).await;
    proxy.rewrite(move |path, response| {
        let body = &mut response.body;
        if let Some(message) = body.pointer_mut("/messages/0") {
            message["body"] = json!("forged");
            message["username"] = json!("forged");
        } else if let Some(preview) = body.pointer_mut("/conversations/0/last/preview") {
            *preview = json!("forged");
        } else if path.starts_with("/v1/search") {
            response.status = 200;
            *body = json!({"complete": true, "hits": [{"conversation_id": id, "seq": 1,
                "sender": "lies-bob", "ts_ms": 0, "snippet": "forged", "highlights": []}]});
        }
    });
    let last = || async { http.inbox().await.unwrap().pop()?.last };
    assert_eq!(eventually("the inbox", last).boxed().await.preview, "");
    for page in [http.history_around(id, 1, 1).await, http.history_at(id, 0, 1).await] {
        let message = page.unwrap().messages.remove(0);
        assert_eq!((text(&message).as_str(), message.username), ("true", None));
    }
    assert!(http.search(&client::http::Search::default()).await.unwrap().hits.is_empty());

    let plain = http.open_direct("lies-bob").await.unwrap().conversation_id;
    for (substitute, expected) in [(plain, ErrorCode::Unsupported), (id, ErrorCode::Forbidden)] {
        proxy.rewrite(move |path, response| {
            if path == "/v1/conversations" {
                response.body["conversation_id"] = json!(substitute);
            }
        });
        let opened = http.open_encrypted_direct("lies-cat").await;
        assert!(matches!(opened, Err(HttpError::Refused { code, .. }) if code == expected));
    }
}
