//! Detects a region directory that was deleted, replaced by an older copy, or taken from elsewhere.
//!
//! Such a directory is consistent in itself, so it is compared with two records outside it: its
//! witness file ([`super::highwater`]), and the last startup at which each other replica saw it.
//! The second is less precise, and matters if the witness is lost too. This module only reads.

use std::io;

use wire::RegionId;

use super::files::{Files, LABEL};
use super::highwater::{HighWaterFile, HighWaterMark, HighWaterRead};

/// The records of what one replica should contain.
#[derive(Clone, Debug)]
pub(super) struct Lineage {
    region: RegionId,
    /// The mark in the region's directory.
    pub(super) own: Option<HighWaterMark>,
    pub(super) witness: Option<HighWaterMark>,
    /// The mark inside the database.
    pub(super) label: Option<HighWaterMark>,
    /// The last startup that this replica took part in, according to the other replicas.
    seen_boot: u64,
    /// The id of the store, according to all replicas.
    store_id: Option<u128>,
}

impl Lineage {
    pub(super) fn read(region: RegionId, files: &Files) -> io::Result<Self> {
        let found = |read| match read {
            HighWaterRead::Mark(mark) => Some(*mark),
            HighWaterRead::Missing | HighWaterRead::Unreadable => None,
        };
        let witness = found(HighWaterFile::read(&files.witness)?);
        let own = found(HighWaterFile::read(&files.highwater())?);
        let label = HighWaterFile::read(&files.store().join(LABEL)).ok().and_then(found);
        Ok(Self { region, own, witness, label, seen_boot: 0, store_id: None })
    }

    /// Adds what the replicas have recorded about each other.
    pub(super) fn compare(all: &mut [Self]) {
        let marks: Vec<_> = all.iter().filter_map(|it| it.expected()).cloned().collect();
        let ids = || marks.iter().filter_map(|mark| Some(mark.owner?.store_id));
        let store_id = ids().max_by_key(|id| ids().filter(|other| other == id).count());
        for lineage in all {
            let seen = marks.iter().filter_map(|mark| mark.peers.get(&lineage.region));
            lineage.seen_boot = seen.copied().max().unwrap_or(0);
            lineage.store_id = store_id;
        }
    }

    fn expected(&self) -> Option<&HighWaterMark> {
        self.witness.as_ref().or(self.own.as_ref())
    }

    /// Describes the origin of the directory with this mark, if it was never this replica's.
    pub(super) fn foreign(&self, own: &HighWaterMark) -> Option<String> {
        let (owner, expected) = (own.owner?, self.expected()?);
        let store_id = self.store_id.unwrap_or(expected.owner?.store_id);
        if store_id != owner.store_id {
            return Some("another mesh".to_owned());
        }
        if owner.region != self.region {
            return Some(format!("the region with id {}", owner.region.0));
        }
        // A startup writes the witness first, so only an earlier run may differ from it.
        let is_earlier = own.boot < expected.boot && own.synced <= expected.synced;
        (own.owner != expected.owner && !is_earlier)
            .then(|| "a copy of this mesh that has run separately".to_owned())
    }

    /// Returns the newest record of what the replica has acknowledged.
    pub(super) fn mark(&self) -> Option<HighWaterMark> {
        let marks = self.own.iter().chain(&self.witness);
        marks.max_by_key(|mark| (mark.boot, mark.turn)).cloned()
    }

    /// Returns whether the replica took part in a run of which neither of its marks has a record.
    pub(super) fn has_unrecorded_run(&self) -> bool {
        self.mark().map_or(0, |mark| mark.boot) < self.seen_boot
    }

    /// Returns the run in which the directory was copied, if it is known to be an older copy.
    pub(super) fn copied_in(&self) -> Option<u64> {
        let (own, expected) = (self.own.as_ref()?, self.expected()?);
        // After a power failure, the two marks of one run may differ without any copying.
        let is_older = own.boot < expected.boot.max(self.seen_boot)
            || (own.synced < expected.synced && expected.clean);
        is_older.then_some(own.boot)
    }
}
