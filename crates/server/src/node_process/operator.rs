//! Executes admin commands on a running node.

use std::time::Duration;

use admin::console::State;
use admin::{AdminCommand, CommandHandler, Operator, ReloadOutcome, Target};
use anyhow::{anyhow, bail, ensure};
use async_trait::async_trait;
use serde_json::{Value, json};

use super::Process;
use crate::assembly::Node;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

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

    fn reload(&self) -> ReloadOutcome {
        self.reload_all()
    }
}

#[async_trait]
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
            | AdminCommand::EndSessions { .. } => {
                return node.execute(&self.shared.context.world, command).await;
            }
            AdminCommand::Kill(_)
            | AdminCommand::Restore(_)
            | AdminCommand::Cut(..)
            | AdminCommand::Heal(..) => {
                bail!("only `hearth up` can simulate failures")
            }
        }
        Ok(json!({ "state": lifecycle.state() }))
    }
}
