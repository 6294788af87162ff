//! Tests the SDK against a deliberately misbehaving edge.

#![allow(clippy::unwrap_used, unreachable_pub)]

mod bot;
mod edge;
mod position;
mod renewal;

use std::time::Duration;

use std::sync::Arc;

use edge::{Edge, TIMEOUT, connect, conversation, event, options, seqs};
use hearth_client::{Client, Endpoints, Event, Http, HttpError, Options, Read, SendError, State};
use serde_json::json;
use wire::ErrorCode;

#[tokio::test]
async fn an_unacknowledged_message_is_resent_unchanged_after_a_disconnect() {
    let mut edge = Edge::start().await;
    let (client, _events) = connect(&[&edge]);
    let first = tokio::spawn({
        let client = client.clone();
        async move { client.send(conversation(), "one").await }
    });
    let mut conn = edge.accept().await;
    let sent = conn.recv_frame().await;
    assert_eq!((&sent["type"], &sent["payload"]["body"]), (&json!("message.send"), &json!("one")));
    drop(conn);
    let mut conn = edge.accept().await;
    assert_eq!(conn.recv_frame().await, sent);
    conn.ack(&sent, 1).await;
    conn.ack(&sent, 1).await;
    assert_eq!(first.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn messages_of_one_conversation_are_sent_one_at_a_time_in_order() {
    let mut edge = Edge::start().await;
    let (client, _events) = connect(&[&edge]);
    let mut pending = Vec::new();
    for n in 0..3 {
        let payload = wire::client::MessageContent::text(n.to_string());
        pending.push(client.queue(conversation(), client.new_message_id(), payload).await.unwrap());
    }
    let mut conn = edge.accept().await;
    for n in 0..3 {
        let sent = conn.recv_frame().await;
        assert_eq!(sent["payload"]["body"], n.to_string());
        conn.reject(&sent, "home_unavailable").await;
        let resent = conn.recv_frame().await;
        assert_eq!(resent, sent, "a retryable rejection causes a resend");
        conn.ack(&sent, n + 1).await;
    }
    for (pending, n) in pending.into_iter().zip(1..) {
        assert_eq!(pending.await.unwrap().seq, n);
    }
}

#[tokio::test]
async fn a_rate_limited_user_is_notified_and_loses_no_messages() {
    let mut edge = Edge::start().await;
    let (client, mut events) = connect(&[&edge]);
    let sending = tokio::spawn(async move { client.send(conversation(), "one").await });
    let mut conn = edge.accept().await;
    let sent = conn.recv_frame().await;
    conn.reject(&sent, "rate_limited").await;
    let pause = event(&mut events, |event| match event {
        Event::RateLimited { retry_after } => Some(retry_after),
        _ => None,
    });
    assert_eq!(pause.await, Duration::from_millis(10));
    assert_eq!(conn.recv_frame().await, sent);
    conn.ack(&sent, 1).await;
    assert_eq!(sending.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn a_permanent_rejection_is_reported_and_the_next_message_is_sent() {
    let mut edge = Edge::start().await;
    let (client, _events) = connect(&[&edge]);
    let sending = tokio::spawn(async move {
        let first = client.send(conversation(), "one").await;
        (first, client.send(conversation(), "two").await, client.send(conversation(), "").await)
    });
    let mut conn = edge.accept().await;
    let sent = conn.recv_frame().await;
    conn.reject(&sent, "not_a_member").await;
    let sent = conn.recv_frame().await;
    conn.ack(&sent, 1).await;
    let (first, second, empty) = sending.await.unwrap();
    assert!(matches!(first, Err(SendError::Refused { code: ErrorCode::NotAMember, .. })));
    assert_eq!(second.unwrap().seq, 1);
    assert!(
        matches!(empty, Err(SendError::Refused { code: ErrorCode::BadRequest, .. })),
        "checked before it is sent"
    );
}

#[tokio::test]
async fn duplicates_are_dropped_and_a_gap_is_repaired_before_later_messages() {
    let mut edge = Edge::start().await;
    let (_client, mut events) = connect(&[&edge]);
    let mut conn = edge.accept().await;
    for seq in [5, 6, 6, 5, 9, 10] {
        conn.message(seq).await;
    }
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 6);
    for seq in [7, 8, 9, 11] {
        conn.message(seq).await;
    }
    conn.synced(&sync, 11).await;
    assert_eq!(seqs(&mut events, 7).await, [5, 6, 7, 8, 9, 10, 11]);
}

#[tokio::test]
async fn a_rejected_repair_is_requested_again() {
    let mut edge = Edge::start().await;
    let (_client, mut events) = connect(&[&edge]);
    let mut conn = edge.accept().await;
    conn.message(1).await;
    conn.message(3).await;
    let (sync, _) = conn.recv_sync().await;
    conn.reject(&sync, "home_unavailable").await;
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 1);
    conn.message(2).await;
    conn.synced(&sync, 3).await;
    assert_eq!(seqs(&mut events, 3).await, [1, 2, 3]);
}

#[tokio::test]
async fn the_client_requests_missed_messages_from_the_next_edge_after_a_reconnect() {
    let (mut first, mut second) = (Edge::start().await, Edge::start().await);
    let (client, mut events) = connect(&[&first, &second]);
    client.follow(conversation(), 0).unwrap();
    let mut conn = first.accept().await;
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 0);
    conn.message(1).await;
    conn.synced(&sync, 1).await;
    assert_eq!(seqs(&mut events, 1).await, [1]);
    drop((conn, first));
    let mut conn = second.accept().await;
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 1);
    conn.message(3).await;
    conn.message(2).await;
    conn.message(3).await;
    conn.synced(&sync, 3).await;
    assert_eq!(seqs(&mut events, 2).await, [2, 3]);
    assert!(matches!(client.state(), State::Connected { edge, .. } if edge == second.url));
}

/// Regression test for simulator seed 1001563: a message that arrived together with `hello`
/// determined where delivery started.
#[tokio::test]
async fn a_follow_cursor_takes_precedence_over_the_first_live_message() {
    for _ in 0..20 {
        let mut edge = Edge::start().await;
        let (client, mut events) = connect(&[&edge]);
        client.follow(conversation(), 1).unwrap();
        let mut conn = edge.accept().await;
        conn.message(4).await;
        let (sync, after) = conn.recv_sync().await;
        assert_eq!(after, 1);
        conn.message(2).await;
        conn.message(3).await;
        conn.synced(&sync, 4).await;
        assert_eq!(seqs(&mut events, 3).await, [2, 3, 4]);
    }
}

#[tokio::test]
async fn the_next_session_resumes_with_the_ticket_and_delivers_missed_edits() {
    let (mut first, mut second) = (Edge::start().await, Edge::start().await);
    let (client, mut events) = connect(&[&first, &second]);
    client.follow(conversation(), 0).unwrap();
    let mut conn = first.accept_with("one").await;
    let (sync, _) = conn.recv_sync().await;
    // Message n is change n + 1.
    conn.message(1).await;
    conn.synced_at(&sync, 1, 2).await;
    conn.edit(1, 3).await;
    let edits = |event| match event {
        Event::Edited { edit, .. } => Some(edit.ver),
        _ => None,
    };
    assert_eq!(event(&mut events, edits).await, 3);
    drop((conn, first));

    // While the client was disconnected, message 1 was edited twice and message 2 was sent.
    let mut conn = second.accept_with("two").await;
    let resume = conn.recv_frame().await;
    let id = conversation().to_string();
    let request = (&resume["type"], &resume["payload"]["ticket"], &resume["payload"]["after"][&id]);
    assert_eq!(request, (&json!("resume"), &json!("one"), &json!(1)));
    conn.send_frame(edge::message_at(2, 6)).await;
    conn.edit(2, 7).await;
    conn.synced_at(&resume, 2, 6).await;
    let changes = conn.recv_frame().await;
    let request = (&changes["type"], &changes["payload"]["after_ver"][&id]);
    assert_eq!(request, (&json!("sync"), &json!(3)));
    conn.edit(1, 4).await;
    conn.edit(1, 5).await;
    conn.send_frame(edge::message_at(2, 6)).await;
    conn.edit(2, 7).await;
    conn.synced_at(&changes, 2, 7).await;
    conn.edit(1, 8).await;
    for ver in [4, 5, 7, 8] {
        assert_eq!(event(&mut events, edits).await, ver);
    }

    // If the ticket is rejected, the client falls back to a sync and loses nothing.
    drop(conn);
    let mut conn = second.accept_with("three").await;
    let resume = conn.recv_frame().await;
    assert_eq!(resume["payload"]["ticket"], "two");
    conn.reject(&resume, "resume_invalid").await;
    assert_eq!(conn.recv_sync().await.1, 2);
}

#[tokio::test]
async fn goaway_redirects_the_client_to_the_given_alternative() {
    let (mut first, mut second) = (Edge::start().await, Edge::start().await);
    let (client, mut events) = connect(&[&first]);
    let mut conn = first.accept().await;
    let alternatives = [&second.url];
    let payload =
        json!({"reconnect_after_ms": 20, "alternatives": alternatives, "reason": "draining"});
    conn.send_frame(json!({"type": "goaway", "payload": payload})).await;
    let _conn = second.accept().await;
    let why = event(&mut events, |event| match event {
        Event::Disconnected { why } => Some(why),
        _ => None,
    });
    assert!(why.await.contains("draining"));
    client.ready().await.unwrap();
}

/// Returns the first edge until a better one arrives on the channel.
struct Roaming(String, tokio::sync::Mutex<tokio::sync::mpsc::Receiver<String>>);

#[async_trait::async_trait]
impl Endpoints for Roaming {
    async fn edges(&self) -> Vec<String> {
        vec![self.0.clone()]
    }

    async fn better_than(&self, current: &str) -> String {
        match self.1.lock().await.recv().await {
            Some(better) if current == self.0 => better,
            _ => std::future::pending().await,
        }
    }
}

#[tokio::test]
async fn a_client_switches_to_a_better_edge_without_losing_messages() {
    let (mut far, mut near) = (Edge::start().await, Edge::start().await);
    let (better_tx, better) = tokio::sync::mpsc::channel(1);
    let endpoints = Arc::new(Roaming(far.url.clone(), tokio::sync::Mutex::new(better)));
    let (client, _events) = Client::connect(Options { endpoints, ..options(&[]) });
    let sending = tokio::spawn(async move { client.send(conversation(), "one").await });
    let mut conn = far.accept().await;
    let sent = conn.recv_frame().await;
    better_tx.send(near.url.clone()).await.unwrap();
    let mut conn = near.accept().await;
    assert_eq!(conn.recv_frame().await, sent);
    conn.ack(&sent, 1).await;
    assert_eq!(sending.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn an_edge_in_the_wrong_zone_redirects_to_the_right_one() {
    let (mut wrong, mut right) = (Edge::start().await, Edge::start().await);
    let (client, _events) = connect(&[&wrong]);
    let problem = json!({"type": "about:blank", "title": "t", "status": 421, "code": "wrong_zone", "detail": "not here",
        "alternatives": [right.url]});
    wrong.respond("421 Misdirected Request", &problem).await;
    let _conn = right.accept().await;
    client.ready().await.unwrap();
}

#[tokio::test]
async fn a_permanently_rejected_client_stops_and_reports_the_reason() {
    let mut edge = Edge::start().await;
    let (client, mut events) = connect(&[&edge]);
    let sending = tokio::spawn({
        let client = client.clone();
        async move { client.send(conversation(), "x").await }
    });
    let problem = json!({"type": "about:blank", "title": "t", "status": 401, "code": "unauthenticated", "detail": "who?"});
    for _ in 0..3 {
        edge.respond("401 Unauthorized", &problem).await;
    }
    assert!(matches!(sending.await.unwrap(), Err(SendError::Closed(why)) if why.contains("who?")));
    assert!(matches!(events.next().await, Some(Event::Closed { .. })));
    assert_eq!(events.next().await, None);
    assert!(matches!(client.ready().await, Err(SendError::Closed(_))));
    assert!(matches!(client.send(conversation(), "y").await, Err(SendError::Closed(_))));
}

#[tokio::test]
async fn a_slow_reader_delays_messages_but_not_acks() {
    let mut edge = Edge::start().await;
    let (client, mut events) = Client::connect(Options { event_messages: 2, ..options(&[&edge]) });
    let mut conn = edge.accept().await;
    for seq in 1..=4 {
        conn.message(seq).await;
    }
    let sending = tokio::spawn(async move { (client.send(conversation(), "x").await, client) });
    let sent = conn.recv_frame().await;
    assert_eq!(
        sent["type"], "message.send",
        "no sync is sent while the event queue is full: {sent}"
    );
    conn.ack(&sent, 5).await;
    let (ack, _client) = sending.await.unwrap();
    assert_eq!(ack.unwrap().seq, 5);
    assert_eq!(seqs(&mut events, 2).await, [1, 2]);
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 2);
    conn.message(3).await;
    conn.message(4).await;
    conn.synced(&sync, 4).await;
    assert_eq!(seqs(&mut events, 2).await, [3, 4]);
}

#[tokio::test]
async fn a_silent_edge_with_an_outstanding_ack_is_abandoned() {
    let (mut silent, mut good) = (Edge::start().await, Edge::start().await);
    let silence_max = Duration::from_millis(100);
    let (client, _events) = Client::connect(Options { silence_max, ..options(&[&silent, &good]) });
    let sending = tokio::spawn(async move { client.send(conversation(), "x").await });
    let mut first = silent.accept().await;
    let sent = first.recv_frame().await;
    // The client would keep reconnecting to its preferred edge, so shut that edge down.
    drop(silent);
    let mut second = good.accept().await;
    assert_eq!(second.recv_frame().await, sent);
    second.ack(&sent, 1).await;
    assert_eq!(sending.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn a_late_ack_is_sought_past_edges_that_hang() {
    let (mut silent, hanging, mut good) =
        (Edge::start().await, Edge::start().await, Edge::start().await);
    // Neither timeout expires while the test waits for a connection.
    let (silence_max, dial_timeout) = (TIMEOUT * 3 / 2, TIMEOUT);
    let options = Options { silence_max, dial_timeout, ..options(&[&silent, &hanging, &good]) };
    let (client, _events) = Client::connect(Options { stall_max: silence_max, ..options });
    let sending = tokio::spawn(async move { client.send(conversation(), "x").await });
    let mut first = silent.accept().await;
    let sent = first.recv_frame().await;
    let mut second = good.accept().await;
    assert_eq!(second.recv_frame().await, sent);
    second.ack(&sent, 1).await;
    assert_eq!(sending.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn a_responsive_edge_that_acknowledges_nothing_is_abandoned() {
    let (mut partitioned, mut good) = (Edge::start().await, Edge::start().await);
    let stall_max = Duration::from_millis(100);
    let (client, _events) =
        Client::connect(Options { stall_max, ..options(&[&partitioned, &good]) });
    let sending = tokio::spawn(async move { client.send(conversation(), "x").await });
    let mut first = partitioned.accept().await;
    let sent = first.recv_frame().await;
    first.reject(&sent, "home_unavailable").await;
    let mut second = good.accept().await;
    assert_eq!(second.recv_frame().await, sent);
    second.ack(&sent, 1).await;
    assert_eq!(sending.await.unwrap().unwrap().seq, 1);
}

#[tokio::test]
async fn an_ack_only_client_skips_messages_and_stops_when_closed() {
    let mut edge = Edge::start().await;
    let (client, mut events) = Client::connect(Options { read: Read::Acks, ..options(&[&edge]) });
    let sending = tokio::spawn(async move { (client.send(conversation(), "x").await, client) });
    let mut conn = edge.accept().await;
    conn.message(1).await;
    let sent = conn.recv_frame().await;
    conn.ack(&sent, 2).await;
    let (ack, client) = sending.await.unwrap();
    assert_eq!(ack.unwrap().seq, 2);
    client.close().await;
    while let Some(event) = events.next().await {
        assert!(!matches!(event, Event::Message { .. }));
    }
}

#[tokio::test]
async fn an_ack_only_client_requests_no_history_after_a_reconnect() {
    let mut edge = Edge::start().await;
    let (client, mut events) = Client::connect(Options { read: Read::Acks, ..options(&[&edge]) });
    let mut conn = edge.accept().await;
    conn.edit(1, 3).await;
    event(&mut events, |it| matches!(it, Event::Edited { .. }).then_some(())).await;
    drop(conn);
    let mut conn = edge.accept().await;
    let _sending = tokio::spawn(async move { client.send(conversation(), "x").await });
    // It would skip the messages in the response, and then request them again.
    assert_eq!(conn.recv_frame().await["type"], "message.send");
}

#[tokio::test]
async fn garbage_from_an_edge_is_skipped() {
    let mut edge = Edge::start().await;
    let (_client, mut events) = connect(&[&edge]);
    let mut conn = edge.accept().await;
    for garbage in [
        json!([]),
        json!({"type": "message.new", "payload": {}}),
        json!({"type": "new", "payload": 1}),
    ] {
        conn.send_frame(garbage).await;
    }
    conn.message(1).await;
    assert_eq!(seqs(&mut events, 1).await, [1]);
}

#[tokio::test]
async fn joining_a_conversation_starts_its_delivery_at_the_join() {
    let mut edge = Edge::start().await;
    let (_client, mut events) = connect(&[&edge]);
    let mut conn = edge.accept().await;
    let group = json!({"conversation_id": conversation(), "kind": "group", "name": "g",
        "zone": "z", "home_region": "r", "acting_region": "r", "durability": "region", "epoch": 1,
        "ver": 3, "head_seq": 4, "member_count": 2, "role": "member", "joined_seq": 3});
    for _ in 0..2 {
        conn.send_frame(json!({"type": "conversation.joined", "conversation_id": conversation(), "payload": group})).await;
    }
    conn.message(4).await;
    let (sync, after) = conn.recv_sync().await;
    assert_eq!(after, 2);
    conn.message(3).await;
    conn.message(4).await;
    conn.synced(&sync, 4).await;
    assert_eq!(seqs(&mut events, 2).await, [3, 4]);
}

#[tokio::test]
async fn http_fails_over_to_the_next_edge_and_paginates_history() {
    let (mut draining, mut good) = (Edge::start().await, Edge::start().await);
    let dead = Edge::start().await;
    let http = Http::new(&options(&[&dead, &draining, &good]));
    drop(dead);
    let reading = tokio::spawn(async move { http.history_after(conversation(), 0).await });
    let problem = json!({"type": "about:blank", "title": "t", "status": 503, "code": "draining", "detail": "going"});
    draining.respond("503 Service Unavailable", &problem).await;
    let page = |seq: u64, has_more| json!({"messages": [edge::message(seq)["payload"]], "head_seq": 2, "ver": 3, "has_more": has_more});
    let request = good.respond("200 OK", &page(1, true)).await;
    assert!(
        request.contains("after=0") && request.contains("authorization: Bearer token"),
        "{request}"
    );
    draining.respond("503 Service Unavailable", &problem).await;
    assert!(good.respond("200 OK", &page(2, false)).await.contains("after=1"));
    let seqs: Vec<_> = reading.await.unwrap().unwrap().iter().map(|message| message.seq).collect();
    assert_eq!(seqs, [1, 2]);
}

#[tokio::test]
async fn a_request_to_a_silent_edge_follows_the_session() {
    let (mut silent, mut good) = (Edge::start().await, Edge::start().await);
    let (client, _events) = connect(&[&silent]);
    let mut first = silent.accept().await;
    client.ready().await.unwrap();
    let http = client.http().clone();
    let reading = tokio::spawn(async move { http.inbox().await });
    let _unanswered = silent.stream().await;
    let payload =
        json!({"reconnect_after_ms": 0, "alternatives": [&good.url], "reason": "draining"});
    first.send_frame(json!({"type": "goaway", "payload": payload})).await;
    let _second = good.accept().await;
    good.respond("200 OK", &json!({"conversations": []})).await;
    assert!(reading.await.unwrap().unwrap().is_empty());
}

#[tokio::test]
async fn http_reports_rejections_and_timeouts() {
    let mut edge = Edge::start().await;
    let http =
        Http::new(&Options { http_timeout: Duration::from_millis(200), ..options(&[&edge]) });
    let request = tokio::spawn({
        let http = http.clone();
        async move { http.group(conversation()).await }
    });
    let problem = json!({"type": "about:blank", "title": "t", "status": 404, "code": "not_found", "detail": "no such"});
    edge.respond("404 Not Found", &problem).await;
    let error = request.await.unwrap().unwrap_err();
    assert!(matches!(error, HttpError::Refused { code: ErrorCode::NotFound, .. }), "{error}");
    drop(edge);
    let error = tokio::time::timeout(TIMEOUT, http.inbox()).await.unwrap().unwrap_err();
    assert!(matches!(error, HttpError::TimedOut { .. }), "{error}");
}
