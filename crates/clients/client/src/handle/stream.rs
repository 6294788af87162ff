//! The application's end of the event queue.

use std::sync::Arc;

use super::Shared;
use crate::Position;
use crate::events::{Event, Queue};
use crate::http::{conceal, conceal_message};

/// A client's event stream, for a single reader. After it is dropped, the client discards all
/// events.
#[derive(Debug)]
pub struct Events {
    queue: Arc<Queue>,
    has_keys: bool,
    /// Keeps the client running while the stream exists.
    _shared: Arc<Shared>,
}

impl Events {
    pub(super) fn new(queue: Arc<Queue>, has_keys: bool, shared: Arc<Shared>) -> Self {
        Self { queue, has_keys, _shared: shared }
    }

    /// Waits for the next event. Returns `None` once the client has stopped and all events have
    /// been read. Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.try_next() {
                return Some(event);
            }
            if self.queue.has_ended() {
                return self.try_next();
            }
            self.queue.wait_until_readable().await;
        }
    }

    /// Returns the position after the events that have been read. To handle every message at least
    /// once across restarts, store it after handling a message and after [`Event::Listed`].
    /// The next client also delivers the edits, deletions and reactions after it.
    #[must_use]
    pub fn position(&self) -> Position {
        self.queue.checkpoint()
    }

    /// Returns the next event if one is available, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        loop {
            let mut event = self.queue.pop()?;
            if matches!(event, Event::Handshake { .. }) {
                continue;
            }
            if !self.has_keys && event.encrypted_conversation().is_some() {
                if let Event::Message { message, .. } = &mut event {
                    conceal_message(message);
                } else if let Event::Edited { edit, .. } = &mut event {
                    edit.body_kind = conceal(&mut edit.content);
                } else if matches!(event, Event::Receipt { .. }) {
                    // Only a device knows the messages to which it applies.
                    continue;
                }
            }
            return Some(event);
        }
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.queue.close_reader();
    }
}
