//! The backend's keys, its reserved ids and its rate limit.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use auth::AppKey;
use futures_util::future::join_all;
use hearth_stories::mesh::{Mesh, hearth};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::user::{User, text};
use serde_json::Value::Null;
use serde_json::json;

use super::{app, user, world};

const ISSUER: &str = "https://shop.example";

#[tokio::test]
async fn a_generated_key_and_the_demo_key_sign_for_the_backend() {
    let keys = tempfile::tempdir().unwrap();
    let mut generate = Command::new(hearth());
    generate.args(["admin", "keys", "app", "--tenant", "other", "--issuer", ISSUER, "--out"]);
    let entry = String::from_utf8(generate.arg(keys.path()).output().unwrap().stdout).unwrap();
    let [pem, jwks] = ["app.pem", "app.jwks"].map(|name| keys.path().join(name));
    let read = || [&pem, &jwks].map(|path| fs::read_to_string(path).unwrap());
    let first = read();
    assert_eq!(fs::metadata(&pem).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(first[0].contains("\nMC4CAQAw"), "OpenSSL needs version 1 of PKCS #8");
    assert_eq!(generate.output().unwrap().stdout, entry.as_bytes());
    assert_eq!(read(), first);

    let key = AppKey::load(keys.path()).unwrap();
    fs::remove_file(&pem).unwrap();
    assert_eq!(generate.output().unwrap().status.code(), Some(1));
    assert!(!pem.exists(), "a new key would not match the key set");

    let world = world("one-region", "app_requests_per_second = 2") + &entry;
    let mesh = Mesh::in_world_with(&world, &["--dev-login"]);
    assert!(fs::exists(text(&mesh.ready["app"]["key_file"])).unwrap());
    let generated = key.issue(ISSUER, &wire::UserId::app(), 600, tasks::clock::unix_ms());
    for token in [generated, mesh.token("app:")] {
        let me = User::with_token(mesh.edge("eu-west"), token).get("/v1/users/me").await;
        assert_eq!(me["user_id"], "app:");
        assert_eq!(me["roles"], json!(["tenant_admin", "moderator"]));
    }
    Box::pin(no_client_can_use_the_prefix(&mesh)).await;
    Box::pin(all_users_of_a_backend_share_its_rate(&mesh)).await;
}

async fn no_client_can_use_the_prefix(mesh: &Mesh) {
    let ann = user(mesh, "ann");
    assert!(ann.get("/v1/config").await["features"].as_array().unwrap().contains(&json!("app")));
    assert_eq!(ann.code("POST", "/v1/dev/token", json!({"user": "app:"})).await, "bad_request");
    let message =
        json!({"conversation_id": ann.group(&[]).await, "client_msg_id": "1", "body": "hi"});
    for device in ["app:", "app:x"] {
        for (method, path, body) in [
            ("POST", "/v1/ws/token".to_owned(), json!({"device_id": device})),
            ("POST", format!("/v1/messages?device_id={device}"), message.clone()),
            ("GET", format!("/v1/poll?wait_ms=0&device_id={device}"), Null),
            ("GET", format!("/v1/events?device_id={device}"), Null),
            ("DELETE", format!("/v1/devices/{device}/push"), Null),
            ("DELETE", format!("/v1/devices/{device}"), Null),
        ] {
            assert_eq!(ann.code(method, &path, body).await, "unauthenticated", "{path}");
        }
        let address = text(&mesh.ready["regions"][0]["mqtt"]);
        let (_, connack) = Mqtt::open(&address, &Connect::new(5, device, &ann.token)).await;
        assert_eq!(connack.reason, 0x85, "client identifier not valid");
    }
}

async fn all_users_of_a_backend_share_its_rate(mesh: &Mesh) {
    let callers: Vec<User> = (0..40).map(|n| app(mesh).acting_as(&format!("u{n}"))).collect();
    let codes = join_all(callers.iter().map(|it| it.code("GET", "/v1/limits", Null))).await;
    assert!(codes.iter().any(|code| code == "rate_limited"), "{codes:?}");
    user(mesh, "u0").get("/v1/limits").await;
}
