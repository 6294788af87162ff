//! Selects the rows of each kind that a scrub reads.

use wire::command::ScrubTarget;
use wire::limits::{CHANNEL_SEGMENTS, SEQS_PER_BUCKET};
use wire::{ConversationId, ConversationKind, Durability, UserId};

use super::{Pass, Scrub, Stage};
use crate::projection::{ClusteringKey, DeliveredRow, Kind, Partition, RowId};

/// Maximum number of queries per step.
const STEP_QUERIES: usize = 24;
/// Number of changes whose handshakes one query reads. It divides the size of a bucket.
const HANDSHAKE_VERS: u64 = 32;

/// A read of undecoded rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowQuery {
    /// One row.
    One(RowId),
    /// All rows of a kind in a [`Partition::Conversation`].
    State(ConversationId, Kind),
    /// The first [`PAGE_ROWS`](super::PAGE_ROWS) rows of a bucket from the first key up to but
    /// excluding the second. A store may include matching rows of the conversation's other buckets.
    Range { kind: Kind, bucket: Partition, keys: [Vec<u8>; 2] },
    /// The first [`PAGE_ROWS`](super::PAGE_ROWS) change rows from a `ver` to the end of its bucket.
    Changes { id: ConversationId, from_ver: u64 },
    /// The dedupe rows of a user, without their values, if the store can list them.
    Sends(ConversationId, UserId),
    /// The same for all users. A store that cannot list them removes them in its purges instead.
    AllSends(ConversationId),
}

impl RowQuery {
    pub(super) fn is_paged(&self) -> bool {
        matches!(self, Self::Range { .. } | Self::Changes { .. })
    }
}

/// The place of a kind's rows.
enum Layout {
    /// Contains only positions and the tenant, and is never scrubbed.
    Permanent,
    /// In the conversation's partition. The flags tell which scrubs must read it.
    State { names_users: bool, is_superseded: bool },
    /// In [`Partition::of_member`], keyed by user.
    Member,
    /// In the first bucket, with the user as key prefix.
    Device,
    /// In the bucket of a message, with its seq as key prefix.
    BySeq,
    /// In the bucket of a message, with a user as key prefix.
    ByUser,
    /// Found by walking the changes, or by a pass of their own.
    Walked,
}

fn layout(kind: Kind) -> Layout {
    let state = |names_users, is_superseded| Layout::State { names_users, is_superseded };
    match kind {
        Kind::Head
        | Kind::Home
        | Kind::Closed
        | Kind::Floor
        | Kind::ScrubMark
        | Kind::ColdObject => Layout::Permanent,
        Kind::Facts => state(true, true),
        Kind::Listed
        | Kind::Summary
        | Kind::Preview
        | Kind::Invite
        | Kind::Restriction
        | Kind::Block
        | Kind::MlsDevice => state(true, false),
        Kind::Inbox | Kind::Entry => state(false, true),
        Kind::LastMessage
        | Kind::LastDeleted
        | Kind::Setting
        | Kind::Pins
        | Kind::Split
        | Kind::Profile
        | Kind::Activity
        | Kind::Consent
        | Kind::NewestReply
        | Kind::UserThread
        | Kind::UserMention
        | Kind::MlsGroup
        | Kind::Configured => state(false, false),
        Kind::Member
        | Kind::Role
        | Kind::ReadCursor
        | Kind::ReadReceipt
        | Kind::LastMention
        | Kind::LastReply => Layout::Member,
        Kind::Delivered => Layout::Device,
        Kind::Message
        | Kind::Reaction
        | Kind::ReactorIndex
        | Kind::Thread
        | Kind::Reply
        | Kind::Follower
        | Kind::DeletedReply => Layout::BySeq,
        Kind::Mention | Kind::Reactor => Layout::ByUser,
        Kind::Change | Kind::Dedupe | Kind::Handshake | Kind::UserIndex => Layout::Walked,
    }
}

impl Scrub {
    /// Returns the queries of this step.
    #[must_use]
    pub fn queries(&self) -> Vec<RowQuery> {
        let Stage::Rows { pass, query, from } = &self.cursor.stage else { return Vec::new() };
        let mut queries: Vec<RowQuery> =
            self.all_queries(*pass).skip(*query).take(STEP_QUERIES).collect();
        // Other queries are simply repeated. Rows that are already scrubbed cause no writes.
        if let Some(RowQuery::Range { keys: [start, _], .. }) = queries.first_mut()
            && *start < *from
        {
            start.clone_from(from);
        }
        queries
    }

    pub(super) fn has_query(&self, pass: Pass, index: usize) -> bool {
        self.all_queries(pass).nth(index).is_some()
    }

    fn all_queries(&self, pass: Pass) -> Box<dyn Iterator<Item = RowQuery> + '_> {
        if matches!(self.target, ScrubTarget::Alias { .. }) {
            let preview = RowQuery::State(self.id, Kind::Preview);
            return Box::new((pass == Pass::Content).then_some(preview).into_iter());
        }
        match pass {
            Pass::Lookup => Box::new(self.lookup_queries().into_iter()),
            Pass::Content => Box::new(self.content_queries()),
            Pass::Index => Box::new(self.index_queries().into_iter()),
        }
    }

    /// The buckets come last, so that indexes stay valid while the conversation grows.
    fn content_queries(&self) -> impl Iterator<Item = RowQuery> {
        let fixed = Kind::ALL.into_iter().flat_map(|kind| self.fixed_queries(kind));
        let sends = self.user().map(|user| RowQuery::Sends(self.id, user.clone()));
        // No change leads to the row of a request that a failover or the store has lost.
        let is_everything = self.target == ScrubTarget::Everything;
        let sends = sends.or(is_everything.then_some(RowQuery::AllSends(self.id)));
        let margin = self.margin();
        let seqs = match self.target {
            ScrubTarget::Contributions(_) | ScrubTarget::Alias { .. } => None,
            ScrubTarget::User(_) => Some((1, self.head_seq + margin)),
            ScrubTarget::Superseded { .. } => self.cursor.touched,
            // The head seq is itself forgotten, but is never above the head `ver`.
            ScrubTarget::Everything => Some((1, self.cursor.start_ver + margin)),
        };
        let buckets = seqs.filter(|_| self.id.kind.is_chat()).into_iter().flat_map(|(from, to)| {
            (Partition::first_of_bucket(from)..=to).step_by(SEQS_PER_BUCKET as usize)
        });
        let bucketed = buckets.filter(|seq| self.reads_rows_at(*seq)).flat_map(move |seq| {
            // Threads come first, because they need their roots before those are removed.
            let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Thread);
            let kinds = std::iter::once(Kind::Thread).chain(others);
            kinds.filter_map(move |kind| self.bucket_query(kind, seq))
        });
        fixed.chain(sends).chain(self.beyond_head()).chain(self.handshakes()).chain(bucketed)
    }

    /// Returns how far beyond the head the rows from the lost side of a fork may lie.
    pub(super) fn margin(&self) -> u64 {
        if self.may_fork() { SEQS_PER_BUCKET } else { 0 }
    }

    fn may_fork(&self) -> bool {
        self.id.shard.durability == Durability::Region
    }

    fn fixed_queries(&self, kind: Kind) -> Vec<RowQuery> {
        let (id, is_everything) = (self.id, self.target == ScrubTarget::Everything);
        match (layout(kind), self.user()) {
            (Layout::State { names_users, is_superseded }, user) => {
                let applies = if user.is_some() { names_users } else { is_superseded };
                Vec::from_iter((is_everything || applies).then_some(RowQuery::State(id, kind)))
            }
            (Layout::Member, Some(user)) => {
                let key = ClusteringKey::of_member(id, user);
                vec![RowQuery::One(RowId { partition: Partition::of_member(id, user), kind, key })]
            }
            (Layout::Member | Layout::Device, None) if !is_everything => Vec::new(),
            (Layout::Member, None) if id.kind == ConversationKind::Channel => {
                let segment = |n| with_prefix(kind, Partition::segment(id, n), &[n]);
                let everyone = (kind == Kind::LastMention).then_some(RowQuery::State(id, kind));
                (0..CHANNEL_SEGMENTS).map(segment).chain(everyone).collect()
            }
            (Layout::Member, None) => vec![RowQuery::State(id, kind)],
            (Layout::Device, _) => vec![self.by_user(kind, DeliveredRow::partition_of(id))],
            (Layout::Permanent | Layout::BySeq | Layout::ByUser | Layout::Walked, _) => Vec::new(),
        }
    }

    /// Returns the query for the bucket that starts at `seq`.
    fn bucket_query(&self, kind: Kind, seq: u64) -> Option<RowQuery> {
        let (bucket, last) = (Partition::bucket(self.id, seq), Partition::last_of_bucket(seq));
        match layout(kind) {
            // Followers have no index by user, and expire independently of their root.
            Layout::BySeq if self.target == ScrubTarget::Everything || kind == Kind::Follower => {
                Some(self.by_seq(kind, seq, last))
            }
            Layout::BySeq => {
                let expired_seq = self.cursor.expired_seq?;
                // The root of an expired reply may have expired earlier.
                let is_by_root = matches!(kind, Kind::Thread | Kind::Reply | Kind::DeletedReply);
                let from = if is_by_root { self.cursor.touched?.0 } else { expired_seq }.max(seq);
                let to = last.min(self.cursor.first_seq - 1);
                (from <= to).then(|| self.by_seq(kind, from, to))
            }
            Layout::ByUser => {
                // Superseded reactions are found through their changes.
                let is_walked =
                    kind == Kind::Reactor && matches!(self.target, ScrubTarget::Superseded { .. });
                (!is_walked).then(|| self.by_user(kind, bucket))
            }
            Layout::Permanent
            | Layout::State { .. }
            | Layout::Member
            | Layout::Device
            | Layout::Walked => None,
        }
    }

    /// Returns the queries for lost messages and changes that no later one has overwritten.
    fn beyond_head(&self) -> Vec<RowQuery> {
        let starts = |head: u64| [head + 1, Partition::last_of_bucket(head + 1) + 1];
        let changes = |from_ver| RowQuery::Changes { id: self.id, from_ver };
        let messages = |seq| self.by_seq(Kind::Message, seq, Partition::last_of_bucket(seq));
        let mut queries = Vec::new();
        if self.may_fork() {
            queries.extend(starts(self.head_ver).map(changes));
            if self.id.kind.is_chat() && self.target != ScrubTarget::Everything {
                queries.extend(starts(self.head_seq).map(messages));
            }
        }
        queries
    }

    /// Returns the queries that find the handshakes of lost changes, which no walk reaches.
    fn handshakes(&self) -> impl Iterator<Item = RowQuery> {
        let is_erasure = matches!(self.target, ScrubTarget::User(_) | ScrubTarget::Everything);
        let has_forked = self.cursor.selection.fork.is_some();
        let applies = is_erasure && has_forked && self.id.is_encrypted();
        let end = if applies { self.cursor.start_ver + SEQS_PER_BUCKET } else { 0 };
        let starts = (Partition::first_of_bucket(1)..end).step_by(HANDSHAKE_VERS as usize);
        starts.map(|ver| self.by_seq(Kind::Handshake, ver, ver + HANDSHAKE_VERS - 1))
    }

    fn by_seq(&self, kind: Kind, from: u64, to: u64) -> RowQuery {
        let keys = [from.to_be_bytes().to_vec(), end_of(&to.to_be_bytes())];
        RowQuery::Range { kind, bucket: Partition::bucket(self.id, from), keys }
    }

    fn by_user(&self, kind: Kind, bucket: Partition) -> RowQuery {
        match self.user() {
            Some(user) => with_prefix(kind, bucket, &ClusteringKey::user_prefix(user)),
            None => RowQuery::Range { kind, bucket, keys: [vec![0], end_of(&[])] },
        }
    }
}

pub(super) fn with_prefix(kind: Kind, bucket: Partition, prefix: &[u8]) -> RowQuery {
    RowQuery::Range { kind, bucket, keys: [prefix.to_vec(), end_of(prefix)] }
}

/// Returns a key after all those that continue the prefix with text, a seq or a device number.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[u8::MAX; 2]].concat()
}
