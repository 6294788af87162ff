//! Measures how much the erasure of a large account slows other users down, and how long it takes.
//! The control is the same load on the same mesh, before and after the erasure.
//!
//! Arguments: the number of conversations (1,000) and of messages in each (100).

use futures_util::{StreamExt as _, stream};
use hearth_stories::erasure::{group, request, show};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{HANG_TIMEOUT, eventually_within};
use serde_json::{Value, json};

use crate::rounds::{Clients, ROUND, mean_rate};
use crate::{cpu_s, median_of};

const SENDERS: usize = 64;
/// Long enough to include several compactions.
const CONTROL_ROUNDS: usize = 10;

pub(crate) fn run(args: &[String]) {
    let number = |index: usize, default| args.get(index).map_or(default, |it| it.parse().unwrap());
    let (conversations, messages): (usize, usize) = (number(0, 1_000), number(1, 100));
    println!(
        "erasure: {conversations} conversations of {messages} messages, {SENDERS} other senders, one region; {}",
        crate::machine()
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mesh = Mesh::for_load("one-region");
    let region = &mesh.regions()[0];
    let token = mesh.token_with_roles("demo", "admin", &["tenant_admin"]);
    let admin = User::with_token(mesh.edge(region), token);
    runtime.block_on(async {
        fill(&User::new(&mesh, region, "demo", "leaver"), conversations, messages).await;
        eventually_within(5 * HANG_TIMEOUT, "the search index", || async {
            let status = admin.request_ok("GET", "/v1/search/status", Value::Null).await;
            (status["current"] == true).then_some(())
        })
        .await;
    });
    let mut senders = Clients::senders(&runtime, mesh.dir(), &admin.edge, SENDERS);
    let mut round = || runtime.block_on(senders.round(ROUND, || cpu_s(mesh.pid())));

    let before: Vec<_> = (0..CONTROL_ROUNDS).map(|_| round()).collect();
    let mut erasure = runtime.block_on(request(&admin, json!({"user_id": "leaver"})));
    let mut during = Vec::new();
    while erasure["state"] == "pending" {
        during.push(round());
        erasure = runtime.block_on(show(&admin, &erasure));
    }
    let after: Vec<_> = (0..CONTROL_ROUNDS).map(|_| round()).collect();

    assert_eq!(erasure["counts"]["messages"], conversations * messages);
    let control = f64::midpoint(mean_rate(&before), mean_rate(&after));
    for (name, rounds) in [("before", &before), ("during", &during), ("after", &after)] {
        let (rate, p99_ms) = (mean_rate(rounds), median_of(rounds, |it| it.p99_ms));
        println!("  {name:<6} {rate:>7.0} acks/s ({:.2}x)  p99 {p99_ms:.2} ms", rate / control);
    }
    let [from, to] = ["requested_ms", "hidden_ms"].map(|field| erasure[field].as_f64().unwrap());
    println!("  hidden after {:.1} s", (to - from) / 1_000.0);
}

async fn fill(user: &User, conversations: usize, messages: usize) {
    let create = |_| group(user, json!({"name": "bench", "members": ["admin"]}));
    let groups: Vec<_> = stream::iter(0..conversations).map(create).buffered(16).collect().await;
    let mut socket = Socket::session(&user.edge, &user.token).await;
    for id in groups {
        let frame = |n: usize| {
            let payload = json!({"body": format!("message {n} of a user who is about to leave")});
            json!({"type": "message.send", "conversation_id": id, "client_msg_id": n.to_string(), "payload": payload})
        };
        socket.send_together((0..messages).map(frame).collect()).await.unwrap();
        for _ in 0..messages {
            // `next_of` would buffer the other frames.
            while socket.next_where("a frame", |_| true).await["type"] != "message.ack" {}
        }
    }
}
