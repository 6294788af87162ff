//! Tests what a client receives when it catches up: by `sync`, by `resume` or by a cursor. The cases
//! share one mesh, and each reports its own failure.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use hearth_stories::events::Events;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::{Received, Socket};
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use crate::{group, text};

/// Longer than an edge holds events for a client that has not announced a `resume`.
const SLOW_LINK: Duration = Duration::from_millis(600);

/// A group and its owner.
pub(crate) struct Room {
    pub(crate) edge: String,
    pub(crate) owner: String,
    pub(crate) id: String,
}

impl Room {
    pub(crate) async fn new(mesh: &Mesh, owner: &str, members: &[&str]) -> Self {
        let (edge, owner) = (mesh.edge(&mesh.regions()[0]), mesh.token(owner));
        Self { id: group(&edge, &owner, "room", members).await, edge, owner }
    }

    /// Sends a request as the owner. `{id}` in the path stands for the group.
    pub(crate) async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        let owner =
            User::with_token(self.edge.clone(), self.owner.clone()).retrying(Retry::RateLimited);
        owner.request_ok(method, &path.replace("{id}", &self.id), body).await
    }

    pub(crate) async fn send(&self, mut message: Value) -> Value {
        message["conversation_id"] = json!(self.id);
        message["client_msg_id"] = json!(format!("m{:x}", rand::random::<u64>()));
        self.call("POST", "/v1/messages", message).await
    }

    pub(crate) async fn edit(&self, seq: u64, mut edit: Value) -> Value {
        edit["client_msg_id"] = json!(format!("e{:x}", rand::random::<u64>()));
        self.call("PATCH", &format!("/v1/conversations/{{id}}/messages/{seq}"), edit).await
    }

    async fn say(&self, body: &str) {
        self.send(json!({"body": body})).await;
    }

    async fn wait_until_in_inbox(&self, token: &str) {
        eventually("the group is in the inbox", || async {
            let inbox = http::get(&self.edge, "/v1/inbox", token).await;
            inbox.body.to_string().contains(&self.id).then_some(())
        })
        .await;
    }

    /// Opens a session and returns it with its resume ticket.
    async fn connect(&self, token: &str, query: &str) -> (Socket, Value) {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        let mut socket = Socket::open_with_query(&self.edge, query, &headers).await.unwrap();
        let ticket = socket.next_of("hello").await["payload"]["resume"].take();
        (socket, ticket)
    }

    /// Syncs in a new session from a position in the map `by`, and returns the response.
    async fn sync(&self, token: &str, by: &str, after: u64) -> (Socket, Vec<Value>) {
        let mut socket = Socket::session(&self.edge, token).await;
        socket.send(json!({"type": "sync", "payload": {by: {&self.id: after}}})).await.unwrap();
        let frames = until_done(&mut socket).await;
        (socket, frames)
    }
}

/// Runs the named cases concurrently, and fails with the names of all that panic.
macro_rules! run_cases {
    ($mesh:expr, $($case:ident),+ $(,)?) => {{
        let cases = [$((stringify!($case), $case($mesh).boxed_local())),+];
        $crate::catch_up::run_all(cases.into()).await;
    }};
}
pub(crate) use run_cases;

pub(crate) async fn run_all(cases: Vec<(&str, futures_util::future::LocalBoxFuture<'_, ()>)>) {
    let results = cases.into_iter().map(|(name, case)| async move {
        AssertUnwindSafe(case).catch_unwind().await.err().map(|_| name)
    });
    let failed: Vec<_> =
        futures_util::future::join_all(results).await.into_iter().flatten().collect();
    assert!(failed.is_empty(), "failed cases: {failed:?}");
}

/// Returns the frames up to and including `sync.done`.
async fn until_done(socket: &mut Socket) -> Vec<Value> {
    let mut frames: Vec<Value> = Vec::new();
    while frames.last().is_none_or(|last| last["type"] != "sync.done") {
        let Received::Frame(frame) = socket.next().await else { panic!("closed after {frames:?}") };
        frames.push(frame);
    }
    frames
}

fn seqs(frames: &[Value]) -> Vec<u64> {
    let messages = frames.iter().filter(|frame| frame["type"] == "message.new");
    messages.map(|frame| frame["payload"]["seq"].as_u64().unwrap()).collect()
}

#[track_caller]
fn assert_hidden(frames: &[Value]) {
    let text = json!(frames).to_string();
    assert!(text.contains("corrected") && !text.contains("secret"), "{text}");
}

#[tokio::test]
async fn a_client_that_catches_up_gets_each_current_change_once() {
    let mesh = Mesh::for_load("one-region");
    run_cases!(
        &mesh,
        a_new_member_gets_no_replaced_text,
        a_cursor_gets_no_replaced_text,
        reactions_to_a_deleted_message_are_hidden,
        a_former_topic_is_shown_as_the_current_one,
        an_announced_resume_precedes_all_live_events,
        held_events_that_overflow_do_not_block_the_response,
        a_late_resume_repeats_nothing,
        a_position_beyond_the_head_is_reset,
    );
}

/// Sends two secrets, lets `fill_cache` read them, and then deletes one and edits the other.
async fn replace_secrets(room: &Room, fill_cache: impl AsyncFnOnce()) {
    room.say("secret one").await;
    room.say("secret two").await;
    fill_cache().await;
    room.call("DELETE", "/v1/conversations/{id}/messages/1", Value::Null).await;
    room.edit(2, json!({"body": "corrected"})).await;
}

async fn a_new_member_gets_no_replaced_text(mesh: &Mesh) {
    let room = Room::new(mesh, "ann1", &["bob1"]).await;
    let (bob, cid) = (mesh.token("bob1"), mesh.token("cid1"));
    replace_secrets(&room, async || {
        for by in ["after_ver", "after"] {
            assert_eq!(seqs(&room.sync(&bob, by, 0).await.1), [1, 2]);
        }
    })
    .await;
    room.call("POST", "/v1/groups/{id}/members", json!({"add": ["cid1"]})).await;
    for (token, by) in [(&cid, "after_ver"), (&cid, "after"), (&bob, "after_ver")] {
        assert_hidden(&room.sync(token, by, 0).await.1);
    }
}

async fn a_cursor_gets_no_replaced_text(mesh: &Mesh) {
    let room = Room::new(mesh, "ann2", &["bob2"]).await;
    let bob = mesh.token("bob2");
    room.wait_until_in_inbox(&bob).await;
    let cursor = text(&http::get(&room.edge, "/v1/poll?wait_ms=0", &bob).await.body["cursor"]);
    let poll = async |cursor: &str| {
        http::get(&room.edge, &format!("/v1/poll?cursor={cursor}"), &bob).await.body
    };
    replace_secrets(&room, async || assert!(poll(&cursor).await.to_string().contains("secret")))
        .await;
    assert!(!poll(&cursor).await.to_string().contains("secret"));
    let mut events = Events::open(&room.edge, &bob, Some(&cursor)).await;
    let mut frames: Vec<Value> = Vec::new();
    while frames.last().is_none_or(|last| last["type"] != "message.edited") {
        frames.push(events.next().await.unwrap());
    }
    assert_hidden(&frames);
}

/// Runs `change`, and returns what a member then receives by `sync`, `changes`, SSE and poll.
async fn catch_up_on(room: &Room, token: &str, change: impl AsyncFnOnce()) -> [String; 4] {
    let get = async |path: &str| http::get(&room.edge, path, token).await.body;
    let is_complete = |received: &str| received.contains(r#""body":"end""#);
    room.wait_until_in_inbox(token).await;
    let mut cursor = text(&get("/v1/poll?wait_ms=0").await["cursor"]);
    change().await;
    let ver = room.send(json!({"body": "end"})).await["ver"].take();
    let synced = json!(room.sync(token, "after_ver", 1).await.1).to_string();
    let path = format!("/v1/conversations/{}/changes?after_ver=1&at_least_ver={ver}", room.id);
    let changes = get(&path).await.to_string();
    let mut events = Events::open(&room.edge, token, Some(&cursor)).await;
    let (mut streamed, mut polled) = (String::new(), String::new());
    while !is_complete(&streamed) {
        streamed += &events.next().await.unwrap().to_string();
    }
    while !is_complete(&polled) {
        let page = get(&format!("/v1/poll?cursor={cursor}")).await;
        cursor = text(&page["cursor"]);
        polled += &page.to_string();
    }
    [synced, changes, streamed, polled]
}

async fn reactions_to_a_deleted_message_are_hidden(mesh: &Mesh) {
    let room = Room::new(mesh, "ann-reacts", &["bob-reacts"]).await;
    let change = async || {
        for (seq, emoji) in [(1, "%F0%9F%91%8E"), (2, "%F0%9F%91%8D")] {
            room.say("hello").await;
            let path = format!("/v1/conversations/{{id}}/messages/{seq}/reactions/{emoji}");
            room.call("PUT", &path, Value::Null).await;
        }
        room.call("DELETE", "/v1/conversations/{id}/messages/1", Value::Null).await;
    };
    for received in catch_up_on(&room, &mesh.token("bob-reacts"), change).await {
        assert!(received.contains('👍') && !received.contains('👎'), "{received}");
        assert!(received.contains(r#""ver":3"#), "a placeholder keeps the version: {received}");
    }
}

async fn a_former_topic_is_shown_as_the_current_one(mesh: &Mesh) {
    let room = Room::new(mesh, "ann-topic", &["bob-topic"]).await;
    let change = async || {
        for value in ["secret", "corrected"] {
            room.call("PATCH", "/v1/groups/{id}", json!({"name": value, "topic": value})).await;
        }
    };
    for received in catch_up_on(&room, &mesh.token("bob-topic"), change).await {
        assert_hidden(&[received.into()]);
    }
}

async fn an_announced_resume_precedes_all_live_events(mesh: &Mesh) {
    let room = Room::new(mesh, "ann3", &["bob3"]).await;
    let bob = mesh.token("bob3");
    let (_, ticket) = room.connect(&bob, "").await;
    room.say("missed").await;
    let other = Room::new(mesh, "ann3", &["bob3"]).await;
    other.say("missed").await;
    other.wait_until_in_inbox(&bob).await;
    room.wait_until_in_inbox(&bob).await;

    let (mut socket, _) = room.connect(&bob, "?resume=1").await;
    room.say("live").await;
    other.say("live").await;
    tokio::time::sleep(SLOW_LINK).await;
    let payload = json!({"ticket": ticket, "after_ver": {&room.id: 1}});
    socket.send(json!({"type": "resume", "payload": payload})).await.unwrap();
    let frames = until_done(&mut socket).await;
    let (done, changes) = frames.split_last().unwrap();
    assert!(changes.iter().all(|frame| frame["conversation_id"] == room.id), "{frames:?}");
    assert_eq!(seqs(changes), [1, 2]);
    assert_eq!(done["payload"]["unknown"], json!({&other.id: 2}));
    let held = socket.next_of("message.new").await;
    assert_eq!((text(&held["conversation_id"]), seqs(&[held])), (other.id, vec![2]));

    // Any other first frame releases the events.
    let (mut socket, _) = room.connect(&bob, "?resume=1").await;
    room.say("live").await;
    socket.send(json!({"type": "ping"})).await.unwrap();
    assert_eq!(seqs(&[socket.next_of("message.new").await]), [3]);
}

async fn held_events_that_overflow_do_not_block_the_response(mesh: &Mesh) {
    const MESSAGES: u64 = 20;
    let (named, other) =
        (Room::new(mesh, "ann6", &["bob6"]).await, Room::new(mesh, "ann6", &["bob6"]).await);
    let (bob, body) = (mesh.token("bob6"), "x".repeat(16_000));
    for _ in 0..MESSAGES {
        named.say(&body).await;
    }
    other.wait_until_in_inbox(&bob).await;
    let (mut socket, _) = named.connect(&bob, "?resume=1").await;
    for _ in 0..MESSAGES {
        other.say(&body).await;
    }
    socket.send(json!({"type": "sync", "payload": {"after": {&named.id: 0}}})).await.unwrap();
    let all: Vec<_> = (1..=MESSAGES).collect();
    assert_eq!(seqs(&until_done(&mut socket).await), all);
    for seq in all {
        assert_eq!(seqs(&[socket.next_of("message.new").await]), [seq]);
    }
}

async fn a_late_resume_repeats_nothing(mesh: &Mesh) {
    let room = Room::new(mesh, "ann4", &["bob4"]).await;
    let bob = mesh.token("bob4");
    room.wait_until_in_inbox(&bob).await;
    for (by, after, missed) in [("after_ver", 1, 1), ("after", 2, 3)] {
        let (_, ticket) = room.connect(&bob, "").await;
        room.say("missed").await;
        // Wait until the edge has the message, so that the next session does not receive it live.
        room.sync(&bob, "after", 0).await;
        let (mut socket, _) = room.connect(&bob, "").await;
        room.say("live").await;
        assert_eq!(seqs(&[socket.next_of("message.new").await]), [missed + 1]);
        let payload = json!({"ticket": ticket, by: {&room.id: after}});
        socket.send(json!({"type": "resume", "payload": payload})).await.unwrap();
        assert_eq!(seqs(&until_done(&mut socket).await), [missed]);
        socket.send(json!({"type": "sync", "payload": {by: {&room.id: after}}})).await.unwrap();
        assert_eq!(seqs(&until_done(&mut socket).await), [missed, missed + 1], "a sync repeats");
    }
}

async fn a_position_beyond_the_head_is_reset(mesh: &Mesh) {
    let room = Room::new(mesh, "ann5", &["bob5"]).await;
    let bob = mesh.token("bob5");
    room.say("first").await;
    for (by, head_seq) in [("after", 1), ("after_ver", 2)] {
        let at_head = if by == "after" { head_seq } else { head_seq + 1 };
        let (_, frames) = room.sync(&bob, by, at_head).await;
        assert!(frames.iter().all(|frame| frame["type"] != "sync.reset"), "{frames:?}");
        let (mut socket, frames) = room.sync(&bob, by, at_head + 7).await;
        let reset = frames.iter().find(|frame| frame["type"] == "sync.reset").expect("a reset");
        let expected = json!({"reason": "ahead", "head_seq": head_seq, "ver": head_seq + 1});
        assert_eq!(
            (text(&reset["conversation_id"]), &reset["payload"]),
            (room.id.clone(), &expected)
        );
        room.say("live").await;
        assert_eq!(seqs(&[socket.next_of("message.new").await]), [head_seq + 1]);
    }
}
