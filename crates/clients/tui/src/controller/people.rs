//! Commands for profiles, presence, blocking, reporting and member lists.

use wire::client::event::{MemberPayload, PresenceState};
use wire::client::request::PresenceChoice;

use super::{Controller, Outcome};
use crate::input::Input;
use crate::profile;

impl Controller {
    /// Runs a command for profiles, blocking, presence or the user's personal room settings.
    pub(super) fn people_command(&mut self, input: Input) {
        match input {
            Input::Name(name) => self.spawn_notice(|http| profile::set_name(http, name)),
            Input::Whois(user) => self.spawn_notice(|http| profile::whois(http, user)),
            Input::Find(prefix) => self.spawn_notice(|http| profile::find(http, prefix)),
            Input::Block { user, blocked } => {
                self.spawn_notice(|http| profile::block(http, user, blocked))
            }
            Input::Top(pinned) => self.with_room(|controller, id| {
                controller.spawn_notice(|http| profile::pin(http, id, pinned))
            }),
            Input::Mute(muted) => self.with_room(|controller, id| {
                controller.spawn_notice(|http| profile::mute(http, id, muted))
            }),
            Input::Presence(choice) => {
                self.client.set_presence(choice);
                self.model.bell.is_dnd = choice == PresenceChoice::Dnd;
                let label = match choice {
                    PresenceChoice::Online => "online",
                    PresenceChoice::Away => "away",
                    PresenceChoice::Dnd => "do not disturb",
                    PresenceChoice::Invisible => "offline",
                };
                self.model.show_status(format!("your status on this device is now: {label}"));
            }
            _ => {}
        }
    }

    pub(super) fn report(&mut self, reason: String, text: &str) {
        self.with_room(|controller, id| {
            let Some((seq, line)) = controller.model.room().and_then(|room| room.reportable(text))
            else {
                return controller
                    .fail("no matching message from another user in the loaded history".into());
            };
            controller.spawn_request(move |http| async move {
                let reported = http.report(id, seq, &reason, None).await;
                Outcome::Notice(reported.map(|_| format!("reported to the moderators: {line}")))
            });
        });
    }

    /// Watches the presence of the current room's members, and stops watching all other users.
    pub(super) fn watch_members(&mut self) {
        let members = self.model.watched_members();
        if members != self.watched {
            self.client.unwatch_presence(self.watched.difference(&members).cloned());
            self.client.watch_presence(members.difference(&self.watched).cloned());
            self.watched = members;
        }
    }

    pub(super) fn list_members(&mut self, members: &[MemberPayload]) {
        if let Some(room) =
            self.model.room().filter(|room| room.id.kind == wire::ConversationKind::Channel)
        {
            let info = format!("{} members; channels do not list their members", room.member_count);
            return self.model.show_status(info);
        }
        let state = |member: &MemberPayload| self.model.presence_of(&member.user_id);
        let names: Vec<_> = members.iter().map(|member| describe(member, state(member))).collect();
        self.model.show_status(control_api::text::sanitize(&format!(
            "{} members: {}",
            names.len(),
            names.join(", ")
        )));
    }
}

fn describe(member: &MemberPayload, presence: PresenceState) -> String {
    let role = match member.role {
        wire::change::Role::Member => None,
        wire::change::Role::Admin => Some("admin"),
        wire::change::Role::Owner => Some("owner"),
    };
    let presence = match presence {
        PresenceState::Online => Some("online"),
        PresenceState::Away => Some("away"),
        PresenceState::Dnd => Some("do not disturb"),
        PresenceState::Offline => None,
    };
    let tags: Vec<_> = role.into_iter().chain(presence).collect();
    if tags.is_empty() {
        member.user_id.clone()
    } else {
        format!("{} ({})", member.user_id, tags.join(", "))
    }
}
