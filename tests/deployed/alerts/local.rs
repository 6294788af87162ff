//! Alerts and dashboards of `hearth up`.

use std::fs;
use std::process::Command;

use hearth_stories::disk::SmallDisk;
use hearth_stories::load::{Load, Pace};
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::{eventually, http};
use serde_json::json;
use test_cluster::Redis;

use super::monitor::{FAST, Monitor, target};

/// Scrapes a local mesh as docs/guides/monitoring.md describes.
async fn monitor(mesh: &Mesh, speedup: u64) -> Option<Monitor> {
    let labels = |region: &str| json!({"region": region, "role": "local"});
    let targets = mesh.regions().into_iter().map(|it| target(&mesh.admin(&it), labels(&it)));
    Monitor::start(&targets.collect::<Vec<_>>(), speedup).await
}

async fn load(mesh: &Mesh) -> Load {
    let edges = mesh.regions().iter().map(|region| vec![mesh.edge(region)]).collect();
    Load::start_at(&mesh.dir().join("keys"), edges, client::Trust::system(), Pace::default()).await
}

fn mesh_with(world: &str, args: &[&str]) -> Mesh {
    Mesh::with_files(&[("--world", world)], args)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_default_local_mesh_fills_the_dashboards_and_is_silent_until_it_fails() {
    let mut mesh = Mesh::up();
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    monitor.assert_dashboards_have_data().await;
    let load = load(&mesh).await;
    monitor.until("sum(hearth_sends_total{outcome='acked'}) > 250").await;
    monitor.assert_silent().await;
    let acked = load.finish().await.acks.len();
    // A message that the edge had to send to its home again counts as a duplicate.
    let committed = "sum(hearth_sends_total{outcome=~'acked|duplicate'})";
    monitor.until(&format!("{committed} == {acked}")).await;

    mesh.run_ok(&["region", "kill", "ap-south"]);
    monitor
        .until_firing(&["HearthRegionUnreachable ap-south", "HearthShardsUnavailable global"])
        .await;
    mesh.run_ok(&["region", "kill", "us-east"]);
    monitor.until_firing(&["HearthQuorumLost global", "HearthRegionUnreachable us-east"]).await;
    mesh.kill_9();
    monitor.until_firing(&["HearthMetricsAbsent page"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_filling_disk_opens_a_ticket_and_then_pages() {
    const SIZE: usize = 256 << 20;
    let Some((_mount, disk)) = SmallDisk::mount(SIZE >> 20) else { return };
    let dir = tempfile::tempdir_in(disk.path()).unwrap();
    fs::write(dir.path().join("world.toml"), small_world()).unwrap();
    let mesh = Mesh::up_on(dir);
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    monitor.assert_silent().await;

    for (percent, receiver) in [(90, "ticket"), (4, "page")] {
        fs::write(disk.path().join(receiver), vec![0; SIZE / 100 * percent]).unwrap();
        monitor.until_firing(&[&format!("HearthDiskSpaceLow {receiver}")]).await;
    }
    // The page arrives while the store still accepts writes.
    monitor.assert_only(&["HearthDiskSpaceLow"]).await;
    fs::remove_file(disk.path().join("ticket")).unwrap();
    monitor.until_resolved(&["HearthDiskSpaceLow page"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_dead_redis_and_a_stuck_consumer_open_tickets() {
    let Some(mut redis) = Redis::start() else { return };
    let mesh = mesh_with(&small_world(), &["--redis", &format!("global={}", redis.address())]);
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    let _load = load(&mesh).await;
    let (edge, token) =
        (mesh.edge("eu-west"), mesh.token_with_roles("demo-eu", "ann", &["compliance"]));
    let post = async |path, body| {
        let response = http::post(&edge, path, &token, body).await;
        assert!(response.status < 300, "{path}: {response:?}");
        response.body
    };
    let group = post("/v1/groups", json!({"name": "held", "members": []})).await;
    let hold = post("/v1/legal-holds", json!({"name": "case", "user_ids": ["ann"]})).await;
    let path = format!("/v1/legal-holds/{}", hold["legal_hold_id"].as_str().unwrap());
    eventually("an active legal hold", || async {
        (http::get(&edge, &path, &token).await.body["state"] == "active").then_some(())
    })
    .await;

    redis.kill();
    // With a file in place of its directory, the hold cannot copy the next message.
    let storage = mesh.dir().join("eu-west/services/legal-holds");
    fs::create_dir_all(&storage).unwrap();
    fs::rename(&storage, storage.with_extension("aside")).unwrap();
    fs::write(&storage, "").unwrap();
    let id = &group["conversation_id"];
    post("/v1/messages", json!({"conversation_id": id, "client_msg_id": "1", "body": "hi"})).await;
    let alerts =
        ["HearthRedisUnreachable global ticket", "HearthConsumerLagging compliance-holds ticket"];
    monitor.until_firing(&alerts).await;
    monitor.assert_only(&alerts).await;

    redis.restart();
    fs::remove_file(&storage).unwrap();
    monitor.until_resolved(&alerts).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn slow_store_replication_burns_the_delivery_budget() {
    // A commit in eu-west takes a round trip to the nearest region, which is now 175 ms away.
    let world = small_world().replace("delay_ms = 34", "delay_ms = 175");
    let mesh =
        mesh_with(&world.replace("delay_ms = 62", "delay_ms = 175"), &["--wan", "--no-services"]);
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    let _load = load(&mesh).await;
    monitor.until_firing(&["HearthDeliveryLatencyBudgetBurn 1h page"]).await;
    monitor.assert_only(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_missing_backup_and_an_old_backup_open_a_ticket() {
    let mesh = Mesh::in_world(&small_world());
    // 26 hours last 8 seconds.
    let Some(first) = monitor(&mesh, 26 * 3_600 / 8).await else { return };
    let alert = ["HearthBackupTooOld global ticket"];
    first.until_firing(&alert).await;
    drop(first);
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    let create = ["backup", "create", "--zone", "global", "--to", &url];
    mesh.run_ok(&create);
    // Ten minutes last 20 seconds.
    let Some(monitor) = monitor(&mesh, 30).await else { return };
    monitor.until_firing(&alert).await;
    mesh.run_ok(&create);
    monitor.until_resolved(&alert).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn a_failed_drill_opens_a_ticket() {
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    let mut mesh = Mesh::in_world_with(&small_world(), &["--backup-to", &url]);
    // The drill needs a folder of this name, and first runs after six hours.
    fs::write(mesh.dir().join("eu-west/services/drill-1"), "").unwrap();
    mesh.restart_with_clock("+7h");
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    monitor.until_firing(&["HearthBackupDrillFailing global ticket"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn an_overdue_purge_opens_a_ticket() {
    let mesh = Mesh::in_world(&small_world());
    // Three quarters of 30 days last 20 seconds.
    let Some(monitor) = monitor(&mesh, 30 * 18 * 3_600 / 20).await else { return };
    let alert = ["HearthPurgeOverdue global ticket"];
    monitor.until_firing(&alert).await;
    mesh.run_ok(&["admin", "purge", "--zone", "global"]);
    monitor.until_resolved(&alert).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn unreadable_cold_history_opens_a_ticket() {
    let mesh = Mesh::in_world(&small_world());
    let Some(monitor) = monitor(&mesh, FAST).await else { return };
    let folder = mesh.dir().join("eu-west/services/history");
    std::os::unix::fs::symlink(&folder, &folder).unwrap();
    let purge = mesh.command(&["admin", "purge", "--zone", "global"]);
    let _purge = tokio::process::Command::from(purge).kill_on_drop(true).spawn().unwrap();
    monitor.until_firing(&["HearthColdHistoryFailing ticket"]).await;
}

#[tokio::test]
#[ignore = "ci: promtool"]
async fn a_scrape_follows_the_prometheus_conventions() {
    let mesh = Mesh::in_world(&small_world());
    let scrape = http::request("GET", &mesh.admin("eu-west"), "/metrics", None, "").await.unwrap();
    let (text, file) = (scrape.body.as_str().unwrap(), mesh.dir().join("scrape.txt"));
    assert!(text.contains("hearth_ready"), "{text}");
    fs::write(&file, text).unwrap();
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(fs::File::open(file).unwrap());
    let Ok(output) = promtool.output() else {
        return test_cluster::skip("tests that need promtool");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
