//! Sends the receipts of sessions to the home of their conversation.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::person::ConversationSettingsChange;

use super::dispatcher::Dispatcher;
use crate::client::{Session, receipts};
use crate::problem::internal;
use crate::route::{OwnerRequest, Route};

/// Returns the command for a user stream that clears the `marked_unread` setting.
pub(crate) fn clear_mark(conversation: ConversationId) -> UserCommand {
    let change = ConversationSettingsChange { marked_unread: Some(false), ..Default::default() };
    UserCommand::Configure { conversation, change }
}

/// Returns the head of a conversation, or an error if the user is not a member. The query also
/// opens the stream to the owner and loads the conversation, which a signal alone does not.
pub(crate) async fn read_head(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    id: ConversationId,
) -> Result<u64, Refusal> {
    let answer = route.query(id, Some(actor.clone()), Query::heads()).await?;
    let Answer::History { head_seq, .. } = answer else { return Err(internal()) };
    Ok(head_seq)
}

impl Dispatcher {
    /// Sends a session's receipt. A read receipt waits until the user's settings are loaded.
    pub(crate) fn send_receipt(
        &self,
        session: &Arc<Session>,
        conversation: ConversationId,
        kind: ReceiptKind,
        seq: u64,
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
        session.sent_receipts().record(conversation, kind, seq, head_seq.unwrap_or(0));
        let (actor, number) = (session.stable_actor(), session.number);
        let (route, is_shared) = (self.route.clone(), receipts::shares_read_receipts(session));
        let is_away = session.is_away.load(Ordering::Relaxed);
        let send = move |route: &Arc<Route<Self>>, actor: &Actor, seq| {
            for signal in receipts::signals(kind, seq, is_shared, is_away) {
                route.receipt(Some(number), actor, conversation, signal);
            }
        };
        if head_seq.is_none_or(|head_seq| seq <= head_seq) {
            return send(&route, &actor, seq);
        }
        // Receipts are delayed and resent, so one beyond the head would cover later messages. Only
        // the owner knows the head, because this edge may lag behind it.
        self.route.env.tasks.spawn_until_stop("receipt", async move {
            let head_seq = read_head(&route, &actor, conversation).await;
            send(&route, &actor, head_seq.map_or(seq, |head_seq| seq.min(head_seq)));
        });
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
        self.route.submit(
            stream,
            OwnerRequest::Command(actor, clear_mark(conversation), None),
            reply,
        );
    }
}
