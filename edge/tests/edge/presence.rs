//! Delivery of presence updates.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use wire::command::UserCommand;

use crate::harness::{Harness, tenant, user, wait_until};
use crate::socket::{Client, http};

/// Returns the user and state in the next `presence` event.
async fn next_presence(client: &mut Client) -> (String, String) {
    let payload = client.next_of("presence").await["payload"].clone();
    let text = |field: &str| payload[field].as_str().unwrap().to_owned();
    (text("user_id"), text("state"))
}

/// Waits until a user is in `state`, skipping transient states before it.
async fn wait_for_state(client: &mut Client, user_id: &str, state: &str) {
    while next_presence(client).await != presence(user_id, state) {}
}

fn presence(user_id: &str, state: &str) -> (String, String) {
    (user_id.to_owned(), state.to_owned())
}

async fn send_request(client: &mut Client, kind: &str, users: &[&str]) {
    client.send(json!({"type": kind, "payload": {"user_ids": users}})).await;
}

async fn set_presence(client: &mut Client, state: &str) {
    client.send(json!({"type": "presence.set", "payload": {"state": state}})).await;
}

#[tokio::test]
async fn a_watcher_receives_the_current_state_and_then_every_change() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    set_presence(&mut bob, "away").await;
    send_request(&mut ann, "presence.watch", &["bob"]).await;
    wait_for_state(&mut ann, "bob", "away").await;
    send_request(&mut ann, "presence.watch", &["cid"]).await;
    wait_for_state(&mut ann, "cid", "offline").await;
    set_presence(&mut bob, "dnd").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "dnd"));
    let mut phone = harness.session("bob").await;
    set_presence(&mut bob, "invisible").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "online"), "the phone is online");
    set_presence(&mut phone, "invisible").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "offline"));
    send_request(&mut ann, "presence.unwatch", &["bob"]).await;
    set_presence(&mut phone, "online").await;
    send_request(&mut ann, "presence.watch", &["cid"]).await;
    assert_eq!(
        next_presence(&mut ann).await,
        presence("cid", "offline"),
        "no update about bob arrives"
    );
}

#[tokio::test]
async fn a_quick_reconnect_is_hidden_and_a_disconnect_reports_last_seen() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let (mut ann, bob) = (harness.session("ann").await, harness.session("bob").await);
    send_request(&mut ann, "presence.watch", &["bob"]).await;
    wait_for_state(&mut ann, "bob", "online").await;
    drop(bob);
    let mut bob = harness.session("bob").await;
    set_presence(&mut bob, "dnd").await;
    assert_eq!(
        next_presence(&mut ann).await,
        presence("bob", "dnd"),
        "bob was not reported as offline first"
    );
    drop(bob);
    let offline = ann.next_of("presence").await["payload"].clone();
    assert_eq!((&offline["user_id"], &offline["state"]), (&json!("bob"), &json!("offline")));
    assert!(offline["last_seen_ms"].as_u64().unwrap() > 1_700_000_000_000, "{offline}");
}

#[tokio::test]
async fn users_in_a_direct_conversation_watch_each_other_automatically() {
    let harness = Harness::start().await;
    let direct = harness.world.direct_id(&tenant("demo"), &user("ann"), &user("bob")).unwrap();
    harness.execute("ann", direct, UserCommand::OpenDirect { with: user("bob") });
    harness.send_message("bob", direct, "m1", "hello");
    let mut ann = harness.session("ann").await;
    let mut bob = harness.session("bob").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "online"));
    assert_eq!(next_presence(&mut bob).await, presence("ann", "online"));
}

#[tokio::test]
async fn a_user_of_the_same_name_in_another_tenant_appears_offline() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let _bob = harness.session("bob").await;
    let token = harness.tenant_token("other", "eve", 3_600);
    let mut eve = Client::open(harness.edge.local_addr(), &token).await.unwrap();
    eve.next_of("hello").await;
    send_request(&mut eve, "presence.watch", &["bob"]).await;
    assert_eq!(next_presence(&mut eve).await, presence("bob", "offline"));
    let mut ann = harness.session("ann").await;
    send_request(&mut ann, "presence.watch", &["bob"]).await;
    wait_for_state(&mut ann, "bob", "online").await;
}

#[tokio::test]
async fn a_session_can_watch_a_thousand_users_and_receives_each_state() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    let names: Vec<String> = (0..1_000).map(|n| format!("u{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    send_request(&mut ann, "presence.watch", &names).await;
    let mut answered = std::collections::BTreeSet::new();
    while answered.len() < 1_000 {
        answered.insert(next_presence(&mut ann).await.0);
    }
    send_request(&mut ann, "presence.watch", &["one-more"]).await;
    assert_eq!(ann.next_of("error").await["payload"]["code"], "too_large");
    send_request(&mut ann, "presence.unwatch", &["u7"]).await;
    send_request(&mut ann, "presence.watch", &["one-more"]).await;
    assert_eq!(next_presence(&mut ann).await, presence("one-more", "offline"));
}

/// Mirrors the model of a client that stops reading for a while: the updates that it missed are
/// sent again.
#[tokio::test]
async fn a_slow_client_eventually_receives_the_current_state_of_every_user() {
    let limits = hearth_edge::Limits { outbox_events: 4, ..hearth_edge::Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let names: Vec<String> = (0..20).map(|n| format!("u{n}")).collect();
    harness.active_group("ann", &names.iter().map(String::as_str).collect::<Vec<_>>());
    let mut ann = harness.session("ann").await;
    let mut others = Vec::new();
    for name in &names {
        others.push(harness.session(name).await);
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    send_request(&mut ann, "presence.watch", &names).await;
    let mut known = std::collections::BTreeMap::new();
    let started = Instant::now();
    for other in &mut others {
        set_presence(other, "dnd").await;
    }
    while known.len() < 20 || known.values().any(|state| state != "dnd") {
        let (name, state) = next_presence(&mut ann).await;
        known.insert(name, state);
        assert!(started.elapsed() < Duration::from_secs(20), "{known:?}");
    }
}

#[tokio::test]
async fn watches_end_with_their_session() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let mut ann = harness.session("ann").await;
    send_request(&mut ann, "presence.watch", &["bob"]).await;
    let _: Value = ann.next_of("presence").await;
    drop(ann);
    wait_until("the session has ended", || harness.edge.status().sessions == 0).await;
    let mut again = harness.session("ann").await;
    let mut bob = harness.session("bob").await;
    set_presence(&mut bob, "away").await;
    send_request(&mut again, "presence.watch", &["cid"]).await;
    assert_eq!(
        next_presence(&mut again).await,
        presence("cid", "offline"),
        "the new session does not watch bob"
    );
}

async fn call(harness: &Harness, method: &str, path: &str, user_id: &str, body: &str) {
    let response =
        http(harness.edge.local_addr(), method, path, Some(&harness.token(user_id)), body).await;
    assert!((200..300).contains(&response.status), "{response:?}");
}

#[tokio::test]
async fn a_block_makes_both_users_appear_offline_to_each_other() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    send_request(&mut ann, "presence.watch", &["bob"]).await;
    send_request(&mut bob, "presence.watch", &["ann"]).await;
    wait_for_state(&mut ann, "bob", "online").await;
    wait_for_state(&mut bob, "ann", "online").await;
    call(&harness, "PUT", "/v1/blocks/bob", "ann", "").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "offline"));
    assert_eq!(next_presence(&mut bob).await, presence("ann", "offline"));
    set_presence(&mut ann, "dnd").await;
    let mut cid = harness.session("cid").await;
    send_request(&mut cid, "presence.watch", &["ann"]).await;
    wait_for_state(&mut cid, "ann", "dnd").await;
    let mut later = harness.session("bob").await;
    send_request(&mut later, "presence.watch", &["ann"]).await;
    assert_eq!(next_presence(&mut later).await, presence("ann", "offline"));
    call(&harness, "DELETE", "/v1/blocks/bob", "ann", "").await;
    assert_eq!(next_presence(&mut ann).await, presence("bob", "online"));
    assert_eq!(
        next_presence(&mut bob).await,
        presence("ann", "dnd"),
        "no earlier update was delivered"
    );
}

#[tokio::test]
async fn last_seen_is_shown_only_while_the_user_allows_it() {
    let harness = Harness::start().await;
    harness.active_group("ann", &["bob", "cid"]);
    let mut ann = harness.session("ann").await;
    let (bob, cid) = (harness.session("bob").await, harness.session("cid").await);
    send_request(&mut ann, "presence.watch", &["bob", "cid"]).await;
    for _ in 0..2 {
        assert_eq!(next_presence(&mut ann).await.1, "online");
    }
    let hide = r#"{"settings":{"show_last_seen":false}}"#;
    call(&harness, "PATCH", "/v1/users/me", "bob", hide).await;
    drop(bob);
    let offline = ann.next_of("presence").await["payload"].clone();
    assert_eq!(offline, json!({"user_id": "bob", "state": "offline"}));
    drop(cid);
    let offline = ann.next_of("presence").await["payload"].clone();
    assert!(offline["last_seen_ms"].is_u64(), "{offline}");
    // No edge watches the user stream of an offline user.
    call(&harness, "PATCH", "/v1/users/me", "cid", hide).await;
    let started = Instant::now();
    loop {
        send_request(&mut ann, "presence.watch", &["cid"]).await;
        let seen = ann.next_of("presence").await["payload"].clone();
        if seen == json!({"user_id": "cid", "state": "offline"}) {
            break;
        }
        assert!(started.elapsed() < Duration::from_secs(20), "{seen}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
