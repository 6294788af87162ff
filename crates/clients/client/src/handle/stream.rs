//! The application's end of the event queue. It decrypts events as they are read.

use std::sync::Arc;

use futures_util::FutureExt as _;
use tokio::task::{JoinError, JoinHandle};
use wire::ConversationId;

use super::Shared;
use crate::Position;
use crate::e2ee::Device;
use crate::events::{Event, Queue};

/// A client's event stream, for a single reader. After it is dropped, the client discards all
/// events.
#[derive(Debug)]
pub struct Events {
    queue: Arc<Queue>,
    device: Option<Device>,
    decrypting: Option<Decrypting>,
    /// Keeps the client running while the stream exists.
    _shared: Arc<Shared>,
}

/// An event that has left the queue but has not been returned yet.
#[derive(Debug)]
struct Decrypting {
    /// A task, so that it releases its locks even if the application stops reading.
    task: JoinHandle<Option<Event>>,
    /// The conversation and the `seq`, if the event is a message.
    message: Option<(ConversationId, u64)>,
}

impl Events {
    pub(super) fn new(queue: Arc<Queue>, device: Option<Device>, shared: Arc<Shared>) -> Self {
        Self { queue, device, decrypting: None, _shared: shared }
    }

    /// Waits for the next event. Returns `None` once the client has stopped and all events have
    /// been read. Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.try_next() {
                return Some(event);
            }
            if let Some(decrypting) = &mut self.decrypting {
                let decrypted = (&mut decrypting.task).await;
                match self.finish(decrypted) {
                    Some(event) => return Some(event),
                    None => continue,
                }
            }
            if self.queue.has_ended() {
                return None;
            }
            self.queue.wait_until_readable().await;
        }
    }

    /// Returns the position after the events that have been read. To handle every message at least
    /// once across restarts, store it after handling a message and after [`Event::Listed`].
    /// The next client also delivers the edits, deletions and reactions after it.
    #[must_use]
    pub fn position(&self) -> Position {
        let mut position = self.queue.checkpoint();
        if let Some((conversation, seq)) = self.decrypting.as_ref().and_then(|it| it.message) {
            position.limit(conversation, seq.saturating_sub(1));
        }
        position
    }

    /// Returns the next event if one is available, without waiting.
    pub fn try_next(&mut self) -> Option<Event> {
        loop {
            if let Some(decrypting) = &mut self.decrypting {
                let decrypted = (&mut decrypting.task).now_or_never()?;
                if let Some(event) = self.finish(decrypted) {
                    return Some(event);
                }
            }
            let event = self.queue.pop()?;
            let Some(device) = self.device.as_ref().filter(|it| it.observe(&event)) else {
                if matches!(event, Event::Handshake { .. }) {
                    continue;
                }
                return Some(event);
            };
            let message = match &event {
                Event::Message { conversation, message } => Some((*conversation, message.seq)),
                _ => None,
            };
            self.decrypting = Some(Decrypting { task: device.decrypt_event(event), message });
        }
    }

    fn finish(&mut self, decrypted: Result<Option<Event>, JoinError>) -> Option<Event> {
        self.decrypting = None;
        // The task is cancelled only when the runtime shuts down.
        decrypted.unwrap_or_else(|error| {
            error.try_into_panic().map_or(None, |panic| std::panic::resume_unwind(panic))
        })
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.queue.close_reader();
    }
}
