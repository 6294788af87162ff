//! Adapts the Rust SDK to the driver protocol: `conformance-driver DIR`.
//!
//! This SDK has no persistent outbox. As an application would, the driver journals its sends in
//! DIR and queues them again with the same ids after a restart.

#![allow(clippy::unwrap_used, reason = "a driver error should fail the scenario")]

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Event, Events, Options, SendError};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::{Notify, watch};
use wire::client::MessageContent;
use wire::{ClientMsgId, ConversationId, DeviceId, UserId};

/// Long enough that a loaded machine does not cause reconnects that the scenario does not expect.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Makes the task that reads the events report its position.
static POSITION_REQUESTED: Notify = Notify::const_new();

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let dir = PathBuf::from(std::env::args_os().nth(1).expect("a directory argument"));
    let (token, tokens) = watch::channel(String::new());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let (mut client, mut journal) = (None, None);
    report(&json!({"event": "started"}));
    while let Some(line) = lines.next_line().await.unwrap() {
        let command: Value = serde_json::from_str(&line).unwrap();
        match text(&command, "do") {
            "token" => token.send(field(&command, "token")).unwrap(),
            "connect" => {
                let client = client.insert(connect(&command, tokens.clone()));
                let path = dir.join(text(&command, "user"));
                journal = std::fs::File::options().create(true).append(true).open(&path).ok();
                for line in std::fs::read_to_string(path).unwrap().lines() {
                    send(client, &serde_json::from_str(line).unwrap());
                }
            }
            "send" => {
                writeln!(journal.as_mut().unwrap(), "{line}").unwrap();
                send(client.as_ref().unwrap(), &command);
                report(&json!({"event": "queued", "id": command["id"]}));
            }
            _ => call(client.as_ref().unwrap(), &command).await,
        }
        report(&json!({"event": "completed", "do": command["do"]}));
    }
    // Exit without closing the client, to simulate a crash.
    std::process::exit(0);
}

fn connect(command: &Value, tokens: watch::Receiver<String>) -> Client {
    let tokens = Arc::new(move || std::future::ready(Ok(tokens.borrow().clone())));
    let cursors = command["cursors"].as_object().unwrap().iter();
    let (client, events) = Client::connect(Options {
        device: DeviceId::new("driver-1").ok(),
        cursors: cursors.map(|(id, cursor)| (id.parse().unwrap(), field(cursor, "seq"))).collect(),
        position: field::<Option<_>>(command, "position").unwrap_or_default(),
        discovery: false,
        dial_timeout: TIMEOUT,
        stall_max: TIMEOUT,
        silence_max: command["silence_ms"].as_u64().map_or(TIMEOUT, Duration::from_millis),
        ..Options::new(Arc::new(net::OsNet), client::fixed(field(command, "edges")), tokens)
    });
    tokio::spawn(read_events(events));
    client
}

fn send(client: &Client, command: &Value) {
    let id: String = field(command, "id");
    let content = MessageContent::text(text(command, "body"));
    let name = ClientMsgId::new(&id).unwrap();
    let pending = client.try_queue(field(command, "conversation"), name, content).unwrap();
    tokio::spawn(async move {
        report(&match pending.await {
            Ok(ack) => json!({"event": "acked", "id": id, "payload": ack}),
            Err(SendError::Refused { code, .. }) => {
                json!({"event": "failed", "id": id, "code": code})
            }
            Err(error) => json!({"event": "failed", "id": id, "code": error.to_string()}),
        });
    });
}

async fn call(client: &Client, command: &Value) {
    let (http, id) = (client.http(), client.new_message_id());
    let conversation = || field::<ConversationId>(command, "conversation");
    let seq = || field(command, "seq");
    match text(command, "do") {
        "edit" => {
            let edit = json!({"client_msg_id": id.to_string(), "body": command["body"]});
            let edit = serde_json::from_str(&edit.to_string()).unwrap();
            http.edit(conversation(), seq(), &edit).await.unwrap();
        }
        "react" => {
            _ = http.react(conversation(), seq(), text(command, "emoji"), true).await.unwrap()
        }
        "delete" => _ = http.delete(conversation(), seq(), &id).await.unwrap(),
        "typing" => client.typing(conversation(), true),
        "read" => client.read(conversation(), seq()),
        "presence" => client.set_presence(field(command, "state")),
        "watch" => client.watch_presence([UserId::new(text(command, "peer")).unwrap()]),
        "position" => POSITION_REQUESTED.notify_one(),
        "close" => client.close().await,
        other => panic!("unknown command {other}"),
    }
}

async fn read_events(mut events: Events) {
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = POSITION_REQUESTED.notified() => {
                report(&json!({"event": "position", "payload": events.position()}));
                continue;
            }
        };
        let Some(event) = event else { return };
        let (event, conversation, payload) = match event {
            Event::Connected(hello) => ("connected", None, json!(hello)),
            Event::Message { conversation, message } => {
                ("message", Some(conversation), json!(message))
            }
            Event::Edited { conversation, edit } => ("edited", Some(conversation), json!(edit)),
            Event::Deleted { conversation, deletion } => {
                ("deleted", Some(conversation), json!(deletion))
            }
            Event::Reaction { conversation, reaction } => {
                ("reaction", Some(conversation), json!(reaction))
            }
            Event::Updated { conversation, update } => {
                ("updated", Some(conversation), json!(update))
            }
            Event::Outdated { conversation } => ("outdated", Some(conversation), Value::Null),
            Event::Discovered { conversation, .. } => {
                ("discovered", Some(conversation), Value::Null)
            }
            Event::Joined(joined) => ("joined", Some(joined.conversation_id), json!(joined)),
            Event::Left { conversation, .. } => ("left", Some(conversation), Value::Null),
            Event::Listed => ("listed", None, Value::Null),
            Event::Presence(presence) => ("presence", None, json!(presence)),
            Event::Error(error) => ("error", None, json!(error)),
            Event::Closed { why } => ("closed", None, json!(why)),
            other => ("other", None, json!(format!("{other:?}"))),
        };
        report(&json!({"event": event, "conversation": conversation, "payload": payload}));
    }
}

fn report(event: &Value) {
    let line = event.to_string();
    println!("{line}");
}

fn text<'a>(command: &'a Value, name: &str) -> &'a str {
    command[name].as_str().unwrap()
}

fn field<T: DeserializeOwned>(command: &Value, name: &str) -> T {
    T::deserialize(&command[name]).unwrap()
}
