//! `resume`: a session replaces an earlier one, at this edge or another.
//!
//! Each `hello` carries a ticket that identifies the edge and the session. That edge checks that
//! the ticket is unused and closes the old session with 4003. The client is then caught up as for a
//! `sync`, and its presence state carries over.
//!
//! If the issuing edge is gone, so are its sessions. The edge that receives the ticket then records
//! it locally, so the ticket can be used once at each remaining edge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::ResumeTicket;
use conversation::delivery::Settling;
use tasks::clock::unix_ms;
use wire::client::request::SyncAfter;
use wire::command::Refusal;
use wire::presence::DevicePresence;
use wire::{ConversationId, Era, ErrorCode};

use super::Sessions;
use super::peers;
use crate::backfill;
use crate::client::Session;
use crate::client::backfill_queue::BackfillRequest;
use crate::mutants;
use crate::outbox::frame::{self, Echo};
use crate::route::feed::Watches as _;

/// How long events are held for the `sync` that follows a rejected `resume`. It allows for a round
/// trip on a slow link.
const FALLBACK_WAIT: Duration = Duration::from_secs(2);

/// Issues the resume ticket of a session.
pub(super) fn issue_ticket(sessions: &Sessions, session: &Session, era: Era) -> String {
    let ticket = ResumeTicket {
        tenant: session.actor.tenant.clone(),
        user: session.actor.user.clone(),
        edge: sessions.env.node.clone(),
        session: session.number,
        id: session.ticket,
        issued_ms: unix_ms(),
    };
    sessions.auth.verifier().issue_resume(&ticket, era)
}

/// Notes when a ticket was issued. This also applies to the `sync` that follows its rejection.
pub(super) fn note_issue(session: &Session, ticket: &str) {
    session.eras.lock().resumed = ResumeTicket::issue_of(ticket);
}

/// Redeems the ticket and responds to the `resume`. Live events are held back until then.
pub(super) async fn resume(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    re: Option<String>,
    ticket: String,
    after: BTreeMap<ConversationId, SyncAfter>,
    epochs: BTreeMap<ConversationId, u64>,
) {
    match redeem(&sessions, &session, &ticket).await {
        Ok(device) => {
            sessions.presences.end_resume(&session, device);
            metrics::counter!("hearth_edge_resumes_total", "outcome" => "resumed").increment(1);
            if mutants::is_active("subscription-lost-on-resume") {
                for conversation in after.keys() {
                    sessions.route.interest(conversation, |interest| interest.take(conversation));
                }
            }
            sessions
                .backfills
                .request(&session, BackfillRequest::Sync { re, after, epochs, ended: Vec::new() });
        }
        Err(refusal) => {
            sessions.presences.end_resume(&session, DevicePresence::default());
            metrics::counter!("hearth_edge_resumes_total", "outcome" => "rejected").increment(1);
            let echo = Echo { re, ..Echo::default() };
            session.outbox.respond(frame::error(echo, refusal));
            session.end_requests(backfill::weight(after.len()));
            // Give the client time to fall back to a `sync`.
            session.outbox.settle(Settling::cancel_sync);
            tokio::time::sleep(sessions.env.limits.first_frame_wait.max(FALLBACK_WAIT)).await;
            session.outbox.settle(Settling::stop_waiting);
        }
    }
}

/// Verifies and redeems a ticket, which ends its session.
async fn redeem(
    sessions: &Arc<Sessions>,
    session: &Session,
    ticket: &str,
) -> Result<DevicePresence, Refusal> {
    let invalid = |reason: String| Err(Refusal::new(ErrorCode::ResumeInvalid, reason));
    let ticket = match sessions.auth.verifier().verify_resume(ticket, unix_ms()) {
        Ok(ticket) => ticket,
        Err(error) => return invalid(format!("the ticket is not valid: {error}")),
    };
    if (&ticket.tenant, &ticket.user) != (&session.actor.tenant, &session.actor.user) {
        return invalid("the ticket belongs to another user".to_owned());
    }
    let response = peers::end_session(sessions, &ticket).await;
    response.unwrap_or_else(|| {
        sessions
            .auth
            .used_tickets
            .redeem(&ticket)
            .then(DevicePresence::default)
            .ok_or_else(peers::ticket_reused)
    })
}
