//! Tests the reason codes for unauthorised, unsupported and malformed packets.

use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{self, AUTH, Connect, DISCONNECT, Mqtt, VERSIONS, packet, string};
use serde_json::{Value, json};

use super::{Chat, address};
use crate::user::sign_in;

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_rejected_with_the_standard_codes_and_redirected() {
    let mesh = Mesh::in_world(&small_world());
    let (token, pinned) = (mesh.token("bob"), mesh.tenant_token("demo-eu", "bob"));
    let outside = address(&mesh, 1);
    for version in VERSIONS {
        let valid = Connect::new(version, "sensor", &token);
        let will = |topic: &str| Connect { will_topic: Some(topic.into()), ..valid.clone() };
        let cases = [
            (Connect::new(version, "sensor", "wrong"), [5, 0x87]),
            (Connect::new(version, "sensor", &pinned), [3, 0x9c]),
            (Connect::new(version, &"x".repeat(129), &token), [2, 0x85]),
            (will("c/anything"), [5, 0x90]),
            (will("status/sensor"), [0, 0]),
        ];
        for (connect, reasons) in cases {
            let (_, connack) = Mqtt::open(&outside, &connect).await;
            assert_eq!(connack.reason, reasons[usize::from(version == 5)], "{connack:?}");
            if connack.reason == 0x9c {
                assert_eq!(connack.properties["0x1c"], address(&mesh, 0));
            }
        }
    }
    assert_eq!(Mqtt::open(&outside, &Connect::new(3, "old", &token)).await.1.reason, 1);

    let (mut bob, _) = Mqtt::session(&outside, &Connect::new(5, "sensor", &token)).await;
    mesh.run_ok(&["region", "drain", &mesh.regions()[1]]);
    let goodbye = bob.next_of(DISCONNECT).await;
    assert_eq!(goodbye.reason, 0x9c);
    assert!(goodbye.properties["0x1c"].contains(&address(&mesh, 0)), "{goodbye:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_messages_and_subscriptions_have_reason_codes() {
    let mesh = Mesh::for_load("one-region");
    let (chat, foreign) = (Chat::new(&mesh).await, Chat::with(&mesh, "cy").await);
    for version in VERSIONS {
        let connect = Connect::new(version, "sensor", &chat.bob);
        let open = async || Mqtt::session(&address(&mesh, 0), &connect).await.0;
        let filters = [&*foreign.topic, "#", "$share/g/c/+", "c/nonsense", &chat.topic];
        let reasons = open().await.subscribe(&filters.map(|filter| (filter, 1))).await;
        let v5 = [0x87, 0xa2, 0x9e, 0x8f, 1];
        assert_eq!(reasons, if version == 5 { v5 } else { [0x80, 0x80, 0x80, 0x80, 1] });

        permanent_errors_are_reported(&open, &chat.topic, &foreign.topic).await;

        let publish =
            |flags, body: &[u8]| mqtt::publish((version, flags, 1), &chat.topic, &[], body);
        let publish_to = |topic| mqtt::publish((version, 0x02, 1), topic, &[], b"invalid topic");
        let fatal = [
            (publish(0x08, b"DUP at QoS 0"), 0x81),
            (publish_to("c/\0"), 0x81),
            (publish_to("c/+"), 0x82),
            (publish_to("#"), 0x82),
            (publish_to(""), 0x82),
            (publish(0x04, b"QoS 2"), 0x9b),
            (publish(0x06, b"QoS 3"), 0x81),
            (vec![0x32, 0xff, 0xff, 0xff, 0x7f], 0x95),
            (vec![0x32, 0xff, 0xff, 0xff, 0xff, 0xff], 0x81),
            (mqtt::publish((version, 0x02, 0), &chat.topic, &[], b"identifier 0"), 0x81),
            (packet(0x80, b"\0\x01\0\0\x01u\x01"), 0x81),
            (connect.encode(), 0x82),
        ];
        for (bytes, reason) in fatal {
            let mut bob = open().await;
            bob.write(&bytes).await;
            assert_eq!(bob.disconnect_reason().await, (version == 5).then_some(reason));
        }
        let mut bob = open().await;
        bob.write(&[publish(0x02, b"earlier"), publish(0x04, b"QoS 2")].concat()).await;
        assert_eq!(bob.until_closed().await[0].kind, mqtt::PUBACK);
        let mut bob = open().await;
        bob.write(&publish(0x03, b"retained")).await;
        if version == 5 {
            assert_eq!(bob.disconnect_reason().await, Some(0x9a));
            let invalid_id = [vec![0x26], string("cmid"), string("not valid!")].concat();
            let ack = open().await.send(&chat.topic, &invalid_id, b"x").await;
            assert_eq!((ack.reason, ack.properties["code"].as_str()), (0x83, "bad_request"));
            let mut pipelining = open().await;
            let lines = [&b"\xff"[..], &[b'x'; 16_385], b"\xff"];
            pipelining.write(&lines.map(|line| publish(0x02, line)).concat()).await;
            for reason in [0x99, 0x83, 0x99] {
                assert_eq!(pipelining.next_of(mqtt::PUBACK).await.reason, reason);
            }
        } else {
            bob.next_of(mqtt::PUBACK).await;
        }
    }
    assert_eq!(chat.bodies(3).await, ["earlier", "retained", "earlier"]);
    assert!(foreign.bodies(0).await.is_empty());
    assert_eq!(mesh.counter("hearth_mqtt_discarded_total").await, 18);
}

async fn permanent_errors_are_reported(open: &impl AsyncFn() -> Mqtt, own: &str, foreign: &str) {
    let mut bob = open().await;
    bob.subscribe(&[("u", 1)]).await;
    let long = vec![b'x'; 200_000];
    let cases: [(&str, &[u8], u8, &str); 6] = [
        (foreign, b"intruder", 0x87, "not_a_member"),
        ("sensors/1", b"lost", 0x90, "not_found"),
        (own, &long[..16_385], 0x83, "too_large"),
        (own, &long, 0x83, "too_large"),
        (own, b"\xff\xfe", 0x99, "bad_frame"),
        (own, b"", 0x83, "bad_request"),
    ];
    for (topic, payload, reason, code) in cases {
        bob.write(&mqtt::publish((bob.version, 0x02, 7), topic, &[], payload)).await;
        let ack = bob.next_of(mqtt::PUBACK).await;
        if bob.version == 5 {
            assert_eq!((ack.reason, ack.properties["code"].as_str()), (reason, code));
        } else {
            let error = bob.next_event("error").await;
            let error: Value = serde_json::from_slice(&error.payload).unwrap();
            assert_eq!([&error["re"], &error["payload"]["code"]], ["7", code]);
        }
    }
    bob.ping().await;
    if bob.version == 5 {
        return;
    }
    // Without `u`, only a close can report the error.
    for (topic, payload, _, code) in cases {
        for flags in [0x02, 0] {
            let mut unsubscribed = open().await;
            unsubscribed.write(&mqtt::publish((4, flags, 7), topic, &[], payload)).await;
            assert!(unsubscribed.until_closed().await.is_empty(), "{code}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_3_pipeline_stores_exactly_the_messages_that_it_acknowledges() {
    let mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let chat = Chat::new(&mesh).await;
    let unanswerable = json!({"client_msg_id": "reply", "body": "x", "reply_to": 9}).to_string();
    // The edge rejects the empty message, and the home the reply.
    for (first, rejected) in [("a", ""), ("b", &unanswerable)] {
        let connect = Connect::new(4, first, &chat.bob);
        let (mut bob, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
        let publish = |(id, body): (u16, &str)| {
            mqtt::publish((4, 0x02, id), &chat.topic, &[], body.as_bytes())
        };
        bob.write(&(1..).zip([first, rejected, "last"]).flat_map(publish).collect::<Vec<_>>())
            .await;
        let acknowledged: Vec<_> = bob.until_closed().await.iter().map(|it| it.id).collect();
        assert_eq!(acknowledged, [Some(1)]);
    }
    // A stored subscription to `u` covers a retransmission that precedes any SUBSCRIBE.
    let connect = Connect::new(4, "persistent", &chat.bob).persistent();
    let (mut bob, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
    bob.subscribe(&[("u", 1)]).await;
    bob.disconnect().await;
    let (mut bob, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
    bob.send(&chat.topic, &[], b"").await;
    bob.next_event("error").await;
    assert_eq!(chat.bodies(2).await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn silence_floods_and_device_removal_end_a_session() {
    let (_, world) = topology::world::SHIPPED.iter().find(|it| it.0 == "one-region").unwrap();
    let mesh = Mesh::in_world(world);
    let (address, bob) = (address(&mesh, 0), sign_in(&mesh, 0, "bob"));
    let mut stranger = Mqtt::dial(&address, 4).await;
    stranger.write(b"GET / HTTP/1.1\r\n\r\n".repeat(8).as_slice()).await;
    assert!(stranger.until_closed().await.is_empty());

    let connect = |client_id| Connect::new(5, client_id, &bob.token);
    let brief = Connect { keep_alive_s: 1, ..connect("silent") };
    let (mut silent, _) = Mqtt::session(&address, &brief).await;
    let (mut flooder, connack) = Mqtt::session(&address, &connect("flooder")).await;
    assert_eq!(connack.properties["0x13"], "1200");
    flooder.write(&[0xc0, 0].repeat(20_000)).await;
    let packets = flooder.until_closed().await;
    assert!(packets.len() < 5_000, "{} pings were answered", packets.len());
    assert_eq!(packets.last().map(|last| last.reason), Some(0x96));
    assert_eq!(silent.disconnect_reason().await, Some(0x8d));

    let (mut removed, _) = Mqtt::session(&address, &connect("lost")).await;
    bob.request_ok("DELETE", "/v1/devices/lost", Value::Null).await;
    assert_eq!(removed.disconnect_reason().await, Some(0x98));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_can_be_given_and_renewed_by_enhanced_authentication() {
    let mesh = Mesh::for_load("one-region");
    let auth =
        |method, token: &str| [vec![0x15], string(method), vec![0x16], string(token)].concat();
    let connect = |method| Connect {
        properties: auth(method, &mesh.token("bob")),
        ..Connect::new(5, "sensor", "")
    };
    assert_eq!(Mqtt::open(&address(&mesh, 0), &connect("SCRAM-SHA-1")).await.1.reason, 0x8c);
    let (mut bob, connack) = Mqtt::session(&address(&mesh, 0), &connect("hearth-jwt")).await;
    assert_eq!(connack.properties["0x15"], "hearth-jwt");
    let renewal = |user| {
        let with_length = packet(0x19, &auth("hearth-jwt", &mesh.token(user)));
        packet(0xf0, &with_length)
    };
    bob.write(&renewal("bob")).await;
    assert_eq!(bob.next_of(AUTH).await.reason, 0);
    bob.write(&renewal("eve")).await;
    assert_eq!(bob.disconnect_reason().await, Some(0x87));
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_omit_properties_that_exceed_the_maximum_packet_size() {
    let mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let open = async |token: &str| {
        let properties = vec![0x27, 0, 0, 0, 32];
        Mqtt::open(&address(&mesh, 0), &Connect { properties, ..Connect::new(5, "d", token) }).await
    };
    let chat = Chat::new(&mesh).await;
    let (mut bob, _) = open(&chat.bob).await;
    let puback = bob.send(&chat.topic, &[], b"accepted").await;
    let rejection = bob.send(&chat.topic, &[], &[b'x'; 16_385]).await;
    bob.write(&mqtt::publish((5, 0x04, 1), &chat.topic, &[], b"QoS 2")).await;
    let responses = [open("wrong").await.1, puback, rejection, bob.next_of(DISCONNECT).await];
    assert_eq!(
        responses.map(|it| (it.reason, it.properties.len())),
        [(0x87, 0), (0, 0), (0x83, 0), (0x9b, 0)]
    );
}
