//! The index by user: the buckets of a conversation that may name a user. Erasures and takeouts
//! read only those (decision 0047). [`scrub`](crate::scrub) looks the rows up and removes them.
//!
//! The first bucket is always read, so its changes are not indexed and most conversations have no
//! index at all.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use wire::change::{Change, Event, Message, MlsAction, Reacted, Scrubbed, StreamPosition};
use wire::limits::SEQS_PER_BUCKET;
use wire::{ConversationId, ConversationKind, Position, UserId};

use super::FollowerRow;
use super::row::{
    ClusteringKey, Kind, Partition, Projection as _, StampedRow, WholeRow, bucket_of,
};
use crate::log::LogFrame;
use crate::moving::stamp;
use crate::redact::anonymize::{named_users, users_of_message};

/// Number of buckets in a span, for which one range read returns all rows of a user.
pub(crate) const BUCKETS_PER_SPAN: u64 = 64;
/// Number of partitions over which the users of a span are spread.
pub(crate) const PARTITIONS_PER_SPAN: u64 = 8;
/// The subject of the rows that concern every user.
pub(crate) const SHARED: Subject = [0; 16];
/// A full [`IndexCache`] is emptied, which only repeats some writes.
const CACHED_ENTRIES_MAX: usize = 4_096;

/// A [hash](ConversationId::member_key) of a user, so that a deleted mention leaves no id behind.
pub(crate) type Subject = [u8; 16];

/// Records that a part of a bucket may concern a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserIndexRow {
    pub conversation: ConversationId,
    pub subject: Subject,
    pub part: IndexedPart,
    pub bucket: u64,
    /// The change that wrote the row. An erasure removes only the rows that precede its lookup.
    pub written: StreamPosition,
}

/// The contents of a bucket that a [`UserIndexRow`] refers to. Each expires in its own way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IndexedPart {
    /// Messages, and the changes that expire with one. The bucket is that of their `ver`.
    Messages,
    /// All other changes.
    Lasting,
    /// The rows of mentions and followers.
    Mentions,
    /// The rows of the user's reactions.
    Reactions,
    /// Shared: anything in the bucket may name anyone.
    Unknown,
    /// Shared: changes with a count that includes other users' reactions to a message in the given
    /// bucket.
    Counts(u64),
    /// Shared: the GroupInfo of the commit with this `ver`, which names every member.
    GroupInfo(u64),
}

impl IndexedPart {
    pub(crate) fn key(self) -> Vec<u8> {
        let (code, number) = match self {
            Self::Messages => (0, None),
            Self::Lasting => (1, None),
            Self::Mentions => (2, None),
            Self::Reactions => (3, None),
            Self::Unknown => (4, None),
            Self::Counts(bucket) => (5, Some(bucket)),
            Self::GroupInfo(ver) => (6, Some(ver)),
        };
        std::iter::once(code).chain(number.into_iter().flat_map(u64::to_be_bytes)).collect()
    }
}

impl UserIndexRow {
    /// Returns whether a conversation's change with this `ver` is indexed.
    pub(crate) fn covers(id: ConversationId, ver: u64) -> bool {
        ver > SEQS_PER_BUCKET && (id.kind.is_chat() || id.kind == ConversationKind::People)
    }

    /// Returns the rows that make readers visit every bucket up to `head_ver`, for a conversation
    /// that may have lost a part of its index.
    pub fn distrust(id: ConversationId, head_ver: u64) -> impl Iterator<Item = Self> {
        let buckets = (0..=bucket_of(head_ver)).filter(move |_| Self::covers(id, head_ver));
        buckets.map(move |bucket| Self::shared(id, IndexedPart::Unknown, bucket))
    }

    pub(crate) fn shared(conversation: ConversationId, part: IndexedPart, bucket: u64) -> Self {
        Self { conversation, subject: SHARED, part, bucket, written: StreamPosition::default() }
    }

    /// Returns the partition and the key prefix of a subject's rows in a span. Keys must be unique
    /// across partitions, so they start with its number.
    pub(crate) fn place(id: ConversationId, subject: Subject, span: u64) -> (Partition, Vec<u8>) {
        let number = span * PARTITIONS_PER_SPAN + u64::from(subject[0]) % PARTITIONS_PER_SPAN;
        (Partition::Bucket(id, number), [&number.to_be_bytes()[..], &subject].concat())
    }
}

impl WholeRow for UserIndexRow {
    const KIND: Kind = Kind::UserIndex;

    fn partition(&self) -> Partition {
        Self::place(self.conversation, self.subject, self.bucket / BUCKETS_PER_SPAN).0
    }

    fn key(&self) -> ClusteringKey {
        let (_, mut key) =
            Self::place(self.conversation, self.subject, self.bucket / BUCKETS_PER_SPAN);
        key.extend(self.part.key());
        key.extend(self.bucket.to_be_bytes());
        ClusteringKey::Encoded(key.into())
    }
}

/// The index rows that one term has written, so that a sender costs one row per bucket.
#[derive(Clone, Debug, Default)]
pub struct IndexCache(HashSet<Entry>);

impl IndexCache {
    /// Returns the index rows that earlier calls have not returned. The calls must cover the term's
    /// frames in order, and a frame is projected only when all earlier ones are.
    pub fn new_rows<F: Borrow<LogFrame>>(&mut self, frames: &[F]) -> Vec<StampedRow> {
        let mut entries = Entries::of(frames);
        if entries.has_barrier {
            self.0.clear();
        } else {
            entries.found.retain(|entry, _| self.is_new(entry));
        }
        entries.into_rows()
    }

    fn is_new(&mut self, entry: &Entry) -> bool {
        if self.0.len() >= CACHED_ENTRIES_MAX {
            self.0.clear();
        }
        // An expired thread can gain a follower while a scrub is about to remove this row.
        entry.part == IndexedPart::Mentions || self.0.insert(entry.clone())
    }
}

/// Returns all index rows of the frames.
pub(super) fn all_rows<F: Borrow<LogFrame>>(frames: &[F]) -> Vec<StampedRow> {
    Entries::of(frames).into_rows()
}

/// The key of an index row, before the user is hashed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Entry {
    conversation: ConversationId,
    user: Option<UserId>,
    part: IndexedPart,
    bucket: u64,
}

#[derive(Default)]
struct Entries {
    /// The stamp and position of the last change that calls for each row.
    found: BTreeMap<Entry, (Position, StreamPosition)>,
    /// The stamp of the change being indexed.
    at: Position,
    /// Whether a scrub, in this shard or in another, may have looked up or removed rows.
    has_barrier: bool,
}

impl Entries {
    fn of<F: Borrow<LogFrame>>(frames: &[F]) -> Self {
        let mut entries = Self::default();
        for frame in frames.iter().map(Borrow::borrow) {
            for change in &frame.changes {
                if UserIndexRow::covers(change.conversation, change.ver) {
                    entries.at = stamp(change, frame.at());
                    entries.change(change);
                }
            }
        }
        entries
    }

    fn into_rows(self) -> Vec<StampedRow> {
        let rows = self.found.into_iter().map(|(entry, (at, written))| {
            let Entry { conversation, user, part, bucket } = entry;
            let subject = user.map_or(SHARED, |user| conversation.member_key(&user));
            StampedRow::new(&UserIndexRow { conversation, subject, part, bucket, written }, at)
        });
        rows.collect()
    }

    /// Adds the row for the bucket that contains the seq or `ver` `n`.
    fn add(&mut self, change: &Change, user: Option<&UserId>, part: IndexedPart, n: u64) {
        if user.is_some_and(UserId::is_erased) {
            return;
        }
        let Change { conversation, epoch, ver, .. } = *change;
        let entry = Entry { conversation, user: user.cloned(), part, bucket: bucket_of(n) };
        let last = self.found.entry(entry).or_default();
        *last = (self.at, StreamPosition { epoch, ver }).max(*last);
    }

    fn change(&mut self, change: &Change) {
        let part = match &change.event {
            Event::Message(message) => return self.message(change, message, change.ver),
            Event::Revised(revised) => {
                // A scrub reaches the message's row through the change that sent it.
                self.message(change, &revised.message, revised.sent_ver);
                IndexedPart::Messages
            }
            Event::Reacted(reacted) => {
                self.reaction(change, reacted);
                IndexedPart::Messages
            }
            Event::Followed(followed) => {
                self.add(change, Some(&followed.user), IndexedPart::Mentions, followed.root);
                IndexedPart::Messages
            }
            Event::Pinned(_) => IndexedPart::Messages,
            Event::Mls(changed) => {
                if matches!(changed.action, MlsAction::Commit { .. }) {
                    self.add(change, None, IndexedPart::GroupInfo(change.ver), change.ver);
                }
                IndexedPart::Lasting
            }
            Event::Scrubbed(scrubbed) => return self.scrub(change, scrubbed),
            Event::MovedIn(_) => {
                self.has_barrier = true;
                IndexedPart::Lasting
            }
            Event::Unknown(_) if change.event.is_hidden() => return,
            Event::Unknown(_) => return self.add(change, None, IndexedPart::Unknown, change.ver),
            Event::Created(_)
            | Event::MembersChanged(_)
            | Event::SettingsChanged(_)
            | Event::InvitesChanged(_)
            | Event::Blocked(_)
            | Event::Table(_)
            | Event::User(_)
            | Event::MovedOut(_)
            | Event::Closed(_)
            | Event::Expired(_) => IndexedPart::Lasting,
        };
        for user in named_users(&change.event) {
            self.add(change, Some(&user), part, change.ver);
        }
    }

    fn message(&mut self, change: &Change, message: &Message, sent_ver: u64) {
        for user in users_of_message(message) {
            self.add(change, Some(user), IndexedPart::Messages, sent_ver);
        }
        for user in &message.draft.mentions {
            self.add(change, Some(user), IndexedPart::Mentions, message.seq);
        }
        if let Some(root) = message.draft.thread {
            for user in message.draft.mentions.iter().chain([&message.sender]) {
                self.add(change, Some(user), IndexedPart::Mentions, root);
            }
        }
    }

    fn reaction(&mut self, change: &Change, reacted: &Reacted) {
        if let Some(user) = reacted.reactor() {
            self.add(change, Some(user), IndexedPart::Reactions, reacted.seq);
        }
        if reacted.count > u32::from(reacted.active) {
            self.add(change, None, IndexedPart::Counts(bucket_of(reacted.seq)), change.ver);
        }
    }

    /// A scrub names a user in a new row only when it makes an expired root's author a follower.
    fn scrub(&mut self, change: &Change, scrubbed: &Scrubbed) {
        self.has_barrier = true;
        let writes = scrubbed.rows.iter().filter(|write| write.kind == Kind::Follower.code());
        for row in writes.filter_map(|write| FollowerRow::read(write.value.as_deref()?)) {
            self.add(change, Some(&row.user), IndexedPart::Mentions, row.root);
        }
    }
}
