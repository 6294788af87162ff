//! Tests silent outages, and how the Rust SDK chooses an edge.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Client, Options, State};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::json;
use tokio::time::timeout;

use crate::make_group;

#[tokio::test(flavor = "multi_thread")]
async fn a_silently_killed_region_holds_its_sockets_until_it_is_restored() {
    let mut mesh = Mesh::up();
    let (edge, token) = (mesh.edge("eu-west"), mesh.token("ann"));
    let mut socket = Socket::session(&edge, &token).await;
    mesh.run_ok(&["region", "kill", "eu-west", "--silent"]);
    socket.send(json!({"type": "ping"})).await.unwrap();
    let request = http::request("GET", &edge, "/v1/config", None, String::new());
    let wait = Duration::from_millis(300);
    assert!(timeout(wait, request).await.is_err(), "a new connection hangs");
    assert!(timeout(wait, socket.next_of("pong")).await.is_err());
    mesh.run_ok(&["region", "restore", "eu-west"]);
    socket.until_closed().await;
    assert_eq!(http::get(&edge, "/v1/config", &token).await.status, 200);
    mesh.run_ok(&["region", "kill", "eu-west", "--silent"]);
    mesh.stop();
}

async fn wait_until_in(client: &Client, expected: &str) {
    let is_there =
        || matches!(client.state(), State::Connected { region, .. } if region == expected);
    eventually(expected, || async { is_there().then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: drills"]
async fn a_client_moves_to_the_nearest_edge_survives_its_silence_and_returns() {
    let mesh = Mesh::up_with(&["--wan", "--city", "new-york"]);
    let (near, token) = (mesh.edge("us-east"), mesh.token("ann"));
    let group = make_group(&near, &token, json!({"name": "g"})).await;
    let (edges, tokens) = (vec![mesh.edge("ap-south")], client::fixed_token(token));
    let (client, _events) =
        Client::connect(Options::new(Arc::new(net::OsNet), client::fixed(edges), tokens));
    let send = async |body| client.send(group.parse().unwrap(), body).await.unwrap().seq;
    wait_until_in(&client, "us-east").await;
    assert_eq!(send("before").await, 1);
    mesh.run_ok(&["region", "kill", "us-east", "--silent"]);
    let started = Instant::now();
    assert_eq!(send("during").await, 2);
    println!("the send took {:?}", started.elapsed());
    wait_until_in(&client, "eu-west").await;
    mesh.run_ok(&["region", "restore", "us-east"]);
    wait_until_in(&client, "us-east").await;
    assert_eq!(send("after").await, 3);
}
