//! Submits a session's sends and amendments to each conversation in order, although some of them
//! first wait for the media service or the send check.

mod reorder;

use std::sync::Arc;
use std::time::Duration;

use limits::{Capacity, Pool};
use telemetry::queue;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use wire::command::{Answer, Refusal, UserCommand};
use wire::{ConversationId, ErrorCode, TenantId, UserId, codec};

use super::Sessions;
use crate::attachments;
use crate::client::Session;
use crate::client::send_queues::QueuedCommand;
use crate::route::OwnerRequest;
use crate::send_check::{self, Candidate};
use reorder::{ReorderBuffer, State};

/// The bytes of the checked sends that have no response yet. They outlive their sessions.
const BYTES: Capacity = Capacity::new(256 << 20).per_tenant(32 << 20).per_user(4 << 20);
const OVERHEAD_BYTES: usize = 4_096;

pub(super) type Memory = Pool<TenantId, UserId>;

pub(super) fn memory() -> Memory {
    queue::pool("edge_waiting_send_bytes", Pool::reserving(BYTES))
}

/// Sends a command to the home, or queues it.
pub(super) fn submit(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    conversation: ConversationId,
    mut queued: QueuedCommand,
) {
    let actor = &session.actor;
    let is_checked = sessions.checks.applies(actor, &conversation, &queued.command);
    if is_checked {
        let bytes = OVERHEAD_BYTES + codec::size(&send_check::content(&queued.command));
        let reply = queued.reply;
        let Ok(permit) =
            sessions.waiting_sends.try_acquire(actor.tenant.clone(), actor.user.clone(), bytes)
        else {
            let refusal = send_check::too_many_checks();
            session.refuse_sends(sessions.env.now_ms(), refusal.retry_after_ms.unwrap_or(0));
            return reply(Err(refusal));
        };
        queued.reply = Box::new(move |result| {
            drop(permit);
            reply(result);
        });
    }
    let must_wait = is_checked
        || matches!(&queued.command, UserCommand::Send(draft) if !draft.attachments.is_empty());
    let start = |pushed| {
        let draining = drain(sessions.clone(), session.clone(), conversation, pushed);
        sessions.env.tasks.spawn_unboxed_until_stop("sends", draining);
    };
    if let Some(queued) = session.send_queues.push(conversation, queued, must_wait, start) {
        forward(sessions, session, conversation, queued);
    }
}

fn forward(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    queued: QueuedCommand,
) {
    let command = match (queued.command, queued.predecessor) {
        (UserCommand::Send(draft), Some(predecessor)) => {
            UserCommand::SendAfter { predecessor, draft }
        }
        (command, _) => command,
    };
    let request = OwnerRequest::Command(session.actor.clone(), command, queued.parent);
    sessions.route.submit(conversation, request, queued.reply);
}

/// Handles the queued commands of one conversation, until none is left and no retry is expected.
async fn drain(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    conversation: ConversationId,
    pushed: Arc<Notify>,
) {
    let queues = &session.send_queues;
    let mut buffer = ReorderBuffer::new();
    loop {
        while let Some(held) = buffer.pop(Instant::now(), |id| queues.contains(&conversation, id)) {
            release(&sessions, &session, conversation, held).await;
        }
        let deadline = buffer.deadline();
        // While a gap is open the queue must stay, or later commands would bypass the buffer.
        match (queues.pop(&conversation, deadline.is_some()), deadline) {
            (Some(queued), _) => {
                handle(&sessions, &session, conversation, queued, &mut buffer).await
            }
            (None, Some(deadline)) => {
                buffer.on_queue_empty();
                _ = timeout_at(deadline, pushed.notified()).await;
            }
            (None, None) => return,
        }
    }
}

/// Submits, holds or fails one command, according to the buffer's state.
async fn handle(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    mut queued: QueuedCommand,
    buffer: &mut ReorderBuffer<QueuedCommand>,
) {
    let id = queued.id().cloned();
    let refusal = match buffer.state() {
        State::Failing(refusal) => {
            fail(sessions, session, conversation, queued, refusal.clone());
            refusal
        }
        state => match prepare(sessions, session, conversation, &mut queued).await {
            Ok(None) if state == State::Open => {
                return forward_checked(sessions, session, conversation, queued);
            }
            Ok(None) => {
                if let Some(attempt) = &queued.attempt {
                    attempt.stop_clock();
                }
                return buffer.hold(id, queued, Instant::now());
            }
            Ok(Some(earlier_ack)) => {
                (queued.reply)(Ok(earlier_ack));
                return buffer.on_final_result(id.as_ref(), Instant::now());
            }
            Err(refusal) => {
                (queued.reply)(Err(refusal.clone()));
                refusal
            }
        },
    };
    for held in buffer.on_error(id, &refusal, Instant::now()) {
        fail(sessions, session, conversation, held, refusal.clone());
    }
}

/// Submits a command that was held behind a gap. That wait is part of its check.
async fn release(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    held: QueuedCommand,
) {
    if let Some(attempt) = &held.attempt {
        attempt.restart_clock(Duration::ZERO);
    }
    // The sender may have been suspended or erased during the wait.
    match Box::pin(sessions.auth.check_account(&session.actor)).await {
        Ok(()) => forward_checked(sessions, session, conversation, held),
        Err(refusal) => (held.reply)(Err(refusal)),
    }
}

fn forward_checked(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    mut queued: QueuedCommand,
) {
    // A mentioned user may have been erased while the command waited.
    sessions.auth.erased.anonymize(&session.actor.tenant, &mut queued.command);
    forward(sessions, session, conversation, queued);
}

/// Returns `None` if the command may be submitted, or the acknowledgement of an earlier attempt.
async fn prepare(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    queued: &mut QueuedCommand,
) -> Result<Option<Answer>, Refusal> {
    let actor = &session.actor;
    let command = &mut queued.command;
    if let UserCommand::Send(draft) = command {
        attachments::resolve(&sessions.env, actor, conversation, draft).await?;
    }
    if !sessions.checks.applies(actor, &conversation, command) {
        return Ok(None);
    }
    let attempt = queued.attempt.as_deref();
    let candidate = Candidate { actor, conversation, command, session: Some(session), attempt };
    Box::pin(sessions.checks.check(candidate)).await
}

/// Fails a command with the error of an earlier one. A failed check does not withhold the
/// acknowledgement of a committed command.
fn fail(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    queued: QueuedCommand,
    refusal: Refusal,
) {
    let QueuedCommand { command, reply, .. } = queued;
    if refusal.code != ErrorCode::CheckUnavailable {
        return reply(Err(refusal));
    }
    let request =
        OwnerRequest::DryRun { actor: session.actor.clone(), command, is_confirmed: false };
    let reply = Box::new(move |result| {
        reply(if matches!(result, Ok(Answer::Ack(_))) { result } else { Err(refusal) });
    });
    sessions.route.submit(conversation, request, reply);
}
