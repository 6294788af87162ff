//! What the user changes of messages that are there.

use wire::client::http::EditMessage;

use super::{Outcome, Talk};
use crate::input::Input;

impl Talk {
    pub(super) fn amend(&mut self, input: Input) {
        match input {
            Input::Edit(body) => self.here(|talk, id| {
                let Some(seq) = talk.last_with("", true) else { return };
                let edit = EditMessage {
                    client_msg_id: talk.client.new_message_id().to_string(),
                    mentions: talk.model.mentioned(&body),
                    body,
                    meta: None,
                };
                talk.ask(move |http| async move {
                    Outcome::Set(http.edit(id, seq, &edit).await.map(drop))
                });
            }),
            Input::Delete(text) => self.here(|talk, id| {
                let Some(seq) = talk.last_with(&text, true) else { return };
                let name = talk.client.new_message_id();
                talk.ask(move |http| async move {
                    Outcome::Set(http.delete(id, seq, &name).await.map(drop))
                });
            }),
            Input::React { emoji, text, active } => self.here(|talk, id| {
                let Some(seq) = talk.last_with(&text, false) else { return };
                talk.ask(move |http| async move {
                    Outcome::Set(http.react(id, seq, &emoji, active).await.map(drop))
                });
            }),
            _ => {}
        }
    }

    /// The message that is meant; says so when there is none.
    pub(super) fn last_with(&mut self, text: &str, mine: bool) -> Option<u64> {
        let seq = self.model.room().and_then(|room| room.last_with(text, mine));
        if seq.is_none() {
            self.failed("no such message is shown here".into());
        }
        seq
    }
}
