//! Tests of streamed replies.

use std::sync::Arc;
use std::time::Instant;

use client::{Drafts, Http, Options, StreamedDraft, fixed, fixed_token};
use hearth_stories::check::Checker;
use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use hearth_stories::socket::Socket;
use hearth_stories::user::{User, text};
use serde_json::{Value, json};
use wire::client::MessageContent;

use super::{app, app_of, start, user, world};

fn signal(offset: usize, text: &str) -> Value {
    json!({"state": "start", "draft": {"client_msg_id": "r", "offset": offset, "text": text}})
}

fn frame(group: &str, payload: &Value) -> Value {
    json!({"type": "typing.send", "conversation_id": group, "payload": payload})
}

async fn post(sender: &User, group: &str, signal: Value) -> String {
    sender.code("POST", &format!("/v1/conversations/{group}/typing"), signal).await
}

/// Creates a bot and a group with it and ann. Returns them, and ann's session in the last region.
async fn prepare(mesh: &Mesh) -> (User, String, Socket) {
    let app = app(mesh);
    let created = app.request_ok("POST", "/v1/bots", json!({"name": "Echo"})).await;
    let group = app.group(&["ann", &text(&created["user_id"])]).await;
    let ann = user(mesh, "ann").in_region(mesh, mesh.regions().last().unwrap());
    let mut reader = ann.connect().await;
    until_live(&app, &group, &mut reader).await;
    (User::with_token(app.edge, text(&created["token"])), group, reader)
}

/// Sends drafts until one arrives, because a reader gets none while its edge subscribes.
async fn until_live(app: &User, group: &str, reader: &mut Socket) {
    let marker = rand::random::<u64>().to_string();
    let probes = eventually("a draft", || async {
        post(app, group, signal(0, &marker)).await;
        None::<()>
    });
    tokio::select! {
        () = probes => {}
        _ = reader.next_where("a draft", |it| it["payload"]["draft"]["text"] == marker) => {}
    }
}

async fn next_of_bot(reader: &mut Socket) -> Value {
    let is_bots = |it: &Value| it["type"] == "typing" && it["payload"]["user_id"] != "app:";
    reader.next_where("the bot's signal", is_bots).await["payload"].take()
}

async fn assert_unchanged_and_in_order(bot: &User, group: &str, reader: &mut Socket) {
    let mut signals: Vec<_> = (0..12).map(|n| signal(n * 4, " 😀\n")).collect();
    signals.push(json!({"state": "stop"}));
    let mut writer = bot.connect().await;
    writer.send_together(signals.iter().map(|it| frame(group, it)).collect()).await.unwrap();
    for sent in signals {
        let received = next_of_bot(reader).await;
        assert_eq!((&received["state"], &received["draft"]), (&sent["state"], &sent["draft"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_programs_that_may_post_stream_drafts_within_their_limits() {
    let mesh = start("one-region", "");
    let (bot, group, mut reader) = prepare(&mesh).await;
    assert_unchanged_and_in_order(&bot, &group, &mut reader).await;
    let (app, ann) = (app(&mesh), user(&mesh, "ann"));
    let without_bot = ann.group(&[]).await;
    let encrypted =
        app.create_group(json!({"name": "e", "members": ["ann"], "encryption": "mls"})).await;
    for (sender, group, code) in [
        (&ann, &group, "forbidden"),
        (&app.acting_as("ann"), &group, "forbidden"),
        (&app_of(&mesh, "other"), &group, "not_found"),
        (&bot, &without_bot, "not_a_member"),
        (&app, &encrypted, "unsupported"),
    ] {
        assert_eq!(post(sender, group, signal(0, "x")).await, code);
    }
    for (offset, bytes) in [(0, 16_385), (16_384, 1), (usize::MAX, 1)] {
        assert_eq!(post(&bot, &group, signal(offset, &"x".repeat(bytes))).await, "too_large");
    }
    let mut writer = bot.connect().await;
    for change in [json!({"post_policy": "admins"}), json!({"post_policy": "all", "frozen": true})]
    {
        app.request_ok("PATCH", &format!("/v1/groups/{group}"), change).await;
        writer.send(frame(&group, &signal(0, "x"))).await.unwrap();
        assert_eq!(writer.next_of("error").await["payload"]["code"], "forbidden");
        assert_eq!(post(&app, &group, signal(0, "never-stored")).await, "ok");
    }
    writer.send_together(vec![frame(&group, &signal(0, "x")); 200]).await.unwrap();
    writer.next_where("the rate limit", |it| it["payload"]["code"] == "rate_limited").await;
    assert!(mesh.regions_containing("never-stored").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn drafts_keep_their_order_across_regions_a_move_and_a_takeover() {
    let mesh = start("three-regions", "");
    let (bot, group, mut reader) = prepare(&mesh).await;
    let (app, cold) = (app(&mesh), app(&mesh).group(&[]).await);
    let [app, bot] = [app, bot].map(|it| it.in_region(&mesh, "us-east"));
    assert_unchanged_and_in_order(&bot, &group, &mut reader).await;
    for change in
        [&["region", "kill", "eu-west"][..], &["conversation", "move", &group, "--to", "ap-south"]]
    {
        mesh.run_ok(change);
        until_live(&app, &group, &mut reader).await;
        assert_unchanged_and_in_order(&bot, &group, &mut reader).await;
    }
    assert_eq!(post(&bot, &cold, signal(0, "x")).await, "not_a_member", "a draft loads its group");
}

/// Streams a reply through the SDK, and writes each chunk once the reader shows the previous ones.
async fn stream(app: &User, group: &str, reader: &mut Socket) -> client::Ack {
    let options = Options::new(
        Arc::new(net::OsNet),
        fixed(vec![app.edge.clone()]),
        fixed_token(app.token.clone()),
    );
    let (http, mut drafts) = (Http::new(&options), Drafts::default());
    let (chunks, mut receiver) = tokio::sync::mpsc::channel(1);
    let stream = futures_util::stream::poll_fn(|context| receiver.poll_recv(context));
    let reply = http.stream_reply(
        group.parse().unwrap(),
        "r".parse().unwrap(),
        MessageContent::default(),
        stream,
    );
    let write = async {
        let mut written = String::new();
        for chunk in ["It 😀", " ships", " today"] {
            chunks.send(chunk).await.unwrap();
            written.push_str(chunk);
            while !drafts.current(Instant::now()).map(StreamedDraft::text).eq([written.clone()]) {
                let typing = reader.next_of("typing").await["payload"].take();
                drafts.on_typing(&serde_json::from_value(typing).unwrap(), Instant::now());
            }
        }
        drop(chunks);
    };
    let (ack, ()) = tokio::join!(reply, write);
    let message = reader.next_of("message.new").await["payload"].to_string();
    drafts.on_message(&serde_json::from_str(&message).unwrap());
    assert_eq!(drafts.current(Instant::now()).count(), 0);

    let long = app.group(&[]).await;
    let sentences = futures_util::stream::iter(["日本語の長い返事です。"; 600]);
    let (id, content) = ("long".parse().unwrap(), MessageContent::default());
    Box::pin(http.stream_reply(long.parse().unwrap(), id, content, sentences)).await.unwrap();
    let parts = app.history(&long, 0).await;
    let lengths = parts.iter().map(|part| part["body"].as_str().unwrap().chars().count());
    assert_eq!(Vec::from_iter(lengths), [496 * 11, 104 * 11]);
    ack.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_reply_is_one_change_one_webhook_and_one_push() {
    let Some(pushes) = Receivers::start(&[]) else { return };
    let (webhooks, dir) = (Checker::start().await, tempfile::tempdir().unwrap());
    let services = pushes.file("services.toml");
    std::fs::write(&services, format!("[push]\ngrace_ms = 0\n{}", pushes.services(""))).unwrap();
    std::fs::write(dir.path().join("world.toml"), world("one-region", "")).unwrap();
    let mesh = Mesh::up_on_with(dir, &["--services", services.to_str().unwrap()]);
    let (app, ann, bob) = (app(&mesh), user(&mesh, "ann"), user(&mesh, "bob"));
    bob.register("phone", pushes.browser("bob")).await;
    let group = app.group(&["ann", "bob"]).await;
    bob.until_joined(&group).await;
    let events = ["message.new", "message.edited", "conversation.updated"];
    let subscription = json!({"url": webhooks.url, "events": events, "conversation_id": group});
    app.request_ok("POST", "/v1/subscriptions", subscription).await;
    let before = app.get(&format!("/v1/conversations/{group}/messages")).await["ver"].as_u64();

    let ack = Box::pin(stream(&app, &group, &mut ann.connect().await)).await;
    assert_eq!((ack.seq, ack.ver), (1, before.map(|ver| ver + 1)));
    // Anything that the drafts caused would precede the message.
    pushes.wait_for("bob", |push| push["payload"]["seq"] == 1).await;
    assert_eq!(pushes.sent_to("bob").len(), 1);
    let first =
        eventually("the webhook", || async { webhooks.seen(&group).into_iter().next() }).await;
    assert_eq!(first.json["payload"]["body"], "It 😀 ships today");
    assert_eq!(webhooks.seen(&group).len(), 1);
}
