//! Resuming a session at another edge, and renewing a session's token.

use std::time::Duration;

use hearth_edge::{Edge, Limits};
use serde_json::{Value, json};
use wire::ConversationId;
use wire::command::UserCommand;

use crate::harness::{Harness, now_ms};
use crate::socket::Client;

/// Opens a session and returns it with its resume ticket.
async fn open(harness: &Harness, edge: &Edge, user: &str) -> (Client, Value) {
    let mut client = Client::open(edge.local_addr(), &harness.token(user)).await.unwrap();
    let hello = client.next().await.unwrap();
    (client, hello["payload"]["resume"].clone())
}

fn resume(ticket: &Value, conversation: ConversationId, after_ver: u64) -> Value {
    let after_ver = json!({conversation.to_string(): after_ver});
    json!({"id": "r", "type": "resume", "payload": {"ticket": ticket, "after_ver": after_ver}})
}

/// Returns the code of the `error` response to a `resume`, and checks that the session is still
/// open.
async fn rejection_code(client: &mut Client) -> Value {
    let error = client.next_of("error").await;
    assert_eq!(error["re"], "r");
    client.send(json!({"id": "p", "type": "ping"})).await;
    assert_eq!(client.next_of("pong").await["re"], "p");
    error["payload"]["code"].clone()
}

#[tokio::test]
async fn resuming_at_another_edge_ends_the_old_session() {
    let harness = Harness::start().await;
    let other = harness.remote_edge().await;
    let conversation = harness.group("ann", &["bob"]);
    let (mut old, ticket) = open(&harness, &harness.edge, "bob").await;
    for n in 1..=3 {
        harness.send_message("ann", conversation, &format!("m{n}"), "hi");
        assert_eq!(old.next_of("message.new").await["payload"]["seq"], n);
    }
    harness.send_message("ann", conversation, "m4", "while the phone is between two networks");
    let (mut new, new_ticket) = open(&harness, &other.edge, "bob").await;
    // The client has message 3, which is change 4. More messages are sent before the edge receives
    // that position.
    for n in 5..=40 {
        harness.send_message("ann", conversation, &format!("m{n}"), "hi");
    }
    new.send(resume(&ticket, conversation, 4)).await;
    assert_eq!(old.closed().await, Some(4003));
    harness.send_message("ann", conversation, "m41", "live");
    let (mut seqs, done) = new.synced().await;
    let head = &done["payload"]["heads"][conversation.to_string()];
    assert!(done["re"] == "r" && head.as_u64() >= Some(40), "{done}");
    while seqs.last() != Some(&41) {
        seqs.push(new.next_of("message.new").await["payload"]["seq"].as_u64().unwrap());
    }
    assert_eq!(seqs, (4..=41).collect::<Vec<_>>());

    // Both edges reject the used ticket. The new ticket is valid.
    for edge in [&harness.edge, &other.edge] {
        let (mut again, _) = open(&harness, edge, "bob").await;
        again.send(resume(&ticket, conversation, 4)).await;
        assert_eq!(rejection_code(&mut again).await, "resume_invalid");
    }
    let (mut resumed, _) = open(&harness, &harness.edge, "bob").await;
    resumed.send(resume(&new_ticket, conversation, 42)).await;
    assert_eq!(new.closed().await, Some(4003));
    assert_eq!(resumed.synced().await.0, Vec::<u64>::new());
}

#[tokio::test]
async fn no_live_event_overtakes_the_first_sync_of_a_client_on_a_slow_link() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "m1", "missed");
    let mut bob = harness.session("bob").await;
    harness.send_message("ann", group, "m2", "live");
    // A client that reads nothing returns no pong, like one whose frames are still on their way.
    tokio::time::sleep(Duration::from_millis(1_300)).await;
    bob.sync(group, 0).await;
    assert_eq!(bob.synced().await.0, [1, 2]);
}

#[tokio::test]
async fn a_ticket_from_a_crashed_edge_is_accepted_once_by_another_edge() {
    let harness = Harness::start().await;
    let conversation = harness.group("ann", &["bob"]);
    let other = harness.remote_edge().await;
    let (_old, ticket) = open(&harness, &other.edge, "bob").await;
    harness.send_message("ann", conversation, "m1", "hi");
    other.crash();
    let (mut new, _) = open(&harness, &harness.edge, "bob").await;
    new.send(resume(&ticket, conversation, 1)).await;
    assert_eq!(new.synced().await.0, [1]);
    let (mut again, _) = open(&harness, &harness.edge, "bob").await;
    again.send(resume(&ticket, conversation, 1)).await;
    assert_eq!(rejection_code(&mut again).await, "resume_invalid");
}

#[tokio::test]
async fn an_invalid_or_foreign_ticket_leaves_the_session_usable_as_a_new_one() {
    let harness = Harness::start().await;
    let conversation = harness.group("ann", &["bob"]);
    let (_ann, anns_ticket) = open(&harness, &harness.edge, "ann").await;
    harness.send_message("ann", conversation, "m1", "hi");
    for ticket in [anns_ticket, json!("rsm_7kq2"), json!("")] {
        let (mut bob, _) = open(&harness, &harness.edge, "bob").await;
        bob.send(resume(&ticket, conversation, 1)).await;
        assert_eq!(rejection_code(&mut bob).await, "resume_invalid");
        bob.sync(conversation, 0).await;
        assert_eq!(bob.synced().await.0, [1]);
    }
    let (mut late, ticket) = open(&harness, &harness.edge, "bob").await;
    late.send(json!({"type": "ping"})).await;
    late.next_of("pong").await;
    late.send(resume(&ticket, conversation, 1)).await;
    assert_eq!(
        rejection_code(&mut late).await,
        "resume_invalid",
        "resume is only allowed as the first frame"
    );
}

#[tokio::test]
async fn a_session_can_be_extended_with_a_new_token_of_the_same_user() {
    let harness = Harness::with_limits(Limits::default()).await;
    let edge = harness.edge.local_addr();
    let short_lived_token = || harness.tenant_token("demo", "ann", 3);
    let ends_ms = now_ms() + 3_000;
    let mut renewed = Client::open(edge, &short_lived_token()).await.unwrap();
    let mut not_renewed = Client::open(edge, &short_lived_token()).await.unwrap();
    let renew =
        |token: String| json!({"id": "t", "type": "token.renew", "payload": {"token": token}});
    for wrong in [harness.token("bob"), "a.b.c".to_owned()] {
        renewed.send(renew(wrong)).await;
        assert_eq!(renewed.next_of("error").await["payload"]["code"], "unauthenticated");
    }
    renewed.send(renew(harness.token("ann"))).await;
    let response = renewed.next_of("token.renewed").await;
    assert!(response["payload"]["expires_at_ms"].as_u64().unwrap() > ends_ms + 60_000);
    assert_eq!(not_renewed.closed().await, Some(4001));
    // Session expiry is checked once per second.
    tokio::time::sleep(Duration::from_millis(2_000)).await;
    renewed.send(json!({"id": "p", "type": "ping"})).await;
    assert_eq!(renewed.next_of("pong").await["re"], "p");
}

#[tokio::test]
async fn presence_and_watches_survive_a_resume_with_or_without_the_old_session() {
    let harness = Harness::start().await;
    let other = harness.remote_edge().await;
    let conversation = harness.active_group("ann", &["bob"]);
    let (mut phone, mut ticket) = open(&harness, &harness.edge, "bob").await;
    let set = |state: &str| json!({"type": "presence.set", "payload": {"state": state}});
    let watch = |user: &str| json!({"type": "presence.watch", "payload": {"user_ids": [user]}});
    phone.send_together([set("invisible"), watch("ann")]).await;
    phone.next_of("presence").await;
    let (mut ann, _) = open(&harness, &harness.edge, "ann").await;
    let wait_for_presence = async |client: &mut Client, state: &str| {
        while client.next_of("presence").await["payload"]["state"] != state {}
    };
    for (edge, state, stays_open) in [(&other.edge, "dnd", true), (&harness.edge, "away", false)] {
        let _old = stays_open.then_some(phone);
        let used = ticket;
        (phone, ticket) = open(&harness, edge, "bob").await;
        phone.send(resume(&used, conversation, 1)).await;
        ann.send(set(state)).await;
        wait_for_presence(&mut phone, state).await;
    }
    // If the phone had become visible again, its state would take precedence over this device's.
    let (mut desktop, _) = open(&harness, &harness.edge, "bob").await;
    desktop.send(set("away")).await;
    ann.send(watch("bob")).await;
    wait_for_presence(&mut ann, "away").await;
}

#[tokio::test]
async fn a_resume_delivers_a_removal_and_readd_that_happened_while_offline() {
    let harness = Harness::start().await;
    let conversation = harness.group("ann", &["bob"]);
    let (_, ticket) = open(&harness, &harness.edge, "bob").await;
    let bob = || vec![wire::UserId::new("bob").unwrap()];
    for (add, remove) in [(vec![], bob()), (bob(), vec![])] {
        harness.execute("ann", conversation, UserCommand::change_members(add, remove, vec![]));
    }
    harness.send_message("ann", conversation, "m1", "welcome back");
    let (mut resumed, _) = open(&harness, &harness.edge, "bob").await;
    resumed.send(resume(&ticket, conversation, 1)).await;
    for kind in ["conversation.left", "conversation.joined", "message.new", "sync.done"] {
        assert_eq!(resumed.next().await.unwrap()["type"], kind);
    }
    harness.send_message("ann", conversation, "m2", "live");
    assert_eq!(resumed.next_of("message.new").await["payload"]["seq"], 2);
}

#[tokio::test]
async fn a_client_that_is_ahead_of_only_the_edge_gets_no_reset_and_no_duplicate() {
    let harness = Harness::start().await;
    let conversation = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    harness.owner.homes().drop_feed = true;
    for n in 1..=3 {
        harness.send_message("ann", conversation, &format!("m{n}"), "hi");
    }
    let after_ver = json!({conversation.to_string(): 3});
    bob.send(json!({"type": "sync", "payload": {"after_ver": after_ver}})).await;
    let first = bob.next().await.unwrap();
    assert_eq!((&first["type"], &first["payload"]["seq"]), (&json!("message.new"), &json!(3)));
    assert_eq!(bob.next().await.unwrap()["type"], "sync.done");
}

#[tokio::test]
async fn hello_precedes_the_goaway_of_an_edge_that_drains_while_a_session_starts() {
    let harness = Harness::start().await;
    // A new user's `hello` waits for their registration, until it times out.
    harness.owner.homes().ignore_commands = true;
    let mut ann = Client::open(harness.edge.local_addr(), &harness.token("ann")).await.unwrap();
    crate::harness::wait_until("the session starts", || harness.edge.status().sessions == 1).await;
    let edge = harness.edge.clone();
    let drain = tokio::spawn(async move { edge.drain(Duration::from_secs(1)).await });
    for kind in ["hello", "goaway"] {
        assert_eq!(ann.next().await.unwrap()["type"], kind);
    }
    assert_eq!(ann.closed().await, Some(1001));
    drain.await.unwrap();
}
