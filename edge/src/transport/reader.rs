//! Sessions over plain HTTP, for networks that block WebSockets: [server-sent events](events) and
//! [long polling](poll).
//!
//! These sessions only receive; clients send through the [API](crate::api). A session ends with its
//! request, so each event carries a [cursor] from which the next request continues, at any edge.
//! The outbox and the backfill are the same as for a WebSocket.

mod cursor;
pub(crate) mod events;
mod left;
mod missing;
pub(crate) mod poll;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conversation::delivery::Settling;
use conversation::delivery::cursor::{CLOCK_SKEW_MS, ChangeAt, Cursor, Tracker};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tasks::clock::unix_ms;
use wire::client::close;
use wire::client::event::SyncDonePayload;
use wire::client::request::PresenceChoice;
use wire::command::Refusal;
use wire::{ConversationId, DeviceId, Epoch, Era, ErrorCode, UserId};

use crate::auth::actor_of;
use crate::client::{DEVICE_REMOVED, Session};
use crate::delivery::recipient::AttachProgress;
use crate::extract::user_list;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame::{self, Echo};
use crate::outbox::{Bound, Close, Outgoing};
use crate::problem::Refused;
use crate::session::requests::watch_presence;
use crate::shared::Shared;

/// A session that is missing a conversation because its home is down is closed after this time, so
/// that the next request can try again.
const INCOMPLETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Ends the response, so that the client reconnects with its cursor.
const RECONNECT: Close = Close { code: close::GOING_AWAY, reason: "reconnect to continue" };

/// Reads a session on behalf of the request that opened it.
struct Reader {
    open: OpenSession,
    tracker: Tracker,
    /// The era of the cursor. After a restore, it rises once the client has caught up.
    era: Era,
    /// The latest epoch of each conversation in which the client is behind.
    epochs: BTreeMap<ConversationId, Epoch>,
    /// Whether the catch-up is still in progress.
    is_behind: bool,
    /// Whether the client has been told that its device was removed.
    is_removal_reported: bool,
    /// Conversations that this request does not deliver. The cursor does not advance past their
    /// events.
    excluded: BTreeSet<ConversationId>,
}

/// Ends the session on drop, unless it was parked.
struct OpenSession {
    shared: Arc<Shared>,
    session: Arc<Session>,
    is_parked: bool,
}

impl OpenSession {
    fn era(&self) -> Era {
        self.session.eras.lock().greeted.unwrap_or_default()
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        if !self.is_parked {
            self.shared.sessions.end(&self.session);
        }
    }
}

/// The next item to send to the client.
enum Next {
    Ping,
    /// The missed events have been returned. The client is not notified.
    CaughtUp,
    Event {
        /// The event type.
        kind: String,
        /// The complete envelope.
        json: String,
    },
}

/// The fields of an event that determine its position.
#[derive(Deserialize)]
struct EventHead<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    conversation_id: Option<ConversationId>,
    payload: Payload,
}

#[derive(Deserialize)]
struct Payload {
    ver: Option<u64>,
    epoch: Option<u64>,
    ts_ms: Option<u64>,
    code: Option<ErrorCode>,
    listing: Option<IgnoredAny>,
}

/// The version at which the user joined a conversation, and the conversation's head if its home has
/// responded.
#[derive(Clone, Copy, Default)]
struct Membership {
    at_ver: u64,
    head: Option<ChangeAt>,
}

impl Reader {
    /// Opens a session that continues from the cursor, or from now if there is none. If `list` is
    /// set, a `sync.done` that lists all conversations follows `hello`.
    async fn begin(
        shared: Arc<Shared>,
        claims: auth::Claims,
        (device, presence): (Option<String>, Option<PresenceChoice>),
        from: Option<cursor::Position>,
        list: bool,
    ) -> Result<Self, Refused> {
        let claims = bind_device(claims, device)?;
        let starting = shared.sessions.admit(&actor_of(&claims)).await?;
        let session = shared.sessions.create(claims, &starting);
        let open = OpenSession { shared, session, is_parked: false };
        let started_ms = unix_ms();
        let progress = Arc::new(Mutex::new((BTreeMap::<ConversationId, Membership>::new(), None)));
        let recorded = progress.clone();
        let on_progress = move |progress| {
            let (memberships, user_stream) = &mut *recorded.lock();
            match progress {
                AttachProgress::Member { conversation, at_ver } => {
                    memberships.entry(conversation).or_default().at_ver = at_ver;
                }
                AttachProgress::Head { conversation, head } => {
                    memberships.entry(conversation).or_default().head = Some(head);
                }
                AttachProgress::Complete { stream, ver } => *user_stream = Some((stream, ver)),
            }
        };
        open.shared.sessions.begin(&open.session, starting, Arc::new(on_progress)).await;
        if let Some(choice) = presence {
            open.shared.presences.set(&open.session, choice.into());
        }
        // Responses that arrive after this point are ignored.
        let (memberships, user_stream) = std::mem::take(&mut *progress.lock());
        let Some(user_stream) = user_stream else {
            let actor = &open.session.actor;
            open.shared.auth.check_erasure(&actor.tenant, Some(&actor.user)).await?;
            let detail = "the user's home is not responding; retry later";
            return Err(Refused::new(ErrorCode::HomeUnavailable, detail));
        };
        let (from, era) = from.unzip();
        let era = era.unwrap_or_else(|| open.era());
        let since_ms =
            from.as_ref().map_or(started_ms.saturating_sub(CLOCK_SKEW_MS), Cursor::since_ms);
        let left =
            left::since(&open.shared, &open.session.actor.user, user_stream, since_ms).await?;
        let leave_positions = left.iter().filter_map(|(id, leave)| Some((*id, leave.as_ref()?.0)));
        let heads = memberships.iter().filter_map(|(id, it)| Some((*id, it.head?)));
        let tracker =
            Tracker::begin(started_ms, heads.clone().chain(leave_positions), from.clone());
        let epochs = heads.map(|(id, head)| (id, head.epoch.max(open.era().floor()))).collect();
        let unanswered = memberships.iter().filter(|(_, it)| it.head.is_none());
        let excluded = unanswered.map(|(id, _)| *id).collect();
        let mut reader = Self {
            open,
            tracker,
            era,
            epochs,
            is_behind: false,
            is_removal_reported: false,
            excluded,
        };
        for (id, leave) in left {
            match leave {
                // The tracker drops the event if the client already has it.
                Some((_, frame)) => reader.open.session.outbox.respond(frame),
                None => drop(reader.excluded.insert(id)),
            }
        }
        if list {
            reader.list(&memberships);
        }
        reader.catch_up(&memberships, from).await?;
        if !reader.excluded.is_empty() {
            reader.close_soon();
        }
        Ok(reader)
    }

    /// Queues the listing. Its versions spare the client a request for each unchanged conversation.
    fn list(&self, memberships: &BTreeMap<ConversationId, Membership>) {
        let OpenSession { shared, session, .. } = &self.open;
        let vers = memberships.iter().filter_map(|(id, it)| Some((*id, it.head?.ver))).collect();
        let mut done = SyncDonePayload { vers, ..SyncDonePayload::default() };
        shared.sessions.backfills.list(session, &BTreeSet::new(), &mut done);
        session.outbox.respond(frame::notice("sync.done", None, done));
    }

    /// Subscribes the session to the presence of users, as `presence.watch` does.
    fn watch(&self, users: Vec<UserId>) -> Result<(), Refused> {
        let OpenSession { shared, session, .. } = &self.open;
        if !users.is_empty() {
            watch_presence(&shared.sessions, session, users)?;
        }
        Ok(())
    }

    /// Starts sending the client the events that it missed, followed by live events.
    async fn catch_up(
        &mut self,
        memberships: &BTreeMap<ConversationId, Membership>,
        from: Option<Cursor>,
    ) -> Result<(), Refused> {
        let OpenSession { shared, session, .. } = &self.open;
        let Some(from) = from else {
            self.epochs.clear();
            session.outbox.settle(Settling::stop_waiting);
            return Ok(());
        };
        let mut after =
            missing::sync_positions(shared, memberships, &from, &mut self.excluded).await?;
        if self.era < self.open.era() {
            after.extend(
                Box::pin(missing::abandoned(&self.open, memberships, &from, self.era)).await?,
            );
        }
        self.epochs.retain(|conversation, _| after.contains_key(conversation));
        shared.sessions.sync(session, None, after);
        self.is_behind = true;
        Ok(())
    }

    /// Closes the session after [`INCOMPLETE_TIMEOUT`].
    fn close_soon(&self) {
        let session = self.open.session.clone();
        self.open.shared.env.tasks.spawn_until_stop("incomplete session", async move {
            tokio::time::sleep(INCOMPLETE_TIMEOUT).await;
            session.outbox.close(RECONNECT);
        });
    }

    /// Returns the cursor after the events sent so far.
    fn cursor(&self, poll: cursor::PollState) -> String {
        cursor::encode(
            &self.open.session.actor,
            &(self.tracker.cursor(), self.era),
            poll,
            unix_ms(),
        )
    }

    /// Returns the next item, or `None` when the session has ended.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Next>> {
        loop {
            let OpenSession { shared, session, .. } = &self.open;
            session.outbox.register(cx);
            let closing = session.outbox.closing();
            if closing == Some(DEVICE_REMOVED) && !self.is_removal_reported {
                // HTTP has no close code, and without a reason the client would reconnect.
                self.is_removal_reported = true;
                let refusal = Refusal::new(ErrorCode::Forbidden, DEVICE_REMOVED.reason);
                session.outbox.respond(frame::error(Echo::default(), refusal));
            }
            if closing.is_some() && session.outbox.responses() == 0 {
                return Poll::Ready(None);
            }
            let mut taken = None;
            session.outbox.take(Bound::new(&shared.env.limits), 0, |next| taken = Some(next));
            let Some(taken) = taken else { return Poll::Pending };
            // Polling the session counts as activity.
            session.mark_alive(shared.env.now_ms());
            match taken {
                Outgoing::Ping => return Poll::Ready(Some(Next::Ping)),
                Outgoing::Frame(frame) => {
                    if let Some(event) = self.process_frame(&frame) {
                        return Poll::Ready(Some(event));
                    }
                }
            }
        }
    }

    /// Advances the cursor past a frame, and returns the event unless the client should not get it.
    fn process_frame(&mut self, frame: &Encoded) -> Option<Next> {
        let json = frame.json();
        let text = std::str::from_utf8(&json).ok()?;
        let EventHead { kind, conversation_id, payload } = match serde_json::from_str(text) {
            Ok(head) => head,
            Err(error) => {
                tracing::error!(%error, "dropping an event whose envelope cannot be parsed");
                return None;
            }
        };
        let Payload { ver, epoch, ts_ms, code, listing } = payload;
        if let Some(conversation) = conversation_id {
            if self.excluded.contains(&conversation) {
                return None;
            }
            if code.is_some_and(ErrorCode::is_retryable) {
                // The backfill of this conversation failed. The next request retries it.
                self.excluded.insert(conversation);
                self.close_soon();
                return None;
            }
            if let Some(ver) = ver {
                // A `sync.reset` has no epoch, so use that of the conversation's head.
                let head_epoch = || self.epochs.get(&conversation).copied();
                let epoch = epoch.map(Epoch).or_else(head_epoch).unwrap_or_default();
                let change = ChangeAt { ver, epoch, ts_ms: ts_ms.unwrap_or_else(unix_ms) };
                if !self.tracker.send(&conversation, change) {
                    return None;
                }
            }
        }
        if kind == "sync.done" && listing.is_none() {
            self.is_behind = false;
            // The client sent no `sync`, so it does not get this frame.
            if self.excluded.is_empty() {
                self.tracker.caught_up();
                self.era = self.era.max(self.open.era());
            }
            return Some(Next::CaughtUp);
        }
        if self.tracker.is_full() {
            self.open.session.outbox.close(RECONNECT);
        }
        Some(Next::Event { kind: kind.into_owned(), json: text.to_owned() })
    }
}

/// Parses the `watch` parameter, which may be empty.
fn watch_list(list: Option<&str>) -> Result<Vec<UserId>, Refused> {
    list.filter(|list| !list.is_empty()).map_or(Ok(Vec::new()), |list| user_list("watch", list))
}

/// Binds the claims to the requested device.
fn bind_device(claims: auth::Claims, device: Option<String>) -> Result<auth::Claims, Refused> {
    let device = device.map(DeviceId::new).transpose();
    let device = device.map_err(|error| Refused::bad_request(error.to_string()))?;
    match (&claims.device, device) {
        (Some(bound), Some(requested)) if *bound != requested => {
            let detail = "the token is bound to another device";
            Err(Refused::new(ErrorCode::Forbidden, detail))
        }
        (Some(_), _) | (None, None) => Ok(claims),
        (None, requested) => Ok(auth::Claims { device: requested, ..claims }),
    }
}
