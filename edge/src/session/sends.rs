//! Submits a session's sends and amendments to each conversation in order, although some of them
//! first wait for the media service or the send check.

mod reorder;

use std::sync::Arc;
use std::time::Duration;

use limits::{Capacity, Pool};
use telemetry::queue;
use tokio::sync::Notify;
use tokio::time::timeout_at;
use wire::command::{Answer, Refusal, UserCommand};
use wire::{ConversationId, ErrorCode, TenantId, UserId, codec};

use super::Sessions;
use crate::attachments;
use crate::client::Session;
use crate::client::send_queues::QueuedCommand;
use crate::route::OwnerRequest;
use crate::send_check::{self, Candidate};
use reorder::ReorderBuffer;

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
    let request = OwnerRequest::Command(session.actor.clone(), queued.command, queued.parent);
    sessions.route.submit(conversation, request, queued.reply);
}

async fn drain(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    conversation: ConversationId,
    pushed: Arc<Notify>,
) {
    let queues = &session.send_queues;
    let mut buffer = ReorderBuffer::<QueuedCommand>::new();
    // A retryable error also fails the commands behind it, or they would overtake its retry.
    let mut failure: Option<Refusal> = None;
    let mut deadline = None;
    loop {
        while let Some(ready) = buffer.pop(|id| queues.contains(&conversation, id)) {
            release(&sessions, &session, conversation, ready, deadline.is_some()).await;
        }
        deadline = buffer.deadline();
        let Some(mut queued) = queues.pop(&conversation, deadline.is_some()) else {
            let Some(deadline) = deadline else { return };
            failure = None;
            let _ = timeout_at(deadline, pushed.notified()).await;
            continue;
        };
        let id = queued.id().cloned();
        if let Some(refusal) = failure.clone() {
            fail(&sessions, &session, conversation, queued, refusal);
        } else {
            let prepared = prepare(&sessions, &session, conversation, &mut queued).await;
            let Some(result) = prepared.transpose() else {
                if let Some(attempt) = queued.attempt.as_ref().filter(|_| deadline.is_some()) {
                    attempt.stop_clock();
                }
                buffer.push(id, queued);
                continue;
            };
            failure = result.as_ref().err().filter(|it| it.code.is_retryable()).cloned();
            (queued.reply)(result);
        }
        match &failure {
            Some(refusal) if refusal.code == ErrorCode::CheckUnavailable || deadline.is_some() => {
                for held in buffer.expect_retry(id) {
                    fail(&sessions, &session, conversation, held, refusal.clone());
                }
            }
            Some(_) | None => buffer.remove_gap(id.as_ref()),
        }
    }
}

/// Submits a command that leaves the reorder buffer. The wait behind a gap is part of its check.
async fn release(
    sessions: &Sessions,
    session: &Session,
    conversation: ConversationId,
    mut queued: QueuedCommand,
    was_held: bool,
) {
    if was_held {
        if let Some(attempt) = &queued.attempt {
            attempt.restart_clock(Duration::ZERO);
        }
        // The sender may have been suspended or erased during the wait.
        if let Err(refusal) = Box::pin(sessions.auth.check_account(&session.actor)).await {
            return (queued.reply)(Err(refusal));
        }
    }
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
    let (actor, command) = (&session.actor, &mut queued.command);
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
