//! Preserves the order of a session's sends to one conversation while attachments are resolved or
//! the send check runs.
//!
//! A queue is created by a send that must wait, and removed when it is empty. The session's limit
//! on pending requests bounds the queues.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use wire::ConversationId;
use wire::command::{Answer, Refusal, UserCommand};
use wire::trace::TraceContext;

use crate::send_metrics::SendAttempt;

pub(crate) struct QueuedCommand {
    pub(crate) command: UserCommand,
    /// The span of the client's request.
    pub(crate) parent: Option<TraceContext>,
    pub(crate) attempt: Option<Arc<SendAttempt>>,
    pub(crate) reply: Box<dyn FnOnce(Result<Answer, Refusal>) + Send>,
}

#[derive(Default)]
pub(crate) struct SendQueues(Mutex<BTreeMap<ConversationId, VecDeque<QueuedCommand>>>);

impl SendQueues {
    /// Queues a command, or returns it if it need not wait. Calls `drain` when it creates a queue.
    pub(crate) fn push(
        &self,
        conversation: ConversationId,
        queued: QueuedCommand,
        must_wait: bool,
        drain: impl FnOnce(),
    ) -> Option<QueuedCommand> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get_mut(&conversation) {
            queue.push_back(queued);
            return None;
        }
        if !must_wait {
            return Some(queued);
        }
        queues.insert(conversation, [queued].into());
        drop(queues);
        drain();
        None
    }

    /// Takes the next command. Returning `None` removes the queue, so submit each command before
    /// the next call.
    pub(crate) fn pop(&self, conversation: &ConversationId) -> Option<QueuedCommand> {
        let mut queues = self.0.lock();
        let next = queues.get_mut(conversation)?.pop_front();
        if next.is_none() {
            queues.remove(conversation);
        }
        next
    }
}
