//! Preserves the order of a session's sends to one conversation while attachments are resolved or
//! the send check runs.
//!
//! A queue is created by a send that must wait, and removed when it is empty and no retry is
//! expected. The session's limit on pending requests bounds the queues.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use wire::command::{Answer, Refusal, UserCommand};
use wire::trace::TraceContext;
use wire::{ClientMsgId, ConversationId};

use crate::send_metrics::SendAttempt;

pub(crate) struct QueuedCommand {
    pub(crate) command: UserCommand,
    /// Turns a send into [`UserCommand::SendAfter`] once it has passed the edge's checks.
    pub(crate) predecessor: Option<ClientMsgId>,
    /// The span of the client's request.
    pub(crate) parent: Option<TraceContext>,
    pub(crate) attempt: Option<Arc<SendAttempt>>,
    pub(crate) reply: Box<dyn FnOnce(Result<Answer, Refusal>) + Send>,
}

impl QueuedCommand {
    /// Returns the ID that a retry repeats.
    pub(crate) fn id(&self) -> Option<&ClientMsgId> {
        if let UserCommand::Amend { client_msg_id, .. } = &self.command {
            return Some(client_msg_id);
        }
        let UserCommand::Send(draft) = &self.command else { return None };
        Some(&draft.client_msg_id)
    }
}

#[derive(Default)]
pub(crate) struct SendQueues(Mutex<BTreeMap<ConversationId, Queue>>);

struct Queue {
    commands: VecDeque<QueuedCommand>,
    pushed: Arc<Notify>,
}

impl SendQueues {
    /// Queues a command, or returns it if it need not wait. Calls `drain` when it creates a queue,
    /// with the signal for further commands.
    pub(crate) fn push(
        &self,
        conversation: ConversationId,
        queued: QueuedCommand,
        must_wait: bool,
        drain: impl FnOnce(Arc<Notify>),
    ) -> Option<QueuedCommand> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get_mut(&conversation) {
            queue.commands.push_back(queued);
            queue.pushed.notify_one();
            return None;
        }
        if !must_wait {
            return Some(queued);
        }
        let pushed = Arc::new(Notify::new());
        queues.insert(conversation, Queue { commands: [queued].into(), pushed: pushed.clone() });
        drop(queues);
        drain(pushed);
        None
    }

    pub(crate) fn contains(&self, conversation: &ConversationId, id: &ClientMsgId) -> bool {
        let queues = self.0.lock();
        queues.get(conversation).is_some_and(|it| it.commands.iter().any(|it| it.id() == Some(id)))
    }

    /// Takes the next command. Unless `keeps_queue`, returning `None` removes the queue, so every
    /// earlier command must have been submitted.
    pub(crate) fn pop(
        &self,
        conversation: &ConversationId,
        keeps_queue: bool,
    ) -> Option<QueuedCommand> {
        let mut queues = self.0.lock();
        let next = queues.get_mut(conversation)?.commands.pop_front();
        if next.is_none() && !keeps_queue {
            queues.remove(conversation);
        }
        next
    }
}
