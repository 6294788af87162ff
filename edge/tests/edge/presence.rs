//! Delivery of presence updates.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use wire::command::UserCommand;

use crate::harness::{Harness, tenant, until, user};
use crate::socket::{Client, http};

/// Returns the user and state in the next `presence` event.
async fn hears(client: &mut Client) -> (String, String) {
    let payload = client.next_of("presence").await["payload"].clone();
    let text = |field: &str| payload[field].as_str().unwrap().to_owned();
    (text("user_id"), text("state"))
}

/// Waits until a user is in `state`, skipping transient states before it.
async fn becomes(client: &mut Client, who: &str, state: &str) {
    while hears(client).await != is(who, state) {}
}

fn is(who: &str, state: &str) -> (String, String) {
    (who.to_owned(), state.to_owned())
}

async fn ask(client: &mut Client, kind: &str, users: &[&str]) {
    client.send(json!({"type": kind, "payload": {"user_ids": users}})).await;
}

async fn set(client: &mut Client, state: &str) {
    client.send(json!({"type": "presence.set", "payload": {"state": state}})).await;
}

#[tokio::test]
async fn a_watcher_receives_the_current_state_and_then_every_change() {
    let harness = Harness::start().await;
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    set(&mut bob, "away").await;
    ask(&mut ann, "presence.watch", &["bob"]).await;
    becomes(&mut ann, "bob", "away").await;
    ask(&mut ann, "presence.watch", &["cid"]).await;
    becomes(&mut ann, "cid", "offline").await;
    set(&mut bob, "dnd").await;
    assert_eq!(hears(&mut ann).await, is("bob", "dnd"));
    let mut phone = harness.session("bob").await;
    set(&mut bob, "invisible").await;
    assert_eq!(hears(&mut ann).await, is("bob", "online"), "the phone is online");
    set(&mut phone, "invisible").await;
    assert_eq!(hears(&mut ann).await, is("bob", "offline"));
    ask(&mut ann, "presence.unwatch", &["bob"]).await;
    set(&mut phone, "online").await;
    ask(&mut ann, "presence.watch", &["cid"]).await;
    assert_eq!(hears(&mut ann).await, is("cid", "offline"), "no update about bob arrives");
}

#[tokio::test]
async fn a_quick_reconnect_is_hidden_and_a_disconnect_reports_last_seen() {
    let harness = Harness::start().await;
    let (mut ann, bob) = (harness.session("ann").await, harness.session("bob").await);
    ask(&mut ann, "presence.watch", &["bob"]).await;
    becomes(&mut ann, "bob", "online").await;
    drop(bob);
    let mut bob = harness.session("bob").await;
    set(&mut bob, "dnd").await;
    assert_eq!(hears(&mut ann).await, is("bob", "dnd"), "bob was not reported as offline first");
    drop(bob);
    let gone = ann.next_of("presence").await["payload"].clone();
    assert_eq!((&gone["user_id"], &gone["state"]), (&json!("bob"), &json!("offline")));
    assert!(gone["last_seen_ms"].as_u64().unwrap() > 1_700_000_000_000, "{gone}");
}

#[tokio::test]
async fn users_in_a_direct_conversation_watch_each_other_automatically() {
    let harness = Harness::start().await;
    let direct = harness.world.direct_id(&tenant("demo"), &user("ann"), &user("bob")).unwrap();
    harness.elsewhere("ann", direct, UserCommand::OpenDirect { with: user("bob") });
    let mut ann = harness.session("ann").await;
    let mut bob = harness.session("bob").await;
    assert_eq!(hears(&mut ann).await, is("bob", "online"));
    assert_eq!(hears(&mut bob).await, is("ann", "online"));
}

#[tokio::test]
async fn a_user_of_the_same_name_in_another_tenant_appears_offline() {
    let harness = Harness::start().await;
    let _bob = harness.session("bob").await;
    let token = harness.token_of("other", "eve", 3_600);
    let mut eve = Client::open(harness.edge.local_addr(), &token).await.unwrap();
    eve.next_of("hello").await;
    ask(&mut eve, "presence.watch", &["bob"]).await;
    assert_eq!(hears(&mut eve).await, is("bob", "offline"));
    let mut ann = harness.session("ann").await;
    ask(&mut ann, "presence.watch", &["bob"]).await;
    becomes(&mut ann, "bob", "online").await;
}

#[tokio::test]
async fn a_session_can_watch_a_thousand_users_and_receives_each_state() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    let names: Vec<String> = (0..1_000).map(|n| format!("u{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    ask(&mut ann, "presence.watch", &names).await;
    let mut answered = std::collections::BTreeSet::new();
    while answered.len() < 1_000 {
        answered.insert(hears(&mut ann).await.0);
    }
    ask(&mut ann, "presence.watch", &["one-more"]).await;
    assert_eq!(ann.next_of("error").await["payload"]["code"], "too_large");
    ask(&mut ann, "presence.unwatch", &["u7"]).await;
    ask(&mut ann, "presence.watch", &["one-more"]).await;
    assert_eq!(hears(&mut ann).await, is("one-more", "offline"));
}

/// Mirrors the model of a client that stops reading for a while: the updates that it missed are
/// sent again.
#[tokio::test]
async fn a_slow_client_eventually_receives_the_current_state_of_every_user() {
    let limits = hearth_edge::Limits { outbox_events: 4, ..hearth_edge::Limits::default() };
    let harness = Harness::with(limits).await;
    let mut ann = harness.session("ann").await;
    let mut others = Vec::new();
    let names: Vec<String> = (0..20).map(|n| format!("u{n}")).collect();
    for name in &names {
        others.push(harness.session(name).await);
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    ask(&mut ann, "presence.watch", &names).await;
    let mut known = std::collections::BTreeMap::new();
    let began = Instant::now();
    for other in &mut others {
        set(other, "dnd").await;
    }
    while known.len() < 20 || known.values().any(|state| state != "dnd") {
        let (name, state) = hears(&mut ann).await;
        known.insert(name, state);
        assert!(began.elapsed() < Duration::from_secs(20), "{known:?}");
    }
}

#[tokio::test]
async fn watches_end_with_their_session() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    ask(&mut ann, "presence.watch", &["bob"]).await;
    let _: Value = ann.next_of("presence").await;
    drop(ann);
    until("the session has ended", || harness.edge.status().sessions == 0).await;
    let mut again = harness.session("ann").await;
    let mut bob = harness.session("bob").await;
    set(&mut bob, "away").await;
    ask(&mut again, "presence.watch", &["cid"]).await;
    assert_eq!(hears(&mut again).await, is("cid", "offline"), "the new session does not watch bob");
}

async fn call(harness: &Harness, method: &str, path: &str, who: &str, body: &str) {
    let answer =
        http(harness.edge.local_addr(), method, path, Some(&harness.token(who)), body).await;
    assert!((200..300).contains(&answer.status), "{answer:?}");
}

#[tokio::test]
async fn a_block_makes_both_users_appear_offline_to_each_other() {
    let harness = Harness::start().await;
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    ask(&mut ann, "presence.watch", &["bob"]).await;
    ask(&mut bob, "presence.watch", &["ann"]).await;
    becomes(&mut ann, "bob", "online").await;
    becomes(&mut bob, "ann", "online").await;
    call(&harness, "PUT", "/v1/blocks/bob", "ann", "").await;
    assert_eq!(hears(&mut ann).await, is("bob", "offline"));
    assert_eq!(hears(&mut bob).await, is("ann", "offline"));
    set(&mut ann, "dnd").await;
    let mut cid = harness.session("cid").await;
    ask(&mut cid, "presence.watch", &["ann"]).await;
    becomes(&mut cid, "ann", "dnd").await;
    let mut later = harness.session("bob").await;
    ask(&mut later, "presence.watch", &["ann"]).await;
    assert_eq!(hears(&mut later).await, is("ann", "offline"));
    call(&harness, "DELETE", "/v1/blocks/bob", "ann", "").await;
    assert_eq!(hears(&mut ann).await, is("bob", "online"));
    assert_eq!(hears(&mut bob).await, is("ann", "dnd"), "no earlier update was delivered");
}

#[tokio::test]
async fn last_seen_is_shown_only_while_the_user_allows_it() {
    let harness = Harness::start().await;
    let mut ann = harness.session("ann").await;
    let (bob, cid) = (harness.session("bob").await, harness.session("cid").await);
    ask(&mut ann, "presence.watch", &["bob", "cid"]).await;
    for _ in 0..2 {
        assert_eq!(hears(&mut ann).await.1, "online");
    }
    let hide = r#"{"settings":{"show_last_seen":false}}"#;
    call(&harness, "PATCH", "/v1/users/me", "bob", hide).await;
    drop(bob);
    let gone = ann.next_of("presence").await["payload"].clone();
    assert_eq!(gone, json!({"user_id": "bob", "state": "offline"}));
    drop(cid);
    let gone = ann.next_of("presence").await["payload"].clone();
    assert!(gone["last_seen_ms"].is_u64(), "{gone}");
    // No edge watches the user stream of an offline user.
    call(&harness, "PATCH", "/v1/users/me", "cid", hide).await;
    let began = Instant::now();
    loop {
        ask(&mut ann, "presence.watch", &["cid"]).await;
        let seen = ann.next_of("presence").await["payload"].clone();
        if seen == json!({"user_id": "cid", "state": "offline"}) {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(20), "{seen}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
