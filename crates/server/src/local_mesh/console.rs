//! The console of the local mesh, shared by the admin listeners of all regions. It runs outside the
//! nodes and reads their records directly, so it survives the loss of any region.

use std::sync::Arc;

use ::admin::{AdminCommand, CommandHandler, Target};
use admin::console::{Console, ConsoleOptions, Cursor, Deployment, NoReport, Report};
use anyhow::{bail, ensure};
use async_trait::async_trait;
use control_api::{EndedSessions, PurgeStatus, RegionState};
use serde_json::{Value, json};
use tasks::Tasks;
use topology::world::Zone;
use wire::{NodeId, RegionId};

use super::LocalWorld;
use super::region::Region;
use crate::assembly::Node;
use crate::pages;

const WHOLE_REGIONS: &str = "`hearth up` drains only whole regions: specify a region";

impl LocalWorld {
    pub(super) fn console(self: &Arc<Self>, secret: String, tasks: Tasks) -> Arc<Console> {
        Console::new(ConsoleOptions {
            name: "hearth up".to_owned(),
            world: Arc::clone(&self.resources.world),
            deployment: self.clone(),
            recorder: None,
            secret: Some(secret),
            page: pages::console(),
            tasks,
        })
    }

    fn region_by_id(&self, id: RegionId) -> anyhow::Result<Arc<Region>> {
        self.region(&self.resources.world.region_name(id))
    }

    /// Returns the result of a purge if the zone has no running core to report it.
    fn purge_of_stopped_zone(&self, zone: &Zone) -> Option<PurgeStatus> {
        let regions = self.regions.iter().filter(|region| zone.regions.contains(&region.id));
        let is_stopped = regions.clone().all(|region| region.with_running_core(|_| ()).is_none());
        is_stopped.then(|| PurgeStatus {
            zone: zone.name.clone(),
            waiting_for: regions.map(|region| region.info.name.clone()).collect(),
            ..PurgeStatus::default()
        })
    }

    async fn preview(&self, command: &AdminCommand) -> anyhow::Result<Option<Value>> {
        if let AdminCommand::Drain(Target::Node(_)) | AdminCommand::Undrain(Target::Node(_)) =
            command
        {
            bail!(WHOLE_REGIONS);
        }
        let AdminCommand::Failover { region, .. } = *command else { return Ok(None) };
        let preview = |core: Node| {
            let world = Arc::clone(&self.resources.world);
            async move { core.preview_failover(&world, region).await }
        };
        self.on_core(|other| self.are_peers(region, other.id), preview).await.map(Some)
    }

    async fn run_command(&self, command: &AdminCommand) -> anyhow::Result<Value> {
        let execute = |core: Node| {
            let (world, command) = (Arc::clone(&self.resources.world), command.clone());
            async move { core.execute(&world, &command).await }
        };
        match command {
            AdminCommand::Kill(Target::Region(id)) => self.region_by_id(*id)?.kill().await?,
            AdminCommand::Kill(Target::Node(id)) => self.region_of(id)?.kill_node(id).await?,
            AdminCommand::Restore(Target::Region(id)) => self.region_by_id(*id)?.restore().await?,
            AdminCommand::Restore(Target::Node(id)) => self.region_of(id)?.restore_node(id).await?,
            AdminCommand::Drain(Target::Region(id)) => self.region_by_id(*id)?.drain().await?,
            AdminCommand::Undrain(Target::Region(id)) => {
                let region = self.region_by_id(*id)?;
                let state = region.status().state;
                ensure!(state == RegionState::Drained, "the region is {state}, not drained");
                region.restore().await?;
            }
            AdminCommand::Drain(Target::Node(_)) | AdminCommand::Undrain(Target::Node(_)) => {
                bail!(WHOLE_REGIONS)
            }
            AdminCommand::Cut(a, b) => self.resources.conditions.cut(a.0, b.0),
            AdminCommand::Heal(a, b) => self.resources.conditions.heal(a.0, b.0),
            AdminCommand::Failover { region, .. } | AdminCommand::Failback(region) => {
                return self.on_core(|other| self.are_peers(*region, other.id), execute).await;
            }
            AdminCommand::EndSessions { tenant, user } => {
                let mut ended = EndedSessions::default();
                for edge in self.regions.iter().flat_map(|region| region.edges()) {
                    ended.sessions += edge.end_sessions(tenant, user.as_ref())?.sessions;
                }
                return Ok(json!(ended));
            }
            AdminCommand::Compliance { zone, operation, .. } => {
                let zone = zone.and_then(|zone| self.resources.world.zone(zone));
                let is_in_zone =
                    |it: &Region| zone.is_none_or(|zone| zone.regions.contains(&it.id));
                if operation == "purge"
                    && let Some(status) = zone.and_then(|zone| self.purge_of_stopped_zone(zone))
                {
                    return Ok(json!(status));
                }
                return self.on_core(is_in_zone, execute).await;
            }
            AdminCommand::Residency => return Ok(json!(Box::pin(self.residency()).await?)),
            AdminCommand::Move { to, .. } => {
                return self.on_core(|region| region.id == *to, execute).await;
            }
        }
        Ok(json!({}))
    }
}

#[async_trait]
impl Deployment for LocalWorld {
    fn nodes(&self) -> Vec<NodeId> {
        self.resources.world.nodes()
    }

    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, NoReport> {
        self.regions.iter().find_map(|region| region.report(node, cursor)).ok_or(NoReport::Killed)
    }

    fn is_cut(&self, a: RegionId, b: RegionId) -> bool {
        self.resources.conditions.link(a.0, b.0).cut
    }

    fn supported_commands(&self) -> &'static [&'static str] {
        &["drain", "undrain", "failover", "failback", "move", "kill", "restore", "cut", "heal"]
    }

    async fn dry_run(&self, command: &AdminCommand) -> Result<Option<Value>, String> {
        self.preview(command).await.map_err(|error| format!("{error:#}"))
    }
}

#[async_trait]
impl CommandHandler for LocalWorld {
    async fn execute(&self, command: &AdminCommand) -> Result<Value, String> {
        self.run_command(command).await.map_err(|error| format!("{error:#}"))
    }
}
