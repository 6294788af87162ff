//! Session startup: lists the user's conversations, subscribes to them, and sends `hello`.
//!
//! `hello` is delayed until all conversations are watched, so that no later event is missed. If a
//! home does not respond in time, `hello` is sent anyway and its conversations are attached when it
//! responds.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conversation::delivery::{Settling, StartAt};
use futures_util::future::try_join;
use tasks::clock::unix_ms;
use tokio::sync::mpsc;
use wire::client::event::{Hello, HelloLimits};
use wire::command::{Answer, InboxItem, Query, Refusal};
use wire::{ConversationId, ErrorCode, ZoneId, limits};

use super::Sessions;
use super::resume;
use crate::client::{Session, random_id};
use crate::delivery::dispatcher::Observer as _;
use crate::delivery::recipient::{AttachGuard, AttachProgress, ProgressCallback};
use crate::known_users;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::problem::internal;

/// Delay before a failed request to the user's own stream is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Attaches the session and queues `hello`.
pub(super) async fn start(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    on_progress: ProgressCallback,
) {
    session.outbox.settle(|settling| *settling = Settling::begin());
    let (sender, mut attached) = mpsc::channel(1);
    let guard = AttachGuard::new(sender, on_progress);
    let (task_sessions, task_session) = (sessions.clone(), session.clone());
    sessions.env.tasks.spawn_until_stop("attach", attach(task_sessions, task_session, guard));
    // The channel carries no value. It closes when the last guard is dropped.
    let attached = sessions.env.stop.run_until_cancelled(attached.recv());
    if tokio::time::timeout(sessions.env.limits.hello_wait, attached).await.is_err() {
        metrics::counter!("hearth_edge_partial_session_starts_total").increment(1);
        tracing::info!(session = session.number, "sending hello before all homes have responded");
    }
    session.outbox.greet(hello(sessions, session));
}

/// Attaches the user's own stream and every conversation listed in it, retrying until the session
/// ends.
async fn attach(sessions: Arc<Sessions>, session: Arc<Session>, guard: AttachGuard) {
    let actor = &session.actor;
    let Some(user_stream) = sessions.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return;
    };
    let mut after = None;
    let mut is_first = true;
    let is_sync_announced = session.outbox.is_holding();
    while !session.outbox.is_closed() {
        let needs_left = is_first && is_sync_announced;
        let left = async {
            if !needs_left {
                return Ok(None);
            }
            sessions.backfills.list_left(&session, user_stream).await.map(Some)
        };
        let page = inbox_page(&sessions, &session, user_stream, after);
        match try_join(page, left).await {
            Ok(((lines, next, head_ver), left)) => {
                if let Some(left) = left {
                    _ = session.history_access.listed_left.set(left);
                }
                if std::mem::take(&mut is_first) {
                    sessions.dispatcher.attach(
                        &session,
                        user_stream,
                        StartAt::After(head_ver),
                        None,
                    );
                    sessions.dispatcher.read_settings(&session, Some(guard.clone()));
                    if head_ver == 0 {
                        register(&sessions, &session).await;
                    }
                }
                for item in lines {
                    let (conversation, at_ver) = (item.conversation, item.at_ver);
                    guard.report(AttachProgress::Member { conversation, at_ver });
                    let from = StartAt::Now { at_ver: item.at_ver };
                    sessions.dispatcher.attach(
                        &session,
                        item.conversation,
                        from,
                        Some(guard.clone()),
                    );
                }
                if next.is_none() {
                    session.is_listed.store(true, Ordering::Release);
                    guard.report(AttachProgress::Complete { stream: user_stream, ver: head_ver });
                    return Box::pin(wait_for_era(&sessions, user_stream.shard.zone)).await;
                }
                after = next;
            }
            Err(refusal) if refusal.code == ErrorCode::Erased => {
                return sessions.on_erased(&session);
            }
            Err(refusal) if refusal.code.is_retryable() => tokio::time::sleep(RETRY_DELAY).await,
            Err(refusal) => {
                tracing::error!(session = session.number, code = %refusal.code, "failed to read the user's own stream");
                return;
            }
        }
    }
}

/// Delays the first `hello` of a zone until the watch of the user's stream has reported its era.
async fn wait_for_era(sessions: &Sessions, zone: ZoneId) {
    let mut restores = sessions.env.restores.subscribe();
    let known = async { restores.wait_for(|restores| restores.contains_key(&zone)).await.is_ok() };
    let _ = tokio::time::timeout(sessions.env.limits.hello_wait, known).await;
}

/// Registers the user before `hello`, so that they can be added to conversations once they have
/// received it.
async fn register(sessions: &Sessions, session: &Session) {
    while let Err(refusal) = known_users::register(&sessions.route, &session.actor).await {
        if !refusal.code.is_retryable() || session.outbox.is_closed() {
            tracing::warn!(session = session.number, code = %refusal.code, "failed to register the user");
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

type Page = (Vec<InboxItem>, Option<ConversationId>, u64);

async fn inbox_page(
    sessions: &Sessions,
    session: &Session,
    user_stream: ConversationId,
    after: Option<ConversationId>,
) -> Result<Page, Refusal> {
    match sessions
        .route
        .query(user_stream, Some(session.actor.clone()), Query::Inbox { after, limit: 0 })
        .await?
    {
        Answer::Inbox { lines, next, head_ver } => Ok((lines, next, head_ver)),
        _ => Err(internal()),
    }
}

fn hello(sessions: &Sessions, session: &Session) -> Encoded {
    let actor = &session.actor;
    // The lock orders this with the check of all sessions that follows a change of the era.
    let mut eras = session.eras.lock();
    let restore = sessions.env.restore_of(&actor.tenant);
    let era = *eras.greeted.insert(restore.unwrap_or_default().era);
    drop(eras);
    let hello = Hello {
        session_id: format!("ses_{}", random_id()),
        user_id: actor.user.to_string(),
        tenant: actor.tenant.to_string(),
        device_id: actor.device.as_ref().map(ToString::to_string).unwrap_or_default(),
        region: sessions.env.region_name.clone(),
        edge: sessions.env.node.to_string(),
        server_time_ms: unix_ms(),
        heartbeat_ms: u64::try_from(sessions.env.limits.heartbeat.as_millis()).unwrap_or(u64::MAX),
        resume: resume::issue_ticket(sessions, session, era),
        restore,
        limits: HelloLimits {
            frame_bytes: limits::FRAME_BYTES as u64,
            body_bytes: limits::BODY_BYTES as u64,
        },
    };
    frame::notice("hello", None, hello)
}
