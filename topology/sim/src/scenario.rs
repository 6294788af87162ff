//! A scenario consists of a world, a load and faults. It is read from a TOML file
//! ([`crate::scenario::file`]) or generated from a seed ([`crate::draw`]).

pub mod file;
pub mod shipped;

use std::sync::Arc;
use std::time::Duration;

use topology::World;
use topology::world::{Fence, Zone};

use crate::fault::{Fault, ScheduledFault};

/// The world, load and faults of a simulation.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    /// One or two sentences on what the scenario demonstrates. May be empty.
    pub about: String,
    pub world: Arc<World>,
    /// The `fence` setting of nodes that have restarted, if an operator is changing it.
    pub fence_after_restart: Option<Fence>,
    /// Duration of the load in virtual milliseconds. All faults end at least `quiet_ms` earlier.
    pub load_ms: u64,
    /// Time between the end of the faults and the end of the load, for measuring the recovered
    /// system.
    pub quiet_ms: u64,
    /// Time allowed for convergence after the load. The run fails if it takes longer.
    pub converge_ms: u64,
    /// Step of virtual time. It affects the schedule, so changing it produces a different run.
    pub tick_ms: u64,
    pub load: Load,
    /// The faults, in any order.
    pub faults: Vec<ScheduledFault>,
}

/// Returns a copy of `world` with this fence mode in every zone.
#[must_use]
pub fn with_fence(world: &World, fence: Fence) -> World {
    with_zones(world, |zone| zone.fence = fence)
}

/// Returns a copy of `world` with this number of edges in every region.
#[must_use]
pub fn with_edges(world: &World, edges: u16) -> World {
    let mut world = world.clone();
    world.regions.iter_mut().for_each(|region| region.edges = edges);
    world
}

/// Returns a copy of `world` with this `max_rpo` in every zone. `None` disables automatic failover.
#[must_use]
pub fn with_max_rpo(world: &World, max_rpo: Option<Duration>) -> World {
    with_zones(world, |zone| zone.max_rpo = max_rpo)
}

/// Returns a copy of `world` with this log retention in every zone.
#[must_use]
pub fn with_log_retention(world: &World, log_kept: Duration) -> World {
    with_zones(world, |zone| zone.log_kept = log_kept)
}

fn with_zones(world: &World, change: impl FnMut(&mut Zone)) -> World {
    let mut world = world.clone();
    world.zones.iter_mut().for_each(change);
    world
}

config::section! {
    /// The client workload. Rates are totals over all clients.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Load: Default {
        /// Users per region, each with one client.
        clients: u16 = default("3") in 1..=200,
        /// Messages sent per second.
        messages_per_s: f64 = default("12.0") in 0.1..=2_000.0,
        /// Number of groups. Their homes are spread over the regions of each tenant's zone.
        groups: u16 = default("6") in 0..=200,
        /// Number of direct conversations, between users of different regions where possible.
        directs: u16 = default("3") in 0..=200,
        /// Group members added or removed per second.
        edits_per_s: f64 = default("0.5") in 0..=100,
        /// Fraction of the groups that are channels in which everyone can post.
        channel_share: f64 = default("0.0") in 0..=1,
        /// Message edits, deletions and reactions per second.
        amendments_per_s: f64 = default("0.5") in 0..=100,
        /// Requests per second that are likely to be rejected or to have no effect.
        probes_per_s: f64 = default("3.0") in 0..=100,
        /// History pages read per second.
        reads_per_s: f64 = default("0.5") in 0..=100,
        /// Moves of multi-region conversations per second.
        moves_per_s: f64 = default("0.0") in 0..=100,
        /// Moves of single-region conversations per second.
        region_moves_per_s: f64 = default("0.0") in 0..=100,
        /// ID of a region whose users send most messages, or 0. With it, two groups in three have no
        /// chosen home, and follow these users.
        busy_region: u16 = default("0"),
        /// Number of additional users who are erased, spread over the tenants. Cores run the
        /// compliance service if there are any.
        erasures: u16 = default("0") in 0..=50,
        /// Seconds after the start of the load at which their erasures are requested.
        erase_at_s: f64 = default("5.0") in 0..=3_600,
        /// Whether two devices race MLS commits in an encrypted group of every tenant and home,
        /// while key packages are claimed.
        commit_races: bool = default("false"),
        /// Whether scripted requests are made on both sides of a fork. They require the world and
        /// the faults of `tests/fork-scripts.toml`.
        fork_scripts: bool = default("false"),
        /// Like `fork_scripts`, for freezes, send checks and external IDs. The world needs the
        /// tenant of the simulated backend.
        app_scripts: bool = default("false"),
        /// Whether that backend creates groups by external ID, and its users open direct
        /// conversations, each from two regions at once.
        external_ids: bool = default("false"),
        /// Fraction of messages that are sent again, unchanged, some time after their ack.
        resend: f64 = default("0.1") in 0..=1,
        /// Approximate size of a message body in bytes.
        body_bytes: u16 = default("80") in 1..=8_192,
    }
    validate Load::validate;
}

impl Load {
    fn validate(&self, table: &config::Table<'_>) {
        if self.groups == 0 && self.directs == 0 {
            table.error("the load has no conversations", "set groups or directs to at least 1");
        }
    }
}

impl Scenario {
    /// Returns whether a region may be failed over, manually or automatically.
    #[must_use]
    pub fn fails_over(&self) -> bool {
        let is_automatic = self.world.zones.iter().any(|zone| zone.max_rpo.is_some());
        is_automatic
            || self.faults.iter().any(|planned| matches!(planned.fault, Fault::FailOver { .. }))
    }
}
