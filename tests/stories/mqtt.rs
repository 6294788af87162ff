//! Tests MQTT 3.1.1 and 5 with a raw client.

mod clients;
mod rejections;
mod sessions;

use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{self, Connect, Mqtt, PUBACK, VERSIONS, string};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use crate::user::sign_in;
use crate::{group, text};

/// A group of ann, who uses HTTP, and bob, who uses MQTT.
struct Chat {
    ann: User,
    id: String,
    topic: String,
    /// Bob's token.
    bob: String,
}

impl Chat {
    async fn new(mesh: &Mesh) -> Self {
        Self::with(mesh, "bob").await
    }

    async fn with(mesh: &Mesh, member: &str) -> Self {
        let ann = sign_in(mesh, 0, "ann");
        let id = group(&ann.edge, &ann.token, "sensors", &[member]).await;
        let bob = sign_in(mesh, 0, member);
        let is_listed = || async { bob.get("/v1/inbox").await.to_string().contains(&id) };
        eventually("the membership", || async { is_listed().await.then_some(()) }).await;
        Self { ann, topic: format!("c/{id}"), id, bob: bob.token }
    }

    /// Posts a message whose body is also its ID.
    async fn post(&self, body: &str) {
        let send = json!({"conversation_id": self.id, "client_msg_id": body, "body": body});
        self.ann.request_ok("POST", "/v1/messages", send).await;
    }

    /// Returns the bodies of all messages, once there are at least `count`.
    async fn bodies(&self, count: usize) -> Vec<String> {
        eventually("the messages", || async {
            let history = http::history(&self.ann.edge, &self.id, &self.ann.token).await;
            (history.len() >= count).then(|| history.iter().map(|it| text(&it["body"])).collect())
        })
        .await
    }
}

pub(crate) fn address(mesh: &Mesh, region: usize) -> String {
    text(&mesh.ready["regions"][region]["mqtt"])
}

fn correlation(id: &str) -> Vec<u8> {
    [vec![0x09], string(id)].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_chat_with_a_websocket_user_in_another_region() {
    let mesh = Mesh::in_world(&small_world());
    for version in VERSIONS {
        let connect = Connect::new(version, "sensor-1", &mesh.token("bob"));
        let (mut bob, connack) = Mqtt::session(&address(&mesh, 1), &connect).await;
        assert!(!connack.is_resumed);
        assert_eq!(bob.subscribe(&[("c/+", 2), ("u", 0)]).await, [1, 0]);
        let chat = Chat::new(&mesh).await;
        let joined = bob.next_event("conversation.joined").await;
        assert_eq!((joined.topic.as_str(), joined.id), ("u", None));
        let mut ann = Socket::session(&chat.ann.edge, &chat.ann.token).await;

        let json = json!({"client_msg_id": "first", "body": "21 °C", "mentions": ["ann"]});
        let (properties, payload) = match version {
            5 => (correlation("first"), "21 °C".to_owned()),
            _ => (Vec::new(), json.to_string()),
        };
        for duplicate in ["false", "true"] {
            let ack = bob.send(&chat.topic, &properties, payload.as_bytes()).await;
            assert_eq!(ack.reason, 0);
            if version == 5 {
                let [seq, durability, is_duplicate] =
                    ["seq", "durability", "duplicate"].map(|name| ack.properties[name].as_str());
                assert_eq!([seq, durability, is_duplicate], ["1", "multi-region", duplicate]);
            }
        }
        let message = ann.next_of("message.new").await["payload"].clone();
        let sent = ["body", "device_id", "client_msg_id"].map(|field| text(&message[field]));
        assert_eq!(sent, ["21 °C", "sensor-1", "first"]);
        assert_eq!(bob.receive().await, (1, "21 °C".to_owned()));

        ann.send_message(&chat.id, "reply", "{\"not\": \"an envelope\"}").await.unwrap();
        let reply = bob.next_event("message.new").await;
        assert_eq!(reply.event().2, "{\"not\": \"an envelope\"}");
        assert_eq!(reply.topic, chat.topic);
        if version == 5 {
            assert_eq!([&reply.properties["sender"], &reply.properties["0x09"]], ["ann", "reply"]);
        }
        bob.acknowledge(&reply).await;
        let is_receipt = |it: &Value| it["type"] == "receipt" && it["payload"]["seq"] == 2;
        let receipt = ann.next_where("the receipt", is_receipt).await;
        assert_eq!(
            [&receipt["payload"]["user_id"], &receipt["payload"]["kind"]],
            ["bob", "delivered"]
        );

        let path = format!("/v1/conversations/{}/messages/2", chat.id);
        chat.ann
            .request_ok("PATCH", &path, json!({"client_msg_id": "edit", "body": "edited"}))
            .await;
        let (_, seq, body) = bob.next_event("message.edited").await.event();
        assert_eq!((seq, body.as_str()), (2, "edited"));
        chat.ann.request_ok("DELETE", &format!("{path}?client_msg_id=delete"), Value::Null).await;
        assert_eq!(bob.next_event("message.deleted").await.event().1, 2);
    }
    pipelined_messages_before_a_disconnect_are_stored(&mesh).await;
}

async fn pipelined_messages_before_a_disconnect_are_stored(mesh: &Mesh) {
    const COUNT: usize = 12;
    let bodies: Vec<_> = (0..COUNT).map(|n| n.to_string()).collect();
    for flags in [0x02, 0] {
        let chat = Chat::with(mesh, "cy").await;
        let connect = Connect::new(5, "sensor", &chat.bob);
        let (mut client, _) = Mqtt::session(&address(mesh, 1), &connect).await;
        let publish = |(id, body): (u16, &String)| {
            mqtt::publish((5, flags, id), &chat.topic, &[], body.as_bytes())
        };
        let mut packets: Vec<u8> = (1..).zip(&bodies).flat_map(publish).collect();
        packets.extend(mqtt::packet(mqtt::DISCONNECT << 4, &[]));
        client.write(&packets).await;
        // The PUBACKs show that the edge has awaited the responses, and could have retried.
        let acks = client.until_closed().await.iter().filter(|it| it.kind == PUBACK).count();
        assert_eq!(acks, if flags == 0 { 0 } else { COUNT });
        assert_eq!(chat.bodies(COUNT).await, bodies);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_follow_subscriptions_and_membership() {
    let mesh = Mesh::for_load("one-region");
    let (one, other) = (Chat::new(&mesh).await, Chat::new(&mesh).await);
    let connect = Connect::new(5, "", &one.bob);
    let (mut bob, connack) = Mqtt::session(&address(&mesh, 0), &connect).await;
    assert!(connack.properties["0x12"].starts_with("dev_"), "{connack:?}");
    const NO_LOCAL: u8 = 0x04;
    assert_eq!(bob.subscribe(&[(&one.topic, 1 | NO_LOCAL)]).await, [1]);
    other.post("unsubscribed").await;
    bob.send(&one.topic, &[], b"local").await;
    one.post("wanted").await;
    assert_eq!(bob.receive().await.1, "wanted");

    bob.write(&mqtt::packet(0xa2, &[vec![0, 1, 0], string(&one.topic), string("u")].concat()))
        .await;
    assert_eq!(bob.next_of(mqtt::UNSUBACK).await.payload, [0, 0x11]);
    assert_eq!(bob.subscribe(&[("c/+", 1), (&other.topic, 1)]).await, [1, 1]);
    let members = format!("/v1/groups/{}/members", one.id);
    one.ann.request_ok("POST", &members, json!({"remove": ["bob"]})).await;
    one.post("after-removal").await;
    assert_eq!(bob.next_event("conversation.left").await.topic, one.topic);
    for body in ["once", "last"] {
        other.post(body).await;
        assert_eq!(bob.receive().await.1, body, "overlapping subscriptions deliver one copy");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_delays_messages_in_order() {
    const COUNT: usize = 12;
    let limits = "[[tenant]]\nsends_per_second = 4\nsends_burst = 2\n";
    let (_, world) = topology::world::SHIPPED.iter().find(|it| it.0 == "one-region").unwrap();
    let mesh = Mesh::in_world(&world.replace("[[tenant]]\n", limits));
    let bodies: Vec<_> = (0..COUNT).map(|n| n.to_string()).collect();
    for (user, version, flags) in [("bob", 5, 0x02), ("cy", 4, 0x02), ("di", 5, 0)] {
        let chat = Chat::with(&mesh, user).await;
        let connect = Connect::new(version, "sensor", &chat.bob);
        let (mut client, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
        let publish = |(id, body): (u16, &String)| {
            mqtt::publish((version, flags, id), &chat.topic, &[], body.as_bytes())
        };
        client.write(&(1..).zip(&bodies).flat_map(publish).collect::<Vec<_>>()).await;
        for id in (1..).take(if flags == 0 { 0 } else { COUNT }) {
            let ack = client.next_of(PUBACK).await;
            assert_eq!((ack.id, ack.reason), (Some(id), 0));
        }
        client.disconnect().await;
        assert_eq!(chat.bodies(COUNT).await, bodies);
    }

    // Only a client that resumes its session retransmits at QoS 1.
    for (user, resumes, count) in [("fay", true, 100), ("gus", false, 8)] {
        let chat = Chat::with(&mesh, user).await;
        let connect = || Connect::new(5, "sensor", &chat.bob);
        let (mut replaced, _) = Mqtt::session(&address(&mesh, 0), &connect().persistent()).await;
        let publish = |id: u16| mqtt::publish((5, 0x02, id), &chat.topic, &[], b"reading");
        replaced.write(&(1..=count).flat_map(publish).collect::<Vec<_>>()).await;
        let next = if resumes { connect().persistent() } else { connect() };
        let _next = Mqtt::session(&address(&mesh, 0), &next).await;
        let packets = replaced.until_closed().await;
        let acknowledged = packets.iter().filter(|it| it.kind == PUBACK).count();
        assert_eq!(acknowledged < usize::from(count), resumes);
        assert_eq!(chat.bodies(acknowledged).await.len(), acknowledged);
    }

    // A replaced connection stores its waiting messages, until its token is revoked.
    let chat = Chat::with(&mesh, "eve").await;
    let connect = Connect::new(5, "sensor", &chat.bob).persistent();
    let (mut replaced, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
    let publish = |n: usize| mqtt::publish((5, 0, 0), &chat.topic, &[], n.to_string().as_bytes());
    replaced.write(&(0..500).flat_map(publish).collect::<Vec<_>>()).await;
    let _next = Mqtt::session(&address(&mesh, 0), &connect).await;
    assert_eq!(chat.bodies(COUNT).await[..COUNT], bodies);
    sign_in(&mesh, 0, "eve").request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    assert_eq!(replaced.disconnect_reason().await, Some(0x98));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_5_properties_are_forwarded_until_the_message_expires_or_is_deleted() {
    let mesh = Mesh::for_load_with("one-region", &["--no-services"]);
    let chat = Chat::new(&mesh).await;
    let open = async |client_id| {
        let connect = Connect::new(5, client_id, &chat.bob).persistent();
        let (mut client, _) = Mqtt::session(&address(&mesh, 0), &connect).await;
        client.subscribe(&[(&chat.topic, 1)]).await;
        client
    };
    open("absent").await.disconnect().await;
    let mut bob = open("sensor").await;
    let user = |key: &str, value: &str| [vec![0x26], string(key), string(value)].concat();
    let properties = [
        vec![0x01, 1, 0x02, 0, 0, 0, 200],
        [vec![0x03], string("text/csv"), vec![0x08], string("c/replies")].concat(),
        correlation("not an ID"),
        user("unit", "celsius"),
        user("sender", "ann"),
    ];
    assert_eq!(bob.send(&chat.topic, &properties.concat(), b"21").await.reason, 0);
    let received = bob.next_event("message.new").await.properties;
    assert_eq!(
        ["0x01", "0x03", "0x08", "0x09", "unit", "sender", "user.sender"].map(|it| &received[it]),
        ["1", "text/csv", "c/replies", "not an ID", "celsius", "bob", "ann"]
    );
    assert!((1..=200).contains(&received["0x02"].parse::<u32>().unwrap()));

    let path = format!("/v1/conversations/{}/messages/1?client_msg_id=delete", chat.id);
    chat.ann.request_ok("DELETE", &path, Value::Null).await;
    bob.send(&chat.topic, &[0x02, 0, 0, 0, 1], b"expired").await;
    let rejection = bob.send(&chat.topic, &user("long", &"x".repeat(4_096)), b"too large").await;
    assert_eq!((rejection.reason, rejection.properties["code"].as_str()), (0x83, "too_large"));
    chat.post("last").await;
    // Waiting longer cannot change the outcome.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    let mut absent = open("absent").await;
    loop {
        let delivery = absent.next_of(mqtt::PUBLISH).await;
        let body = delivery.event().2;
        assert!(!format!("{delivery:?}{body}").contains("celsius") && body != "expired");
        if body == "last" {
            break;
        }
    }
    assert_eq!(chat.bodies(3).await, ["", "expired", "last"]);
}
