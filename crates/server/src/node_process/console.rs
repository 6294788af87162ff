//! The console of a deployed node. It shows all nodes in `nodes.toml`, and accepts only the admin
//! commands that this node can execute itself.

use std::sync::Arc;

use admin::AdminCommand;
use admin::console::{Console, ConsoleOptions, Cursor, Deployment, NoReport, Report, State};
use async_trait::async_trait;
use serde_json::Value;
use tasks::clock::unix_ms;
use wire::{NodeId, NodeRole, RegionId};

use super::{Process, reports};
use crate::assembly::Node;
use crate::{observation, pages};

impl Process {
    pub(super) fn console(&self, secret: Option<String>) -> Arc<Console> {
        let shared = &self.shared;
        Console::new(ConsoleOptions {
            name: shared.context.name.clone(),
            world: Arc::clone(&shared.context.world),
            deployment: Arc::new(self.clone()),
            recorder: Some(Arc::clone(&shared.recorder)),
            secret,
            page: pages::console(),
            tasks: shared.tasks.clone(),
        })
    }

    /// Starts recording the node's state and serving reports to other consoles.
    pub(super) fn start_reporting(&self, node: Node) {
        let (tasks, reporter, this) = (&self.shared.tasks, self.clone(), self.clone());
        let report = move |cursor| reporter.own_report(cursor);
        tasks.spawn_until_stop("reports", reports::serve(node.mesh.clone(), tasks.clone(), report));
        tasks.spawn_until_stop("recorder", async move {
            let health = || (this.shared.lifecycle.state(), this.readiness());
            observation::record(&node, &this.shared.recorder, health).await;
        });
    }

    fn own_report(&self, cursor: Cursor) -> Report {
        let (node, recorder) = (self.shared.node.get(), &self.shared.recorder);
        if node.is_none() {
            // The recorder task has not started yet. Observe now, so that the operator can see why
            // the node is waiting.
            let starting = observation::observe(None, (State::Starting, self.readiness()));
            recorder.observe(starting, unix_ms());
        }
        recorder.report(cursor, node.and_then(observation::presence))
    }
}

#[async_trait]
impl Deployment for Process {
    fn nodes(&self) -> Vec<NodeId> {
        self.shared.addresses.borrow().iter().map(|(node, _)| node.clone()).collect()
    }

    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, NoReport> {
        if *node == self.shared.context.node {
            return Ok(self.own_report(cursor));
        }
        reports::request(&self.shared.node.get().ok_or(NoReport::Silent)?.mesh, node, cursor).await
    }

    fn supported_commands(&self) -> &'static [&'static str] {
        match self.shared.context.node.role {
            NodeRole::Core => &["drain", "undrain", "failover", "failback", "move"],
            NodeRole::Edge | NodeRole::Worker => &["drain", "undrain"],
        }
    }

    /// A deployment has no simulated faults.
    fn is_cut(&self, _: RegionId, _: RegionId) -> bool {
        false
    }

    async fn dry_run(&self, command: &AdminCommand) -> Result<Option<Value>, String> {
        let node = self.target_node(command).map_err(|error| format!("{error:#}"))?;
        let AdminCommand::Failover { region, .. } = command else { return Ok(None) };
        let preview = node.preview_failover(&self.shared.context.world, *region).await;
        preview.map(Some).map_err(|error| format!("{error:#}"))
    }
}
