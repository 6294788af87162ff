//! Commands for end-to-end encrypted rooms.

use client::Event;
use client::e2ee::{ARCHIVE_NAME, Device, DeviceError};
use wire::ConversationId;

use super::{Controller, Outcome, PAGE};
use crate::encrypted;
use crate::input::KeyCommand;

const NO_KEYS: &str = "this needs the device's keys; run hearth chat with --encrypted";

impl Controller {
    /// Returns the device if the room is encrypted and the client has keys.
    pub(super) fn device_for(&self, id: ConversationId) -> Option<Device> {
        self.client.device().filter(|_| id.is_encrypted()).cloned()
    }

    /// Reports an error if the room is encrypted and the client has no keys.
    pub(super) fn may_write_to(&mut self, id: ConversationId) -> bool {
        let lacks_keys = id.is_encrypted() && self.client.device().is_none();
        if lacks_keys {
            self.fail("not sent: the conversation is encrypted; use --encrypted".into());
        }
        !lacks_keys
    }

    fn spawn_lines<F>(&mut self, lines: F)
    where
        F: Future<Output = Result<Vec<String>, DeviceError>> + Send + 'static,
    {
        let lines = Box::pin(lines);
        self.spawn_boxed(Box::pin(async move { Outcome::Lines(lines.await) }));
    }

    /// Joins the group of an encrypted room that the user has opened.
    pub(super) fn enter_encrypted(&mut self, id: ConversationId) {
        if let Some(device) = self.device_for(id) {
            self.spawn_lines(encrypted::enter(device, id));
        }
    }

    /// See [`encrypted::await_recipients`].
    pub(in super::super) async fn await_recipients(&self) -> Result<(), DeviceError> {
        let Some(id) = self.model.room().map(|room| room.id) else { return Ok(()) };
        let Some(device) = self.device_for(id) else { return Ok(()) };
        Box::pin(encrypted::await_recipients(&device, id)).await
    }

    pub(super) fn key_command(&mut self, command: KeyCommand) {
        let Some(device) = self.client.device().cloned() else { return self.fail(NO_KEYS.into()) };
        match command {
            KeyCommand::Devices => {
                self.with_room(|controller, id| {
                    controller.spawn_lines(encrypted::devices(device, id))
                });
            }
            KeyCommand::Verify { user, number } => self.with_room(|controller, id| {
                controller.spawn_lines(encrypted::verify(device, id, user, number));
            }),
            KeyCommand::Transfer => self.spawn_lines(async move {
                let count = device.transfer_history().await?;
                Ok(vec![format!("sent {} to your other devices", messages(count))])
            }),
            KeyCommand::Backup => self.spawn_lines(async move {
                let code = device.back_up().await?;
                Ok(vec![format!("write down this recovery code; it is not shown again: {code}")])
            }),
            KeyCommand::Restore(code) => {
                let restored =
                    Box::pin(async move { Outcome::Imported(device.restore(&code).await) });
                self.spawn_boxed(restored);
            }
        }
    }

    pub(super) fn on_imported(&mut self, count: usize) {
        self.model.show_status(format!("imported {} of your encrypted history", messages(count)));
        let opened = self.model.rooms.iter().filter(|room| room.opened && room.id.is_encrypted());
        for id in opened.map(|room| room.id).collect::<Vec<_>>() {
            self.spawn_request(move |http| async move {
                Outcome::Newest(id, http.history(id, None, None, PAGE).await)
            });
        }
    }

    /// Records whether a conversation is a group for archives, which is not shown.
    pub(super) fn hides(&mut self, id: ConversationId, name: Option<&str>) -> bool {
        self.hidden.extend((id.is_encrypted() && name == Some(ARCHIVE_NAME)).then_some(id));
        self.hidden.contains(&id)
    }

    /// Handles the events that concern encryption. Returns any other event.
    pub(super) fn on_encryption_event(&mut self, event: Event) -> Option<Event> {
        match event {
            Event::DevicesChanged { user, .. } => {
                self.model.show_status(encrypted::change_warning(&user));
            }
            Event::Lost { .. } => {
                self.model
                    .show_status("✗ one of your recent messages was lost with its region".into());
            }
            Event::Imported { messages } => self.on_imported(messages),
            Event::Message { conversation, .. } if self.hidden.contains(&conversation) => {}
            Event::Joined(ref it) if self.hides(it.conversation_id, it.name.as_deref()) => {}
            event => return Some(event),
        }
        None
    }
}

fn messages(count: usize) -> String {
    control_api::out::pluralize(count, "message")
}
