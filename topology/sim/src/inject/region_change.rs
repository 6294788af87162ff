//! A simulated operator who follows the [steps](topology::region_change) of `hearth region add` and
//! `hearth region remove`, with one replica per region.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use core_region::region_change::{catch_up_pending, handover_pending};
use topology::region_change::{Direction, Step};
use topology::{RegionState, World};
use wire::RegionId;

use super::{Injector, Rolling, spawn, stop};
use crate::cluster::{Cluster, with_first_regions};
use crate::mutant::Mutant;
use crate::nodes::NodeService;

/// The minimum duration of a step. It exceeds the store's statement timeout.
const STEP_MIN: Duration = Duration::from_millis(2_500);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The remaining steps of all requested changes.
pub(super) struct Changes {
    mutant: Option<Mutant>,
    steps: VecDeque<(RegionId, Step)>,
    /// When the first of `steps` began.
    since: Option<Duration>,
    /// The step is complete when all of these are set.
    conditions: Vec<Arc<AtomicBool>>,
}

impl Changes {
    pub(super) fn new(mutant: Option<Mutant>) -> Self {
        Self { mutant, steps: VecDeque::new(), since: None, conditions: Vec::new() }
    }

    pub(super) fn queue(&mut self, region: RegionId, direction: Direction) {
        let mut steps = direction.steps(1);
        if self.mutant == Some(Mutant::RepairSkipped) {
            steps.retain(|step| !matches!(step, Step::Repair(_)));
        } else if self.mutant == Some(Mutant::ReplicaDroppedEarly) {
            steps.sort_by_key(|step| *step != Step::SetReplicas(0));
        }
        self.steps.extend(steps.into_iter().map(|step| (region, step)));
    }
}

impl Injector {
    /// Returns the current step of a region change.
    #[must_use]
    pub fn unfinished_step(&self) -> Option<Step> {
        self.changes.steps.front().map(|(_, step)| *step)
    }

    pub(super) fn advance_change(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let Some(&(region, step)) = self.changes.steps.front() else { return Ok(()) };
        let Some(since) = self.changes.since else {
            tracing::info!(region = region.0, ?step, "region change");
            self.changes.since = Some(cluster.now());
            return self.begin_step(cluster, region, step);
        };
        if cluster.now() < since + STEP_MIN
            || self.rolling.is_some()
            || !self.changes.conditions.iter().all(|is_met| is_met.load(Ordering::Relaxed))
        {
            return Ok(());
        }
        if let Step::Repair(replicas) = step {
            let mut regions: Vec<_> = cluster.world.regions.iter().map(|it| it.id).collect();
            regions.extend((replicas > 0).then_some(region));
            // A repair fails while a replica is down.
            if !regions.iter().all(|region| cluster.store.is_up(*region)) {
                return Ok(());
            }
            for region in regions {
                cluster.store.repair(region);
            }
        } else if step == Step::StopNodes {
            for node in cluster.nodes_of(region) {
                cluster.kill(&node, false);
            }
        }
        self.changes.steps.pop_front();
        self.changes.conditions.clear();
        self.changes.since = None;
        Ok(())
    }

    fn begin_step(
        &mut self,
        cluster: &mut Cluster,
        region: RegionId,
        step: Step,
    ) -> anyhow::Result<()> {
        match step {
            Step::SetReplicas(0) => cluster.store.retire(region),
            Step::SetReplicas(_) => {
                for zone in world_with(cluster, region).zones_of(region) {
                    cluster.store.set_zone(zone.id, &zone.regions);
                }
            }
            Step::RollOut(state) => {
                let is_new = state == RegionState::Joining;
                let world = if is_new { &world_with(cluster, region) } else { &*cluster.world };
                cluster.world = Arc::new(world.with_state(region, state)?);
                let remaining = cluster.alive().cloned().collect();
                self.rolling = Some(Rolling { remaining, current: None });
            }
            Step::StartNodes => {
                for node in cluster.nodes_of(region) {
                    cluster.start(&node)?;
                }
            }
            Step::CatchUp => self.changes.conditions = watch_store(cluster, region, step)?,
            Step::FailOver => {
                // Only the region's own cores are certain to be in all of its zones.
                for node in cluster.nodes_of(region) {
                    spawn(cluster, &node, |_, service| async move {
                        let NodeService::Core(core) = service else { return };
                        while core.fail_over(region, false).await.is_err() {
                            tokio::time::sleep(CHECK_INTERVAL).await;
                        }
                    });
                }
                self.changes.conditions = watch_store(cluster, region, step)?;
            }
            Step::StopNodes => {
                self.changes.conditions = watch_store(cluster, region, step)?;
                for node in cluster.nodes_of(region) {
                    self.changes.conditions.push(stop(cluster, &node));
                }
            }
            // A repair takes effect when its step ends, and the simulator has no files.
            Step::Repair(_) | Step::CopyFiles => {}
        }
        Ok(())
    }
}

/// Returns the scenario's world without the regions that are added after this one.
fn world_with(cluster: &Cluster, region: RegionId) -> World {
    let world = &cluster.resources.world;
    with_first_regions(world, world.regions.iter().take_while(|it| it.id != region).count() + 1)
}

/// Repeats the command's own check of a step in each zone, and sets a flag when it passes.
fn watch_store(
    cluster: &Cluster,
    region: RegionId,
    step: Step,
) -> anyhow::Result<Vec<Arc<AtomicBool>>> {
    let runtime = cluster.store_runtime().context("the replicas are not running")?;
    let mut conditions = Vec::new();
    for zone in cluster.world.zones_of(region) {
        let store = cluster.store.store(zone.active_regions().next().unwrap_or(region));
        let (world, zone) = (Arc::clone(&cluster.world), zone.clone());
        let is_met = Arc::new(AtomicBool::new(false));
        conditions.push(Arc::clone(&is_met));
        runtime.spawn(async move {
            while !is_met.load(Ordering::Relaxed) {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let pending = if step == Step::CatchUp {
                    catch_up_pending(&store, &world, &zone, region).await
                } else {
                    handover_pending(&store, &world, &zone, region).await
                };
                is_met.store(matches!(pending, Ok(None)), Ordering::Relaxed);
            }
        });
    }
    Ok(conditions)
}
