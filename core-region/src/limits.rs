//! Resource limits and timing parameters of a core.

use std::ops::RangeInclusive;
use std::time::Duration;

use conversation::shard::{ClockError, Timing};
use topology::World;
use wire::RegionId;

const COUNT: RangeInclusive<u32> = 1..=u32::MAX;

/// A core that is partitioned from its zone stops acknowledging within this time, and a takeover
/// waits as long. Clock rates may differ by 1 %, far more than quartz oscillators do.
const LEASE: Duration = Duration::from_secs(5);
const MARGIN: Duration = Duration::from_millis(100);
const CLOCKS: ClockError =
    ClockError { rate_ppm_max: 10_000, granularity: Duration::from_millis(1) };

/// Longer than a commit to a local SSD. With a slower disk, appends still overlap.
const LOCAL_PACING_DELAY: Duration = Duration::from_millis(5);

config::section! {
    /// Resource limits of a core. The defaults assume a dedicated machine.
    #[derive(Clone, Debug)]
    pub struct Limits: Default {
        /// Memory for cached conversations, in MiB. It is divided evenly among the shards that a core
        /// serves while no core is down, so shards that it takes over add to it. One shard uses at
        /// most 256 MiB. Cold history is cached in a further 1/32 of this, and in at most 64 MiB.
        cached_mib_per_core: usize = default("2048") in COUNT,
        /// Minimum round-trip time to a region at which a core there casts its votes. The owner of
        /// a shard accesses the replicas of a closer region itself, which takes a second round trip
        /// but less CPU time.
        voter_rtt_min as "voter_rtt_min_ms": Duration = default("1") in 0..=1_000 => Duration::from_millis,
    }
    internal {
        /// Maximum number of requests queued for one shard. At the limit, the core stops reading
        /// from the shard's streams.
        queued_per_shard: usize = 1_024,
        /// Maximum number of outstanding requests per stream. At the limit, the core stops reading
        /// from that stream.
        outstanding_per_stream: usize = 4_096,
        /// Maximum size of the feed data queued for one stream. On overflow, the subscription is
        /// dropped as lagged.
        feed_bytes_per_stream: usize = 8 * 1024 * 1024,
        /// Maximum number of conversations that a shard loads from the store concurrently.
        concurrent_loads: usize = 128,
        /// Maximum number of conversations that a shard keeps in memory. At the limit, the least
        /// recently used one that is fully projected is evicted.
        conversations_cached: usize = 50_000,
        /// Maximum estimated size of those conversations, including their deduplication state.
        cached_bytes_per_shard: usize = 256 * 1024 * 1024,
        /// Maximum number of concurrent log appends per shard. At the limit, commands wait and are
        /// batched into a larger frame.
        frames_in_flight: usize = 16,
        /// Maximum number of frames that a shard projects concurrently.
        concurrent_projections: usize = 64,
        /// Maximum number of concurrent reads, such as history pages, per shard. Up to 16 times as
        /// many run or wait, and up to 4 times as many for one user; further reads fail with
        /// `overloaded`.
        concurrent_reads: usize = 64,
        /// Maximum backoff after a failed attempt to claim a shard.
        backoff_max: Duration = Duration::from_millis(3_000),
        /// Minimum time between the appends of two frames, unless the first one is committed sooner
        /// or the second one is full.
        pacing_delay_min: Duration = Duration::ZERO,
        /// Maximum number of requests in a shard's fair queue while the owner task is busy. On
        /// overflow, the newest request of the user with the most fails with `overloaded`.
        backlog_per_shard: usize = 8_192,
        /// Maximum size of those requests.
        backlog_bytes_per_shard: usize = 32 * 1024 * 1024,
        /// Maximum number of requests in the per-conversation queues of a shard. At the limit, the
        /// core stops reading from the shard's streams.
        gated_per_shard: usize = 4_096,
        /// Maximum number of decided but unprojected changes per shard. At the limit, commits wait
        /// for the projector. Must not exceed a conversation's deduplication memory, so that any
        /// entry evicted from it is already in the store.
        changes_unprojected: usize = 4_096,
        /// Maximum number of live deliveries buffered for a subscription while its history is
        /// replayed. On overflow, the subscription is dropped as lagged.
        deliveries_behind_replay: usize = 4_096,
        /// Maximum number of frames per shard that one consumer processes concurrently.
        consumer_frames_open: usize = consumer::runner::FRAMES_OPEN_DEFAULT,
        /// Maximum interval at which the checkpoint advances to the projected position.
        checkpoint_every: Duration = Duration::from_millis(500),
        /// Maximum interval at which the committed mark advances.
        committed_every: Duration = Duration::from_millis(200),
        /// Interval at which an idle owner reads the fence to detect that it has been replaced.
        idle_fence_every: Duration = Duration::from_secs(1),
        /// How long a stream waits for a shard that is being claimed before it is turned away.
        hold_while_claiming: Duration = Duration::from_secs(5),
        /// How long a stream waits for a shard that this core does not serve. The edge may have
        /// learned of a placement change first.
        hold_while_elsewhere: Duration = Duration::from_millis(300),
        /// Timing of the lease. Must be the same on all cores of a zone.
        lease: Timing = Timing::new(LEASE, MARGIN, CLOCKS).expect("the margin exceeds the clock error"),
    }
}

impl Limits {
    /// Adapts the limits to a mesh whose replicas are all in this process, with no simulated latency.
    ///
    /// A replica syncs one batch at a time, so overlapping appends mostly make frames smaller. The
    /// measured round-trip times reflect the machine's load, while the distance is below any
    /// positive minimum.
    #[must_use]
    pub fn without_distance(mut self) -> Self {
        self.pacing_delay_min = LOCAL_PACING_DELAY;
        if !self.voter_rtt_min.is_zero() {
            self.voter_rtt_min = Duration::MAX;
        }
        self
    }

    /// Returns the memory for the cached objects of cold history.
    #[must_use]
    pub fn cached_cold_bytes(&self) -> usize {
        self.cached_mib_per_core.min(2048) * 1024 * 1024 / 32
    }

    /// Lowers the cache limit of a shard to its part of the limit of a core in `region`.
    pub(crate) fn divide_cache(mut self, world: &World, region: RegionId) -> Self {
        let cores = world.region(region).map_or(1, |region| usize::from(region.cores));
        let shards = world.shards_homed_in(region).len().div_ceil(cores.max(1));
        let part = self.cached_mib_per_core.saturating_mul(1024 * 1024) / shards.max(1);
        self.cached_bytes_per_shard = self.cached_bytes_per_shard.min(part);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shards_share_the_cache_of_a_core() {
        let mut world = World::default_world();
        for (shards, mib) in [(1, 256), (4, 256), (64, 32)] {
            world.zones[0].shards = shards;
            let limits = Limits::default().divide_cache(&world, RegionId(2));
            assert_eq!(limits.cached_bytes_per_shard, mib << 20);
        }
    }
}
