//! Tests persistent sessions, takeovers and retransmissions.

use futures_util::{StreamExt as _, stream};
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{self, Connect, Mqtt, PUBACK, VERSIONS};
use serde_json::{Value, json};

use super::{Chat, address};
use crate::user::sign_in;

#[tokio::test(flavor = "multi_thread")]
async fn a_persistent_session_continues_at_any_edge_with_what_was_not_acknowledged() {
    let mesh = Mesh::in_world(&small_world());
    for version in VERSIONS {
        let chat = Chat::new(&mesh).await;
        chat.post("before-subscribing").await;
        let connect = Connect::new(version, &format!("phone-{version}"), &chat.bob).persistent();
        let (mut first, connack) = Mqtt::session(&address(&mesh, 0), &connect).await;
        assert!(!connack.is_resumed);
        first.subscribe(&[("c/+", 1)]).await;
        for body in ["acknowledged", "unacknowledged"] {
            chat.post(body).await;
        }
        assert_eq!(first.receive().await.1, "acknowledged");
        assert!(!first.next_event("message.new").await.is_dup);
        first.ping().await;

        let (mut second, connack) = Mqtt::session(&address(&mesh, 1), &connect).await;
        assert!(connack.is_resumed);
        assert_eq!(first.disconnect_reason().await, (version == 5).then_some(0x8e));
        let repeated = second.next_event("message.new").await;
        assert_eq!((repeated.event().2.as_str(), repeated.is_dup), ("unacknowledged", true));
        second.acknowledge(&repeated).await;
        second.disconnect().await;

        let joined_later = Chat::new(&mesh).await;
        joined_later.post("while-away").await;
        let members = format!("/v1/groups/{}/members", joined_later.id);
        for (change, body) in [("remove", "not-a-member"), ("add", "added-again")] {
            chat.ann.request_ok("POST", &members, json!({change: ["bob"]})).await;
            joined_later.post(body).await;
        }
        let (mut third, connack) = Mqtt::session(&address(&mesh, 2), &connect).await;
        assert!(connack.is_resumed);
        assert_eq!(third.receive().await.1, "while-away");
        assert_eq!(third.receive().await.1, "added-again");
        chat.post("live").await;
        assert_eq!(third.receive().await.1, "live");

        let clean = Connect { is_persistent: false, ..connect.clone() };
        let (mut fourth, connack) = Mqtt::session(&address(&mesh, 0), &clean).await;
        assert!(!connack.is_resumed);
        third.until_closed().await;
        let (_fifth, connack) = Mqtt::session(&address(&mesh, 1), &connect).await;
        assert!(!connack.is_resumed, "a clean start deletes the session");
        assert_eq!(fourth.disconnect_reason().await, (version == 5).then_some(0x8e));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_racing_connections_keeps_the_session() {
    let mesh = Mesh::for_load("one-region");
    let (address, connect) = (address(&mesh, 0), Connect::new(5, "racer", &mesh.token("bob")));
    let connect = connect.persistent();
    Mqtt::session(&address, &connect).await.0.disconnect().await;
    for _ in 0..10 {
        let race = || async { Mqtt::open(&address, &connect).await.0 };
        let (mut one, mut other) = tokio::join!(race(), race());
        let mut winner = tokio::select! {
            _ = one.until_closed() => other,
            _ = other.until_closed() => one,
        };
        assert_eq!(winner.subscribe(&[("u", 1)]).await, [1]);
        winner.disconnect().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_backlog_arrives_in_order_within_the_receive_maximum() {
    // A WebSocket client would get `sync.reset` beyond 1,000 changes.
    const COUNT: u64 = 1_200;
    let mesh = Mesh::for_load("one-region");
    let (chat, address) = (Chat::new(&mesh).await, address(&mesh, 0));
    let receive_maximum = vec![0x21, 0, 3];
    let connect = Connect { properties: receive_maximum, ..Connect::new(5, "pump", &chat.bob) };
    let connect = connect.persistent();
    let (mut bob, _) = Mqtt::session(&address, &connect).await;
    bob.subscribe(&[("c/+", 1)]).await;
    bob.disconnect().await;
    // The cursor does not list this conversation, so its position is found by a search.
    let chat = &Chat::new(&mesh).await;
    let post = |n| async move { chat.post(&format!("m{n}")).await };
    stream::iter(0..COUNT).for_each_concurrent(32, post).await;

    let (mut bob, _) = Mqtt::session(&address, &connect).await;
    let mut held = Vec::new();
    for seq in 1..=3 {
        held.push(bob.next_event("message.new").await);
        assert_eq!(held[seq - 1].event().1, seq as u64);
    }
    assert_eq!(bob.ping().await, 0, "the window is full");
    // The position cannot pass the second message.
    bob.acknowledge(&held[0]).await;
    bob.acknowledge(&held[2]).await;
    bob.disconnect().await;
    let (mut bob, _) = Mqtt::session(&address, &connect).await;
    for seq in 2..=COUNT {
        assert_eq!(bob.receive().await.0, seq);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_client_msg_id_makes_a_publish_a_duplicate() {
    let mesh = Mesh::in_world(&small_world());
    for version in VERSIONS {
        let chat = Chat::new(&mesh).await;
        let connect = Connect::new(version, &format!("door-{version}"), &chat.bob).persistent();
        const DUP: u8 = 0x08;
        // The same packet identifier and text each time, at another edge.
        for (region, flags, count) in [(0, 0x02, 1), (1, 0x02 | DUP, 2), (2, 0x02, 3)] {
            let (mut bob, _) = Mqtt::session(&address(&mesh, region), &connect).await;
            bob.write(&mqtt::publish((version, flags, 1), &chat.topic, &[], b"open")).await;
            assert_eq!(bob.next_of(PUBACK).await.reason, 0);
            bob.send(
                &chat.topic,
                &super::correlation("end"),
                br#"{"client_msg_id":"end","body":"end"}"#,
            )
            .await;
            let bodies = chat.bodies(0).await;
            assert_eq!(bodies.len(), count + 1);
            assert_eq!(bodies.iter().filter(|body| *body == "open").count(), count);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_survives_the_loss_of_its_edges_region() {
    let mesh = Mesh::in_world(&small_world());
    let chat = Chat::new(&mesh).await;
    let connect = Connect::new(5, "van", &chat.bob).persistent();
    let (mut bob, _) = Mqtt::session(&address(&mesh, 1), &connect).await;
    bob.subscribe(&[(&chat.topic, 1)]).await;
    chat.post("acknowledged").await;
    assert_eq!(bob.receive().await.1, "acknowledged");
    // A SUBACK follows a checkpoint.
    bob.subscribe(&[("u", 1)]).await;
    chat.post("in-flight").await;
    bob.next_event("message.new").await;
    mesh.run_ok(&["region", "kill", &mesh.regions()[1]]);
    chat.post("after-the-kill").await;

    let (mut bob, connack) = Mqtt::session(&address(&mesh, 2), &connect).await;
    assert!(connack.is_resumed);
    let repeated = bob.next_event("message.new").await;
    let (_, seq, body) = repeated.event();
    assert_eq!((seq, body.as_str(), repeated.is_dup), (2, "in-flight", true));
    assert_eq!(bob.receive().await, (3, "after-the-kill".to_owned()));
    chat.post("live").await;
    assert!(!bob.next_event("message.new").await.is_dup);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_sessions_expire_and_are_bounded() {
    let world = hearth_stories::mesh::load_world("one-region");
    let mesh = Mesh::in_world(&world.replace("sessions_per_user = 65535", "sessions_per_user = 3"));
    let (address, token) = (address(&mesh, 0), mesh.token("bob"));
    let visit = async |client_id: &str, disconnect: &[u8]| {
        let connect = Connect::new(5, client_id, &token).persistent();
        let open = || async {
            // The previous connection may still count against the limit.
            Some(Mqtt::open(&address, &connect).await).filter(|(_, connack)| connack.reason == 0)
        };
        let (mut client, connack) = eventually("a session", open).await;
        client.write(&mqtt::packet(0xe0, disconnect)).await;
        client.until_closed().await;
        connack.is_resumed
    };
    let expire_after = |seconds| [0, 5, 0x11, 0, 0, 0, seconds];
    for seconds in [0, 1] {
        visit("brief", &expire_after(seconds)).await;
        // Waiting longer cannot change the outcome.
        tokio::time::sleep(std::time::Duration::from_millis(1_100 * u64::from(seconds))).await;
        assert!(!visit("brief", &expire_after(0)).await, "{seconds} s");
    }
    assert!(!visit("kept-0", &expire_after(200)).await);
    for n in 1..=6 {
        assert!(!visit(&format!("kept-{n}"), &[]).await);
    }
    assert!(visit("kept-1", &[]).await);
    assert!(!visit("kept-0", &[]).await, "the session that expires first has made room");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoints_of_another_device_do_not_hide_a_leave() {
    let mut mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let (left, kept) = (Chat::new(&mesh).await, Chat::new(&mesh).await);
    let open = async |mesh: &Mesh, client_id: &str| {
        let connect = Connect::new(4, client_id, &kept.bob).persistent();
        let (mut client, _) = Mqtt::session(&address(mesh, 0), &connect).await;
        client.subscribe(&[("c/+", 1)]).await;
        client
    };
    for client_id in ["before-restart", "after-restart"] {
        open(&mesh, client_id).await.disconnect().await;
    }
    let members = format!("/v1/groups/{}/members", left.id);
    left.ann.request_ok("POST", &members, json!({"remove": ["bob"]})).await;
    let bob = sign_in(&mesh, 0, "bob");
    let is_listed = || async { bob.get("/v1/inbox").await.to_string().contains(&left.id) };
    eventually("the leave", || async { (!is_listed().await).then_some(()) }).await;
    // Each SUBSCRIBE stores a checkpoint. An edge searches about 1,000 changes of a user's stream.
    let store_checkpoints = async |n| {
        let mut busy = open(&mesh, &format!("busy-{n}")).await;
        for _ in 0..60 {
            busy.subscribe(&[("u", 1)]).await;
        }
    };
    stream::iter(0..20).for_each_concurrent(None, store_checkpoints).await;
    kept.post("later").await;

    let first_event = async |mesh: &Mesh, client_id: &str| {
        let event = open(mesh, client_id).await.next_of(mqtt::PUBLISH).await;
        (event.event().0, event.topic)
    };
    let expected = ("conversation.left".to_owned(), left.topic);
    assert_eq!(first_event(&mesh, "before-restart").await, expected);
    mesh.stop();
    mesh.start();
    assert_eq!(first_event(&mesh, "after-restart").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_device_deletes_its_stored_session() {
    let mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let (address, bob) = (address(&mesh, 0), sign_in(&mesh, 0, "bob"));
    let open = async |client_id| {
        Mqtt::session(&address, &Connect::new(5, client_id, &bob.token).persistent()).await
    };
    open("offline").await.0.disconnect().await;
    open("offline-2").await.0.disconnect().await;
    let _online = open("online").await;
    for device in ["offline", "online"] {
        bob.request_ok("DELETE", &format!("/v1/devices/{device}"), Value::Null).await;
        assert!(!open(device).await.1.is_resumed, "{device}");
    }
    assert!(open("offline-2").await.1.is_resumed);
}
