//! The visible part of one event.

use super::facts::{Expected, NONE};
use super::state::{APP, ERASED, Event, Kind, Message, Role, Room, Setting, State, User};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Medium {
    Session,
    /// `changes` and `sync`.
    Replay,
    Webhook,
    /// The subscription of a tenant admin to all conversations.
    TenantWebhook,
}

pub(super) struct Viewer<'a> {
    pub(super) state: &'a State,
    pub(super) user: User,
    /// The index of the conversation.
    pub(super) index: usize,
    pub(super) medium: Medium,
}

pub(super) fn message_fact(state: &State, seq: usize, message: &Message) -> String {
    let text = message.text.as_deref().unwrap_or(NONE);
    let files = usize::from(message.has_file && message.text.is_some());
    format!("message {seq} from {}: {text}, {files} files", state.name(message.sender))
}

pub(super) fn setting_fact(setting: Setting, is_on: bool) -> String {
    format!("{} is {}", setting.key(), setting.value(is_on))
}

impl Viewer<'_> {
    /// Adds the facts of an event, which always has the current content of its message.
    pub(super) fn see(&self, event: &Event, expected: &mut Expected) {
        let mut facts = Expected::default();
        self.describe(event, &mut facts);
        expected.extend_with_prefix(&format!("#{} ", self.index), &facts);
    }

    fn room(&self) -> &Room {
        &self.state.rooms[self.index]
    }

    fn sees_message(&self, seq: usize) -> bool {
        self.medium == Medium::TenantWebhook || self.room().shows(self.user, seq)
    }

    /// Webhooks have no events that are addressed to one user.
    fn is_addressed(&self, user: User) -> bool {
        user == self.user && matches!(self.medium, Medium::Session | Medium::Replay)
    }

    fn describe(&self, event: &Event, facts: &mut Expected) {
        let room = self.room();
        match *event {
            Event::Sent(seq)
            | Event::Edited(seq)
            | Event::Deleted { seq, .. }
            | Event::Reacted { seq, .. }
            | Event::Pinned { seq, .. }
                if !self.sees_message(seq) => {}
            Event::Sent(seq) => facts.require(message_fact(self.state, seq, &room.messages[&seq])),
            Event::Edited(seq) => {
                let text = room.messages[&seq].text.as_deref().unwrap_or(NONE);
                facts.require(format!("edited {seq}: {text}"));
            }
            Event::Deleted { seq, ref pins } => {
                facts.require(format!("deleted {seq}"));
                self.pins(pins).into_iter().for_each(|fact| facts.require(fact));
            }
            Event::Pinned { ref pins, .. } => {
                self.pins(pins).into_iter().for_each(|fact| facts.require(fact))
            }
            Event::Reacted { seq, user, is_active } => self.reaction(seq, user, is_active, facts),
            Event::Configured(setting, is_on) => facts.require(setting_fact(setting, is_on)),
            Event::Created if room.founders.iter().any(|&it| self.is_addressed(it)) => {
                self.joined(facts)
            }
            Event::Added(user) if self.is_addressed(user) => self.joined(facts),
            Event::Removed { user, .. } if self.is_addressed(user) => facts.require("left".into()),
            Event::Erased { .. } if self.is_addressed(self.user) => facts.require("left".into()),
            // The erasure removes the members before it is `hidden`.
            Event::Erased { ref members } if room.kind == Kind::Group => {
                members.iter().for_each(|user| facts.allow(format!("removed {user}")));
            }
            Event::Created | Event::Erased { .. } => {}
            Event::Added(user) => {
                self.membership(user, format!("added {}", self.state.name(user)), facts)
            }
            Event::Removed { user, heir } => {
                self.membership(user, format!("removed {}", self.state.name(user)), facts);
                if let Some(heir) = heir {
                    self.describe(&Event::RoleChanged(heir, Role::Owner), facts);
                }
            }
            Event::RoleChanged(user, role) if self.may_share_key(user) => {
                facts.allow(format!("{ERASED} is {}", role.name()));
            }
            Event::RoleChanged(user, role) => {
                self.membership(
                    user,
                    format!("{} is {}", self.state.name(user), role.name()),
                    facts,
                );
            }
        }
    }

    /// A change lists its roles by user ID, so one that names two erased users shows only one.
    fn may_share_key(&self, user: User) -> bool {
        let is_erased = |user| self.state.name(user) == ERASED;
        self.room().log.windows(2).any(|pair| match *pair {
            [Event::RoleChanged(a, _), Event::RoleChanged(b, _)] => {
                a != b && is_erased(a) && is_erased(b) && [a, b].contains(&user)
            }
            _ => false,
        })
    }

    fn pins(&self, pins: &[usize]) -> Vec<String> {
        let visible = pins.iter().filter(|seq| self.sees_message(**seq));
        visible.map(|seq| format!("{seq} is pinned")).collect()
    }

    fn joined(&self, facts: &mut Expected) {
        facts.require("joined".into());
        self.pins(&self.room().pins).into_iter().for_each(|fact| facts.allow(fact));
    }

    /// The members of a channel cannot list each other.
    fn membership(&self, user: User, fact: String, facts: &mut Expected) {
        if self.room().kind != Kind::Channel || self.is_addressed(user) {
            facts.require(fact);
        } else if user == self.user {
            facts.allow(fact);
        }
    }

    fn reaction(&self, seq: usize, user: User, is_active: bool, facts: &mut Expected) {
        let is_named = self.room().kind != Kind::Channel
            || self.user == APP
            || user == self.user
            || self.medium == Medium::TenantWebhook;
        let name = if is_named { self.state.name(user) } else { NONE };
        let fact = format!("reaction to {seq} by {name}: {is_active}");
        let is_deleted = self.room().is_deleted(seq);
        // An erasure withdraws reactions and deletes messages in any order, and may then drop the
        // user's reactions from the log.
        if self.state.name(user) == ERASED && (is_deleted || self.medium != Medium::Session) {
            facts.allow(fact);
        } else if !is_deleted {
            facts.require(fact);
        }
    }
}
