//! Commands that reply to a message, inline or in a thread.

use wire::client::MessageContent;

use super::{Controller, Outcome, PAGE};
use crate::input::Input;

impl Controller {
    pub(super) fn reply(&mut self, input: Input) {
        match input {
            Input::Reply(body) => {
                let Some(seq) = self.last_incoming() else { return };
                self.send(MessageContent { reply_to: Some(seq), ..MessageContent::text(body) });
            }
            Input::ThreadReply(body) => {
                let Some(seq) = self.last_incoming() else { return };
                let thread = self.model.room().map(|room| room.thread_of(seq));
                self.send(MessageContent { thread, ..MessageContent::text(body) });
            }
            Input::Thread(text) => self.with_room(|controller, id| {
                let Some(seq) = controller.find_message(&text, false) else { return };
                let root = controller.model.room().map_or(seq, |room| room.thread_of(seq));
                controller.spawn_request(move |http| async move {
                    Outcome::Thread(http.thread(id, root, None, None, PAGE).await)
                });
            }),
            _ => {}
        }
    }

    /// Returns the seq of the last message from another user, or reports an error if there is none.
    fn last_incoming(&mut self) -> Option<u64> {
        let seq = self.model.room().and_then(|room| room.last_incoming());
        if seq.is_none() {
            self.fail("there is no message from another user to reply to".into());
        }
        seq
    }
}
