//! `resume`: a session takes the place of an earlier one, at this edge or at any other.
//!
//! Each `hello` carries a ticket. It names the edge and the session, and that edge says whether it
//! is used for the first time, and ends the session with 4003. What the client missed is brought as
//! for a `sync`, and what the device had set goes on.
//!
//! An edge that is gone can say nothing, and its sessions are gone with it. The edge that is shown
//! such a ticket then remembers it. So it is used once at each of the edges that are left.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::ResumeTicket;
use conversation::delivery::Settling;
use tasks::clock::unix_ms;
use wire::client::request::SyncAfter;
use wire::command::Refusal;
use wire::presence::DevicePresence;
use wire::{ConversationId, ErrorCode};

use super::Sessions;
use super::peers;
use crate::backfill;
use crate::client::Session;
use crate::client::backfill_queue::BackfillRequest;
use crate::outbox::frame::{self, Echo};
use crate::route::feed::Watches as _;

/// The ticket of a session.
pub(super) fn ticket(sessions: &Sessions, session: &Session) -> String {
    sessions.auth.verifier().issue_resume(&ResumeTicket {
        tenant: session.actor.tenant.clone(),
        user: session.actor.user.clone(),
        edge: sessions.env.node.clone(),
        session: session.number,
        number: session.ticket,
        made_ms: unix_ms(),
    })
}

/// Answers a `resume`, once its ticket is used. Live events wait for it.
pub(super) async fn resume(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    re: Option<String>,
    ticket: String,
    after: BTreeMap<ConversationId, SyncAfter>,
) {
    match redeem(&sessions, &session, &ticket).await {
        Ok(device) => {
            sessions.presences.end_resume(&session, device);
            metrics::counter!("hearth_edge_resumes_total", "outcome" => "resumed").increment(1);
            if loses_interest() {
                for conversation in after.keys() {
                    sessions.route.interest(conversation, |interest| interest.take(conversation));
                }
            }
            sessions.backfills.request(&session, BackfillRequest::Sync { re, after });
        }
        Err(refusal) => {
            sessions.presences.end_resume(&session, DevicePresence::default());
            metrics::counter!("hearth_edge_resumes_total", "outcome" => "refused").increment(1);
            let echo = Echo { re, ..Echo::default() };
            session.outbox.answer(frame::error(echo, refusal));
            session.end_requests(backfill::weight(after.len()));
            // It may still say with a `sync` what it has.
            session.outbox.settle(Settling::begin_again);
            tokio::time::sleep(sessions.env.limits.settle).await;
            session.outbox.settle(Settling::pass);
        }
    }
}

/// Only in the simulator's test of its own checker: elsewhere a fail point is nothing.
fn loses_interest() -> bool {
    fail::fail_point!("interest-lost-on-resume", |_| true);
    false
}

/// Uses a ticket, and ends the session that it is of.
async fn redeem(
    sessions: &Arc<Sessions>,
    session: &Session,
    ticket: &str,
) -> Result<DevicePresence, Refusal> {
    let invalid = |why: String| Err(Refusal::new(ErrorCode::ResumeInvalid, why));
    let ticket = match sessions.auth.verifier().verify_resume(ticket, unix_ms()) {
        Ok(ticket) => ticket,
        Err(error) => return invalid(format!("the ticket is not valid: {error}")),
    };
    if (&ticket.tenant, &ticket.user) != (&session.actor.tenant, &session.actor.user) {
        return invalid("the ticket is another user's".to_owned());
    }
    let answer = peers::end_session(sessions, &ticket).await;
    answer.unwrap_or_else(|| {
        sessions
            .auth
            .used_tickets
            .take(&ticket)
            .then(DevicePresence::default)
            .ok_or_else(peers::ticket_reused)
    })
}
