//! Commands for group settings, pins, invites, joining and leaving.

use cli_io::text::sanitize;
use client::HttpError;
use wire::ConversationKind;
use wire::client::http::{ChangeSettings, CreateInvite, InviteResponse};

use super::{Controller, Outcome};
use crate::input::Input;

impl Controller {
    /// Runs a command for group settings, pins, invites, joining or leaving.
    pub(super) fn group_command(&mut self, input: Input) {
        match input {
            Input::Rename(name) => {
                self.set(ChangeSettings { name: Some(name), ..ChangeSettings::default() });
            }
            Input::Topic(topic) if topic.is_empty() => {
                let topic = self.model.room().and_then(|room| room.topic.clone());
                self.model.aside(topic.unwrap_or_else(|| "no topic is set".into()));
            }
            Input::Topic(topic) => {
                self.set(ChangeSettings { topic: Some(topic), ..ChangeSettings::default() });
            }
            Input::Leave => self.here(|controller, id| {
                if id.kind == ConversationKind::Direct {
                    let why = "you cannot leave a direct conversation; use /block USER or /mute";
                    return controller.failed(why.into());
                }
                controller
                    .spawn_request(move |http| async move { Outcome::Left(http.leave(id).await) });
            }),
            Input::Pin(pinned, text) => self.here(|controller, id| {
                let Some(seq) = controller.last_with(&text, false) else { return };
                controller.spawn_request(move |http| async move {
                    Outcome::Set(http.pin(id, seq, pinned).await.map(drop))
                });
            }),
            Input::Pins => {
                let pinned = self.model.room().map(|room| room.pinned()).unwrap_or_default();
                if pinned.is_empty() {
                    self.model.aside("no pinned messages".into());
                }
                pinned.into_iter().for_each(|line| self.model.aside(line));
            }
            Input::Invite(max_uses) => self.here(|controller, id| {
                let invite = CreateInvite { max_uses, ..CreateInvite::default() };
                controller.spawn_request(move |http| async move {
                    Outcome::Invited(http.invite(id, &invite).await)
                });
            }),
            Input::Join(link) => {
                let code = link.rsplit('/').next().unwrap_or_default().to_owned();
                self.open(move |http| async move { http.join(&code).await });
            }
            _ => {}
        }
    }

    fn set(&mut self, change: ChangeSettings) {
        self.here(|controller, id| {
            controller.spawn_request(move |http| async move {
                Outcome::Set(http.change_settings(id, &change).await.map(drop))
            });
        });
    }

    pub(super) fn invited(&mut self, outcome: Result<InviteResponse, HttpError>) {
        match outcome {
            Ok(invite) => {
                self.model.aside(sanitize(&format!(
                    "invite created; others can join with /join {}",
                    invite.code
                )));
            }
            Err(error) => self.failed(format!("failed to create an invite: {error}")),
        }
    }
}
