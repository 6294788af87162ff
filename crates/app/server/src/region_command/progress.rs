//! Reads and stores the step that a region change has reached in one zone.

use std::sync::Arc;

use ::store::Store;
use anyhow::{Context as _, bail, ensure};
use core_region::region_change::failover_in_effect;
use store_cql::Scylla;
use store_cql::schema::RegionChange;
use topology::region_change::Direction;
use topology::{RegionState, Zone};

use super::Change;
use crate::node_process::store;

pub(super) struct ZoneProgress<'a> {
    pub(super) zone: &'a Zone,
    pub(super) connection: Scylla,
    /// Used for leases and progress marks only, so the command may run outside the zone.
    pub(super) store: Arc<dyn Store>,
    /// The datacenter of the region that changes.
    pub(super) datacenter: String,
    pub(super) record: Option<RegionChange>,
    /// Index of the first step that is not complete.
    pub(super) next: usize,
}

impl<'a> ZoneProgress<'a> {
    /// Determines where the change continues, or refuses it. Writes nothing.
    pub(super) async fn load(change: &Change, zone: &'a Zone) -> anyhow::Result<Self> {
        let Change { config, world, region, .. } = change;
        let stable = zone.active_regions().find(|other| *other != region.id).unwrap_or(region.id);
        let mut options = store::options(config, world, stable)?;
        options.zones.retain(|(id, _)| *id == zone.id);
        let connection = Box::pin(store::connect_once(&options, config)).await?;
        let store = Box::pin(connection.store()).await?;
        let record = Box::pin(connection.schema().region_change(zone.id)).await?;
        let configured = config.store.datacenters.get(&region.name);
        let datacenter = record.as_ref().map(|it| &it.datacenter).or(configured);
        let datacenter = datacenter.cloned().unwrap_or_default();
        let mut progress = Self { zone, connection, store, datacenter, record, next: 0 };
        progress.next = match &progress.record {
            Some(record) => resume(change, record)?,
            None => Box::pin(progress.begin(change)).await?,
        };
        Ok(progress)
    }

    /// Without a record, the change has either not started or is complete.
    async fn begin(&self, change: &Change) -> anyhow::Result<usize> {
        let Change { config, world, region, .. } = change;
        let (name, datacenter) = (&region.name, &self.datacenter);
        let sharing = config.store.datacenters.values().filter(|it| *it == datacenter).count();
        ensure!(
            sharing <= 1,
            "[store] datacenters: {name} shares {datacenter} with another region"
        );
        let is_member = matches!(region.state, RegionState::Active | RegionState::Leaving);
        let replicas = if is_member { config.store.replication_factor.get() } else { 0 };
        let schema = self.connection.schema();
        Box::pin(schema.expect_replicas(self.zone.id, datacenter, replicas)).await.with_context(
            || format!("the database does not fit state = \"{}\" of {name}", region.state.name()),
        )?;
        if is_member == (change.direction == Direction::Add) {
            ensure!(region.state != RegionState::Leaving, "{name} is leaving: set it to active");
            return Ok(change.steps.len());
        }
        if let Some(obstacle) =
            failover_in_effect(&self.store, world, self.zone, Some(region.id)).await?
        {
            bail!(obstacle);
        }
        Ok(0)
    }

    /// Records that the steps before `next` are complete. The record is deleted after the last one.
    pub(super) async fn save(&mut self, change: &Change, next: usize) -> anyhow::Result<()> {
        let index = i32::try_from(next)?;
        let new = change.steps.get(next).map(|step| RegionChange {
            region: change.region.id.0.into(),
            datacenter: self.datacenter.clone(),
            is_addition: change.direction == Direction::Add,
            step: index,
            in_service: step.allows_nodes(),
            since_ms: self.record.as_ref().map_or(0, |old| old.since_ms),
        });
        if new != self.record {
            let (schema, zone) = (self.connection.schema(), self.zone.id);
            Box::pin(schema.swap_region_change(zone, self.record.as_ref(), new.as_ref())).await?;
            self.record = Box::pin(schema.region_change(zone)).await?;
            let position = |it: &RegionChange| (it.is_addition, it.step);
            ensure!(
                self.record.as_ref().map(position) == new.as_ref().map(position),
                "another command is changing the regions: run one at a time"
            );
        }
        self.next = next;
        Ok(())
    }
}

/// Returns the recorded step, or the step that undoes it if the direction has been reversed.
fn resume(change: &Change, record: &RegionChange) -> anyhow::Result<usize> {
    let (direction, verb) =
        if record.is_addition { (Direction::Add, "add") } else { (Direction::Remove, "remove") };
    let region = wire::RegionId(u16::try_from(record.region)?);
    let unfinished =
        format!("finish `hearth region {verb} {}` first", change.world.region_name(region));
    ensure!(region == change.region.id, "{unfinished}");
    let steps = direction.steps(change.config.store.replication_factor.get());
    let step = steps.get(usize::try_from(record.step)?).copied();
    let step = step.filter(|step| step.allows_nodes() == record.in_service);
    let step = step.context("[store] replication_factor must not change during a region change")?;
    let step = if direction == change.direction { Some(step) } else { direction.undo(step) };
    change.steps.iter().position(|it| Some(*it) == step).context(unfinished)
}
