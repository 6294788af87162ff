//! The consoles of two real edges, linked over QUIC. The core of their `nodes.toml` never runs.

use http::Method;

use super::*;

/// Starts two edges that are peers.
async fn pair(dir: &ConfigDir) -> [Process; 2] {
    // No other test binds this address, so the ports stay free until the edges start.
    let sockets = [(); 2].map(|()| OsNet.udp("127.0.6.1:0".parse().unwrap()).unwrap());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap().to_string());
    let entry = |n: usize| {
        let entry = EDGE.replace("edge/1", &format!("edge/{n}"));
        entry.replace("//edge", &format!("//edge-{n}")).replace("127.0.0.1:7400", &addresses[n - 1])
    };
    dir.write("nodes.toml", &format!("{CORE}{}{}", entry(1), entry(2)));
    let config = fs::read_to_string(dir.path("edge.toml")).unwrap();
    dir.write("edge.toml", &config.replacen("127.0.0.1:0", &addresses[0], 1));
    let first = dir.started().await;
    let config = config.replacen("127.0.0.1:0", &addresses[1], 1).replace("edge/1", "edge/2");
    dir.write("edge.toml", &config);
    dir.issue("r1/edge/2");
    [first, dir.started().await]
}

async fn poll_until(admin: &Admin, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let http = client::http::Plain::new(Arc::new(OsNet));
    let (url, started) = (format!("http://{}", admin.local_addr()), std::time::Instant::now());
    loop {
        let (_, body) = http.call(Method::GET, &url, path, "").await.unwrap();
        let response = serde_json::from_slice(&body).unwrap();
        if condition(&response) {
            return response;
        }
        assert!(started.elapsed() < TIMEOUT, "{response}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn has(list: &Value, node: &str, field: &str, value: &str) -> bool {
    list.as_array().unwrap().iter().any(|entry| entry["node"] == node && entry[field] == value)
}

async fn wait_for_second(admin: &Admin, state: &str) -> Value {
    poll_until(admin, "/v1/mesh", |mesh| has(&mesh["nodes"], "eu-west/edge/2", "state", state))
        .await
}

#[tokio::test]
async fn a_console_shows_peers_marks_silent_ones_and_drains_only_its_own_node() {
    use admin::{AdminCommand, CommandHandler as _, Target};

    let dir = ConfigDir::new();
    let [first, second] = Box::pin(pair(&dir)).await;
    let admin = first.start_admin().await.unwrap();
    let mesh = wait_for_second(&admin, "serving").await;
    assert!(has(&mesh["nodes"], "eu-west/core/1", "state", "silent"), "{mesh}");
    assert_eq!(mesh["shards"][0]["stage"], "unowned");
    assert_eq!(mesh["can"], serde_json::json!([]), "no admin token is configured");

    let drain = AdminCommand::Drain(Target::Node(second.shared.context.node.clone()));
    assert!(first.execute(&drain).await.unwrap_err().contains("drains only itself"));
    second.execute(&drain).await.unwrap();
    wait_for_second(&admin, "drained").await;
    poll_until(&admin, "/v1/mesh/events", |all| has(all, "eu-west/edge/2", "kind", "drain.done"))
        .await;

    second.node().unwrap().mesh.crash();
    wait_for_second(&admin, "silent").await;
    first.shutdown().await;
}
