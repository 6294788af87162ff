//! Cases of what one user sees of another's changes.

use std::time::Duration;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use super::members;
use crate::text;

const THUMBS_UP: &str = "messages/1/reactions/%F0%9F%91%8D";
/// The protocol allows retracted content to be visible for this long.
const HIDDEN_AFTER: Duration = Duration::from_secs(2);

pub(super) async fn a_channel_names_a_reactor_only_to_themselves(mesh: &Mesh) {
    let mut all = members(mesh, ["host", "reactor", "onlooker"]).await;
    let channel = json!({"kind": "channel", "name": "news", "members": ["reactor", "onlooker"]});
    let id = text(&all[0].ok("POST", "/v1/groups", channel).await["conversation_id"]);
    all.iter_mut().for_each(|member| member.id.clone_from(&id));
    let [host, reactor, onlooker] = all;
    host.say(json!({})).await;
    onlooker.expect_counts([1, 0, 1, 0]).await;
    let mut socket = onlooker.user.connect().await;
    let ver = reactor.ok("PUT", THUMBS_UP, Value::Null).await["ver"].take();
    let live = socket.next_of("reaction").await["payload"].take();
    assert_eq!((live.get("sender"), &live["count"]), (None, &json!(1)));
    for (member, is_named) in [(onlooker, false), (reactor, true)] {
        let changes = member.get(&format!("changes?at_least_ver={ver}")).await.to_string();
        assert!(changes.contains('👍') && changes.contains("reactor") == is_named, "{changes}");
    }
}

pub(super) async fn held_events_lose_what_was_retracted_meanwhile(mesh: &Mesh) {
    let [ann, bob] = members(mesh, ["ann-held", "bob-held"]).await;
    bob.expect_counts([0, 0, 0, 0]).await;
    let mut live = bob.user.connect().await;
    let bearer = format!("Bearer {}", bob.user.token);
    let headers = [("authorization", bearer.as_str())];
    let mut held = Socket::open_with_query(&bob.user.edge, "?resume=1", &headers).await.unwrap();
    held.next_of("hello").await;
    for _ in 0..2 {
        ann.say(json!({"body": "secret"})).await;
    }
    ann.ok("PUT", THUMBS_UP, Value::Null).await;
    for text in ["secret", "public"] {
        ann.ok("PATCH", "messages/2", json!({"client_msg_id": text, "body": text})).await;
        ann.ok("PATCH", &format!("/v1/groups/{}", ann.id), json!({"topic": text})).await;
    }
    ann.delete(1).await;
    live.next_of("message.deleted").await;
    tokio::time::sleep(HIDDEN_AFTER).await;
    held.send(json!({"type": "sync", "payload": {"after": {}}})).await.unwrap();
    let mut frames = Vec::new();
    for ver in 2..=9 {
        frames.push(held.next_where("the next change", |it| it["payload"]["ver"] == ver).await);
    }
    assert_eq!(frames[0]["payload"]["deleted"], true);
    assert_eq!(frames[1]["payload"]["body"], "public");
    let frames = json!(frames).to_string();
    assert!(!frames.contains("secret") && !frames.contains('👍'), "{frames}");
}

pub(super) async fn a_reply_reveals_nothing_about_a_hidden_root(mesh: &Mesh) {
    let [ann, bob] = members(mesh, ["ann-root", "bob-root"]).await;
    let group = format!("/v1/groups/{}", ann.id);
    ann.ok("PATCH", &group, json!({"history_visibility": "joined"})).await;
    ann.say(json!({})).await;
    ann.say(json!({"thread": 1})).await;
    for change in ["remove", "add"] {
        ann.ok("POST", &format!("{group}/members"), json!({change: ["bob-root"]})).await;
    }
    for root in [1, 2] {
        let reply =
            json!({"conversation_id": bob.id, "client_msg_id": "r", "body": "x", "thread": root});
        assert_eq!(bob.call("POST", "/v1/messages", reply).await.code(), "not_found");
    }
    ann.say(json!({"thread": 1})).await;
    assert_eq!(bob.say(json!({"thread": 1})).await, 4);
}

pub(super) async fn a_large_read_count_omits_members_who_now_hide_receipts(mesh: &Mesh) {
    let [ann, bob] = members(mesh, ["ann-large", "bob-large"]).await;
    let crowd: Vec<String> = (0..199).map(|n| format!("crowd-{n}")).collect();
    ann.ok("POST", &format!("/v1/groups/{}/members", ann.id), json!({"add": crowd})).await;
    ann.say(json!({})).await;
    bob.ok("POST", "receipts", json!({"kind": "read", "seq": 1})).await;
    for (is_shared, count) in [(true, 2), (false, 1)] {
        bob.ok("PATCH", "/v1/users/me", json!({"settings": {"read_receipts": is_shared}})).await;
        eventually(&format!("the read count is {count}"), || async {
            (ann.get("receipts?seq=1").await["read_count"] == count).then_some(())
        })
        .await;
    }
}

pub(super) async fn a_preview_shows_that_its_message_is_deleted(mesh: &Mesh) {
    let [ann] = members(mesh, ["ann-preview"]).await;
    ann.delete(ann.say(json!({})).await).await;
    eventually("the preview is marked", || async {
        (ann.get("/v1/inbox").await["conversations"][0]["last"]["deleted"] == true).then_some(())
    })
    .await;
}
