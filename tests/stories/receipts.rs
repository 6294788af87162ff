//! Tests of read receipts across regions.

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::group;

async fn send_receipt(socket: &mut Socket, conversation: &str, kind: &str, seq: u64) {
    let payload = json!({"kind": kind, "seq": seq});
    let frame =
        json!({"type": "receipt.send", "conversation_id": conversation, "payload": payload});
    socket.send(frame).await.unwrap();
}

/// Waits until the user's inbox entry for `conversation` satisfies `predicate`, and returns it.
async fn inbox_entry(
    edge: &str,
    token: &str,
    conversation: &str,
    predicate: impl Fn(&Value) -> bool,
) -> Value {
    let started = std::time::Instant::now();
    loop {
        let inbox = http::get(edge, "/v1/inbox", token).await;
        let entries = inbox.body["conversations"].as_array().unwrap();
        let entry = entries.iter().find(|entry| entry["conversation_id"] == conversation);
        match entry.filter(|entry| predicate(entry)) {
            Some(entry) => return entry.clone(),
            None => assert!(started.elapsed().as_secs() < 30, "the inbox shows {}", inbox.body),
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_in_one_region_updates_receipts_and_unread_counts_in_others() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let conversation = group(&near, &ann, "tea", &["bob"]).await;
    let mut sender = Socket::session(&near, &ann).await;
    let mut phone = Socket::session(&far, &bob).await;
    let mut desktop = Socket::session(&near, &bob).await;
    for (n, mentions) in [(1, json!([])), (2, json!(["bob"])), (3, json!(["bob"])), (4, json!([]))]
    {
        let send = json!({"conversation_id": conversation, "client_msg_id": format!("m{n}"),
            "body": format!("number {n}"), "mentions": mentions});
        assert_eq!(http::post(&near, "/v1/messages", &ann, send).await.status, 201);
    }
    let unread = inbox_entry(&far, &bob, &conversation, |entry| entry["head_seq"] == 4).await;
    assert_eq!((&unread["unread"], &unread["mentions"]), (&json!(4), &json!(2)));
    assert_eq!(
        (&unread["last"]["sender"], &unread["last"]["preview"]),
        (&json!("ann"), &json!("number 4"))
    );

    let direct = json!({"kind": "direct", "user_id": "bob"});
    let direct = http::post(&near, "/v1/conversations", &ann, direct).await;
    let direct = direct.body["conversation_id"].as_str().unwrap();
    let empty_direct = inbox_entry(&far, &bob, direct, |_| true).await;
    assert_eq!((&empty_direct["counterpart"], empty_direct.get("last")), (&json!("ann"), None));

    // Receipts start when the home has responded to a session's edge, which a message proves.
    for socket in [&mut sender, &mut desktop] {
        socket.next_of("message.new").await;
    }
    send_receipt(&mut phone, &conversation, "read", 2).await;
    for socket in [&mut sender, &mut desktop] {
        let receipt = socket.next_of("receipt").await;
        assert_eq!(receipt["conversation_id"], conversation);
        assert_eq!(receipt["payload"], json!({"user_id": "bob", "kind": "read", "seq": 2}));
    }
    let read = inbox_entry(&far, &bob, &conversation, |entry| entry["read_seq"] == 2).await;
    assert_eq!((&read["unread"], &read["mentions"]), (&json!(2), &json!(1)));

    let mut non_member = Socket::session(&far, &mesh.token("eve")).await;
    send_receipt(&mut non_member, &conversation, "read", 2).await;
    assert_eq!(non_member.next_of("error").await["payload"]["code"], "not_a_member");

    let path = format!("/v1/conversations/{conversation}/receipts?seq=2");
    let receipts = http::get(&near, &path, &ann).await;
    assert_eq!(receipts.body["read_count"], 2);
    let members = receipts.body["members"].as_array().unwrap();
    let cursors: Vec<_> = members
        .iter()
        .map(|member| (&member["user_id"], &member["read_seq"], &member["delivered_seq"]))
        .collect();
    assert_eq!(
        cursors,
        [(&json!("ann"), &json!(4), &json!(4)), (&json!("bob"), &json!(2), &json!(2))]
    );
}
