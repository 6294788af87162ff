//! Adapts a session to the delivery rules, and reports the progress of its initial attach.

use std::convert::Infallible;
use std::sync::Arc;

use conversation::delivery::cursor::ChangeAt;
use conversation::delivery::{Outboxes, Pushed, Subscriber, SubscriberId};
use tokio::sync::mpsc;
use wire::{ConversationId, UserId};

use super::effects::Effects;
use super::encoder::EncodedEvent;
use crate::client::Session;

/// A step in attaching a new session to its conversations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachProgress {
    /// The user has been a member of this conversation since `at_ver`.
    Member { conversation: ConversationId, at_ver: u64 },
    /// The owner has confirmed the membership and reported the conversation's head.
    Head { conversation: ConversationId, head: ChangeAt },
    /// All conversations have been listed, as of version `ver` of the user's own stream.
    Complete { stream: ConversationId, ver: u64 },
}

/// Each operation that a new session waits for holds a clone, and drops it when the owner has
/// responded.
#[derive(Clone)]
pub(crate) struct AttachGuard {
    _sender: mpsc::Sender<Infallible>,
    on_progress: ProgressCallback,
}

/// Receives attach progress. It is called with locks held.
pub(crate) type ProgressCallback = Arc<dyn Fn(AttachProgress) + Send + Sync>;

impl AttachGuard {
    pub(crate) fn new(sender: mpsc::Sender<Infallible>, on_progress: ProgressCallback) -> Self {
        Self { _sender: sender, on_progress }
    }

    pub(crate) fn report(&self, progress: AttachProgress) {
        (self.on_progress)(progress);
    }
}

#[derive(Clone)]
pub(crate) struct Recipient {
    pub(super) session: Arc<Session>,
    guard: Option<AttachGuard>,
}

impl Recipient {
    pub(super) fn new(session: Arc<Session>, guard: Option<AttachGuard>) -> Self {
        Self { session, guard }
    }

    /// Reports that the session is attached to a conversation at `head`.
    pub(super) fn report(&self, conversation: ConversationId, head: ChangeAt) {
        if let Some(guard) = &self.guard {
            guard.report(AttachProgress::Head { conversation, head });
        }
    }
}

impl Subscriber for Recipient {
    fn id(&self) -> SubscriberId {
        self.session.id()
    }

    fn user(&self) -> &UserId {
        &self.session.actor.user
    }

    fn has_ended(&self) -> bool {
        self.session.outbox.is_closed()
    }

    fn on_response(&mut self) {
        self.guard = None;
    }
}

impl Outboxes<Recipient, EncodedEvent> for Effects {
    fn push(&mut self, to: &Recipient, event: &EncodedEvent) -> Pushed {
        event.send(&to.session, self)
    }

    fn skip(&mut self, to: &Recipient, event: &EncodedEvent) {
        event.track_history_access(&to.session);
    }
}
