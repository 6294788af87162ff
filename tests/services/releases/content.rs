//! Writes one of every kind of stored data. The constants are in the archives of earlier releases,
//! so they must not change.

use std::fs;
use std::path::Path;

use hearth_stories::e2ee::Online;
use hearth_stories::erasure::{self, Scenario};
use hearth_stories::mesh::{Mesh, small_world, with_cold_history};
use hearth_stories::user::moderation::{REPORTS, RULES};
use hearth_stories::user::{User, text};
use serde_json::{Value, json};

use super::{Expected, Read, admin, copy_contents};

pub(super) const FILE: &str = "a file in the encrypted zone";
pub(super) const RARE_WORD: &str = "lighthouse";
pub(super) const ERASED: &str = "eve";
pub(super) const SUSPENDED: &str = "mallory";
pub(super) const DEVICE_OWNER: &str = "dora";
pub(super) const SECRET: &str = "end to end";
/// A full bucket, which moves to cold history, and the newest page.
const OLD_MESSAGES: usize = 2_048 + 200;

pub(super) fn login() -> Value {
    json!({"username": "ann", "password": "seven lamps in the harbour", "device_id": "laptop"})
}

/// The zone `global` has cold history. The zone `eu` is encrypted, and its tenant has accounts.
fn world() -> String {
    with_cold_history(&small_world())
        .replace("name = \"eu\"\n", "name = \"eu\"\nencryption = \"on\"\n")
        .replace("name = \"demo-eu\"\n", "name = \"demo-eu\"\naccounts = true\n")
}

/// Fills `dir` with `data`, `backups`, `device` and `expected.json`. The mesh is killed rather than
/// stopped, so that the next start also reads its journals and logs.
pub(super) async fn write(dir: &Path) {
    let mut mesh = Mesh::in_world(&world());
    let (keeper, mut expected) = (admin(&mesh, "demo"), Expected::default());
    let mut paths = Box::pin(write_old_history(&mesh, &keeper)).await;
    paths.extend(Box::pin(write_conversations(&mesh, &keeper, &mut expected)).await);
    paths.extend(Box::pin(write_settings(&keeper, &expected.group)).await);
    let sealed_paths = Box::pin(write_encrypted_zone(&mesh, &mut expected)).await;

    let device = Online::new(&mesh, DEVICE_OWNER).await;
    let id = device.group(&[]).await;
    device.send(id, SECRET).await;
    expected.mls_group = id.to_string();
    copy_contents(device.close().await.dir(), &dir.join("device"));

    for (tenant, paths) in [("demo", paths), ("demo-eu", sealed_paths)] {
        let reader = admin(&mesh, tenant);
        for path in paths {
            let response = reader.get(&path).await;
            expected.reads.push(Read { tenant: tenant.into(), path, response });
        }
    }
    fs::write(dir.join("expected.json"), serde_json::to_vec(&expected).unwrap()).unwrap();
    mesh.kill_9();
    // This copy precedes the backup, so it does not name a destination outside the archive.
    copy_contents(mesh.dir(), &dir.join("data"));
    mesh.run_ok(&["backup", "create", "--to", &format!("file://{}/backups", dir.display())]);
}

/// Writes cold history and an attested erasure. Like the functions below, it returns the paths that
/// read them.
async fn write_old_history(mesh: &Mesh, keeper: &User) -> Vec<String> {
    let (group, mut socket) = (keeper.group(&[ERASED]).await, keeper.connect().await);
    User::new(mesh, "eu-west", "demo", ERASED).send(&group, "erased").await;
    for n in 0..OLD_MESSAGES {
        socket.send_message(&group, &n.to_string(), "old").await.unwrap();
        socket.next_of("message.ack").await;
    }
    let erasure = erasure::request(keeper, json!({"user_id": ERASED})).await;
    erasure::until_state(keeper, &erasure, "hidden").await;
    mesh.purge("global");
    erasure::until_state(keeper, &erasure, "purged").await;
    assert!(mesh.dir().join("eu-west/services/history").exists());
    vec![
        format!("/v1/conversations/{group}/messages?after=0&limit=5"),
        format!("/v1/conversations/{group}/messages?after=2045&limit=5"),
        format!("/v1/erasures/{}", text(&erasure["erasure_id"])),
    ]
}

async fn write_conversations(mesh: &Mesh, keeper: &User, expected: &mut Expected) -> Vec<String> {
    let token = mesh.run_ok(&["token", "--user", erasure::USER, "--device", erasure::DEVICE]);
    let user = User::with_token(keeper.edge.clone(), token.trim().to_owned());
    let conversations = Scenario::plant(user, keeper.clone()).await.conversations;

    let group = keeper.create_group(json!({"name": "open", "join_policy": "open"})).await;
    keeper.send(&group, RARE_WORD).await;
    mesh.run_ok(&["conversation", "move", &group, "--to", "us-east"]);
    expected.messages = keeper.send(&group, "deleted").await;
    keeper.unsend(&group, expected.messages).await;
    keeper.until_deleted(&group, expected.messages).await;
    keeper.expect_hits(RARE_WORD, &[RARE_WORD]).await;
    expected.group = group;

    let first = &conversations[0];
    let mut paths = vec![
        format!("/v1/conversations/{first}/threads"),
        format!("/v1/conversations/{first}/receipts"),
        format!("/v1/users/{}", erasure::USER),
    ];
    for id in conversations.iter().chain([&expected.group]) {
        paths.push(format!("/v1/groups/{id}"));
        paths.push(format!("/v1/conversations/{id}/messages"));
        paths.push(format!("/v1/conversations/{id}/changes?after_ver=0"));
    }
    let hooks = format!("/v1/conversations/{}/hooks", expected.group);
    let hook = keeper.request_ok("POST", &hooks, json!({"name": "CI"})).await;
    expected.hook = text(&hook["url"]).strip_prefix(&keeper.edge).unwrap().to_owned();
    paths.push(hooks);
    paths.extend(["/v1/inbox", "/v1/mentions", "/v1/threads", "/v1/groups"].map(String::from));
    paths
}

async fn write_settings(keeper: &User, group: &str) -> Vec<String> {
    let rule =
        json!({"name": "scams", "action": "flag", "when": {"kind": "words", "words": ["scam"]}});
    let subscription =
        json!({"url": "http://127.0.0.1:9/", "events": ["reaction"], "conversation_id": group});
    let mut paths = Vec::new();
    for (method, path, body) in [
        ("PATCH", "/v1/users/me", json!({"display_name": "Keeper"})),
        ("PUT", RULES, json!({"rules": [rule]})),
        ("PUT", "/v1/retention", json!({"keep_s": 100 * 365 * 86_400_u64})),
        ("POST", "/v1/bots", json!({"name": "Echo"})),
        ("POST", "/v1/subscriptions", subscription),
    ] {
        keeper.request_ok(method, path, body).await;
        paths.push(path.to_owned());
    }
    let suspensions = "/v1/moderation/suspensions";
    keeper
        .request_ok("PUT", &format!("{suspensions}/{SUSPENDED}"), json!({"reason": "spam"}))
        .await;
    keeper.request_ok("PUT", "/v1/blocks/stranger", Value::Null).await;
    let hold = json!({"name": "Case 7", "conversation_ids": [group]});
    let hold = keeper.start_job("legal_hold", hold).await;
    keeper.until_job(&hold, "active").await;
    paths.extend([&hold, suspensions, "/v1/blocks", REPORTS].map(String::from));
    paths
}

async fn write_encrypted_zone(mesh: &Mesh, expected: &mut Expected) -> Vec<String> {
    let keeper = admin(mesh, "demo-eu");
    let (group, file) = (keeper.group(&[]).await, keeper.upload(FILE.as_bytes()).await);
    keeper.post(&group, "at rest", &[&file]).await;
    let mut account = login();
    account.as_object_mut().unwrap().remove("device_id");
    account["code"] = keeper.request_ok("POST", "/v1/invitations", json!({})).await["code"].take();
    keeper.request_ok("POST", "/v1/accounts", account).await;
    let paths = [format!("/v1/conversations/{group}/messages"), format!("/v1/media/{file}")];
    expected.media_id = file;
    [&paths[..], &["/v1/accounts".to_owned()]].concat()
}
