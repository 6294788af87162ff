//! Requests between edges. The mesh relays them if there is no direct link.
//!
//! When a client resumes at another edge, that edge asks the issuer of the ticket to end the old
//! session and to confirm that the ticket is unused. This module also accepts
//! [presence](crate::presence) streams.

use std::sync::Arc;
use std::time::Duration;

use auth::{RESUME_TTL_S, ResumeTicket};
use mesh::Channel;
use region_cache::UserKey;
use tasks::Backoff;
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::presence::DevicePresence;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{ErrorCode, NodeId, NodeRole};

use super::{Sessions, erasure, revocation};
use crate::client::RESUMED_ELSEWHERE;

/// The tolerated clock difference between edges.
const CLOCK_SKEW_MS: u64 = 60_000;
/// How long a resuming client waits for its previous edge.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the request to a live but unresponsive edge is retried. By then that edge has closed
/// the session for missed heartbeats.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// The device state of a ticket's session, or the reason for rejecting the ticket.
type RedeemResult = Result<DevicePresence, Refusal>;

/// Serves other edges for as long as the mesh runs.
pub(crate) async fn serve(sessions: Arc<Sessions>) {
    while let Some((peer, purpose, channel)) = sessions.env.mesh.accept().await {
        match purpose {
            Purpose::Control => {
                let task = serve_control(sessions.clone(), peer, channel);
                sessions.env.tasks.spawn_until_stop("peer", task);
            }
            Purpose::Presence => {
                let presences = sessions.presences.clone();
                let serving = async move { presences.serve(peer, channel).await };
                sessions.env.tasks.spawn_until_stop("presence", serving);
            }
            // An edge owns no shards. Dropping the channel closes it.
            Purpose::Shard(_) | Purpose::Replica | Purpose::Feed { .. } | Purpose::Unknown(_) => {}
            // The mesh routes these elsewhere.
            Purpose::Report | Purpose::Service | Purpose::Votes { .. } | Purpose::Commits(_) => {}
        }
    }
}

async fn serve_control(sessions: Arc<Sessions>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    while let Ok(Some(bytes)) = receiver.recv().await {
        let reply = match NodeRequest::from_bytes(&bytes) {
            Ok(NodeRequest::EndSession { rid, session, user, tenant, ticket, made_ms }) => {
                let edge = sessions.env.node.clone();
                let ticket =
                    ResumeTicket { tenant, user, edge, session, id: ticket, issued_ms: made_ms };
                match handle_end_session(&sessions, &peer, &ticket) {
                    Ok(device) => NodeReply::SessionEnded { rid, device },
                    Err(refusal) => NodeReply::Done { rid, result: Err(refusal) },
                }
            }
            Ok(NodeRequest::Revoked { rid, tenant, user, device, before_ms, number }) => {
                let user = UserKey { tenant, user };
                let result = revocation::serve(&sessions, &peer, &user, device, before_ms, number);
                NodeReply::Done { rid, result: result.await }
            }
            Ok(NodeRequest::PurgeCaches { rid, zone }) => {
                let result = Box::pin(erasure::purge(&sessions, &peer, zone)).await;
                NodeReply::Done { rid, result }
            }
            Ok(NodeRequest::IdleTime { rid, tenant, user }) => {
                let idle_ms = sessions.presences.idle_ms(&peer, &(tenant, user));
                NodeReply::IdleTime { rid, idle_ms }
            }
            Ok(NodeRequest::Handover { rid, .. }) => {
                let refusal = Refusal::new(ErrorCode::Forbidden, "an edge does not own shards");
                NodeReply::Done { rid, result: Err(refusal) }
            }
            Ok(NodeRequest::Unknown(unknown)) if unknown.is_skippable() => continue,
            Ok(NodeRequest::Unknown(unknown)) => NodeReply::Unsupported { kind: unknown.kind },
            Err(error) => {
                tracing::warn!(%peer, %error, "malformed frame, closing the control channel");
                return;
            }
        };
        if sender.send(reply.to_bytes()).await.is_err() {
            return;
        }
    }
}

fn handle_end_session(sessions: &Sessions, peer: &NodeId, ticket: &ResumeTicket) -> RedeemResult {
    if peer.role != NodeRole::Edge {
        return Err(Refusal::new(ErrorCode::Forbidden, "only an edge may end a session"));
    }
    let age_ms = unix_ms().saturating_add(CLOCK_SKEW_MS).checked_sub(ticket.issued_ms);
    if age_ms.is_none_or(|age_ms| age_ms > RESUME_TTL_S * 1_000 + 2 * CLOCK_SKEW_MS) {
        return Err(Refusal::new(
            ErrorCode::ResumeInvalid,
            "the ticket has expired or is dated in the future",
        ));
    }
    redeem_locally(sessions, ticket)
}

pub(crate) fn ticket_reused() -> Refusal {
    Refusal::new(ErrorCode::ResumeInvalid, "the ticket has already been used")
}

/// Redeems a ticket that this edge issued, and closes its session if that is still open.
fn redeem_locally(sessions: &Sessions, ticket: &ResumeTicket) -> RedeemResult {
    let device =
        sessions.auth.used_tickets.redeem(ticket).then(|| sessions.presences.hand_over(ticket));
    let session = sessions.registry.find(ticket.session);
    if let Some(session) = session.filter(|session| session.ticket == ticket.id) {
        // The new session needs the budget before this one has ended.
        session.lower_watches(0);
        session.outbox.close(RESUMED_ELSEWHERE);
    }
    device.ok_or_else(ticket_reused)
}

/// Redeems a ticket at the edge that issued it, which ends its session. Returns `None` if that edge
/// is dead or times out. After a timeout, the request is retried in the background.
pub(crate) async fn end_session(
    sessions: &Arc<Sessions>,
    ticket: &ResumeTicket,
) -> Option<RedeemResult> {
    if ticket.edge == sessions.env.node {
        return Some(redeem_locally(sessions, ticket));
    }
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, request_end(sessions, ticket)).await;
    if let Ok(Some(redeemed)) = response {
        return Some(redeemed);
    }
    if is_alive(sessions, ticket) {
        tracing::info!(edge = %ticket.edge, "the previous edge of a resumed session is not responding, retrying");
        let retry = retry(sessions.clone(), ticket.clone());
        sessions.env.tasks.spawn_until_stop("end session", retry);
    }
    None
}

async fn retry(sessions: Arc<Sessions>, ticket: ResumeTicket) {
    let retrying = async {
        let mut backoff = BACKOFF;
        while is_alive(&sessions, &ticket) && request_end(&sessions, &ticket).await.is_none() {
            backoff.pause().await;
        }
    };
    let _ = tokio::time::timeout(RETRY_PERIOD, retrying).await;
}

fn is_alive(sessions: &Sessions, ticket: &ResumeTicket) -> bool {
    sessions.env.mesh.membership().borrow().is_alive(&ticket.edge)
}

/// Makes one attempt. Returns `None` if there is no response.
async fn request_end(sessions: &Sessions, ticket: &ResumeTicket) -> Option<RedeemResult> {
    if !is_alive(sessions, ticket) {
        return None;
    }
    let ResumeTicket { tenant, user, edge, session, id: number, issued_ms: made_ms } =
        ticket.clone();
    let channel = sessions.env.mesh.open(&edge, Purpose::Control).await.ok()?;
    let (mut sender, mut receiver) = channel.split();
    let request =
        NodeRequest::EndSession { rid: 1, session, user, tenant, ticket: number, made_ms };
    sender.send(request.to_bytes()).await.ok()?;
    match NodeReply::from_bytes(&receiver.recv().await.ok()??) {
        Ok(NodeReply::SessionEnded { rid: 1, device }) => Some(Ok(device)),
        Ok(NodeReply::Done { rid: 1, result: Err(refusal) }) => Some(Err(refusal)),
        Ok(_) | Err(_) => None,
    }
}
