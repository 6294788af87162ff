//! Tests that short memberships reach every kind of client, and that a user's own show in the inbox.

use std::sync::Arc;

use client::{Client, Event, Options, Position};
use conversation::delivery::cursor::{CLOCK_SKEW_MS, ChangeAt, Cursor, Tracker};
use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use hearth_stories::{HANG_TIMEOUT, eventually};
use serde_json::{Value, json};
use wire::codec;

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

/// Runs the Rust SDK from a position until it has a listing and `count` joins, messages and leaves.
async fn run_sdk(user: &User, position: Position, count: usize) -> (Vec<String>, Position) {
    let (edges, token) =
        (client::fixed(vec![user.edge.clone()]), client::fixed_token(user.token.clone()));
    let (client, mut events) =
        Client::connect(Options { position, ..Options::new(Arc::new(net::OsNet), edges, token) });
    let (mut labels, mut is_listed) = (Vec::new(), false);
    while !is_listed || labels.len() < count {
        match tokio::time::timeout(HANG_TIMEOUT, events.next()).await.ok().flatten() {
            Some(Event::Listed) => is_listed = true,
            Some(Event::Joined(_)) => labels.push("conversation.joined".to_owned()),
            Some(Event::Message { message, .. }) => labels.push(message.content.body),
            Some(Event::Left { .. }) => labels.push("conversation.left".to_owned()),
            Some(_) => {}
            None => break,
        }
    }
    let position = events.position();
    client.close().await;
    (labels, position)
}

/// Rewrites one of Bob's cursors, so that it claims the first change of a conversation and a time.
fn forge(page: &Value, id: &str, since_ms: u64) -> Value {
    let bytes = BASE64URL_NOPAD.decode(text(&page["cursor"]).as_bytes()).unwrap();
    let (issued_ms, cursor): (u64, Cursor) = codec::Reader::new(&bytes[8..]).fields().unwrap();
    let first = ChangeAt { ver: 1, epoch: wire::Epoch(1), ts_ms: u64::MAX };
    let heads = std::iter::once((id.parse().unwrap(), first));
    let forged = Tracker::begin(since_ms + CLOCK_SKEW_MS, heads, None).cursor();
    let (mut replaced, mut fields) = (Vec::new(), Vec::new());
    codec::write(&(issued_ms, cursor), &mut replaced);
    codec::write(&(issued_ms, forged), &mut fields);
    fields.extend_from_slice(&bytes[8 + replaced.len()..]);
    let digest = ring::digest::digest(
        &ring::digest::SHA256,
        &[b"demo\0bob\0".as_slice(), fields.as_slice()].concat(),
    );
    json!({"cursor": BASE64URL_NOPAD.encode(&[&digest.as_ref()[..8], fields.as_slice()].concat())})
}

/// Covers a group that hides its history and one that does not, with honest and forged positions.
async fn a_replay_stays_within_the_membership(ann: &User, bob: &User, mut position: Position) {
    for visibility in ["all", "joined"] {
        let request =
            json!({"name": "tea", "durability": "region", "history_visibility": visibility});
        let id = make_group(&ann.edge, &ann.token, request).await;
        let start = bob.get("/v1/poll?wait_ms=0").await;
        post(ann, &id, "before").await;
        let as_stranger = bob
            .get(&format!(
                "/v1/poll?wait_ms=0&cursor={}",
                text(&forge(&start, &id, tasks::clock::unix_ms())["cursor"])
            ))
            .await;
        assert!(!as_stranger.to_string().contains(&id), "{as_stranger}");
        change_bob(ann, &id, "add").await;
        eventually("the join", || async { is_in_inbox(bob, &id).await.then_some(()) }).await;
        // This time hides the join from the read of Bob's stream.
        let forged = forge(&start, &id, tasks::clock::unix_ms());
        post(ann, &id, "first").await;
        // A session starts from the nearest replica, and gets the join live until that has it.
        let (received, as_member) = eventually("the join to reach the replica", || async {
            let run = run_sdk(bob, position.clone(), 1).await;
            (run.0 != ["conversation.joined"]).then_some(run)
        })
        .await;
        assert_eq!(received, ["first"]);
        ann.request_ok(
            "DELETE",
            &format!("/v1/conversations/{id}/messages/1?client_msg_id=d"),
            Value::Null,
        )
        .await;
        post(ann, &id, "second").await;
        change_bob(ann, &id, "remove").await;
        post(ann, &id, "after").await;
        eventually("the removal", || async { (!is_in_inbox(bob, &id).await).then_some(()) }).await;

        let deletion = if visibility == "all" { "message.deleted" } else { "conversation.updated" };
        let expected = ["conversation.joined", "first", deletion, "second", "conversation.left"];
        for page in [&start, &forged] {
            assert_eq!(labels(&poll(bob, page, expected.len()).await), expected, "{visibility}");
        }
        let (received, as_former) = run_sdk(bob, as_member, 2).await;
        assert_eq!(received, expected[3..]);
        position = as_former;
        if visibility == "joined" {
            change_bob(ann, &id, "add").await;
            eventually("the join", || async { is_in_inbox(bob, &id).await.then_some(()) }).await;
            let expected = [&expected[..], &expected[..1]].concat();
            for page in [&start, &forged] {
                assert_eq!(labels(&poll(bob, page, expected.len()).await), expected, "added again");
            }
            a_former_member_receives_a_missed_deletion(ann, bob, &id).await;
        }
    }
}

async fn an_edit_between_two_memberships_stays_hidden(ann: &User, bob: &User) {
    let request = json!({"name": "tea", "durability": "region", "history_visibility": "joined"});
    let id = make_group(&ann.edge, &ann.token, request).await;
    let start = bob.get("/v1/poll?wait_ms=0").await;
    for (seq, body) in [(1, "first"), (2, "second")] {
        change_bob(ann, &id, "add").await;
        eventually("the join", || async { is_in_inbox(bob, &id).await.then_some(()) }).await;
        post(ann, &id, body).await;
        change_bob(ann, &id, "remove").await;
        ann.edit(&id, seq, "secret").await;
        eventually("the removal", || async { (!is_in_inbox(bob, &id).await).then_some(()) }).await;
    }
    let expected = ["conversation.joined", "", "conversation.left"].repeat(2);
    assert_eq!(labels(&poll(bob, &start, expected.len()).await), expected);
}

async fn a_former_member_receives_a_missed_deletion(ann: &User, bob: &User, id: &str) {
    let message = json!({"conversation_id": id, "client_msg_id": "held", "body": "held"});
    let ack = ann.request_ok("POST", "/v1/messages", message).await;
    let path = format!("/v1/conversations/{id}/messages/{}?client_msg_id=d2", ack["seq"]);
    ann.request_ok("DELETE", &path, Value::Null).await;
    change_bob(ann, id, "remove").await;
    eventually("the removal", || async { (!is_in_inbox(bob, id).await).then_some(()) }).await;
    let mut socket = bob.connect().await;
    let payload = json!({"after_ver": {id: ack["ver"]}, "ended": [id]});
    socket.send(json!({"type": "sync", "payload": payload})).await.unwrap();
    let event = socket.next_where("a change", |event| event["payload"]["ver"].is_u64()).await;
    assert_eq!(event["type"], "message.deleted");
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
    let (_, offline) = run_sdk(&bob, Position::default(), 0).await;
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
    let (received, position) = run_sdk(&bob, offline, expected.len()).await;
    assert_eq!(received, expected, "after a restart of the SDK");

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
    Box::pin(a_replay_stays_within_the_membership(&ann, &bob, position)).await;
    Box::pin(an_edit_between_two_memberships_stays_hidden(&ann, &bob)).await;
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
