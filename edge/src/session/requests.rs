//! Dispatches the frames of a client. `wire` and the home validate them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conversation::delivery::Settling;
use limits::overload::Work;
use tasks::clock::unix_ms;
use telemetry::requests::{EntryPoint, Outcome, Timer, WEBSOCKET};
use telemetry::sends::SendOutcome;
use telemetry::trace::Span;
use wire::client::event::{AckPayload, PongPayload, TokenRenewedPayload};
use wire::client::request::{RequestBody, SyncAfter};
use wire::client::{Request, RequestError};
use wire::command::{Answer, Query, Refusal, UserCommand};
use wire::signal::Signal;
use wire::trace::TraceParent;
use wire::{ClientMsgId, ConversationId, Durability, ErrorCode, MessageId, UserId};

use super::Sessions;
use super::{resume, sends};
use crate::admission::rates::{self, RequestKind};
use crate::backfill;
use crate::client::send_queues::QueuedCommand;
use crate::client::{Session, TOKEN_WITHDRAWN};
use crate::outbox::frame::{self, Echo};
use crate::problem::internal;
use crate::route::{OwnerRequest, Reply};
use crate::send_metrics::SendAttempt;
use crate::streaming::Streaming;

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

/// A parsed request from any transport.
pub(crate) struct TracedRequest {
    pub(crate) request: Request,
    /// The client's `traceparent`, if it sent one.
    pub(crate) parent: Option<TraceParent>,
    /// For a message, the one that the home must have accepted first.
    pub(crate) predecessor: Option<ClientMsgId>,
}

/// A message or amendment on its way to the home.
struct Submission {
    conversation: ConversationId,
    command: UserCommand,
    predecessor: Option<ClientMsgId>,
    echo: Echo,
    /// Set for new messages.
    message_id: Option<MessageId>,
    span: Span,
    timer: Timer,
}

/// Handles one text frame.
pub(crate) fn handle(sessions: &Arc<Sessions>, session: &Arc<Session>, text: &str) -> Handled {
    let is_first = session.is_first_frame();
    let (request, parent) = match Request::parse_traced(text) {
        Ok(request) => request,
        Err(error) => {
            WEBSOCKET.start("other").finish(Outcome::Rejected);
            // The error does not include the frame's type.
            if error.client_msg_id.is_some() && text.contains("\"message.send\"") {
                sessions.env.sends.start().finish(SendOutcome::Rejected);
            }
            return reject(session, error);
        }
    };
    let traced = TracedRequest { request, parent, predecessor: None };
    handle_request(sessions, session, traced, is_first, &WEBSOCKET)
}

/// Handles a parsed request, and counts it at `entry_point`.
pub(crate) fn handle_request(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    traced: TracedRequest,
    is_first: bool,
    entry_point: &'static EntryPoint,
) -> Handled {
    let body = &traced.request.body;
    let timer = entry_point.start(operation(body));
    // Amendments cost as much log space as messages, so they are charged as sends.
    let is_send = matches!(body, RequestBody::Send { .. } | RequestBody::Amend { .. });
    if !is_send
        && let Err(refusal) = sessions.admission.rates.acquire(&session.actor, RequestKind::Frame)
    {
        timer.finish(refusal.code.into());
        let echo = Echo { re: traced.request.id, ..Echo::default() };
        session.outbox.respond(frame::error(echo, refusal));
        return Handled::Wasted;
    }
    if is_first && continues_a_session(body) {
        metrics::counter!("hearth_reconnects_total").increment(1);
    }
    let handled = dispatch(sessions, session, traced, is_first, timer);
    let is_refused = is_send && session.sends_refused_ms(sessions.env.now_ms()).is_some();
    if is_refused { Handled::Wasted } else { handled }
}

/// Returns the metric label of a frame.
fn operation(body: &RequestBody) -> &'static str {
    match body {
        RequestBody::Send { .. } => "send",
        RequestBody::Amend { .. } => "amend",
        RequestBody::Typing { .. } => "typing",
        RequestBody::Receipt { .. } => "receipt",
        RequestBody::SetPresence(_)
        | RequestBody::WatchPresence(_)
        | RequestBody::UnwatchPresence(_) => "presence",
        RequestBody::Sync { .. } | RequestBody::Resume { .. } => "sync",
        RequestBody::RenewToken { .. } => "token",
        RequestBody::Ping => "ping",
    }
}

fn continues_a_session(body: &RequestBody) -> bool {
    matches!(body, RequestBody::Resume { .. })
        || matches!(body, RequestBody::Sync { after, .. } if !after.is_empty())
}

fn dispatch(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    traced: TracedRequest,
    is_first: bool,
    timer: Timer,
) -> Handled {
    let TracedRequest { request: Request { id, body }, parent, predecessor } = traced;
    let mut outcome = Outcome::Ok;
    let mut handled = Handled::Request;
    match body {
        RequestBody::Send { conversation, draft } => {
            let span = Span::request("message.send", &sessions.env.node, parent);
            let echo = Echo {
                re: id,
                conversation_id: Some(conversation.to_string()),
                client_msg_id: Some(draft.client_msg_id.to_string()),
            };
            let message_id =
                Some(MessageId::derive(&conversation, &session.actor.user, &draft.client_msg_id));
            let command = UserCommand::Send(draft);
            let submission =
                Submission { conversation, command, predecessor, echo, message_id, span, timer };
            submit_command(sessions, session, submission);
            return handled;
        }
        RequestBody::Amend { conversation, client_msg_id, seq, amendment } => {
            let echo = Echo {
                re: id,
                conversation_id: Some(conversation.to_string()),
                client_msg_id: Some(client_msg_id.to_string()),
            };
            let command = UserCommand::Amend { client_msg_id, seq, amendment };
            let span = Span::request("message.amend", &sessions.env.node, parent);
            let submission = Submission {
                conversation,
                command,
                predecessor,
                echo,
                message_id: None,
                span,
                timer,
            };
            submit_command(sessions, session, submission);
            return handled;
        }
        RequestBody::Typing { conversation, active, draft: draft @ Some(_), thread } => {
            let reply = draft_reply(session, id, conversation, timer);
            sessions.streaming.submit(&session.actor, conversation, active, draft, thread, reply);
            return handled;
        }
        RequestBody::Typing { conversation, active, draft: None, thread } => {
            outcome = handle_typing(sessions, session, id, conversation, active, thread);
        }
        RequestBody::Receipt { conversation, kind, seq, thread: Some(root) } => {
            session.begin_requests(1);
            let dispatcher = sessions.dispatcher.clone();
            let session = session.clone();
            sessions.env.tasks.spawn_until_stop("receipt", async move {
                let actor = &session.actor;
                let sent =
                    dispatcher.send_thread_receipt(actor, conversation, root, kind, seq).await;
                timer.finish(Outcome::of(&sent));
                if let Err(refusal) = sent {
                    let conversation_id = Some(conversation.to_string());
                    let echo = Echo { re: id, conversation_id, ..Echo::default() };
                    session.outbox.respond(frame::error(echo, refusal));
                }
                session.end_requests(1);
            });
            return handled;
        }
        RequestBody::Receipt { conversation, kind, seq, thread: None } => {
            if check_signal(sessions, session, id, conversation) {
                sessions.dispatcher.send_receipt(session, conversation, kind, seq);
            } else {
                outcome = Outcome::Rejected;
            }
        }
        RequestBody::SetPresence(choice) => sessions.presences.set(session, choice.into()),
        RequestBody::WatchPresence(users) => {
            if let Err(refusal) = watch_presence(sessions, session, users) {
                outcome = refusal.code.into();
                session.outbox.respond(frame::error(Echo { re: id, ..Echo::default() }, refusal));
            }
        }
        RequestBody::UnwatchPresence(users) => sessions.presences.unwatch(session, &users),
        RequestBody::Sync { after, epochs, ended, era } => {
            if era.is_some() {
                session.eras.lock().stated = era;
            }
            sessions.sync(session, id, after, epochs, ended);
            handled = Handled::Sync;
        }
        RequestBody::Resume { .. } if !is_first => {
            outcome = Outcome::Rejected;
            let reason = "resume must be the first frame of a session";
            let echo = Echo { re: id, ..Echo::default() };
            let refusal = Refusal::new(ErrorCode::ResumeInvalid, reason);
            session.outbox.respond(frame::error(echo, refusal));
        }
        RequestBody::Resume { ticket, after, epochs } => {
            start_resume(sessions, session, id, ticket, after, epochs);
            handled = Handled::Sync;
        }
        RequestBody::RenewToken { token } => {
            session.begin_requests(1);
            let renewing = handle_renewal(sessions.clone(), session.clone(), id, token, timer);
            sessions.env.tasks.spawn_until_stop("renewal", session.queue_renewal(renewing));
            return handled;
        }
        RequestBody::Ping => {
            let echo = Echo { re: id, ..Echo::default() };
            let pong = PongPayload { server_time_ms: unix_ms() };
            session.outbox.respond(frame::response("pong", echo, pong));
        }
    }
    timer.finish(outcome);
    handled
}

fn start_resume(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    id: Option<String>,
    ticket: String,
    after: BTreeMap<ConversationId, SyncAfter>,
    epochs: BTreeMap<ConversationId, u64>,
) {
    session.begin_requests(backfill::weight(after.len()));
    session.outbox.settle(Settling::on_sync);
    session.outbox.on_resume();
    resume::note_issue(session, &ticket);
    sessions.presences.begin_resume(session);
    let resuming = resume::resume(sessions.clone(), session.clone(), id, ticket, after, epochs);
    sessions.env.tasks.spawn_until_stop("resume", resuming);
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
        let reply = Box::new(|result: Result<Answer, Refusal>| {
            if let Some(refusal) = result.err().filter(|refusal| !refusal.code.is_retryable()) {
                reject(refusal);
            }
        });
        sessions.route.submit(
            conversation,
            OwnerRequest::Query(Some(session.actor.clone()), Query::membership_check()),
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
    thread: Option<u64>,
) -> Outcome {
    if !check_signal(sessions, session, re, conversation) {
        return Outcome::Rejected;
    }
    let is_due = !sessions.admission.shedding.sheds(Work::Typing)
        && session.should_forward_typing(conversation, active, sessions.env.now_ms());
    let actor = &session.actor;
    if Streaming::may_end_reply(actor, &conversation, active) {
        sessions.streaming.submit(actor, conversation, active, None, thread, Box::new(drop));
    } else if is_due {
        sessions.route.signal(actor.clone(), conversation, Signal::Typing { active, thread });
    }
    Outcome::Ok
}

/// The client gets a response only on error.
fn draft_reply(
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
    timer: Timer,
) -> Reply {
    let requester = session.clone();
    Box::new(move |result: Result<Answer, Refusal>| {
        timer.finish(Outcome::of(&result));
        if let Err(refusal) = result {
            let conversation_id = Some(conversation.to_string());
            let echo = Echo { re, conversation_id, ..Echo::default() };
            requester.outbox.respond(frame::error(echo, refusal));
        }
    })
}

/// Runs in its own task, because the token's key may have to be fetched.
async fn handle_renewal(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    re: Option<String>,
    token: String,
    timer: Timer,
) {
    let echo = Echo { re, ..Echo::default() };
    let renewed = renew_token(&sessions, &session, &token).await;
    timer.finish(Outcome::of(&renewed));
    session.outbox.respond(match renewed {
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
    let mut claims = claims.map_err(|error| refused(error.to_string()))?;
    let actor = &session.actor;
    let is_same_device = claims.device.is_none() || claims.device == actor.device;
    if (&claims.tenant, &claims.user) != (&actor.tenant, &actor.user) || !is_same_device {
        return Err(refused("the token belongs to another user or device".to_owned()));
    }
    sessions.auth.correct_date(&mut claims).await?;
    sessions.auth.check_revocation(&claims)?;
    sessions.auth.revocations.update_roles(&mut claims);
    sessions.auth.report_roles(&claims);
    let expires_at_ms = sessions.env.limits.session_ends_ms(claims.session_exp_ms, unix_ms());
    session.renew(expires_at_ms, claims.signed_by);
    if actor.user.is_account() {
        *session.renewed_login.lock() = Some(claims.issued);
        // A logout that arrived after the check above has not seen this login.
        sessions.end_if_revoked(session);
    }
    if !sessions.auth.verifier().trusts(claims.signed_by) {
        session.outbox.close(TOKEN_WITHDRAWN);
    }
    Ok(TokenRenewedPayload { expires_at_ms })
}

/// Sends the home a command whose response is a `message.ack`.
fn submit_command(sessions: &Arc<Sessions>, session: &Arc<Session>, submission: Submission) {
    let Submission { conversation, mut command, predecessor, echo, message_id, mut span, timer } =
        submission;
    let attempt = message_id.map(|id| {
        let attempt = Arc::new(sessions.env.sends.start());
        let home = sessions.route.homes.shard_of(&conversation).home;
        attempt.identify(&session.actor.tenant, id, home);
        attempt
    });
    let measurement = Measurement { timer, attempt: attempt.clone() };
    let charged = charge_send(sessions, session);
    let admitted = charged
        .and_then(|()| sessions.env.check_conversation(&session.actor.tenant, &conversation));
    if let Err(refusal) = admitted {
        measurement.finish(Err(&refusal));
        span.set_error(Some(refusal.code.as_str()));
        session.outbox.respond(frame::error(echo, refusal));
        return;
    }
    sessions.auth.erased.anonymize(&session.actor.tenant, &mut command);
    session.begin_request();
    let parent = span.context();
    let durability = sessions.env.world.durability_of(&conversation.shard);
    let pending =
        PendingAck { session: session.clone(), echo, durability, message_id, span, measurement };
    let reply = Box::new(move |result| pending.reply(result));
    sends::submit(
        sessions,
        session,
        conversation,
        QueuedCommand { command, predecessor, parent, attempt, reply },
    );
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
    durability: Durability,
    /// Set for new messages.
    message_id: Option<MessageId>,
    span: Span,
    measurement: Measurement,
}

impl PendingAck {
    fn reply(self, result: Result<Answer, Refusal>) {
        let Self { session, echo, durability, message_id, mut span, measurement } = self;
        measurement.finish(result.as_ref());
        span.set_error(result.as_ref().err().map(|refusal| refusal.code.as_str()));
        let frame = match result {
            Ok(Answer::Ack(ack)) => {
                let message_id = message_id.map(|id| id.to_string());
                let payload = AckPayload::new(&ack, message_id, durability);
                frame::response("message.ack", echo, payload)
            }
            Ok(_) => frame::error(echo, internal()),
            Err(refusal) => frame::error(echo, refusal),
        };
        session.end_request(frame);
    }
}

/// The metrics of a message or amendment.
struct Measurement {
    timer: Timer,
    /// Set for new messages.
    attempt: Option<Arc<SendAttempt>>,
}

impl Measurement {
    fn finish(self, result: Result<&Answer, &Refusal>) {
        self.timer.finish(result.map_or_else(|refusal| refusal.code.into(), |_| Outcome::Ok));
        let Some(attempt) = self.attempt else { return };
        attempt.finish(match result {
            Ok(Answer::Ack(ack)) if ack.duplicate => SendOutcome::Duplicate,
            Ok(Answer::Ack(_)) => SendOutcome::Acked,
            Ok(_) => SendOutcome::Internal,
            Err(refusal) => refusal.code.into(),
        });
    }
}

fn reject(session: &Session, error: RequestError) -> Handled {
    let RequestError { code, message, re, conversation_id, client_msg_id } = error;
    let echo = Echo { re, conversation_id, client_msg_id };
    session.outbox.respond(frame::error(echo, Refusal::new(code, message)));
    // A newer client may send unknown frame types, so only a flood of them is abuse.
    if code == ErrorCode::BadFrame { Handled::Malformed } else { Handled::Wasted }
}
