//! Decides what a viewer sees of a change.
//!
//! [`sight`] is the only rule. Shard owners and replicas apply it to [pages](page), which is also
//! how search, push and media read messages. Edges apply it to every event, the store to previews
//! and unread counts, and the webhook service to its deliveries. Whether a user may read the
//! conversation at all is decided before.
//!
//! The rule is applied when reading, so a changed setting affects earlier changes too.

pub mod former;
pub mod held;
pub mod page;
#[cfg(test)]
mod reference;
pub(crate) mod withheld;

use wire::change::{Change, Event, MembersChanged, Message, Reacted, Role, TableEvent, UserEvent};
use wire::{ConversationKind, UserId};

use crate::{channel, redact};

/// The facts about a reader that limit what they see. The default sees the whole history.
#[derive(Clone, Copy, Debug, Default)]
pub struct Viewer<'a> {
    /// `None` for a tenant-wide subscription, or a node that reads on its own behalf.
    pub user: Option<&'a UserId>,
    /// Earlier messages have expired, or are hidden because they precede the user's membership.
    pub first_seq: u64,
    /// The users whom the viewer has blocked, ordered by id.
    pub blocked: &'a [UserId],
    /// The erased users whom the change still names. See [`erased_in`].
    pub erased: &'a [UserId],
}

/// The visible part of a change. Viewers with equal sights receive the same event, so it is
/// encoded once for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sight {
    /// No event.
    Nothing,
    /// Only the `ver`, because a missing one would look like a lost change.
    Placeholder,
    Whole,
    /// The change without this many of the oldest pinned messages, and without erased users.
    Redacted {
        hidden_pins: u16,
    },
    /// A deleted message in place of this one, because seqs have no gaps.
    Deleted,
    /// A blocked user's message. Clients receive it, but it is not counted, found or pushed.
    Folded,
    /// The new number of reactions or members, without any user id.
    Count,
    /// The viewer's own admission, with this role.
    Joined(Role),
    /// The viewer's own removal.
    Left,
    /// Only the viewer's own new role. This is the one event that viewers cannot share.
    OwnRole(Role),
}

/// Returns what a viewer sees of a change. It allocates nothing, because fan-out calls it for every
/// session.
#[must_use]
pub fn sight(viewer: &Viewer<'_>, change: &Change) -> Sight {
    let kind = change.conversation.kind;
    let is_hidden = |seq: u64| seq < viewer.first_seq;
    match &change.event {
        Event::Message(message) => viewer.message(message),
        Event::Revised(revised) => match viewer.message(&revised.message) {
            Sight::Placeholder | Sight::Deleted => Sight::Placeholder,
            sight => revised.pins.as_deref().map_or(sight, |pins| viewer.pins(pins)),
        },
        Event::Reacted(reacted) if is_hidden(reacted.seq) => Sight::Placeholder,
        Event::Reacted(reacted) if kind == ConversationKind::Channel => {
            viewer.channel_reaction(reacted)
        }
        Event::Pinned(pinned) if is_hidden(pinned.seq) => Sight::Placeholder,
        Event::Pinned(pinned) => viewer.pins(&pinned.pins),
        Event::Expired(expired) => viewer.pins(expired.pins.as_deref().unwrap_or_default()),
        // Clients do not see a user stream as a conversation.
        Event::Created(_) | Event::MembersChanged(_) | Event::Scrubbed(_) | Event::Closed(_)
            if !kind.is_chat() =>
        {
            Sight::Nothing
        }
        Event::Created(created) => {
            viewer.role_in(&created.members).map_or(Sight::Placeholder, Sight::Joined)
        }
        Event::MembersChanged(changed) => viewer.members(kind, changed),
        Event::Closed(_) => Sight::Left,
        Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::MovedIn(_)
        | Event::Scrubbed(_)
        | Event::Mls(_) => Sight::Whole,
        // These keep the user's other devices in sync.
        Event::Blocked(_) if kind == ConversationKind::User => Sight::Whole,
        Event::User(
            UserEvent::ProfileChanged(_) | UserEvent::Configured(_) | UserEvent::ThreadChanged(_),
        ) => Sight::Whole,
        Event::Followed(_) if kind == ConversationKind::Channel => Sight::Nothing,
        // Blocks and follows are private, and admins list invite links through a separate route.
        Event::Blocked(_) | Event::InvitesChanged(_) | Event::Followed(_) | Event::MovedOut(_) => {
            Sight::Placeholder
        }
        // The user is notified through the conversation itself.
        Event::User(
            UserEvent::Joined(_)
            | UserEvent::Left(_)
            | UserEvent::Active(_)
            | UserEvent::Consented(_)
            | UserEvent::Mentioned(_),
        ) => Sight::Nothing,
        Event::Table(TableEvent::Listed(_) | TableEvent::Stored(_) | TableEvent::Split(_)) => {
            Sight::Nothing
        }
        Event::Unknown(_) if change.event.is_hidden() => Sight::Placeholder,
        // Only a newer node can convert it to a client event.
        Event::Unknown(_) => Sight::Nothing,
    }
}

impl<'a> Viewer<'a> {
    /// Returns a member who can see the whole history and has blocked nobody.
    #[must_use]
    pub fn member(user: &'a UserId) -> Self {
        Self { user: Some(user), ..Self::default() }
    }

    /// Returns whether a message may become an unread count, a search hit or a notification.
    #[must_use]
    pub fn notices(&self, message: &Message) -> bool {
        matches!(self.message(message), Sight::Whole | Sight::Redacted { .. })
            && !message.is_deleted()
            && !self.erased.contains(&message.sender)
    }

    #[must_use]
    pub fn has_blocked(&self, user: &UserId) -> bool {
        user.acts_for_any(self.blocked)
    }

    /// The tenant's backend sees every message and reaction.
    fn is_app(&self) -> bool {
        self.user.is_some_and(UserId::is_app)
    }

    fn message(&self, message: &Message) -> Sight {
        if message.seq < self.first_seq {
            Sight::Placeholder
        } else if self.user.is_some_and(|user| withheld::applies(message, user)) && !self.is_app() {
            Sight::Deleted
        } else if self.has_blocked(message.blocked_as()) {
            Sight::Folded
        } else if !self.erased.is_empty() {
            Sight::Redacted { hidden_pins: 0 }
        } else {
            Sight::Whole
        }
    }

    fn pins(&self, pins: &[u64]) -> Sight {
        match pins.iter().filter(|seq| **seq < self.first_seq).count() {
            0 => Sight::Whole,
            count => Sight::Redacted { hidden_pins: u16::try_from(count).unwrap_or(u16::MAX) },
        }
    }

    fn channel_reaction(&self, reacted: &Reacted) -> Sight {
        let is_party = |user: &UserId| reacted.by == *user || reacted.reactor() == Some(user);
        if self.user.is_some_and(is_party) || self.is_app() {
            Sight::Whole
        } else if !channel::announces_reaction(reacted) {
            Sight::Nothing
        } else if self.user.is_none() {
            // Only a tenant admin can subscribe to a whole tenant.
            Sight::Whole
        } else {
            Sight::Count
        }
    }

    fn members(&self, kind: ConversationKind, changed: &MembersChanged) -> Sight {
        if let Some(role) = self.role_in(&changed.added) {
            Sight::Joined(role)
        } else if self.user.is_some_and(|user| changed.removed.binary_search(user).is_ok()) {
            Sight::Left
        } else if kind != ConversationKind::Channel {
            Sight::Whole
        } else if let Some(role) = self.role_in(&changed.roles) {
            Sight::OwnRole(role)
        } else if channel::announces_members(changed)
            || changed.restriction.as_ref().is_some_and(|it| self.user == Some(&it.user))
        {
            Sight::Count
        } else {
            Sight::Nothing
        }
    }

    fn role_in(&self, sorted: &[(UserId, Role)]) -> Option<Role> {
        let user = self.user?;
        let index = sorted.binary_search_by(|(listed, _)| listed.cmp(user)).ok()?;
        Some(sorted[index].1)
    }
}

/// Returns a change without the messages that a viewer must not see, or `None` if it has none. The
/// other sights only select a payload, because an edge needs those changes to track memberships.
#[must_use]
pub fn replacement(viewer: &Viewer<'_>, change: &Change) -> Option<Change> {
    let event = match sight(viewer, change) {
        Sight::Placeholder => {
            target_seq(&change.event)?;
            // Replicas need the seq in the placeholder of a reaction while its message is visible.
            if change.event.deleted_reaction_seq().is_some_and(|seq| seq >= viewer.first_seq) {
                return None;
            }
            Event::hidden()
        }
        Sight::Deleted => Event::Message(redact::tombstone(change.event.message()?, change.ts_ms)),
        Sight::Redacted { .. } | Sight::Folded => redacted(viewer, change),
        Sight::Nothing
        | Sight::Whole
        | Sight::Count
        | Sight::Joined(_)
        | Sight::Left
        | Sight::OwnRole(_) => return None,
    };
    Some(Change { event, ..*change })
}

fn redacted(viewer: &Viewer<'_>, change: &Change) -> Event {
    let hide_pins = |pins: &mut Vec<u64>| pins.retain(|seq| *seq >= viewer.first_seq);
    let mut event = change.event.clone();
    if let Event::Message(message) = &mut event {
        redact::remove_erased(message, viewer.erased, change.ts_ms);
    } else if let Event::Revised(revised) = &mut event {
        redact::remove_erased(&mut revised.message, viewer.erased, change.ts_ms);
        revised.pins.iter_mut().for_each(hide_pins);
    } else if let Event::Pinned(pinned) = &mut event {
        hide_pins(&mut pinned.pins);
    } else if let Event::Expired(expired) = &mut event {
        expired.pins.iter_mut().for_each(hide_pins);
    }
    event
}

/// Returns the erased sender and mentions of a message or an edit that their erasure has not
/// rewritten yet. The result is the same for all viewers.
#[must_use]
pub fn erased_in(change: &Change, is_erased: impl Fn(&UserId) -> bool) -> Vec<UserId> {
    let message = if let Event::Revised(revised) = &change.event {
        // A deletion has no content, and must identify the message as clients know it.
        Some(&revised.message).filter(|message| !message.is_deleted())
    } else {
        change.event.message()
    };
    let Some(Message { sender, draft, revision, .. }) = message else { return Vec::new() };
    let named = draft.mentions.iter().chain([sender]).chain(revision.iter().map(|it| &it.by));
    named.filter(|user| is_erased(user)).cloned().collect()
}

/// Returns the seq of the message that an event sends or refers to.
#[must_use]
pub fn target_seq(event: &Event) -> Option<u64> {
    match event {
        Event::Message(message) => Some(message.seq),
        Event::Revised(revised) => Some(revised.message.seq),
        Event::Reacted(reacted) => Some(reacted.seq),
        Event::Pinned(pinned) => Some(pinned.seq),
        Event::Unknown(_) => event.deleted_reaction_seq(),
        Event::Created(_)
        | Event::MembersChanged(_)
        | Event::SettingsChanged(_)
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
        | Event::Table(_) => None,
    }
}

/// Returns the placeholder for a change that sends or amends a message below the retention floor.
#[must_use]
pub fn expired_placeholder(change: &Change, first_seq: u64) -> Option<Change> {
    let viewer = Viewer { first_seq, ..Viewer::default() };
    let hidden = replacement(&viewer, change).filter(|it| it.event.is_hidden())?;
    Some(match change.event.message() {
        Some(message) => Change { event: Event::expired_message(message.seq), ..hidden },
        None => hidden,
    })
}

#[cfg(test)]
mod tests;
