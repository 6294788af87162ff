//! Replaces a user's id in an event with `erased:`.

use wire::change::{
    Created, Event, InvitesChanged, MembersChanged, Message, Pinned, Reacted, Reactors,
    Restriction, Scrubbed, TableEvent, UserEvent,
};
use wire::codec::UnknownFields;
use wire::{ClientMsgId, UserId};

use crate::dedupe::FORGOTTEN;
use crate::redact::{send_id, without_content};

/// Returns the `client_msg_id` of a change by `erased:`.
pub(crate) fn request_id(ver: u64) -> ClientMsgId {
    ClientMsgId::new(format!("erased-v{ver}")).expect("the id is short and alphanumeric")
}

/// Returns how often an event names `erased:`.
pub(crate) fn erased_count(event: &Event) -> u32 {
    let erased = UserId::erased();
    let mut anonymizer = Anonymizer::new(&erased);
    anonymizer.event(&mut event.clone(), 0);
    anonymizer.replaced
}

/// Replaces a user's id in the event of the change `ver`.
pub fn remove_user(event: &mut Event, ver: u64, user: &UserId) {
    Anonymizer::new(user).event(event, ver);
}

/// Returns every user whose erasure would change the event. The rules that replace an id also
/// supply this list, so the index by user cannot miss a field.
#[must_use]
pub fn named_users(event: &Event) -> Vec<UserId> {
    let erased = UserId::erased();
    let mut anonymizer = Anonymizer { compared: Some(Vec::new()), ..Anonymizer::new(&erased) };
    anonymizer.event(&mut event.clone(), 0);
    anonymizer.compared.unwrap_or_default()
}

/// Like [`named_users`] for a message, without copying it.
pub(crate) fn users_of_message(message: &Message) -> impl Iterator<Item = &UserId> {
    let Message {
        sender,
        draft,
        revision,
        seq: _,
        device: _,
        unknown: _,
        recovered: _,
        reply_no: _,
        withheld_from: _,
    } = message;
    std::iter::once(sender).chain(&draft.mentions).chain(revision.as_ref().map(|it| &it.by))
}

pub(crate) struct Anonymizer<'a> {
    pub(crate) user: &'a UserId,
    replaced: u32,
    /// If set, collects every id in the event.
    compared: Option<Vec<UserId>>,
}

impl<'a> Anonymizer<'a> {
    pub(crate) fn new(user: &'a UserId) -> Self {
        Self { user, replaced: 0, compared: None }
    }

    /// Every id in an event must pass through this.
    fn is_user(&mut self, id: &UserId) -> bool {
        if let Some(compared) = &mut self.compared {
            compared.push(id.clone());
        }
        id == self.user
    }

    /// Replaces the id if it is the user's, and returns whether it was.
    pub(crate) fn id(&mut self, id: &mut UserId) -> bool {
        let is_user = self.is_user(id);
        if is_user {
            *id = UserId::erased();
            self.replaced += 1;
        }
        is_user
    }

    /// Anonymizes the event of the change `ver`.
    pub(crate) fn event(&mut self, event: &mut Event, ver: u64) {
        match event {
            Event::Created(Created { by, members, tenant: _, name: _, follows_members: _ }) => {
                self.id(by);
                self.list(members);
            }
            Event::Message(message) => self.message(message),
            Event::MembersChanged(changed) => self.members(changed),
            Event::Revised(revised) => {
                if revised.message.revision.as_ref().is_some_and(|it| it.by == *self.user) {
                    (revised.client_msg_id, revised.fingerprint) = (request_id(ver), FORGOTTEN);
                }
                self.message(&mut revised.message);
            }
            Event::Reacted(reacted) => self.reacted(reacted, ver),
            Event::Mls(changed) => self.mls(changed, ver),
            Event::SettingsChanged(changed) => _ = self.id(&mut changed.by),
            Event::Pinned(pinned) => {
                let Pinned { seq, by, author, sent_as, pinned: _, pins: _, recovered_from: _ } =
                    pinned;
                self.id(by);
                if self.id(author) {
                    *sent_as = send_id(*seq);
                }
            }
            Event::InvitesChanged(InvitesChanged { by, invites, revokes_all: _ }) => {
                self.id(by);
                invites.iter_mut().for_each(|invite| _ = self.id(&mut invite.by));
            }
            Event::Followed(followed) => {
                if self.is_user(&followed.user) {
                    *event = Event::Scrubbed(Scrubbed::default());
                }
            }
            Event::Blocked(blocked) => {
                if self.is_user(&blocked.by) || self.is_user(&blocked.user) {
                    *event = Event::Scrubbed(Scrubbed::default());
                }
            }
            Event::Table(TableEvent::Listed(listed)) => {
                if self.is_user(&listed.user) {
                    *event = Event::Scrubbed(Scrubbed::default());
                }
            }
            // A user stream is erased as a whole, and each service deletes its own table entries.
            Event::User(
                UserEvent::Joined(_)
                | UserEvent::Left(_)
                | UserEvent::Active(_)
                | UserEvent::Consented(_)
                | UserEvent::ThreadChanged(_)
                | UserEvent::Mentioned(_)
                | UserEvent::ProfileChanged(_)
                | UserEvent::Configured(_),
            )
            | Event::Table(TableEvent::Stored(_) | TableEvent::Split(_)) => {}
            // The stored form of these names no user.
            Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_) => {}
            // Only a newer node can interpret it.
            Event::Unknown(_) => {}
        }
    }

    fn message(&mut self, message: &mut Message) {
        let is_own = self.id(&mut message.sender);
        if is_own {
            // An expired message still has its content, because it cannot be deleted.
            *message = without_content(message.clone());
        }
        let Message {
            seq,
            device,
            draft,
            revision,
            unknown,
            sender: _,
            recovered: _,
            reply_no: _,
            withheld_from: _,
        } = message;
        if is_own {
            (*device, draft.client_msg_id) = (None, send_id(*seq));
            (*unknown, draft.unknown) = (UnknownFields::default(), UnknownFields::default());
        }
        draft.mentions.iter_mut().for_each(|user| _ = self.id(user));
        if let Some(revision) = revision {
            self.id(&mut revision.by);
            if is_own {
                revision.sent_fingerprint = FORGOTTEN;
            }
        }
    }

    fn reacted(&mut self, reacted: &mut Reacted, ver: u64) {
        if self.id(&mut reacted.by) {
            (reacted.client_msg_id, reacted.fingerprint) = (request_id(ver), FORGOTTEN);
        }
        if self.id(&mut reacted.author) {
            reacted.sent_as = send_id(reacted.seq);
        }
        if let Some(Reactors::User(user)) = &mut reacted.removed {
            self.id(user);
        }
    }

    fn members(&mut self, changed: &mut MembersChanged) {
        let MembersChanged {
            by,
            added,
            removed,
            roles,
            invite,
            restated,
            restriction,
            head_seq: _,
            member_count: _,
            authority: _,
            recovered_from: _,
        } = changed;
        self.id(by);
        self.list(added);
        self.list(roles);
        self.list(restated);
        removed.iter_mut().for_each(|user| _ = self.id(user));
        removed.sort();
        if let Some(invite) = invite {
            self.id(&mut invite.by);
        }
        if let Some(restriction) = restriction {
            self.restriction(restriction);
        }
    }

    /// A restriction of the user is lifted instead of removed, because their numbers have no gaps.
    pub(crate) fn restriction(&mut self, restriction: &mut Restriction) {
        let Restriction { user, kind, until_ms, by, number: _, since: _ } = restriction;
        self.id(by);
        if self.id(user) {
            (*kind, *until_ms) = (None, None);
        }
    }

    fn list<T>(&mut self, sorted: &mut [(UserId, T)]) {
        sorted.iter_mut().for_each(|(user, _)| _ = self.id(user));
        sorted.sort_by(|(a, _), (b, _)| a.cmp(b));
    }
}
