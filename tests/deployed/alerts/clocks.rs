//! The clock of a Cassandra server jumps ahead and is corrected.

use std::time::Duration;

use hearth_stories::deployment::Deployment;
use hearth_stories::doctor::failed_checks;
use hearth_stories::eventually;
use scylla::client::session::Session;
use scylla::policies::load_balancing::{NodeIdentifier, SingleTargetLoadBalancingPolicy};
use scylla::statement::{Consistency, Statement};

use super::deployment::{OUTAGE_SPEEDUP, monitor};

/// Longer than the test, so that real time never catches up.
const JUMP_SECS: i64 = 3_600;
const JUMP_LASTS: Duration = Duration::from_secs(3);

/// The timed lease of the only core of a region.
struct Lease<'a> {
    deployment: &'a Deployment,
    session: &'a Session,
    region: usize,
}

impl Lease<'_> {
    async fn beat(&self, server: usize, consistency: Consistency) -> Option<i64> {
        let (table, region) = (format!("{}ctl_1.core_lease", self.deployment.prefix), self.region);
        let mut read = Statement::new(format!("SELECT beat FROM {table} WHERE region = {region}"));
        let server = NodeIdentifier::NodeAddress(self.deployment.cluster.nodes[server].address);
        read.set_load_balancing_policy(Some(SingleTargetLoadBalancingPolicy::new(server, None)));
        read.set_consistency(consistency);
        let rows = self.session.query_unpaged(read, ()).await.ok()?.into_rows_result().unwrap();
        Some(rows.maybe_first_row::<(i64,)>().unwrap()?.0)
    }

    async fn until_renewed(&self) {
        let beat = || self.beat(0, Consistency::Quorum);
        let before = eventually("a lease", beat).await;
        eventually("a renewal", || async { beat().await.filter(|it| *it > before) }).await;
    }

    /// Reads the lease between two renewals through the third server, as a core there would.
    async fn read_from_the_future(&self) {
        self.until_renewed().await;
        eventually("a serial read", || self.beat(2, Consistency::Serial)).await;
    }

    /// Waits until the core's status and log contain `cause`, and returns the doctor's failures.
    async fn until_reported(&self, cause: &str) -> String {
        let core = self.deployment.nodes_of(self.region).next().unwrap();
        eventually(cause, || async {
            let reasons = core.status().await.ok()?["reasons"].to_string();
            let is_logged = core.logged_since(0).iter().any(|it| it.to_string().contains(cause));
            (reasons.contains(cause) && is_logged).then_some(())
        })
        .await;
        let config = core.config();
        failed_checks(self.deployment.command(self.region), &["--config", config.to_str().unwrap()])
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: alerts"]
async fn leases_outlast_a_jump_of_a_server_clock_and_the_cause_is_reported() {
    let deployment = &Deployment::with_services("");
    let (cluster, skewed) = (&deployment.cluster, &deployment.cluster.nodes[2]);
    let restart = || {
        skewed.kill();
        skewed.start();
        cluster.wait_ready();
    };
    skewed.set_clock_ahead(0);
    restart();
    deployment.until_healthy().await;
    let Some(monitor) = monitor(deployment, OUTAGE_SPEEDUP).await else { return };
    let session = &crate::cql::session(cluster).await;
    let [first, second] = [1, 2].map(|region| Lease { deployment, session, region });

    skewed.set_clock_ahead(JUMP_SECS);
    tokio::time::sleep(JUMP_LASTS).await;
    first.read_from_the_future().await;
    skewed.set_clock_ahead(0);
    first.until_renewed().await;
    monitor.until_firing(&["HearthStoreClockSkewed dc3 ticket"]).await;
    assert_eq!(first.until_reported("in dc3 is, or was before a correction").await, "clocks");

    // The server's ballots are still ahead. It forgets that before the next renewal can use it.
    second.read_from_the_future().await;
    restart();
    assert_eq!(second.until_reported("--paxos-only").await, "node");
    monitor.until_firing(&["HearthStoreClockSkewed us-east page"]).await;
    // The repair takes effect at once, but ends only when real time has caught up.
    let repair = format!("repair --paxos-only {}ctl_1", deployment.prefix);
    let mut repair = tokio::process::Command::from(cluster.nodes[0].nodetool_command(&repair));
    let _repair = repair.kill_on_drop(true).spawn().unwrap();
    second.until_renewed().await;
    monitor.until_resolved(&["HearthStoreClockSkewed"]).await;
}
