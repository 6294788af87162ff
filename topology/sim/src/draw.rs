//! Generates a random scenario from a seed, for `hearth sim explore` and `hearth sim replay`.
//!
//! For a given version of this file and of `rand`, a seed produces the same scenario on every
//! machine. Nothing here depends on hash map order, a clock or the word size.

mod scenes;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use topology::World;
use topology::world::Fence;
use wire::{NodeId, RegionId};

use crate::fault::{CutDirection, CutTraffic, Fault, ScheduledFault};
use crate::scenario::{Load, Scenario, with_edges, with_fence, with_log_retention, with_max_rpo};

/// The small world that most random scenarios use.
const SMALL_WORLD: &str = include_str!("../worlds/explore.toml");
const POINTS_OF_PRESENCE: &str = include_str!("../worlds/points-of-presence.toml");
const FIVE_REGIONS: &str = include_str!("../worlds/five.toml");
/// Duration of the load.
const LOAD_MS: RangeInclusive<u64> = 10_000..=16_000;
/// Time between the end of the last fault and the end of the load.
const QUIET_MS: u64 = 3_000;
/// Time allowed for convergence after the load.
const CONVERGE_MS: u64 = 40_000;
/// Duration of the load with a half-alive fault, which must outlast the bound on a send's wait.
const HALF_ALIVE_LOAD_MS: u64 = 24_000;
/// A coarse step of virtual time, because exploration needs many fast runs.
const TICK_MS: u64 = 5;
/// Earliest start of a fault, so that some load precedes it.
const BEGIN_MS: u64 = 500;
/// Minimum duration of a fault, unless less time remains.
const FAULT_MIN_MS: u64 = 200;
/// Number of faults per scenario.
const FAULTS: RangeInclusive<usize> = 1..=6;
/// Maximum jump of a wall clock in either direction.
const JUMP_MS: i64 = 20_000;
/// Seed salt for scenes. Each variation has its own salt, and so its own random stream.
const SCENES_SALT: u64 = 0x5ce9_e5ce_9e5c_e9e5;
/// Salt for half-alive faults.
const HALF_ALIVE_SALT: u64 = 0x4a1f_a11e_4a1f_a11e;
/// Salt for moves of multi-region conversations.
const MOVES_SALT: u64 = 0x0fe5_70fe_50fe_5e70;
/// Salt for moves of single-region conversations.
const REGION_MOVES_SALT: u64 = 0x70fe_0fe5_5e70_50fe;
/// Salt for isolated cores and false gossip.
const MEMBERSHIP_SALT: u64 = 0x57a4_93e5_11a5_0b5e;
/// Salt for a second edge in each region.
const EDGES_SALT: u64 = 0xed6e_2ed6_e2ed_6e2e;
/// Salt for channels.
const CHANNELS_SALT: u64 = 0xc4a2_2e15_c4a2_2e15;
/// Salt for edits, deletions and reactions.
const AMENDMENTS_SALT: u64 = 0xa3e7_d3e7_75a3_e7d3;
/// Salt for `fence = "read"`.
const FENCE_SALT: u64 = 0x71ed_1ea5_e71e_d1ea;
/// Salt for manual failovers.
const FAILOVERS_SALT: u64 = 0xfa11_0e6f_a110_e6fa;
/// Salt for automatic failovers (`max_rpo`).
const AUTO_FAILOVERS_SALT: u64 = 0xb0d5_a11e_b0d5_a11e;
/// Salt for log trimming.
const TRIMS_SALT: u64 = 0x7215_1065_7215_1065;
/// Selects the seeds whose conversations follow their senders.
const FOLLOWING_SALT: u64 = 0xf011_0a1e_f011_0a1e;
/// The `max_rpo` of scenarios with automatic failover.
const MAX_RPO: Duration = Duration::from_secs(10);
/// Log retention in scenarios with trimming.
const LOG_RETENTION_MS: RangeInclusive<u64> = 300..=5_000;
/// Delay between the loss of a region and the operator's failover command.
const FAILOVER_DELAY_MS: RangeInclusive<u64> = 200..=4_000;
/// Maximum number of redraws of a fault that would lose two regions of a zone at once.
const REDRAWS_MAX: usize = 20;

/// Fault kinds with their weights. Kinds that exercise the protocol most have the highest weight. A
/// rolling restart occupies the whole run, so it is rare.
const KINDS: [(u32, Kind); 16] = [
    (10, Kind::Kill),
    (6, Kind::PowerLoss),
    (10, Kind::Pause),
    (8, Kind::Clock),
    (5, Kind::Drain),
    (8, Kind::LoseRegion),
    (4, Kind::DrainRegion),
    (12, Kind::Cut),
    (6, Kind::Loss),
    (5, Kind::Delay),
    (6, Kind::ReplicaDown),
    (5, Kind::SlowDisk),
    (7, Kind::LateWrites),
    (5, Kind::Diverge),
    (4, Kind::Flap),
    (1, Kind::RollingRestart),
];

/// The variants of [`Fault`], without their targets.
#[derive(Clone, Copy)]
enum Kind {
    Kill,
    PowerLoss,
    Pause,
    Clock,
    Drain,
    LoseRegion,
    DrainRegion,
    Cut,
    Loss,
    Delay,
    ReplicaDown,
    SlowDisk,
    LateWrites,
    Diverge,
    Flap,
    RollingRestart,
}

/// Generates the world and the scenario of `seed`.
#[must_use]
pub fn from_seed(seed: u64) -> Scenario {
    draw(&world_of(seed), seed)
}

/// Returns the world of `seed`. One seed in 13 has five regions, and one has points of presence. Of
/// the others, four in five use the small world, and the rest the built-in three-region world.
#[must_use]
pub fn world_of(seed: u64) -> Arc<World> {
    if seed % 13 == 3 {
        return Arc::new(World::parse(FIVE_REGIONS).expect("the fixed seeds use this world"));
    }
    if seed.is_multiple_of(13) {
        return world_with_points_of_presence();
    }
    // Use a separate generator, so that a seed's faults do not depend on how its world was chosen.
    let mut rng = SmallRng::seed_from_u64(!seed);
    if rng.random_bool(0.8) { small_world() } else { Arc::new(World::default_world()) }
}

/// Returns the small world that most random scenarios use.
#[must_use]
pub fn small_world() -> Arc<World> {
    Arc::new(World::parse(SMALL_WORLD).expect("the exploration world is validated by a test"))
}

/// Returns the small world with two points of presence.
#[must_use]
pub fn world_with_points_of_presence() -> Arc<World> {
    let world = World::parse(&[SMALL_WORLD, POINTS_OF_PRESENCE].concat());
    Arc::new(world.expect("the fixed seeds use this world"))
}

/// Generates the load and one to six faults for `seed` in `world`. All faults end before the quiet
/// period.
///
/// Some seeds add variations: a scene of related faults (2 in 5), a half-alive fault (1 in 5),
/// moves of multi-region (1 in 3)
/// and single-region (1 in 4) conversations, fence reads (1 in 8), manual failover (1 in 5),
/// automatic failover by `max_rpo` (1 in 8), log trimming under load (1 in 3), message edits,
/// deletions and reactions (1 in 2), two edges per region (1 in 5), channels instead of groups
/// (1 in 6), and automatic moves (1 in 4).
#[must_use]
pub fn draw(world: &Arc<World>, seed: u64) -> Scenario {
    let mut scenario = base_scenario(world, seed);
    // Use a separate generator, so that adding a scene does not change the rest of the scenario.
    let mut rng = ScenarioRng::new(world, seed.rotate_left(32) ^ SCENES_SALT);
    if rng.inner.random_bool(0.4) {
        let scene = rng.scene(scenario.load_ms - QUIET_MS);
        // Drop most other faults, which would mask the scene.
        scenario.faults.truncate(rng.index(3));
        scenario.faults.extend(scene);
        scenario.faults.sort_by_key(|planned| planned.at_ms);
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(36) ^ HALF_ALIVE_SALT);
    if rng.inner.random_ratio(1, 5) {
        scenario.load_ms = HALF_ALIVE_LOAD_MS;
        scenario.faults.truncate(rng.index(3));
        scenario.faults.extend(rng.half_alive(HALF_ALIVE_LOAD_MS - QUIET_MS));
        scenario.faults.sort_by_key(|planned| planned.at_ms);
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(16) ^ MOVES_SALT);
    if rng.inner.random_ratio(1, 3) {
        scenario.load.moves_per_s = rng.tenths(3..=25);
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(12) ^ AMENDMENTS_SALT);
    if rng.inner.random_ratio(1, 2) {
        scenario.load.amendments_per_s = rng.tenths(5..=60);
    }
    if SmallRng::seed_from_u64(seed.rotate_left(48) ^ FENCE_SALT).random_ratio(1, 8) {
        scenario.world = Arc::new(with_fence(world, Fence::Read));
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(24) ^ FAILOVERS_SALT);
    if rng.inner.random_ratio(1, 5) {
        let fail_over = rng.fail_over(scenario.load_ms - QUIET_MS, &scenario.faults);
        scenario.faults.extend(fail_over);
        scenario.faults.sort_by_key(|planned| planned.at_ms);
    }
    if SmallRng::seed_from_u64(seed.rotate_left(8) ^ AUTO_FAILOVERS_SALT).random_ratio(1, 8) {
        scenario.world = Arc::new(with_max_rpo(&scenario.world, Some(MAX_RPO)));
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(40) ^ REGION_MOVES_SALT);
    if rng.inner.random_ratio(1, 4) {
        scenario.load.region_moves_per_s = rng.tenths(2..=15);
    }
    let mut rng = SmallRng::seed_from_u64(seed.rotate_left(4) ^ TRIMS_SALT);
    if rng.random_ratio(1, 3) {
        let retention = Duration::from_millis(rng.random_range(LOG_RETENTION_MS));
        scenario.world = Arc::new(with_log_retention(&scenario.world, retention));
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(56) ^ MEMBERSHIP_SALT);
    if rng.inner.random_ratio(1, 6) {
        scenario.faults.push(rng.membership_fault(scenario.load_ms - QUIET_MS));
        scenario.faults.sort_by_key(|planned| planned.at_ms);
    }
    if SmallRng::seed_from_u64(seed.rotate_left(28) ^ CHANNELS_SALT).random_ratio(1, 6) {
        scenario.load.channel_share = 1.0;
    }
    if SmallRng::seed_from_u64(seed.rotate_left(20) ^ EDGES_SALT).random_ratio(1, 5) {
        scenario.world = Arc::new(with_edges(&scenario.world, 2));
    }
    let mut rng = ScenarioRng::new(world, seed.rotate_left(44) ^ FOLLOWING_SALT);
    if rng.inner.random_ratio(1, 4) {
        scenario.load.busy_region = world.regions[rng.index(world.regions.len())].id.0;
        scenario.load.groups += 4;
    }
    scenario
}

fn base_scenario(world: &Arc<World>, seed: u64) -> Scenario {
    let mut rng = ScenarioRng::new(world, seed);
    let load_ms = rng.inner.random_range(LOAD_MS);
    let load = rng.load();
    let count = rng.inner.random_range(FAULTS);
    let mut faults: Vec<ScheduledFault> = Vec::with_capacity(count);
    while faults.len() < count {
        let next = rng.next_fault(load_ms - QUIET_MS, &faults);
        faults.push(next);
    }
    faults.sort_by_key(|planned| planned.at_ms);
    Scenario {
        name: format!("random-{seed}"),
        about: String::new(),
        world: Arc::clone(world),
        fence_after_restart: None,
        load_ms,
        quiet_ms: QUIET_MS,
        converge_ms: CONVERGE_MS,
        tick_ms: TICK_MS,
        load,
        faults,
    }
}

struct ScenarioRng<'a> {
    inner: SmallRng,
    world: &'a World,
}

impl<'a> ScenarioRng<'a> {
    fn new(world: &'a World, seed: u64) -> Self {
        Self { inner: SmallRng::seed_from_u64(seed), world }
    }

    fn load(&mut self) -> Load {
        Load {
            clients: self.inner.random_range(1..=3),
            messages_per_s: self.tenths(50..=250),
            groups: self.inner.random_range(2..=5),
            directs: self.inner.random_range(1..=3),
            edits_per_s: self.tenths(0..=15),
            channel_share: 0.0,
            amendments_per_s: 0.0,
            probes_per_s: 9.0,
            reads_per_s: self.tenths(0..=10),
            moves_per_s: 0.0,
            region_moves_per_s: 0.0,
            busy_region: 0,
            erasures: 0,
            commit_races: false,
            fork_scripts: false,
            app_scripts: false,
            external_ids: false,
            erase_at_s: 5.0,
            resend: self.hundredths(0..=40),
            body_bytes: self.inner.random_range(40..=400),
        }
    }

    /// Draws a fault that ends by `quiet_start_ms`. Losing two regions of a zone at once leaves no
    /// quorum and tests little, so such a fault is usually redrawn.
    fn next_fault(&mut self, quiet_start_ms: u64, existing: &[ScheduledFault]) -> ScheduledFault {
        let mut next = self.any_fault(quiet_start_ms);
        for _ in 0..REDRAWS_MAX {
            if !existing.iter().any(|other| self.loses_quorum(other, &next))
                || self.inner.random_bool(0.05)
            {
                break;
            }
            next = self.any_fault(quiet_start_ms);
        }
        next
    }

    /// Draws a fault that isolates a core or makes a node send false gossip.
    fn membership_fault(&mut self, quiet_start_ms: u64) -> ScheduledFault {
        let at_ms = self.inner.random_range(BEGIN_MS..quiet_start_ms - FAULT_MIN_MS);
        let for_ms = Some(self.inner.random_range(FAULT_MIN_MS..=quiet_start_ms - at_ms));
        let isolate = self.inner.random_bool(0.5);
        let node = self.node();
        let fault = if isolate && node.role == wire::NodeRole::Core {
            Fault::Isolate { node }
        } else {
            Fault::FalseGossip { node }
        };
        ScheduledFault { at_ms, for_ms, fault }
    }

    /// Draws a failover of a lost region soon after its loss, or otherwise of a random region.
    /// Returns `None` if no other region could take over.
    fn fail_over(
        &mut self,
        quiet_start_ms: u64,
        faults: &[ScheduledFault],
    ) -> Option<ScheduledFault> {
        let has_successor =
            |region: &RegionId| self.world.zones_of(*region).any(|zone| zone.regions.len() > 1);
        let lost = faults.iter().find_map(|planned| match planned.fault {
            Fault::LoseRegion { region } if has_successor(&region) => Some((region, planned.at_ms)),
            _ => None,
        });
        let (region, at_ms) = match lost {
            Some((region, at_ms)) => (region, at_ms + self.inner.random_range(FAILOVER_DELAY_MS)),
            None => {
                let region = self.region();
                has_successor(&region)
                    .then(|| (region, self.inner.random_range(BEGIN_MS..quiet_start_ms)))?
            }
        };
        let for_ms = quiet_start_ms.checked_sub(at_ms).filter(|left| *left > FAULT_MIN_MS)?;
        let for_ms = self.inner.random_range(FAULT_MIN_MS..=for_ms);
        Some(ScheduledFault { at_ms, for_ms: Some(for_ms), fault: Fault::FailOver { region } })
    }

    fn any_fault(&mut self, quiet_start_ms: u64) -> ScheduledFault {
        let kind = self.kind();
        let at_ms = match kind {
            // Restarting the nodes one at a time takes the whole run.
            Kind::RollingRestart => BEGIN_MS,
            _ => self.inner.random_range(BEGIN_MS..=quiet_start_ms - FAULT_MIN_MS),
        };
        let left_ms = quiet_start_ms - at_ms;
        let for_ms = match kind {
            Kind::RollingRestart => left_ms,
            // Also cover faults that are shorter than every timeout of the mesh.
            _ if self.inner.random_bool(0.3) => {
                self.inner.random_range(FAULT_MIN_MS..=left_ms.min(1_500))
            }
            _ => self.inner.random_range(FAULT_MIN_MS..=left_ms),
        };
        ScheduledFault { at_ms, for_ms: Some(for_ms), fault: self.fault(kind) }
    }

    fn kind(&mut self) -> Kind {
        let total: u32 = KINDS.iter().map(|(weight, _)| weight).sum();
        let mut drawn = self.inner.random_range(0..total);
        for (weight, kind) in KINDS {
            if drawn < weight {
                return kind;
            }
            drawn -= weight;
        }
        Kind::Kill
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        match kind {
            Kind::Kill => Fault::Kill { node: self.node() },
            Kind::PowerLoss => Fault::PowerLoss { node: self.node() },
            Kind::Pause => Fault::Pause { node: self.node() },
            Kind::Clock => self.clock_fault(),
            Kind::Drain => Fault::Drain { node: self.node() },
            Kind::LoseRegion => Fault::LoseRegion { region: self.region() },
            Kind::DrainRegion => Fault::DrainRegion { region: self.region() },
            Kind::Cut | Kind::Loss | Kind::Delay => self.link_fault(kind),
            Kind::ReplicaDown => Fault::ReplicaDown {
                region: self.region(),
                power_loss: self.inner.random_bool(0.5),
            },
            Kind::SlowDisk => Fault::SlowDisk {
                region: self.region(),
                sync_ms: self.inner.random_range(20..=800),
            },
            Kind::LateWrites => Fault::LateWrites {
                region: self.region(),
                share: self.hundredths(5..=60),
                delay_ms: self.inner.random_range(500..=6_000),
            },
            Kind::Diverge => {
                Fault::Diverge { region: self.region(), share: self.hundredths(5..=50) }
            }
            Kind::Flap => Fault::Flap {
                region: self.region(),
                every_ms: self.inner.random_range(300..=2_500),
            },
            Kind::RollingRestart => Fault::RollingRestart,
        }
    }

    fn clock_fault(&mut self) -> Fault {
        let rate = if self.inner.random_bool(0.3) { 1.0 } else { self.hundredths(80..=125) };
        // A clock with the correct rate must jump, or there would be no fault.
        let jumps = rate == 1.0 || self.inner.random_bool(0.5);
        let jump_ms = if jumps { self.inner.random_range(1..=JUMP_MS) } else { 0 };
        let jump_ms = if self.inner.random_bool(0.5) { jump_ms } else { -jump_ms };
        Fault::Clock { node: self.node(), rate, jump_ms }
    }

    /// Draws a fault on the link between two regions. In a world with one region, it kills a node
    /// instead.
    fn link_fault(&mut self, kind: Kind) -> Fault {
        let Some((a, b)) = self.pair() else { return Fault::Kill { node: self.node() } };
        match kind {
            Kind::Loss => Fault::Loss { a, b, share: self.hundredths(1..=40) },
            Kind::Delay => Fault::Delay { a, b, extra_ms: self.inner.random_range(20..=600) },
            _ => {
                let direction = if self.inner.random_bool(0.6) {
                    CutDirection::Both
                } else {
                    CutDirection::AToB
                };
                let traffic = match self.inner.random_range(0..10) {
                    0..6 => CutTraffic::All,
                    6..8 => CutTraffic::Mesh,
                    _ => CutTraffic::Store,
                };
                Fault::Cut { a, b, direction, traffic }
            }
        }
    }

    fn region(&mut self) -> RegionId {
        let n = self.index(self.world.regions.len());
        self.world.regions[n].id
    }

    fn pair(&mut self) -> Option<(RegionId, RegionId)> {
        let count = self.world.regions.len();
        if count < 2 {
            return None;
        }
        let a = self.index(count);
        let b = (a + 1 + self.index(count - 1)) % count;
        Some((self.world.regions[a].id, self.world.regions[b].id))
    }

    /// Draws a node. Cores write the log, so they are favoured regardless of their number.
    fn node(&mut self) -> NodeId {
        let role =
            if self.inner.random_bool(0.7) { wire::NodeRole::Core } else { wire::NodeRole::Edge };
        let mut nodes = self.world.nodes();
        nodes.retain(|node| node.role == role);
        let n = self.index(nodes.len());
        nodes[n].clone()
    }

    /// Draws an index as a `u32`, so that the result does not depend on the word size.
    fn index(&mut self, count: usize) -> usize {
        let count = u32::try_from(count).expect("a world has few regions and nodes");
        self.inner.random_range(0..count) as usize
    }

    fn tenths(&mut self, range: RangeInclusive<u32>) -> f64 {
        f64::from(self.inner.random_range(range)) / 10.0
    }

    fn hundredths(&mut self, range: RangeInclusive<u32>) -> f64 {
        f64::from(self.inner.random_range(range)) / 100.0
    }

    fn loses_quorum(&self, one: &ScheduledFault, other: &ScheduledFault) -> bool {
        let (Fault::LoseRegion { region: a }, Fault::LoseRegion { region: b }) =
            (&one.fault, &other.fault)
        else {
            return false;
        };
        let end_ms =
            |planned: &ScheduledFault| planned.at_ms + planned.for_ms.unwrap_or(u64::MAX / 2);
        let overlap = one.at_ms <= end_ms(other) && other.at_ms <= end_ms(one);
        overlap
            && self
                .world
                .zones
                .iter()
                .any(|zone| zone.regions.contains(a) && zone.regions.contains(b))
    }
}

#[cfg(test)]
mod tests;
