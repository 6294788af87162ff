//! `hearth doctor` on a local mesh.

use std::fs;

use hearth_stories::doctor::failed_checks;
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::opensearch::OpenSearch;
use hearth_stories::push::Receivers;
use hearth_stories::{eventually, http};
use serde_json::json;
use test_cluster::Redis;

/// Nothing listens on port 1.
const DEAD_SERVICES: &str = "
[search.opensearch.eu]
url = 'http://127.0.0.1:1'
[push.smtp]
host = '127.0.0.1'
port = 1
tls = 'none'
from = 'chat@example.org'
[[media.bucket]]
zone = 'eu'
region = 'eu-west'
url = 's3://files'
options = { endpoint = 'http://127.0.0.1:1', access_key_id = 'a', secret_access_key = 'b' }
";

fn failed(mesh: &Mesh) -> String {
    failed_checks(mesh.command(&[]), &[])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_passes_a_healthy_mesh_and_names_each_dead_dependency() {
    let dir = tempfile::tempdir().unwrap();
    let [world, services, log] =
        ["world.toml", "services.toml", "log"].map(|it| dir.path().join(it));
    fs::write(&world, small_world()).unwrap();
    let mut mesh = Mesh::up_logging_to(dir, &log);
    assert_eq!(failed(&mesh), "");
    assert_eq!(failed_checks(mesh.command(&[]), &["--config", "missing.toml"]), "config");
    mesh.kill_9();
    assert_eq!(failed(&mesh), "node");

    let issuer = "\n[[issuer]]\nurl = 'http://127.0.0.1:1'\ntenant = 'demo'\n";
    fs::write(&world, small_world() + issuer).unwrap();
    fs::write(&services, DEAD_SERVICES).unwrap();
    mesh.start_adding(&["--services", services.to_str().unwrap(), "--redis", "eu=127.0.0.1:1"]);
    eventually("the bucket to be reported at startup", || async {
        fs::read_to_string(&log).unwrap().contains("cannot access a bucket").then_some(())
    })
    .await;
    assert_eq!(failed(&mesh), "redis bucket search push issuers");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: doctor"]
async fn the_doctor_tells_right_from_wrong_settings_on_real_servers() {
    let Some(s3) = Server::s3(&["files"]).await else { return };
    let Some(search) = OpenSearch::start().await else { return };
    let Some(redis) = Redis::start() else { return };
    let Some(mut push) = Receivers::start(&["java", "mvn"]) else { return };
    let right = [
        push.start_apns(),
        push.services(""),
        format!("[push.smtp]\n{}", push.smtp("starttls")),
        s3.bucket_config("eu", "eu-west", "files"),
        format!("[search.opensearch.eu]\nurl = '{}'\nreplicas = 0", search.url),
    ];
    let (right, file) = (right.join("\n"), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, &right).unwrap();
    let server = format!("eu={}", redis.address());
    let mut mesh =
        Mesh::up_with(&["--services", file.path().to_str().unwrap(), "--redis", &server]);
    eventually("the index to be created", || async { failed(&mesh).is_empty().then_some(()) })
        .await;
    let objects = fs::read_dir(s3.bucket_dir("files")).unwrap().map(|it| it.unwrap().file_name());
    assert_eq!(objects.filter(|it| it != "hearth.format").count(), 0, "an object was left");

    let older = json!({"checkpoint": r#"{"format": 1}"#}).to_string();
    let index = "/hearth-z2-older";
    http::request("PUT", &search.url, &format!("{index}/_doc/checkpoint"), None, older)
        .await
        .unwrap();
    assert_eq!(failed(&mesh), "search");
    http::request("DELETE", &search.url, index, None, "").await.unwrap();

    mesh.run_ok(&["region", "kill", "ap-south"]);
    assert_eq!(failed(&mesh), "node reachability store");
    mesh.run_ok(&["region", "restore", "ap-south"]);
    eventually("the region to claim its shards", || async {
        failed(&mesh).is_empty().then_some(())
    })
    .await;

    mesh.kill_9();
    let wrong = right.replace("story-secret", "wrong").replace("\nteam_id = '", "\nteam_id = 'X");
    fs::write(&file, wrong).unwrap();
    assert_eq!(redis.cli(&["replicaof", "127.0.0.1", "1"]).trim(), "OK");
    mesh.start();
    assert_eq!(failed(&mesh), "redis bucket push");
}

#[test]
fn the_commands_that_are_printed_work_for_any_data_directory() {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    let dir = tempfile::Builder::new().prefix("ann's data").tempdir().unwrap();
    std::fs::write(dir.path().join("world.toml"), hearth_stories::mesh::small_world()).unwrap();
    let mut up = Command::new(hearth_stories::mesh::hearth());
    let mut up = up.args(["up", "--data"]).arg(dir.path()).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(up.stdout.take().unwrap());
    let mut lines = lines.lines().map(Result::unwrap);
    let banner: Vec<_> = lines.by_ref().take_while(|line| !line.contains("Ctrl-C")).collect();
    let run = |line: &String| Command::new("sh").args(["-c", line]).status().unwrap().success();
    let outcomes: Vec<_> =
        banner.iter().filter(|it| it.contains("hearth region")).map(run).collect();
    up.kill().unwrap();
    up.wait().unwrap();
    assert_eq!(outcomes, [true, true], "{banner:#?}");
    assert_eq!(banner.iter().filter(|line| line.contains(" --data ")).count(), 5);
}
