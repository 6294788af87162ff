//! Commands that edit, delete or react to existing messages.

use wire::client::http::EditMessage;

use super::{Controller, Outcome};
use crate::input::Input;

impl Controller {
    pub(super) fn amend(&mut self, input: Input) {
        match input {
            Input::Edit(body) => self.with_room(|controller, id| {
                let Some(seq) = controller.find_message("", true) else { return };
                if !controller.may_write_to(id) {
                    return;
                }
                let edit = EditMessage {
                    ciphertext: None,
                    require_current_epoch: false,
                    client_msg_id: controller.client.new_message_id().to_string(),
                    mentions: Some(controller.model.find_mentions(&body)),
                    body: Some(body),
                    meta: None,
                };
                controller.spawn_request(move |http| async move {
                    Outcome::Updated(http.edit(id, seq, &edit).await.map(drop))
                });
            }),
            Input::Delete(text) => self.with_room(|controller, id| {
                let Some(seq) = controller.find_message(&text, true) else { return };
                let client_msg_id = controller.client.new_message_id();
                controller.spawn_request(move |http| async move {
                    Outcome::Updated(http.delete(id, seq, &client_msg_id).await.map(drop))
                });
            }),
            Input::React { emoji, text, active } => self.with_room(|controller, id| {
                let Some(seq) = controller.find_message(&text, false) else { return };
                controller.spawn_request(move |http| async move {
                    Outcome::Updated(http.react(id, seq, &emoji, active).await.map(drop))
                });
            }),
            _ => {}
        }
    }

    /// Returns the seq of the last message that contains `text`, or reports an error if there is
    /// none.
    pub(super) fn find_message(&mut self, text: &str, own_only: bool) -> Option<u64> {
        let seq = self.model.room().and_then(|room| room.find_message(text, own_only));
        if seq.is_none() {
            self.fail("no matching message in the loaded history".into());
        }
        seq
    }
}
