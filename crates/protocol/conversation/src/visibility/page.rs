//! Applies the visibility rule to pages of messages and changes.

use wire::UserId;
use wire::change::Change;
use wire::command::{Answer, Query};

use super::{Viewer, replacement};

/// Limits the response to one query to what its reader may see.
#[derive(Debug)]
pub struct PageFilter {
    reader: Option<UserId>,
    first_seq: u64,
    is_forward: bool,
}

impl PageFilter {
    /// Also moves the start of a forward page past the hidden messages. The other arguments are
    /// those of a [`Viewer`].
    #[must_use]
    pub fn new(query: &mut Query, reader: Option<UserId>, first_seq: u64) -> Self {
        let mut is_forward = false;
        if let Query::History { after: Some(after), .. }
        | Query::Thread { after: Some(after), .. } = query
        {
            *after = first_seq.saturating_sub(1).max(*after);
            is_forward = true;
        }
        Self { reader, first_seq, is_forward }
    }

    #[must_use]
    pub fn filter(self, mut answer: Answer) -> Answer {
        let Self { reader, first_seq, is_forward } = self;
        let viewer = Viewer { user: reader.as_ref(), first_seq, ..Viewer::default() };
        if let Answer::History { messages, notes, has_more, .. } = &mut answer {
            let seq = |change: &Change| change.event.message().map_or(0, |message| message.seq);
            if !is_forward && messages.first().is_some_and(|oldest| seq(oldest) <= first_seq) {
                *has_more = false;
            }
            for change in messages.iter_mut() {
                if let Some(replacement) = replacement(&viewer, change) {
                    notes.retain(|notes| notes.seq != seq(change));
                    *change = replacement.into();
                }
            }
            messages.retain(|change| !change.event.is_hidden());
            notes.retain(|notes| !notes.is_empty());
        } else if let Answer::Changes { changes, .. } = &mut answer {
            for delivery in changes {
                // The view has the current pins, even with the start of an earlier membership.
                if let Some(view) = &mut delivery.view {
                    view.pins.retain(|seq| *seq >= first_seq);
                }
                if let Some(replacement) = replacement(&viewer, &delivery.change) {
                    delivery.change = replacement.into();
                }
            }
        }
        answer
    }
}
