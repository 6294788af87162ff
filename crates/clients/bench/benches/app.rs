//! Benchmarks of the API for an application's backend. Each alternates between its subject and its
//! control, so that both see the same machine.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::http::Plain;
use futures_util::stream::{self, StreamExt as _};
use hearth_stories::app::{issuer, token};
use hearth_stories::check::Checker;
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::user::User;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::{machine, median};

const WARM_UP_ROUNDS: usize = 10;
const BODY: &str = "a message of ordinary length";
const CREATIONS_IN_FLIGHT: usize = 32;
/// The number of creations that are timed in each mesh.
const CREATIONS_TIMED: usize = 200;

/// `acting-send [ROUNDS]`. The target is a ratio of at most 1.1.
pub(crate) fn acting_send(args: &[String]) {
    let rounds = count(args, 2_000);
    println!("acting-send: HTTP send to ack, median of {rounds} rounds; {}", machine());
    let mesh = start("one-region", "", &[]);
    Runtime::new().unwrap().block_on(Box::pin(async {
        let users = [user(&mesh, "demo", "app:").acting_as("ann"), user(&mesh, "demo", "ann")];
        let group = users[1].group(&[]).await;
        let http = Plain::new(Arc::new(net::OsNet));
        let send = async |side: usize, id: String| {
            post(&http, &users[side], "/v1/messages", message(&group, &id)).await
        };
        compare("Hearth-User", "own token", rounds, send).await;
    }));
}

/// `send-check [ROUNDS] [wan]`. The target is at most 2 ms more. With `wan`, each of three regions
/// sends to a home in the first one over emulated distances.
pub(crate) fn send_check(args: &[String]) {
    let rounds = count(args, 2_000);
    println!("send-check: send to ack, median of {rounds} rounds; {}", machine());
    let runtime = Runtime::new().unwrap();
    let checker = runtime.block_on(Checker::start());
    let mesh = if args.get(1).is_some_and(|it| it == "wan") {
        start("three-regions", &checker.settings(), &["--wan"])
    } else {
        start("one-region", &checker.settings(), &[])
    };
    for region in mesh.regions() {
        runtime.block_on(Box::pin(measure_checks(&mesh, &checker, &region, rounds)));
    }
}

async fn measure_checks(mesh: &Mesh, checker: &Checker, region: &str, rounds: usize) {
    let users = ["demo", "control"].map(|tenant| user(mesh, tenant, "ann"));
    let groups = [users[0].group(&[]).await, users[1].group(&[]).await];
    let users = users.map(|user| user.in_region(mesh, region));
    let http = Plain::new(Arc::new(net::OsNet));
    let send = async |side: usize, id: String| {
        post(&http, &users[side], "/v1/messages", message(&groups[side], &id)).await
    };
    compare(&format!("{region}, HTTP: check"), "none", rounds, send).await;
    let mut sockets = [users[0].connect().await, users[1].connect().await];
    let send = async |side: usize, id: String| {
        sockets[side].send_message(&groups[side], &format!("w{id}"), BODY).await.unwrap();
        // This also discards the deliveries.
        loop {
            let frame = sockets[side].next_where("a frame", |_| true).await;
            assert_ne!(frame["type"], "error", "{frame}");
            if frame["type"] == "message.ack" {
                break;
            }
        }
    };
    compare(&format!("{region}, WebSocket: check"), "none", rounds, send).await;
    assert_eq!(groups.map(|it| checker.seen(&it).len()), [2 * (WARM_UP_ROUNDS + rounds), 0]);
}

/// `external-id [N]`. The target is a ratio of 1. Each group has a buyer and a seller.
pub(crate) fn external_id(args: &[String]) {
    let groups = count(args, 100_000);
    println!("external-id: creation, median of {CREATIONS_TIMED}; {}", machine());
    Runtime::new().unwrap().block_on(Box::pin(async {
        let http = Plain::new(Arc::new(net::OsNet));
        let create = async |app: &User, id: String| {
            let members = [format!("buyer-{id}"), format!("seller-{id}")];
            post(
                &http,
                app,
                "/v1/groups",
                json!({"name": "order", "members": members, "external_id": id}),
            )
            .await;
        };
        let full = start("one-region", "", &[]);
        let (app, started) = (user(&full, "demo", "app:"), Instant::now());
        stream::iter(0..groups)
            .for_each_concurrent(CREATIONS_IN_FLIGHT, |n| create(&app, n.to_string()))
            .await;
        println!("  {groups} groups in {:.1} s", started.elapsed().as_secs_f64());
        until_idle(&full).await;
        let fresh = start("one-region", "", &[]);
        let apps = [app, user(&fresh, "demo", "app:")];
        let timed = async |side: usize, id: String| create(&apps[side], id).await;
        compare(&format!("after {groups}"), "fresh mesh", CREATIONS_TIMED, timed).await;
    }));
}

/// Waits up to five minutes for the inboxes and services to catch up with a bulk load.
async fn until_idle(mesh: &Mesh) {
    for _ in 0..300 {
        let before_s = crate::cpu_s(mesh.pid());
        tokio::time::sleep(Duration::from_secs(1)).await;
        if crate::cpu_s(mesh.pid()) - before_s < 0.2 {
            return;
        }
    }
    println!("  the mesh is still busy");
}

fn count(args: &[String], default: usize) -> usize {
    args.first().map_or(default, |count| count.parse().unwrap())
}

/// Starts a mesh with the tenant `demo`, which has `settings`, and its copy `control`.
fn start(world: &str, settings: &str, args: &[&str]) -> Mesh {
    let mut world: toml::Table = load_world(world).parse().unwrap();
    let mut demo = world["tenant"][0].as_table().unwrap().clone();
    demo.insert("app_requests_per_second".into(), 65_535.into());
    let mut control = demo.clone();
    control["name"] = "control".into();
    demo.extend(settings.parse::<toml::Table>().unwrap());
    world["tenant"] = vec![demo, control].into();
    let dir = tempfile::tempdir().unwrap();
    let text = format!("{world}{}{}", issuer("demo"), issuer("control"));
    std::fs::write(dir.path().join("world.toml"), text).unwrap();
    Mesh::up_on_with(dir, args)
}

fn user(mesh: &Mesh, tenant: &str, name: &str) -> User {
    User::with_token(mesh.edge(&mesh.regions()[0]), token(tenant, name))
}

fn message(group: &str, id: &str) -> Value {
    json!({"conversation_id": group, "client_msg_id": id, "body": BODY})
}

/// Sends a request that must create something, on a pooled connection.
async fn post(http: &Plain, user: &User, path: &str, body: Value) {
    let mut request = http::Request::post(format!("{}{path}", user.edge))
        .header("authorization", format!("Bearer {}", user.token));
    if let Some(id) = &user.acting_user {
        request = request.header("hearth-user", id);
    }
    let request = request.body(Bytes::from(body.to_string())).unwrap();
    let (head, body) = http.send(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    assert_eq!(head.status, 201, "{body:?}");
}

/// Times `run` for the subject (side 0) and the control (side 1), each time with a new id.
async fn compare(
    subject: &str,
    control: &str,
    rounds: usize,
    mut run: impl AsyncFnMut(usize, String),
) {
    let mut times_ms = [Vec::new(), Vec::new()];
    for round in 0..WARM_UP_ROUNDS + rounds {
        for (side, times_ms) in times_ms.iter_mut().enumerate() {
            // Without a pause, the pacing of commits and the previous request's work hide a difference.
            tokio::time::sleep(Duration::from_millis(5)).await;
            let started = Instant::now();
            run(side, format!("{side}-{round}")).await;
            times_ms.push(started.elapsed().as_secs_f64() * 1e3);
        }
    }
    let [ms, control_ms] = times_ms.map(|mut all| median(all.split_off(WARM_UP_ROUNDS)));
    let (added, ratio) = (ms - control_ms, ms / control_ms);
    println!("  {subject} {ms:.2} ms, {control} {control_ms:.2} ms ({added:+.2} ms, {ratio:.2}x)");
}
