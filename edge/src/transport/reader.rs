//! Reads a session from a [cursor](conversation::delivery::cursor), and advances the cursor past each
//! event. The HTTP transports give the cursor to the client, and MQTT stores it. The outbox and the
//! backfill are the same as for a WebSocket.

mod left;
mod missing;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conversation::delivery::cursor::{CLOCK_SKEW_MS, ChangeAt, Cursor, Tracker};
use conversation::delivery::{Settling, StartAt};
use futures_util::future::select_all;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tasks::clock::unix_ms;
use wire::client::close;
use wire::client::event::SyncDonePayload;
use wire::command::Delivery;
use wire::{ConversationId, Epoch, Era, ErrorCode};

use self::left::{Leave, Missed};
use crate::auth::actor_of;
use crate::backfill::own_stream::Recent;
use crate::backfill::search::changes;
use crate::client::Session;
use crate::delivery::recipient::AttachProgress;
use crate::outbox::encoded::Encoded;
use crate::outbox::{Close, frame};
use crate::problem::Refused;
use crate::shared::Shared;

/// A session that is missing a conversation because its home is down is closed after this time, so
/// that the next request can try again.
const INCOMPLETE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which a client can use its cursor.
pub(super) const CURSOR_LIFETIME_MS: u64 = 24 * 3_600 * 1_000;

/// Maximum number of excluded conversations whose homes are probed.
const PROBES_MAX: usize = 16;

/// Ends the session, so that the next one continues from its cursor.
pub(super) const RECONNECT: Close =
    Close { code: close::GOING_AWAY, reason: "reconnect to continue" };

/// A cursor and the era of the history that it refers to.
pub(super) type Position = (Cursor, Era);

/// A session and the cursor after the events that have been read from it.
pub(super) struct Reader {
    pub(super) open: OpenSession,
    pub(super) tracker: Tracker,
    /// The era of the cursor. After a restore, it rises once the client has caught up.
    pub(super) era: Era,
    /// The latest epoch of each conversation in which the client is behind.
    epochs: BTreeMap<ConversationId, Epoch>,
    /// The `ver` of each removal that the catch-up has yet to reach.
    leaving: BTreeMap<ConversationId, u64>,
    /// The catch-up's `sync.done` has arrived before those removals.
    is_synced: bool,
    /// The recent changes of the user's own settings, for the HTTP transports to take.
    pub(super) own_settings: Vec<Delivery>,
    /// Whether the catch-up is still in progress.
    pub(super) is_behind: bool,
    /// Whether the client has been told that its device was removed.
    pub(super) is_removal_reported: bool,
    /// Conversations that this request does not deliver. The cursor does not advance past their
    /// events.
    excluded: BTreeSet<ConversationId>,
    /// See [`Scope::waits_for_homes`].
    waits_for_homes: bool,
}

/// Ends the session on drop, unless it was parked.
pub(super) struct OpenSession {
    pub(super) shared: Arc<Shared>,
    pub(super) session: Arc<Session>,
    pub(super) is_parked: bool,
}

/// The user's conversations at the start of a session.
pub(super) struct Attached {
    started_ms: u64,
    memberships: BTreeMap<ConversationId, Membership>,
    /// The user's own stream and its head.
    user_stream: (ConversationId, u64),
}

/// The part of the missed events that a client wants.
pub(super) struct Scope<'a> {
    /// Whether to catch up in a conversation.
    pub(super) includes: &'a (dyn Fn(&ConversationId) -> bool + Sync),
    /// The cursor expires if more conversations than this have changed.
    pub(super) changed_max: usize,
    /// Whether a `sync.done` that lists all conversations follows `hello`.
    pub(super) list: bool,
    /// Whether any number of missed changes is sent, for a client that cannot read history.
    pub(super) is_sync_unlimited: bool,
    /// Whether a session that is missing a conversation stays open until its home responds, for a
    /// client that treats a disconnect as an error.
    pub(super) waits_for_homes: bool,
    /// Whether the mesh stores the cursor, so that a restore rewinds it behind the client.
    pub(super) is_cursor_stored: bool,
}

impl OpenSession {
    /// Admits and begins a session. Its events are held back until the caller settles the outbox.
    pub(super) async fn begin(
        shared: Arc<Shared>,
        claims: auth::Claims,
    ) -> Result<(Self, Attached), Refused> {
        let starting = shared.sessions.admit(&actor_of(&claims)).await?;
        let session = shared.sessions.create(claims, &starting);
        let open = Self { shared, session, is_parked: false };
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
        open.shared.sessions.begin(&open.session, starting, Some(Arc::new(on_progress))).await;
        // Responses that arrive after this point are ignored.
        let (memberships, user_stream) = std::mem::take(&mut *progress.lock());
        let Some(user_stream) = user_stream else {
            let actor = &open.session.actor;
            open.shared.auth.check_erasure(&actor.tenant, Some(&actor.user)).await?;
            let detail = "the user's home is not responding; retry later";
            return Err(Refused::new(ErrorCode::HomeUnavailable, detail));
        };
        Ok((open, Attached { started_ms, memberships, user_stream }))
    }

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
pub(super) enum Next {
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

/// The effect of a frame on the cursor.
pub(super) enum Advance {
    /// See [`Next::CaughtUp`].
    CaughtUp,
    /// An event, with its position if it is a change of a conversation.
    Event(Option<(ConversationId, ChangeAt)>),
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
pub(super) struct Payload {
    pub(super) ver: Option<u64>,
    pub(super) epoch: Option<u64>,
    pub(super) ts_ms: Option<u64>,
    pub(super) code: Option<ErrorCode>,
    pub(super) listing: Option<IgnoredAny>,
}

/// The version at which the user joined a conversation, and the conversation's head if its home has
/// responded.
#[derive(Clone, Copy, Default)]
struct Membership {
    at_ver: u64,
    head: Option<ChangeAt>,
}

impl Reader {
    /// Continues a session from the cursor, or from now if there is none.
    pub(super) async fn start(
        open: OpenSession,
        Attached { started_ms, mut memberships, user_stream }: Attached,
        from: Option<Position>,
        scope: Scope<'_>,
    ) -> Result<Self, Refused> {
        open.session.has_unlimited_sync.store(scope.is_sync_unlimited, Ordering::Relaxed);
        open.session.has_cursor.store(true, Ordering::Relaxed);
        let (from, era) = from.unzip();
        let era = era.unwrap_or_else(|| open.era());
        let since_ms =
            from.as_ref().map_or(started_ms.saturating_sub(CLOCK_SKEW_MS), Cursor::since_ms);
        let recent =
            Recent::read(&open.shared.sessions.backfills, &open.session, user_stream, since_ms)
                .await?;
        let left = left::find(&open, &recent, from.as_ref(), &scope).await;
        let leave_positions =
            left.iter().filter_map(|(id, leave)| Some((*id, leave.as_ref()?.position)));
        let heads = memberships.iter().filter_map(|(id, it)| Some((*id, it.head?)));
        let tracker =
            Tracker::begin(started_ms, heads.clone().chain(leave_positions), from.clone());
        let epochs = heads.map(|(id, head)| (id, head.epoch.max(open.era().floor()))).collect();
        memberships.retain(|id, _| (scope.includes)(id));
        let unanswered = memberships.iter().filter(|(_, it)| it.head.is_none());
        let excluded = unanswered.map(|(id, _)| *id).collect();
        let mut reader = Self {
            open,
            tracker,
            era,
            epochs,
            leaving: BTreeMap::new(),
            is_synced: false,
            own_settings: Vec::new(),
            is_behind: false,
            is_removal_reported: false,
            excluded,
            waits_for_homes: scope.waits_for_homes,
        };
        if scope.list {
            reader.list(&memberships);
        }
        reader.catch_up_in_left(left, &recent, &scope);
        reader.catch_up(&memberships, &recent, from, &scope).await?;
        if !scope.is_cursor_stored {
            reader.own_settings = recent.settings.into_values().collect();
        }
        if !reader.is_complete() {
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

    /// Attaches the session to its ended memberships as if it had seen each join. The last removal
    /// detaches it again.
    fn catch_up_in_left(
        &mut self,
        left: Vec<(ConversationId, Option<Leave>)>,
        recent: &Recent,
        scope: &Scope<'_>,
    ) {
        let OpenSession { shared, session, .. } = &self.open;
        let (mut departures, mut starts) = (BTreeMap::new(), Vec::new());
        for (id, leave) in left {
            match leave {
                // The tracker drops the event if the client already has it.
                Some(Leave { missed: Missed::Removal { reset, left }, .. }) => {
                    for frame in reset.into_iter().chain([left]) {
                        session.outbox.respond(frame);
                    }
                }
                Some(Leave { position, missed: Missed::Changes { after_ver, removals } }) => {
                    self.leaving.insert(id, position.ver);
                    departures.insert(id, removals);
                    starts.push((id, after_ver));
                }
                None => self.excluded.extend(Some(id).filter(scope.includes)),
            }
        }
        session.history_access.set_departures(departures);
        for (id, after_ver) in starts {
            let is_missed = |ver: &u64| (after_ver + 1..self.leaving[&id]).contains(ver);
            let joins = recent.notes[&id].iter().filter(|note| note.is_join);
            let later = joins.map(|join| join.ver.saturating_sub(1)).filter(is_missed);
            for ver in std::iter::once(after_ver).chain(later) {
                shared.dispatcher.attach(session, id, StartAt::After(ver), None);
            }
        }
    }

    /// Starts sending the client the events that it missed, followed by live events.
    async fn catch_up(
        &mut self,
        memberships: &BTreeMap<ConversationId, Membership>,
        recent: &Recent,
        from: Option<Cursor>,
        scope: &Scope<'_>,
    ) -> Result<(), Refused> {
        let changed_max = scope.changed_max;
        let OpenSession { shared, session, .. } = &self.open;
        let Some(from) = from else {
            self.epochs.clear();
            session.outbox.settle(Settling::stop_waiting);
            return Ok(());
        };
        let mut after = missing::sync_positions(
            &self.open,
            memberships,
            recent,
            &from,
            changed_max,
            &mut self.excluded,
        )
        .await?;
        if self.era < self.open.era() {
            if memberships.len() > changed_max {
                return Err(expired("the data was restored from a backup"));
            }
            after.extend(
                Box::pin(missing::abandoned(&self.open, memberships, &from, self.era)).await,
            );
            if scope.is_cursor_stored {
                Box::pin(missing::announce_rewinds(&self.open, &from, &after)).await?;
            }
        }
        self.epochs.retain(|conversation, _| after.contains_key(conversation));
        shared.sessions.sync(session, None, after, BTreeMap::new(), Vec::new());
        self.is_behind = true;
        Ok(())
    }

    /// Closes the session after [`INCOMPLETE_TIMEOUT`], or later with [`Scope::waits_for_homes`].
    fn close_soon(&self) {
        let (shared, session) = (self.open.shared.clone(), self.open.session.clone());
        let waits_for_homes = self.waits_for_homes;
        let probed: Vec<_> = self.excluded.iter().copied().take(PROBES_MAX).collect();
        self.open.shared.env.tasks.spawn_until_stop("incomplete session", async move {
            tokio::time::sleep(INCOMPLETE_TIMEOUT).await;
            while waits_for_homes && !session.outbox.is_closed() {
                let probes = probed.iter().map(|id| Box::pin(changes(&shared.route, *id, 0, 1)));
                if !select_all(probes).await.0.is_err_and(|refusal| refusal.code.is_retryable()) {
                    break;
                }
                tokio::time::sleep(INCOMPLETE_TIMEOUT).await;
            }
            session.outbox.close(RECONNECT);
        });
    }

    /// Returns whether every conversation is being delivered.
    pub(super) fn is_complete(&self) -> bool {
        self.excluded.is_empty()
    }

    /// Advances the cursor past a frame, and returns the event unless the client should not get it.
    pub(super) fn process_frame(&mut self, frame: &Encoded) -> Option<Next> {
        let json = frame.json();
        let text = std::str::from_utf8(&json).ok()?;
        let EventHead { kind, conversation_id, payload } = match serde_json::from_str(text) {
            Ok(head) => head,
            Err(error) => {
                tracing::error!(%error, "dropping an event whose envelope cannot be parsed");
                return None;
            }
        };
        Some(match self.advance(&kind, conversation_id, payload)? {
            Advance::CaughtUp => Next::CaughtUp,
            Advance::Event(_) => Next::Event { kind: kind.into_owned(), json: text.to_owned() },
        })
    }

    /// Like [`Self::process_frame`], for a frame that the caller has parsed.
    pub(super) fn advance(
        &mut self,
        kind: &str,
        conversation_id: Option<ConversationId>,
        Payload { ver, epoch, ts_ms, code, listing }: Payload,
    ) -> Option<Advance> {
        let mut position = None;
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
            if !self.follow_membership(conversation, kind, ver, code) {
                // The next request starts from the new membership.
                self.excluded.insert(conversation);
                self.open.session.outbox.close(RECONNECT);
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
                position = Some((conversation, change));
            }
        }
        if kind == "sync.done" && listing.is_none() {
            self.is_synced = true;
            if !self.leaving.is_empty() {
                return None;
            }
            self.is_behind = false;
            // The client sent no `sync`, so it does not get this frame.
            if self.is_complete() {
                self.tracker.caught_up();
                self.era = self.era.max(self.open.era());
            }
            return Some(Advance::CaughtUp);
        }
        Some(Advance::Event(position))
    }

    /// Tracks the removals that the catch-up waits for. Returns false if an event shows that the user
    /// was added or removed before the missed events could be sent.
    fn follow_membership(
        &mut self,
        conversation: ConversationId,
        kind: &str,
        ver: Option<u64>,
        code: Option<ErrorCode>,
    ) -> bool {
        if code == Some(conversation.non_member_code()) {
            return !self.is_behind;
        }
        let (Some(ver), Some(&left_ver)) = (ver, self.leaving.get(&conversation)) else {
            return true;
        };
        if ver == left_ver && kind == "conversation.left" {
            self.leaving.remove(&conversation);
            if self.leaving.is_empty() && self.is_synced {
                let done = frame::notice("sync.done", None, SyncDonePayload::default());
                self.open.session.outbox.respond(done);
            }
        }
        ver <= left_ver
    }
}

/// Returns the error that makes a client reload its inbox and continue without a cursor.
pub(super) fn expired(reason: &str) -> Refused {
    Refused::new(
        ErrorCode::CursorExpired,
        format!("{reason}; reload the inbox and reconnect without a cursor"),
    )
}

/// Binds the claims to the requested device.
pub(super) fn bind_device(
    claims: auth::Claims,
    device: Option<String>,
) -> Result<auth::Claims, Refused> {
    let device = device.as_deref().map(wire::command::client_device).transpose()?;
    match (&claims.device, device) {
        (Some(bound), Some(requested)) if *bound != requested => {
            let detail = "the token is bound to another device";
            Err(Refused::new(ErrorCode::Forbidden, detail))
        }
        (Some(_), _) | (None, None) => Ok(claims),
        (None, requested) => Ok(auth::Claims { device: requested, ..claims }),
    }
}
