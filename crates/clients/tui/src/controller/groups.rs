//! Commands for group settings, pins, invites, joining and leaving.

use client::HttpError;
use control_api::text::sanitize;
use wire::ConversationKind;
use wire::client::http::{ChangeSettings, CreateInvite, InviteResponse};

use super::{Controller, Outcome};
use crate::input::Input;

impl Controller {
    /// Runs a command for group settings, pins, invites, joining or leaving.
    pub(super) fn group_command(&mut self, input: Input) {
        match input {
            Input::Rename(name) => {
                self.change_settings(ChangeSettings {
                    name: Some(name),
                    ..ChangeSettings::default()
                });
            }
            Input::Topic(topic) if topic.is_empty() => {
                let topic = self.model.room().and_then(|room| room.topic.clone());
                self.model.show_status(topic.unwrap_or_else(|| "no topic is set".into()));
            }
            Input::Topic(topic) => {
                self.change_settings(ChangeSettings {
                    topic: Some(topic),
                    ..ChangeSettings::default()
                });
            }
            Input::Leave => self.with_room(|controller, id| {
                if id.kind == ConversationKind::Direct {
                    let reason = "you cannot leave a direct conversation; use /block USER or /mute";
                    return controller.fail(reason.into());
                }
                controller
                    .spawn_request(move |http| async move { Outcome::Left(http.leave(id).await) });
            }),
            Input::Pin(pinned, text) => self.with_room(|controller, id| {
                let Some(seq) = controller.find_message(&text, false) else { return };
                controller.spawn_request(move |http| async move {
                    Outcome::Updated(http.pin(id, seq, pinned).await.map(drop))
                });
            }),
            Input::Pins => {
                let pinned = self.model.room().map(|room| room.pinned()).unwrap_or_default();
                if pinned.is_empty() {
                    self.model.show_status("no pinned messages".into());
                }
                pinned.into_iter().for_each(|line| self.model.show_status(line));
            }
            Input::Invite(max_uses) => self.with_room(|controller, id| {
                let invite = CreateInvite { max_uses, ..CreateInvite::default() };
                controller.spawn_request(move |http| async move {
                    Outcome::Invited(http.invite(id, &invite).await)
                });
            }),
            Input::Join(link) => {
                let code = link.rsplit('/').next().unwrap_or_default().to_owned();
                self.spawn_open(move |http| async move { http.join(&code).await });
            }
            _ => {}
        }
    }

    fn change_settings(&mut self, change: ChangeSettings) {
        self.with_room(|controller, id| {
            controller.spawn_request(move |http| async move {
                Outcome::Updated(http.change_settings(id, &change).await.map(drop))
            });
        });
    }

    pub(super) fn on_invite(&mut self, outcome: Result<InviteResponse, HttpError>) {
        match outcome {
            Ok(invite) => {
                self.model.show_status(sanitize(&format!(
                    "invite created; others can join with /join {}",
                    invite.code
                )));
            }
            Err(error) => self.fail(format!("failed to create an invite: {error}")),
        }
    }
}
