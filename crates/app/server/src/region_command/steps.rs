//! Describes each step, and either performs it or verifies that the operator has.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use core_region::region_change::{catch_up_pending, handover_pending};
use serde::de::DeserializeOwned;
use topology::RegionState;
use topology::region_change::{Direction, Step};
use wire::{NodeId, NodeRole};

use super::Change;
use super::progress::ZoneProgress;
use crate::node_process::region_change::Rollout;

/// Time after which no request uses the previous replicas. Nodes abandon a request after 3 s.
const REQUESTS_DRAIN: Duration = Duration::from_secs(10);
const COPY_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Change {
    /// Returns the step's name for scripts, and its description.
    pub(super) fn describe(&self, step: Step) -> (&'static str, String) {
        let name = &self.region.name;
        match step {
            Step::SetReplicas(count) => (
                "set-replicas",
                format!("Set the number of replicas in {name} to {count} (automatic)"),
            ),
            Step::Repair(_) => ("repair", "Run a full repair".to_owned()),
            Step::RollOut(state) => {
                let also = match state {
                    RegionState::Joining => " add its nodes to nodes.toml,",
                    RegionState::Retired => " remove its nodes and buckets from the other files,",
                    RegionState::Active | RegionState::Leaving => "",
                };
                let state = state.name();
                let text = format!(
                    "Set state = \"{state}\" for {name} in the world file,{also} and restart the \
                     running nodes one at a time"
                );
                (state, text)
            }
            Step::StartNodes => ("start-nodes", format!("Start the nodes of {name}")),
            Step::CatchUp => {
                ("catch-up", format!("Wait until {name} has replicated the single-region shards"))
            }
            Step::FailOver => {
                ("failover", format!("Run `hearth region failover {name}` on one of its cores"))
            }
            Step::CopyFiles => ("copy-files", "Copy files and legal holds (automatic)".to_owned()),
            Step::StopNodes => (
                "stop-nodes",
                format!("Send clients to other regions, and stop the nodes of {name}"),
            ),
        }
    }

    /// Succeeds if the zone's next step is complete afterwards.
    pub(super) async fn attempt(
        &self,
        progress: &ZoneProgress<'_>,
        is_confirmed: bool,
    ) -> anyhow::Result<()> {
        let (zone, store, region) = (progress.zone, &progress.store, self.region.id);
        let handover = || Box::pin(handover_pending(store, &self.world, zone, region));
        match self.steps[progress.next] {
            Step::SetReplicas(count) => {
                let schema = progress.connection.schema();
                Box::pin(schema.set_replicas(zone.id, &progress.datacenter, count)).await?;
                tokio::time::sleep(REQUESTS_DRAIN).await;
            }
            Step::Repair(count) => {
                Box::pin(self.verify_repair(progress, count, is_confirmed)).await?
            }
            Step::RollOut(state) => {
                self.verify_rollout(state).await?;
                if state == RegionState::Retired {
                    require_none(handover().await?)?;
                }
            }
            Step::StartNodes => {
                let Rollout { listed, alive, agreeing, .. } =
                    self.ask_core::<Rollout>("/rollout").await?;
                let is_core = |node: &NodeId| node.region == region && node.role == NodeRole::Core;
                ensure!(listed.iter().any(is_core), "nodes.toml lists no core of the region");
                let pending = listed.union(&alive).filter(|node| !agreeing.contains(*node));
                self.require_no_node(pending, "is down or has another world")?;
            }
            Step::CatchUp => {
                require_none(Box::pin(catch_up_pending(store, &self.world, zone, region)).await?)?;
            }
            Step::FailOver => require_none(handover().await?)?,
            Step::CopyFiles => {
                if self.direction == Direction::Remove {
                    self.verify_rollout(RegionState::Leaving).await?;
                }
                let path = format!("/zones/{}/copy-files", zone.name);
                let in_zone = || format!("zone {}", zone.name);
                while self.ask_core::<Option<bool>>(&path).await.with_context(in_zone)?.is_none() {
                    tokio::time::sleep(COPY_POLL_INTERVAL).await;
                }
            }
            Step::StopNodes => {
                let Rollout { alive, .. } = self.ask_core::<Rollout>("/rollout").await?;
                self.require_no_node(alive.iter().filter(|it| it.region == region), "is running")?;
                // The region may have been failed back since the handover was verified.
                require_none(handover().await?)?;
            }
        }
        Ok(())
    }

    async fn verify_repair(
        &self,
        progress: &ZoneProgress<'_>,
        replicas: usize,
        is_confirmed: bool,
    ) -> anyhow::Result<()> {
        let (zone, store, schema) = (progress.zone, &progress.store, progress.connection.schema());
        Box::pin(schema.expect_replicas(zone.id, &progress.datacenter, replicas)).await?;
        let since_ms = progress.record.as_ref().context("the change is not recorded")?.since_ms;
        match Box::pin(schema.is_repaired(zone.id, since_ms)).await? {
            Some(is_repaired) => ensure!(
                is_repaired,
                "no full repair has covered all of zone {} since this step began",
                zone.name
            ),
            None => {
                ensure!(is_confirmed, "confirm the repair with --repaired {}", progress.next + 1)
            }
        }
        // ScyllaDB's repair omits unfinished conditional writes. A serial read settles them.
        for shard in self.world.all_shards().into_iter().filter(|shard| shard.zone == zone.id) {
            store.lease(shard).await?;
        }
        for region in zone.homes() {
            store.core_leases(zone.id, region).await?;
        }
        if zone.is_encrypted {
            store.key_record(zone.id).await?;
        }
        store.failed_over(zone.id).await?;
        Ok(())
    }

    /// A listed node that is down counts as not restarted, because it may only be partitioned.
    async fn verify_rollout(&self, state: RegionState) -> anyhow::Result<()> {
        let (name, actual) = (&self.region.name, self.region.state);
        ensure!(actual == state, "{name} is {} in the world file", actual.name());
        let Rollout { world, listed, alive, agreeing } =
            self.ask_core::<Rollout>("/rollout").await?;
        ensure!(world == self.world.digests().digest, "the core at --admin has another world");
        let starts_later =
            |node: &NodeId| state == RegionState::Joining && node.region == self.region.id;
        let pending =
            listed.union(&alive).filter(|it| !agreeing.contains(*it) && !starts_later(it));
        self.require_no_node(pending, "is down or has another world")
    }

    fn require_no_node<'a>(
        &self,
        mut nodes: impl Iterator<Item = &'a NodeId>,
        problem: &str,
    ) -> anyhow::Result<()> {
        require_none(nodes.next().map(|node| format!("{} {problem}", self.world.name_of(node))))
    }

    async fn ask_core<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let hint = "this step needs --admin and --token-file of a core in another region";
        self.options.core.node()?.context(hint)?.execute(path).await
    }
}

fn require_none(obstacle: Option<String>) -> anyhow::Result<()> {
    obstacle.map_or(Ok(()), |obstacle| Err(anyhow!(obstacle)))
}
