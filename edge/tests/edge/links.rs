//! Links from the edge to shard owners: retries, owner changes, and delivery across a broken
//! stream.

use std::time::Duration;

use hearth_edge::Limits;
use serde_json::json;
use wire::command::{Command, Query, UserCommand};

use crate::harness::{Harness, wait_until};
use crate::socket::http;

fn seq(frame: &serde_json::Value) -> u64 {
    frame["payload"]["seq"].as_u64().unwrap()
}

#[tokio::test]
async fn unanswered_commands_are_resent_in_order_and_unchanged() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    harness.owner.homes().ignore_commands = true;
    for n in 1..=20 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
    }
    wait_until("all commands have arrived", || harness.owner.homes().commands.len() == 20).await;
    {
        let mut homes = harness.owner.homes();
        homes.ignore_commands = false;
        homes.end_streams();
    }
    for n in 1..=20 {
        let ack = ann.next_of("message.ack").await;
        assert_eq!(
            (ack["client_msg_id"].as_str().unwrap(), seq(&ack)),
            (format!("m{n}").as_str(), n)
        );
        assert_eq!(seq(&ann.next_of("message.new").await), n);
    }
    let homes = harness.owner.homes();
    assert_eq!(homes.commands.len(), 40);
    assert_eq!(homes.commands[..20], homes.commands[20..]);
}

#[tokio::test]
async fn retrying_an_executed_but_unanswered_command_returns_a_duplicate() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    harness.owner.homes().drop_replies = true;
    ann.send_message(group, "m1", "hi").await;
    assert_eq!(seq(&ann.next_of("message.new").await), 1);
    {
        let mut homes = harness.owner.homes();
        homes.drop_replies = false;
        homes.end_streams();
    }
    let ack = ann.next_of("message.ack").await;
    assert_eq!((seq(&ack), &ack["payload"]["duplicate"]), (1, &json!(true)));
}

#[tokio::test]
async fn an_owner_that_does_not_respond_in_time_is_reported_as_unavailable() {
    let harness =
        Harness::with_limits(Limits { home_deadline: Duration::from_secs(1), ..Limits::default() })
            .await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    harness.owner.homes().ignore_commands = true;
    ann.send_message(group, "m1", "hi").await;
    let error = ann.next_of("error").await;
    assert_eq!(
        (&error["payload"]["code"], &error["client_msg_id"]),
        (&json!("home_unavailable"), &json!("m1"))
    );
    assert!(error["payload"]["retry_after_ms"].is_u64());
    let body = json!({"conversation_id": group, "client_msg_id": "m2", "body": "hi"}).to_string();
    let response =
        http(harness.edge.local_addr(), "POST", "/v1/messages", Some(&harness.token("ann")), &body)
            .await;
    assert_eq!((response.status, &response.body["code"]), (503, &json!("home_unavailable")));
    assert!(response.head.contains("retry-after"));
}

#[tokio::test]
async fn a_session_over_its_request_limit_gets_backpressure_and_loses_nothing() {
    let harness =
        Harness::with_limits(Limits { requests_per_session: 4, ..Limits::default() }).await;
    let group = harness.group("ann", &["bob"]);
    let mut ann = harness.session("ann").await;
    harness.owner.homes().ignore_commands = true;
    for n in 1..=30 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
    }
    wait_until("four commands have arrived", || harness.owner.homes().commands.len() == 4).await;
    // A later command from another session arrives, but no further command from this one.
    let mut bob = harness.session("bob").await;
    bob.send_message(group, "later", "hi").await;
    wait_until("the other session's command has arrived", || {
        harness.owner.homes().commands.len() >= 5
    })
    .await;
    assert_eq!(harness.owner.homes().commands.len(), 5);
    {
        let mut homes = harness.owner.homes();
        homes.ignore_commands = false;
        homes.end_streams();
    }
    let mut last = 0;
    for _ in 1..=30 {
        let next = seq(&ann.next_of("message.ack").await);
        assert!(next > last, "messages are sequenced in the order sent");
        last = next;
    }
}

#[tokio::test]
async fn a_full_shard_queue_returns_overloaded() {
    let limits = Limits { requests_per_shard: 4, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let group = harness.group("ann", &[]);
    let mut ann = harness.session("ann").await;
    harness.owner.homes().ignore_commands = true;
    for n in 1..=5 {
        ann.send_message(group, &format!("m{n}"), "hi").await;
    }
    let error = ann.next_of("error").await;
    assert_eq!(
        (&error["payload"]["code"], &error["client_msg_id"]),
        (&json!("overloaded"), &json!("m5"))
    );
}

#[tokio::test]
async fn a_core_that_is_not_the_owner_redirects_to_the_owner() {
    let harness = Harness::start().await;
    for name in ["r1/core/1", "r1/core/2"] {
        {
            let mut homes = harness.owner.homes();
            homes.redirect_to = Some(name.parse().unwrap());
            homes.end_streams();
        }
        let group = harness.group("ann", &[]);
        let mut ann = harness.session("ann").await;
        ann.send_message(group, "m1", "hi").await;
        assert_eq!(seq(&ann.next_of("message.ack").await), 1);
        assert!(
            harness
                .edge
                .status()
                .links
                .iter()
                .all(|link| { link.owner.as_ref().is_none_or(|owner| owner.to_string() == name) })
        );
    }
}

#[tokio::test]
async fn sends_and_delivery_continue_after_an_owner_crashes() {
    let mut harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    ann.send_message(group, "m1", "hi").await;
    assert_eq!(seq(&ann.next_of("message.ack").await), 1);
    assert_eq!(seq(&bob.next_of("message.new").await), 1);
    let links = harness.edge.status().links;
    let link = links.iter().find(|link| link.shard == group.shard).unwrap();
    let dead = usize::from(link.owner.as_ref().unwrap().to_string().ends_with('2'));
    drop(harness.cores[dead].take());
    harness.owner.homes().end_streams();
    harness.send_message("ann", group, "m2", "meanwhile");
    ann.send_message(group, "m3", "hello?").await;
    assert_eq!(seq(&ann.next_of("message.ack").await), 3);
    for n in 2..=3 {
        assert_eq!(seq(&bob.next_of("message.new").await), n);
    }
}

#[tokio::test]
async fn changes_missing_from_the_feed_are_fetched() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    harness.owner.homes().drop_feed = true;
    for n in 1..=5 {
        harness.send_message("ann", group, &format!("m{n}"), "lost");
    }
    harness.owner.homes().drop_feed = false;
    harness.send_message("ann", group, "m6", "seen");
    for n in 1..=6 {
        assert_eq!(seq(&bob.next_of("message.new").await), n);
    }
}

#[tokio::test]
async fn hello_is_sent_after_a_timeout_and_slow_conversations_attach_later() {
    let harness = Harness::with_limits(Limits {
        hello_wait: Duration::from_millis(300),
        ..Limits::default()
    })
    .await;
    let group = harness.group("ann", &[]);
    harness.owner.homes().redirect_to = Some("r1/core/9".parse().unwrap());
    harness.owner.homes().end_streams();
    let mut ann = harness.session("ann").await;
    harness.owner.homes().redirect_to = None;
    wait_until("the conversation is watched", || harness.owner.homes().watchers(group) == 1).await;
    harness.send_message("ann", group, "m1", "hi");
    assert_eq!(seq(&ann.next_of("message.new").await), 1);
    let is_send =
        |(_, command): &(u64, Command)| matches!(command, Command::User(UserCommand::Send(_)));
    assert!(!harness.owner.homes().commands.iter().any(is_send));
}

#[tokio::test]
async fn sessions_that_sync_before_their_inbox_is_listed_share_one_page() {
    let hello_wait = Duration::from_millis(300);
    let harness = Harness::with_limits(Limits { hello_wait, ..Limits::default() }).await;
    let group = harness.group("ann", &[]);
    harness.send_message("ann", group, "m1", "hi");
    harness.owner.homes().refuse_inbox = true;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let mut ann = harness.session("ann").await;
        ann.sync(group, 0).await;
        assert_eq!(ann.synced().await.0, [1]);
        sessions.push(ann);
    }
    let is_page = |query: &&Query| matches!(query, Query::History { .. });
    assert_eq!(harness.owner.homes().queries.iter().filter(is_page).count(), 1);
}

#[tokio::test]
async fn without_its_creators_inbox_a_group_is_created_only_if_its_home_is_fixed() {
    let harness = Harness::with_three_regions().await;
    harness.owner.homes().refuse_inbox = true;
    let token = harness.token("ann");
    for (home, status) in [(None, 503), (Some("here"), 201)] {
        let body = json!({"name": "tea", "client_group_id": "first", "home_region": home});
        let address = harness.edge.local_addr();
        let response = http(address, "POST", "/v1/groups", Some(&token), &body.to_string()).await;
        assert_eq!(response.status, status, "{response:?}");
    }
}

#[tokio::test]
async fn a_listing_is_repeated_until_every_home_has_responded() {
    let hello_wait = Duration::from_millis(300);
    let harness = Harness::with_limits(Limits { hello_wait, ..Limits::default() }).await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "m1", "hi");
    harness.owner.homes().redirect_to = Some("r1/core/9".parse().unwrap());
    harness.owner.homes().end_streams();
    let mut bob = harness.session("bob").await;
    let mut list = async || {
        bob.send(json!({"type": "sync", "payload": {"after": {}}})).await;
        bob.next_of("sync.done").await["payload"].take()
    };
    let mut done = list().await;
    assert_eq!(done["listing"]["partial"], true);
    harness.owner.homes().redirect_to = None;
    wait_until("the conversation is watched", || harness.owner.homes().watchers(group) == 1).await;
    while done["listing"]["partial"] == true || done["listing"]["pending"] == json!([group]) {
        tokio::time::sleep(hello_wait).await;
        done = list().await;
    }
    assert_eq!(done["unknown"], json!({group.to_string(): 1}));
    assert!(list().await["listing"].is_null());
}
