//! Tests with real receivers for all three providers, the default grace period and a generated
//! VAPID key.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use serde_json::{Value, json};

use super::user::{User, android, of_seq};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: push"]
async fn offline_devices_are_notified_once_and_a_read_on_another_device_clears_them() {
    let Some(mut far) = Receivers::start(&["firefox-esr", "java", "mvn", "python3"]) else {
        return;
    };
    let mesh = Mesh::with_services(&(far.start_apns() + &far.services("")));
    let (first, (), ()) = tokio::join!(
        ring_and_clear(&mesh, &far),
        firefox_decrypts(&mesh, &far),
        a_delivered_message_is_not_pushed(&mesh, &far),
    );

    let [conversation, tag] =
        ["conversation_id", "tag"].map(|it| first["data"][it].as_str().unwrap());
    far.send_by_firebase(conversation, tag);
    assert_eq!(far.wait_for("from-firebase", |_| true).await["payload"], first);
    assert_eq!(far.sent_to("android").len(), 2, "one notification, and one clear");
    assert_eq!(far.sent_to("browser").len(), 1, "a browser gets no silent push");
}

/// Returns the notification that FCM received.
async fn ring_and_clear(mesh: &Mesh, far: &Receivers) -> Value {
    let (ann, bob) = (User::new(mesh, "ann"), User::at(mesh, "us-east", "demo", "bob"));
    ann.must("PATCH", "/v1/users/me", json!({"display_name": "Ann Lee"})).await;
    let [live, dead, once_dead] = ["a", "d", "e"].map(|digit| digit.repeat(64));
    for (device, token) in [("iphone", &live), ("sold", &dead), ("restored", &once_dead)] {
        let iphone = json!({"provider": "apns", "token": token,
                            "topic": "org.example.chat", "environment": "production"});
        bob.register(device, iphone).await;
    }
    for prefix in ["", "dead-"] {
        let (phone, browser) = (format!("{prefix}android"), format!("{prefix}browser"));
        bob.register(&phone, android(&phone)).await;
        bob.register(&browser, far.browser(&browser)).await;
    }
    let tea = ann.group(&["bob"]).await;
    bob.joined(&tea).await;
    ann.say(&tea, "at five?", &[]).await;

    let web = far.wait_for("browser", |_| true).await;
    let tag = &web["collapse_id"];
    let expected = json!({"type": "message", "conversation_id": tea, "seq": 1, "tag": tag,
                          "badge": 1, "title": "tea", "sender": "Ann Lee", "body": "at five?"});
    assert_eq!(web["payload"], expected);
    let apple = far.wait_for(&live, |_| true).await;
    assert_eq!((&apple["status"], &apple["collapse_id"]), (&json!("ACCEPTED"), tag));
    assert_eq!(
        apple["payload"]["aps"]["alert"],
        json!({"title": "tea", "body": "Ann Lee: at five?"})
    );
    assert_eq!(apple["payload"]["aps"]["badge"], 1);
    let google = far.wait_for("android", |_| true).await;
    assert_eq!(google["http"], "2.0");

    // APNs reports one token as invalid with a time before its latest registration. That token is
    // kept.
    far.wait_for(&once_dead, |push| push["status"] == "UNREGISTERED").await;
    let alive =
        json!({"iphone": "apns", "restored": "apns", "android": "fcm", "browser": "webpush"});
    eventually("invalid tokens to be removed", || async {
        (bob.devices().await == alive).then_some(())
    })
    .await;

    bob.confirm("bob", &tea, "read", 1).await;
    let apple = far.wait_for(&live, |push| push["push_type"] == "background").await;
    let expected = json!({"type": "clear", "conversation_id": tea, "seq": 1, "tag": tag,
                          "badge": 0, "aps": {"content-available": 1}});
    assert_eq!((&apple["status"], &apple["payload"]), (&json!("ACCEPTED"), &expected));
    let clear =
        &far.wait_for("android", |it| it["payload"]["data"]["type"] == "clear").await["payload"];
    assert_eq!((&clear["data"]["badge"], &clear["notification"]), (&json!("0"), &Value::Null));
    assert_eq!(bob.devices().await, alive);
    google["payload"].clone()
}

async fn firefox_decrypts(mesh: &Mesh, far: &Receivers) {
    // One region generates the key, and another region signs with it.
    let (cat, fox) = (User::new(mesh, "cat"), User::at(mesh, "ap-south", "demo", "fox"));
    let subscription = far.start_firefox(&fox.vapid().await).await;
    fox.register("desk", json!({"provider": "webpush", "subscription": subscription})).await;
    cat.say(&cat.group(&["fox"]).await, "Grüße, 世界", &[]).await;
    assert_eq!(far.wait_for("worker", |_| true).await["payload"]["body"], "Grüße, 世界");
}

async fn a_delivered_message_is_not_pushed(mesh: &Mesh, far: &Receivers) {
    let dan = User::with(mesh, "dan", far.browser("dan")).await;
    let eve = User::with(mesh, "eve", far.browser("eve")).await;
    User::with(mesh, "witness", far.browser("witness")).await;
    let tea = dan.group(&["eve", "witness"]).await;
    // On a busy machine a receipt may arrive after the grace period, in which case the test
    // retries.
    eventually("a receipt that cancels a push", || async {
        let received = dan.say(&tea, "received", &[]).await;
        eve.confirm("eve", &tea, "delivered", received).await;
        far.wait_for("witness", of_seq(received)).await;
        far.wait_for("eve", of_seq(dan.say(&tea, "missed", &[]).await)).await;
        (!far.sent_to("eve").iter().any(of_seq(received))).then_some(())
    })
    .await;
    assert!(far.sent_to("dan").is_empty(), "the sender must not be notified");
}
