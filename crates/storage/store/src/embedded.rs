//! The embedded store: one process on one machine, with one replica (a fjall database) per region.
//! `hearth up` uses it by default.
//!
//! ```text
//! DIR/<region>/store/     fjall database: tables log, lease, fence, mark, projection (keys: `cell`), and commit
//! DIR/<region>/store-N/   replaces `store` after a purge or a rebuild, as recorded in the file `generation`
//! DIR/<region>/format     format version (`format`)
//! DIR/<region>/commits    high-water file with the last synced commit (`highwater`)
//! DIR/<region>/z<id>.keys copy of a zone's wrapped keys (`spare_keys`)
//! DIR/<region>/damaged/   data that recovery truncated or moved aside, if any
//! DIR/r<id>.witness       copy of `commits`, which reveals a deleted or replaced directory (`lineage`)
//! DIR/replicated          the commits up to which the replicas are equal (`replicated`)
//! ```
//!
//! A region's directory holds only data of zones that include the region, and is accessible only to
//! its owner. `store` is created as `store.new` and renamed when complete, after `format` and
//! `commits` exist. A startup that is interrupted at any point therefore leaves a directory from
//! which the next startup can continue.
//!
//! **Guarantees.** A replica confirms a write after an fsync that covers it, and the store confirms
//! it once the shard's quorum has (`crate::quorum`). Killing the process at any moment loses no
//! confirmed write. Truncated files and flipped bits are detected when the store is opened: every
//! commit is numbered and checksummed (`journal`, `highwater`), and every table file's checksum is
//! verified (`tables`, `verifier`). Every row's checksum is verified on each read. A replica
//! that has lost confirmed data is repaired from the other replicas if they are guaranteed to have
//! that data. Otherwise opening fails with an error that explains the cause and the options
//! ([`OpenError::Destroyed`], `rebuild`). If the operator accepts the loss, the zone continues
//! with its readable data (`rescue`) in a new era (`settle`).
//!
//! **Limitations.** All replicas share one machine and usually one disk, so the store only survives
//! the failure of parts of the process and damage to some of its files.
//!
//! **Threads.** There is one commit thread per replica (`committer`) and one repair thread, in
//! addition to fjall's threads. The store needs no async runtime, so a region's runtime may be
//! dropped together with its tasks and its replica.

mod assess;
mod commit;
mod committer;
mod engine;
mod files;
mod format;
mod generation;
mod health;
mod heartbeats;
mod highwater;
mod hint;
mod idle_flush;
mod journal;
mod lineage;
mod linger;
mod merge;
mod migrations;
mod purged;
mod queue;
mod rebuild;
mod recent;
mod recover;
mod region_replica;
mod removal;
mod repair;
mod replicated;
mod report;
mod rescue;
mod residency;
mod settle;
mod spare_keys;
mod startup;
mod synced_rows;
mod tables;
mod target;
mod trims;
mod verifier;
mod versions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use wire::{Epoch, RegionId, ShardId, ZoneId};

use self::engine::Sizes;
use self::files::Files;
use self::region_replica::{RegionReplica, Scope, Shared};
use self::replicated::Replicated;
use self::settle::LossyZone;
use self::startup::Startup;
use crate::contract::{Bulk, Store, StoreError};
use crate::quorum::{ConditionalWrites, Coordinator, ZoneCells};

/// The state of a region's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegionState {
    /// The replica is serving.
    Open,
    /// The replica was killed and may be restored.
    Killed,
    /// The replica stopped because it could not write. It reopens automatically when it can.
    Failed(String),
    /// The store was closed, or has no such region.
    Closed,
}

pub use self::files::OLDER_COPY;
pub use self::format::check_format;
pub use self::health::{Health, Reserve};
pub use self::report::{Finding, OpenError, OpenReport, RegionReport};
pub use self::settle::{SettleError, Settlement};

/// Interval of the replica health checks, and the longest delay before the repair of a lagging
/// replica starts.
const REPAIR_EVERY: Duration = Duration::from_secs(1);
/// Capacity of the repair queue. When it is full, the replica is marked as behind and repaired in
/// the next round.
const REPAIR_QUEUE_MAX: usize = 256;

/// Returns the one-way latency from one region to another.
pub type Delay = Arc<dyn Fn(RegionId, RegionId) -> Duration + Send + Sync>;

/// Options for [`Embedded::open`].
#[derive(Clone)]
pub struct EmbeddedOptions {
    /// The data directory. It is created if it does not exist.
    pub dir: PathBuf,
    /// The regions and their names, which are used as directory names.
    pub regions: Vec<(RegionId, String)>,
    /// The zones and the regions in which their data may be stored.
    pub zones: Vec<(ZoneId, Vec<RegionId>)>,
    /// Simulated latency between regions. Repair is not delayed. Default: none.
    pub delay: Option<Delay>,
    /// Maximum time that a replica waits for more writes before syncing a batch. The wait is also
    /// limited to a quarter of the average sync time. Default: 300 us.
    pub linger: Duration,
    /// Size of each replica's block cache in bytes. Default: 16 MiB.
    pub cache_bytes: u64,
    /// Memtable size of the log and of the projections in bytes. A larger value slows down the next
    /// startup, which replays memtables from the journal. Takes effect when a table is created.
    /// Default: 12 MiB.
    pub memtable_bytes: u64,
    /// Whether to verify the table files. The first opening after the machine has booted then takes
    /// about one second per gigabyte. Default: true.
    pub verify: bool,
    /// Regions whose replicas may open even though they have lost acknowledged records. It applies
    /// only to [`Embedded::open`]; see [`OpenReport::unsettled`]. Default: none.
    pub accept_loss: Vec<RegionId>,
    /// Directories outside `dir` whose witnesses reveal that all of it is an older copy. Only the
    /// first is written. Default: none.
    pub external_witnesses: Vec<PathBuf>,
    /// Whether an older copy of all regions opens, as an accepted loss. Default: true.
    pub accept_rollback: bool,
    /// Free space to keep on each replica's disk. Below it, new writes are rejected
    /// ([`Store::rejects_writes`]).
    pub reserve: Reserve,
}

impl EmbeddedOptions {
    /// Creates options with default settings.
    #[must_use]
    pub fn new(
        dir: impl Into<PathBuf>,
        regions: Vec<(RegionId, String)>,
        zones: Vec<(ZoneId, Vec<RegionId>)>,
    ) -> Self {
        Self {
            dir: dir.into(),
            regions,
            zones,
            delay: None,
            linger: Duration::from_micros(300),
            cache_bytes: 16 * 1024 * 1024,
            memtable_bytes: 12 * 1024 * 1024,
            verify: true,
            accept_loss: Vec::new(),
            external_witnesses: Vec::new(),
            accept_rollback: true,
            reserve: Reserve::default(),
        }
    }

    fn check(&self) -> Result<(), OpenError> {
        let invalid = |detail: String| Err(OpenError::Options(detail));
        let known: BTreeMap<RegionId, &str> =
            self.regions.iter().map(|(id, name)| (*id, name.as_str())).collect();
        if known.len() != self.regions.len() {
            return invalid("a region is listed twice".to_owned());
        }
        for name in known.values() {
            if name.is_empty()
                || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            {
                return invalid(format!("region name {name:?} is not a valid directory name"));
            }
        }
        for (zone, regions) in &self.zones {
            if regions.is_empty() {
                return invalid(format!("zone {} has no region", zone.0));
            }
            if let Some(unknown) = regions.iter().find(|region| !known.contains_key(region)) {
                return invalid(format!("zone {} refers to unknown region {}", zone.0, unknown.0));
            }
        }
        Ok(())
    }
}

/// The embedded store, which holds the replicas of all regions.
pub struct Embedded {
    shared: Arc<Shared>,
    conditional: Arc<ConditionalWrites>,
    repairs: mpsc::SyncSender<RepairRequest>,
    /// The zones of [`OpenReport::unsettled`], each with the highest epoch that it has used.
    unsettled: BTreeMap<ZoneId, Epoch>,
}

/// A request to repair a region's replica in full, with a channel that receives the number of
/// repaired rows.
struct RepairRequest {
    region: RegionId,
    done: oneshot::Sender<u64>,
}

impl Embedded {
    /// Verifies all replicas, repairs them where necessary, and opens them. Blocks until done.
    ///
    /// # Errors
    /// On [`OpenError`], no replica is open. If the files alone revealed the loss, the rejected
    /// replica is unchanged. If only fjall could detect the loss, fjall has already truncated torn
    /// journal tails and flushed its memtables.
    pub fn open(options: EmbeddedOptions) -> Result<(Arc<Self>, OpenReport), OpenError> {
        options.check()?;
        check_format(&options.dir)?;
        let recovery = |(region, name)| recovery_of(&options, region, name);
        let regions = options.regions.iter().map(|(region, name)| (*region, name.as_str()));
        let recoveries: Vec<_> = regions.map(recovery).collect();
        let startup = Startup::run(&recoveries, &options.accept_loss, options.accept_rollback);
        if matches!(startup, Err(OpenError::Io { .. })) {
            // A rebuild may have met a decayed file in one of its sources.
            recoveries.iter().for_each(|it| _ = verifier::reset(&it.files.store()));
        }
        let startup = startup?;
        let unsettled = startup.unsettled();
        let mut report =
            OpenReport { regions: Vec::new(), unsettled: unsettled.keys().copied().collect() };
        let clean = startup.opened.iter().all(|(_, opened)| opened.clean);
        let (repairs, requests) = mpsc::sync_channel(REPAIR_QUEUE_MAX);
        let replicated = Replicated::resume(&options.dir, &startup);
        let shared = Arc::new(Shared::new(options.clone(), replicated));
        for (recovery, opened) in startup.opened {
            let replica = shared.replica(recovery.region).expect("both come from the options");
            report.regions.push(RegionReport {
                region: replica.region,
                name: replica.name.clone(),
                checked_bytes: opened.checked_bytes,
                findings: opened.findings.clone(),
            });
            // After a crash, unsynced projections and progress marks and writes that were still
            // being replicated may exist on only some replicas.
            replica.behind.store(!clean, Ordering::Release);
            replica.start(opened, shared.linger, |_| true).map_err(recovery.io("starting"))?;
        }
        shared.check_health();
        spawn_repairs(&shared, requests)?;
        let conditional = Arc::new(ConditionalWrites::new(startup.boot));
        Ok((Arc::new(Self { shared, conditional, repairs, unsettled }), report))
    }

    /// Makes a zone of [`OpenReport::unsettled`] usable, and returns what is left of it. `store` is
    /// a handle of one of its regions, with its keys. `shards` must include all of its shards.
    /// `cold_losses` has the conversations for which [`SettleError::ColdUnavailable`] is waived.
    ///
    /// # Errors
    /// After an error or a crash, the next startup reports the zone as unsettled again.
    pub async fn settle(
        &self,
        zone: ZoneId,
        store: Arc<dyn Store>,
        shards: &[ShardId],
        cold_losses: &[wire::ConversationId],
    ) -> Result<Settlement, SettleError> {
        let regions = Arc::clone(self.shared.zones.get(&zone).ok_or(StoreError::Closed)?);
        let engine = self.shared.replica(regions[0]).and_then(|it| it.engine().ok());
        let engine = engine.ok_or(StoreError::Closed)?;
        let scan = tokio::task::spawn_blocking(move || settle::heads::scan(&engine, zone)).await;
        let conversations = scan.ok().and_then(Result::ok).ok_or(StoreError::Unknown)?;
        let lossy = LossyZone {
            zone,
            regions: &regions,
            store,
            conversations,
            cold_losses,
            bulk: self.bulk(regions[0], zone),
        };
        let highest = self.unsettled.get(&zone).copied().unwrap_or_default();
        let settlement = Box::pin(lossy.settle(shards, highest)).await?;
        self.set_unsettled(zone, false).await?;
        Ok(settlement)
    }

    /// Records a loss that the store could not detect itself. The zone is reported as unsettled at
    /// every startup until [`Embedded::settle`] succeeds.
    ///
    /// # Errors
    /// Fails if a replica cannot be written. The call can be repeated.
    pub async fn accept_loss(&self, zone: ZoneId) -> Result<(), StoreError> {
        self.set_unsettled(zone, true).await
    }

    async fn set_unsettled(&self, zone: ZoneId, is_unsettled: bool) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let edit = move |replica: &RegionReplica| {
            replica.edit_mark(move |mark| {
                mark.unsettled.remove(&zone);
                mark.unsettled.extend(is_unsettled.then_some(zone));
            })
        };
        match tokio::task::spawn_blocking(move || shared.replicas().try_for_each(edit)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(StoreError::Unknown),
        }
    }

    /// Returns the store handle of a region. The handle stays valid when the region is killed and
    /// restored.
    #[must_use]
    pub fn store(&self, region: RegionId) -> Arc<dyn Store> {
        Arc::new(self.coordinator(region))
    }

    /// Returns a region's handle for exporting or importing a zone.
    #[must_use]
    pub fn bulk(&self, region: RegionId, zone: ZoneId) -> Arc<dyn Bulk> {
        Arc::new(ZoneCells { coordinator: self.coordinator(region), zone })
    }

    fn coordinator(&self, region: RegionId) -> Coordinator<Arc<Shared>> {
        Coordinator {
            replicas: Arc::clone(&self.shared),
            region,
            target_region: region,
            is_local: false,
            conditional: Arc::clone(&self.conditional),
        }
    }

    /// Stops a region's replica immediately, even in the middle of a write, and discards its queued
    /// writes. Operations on the region's handles fail with
    /// [`StoreError::Closed`], and other regions can no longer reach the
    /// replica.
    pub fn kill(&self, region: RegionId) {
        if let Some(replica) = self.shared.replica(region) {
            replica.kill(RegionState::Killed);
        }
        if self.shared.has_latency() {
            // Writes in flight from this region to the others may be lost if its tasks also stop.
            for other in self.shared.replicas().filter(|other| other.region != region) {
                other.behind.store(true, Ordering::Release);
            }
        }
    }

    /// Reopens a killed region's replica. The replica serves immediately and has caught up when
    /// this returns. If the region is already open, it is only repaired. Returns the number of rows
    /// repaired.
    ///
    /// # Errors
    /// Same as [`Embedded::open`]. The region stays closed after an error.
    pub async fn restore(self: &Arc<Self>, region: RegionId) -> Result<u64, OpenError> {
        if let Some(replica) = self.shared.replica(region)
            && replica.state() != RegionState::Open
        {
            replica.wait_until_closed().await;
            let this = Arc::clone(self);
            let joined = tokio::task::spawn_blocking(move || this.reopen(region)).await;
            joined.map_err(|source| OpenError::Io {
                name: replica.name.clone(),
                detail: "reopening",
                source: std::io::Error::other(source),
            })??;
        }
        let (done, repaired) = oneshot::channel();
        self.request_repair(region, done);
        Ok(repaired.await.unwrap_or(0))
    }

    /// Returns the health of a region's replica.
    #[must_use]
    pub fn health(&self, region: RegionId) -> Option<Health> {
        self.shared.replica(region).map(RegionReplica::health)
    }

    /// Returns the state of a region's replica.
    #[must_use]
    pub fn status(&self, region: RegionId) -> RegionState {
        self.shared.replica(region).map_or(RegionState::Closed, RegionReplica::state)
    }

    /// Writes all submitted data and closes all replicas. Blocks until done.
    pub fn close(&self) {
        // A replica is not marked as behind while its repair is running.
        let idle = self.shared.maintenance.try_lock();
        for replica in self.shared.replicas() {
            // With simulated latency, writes may still be in flight between regions.
            replica.close(idle.is_some() && !self.shared.has_latency());
        }
    }

    fn request_repair(&self, region: RegionId, done: oneshot::Sender<u64>) {
        if self.repairs.try_send(RepairRequest { region, done }).is_err()
            && let Some(replica) = self.shared.replica(region)
        {
            replica.behind.store(true, Ordering::Release);
        }
    }

    fn reopen(&self, region: RegionId) -> Result<(), OpenError> {
        let Some(replica) = self.shared.replica(region) else { return Ok(()) };
        self.shared.reopen(replica, |state| *state != RegionState::Open)
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.close();
    }
}

fn recovery_of<'a>(
    options: &EmbeddedOptions,
    region: RegionId,
    name: &'a str,
) -> recover::Recovery<'a> {
    let zones = options.zones.iter().filter(|(_, regions)| regions.contains(&region));
    recover::Recovery {
        region,
        name,
        files: Files::new(&options.dir, region, name),
        external: options.external_witnesses.iter().map(|it| files::witness(it, region)).collect(),
        zones: zones.map(|(zone, _)| *zone).collect(),
        sizes: Sizes { cache_bytes: options.cache_bytes, memtable_bytes: options.memtable_bytes },
        verify: options.verify,
    }
}

/// Spawns the thread that checks replica health and runs all repairs sequentially: requested
/// repairs and, once per second, those of replicas known to be behind.
fn spawn_repairs(
    shared: &Arc<Shared>,
    requests: mpsc::Receiver<RepairRequest>,
) -> Result<(), OpenError> {
    let shared = Arc::downgrade(shared);
    let work = move || {
        // Finish any removal or replication that the last shutdown interrupted.
        if let Some(shared) = shared.upgrade() {
            shared.remove_trimmed();
            shared.repair_lagging();
        }
        let mut last_check = Instant::now();
        loop {
            let request = requests.recv_timeout(REPAIR_EVERY);
            let Some(shared) = shared.upgrade() else { return };
            if last_check.elapsed() >= REPAIR_EVERY {
                shared.check_health();
                shared.remove_trimmed();
                shared.flush_idle();
                shared.verify_tables();
                shared.replicated.step(&shared);
                last_check = Instant::now();
            }
            match request {
                Ok(RepairRequest { region, done }) => {
                    _ = done.send(shared.repair(region, Scope::All));
                }
                Err(mpsc::RecvTimeoutError::Timeout) => shared.repair_lagging(),
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
        }
    };
    std::thread::Builder::new().name("store-repair".to_owned()).spawn(work).map(|_| ()).map_err(
        |source| OpenError::Io {
            name: "all".to_owned(),
            detail: "starting the repair thread",
            source,
        },
    )
}
