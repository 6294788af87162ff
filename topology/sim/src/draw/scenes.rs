//! Scenes: sequences of related faults. Independent faults rarely coincide, so each scene times its
//! faults to test one step of a takeover.

use std::ops::RangeInclusive;

use rand::Rng as _;
use topology::Region;
use wire::{NodeId, NodeRole, RegionId};

use super::{BEGIN_MS, FAULT_MIN_MS, ScenarioRng};
use crate::fault::{CutDirection, CutTraffic, Fault, ScheduledFault};

/// Duration of an owner's outage, from just below the failure detection time to far above it.
const OUTAGE_MS: RangeInclusive<u64> = 900..=5_000;

#[derive(Clone, Copy)]
enum Scene {
    /// An owner pauses with writes in flight and resumes at about the time of the takeover.
    Zombie,
    /// The tail of the log is on too few replicas when the owner crashes, and the next owner
    /// crashes soon after.
    TornTail,
    /// An owner crashes while its possible successors are partitioned from each other.
    CompetingSuccessors,
    /// A region is partitioned from the others but keeps running and can reach the store.
    Isolated,
}

const SCENES: [Scene; 4] =
    [Scene::Zombie, Scene::TornTail, Scene::CompetingSuccessors, Scene::Isolated];

impl ScenarioRng<'_> {
    /// Draws the faults of one scene, all of which end by `quiet_start_ms`.
    pub(super) fn scene(&mut self, quiet_start_ms: u64) -> Vec<ScheduledFault> {
        let scene = SCENES[self.index(SCENES.len())];
        let at_ms = self.inner.random_range(BEGIN_MS + 500..=quiet_start_ms - 4_000);
        let mut builder = SceneBuilder { quiet_start_ms, faults: Vec::new() };
        match scene {
            Scene::Zombie => self.zombie(at_ms, &mut builder),
            Scene::TornTail => self.torn_tail(at_ms, &mut builder),
            Scene::CompetingSuccessors => self.competing_successors(at_ms, &mut builder),
            Scene::Isolated => self.isolated(at_ms, &mut builder),
        }
        builder.faults
    }

    /// Draws a fault that failure detection does not see, or sees differently in each region.
    pub(super) fn half_alive(&mut self, quiet_start_ms: u64) -> Vec<ScheduledFault> {
        let mut builder = SceneBuilder { quiet_start_ms, faults: Vec::new() };
        let at_ms = self.inner.random_range(BEGIN_MS..=3_000);
        if self.world.regions.len() > 1 && self.inner.random_ratio(1, 3) {
            self.staggered_heal(at_ms, &mut builder);
            return builder.faults;
        }
        let core = self.core();
        let is_regional = self.inner.random_ratio(1, 4);
        let nodes = if is_regional { cores(self.world.region(core.region)) } else { vec![core] };
        let (kind, delay_ms) = (self.index(3), self.inner.random_range(500..=30_000));
        let above_bytes = if kind == 1 { 0 } else { self.inner.random_range(100..=600_u16).into() };
        let for_ms = self.inner.random_range(2_000..=40_000);
        for node in nodes {
            let fault = match kind {
                0 => Fault::NoStore { node },
                _ => Fault::SlowStore { node, delay_ms, above_bytes },
            };
            builder.add(at_ms, for_ms, fault);
        }
        builder.faults
    }

    /// Cuts a region off, and heals its links at different times.
    fn staggered_heal(&mut self, at_ms: u64, builder: &mut SceneBuilder) {
        let a = self.region();
        let traffic = if self.inner.random_bool(0.7) { CutTraffic::All } else { CutTraffic::Mesh };
        let cut_ms = self.inner.random_range(1_500..=9_000);
        for b in self.world.regions.iter().map(|region| region.id).filter(|b| *b != a) {
            let late_ms = if self.inner.random_bool(0.5) { 500 } else { 8_000 };
            let for_ms = cut_ms + self.inner.random_range(0..=late_ms);
            builder.add(at_ms, for_ms, Fault::Cut { a, b, direction: CutDirection::Both, traffic });
        }
    }

    fn zombie(&mut self, at_ms: u64, builder: &mut SceneBuilder) {
        let late = Fault::LateWrites {
            region: self.region(),
            share: self.hundredths(20..=80),
            delay_ms: self.inner.random_range(500..=4_000),
        };
        builder.add(at_ms.saturating_sub(400), 1_500, late);
        let owner = self.core();
        let outage_ms = self.inner.random_range(OUTAGE_MS);
        builder.add(at_ms, outage_ms, Fault::Pause { node: owner.clone() });
        if self.inner.random_bool(0.4) {
            let second_outage_ms = self.inner.random_range(OUTAGE_MS);
            builder.add(
                at_ms + outage_ms + self.inner.random_range(100..=1_500),
                second_outage_ms,
                Fault::Pause { node: owner },
            );
        }
    }

    fn torn_tail(&mut self, at_ms: u64, builder: &mut SceneBuilder) {
        for region in self.two_regions() {
            let share = self.hundredths(30..=70);
            builder.add(
                at_ms.saturating_sub(300),
                self.inner.random_range(600..=2_500),
                Fault::Diverge { region, share },
            );
        }
        let first = self.core();
        let outage_ms = self.inner.random_range(OUTAGE_MS);
        let outage = match self.index(3) {
            0 => Fault::Kill { node: first },
            1 => Fault::PowerLoss { node: first },
            _ => Fault::Pause { node: first },
        };
        builder.add(at_ms, outage_ms, outage);
        let second = Fault::Kill { node: self.core() };
        let gap_ms = self.inner.random_range(1_500..=4_000);
        builder.add(at_ms + gap_ms, self.inner.random_range(OUTAGE_MS), second);
    }

    fn competing_successors(&mut self, at_ms: u64, builder: &mut SceneBuilder) {
        let lost = self.region();
        let outage_ms = self.inner.random_range(1_500..=6_000);
        for node in cores(self.world.region(lost)) {
            builder.add(at_ms, outage_ms, Fault::Pause { node });
        }
        let others: Vec<RegionId> =
            self.world.regions.iter().map(|region| region.id).filter(|id| *id != lost).collect();
        for (n, a) in others.iter().enumerate() {
            for b in &others[n + 1..] {
                let cut = Fault::Cut {
                    a: *a,
                    b: *b,
                    direction: CutDirection::Both,
                    traffic: CutTraffic::Mesh,
                };
                builder.add(at_ms.saturating_sub(300), outage_ms + 1_000, cut);
            }
        }
        for region in self.two_regions() {
            let (share, delay_ms) =
                (self.hundredths(20..=60), self.inner.random_range(500..=3_000));
            builder.add(
                at_ms.saturating_sub(500),
                1_000,
                Fault::LateWrites { region, share, delay_ms },
            );
        }
    }

    fn isolated(&mut self, at_ms: u64, builder: &mut SceneBuilder) {
        let isolated_region = self.region();
        let for_ms = self.inner.random_range(2_500..=8_000);
        for region in self.world.regions.iter().filter(|region| region.id != isolated_region) {
            let cut = Fault::Cut {
                a: isolated_region,
                b: region.id,
                direction: CutDirection::Both,
                traffic: CutTraffic::Mesh,
            };
            builder.add(at_ms, for_ms, cut);
        }
        if self.inner.random_bool(0.5) {
            let (region, sync_ms) = (self.region(), self.inner.random_range(50..=400));
            builder.add(at_ms, for_ms, Fault::SlowDisk { region, sync_ms });
        }
    }

    fn core(&mut self) -> NodeId {
        let nodes: Vec<NodeId> =
            self.world.nodes().into_iter().filter(|node| node.role == NodeRole::Core).collect();
        nodes[self.index(nodes.len())].clone()
    }

    fn two_regions(&mut self) -> Vec<RegionId> {
        self.pair().map_or_else(|| vec![self.region()], |(a, b)| vec![a, b])
    }
}

fn cores(region: Option<&Region>) -> Vec<NodeId> {
    let nodes = region.into_iter().flat_map(Region::nodes);
    nodes.filter(|node| node.role == NodeRole::Core).collect()
}

struct SceneBuilder {
    quiet_start_ms: u64,
    faults: Vec<ScheduledFault>,
}

impl SceneBuilder {
    /// Adds a fault, truncated at the start of the quiet period. Skips it if too little remains.
    fn add(&mut self, at_ms: u64, for_ms: u64, fault: Fault) {
        let for_ms = for_ms.min(self.quiet_start_ms.saturating_sub(at_ms));
        if for_ms >= FAULT_MIN_MS {
            self.faults.push(ScheduledFault { at_ms, for_ms: Some(for_ms), fault });
        }
    }
}
