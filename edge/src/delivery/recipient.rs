//! A session, as the rules of delivery see it.

use std::convert::Infallible;
use std::sync::Arc;

use conversation::delivery::cursor::ChangeAt;
use conversation::delivery::{Outboxes, Pushed, Subscriber, SubscriberId};
use tokio::sync::mpsc;
use wire::{ConversationId, UserId};

use super::effects::Effects;
use super::encoder::EncodedEvent;
use crate::client::Session;

/// What a starting session is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachProgress {
    /// Its user is in this conversation, by the change `at_ver`.
    Member { conversation: ConversationId, at_ver: u64 },
    /// The owner says where the conversation stands, and that the user may read it.
    Head { conversation: ConversationId, head: ChangeAt },
    /// There are no more conversations, as the user's own stream stands at this `ver`.
    Complete { stream: ConversationId, ver: u64 },
}

/// Held by everything that a starting session waits for. It is dropped when the owner has answered.
#[derive(Clone)]
pub(crate) struct AttachGuard {
    _held: mpsc::Sender<Infallible>,
    on_progress: ProgressCallback,
}

/// Takes what a starting session is told. It is called with locks held.
pub(crate) type ProgressCallback = Arc<dyn Fn(AttachProgress) + Send + Sync>;

impl AttachGuard {
    pub(crate) fn new(held: mpsc::Sender<Infallible>, on_progress: ProgressCallback) -> Self {
        Self { _held: held, on_progress }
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

    /// Its session gets the events of a conversation, which stands there.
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

    fn answered(&mut self) {
        self.guard = None;
    }
}

impl Outboxes<Recipient, EncodedEvent> for Effects {
    fn push(&mut self, to: &Recipient, event: &EncodedEvent) -> Pushed {
        event.send(&to.session, self)
    }
}
