//! Tracks the point up to which each replica's cells have reached all others, so that the repair
//! after a crash compares only the last writes.
//!
//! A round notes each replica's last commit, and waits for the writes that were then in flight. If
//! no replica is stopped or behind afterwards, each has passed those writes to the operating
//! system. That survives the process but not the machine, so the result is valid until the next
//! boot, and until a replica is reopened, rebuilt or rewritten.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use wire::RegionId;

use super::engine::Seqno;
use super::highwater::kernel_boot;
use super::region_replica::Shared;
use super::startup::Startup;
use super::{RegionState, hint};
use crate::quorum::Write;

/// The file in the data directory that holds the [`Record`]. It contains no data of any zone.
const FILE: &str = "replicated";
/// A further round starts after this many cells, so an idle store rarely writes the file.
const CELLS_PER_ROUND: usize = 1_024;
/// A repair waits for writes in flight for about a second, because it delays the health checks.
const WRITE_POLLS_MAX: usize = 200;
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct Replicated {
    path: PathBuf,
    started: Mutex<Started>,
    state: Mutex<State>,
}

/// The writes since the start of the last round. Each is dropped once no replica is waiting for it.
#[derive(Default)]
struct Started {
    writes: Vec<Weak<Write>>,
    cells_until_round: usize,
}

struct State {
    record: Record,
    round: Option<Round>,
}

struct Round {
    sent: BTreeMap<RegionId, Seqno>,
    in_flight: Vec<Weak<Write>>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    run_id: u64,
    kernel_boot: Option<String>,
    /// Empty if the replicas must be compared in full.
    points: BTreeMap<RegionId, Point>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Point {
    /// The other replicas have this one's cells up to here.
    sent: Seqno,
    /// The number of the commit by which this replica had received theirs.
    received: u64,
}

impl Record {
    fn is_valid_for(&self, startup: &Startup<'_>) -> bool {
        let has_lost_nothing = startup.opened.iter().all(|(replica, opened)| {
            let commits = opened.highwater.mark().barrier..=opened.last.number;
            self.points.get(&replica.region).is_some_and(|it| commits.contains(&it.received))
        });
        has_lost_nothing
            && startup.previous_runs.iter().all(|run| *run == Some(self.run_id))
            && self.kernel_boot.is_some()
            && self.kernel_boot == kernel_boot()
    }
}

impl Replicated {
    /// Continues from the record of the previous run, if it is still valid.
    pub(super) fn resume(dir: &Path, startup: &Startup<'_>) -> Self {
        let path = dir.join(FILE);
        let previous = hint::read::<Record>(&path).filter(|it| it.is_valid_for(startup));
        let points = previous.map(|it| it.points).unwrap_or_default();
        let record = Record { run_id: startup.run_id, kernel_boot: kernel_boot(), points };
        hint::write(&path, &record);
        Self { path, started: Mutex::default(), state: Mutex::new(State { record, round: None }) }
    }

    /// Registers a write before any replica receives it.
    pub(super) fn track(&self, write: &Arc<Write>) {
        let Started { writes, cells_until_round } = &mut *self.started.lock();
        if writes.len() == writes.capacity() {
            writes.retain(is_in_flight);
            writes.reserve(writes.len());
        }
        writes.push(Arc::downgrade(write));
        *cells_until_round = cells_until_round.saturating_sub(write.cells.len());
    }

    /// Blocks until the writes that are now in flight have ended. Returns `false` on a timeout.
    pub(super) fn wait_for_writes(&self) -> bool {
        let mut writes = self.started.lock().writes.clone();
        writes.extend(self.state.lock().round.iter().flat_map(|it| it.in_flight.clone()));
        for _ in 0..WRITE_POLLS_MAX {
            writes.retain(is_in_flight);
            if writes.is_empty() {
                fence(Ordering::Acquire);
                return true;
            }
            std::thread::park_timeout(WRITE_POLL_INTERVAL);
        }
        false
    }

    /// Returns the point up to which the other replicas have this region's cells, if it is known.
    pub(super) fn sent_by(&self, region: RegionId) -> Option<Seqno> {
        Some(self.state.lock().record.points.get(&region)?.sent)
    }

    /// Forgets all points. The caller must hold [`Shared::maintenance`].
    pub(super) fn reset(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.record.points.clear();
        let mut started = self.started.lock();
        started.writes.extend(state.round.take().into_iter().flat_map(|it| it.in_flight));
        started.cells_until_round = 0;
        drop(started);
        hint::remove(&self.path)
    }

    /// Starts a round if one is due, and finishes it if possible. Called once per second, on the
    /// thread that repairs.
    pub(super) fn step(&self, shared: &Shared) {
        let State { record, round } = &mut *self.state.lock();
        if shared.maintenance.is_locked() {
            return;
        }
        *round = round.take().or_else(|| self.start_round(shared));
        if let Some(points) = round.as_ref().and_then(|round| round.finish(shared)) {
            *round = None;
            record.points = points;
            hint::write(&self.path, record);
        }
    }

    fn start_round(&self, shared: &Shared) -> Option<Round> {
        if self.started.lock().cells_until_round > 0 {
            return None;
        }
        // These are read first, so that every write in them has been registered.
        let sent = shared.replicas().map(|it| Some((it.region, it.engine().ok()?.seqno())));
        let sent = sent.collect::<Option<_>>()?;
        let mut started = self.started.lock();
        started.cells_until_round = CELLS_PER_ROUND;
        Some(Round { sent, in_flight: std::mem::take(&mut started.writes) })
    }
}

impl Round {
    fn finish(&self, shared: &Shared) -> Option<BTreeMap<RegionId, Point>> {
        if self.in_flight.iter().any(is_in_flight) {
            return None;
        }
        // A replica that misses a write is marked before the write is dropped.
        fence(Ordering::Acquire);
        let mut points = BTreeMap::new();
        for replica in shared.replicas() {
            if replica.state() != RegionState::Open || replica.behind.load(Ordering::Acquire) {
                return None;
            }
            let received = replica.engine().ok()?.last_commit().ok()?.number;
            points.insert(replica.region, Point { sent: self.sent[&replica.region], received });
        }
        Some(points)
    }
}

fn is_in_flight(write: &Weak<Write>) -> bool {
    write.strong_count() > 0
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
