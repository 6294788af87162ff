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
async fn bot(admin: &User) -> (String, User) {
    let made = admin.must("POST", "/v1/bots", json!({"name": "Echo"})).await;
    (text(&made["user_id"]), User { edge: admin.edge.clone(), token: text(&made["token"]) })
}

pub(super) async fn a_bot_works_at_every_edge_until_it_is_deleted(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let ann = User::new(mesh, "demo", "ann", &["moderator"]);
    let dev = ann.must("POST", "/v1/dev/token", json!({"user": "root", "roles": ["tenant_admin"]}));
    let admin = User { token: text(&dev.await["token"]), ..ann.clone() };
    let (id, bot) = bot(&admin).await;
    let resource = format!("/v1/bots/{id}");
    for (method, path) in [("POST", "/v1/bots"), ("GET", "/v1/bots"), ("DELETE", &resource)] {
        for user in [&ann, &bot] {
            assert_eq!(user.ask(method, path, Value::Null).await.code(), "forbidden");
        }
    }
    let foreign = User::new(mesh, "demo-eu", "root", &["tenant_admin"]);
    assert_eq!(foreign.ask("DELETE", &resource, Value::Null).await.status, 404);
    assert_eq!(admin.ask("DELETE", "/v1/bots/ann", Value::Null).await.status, 404);

    let group = ann.group(&[&id]).await;
    let everywhere: Vec<User> = mesh.regions().iter().map(|it| bot.at(mesh, it)).collect();
    for bot in &everywhere {
        bot.say(&group, "beep").await;
    }
    assert_eq!(ann.history(&group, 4).await[2]["bot"], true);
    let profile = ann.get(&format!("/v1/users/{id}")).await;
    assert_eq!(json!([profile["bot"], profile["display_name"]]), json!([true, "Echo"]));
    assert_eq!(bot.get("/v1/limits").await["sends_per_second"], 50);
    assert_eq!(admin.get("/v1/bots").await["bots"][0]["user_id"], id);

    let subscriber = receiver.subscribe(&bot, Some(&group)).await;
    subscriber.until_state(&admin, "active").await;
    let mut session = Socket::session(&mesh.edge("ap-south"), &bot.token).await;
    admin.must("DELETE", &resource, Value::Null).await;
    assert!(session.until_closed().await.is_some());
    for bot in &everywhere {
        let status = || async { bot.ask("GET", "/v1/inbox", Value::Null).await.status };
        eventually("a refusal", || async { (status().await == 401).then_some(()) }).await;
    }
    assert_eq!(subscriber.state(&admin).await, None);
    assert_eq!(admin.get("/v1/bots").await["bots"], json!([]));
}

pub(super) async fn the_example_bot_of_each_sdk_replies(mesh: &Mesh) {
    let admin = User::new(mesh, "demo", "root", &["tenant_admin"]);
    let (id, User { edge, token }) = bot(&admin).await;
    let running = tokio::spawn(example::run(edge, token));
    is_answered(&admin, &id).await;
    running.abort();

    // Tests run with the crate's directory as the working directory.
    let sdk = Path::new("../sdk/typescript");
    let (id, User { edge, token }) = bot(&admin).await;
    let mut node = Command::new("node");
    node.arg(sdk.join("examples/bot.js")).env("EDGE", edge).env("TOKEN", token);
    let _running = node.kill_on_drop(true).spawn().unwrap();
    is_answered(&admin, &id).await;
}

/// Sends messages until the bot has connected and replies.
async fn is_answered(user: &User, bot: &str) {
    let group = user.group(&[bot]).await;
    let answer = eventually("an echo", || async {
        user.say(&group, "!echo hello").await;
        user.history(&group, 1).await.into_iter().find(|message| message["sender"] == bot)
    });
    assert_eq!(answer.await["body"], "hello");
}
