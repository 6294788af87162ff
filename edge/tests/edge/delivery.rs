//! Event delivery: which sessions receive which events, and in which order.

use std::time::Duration;

use hearth_edge::Limits;
use serde_json::json;
use wire::change::Setting;
use wire::command::{Query, UserCommand};

use crate::harness::{Harness, now_ms, wait_until};

fn seq(frame: &serde_json::Value) -> u64 {
    frame["payload"]["seq"].as_u64().unwrap()
}

#[tokio::test]
async fn only_members_receive_messages_and_receive_them_in_order() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let mut sessions = vec![
        harness.session("ann").await,
        harness.session("bob").await,
        harness.session("bob").await,
    ];
    let mut eve = harness.session("eve").await;
    for n in 1..=50 {
        harness.send_message("ann", group, &format!("m{n}"), "hi");
    }
    for session in &mut sessions {
        for n in 1..=50 {
            assert_eq!(seq(&session.next_of("message.new").await), n);
        }
    }
    eve.send(json!({"type": "ping"})).await;
    assert_eq!(eve.next().await.unwrap()["type"], "pong");
}

#[tokio::test]
async fn the_size_of_a_membership_event_does_not_grow_with_the_group() {
    let harness = Harness::start().await;
    let names: Vec<String> = (0..900).map(|n| format!("a-member-with-a-long-name-{n}")).collect();
    let members: Vec<&str> = names.iter().map(String::as_str).collect();
    let group = harness.group("ann", &members);
    let mut ann = harness.session("ann").await;
    harness.change_members("ann", group, &["bob"], &[]);
    let updated = ann.next_of("conversation.updated").await;
    assert_eq!(updated["payload"]["member_count"], 902);
    assert!(updated.to_string().len() < 512, "{updated}");
}

#[tokio::test]
async fn added_removed_and_remaining_members_receive_membership_events() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    let (mut ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    harness.send_message("ann", group, "m1", "before");
    harness.change_members("ann", group, &["bob"], &[]);
    let joined = bob.next_of("conversation.joined").await;
    assert_eq!((&joined["payload"]["ver"], &joined["payload"]["name"]), (&json!(3), &json!("tea")));
    assert_eq!(joined["payload"].get("members"), None);
    let membership = (&joined["payload"]["role"], &joined["payload"]["joined_seq"]);
    assert_eq!(membership, (&json!("member"), &json!(2)));
    let updated = ann.next_of("conversation.updated").await;
    let expected = json!({"ver": 3, "epoch": 1, "by": "ann", "member_count": 2,
        "added": [{"user_id": "bob", "role": "member"}]});
    assert_eq!(updated["payload"], expected);
    harness.send_message("ann", group, "m2", "welcome");
    assert_eq!(seq(&bob.next_of("message.new").await), 2);
    harness.change_members("ann", group, &[], &["bob"]);
    let left = bob.next_of("conversation.left").await;
    assert_eq!(left["payload"], json!({"ver": 5, "epoch": 1, "by": "ann"}));
    harness.send_message("ann", group, "m3", "gone");
    harness.change_members("ann", group, &["bob"], &[]);
    assert_eq!(bob.next_of("conversation.joined").await["payload"]["ver"], 7);
    harness.send_message("ann", group, "m4", "back");
    assert_eq!(
        seq(&bob.next_of("message.new").await),
        4,
        "messages sent while the user was not a member are not delivered"
    );
}

#[tokio::test]
async fn online_members_receive_a_new_conversation_with_all_its_messages() {
    let harness = Harness::start().await;
    let mut bob = harness.session("bob").await;
    for n in 0..5 {
        let group = harness.group("ann", &["bob"]);
        harness.send_message("ann", group, "m1", "at once");
        harness.send_message("ann", group, "m2", "and again");
        assert_eq!(
            bob.next_of("conversation.joined").await["conversation_id"],
            json!(group),
            "{n}"
        );
        assert_eq!(seq(&bob.next_of("message.new").await), 1);
        assert_eq!(seq(&bob.next_of("message.new").await), 2);
    }
}

#[tokio::test]
async fn a_new_member_catches_up_on_a_conversation_that_the_edge_already_watches() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    harness.send_message("ann", group, "m1", "one");
    assert_eq!(seq(&bob.next_of("message.new").await), 1);
    let mut cid = harness.session("cid").await;
    harness.change_members("ann", group, &["cid"], &[]);
    for n in 2..=30 {
        harness.send_message("ann", group, &format!("m{n}"), "more");
    }
    assert_eq!(cid.next_of("conversation.joined").await["payload"]["ver"], 3);
    for n in 2..=30 {
        assert_eq!(seq(&cid.next_of("message.new").await), n);
    }
}

#[tokio::test]
async fn a_sync_returns_the_missing_messages_in_order_and_then_the_heads() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    for n in 1..=250 {
        harness.send_message("ann", group, &format!("m{n}"), "hi");
    }
    let mut bob = harness.session("bob").await;
    bob.sync(group, 20).await;
    let (seqs, done) = bob.synced().await;
    assert_eq!(seqs, (21..=250).collect::<Vec<_>>());
    assert_eq!(
        (&done["re"], &done["payload"]["heads"]),
        (&json!("sync"), &json!({group.to_string(): 250}))
    );
    bob.sync(group, 250).await;
    assert_eq!(bob.synced().await.0, Vec::<u64>::new());
    bob.sync(group, 9_999).await;
    assert_eq!(bob.synced().await.0, Vec::<u64>::new());
    harness.send_message("ann", group, "last", "live again");
    assert_eq!(seq(&bob.next_of("message.new").await), 251);
    bob.send(json!({"type": "sync", "payload": {"after": {}}})).await;
    assert_eq!(bob.next_of("sync.done").await["payload"]["heads"], json!({}));
}

#[tokio::test]
async fn a_sync_right_after_hello_under_load_has_no_gaps_or_duplicates() {
    let harness = Harness::with_limits(Limits {
        first_frame_wait: Duration::from_secs(10),
        ..Limits::default()
    })
    .await;
    let group = harness.group("ann", &["bob"]);
    for round in 0..5u64 {
        let total = (round + 1) * 300;
        let from = round * 300;
        let send = async {
            for n in from + 1..=total {
                harness.send_message("ann", group, &format!("m{n}"), "hi");
                if n % 7 == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        };
        let receive = async {
            let mut bob = harness.session("bob").await;
            bob.sync(group, from).await;
            for n in from + 1..=total {
                assert_eq!(seq(&bob.next_of("message.new").await), n);
            }
            bob.next_of("sync.done").await;
        };
        tokio::join!(send, receive);
    }
}

#[tokio::test]
async fn a_sync_fails_only_for_the_conversations_that_the_user_cannot_read() {
    let harness = Harness::start().await;
    let (group, secret) = (harness.group("ann", &["bob"]), harness.group("ann", &[]));
    harness.send_message("ann", group, "m1", "hi");
    let mut bob = harness.session("bob").await;
    let mut unknown = group;
    unknown.unique = [9; 16];
    let mut unknown_shard = group;
    unknown_shard.shard.n = 9_999;
    let after = json!({group.to_string(): 0, secret.to_string(): 0, unknown.to_string(): 0, unknown_shard.to_string(): 0});
    bob.send(json!({"id": "s", "type": "sync", "payload": {"after": after}})).await;
    let mut errors = Vec::new();
    for _ in 0..3 {
        let error = bob.next_of("error").await;
        assert_eq!(error["re"], "s");
        errors.push((error["conversation_id"].clone(), error["payload"]["code"].clone()));
    }
    for (conversation, code) in
        [(secret, "not_a_member"), (unknown, "not_found"), (unknown_shard, "not_found")]
    {
        assert!(errors.contains(&(json!(conversation), json!(code))), "{conversation}: {errors:?}");
    }
    assert_eq!(bob.next_of("sync.done").await["payload"]["heads"], json!({group.to_string(): 1}));
    assert_eq!(seq(&bob.next_of("message.new").await), 1);
}

#[tokio::test]
async fn a_slow_reader_is_notified_that_it_is_behind_and_misses_nothing() {
    let limits = Limits { outbox_events: 8, outbox_bytes: 200_000, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let group = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    bob.send(json!({"type": "ping"})).await;
    bob.next_of("pong").await;
    let long = "x".repeat(16_000);
    for n in 1..=800 {
        harness.send_message("ann", group, &format!("m{n}"), &long);
        if n % 50 == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    let mut last = 0;
    let mut behind = 0;
    while last < 800 {
        let frame = bob.next().await.unwrap();
        match frame["type"].as_str().unwrap() {
            "behind" => {
                behind += 1;
                assert_eq!(frame["payload"]["from_seq"], last + 1);
                assert!(frame["payload"]["to_seq"].as_u64().unwrap() > last);
            }
            "message.new" => {
                last += 1;
                assert_eq!(seq(&frame), last);
            }
            other => panic!("{other}"),
        }
    }
    assert!(behind > 0);
    harness.send_message("ann", group, "last", "live again");
    assert_eq!(seq(&bob.next_of("message.new").await), 801);
}

#[tokio::test]
async fn a_membership_change_during_a_backfill_is_not_lost() {
    let limits = Limits { outbox_events: 4, outbox_bytes: 100_000, ..Limits::default() };
    let harness = Harness::with_limits(limits).await;
    let group = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    let long = "x".repeat(16_000);
    for n in 1..=600 {
        harness.send_message("ann", group, &format!("m{n}"), &long);
        if n == 500 {
            harness.change_members("ann", group, &["cid"], &[]);
        }
        if n % 50 == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    harness.change_members("ann", group, &[], &["bob"]);
    harness.send_message("ann", group, "secret", "he must not read this");
    let (mut last, mut updates) = (0, 0);
    loop {
        let frame = bob.next().await.unwrap();
        match frame["type"].as_str().unwrap() {
            "message.new" => {
                last += 1;
                assert_eq!(seq(&frame), last);
            }
            "conversation.updated" => updates += 1,
            "conversation.left" => break,
            "behind" => {}
            other => panic!("{other}"),
        }
    }
    assert_eq!((last, updates), (600, 1));
    bob.send(json!({"type": "ping"})).await;
    assert_eq!(bob.next().await.unwrap()["type"], "pong");
}

#[tokio::test]
async fn memberships_that_end_before_their_backfill_are_delivered() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &[]);
    // Ann's session keeps the feed ahead of Bob's joins.
    let (_ann, mut bob) = (harness.session("ann").await, harness.session("bob").await);
    // The edge does not run until this loop has ended.
    for n in 1..=15 {
        harness.send_message("ann", group, &format!("out{n}"), "outside");
        harness.change_members("ann", group, &["bob"], &[]);
        harness.send_message("ann", group, &format!("in{n}"), "inside");
        harness.change_members("ann", group, &[], &["bob"]);
    }
    for n in 1..=15 {
        assert_eq!(seq(&bob.next_of("message.new").await), 2 * n);
    }
}

#[tokio::test]
async fn current_text_is_withheld_before_a_removal_reaches_the_users_stream() {
    // The edge reads Bob's join from history, whether or not it already watches the group.
    for watcher in ["ann", "cid"] {
        let harness = Harness::start().await;
        harness.owner.homes().drop_leaves = true;
        let group = harness.group("ann", &[]);
        let (_watcher, mut bob) = (harness.session(watcher).await, harness.session("bob").await);
        harness.owner.homes().drop_feed = true;
        harness.change_members("ann", group, &["bob"], &[]);
        harness.send_message("ann", group, "in", "inside");
        harness.change_members("ann", group, &[], &["bob"]);
        harness.owner.homes().drop_feed = false;
        harness.owner.homes().end_streams();
        let joined = bob.next_of("conversation.joined").await;
        assert!(joined["payload"]["name"].is_null(), "{joined}");
        assert_eq!(bob.next_of("message.new").await["payload"]["body"], "inside");
        bob.next_of("conversation.left").await;
    }
}

#[tokio::test]
async fn a_removed_reader_loses_only_the_messages_that_were_edited_after_the_removal() {
    let harness = Harness::start().await;
    harness.owner.homes().drop_leaves = true;
    let group = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    harness.owner.homes().drop_feed = true;
    harness.send_message("ann", group, "m1", "before");
    harness.send_message("ann", group, "m2", "after");
    harness.owner.homes().mark_edited(group, 1, now_ms() - 1);
    harness.change_members("ann", group, &[], &["bob"]);
    harness.owner.homes().mark_edited(group, 2, now_ms());
    harness.owner.homes().drop_feed = false;
    harness.owner.homes().end_streams();
    assert_eq!(bob.next_of("message.new").await["payload"]["body"], "before");
    assert_eq!(bob.next_of("message.new").await["payload"]["deleted"], true);
    bob.next_of("conversation.left").await;
}

#[tokio::test]
async fn a_stalled_reader_is_disconnected() {
    let limits = Limits {
        stall_timeout: Duration::from_millis(1_500),
        outbox_events: 8,
        ..Limits::default()
    };
    let harness = Harness::with_limits(limits).await;
    let group = harness.group("ann", &["bob"]);
    let bob = harness.session("bob").await;
    let long = "x".repeat(16_000);
    for n in 1..=1_000 {
        harness.send_message("ann", group, &format!("m{n}"), &long);
    }
    wait_until("the stalled session has closed", || harness.edge.status().sessions == 0).await;
    drop(bob);
}

#[tokio::test]
async fn a_conversation_without_subscribers_is_unwatched_after_a_delay() {
    let harness =
        Harness::with_limits(Limits { linger: Duration::from_millis(100), ..Limits::default() })
            .await;
    let group = harness.group("ann", &["bob"]);
    let bob = harness.session("bob").await;
    assert_eq!(harness.owner.homes().watchers(group), 1);
    drop(bob);
    wait_until("the conversation is no longer watched", || {
        harness.owner.homes().watchers(group) == 0
    })
    .await;
    let mut bob = harness.session("bob").await;
    harness.send_message("ann", group, "m1", "hi");
    assert_eq!(seq(&bob.next_of("message.new").await), 1);
}

#[tokio::test]
async fn messages_lost_with_a_region_are_replaced_by_those_of_the_new_epoch() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let (mut bob, mut ann) = (harness.session("bob").await, harness.session("ann").await);
    for n in 1..=4 {
        harness.send_message("ann", group, &format!("m{n}"), "as it was");
        assert_eq!(seq(&bob.next_of("message.new").await), n);
    }
    // Keep only the group's creation and the first message.
    harness.owner.homes().lose_region(group, 2);
    for n in 1..=5 {
        harness.send_message("ann", group, &format!("n{n}"), "as it is");
    }
    for session in [&mut bob, &mut ann] {
        let mut frame = session.next_of("message.new").await;
        while frame["payload"]["body"] == "as it was" {
            frame = session.next_of("message.new").await;
        }
        for n in 2..=6 {
            let payload = &frame["payload"];
            assert_eq!((&payload["seq"], &payload["epoch"]), (&json!(n), &json!(2)));
            if n < 6 {
                frame = session.next_of("message.new").await;
            }
        }
    }
}

#[tokio::test]
async fn a_backfill_leaves_no_task_behind() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    for n in 1..=150 {
        harness.send_message("ann", group, &format!("m{n}"), "hi");
    }
    let mut bob = harness.session("bob").await;
    for after in [0, 150, 40] {
        bob.sync(group, after).await;
        bob.next_of("sync.done").await;
        wait_until("the backfill task has ended", || harness.edge.status().backfills == 0).await;
    }
}

#[tokio::test]
async fn a_frame_after_a_sync_does_not_let_live_events_overtake_the_response() {
    let harness = Harness::with_limits(Limits {
        first_frame_wait: Duration::from_secs(10),
        ..Limits::default()
    })
    .await;
    let group = harness.group("ann", &["bob"]);
    for n in 1..=40 {
        harness.send_message("ann", group, &format!("m{n}"), "before");
    }
    let mut bob = harness.session("bob").await;
    for n in 41..=60 {
        harness.send_message("ann", group, &format!("m{n}"), "live");
    }
    // Once a later message has been delivered to its sender, these messages are queued at the edge.
    let mut ann = harness.session("ann").await;
    ann.send_message(group, "seen", "seen").await;
    while seq(&ann.next_of("message.new").await) < 61 {}
    let sync = json!({"id": "s", "type": "sync", "payload": {"after": {group.to_string(): 10}}});
    bob.send_together([sync, json!({"id": "p", "type": "ping"})]).await;
    let (seqs, _) = bob.synced().await;
    assert_eq!(seqs, (11..=61).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_sync_of_ended_memberships_reads_the_users_stream_once() {
    let harness = Harness::start().await;
    let mut after = serde_json::Map::new();
    for _ in 0..8 {
        let group = harness.group("ann", &["bob"]);
        harness.change_members("ann", group, &[], &["bob"]);
        after.insert(group.to_string(), json!(1));
    }
    let mut bob = harness.session("bob").await;
    let ended: Vec<_> = after.keys().collect();
    bob.send(json!({"type": "sync", "payload": {"after_ver": after, "ended": ended}})).await;
    for _ in 0..8 {
        bob.next_of("conversation.left").await;
    }
    let is_from_start = |query: &&Query| matches!(query, Query::Changes { after_ver: 0, .. });
    let reads = harness.owner.homes().queries.iter().filter(is_from_start).count();
    assert_eq!(reads, 2, "one search and one page");
}

/// Only a watch brings the deletions that must reach the events of a response that waits.
#[tokio::test]
async fn a_sync_of_an_ended_membership_watches_the_conversation_but_delivers_nothing_later() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    harness.send_message("ann", group, "in", "inside");
    harness.change_members("ann", group, &[], &["bob"]);
    let other = harness.group("ann", &["bob"]);
    let mut bob = harness.session("bob").await;
    wait_until("the session's watches", || harness.owner.homes().watchers(other) == 1).await;
    harness.owner.homes().refused_watches = 2;
    let payload = json!({"after_ver": {group.to_string(): 1}, "ended": [group]});
    bob.send(json!({"type": "sync", "payload": payload})).await;
    assert_eq!(bob.next_of("message.new").await["payload"]["body"], "inside");
    assert_eq!(harness.owner.homes().watchers(group), 1, "the watch precedes the read");
    harness.send_message("ann", group, "out", "outside");
    harness.send_message("ann", other, "other", "other");
    assert_eq!(bob.next_of("message.new").await["payload"]["body"], "other");
}

#[tokio::test]
async fn only_a_removed_reader_of_a_replay_queries_its_membership() {
    replay_a_new_name_and_a_removal(1).await;
}

/// The owner takes the head before it reads, so the end of a replay can have later text too.
#[tokio::test]
async fn text_near_the_head_of_a_replay_is_withheld_from_a_removed_reader() {
    replay_a_new_name_and_a_removal(0).await;
}

async fn replay_a_new_name_and_a_removal(later_messages: usize) {
    let harness = Harness::start().await;
    harness.owner.homes().drop_leaves = true;
    let group = harness.group("ann", &["bob", "cid"]);
    let (mut bob, mut cid) = (harness.session("bob").await, harness.session("cid").await);
    harness.owner.homes().drop_feed = true;
    harness.execute(
        "ann",
        group,
        UserCommand::ChangeSettings(vec![Setting::Name("secret".into())]),
    );
    harness.change_members("ann", group, &[], &["bob"]);
    for n in 0..later_messages {
        harness.send_message("ann", group, &format!("m{n}"), "later");
    }
    harness.owner.homes().drop_feed = false;
    harness.owner.homes().end_streams();
    assert!(cid.next_of("conversation.updated").await.to_string().contains("secret"));
    assert!(!bob.next_of("conversation.updated").await.to_string().contains("secret"));
    let is_check = |query: &&Query| matches!(query, Query::Membership);
    assert_eq!(harness.owner.homes().queries.iter().filter(is_check).count(), 1);
}
