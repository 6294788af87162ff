//! The clients of a restore drill.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use client::{Client, Event, Options};
use futures_util::future::join_all;
use hearth_stories::HANG_TIMEOUT;
use hearth_stories::events::Events;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};
use wire::ClientMsgId;
use wire::client::MessageContent;

use crate::text;

type Messages = BTreeMap<String, Vec<String>>;

fn options(user: &User) -> Options {
    let (edges, token) = (vec![user.edge.clone()], user.token.clone());
    let options =
        Options::new(Arc::new(net::OsNet), client::fixed(edges), client::fixed_token(token));
    Options { discovery: false, ..options }
}

/// An application that keeps a copy of its conversations, using only the events of the SDK.
pub(super) struct Application {
    events: client::Events,
    messages: Messages,
}

impl Application {
    pub(super) async fn start(user: &User, conversations: &[&String]) -> Self {
        let mut options = options(user);
        options.cursors = conversations.iter().map(|id| (id.parse().unwrap(), 0)).collect();
        let (client, events) = Client::connect(options);
        client.ready().await.unwrap();
        Self { events, messages: Messages::new() }
    }

    pub(super) fn store(&self) -> (String, Messages) {
        (serde_json::to_string(&self.events.position()).unwrap(), self.messages.clone())
    }

    pub(super) fn restart(user: &User, (position, messages): (String, Messages)) -> Self {
        let mut options = options(user);
        options.position = serde_json::from_str(&position).unwrap();
        Self { events: Client::connect(options).1, messages }
    }

    /// Applies events until the copy has exactly these conversations and bodies.
    pub(super) async fn until(&mut self, expected: &[(&String, &str)]) {
        let expected: Messages = expected
            .iter()
            .map(|&(id, bodies)| (id.clone(), bodies.split(' ').map(String::from).collect()))
            .collect();
        while self.messages != expected {
            let Ok(Some(event)) = tokio::time::timeout(HANG_TIMEOUT, self.events.next()).await
            else {
                panic!("the client has {:?} instead of {expected:?}", self.messages);
            };
            match event {
                Event::Message { conversation, message } => {
                    let bodies = self.messages.entry(conversation.to_string()).or_default();
                    assert_eq!(message.seq, bodies.len() as u64 + 1, "{message:?}");
                    bodies.push(message.content.body);
                }
                Event::Rewound { conversation, seq } => {
                    let bodies = self.messages.get_mut(&conversation.to_string()).unwrap();
                    assert_eq!(bodies.split_off(seq as usize), ["lost"]);
                }
                Event::Left { conversation, .. } => {
                    self.messages.remove(&conversation.to_string());
                }
                _ => {}
            }
        }
    }
}

/// A client without an SDK, which returns only when the new history has overtaken it.
pub(super) struct Offline {
    ticket: Value,
    cursor: String,
}

impl Offline {
    pub(super) async fn disconnect(user: &User) -> Self {
        let hello = open(user).await.next_of("hello").await;
        let poll = user.request_ok("GET", "/v1/poll?wait_ms=0", Value::Null).await;
        Self { ticket: hello["payload"]["resume"].clone(), cursor: text(&poll["cursor"]) }
    }

    /// Checks that each transport resets exactly the conversations in `ahead`, and only once.
    pub(super) async fn assert_reset(self, user: &User, after: &Value, ahead: &[&String]) {
        let ahead: BTreeSet<String> = ahead.iter().map(ToString::to_string).collect();
        let (reset, ticket) = resume(user, &self.ticket, after).await;
        assert_eq!(reset, ahead);
        assert_eq!(resume(user, &self.ticket, after).await.0, ahead, "with a used ticket");
        assert_eq!(resume(user, &ticket, after).await.0.len(), 1, "only one is beyond its head");

        // Reconnecting after each reset checks that the cursor records partial progress.
        let (mut cursor, mut reset) = (self.cursor.clone(), BTreeSet::new());
        while reset.len() < ahead.len() {
            let mut events = Events::open(&user.edge, &user.token, Some(&cursor)).await;
            while !record(&mut reset, &events.next().await.unwrap()) {}
            cursor.clone_from(&events.last_id);
        }
        assert_eq!(reset, ahead);

        let (mut cursor, mut reset) = (self.cursor, BTreeSet::new());
        for _ in 0..ahead.len() + 2 {
            let wait_ms = if reset.len() < ahead.len() { 20_000 } else { 0 };
            let path = format!("/v1/poll?wait_ms={wait_ms}&cursor={cursor}");
            let poll = user.request_ok("GET", &path, Value::Null).await;
            for event in poll["events"].as_array().unwrap() {
                record(&mut reset, event);
            }
            cursor = text(&poll["cursor"]);
        }
        assert_eq!(reset, ahead);
    }
}

async fn open(user: &User) -> Socket {
    Socket::open(&user.edge, &user.token).await.expect("the upgrade succeeds")
}

/// Returns the conversations that are reset, and the new ticket. Falls back to `sync`.
async fn resume(user: &User, ticket: &Value, after: &Value) -> (BTreeSet<String>, Value) {
    let (mut socket, mut reset) = (open(user).await, BTreeSet::new());
    let hello = socket.next_of("hello").await;
    let payload = json!({"ticket": ticket, "after": after});
    socket.send(json!({"type": "resume", "payload": payload})).await.unwrap();
    loop {
        let frame = socket.next_where("sync.done", |_| true).await;
        record(&mut reset, &frame);
        if frame["payload"]["code"] == "resume_invalid" {
            socket.send(json!({"type": "sync", "payload": {"after": after}})).await.unwrap();
        } else if frame["type"] == "sync.done" {
            return (reset, hello["payload"]["resume"].clone());
        }
    }
}

/// Returns the conversations that each of a new session's two `sync`s resets, without a ticket or epochs.
/// They name the current era, the first, or none.
pub(super) async fn bare_syncs(
    user: &User,
    after: &Value,
    is_current: Option<bool>,
) -> [BTreeSet<String>; 2] {
    let (mut socket, mut resets) = (open(user).await, [BTreeSet::new(), BTreeSet::new()]);
    let current = socket.next_of("hello").await["payload"]["restore"]["era"].take();
    let era = is_current.map(|is_current| if is_current { current } else { json!(0) });
    for reset in &mut resets {
        socket
            .send(json!({"type": "sync", "payload": {"after": after, "era": era}}))
            .await
            .unwrap();
        loop {
            let frame = socket.next_where("sync.done", |_| true).await;
            record(reset, &frame);
            if frame["type"] == "sync.done" {
                break;
            }
        }
    }
    resets
}

/// Records a `sync.reset`, and returns whether the frame is one.
fn record(reset: &mut BTreeSet<String>, frame: &Value) -> bool {
    let is_reset = frame["type"] == "sync.reset" && frame["payload"]["reason"] == "ahead";
    assert!(!is_reset || reset.insert(text(&frame["conversation_id"])), "repeated: {frame}");
    is_reset
}

/// Returns 100 bytes of text, of which about half cannot be compressed.
pub(super) fn body(conversation: &str, n: usize) -> String {
    let words = [0, 1, 2].map(|word| {
        let mut hasher = DefaultHasher::new();
        (conversation, n, word).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    });
    format!("{} is what was written in this message for the drill", words.join(" "))
}

/// Sends `count` messages to each group from its own writer, and waits for their acknowledgements.
pub(super) async fn fill(writers: &[User], groups: &[String], count: usize) {
    const WINDOW: usize = 10;
    join_all(writers.iter().zip(groups).map(|(user, id)| async move {
        let mut options = options(user);
        (options.window, options.read) = (WINDOW, client::Read::Acks);
        let (client, conversation) = (Client::connect(options).0, id.parse().unwrap());
        for start in (0..count).step_by(WINDOW) {
            let mut acks = Vec::new();
            for n in start..count.min(start + WINDOW) {
                let name = ClientMsgId::new(format!("m{n}")).unwrap();
                let content = MessageContent::text(body(id, n));
                acks.push(client.queue(conversation, name, content).await.unwrap());
            }
            assert!(join_all(acks).await.iter().all(Result::is_ok));
        }
    }))
    .await;
}
