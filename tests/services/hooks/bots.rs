//! Tests of bots, which are users whose tokens the mesh itself signs.

#[path = "../../../crates/client/examples/bot.rs"]
#[allow(dead_code, reason = "its `main` only reads the environment")]
mod example;

use std::path::Path;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};
use tokio::process::Command;

use super::receiver::Receiver;
use super::{User, text};

/// Creates a bot, and returns its id and a client for it.
pub(super) async fn bot(admin: &User) -> (String, User) {
    let created = admin.request_ok("POST", "/v1/bots", json!({"name": "Echo"})).await;
    (text(&created["user_id"]), User { edge: admin.edge.clone(), token: text(&created["token"]) })
}

pub(super) async fn a_bot_works_at_every_edge_until_it_is_deleted(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let ann = User::new(mesh, "demo", "ann", &["moderator"]);
    let dev =
        ann.request_ok("POST", "/v1/dev/token", json!({"user": "root", "roles": ["tenant_admin"]}));
    let admin = User { token: text(&dev.await["token"]), ..ann.clone() };
    let (id, bot) = bot(&admin).await;
    let resource = format!("/v1/bots/{id}");
    for (method, path) in [("POST", "/v1/bots"), ("GET", "/v1/bots"), ("DELETE", &resource)] {
        for user in [&ann, &bot] {
            assert_eq!(user.request(method, path, Value::Null).await.code(), "forbidden");
        }
    }
    let foreign = User::new(mesh, "demo-eu", "root", &["tenant_admin"]);
    assert_eq!(foreign.request("DELETE", &resource, Value::Null).await.status, 404);
    assert_eq!(admin.request("DELETE", "/v1/bots/ann", Value::Null).await.status, 404);

    let group = ann.group(&[&id]).await;
    let at_each_edge: Vec<User> = mesh.regions().iter().map(|it| bot.in_region(mesh, it)).collect();
    for bot in &at_each_edge {
        bot.send(&group, "beep").await;
    }
    assert_eq!(ann.history(&group, 4).await[2]["bot"], true);
    let profile = ann.get(&format!("/v1/users/{id}")).await;
    assert_eq!(json!([profile["bot"], profile["display_name"]]), json!([true, "Echo"]));
    assert_eq!(bot.get("/v1/limits").await["sends_per_second"], 50);
    assert_eq!(admin.get("/v1/bots").await["bots"][0]["user_id"], id);

    let subscriber = receiver.subscribe(&bot, Some(&group)).await;
    subscriber.until_state(&admin, "active").await;
    let mut session = Socket::session(&mesh.edge("ap-south"), &bot.token).await;
    admin.request_ok("DELETE", &resource, Value::Null).await;
    assert!(session.until_closed().await.is_some());
    for bot in &at_each_edge {
        let status = || async { bot.request("GET", "/v1/inbox", Value::Null).await.status };
        eventually("a refusal", || async { (status().await == 401).then_some(()) }).await;
    }
    assert_eq!(subscriber.state(&admin).await, None);
    assert_eq!(admin.get("/v1/bots").await["bots"], json!([]));
}

pub(super) async fn the_example_bot_of_each_sdk_replies(mesh: &Mesh) {
    let admin = User::new(mesh, "demo", "root", &["tenant_admin"]);
    let (id, User { edge, token }) = bot(&admin).await;
    let running = tokio::spawn(example::run(edge, token));
    wait_for_echo(&admin, &id).await;
    running.abort();

    // Tests run with the crate's directory as the working directory.
    let sdk = Path::new("../sdk/typescript");
    let (id, User { edge, token }) = bot(&admin).await;
    let mut node = Command::new("node");
    node.arg(sdk.join("examples/bot.js")).env("EDGE", edge).env("TOKEN", token);
    let _running = node.kill_on_drop(true).spawn().unwrap();
    wait_for_echo(&admin, &id).await;
}

/// Sends messages until the bot has connected and replies.
async fn wait_for_echo(user: &User, bot: &str) {
    let group = user.group(&[bot]).await;
    let reply = eventually("an echo", || async {
        user.send(&group, "!echo hello").await;
        user.history(&group, 1).await.into_iter().find(|message| message["sender"] == bot)
    });
    assert_eq!(reply.await["body"], "hello");
}
