//! Sends the receipts of sessions to the home of their conversation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::person::ConversationSettingsChange;

use super::dispatcher::Dispatcher;
use crate::client::{Session, receipts};
use crate::problem::internal;
use crate::route::{self, OwnerRequest, Route};

/// A head that is reported within this time counts as the head at the arrival of a receipt.
const HEAD_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of a session's receipts whose failed check is retried.
const RETRYING_MAX: u32 = 1_024;

/// When a receipt arrived, by both clocks.
#[derive(Clone, Copy)]
struct Arrival {
    at: Instant,
    unix_ms: u64,
}

impl Arrival {
    fn now() -> Self {
        Self { at: Instant::now(), unix_ms: unix_ms() }
    }
}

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

/// Lowers the `seq` of a receipt that has just arrived to the head. Receipts are delayed and resent,
/// so one beyond the head would cover later messages.
///
/// # Errors
/// Those of [`read_head`], or `home_unavailable` if the home has responded so late that the receipt
/// would cover a message from after its arrival.
pub(crate) async fn limit_to_head(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    id: ConversationId,
    seq: u64,
) -> Result<u64, Refusal> {
    check(route, actor, id, seq, Arrival::now()).await?.ok_or_else(route::unavailable)
}

/// Like [`limit_to_head`], but returns `None` if the receipt would cover a later message.
async fn check(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    id: ConversationId,
    seq: u64,
    arrival: Arrival,
) -> Result<Option<u64>, Refusal> {
    let seq = seq.min(read_head(route, actor, id).await?);
    if seq == 0 || arrival.at.elapsed() <= HEAD_WAIT {
        return Ok(Some(seq));
    }
    let answer = route.query(id, Some(actor.clone()), Query::message_after(seq - 1)).await?;
    let Answer::History { messages, .. } = answer else { return Err(internal()) };
    let is_later = messages.first().is_some_and(|last| last.ts_ms > arrival.unix_ms);
    Ok((!is_later).then_some(seq))
}

impl Dispatcher {
    /// Returns the last `seq` that this edge knows. It may lag behind the home.
    pub(super) fn known_head(&self, conversation: &ConversationId) -> u64 {
        let head_seq = self.route.interest(conversation, |interest| {
            interest.conversations.get(conversation).and_then(|entry| entry.watched.last_seq())
        });
        head_seq.unwrap_or(0)
    }

    /// Sends a session's receipt, as far as its messages are known to exist. The rest is checked at
    /// the home, with retries until the session ends.
    pub(crate) fn send_receipt(
        self: &Arc<Self>,
        session: &Arc<Session>,
        conversation: ConversationId,
        kind: ReceiptKind,
        seq: u64,
    ) {
        let known = self.known_head(&conversation);
        session.sent_receipts().record(conversation, kind, seq, known);
        if seq <= known {
            return self.forward_receipt(session, conversation, kind, seq);
        }
        let (dispatcher, session, arrival) = (self.clone(), session.clone(), Arrival::now());
        self.route.env.tasks.spawn_until_stop("receipt", async move {
            let attempt = || check(&dispatcher.route, &session.actor, conversation, seq, arrival);
            let mut checked = attempt().await;
            if known > 0 && !matches!(checked, Ok(Some(_))) {
                dispatcher.forward_receipt(&session, conversation, kind, known);
            }
            let may_retry =
                session.retrying_receipts.fetch_add(1, Ordering::Relaxed) < RETRYING_MAX;
            while may_retry
                && checked.as_ref().is_err_and(|refusal| refusal.code.is_retryable())
                && !session.outbox.is_closed()
            {
                tokio::time::sleep(HEAD_WAIT).await;
                checked = attempt().await;
            }
            session.retrying_receipts.fetch_sub(1, Ordering::Relaxed);
            if let Ok(Some(seq)) = checked {
                dispatcher.forward_receipt(&session, conversation, kind, seq);
            }
        });
    }

    /// Sends a receipt that is not beyond the head. A read receipt waits until the user's settings are
    /// loaded.
    pub(super) fn forward_receipt(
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
        let (actor, is_shared) = (session.stable_actor(), receipts::shares_read_receipts(session));
        let is_away = session.is_away.load(Ordering::Relaxed);
        for signal in receipts::signals(kind, seq, is_shared, is_away) {
            self.route.receipt(Some(session.number), &actor, conversation, signal);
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
        self.route.submit(
            stream,
            OwnerRequest::Command(actor, clear_mark(conversation), None),
            reply,
        );
    }
}
