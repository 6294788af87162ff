//! Tests that short memberships reach every kind of client, and that a user's own show in the inbox.

use futures_util::future::join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use hearth_stories::{HANG_TIMEOUT, eventually};
use serde_json::{Value, json};

use crate::user::sign_in;
use crate::{make_group, text};

const ROUNDS: usize = 15;

async fn post(sender: &User, id: &str, body: &str) {
    let message = json!({"conversation_id": id, "client_msg_id": body, "body": body});
    sender.request_ok("POST", "/v1/messages", message).await;
}

async fn change_bob(owner: &User, id: &str, action: &str) {
    owner.request_ok("POST", &format!("/v1/groups/{id}/members"), json!({action: ["bob"]})).await;
}

async fn is_in_inbox(user: &User, id: &str) -> bool {
    user.get("/v1/inbox").await.to_string().contains(id)
}

/// Returns the body of a message, or else the type of the event.
fn label(event: &Value) -> String {
    event["payload"]["body"].as_str().map_or_else(|| text(&event["type"]), str::to_owned)
}

/// Polls from the cursor of `page` until `count` events of conversations have arrived.
async fn poll(user: &User, page: &Value, count: usize) -> Vec<Value> {
    let (mut events, mut page) = (Vec::new(), page.clone());
    let all = async {
        while events.len() < count {
            page =
                user.get(&format!("/v1/poll?wait_ms=500&cursor={}", text(&page["cursor"]))).await;
            let received = page["events"].as_array().unwrap().iter();
            events.extend(received.filter(|it| it["payload"]["ver"].is_u64()).cloned());
        }
    };
    // The caller's assertion shows what is missing.
    _ = tokio::time::timeout(HANG_TIMEOUT, all).await;
    events
}

fn labels(events: &[Value]) -> Vec<String> {
    events.iter().map(label).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_membership_reaches_sockets_and_cursors() {
    let mesh = Mesh::up_with(&["--wan", "--no-services"]);
    let (ann, bob) = (sign_in(&mesh, 0, "ann"), sign_in(&mesh, 2, "bob"));
    // The group changes faster than Bob's stream can follow. Ann's socket keeps the feed at his edge
    // ahead, so his joins need a backfill.
    let request = json!({"name": "tea", "durability": "region"});
    let id = make_group(&ann.edge, &ann.token, request).await;
    post(&ann, &id, "before").await;
    let _watcher = sign_in(&mesh, 2, "ann").connect().await;
    let (mut socket, start) = (bob.connect().await, bob.get("/v1/poll?wait_ms=0").await);
    let membership =
        |n| ["conversation.joined".into(), format!("in-{n}"), "conversation.left".into()];
    let mut expected: Vec<String> = (0..ROUNDS).flat_map(membership).collect();
    let churn = async {
        for n in 0..ROUNDS {
            change_bob(&ann, &id, "add").await;
            post(&ann, &id, &format!("in-{n}")).await;
            change_bob(&ann, &id, "remove").await;
            post(&ann, &id, &format!("out-{n}")).await;
        }
        for next in &expected {
            let event = socket.next_where(next, |event| event["payload"]["ver"].is_u64()).await;
            assert_eq!(label(&event), *next);
        }
    };
    let ((), polled) = tokio::join!(churn, poll(&bob, &start, expected.len()));
    assert_eq!(labels(&polled), expected, "while polling");
    eventually("the removal", || async { (!is_in_inbox(&bob, &id).await).then_some(()) }).await;

    // A former member gets nothing that was written after the removal.
    let edit = json!({"client_msg_id": "e", "body": "secret"});
    ann.request_ok("PATCH", &format!("/v1/conversations/{id}/messages/2"), edit).await;
    ann.request_ok("PATCH", &format!("/v1/groups/{id}"), json!({"name": "secret"})).await;
    let polled = poll(&sign_in(&mesh, 1, "bob"), &start, expected.len()).await;
    assert!(!json!(polled).to_string().contains("secret"));
    assert_eq!(polled[1]["payload"]["deleted"], true);
    expected[1] = String::new();
    assert_eq!(labels(&polled), expected, "as a former member");

    change_bob(&ann, &id, "add").await;
    let head = socket.next_of("conversation.joined").await["payload"]["ver"].as_u64().unwrap();
    expected[1] = "secret".into();
    expected.push("conversation.joined".into());
    assert_eq!(labels(&poll(&bob, &start, expected.len()).await), expected, "as a member");
    socket.send(json!({"type": "sync", "payload": {"after_ver": {&id: 1}}})).await.unwrap();
    for ver in 2..=head {
        let event = socket.next_where("a change", |event| event["payload"]["ver"].is_u64()).await;
        assert_eq!(event["payload"]["ver"], ver, "a sync omits nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_own_create_join_or_leave_shows_at_once_and_a_retry_creates_nothing() {
    let mesh = Mesh::up_with(&["--wan", "--no-services"]);
    let ann = [0, 1, 2].map(|region| sign_in(&mesh, region, "ann"));
    let bob = [0, 1, 2].map(|region| sign_in(&mesh, region, "bob"));
    let expect = async |user: &[User; 3], id: &str, is_listed: bool| {
        let reads = user.iter().map(|at_edge| is_in_inbox(at_edge, id));
        assert_eq!(join_all(reads).await, [is_listed; 3]);
    };
    let mut request =
        json!({"name": "tea", "durability": "region", "history_visibility": "joined"});
    let id = make_group(&ann[0].edge, &ann[0].token, request.clone()).await;
    expect(&ann, &id, true).await;
    let path = format!("/v1/groups/{id}");
    ann[0].request_ok("PATCH", &path, json!({"join_policy": "link"})).await;
    let invite = ann[0].request_ok("POST", &format!("{path}/invites"), json!({})).await;
    for user in &bob {
        user.request_ok("POST", &format!("/v1/invites/{}", text(&invite["code"])), Value::Null)
            .await;
        expect(&bob, &id, true).await;
        user.request_ok("POST", &format!("{path}/leave"), Value::Null).await;
        expect(&bob, &id, false).await;
    }

    request["client_group_id"] = json!("first");
    let created = ann[0].request("POST", "/v1/groups", request.clone()).await;
    assert_eq!((created.status, &created.body["history_visibility"]), (201, &json!("joined")));
    for (user, is_retry) in [(&ann[0], true), (&ann[2], true), (&bob[0], false)] {
        let again = user.request("POST", "/v1/groups", request.clone()).await;
        assert_eq!(again.status, if is_retry { 200 } else { 201 });
        assert_eq!(again.body["conversation_id"] == created.body["conversation_id"], is_retry);
    }
    request["client_group_id"] = json!("overlapping");
    let attempts = ann.iter().map(|it| it.request_ok("POST", "/v1/groups", request.clone()));
    let groups = join_all(attempts).await;
    for group in &groups {
        assert_eq!(group["conversation_id"], groups[0]["conversation_id"]);
    }
    request["client_group_id"] = json!("not a key");
    assert_eq!(ann[0].code("POST", "/v1/groups", request).await, "bad_request");
}
