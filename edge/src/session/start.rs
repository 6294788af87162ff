//! Session startup: lists the user's conversations, subscribes to them, and sends `hello`.
//!
//! A session must receive every change that is committed after `hello`. That holds once all homes
//! have responded to their watches, or once each watch has a floor from a replica, whichever is
//! first. If neither happens in time, `hello` is sent anyway, and conversations are attached when
//! their home responds.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conversation::delivery::{Settling, StartAt};
use futures_util::future::try_join;
use tasks::clock::unix_ms;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use wire::client::event::{Hello, HelloLimits};
use wire::command::{Answer, InboxItem, Positions, Query, Refusal, StoredPosition};
use wire::{ConversationId, ErrorCode, ZoneId, limits};

use super::Sessions;
use super::resume;
use crate::backfill::ended;
use crate::client::backfill_queue::BackfillRequest;
use crate::client::{PrivacySettings, Session, random_id};
use crate::delivery::dispatcher::Observer as _;
use crate::delivery::recipient::{AttachGuard, AttachProgress, ProgressCallback};
use crate::known_users;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::problem::internal;

/// Delay before a failed request to the user's own stream is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Homes that are near respond as fast as a replica, so that is read only after this time.
const NEAR_HOMES_WAIT: Duration = Duration::from_millis(250);
/// How long after an early `hello` a listing waits for the homes. It then names them as pending.
const LISTING_WAIT: Duration = Duration::from_secs(1);

/// A user's conversations, according to their stream.
struct Listing {
    lines: Vec<StoredPosition>,
    /// The versions of the stream at the first page and at the last.
    vers: (u64, u64),
    left: Option<BTreeMap<ConversationId, u64>>,
}

/// Attaches the session and queues `hello`.
pub(super) async fn start(
    sessions: &Arc<Sessions>,
    session: &Arc<Session>,
    on_progress: Option<ProgressCallback>,
) {
    session.outbox.settle(|settling| *settling = Settling::begin());
    let (ready, is_ready) = oneshot::channel();
    let attaching = attach(sessions.clone(), session.clone(), on_progress, ready);
    sessions.env.tasks.spawn_until_stop("attach", attaching);
    let is_ready = sessions.env.stop.run_until_cancelled(is_ready);
    if timeout(sessions.env.limits.hello_wait, is_ready).await.is_err() {
        metrics::counter!("hearth_edge_partial_session_starts_total").increment(1);
        tracing::info!(session = session.number, "sending hello before all homes have responded");
    }
    session.outbox.greet(hello(sessions, session));
}

/// Attaches the user's own stream and every conversation listed in it. Drops `ready` when `hello`
/// can be sent.
async fn attach(
    sessions: Arc<Sessions>,
    session: Arc<Session>,
    on_progress: Option<ProgressCallback>,
    ready: oneshot::Sender<Infallible>,
) {
    let sessions = &sessions;
    let session = &session;
    let actor = &session.actor;
    let Some(stream) = sessions.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return;
    };
    let mut stored = Box::pin(read_positions(sessions, session, stream, on_progress.is_none()));
    // The channel carries no value. It closes when the last guard is dropped.
    let (sender, mut attached) = mpsc::channel(1);
    let guard = AttachGuard::new(sender, on_progress.unwrap_or_else(|| Arc::new(|_| {})));
    let (mut listing, positions) = tokio::select! {
        biased;
        listing = Box::pin(list_at_home(sessions, session, stream)) => {
            let Some(listing) = listing else { return };
            (listing, None)
        }
        positions = &mut stored => (Listing::stored(session, &positions), Some(positions)),
    };
    subscribe(sessions, session, (stream, &mut listing), guard, positions.is_some());
    if listing.vers.0 == 0 {
        Box::pin(register(sessions, session)).await;
    }
    let positions = match positions {
        Some(positions) => positions,
        None => {
            let responded = async {
                attached.recv().await;
                wait_for_era(sessions, stream.shard.zone).await;
            };
            let positions = tokio::select! {
                biased;
                // This outlasts the wait for `hello`, which reports the timeout.
                _ = timeout(2 * sessions.env.limits.hello_wait, responded) => return,
                positions = stored => positions,
            };
            set_floors(sessions, session, &listing, &positions);
            positions
        }
    };
    if sessions.env.record_restore(stream.shard.zone, positions.restore) {
        sessions.on_era();
    }
    if let Some(private) = &positions.person.private {
        session.offer_privacy_settings(PrivacySettings::new(&positions.person.profile, private));
    }
    metrics::counter!("hearth_edge_replica_session_starts_total").increment(1);
    session.awaits_homes.store(true, Ordering::SeqCst);
    drop((ready, listing, positions));
    _ = timeout(LISTING_WAIT, attached.recv()).await;
    session.awaits_homes.store(false, Ordering::SeqCst);
    session.backfill.notify(BackfillRequest::HomesResponded);
}

/// Never resolves if the session cannot start from a replica.
async fn read_positions(
    sessions: &Sessions,
    session: &Session,
    stream: ConversationId,
    is_allowed: bool,
) -> Box<Positions> {
    if is_allowed {
        if !sessions.route.is_distant(stream.shard.zone) {
            tokio::time::sleep(NEAR_HOMES_WAIT).await;
        }
        let left_after_ms =
            if session.outbox.is_holding() { ended::listed_after_ms() } else { u64::MAX };
        let read = sessions.dispatcher.read_positions(stream, &session.actor, left_after_ms);
        if let Some(positions) = Box::pin(read).await {
            return positions;
        }
    }
    std::future::pending().await
}

impl Listing {
    fn stored(session: &Session, positions: &Positions) -> Self {
        Self {
            lines: positions.conversations.clone(),
            vers: (positions.stream_ver, positions.stream_ver),
            left: session.outbox.is_holding().then(|| ended::listed(&positions.leaves)),
        }
    }
}

/// Watches the user's stream and the listed conversations, from their floors if `has_floors`. The
/// stream reports every later join.
fn subscribe(
    sessions: &Sessions,
    session: &Arc<Session>,
    (stream, listing): (ConversationId, &mut Listing),
    guard: AttachGuard,
    has_floors: bool,
) {
    let dispatcher = &sessions.dispatcher;
    if let Some(left) = listing.left.take() {
        _ = session.history_access.listed_left.set(left);
    }
    for &line in &listing.lines {
        let StoredPosition { conversation, at_ver, .. } = line;
        guard.report(AttachProgress::Member { conversation, at_ver });
        if has_floors {
            dispatcher.set_floor(session, line, Some(guard.clone()));
        } else {
            dispatcher.attach(session, conversation, StartAt::Now { at_ver }, Some(guard.clone()));
        }
    }
    // This comes last, because the stream's events may end the listed memberships.
    dispatcher.attach(session, stream, StartAt::After(listing.vers.0), None);
    session.is_listed.store(true, Ordering::Release);
    guard.report(AttachProgress::Complete { stream, ver: listing.vers.1 });
    // Only the watches delay a listing.
    dispatcher.read_settings(session, (!has_floors).then_some(guard));
}

/// Gives a floor to each conversation that the user's home has listed.
fn set_floors(sessions: &Sessions, session: &Arc<Session>, listing: &Listing, stored: &Positions) {
    let stored = &stored.conversations;
    for line in &listing.lines {
        let index = stored.binary_search_by_key(&line.conversation, |it| it.conversation);
        let head = index.ok().and_then(|index| stored[index].head);
        sessions.dispatcher.set_floor(session, StoredPosition { head, ..*line }, None);
    }
}

/// Lists the user's conversations, retrying until the session ends.
async fn list_at_home(
    sessions: &Sessions,
    session: &Session,
    stream: ConversationId,
) -> Option<Listing> {
    let may_sync = session.outbox.is_holding();
    while !session.outbox.is_closed() {
        let left = async {
            if !may_sync {
                return Ok(None);
            }
            sessions.backfills.list_left(session, stream).await.map(Some)
        };
        match try_join(read_inbox(sessions, session, stream), left).await {
            Ok((listing, left)) => return Some(Listing { left, ..listing }),
            Err(refusal) if refusal.code == ErrorCode::Erased => {
                sessions.on_erased(session);
                break;
            }
            Err(refusal) if refusal.code.is_retryable() => tokio::time::sleep(RETRY_DELAY).await,
            Err(refusal) => {
                tracing::error!(session = session.number, code = %refusal.code, "failed to read the user's own stream");
                break;
            }
        }
    }
    None
}

async fn read_inbox(
    sessions: &Sessions,
    session: &Session,
    stream: ConversationId,
) -> Result<Listing, Refusal> {
    let mut all = Vec::new();
    let mut after = None;
    let mut first_ver = None;
    loop {
        let query = Query::Inbox { after, limit: 0 };
        let answer = sessions.route.query(stream, Some(session.actor.clone()), query).await?;
        let Answer::Inbox { lines, next, head_ver } = answer else { return Err(internal()) };
        all.extend(lines.into_iter().map(
            |InboxItem { conversation, at_ver, joined_seq, .. }| StoredPosition {
                conversation,
                at_ver,
                joined_seq,
                head: None,
                home: None,
            },
        ));
        let vers = (*first_ver.get_or_insert(head_ver), head_ver);
        if next.is_none() {
            return Ok(Listing { lines: all, vers, left: None });
        }
        after = next;
    }
}

/// Delays the first `hello` of a zone until the watch of the user's stream has reported its era.
async fn wait_for_era(sessions: &Sessions, zone: ZoneId) {
    let mut restores = sessions.env.restores.subscribe();
    let known = async { restores.wait_for(|restores| restores.contains_key(&zone)).await.is_ok() };
    let _ = timeout(sessions.env.limits.hello_wait, known).await;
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
