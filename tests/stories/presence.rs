//! Tests of presence across regions.

use std::time::Instant;

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::json;

async fn expect_presence(watcher: &mut Socket, user: &str, state: &str) {
    let is_match = |frame: &serde_json::Value| {
        frame["type"] == "presence"
            && frame["payload"]["user_id"] == user
            && frame["payload"]["state"] == state
    };
    watcher.next_where(&format!("{user} is {state}"), is_match).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_go_offline_in_every_region_when_their_connection_drops_or_their_edge_dies() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    for user in ["ann", "bob"] {
        crate::group(&far, &mesh.token(user), "tea", &["eve"]).await;
    }
    let mut watcher = Socket::session(&far, &mesh.token("eve")).await;
    let watch = json!({"type": "presence.watch", "payload": {"user_ids": ["ann", "bob"]}});
    watcher.send(watch).await.unwrap();
    expect_presence(&mut watcher, "ann", "offline").await;
    expect_presence(&mut watcher, "bob", "offline").await;
    let ann = Socket::session(&near, &mesh.token("ann")).await;
    let mut bob = Socket::session(&near, &mesh.token("bob")).await;
    expect_presence(&mut watcher, "ann", "online").await;
    let away = json!({"type": "presence.set", "payload": {"state": "away"}});
    bob.send(away).await.unwrap();
    expect_presence(&mut watcher, "bob", "away").await;

    // Drop the socket without a close frame, as if the client had crashed.
    let dropped = Instant::now();
    drop(ann);
    expect_presence(&mut watcher, "ann", "offline").await;
    println!("a device that vanished is offline in another region after {:.2?}", dropped.elapsed());

    let killed = Instant::now();
    mesh.run_ok(&["node", "kill", "r1/edge/1"]);
    expect_presence(&mut watcher, "bob", "offline").await;
    println!("users of a dead edge are offline in another region after {:.2?}", killed.elapsed());

    let _bob = Socket::session(&mesh.edge(&regions[1]), &mesh.token("bob")).await;
    expect_presence(&mut watcher, "bob", "online").await;
}
