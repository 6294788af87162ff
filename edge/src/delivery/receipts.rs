//! Sends the receipts of sessions to the home of their conversation.

use std::sync::Arc;

use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::command::{Answer, Refusal, UserCommand};
use wire::person::ConversationSettingsChange;

use super::dispatcher::Dispatcher;
use crate::client::{Session, receipts};
use crate::route::OwnerRequest;

/// Returns the command for a user stream that clears the `marked_unread` setting.
pub(crate) fn clear_mark(conversation: ConversationId) -> UserCommand {
    let change = ConversationSettingsChange { marked_unread: Some(false), ..Default::default() };
    UserCommand::Configure { conversation, change }
}

impl Dispatcher {
    /// Sends a session's receipt. A read receipt waits until the user's settings are loaded.
    pub(crate) fn send_receipt(
        &self,
        session: &Arc<Session>,
        conversation: ConversationId,
        (kind, seq): (ReceiptKind, u64),
    ) {
        if kind == ReceiptKind::Read {
            let mut gate = session.read_gate.lock();
            if !gate.admit(conversation, seq) {
                return;
            }
            let is_marked = gate.marks.take(conversation);
            drop(gate);
            if is_marked {
                self.unmark(session, conversation);
            }
        }
        let head_seq = self.route.interest(&conversation, |interest| {
            interest.conversations.get(&conversation).and_then(|entry| entry.watched.last_seq())
        });
        session.sent_receipts().record(conversation, (kind, seq), head_seq.unwrap_or(0));
        let actor = session.stable_actor();
        for signal in receipts::signals(kind, seq, receipts::shares_read_receipts(session)) {
            self.route.receipt((Some(session.number), &actor), conversation, signal);
        }
    }

    /// Clears a mark. If that fails temporarily, the session's next read receipt tries again.
    fn unmark(&self, session: &Arc<Session>, conversation: ConversationId) {
        let actor = session.actor.clone();
        let Some(stream) = self.route.env.world.user_stream_id(&actor.tenant, &actor.user) else {
            return;
        };
        let session = Arc::downgrade(session);
        let reply = Box::new(move |result: Result<Answer, Refusal>| {
            if result.is_err_and(|refusal| refusal.code.is_retryable())
                && let Some(session) = session.upgrade()
            {
                session.read_gate.lock().marks.restore(conversation);
            }
        });
        self.route.submit(stream, OwnerRequest::Command(actor, clear_mark(conversation)), reply);
    }
}
