//! Benchmarks push notifications to offline members against a plain HTTP/2 client. Both send to the
//! same receiver over TLS.
//!
//! Hearth's result covers the whole process, including lookups, badge counts and committing the
//! notification budget. `HEARTH_BENCH_USERS` sets the number of users.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use hearth_stories::{eventually, http};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;

use crate::{cpu_s, machine, own_cpu_s, people, tls};

const ROUNDS: u64 = 3;
const CONCURRENCY: usize = 32;
/// The control's request body, which has the same length as Hearth's.
const BODY: [u8; 440] = [b'x'; 440];

/// Pushes per second, and pushes per CPU second of the sender.
type Rates = [f64; 2];

pub(crate) fn run() {
    let users = std::env::var("HEARTH_BENCH_USERS").map_or(3_000, |it| it.parse().unwrap());
    let Some(receivers) = Receivers::start(&[]) else { return };
    let services = receivers.file("services.toml");
    std::fs::write(&services, format!("[push]\ngrace_ms = 0\n{}", receivers.services("/sink")))
        .unwrap();
    let mesh = Mesh::for_load_with("one-region", &["--services", services.to_str().unwrap()]);
    let (edge, sender) = (mesh.edge(&mesh.regions()[0]), people::token(mesh.dir(), "sender"));
    let names: Vec<_> = (0..users).map(|n| format!("user{n}")).collect();
    let groups: Vec<_> =
        names.chunks(50).map(|chunk| people::group(&edge, &sender, chunk)).collect();
    let register = async |name: &String| {
        let (token, body) =
            (people::token(mesh.dir(), name), json!({"provider": "fcm", "token": name}));
        let put =
            http::request("PUT", &edge, "/v1/devices/phone/push", Some(&token), body.to_string());
        assert_eq!(put.await.unwrap().status, 204);
    };
    // Returns the seconds from the first push to the last, which excludes the wait for the first
    // tick.
    let round = async |round: u64| {
        let send = async |group: &String| {
            let body = json!({"conversation_id": group, "client_msg_id": format!("m{round}"), "body": "hi"});
            assert_eq!(http::post(&edge, "/v1/messages", &sender, body).await.status, 201);
        };
        let sends = stream::iter(&groups).for_each_concurrent(CONCURRENCY, &send);
        let ((), started_at) = tokio::join!(sends, wait_for_pushes(&receivers, round * users + 1));
        (wait_for_pushes(&receivers, (round + 1) * users).await - started_at).as_secs_f64()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(stream::iter(&names).for_each_concurrent(CONCURRENCY, &register));
    // A warm-up round fills the caches and opens the connections.
    runtime.block_on(round(0));
    let pid = mesh.pid();
    let before_s = cpu_s(pid);
    let wall_s: f64 = (1..=ROUNDS).map(|n| runtime.block_on(round(n))).sum();
    let hearth: Rates = [wall_s, cpu_s(pid) - before_s].map(|s| (ROUNDS * users) as f64 / s);
    let bare = runtime.block_on(control(receivers.url(), 10 * users));
    println!("push: {users} offline users in groups of 50, by FCM ({})", machine());
    for (n, unit) in ["pushes/s", "pushes/CPU s"].into_iter().enumerate() {
        println!(
            "  {unit}: hearth {:.0}, plain h2 {:.0}, ratio {:.3}",
            hearth[n],
            bare[n],
            hearth[n] / bare[n]
        );
    }
}

async fn wait_for_pushes(receivers: &Receivers, pushes: u64) -> Instant {
    eventually("the pushes", || async {
        (receivers.sink_count().await >= pushes).then(Instant::now)
    })
    .await
}

async fn control(url: &str, pushes: u64) -> Rates {
    let mut config = tls::client();
    Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    let tcp = tokio::net::TcpStream::connect(url.trim_start_matches("https://")).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    let tls =
        tokio_rustls::TlsConnector::from(config).connect("localhost".try_into().unwrap(), tcp);
    let io = TokioIo::new(tls.await.unwrap());
    let (client, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let (started_at, before_s) = (Instant::now(), own_cpu_s());
    let send = |_| async {
        let request = hyper::Request::post(format!("{url}/sink/bare"));
        let request = request.body(Full::new(Bytes::from_static(&BODY))).unwrap();
        client.clone().send_request(request).await.unwrap().into_body().collect().await.unwrap();
    };
    stream::iter(0..pushes).for_each_concurrent(256, send).await;
    [started_at.elapsed().as_secs_f64(), own_cpu_s() - before_s].map(|s| pushes as f64 / s)
}
