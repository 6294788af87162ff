//! Measures the overhead that the services add to the message path, by running the same load on a
//! mesh with all services and on a mesh with none. Every message is indexed and checked against a
//! moderation rule. No push notifications or webhooks are sent.

use std::collections::BTreeMap;
use std::time::Instant;

use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http};
use serde_json::json;

use crate::senders::Senders;
use crate::{cpu_s, median_of};

const SENDERS: usize = 64;
const ROUNDS: usize = 3;

pub(crate) fn run() {
    println!("consumers: {SENDERS} senders, one region; {}", crate::machine());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let meshes = [&["--no-services"][..], &[]].map(|args| Mesh::for_load_with("one-region", args));
    runtime.block_on(enable_consumers(&meshes[1]));
    let mut senders = meshes.each_ref().map(|mesh| {
        Senders::new(mesh.dir(), &mesh.edge(&mesh.regions()[0]), SENDERS).with_body(sentence)
    });
    let mut rows = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        for (index, mesh) in meshes.iter().enumerate() {
            rows[index].push(senders[index].round(|| cpu_s(mesh.pid())));
        }
        runtime.block_on(report_lag(&meshes[1]));
    }
    let control = median_of(&rows[0], |outcome| outcome.acks_per_s);
    for (name, row) in ["no services", "all services"].iter().zip(&rows) {
        let rate = median_of(row, |outcome| outcome.acks_per_s);
        println!(
            "  {name:<13} {rate:>7.0} acks/s ({:.2}x)  p99 {:.2} ms  server CPU {:.1} ms per 1,000",
            rate / control,
            median_of(row, |outcome| outcome.p99_ms),
            median_of(row, |outcome| outcome.cpu_ms_per_1000),
        );
    }
}

/// Returns ten words from a vocabulary of 4,096, which is about the mean length of a real chat
/// message.
pub(crate) fn sentence(number: u64) -> String {
    let word = |position: u64| format!("w{:03x}", number.wrapping_mul(position * 2 + 31) % 4_096);
    (0..10).map(word).collect::<Vec<_>>().join(" ")
}

/// Adds a moderation rule and a push registration. Without them, two of the consumers would skip
/// the tenant.
async fn enable_consumers(mesh: &Mesh) {
    let (edge, admin) = (mesh.edge(&mesh.regions()[0]), admin_token(mesh));
    let rule =
        json!({"name": "r", "action": "flag", "when": {"kind": "words", "words": ["scam*"]}});
    for (path, body) in [
        ("/v1/moderation/rules", json!({"rules": [rule]})),
        ("/v1/devices/phone/push", json!({"provider": "fcm", "token": "unused"})),
    ] {
        let response =
            http::request("PUT", &edge, path, Some(&admin), body.to_string()).await.unwrap();
        assert!(response.status < 300, "{}", response.body);
    }
}

fn admin_token(mesh: &Mesh) -> String {
    mesh.token_with_roles("demo", "admin", &["tenant_admin"])
}

/// Prints the consumer lag, and waits for the search index to catch up so that indexing does not
/// slow down the control's next round.
async fn report_lag(mesh: &Mesh) {
    let (ended, region) = (Instant::now(), &mesh.regions()[0]);
    let metrics = http::request("GET", &mesh.admin(region), "/metrics", None, "").await.unwrap();
    let mut lags = BTreeMap::<&str, u64>::new();
    for line in metrics.body.as_str().unwrap().lines() {
        let Some(rest) = line.strip_prefix("hearth_consumer_lag_frames{consumer=\"") else {
            continue;
        };
        let lag = lags.entry(rest.split('"').next().unwrap()).or_default();
        *lag = rest.rsplit(' ').next().unwrap().parse::<u64>().unwrap().max(*lag);
    }
    let (edge, admin) = (mesh.edge(region), admin_token(mesh));
    eventually("the index catches up", || async {
        (http::get(&edge, "/v1/search/status", &admin).await.body["current"] == true).then_some(())
    })
    .await;
    println!(
        "  largest lag per shard, in frames: {lags:?}; index caught up after {:.1?}",
        ended.elapsed()
    );
}
