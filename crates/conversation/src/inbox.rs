//! What a user's own stream knows of their conversations: which they are in, and when each was last
//! active.
//!
//! A message is not written to the streams of all members. The [notes](activity) say enough that an
//! inbox needs few heads to be in the right order ([`search`]).

pub mod activity;
pub mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smol_str::SmolStr;
use wire::ConversationId;
use wire::change::{Activity, Configured, Joined, Left, StreamPosition};
use wire::person::ConversationSettings;

use crate::projection::{ActivityRow, ConfiguredRow, InboxRow};

/// What a user stream knows of a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The `ver`, in that conversation, of the last note that counted.
    pub at_ver: u64,
    /// Whether the user is a member.
    pub joined: bool,
    pub name: Option<SmolStr>,
    /// First seq that counts as unread for the user.
    pub joined_seq: u64,
    /// When the user's own stream was told, milliseconds since 1970; 0: an older version wrote it.
    pub joined_ms: u64,
    /// The last message that the stream was told of, as far as it is known.
    pub last: Option<LastTold>,
}

/// See [`Activity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastTold {
    pub seq: u64,
    pub ts_ms: u64,
    pub until_ms: u64,
}

impl From<&Activity> for LastTold {
    fn from(told: &Activity) -> Self {
        let Activity { conversation: _, seq, ts_ms, until_ms } = *told;
        Self { seq, ts_ms, until_ms }
    }
}

impl Join {
    /// The user is now a member.
    #[must_use]
    pub fn joined(joined: &Joined, joined_ms: u64) -> Self {
        let told = activity::told_on_joining(joined, joined_ms);
        Self {
            at_ver: joined.at_ver,
            joined: true,
            name: joined.name.clone(),
            joined_seq: joined.joined_seq,
            joined_ms,
            last: Some((&told).into()),
        }
    }

    /// The user is a member no longer.
    #[must_use]
    pub fn left(left: &Left) -> Self {
        Self {
            at_ver: left.at_ver,
            joined: false,
            name: None,
            joined_seq: 0,
            joined_ms: 0,
            last: None,
        }
    }

    /// Whether this says more of the conversation's last message.
    #[must_use]
    pub fn is_news(&self, told: &Activity) -> bool {
        self.joined
            && match self.last {
                Some(last) if told.seq == last.seq => told.until_ms < last.until_ms,
                Some(last) => told.seq > last.seq,
                // A message from before the user joined may be of an earlier membership.
                None => told.seq + 1 >= self.joined_seq,
            }
    }

    /// The latest time at which it may have been active.
    fn latest_ms(&self) -> u64 {
        self.last.map_or(u64::MAX, |last| last.until_ms.max(self.joined_ms))
    }
}

/// The conversations of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inbox {
    /// The last note about each, those that were left included.
    joins: BTreeMap<ConversationId, Join>,
    /// Those that the user is in, each under the latest time at which it may have been active.
    by_latest: BTreeSet<Key>,
    /// What the user has ever wanted of some of them.
    configured: BTreeMap<ConversationId, (ConversationSettings, StreamPosition)>,
}

/// The order of an inbox, from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    is_pinned: bool,
    active_ms: u64,
    conversation: ConversationId,
}

impl Inbox {
    /// From its projections.
    #[must_use]
    pub fn load(
        rows: Vec<InboxRow>,
        activity: &[ActivityRow],
        configured: &[ConfiguredRow],
    ) -> Self {
        let told: BTreeMap<_, _> =
            activity.iter().map(|row| (row.last.conversation, &row.last)).collect();
        let configured =
            configured.iter().map(|row| (row.conversation, (row.settings, row.since))).collect();
        let mut inbox = Self { configured, ..Self::default() };
        for row in rows {
            let last = told.get(&row.conversation).filter(|_| !row.left);
            let join = Join {
                at_ver: row.at_ver,
                joined: !row.left,
                name: row.name,
                joined_seq: row.joined_seq,
                joined_ms: row.joined_ms,
                last: last.map(|told| (*told).into()),
            };
            inbox.put(row.conversation, join);
        }
        inbox
    }

    /// Takes what is now known of a conversation.
    pub fn put(&mut self, id: ConversationId, join: Join) {
        if let Some(old) = self.joins.get(&id) {
            self.by_latest.remove(&self.key(id, old.latest_ms()));
        }
        if join.joined {
            self.by_latest.insert(self.key(id, join.latest_ms()));
        }
        self.joins.insert(id, join);
    }

    /// Takes what the user wants of a conversation.
    pub fn configure(&mut self, configured: &Configured) {
        let Configured { conversation, settings, since } = *configured;
        let join = self.joins.get(&conversation).filter(|join| join.joined).cloned();
        if let Some(join) = &join {
            self.by_latest.remove(&self.key(conversation, join.latest_ms()));
        }
        self.configured.insert(conversation, (settings, since));
        if let Some(join) = &join {
            self.by_latest.insert(self.key(conversation, join.latest_ms()));
        }
    }

    /// What the user wants of a conversation.
    #[must_use]
    pub fn settings(&self, id: &ConversationId) -> ConversationSettings {
        self.configured.get(id).map(|(settings, _)| *settings).unwrap_or_default()
    }

    /// Where the user has last said so.
    pub(crate) fn configured_since(&self, id: &ConversationId) -> Option<StreamPosition> {
        self.configured.get(id).map(|(_, since)| *since)
    }

    /// How many conversations with settings there are.
    pub(crate) fn configured_count(&self) -> usize {
        self.configured.len()
    }

    /// How many conversations the user has pinned.
    pub(crate) fn pinned_count(&self) -> usize {
        self.by_latest.iter().rev().take_while(|key| key.is_pinned).count()
    }

    fn key(&self, conversation: ConversationId, active_ms: u64) -> Key {
        Key { is_pinned: self.settings(&conversation).pinned, active_ms, conversation }
    }

    /// Takes what the stream was told of a conversation's last message.
    pub fn note(&mut self, told: &Activity) {
        let Some(join) = self.joins.get(&told.conversation).filter(|join| join.is_news(told))
        else {
            return;
        };
        let join = Join { last: Some(told.into()), ..join.clone() };
        self.put(told.conversation, join);
    }

    #[must_use]
    pub fn get(&self, id: &ConversationId) -> Option<&Join> {
        self.joins.get(id)
    }

    /// The last note about each conversation, those that were left included.
    #[must_use]
    pub fn joins(&self) -> &BTreeMap<ConversationId, Join> {
        &self.joins
    }

    /// How many conversations the user is in.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_latest.len()
    }

    /// Those that the user is in, in the order of ids, after this one.
    pub fn in_order_of_ids(
        &self,
        after: Option<&ConversationId>,
    ) -> impl Iterator<Item = (ConversationId, &Join)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.joins.range((from, Bound::Unbounded)).filter(|(_, join)| join.joined);
        rest.map(|(id, join)| (*id, join))
    }
}
