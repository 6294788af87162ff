//! Tests which changes each subscriber receives, and which destinations are allowed.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use super::receiver::Receiver;
use super::{incoming, sign_in};

const EVENTS: [&str; 5] =
    ["message.new", "message.edited", "reaction", "message.deleted", "conversation.updated"];

pub(super) async fn a_subscriber_gets_what_a_session_gets(mesh: &Mesh, receiver: &Receiver) {
    let ann = sign_in(mesh, "demo", "ann", &[]);
    let mut session = Socket::session(&ann.edge, &ann.token).await;
    let group = ann.group(&[]).await;
    ann.send(&group, "before").await;
    session.next_where("a message", |frame| frame["payload"]["body"] == "before").await;
    let remote = ann.in_region(mesh, "ap-south");
    let (all, reactions) = tokio::join!(
        receiver.subscribe_to(&remote, Some(&group), &EVENTS),
        receiver.subscribe_to(&ann, Some(&group), &["reaction"]),
    );

    // A late delivery has the current content, so each event must arrive before it is superseded.
    ann.send(&group, "helo").await;
    all.events(1).await;
    let message = format!("/v1/conversations/{group}/messages/2");
    ann.request_ok("PATCH", &message, json!({"client_msg_id": "e", "body": "hello"})).await;
    ann.request_ok("PUT", &format!("{message}/reactions/%F0%9F%91%8D"), Value::Null).await;
    all.events(3).await;
    reactions.events(1).await;
    ann.request_ok("DELETE", &format!("{message}?client_msg_id=d"), Value::Null).await;
    ann.request_ok("POST", &format!("/v1/groups/{group}/members"), json!({"add": ["bob"]})).await;
    let events = all.events(5).await;
    for (event, kind) in events.iter().zip(EVENTS) {
        assert_eq!(*event, session.next_of(kind).await);
    }
    assert_eq!(reactions.events(1).await, events[2..3]);

    let test = format!("{}/test", all.resource);
    assert_eq!(ann.request_ok("POST", &test, Value::Null).await["delivered"], true);
    assert_eq!(all.events(6).await[5]["type"], "subscription.test");
    all.set_status(307).await;
    let redirected = ann.request_ok("POST", &test, Value::Null).await;
    assert_eq!(redirected, json!({"delivered": false, "status": 307, "error": "status"}));
    edits_of_hidden_messages_are_not_posted(mesh, receiver).await;
}

async fn edits_of_hidden_messages_are_not_posted(mesh: &Mesh, receiver: &Receiver) {
    let [ann, bob] = ["ann", "bob"].map(|name| sign_in(mesh, "demo", name, &[]));
    let group = ann.group(&[]).await;
    let path = format!("/v1/groups/{group}");
    ann.request_ok("PATCH", &path, json!({"history_visibility": "joined"})).await;
    ann.send(&group, "secret").await;
    ann.request_ok("POST", &format!("{path}/members"), json!({"add": ["bob"]})).await;
    let subscriber =
        receiver.subscribe_to(&bob, Some(&group), &["message.new", "message.edited"]).await;
    let message = format!("/v1/conversations/{group}/messages/1");
    ann.request_ok("PATCH", &message, json!({"client_msg_id": "hidden", "body": "a new secret"}))
        .await;
    ann.send(&group, "welcome").await;
    assert_eq!(subscriber.bodies(1).await, ["welcome"]);
}

pub(super) async fn subscribers_receive_only_authorized_events(mesh: &Mesh, receiver: &Receiver) {
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| sign_in(mesh, "demo", name, &[]));
    let [admin, foreign] =
        ["demo", "demo-eu"].map(|it| sign_in(mesh, it, "root", &["tenant_admin"]));
    let group = ann.group(&["bob"]).await;
    for (user, conversation, code) in [
        (&ann, None, "forbidden"),
        (&eve, Some(&group), "not_a_member"),
        (&foreign, Some(&group), "not_found"),
    ] {
        let request =
            json!({"url": receiver.url, "events": EVENTS, "conversation_id": conversation});
        assert_eq!(user.request("POST", "/v1/subscriptions", request).await.code(), code);
    }
    let (ann_sub, bob_sub, tenant_sub, foreign_sub) = tokio::join!(
        receiver.subscribe(&ann, Some(&group)),
        receiver.subscribe(&bob, Some(&group)),
        receiver.subscribe(&admin, None),
        receiver.subscribe(&foreign, None),
    );
    for user in [&bob, &foreign] {
        assert_eq!(ann_sub.state(user).await, None);
        assert_eq!(user.request("DELETE", &ann_sub.resource, Value::Null).await.status, 404);
    }
    ann.send(&group, "one").await;
    tokio::join!(ann_sub.events(1), bob_sub.events(1));

    ann.request_ok("DELETE", &ann_sub.resource, Value::Null).await;
    bob.request_ok("POST", &format!("/v1/groups/{group}/leave"), Value::Null).await;
    ann.send(&group, "two").await;
    foreign.send(&foreign.group(&[]).await, "theirs").await;
    bob_sub.until_state(&bob, "left").await;
    assert_eq!(foreign_sub.bodies(1).await, ["theirs"]);
    assert_eq!(tenant_sub.bodies(2).await, ["one", "two"]);
    assert_eq!([ann_sub.bodies(1).await, bob_sub.bodies(1).await], [["one"], ["one"]]);
}

/// Must be the first use of hooks on this mesh, so that no node has cached the suspensions.
pub(super) async fn a_suspension_stops_hooks_and_pauses_subscriptions(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let (sam, moderator) =
        (sign_in(mesh, "demo", "sam", &[]), sign_in(mesh, "demo", "mod", &["moderator"]));
    let group = sam.group(&["mod"]).await;
    let hook = incoming::hook(&sam, &group, "spam").await;
    let (paused, control) = tokio::join!(
        receiver.subscribe(&sam, Some(&group)),
        receiver.subscribe(&moderator, Some(&group)),
    );
    let suspension = "/v1/moderation/suspensions/sam";
    moderator.request_ok("PUT", suspension, json!({"reason": "spam"})).await;
    moderator.send(&group, "meanwhile").await;
    control.events(1).await;
    assert_eq!(incoming::post(&sam.edge, &hook, r#"{"body":"x"}"#).await.code(), "forbidden");
    assert!(paused.attempts().await.is_empty());
    moderator.request_ok("DELETE", suspension, Value::Null).await;
    assert_eq!(paused.bodies(1).await, ["meanwhile"]);
}

pub(super) async fn private_addresses_and_invalid_input_are_rejected(mesh: &Mesh) {
    let admin = sign_in(mesh, "demo", "root", &["tenant_admin"]);
    let urls = [
        "https://169.254.169.254/",
        "https://10.0.0.1/",
        "https://[::ffff:192.168.0.1]/",
        "https://[fd00::1]/",
        "file:///etc/passwd",
        "/x",
        "",
    ];
    let urls = urls.map(|url| json!({"url": url, "events": EVENTS}));
    let events = [json!([]), json!(["typing"]), json!(7)];
    let events = events.map(|events| json!({"url": "http://127.0.0.1:1/", "events": events}));
    for request in urls.into_iter().chain(events) {
        let response = admin.request("POST", "/v1/subscriptions", request.clone()).await;
        assert_eq!(response.code(), "bad_request", "{request}");
    }
}

/// Requires that the zone `eu` allows only the host 127.0.0.1. Shuts the mesh down.
pub(super) async fn a_pinned_tenant_leaves_nothing_outside_its_zone(
    mesh: &mut Mesh,
    receiver: &Receiver,
) {
    let ann = sign_in(mesh, "demo-eu", "ann", &[]);
    let group = ann.group(&[]).await;
    let outside_zone =
        json!({"url": "https://hooks.example.com/", "events": EVENTS, "conversation_id": group});
    assert_eq!(
        ann.request("POST", "/v1/subscriptions", outside_zone).await.code(),
        "residency_denied"
    );

    let subscriber = receiver.subscribe(&ann, Some(&group)).await;
    let (name, secret) = ("Pförtner-51d2", "Kronjuwelen-7c3f9a");
    let (path, body) =
        (incoming::hook(&ann, &group, name).await, json!({"body": secret}).to_string());
    assert_eq!(incoming::post(&mesh.edge("us-east"), &path, &body).await.code(), "wrong_zone");
    assert_eq!(incoming::post(&ann.edge, &path, &body).await.status, 200);
    assert_eq!(subscriber.bodies(1).await, [secret]);

    mesh.stop();
    for needle in [name, secret, &subscriber.path] {
        assert_eq!(mesh.regions_containing(needle), ["eu-west"], "{needle}");
    }
    assert!(
        mesh.regions_containing(path.rsplit('.').next().unwrap()).is_empty(),
        "only its hash is stored"
    );
}

pub(super) async fn events_carry_the_external_id(mesh: &Mesh, receiver: &Receiver) {
    let app = super::User::with_token(mesh.edge("eu-west"), mesh.token("app:"));
    let group = app.create_group(json!({"name": "order", "external_id": "order-1"})).await;
    let subscriber = receiver.subscribe(&app, Some(&group)).await;
    app.send(&group, "shipped").await;
    assert_eq!(subscriber.events(1).await[0]["external_id"], "order-1");
    app.delete(&subscriber.resource).await;
}
