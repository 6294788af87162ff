//! Follows the Kubernetes guide on a real kubelet. `tests/soak kubernetes` starts the cluster and
//! runs this test inside its namespaces.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use client::Trust;
use hearth_stories::deployment::Servers;
use hearth_stories::load::{Load, Pace};
use hearth_stories::mesh::hearth;

/// Each region's edge Service, as in `tests/kubernetes/values.yaml`.
const SERVICES: [&str; 3] = ["https://10.96.0.11", "https://10.96.0.12", "https://10.96.0.13"];

async fn guide(args: &[&str]) -> bool {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes/guide"));
    command.args(args).env("HEARTH_BIN", hearth());
    tokio::task::spawn_blocking(move || command.status()).await.unwrap().unwrap().success()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: kubernetes"]
async fn scaling_renewing_and_upgrading_the_helm_releases_loses_nothing_and_fails_no_client() {
    let Some(dir) = std::env::var_os("CLUSTER_DIR").map(PathBuf::from) else {
        return test_cluster::skip("no Kubernetes cluster: run `tests/soak kubernetes`");
    };
    let Some((database, _guard)) = Servers::healthy().await else { return };
    let servers: Vec<_> = database.nodes.iter().map(|node| node.address.to_string()).collect();
    let credentials = database.access.as_ref().unwrap().dir().to_str().unwrap();
    assert!(guide(&["install", &servers.join(","), credentials]).await);

    let edges = SERVICES.map(|url| vec![url.to_owned()]).to_vec();
    // A higher rate saturates two cores, which the pods share with Cassandra and Kubernetes.
    let pace = Pace { pause: Duration::from_secs(3), ..Pace::default() };
    let authority = std::fs::read_to_string(dir.join("public-ca.pem")).unwrap();
    let trust = Trust::authorities(&authority).unwrap();
    let load = Load::start_at(&dir.join("keys"), edges, trust, pace).await;
    let started = Instant::now();
    let has_operated = guide(&["operate"]).await;
    for home in 1..=SERVICES.len() {
        load.until_acked(home, Instant::now()).await;
        println!("longest wait for region {home}: {:?}", load.longest_stall(home, started));
    }
    let outcome = load.finish().await;
    // A run takes long, so every part runs even if an earlier one has failed.
    let has_restored = guide(&["back_up"]).await;
    outcome.assert_clean();
    assert!(has_operated, "scaling, renewing or upgrading failed");
    assert_eq!(outcome.client_errors, Vec::<String>::new());
    assert!(outcome.reconnects > 0, "every edge was replaced");
    assert!(has_restored, "the backup or the restore failed");
}
