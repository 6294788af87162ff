//! A phone that changes its network all the time.

use std::sync::{Arc, Mutex};

use checker::{Checker, Observed};
use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::{Got, Socket};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wire::command::Ack;
use wire::{ClientMsgId, ConversationId, Epoch, UserId};

use crate::{group, text};

/// How often the phone moves.
const MOVES: usize = 100;

/// A user who sends, edits and reacts without a pause, each message once the last is acknowledged.
struct Writer {
    edge: String,
    token: String,
    user: UserId,
    lane: u64,
    conversation: ConversationId,
    checker: Arc<Mutex<Checker>>,
    stop: CancellationToken,
}

impl Writer {
    /// How many changes it has made.
    async fn write(self) -> u64 {
        let Self { edge, token, user, conversation, checker, .. } = &self;
        let mut changes = 0;
        for n in 1.. {
            if self.stop.is_cancelled() {
                break;
            }
            let name = format!("{user}-{n}");
            let id = ClientMsgId::new(&name).unwrap();
            checker.lock().unwrap().sent(self.lane, *conversation, user, &id, &name);
            // The body is the sender's name for the message: live events carry no other.
            let message =
                json!({"conversation_id": conversation, "client_msg_id": name, "body": name});
            let sent = http::post(edge, "/v1/messages", token, message).await;
            assert_eq!(sent.status, 201, "{}", sent.body);
            let number = |field: &str| sent.body[field].as_u64().unwrap();
            let (seq, ver, ts_ms) = (number("seq"), number("ver"), number("ts_ms"));
            let ack = Ack { seq, epoch: Epoch(number("epoch")), ts_ms, duplicate: false, ver };
            checker.lock().unwrap().acked(*conversation, user, &id, &ack);
            changes += 1;
            let path = format!("/v1/conversations/{conversation}/messages/{seq}");
            if n % 3 == 0 {
                let edit =
                    json!({"client_msg_id": format!("e{n}"), "body": name, "meta": {"n": n}});
                self.amend("PATCH", &path, edit).await;
                changes += 1;
            }
            if n % 4 == 0 {
                let path = format!("{path}/reactions/ok");
                self.amend("PUT", &path, json!({"client_msg_id": format!("r{n}")})).await;
                changes += 1;
            }
        }
        changes
    }

    async fn amend(&self, method: &str, path: &str, body: Value) {
        let answer =
            http::request(method, &self.edge, path, Some(&self.token), body.to_string()).await;
        let answer = answer.expect("an answer");
        assert!(answer.status < 300, "{}", answer.body);
    }
}

/// A phone, across all its sessions.
struct Phone {
    token: String,
    conversation: String,
    /// Of its last session.
    ticket: Option<String>,
    /// The last change that it has.
    ver: u64,
    messages: Vec<Value>,
}

impl Phone {
    /// Goes on at this edge until it has the change `until`, and leaves without a word.
    async fn visit(&mut self, edge: &str, until: u64) {
        let mut socket = Socket::open(edge, &self.token).await.expect("an upgrade");
        let Got::Frame(hello) = socket.next().await else { panic!("no hello") };
        let after_ver = json!({self.conversation.as_str(): self.ver});
        let ticket = self.ticket.replace(text(&hello["payload"]["resume"]));
        let first = match ticket {
            Some(ticket) => {
                json!({"id": "r", "type": "resume", "payload": {"ticket": ticket, "after_ver": after_ver}})
            }
            None => json!({"id": "r", "type": "sync", "payload": {"after_ver": after_ver}}),
        };
        socket.send(first).await.unwrap();
        let mut is_caught_up = false;
        while self.ver < until || !is_caught_up {
            let Got::Frame(frame) = socket.next().await else { panic!("the session ended") };
            assert_ne!(frame["type"], "error", "{frame}");
            is_caught_up |= frame["type"] == "sync.done";
            let Some(ver) = frame["payload"]["ver"].as_u64() else { continue };
            if ver > self.ver + 1 && !is_caught_up {
                // On a machine that is too busy the edge may have stopped waiting for the first
                // frame. What was live then comes again.
                continue;
            }
            assert_eq!(ver, self.ver + 1, "a change is lost, doubled or out of order: {frame}");
            self.ver = ver;
            if frame["type"] == "message.new" {
                self.messages.push(frame);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_phone_that_moves_from_region_to_region_a_hundred_times_misses_and_doubles_nothing() {
    let mesh = Mesh::for_load("three-regions");
    let edges: Vec<String> = mesh.regions().iter().map(|region| mesh.edge(region)).collect();
    let ann = mesh.token("ann");
    let conversation = group(&edges[0], &ann, "on the way", &["w0", "w1", "w2", "phone"]).await;
    let id: ConversationId = conversation.parse().unwrap();

    let (checker, stop) = (Arc::new(Mutex::new(Checker::new())), CancellationToken::new());
    let mut writers = JoinSet::new();
    for (lane, edge) in (0_u64..).zip(&edges) {
        let name = format!("w{lane}");
        let writer = Writer {
            edge: edge.clone(),
            token: mesh.token(&name),
            user: UserId::new(&name).unwrap(),
            lane,
            conversation: id,
            checker: checker.clone(),
            stop: stop.clone(),
        };
        writers.spawn(writer.write());
    }
    let token = mesh.token("phone");
    // It knows of the conversation, which is change 1.
    let mut phone = Phone { token, conversation, ticket: None, ver: 1, messages: Vec::new() };
    for n in 0..MOVES {
        let until = phone.ver + 1 + n as u64 % 7;
        phone.visit(&edges[n % edges.len()], until).await;
    }
    stop.cancel();
    let changes: u64 = writers.join_all().await.into_iter().sum();
    phone.visit(&edges[0], 1 + changes).await;

    let mut checker = checker.lock().unwrap();
    for frame in &phone.messages {
        let message = serde_json::from_value(frame["payload"].clone()).unwrap();
        let observed = Observed::of_payload(&message).unwrap();
        checker.observed("the phone", id, &observed);
    }
    checker.complete("the phone", id, 1);
    let report = checker.report();
    println!("{MOVES} moves, {changes} changes: {report}");
    assert!(report.is_clean() && report.sent == report.acked, "{report}");
}
