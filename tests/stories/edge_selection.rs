//! Tests silent outages, and how the Rust SDK chooses an edge.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Options, State};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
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
    let policy = page_policy(&mesh.edge("us-east")).await;
    assert!(policy.contains(&edge), "a page that loads now may use {edge} later: {policy}");
    mesh.run_ok(&["region", "restore", "eu-west"]);
    socket.until_closed().await;
    assert_eq!(http::get(&edge, "/v1/config", &token).await.status, 200);
    mesh.run_ok(&["region", "kill", "eu-west", "--silent"]);
    mesh.stop();
}

/// Returns the content security policy of the web client at an edge.
async fn page_policy(edge: &str) -> String {
    let address = edge.trim_start_matches("http://").parse().unwrap();
    let mut stream = net::Net::connect(&net::OsNet, address).await.unwrap();
    stream.write_all(b"HEAD / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut head = String::new();
    stream.read_to_string(&mut head).await.unwrap();
    let policy = head.lines().find_map(|line| line.strip_prefix("content-security-policy: "));
    policy.unwrap().to_owned()
}

async fn wait_until_in(client: &Client, expected: &str) {
    let is_there =
        || matches!(client.state(), State::Connected { region, .. } if region == expected);
    eventually(expected, || async { is_there().then_some(()) }).await;
}

/// Starts a client in New York that knows only the most distant edge.
fn connect_from_new_york() -> (Mesh, Client) {
    let mesh = Mesh::up_with(&["--wan", "--city", "new-york", "--no-services"]);
    let edges = client::fixed(vec![mesh.edge("ap-south")]);
    let tokens = client::fixed_token(mesh.token("ann"));
    (mesh, Client::connect(Options::new(Arc::new(net::OsNet), edges, tokens)).0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_discovers_the_nearest_edge_and_moves_there() {
    let (_mesh, client) = connect_from_new_york();
    wait_until_in(&client, "us-east").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: drills"]
async fn a_client_survives_the_silence_of_its_region_and_returns() {
    let (mesh, client) = connect_from_new_york();
    let group = make_group(&mesh.edge("us-east"), &mesh.token("ann"), json!({"name": "g"})).await;
    let send = async |body| client.send(group.parse().unwrap(), body).await.unwrap().seq;
    wait_until_in(&client, "us-east").await;
    assert_eq!(send("before").await, 1);
    mesh.run_ok(&["region", "kill", "us-east", "--silent"]);
    assert_eq!(send("during").await, 2);
    wait_until_in(&client, "eu-west").await;
    mesh.run_ok(&["region", "restore", "us-east"]);
    wait_until_in(&client, "us-east").await;
    assert_eq!(send("after").await, 3);
}
