//! Tests that a retention policy hides messages in every region, and that a purge removes them.

use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, markers};
use serde_json::{Value, json};

const POLICY: &str = "/v1/retention";
/// Part of everything that expires or is replaced.
const GONE: &str = "zqvanishing";
const FORMER_NAME: &str = "zqformername";
const KEPT: &str = "zqlasting";

async fn create(user: &User, name: &str, durability: &str) -> String {
    let group = json!({"name": name, "members": ["bob", "cat"], "durability": durability});
    let group = user.request_ok("POST", "/v1/groups", group).await;
    assert_eq!(group["first_seq"], 1);
    group["conversation_id"].as_str().unwrap().to_owned()
}

async fn send(user: &User, id: &str, message: Value) {
    erasure::send(user, id, &rand::random::<u64>().to_string(), message).await;
}

/// Sends three messages with a mention, a thread, a file, a pin and a reaction. Returns the file.
async fn populate(ann: &User, id: &str) -> String {
    let file = ann.upload(GONE.as_bytes()).await;
    send(ann, id, json!({"body": GONE, "mentions": ["bob"]})).await;
    send(ann, id, json!({"body": GONE, "thread": 1})).await;
    send(ann, id, json!({"body": GONE, "attachments": [{"media_id": file}]})).await;
    for rest in ["pins/1", "messages/1/reactions/%F0%9F%AB%96"] {
        ann.request_ok("PUT", &format!("/v1/conversations/{id}/{rest}"), Value::Null).await;
    }
    file
}

/// Returns the `first_seq` of the `sync.reset`, if any, and the number of messages.
async fn sync(user: &User, payload: Value) -> (Option<u64>, usize) {
    let mut socket = Socket::session(&user.edge, &user.token).await;
    socket.send(json!({"id": "s", "type": "sync", "payload": payload})).await.unwrap();
    let (mut first_seq, mut messages) = (None, 0);
    loop {
        let frame = socket.next_where("any frame", |_| true).await;
        match frame["type"].as_str().unwrap() {
            "sync.done" => return (first_seq, messages),
            "sync.reset" => first_seq = Some(frame["payload"]["first_seq"].as_u64().unwrap()),
            "error" => panic!("{frame}"),
            kind => messages += usize::from(kind == "message.new"),
        }
    }
}

async fn inbox_line(user: &User, id: &str) -> Value {
    eventually("the inbox line", || async {
        let inbox = user.get("/v1/inbox").await;
        inbox["conversations"].as_array()?.iter().find(|it| it["conversation_id"] == id).cloned()
    })
    .await
}

/// Checks that message 4 is all that is left.
async fn assert_expired(bob: &User, id: &str) {
    for (rest, count) in [
        ("messages", 1),
        ("messages?after=0", 1),
        ("messages?around=1", 1),
        ("messages?before=4", 0),
        ("threads/1/messages", 0),
    ] {
        let page = bob.get(&format!("/v1/conversations/{id}/{rest}")).await;
        assert_eq!(page["messages"].as_array().unwrap().len(), count, "{rest}: {page}");
        assert!(page["first_seq"] == 4 && page["has_more"] == false, "{rest}: {page}");
    }
    let group = bob.get(&format!("/v1/groups/{id}")).await;
    assert_eq!((&group["first_seq"], &group["pins"]), (&json!(4), &json!([])));
    let changes = bob.get(&format!("/v1/conversations/{id}/changes")).await;
    assert_eq!(changes["ver"], changes["changes"].as_array().unwrap().len(), "{changes}");
    let text = changes.to_string();
    assert!(text.contains(KEPT) && !text.contains(GONE) && !text.contains('🫖'), "{text}");
    assert_eq!(sync(bob, json!({"after": {id: 2}})).await, (Some(4), 0));
    assert_eq!(sync(bob, json!({"after": {id: 3}})).await, (None, 1));
    assert_eq!(sync(bob, json!({"after_ver": {id: 3}})).await, (Some(4), 0));
    assert_eq!(sync(bob, json!({"after_ver": {id: 4}})).await, (None, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_messages_and_a_former_name_are_hidden_and_then_purged() {
    Box::pin(expire_and_purge("multi-region")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn expired_messages_of_a_single_region_group_are_hidden_and_then_purged() {
    Box::pin(expire_and_purge("region")).await;
}

async fn expire_and_purge(durability: &str) {
    let keys = "[[tenant]]\nretention_grace_s = 1\nsweep_s = 1\n";
    let mesh = Mesh::in_world(&small_world().replace("[[tenant]]\n", keys));
    let ann = User::with_roles(&mesh, "demo", "ann", &["tenant_admin", "compliance"]);
    let bob = User::new(&mesh, "us-east", "demo", "bob");
    let (id, exempt) =
        (&*create(&ann, "idle", durability).await, &*create(&ann, FORMER_NAME, durability).await);
    send(&ann, exempt, json!({"body": KEPT})).await;
    let path = format!("/v1/groups/{exempt}");
    ann.request_ok("POST", &format!("{path}/members"), json!({"remove": ["cat"]})).await;
    ann.request_ok("PATCH", &path, json!({"name": "renamed"})).await;
    inbox_line(&bob, id).await;
    let poll = bob.get("/v1/poll?wait_ms=0").await;
    let file = populate(&ann, id).await;
    // The session keeps the conversation watched, and the syncs fill the edge's shared pages.
    let mut live = Socket::session(&bob.edge, &bob.token).await;
    for payload in [json!({"after": {id: 0}}), json!({"after_ver": {id: 0}})] {
        assert_eq!(sync(&bob, payload).await, (None, 3));
    }
    let line = inbox_line(&bob, id).await;
    assert!(line["unread"] == 3 && line.to_string().contains(GONE), "{line}");
    assert_eq!(line["last"]["attachment_count"], 1);
    assert_eq!(bob.metadata(&file).await.status, 200);
    markers::assert_present(mesh.dir(), &[GONE, FORMER_NAME]);

    let policy = json!({"keep_s": null, "kinds": {"group": 1}, "conversations": {exempt: null}});
    assert_eq!(bob.request("PUT", POLICY, policy.clone()).await.code(), "forbidden");
    assert_eq!(ann.get(POLICY).await, json!({"keep_s": null, "effective_ms": 0}));
    let set = ann.request_ok("PUT", POLICY, policy).await;
    assert_eq!(ann.get(POLICY).await, set);
    let update = live.next_where("the expiry", |it| it["payload"]["first_seq"] == 4).await;
    assert_eq!(update["type"], "conversation.updated");
    ann.request_ok("PUT", POLICY, json!({"keep_s": null})).await;
    let line = inbox_line(&bob, id).await;
    assert!(line["unread"] == 0 && !line.to_string().contains(GONE), "{line}");
    assert_eq!(bob.metadata(&file).await.code(), "not_found");
    send(&ann, id, json!({"body": KEPT})).await;
    live.next_where("the new message", |it| it["payload"]["body"] == KEPT).await;
    assert_expired(&bob, id).await;
    let far = User::new(&mesh, "ap-south", "demo", "bob");
    let poll = far.get(&format!("/v1/poll?cursor={}", poll["cursor"].as_str().unwrap())).await;
    let poll = poll.to_string();
    assert!(poll.contains("sync.reset") && poll.contains(r#""first_seq":4"#), "{poll}");

    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &[GONE, FORMER_NAME], KEPT);
    assert_expired(&ann, id).await;
    assert_eq!(ann.get(&path).await["first_seq"], 1);
    assert_eq!(inbox_line(&bob, exempt).await["name"], "renamed");
    eventually("the audit entries", || async {
        let log = ann.get("/v1/audit").await.to_string();
        (log.matches("retention.set").count() == 2).then_some(())
    })
    .await;
}
