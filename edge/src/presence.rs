//! Online status. An edge owns the presence of its sessions. It publishes that to its region's
//! presence hub, and subscribes there to the users that its sessions watch.
//!
//! ```text
//! session -> edge -> hub of its region -> hub of another region -> edge -> session
//! ```
//!
//! The rules are in `conversation::presence`; this module adds the streams, the clock and the
//! sessions. The full state is resent on every new stream, so a lost stream or node needs no
//! repair.

mod accuracy;
mod forget;
mod hub;
mod idle;
mod link;
mod lookup;
mod placement;
mod resume;
mod watchers;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conversation::presence::devices::{self, PresenceUpdate};
use conversation::presence::ended::EndedSessions;
use conversation::presence::{Devices, Presence, Privacy, Subscription, TenantUser};
use lru::LruCache;
use mesh::Channel;
use parking_lot::Mutex;
use tasks::clock::unix_ms;
use telemetry::queue;
use tokio::sync::Notify;
use topology::World;
use wire::command::{Actor, Refusal};
use wire::stream::ToPresenceHub;
use wire::{NodeId, RegionId, Subject, UserId};

use crate::auth::erased::ErasedUsers;
use crate::client::Session;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::Env;
use crate::outbox::Bound;
use crate::route::Route;
use hub::HubService;
use watchers::Watchers;

pub(crate) struct Presences {
    state: Mutex<State>,
    /// Notified when there is something to send to the hub.
    wakeup: Arc<Notify>,
    /// Notified when the presence of a watched user may have become known.
    answered: Notify,
    route: Arc<Route<Dispatcher>>,
    hub: Arc<HubService>,
    erased: Arc<ErasedUsers>,
    started: Instant,
    world: Arc<World>,
    region: RegionId,
}

struct State {
    devices: Devices,
    watchers: Watchers,
    subscription: Subscription,
    /// Updates that have not been sent to the hub yet.
    unsent: VecDeque<PresenceUpdate>,
    /// Whether all local users have been sent on the current stream.
    has_sent_snapshot: bool,
    has_stream: bool,
    ended: EndedSessions,
    /// When each user last left an attended session, on the clock of [`Presences::now_ms`].
    attended_ms: LruCache<Subject, u64>,
    /// Keyed by session number.
    resuming: HashMap<u64, resume::Resuming>,
}

fn user_key(actor: &Actor) -> TenantUser {
    (actor.tenant.clone(), actor.user.clone())
}

impl Presences {
    pub(crate) fn start(route: &Arc<Route<Dispatcher>>, erased: Arc<ErasedUsers>) -> Arc<Self> {
        let Env { node, world, mesh, limits, tasks, .. } = &*route.env;
        let (rechecks, requested) = queue::channel("edge_presence_rechecks", lookup::RECHECKS_MAX);
        let state = State {
            devices: Devices::default(),
            watchers: Watchers::new(world.clone(), Bound::new(limits), rechecks),
            subscription: Subscription::default(),
            unsent: VecDeque::new(),
            has_sent_snapshot: false,
            has_stream: false,
            ended: EndedSessions::default(),
            attended_ms: LruCache::sparse(idle::USERS_MAX),
            resuming: HashMap::new(),
        };
        let hub = HubService::start(node.clone(), world.clone(), mesh.clone(), tasks);
        let (state, wakeup) = (Mutex::new(state), Arc::<Notify>::default());
        let presences = Arc::new(Self {
            state,
            wakeup: wakeup.clone(),
            answered: Notify::new(),
            route: route.clone(),
            hub,
            erased,
            started: Instant::now(),
            world: world.clone(),
            region: node.region,
        });
        let link = link::run(mesh.clone(), node.region, presences.clone(), wakeup);
        tasks.spawn_until_stop("presence", link);
        tasks.spawn_until_stop("presence", presences.clone().run_rechecks(requested));
        presences
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Serves a stream from an edge, possibly this one, that uses this edge as its hub.
    pub(crate) async fn serve(&self, peer: NodeId, channel: Channel) {
        self.hub.clone().serve(peer, channel).await;
    }

    /// See [`Devices::counts`].
    pub(crate) fn counts(&self) -> [u64; 3] {
        self.state.lock().devices.counts()
    }

    /// Records that a session has started.
    pub(crate) fn begin(&self, session: &Session) {
        let (now_ms, user) = (self.now_ms(), user_key(&session.actor));
        let mut state = self.state.lock();
        state.devices.connect(&user, session.number, now_ms);
        if let Some(privacy_settings) = session.privacy_settings().filter(|it| it.is_current) {
            state.devices.set_privacy(&user, privacy_settings.privacy.clone(), now_ms);
        }
        self.wakeup.notify_one();
    }

    /// Applies the privacy settings of a session's user, to how they are seen and to what they see.
    pub(crate) fn apply_privacy(&self, session: &Session) {
        let Some(privacy_settings) = session.privacy_settings() else { return };
        let (now_ms, user) = (self.now_ms(), user_key(&session.actor));
        let mut state = self.state.lock();
        // A starting session applies them in `begin`. Doing so earlier would publish a user who is
        // reconnecting, or between two polls, as offline.
        if state.devices.state(&user, session.number).is_some() {
            state.devices.set_privacy(&user, privacy_settings.privacy.clone(), now_ms);
            self.wakeup.notify_one();
        }
        state.watchers.refresh(session);
    }

    /// Applies changed privacy settings of a user who may have no session.
    pub(crate) fn update_privacy(&self, actor: &Actor, privacy: Privacy) {
        let now_ms = self.now_ms();
        self.state.lock().devices.set_privacy(&user_key(actor), Arc::new(privacy), now_ms);
        self.wakeup.notify_one();
    }

    /// Sets the status that a device has chosen.
    pub(crate) fn set(&self, session: &Session, presence: Presence) {
        let now = (self.now_ms(), unix_ms());
        let mut state = self.state.lock();
        if let Some(resuming) = state.resuming.get_mut(&session.number) {
            resuming.has_set_state = true;
        }
        self.track_idle(&mut state, session, presence);
        state.devices.set(&user_key(&session.actor), session.number, presence, now);
        self.wakeup.notify_one();
    }

    /// Subscribes a session to the presence of users.
    ///
    /// # Errors
    /// Fails without any change if the session or its user would watch too many users.
    pub(crate) fn watch(&self, session: &Arc<Session>, users: Vec<UserId>) -> Result<(), Refusal> {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let new_users = state.watchers.watch(session, users, now_ms)?;
        new_users.into_iter().for_each(|user| state.subscription.watch(user));
        self.wakeup.notify_one();
        Ok(())
    }

    /// Subscribes a session to the other member of a direct conversation.
    pub(crate) fn add_direct_peer(&self, session: &Arc<Session>, user: UserId) {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        if session.outbox.is_parked() || session.outbox.is_closed() {
            return;
        }
        if let Some(user) = state.watchers.add_direct_peer(session, user, now_ms) {
            state.subscription.watch(user);
            self.wakeup.notify_one();
        }
    }

    /// Cancels subscriptions made by [`Presences::watch`].
    pub(crate) fn unwatch(&self, session: &Session, users: &[UserId]) {
        let mut state = self.state.lock();
        if let Some(resuming) = state.resuming.get_mut(&session.number) {
            let capacity = wire::limits::PRESENCE_WATCHES - resuming.unwatched.len();
            resuming.unwatched.extend(users.iter().take(capacity).cloned());
        }
        for user in users {
            if let Some(user) = state.watchers.unwatch(session, user) {
                state.subscription.unwatch(&user);
            }
        }
        session.lower_watches(state.watchers.requested_by(session.number).len());
        self.wakeup.notify_one();
    }

    /// Records that a session has ended.
    pub(crate) fn end(&self, session: &Session) {
        let now = (self.now_ms(), unix_ms());
        let mut state = self.state.lock();
        let user = user_key(&session.actor);
        if let Some(device) = state.device(&user, session.number) {
            let expires_ms = now.0 + self.retention_ms(&session.actor.tenant);
            state.ended.insert(user.clone(), session.ticket, device, expires_ms);
        }
        state.resuming.remove(&session.number);
        self.track_idle(&mut state, session, Presence::UNKNOWN);
        state.devices.disconnect(&user, session.number, now);
        for user in state.watchers.end(session) {
            state.subscription.unwatch(&user);
        }
        self.wakeup.notify_one();
    }

    /// Handles timeouts. Called about once a second.
    pub(crate) fn tick(&self) {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        state.watchers.tick(now_ms);
        state.ended.expire(now_ms);
        let sample = state.watchers.shown().take(accuracy::SAMPLE);
        accuracy::count(sample.map(|(user, shown, is_assumed)| {
            let is_live = state.has_stream && !is_assumed;
            accuracy::judge(shown, is_live, state.devices.published(user), now_ms)
        }));
        self.answered.notify_waiters();
    }

    /// Resends all watched presence to a session that has dropped updates.
    pub(crate) fn resend(&self, session: &Session) {
        self.state.lock().watchers.resend(session);
    }
}

/// The client of this region's hub.
impl link::HubClient for Presences {
    fn on_hub_lookup(&self, _has_hub: bool) {
        self.state.lock().has_stream = false;
    }

    fn begin_stream(&self) {
        let mut state = self.state.lock();
        state.has_stream = true;
        state.subscription.begin_stream();
        state.unsent = state.devices.reported().collect();
        state.has_sent_snapshot = false;
    }

    fn frames(&self) -> Result<Vec<ToPresenceHub>, Option<Duration>> {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let due = state.devices.take_due(now_ms);
        state.unsent.extend(due);
        let mut frames = Vec::new();
        if !state.unsent.is_empty() || !state.has_sent_snapshot {
            let is_all = !state.has_sent_snapshot;
            frames.push(devices::next_report_frame(&mut state.unsent, is_all));
            state.has_sent_snapshot |= state.unsent.is_empty();
        }
        frames.extend(state.subscription.next_frame());
        if frames.is_empty() {
            let due = state.devices.next_due_ms();
            return Err(due.map(|due| Duration::from_millis(due.saturating_sub(now_ms))));
        }
        Ok(frames)
    }

    fn on_changed(&self, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>) {
        let mut state = self.state.lock();
        let State { subscription, watchers, .. } = &mut *state;
        for (number, privacy) in privacy {
            if let Some(user) = subscription.user(number).filter(|user| !self.is_erased(user)) {
                watchers.set_privacy(user, privacy);
            }
        }
        for (number, presence) in users {
            if let Some(user) = subscription.user(number) {
                // A hub may not know of the erasure yet.
                let presence = if self.is_erased(user) { Presence::UNKNOWN } else { presence };
                watchers.on_changed(user, presence);
            }
        }
        self.answered.notify_waiters();
    }
}
