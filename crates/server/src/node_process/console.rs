//! The console of a real node. It shows all nodes of `nodes.toml`, and takes only the orders that
//! this node can carry out itself.

use std::sync::Arc;
use std::time::Duration;

use admin::Operator as _;
use admin::console::{
    Action, Console, ConsoleOptions, Cursor, Deployment, Report, Silence, State, Target,
};
use anyhow::{anyhow, bail, ensure};
use async_trait::async_trait;
use serde_json::{Value, json};
use tasks::clock::unix_ms;
use wire::{NodeId, NodeRole, RegionId};

use super::{Process, reports};
use crate::assembly::{Failing, Node};
use crate::{observation, pages};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Process {
    pub(super) fn console(&self, secret: Option<String>) -> Arc<Console> {
        let shared = &self.shared;
        Console::new(ConsoleOptions {
            name: shared.site.name.clone(),
            world: Arc::clone(&shared.site.world),
            deployment: Arc::new(self.clone()),
            recorder: Some(Arc::clone(&shared.recorder)),
            secret,
            page: pages::console(),
            tasks: shared.tasks.clone(),
        })
    }

    /// Records what happens to the node, and tells the consoles that ask.
    pub(super) fn start_reporting(&self, node: Node) {
        let (tasks, asked, this) = (&self.shared.tasks, self.clone(), self.clone());
        let report = move |cursor| asked.own_report(cursor);
        tasks.spawn_until_stop("reports", reports::serve(node.mesh.clone(), tasks.clone(), report));
        tasks.spawn_until_stop("recorder", async move {
            let health = || (this.shared.lifecycle.state(), this.readiness());
            observation::record(&node, &this.shared.recorder, health).await;
        });
    }

    fn own_report(&self, cursor: Cursor) -> Report {
        let (node, recorder) = (self.shared.node.get(), &self.shared.recorder);
        if node.is_none() {
            // Nothing records yet, and the operator wants to know what it waits for.
            let starting = observation::observe(None, (State::Starting, self.readiness()));
            recorder.observe(starting, unix_ms());
        }
        recorder.report(cursor, node.and_then(observation::presence))
    }

    /// The node, if the order is for it.
    fn addressed(&self, action: &Action) -> anyhow::Result<&Node> {
        let site = &self.shared.site;
        if let Action::Drain(target) | Action::Undrain(target) = action {
            ensure!(
                *target == Target::Node(site.node.clone()),
                "this is {}, and a node drains only itself: open the console of each node",
                site.name
            );
        }
        self.node()
    }

    async fn preview(&self, action: &Action) -> anyhow::Result<Option<Value>> {
        let (node, world) = (self.addressed(action)?, &self.shared.site.world);
        let Action::Failover { region, .. } = action else { return Ok(None) };
        Ok(Some(json!(node.fail(world, &world.region_name(*region), Failing::Preview).await?)))
    }

    async fn obey(&self, action: &Action) -> anyhow::Result<Value> {
        let (node, lifecycle) = (self.addressed(action)?, &self.shared.lifecycle);
        match action {
            Action::Drain(_) => {
                self.drain().map_err(|why| anyhow!(why))?;
                while lifecycle.state() == State::Draining {
                    tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
                }
                ensure!(lifecycle.state().is_leaving(), "the drain was called off");
            }
            Action::Undrain(_) => self.undrain().map_err(|why| anyhow!(why))?,
            Action::Failover { .. } | Action::Failback(_) | Action::Move { .. } => {
                return node.relocate(&self.shared.site.world, action).await;
            }
            Action::Kill(_) | Action::Restore(_) | Action::Cut(..) | Action::Heal(..) => {
                bail!("only `hearth up` rehearses failures")
            }
        }
        Ok(json!({ "state": lifecycle.state() }))
    }
}

#[async_trait]
impl Deployment for Process {
    fn nodes(&self) -> Vec<NodeId> {
        self.shared.addresses.borrow().iter().map(|(node, _)| node.clone()).collect()
    }

    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, Silence> {
        if *node == self.shared.site.node {
            return Ok(self.own_report(cursor));
        }
        reports::ask(&self.shared.node.get().ok_or(Silence::Silent)?.mesh, node, cursor).await
    }

    fn can(&self) -> &'static [&'static str] {
        match self.shared.site.node.role {
            NodeRole::Core => &["drain", "undrain", "failover", "failback", "move"],
            NodeRole::Edge | NodeRole::Worker => &["drain", "undrain"],
        }
    }

    /// Nobody rehearses here.
    fn is_cut(&self, _: RegionId, _: RegionId) -> bool {
        false
    }

    async fn dry_run(&self, action: &Action) -> Result<Option<Value>, String> {
        self.preview(action).await.map_err(|error| format!("{error:#}"))
    }

    async fn carry_out(&self, action: &Action) -> Result<Value, String> {
        self.obey(action).await.map_err(|error| format!("{error:#}"))
    }
}
