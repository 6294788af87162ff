//! Tests of sign-out and of the tokens of removed devices.

use hearth_stories::events::Events;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use crate::mqtt::address;
use crate::user::sign_in;

fn on_device(mesh: &Mesh, name: &str, device: &str) -> User {
    let token = mesh.run_ok(&["token", "--user", name, "--device", device]);
    User { token: token.trim().to_owned(), ..sign_in(mesh, 1, name) }
}

/// Signs a token in this process, which is fast enough to share the second of a revocation.
fn signed_now(mesh: &Mesh, name: &str, ahead_ms: u64) -> User {
    let issuer = auth::DevIssuer::load(&mesh.dir().join("keys")).unwrap();
    let (tenant, user) = ("demo".parse().unwrap(), name.parse().unwrap());
    let token = issuer.issue(&tenant, &user, None, 600, tasks::clock::unix_ms() + ahead_ms);
    User::with_token(mesh.edge(&mesh.regions()[0]), token)
}

async fn code(user: &User) -> String {
    user.code("GET", "/v1/limits", Value::Null).await
}

async fn until_rejected_everywhere(mesh: &Mesh, user: &User) {
    for region in mesh.regions() {
        let user = user.in_region(mesh, &region);
        eventually("a rejection", || async {
            (code(&user).await == "unauthenticated").then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_tokens_fail_on_every_transport_and_after_a_restart() {
    let mut mesh = Mesh::in_world(&small_world());
    let (phone, bob, ()) = tokio::join!(
        Box::pin(a_removed_device_loses_its_tokens(&mesh)),
        Box::pin(a_tenant_admin_signs_a_user_out(&mesh)),
        Box::pin(a_sign_out_separates_the_tokens_of_one_second(&mesh)),
    );
    mesh.kill_9();
    mesh.start();
    mesh.run_ok(&["region", "kill", &mesh.regions()[0]]);
    let region = &mesh.regions()[2];
    for user in [phone, bob] {
        assert_eq!(code(&user.in_region(&mesh, region)).await, "unauthenticated");
    }
    assert_eq!(code(&on_device(&mesh, "ann", "phone-1")).await, "ok");
}

async fn a_removed_device_loses_its_tokens(mesh: &Mesh) -> User {
    let (phone, pad) = (on_device(mesh, "ann", "phone-1"), on_device(mesh, "ann", "pad-1"));
    let push = |token| json!({"provider": "fcm", "token": token});
    phone.register("disguised", push("a")).await;
    pad.register("pad-1", push("b")).await;
    let stream = phone.request_ok("POST", "/v1/ws/token", json!({})).await;
    let mut socket = phone.connect().await;
    pad.in_region(mesh, &mesh.regions()[0]).delete("/v1/devices/phone-1").await;

    assert_eq!(socket.until_closed().await, Some(4003));
    for (method, path) in [
        ("GET", "/v1/inbox"),
        ("GET", "/v1/poll"),
        ("GET", "/v1/events"),
        ("POST", "/v1/messages"),
        ("POST", "/v1/ws/token"),
        ("PUT", "/v1/devices/phone-1/push"),
        ("PUT", "/v1/devices/phone-1/key-packages"),
    ] {
        assert_eq!(phone.code(method, path, Value::Null).await, "unauthenticated", "{path}");
    }
    let refused = Socket::open(&phone.edge, &text(&stream["token"])).await.err();
    assert_eq!(refused.map(|it| it.status), Some(401));
    until_rejected_everywhere(mesh, &phone).await;
    assert_eq!(pad.devices().await, json!({"pad-1": "fcm"}));
    phone
}

async fn a_tenant_admin_signs_a_user_out(mesh: &Mesh) -> User {
    let (bob, path) = (sign_in(mesh, 2, "bob"), "/v1/users/bob/sign-out");
    let with_role = |tenant, role| User::with_roles(mesh, tenant, "root", &[role]);
    assert_eq!(with_role("demo", "moderator").code("POST", path, Value::Null).await, "forbidden");
    with_role("demo-eu", "tenant_admin").request_ok("POST", path, Value::Null).await;
    bob.register("phone", json!({"provider": "fcm", "token": "c"})).await;
    let mut socket = bob.connect().await;
    let mut events = Events::open(&bob.edge, &bob.token, None).await;
    let connect = Connect::new(5, "sensor", &bob.token);
    let (mut sensor, _) = Mqtt::session(&address(mesh, 2), &connect).await;
    assert_eq!(with_role("demo", "tenant_admin").status("POST", path, Value::Null).await, 204);

    assert_eq!(socket.until_closed().await, Some(4003));
    assert_eq!(sensor.disconnect_reason().await, Some(0x98));
    assert_eq!(Mqtt::open(&address(mesh, 2), &connect).await.1.reason, 0x87);
    let mut last = Value::Null;
    while let Some(event) = events.next().await {
        last = event;
    }
    assert_eq!(last["payload"]["code"], "unauthenticated", "{last}");

    let again = sign_in(mesh, 2, "bob");
    assert_eq!(again.devices().await["phone"], Value::Null);
    let mut socket = again.connect().await;
    socket.send(json!({"type": "token.renew", "payload": {"token": bob.token}})).await.unwrap();
    assert_eq!(socket.next_of("error").await["payload"]["code"], "unauthenticated");
    bob
}

async fn a_sign_out_separates_the_tokens_of_one_second(mesh: &Mesh) {
    let postdated = signed_now(mesh, "cid", 50_000);
    assert_eq!(code(&postdated).await, "ok");
    let before = signed_now(mesh, "cid", 0);
    let response =
        http::post(&before.edge, "/v1/users/me/sign-out", &before.token, json!({})).await;
    assert_eq!(response.status, 204);
    assert_eq!(code(&signed_now(mesh, "cid", 0)).await, "ok");
    assert_eq!(code(&before).await, "unauthenticated");
    assert_eq!(code(&postdated).await, "unauthenticated");
}
