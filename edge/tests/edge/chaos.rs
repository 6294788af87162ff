//! Seeded random tests that combine all faults: broken streams, dropped feed entries, clients that
//! connect, disconnect, lag and sync, and members who are removed and added again. Each client must
//! still receive every message once and in order.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hearth_edge::Limits;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use wire::ConversationId;

use crate::harness::{Harness, TIMEOUT};

const STEPS: u64 = 600;
const CLIENTS: usize = 8;

fn limits() -> Limits {
    Limits {
        outbox_events: 8,
        // Hold back live events until the client has sent its position.
        first_frame_wait: Duration::from_secs(30),
        linger: Duration::from_millis(20),
        ..Limits::default()
    }
}

/// Reads a user's events across many sessions until the last message arrives.
async fn follow(harness: &Harness, user: &str, group: ConversationId, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut last = 0;
    loop {
        let mut client = harness.session(user).await;
        client.sync(group, last).await;
        let mut frames_left =
            if random.random_bool(0.7) { random.random_range(1..300) } else { u32::MAX };
        let is_slow = random.random_bool(0.3);
        while frames_left > 0 {
            let frame = client
                .next()
                .await
                .unwrap_or_else(|code| panic!("seed {seed}: closed with {code:?}"));
            frames_left -= 1;
            if frame["type"] == "message.new" {
                let seq = frame["payload"]["seq"].as_u64().unwrap();
                assert_eq!(seq, last + 1, "seed {seed}, user {user}");
                last = seq;
                if frame["payload"]["body"] == "last" {
                    return;
                }
            }
            if is_slow && random.random_bool(0.1) {
                tokio::time::sleep(Duration::from_millis(random.random_range(1..20))).await;
            }
        }
    }
}

async fn inject_faults(harness: &Harness, group: ConversationId, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut sent = 0;
    for step in 0..STEPS {
        for _ in 0..random.random_range(0..12) {
            sent += 1;
            harness.send_message(
                "ann",
                group,
                &format!("m{sent}"),
                &"x".repeat(random.random_range(1..3_000)),
            );
        }
        match random.random_range(0..60) {
            0 => harness.owner.homes().end_streams(),
            1 => harness.owner.homes().drop_feed = true,
            2..=4 => harness.owner.homes().drop_feed = false,
            5 => harness.change_members("ann", group, &[&format!("guest-{step}")], &[]),
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..6))).await;
    }
    harness.owner.homes().drop_feed = false;
    // A gap at the very end is only detected when another message follows.
    harness.send_message("ann", group, "last", "last");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_receives_every_message_once_and_in_order_under_random_faults() {
    let seed = crate::harness::now_ms();
    println!("seed {seed}");
    let harness = Arc::new(Harness::with_limits(limits()).await);
    let names: Vec<String> = (0..CLIENTS / 2).map(|n| format!("user-{n}")).collect();
    let group = harness.group("ann", &names.iter().map(String::as_str).collect::<Vec<_>>());
    let followers: Vec<_> = (0..CLIENTS)
        .map(|n| {
            let (harness, name) = (harness.clone(), names[n % names.len()].clone());
            tokio::spawn(async move { follow(&harness, &name, group, seed + n as u64).await })
        })
        .collect();
    inject_faults(&harness, group, seed).await;
    for follower in followers {
        tokio::time::timeout(TIMEOUT, follower)
            .await
            .unwrap_or_else(|_| panic!("seed {seed}: not all messages arrived"))
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_receives_exactly_the_messages_sent_while_a_member() {
    let seed = crate::harness::now_ms();
    println!("seed {seed}");
    let harness =
        Arc::new(Harness::with_limits(Limits { outbox_events: 8, ..Limits::default() }).await);
    let group = harness.group("ann", &[]);
    let mut bob = harness.session("bob").await;
    let expected = Arc::new(Mutex::new(Vec::new()));
    let (sender, recorded) = (harness.clone(), expected.clone());
    let send_task = tokio::spawn(async move {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut sent, mut is_member) = (0u64, false);
        for step in 0..300 {
            if random.random_bool(0.1) || step == 299 {
                is_member = !is_member || step == 299;
                let (add, remove): (&[&str], &[&str]) =
                    if is_member { (&["bob"], &[]) } else { (&[], &["bob"]) };
                sender.change_members("ann", group, add, remove);
            }
            if random.random_bool(0.02) {
                sender.owner.homes().end_streams();
            }
            sent += 1;
            sender.send_message(
                "ann",
                group,
                &format!("m{sent}"),
                if step == 299 { "last" } else { "hi" },
            );
            if is_member {
                recorded.lock().unwrap().push(sent);
            }
            tokio::time::sleep(Duration::from_millis(random.random_range(0..5))).await;
        }
    });
    let mut received = Vec::new();
    let mut is_member = false;
    loop {
        let frame = bob.next().await.unwrap();
        match frame["type"].as_str().unwrap() {
            "conversation.joined" => {
                assert!(!is_member, "seed {seed}: joined twice after {received:?}");
                is_member = true;
            }
            "conversation.left" => {
                assert!(is_member, "seed {seed}: left twice");
                is_member = false;
            }
            "message.new" => {
                assert!(is_member, "seed {seed}: received a message while not a member");
                received.push(frame["payload"]["seq"].as_u64().unwrap());
                if frame["payload"]["body"] == "last" {
                    break;
                }
            }
            _ => {}
        }
    }
    send_task.await.unwrap();
    assert_eq!(received, *expected.lock().unwrap(), "seed {seed}");
}
