//! The simulated network between the replicas, with its faults.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use wire::{RegionId, ZoneId};

use super::replica::Replica;
use super::{Crash, FaultProfile, ReplicaFaults, SimulatedOptions};
use crate::cell::{Stored, Table};
use crate::contract::PurgeOutcome;
use crate::purge::{Filter, Purges};
use crate::quorum::{ReadStrategy, ReplicaError, Replicas, Scan, Sync, Write};

pub(super) struct Network {
    zones: Mutex<HashMap<ZoneId, Arc<[RegionId]>>>,
    sync_all: bool,
    world: Mutex<World>,
    purges: Arc<Purges>,
}

struct World {
    random: StdRng,
    fault_profile: FaultProfile,
    replicas: BTreeMap<RegionId, Replica>,
    /// The directions in which all messages are dropped.
    cuts: BTreeSet<(RegionId, RegionId)>,
    /// Fixed delays that override the fault profile.
    delays: BTreeMap<(RegionId, RegionId), Duration>,
    replica_faults: BTreeMap<RegionId, ReplicaFaults>,
    retired: BTreeSet<RegionId>,
}

impl World {
    fn sample(&mut self, range: &Range<Duration>) -> Duration {
        if range.is_empty() { range.start } else { self.random.random_range(range.clone()) }
    }

    fn is_cut(&self, a: RegionId, b: RegionId) -> bool {
        self.cuts.contains(&(a, b))
    }

    /// Samples the delay of a message. Returns `None` if the message is lost.
    fn sample_delay(&mut self, from: RegionId, to: RegionId) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        let lost = self.fault_profile.loss_rate > 0.0
            && self.random.random_bool(self.fault_profile.loss_rate);
        let sampled = self.sample(&self.fault_profile.delay.clone());
        let delay = self.delays.get(&(from, to)).copied().unwrap_or(sampled);
        (!lost && !self.is_cut(from, to)).then_some(delay)
    }

    /// Samples the additional delay of a write. Returns `None` if the write is lost.
    fn sample_extra_delay(&mut self, from: RegionId, to: RegionId) -> Option<Duration> {
        let mut chance =
            |probability: f64| probability > 0.0 && self.random.random_bool(probability.min(1.0));
        let mut late = None;
        if let Some(faults) = self.replica_faults.get(&to) {
            if chance(faults.loss_rate) {
                return None;
            }
            late = chance(faults.late_rate).then_some(faults.late_by);
        }
        if late.is_none() && from != to && chance(self.fault_profile.late_rate) {
            let late_by = self.fault_profile.late_by.clone();
            late = Some(self.sample(&late_by));
        }
        Some(late.unwrap_or(Duration::ZERO))
    }

    fn live_replica(&mut self, region: RegionId) -> Option<&mut Replica> {
        self.replicas.get_mut(&region).filter(|replica| replica.is_up)
    }
}

impl Network {
    pub(super) fn new(options: SimulatedOptions) -> Self {
        let new_replica = |region: &RegionId| (*region, Replica::empty());
        let world = World {
            random: StdRng::seed_from_u64(options.seed),
            fault_profile: options.fault_profile,
            replicas: options.regions.iter().map(new_replica).collect(),
            cuts: BTreeSet::new(),
            delays: BTreeMap::new(),
            replica_faults: BTreeMap::new(),
            retired: BTreeSet::new(),
        };
        let zones =
            options.zones.into_iter().map(|(zone, regions)| (zone, regions.into())).collect();
        Self {
            zones: Mutex::new(zones),
            sync_all: options.sync_all,
            world: Mutex::new(world),
            purges: Arc::default(),
        }
    }

    pub(super) fn set_fault_profile(&self, fault_profile: FaultProfile) {
        self.world.lock().fault_profile = fault_profile;
    }

    pub(super) fn set_zone(&self, zone: ZoneId, regions: &[RegionId]) {
        self.zones.lock().insert(zone, regions.into());
    }

    pub(super) fn retire(&self, region: RegionId) {
        for regions in self.zones.lock().values_mut() {
            *regions = regions.iter().copied().filter(|other| *other != region).collect();
        }
        let mut world = self.world.lock();
        world.replicas.remove(&region);
        world.retired.insert(region);
    }

    pub(super) fn set_cut(&self, from: RegionId, to: RegionId, cut: bool) {
        if cut {
            self.world.lock().cuts.insert((from, to))
        } else {
            self.world.lock().cuts.remove(&(from, to))
        };
    }

    pub(super) fn set_delay(&self, from: RegionId, to: RegionId, delay: Duration) {
        self.world.lock().delays.insert((from, to), delay);
    }

    pub(super) fn set_replica_faults(&self, region: RegionId, faults: ReplicaFaults) {
        self.world.lock().replica_faults.insert(region, faults);
    }

    pub(super) fn crash(&self, region: RegionId, crash: Crash) {
        let mut world = self.world.lock();
        let Some(unsynced) = world.live_replica(region).map(|replica| replica.unsynced()) else {
            return;
        };
        let surviving = match crash {
            Crash::Process => unsynced,
            Crash::Machine => world.random.random_range(0..=unsynced),
        };
        if let Some(replica) = world.live_replica(region) {
            replica.crash(surviving);
        }
    }

    pub(super) fn restart(&self, region: RegionId) {
        if let Some(replica) = self.world.lock().replicas.get_mut(&region) {
            replica.is_up = true;
        }
    }

    pub(super) fn repair(&self, region: RegionId) -> usize {
        let mut world = self.world.lock();
        let mut copied = 0;
        let zones = self.zones.lock();
        for (&zone, regions) in zones.iter().filter(|(_, regions)| regions.contains(&region)) {
            for &other in regions.iter().filter(|&&other| other != region) {
                let cells = world
                    .live_replica(other)
                    .map(|replica| replica.cells(zone))
                    .unwrap_or_default();
                copied +=
                    world.live_replica(region).map_or(0, |replica| replica.merge_missing(cells));
            }
        }
        copied
    }

    pub(super) fn frames_at(&self, region: RegionId) -> Vec<Bytes> {
        let world = self.world.lock();
        world
            .replicas
            .get(&region)
            .into_iter()
            .flat_map(Replica::log)
            .map(|stored| stored.bytes)
            .collect()
    }

    /// Returns the log rows in this key range that are on disk in any region, including trimmed
    /// ones.
    pub(super) fn full_log(&self, from: &[u8], to: &[u8]) -> BTreeMap<Bytes, Stored> {
        let world = self.world.lock();
        world.replicas.values().flat_map(|replica| replica.full_log(from, to)).collect()
    }

    pub(super) fn replica_count(&self, log_key: &Bytes) -> usize {
        self.world
            .lock()
            .replicas
            .values()
            .filter(|replica| replica.has_synced(Table::Log, log_key))
            .count()
    }

    pub(super) fn live_rows(&self, zone: ZoneId) -> Vec<(Bytes, Bytes)> {
        let mut merged = Replica::empty();
        for replica in self.world.lock().replicas.values() {
            merged.merge_missing(replica.cells(zone));
        }
        merged.live_rows()
    }

    pub(super) fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        self.world
            .lock()
            .replicas
            .get(&region)
            .is_some_and(|replica| replica.contains_bytes(needle))
    }

    /// Waits for the delivery of a message. Returns `None` if the message is lost.
    async fn transmit(&self, from: RegionId, to: RegionId, extra: Duration) -> Option<()> {
        let delay = self.world.lock().sample_delay(from, to)?;
        sleep(delay + extra).await;
        (!self.world.lock().is_cut(from, to)).then_some(())
    }

    /// Delivers a write and its confirmation. Returns `None` if the sender never receives a
    /// confirmation.
    async fn deliver_write(&self, from: RegionId, to: RegionId, write: &Write) -> Option<()> {
        let late = self.world.lock().sample_extra_delay(from, to)?;
        self.transmit(from, to, late).await?;
        let (incarnation, unsynced, sync_time) = {
            let mut world = self.world.lock();
            let sync_time = world.fault_profile.sync.clone();
            let sync_time = world.sample(&sync_time);
            let sync_time =
                world.replica_faults.get(&to).and_then(|faults| faults.sync).unwrap_or(sync_time);
            let replica = world.live_replica(to)?;
            replica.write(&write.cells);
            (replica.incarnation, replica.unsynced(), sync_time)
        };
        if self.sync_all || matches!(write.sync, Sync::Disk(_)) {
            sleep(sync_time).await;
            let mut world = self.world.lock();
            // Concurrent syncs may have covered some of these cells already. Syncing more cells is
            // harmless.
            world
                .live_replica(to)
                .filter(|replica| replica.incarnation == incarnation)?
                .sync(unsynced);
        }
        self.transmit(to, from, Duration::ZERO).await
    }

    /// Delivers a read request and its response.
    async fn deliver_read<T>(
        &self,
        from: RegionId,
        to: RegionId,
        answer: impl FnOnce(&Replica) -> Result<T, ReplicaError> + Send,
    ) -> Result<T, ReplicaError> {
        let statement_timeout = self.world.lock().fault_profile.statement_timeout;
        let work = async {
            self.transmit(from, to, Duration::ZERO).await?;
            let answer = answer(self.world.lock().live_replica(to)?);
            self.transmit(to, from, Duration::ZERO).await?;
            Some(answer)
        };
        match timeout(statement_timeout, work).await {
            Ok(Some(answer)) => answer,
            // The sender only notices a lost message through the statement timeout.
            Ok(None) => {
                sleep(statement_timeout).await;
                Err(ReplicaError::Unreachable)
            }
            Err(_) => Err(ReplicaError::Unreachable),
        }
    }
}

#[boxed_async]
impl Replicas for Arc<Network> {
    fn zone(&self, zone: ZoneId) -> Option<Arc<[RegionId]>> {
        self.zones.lock().get(&zone).cloned()
    }

    fn is_retired(&self, region: RegionId) -> bool {
        self.world.lock().retired.contains(&region)
    }

    fn is_open(&self, region: RegionId) -> bool {
        self.world.lock().live_replica(region).is_some()
    }

    fn is_reachable(&self, _from: RegionId, _to: RegionId) -> bool {
        // A sender cannot know in advance whether a message will arrive.
        true
    }

    fn distance(&self, from: RegionId, to: RegionId) -> Duration {
        if from == to { Duration::ZERO } else { Duration::from_nanos(1) }
    }

    fn read_strategy(&self) -> ReadStrategy {
        ReadStrategy::All
    }

    fn write(
        &self,
        from: RegionId,
        to: RegionId,
        write: &Arc<Write>,
    ) -> BoxFuture<'static, Result<(), ReplicaError>> {
        let (network, write) = (Arc::clone(self), Arc::clone(write));
        let statement_timeout = self.world.lock().fault_profile.statement_timeout;
        let (confirm, confirmed) = oneshot::channel();
        let in_flight = self.purges.track_write();
        tokio::spawn(async move {
            let _in_flight = in_flight;
            if network.deliver_write(from, to, &write).await.is_some() {
                let _ = confirm.send(());
            } else {
                sleep(statement_timeout).await;
            }
        });
        async move {
            match timeout(statement_timeout, confirmed).await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(ReplicaError::Unreachable),
            }
        }
        .boxed()
    }

    fn replicate_async(&self, from: RegionId, to: RegionId, write: &Arc<Write>) {
        let network = Arc::clone(self);
        let copy = Write { zone: write.zone, cells: write.cells.clone(), sync: Sync::Memory };
        let in_flight = self.purges.track_write();
        tokio::spawn(async move {
            let _in_flight = in_flight;
            network.deliver_write(from, to, &copy).await
        });
    }

    fn purges(&self) -> &Arc<Purges> {
        &self.purges
    }

    async fn purge(&self, regions: Arc<[RegionId]>, mut filter: Filter) -> PurgeOutcome {
        for &region in regions.iter() {
            self.repair(region);
            filter.drops_removals &= self.is_open(region);
        }
        let (mut world, mut failed) = (self.world.lock(), BTreeMap::new());
        for &region in regions.iter() {
            match world.live_replica(region) {
                Some(replica) => replica.purge(&mut filter),
                None => _ = failed.insert(region, "the replica is stopped".to_owned()),
            }
        }
        filter.outcome(&regions, failed)
    }

    async fn get(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        key: &[u8],
    ) -> Result<Option<Stored>, ReplicaError> {
        self.deliver_read(from, to, |replica| replica.get(table, key)).await
    }

    async fn get_all(
        &self,
        from: RegionId,
        to: RegionId,
        table: Table,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Stored>>, ReplicaError> {
        self.deliver_read(from, to, |replica| {
            keys.iter().map(|key| replica.get(table, key)).collect()
        })
        .await
    }

    async fn scan(
        &self,
        from: RegionId,
        to: RegionId,
        scan: &Scan,
    ) -> Result<Vec<(Bytes, Stored)>, ReplicaError> {
        self.deliver_read(from, to, |replica| replica.scan(scan)).await
    }
}
