//! The consoles of two real edges, linked over QUIC. The core of their `nodes.toml` never runs.

use http::Method;

use super::*;

/// Starts two edges that are peers. `of_second` is added to the `[mesh]` section of the second.
async fn pair(folder: &Folder, of_second: &str) -> [Process; 2] {
    // No other test binds this address, so the ports stay free until the edges start.
    let sockets = [(); 2].map(|()| OsNet.udp("127.0.6.1:0".parse().unwrap()).unwrap());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap().to_string());
    let entry = |n: usize| {
        let entry = EDGE.replace("edge/1", &format!("edge/{n}"));
        entry.replace("//edge", &format!("//edge-{n}")).replace("127.0.0.1:7400", &addresses[n - 1])
    };
    folder.write("nodes.toml", &format!("{CORE}{}{}", entry(1), entry(2)));
    let config = fs::read_to_string(folder.path("edge.toml")).unwrap();
    folder.write("edge.toml", &config.replacen("127.0.0.1:0", &addresses[0], 1));
    let first = folder.started().await;
    let config = config.replacen("127.0.0.1:0", &addresses[1], 1).replace("edge/1", "edge/2");
    folder.write("edge.toml", &config.replace("[mesh]", &format!("[mesh]\n{of_second}")));
    folder.issue("r1/edge/2");
    [first, folder.started().await]
}

async fn shows(admin: &Admin, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let http = client::http::Plain::new(Arc::new(OsNet));
    let (url, began) = (format!("http://{}", admin.local_addr()), std::time::Instant::now());
    loop {
        let (_, body) = http.call(Method::GET, &url, path, "").await.unwrap();
        let shown = serde_json::from_slice(&body).unwrap();
        if wanted(&shown) {
            return shown;
        }
        assert!(began.elapsed() < TIMEOUT, "{shown}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn has(list: &Value, node: &str, field: &str, value: &str) -> bool {
    list.as_array().unwrap().iter().any(|entry| entry["node"] == node && entry[field] == value)
}

async fn shows_second(admin: &Admin, state: &str) -> Value {
    shows(admin, "/v1/mesh", |mesh| has(&mesh["nodes"], "eu-west/edge/2", "state", state)).await
}

#[tokio::test]
async fn a_console_shows_peers_marks_silent_ones_and_drains_only_its_own_node() {
    use admin::{AdminCommand, CommandHandler as _, Target};

    let folder = Folder::new();
    let [first, second] = pair(&folder, "").await;
    let admin = first.admin().await.unwrap();
    let mesh = shows_second(&admin, "serving").await;
    assert!(has(&mesh["nodes"], "eu-west/core/1", "state", "silent"), "{mesh}");
    assert_eq!(mesh["shards"][0]["stage"], "unowned");
    assert_eq!(mesh["can"], serde_json::json!([]), "no admin token is configured");

    let drain = AdminCommand::Drain(Target::Node(second.shared.context.node.clone()));
    assert!(first.execute(&drain).await.unwrap_err().contains("drains only itself"));
    second.execute(&drain).await.unwrap();
    shows_second(&admin, "drained").await;
    shows(&admin, "/v1/mesh/events", |all| has(all, "eu-west/edge/2", "kind", "drain.done")).await;

    second.node().unwrap().mesh.crash();
    shows_second(&admin, "silent").await;
    first.end().await;
}

#[tokio::test]
async fn a_node_without_report_support_is_not_shown_as_silent() {
    let folder = Folder::new();
    let [first, _second] = pair(&folder, "withhold_features = [\"reports\"]").await;
    shows_second(&first.admin().await.unwrap(), "older").await;
}
