//! Selects the buckets of a scrub with the [index by user](UserIndexRow), and scrubs that index.
//!
//! An erasure looks the user up first and removes their index rows last, so an interrupted one can
//! start over. It also starts over if it then finds a row that is newer than its lookup.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use wire::change::{HandshakePart, StreamPosition};
use wire::command::ScrubTarget;
use wire::limits::SEQS_PER_BUCKET;
use wire::{ConversationId, Epoch, UserId};

use super::queries::with_prefix;
use super::{Pass, Plan, RowQuery, Scrub, Stage};
use crate::projection::user_index::{BUCKETS_PER_SPAN, PARTITIONS_PER_SPAN, SHARED, Subject};
use crate::projection::{
    ClusteringKey, HandshakeRow, IndexedPart, Kind, Partition, StampedRow, UserIndexRow, bucket_of,
};

/// The state of a scrub's use of the index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    /// The head at the lookup. All later changes are read.
    ver: u64,
    /// The buckets whose changes must be read.
    changes: Buckets,
    /// The buckets with other rows of the user.
    rows: Buckets,
    /// The buckets of the messages that the user has reacted to.
    reacted: Buckets,
    /// The buckets in which followers remain after an expiry.
    pub(super) followed: Buckets,
    /// The `ver` of the last expired message that the scrub has passed.
    pub(super) expired_ver: u64,
    /// Whether the user was named again after the lookup.
    pub(crate) is_outdated: bool,
    /// The epoch after the last fork. A lost row can survive without its index row, so the index is
    /// complete only for the changes from this epoch on.
    pub(super) fork: Option<Epoch>,
    /// The epoch of the last change that the current stage has read.
    pub(super) walked: Epoch,
}

impl Selection {
    pub(crate) fn new(head_ver: u64, fork: Option<Epoch>) -> Self {
        let mut first = Buckets::default();
        first.insert(0);
        Self { ver: head_ver, changes: first.clone(), rows: first, fork, ..Self::default() }
    }
}

/// A bitmap of bucket numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Buckets(Vec<u64>);

impl Buckets {
    pub(super) fn insert(&mut self, bucket: u64) {
        let word = (bucket / 64) as usize;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (bucket % 64);
    }

    fn contains(&self, bucket: u64) -> bool {
        self.0.get((bucket / 64) as usize).is_some_and(|word| word & (1 << (bucket % 64)) != 0)
    }
}

/// Returns the queries whose [rows](UserIndexRow) list every bucket, other than the first, that has
/// a message, edit or reaction of the user within `vers`. The pairs are in the order of the buckets,
/// and no query fills a page.
pub fn contribution_queries(
    id: ConversationId,
    user: &UserId,
    vers: RangeInclusive<u64>,
) -> impl Iterator<Item = [RowQuery; 2]> + use<> {
    let parts = [(id.member_key(user), IndexedPart::Messages), (SHARED, IndexedPart::Unknown)];
    spans(vers).map(move |span| parts.map(|(subject, part)| query(id, subject, span, &part.key())))
}

fn spans(numbers: RangeInclusive<u64>) -> RangeInclusive<u64> {
    let (first, last) = numbers.into_inner();
    bucket_of(first) / BUCKETS_PER_SPAN..=bucket_of(last) / BUCKETS_PER_SPAN
}

fn query(id: ConversationId, subject: Subject, span: u64, part: &[u8]) -> RowQuery {
    let (partition, prefix) = UserIndexRow::place(id, subject, span);
    with_prefix(Kind::UserIndex, partition, &[&prefix, part].concat())
}

impl Scrub {
    /// Returns whether the scrub may skip the buckets that the index does not list.
    fn is_selective(&self) -> bool {
        match self.target {
            ScrubTarget::Contributions(_) | ScrubTarget::User(_) => true,
            ScrubTarget::Superseded { .. }
            | ScrubTarget::Everything
            | ScrubTarget::Alias { .. } => false,
        }
    }

    /// Returns the `ver` after which the next change to read lies, given the last one read.
    pub(crate) fn skip_from(&self, after: u64) -> u64 {
        let Selection { ver, changes, fork, walked, .. } = &self.cursor.selection;
        // The pass that replaces the id also withdraws the contributions that it finds.
        let is_before_fork = matches!(self.target, ScrubTarget::User(_)) && Some(*walked) < *fork;
        if !self.is_selective() || is_before_fork {
            return after;
        }
        let next = (bucket_of(after + 1)..=bucket_of(*ver)).find(|it| changes.contains(*it));
        next.map_or(*ver, |bucket| bucket * SEQS_PER_BUCKET).max(after)
    }

    pub(super) fn reads_rows_at(&self, seq: u64) -> bool {
        let Selection { rows, fork, .. } = &self.cursor.selection;
        // Later messages replace the lost ones with their seq, but not the mentions of those.
        !self.is_selective() || fork.is_some() || rows.contains(bucket_of(seq))
    }

    /// Returns the queries of [`Pass::Lookup`]. Reactions precede the counts that may include them.
    pub(super) fn lookup_queries(&self) -> Vec<RowQuery> {
        let (id, vers) = (self.id, 1..=self.head_ver);
        let Some(user) = self.user() else { return Vec::new() };
        if matches!(self.target, ScrubTarget::Contributions(_)) {
            return contribution_queries(id, user, vers).flatten().collect();
        }
        let key = |seq| ClusteringKey::Reactor(user.clone(), seq, "".into()).to_bytes();
        let keys = [1, SEQS_PER_BUCKET + 1].map(key);
        let first = RowQuery::Range { kind: Kind::Reactor, bucket: Partition::bucket(id, 1), keys };
        let subjects = [id.member_key(user), SHARED];
        let others = spans(vers).flat_map(|span| subjects.map(|it| query(id, it, span, &[])));
        std::iter::once(first).chain(others).collect()
    }

    /// Returns the queries of [`Pass::Index`].
    pub(super) fn index_queries(&self) -> Vec<RowQuery> {
        let id = self.id;
        let vers = if matches!(self.target, ScrubTarget::Superseded { .. }) {
            self.cursor.touched.map_or(1, |(first, _)| first)..=self.cursor.selection.expired_ver
        } else {
            1..=self.head_ver + self.margin()
        };
        if !UserIndexRow::covers(id, *vers.end()) {
            return Vec::new();
        }
        if let Some(user) = self.user() {
            return spans(vers).map(|span| query(id, id.member_key(user), span, &[])).collect();
        }
        let (first, last) = spans(vers).into_inner();
        let whole = |n: u64| {
            let keys = [n, n + 1].map(|n| n.to_be_bytes().to_vec());
            RowQuery::Range { kind: Kind::UserIndex, bucket: Partition::Bucket(id, n), keys }
        };
        (first * PARTITIONS_PER_SPAN..(last + 1) * PARTITIONS_PER_SPAN).map(whole).collect()
    }
}

impl Plan<'_> {
    /// Returns whether this step starts an erasure's lookup, and must be committed even without
    /// writes. That empties the [cache](crate::projection::IndexCache), so that every later change
    /// renews its index rows.
    pub(super) fn start_lookup(&mut self) -> bool {
        let is_start = self.cursor.stage == Stage::first(Pass::Lookup)
            && matches!(self.scrub.target, ScrubTarget::User(_));
        if is_start {
            self.cursor.selection.ver = self.scrub.head_ver;
        }
        is_start
    }

    /// Handles a result of [`Scrub::lookup_queries`].
    pub(super) fn select(&mut self, row: &StampedRow) {
        let Selection { changes, rows, reacted, fork, .. } = &mut self.cursor.selection;
        let Some(UserIndexRow { part, bucket, .. }) = row.read::<UserIndexRow>() else {
            // This is a reaction in the first bucket, which may have no index row.
            return reacted.insert(0);
        };
        match part {
            IndexedPart::Messages | IndexedPart::Lasting => changes.insert(bucket),
            IndexedPart::Mentions => rows.insert(bucket),
            IndexedPart::Reactions => [rows, reacted].into_iter().for_each(|it| it.insert(bucket)),
            IndexedPart::Unknown => {
                [changes, rows, reacted].into_iter().for_each(|it| it.insert(bucket));
            }
            IndexedPart::Counts(target) if reacted.contains(target) || fork.is_some() => {
                changes.insert(bucket)
            }
            IndexedPart::GroupInfo(ver) if ver < self.horizon.mls_epoch_ver => {
                self.remove(HandshakeRow::id(self.scrub.id, ver, HandshakePart::GroupInfo));
                self.remove(row.id.clone());
            }
            IndexedPart::Counts(_) | IndexedPart::GroupInfo(_) => {}
        }
    }

    /// Removes an index row of the erased user, or of expired messages.
    pub(super) fn forget_index_row(&mut self, row: &StampedRow) {
        let Some(index) = row.read::<UserIndexRow>() else { return };
        let covered = StreamPosition { epoch: self.cursor.epoch, ver: self.cursor.selection.ver };
        let is_erasure = self.scrub.user().is_some();
        if index.written > covered {
            self.cursor.selection.is_outdated |= is_erasure;
        } else if is_erasure || self.has_expired(&index) {
            self.remove(row.id.clone());
        }
    }

    fn has_expired(&self, row: &UserIndexRow) -> bool {
        let (cursor, last) = (&self.cursor, (row.bucket + 1) * SEQS_PER_BUCKET);
        match row.part {
            IndexedPart::Messages | IndexedPart::Counts(_) => last <= cursor.selection.expired_ver,
            IndexedPart::Reactions => last < cursor.first_seq,
            // Followers outlive their root, and are known only for the buckets that were read.
            IndexedPart::Mentions => {
                let was_read = |(from, to)| (bucket_of(from)..=bucket_of(to)).contains(&row.bucket);
                last < cursor.first_seq
                    && cursor.touched.is_some_and(was_read)
                    && !cursor.selection.followed.contains(row.bucket)
            }
            IndexedPart::Lasting | IndexedPart::Unknown | IndexedPart::GroupInfo(_) => false,
        }
    }
}
