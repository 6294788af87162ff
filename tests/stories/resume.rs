//! Tests session resumption with a client that keeps switching networks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use checker::{Checker, Observed};
use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::{Received, Socket};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wire::command::Ack;
use wire::{ClientMsgId, ConversationId, Epoch, UserId};

use crate::{group, text};

/// Number of times the client switches to another edge.
const MOVES: usize = 100;

/// A user who continuously sends, edits and reacts, waiting for the ack of each change.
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
    /// Writes until stopped, and returns the number of changes made.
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
            // Use the `client_msg_id` as the body, because live events do not include it.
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
                let path = format!("{path}/reactions/%F0%9F%91%8D");
                self.amend("PUT", &path, json!({"client_msg_id": format!("r{n}")})).await;
                changes += 1;
            }
        }
        changes
    }

    async fn amend(&self, method: &str, path: &str, body: Value) {
        let response =
            http::request(method, &self.edge, path, Some(&self.token), body.to_string()).await;
        let response = response.expect("the server responds");
        assert!(response.status < 300, "{}", response.body);
    }
}

/// The state of the mobile client across its sessions.
struct Phone {
    token: String,
    conversation: String,
    /// The resume ticket of the previous session.
    ticket: Option<String>,
    /// Version of the last change received.
    ver: u64,
    messages: Vec<Value>,
}

impl Phone {
    /// Resumes at `edge`, reads until version `until`, and then drops the connection without
    /// closing it.
    async fn resume_at(&mut self, edge: &str, until: u64) {
        let mut socket = Socket::open(edge, &self.token).await.expect("the upgrade succeeds");
        let Received::Frame(hello) = socket.next().await else { panic!("no hello") };
        let after_ver = json!({self.conversation.as_str(): self.ver});
        let ticket = self.ticket.replace(text(&hello["payload"]["resume"]));
        let is_resume = ticket.is_some();
        let first = match ticket {
            Some(ticket) => {
                json!({"id": "r", "type": "resume", "payload": {"ticket": ticket, "after_ver": after_ver}})
            }
            None => json!({"id": "r", "type": "sync", "payload": {"after_ver": after_ver}}),
        };
        socket.send(first).await.unwrap();
        let (mut is_caught_up, mut early) = (false, BTreeMap::new());
        while self.ver < until || !is_caught_up {
            let Received::Frame(frame) = socket.next().await else { panic!("the session ended") };
            assert_ne!(frame["type"], "error", "{frame}");
            if frame["type"] == "sync.done" {
                is_caught_up = true;
                std::mem::take(&mut early).into_iter().for_each(|(ver, it)| self.apply(ver, it));
            }
            let Some(ver) = frame["payload"]["ver"].as_u64() else { continue };
            if ver <= self.ver + 1 || is_caught_up {
                self.apply(ver, frame);
            } else if is_resume {
                // On an overloaded machine, the edge may stop waiting for the first frame and send
                // live events early. A `sync` repeats them, but a `resume` does not.
                assert_eq!(early.insert(ver, frame), None);
            }
        }
    }

    fn apply(&mut self, ver: u64, frame: Value) {
        assert_eq!(ver, self.ver + 1, "a change was lost, duplicated or reordered: {frame}");
        self.ver = ver;
        if frame["type"] == "message.new" {
            self.messages.push(frame);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_resumes_in_another_region_a_hundred_times_gets_every_change_once() {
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
    // The client already has change 1, the creation of the conversation.
    let mut phone = Phone { token, conversation, ticket: None, ver: 1, messages: Vec::new() };
    for n in 0..MOVES {
        let until = phone.ver + 1 + n as u64 % 7;
        phone.resume_at(&edges[n % edges.len()], until).await;
    }
    stop.cancel();
    let changes: u64 = writers.join_all().await.into_iter().sum();
    phone.resume_at(&edges[0], 1 + changes).await;

    let mut checker = checker.lock().unwrap();
    for frame in &phone.messages {
        let message = serde_json::from_value(frame["payload"].clone()).unwrap();
        let observed = Observed::from_payload(&message).unwrap();
        checker.observed("the phone", id, &observed);
    }
    checker.complete("the phone", id, 1);
    let report = checker.report();
    println!("{MOVES} moves, {changes} changes: {report}");
    assert!(report.is_clean() && report.sent == report.acked, "{report}");
}
