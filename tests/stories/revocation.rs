//! Tests of sign-out and of the tokens of removed devices.

use hearth_stories::events::Events;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::mqtt::address;
use crate::user::sign_in;

fn on_device(mesh: &Mesh, name: &str, device: &str) -> User {
    let token = mesh.run_ok(&["token", "--user", name, "--device", device]);
    User { token: token.trim().to_owned(), ..sign_in(mesh, 1, name) }
}

/// Signs a token in this process, which is fast enough to share the second of a revocation.
fn signed_now(mesh: &Mesh, name: &str, ahead_ms: u64, ttl_s: u64) -> User {
    let issuer = auth::DevIssuer::load(&mesh.dir().join("keys")).unwrap();
    let (tenant, user) = ("demo".parse().unwrap(), name.parse().unwrap());
    let token = issuer.issue(&tenant, &user, None, ttl_s, tasks::clock::unix_ms() + ahead_ms);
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
    let (phone, bob, postdated, (), ()) = tokio::join!(
        Box::pin(a_removed_device_loses_its_tokens(&mesh)),
        Box::pin(a_tenant_admin_signs_a_user_out(&mesh)),
        Box::pin(a_sign_out_holds_although_the_issuers_clock_is_ahead(&mesh)),
        Box::pin(a_sign_out_separates_the_tokens_of_one_second(&mesh)),
        Box::pin(a_slow_body_does_not_outlast_its_token(&mesh)),
    );
    mesh.kill_9();
    mesh.start();
    mesh.run_ok(&["region", "kill", &mesh.regions()[0]]);
    let region = &mesh.regions()[2];
    for user in [phone, bob].into_iter().chain(postdated) {
        assert_eq!(code(&user.in_region(&mesh, region)).await, "unauthenticated");
    }
    assert_eq!(code(&on_device(&mesh, "ann", "phone-1")).await, "ok");
}

/// Sends a request's head and waits for its authentication. The returned future sends the body, and
/// resolves to the response.
async fn withhold_body(user: &User, route: &str) -> impl Future<Output = String> + use<> {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let host = user.edge.trim_start_matches("http://");
    let mut stream = net::Net::connect(&net::OsNet, host.parse().unwrap()).await.unwrap();
    let head = format!(
        "{route} HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {}\r\n\
         expect: 100-continue\r\ncontent-length: 2\r\nconnection: close\r\n\r\n",
        user.token
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; CONTINUE.len()];
    stream.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim[..], CONTINUE);
    async move {
        stream.write_all(b"{}").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}

async fn a_slow_body_does_not_outlast_its_token(mesh: &Mesh) {
    let root = User::with_roles(mesh, "demo", "root", &["tenant_admin", "moderator"]);
    assert_eq!(code(&root).await, "ok");
    let cases = [
        (signed_now(mesh, "dan", 0, 600), "unauthenticated"),
        (signed_now(mesh, "eve", 0, 600), "forbidden"),
        (signed_now(mesh, "fay", 0, 6), "token_expired"),
    ];
    let mut requests = Vec::new();
    for (user, expected) in &cases {
        for route in ["PATCH /v1/users/me", "POST /v1/takeouts"] {
            requests.push((user, *expected, withhold_body(user, route).await));
        }
    }
    root.request_ok("PUT", "/v1/moderation/suspensions/eve", json!({"reason": "spam"})).await;
    root.request_ok("POST", "/v1/users/dan/sign-out", Value::Null).await;
    for (user, expected, finish) in requests {
        eventually("a rejection", || async { (code(user).await == expected).then_some(()) }).await;
        let response = finish.await;
        assert!(response.contains(&format!(r#""code":"{expected}""#)), "{response}");
    }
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
    let postdated = signed_now(mesh, "cid", 50_000, 600);
    assert_eq!(code(&postdated).await, "ok");
    let before = signed_now(mesh, "cid", 0, 600);
    let response =
        http::post(&before.edge, "/v1/users/me/sign-out", &before.token, json!({})).await;
    assert_eq!(response.status, 204);
    assert_eq!(code(&signed_now(mesh, "cid", 0, 600)).await, "ok");
    assert_eq!(code(&before).await, "unauthenticated");
    assert_eq!(code(&postdated).await, "unauthenticated");
}

/// Returns the revoked tokens: one that only a single edge had seen, and one that none had.
async fn a_sign_out_holds_although_the_issuers_clock_is_ahead(mesh: &Mesh) -> [User; 2] {
    let regions = mesh.regions();
    let [seen, unseen] = ["gil", "hal"].map(|name| signed_now(mesh, name, 30_000, 600));
    assert_eq!(code(&seen.in_region(mesh, &regions[1])).await, "ok");
    for name in ["gil", "hal"] {
        let user = signed_now(mesh, name, 0, 600);
        user.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    }
    let fresh = signed_now(mesh, "gil", 30_000, 600);
    for region in &regions {
        for (user, expected) in
            [(&fresh, "ok"), (&seen, "unauthenticated"), (&unseen, "unauthenticated")]
        {
            assert_eq!(code(&user.in_region(mesh, region)).await, expected, "{region}");
        }
    }
    [seen, unseen]
}
