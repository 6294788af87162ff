//! Where a client stands in all conversations of its user, in a form that the client itself
//! carries: for those that have no session between two requests.
//!
//! A user may be in 10,000 conversations, and few of them change within a minute. So a cursor names
//! the conversations that changed lately, each with the last change that the client has. Of all
//! others the client has what was decided up to a point in time: within a conversation time never
//! falls, so the changes after it are those that are missing.
//!
//! The clocks of two owners differ, and so a new point in time is always [`CLOCKS_DIFFER_MS`] ago.
//! What is younger is named.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::{ConversationId, Durability, Epoch};

/// An edge's clock and an owner's differ by less: each of them is at most a minute off.
pub const CLOCKS_DIFFER_MS: u64 = 150_000;

/// Conversations that one cursor names. A client that has missed changes of more, or gets them,
/// does better to read its inbox: it starts anew.
pub const NAMED_MAX: usize = 256;

/// A change of a conversation, and when it was decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChangeAt {
    pub ver: u64,
    pub epoch: Epoch,
    pub ts_ms: u64,
}

/// Names a conversation among those of one user: half of what is random in its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Name([u8; 8]);

impl Name {
    fn of(conversation: &ConversationId) -> Self {
        let [.., a, b, c, d, e, f, g, h] = conversation.unique;
        Self([a, b, c, d, e, f, g, h])
    }
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Of a conversation that is not named, the client has the changes up to this time, and none
    /// that is later.
    since_ms: u64,
    /// The last change that it has of the others.
    named: BTreeMap<Name, (u64, Epoch)>,
}

/// What a client lacks of one conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Nothing,
    /// What comes after this `ver`.
    After(u64),
    /// What comes after the last change that it [has](Has). None after this `ver` is one.
    Search {
        up_to: u64,
        has: Has,
    },
}

/// Tells the changes that a client has from those that it lacks, which are all later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Has {
    /// Those decided up to this time.
    Until { ts_ms: u64 },
    /// Those of this term, and of earlier ones. What it had besides was lost with a region.
    Term(Epoch),
}

impl Has {
    #[must_use]
    pub fn includes(self, change: ChangeAt) -> bool {
        match self {
            Self::Until { ts_ms } => change.ts_ms <= ts_ms,
            Self::Term(epoch) => change.epoch <= epoch,
        }
    }
}

impl Cursor {
    /// The client has every change up to this time, milliseconds since 1970.
    #[must_use]
    pub fn since_ms(&self) -> u64 {
        self.since_ms
    }

    /// What the client lacks of a conversation whose last change is `head`.
    #[must_use]
    pub fn missing(&self, conversation: &ConversationId, head: ChangeAt) -> Missing {
        let may_fork = conversation.shard.durability == Durability::Region;
        match self.named.get(&Name::of(conversation)) {
            Some((ver, epoch)) if may_fork && head.epoch > *epoch => {
                Missing::Search { up_to: (*ver).min(head.ver), has: Has::Term(*epoch) }
            }
            Some((ver, _)) => Missing::After(*ver),
            None if head.ts_ms <= self.since_ms => Missing::Nothing,
            None => Missing::Search { up_to: head.ver, has: Has::Until { ts_ms: self.since_ms } },
        }
    }
}

/// Follows what one session sends, and says where its client stands.
#[derive(Clone, Debug)]
pub struct Tracker {
    /// Where the client came from, until it has all that it had missed.
    base: Cursor,
    /// What the session has sent.
    sent: BTreeMap<Name, ChangeAt>,
    /// Where it stands when it is caught up.
    then: Option<Cursor>,
}

impl Tracker {
    /// Of a session that begins at `now_ms`. `heads`: the last change of each conversation that its
    /// user is in. `from`: where the client says that it stands; none: there.
    pub fn begin(
        now_ms: u64,
        heads: impl Iterator<Item = (ConversationId, ChangeAt)>,
        from: Option<Cursor>,
    ) -> Self {
        let since_ms = now_ms.saturating_sub(CLOCKS_DIFFER_MS);
        let recent = heads.filter(|(_, head)| head.ts_ms > since_ms);
        let named = recent.map(|(id, head)| (Name::of(&id), (head.ver, head.epoch))).collect();
        let now = Cursor { since_ms, named };
        match from {
            Some(from) => Self { base: from, sent: BTreeMap::new(), then: Some(now) },
            None => Self { base: now, sent: BTreeMap::new(), then: None },
        }
    }

    /// The session is about to send a change. False when the client has it: an edge may lag behind
    /// what a client was told elsewhere.
    pub fn send(&mut self, conversation: &ConversationId, change: ChangeAt) -> bool {
        let name = Name::of(conversation);
        let sent = self.sent.get(&name).map(|sent| (sent.ver, sent.epoch));
        let is_known = match sent.or_else(|| self.base.named.get(&name).copied()) {
            // One of a later term replaces what was lost with a region.
            Some((ver, epoch)) => change.ver <= ver && change.epoch <= epoch,
            None => self.then.is_some() && change.ts_ms <= self.base.since_ms,
        };
        if is_known {
            return false;
        }
        self.sent.insert(name, change);
        true
    }

    /// All that the client had missed is sent.
    pub fn caught_up(&mut self) {
        let Some(then) = self.then.take() else { return };
        self.sent.retain(|_, change| change.ts_ms > then.since_ms);
        self.base = then;
    }

    /// Where the client stands with what was sent so far.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        let mut cursor = self.base.clone();
        let sent = self.sent.iter().map(|(name, change)| (*name, (change.ver, change.epoch)));
        cursor.named.extend(sent);
        cursor
    }

    /// Whether so many conversations have changed that the client does better to come again: a new
    /// session names fewer.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.sent.len() >= NAMED_MAX
    }
}

#[cfg(test)]
mod tests;
