//! Attacks on built-in accounts, whose password hashes are expensive by design.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::crowd::LegitimateUsers;
use super::{SERIAL, repeat, run_attack, source, start_target_with};
use crate::raw::{Raw, head};

const ADDRESSES: usize = 200;
const PASSWORD: &str = "seven lamps in the harbour";
/// The address of the account's owner, which no attacker shares.
const OWNER_ADDRESS: [u8; 4] = [127, 0, 100, 2];

/// Returns the request body for a random number.
type Guess = fn(u32) -> Value;

async fn post(from: [u8; 4], edge: &str, path: &str, body: &Value) -> Option<u16> {
    let body = body.to_string();
    let request = head("POST", path, "", &format!("content-length: {}\r\n", body.len())) + &body;
    Raw::request(from, edge, &request).await.map(|(_, status, _)| status)
}

async fn guess(from: [u8; 4], edge: String, path: &str, body: Guess) {
    repeat(|| async {
        let status = post(from, &edge, path, &body(rand::random())).await?;
        assert!(status >= 400, "{path} accepted a guess");
        Some(())
    })
    .await;
}

fn login(username: &str, password: &str) -> Value {
    json!({"username": username, "password": password, "device_id": "laptop"})
}

async fn register_owner(mesh: &Mesh, edge: &str) {
    let token = mesh.token_with_roles("demo", "admin", &["tenant_admin"]);
    let admin = User::with_token(edge.to_owned(), token);
    let code = admin.request_ok("POST", "/v1/invitations", json!({})).await["code"].take();
    let account = json!({"code": code, "username": "owner", "password": PASSWORD});
    admin.request_ok("POST", "/v1/accounts", account).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_on_logins() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target_with("accounts = true\n");
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    register_owner(&mesh, &edge).await;
    let log_in = async || post(OWNER_ADDRESS, &edge, "/v1/login", &login("owner", PASSWORD)).await;
    assert_eq!(log_in().await, Some(200));
    let attacks: [(&str, &str, Guess); 3] = [
        ("passwords of one account", "/v1/login", |n| login("owner", &format!("{PASSWORD} {n}"))),
        ("usernames", "/v1/login", |n| login(&format!("user{n}"), PASSWORD)),
        (
            "invitations",
            "/v1/accounts",
            |n| json!({"code": format!("{n:032}"), "username": format!("user{n}"), "password": PASSWORD}),
        ),
    ];
    for (subnet, (label, path, body)) in (10..).zip(attacks) {
        run_attack(
            &mesh,
            &mut users,
            &format!("guessed {label}, from 200 addresses"),
            async || {
                let attackers = (0..ADDRESSES)
                    .map(|n| guess(source(subnet, n), edge.clone(), path, body))
                    .collect();
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                assert_eq!(log_in().await, Some(200), "the owner is locked out");
                attackers
            },
        )
        .await;
    }
    users.assert_unharmed().await;
}
