//! The lifecycle of a client session and the handling of its frames, independent of the transport.
//! Requests go to the [route](crate::route), and events come from [delivery](crate::delivery).
//!
//! A WebSocket session is one task that is small while idle: a parser, a 512-byte buffer and a
//! handle. Memory for starting, catching up and closing is allocated only for the duration. A
//! session never blocks on a home, because responses arrive through its outbox. It never drops a
//! message either: after an outbox overflow, the [backfill](crate::backfill) continues from the
//! last queued position.

pub(crate) mod erasure;
mod parked;
pub(crate) mod peers;
pub(crate) mod requests;
mod resume;
pub(crate) mod revocation;
mod sends;
mod start;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use conversation::delivery::Settling;
use tasks::clock::unix_ms;
use wire::client::close;
use wire::client::request::SyncAfter;
use wire::command::Actor;
use wire::{ConversationId, UserId};

use crate::admission::Admission;
use crate::admission::handshakes::HandshakePermit;
use crate::admission::sessions::{SessionPermit, too_many_sessions};
use crate::auth::Auth;
use crate::backfill::{self, Backfills};
use crate::client::backfill_queue::BackfillRequest;
use crate::client::registry::Registry;
use crate::client::{Session, TOKEN_WITHDRAWN};
use crate::delivery::dispatcher::{Dispatcher, Observer};
use crate::delivery::effects::Backfill;
use crate::delivery::recipient::ProgressCallback;
use crate::env::Env;
use crate::outbox::Close;
use crate::presence::Presences;
use crate::problem::Refused;
use crate::region::{Region, Registration};
use crate::route::Route;
use crate::send_check::SendChecks;
use crate::streaming::Streaming;

const RESTORED: Close = Close { code: close::GOING_AWAY, reason: "restored from a backup" };

/// The handle of the session layer. A transport calls [`admit`](Self::admit),
/// [`create`](Self::create), [`begin`](Self::begin) and [`end`](Self::end), in this order.
pub(crate) struct Sessions {
    env: Arc<Env>,
    auth: Arc<Auth>,
    admission: Arc<Admission>,
    region: Arc<Region>,
    dispatcher: Arc<Dispatcher>,
    route: Arc<Route<Dispatcher>>,
    presences: Arc<Presences>,
    pub(crate) backfills: Arc<Backfills>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) checks: SendChecks,
    pub(crate) streaming: Streaming,
    waiting_sends: sends::Memory,
    parked: parked::Parked,
    next_number: AtomicU64,
}

/// The permits of an admitted session that has not begun yet. Dropping it releases them.
pub(crate) struct Starting {
    handshake: HandshakePermit,
    permit: SessionPermit,
    /// Counts the session at the region's other edges.
    registration: Registration,
    /// The session number and the time of admission, in Unix milliseconds.
    id: (u64, u64),
}

impl Sessions {
    pub(crate) fn new(
        env: &Arc<Env>,
        auth: &Arc<Auth>,
        admission: &Arc<Admission>,
        region: &Arc<Region>,
        dispatcher: &Arc<Dispatcher>,
        presences: &Arc<Presences>,
        registry: Arc<Registry>,
    ) -> Arc<Self> {
        let sessions = Arc::new(Self {
            env: env.clone(),
            auth: auth.clone(),
            admission: admission.clone(),
            region: region.clone(),
            dispatcher: dispatcher.clone(),
            route: dispatcher.route.clone(),
            presences: presences.clone(),
            backfills: Backfills::new(env, admission, region, dispatcher),
            registry,
            checks: SendChecks::new(env, auth, admission, dispatcher),
            streaming: Streaming::new(&dispatcher.route, admission),
            waiting_sends: sends::memory(),
            parked: parked::Parked::default(),
            next_number: AtomicU64::new(0),
        });
        dispatcher.set_observer(Arc::<Self>::downgrade(&sessions));
        sessions
    }

    /// Admits another session of a user, within the limits of this edge and of its region.
    pub(crate) async fn admit(&self, actor: &Actor) -> Result<Box<Starting>, Refused> {
        let (permit, handshake) = self.admission.acquire_session(actor)?;
        let max = self.admission.sessions_max(&actor.tenant);
        let id = (self.next_number.fetch_add(1, Ordering::Relaxed), unix_ms());
        let mut registration = self.region.admit(actor, id, max).await;
        if registration.is_none() {
            // The region may still count sessions that have ended here.
            self.region.flush().await;
            registration = self.region.admit(actor, id, max).await;
        }
        let registration = registration.ok_or_else(too_many_sessions)?;
        Ok(Box::new(Starting { handshake, permit, registration, id }))
    }

    /// Creates the state of an admitted session from verified claims.
    pub(crate) fn create(&self, claims: auth::Claims, starting: &Starting) -> Arc<Session> {
        let auth::Claims { tenant, user, device, issued, session_exp_ms, signed_by, .. } = claims;
        let expires_ms = self.env.limits.session_ends_ms(session_exp_ms, unix_ms());
        let actor = Actor { tenant, user, device };
        let account = self.dispatcher.outboxes.account(&actor);
        let credential = (expires_ms, signed_by);
        tracing::debug!(session = starting.id.0, "session started");
        let session = Arc::new(Session::new(
            starting.id,
            actor,
            issued,
            credential,
            self.env.now_ms(),
            account,
        ));
        self.auth.watch_bot(&session);
        session
    }

    /// Registers a session, subscribes it to its conversations and queues `hello`. Events are held
    /// back until the client has had a chance to sync. `on_progress` receives the user's
    /// conversations and their heads, for which `hello` then waits.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        session: &Arc<Session>,
        starting: Box<Starting>,
        on_progress: Option<ProgressCallback>,
    ) {
        self.registry.insert(session);
        // The key may have been withdrawn since the token was verified.
        if !self.auth.verifier().trusts(session.signed_by()) {
            session.outbox.close(TOKEN_WITHDRAWN);
        }
        let Starting { handshake, permit, registration, id: _ } = *starting;
        session.set_permit(permit);
        registration.commit();
        self.region.note_opened(session);
        start::start(self, session, on_progress).await;
        drop(handshake);
        self.end_if_erased(session);
        self.auth.recheck_suspension(session);
        self.end_if_revoked(session);
        self.presences.begin(session);
    }

    /// Starts sending a session the changes after the given positions, followed by `sync.done`.
    pub(crate) fn sync(
        &self,
        session: &Arc<Session>,
        re: Option<String>,
        after: BTreeMap<ConversationId, SyncAfter>,
        epochs: BTreeMap<ConversationId, u64>,
        ended: Vec<ConversationId>,
    ) {
        session.begin_requests(backfill::weight(after.len()));
        // The sync must be counted before the backfill task can see it.
        session.outbox.settle(Settling::on_sync);
        session.outbox.on_sync();
        self.backfills.request(session, BackfillRequest::Sync { re, after, epochs, ended });
    }

    /// Ends a session and releases everything it holds.
    pub(crate) fn end(&self, session: &Session) {
        self.detach(session);
        self.release(session);
    }

    /// Releases a session's permits and its presence. The outbox must have ended or be parked,
    /// because other tasks may add presence watches until then.
    fn release(&self, session: &Session) {
        self.registry.remove(session);
        session.release_permit();
        self.region.note_ended(session);
        self.presences.end(session);
    }

    /// Stops all delivery to a session.
    fn detach(&self, session: &Session) {
        session.outbox.end();
        session.backfill.notify(BackfillRequest::End);
        for conversation in session.take_attached() {
            self.route.interest(&conversation, |interest| interest.detach(&conversation));
        }
    }
}

impl Observer for Sessions {
    /// Closes the sessions whose `hello` did not report the restore.
    fn on_era(&self) {
        for session in self.registry.all() {
            let era = self.env.restore_of(&session.actor.tenant).unwrap_or_default().era;
            if session.eras.lock().greeted.is_some_and(|greeted| greeted < era) {
                session.outbox.close(RESTORED);
            }
        }
    }

    fn backfill_needed(&self, Backfill { session, conversation, have, slow }: Backfill) {
        self.backfills.request(&session, BackfillRequest::Behind { conversation, have, slow });
    }

    fn on_direct_peer(&self, session: &Arc<Session>, user: UserId) {
        self.presences.add_direct_peer(session, user);
    }

    fn on_settings_loaded(&self, session: &Session) {
        self.presences.apply_privacy(session);
    }

    fn on_erased(&self, session: &Session) {
        self.auth.erased.insert(&session.actor.tenant, &session.actor.user);
        self.end_if_erased(session);
    }
}
