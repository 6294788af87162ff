//! Attacks on the services by authenticated users, at full speed.

use hearth_stories::media::{announcement, fetch, filler};
use hearth_stories::mesh::Mesh;
use hearth_stories::stub::Stub;
use hearth_stories::user::User;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::crowd::LegitimateUsers;
use super::{SERIAL, flood_requests, run_attack, start_target};
use crate::{group, text};

const UPLOAD_BYTES: usize = 4 << 20;

fn attacker(mesh: &Mesh, name: &str) -> User {
    User::new(mesh, &mesh.regions()[0], "demo", name)
}

/// Uploads files without a pause. Once announcements are rejected, it repeats the last upload.
async fn flood_uploads(user: User) {
    let (content, mut url) = (filler(UPLOAD_BYTES), None);
    loop {
        let created = user.request("POST", "/v1/media", announcement(UPLOAD_BYTES)).await;
        if created.status == 201 {
            url = Some(created.body["upload"]["url"].clone());
        }
        if let Some(url) = &url {
            fetch("PUT", url, &[], &content).await;
        }
    }
}

/// Sends messages with many distinct words for each prefix, and returns a search for them all.
async fn expensive_search(user: &User) -> String {
    let prefixes: Vec<_> = ('a'..='p').map(|letter| format!("x{letter}")).collect();
    let conversation = group(&user.edge, &user.token, "words", &[]).await;
    for n in 0..50 {
        let words = (0..1_000).map(|k| format!("{}{n}w{k}", prefixes[k % prefixes.len()]));
        let body = words.collect::<Vec<_>>().join(" ");
        let id = n.to_string();
        let message = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
        user.request_ok("POST", "/v1/messages", message).await;
    }
    format!("/v1/search?limit=100&q={}*", prefixes.join("*+"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_on_the_services() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;

    let (server, mut testers) = (Stub::silent().await, Vec::new());
    for n in 0..8 {
        let user = attacker(&mesh, &format!("tester-{n}"));
        let id = group(&edge, &user.token, "hooked", &[]).await;
        let request =
            json!({"url": server.url("/"), "events": ["reaction"], "conversation_id": id});
        let created = user.request_ok("POST", "/v1/subscriptions", request).await;
        testers
            .push((user, format!("/v1/subscriptions/{}/test", text(&created["subscription_id"]))));
    }
    run_attack(&mesh, &mut users, "subscription tests that hang", async || {
        let mut calls = JoinSet::new();
        for (user, path) in testers.iter().cycle().take(8 * 64) {
            calls.spawn(flood_requests(user, "POST", path, &Value::Null));
        }
        calls
    })
    .await;

    let searcher = attacker(&mesh, "searcher");
    let path = expensive_search(&searcher).await;
    run_attack(&mesh, &mut users, "searches with 16 prefixes", async || {
        (0..32).map(|_| flood_requests(&searcher, "GET", &path, &Value::Null)).collect()
    })
    .await;

    let uploaders: Vec<_> = (0..8).map(|_| attacker(&mesh, "uploader")).collect();
    run_attack(&mesh, &mut users, "uploads", async || {
        uploaders.into_iter().map(flood_uploads).collect()
    })
    .await;
    users.assert_unharmed().await;
}
