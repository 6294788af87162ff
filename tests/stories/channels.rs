//! Tests of channels, which have few writers and many readers who cannot see each other.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use crate::{group, make_group};

async fn post(edge: &str, token: &str, conversation: &str, id: &str) -> http::HttpResponse {
    let send = json!({"conversation_id": conversation, "client_msg_id": id, "body": id});
    http::post(edge, "/v1/messages", token, send).await
}

async fn change_members(edge: &str, token: &str, channel: &str, change: Value) {
    let changed = http::post(edge, &format!("/v1/groups/{channel}/members"), token, change).await;
    assert_eq!(changed.status, 200, "{}", changed.body);
}

/// Waits until `conversation` is the first inbox entry and has `unread` unread messages.
async fn until_first_in_inbox(edge: &str, token: &str, conversation: &str, unread: u64) {
    eventually("the first inbox entry", || async {
        let first = &http::get(edge, "/v1/inbox?limit=1", token).await.body["conversations"][0];
        (first["conversation_id"] == conversation && first["unread"] == unread).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn channel_readers_receive_messages_but_learn_nothing_about_each_other() {
    let mesh = Mesh::up();
    let (near, far) = (mesh.edge(&mesh.regions()[0]), mesh.edge(&mesh.regions()[2]));
    let [ann, bob, cat] = ["ann", "bob", "cat"].map(|user| mesh.token(user));
    let channel = json!({"name": "news", "kind": "channel", "members": ["bob", "cat"]});
    let channel = make_group(&near, &ann, channel).await;
    for reader in [&bob, &cat] {
        until_first_in_inbox(&far, reader, &channel, 0).await;
    }
    for name in ["tea", "cake"] {
        until_first_in_inbox(&far, &bob, &group(&near, &ann, name, &["bob"]).await, 0).await;
    }
    let view = http::get(&far, &format!("/v1/groups/{channel}"), &bob).await.body;
    assert_eq!(view["members"], json!([{"user_id": "bob", "role": "member", "joined_seq": 1}]));
    assert_eq!((&view["member_count"], &view["post_policy"]), (&json!(3), &json!("admins")));
    assert_eq!(post(&far, &bob, &channel, "b1").await.code(), "forbidden");

    let (mut phone, mut desktop) =
        (Socket::session(&far, &bob).await, Socket::session(&near, &bob).await);
    let mut other = Socket::session(&near, &cat).await;
    assert_eq!(post(&near, &ann, &channel, "a1").await.status, 201);
    assert_eq!(other.next_of("message.new").await["payload"]["body"], "a1");
    until_first_in_inbox(&far, &bob, &channel, 1).await;
    for (kind, payload) in [
        ("typing.send", json!({"state": "start"})),
        ("receipt.send", json!({"kind": "read", "seq": 1})),
    ] {
        phone
            .send(json!({"type": kind, "conversation_id": channel, "payload": payload}))
            .await
            .unwrap();
    }
    assert_eq!(
        desktop.next_of("receipt").await["payload"]["seq"],
        1,
        "the reader's other devices get the receipt"
    );
    until_first_in_inbox(&far, &bob, &channel, 0).await;
    let receipts =
        http::get(&far, &format!("/v1/conversations/{channel}/receipts?seq=1"), &cat).await;
    assert!(receipts.status == 200 && !receipts.body.to_string().contains("bob"), "{receipts:?}");

    change_members(&near, &ann, &channel, json!({"add": ["dan"], "roles": {"bob": "admin"}})).await;
    let promoted = phone.next_of("conversation.updated").await;
    assert_eq!(promoted["payload"]["roles"], json!({"bob": "admin"}));
    let next = other.next_where("any frame", |_| true).await;
    let epoch = &promoted["payload"]["epoch"];
    assert_eq!(next["payload"], json!({"ver": 3, "epoch": epoch, "member_count": 4}));
    let changes = http::get(&far, &format!("/v1/conversations/{channel}/changes"), &cat).await.body;
    assert!(changes["ver"] == 3 && !changes.to_string().contains("\"bob\""), "{changes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_larger_than_any_group_keeps_its_members_after_a_move_and_a_region_loss() {
    let mesh = Mesh::for_load("three-regions");
    let regions = mesh.regions();
    let edge = mesh.edge(&regions[0]);
    let [ann, bob, cat] = ["ann", "bob", "cat"].map(|user| mesh.token(user));
    let channel = json!({"name": "news", "kind": "channel", "members": ["bob", "cat"]});
    let channel = make_group(&edge, &ann, channel).await;
    until_first_in_inbox(&edge, &bob, &channel, 0).await;
    for thousand in 0..10 {
        let readers: Vec<_> = (0..1_000).map(|n| format!("reader-{thousand}-{n}")).collect();
        change_members(&edge, &ann, &channel, json!({"add": readers})).await;
    }
    let last = mesh.token("reader-9-999");
    until_first_in_inbox(&edge, &last, &channel, 0).await;
    let mut reader = Socket::session(&edge, &bob).await;
    change_members(
        &edge,
        &ann,
        &channel,
        json!({"remove": ["cat"], "roles": {"reader-9-999": "admin"}}),
    )
    .await;
    post(&edge, &ann, &channel, "a1").await;
    let next = reader.next_where("any frame", |_| true).await;
    assert_eq!(
        next["type"], "message.new",
        "readers of a large channel are not notified when one leaves"
    );

    mesh.run_ok(&["conversation", "move", &channel, "--to", &regions[1]]);
    mesh.run_ok(&["region", "kill", &regions[1]]);
    assert_eq!(post(&edge, &last, &channel, "l1").await.body["seq"], 2);
    assert_eq!(reader.next_of("message.new").await["payload"]["body"], "l1");
    let path = format!("/v1/groups/{channel}");
    assert_eq!(http::get(&edge, &path, &bob).await.body["member_count"], 10_002);
    assert_eq!(http::get(&edge, &path, &cat).await.code(), "not_a_member");
}
