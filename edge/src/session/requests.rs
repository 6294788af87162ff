//! What a client asks on its session. Checks are `wire`'s and the home's; here a frame finds its
//! way.

use std::sync::Arc;
use std::time::Duration;

use conversation::delivery::Settling;
use limits::overload::Work;
use tasks::clock::unix_ms;
use wire::client::event::{AckPayload, PongPayload, ReceiptKind, TokenRenewedPayload};
use wire::client::request::RequestBody;
use wire::client::{Request, RequestError};
use wire::command::{Answer, Draft, Query, Refusal, UserCommand};
use wire::signal::Signal;
use wire::{ConversationId, ErrorCode, MessageId, UserId};

use super::frame::{self, Echo};
use super::reading;
use super::resume;
use super::state::{Session, TOKEN_WITHDRAWN};
use crate::attachments;
use crate::backfill::{self, requests::BackfillRequest};
use crate::rates::{self, Asked};
use crate::route::Ask;
use crate::shared::Shared;

/// Users whose presence is asked for at the price of one frame.
const PRESENCES_PER_FRAME: usize = 100;

/// What a text frame was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    /// Something that is answered.
    Asked,
    /// A `sync` or a `resume`. Events wait until it is placed.
    Sync,
    /// No frame of the protocol, which a client may not send too often.
    Nonsense,
}

/// Handles one text frame.
pub(crate) fn handle(shared: &Arc<Shared>, session: &Arc<Session>, text: &str) -> Handled {
    let is_first = session.speaks_first();
    let Request { id, body } = match Request::parse(text) {
        Ok(request) => request,
        Err(error) => return refuse(session, error),
    };
    // Changes of messages cost the log what messages do, and are counted with them.
    if !matches!(body, RequestBody::Send { .. } | RequestBody::Amend { .. })
        && let Err(refusal) = shared.rates.take(&session.actor, Asked::Frame)
    {
        let echo = Echo { re: id, ..Echo::default() };
        session.outbox.answer(frame::error(echo, refusal));
        return Handled::Asked;
    }
    match body {
        RequestBody::Send { conversation, draft } => send(shared, session, id, conversation, draft),
        RequestBody::Amend { conversation, client_msg_id, seq, amendment } => {
            let echo = Echo {
                re: id,
                conversation_id: Some(conversation.to_string()),
                client_msg_id: Some(client_msg_id.to_string()),
            };
            let command = UserCommand::Amend { client_msg_id, seq, amendment };
            change(shared, session, (echo, None), conversation, command);
        }
        RequestBody::Typing { conversation, active } => {
            typing(shared, session, id, conversation, active);
        }
        RequestBody::Receipt { conversation, kind, seq } => {
            if admits_signal(shared, session, id, conversation) {
                receipt(shared, session, conversation, (kind, seq));
            }
        }
        RequestBody::SetPresence(choice) => shared.presences.set(session, choice.into()),
        RequestBody::WatchPresence(users) => {
            if let Err(refusal) = watch_presence(shared, session, users) {
                session.outbox.answer(frame::error(Echo { re: id, ..Echo::default() }, refusal));
            }
        }
        RequestBody::UnwatchPresence(users) => shared.presences.unwatch(session, &users),
        RequestBody::Sync { after } => {
            session.begin_requests(backfill::weight(after.len()));
            // Before it is queued: whoever places it must find it counted.
            session.outbox.settle(Settling::sync);
            backfill::request(shared, session, BackfillRequest::Sync { re: id, after });
            return Handled::Sync;
        }
        RequestBody::Resume { .. } if !is_first => {
            let why = "a resume is the first frame of its session";
            let echo = Echo { re: id, ..Echo::default() };
            let refusal = Refusal::new(ErrorCode::ResumeInvalid, why);
            session.outbox.answer(frame::error(echo, refusal));
        }
        RequestBody::Resume { ticket, after } => {
            session.begin_requests(backfill::weight(after.len()));
            session.outbox.settle(Settling::sync);
            shared.presences.begin_resume(session);
            let resuming = resume::resume(shared.clone(), session.clone(), id, ticket, after);
            shared.tasks.spawn_until_stop("resume", resuming);
            return Handled::Sync;
        }
        RequestBody::RenewToken { token } => {
            session.begin_requests(1);
            let renewing = answer_renewal(shared.clone(), session.clone(), id, token);
            shared.tasks.spawn_until_stop("renewal", session.queue_renewal(renewing));
        }
        RequestBody::Ping => {
            let echo = Echo { re: id, ..Echo::default() };
            session.outbox.answer(frame::answer(
                "pong",
                echo,
                PongPayload { server_time_ms: unix_ms() },
            ));
        }
    }
    Handled::Asked
}

/// Whether a signal may go to a conversation. It is answered only if not.
fn admits_signal(
    shared: &Shared,
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
) -> bool {
    let to = session.clone();
    let refuse = move |refusal| {
        let echo = Echo { re, conversation_id: Some(conversation.to_string()), ..Echo::default() };
        to.outbox.answer(frame::error(echo, refusal));
    };
    if let Err(refusal) = shared.admits(&session.actor.tenant, &conversation) {
        refuse(refusal);
        return false;
    }
    // The home drops a stranger's signal without a word, and it alone knows who is one.
    if !session.is_attached(&conversation) {
        let empty_page = Query::History { before: Some(1), after: None, limit: 1, notes: false };
        let reply = Box::new(|answer: Result<Answer, Refusal>| {
            if let Some(refusal) = answer.err().filter(|refusal| !refusal.code.is_retryable()) {
                refuse(refusal);
            }
        });
        shared.route.ask(conversation, Ask::Query(Some(session.actor.clone()), empty_page), reply);
    }
    true
}

/// Every user is answered for, so many of them count as more frames.
fn watch_presence(
    shared: &Shared,
    session: &Arc<Session>,
    users: Vec<UserId>,
) -> Result<(), Refusal> {
    for _ in 0..users.len() / PRESENCES_PER_FRAME {
        shared.rates.take(&session.actor, Asked::Frame)?;
    }
    shared.presences.watch(session, users)
}

fn receipt(
    shared: &Shared,
    session: &Session,
    conversation: ConversationId,
    (kind, seq): (ReceiptKind, u64),
) {
    session.said().note(conversation, kind, seq);
    for said in reading::receipts(session, kind, seq) {
        shared.route.receipt(session, conversation, said);
    }
}

fn typing(
    shared: &Shared,
    session: &Arc<Session>,
    re: Option<String>,
    conversation: ConversationId,
    active: bool,
) {
    if admits_signal(shared, session, re, conversation)
        && !shared.shedding.sheds(Work::Typing)
        && session.is_typing_news(conversation, active, shared.now_ms())
    {
        shared.route.signal(session.actor.clone(), conversation, Signal::Typing { active });
    }
}

/// In a task of its own: the token's key may have to be fetched.
async fn answer_renewal(
    shared: Arc<Shared>,
    session: Arc<Session>,
    re: Option<String>,
    token: String,
) {
    let echo = Echo { re, ..Echo::default() };
    session.outbox.answer(match renew_token(&shared, &session, &token).await {
        Ok(renewed) => frame::answer("token.renewed", echo, renewed),
        Err(refusal) => frame::error(echo, refusal),
    });
    session.end_requests(1);
}

/// The session goes on for as long as another token of its user allows.
async fn renew_token(
    shared: &Shared,
    session: &Session,
    token: &str,
) -> Result<TokenRenewedPayload, Refusal> {
    let refused = |why: String| Refusal::new(ErrorCode::Unauthenticated, why);
    let claims = shared.issuers.verify(token, auth::Verifier::verify_identity).await;
    let claims = claims.map_err(|error| refused(error.to_string()))?;
    let actor = &session.actor;
    let is_same_device = claims.device.is_none() || claims.device == actor.device;
    if (&claims.tenant, &claims.user) != (&actor.tenant, &actor.user) || !is_same_device {
        return Err(refused("the token is another user's, or another device's".to_owned()));
    }
    let expires_at_ms = shared.limits.session_ends_ms(claims.session_exp_ms, unix_ms());
    session.renew(expires_at_ms, claims.signed_by);
    if !shared.verifier().trusts(claims.signed_by) {
        session.outbox.close(TOKEN_WITHDRAWN);
    }
    Ok(TokenRenewedPayload { expires_at_ms })
}

fn send(
    shared: &Arc<Shared>,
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
    change(shared, session, (echo, Some(message_id)), conversation, UserCommand::Send(draft));
}

/// Asks the home for a change that is answered by `message.ack`.
fn change(
    shared: &Arc<Shared>,
    session: &Arc<Session>,
    (echo, message_id): (Echo, Option<MessageId>),
    conversation: ConversationId,
    command: UserCommand,
) {
    let counted = count_send(shared, session);
    let admitted = counted.and_then(|()| shared.admits(&session.actor.tenant, &conversation));
    if let Err(refusal) = admitted {
        session.outbox.answer(frame::error(echo, refusal));
        return;
    }
    session.begin_request();
    let sent = Sent { session: session.clone(), echo, conversation, message_id };
    let reply = Box::new(move |result| sent.reply(result));
    let drain = || {
        let draining = drain_sends(shared.clone(), session.clone(), conversation);
        shared.tasks.spawn_until_stop("attachments", draining);
    };
    if let Some((command, reply)) = session.send_queues.push(conversation, (command, reply), drain)
    {
        shared.route.ask(conversation, Ask::Command(session.actor.clone(), command), reply);
    }
}

/// Resolves attachments and passes the queued commands on, in order.
async fn drain_sends(shared: Arc<Shared>, session: Arc<Session>, conversation: ConversationId) {
    let mut outcome = Ok(());
    while let Some((mut command, reply)) = session.send_queues.pop(&conversation) {
        if let (Ok(()), UserCommand::Send(draft)) = (&outcome, &mut command) {
            outcome = attachments::resolve(&shared, &session.actor, conversation, draft).await;
        }
        let Err(refusal) = outcome.clone() else {
            shared.route.ask(conversation, Ask::Command(session.actor.clone(), command), reply);
            continue;
        };
        // A retryable refusal also meets the commands behind it, or they would pass the retry.
        if !refusal.code.is_retryable() {
            outcome = Ok(());
        }
        reply(Err(refusal));
    }
}

/// Counts a message, or a change of one.
///
/// # Errors
/// `rate_limited`, until the time that an earlier message was given is over.
fn count_send(shared: &Shared, session: &Session) -> Result<(), Refusal> {
    let now_ms = shared.now_ms();
    if let Some(wait_ms) = session.sends_refused_ms(now_ms) {
        return Err(rates::refused(Duration::from_millis(wait_ms), "send", "messages"));
    }
    let taken = shared.rates.take(&session.actor, Asked::Send);
    if let Err(Refusal { retry_after_ms: Some(wait_ms), .. }) = &taken {
        session.refuse_sends(now_ms, *wait_ms);
    }
    taken
}

/// A message that a session has sent, or changed.
struct Sent {
    session: Arc<Session>,
    echo: Echo,
    conversation: ConversationId,
    /// Of a new message.
    message_id: Option<MessageId>,
}

impl Sent {
    fn reply(self, result: Result<Answer, Refusal>) {
        let Self { session, echo, conversation, message_id } = self;
        let frame = match result {
            Ok(Answer::Ack(ack)) => {
                let message_id = message_id.map(|id| id.to_string());
                let payload = AckPayload::new(&ack, message_id, conversation.shard.durability);
                frame::answer("message.ack", echo, payload)
            }
            Ok(_) => frame::error(echo, frame::internal()),
            Err(refusal) => frame::error(echo, refusal),
        };
        session.end_request(frame);
    }
}

fn refuse(session: &Session, error: RequestError) -> Handled {
    let RequestError { code, message, re, conversation_id, client_msg_id } = error;
    let echo = Echo { re, conversation_id, client_msg_id };
    session.outbox.answer(frame::error(echo, Refusal::new(code, message)));
    // Types of a later version and bodies that are too long are no abuse.
    if code == ErrorCode::BadFrame { Handled::Nonsense } else { Handled::Asked }
}
