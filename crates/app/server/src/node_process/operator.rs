//! Executes admin commands on a running node.

use std::time::Duration;

use admin::console::State;
use admin::{AdminCommand, CommandHandler, Operator, ReloadOutcome, Target};
use anyhow::{anyhow, bail, ensure};
use boxed_async::boxed_async;
use serde_json::{Value, json};

use super::Process;
use super::region_change::Rollout;
use crate::assembly::Node;
use crate::residency::Report;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[boxed_async]
impl Operator for Process {
    fn drain(&self) -> Result<(), String> {
        let Some(drain) = self.shared.lifecycle.drain()? else { return Ok(()) };
        let node = self.node().map_err(|error| error.to_string())?.clone();
        tracing::info!("draining");
        let process = self.clone();
        self.shared.tasks.spawn("drain", async move {
            let spread = process.shared.role.spread();
            if drain.run_until_cancelled(node.drain(spread)).await.is_some() {
                process.shared.lifecycle.mark_drained(&drain);
                tracing::info!("drained");
            }
        });
        Ok(())
    }

    fn undrain(&self) -> Result<(), String> {
        self.shared.lifecycle.undrain(|| {
            if let Ok(node) = self.node() {
                node.undrain();
                tracing::info!("stopped draining");
            }
        })
    }

    async fn reload(&self) -> Result<ReloadOutcome, String> {
        let process = self.clone();
        let reloaded = tokio::task::spawn_blocking(move || process.reload_all()).await;
        reloaded.map_err(|error| format!("the reload panicked: {error}"))
    }
}

#[boxed_async]
impl CommandHandler for Process {
    async fn execute(&self, command: &AdminCommand) -> Result<Value, String> {
        self.run_command(command).await.map_err(|error| format!("{error:#}"))
    }
}

impl Process {
    /// Returns the running node. Fails if the command is a drain or undrain of another target.
    pub(super) fn target_node(&self, command: &AdminCommand) -> anyhow::Result<&Node> {
        let context = &self.shared.context;
        if let AdminCommand::Drain(target) | AdminCommand::Undrain(target) = command {
            ensure!(
                *target == Target::Node(context.node.clone()),
                "this is {}, and a node drains only itself: use the console of the node to \
                 drain",
                context.name
            );
        }
        self.node()
    }

    /// Inspects the replication of all keyspaces, and the files and indexes that this node can reach.
    async fn residency(&self, node: &Node) -> anyhow::Result<Value> {
        let Some((store, services)) = self.shared.store.get().zip(self.shared.services.get())
        else {
            bail!("{} is an edge; send this command to each core and worker", node.id)
        };
        let world = &self.shared.context.world;
        let mut report = Report::new(world, services);
        for zone in &world.zones {
            for (keyspace, datacenter, region) in store.schema().foreign_replicas(zone.id).await? {
                let place = format!("keyspace {keyspace} in datacenter {datacenter}");
                let region = region.map_or(datacenter, |region| world.region_name(region));
                report.add_rows(zone, &region, &place);
            }
        }
        report.inspect_files(node, services).await?;
        Ok(json!(report.tenants))
    }

    async fn run_command(&self, command: &AdminCommand) -> anyhow::Result<Value> {
        let (node, lifecycle) = (self.target_node(command)?, &self.shared.lifecycle);
        match command {
            AdminCommand::Drain(_) => {
                self.drain().map_err(|reason| anyhow!(reason))?;
                while lifecycle.state() == State::Draining {
                    tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
                }
                ensure!(lifecycle.state().is_leaving(), "the drain was cancelled");
            }
            AdminCommand::Undrain(_) => self.undrain().map_err(|reason| anyhow!(reason))?,
            AdminCommand::Failover { .. }
            | AdminCommand::Failback(_)
            | AdminCommand::Move { .. }
            | AdminCommand::Unpin(_)
            | AdminCommand::Compliance { .. }
            | AdminCommand::EndSessions { .. } => {
                return node.execute(&self.shared.context.world, command).await;
            }
            AdminCommand::AccountCode { tenant, username } => {
                let url =
                    self.shared.addresses.borrow().url_near(node.id.region).map(str::to_owned);
                return node
                    .account_code(tenant, username.as_deref(), &url.unwrap_or_default())
                    .await;
            }
            AdminCommand::Rollout => {
                return Ok(json!(Rollout::observe(node, &self.shared.addresses.borrow())));
            }
            AdminCommand::CopyFiles(zone) => return self.shared.file_copies.poll(node, *zone),
            AdminCommand::Residency => return Box::pin(self.residency(node)).await,
            AdminCommand::Kill(_)
            | AdminCommand::KillSilently(_)
            | AdminCommand::Restore(_)
            | AdminCommand::Cut(..)
            | AdminCommand::Heal(..) => {
                bail!("only `hearth up` can simulate failures")
            }
        }
        Ok(json!({ "state": lifecycle.state() }))
    }
}
