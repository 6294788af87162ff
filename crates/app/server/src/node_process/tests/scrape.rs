use super::*;

#[tokio::test]
async fn cores_and_workers_export_their_series_before_the_store_responds() {
    for kind in ["worker", "core"] {
        let dir = ConfigDir::new();
        dir.issue(&format!("r1/{kind}/1"));
        dir.write(
            "nodes.toml",
            &format!("{CORE}{}", CORE.replace("core", "worker").replace(":1", ":2")),
        );
        let sections = "[admin]\nbind = '127.0.0.1:0'\n[store]\ncontact_points = ['127.0.0.1:1']\n\
                        datacenters = { eu-west = 'dc1' }";
        dir.write("node.toml", &format!("node = 'eu-west/{kind}/1'\n{sections}"));
        let config = CoreConfig::read(&dir.path("node.toml")).unwrap();
        let role = if kind == "core" { Role::Core(config) } else { Role::Worker(config) };
        let process = Process::new(role).unwrap();
        let admin = process.start_admin().await.unwrap();
        let http = client::http::Plain::new(Arc::new(OsNet));
        let url = format!("http://{}", admin.local_addr());
        let (_, body) = http.call(http::Method::GET, &url, "/metrics", "").await.unwrap();
        let text = String::from_utf8_lossy(&body);
        let zone = &process.shared.context.world.zones[0].name;
        for series in [
            "ready 0",
            "started 0",
            "peers 0",
            "peers_missing 1",
            "claims_skipped_total 0",
            r#"zone_quorum{zone="ZONE"} 0"#,
            r#"store_available{kind="zone ZONE, region"} 0"#,
            r#"store_redundant{zone="ZONE",durability="region"} 0"#,
            r#"store_datacenter_reachable{datacenter="dc1"} 0"#,
            r#"store_requests_total{operation="append",outcome="failed"} 0"#,
            r#"push_attempts_total{provider="apns",outcome="gone"} 0"#,
        ] {
            let line = format!("\nhearth_{}\n", series.replace("ZONE", zone));
            assert!(text.contains(&line), "a {kind} lacks {series}");
        }
        admin.stop(TIMEOUT).await;
    }
}
