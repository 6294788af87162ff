//! Erases a user in a deployment on Cassandra, S3 and OpenSearch, follows the instructions of
//! `hearth admin purge`, and then searches every file of every server.

mod upkeep;

use std::path::PathBuf;
use std::process::Command;

use auth::DevIssuer;
use hearth_stories::deployment::{Deployment, REGIONS};
use hearth_stories::erasure::{self, ADMIN, CONTROL, DEVICE, MARKERS, Scenario, TEXT, USER};
use hearth_stories::markers;
use hearth_stories::media::servers::Server;
use hearth_stories::opensearch::OpenSearch;
use hearth_stories::user::User;
use serde_json::{Value, json};
use test_cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_erased_user_is_in_no_file_of_cassandra_s3_or_opensearch() {
    let (Some(s3), Some(opensearch)) = tokio::join!(Server::s3(&REGIONS), OpenSearch::start())
    else {
        return;
    };
    let deployment = Deployment::with_services(&services(&s3, &opensearch));
    deployment.until_healthy().await;
    let user = sign_in(&deployment, USER, DEVICE, &[]);
    let admin = sign_in(&deployment, ADMIN, "desk", &["tenant_admin".into()]);
    let scenario = Box::pin(Scenario::plant(user, admin)).await;
    let kept_file = scenario.admin.upload(CONTROL.as_bytes()).await;

    let servers = &deployment.cluster.nodes;
    servers.iter().for_each(|server| server.nodetool("flush"));
    let mut dirs: Vec<PathBuf> = servers.iter().map(|it| it.dir().unwrap().to_owned()).collect();
    for dir in &dirs {
        markers::assert_present(&dir.join("data"), &[USER, DEVICE, TEXT, "CompressionInfo.db"]);
    }
    markers::assert_present(opensearch.dir(), &[USER, TEXT]);
    dirs.extend([opensearch.dir().to_owned(), s3.bucket_dir("")]);
    let found: Vec<_> =
        dirs.iter().flat_map(|dir| markers::find(dir, MARKERS).into_keys()).collect();
    assert!(MARKERS.iter().all(|marker| found.iter().any(|it| it == marker)), "only {found:?}");

    let hidden = Box::pin(scenario.erase()).await;
    let (core, purge) =
        (&deployment.nodes[0], ["admin", "purge", "--zone", "global", "--compacted"]);
    let (report, is_done) = deployment.admin_command(core, &purge[..4]).await;
    assert!(!is_done && report["commands"][0].is_string(), "{report}\n{}", core.log_tail());
    assert_eq!(erasure::show(&scenario.admin, &hidden).await["state"], "hidden");
    compact(&deployment.cluster, report["commands"].as_array().unwrap());
    let left: Vec<_> = dirs.iter().flat_map(|dir| markers::find(dir, MARKERS)).collect();
    assert!(left.is_empty(), "still on disk: {left:#?}");
    dirs.iter().for_each(|dir| markers::assert_present(dir, &[CONTROL]));
    // The nodes themselves store only configuration and logs.
    markers::assert_absent(deployment.dir(), MARKERS, "purge finished");

    deployment.until_healthy().await;
    let (report, is_done) = deployment.admin_command(core, &purge).await;
    assert!(is_done && report["purged"] == json!(REGIONS), "{report}");
    let purged = erasure::until_state(&scenario.admin, &hidden, "purged").await;
    assert_eq!(purged["attestations"].as_array().unwrap().len(), REGIONS.len());
    Box::pin(scenario.assert_hidden()).await;
    assert_eq!(scenario.admin.download(&kept_file).await.body(), CONTROL);
    let page =
        scenario.admin.request_ok("GET", &format!("/v1/search?q={CONTROL}"), Value::Null).await;
    assert_eq!(page["hits"].as_array().unwrap().len(), 2 * scenario.conversations.len());
    Box::pin(erase_and_remove_tenant(&deployment, &dirs)).await;
}

async fn erase_and_remove_tenant(deployment: &Deployment, dirs: &[PathBuf]) {
    let core = &deployment.nodes[0];
    let erase = ["admin", "tenant", "erase", "demo", "--confirm", "demo"];
    let (erasure, _) = deployment.admin_command(core, &erase).await;
    assert_eq!(erasure["state"], "hidden", "{erasure}");
    let purge = ["admin", "purge", "--zone", "global", "--compacted"];
    let (report, _) = deployment.admin_command(core, &purge[..4]).await;
    compact(&deployment.cluster, report["commands"].as_array().unwrap());
    let left: Vec<_> = dirs.iter().flat_map(|dir| markers::find(dir, &[CONTROL, ADMIN])).collect();
    assert!(left.is_empty(), "still on disk: {left:#?}");
    deployment.until_healthy().await;
    let (report, is_done) = deployment.admin_command(core, &purge).await;
    assert!(is_done, "{report}");

    let world = std::fs::read_to_string(deployment.dir().join("world.toml")).unwrap();
    let world = world.replace(&hearth_stories::app::issuer("demo"), "");
    deployment.set_world(&world.replace("name = \"demo\"", "name = \"successor\""));
    core.kill();
    deployment.restart_all();
    deployment.until_healthy().await;
}

fn services(s3: &Server, opensearch: &OpenSearch) -> String {
    let media = REGIONS.map(|region| s3.bucket_config("global", region, region)).concat();
    let (compliance, url) = (media.replace("media.", "compliance."), &opensearch.url);
    format!(
        "[push]\n[hooks]\n[moderation]\n{media}{compliance}\
         [search.opensearch.global]\nurl = '{url}'\nshards = 1\nreplicas = 0\n"
    )
}

pub(crate) fn sign_in(deployment: &Deployment, user: &str, device: &str, roles: &[String]) -> User {
    let issuer = DevIssuer::load(&deployment.dir().join("keys")).unwrap();
    let (tenant, user, device) =
        ("demo".parse().unwrap(), user.parse().unwrap(), device.parse().unwrap());
    let token = issuer.issue_with_roles(
        &tenant,
        &user,
        Some(&device),
        roles,
        3_600,
        tasks::clock::unix_ms(),
    );
    User::with_token(deployment.edges_from(1).remove(0), token)
}

/// Runs the printed commands, and then restarts the servers as their last line instructs.
fn compact(cluster: &Cluster, commands: &[Value]) {
    for line in commands.iter().map(|line| line.as_str().unwrap()) {
        println!("{line}");
        if let Some(arguments) = line.strip_prefix("nodetool ") {
            cluster.nodes.iter().for_each(|server| server.nodetool(arguments));
        } else if let Some(quoted) = line.strip_prefix("cqlsh -e ") {
            let expanded = Command::new("sh").args(["-c", &format!("echo {quoted}")]).output();
            cluster.execute(str::from_utf8(&expanded.unwrap().stdout).unwrap());
        } else {
            assert!(line.starts_with('#'), "unknown command: {line}");
        }
    }
    for server in &cluster.nodes {
        server.nodetool("drain");
        server.kill();
        server.start();
        cluster.wait_ready();
    }
}
