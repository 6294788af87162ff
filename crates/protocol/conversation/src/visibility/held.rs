//! Keeps an event that waits for delivery in step with the later changes of its conversation, so
//! that it shows no more than history does.

use std::ops::RangeInclusive;

use wire::change::{Change, Event, Message, Revised, Setting, UserEvent};
use wire::command::{Delivery, View};
use wire::{Epoch, UserId};

use super::{Sight, Viewer, erased_in, redacted, replacement, target_seq};
use crate::redact::anonymize::{remove_user, users_of_message};
use crate::redact::{envelope, tombstone};

/// The [subject](Outline::subject) of events that show a name, a topic, an avatar or a profile.
const DESCRIPTION: u64 = 0;

/// The part of an event from which it is built again once its content is retracted. Until then, it
/// has no copy of a message's content, unless the erasure of a mentioned user could alter it.
#[derive(Clone, Debug)]
pub struct Outline {
    pub change: Change,
    pub view: Option<Box<View>>,
    /// The last change that the outline reflects. A feed may repeat changes.
    as_of: (Epoch, u64),
}

/// Returns the [subjects](Outline::subject) whose content an event replaces or removes.
#[must_use]
pub fn retracted_by(event: &Event) -> Option<RangeInclusive<u64>> {
    match event {
        Event::Revised(revised) => Some(revised.message.seq..=revised.message.seq),
        Event::Expired(expired) => (expired.first_seq > 1).then(|| 1..=expired.first_seq - 1),
        Event::Closed(_) => Some(DESCRIPTION..=u64::MAX),
        Event::SettingsChanged(_) | Event::User(UserEvent::ProfileChanged(_)) => {
            Some(DESCRIPTION..=DESCRIPTION)
        }
        Event::Created(_)
        | Event::Message(_)
        | Event::MembersChanged(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Reacted(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::Scrubbed(_)
        | Event::Mls(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => None,
    }
}

/// Returns a change without the pins that a sight hides, or `None` if it hides none.
#[must_use]
pub fn without_hidden_pins(change: &Change, sight: Sight) -> Option<Change> {
    let Sight::Redacted { hidden_pins: count @ 1.. } = sight else { return None };
    let mut pins = if let Event::Pinned(pinned) = &change.event {
        pinned.pins.clone()
    } else if let Event::Revised(revised) = &change.event {
        revised.pins.clone()?
    } else {
        return None;
    };
    pins.sort_unstable();
    let first_seq = pins.get(usize::from(count)).copied().unwrap_or(u64::MAX);
    Some(Change { event: redacted(&Viewer { first_seq, ..Viewer::default() }, change), ..*change })
}

impl Outline {
    /// Returns `None` if the event has no content that could be retracted.
    #[must_use]
    pub fn of(Delivery { change, view, .. }: &Delivery) -> Option<Self> {
        let event = match &change.event {
            Event::Message(message) | Event::Revised(Revised { message, .. })
                if message.is_deleted() || !message.draft.mentions.is_empty() =>
            {
                change.event.clone()
            }
            Event::Message(message) => Event::Message(envelope(message)),
            Event::Revised(edit) => {
                Event::Revised(Revised { message: envelope(&edit.message), ..edit.clone() })
            }
            Event::Created(_)
            | Event::MembersChanged(_)
            | Event::Reacted(_)
            | Event::Pinned(_)
            | Event::SettingsChanged(_)
            | Event::User(UserEvent::ProfileChanged(_)) => change.event.clone(),
            Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => return None,
        };
        let as_of = (change.epoch, change.ver);
        Some(Self { change: Change { event, ..**change }, view: view.clone(), as_of })
    }

    /// Returns the seq of the message that the event concerns, or 0 if there is none.
    #[must_use]
    pub fn subject(&self) -> u64 {
        target_seq(&self.change.event).unwrap_or(DESCRIPTION)
    }

    /// Returns the change without the erased users that it names, or `None` if it names none.
    #[must_use]
    pub fn without_erased(&self, is_erased: impl Fn(&UserId) -> bool) -> Option<Change> {
        let event = &self.change.event;
        let mut named: Vec<&UserId> = if let Event::Reacted(reacted) = event {
            reacted.reactor().into_iter().chain([&reacted.by]).collect()
        } else if let Event::MembersChanged(changed) = event {
            let with_role = changed.added.iter().chain(&changed.roles).map(|(user, _)| user);
            with_role.chain(&changed.removed).chain([&changed.by]).collect()
        } else if let Event::SettingsChanged(changed) = event {
            vec![&changed.by]
        } else if let Event::Pinned(pinned) = event {
            vec![&pinned.by, &pinned.author]
        } else if let Event::Revised(revised) = event
            && revised.message.is_deleted()
        {
            users_of_message(&revised.message).collect()
        } else {
            let erased = &erased_in(&self.change, is_erased);
            return replacement(&Viewer { erased, ..Viewer::default() }, &self.change);
        };
        named.retain(|user| is_erased(user));
        if named.is_empty() {
            return None;
        }
        let mut change = self.change.clone();
        for user in named {
            remove_user(&mut change.event, change.ver, user);
        }
        Some(change)
    }

    /// Applies a change of the same conversation, and returns whether it has retracted anything.
    pub fn apply(&mut self, later: &Change) -> bool {
        let is_affected = retracted_by(&later.event).is_some_and(|it| it.contains(&self.subject()));
        if !is_affected || (later.epoch, later.ver) <= self.as_of {
            return false;
        }
        self.as_of = (later.epoch, later.ver);
        if let Event::Revised(revised) = &later.event {
            self.revise(revised)
        } else if let Event::SettingsChanged(changed) = &later.event {
            self.describe(&changed.settings)
        } else if let Event::User(_) = &later.event {
            self.change.event = later.event.clone();
            true
        } else {
            self.remove(later.ts_ms);
            true
        }
    }

    fn revise(&mut self, later: &Revised) -> bool {
        let sent = (later.sent_epoch, later.sent_ver);
        let revised_ms = |message: &Message| message.revision.as_ref().map(|it| it.ts_ms);
        let Change { event, epoch, ver, .. } = &mut self.change;
        if let Event::Message(message) = event {
            // After a fork the seq may belong to another message, and history can be ahead of the
            // feed.
            if sent != (*epoch, *ver) || revised_ms(message) > revised_ms(&later.message) {
                return false;
            }
            message.clone_from(&later.message);
        } else if let Event::Revised(edit) = event
            && sent == (edit.sent_epoch, edit.sent_ver)
        {
            edit.message.draft.clone_from(&later.message.draft);
        } else if matches!(event, Event::Reacted(_)) && later.message.is_deleted() {
            *event = Event::hidden();
        } else {
            return false;
        }
        true
    }

    fn describe(&mut self, settings: &[Setting]) -> bool {
        let mut is_changed = false;
        for new in settings.iter().filter(|new| new.is_content()) {
            let shown = if let Event::SettingsChanged(changed) = &mut self.change.event {
                &mut changed.settings
            } else if let Some(view) = &mut self.view {
                if let Setting::Name(name) = new {
                    view.name = Some(name.clone());
                    is_changed = true;
                }
                &mut view.settings
            } else {
                break;
            };
            if let Some(old) = shown.iter_mut().find(|old| old.kind() == new.kind()) {
                old.clone_from(new);
                is_changed = true;
            }
        }
        is_changed
    }

    /// Handles an expiry, or the erasure of the conversation.
    fn remove(&mut self, ts_ms: u64) {
        if let Event::Message(message) = &mut self.change.event {
            *message = tombstone(message, ts_ms);
        } else if let Some(view) = &mut self.view {
            view.name = None;
            view.settings.retain(|setting| !setting.is_content());
        } else {
            self.change.event = Event::hidden();
        }
    }
}
