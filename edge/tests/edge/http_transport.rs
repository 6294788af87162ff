//! Event delivery without a WebSocket: server-sent events and long polling.

use std::net::SocketAddr;

use hearth_edge::{Edge, Limits};
use net::{Net, OsNet};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, ReadHalf};

use crate::harness::{Harness, TIMEOUT};
use crate::socket::{HttpResponse, http};

/// A stream of server-sent events.
struct Events {
    lines: BufReader<ReadHalf<net::Stream>>,
    _writer: tokio::io::WriteHalf<net::Stream>,
    /// The `id` of the last event.
    last: String,
}

impl Events {
    async fn open(edge: SocketAddr, token: &str, last: Option<&str>) -> Self {
        let last_id = last.map(|last| format!("last-event-id: {last}\r\n")).unwrap_or_default();
        let request = format!(
            "GET /v1/events?device_id=tv-1 HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n{last_id}\r\n"
        );
        let (reader, mut writer) = tokio::io::split(OsNet.connect(edge).await.unwrap());
        writer.write_all(request.as_bytes()).await.unwrap();
        let mut events =
            Self { lines: BufReader::new(reader), _writer: writer, last: String::new() };
        let mut head = Vec::new();
        while head.last().is_none_or(|line: &String| !line.is_empty()) {
            head.push(events.line().await.to_lowercase());
        }
        assert!(head[0].contains("200"), "{head:?}");
        for header in ["content-type: text/event-stream", "x-accel-buffering: no", "no-transform"] {
            assert!(head.iter().any(|line| line.contains(header)), "{header} in {head:?}");
        }
        events
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        let read = tokio::time::timeout(TIMEOUT, self.lines.read_line(&mut line)).await;
        assert_ne!(read.expect("a line arrives in time").unwrap(), 0, "the stream has ended");
        line.trim_end().to_owned()
    }

    /// Returns the next event, skipping the chunk sizes of the chunked encoding.
    async fn next(&mut self) -> Value {
        let (mut kind, mut data) = (String::new(), String::new());
        loop {
            let line = self.line().await;
            if let Some((field, value)) = line.split_once(": ") {
                match field {
                    "id" => self.last = value.to_owned(),
                    "event" => kind = value.to_owned(),
                    "data" => data.push_str(value),
                    _ => {}
                }
            } else if line.is_empty() && !data.is_empty() {
                let event: Value = serde_json::from_str(&data).unwrap();
                assert_eq!(event["type"], kind);
                return event;
            }
        }
    }

    async fn seqs(&mut self, up_to: u64) -> Vec<u64> {
        let mut seqs = Vec::new();
        while seqs.last().is_none_or(|last| *last < up_to) {
            let event = self.next().await;
            if event["type"] == "message.new" {
                seqs.push(event["payload"]["seq"].as_u64().unwrap());
            }
        }
        seqs
    }
}

async fn poll(edge: &Edge, token: &str, query: &str) -> HttpResponse {
    http(edge.local_addr(), "GET", &format!("/v1/poll?{query}"), Some(token), "").await
}

fn seqs(response: &HttpResponse) -> Vec<u64> {
    let events = response.body["events"].as_array().unwrap_or_else(|| panic!("{response:?}"));
    events.iter().map(|event| event["payload"]["seq"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn events_resume_at_another_edge_from_the_last_event_id() {
    let harness = Harness::start().await;
    let other = harness.remote_edge().await;
    let (group, quiet) = (harness.group("ann", &["bob"]), harness.group("ann", &["bob"]));
    let token = harness.token("bob");
    for n in 1..=3 {
        harness.send_message("ann", group, &format!("m{n}"), "before bob comes");
    }
    let mut events = Events::open(harness.edge.local_addr(), &token, None).await;
    assert_eq!(events.next().await["type"], "hello");
    let edges = [&other.edge, &harness.edge];
    let mut all = Vec::new();
    for round in 0..6_u64 {
        for n in 0..10 {
            let seq = 4 + round * 10 + n;
            harness.send_message("ann", group, &format!("m{seq}"), "hi");
        }
        // Disconnect partway through, at a different point in each round.
        all.extend(events.seqs(4 + round * 10 + round).await);
        let edge = edges[round as usize % 2].local_addr();
        events = Events::open(edge, &token, Some(&events.last)).await;
    }
    all.extend(events.seqs(63).await);
    assert_eq!(all, (4..=63).collect::<Vec<_>>());
    harness.send_message("ann", quiet, "q1", "the first here");
    let first = events.next().await;
    assert_eq!((&first["conversation_id"], &first["payload"]["seq"]), (&json!(quiet), &json!(1)));
}

#[tokio::test]
async fn white_space_in_meta_does_not_break_the_lines_of_an_event() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let mut events = Events::open(harness.edge.local_addr(), &harness.token("bob"), None).await;
    assert_eq!(events.next().await["type"], "hello");
    let post = format!(
        "{{\"meta\":{{\"a\":\r\n1}},\"body\":\"hi\",\"conversation_id\":\"{group}\",\"client_msg_id\":\"m1\"}}"
    );
    let (edge, token) = (harness.edge.local_addr(), harness.token("ann"));
    assert_eq!(http(edge, "POST", "/v1/messages", Some(&token), &post).await.status, 201);
    assert_eq!(events.next().await["payload"]["meta"], json!({"a": 1}));
}

#[tokio::test]
async fn polls_return_every_message_once_across_edges() {
    let harness = Harness::start().await;
    let other = harness.remote_edge().await;
    let group = harness.group("ann", &["bob"]);
    let token = harness.token("bob");
    let initial = poll(&harness.edge, &token, "wait_ms=0").await;
    assert_eq!(seqs(&initial), [] as [u64; 0]);
    let mut cursor = initial.body["cursor"].as_str().unwrap().to_owned();
    let (mut all, mut sent) = (Vec::new(), 0_u64);
    while all.len() < 30 {
        for _ in 0..3 {
            sent += 1;
            harness.send_message("ann", group, &format!("m{sent}"), "hi");
        }
        let edge = if sent % 2 == 0 { &harness.edge } else { &other.edge };
        let response = poll(edge, &token, &format!("wait_ms=10000&cursor={cursor}")).await;
        let again = poll(edge, &token, &format!("wait_ms=10000&cursor={cursor}")).await;
        assert!(
            seqs(&again).starts_with(&seqs(&response)),
            "a repeated poll returns the same messages, in case the response was lost"
        );
        all.extend(seqs(&response));
        cursor = response.body["cursor"].as_str().unwrap().to_owned();
    }
    assert_eq!(all, (1..=all.len() as u64).collect::<Vec<_>>());

    // Bob joins a new group, and the next poll reports it.
    let new_group = harness.group("ann", &["bob"]);
    let joined = poll(&harness.edge, &token, &format!("cursor={cursor}")).await;
    let events = joined.body["events"].as_array().unwrap();
    let joined_to = events.iter().find(|event| event["type"] == "conversation.joined");
    assert_eq!(joined_to.unwrap()["conversation_id"], json!(new_group));
}

#[tokio::test]
async fn an_invalid_poll_returns_an_error_code() {
    let harness = Harness::with_limits(Limits::default()).await;
    let (ann, bob) = (harness.token("ann"), harness.token("bob"));
    let initial = poll(&harness.edge, &ann, "wait_ms=0").await;
    let ann_cursor = format!("cursor={}", initial.body["cursor"].as_str().unwrap());
    for (query, code) in [
        ("wait_ms=30001", "bad_request"),
        ("wait_ms=-1", "bad_request"),
        ("cursor=nonsense", "bad_request"),
        (ann_cursor.as_str(), "bad_request"),
        ("since=1", "bad_request"),
    ] {
        let response = poll(&harness.edge, &bob, query).await;
        assert_eq!((response.status, &response.body["code"]), (400, &json!(code)), "{query}");
    }
    let anonymous = http(harness.edge.local_addr(), "GET", "/v1/events", None, "").await;
    assert_eq!(anonymous.status, 401);
}

#[tokio::test]
async fn a_poll_lists_the_conversations_on_request() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "m1", "hi");
    let response = poll(&harness.edge, &harness.token("bob"), "list=true").await;
    let events = &response.body["events"];
    assert_eq!([&events[0]["type"], &events[1]["type"]], ["hello", "sync.done"]);
    assert_eq!(events[1]["payload"]["unknown"], json!({group.to_string(): 1}));
    assert_eq!(events[1]["payload"]["vers"], json!({group.to_string(): 2}));
}

#[tokio::test]
async fn a_long_membership_that_has_ended_is_reset() {
    let harness = Harness::start().await;
    let (group, token) = (harness.group("ann", &[]), harness.token("bob"));
    let initial = poll(&harness.edge, &token, "wait_ms=0").await;
    harness.change_members("ann", group, &["bob"], &[]);
    for n in 1..=1_100 {
        harness.send_message("ann", group, &format!("m{n}"), "hi");
    }
    harness.change_members("ann", group, &[], &["bob"]);
    let mut events =
        Events::open(harness.edge.local_addr(), &token, initial.body["cursor"].as_str()).await;
    assert_eq!(events.next().await["type"], "hello");
    assert_eq!(events.next().await["type"], "sync.reset");
    assert_eq!(events.next().await["type"], "conversation.left");
}
