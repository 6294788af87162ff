//! Commands that edit, delete or react to existing messages.

use wire::client::http::EditMessage;

use super::{Controller, Outcome};
use crate::input::Input;

impl Controller {
    pub(super) fn amend(&mut self, input: Input) {
        match input {
            Input::Edit(body) => self.here(|controller, id| {
                let Some(seq) = controller.last_with("", true) else { return };
                let edit = EditMessage {
                    client_msg_id: controller.client.new_message_id().to_string(),
                    mentions: controller.model.mentioned(&body),
                    body,
                    meta: None,
                };
                controller.spawn_request(move |http| async move {
                    Outcome::Set(http.edit(id, seq, &edit).await.map(drop))
                });
            }),
            Input::Delete(text) => self.here(|controller, id| {
                let Some(seq) = controller.last_with(&text, true) else { return };
                let name = controller.client.new_message_id();
                controller.spawn_request(move |http| async move {
                    Outcome::Set(http.delete(id, seq, &name).await.map(drop))
                });
            }),
            Input::React { emoji, text, active } => self.here(|controller, id| {
                let Some(seq) = controller.last_with(&text, false) else { return };
                controller.spawn_request(move |http| async move {
                    Outcome::Set(http.react(id, seq, &emoji, active).await.map(drop))
                });
            }),
            _ => {}
        }
    }

    /// Returns the seq of the last message that contains `text`, or reports an error if there is
    /// none.
    pub(super) fn last_with(&mut self, text: &str, mine: bool) -> Option<u64> {
        let seq = self.model.room().and_then(|room| room.last_with(text, mine));
        if seq.is_none() {
            self.failed("no matching message in the loaded history".into());
        }
        seq
    }
}
