//! A client-held cursor over all conversations of a user, for clients that have no session between
//! requests.
//!
//! A user may be in 10,000 conversations, but few of them change in any given minute. A cursor
//! therefore lists only the recently changed conversations, each with the last change that the
//! client has received. For all others it holds one timestamp, up to which the client has every
//! change. Timestamps rise within a conversation, so the missing changes are exactly those after
//! it. They fall only when a clock is set back, and a cursor with a future timestamp has expired.
//!
//! Because the clocks of shard owners differ, a new timestamp is always [`CLOCK_SKEW_MS`] in the
//! past. Conversations with more recent changes are listed explicitly.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::{ConversationId, Durability, Epoch};

pub use crate::dates::CLOCK_SKEW_MS;

/// Maximum number of conversations listed in a cursor. A client that has missed or receives changes
/// in more conversations should reload its inbox and start over.
pub const LISTED_MAX: usize = 256;

/// The `ver`, epoch and timestamp of a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangeAt {
    pub ver: u64,
    pub epoch: Epoch,
    pub ts_ms: u64,
}

/// Identifies a conversation among those of one user, using half of the random bytes of its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct ConversationKey([u8; 8]);

impl ConversationKey {
    fn new(conversation: &ConversationId) -> Self {
        let [.., a, b, c, d, e, f, g, h] = conversation.unique;
        Self([a, b, c, d, e, f, g, h])
    }
}

/// A client's position in all conversations of its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// For conversations not in `named`, the client has exactly the changes up to this time.
    since_ms: u64,
    /// The last change that the client has received in each listed conversation.
    named: BTreeMap<ConversationKey, (u64, Epoch)>,
}

/// The changes of one conversation that a client is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Nothing,
    /// The changes after this `ver`.
    After(u64),
    /// The changes after the last one that the client has [received](ReceivedUpTo). That change
    /// must be searched for, and its `ver` is at most `up_to`.
    Search {
        up_to: u64,
        received: ReceivedUpTo,
    },
}

/// The boundary between the changes that a client has received and the later ones that it is
/// missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceivedUpTo {
    /// The client has the changes sequenced up to this time.
    Until { ts_ms: u64 },
    /// The client has the changes of this term and earlier terms. Anything else that it received
    /// was lost with a region.
    Term(Epoch),
}

impl ReceivedUpTo {
    #[must_use]
    pub fn includes(self, change: ChangeAt) -> bool {
        match self {
            Self::Until { ts_ms } => change.ts_ms <= ts_ms,
            Self::Term(epoch) => change.epoch <= epoch,
        }
    }
}

impl Cursor {
    /// Returns the time up to which the client has every change, in milliseconds since the Unix
    /// epoch.
    #[must_use]
    pub fn since_ms(&self) -> u64 {
        self.since_ms
    }

    /// Returns the `ver` and epoch of the client's last change, if the conversation is listed.
    #[must_use]
    pub fn last_in(&self, conversation: &ConversationId) -> Option<(u64, Epoch)> {
        self.named.get(&ConversationKey::new(conversation)).copied()
    }

    /// Returns the changes that the client is missing in a conversation whose last change is
    /// `head`.
    #[must_use]
    pub fn missing(&self, conversation: &ConversationId, head: ChangeAt) -> Missing {
        let may_fork = conversation.shard.durability == Durability::Region;
        match self.named.get(&ConversationKey::new(conversation)) {
            Some((ver, epoch)) if may_fork && head.epoch > *epoch => Missing::Search {
                up_to: (*ver).min(head.ver),
                received: ReceivedUpTo::Term(*epoch),
            },
            Some((ver, _)) => Missing::After(*ver),
            None if head.ts_ms <= self.since_ms => Missing::Nothing,
            None => Missing::Search {
                up_to: head.ver,
                received: ReceivedUpTo::Until { ts_ms: self.since_ms },
            },
        }
    }
}

/// Tracks the changes sent by one session in order to compute the client's cursor.
#[derive(Clone, Debug)]
pub struct Tracker {
    /// The client's initial cursor, kept until the client has caught up.
    base: Cursor,
    /// The last change that the session has sent in each conversation.
    sent: BTreeMap<ConversationKey, ChangeAt>,
    /// The cursor that replaces `base` once the client has caught up.
    next_base: Option<Cursor>,
}

impl Tracker {
    /// Creates the tracker for a session that starts at `now_ms`. `heads` yields the last change of
    /// each of the user's conversations. `from` is the cursor presented by the client; if it is
    /// `None`, the client starts at `heads`.
    pub fn begin(
        now_ms: u64,
        heads: impl Iterator<Item = (ConversationId, ChangeAt)>,
        from: Option<Cursor>,
    ) -> Self {
        let since_ms = now_ms.saturating_sub(CLOCK_SKEW_MS);
        let recent = heads.filter(|(_, head)| head.ts_ms > since_ms);
        let named =
            recent.map(|(id, head)| (ConversationKey::new(&id), (head.ver, head.epoch))).collect();
        let now = Cursor { since_ms, named };
        match from {
            Some(from) => Self { base: from, sent: BTreeMap::new(), next_base: Some(now) },
            None => Self { base: now, sent: BTreeMap::new(), next_base: None },
        }
    }

    /// Records that the session is about to send a change. Returns `false` if the client already
    /// has it, which can happen if this edge lags behind the one that served the client before.
    pub fn send(&mut self, conversation: &ConversationId, change: ChangeAt) -> bool {
        let key = ConversationKey::new(conversation);
        let sent = self.sent.get(&key).map(|sent| (sent.ver, sent.epoch));
        let is_known = match sent.or_else(|| self.base.named.get(&key).copied()) {
            // A change from a later term replaces one that was lost with a region.
            Some((ver, epoch)) => change.ver <= ver && change.epoch <= epoch,
            None => self.next_base.is_some() && change.ts_ms <= self.base.since_ms,
        };
        if is_known {
            return false;
        }
        self.sent.insert(key, change);
        true
    }

    /// Records that all changes the client had missed have been sent.
    pub fn caught_up(&mut self) {
        let Some(next_base) = self.next_base.take() else { return };
        self.sent.retain(|_, change| change.ts_ms > next_base.since_ms);
        self.base = next_base;
    }

    /// Returns the client's cursor after the changes sent so far.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        let mut cursor = self.base.clone();
        let sent = self.sent.iter().map(|(key, change)| (*key, (change.ver, change.epoch)));
        cursor.named.extend(sent);
        cursor
    }

    /// Returns whether so many conversations have changed that the client should reconnect. A new
    /// session produces a shorter cursor.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.sent.len() >= LISTED_MAX
    }
}

#[cfg(test)]
mod tests;
