//! Readiness and certificate renewal of deployed nodes.

use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::eventually;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_renewed_certificate_is_used_without_a_signal() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let node = &deployment.nodes[0];
    let expiry = || async {
        let metrics = node.metrics().await;
        let (_, rest) =
            metrics.split_once("\nhearth_certificate_expiry_seconds{certificate=\"mesh\"} ")?;
        rest.lines().next()?.parse::<f64>().ok()
    };
    let before = expiry().await.unwrap();
    let mut renew = deployment.command(node.region);
    renew.args(["admin", "ca", "renew", "--dir", "ca", "--days", "200", "--out"]);
    assert!(renew.arg(node.config().parent().unwrap()).output().unwrap().status.success());
    eventually("a later expiry", || async { expiry().await.filter(|now| *now > before) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn the_only_live_core_is_ready_once_it_serves_its_shards() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let cores: Vec<_> = deployment.nodes_with(NodeRole::Core).collect();
    cores[1..].iter().for_each(|core| core.kill());
    eventually("the last core to be ready", || async {
        let status = cores[0].status().await.ok()?;
        let is_alone = status["peers_missing"].as_array()?.len() == cores.len() - 1;
        (is_alone && status["ready"] == true).then_some(())
    })
    .await;
}
