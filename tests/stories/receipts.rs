//! Tests of read receipts across regions.

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::group;

async fn say(socket: &mut Socket, conversation: &str, kind: &str, seq: u64) {
    let payload = json!({"kind": kind, "seq": seq});
    let frame =
        json!({"type": "receipt.send", "conversation_id": conversation, "payload": payload});
    socket.send(frame).await.unwrap();
}

/// Waits until the user's inbox entry for `conversation` satisfies `wanted`, and returns it.
async fn line(
    edge: &str,
    token: &str,
    conversation: &str,
    wanted: impl Fn(&Value) -> bool,
) -> Value {
    let began = std::time::Instant::now();
    loop {
        let inbox = http::get(edge, "/v1/inbox", token).await;
        let lines = inbox.body["conversations"].as_array().unwrap();
        let line = lines.iter().find(|line| line["conversation_id"] == conversation);
        match line.filter(|line| wanted(line)) {
            Some(line) => return line.clone(),
            None => assert!(began.elapsed().as_secs() < 30, "the inbox shows {}", inbox.body),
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
    for (n, mentions) in [(1, json!([])), (2, json!(["bob"])), (3, json!(["bob"])), (4, json!([]))]
    {
        let send = json!({"conversation_id": conversation, "client_msg_id": format!("m{n}"),
            "body": format!("number {n}"), "mentions": mentions});
        assert_eq!(http::post(&near, "/v1/messages", &ann, send).await.status, 201);
    }
    let unread = line(&far, &bob, &conversation, |line| line["head_seq"] == 4).await;
    assert_eq!((&unread["unread"], &unread["mentions"]), (&json!(4), &json!(2)));
    assert_eq!(
        (&unread["last"]["sender"], &unread["last"]["preview"]),
        (&json!("ann"), &json!("number 4"))
    );

    let direct = json!({"kind": "direct", "user_id": "bob"});
    let direct = http::post(&near, "/v1/conversations", &ann, direct).await;
    let direct = direct.body["conversation_id"].as_str().unwrap();
    let alone = line(&far, &bob, direct, |_| true).await;
    assert_eq!((&alone["counterpart"], alone.get("last")), (&json!("ann"), None));

    let mut sender = Socket::session(&near, &ann).await;
    let mut phone = Socket::session(&far, &bob).await;
    let mut desk = Socket::session(&near, &bob).await;
    say(&mut phone, &conversation, "read", 2).await;
    for socket in [&mut sender, &mut desk] {
        let told = socket.next_of("receipt").await;
        assert_eq!(told["conversation_id"], conversation);
        assert_eq!(told["payload"], json!({"user_id": "bob", "kind": "read", "seq": 2}));
    }
    let read = line(&far, &bob, &conversation, |line| line["read_seq"] == 2).await;
    assert_eq!((&read["unread"], &read["mentions"]), (&json!(2), &json!(1)));

    let mut stranger = Socket::session(&far, &mesh.token("eve")).await;
    say(&mut stranger, &conversation, "read", 2).await;
    assert_eq!(stranger.next_of("error").await["payload"]["code"], "not_a_member");

    let path = format!("/v1/conversations/{conversation}/receipts?seq=2");
    let receipts = http::get(&near, &path, &ann).await;
    assert_eq!(receipts.body["read_count"], 2);
    let members = receipts.body["members"].as_array().unwrap();
    let cursors: Vec<_> =
        members.iter().map(|of| (&of["user_id"], &of["read_seq"], &of["delivered_seq"])).collect();
    assert_eq!(
        cursors,
        [(&json!("ann"), &json!(4), &json!(4)), (&json!("bob"), &json!(2), &json!(2))]
    );
}
