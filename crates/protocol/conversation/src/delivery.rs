//! Decides which changes of a conversation each subscriber at an edge receives, and when.
//!
//! The inputs are the changes sent by shard owners, ordered by the
//! [`edge_cursor`](crate::edge_cursor), and the requests of the edge's sessions. The output goes to
//! the sessions' outboxes. These rules use no sockets, sessions or clocks: a subscriber is an id
//! and a user, and any work for the driver is returned as [`Effect`]s.
//!
//! | module | responsibility |
//! |---|---|
//! | [`watched`] | which subscriber of a conversation receives which change |
//! | [`progress`] | the progress of a backfill, including across a fork |
//! | [`settling`] | when live events may be sent to a newly connected client |
//! | [`origin`] | whether a position has survived a failover or a restore |
//! | [`cursor`] | the position of a client that has no session between requests |

#![allow(missing_docs, reason = "used only by `edge`")]

pub mod cursor;
pub mod origin;
pub mod progress;
pub mod settling;
mod subscriber;
pub mod watched;

#[cfg(test)]
mod resume_tests;
#[cfg(test)]
mod tests;

use wire::change::{Change, Event};
use wire::{Epoch, UserId};

pub use progress::Progress;
pub use settling::Settling;
pub use watched::{WatchRequest, Watched};

/// Identifies a subscriber within one edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(pub u64);

/// A subscriber, including any state that the driver attaches to it.
pub trait Subscriber: Clone {
    fn id(&self) -> SubscriberId;

    fn user(&self) -> &UserId;

    /// Returns whether the subscriber has ended and receives no more events.
    fn has_ended(&self) -> bool;

    /// Called when the shard owner has responded and the subscription is accepted or rejected.
    fn on_response(&mut self) {}
}

/// The properties of a change that affect its delivery.
pub trait Deliverable {
    fn ver(&self) -> u64;

    fn epoch(&self) -> Epoch;

    /// Returns the seq of the last message before and after this change, or `None` if the change
    /// does not include them.
    fn seqs(&self) -> Option<Seqs>;

    /// Returns whether this change removes `user` from the conversation.
    fn removes(&self, user: &UserId) -> bool;

    /// Returns whether this change adds `user` to an existing conversation.
    fn adds(&self, user: &UserId) -> bool;

    /// Returns whether this change edits or deletes the content that `earlier` carries.
    fn replaces_text_of(&self, _earlier: &Self) -> bool {
        false
    }
}

/// The seq of the conversation's last message before and after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seqs {
    pub before: u64,
    pub after: u64,
}

impl Deliverable for Change {
    fn ver(&self) -> u64 {
        self.ver
    }

    fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn seqs(&self) -> Option<Seqs> {
        let same = |seq| Some(Seqs { before: seq, after: seq });
        if let Some(seq) = self.event.expired_seq() {
            return Some(Seqs { before: seq.saturating_sub(1), after: seq });
        }
        match &self.event {
            Event::Message(message) => {
                Some(Seqs { before: message.seq.saturating_sub(1), after: message.seq })
            }
            Event::MembersChanged(changed) => same(changed.head_seq),
            Event::Created(_) => same(0),
            // These events do not include the head seq.
            Event::Revised(_)
            | Event::Reacted(_)
            | Event::SettingsChanged(_)
            | Event::Pinned(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => None,
        }
    }

    fn adds(&self, user: &UserId) -> bool {
        let Event::MembersChanged(changed) = &self.event else { return false };
        changed.added.binary_search_by(|(added, _)| added.cmp(user)).is_ok()
    }

    fn removes(&self, user: &UserId) -> bool {
        // The list is sorted.
        matches!(&self.event, Event::MembersChanged(changed) if changed.removed.binary_search(user).is_ok())
            || (matches!(self.event, Event::Closed(_)) && self.conversation.kind.is_chat())
    }

    fn replaces_text_of(&self, earlier: &Self) -> bool {
        if let (Event::SettingsChanged(new), Event::SettingsChanged(old)) =
            (&self.event, &earlier.event)
        {
            let mut content = old.settings.iter().filter(|old| old.is_content());
            return content.any(|old| new.settings.iter().any(|new| new.kind() == old.kind()));
        }
        if self.event.rewrites_users() {
            return true;
        }
        if let Event::Expired(expired) = &self.event {
            return crate::visibility::expired_placeholder(earlier, expired.first_seq).is_some();
        }
        let Event::Revised(revised) = &self.event else { return false };
        let seq = revised.message.seq;
        earlier.event.message().is_some_and(|message| message.seq == seq)
            || matches!(&earlier.event, Event::Revised(edit) if edit.message.seq == seq)
            || (revised.message.is_deleted()
                && matches!(&earlier.event, Event::Reacted(it) if it.seq == seq))
    }
}

/// A position in a conversation: the `ver` of a change and the seq of the last message as of that
/// change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangePosition {
    pub ver: u64,
    pub seq: u64,
}

/// The point from which a subscriber receives events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StartAt {
    /// From now on, but not before the change that made the user a member.
    Now { at_ver: u64 },
    /// After the change with this `ver`.
    After(u64),
}

/// The result of a request to pause live delivery to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The subscriber is paused and has received everything up to this position.
    At(ChangePosition),
    /// The subscriber was already paused.
    Already,
    /// The subscriber's position is not known yet. It will be paused, with an [`Effect::Backfill`],
    /// before its first event.
    Pending,
}

/// The result of a request to resume live delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejoinOutcome {
    /// The subscriber is live again. All changes up to `head` are queued for it.
    Live { head: ChangePosition },
    /// The missing changes are not all buffered, or do not fit in the outbox. The backfill
    /// continues.
    Missing,
    /// The subscriber is no longer subscribed.
    Gone,
}

/// The subscribers' outboxes. Pushing an event never blocks, and reports whether there was room.
pub trait Outboxes<S, E> {
    fn push(&mut self, to: &S, event: &E) -> Pushed;

    /// Reports an event that is not pushed because it precedes the subscriber's position.
    fn skip(&mut self, _to: &S, _event: &E) {}
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The event was queued, or is not meant for this subscriber.
    Queued,
    /// The outbox is full and nothing was queued.
    Full,
}

/// An action that the driver must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<S> {
    /// The subscriber is paused. Send it the changes after `position`, then let it rejoin.
    Backfill {
        to: S,
        position: ChangePosition,
        /// If the subscriber was paused because its outbox was full, the seq of the last message
        /// that it does not receive live.
        overflow: Option<u64>,
    },
    /// The subscriber receives no more events from this conversation.
    Detached(S),
    /// Request the missing changes after this `ver` from the shard owner.
    Hole { after_ver: u64 },
    /// The changes delivered after this `ver` were lost with a region.
    Forked { after_ver: u64 },
}
