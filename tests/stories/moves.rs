//! Tests that move a conversation between regions while users in all regions write to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use checker::{Checker, Observed};
use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};
use wire::client::event::MessagePayload;
use wire::command::Ack;
use wire::{ClientMsgId, ConversationId, Epoch, UserId};

use crate::{group, make_group};

const USERS: [&str; 3] = ["ann", "bob", "cem"];
/// Minimum number of messages that each user sends.
const MESSAGES_MIN: usize = 8;

/// A user who sends messages through one edge. The body of each message is its id.
struct Writer {
    user: &'static str,
    socket: Socket,
    sent: Vec<String>,
    acks: Vec<(String, Ack)>,
    /// Live events, in order.
    received: Vec<MessagePayload>,
}

impl Writer {
    async fn send_next(&mut self, conversation: &str) {
        let id = format!("{}-{}", self.user, self.sent.len() + 1);
        self.sent.push(id.clone());
        self.socket.send_message(conversation, &id, &id).await.unwrap();
        loop {
            let frame = self.receive().await;
            assert_ne!(frame["type"], "error", "clients may see a pause, but no error: {frame}");
            if frame["type"] == "message.ack" && frame["re"] == *id {
                let payload = &frame["payload"];
                let number = |field: &str| payload[field].as_u64().unwrap();
                let duplicate = payload["duplicate"] == true;
                let ack = Ack {
                    seq: number("seq"),
                    epoch: Epoch(number("epoch")),
                    ts_ms: number("ts_ms"),
                    duplicate,
                    ver: number("ver"),
                };
                return self.acks.push((id, ack));
            }
        }
    }

    async fn receive(&mut self) -> Value {
        let frame = self.socket.next_where("anything", |_| true).await;
        if frame["type"] == "message.new" {
            self.received.push(serde_json::from_value(frame["payload"].clone()).unwrap());
        }
        frame
    }

    async fn receive_until(&mut self, head: u64) {
        while self.received.last().is_none_or(|last| last.seq < head) {
            self.receive().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_multi_region_conversation_moves_while_users_write() {
    moves_back_and_forth("multi-region").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_region_conversation_moves_while_users_write() {
    moves_back_and_forth("region").await;
}

async fn moves_back_and_forth(durability: &str) {
    let mesh = Mesh::for_load("three-regions");
    let regions = mesh.regions();
    let tokens: Vec<_> = USERS.iter().map(|user| mesh.token(user)).collect();
    let request = json!({"name": "tea", "members": USERS[1..], "durability": durability});
    let conversation = make_group(&mesh.edge(&regions[0]), &tokens[0], request).await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for ((user, token), region) in USERS.into_iter().zip(&tokens).zip(&regions) {
        let socket = Socket::session(&mesh.edge(region), token).await;
        writers.push(Writer { user, socket, sent: vec![], acks: vec![], received: vec![] });
    }
    // All users connect before the first message is sent.
    let tasks = writers.into_iter().map(|mut writer| {
        let (conversation, stop) = (conversation.clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) || writer.sent.len() < MESSAGES_MIN {
                writer.send_next(&conversation).await;
            }
            writer
        })
    });
    let tasks: Vec<_> = tasks.collect();
    let view = async || {
        let path = format!("/v1/groups/{conversation}");
        http::get(&mesh.edge(&regions[1]), &path, &tokens[1]).await.body
    };
    let mut epoch = view().await["epoch"].as_u64().unwrap();
    for (moves, to) in [1, 2, 0, 2, 1, 0].into_iter().enumerate() {
        let output =
            mesh.run_ok(&["conversation", "move", &conversation, "--to", &regions[to], "--json"]);
        let output: Value = serde_json::from_str(&output).unwrap();
        assert_eq!(
            (&output["region"], &output["moves"]),
            (&json!(regions[to]), &json!(moves + 1)),
            "{output}"
        );
        let current = view().await;
        assert_eq!(
            (&current["home_region"], &current["acting_region"]),
            (&json!(regions[to]), &json!(regions[to]))
        );
        let new_epoch = current["epoch"].as_u64().unwrap();
        assert!(new_epoch > epoch, "clients see a higher epoch: {epoch} -> {new_epoch}");
        epoch = new_epoch;
    }
    let again =
        mesh.run_ok(&["conversation", "move", &conversation, "--to", &regions[0], "--json"]);
    assert_eq!(serde_json::from_str::<Value>(&again).unwrap()["moves"], 6, "it is there already");
    stop.store(true, Ordering::Relaxed);
    let mut writers = Vec::new();
    for task in tasks {
        writers.push(task.await.unwrap());
    }
    let head =
        writers.iter().flat_map(|writer| &writer.acks).map(|(_, ack)| ack.seq).max().unwrap();
    for writer in &mut writers {
        writer.receive_until(head).await;
    }
    let mut checker = Checker::new();
    let id: ConversationId = conversation.parse().unwrap();
    for (lane, writer) in writers.iter().enumerate() {
        let user = UserId::new(writer.user).unwrap();
        for msg_id in &writer.sent {
            checker.sent(lane as u64, id, &user, &ClientMsgId::new(msg_id).unwrap(), msg_id);
        }
        for (msg_id, ack) in &writer.acks {
            checker.acked(id, &user, &ClientMsgId::new(msg_id).unwrap(), ack);
        }
    }
    let mut observe = |observer: &str, message: &MessagePayload| {
        checker.observed(observer, id, &Observed::from_payload(message).unwrap());
    };
    for writer in &writers {
        writer.received.iter().for_each(|message| observe(writer.user, message));
    }
    for (region, token) in regions.iter().zip(&tokens) {
        for message in http::history(&mesh.edge(region), &conversation, token).await {
            observe(region, &serde_json::from_value(message).unwrap());
        }
    }
    for observer in USERS.into_iter().chain(regions.iter().map(String::as_str)) {
        checker.complete(observer, id, 1);
    }
    let report = checker.report();
    println!("{report}");
    assert!(report.is_clean() && report.sent == report.acked, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_impossible_move_is_rejected_with_the_reason() {
    let mesh = Mesh::for_load("three-regions");
    let regions = mesh.regions();
    let ann = mesh.token("ann");
    let conversation = group(&mesh.edge(&regions[0]), &ann, "tea", &[]).await;
    let refused = |args: &[&str]| {
        let output = mesh.run(args);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let bad_region = refused(&["conversation", "move", &conversation, "--to", "atlantis"]);
    assert!(bad_region.contains("atlantis") && bad_region.contains(&regions[0]), "{bad_region}");
    let id: ConversationId = conversation.parse().unwrap();
    let unknown = ConversationId { unique: [9; 16], ..id }.to_string();
    let unknown = refused(&["conversation", "move", &unknown, "--to", &regions[1]]);
    assert!(unknown.contains("no such conversation"), "{unknown}");
}
