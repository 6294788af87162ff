//! Checks, before a replica is opened, that it still holds everything it may have acknowledged.
//! This module only reads.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use wire::{Durability, ZoneId};

use super::files::Files;
use super::generation;
use super::highwater::HighWaterMark;
use super::journal::{self, Journal};
use super::lineage::Lineage;
use super::report::Finding;
use super::tables::TableCheck;
use super::verifier::Verifier;

/// The result of inspecting a replica's files before opening it.
#[derive(Debug)]
pub(super) struct Assessment {
    /// True if no replica existed in this directory.
    pub(super) is_new: bool,
    pub(super) high_water: HighWaterMark,
    /// True if the replica may have acknowledged data that `high_water` does not show.
    pub(super) is_unrecorded: bool,
    /// The run in which the directory was copied, if an older copy has replaced it.
    pub(super) copied_in: Option<u64>,
    pub(super) journals: Vec<Journal>,
    /// Number of bytes verified in table files.
    pub(super) checked_bytes: u64,
    pub(super) findings: Vec<Finding>,
    pub(super) loss: Option<Loss>,
}

/// Acknowledged commits that are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    /// Number of the first missing commit, or 0 if unknown.
    pub(super) from: u64,
    /// The file that should contain the commits.
    pub(super) file: PathBuf,
    pub(super) detail: String,
    pub(super) scope: LossScope,
}

/// The zones and durabilities that a loss may affect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LossScope {
    /// Those with data in the lost commits, according to the high-water file.
    ByNumber,
    /// Unknown, so all zones of the region.
    AllZones,
}

impl Loss {
    pub(super) fn total(file: PathBuf, detail: impl Into<String>) -> Self {
        Self { from: 0, file, detail: detail.into(), scope: LossScope::ByNumber }
    }

    /// Returns the zones and durabilities that may have lost data.
    pub(super) fn affected(
        &self,
        high_water: &HighWaterMark,
        zones: &[ZoneId],
    ) -> BTreeSet<(ZoneId, Durability)> {
        match &self.scope {
            LossScope::ByNumber => high_water
                .last
                .iter()
                .filter(|&(_, &number)| number >= self.from)
                .map(|(&key, _)| key)
                .collect(),
            LossScope::AllZones => {
                let classes = [Durability::Region, Durability::MultiRegion];
                zones.iter().flat_map(|&zone| classes.map(|class| (zone, class))).collect()
            }
        }
    }
}

/// Inspects a replica's files. If `tables` is set, the table files are verified too.
pub(super) fn assess(files: &Files, lineage: &Lineage, tables: bool) -> io::Result<Assessment> {
    let store = generation::path(&files.dir, generation::current(&files.dir)?);
    // The database directory only gets this name once it is complete
    // ([`super::engine::Engine::create`]).
    let is_new = !store.try_exists()?;
    let mark = lineage.mark();
    let is_unmarked = mark.is_none() && !is_new;
    let mut found = Assessment {
        is_new,
        high_water: mark.unwrap_or_default(),
        is_unrecorded: is_unmarked || lineage.has_unrecorded_run(),
        copied_in: None,
        journals: Vec::new(),
        checked_bytes: 0,
        findings: Vec::new(),
        loss: None,
    };
    if is_new {
        let had_data = found.high_water.synced > 0 || found.is_unrecorded;
        found.loss = had_data.then(|| Loss::total(store, "the database is missing"));
        return Ok(found);
    }
    if is_unmarked {
        found.findings.push(Finding::HighWaterUnreadable { file: files.highwater() });
    }
    found.journals = journal::read_all(&store)?;
    if found.high_water.may_be_stale() {
        include_corrupt_tail(&found.journals, &mut found.high_water)?;
    }
    found.loss = missing_commits(&found.journals, &found.high_water, found.is_unrecorded);
    // A copy is harmless if the replica has acknowledged nothing since.
    found.copied_in = lineage.copied_in().filter(|_| found.loss.is_some() || found.is_unrecorded);
    if found.copied_in.is_some() {
        found.loss = Some(Loss::total(files.dir.clone(), "the directory is an older copy"));
    } else if tables {
        match Verifier::load(&store).check()? {
            TableCheck::Intact(bytes) => found.checked_bytes = bytes,
            TableCheck::Damaged(file, detail) => found.loss = Some(Loss::total(file, detail)),
        }
    }
    if found.loss.is_none() {
        let torn = found.journals.iter().filter(|journal| journal.damage.is_some());
        found.findings.extend(
            torn.map(|j| Finding::TornTail { file: j.path.clone(), bytes: j.damaged_bytes }),
        );
    }
    Ok(found)
}

/// Counts a commit as acknowledged if it was written completely and damaged afterwards.
fn include_corrupt_tail(journals: &[Journal], mark: &mut HighWaterMark) -> io::Result<()> {
    let mut intact = None;
    for found in journals {
        intact = found.commits.last().map(|commit| commit.number).or(intact);
        if found.damage.is_some()
            && !journal::is_torn(&std::fs::read(&found.path)?, found.valid_end)
        {
            let damaged = intact.unwrap_or(mark.synced) + 1;
            if damaged > mark.synced {
                mark.synced = damaged;
                mark.last.values_mut().for_each(|last| *last = damaged);
            }
        }
    }
    Ok(())
}

/// Finds acknowledged commits that are missing from the journals, using the commit numbers. See
/// [`super::highwater`].
pub(super) fn missing_commits(
    journals: &[Journal],
    high_water: &HighWaterMark,
    unreadable: bool,
) -> Option<Loss> {
    // The highest commit that any commit record marks as synced.
    let recorded = journals
        .iter()
        .flat_map(|j| j.commits.iter().chain(&j.after_damage))
        .map(|commit| commit.synced_before)
        .max();
    let proven = recorded.unwrap_or(0).max(high_water.synced);
    let scope = if unreadable || proven > high_water.synced {
        LossScope::AllZones
    } else {
        LossScope::ByNumber
    };
    let loss = |journal: &Journal, from: u64, detail: &str| Loss {
        from,
        file: journal.path.clone(),
        detail: format!(
            "{detail} at byte {}, before acknowledged commit {from}",
            journal.valid_end
        ),
        scope: scope.clone(),
    };
    let mut prev: Option<(&Journal, u64)> = None;
    // Every journal but the last must contain commits.
    let mut emptied: Option<&Journal> = None;
    for (index, journal) in journals.iter().enumerate() {
        for commit in &journal.commits {
            if let Some(emptied) = emptied.take() {
                let from = prev.map_or(0, |(_, number)| number + 1);
                return Some(loss(emptied, from, emptied.damage.unwrap_or("the journal is empty")));
            }
            if let Some((prev_journal, number)) = prev
                && commit.number != number + 1
            {
                return Some(loss(
                    prev_journal,
                    number + 1,
                    prev_journal.damage.unwrap_or("the journal ends too early"),
                ));
            }
            prev = Some((journal, commit.number));
        }
        if journal.commits.is_empty() && index + 1 < journals.len() {
            emptied = Some(journal);
        }
    }
    match prev {
        Some((journal, number)) if number < proven => {
            Some(loss(journal, number + 1, journal.damage.unwrap_or("the journal ends too early")))
        }
        Some(_) => None,
        // No journal holds a commit, so fjall's tables must hold them all, which is checked after
        // opening. The exception is a broken first batch that is followed by intact ones.
        None => journals
            .iter()
            .find(|j| !j.after_damage.is_empty() && proven > 0)
            .map(|j| loss(j, 0, j.damage.unwrap_or(""))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::commit::Commit;
    use super::*;

    fn journal(numbers: std::ops::Range<u64>, broken: bool, later: &[u64]) -> Journal {
        let commit = |number: u64| Commit { number, synced_before: number.saturating_sub(1) };
        Journal {
            path: "0.jnl".into(),
            commits: numbers.map(commit).collect(),
            valid_end: 1000,
            damage: broken.then_some("missing batch trailer"),
            damaged_bytes: 10,
            after_damage: later.iter().copied().map(commit).collect(),
        }
    }

    fn high_water(synced: u64) -> HighWaterMark {
        HighWaterMark { synced, ..HighWaterMark::default() }
    }

    fn lost_from(journals: &[Journal], high_water: &HighWaterMark) -> Option<u64> {
        missing_commits(journals, high_water, false).map(|loss| loss.from)
    }

    #[test]
    fn a_torn_tail_after_the_last_synced_commit_is_not_a_loss() {
        assert_eq!(lost_from(&[journal(5..10, true, &[])], &high_water(9)), None);
        assert_eq!(
            lost_from(&[journal(5..10, true, &[11])], &high_water(9)),
            Some(10),
            "commit 11 records that commit 10 was synced"
        );
    }

    #[test]
    fn a_journal_that_ends_before_the_high_water_mark_is_a_loss() {
        assert_eq!(lost_from(&[journal(5..10, false, &[])], &high_water(10)), Some(10));
        assert_eq!(
            lost_from(&[journal(1..5, false, &[]), journal(6..10, false, &[])], &high_water(9)),
            Some(5)
        );
        assert_eq!(
            lost_from(&[journal(1..1, false, &[]), journal(6..10, false, &[])], &high_water(9)),
            Some(0)
        );
    }

    #[test]
    fn later_commits_compensate_for_a_stale_high_water_mark() {
        let loss = missing_commits(&[journal(1..5, true, &[6, 7])], &high_water(2), false).unwrap();
        assert_eq!((loss.from, loss.scope), (5, LossScope::AllZones));
    }

    #[test]
    fn a_loss_affects_only_zones_with_data_in_the_lost_commits() {
        let [early, late] = [ZoneId(1), ZoneId(2)].map(|zone| (zone, Durability::Region));
        let high_water = HighWaterMark { last: [(early, 4), (late, 9)].into(), ..high_water(9) };
        let loss = missing_commits(&[journal(1..6, true, &[])], &high_water, false).unwrap();
        assert_eq!(loss.affected(&high_water, &[ZoneId(1), ZoneId(2)]), [late].into());
    }
}
