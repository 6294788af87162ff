//! Opens all replicas together. None of them serves, votes or repairs another until all steps are
//! done, and an interrupted step is repeated by the next startup.
//!
//! 1. Every replica is assessed before any is modified, and the intact ones are opened.
//! 2. The others are rebuilt, unless that loses data and the operator has not accepted the loss.
//! 3. A replica that is new to a zone receives all cells of that zone.
//! 4. The run is recorded in every replica.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::{Epoch, Era, RegionId, ZoneId};

use super::highwater::{HighWaterFile, HighWaterMark, HighWaterRead, Owner, kernel_boot};
use super::lineage::Lineage;
use super::rebuild::{self, Rebuild, Source};
use super::recover::{OpenAttempt, Opened, Recovery};
use super::report::{Finding, OpenError};

/// The replicas that are ready to serve.
pub(super) struct Startup<'a> {
    pub(super) opened: Vec<(&'a Recovery<'a>, Opened)>,
    /// The number of this run.
    pub(super) boot: u64,
    /// See [`Owner::run_id`].
    pub(super) run_id: u64,
    /// The ID of the last run that each replica took part in.
    pub(super) previous_runs: Vec<Option<u64>>,
}

impl<'a> Startup<'a> {
    pub(super) fn run(
        replicas: &'a [Recovery<'a>],
        accepted: &[RegionId],
        accept_rollback: bool,
    ) -> Result<Self, OpenError> {
        let mut lineages = replicas.iter().map(Recovery::lineage).collect::<Result<Vec<_>, _>>()?;
        Lineage::compare(&mut lineages);
        let assessments =
            in_parallel(replicas.iter().zip(&lineages), |(it, lineage)| it.assess(lineage))?;
        let marks: Vec<_> = assessments.iter().map(|it| it.high_water.clone()).collect();
        let boot = marks.iter().map(|mark| mark.boot).max().unwrap_or(0) + 1;
        let attempts =
            in_parallel(replicas.iter().zip(assessments), |(it, found)| it.open_intact(found))?;
        let previous_runs = marks.iter().map(|mark| Some(mark.owner?.run_id)).collect();
        let mut this = Self { opened: Vec::new(), boot, run_id: rand::random(), previous_runs };
        let mut rebuilds = Vec::new();
        for (replica, attempt) in replicas.iter().zip(attempts) {
            match attempt {
                OpenAttempt::Intact(opened) => this.opened.push((replica, opened)),
                OpenAttempt::Lost(found, loss) => {
                    rebuilds.push(Rebuild::plan(replica, found, loss)?);
                }
            }
        }
        let mut external = external_marks(replicas, &marks);
        if !external.iter().any(|it| this.is_older_than(it) || has_later_era(it, &marks)) {
            external.clear();
        } else if !accept_rollback {
            return Err(OpenError::RolledBack);
        }
        for rebuild in rebuilds.extract_if(.., |it| it.is_self_sufficient()) {
            this.rebuild(rebuild, Vec::new())?;
        }
        this.rebuild_all(rebuilds, &marks, accepted, accept_rollback)?;
        external.iter().try_for_each(|witness| this.abandon(witness))?;
        this.fill_zones()?;
        this.record_run()?;
        this.opened.sort_by_key(|(it, _)| replicas.iter().position(|r| r.region == it.region));
        Ok(this)
    }

    /// Returns the zones with an accepted loss, each with the highest epoch that it has used.
    pub(super) fn unsettled(&self) -> BTreeMap<ZoneId, Epoch> {
        let highest = |zone| self.marks().filter_map(|mark| mark.epochs.get(&zone).copied()).max();
        let zones = self.marks().flat_map(|mark| &mark.unsettled);
        zones.map(|&zone| (zone, highest(zone).unwrap_or_default())).collect()
    }

    fn marks(&self) -> impl Iterator<Item = &HighWaterMark> {
        self.opened.iter().map(|(_, opened)| opened.highwater.mark())
    }

    /// Returns whether an external witness has a run or a commit that the data directory lacks.
    fn is_older_than(&self, witness: &HighWaterMark) -> bool {
        let region = |mark: &HighWaterMark| mark.owner.map(|owner| owner.region);
        let is_behind = |mark: &HighWaterMark| {
            mark.synced < witness.synced
                || (mark.boot == witness.boot && mark.owner != witness.owner)
        };
        witness.boot >= self.boot
            || self.marks().filter(|mark| region(mark) == region(witness)).any(is_behind)
    }

    /// Gives up the history that a witness has seen. All zones continue above its epochs.
    fn abandon(&mut self, witness: &HighWaterMark) -> Result<(), OpenError> {
        self.boot = self.boot.max(witness.boot + 1);
        for (replica, opened) in &mut self.opened {
            let unsettle = |mark: &mut HighWaterMark| {
                mark.unsettled.extend(&replica.zones);
                for (&zone, &epoch) in &witness.epochs {
                    let highest = mark.epochs.entry(zone).or_default();
                    *highest = epoch.max(*highest);
                }
            };
            opened.highwater.rewrite(unsettle).map_err(replica.io("starting"))?;
        }
        Ok(())
    }

    fn sources(&self) -> Vec<Source> {
        let source = |(replica, opened): &(&Recovery<'_>, Opened)| {
            let mark = opened.highwater.mark();
            Source {
                region: replica.region,
                engine: Arc::clone(&opened.engine),
                zones: mark.zones.clone(),
                has_every_write: mark.clean && mark.boot + 1 == self.boot,
            }
        };
        self.opened.iter().map(source).collect()
    }

    fn rebuild(&mut self, rebuild: Rebuild<'a>, lost: Vec<ZoneId>) -> Result<(), OpenError> {
        let sources = self.sources();
        self.opened.push((rebuild.replica, rebuild.run(&sources, lost)?));
        Ok(())
    }

    fn rebuild_all(
        &mut self,
        mut rebuilds: Vec<Rebuild<'a>>,
        marks: &[HighWaterMark],
        accepted: &[RegionId],
        accept_rollback: bool,
    ) -> Result<(), OpenError> {
        // Putting back every region from the same copy is a deliberate restore.
        let copies: BTreeSet<_> = rebuilds.iter().map(|it| it.assessment.copied_in).collect();
        let is_restore = self.opened.is_empty() && copies.len() == 1 && !copies.contains(&None);
        // Each rebuilt replica is a source for the later ones, so the newest data goes first.
        rebuilds
            .sort_by_key(|it| (it.is_stale, it.last_commit == 0, Reverse(it.assessment.copied_in)));
        let sources = self.sources();
        let holders = |zone| marks.iter().filter(|mark| mark.zones.contains(&zone)).count();
        let losses: Vec<_> = rebuilds.iter().map(|it| it.lost_zones(&sources, holders)).collect();
        let lossy = || rebuilds.iter().zip(&losses).filter(|(_, lost)| !lost.is_empty());
        // With one region, a single mistaken copy would look the same.
        let is_deliberate = is_restore && rebuilds.len() > 1;
        if is_deliberate && !accept_rollback {
            return Err(OpenError::RolledBack);
        }
        let refused =
            lossy().find(|(it, _)| !is_deliberate && !accepted.contains(&it.replica.region));
        if let Some((rebuild, lost)) = refused {
            let regions: Vec<_> = lossy().map(|(it, _)| it.replica.name).collect();
            let emptied = lost.keys().copied().find(|zone| {
                let mut holders = rebuilds.iter().filter(|it| it.replica.zones.contains(zone));
                holders.all(|it| !it.replica.files.store().exists())
                    && sources.iter().all(|it| !it.zones.contains(zone))
            });
            return Err(rebuild.refusal(lost, &regions, emptied));
        }
        for (mut rebuild, lost) in rebuilds.into_iter().zip(losses) {
            rebuild.is_stale &= !is_restore;
            self.rebuild(rebuild, lost.into_keys().collect())?;
        }
        Ok(())
    }

    /// Copies each zone to its new replicas, and makes the replicas of a zone with a loss equal.
    /// After a power failure, they are made equal too, because a torn commit may be a lost one.
    fn fill_zones(&mut self) -> Result<(), OpenError> {
        let unsettled = self.unsettled();
        let has_lost_power = self.marks().any(HighWaterMark::may_be_stale);
        for index in 0..self.opened.len() {
            let mut sources = self.sources();
            let (replica, opened) = &mut self.opened[index];
            sources.retain(|source| source.region != replica.region);
            for &zone in &replica.zones {
                let is_added = !opened.highwater.mark().zones.contains(&zone);
                if is_added || has_lost_power || unsettled.contains_key(&zone) {
                    let fetched = rebuild::fill(opened, zone, &sources);
                    let fetched = fetched.map_err(replica.io("copying a zone"))?;
                    if is_added && fetched > 0 {
                        opened.findings.push(Finding::Added { zone, fetched });
                    }
                }
            }
        }
        Ok(())
    }

    fn record_run(&mut self) -> Result<(), OpenError> {
        let stored = self.opened.iter().map(|(_, it)| it.engine.highest_boot().unwrap_or(0) + 1);
        self.boot = stored.fold(self.boot, u64::max);
        let known_id = self.marks().find_map(|mark| Some(mark.owner?.store_id));
        let (store_id, run_id) = (known_id.unwrap_or_else(rand::random), self.run_id);
        let boot = self.boot;
        for (replica, opened) in &mut self.opened {
            let begin = |mark: &mut HighWaterMark| {
                mark.owner = Some(Owner { store_id, region: replica.region, run_id });
                mark.boot = boot;
                mark.kernel_boot = kernel_boot();
                mark.clean = false;
                mark.zones.clone_from(&replica.zones);
            };
            opened.highwater.rewrite(begin).map_err(replica.io("starting"))?;
        }
        // Only now is it true that every replica has this boot number.
        let peers: BTreeMap<_, _> = self.opened.iter().map(|(it, _)| (it.region, boot)).collect();
        for (replica, opened) in &mut self.opened {
            let recorded = opened.highwater.rewrite(|mark| mark.peers.extend(&peers));
            recorded.map_err(replica.io("starting"))?;
            let added = opened.highwater.add_external(replica.external.first());
            added.map_err(replica.io("starting"))?;
        }
        Ok(())
    }
}

/// Returns the readable external witnesses of the store that has these marks, and of a restored
/// backup that had taken its place.
fn external_marks(replicas: &[Recovery<'_>], own: &[HighWaterMark]) -> Vec<HighWaterMark> {
    let store_id = |mark: &HighWaterMark| mark.owner.map(|owner| owner.store_id);
    let mut marks = Vec::new();
    for path in replicas.iter().flat_map(|replica| &replica.external) {
        let Ok(HighWaterRead::Mark(mark)) = HighWaterFile::read(path) else { continue };
        let is_own = own.iter().find_map(store_id).is_none_or(|id| Some(id) == store_id(&mark));
        if is_own || has_later_era(&mark, own) {
            marks.push(*mark);
        }
    }
    marks
}

fn has_later_era(witness: &HighWaterMark, own: &[HighWaterMark]) -> bool {
    witness.epochs.iter().any(|(zone, epoch)| {
        let highest = own.iter().filter_map(|mark| mark.epochs.get(zone)).max();
        highest.is_some_and(|highest| Era::of(*epoch) > Era::of(*highest))
    })
}

/// Runs CPU-bound `work`, such as the replay of journals, for all regions in parallel.
pub(super) fn in_parallel<T: Send, R: Send, E: Send>(
    regions: impl Iterator<Item = T>,
    work: impl Fn(T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = regions.map(|region| scope.spawn(move || work(region))).collect();
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;
    use wire::{Durability, Position, ShardId, Slot};

    use super::super::files::Files;
    use super::super::{Embedded, EmbeddedOptions};
    use super::*;

    #[tokio::test]
    async fn a_corrupt_commit_just_before_a_power_failure_is_corrected_or_reported() {
        const FRAME: &[u8] = b"an acknowledged frame";
        let (zone, home) = (ZoneId(1), RegionId(1));
        let shard = ShardId { zone, home, durability: Durability::Region, n: 0 };
        let at = |slot| Position { epoch: Epoch(1), slot: Slot(slot) };
        for mask in [1, 0xff] {
            let dir = tempfile::tempdir().unwrap();
            let files = Files::new(dir.path(), home, "one");
            let options = EmbeddedOptions::new(
                dir.path(),
                vec![(home, "one".into())],
                vec![(zone, vec![home])],
            );
            let (embedded, _) = Embedded::open(options.clone()).unwrap();
            embedded.store(home).append(shard, at(0), Bytes::from_static(b"first")).await.unwrap();
            let mut stale = Lineage::read(home, &files).unwrap().mark().unwrap();
            stale.kernel_boot = Some("earlier".into());
            embedded.store(home).append(shard, at(1), Bytes::from_static(FRAME)).await.unwrap();
            embedded.close();
            HighWaterFile::open(&files.highwater(), &files.witness, stale).unwrap();
            let journal = files.store().join("0.jnl");
            let mut bytes = fs::read(&journal).unwrap();
            let offset = bytes.windows(FRAME.len()).position(|it| it == FRAME).unwrap();
            bytes[offset] ^= mask;
            fs::write(journal, bytes).unwrap();

            let opened = Embedded::open(options);
            if mask == 1 {
                let (embedded, _) = opened.unwrap();
                let rows = embedded.store(home).read_log(shard, Slot(0), 9).await.unwrap();
                assert_eq!(rows.len(), 2);
            } else {
                assert!(matches!(opened, Err(OpenError::Destroyed { .. })));
            }
        }
    }
}
