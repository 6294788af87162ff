//! Cold history on a team's server, whose only copy of each object is in its data directory.

use hearth_stories::mesh::with_cold_history;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_running_backup_restores_a_teams_cold_history() {
    let mut server = Server::new();
    let url = format!("http://{}", free_address().await);
    let limits =
        ["sends_per_second", "sends_burst", "requests_per_minute", "open_requests_per_user"];
    let world = with_cold_history(include_str!("../../../topology/worlds/team.toml"));
    server.write("world.toml", &(world + &limits.map(|it| format!("{it} = 65535\n")).concat()));
    let args = format!("--url {url} --world world.toml --backup-to backups");
    register(&url, &server.start(&args).await["setup_code"], "ann").await;
    let ann = log_in(&url, "ann").await;
    let group = ann.group(&[]).await;
    for _ in 0..72 {
        futures_util::future::join_all((0..32).map(|_| ann.send(&group, "old"))).await;
    }
    let report = server.run_ok("hearth admin purge --zone team --json").await;
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["archived_rows"], 2_048);
    next_backup(&ann).await;

    server.kill().await;
    fs::remove_dir_all(server.path("data")).unwrap();
    server.run_ok("hearth backup restore --from backups").await;
    server.start(&args).await;
    assert!(server.path("data/main/services/history").exists());
    assert_eq!(log_in(&url, "ann").await.message(&group, 1).await["body"], "old");
}
