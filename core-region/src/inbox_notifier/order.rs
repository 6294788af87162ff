//! Keeps the membership notes of one user and conversation in order.
//!
//! A user stream ignores a note that a later one has overtaken, and the user's sessions would then
//! miss that whole membership. Rate limiting and retries both reorder requests, so a note is sent
//! only when its predecessor has a response.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use conversation::log::LogFrame;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::ConversationId;

use super::Note;

/// The notes without a response. The notifier's semaphores bound their number.
#[derive(Default)]
pub(super) struct NoteOrder {
    /// By conversation and user stream.
    queues: HashMap<(ConversationId, ConversationId), Weak<Queue>>,
    /// The size of `queues` at which the finished ones are removed.
    prune_at: usize,
    /// The conversation of each note that has a predecessor, and a token for its completion.
    delayed: Vec<(ConversationId, CancellationToken)>,
}

#[derive(Default)]
struct Queue {
    notes: Mutex<VecDeque<Note>>,
    /// Held from sending a note until its response.
    sending: futures_util::lock::Mutex<()>,
}

/// A note that has its place in the order.
pub(super) struct QueuedNote {
    queue: Arc<Queue>,
    _completion: Option<DropGuard>,
}

impl NoteOrder {
    pub(super) fn push(&mut self, conversation: ConversationId, note: Note) -> QueuedNote {
        if self.queues.len() >= self.prune_at {
            self.queues.retain(|_, queue| queue.strong_count() > 0);
            self.prune_at = 2 * self.queues.len();
        }
        let slot = self.queues.entry((conversation, note.0)).or_default();
        let earlier = slot.upgrade();
        let completion = earlier.is_some().then(CancellationToken::new);
        self.delayed.extend(completion.clone().map(|token| (conversation, token)));
        let queue = earlier.unwrap_or_default();
        *slot = Arc::downgrade(&queue);
        queue.notes.lock().push_back(note);
        QueuedNote { queue, _completion: completion.map(CancellationToken::drop_guard) }
    }

    /// Resolves when no note of this frame's conversations is held back by a predecessor. Call it
    /// for every frame, because it also forgets the completed notes.
    pub(super) fn wait_for_delayed(
        &mut self,
        frame: &LogFrame,
    ) -> impl Future<Output: Send> + Send + use<> {
        self.delayed.retain(|(_, token)| !token.is_cancelled());
        let is_in_frame =
            |id: &ConversationId| frame.changes.iter().any(|change| change.conversation == *id);
        let delayed = self.delayed.iter().filter(|(id, _)| is_in_frame(id));
        join_all(delayed.map(|(_, token)| token.clone().cancelled_owned()))
    }
}

impl QueuedNote {
    /// Sends the note after its predecessors, which then no longer wait for the rate limiter.
    pub(super) async fn send<F: Future<Output = ()>>(self, request: impl Fn(Note) -> F) {
        let _sending = self.queue.sending.lock().await;
        let notes = std::mem::take(&mut *self.queue.notes.lock());
        for note in notes {
            request(note).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use wire::change::StreamPosition;
    use wire::command::{Actor, MeshCommand};
    use wire::{TenantId, UserId};

    use super::*;

    #[test]
    fn a_note_takes_its_predecessor_along_and_waits_for_the_response() {
        let conversation: ConversationId =
            "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let note = |at_ver| {
            let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap());
            let left =
                MeshCommand::NoteLeft { conversation, at_ver, since: StreamPosition::default() };
            (conversation, Actor { tenant, user, device: None }, left)
        };
        let (sent, responded) = (Mutex::new(Vec::new()), CancellationToken::new());
        let request = |note: Note| {
            sent.lock().push(note);
            responded.clone().cancelled_owned()
        };
        let mut order = NoteOrder::default();
        let paced = order.push(conversation, note(1));
        let mut later = Box::pin(order.push(conversation, note(2)).send(request));
        assert!((&mut later).now_or_never().is_none());
        assert_eq!(*sent.lock(), [note(1)]);
        responded.cancel();
        later.now_or_never().unwrap();
        paced.send(request).now_or_never().unwrap();
        assert_eq!(*sent.lock(), [note(1), note(2)]);
    }
}
