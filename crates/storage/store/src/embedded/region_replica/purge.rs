//! Purges a replica by copying its live rows into a new database. Deleting in place is not enough,
//! because fjall cannot be made to discard its journal or to rewrite every table.
//!
//! 1. The commit thread starts to record its commits.
//! 2. The live rows are merged into the next [`generation`], alternating with the recorded commits.
//!    The order does not matter, because the higher stamp wins.
//! 3. Commits pause while the last ones are replayed and synced, and the generation is switched.
//! 4. The old database is deleted once its readers have finished.
//!
//! After a crash, the current generation has every confirmed write, and startup deletes the other.
//! No replica is copied if all of them are still [`Purged`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use wire::{RegionId, ZoneId};

use super::super::engine::{Closed, Engine, Seqno, damaged};
use super::super::highwater::HighWaterMark;
use super::super::purged::Purged;
use super::super::startup::in_parallel;
use super::super::target::{Recording, Target};
use super::super::{files, generation};
use super::{CLOSE_WAIT, RegionReplica, RegionState, Scope, Shared, State};
use crate::cell::{Cell, Table};
use crate::contract::{PurgeOutcome, WriteKind};
use crate::purge::Filter;
use crate::quorum::ReplicaError;

/// Number of bytes that are scanned for each write to the copy.
const CHUNK_BYTES: usize = 1024 * 1024;
/// Commits are paused once a round of catching up has replayed less than this, or after the last
/// round.
const CAUGHT_UP_BYTES: usize = 64 * 1024;
const CATCH_UP_ROUNDS: usize = 16;

impl Shared {
    /// Purges the replicas of a zone, one at a time. Blocks until done.
    pub(super) fn purge_replicas(&self, regions: &[RegionId], mut filter: Filter) -> PurgeOutcome {
        let _maintenance = self.maintenance.lock();
        let replicas: Vec<_> = regions.iter().filter_map(|&region| self.replica(region)).collect();
        let open: Vec<_> = replicas.iter().copied().filter(|it| it.is_open()).collect();
        let mut failed = BTreeMap::new();
        if open.len() == replicas.len() && self.confirm_purged(&replicas, &filter).is_some() {
            return filter.outcome(regions, failed);
        }
        // If its file remains, the barrier of a rewritten replica invalidates it.
        _ = self.replicated.reset();
        for replica in &replicas {
            if let Err(error) = self.converge(replica, &open, filter.request.zone) {
                failed.insert(replica.region, reason(error));
            }
        }
        filter.drops_removals &= failed.is_empty() && open.len() == replicas.len();
        for replica in replicas {
            if let Err(error) = self.rewrite(replica, &mut filter) {
                failed.insert(replica.region, reason(error));
            }
        }
        filter.outcome(regions, failed)
    }

    /// Completes a purge without a rewrite. Returns `None` if any replica may need one.
    fn confirm_purged(&self, replicas: &[&RegionReplica], filter: &Filter) -> Option<()> {
        let confirm = |replica: &RegionReplica| {
            replica.write_blocking(filter.request.zone, Vec::new()).ok()?;
            let engine = replica.engine().ok()?;
            let purged = Purged::renew(&engine, filter)?;
            self.finish(replica, &[purged]).ok()
        };
        in_parallel(replicas.iter(), |replica| confirm(replica).ok_or(())).ok().map(drop)
    }

    /// Deletes the data outside the current database, and records the zones that it has purged.
    fn finish(&self, replica: &RegionReplica, zones: &[Purged]) -> Result<(), ReplicaError> {
        generation::remove_others(&replica.dir).map_err(io_error)?;
        files::remove_dir(&self.recovery_of(replica).files.damaged()).map_err(io_error)?;
        generation::sync(&replica.dir).map_err(io_error)?;
        replica.edit_mark(|_| {})?;
        let engine = replica.engine()?;
        zones.iter().for_each(|purged| purged.save(&engine));
        Ok(())
    }

    /// Ensures that a replica has the removals and trim points of all open replicas on disk.
    fn converge(
        &self,
        replica: &RegionReplica,
        sources: &[&RegionReplica],
        zone: ZoneId,
    ) -> Result<(), ReplicaError> {
        replica.write_blocking(zone, Vec::new())?;
        for source in sources.iter().filter(|source| source.region != replica.region) {
            self.repair_from(replica, source, zone, Scope::All)?;
        }
        // From now on, an earlier copy of this replica must not be merged with the others.
        replica.edit_mark(HighWaterMark::raise_barrier)
    }

    fn rewrite(&self, replica: &RegionReplica, filter: &mut Filter) -> Result<(), ReplicaError> {
        // A replica that is killed meanwhile must not be reopened until this function returns.
        let _opening = replica.opening.lock();
        let (target, old_closed) =
            replica.with(|open| Ok((open.committer.target.clone(), open.closed.clone())))?;
        let (recovery, dir) = (self.recovery_of(replica), &replica.dir);
        let kind = replica.check_room()?;
        generation::remove_others(dir).map_err(io_error)?;
        let next = generation::current(dir).map_err(io_error)? + 1;
        let (engine, closed) =
            Engine::open(&generation::path(dir, next), recovery.sizes).map_err(damaged)?;
        let label = |number| generation::path(dir, number).join(files::LABEL);
        // The next start replaces a missing label.
        _ = std::fs::copy(label(next - 1), label(next));
        let rewrite = Rewrite { shared: self, replica, target, copy: Arc::new(engine), kind };
        let switched = rewrite.run(filter, next, &closed);
        drop(rewrite);
        if switched.is_ok() && !old_closed.wait_blocking(CLOSE_WAIT) {
            return Err(ReplicaError::Damaged("the previous database is still in use".into()));
        }
        if !replica.is_open() {
            closed.wait_blocking(CLOSE_WAIT);
        }
        self.finish(replica, &switched.inspect_err(|_| _ = generation::remove_others(dir))?)
    }
}

impl RegionReplica {
    fn is_open(&self) -> bool {
        self.state() == RegionState::Open
    }

    /// Checks that a copy of the tables leaves the disk's reserve untouched, so that it does not stop
    /// the sends. If they have stopped already, the copy is attempted, because it may be small.
    fn check_room(&self) -> Result<WriteKind, ReplicaError> {
        if self.disk.is_low() {
            return Ok(WriteKind::Essential);
        }
        let (engine, health) = (self.engine()?, self.health());
        let tables: u64 = Table::ALL.iter().map(|&table| engine.table(table).disk_space()).sum();
        let needed = tables + health.reserve_bytes;
        if health.free_bytes.is_some_and(|free| free < needed) {
            let detail = format!("a purge needs {} MiB of free disk space", needed >> 20);
            return Err(ReplicaError::Damaged(detail));
        }
        Ok(WriteKind::Ordinary)
    }
}

/// The copy of one replica while it is being written.
struct Rewrite<'a> {
    shared: &'a Shared,
    replica: &'a RegionReplica,
    target: Arc<Mutex<Target>>,
    copy: Arc<Engine>,
    kind: WriteKind,
}

impl Rewrite<'_> {
    /// Replaces the database, and returns the zones that have nothing left to remove in the copy.
    fn run(
        &self,
        filter: &mut Filter,
        next: u64,
        closed: &Closed,
    ) -> Result<Vec<Purged>, ReplicaError> {
        let old = self.replica.engine()?;
        // Under the lock, the last commit is complete and therefore visible to the copy.
        let started = self.target.lock().engine.seqno();
        filter.has_remains = false;
        self.copy_rows(filter)?;
        let switched = self.switch(next, closed)?;
        let others = self.shared.zones.keys().filter(|zone| **zone != filter.request.zone);
        let mut zones: Vec<_> = others.filter_map(|zone| Purged::load(&old, *zone)).collect();
        zones.extend(Purged::new(filter, started));
        Ok(zones.into_iter().filter_map(|it| it.for_copy(&old, filter, switched)).collect())
    }

    fn copy_rows(&self, filter: &mut Filter) -> Result<(), ReplicaError> {
        self.target.lock().recording = Some(Recording::default());
        let source = self.replica.engine()?;
        let (mut chunk, mut scanned) = (Vec::new(), 0);
        for table in Table::ALL {
            for row in source.raw_rows(table, &[0], &[0xff; 32]) {
                let (key, value) = row?;
                scanned += key.len() + value.len();
                if !source.trims.known().covers(table, &key) && filter.keeps(table, &key, &value) {
                    chunk.push(Cell { table, key, value: Bytes::copy_from_slice(&value) });
                }
                if scanned >= CHUNK_BYTES {
                    self.write(&std::mem::take(&mut chunk))?;
                    scanned = 0;
                }
            }
        }
        self.write(&chunk)?;
        for _ in 0..CATCH_UP_ROUNDS {
            self.copy.sync()?;
            if self.write(&[])? < CAUGHT_UP_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Writes cells and the recorded commits to the copy. Returns the size of those commits.
    fn write(&self, cells: &[Cell]) -> Result<usize, ReplicaError> {
        self.shared.measure_disks();
        if let Some(rejection) = self.replica.rejects_writes(self.kind) {
            return Err(ReplicaError::Damaged(rejection));
        }
        // The cells become part of a recorded commit, and this ensures that there is one.
        self.replica.write_blocking(ZoneId(0), Vec::new())?;
        let recording = self.target.lock().take_recording()?;
        let bytes = recording.bytes;
        recording.replay(&self.copy, cells).map(|()| bytes)
    }

    /// Returns the last commit that was replayed.
    fn switch(&self, next: u64, closed: &Closed) -> Result<Seqno, ReplicaError> {
        let Self { replica, copy, .. } = self;
        // All data now depends on the commits of the copy. Recovery must know that to judge a loss.
        replica.edit_mark(HighWaterMark::raise_barrier)?;
        self.write(&[])?;
        generation::stage(&replica.dir, next).map_err(io_error)?;
        let mut target = self.target.lock();
        target.take_recording()?.replay(copy, &[])?;
        copy.sync()?;
        let replayed = copy.seqno();
        generation::commit(&replica.dir).map_err(io_error)?;
        let old = std::mem::replace(&mut target.engine, Arc::clone(copy));
        match &mut *replica.state.write() {
            State::Open(open) => (open.engine, open.closed) = (Arc::clone(copy), closed.clone()),
            State::Stopped(_, signal) => *signal = closed.clone(),
        }
        let synced = generation::sync(&replica.dir);
        if let Err(error) = &synced {
            // A power failure could revert the switch, so no further write may be confirmed.
            replica.kill(RegionState::Failed(error.to_string()));
        }
        // Closing a database is slow, so commits resume first.
        drop(target);
        drop(old);
        synced.map(|()| replayed).map_err(io_error)
    }
}

impl Drop for Rewrite<'_> {
    fn drop(&mut self) {
        self.target.lock().recording = None;
    }
}

fn io_error(error: io::Error) -> ReplicaError {
    ReplicaError::Damaged(error.to_string())
}

fn reason(error: ReplicaError) -> String {
    match error {
        ReplicaError::Unreachable => "the replica is stopped".to_owned(),
        ReplicaError::Overloaded => "the replica is overloaded".to_owned(),
        ReplicaError::Damaged(detail) => detail,
    }
}
