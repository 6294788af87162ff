//! Sessions over plain HTTP, for places where no WebSocket gets through: [server-sent
//! events](events) and [long polls](poll).
//!
//! Such a client only reads; what it asks, it asks over the [API](crate::api). Its session ends
//! with the request. So every event comes with a [cursor], which says where the client
//! stands, and the next request, at any edge, goes on from there. The session itself is the same as
//! on a WebSocket, with the same outbox and the same backfill.

mod cursor;
pub(crate) mod events;
mod left;
mod missing;
pub(crate) mod poll;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use conversation::delivery::Settling;
use conversation::delivery::cursor::{CLOCKS_DIFFER_MS, ChangeAt, Cursor, Tracker};
use serde::Deserialize;
use tasks::clock::unix_ms;
use tokio::sync::OwnedSemaphorePermit;
use wire::client::close;
use wire::client::request::PresenceChoice;
use wire::{ConversationId, DeviceId, Epoch, ErrorCode};

use crate::auth::actor_of;
use crate::client::Session;
use crate::delivery::recipient::AttachProgress;
use crate::outbox::encoded::Encoded;
use crate::outbox::{Bound, Close, Outgoing};
use crate::problem::Refused;
use crate::shared::Shared;

/// A client is sent away so soon when the home of a conversation does not answer: with its next
/// request it may get those events too.
const INCOMPLETE_TIMEOUT: Duration = Duration::from_secs(10);

/// The client is to come again with its cursor.
const RECONNECT: Close = Close { code: close::GOING_AWAY, reason: "go on with another request" };

/// A session that is read by the one request that has begun it.
struct Reader {
    open: OpenSession,
    tracker: Tracker,
    /// The last term of each conversation, as far as the client was behind there.
    terms: BTreeMap<ConversationId, Epoch>,
    /// What the client has missed is still to come.
    is_behind: bool,
    /// Conversations of which this client gets nothing now. Its cursor stays before what they have.
    excluded: BTreeSet<ConversationId>,
}

/// A session; dropped, it ends.
struct OpenSession {
    shared: Arc<Shared>,
    session: Arc<Session>,
    /// Among those that hold an HTTP connection: enough are left for everybody else.
    _permit: OwnedSemaphorePermit,
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.shared.sessions.end(&self.session);
    }
}

/// What the client is sent next.
enum Next {
    /// A sign of life is wanted.
    Ping,
    Event {
        /// Its type.
        kind: String,
        /// The envelope.
        json: String,
    },
}

/// What of an event says where it belongs.
#[derive(Deserialize)]
struct Head<'a> {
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
}

/// A conversation of the user: since which change they are in it, and its last change if its home
/// has answered.
#[derive(Clone, Copy, Default)]
struct Membership {
    at_ver: u64,
    head: Option<ChangeAt>,
}

impl Reader {
    /// Begins a session that goes on from there; without a cursor, from now.
    async fn begin(
        shared: Arc<Shared>,
        claims: auth::Claims,
        (device, presence): (Option<String>, Option<PresenceChoice>),
        from: Option<Cursor>,
    ) -> Result<Self, Refused> {
        let claims = on_device(claims, device)?;
        let permit = shared.admission.acquire_http_session()?;
        let starting = shared.sessions.admit(&actor_of(&claims)).await?;
        let open = OpenSession {
            session: shared.sessions.create(claims, &starting),
            shared,
            _permit: permit,
        };
        let begun_ms = unix_ms();
        let progress = Arc::new(Mutex::new((BTreeMap::<ConversationId, Membership>::new(), None)));
        let recorded = progress.clone();
        let on_progress = move |progress| {
            let (memberships, own) = &mut *recorded.lock().unwrap_or_else(PoisonError::into_inner);
            match progress {
                AttachProgress::Member { conversation, at_ver } => {
                    memberships.entry(conversation).or_default().at_ver = at_ver;
                }
                AttachProgress::Head { conversation, head } => {
                    memberships.entry(conversation).or_default().head = Some(head);
                }
                AttachProgress::Complete { stream, ver } => *own = Some((stream, ver)),
            }
        };
        open.shared.sessions.begin(&open.session, starting, Arc::new(on_progress)).await;
        if let Some(choice) = presence {
            open.shared.presences.set(&open.session, choice.into());
        }
        // A home that answers later tells nobody any more.
        let (memberships, own) =
            std::mem::take(&mut *progress.lock().unwrap_or_else(PoisonError::into_inner));
        let Some(own) = own else {
            let detail = "the home of the user does not answer; try again";
            return Err(Refused::new(ErrorCode::HomeUnavailable, detail));
        };
        let since_ms =
            from.as_ref().map_or(begun_ms.saturating_sub(CLOCKS_DIFFER_MS), Cursor::since_ms);
        let left = left::since(&open.shared, &open.session.actor.user, own, since_ms).await?;
        let ends = left.iter().filter_map(|(id, leave)| Some((*id, leave.as_ref()?.0)));
        let heads = memberships.iter().filter_map(|(id, it)| Some((*id, it.head?)));
        let tracker = Tracker::begin(begun_ms, heads.clone().chain(ends), from.clone());
        let terms = heads.map(|(id, head)| (id, head.epoch)).collect();
        let unanswered = memberships.iter().filter(|(_, it)| it.head.is_none());
        let excluded = unanswered.map(|(id, _)| *id).collect();
        let mut reader = Self { open, tracker, terms, is_behind: false, excluded };
        for (id, leave) in left {
            match leave {
                // The tracker drops what the client has.
                Some((_, frame)) => reader.open.session.outbox.answer(frame),
                None => drop(reader.excluded.insert(id)),
            }
        }
        reader.catch_up(&memberships, from).await?;
        if !reader.excluded.is_empty() {
            reader.close_soon();
        }
        Ok(reader)
    }

    /// Has the client sent what it missed, and then the rest.
    async fn catch_up(
        &mut self,
        memberships: &BTreeMap<ConversationId, Membership>,
        from: Option<Cursor>,
    ) -> Result<(), Refused> {
        let OpenSession { shared, session, .. } = &self.open;
        let Some(from) = from else {
            self.terms.clear();
            session.outbox.settle(Settling::pass);
            return Ok(());
        };
        let after = missing::after(shared, memberships, &from, &mut self.excluded).await?;
        self.terms.retain(|conversation, _| after.contains_key(conversation));
        shared.sessions.sync(session, None, after);
        self.is_behind = true;
        Ok(())
    }

    /// Ends the session in a while.
    fn close_soon(&self) {
        let session = self.open.session.clone();
        self.open.shared.env.tasks.spawn_until_stop("incomplete session", async move {
            tokio::time::sleep(INCOMPLETE_TIMEOUT).await;
            session.outbox.close(RECONNECT);
        });
    }

    /// Where the client stands with what it was sent so far.
    fn cursor(&self) -> String {
        cursor::encode(&self.open.session.actor, &self.tracker.cursor(), unix_ms())
    }

    /// What comes next; none when the session has ended.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Next>> {
        loop {
            let OpenSession { shared, session, .. } = &self.open;
            session.outbox.register(cx);
            if session.outbox.closing().is_some() && session.outbox.answers() == 0 {
                return Poll::Ready(None);
            }
            let mut taken = None;
            session.outbox.take(Bound::new(&shared.env.limits), 0, |next| taken = Some(next));
            let Some(taken) = taken else { return Poll::Pending };
            // Whoever reads is alive.
            session.note_alive(shared.env.now_ms());
            match taken {
                Outgoing::Ping => return Poll::Ready(Some(Next::Ping)),
                Outgoing::Frame(frame) => {
                    if let Some(event) = self.read(&frame) {
                        return Poll::Ready(Some(event));
                    }
                }
            }
        }
    }

    /// The event as its client gets it, if it is for the client. The cursor is behind it then.
    fn read(&mut self, frame: &Encoded) -> Option<Next> {
        let json = frame.json();
        let text = std::str::from_utf8(&json).ok()?;
        let Head { kind, conversation_id, payload } = match serde_json::from_str(text) {
            Ok(head) => head,
            Err(error) => {
                tracing::error!(%error, "an event without a head, the client is not told");
                return None;
            }
        };
        let Payload { ver, epoch, ts_ms, code } = payload;
        if let Some(conversation) = conversation_id {
            if self.excluded.contains(&conversation) {
                return None;
            }
            if code.is_some_and(ErrorCode::is_retryable) {
                // What was missed there could not be brought: the next request tries again.
                self.excluded.insert(conversation);
                self.close_soon();
                return None;
            }
            if let Some(ver) = ver {
                // A `sync.reset` has no epoch: the client goes on from what was the last change.
                let term = || self.terms.get(&conversation).copied();
                let epoch = epoch.map(Epoch).or_else(term).unwrap_or_default();
                let change = ChangeAt { ver, epoch, ts_ms: ts_ms.unwrap_or_else(unix_ms) };
                if !self.tracker.send(&conversation, change) {
                    return None;
                }
            }
        }
        if kind == "sync.done" {
            self.is_behind = false;
            // The client has not asked for it, the cursor has.
            if self.excluded.is_empty() {
                self.tracker.caught_up();
            }
            return None;
        }
        if self.tracker.is_full() {
            self.open.session.outbox.close(RECONNECT);
        }
        Some(Next::Event { kind: kind.into_owned(), json: text.to_owned() })
    }
}

/// The claims of a session on this device.
fn on_device(claims: auth::Claims, device: Option<String>) -> Result<auth::Claims, Refused> {
    let device = device.map(DeviceId::new).transpose();
    let device = device.map_err(|error| Refused::bad_request(error.to_string()))?;
    match (&claims.device, device) {
        (Some(bound), Some(asked)) if *bound != asked => {
            let detail = "the token is bound to another device";
            Err(Refused::new(ErrorCode::Forbidden, detail))
        }
        (Some(_), _) | (None, None) => Ok(claims),
        (None, asked) => Ok(auth::Claims { device: asked, ..claims }),
    }
}
