//! Tests that `history_visibility` binds every way of reading a group, in every region.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};

/// The text of every message from before eve joins.
const SECRET: &str = "secret";

struct Group {
    id: String,
    ann: User,
}

impl Group {
    fn path(&self, rest: &str) -> String {
        format!("/v1/conversations/{}/{rest}", self.id)
    }

    async fn send(&self, mut message: Value) {
        message["conversation_id"] = json!(self.id);
        message["client_msg_id"] = json!(rand::random::<u64>().to_string());
        self.ann.request_ok("POST", "/v1/messages", message).await;
    }

    async fn edit(&self, seq: u64, body: &str) {
        let edit = json!({"client_msg_id": rand::random::<u64>().to_string(), "body": body});
        self.ann.request_ok("PATCH", &self.path(&format!("messages/{seq}")), edit).await;
    }

    async fn set_visibility(&self, visibility: &str) {
        let (path, body) =
            (format!("/v1/groups/{}", self.id), json!({"history_visibility": visibility}));
        assert_eq!(
            self.ann.request_ok("PATCH", &path, body).await["history_visibility"],
            visibility
        );
    }
}

fn seqs(page: &Value) -> Vec<u64> {
    page["messages"].as_array().unwrap().iter().map(|it| it["seq"].as_u64().unwrap()).collect()
}

/// Returns the frames up to and including the first one that contains `text`.
async fn frames_until(socket: &mut Socket, text: &str) -> String {
    let mut frames = String::new();
    while !frames.contains(text) {
        frames += &socket.next_where("any frame", |_| true).await.to_string();
    }
    frames
}

async fn sync(user: &User, payload: Value) -> String {
    let mut socket = Socket::session(&user.edge, &user.token).await;
    socket.send(json!({"id": "s", "type": "sync", "payload": payload})).await.unwrap();
    frames_until(&mut socket, "sync.done").await
}

async fn search_hits(user: &User, q: &str) -> usize {
    eventually("a complete search", || async {
        let page = user.request_ok("GET", &format!("/v1/search?q={q}"), Value::Null).await;
        (page["complete"] == true).then(|| page["hits"].as_array().unwrap().len())
    })
    .await
}

/// Checks that eve can read messages 4 and 5, and nothing earlier.
async fn assert_hidden(group: &Group, eve: &User) {
    for (rest, expected) in [
        ("messages", vec![4, 5]),
        ("messages?after=0&limit=2", vec![4, 5]),
        ("messages?before=4", vec![]),
        ("messages?around=1&limit=2", vec![4, 5]),
        ("messages?at_ms=0", vec![4, 5]),
        ("threads/1/messages", vec![5]),
        ("threads/1/messages?after=0", vec![5]),
    ] {
        let page = eve.request_ok("GET", &group.path(rest), Value::Null).await;
        assert_eq!((seqs(&page), &page["has_more"]), (expected, &json!(false)), "{rest}: {page}");
    }
    let changes = eve.request_ok("GET", &group.path("changes?after_ver=0"), Value::Null).await;
    let vers = changes["changes"].as_array().unwrap().len();
    assert_eq!(changes["ver"], vers, "no version is skipped: {changes}");
    for frames in [
        changes.to_string(),
        sync(eve, json!({"after": {&*group.id: 0}})).await,
        sync(eve, json!({"after_ver": {&*group.id: 0}})).await,
    ] {
        assert!(frames.contains("welcome") && !frames.contains(SECRET), "{frames}");
    }
    let view = eve.request_ok("GET", &format!("/v1/groups/{}", group.id), Value::Null).await;
    assert_eq!(view["pins"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_sees_nothing_from_before_joining_until_the_setting_changes() {
    let mesh = Mesh::for_load("three-regions");
    let user = |region: &str, name: &str| User::new(&mesh, region, "demo", name);
    let ann = user("eu-west", "ann");
    let request = json!({"name": "g", "members": ["bob"], "history_visibility": "joined"});
    let created = ann.request_ok("POST", "/v1/groups", request).await;
    assert_eq!(created["history_visibility"], "joined");
    let group = Group { id: created["conversation_id"].as_str().unwrap().to_owned(), ann };
    let file = group.ann.upload(b"a file").await;
    group.send(json!({"body": SECRET})).await;
    group.send(json!({"body": SECRET, "thread": 1})).await;
    group.send(json!({"body": SECRET, "attachments": [{"media_id": file}]})).await;
    group.ann.request_ok("PUT", &group.path("pins/1"), Value::Null).await;
    // This puts the old messages into the region's shared pages.
    let bob = user("us-east", "bob");
    assert!(sync(&bob, json!({"after": {&*group.id: 0}})).await.contains(SECRET));

    let eve = user("us-east", "eve");
    let mut early = Socket::session(&eve.edge, &eve.token).await;
    let members = format!("/v1/groups/{}/members", group.id);
    group.ann.request_ok("POST", &members, json!({"add": ["eve"]})).await;
    assert_eq!(early.next_of("conversation.joined").await["payload"]["pins"], json!([]));
    let inbox = eve.request_ok("GET", "/v1/inbox", Value::Null).await.to_string();
    assert!(inbox.contains(&group.id) && !inbox.contains(SECRET), "{inbox}");

    let mut late = Socket::session(&eve.edge, &eve.token).await;
    late.send(json!({"id": "s", "type": "sync", "payload": {"after": {&*group.id: 3}}}))
        .await
        .unwrap();
    late.next_of("sync.done").await;
    group.edit(1, "another secret").await;
    group.send(json!({"body": "welcome"})).await;
    group.send(json!({"body": "a new reply", "thread": 1})).await;
    for socket in [&mut early, &mut late] {
        let frames = frames_until(socket, "a new reply").await;
        assert!(frames.contains("conversation.updated") && !frames.contains(SECRET), "{frames}");
    }
    for region in mesh.regions() {
        assert_hidden(&group, &user(&region, "eve")).await;
    }
    for rest in ["pins/3", "messages/1/reactions/%F0%9F%AB%96"] {
        assert_eq!(eve.request("PUT", &group.path(rest), Value::Null).await.code(), "not_found");
    }
    assert_eq!(eve.metadata(&file).await.code(), "not_found");
    eventually("the index", || async { (search_hits(&bob, SECRET).await == 3).then_some(()) })
        .await;
    assert_eq!(search_hits(&eve, SECRET).await, 0);

    group.set_visibility("all").await;
    group.edit(1, "an open secret").await;
    frames_until(&mut early, "an open secret").await;
    let history = eve.request_ok("GET", &group.path("messages"), Value::Null).await;
    assert_eq!(seqs(&history), [1, 2, 3, 4, 5]);
    assert_eq!(eve.metadata(&file).await.status, 200);
    eventually("old hits", || async { (search_hits(&eve, SECRET).await == 3).then_some(()) }).await;

    group.set_visibility("joined").await;
    group.edit(1, "a secret again").await;
    group.edit(4, "welcome back").await;
    assert!(!frames_until(&mut early, "welcome back").await.contains(SECRET));
    assert_hidden(&group, &eve).await;
}
