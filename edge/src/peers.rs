//! What edges ask of each other. The mesh finds the way, also where there is no direct link.
//!
//! An edge is asked to end a session whose user goes on at another one, and whether the ticket that
//! the user has shown is used for the first time. And edges tell each other who is
//! [there](crate::presence).

use std::sync::Arc;
use std::time::Duration;

use auth::{RESUME_TTL_S, ResumeTicket};
use mesh::Channel;
use tasks::Backoff;
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::presence::DevicePresence;
use wire::stream::{NodeReply, NodeRequest, Purpose};
use wire::{ErrorCode, NodeId, NodeRole};

use crate::session::state::ELSEWHERE;
use crate::shared::Shared;

/// The clocks of two edges may differ by so much.
const CLOCKS_DIFFER_MS: u64 = 60_000;
/// A client that resumes waits so long for the edge that it comes from.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// An edge that does not answer but lives is asked again for so long: by then it has missed the
/// heartbeats of the session, and ends it by itself.
const REPEAT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// What the device of a ticket had set, or why the ticket is refused.
type Redeemed = Result<DevicePresence, Refusal>;

/// Answers other edges for as long as the mesh runs.
pub(crate) async fn serve(shared: Arc<Shared>) {
    while let Some((peer, purpose, channel)) = shared.route.mesh.accept().await {
        match purpose {
            Purpose::Control => {
                let answering = answer(shared.clone(), peer, channel);
                shared.tasks.spawn_until_stop("peer", answering);
            }
            Purpose::Presence => {
                let presences = shared.presences.clone();
                let serving = async move { presences.serve(peer, channel).await };
                shared.tasks.spawn_until_stop("presence", serving);
            }
            // An edge owns no shard. Dropped, the channel is closed.
            Purpose::Shard(_) | Purpose::Replica | Purpose::Feed { .. } | Purpose::Unknown(_) => {}
            // The mesh hands these to the console.
            Purpose::Report | Purpose::Service => {}
        }
    }
}

async fn answer(shared: Arc<Shared>, peer: NodeId, channel: Channel) {
    let (mut sender, mut receiver) = channel.split();
    while let Ok(Some(bytes)) = receiver.recv().await {
        let answer = match NodeRequest::from_bytes(&bytes) {
            Ok(NodeRequest::EndSession { rid, session, user, tenant, ticket, made_ms }) => {
                let edge = shared.node.clone();
                let ticket = ResumeTicket { tenant, user, edge, session, number: ticket, made_ms };
                match end(&shared, &peer, &ticket) {
                    Ok(device) => NodeReply::SessionEnded { rid, device },
                    Err(refusal) => NodeReply::Done { rid, result: Err(refusal) },
                }
            }
            Ok(NodeRequest::Handover { rid, .. }) => {
                let refusal = Refusal::new(ErrorCode::Forbidden, "an edge serves no shard");
                NodeReply::Done { rid, result: Err(refusal) }
            }
            Ok(NodeRequest::Unknown(unknown)) if unknown.is_skippable() => continue,
            Ok(NodeRequest::Unknown(unknown)) => NodeReply::Unsupported { kind: unknown.kind },
            Err(error) => {
                tracing::warn!(%peer, %error, "malformed frame, closing a control channel");
                return;
            }
        };
        if sender.send(answer.to_bytes()).await.is_err() {
            return;
        }
    }
}

fn end(shared: &Shared, peer: &NodeId, ticket: &ResumeTicket) -> Redeemed {
    if peer.role != NodeRole::Edge {
        return Err(Refusal::new(ErrorCode::Forbidden, "only edges end sessions"));
    }
    let age_ms = unix_ms().saturating_add(CLOCKS_DIFFER_MS).checked_sub(ticket.made_ms);
    if age_ms.is_none_or(|age_ms| age_ms > RESUME_TTL_S * 1_000 + 2 * CLOCKS_DIFFER_MS) {
        return Err(Refusal::new(ErrorCode::ResumeInvalid, "no ticket is of that time"));
    }
    end_here(shared, ticket)
}

pub(crate) fn used_before() -> Refusal {
    Refusal::new(ErrorCode::ResumeInvalid, "the ticket was used before")
}

/// Uses a ticket of this edge, and ends its session if that is still open.
fn end_here(shared: &Shared, ticket: &ResumeTicket) -> Redeemed {
    let device = shared.used_tickets.take(ticket).then(|| shared.presences.hand_over(ticket));
    let session = shared.sessions.find(ticket.session);
    if let Some(session) = session.filter(|session| session.ticket == ticket.number) {
        session.outbox.close(ELSEWHERE);
    }
    device.ok_or_else(used_before)
}

/// Ends the session of a ticket at the edge that has made it, and says whether the ticket is used
/// for the first time. None when that edge is gone, or does not answer in time; then it is told as
/// soon as it can be.
pub(crate) async fn end_session(shared: &Arc<Shared>, ticket: &ResumeTicket) -> Option<Redeemed> {
    if ticket.edge == shared.node {
        return Some(end_here(shared, ticket));
    }
    let asked = tokio::time::timeout(ANSWER_TIMEOUT, ask(shared, ticket)).await;
    if let Ok(Some(redeemed)) = asked {
        return Some(redeemed);
    }
    if is_alive(shared, ticket) {
        tracing::info!(edge = %ticket.edge, "the edge of a resumed session does not answer, asking again");
        let repeat = repeat(shared.clone(), ticket.clone());
        shared.tasks.spawn_until_stop("end session", repeat);
    }
    None
}

async fn repeat(shared: Arc<Shared>, ticket: ResumeTicket) {
    let telling = async {
        let mut backoff = BACKOFF;
        while is_alive(&shared, &ticket) && ask(&shared, &ticket).await.is_none() {
            backoff.pause().await;
        }
    };
    let _ = tokio::time::timeout(REPEAT, telling).await;
}

fn is_alive(shared: &Shared, ticket: &ResumeTicket) -> bool {
    shared.route.mesh.membership().borrow().is_alive(&ticket.edge)
}

/// One attempt. None: no answer.
async fn ask(shared: &Shared, ticket: &ResumeTicket) -> Option<Redeemed> {
    if !is_alive(shared, ticket) {
        return None;
    }
    let ResumeTicket { tenant, user, edge, session, number, made_ms } = ticket.clone();
    let channel = shared.route.mesh.open(&edge, Purpose::Control).await.ok()?;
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
