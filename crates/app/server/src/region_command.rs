//! `hearth region add` and `hearth region remove`: guide an operator through the
//! [steps](topology::region_change) of a region change.
//!
//! Each run performs or verifies steps until one needs the operator, and prints what to do. The
//! progress is stored in the database, so a run can be interrupted and repeated from any machine.

mod progress;
mod steps;

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use control_api::client::AdminEndpoint;
use control_api::out;
use serde_json::json;
use topology::region_change::{Direction, Step};
use topology::{Region, RegionState, World};

use self::progress::ZoneProgress;
use crate::node_process::config::CoreConfig;
use crate::node_process::read_world;

/// The options of both commands.
#[derive(Args, Debug)]
pub struct Options {
    /// Region name
    name: String,
    /// Configuration file of a core, which refers to the edited world file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Check that the change is possible and print its steps, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Confirm that the repair of this step has succeeded (ScyllaDB only)
    #[arg(long, value_name = "STEP", conflicts_with = "dry_run")]
    repaired: Option<usize>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// The requested change.
struct Change {
    options: Options,
    direction: Direction,
    config: CoreConfig,
    world: World,
    region: Region,
    steps: Vec<Step>,
}

/// Advances the change as far as possible.
///
/// # Errors
/// Fails if the change is refused, or is not complete yet.
pub async fn run(direction: Direction, options: Options) -> anyhow::Result<()> {
    let config = CoreConfig::read(&options.config)?;
    let world = read_world(&config.common.who.world)?;
    let name = &options.name;
    let region = world.regions.iter().chain(&world.retired).find(|it| it.name == *name).cloned();
    let region = region.with_context(|| match direction {
        Direction::Add => format!(
            "the world has no region {name:?}: add a [[region]] with state = \"joining\", and \
             append it to its zones and to [store] datacenters"
        ),
        Direction::Remove => format!("the world has no region {name:?}"),
    })?;
    if (direction, region.state) == (Direction::Remove, RegionState::Active) {
        world.with_state(region.id, RegionState::Leaving)?;
    }
    ensure!(
        (direction, region.state) != (Direction::Add, RegionState::Retired),
        "{name} is retired and cannot return: add a region with a new name and id"
    );
    let steps = direction.steps(config.store.replication_factor.get());
    let change = Change { options, direction, config, world, region, steps };
    let mut zones = Vec::new();
    for zone in &change.world.zones {
        if zone.homes().any(|home| home == change.region.id) {
            zones.push(Box::pin(ZoneProgress::load(&change, zone)).await?);
        }
    }
    ensure!(
        !zones.is_empty(),
        "{} is in no zone, so it stores nothing: edit the world file and restart the nodes",
        change.region.name
    );
    if change.options.dry_run {
        return Box::pin(change.print_plan(&zones)).await;
    }
    Box::pin(change.advance(&mut zones)).await
}

impl Change {
    async fn print_plan(&self, zones: &[ZoneProgress<'_>]) -> anyhow::Result<()> {
        for index in 0..self.steps.len() {
            let status =
                if zones.iter().all(|zone| zone.next > index) { "done" } else { "planned" };
            self.print_step(zones, index, status).await?;
        }
        Ok(())
    }

    /// No zone starts a step before all zones have finished the previous one, because they share
    /// the world file and the nodes.
    async fn advance(&self, zones: &mut [ZoneProgress<'_>]) -> anyhow::Result<()> {
        for zone in zones.iter_mut() {
            let next = zone.next;
            Box::pin(zone.save(self, next)).await?;
        }
        let first = zones.iter().map(|zone| zone.next).min().unwrap_or_default();
        for index in first..self.steps.len() {
            let mut obstacle = None;
            for zone in zones.iter_mut().filter(|zone| zone.next == index) {
                // A repair that this run has only just requested cannot have finished.
                let is_confirmed = index == first && self.options.repaired == Some(index + 1);
                match Box::pin(self.attempt(zone, is_confirmed)).await {
                    Ok(()) => Box::pin(zone.save(self, index + 1)).await?,
                    Err(error) => obstacle = obstacle.or(Some(error)),
                }
            }
            if let Some(obstacle) = obstacle {
                self.print_step(zones, index, "waiting").await?;
                bail!(
                    "step {} is not complete: {obstacle:#}. Repeat this command to continue",
                    index + 1
                );
            }
            self.print_step(zones, index, "done").await?;
        }
        let name = &self.region.name;
        let summary = match self.direction {
            Direction::Add => format!("{name} is active"),
            Direction::Remove => format!(
                "{name} has no replicas. Decommission its database servers, and erase its disks, \
                 buckets, indexes and backups: deletions no longer reach them"
            ),
        };
        if self.options.json {
            return Ok(out::json(&json!({ "status": "complete", "description": summary }))?);
        }
        Ok(out::line(summary)?)
    }

    async fn print_step(
        &self,
        zones: &[ZoneProgress<'_>],
        index: usize,
        status: &str,
    ) -> anyhow::Result<()> {
        let (step, number, total) = (self.steps[index], index + 1, self.steps.len());
        let ((action, description), mut commands) = (self.describe(step), Vec::new());
        for zone in zones.iter().filter(|zone| zone.next <= index) {
            let schema = zone.connection.schema();
            if let Step::Repair(_) = step {
                let repairs = Box::pin(schema.repair_commands(zone.zone.id)).await?;
                commands.extend(repairs.map(|command| command.to_string()));
            } else if let (Step::SetReplicas(count), true) = (step, self.options.dry_run) {
                let statements = schema.replica_statements(zone.zone.id, &zone.datacenter, count);
                commands.extend(Box::pin(statements).await?);
            }
        }
        if self.options.json {
            return Ok(out::json(&json!({
                "step": number, "steps": total, "status": status, "action": action,
                "description": description, "commands": commands,
            }))?);
        }
        out::line(format_args!("{number}/{total} [{status}] {description}"))?;
        Ok(commands.iter().try_for_each(|command| out::line(format_args!("    {command}")))?)
    }
}
