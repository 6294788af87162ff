//! Commands that reply to a message, inline or in a thread.

use wire::client::MessageContent;

use super::{Controller, Outcome, PAGE};
use crate::input::Input;

impl Controller {
    pub(super) fn reply(&mut self, input: Input) {
        match input {
            Input::Reply(body) => {
                let Some(seq) = self.last_of_others() else { return };
                self.send(MessageContent { reply_to: Some(seq), ..MessageContent::text(body) });
            }
            Input::Answer(body) => {
                let Some(seq) = self.last_of_others() else { return };
                let thread = self.model.room().map(|room| room.thread_of(seq));
                self.send(MessageContent { thread, ..MessageContent::text(body) });
            }
            Input::Thread(text) => self.here(|controller, id| {
                let Some(seq) = controller.last_with(&text, false) else { return };
                let root = controller.model.room().map_or(seq, |room| room.thread_of(seq));
                controller.spawn_request(move |http| async move {
                    Outcome::Thread(http.thread(id, root, None, None, PAGE).await)
                });
            }),
            _ => {}
        }
    }

    /// Returns the seq of the last message from another user, or reports an error if there is none.
    fn last_of_others(&mut self) -> Option<u64> {
        let seq = self.model.room().and_then(|room| room.last_of_others());
        if seq.is_none() {
            self.failed("there is no message from another user to reply to".into());
        }
        seq
    }
}
