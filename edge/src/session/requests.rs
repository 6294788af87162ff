//! Dispatches the frames of a client. `wire` and the home validate them.

use std::sync::Arc;
use std::time::Duration;

use conversation::delivery::Settling;
use limits::overload::Work;
use tasks::clock::unix_ms;
use wire::client::event::{AckPayload, PongPayload, TokenRenewedPayload};
use wire::client::request::RequestBody;
use wire::client::{Request, RequestError};
use wire::command::{Answer, Draft, Query, Refusal, UserCommand};
use wire::signal::Signal;
use wire::{ConversationId, ErrorCode, MessageId, UserId};

use super::Sessions;
use super::resume;
use crate::admission::rates::{self, RequestKind};
use crate::attachments;
use crate::backfill;
use crate::client::{Session, TOKEN_WITHDRAWN};
use crate::outbox::frame::{self, Echo};
use crate::problem::internal;
use crate::route::OwnerRequest;

/// A presence watch is charged one extra frame for this many users.
const PRESENCES_PER_FRAME: usize = 100;

/// The kind of frame that was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    /// An ordinary request, whether it was accepted or rejected.
    Request,
    /// A `sync` or a `resume`. Events are held back until the backfill has processed it.
    Sync,
    /// A frame that is over a rate limit or cannot be used, which counts towards pausing the session.
    Wasted,
    /// An invalid frame, which counts towards closing the session.
    Malformed,
}

/// Handles one text frame.
pub(crate) fn handle(sessions: &Arc<Sessions>, session: &Arc<Session>, text: &str) -> Handled {
    let is_first = session.is_first_frame();
    let Request { id, body } = match Request::parse(text) {
        Ok(request) => request,
        Err(error) => return reject(session, error),
    };
    // Amendments cost as much log space as messages, so they are charged as sends.
    let is_send = matches!(body, RequestBody::Send { .. } | RequestBody::Amend { .. });
    if !is_send
        && let Err(refusal) = sessions.admission.rates.acquire(&session.actor, RequestKind::Frame)
    {
        let echo = Echo { re: id, ..Echo::default() };
        session.outbox.respond(frame::error(echo, refusal));
        return Handled::Wasted;
    }
    match body {
        RequestBody::Send { conversation, draft } => {
            send(sessions, session, id, conversation, draft)
        }
        RequestBody::Amend { conversation, client_msg_id, seq, amendment } => {
            let echo = Echo {
                re: id,
                conversation_id: Some(conversation.to_string()),
                client_msg_id: Some(client_msg_id.to_string()),
            };
            let command = UserCommand::Amend { client_msg_id, seq, amendment };
            submit_command(sessions, session, (echo, None), conversation, command);
        }
        RequestBody::Typing { conversation, active } => {
            handle_typing(sessions, session, id, conversation, active);
        }
        RequestBody::Receipt { conversation, kind, seq } => {
            if check_signal(sessions, session, id, conversation) {
                sessions.dispatcher.send_receipt(session, conversation, (kind, seq));
            }
        }
        RequestBody::SetPresence(choice) => sessions.presences.set(session, choice.into()),
        RequestBody::WatchPresence(users) => {
            if let Err(refusal) = watch_presence(sessions, session, users) {
                session.outbox.respond(frame::error(Echo { re: id, ..Echo::default() }, refusal));
            }
        }
        RequestBody::UnwatchPresence(users) => sessions.presences.unwatch(session, &users),
        RequestBody::Sync { after } => {
            sessions.sync(session, id, after);
            return Handled::Sync;
        }
        RequestBody::Resume { .. } if !is_first => {
            let reason = "resume must be the first frame of a session";
            let echo = Echo { re: id, ..Echo::default() };
            let refusal = Refusal::new(ErrorCode::ResumeInvalid, reason);
            session.outbox.respond(frame::error(echo, refusal));
        }
        RequestBody::Resume { ticket, after } => {
            session.begin_requests(backfill::weight(after.len()));
            session.outbox.settle(Settling::on_sync);
            session.outbox.on_resume();
            sessions.presences.begin_resume(session);
            let resuming = resume::resume(sessions.clone(), session.clone(), id, ticket, after);
            sessions.env.tasks.spawn_until_stop("resume", resuming);
            return Handled::Sync;
        }
        RequestBody::RenewToken { token } => {
            session.begin_requests(1);
            let renewing = handle_renewal(sessions.clone(), session.clone(), id, token);
            sessions.env.tasks.spawn_until_stop("renewal", session.queue_renewal(renewing));
        }
        RequestBody::Ping => {
            let echo = Echo { re: id, ..Echo::default() };
            session.outbox.respond(frame::response(
                "pong",
                echo,
                PongPayload { server_time_ms: unix_ms() },
            ));
        }
    }
    let is_refused = is_send && session.sends_refused_ms(sessions.env.now_ms()).is_some();
    if is_refused { Handled::Wasted } else { Handled::Request }
}

/// Returns whether a signal may be sent to a conversation. The client gets a response only on
/// error.
fn check_signal(
    sessions: &Sessions,
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
) -> bool {
    let requester = session.clone();
    let reject = move |refusal| {
        let echo = Echo { re, conversation_id: Some(conversation.to_string()), ..Echo::default() };
        requester.outbox.respond(frame::error(echo, refusal));
    };
    if let Err(refusal) = sessions.env.check_conversation(&session.actor.tenant, &conversation) {
        reject(refusal);
        return false;
    }
    // The home silently drops signals from non-members, so query it to give the client an error.
    if !session.is_attached(&conversation) {
        let empty_page = Query::History { before: Some(1), after: None, limit: 1, notes: false };
        let reply = Box::new(|result: Result<Answer, Refusal>| {
            if let Some(refusal) = result.err().filter(|refusal| !refusal.code.is_retryable()) {
                reject(refusal);
            }
        });
        sessions.route.submit(
            conversation,
            OwnerRequest::Query(Some(session.actor.clone()), empty_page),
            reply,
        );
    }
    true
}

/// Each watched user produces a response, so a long list is charged as several frames.
pub(crate) fn watch_presence(
    sessions: &Sessions,
    session: &Arc<Session>,
    users: Vec<UserId>,
) -> Result<(), Refusal> {
    for _ in 0..users.len() / PRESENCES_PER_FRAME {
        sessions.admission.rates.acquire(&session.actor, RequestKind::Frame)?;
    }
    sessions.presences.watch(session, users)
}

fn handle_typing(
    sessions: &Sessions,
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
    active: bool,
) {
    if check_signal(sessions, session, re, conversation)
        && !sessions.admission.shedding.sheds(Work::Typing)
        && session.should_forward_typing(conversation, active, sessions.env.now_ms())
    {
        sessions.route.signal(session.actor.clone(), conversation, Signal::Typing { active });
    }
}

/// Runs in its own task, because the token's key may have to be fetched.
async fn handle_renewal(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    re: Option<String>,
    token: String,
) {
    let echo = Echo { re, ..Echo::default() };
    session.outbox.respond(match renew_token(&sessions, &session, &token).await {
        Ok(renewed) => frame::response("token.renewed", echo, renewed),
        Err(refusal) => frame::error(echo, refusal),
    });
    session.end_requests(1);
}

/// Extends the session with a new token of the same user.
async fn renew_token(
    sessions: &Sessions,
    session: &Session,
    token: &str,
) -> Result<TokenRenewedPayload, Refusal> {
    let refused = |reason: String| Refusal::new(ErrorCode::Unauthenticated, reason);
    let claims = sessions.auth.issuers.verify(token, auth::Verifier::verify_identity).await;
    let claims = claims.map_err(|error| refused(error.to_string()))?;
    let actor = &session.actor;
    let is_same_device = claims.device.is_none() || claims.device == actor.device;
    if (&claims.tenant, &claims.user) != (&actor.tenant, &actor.user) || !is_same_device {
        return Err(refused("the token belongs to another user or device".to_owned()));
    }
    let expires_at_ms = sessions.env.limits.session_ends_ms(claims.session_exp_ms, unix_ms());
    session.renew(expires_at_ms, claims.signed_by);
    if !sessions.auth.verifier().trusts(claims.signed_by) {
        session.outbox.close(TOKEN_WITHDRAWN);
    }
    Ok(TokenRenewedPayload { expires_at_ms })
}

fn send(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
    draft: Draft,
) {
    let echo = Echo {
        re,
        conversation_id: Some(conversation.to_string()),
        client_msg_id: Some(draft.client_msg_id.to_string()),
    };
    let message_id = MessageId::derive(&conversation, &session.actor.user, &draft.client_msg_id);
    submit_command(
        sessions,
        session,
        (echo, Some(message_id)),
        conversation,
        UserCommand::Send(draft),
    );
}

/// Sends the home a command whose response is a `message.ack`.
fn submit_command(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    (echo, message_id): (Echo, Option<MessageId>),
    conversation: ConversationId,
    mut command: UserCommand,
) {
    let charged = charge_send(sessions, session);
    let admitted = charged
        .and_then(|()| sessions.env.check_conversation(&session.actor.tenant, &conversation));
    if let Err(refusal) = admitted {
        session.outbox.respond(frame::error(echo, refusal));
        return;
    }
    sessions.auth.erased.anonymize(&session.actor.tenant, &mut command);
    session.begin_request();
    let pending = PendingAck { session: session.clone(), echo, conversation, message_id };
    let reply = Box::new(move |result| pending.reply(result));
    let drain = || {
        let draining = drain_sends(sessions.clone(), session.clone(), conversation);
        sessions.env.tasks.spawn_unboxed_until_stop("attachments", draining);
    };
    if let Some((command, reply)) = session.send_queues.push(conversation, (command, reply), drain)
    {
        sessions.route.submit(
            conversation,
            OwnerRequest::Command(session.actor.clone(), command),
            reply,
        );
    }
}

/// Resolves attachments and submits the queued commands in order.
async fn drain_sends(sessions: Arc<Sessions>, session: Arc<Session>, conversation: ConversationId) {
    let mut outcome = Ok(());
    while let Some((mut command, reply)) = session.send_queues.pop(&conversation) {
        if let (Ok(()), UserCommand::Send(draft)) = (&outcome, &mut command) {
            outcome =
                attachments::resolve(&sessions.env, &session.actor, conversation, draft).await;
        }
        let Err(refusal) = outcome.clone() else {
            sessions.route.submit(
                conversation,
                OwnerRequest::Command(session.actor.clone(), command),
                reply,
            );
            continue;
        };
        // A retryable error also fails the commands queued behind this one, or they would overtake
        // its retry.
        if !refusal.code.is_retryable() {
            outcome = Ok(());
        }
        reply(Err(refusal));
    }
}

/// Charges a message or amendment to the rate limit.
///
/// # Errors
/// `rate_limited`, also until the retry delay of an earlier rejected message has passed.
fn charge_send(sessions: &Sessions, session: &Session) -> Result<(), Refusal> {
    let now_ms = sessions.env.now_ms();
    if let Some(wait_ms) = session.refuse_next_send(now_ms) {
        return Err(rates::rate_limited(Duration::from_millis(wait_ms), "send", "messages"));
    }
    let result = sessions.admission.rates.acquire(&session.actor, RequestKind::Send);
    if let Err(Refusal { retry_after_ms: Some(wait_ms), .. }) = &result {
        session.refuse_sends(now_ms, *wait_ms);
    }
    result
}

/// A message or amendment that awaits its acknowledgement.
struct PendingAck {
    session: Arc<Session>,
    echo: Echo,
    conversation: ConversationId,
    /// Set for new messages.
    message_id: Option<MessageId>,
}

impl PendingAck {
    fn reply(self, result: Result<Answer, Refusal>) {
        let Self { session, echo, conversation, message_id } = self;
        let frame = match result {
            Ok(Answer::Ack(ack)) => {
                let message_id = message_id.map(|id| id.to_string());
                let payload = AckPayload::new(&ack, message_id, conversation.shard.durability);
                frame::response("message.ack", echo, payload)
            }
            Ok(_) => frame::error(echo, internal()),
            Err(refusal) => frame::error(echo, refusal),
        };
        session.end_request(frame);
    }
}

fn reject(session: &Session, error: RequestError) -> Handled {
    let RequestError { code, message, re, conversation_id, client_msg_id } = error;
    let echo = Echo { re, conversation_id, client_msg_id };
    session.outbox.respond(frame::error(echo, Refusal::new(code, message)));
    // A newer client may send unknown frame types, so only a flood of them is abuse.
    if code == ErrorCode::BadFrame { Handled::Malformed } else { Handled::Wasted }
}
