//! The simulated store: one in-memory replica per region, with every fault that the protocol must
//! survive. Messages can be delayed, reordered, lost or delivered very late. Regions can be
//! partitioned. Replicas can crash, with or without losing their unsynced writes.
//!
//! All randomness comes from the seed, and all waiting uses tokio's clock. With paused time
//! (`start_paused`) a run takes no real time, and on a current-thread runtime the same seed
//! reproduces the same run.
//!
//! As in ScyllaDB, a write is readable on a replica as soon as it arrives, and is confirmed once it
//! is synced. A crash can therefore undo a write that has already been read.

mod network;
mod replica;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::log::LogRow;
use conversation::shard::{Cas, Lease};
use wire::{Epoch, Position, RegionId, ShardId, Slot, ZoneId};

use self::network::Network;
use crate::cell::{Stored, after_prefix, log_key, log_position, shard_key};
use crate::contract::{Store, StoreError};
use crate::quorum::{ConditionalWrites, Coordinator};

/// Network and disk behaviour of the whole store. The values are sampled separately for each
/// message.
#[derive(Clone, Debug)]
pub struct FaultProfile {
    /// One-way delay between two regions. Different delays reorder messages.
    pub delay: Range<Duration>,
    /// Duration of a sync.
    pub sync: Range<Duration>,
    /// Probability that a request or response is lost, from 0 to 1.
    pub loss_rate: f64,
    /// Probability that a write is delayed by `late_by`, so that it arrives long after its sender
    /// has timed out.
    pub late_rate: f64,
    /// Additional delay of a late write.
    pub late_by: Range<Duration>,
    /// Time after which the sender gives up, leaving the outcome unknown.
    pub statement_timeout: Duration,
}

impl FaultProfile {
    /// Returns a profile in which every message arrives after 1 to 10 ms.
    #[must_use]
    pub fn calm() -> Self {
        let ms = Duration::from_millis;
        Self {
            delay: ms(1)..ms(10),
            sync: Duration::from_micros(50)..ms(1),
            loss_rate: 0.0,
            late_rate: 0.0,
            late_by: ms(2_500)..ms(20_000),
            statement_timeout: ms(2_000),
        }
    }

    /// Returns a profile in which 10 % of messages are lost, 10 % of writes arrive very late, and
    /// any message may take up to 300 ms.
    #[must_use]
    pub fn storm() -> Self {
        Self {
            delay: Duration::from_millis(1)..Duration::from_millis(300),
            loss_rate: 0.1,
            late_rate: 0.1,
            ..Self::calm()
        }
    }
}

/// Faults of one region's replica, in addition to the store-wide [`FaultProfile`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplicaFaults {
    /// Duration of each sync, overriding the store-wide value.
    pub sync: Option<Duration>,
    /// Probability that a write to this replica arrives late, from 0 to 1.
    pub late_rate: f64,
    /// Additional delay of a late write.
    pub late_by: Duration,
    /// Probability that a write to this replica is lost, from 0 to 1.
    pub loss_rate: f64,
}

/// Options for [`Simulated::new`].
#[derive(Clone, Debug)]
pub struct SimulatedOptions {
    /// Seed for all random decisions.
    pub seed: u64,
    /// All regions.
    pub regions: Vec<RegionId>,
    /// The zones and the regions in which their data may be stored.
    pub zones: Vec<(ZoneId, Vec<RegionId>)>,
    /// The initial fault profile.
    pub fault_profile: FaultProfile,
    /// Whether every write is synced before it is confirmed, as with `commitlog_sync: batch` in
    /// Cassandra and ScyllaDB. If false, a machine crash can lose writes that did not request a
    /// sync, as in a store that runs in the same process as its readers.
    pub sync_all: bool,
}

/// The kind of a simulated crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// A process crash. All written data survives.
    Process,
    /// A machine crash. Only a prefix of the unsynced writes survives, and it may be empty.
    Machine,
}

/// The replicas and the network between them.
pub struct Simulated {
    network: Arc<Network>,
    conditional: Arc<ConditionalWrites>,
}

impl Simulated {
    /// Creates empty replicas in all regions.
    #[must_use]
    pub fn new(options: SimulatedOptions) -> Self {
        Self {
            network: Arc::new(Network::new(options)),
            conditional: Arc::new(ConditionalWrites::new(1)),
        }
    }

    /// Returns the store handle of a region.
    #[must_use]
    pub fn store(&self, region: RegionId) -> Arc<dyn Store> {
        Arc::new(self.handle(region))
    }

    /// Writes a seal even if the shard has been claimed again since, which a store must never do.
    /// Used to verify that the checker detects this bug.
    ///
    /// # Errors
    /// Same as [`Leases::seal`](crate::Leases::seal).
    pub async fn seal_unchecked(
        &self,
        region: RegionId,
        shard: ShardId,
        epoch: Epoch,
        start: Slot,
    ) -> Result<Cas, StoreError> {
        let seal = |lease: &Lease| {
            let mut lease = lease.clone();
            lease.starts.insert(epoch, start);
            Some(lease)
        };
        self.handle(region).write_if(shard, seal).await
    }

    fn handle(&self, region: RegionId) -> Coordinator<Arc<Network>> {
        Coordinator {
            replicas: Arc::clone(&self.network),
            region,
            target_region: region,
            is_local: false,
            conditional: Arc::clone(&self.conditional),
        }
    }

    /// Changes the replicas of a zone. Like `ALTER KEYSPACE`, it copies no data.
    pub fn set_zone(&self, zone: ZoneId, regions: &[RegionId]) {
        self.network.set_zone(zone, regions);
    }

    /// Removes a region from all zones and destroys its replica.
    pub fn retire(&self, region: RegionId) {
        self.network.retire(region);
    }

    /// Returns whether a region's replica is running.
    #[must_use]
    pub fn is_up(&self, region: RegionId) -> bool {
        crate::quorum::Replicas::is_open(&self.network, region)
    }

    /// Replaces the fault profile for subsequent messages.
    pub fn set_fault_profile(&self, fault_profile: FaultProfile) {
        self.network.set_fault_profile(fault_profile);
    }

    /// Drops all messages between two regions in both directions, including those in flight.
    pub fn cut(&self, a: RegionId, b: RegionId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops all messages from `from` to `to`.
    pub fn cut_one_way(&self, from: RegionId, to: RegionId) {
        self.network.set_cut(from, to, true);
    }

    /// Restores delivery between two regions in both directions.
    pub fn heal(&self, a: RegionId, b: RegionId) {
        self.heal_one_way(a, b);
        self.heal_one_way(b, a);
    }

    /// Restores delivery from `from` to `to`.
    pub fn heal_one_way(&self, from: RegionId, to: RegionId) {
        self.network.set_cut(from, to, false);
    }

    /// Sets a fixed delay for messages from `from` to `to`, overriding the fault profile.
    pub fn set_delay(&self, from: RegionId, to: RegionId, delay: Duration) {
        self.network.set_delay(from, to, delay);
    }

    /// Replaces the faults of a region's replica.
    pub fn set_replica_faults(&self, region: RegionId, faults: ReplicaFaults) {
        self.network.set_replica_faults(region, faults);
    }

    /// Returns the log frames that are readable on this region's replica, including trimmed ones.
    /// The result may contain duplicates.
    #[must_use]
    pub fn frames_at(&self, region: RegionId) -> Vec<Bytes> {
        self.network.frames_at(region)
    }

    /// Returns the number of replicas that have this log row on disk.
    #[must_use]
    pub fn replica_count(&self, shard: ShardId, at: Position) -> usize {
        self.network.replica_count(&Bytes::from(log_key(shard, at)))
    }

    /// Returns all rows of a shard's log that are on disk in any region, including trimmed ones,
    /// ordered by (slot, epoch).
    #[must_use]
    pub fn full_log(&self, shard: ShardId) -> Vec<LogRow> {
        let from = shard_key(shard);
        let rows = self.network.full_log(&from, &after_prefix(&from));
        let row = |(key, stored): (Bytes, Stored)| {
            Some(LogRow { at: log_position(&key)?, frame: stored.bytes })
        };
        rows.into_iter().filter_map(row).collect()
    }

    /// Crashes a region's replica, which also makes its handles fail.
    pub fn crash(&self, region: RegionId, crash: Crash) {
        self.network.crash(region, crash);
    }

    /// Restarts a region's replica with the data that survived the crash.
    pub fn restart(&self, region: RegionId) {
        self.network.restart(region);
    }

    /// Copies the rows that a region's replica is missing from all other replicas, ignoring
    /// partitions. Returns the number of rows copied.
    pub fn repair(&self, region: RegionId) -> usize {
        self.network.repair(region)
    }

    /// Returns the key and value of every projection row of a zone, merged from all replicas.
    /// Removed rows are omitted.
    #[must_use]
    pub fn live_rows(&self, zone: ZoneId) -> Vec<(Bytes, Bytes)> {
        self.network.live_rows(zone)
    }

    /// Returns whether these bytes occur in the region's stored data.
    #[must_use]
    pub fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        self.network.contains_bytes(region, needle)
    }
}
