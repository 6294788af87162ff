//! The console of the local mesh, shared by the admin listeners of all regions. It stands outside
//! the nodes and reads their records directly, so it outlives any region.

use std::sync::Arc;

use admin::console::{
    Action, Console, ConsoleOptions, Cursor, Deployment, Report, Silence, Target,
};
use anyhow::{bail, ensure};
use async_trait::async_trait;
use control_api::RegionState;
use serde_json::{Value, json};
use tasks::Tasks;
use wire::{NodeId, RegionId};

use super::LocalWorld;
use super::region::Region;
use crate::assembly::Failing;
use crate::pages;

const WHOLE_REGIONS: &str = "`hearth up` drains whole regions: name a region";

impl LocalWorld {
    pub(super) fn console(self: &Arc<Self>, secret: String, tasks: Tasks) -> Arc<Console> {
        Console::new(ConsoleOptions {
            name: "hearth up".to_owned(),
            world: Arc::clone(&self.material.world),
            deployment: self.clone(),
            recorder: None,
            secret: Some(secret),
            page: pages::console(),
            tasks,
        })
    }

    fn region_at(&self, id: RegionId) -> anyhow::Result<Arc<Region>> {
        self.region(&self.material.world.region_name(id))
    }

    async fn preview(&self, action: &Action) -> anyhow::Result<Option<Value>> {
        if let Action::Drain(Target::Node(_)) | Action::Undrain(Target::Node(_)) = action {
            bail!(WHOLE_REGIONS);
        }
        let Action::Failover { region, .. } = action else { return Ok(None) };
        let (core, world) = (self.core_beside(*region)?, &self.material.world);
        Ok(Some(json!(core.fail(world, &world.region_name(*region), Failing::Preview).await?)))
    }

    async fn obey(&self, action: &Action) -> anyhow::Result<Value> {
        let world = &self.material.world;
        match action {
            Action::Kill(Target::Region(id)) => self.region_at(*id)?.kill().await?,
            Action::Kill(Target::Node(id)) => self.region_of(id)?.kill_node(id).await?,
            Action::Restore(Target::Region(id)) => self.region_at(*id)?.restore().await?,
            Action::Restore(Target::Node(id)) => self.region_of(id)?.restore_node(id).await?,
            Action::Drain(Target::Region(id)) => self.region_at(*id)?.drain().await?,
            Action::Undrain(Target::Region(id)) => {
                let region = self.region_at(*id)?;
                let state = region.status().state;
                ensure!(state == RegionState::Drained, "the region is {state}, and not drained");
                region.restore().await?;
            }
            Action::Drain(Target::Node(_)) | Action::Undrain(Target::Node(_)) => {
                bail!(WHOLE_REGIONS)
            }
            Action::Cut(a, b) => self.material.conditions.cut(a.0, b.0),
            Action::Heal(a, b) => self.material.conditions.heal(a.0, b.0),
            Action::Failover { region, .. } | Action::Failback(region) => {
                return self.core_beside(*region)?.relocate(world, action).await;
            }
            Action::Move { to, .. } => {
                return self.a_core(|region| region.id == *to)?.relocate(world, action).await;
            }
        }
        Ok(json!({}))
    }
}

#[async_trait]
impl Deployment for LocalWorld {
    fn nodes(&self) -> Vec<NodeId> {
        self.material.world.nodes()
    }

    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, Silence> {
        self.regions.iter().find_map(|region| region.report(node, cursor)).ok_or(Silence::Killed)
    }

    fn is_cut(&self, a: RegionId, b: RegionId) -> bool {
        self.material.conditions.link(a.0, b.0).cut
    }

    fn can(&self) -> &'static [&'static str] {
        &["drain", "undrain", "failover", "failback", "move", "kill", "restore", "cut", "heal"]
    }

    async fn dry_run(&self, action: &Action) -> Result<Option<Value>, String> {
        self.preview(action).await.map_err(|error| format!("{error:#}"))
    }

    async fn carry_out(&self, action: &Action) -> Result<Value, String> {
        self.obey(action).await.map_err(|error| format!("{error:#}"))
    }
}
