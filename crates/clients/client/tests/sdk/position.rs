//! Tests the delivery of conversations that the application has not named.

use hearth_client::{Client, Event, Events, Options};
use serde_json::{Value, json};
use wire::client::event::Listing;

use crate::edge::{Conn, Edge, connect, conversation, event, message, options, seqs};

fn head(seq: u64) -> Value {
    json!({conversation().to_string(): seq})
}

/// Returns the second session of a client whose first one listed `heads`.
async fn reconnected(heads: Value) -> (Conn, Events) {
    let mut edge = Edge::start().await;
    let (_, mut events) = connect(&[&edge]);
    let mut conn = edge.accept().await;
    conn.list(heads, Listing::default()).await;
    event(&mut events, |event| (event == Event::Listed).then_some(())).await;
    drop(conn);
    (edge.accept().await, events)
}

#[tokio::test]
async fn a_quiet_conversation_is_caught_up_in_full_when_its_home_responds() {
    let (mut conn, _events) = reconnected(head(7)).await;
    conn.list(head(0), Listing { pending: vec![conversation()], ..Listing::default() }).await;
    conn.list(head(5_000), Listing::default()).await;
    assert_eq!(conn.recv_sync().await.1, 7);
}

#[tokio::test]
async fn a_live_message_reveals_the_gap_in_a_quiet_conversation() {
    let (mut conn, _events) = reconnected(head(7)).await;
    conn.message(9).await;
    assert_eq!(conn.recv_sync().await.1, 7);
}

#[tokio::test]
async fn a_conversation_joined_during_a_disconnect_starts_at_the_join() {
    let (mut conn, _events) = reconnected(json!({})).await;
    conn.list(json!({}), Listing { partial: true, ..Listing::default() }).await;
    conn.message(500).await;
    let joined_seqs = [(conversation(), 21)].into();
    conn.list(head(500), Listing { joined_seqs, ..Listing::default() }).await;
    assert_eq!(conn.recv_sync().await.1, 20);
}

#[tokio::test]
async fn a_stored_position_excludes_unread_messages() {
    let (mut conn, mut events) = reconnected(head(7)).await;
    for seq in [8, 9, 11] {
        conn.message(seq).await;
    }
    assert_eq!(conn.recv_sync().await.1, 9, "two messages are queued");
    assert_eq!(seqs(&mut events, 1).await, [8]);
    let stored = serde_json::to_string(&events.position()).unwrap();

    let mut edge = Edge::start().await;
    let position = serde_json::from_str(&stored).unwrap();
    let _client = Client::connect(Options { position, ..options(&[&edge]) });
    let mut conn = edge.accept().await;
    conn.list(head(11), Listing::default()).await;
    assert_eq!(conn.recv_sync().await.1, 8);
}

#[tokio::test]
async fn a_first_connection_during_a_failover_starts_at_its_own_time() {
    let mut edge = Edge::start().await;
    let _client = connect(&[&edge]);
    let mut conn = edge.accept().await;
    conn.list(head(0), Listing { pending: vec![conversation()], ..Listing::default() }).await;
    conn.message(9).await;
    conn.list(head(9), Listing::default()).await;
    let messages = [message(8)["payload"].take()];
    let page =
        json!({"messages": messages, "head_seq": 9, "first_seq": 1, "ver": 10, "has_more": true});
    assert!(edge.respond("200 OK", &page).await.contains("at_ms=0"));
    assert_eq!(conn.recv_sync().await.1, 7);
}
