//! Online status. An edge owns the presence of its sessions. Every edge is also the presence hub for
//! a share of the users in its region. An edge publishes each user to their hub, and subscribes
//! there to the users that its sessions watch.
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
mod outgoing;
mod placement;
mod resume;
mod watchers;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conversation::presence::ended::EndedSessions;
use conversation::presence::{Devices, Presence, Privacy, TenantUser};
use lru::LruCache;
use mesh::Channel;
use parking_lot::Mutex;
use tasks::clock::unix_ms;
use telemetry::queue;
use tokio::sync::Notify;
use topology::World;
use wire::command::{Actor, Refusal};
use wire::{NodeId, RegionId, Subject, UserId};

use crate::auth::Auth;
use crate::auth::erased::ErasedUsers;
use crate::client::Session;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::Env;
use crate::outbox::Bound;
use crate::route::Route;
use hub::HubService;
use outgoing::Outgoing;
use placement::Ring;
use watchers::Watchers;

pub(crate) struct Presences {
    state: Mutex<State>,
    /// Notified when `devices` may have an earlier update.
    wakeup: Notify,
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
    hubs: Outgoing,
    /// The users who have moved to another hub, with their former one and the time at which to
    /// withdraw them there. By then their watchers have moved too.
    moved: VecDeque<(u64, NodeId, TenantUser)>,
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
    pub(crate) fn start(route: &Arc<Route<Dispatcher>>, auth: &Auth) -> Arc<Self> {
        let Env { node, world, mesh, limits, tasks, .. } = &*route.env;
        let (rechecks, requested) = queue::channel("edge_presence_rechecks", lookup::RECHECKS_MAX);
        let mut hubs = Outgoing::default();
        hubs.set_ring(Ring::new(vec![node.clone()]));
        let state = State {
            devices: Devices::default(),
            watchers: Watchers::new(
                world.clone(),
                auth.deactivated.clone(),
                Bound::new(limits),
                rechecks,
            ),
            hubs,
            moved: VecDeque::new(),
            ended: EndedSessions::default(),
            attended_ms: LruCache::sparse(idle::USERS_MAX),
            resuming: HashMap::new(),
        };
        let hub = HubService::start(node.clone(), world.clone(), mesh.clone(), tasks);
        let presences = Arc::new(Self {
            state: Mutex::new(state),
            wakeup: Notify::new(),
            answered: Notify::new(),
            route: route.clone(),
            hub,
            erased: auth.erased.clone(),
            started: Instant::now(),
            world: world.clone(),
            region: node.region,
        });
        link::start(mesh, node.region, presences.clone(), tasks);
        tasks.spawn_until_stop("presence", presences.clone().publish());
        tasks.spawn_until_stop("presence", presences.clone().run_rechecks(requested));
        let announcing = presences.clone().announce_deactivations(auth.deactivated.clone());
        tasks.spawn_until_stop("presence", announcing);
        presences
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Reports each update to its hub when it is due.
    async fn publish(self: Arc<Self>) {
        loop {
            let now_ms = self.now_ms();
            let due_ms = {
                let State { devices, hubs, .. } = &mut *self.state.lock();
                devices.take_due(now_ms).into_iter().for_each(|update| hubs.report(update));
                devices.next_due_ms()
            };
            let delay = due_ms.map_or(Duration::MAX, |due| Duration::from_millis(due - now_ms));
            _ = tokio::time::timeout(delay, self.wakeup.notified()).await;
        }
    }

    /// Serves a stream from an edge, possibly this one, that uses this edge as a hub.
    pub(crate) async fn serve(&self, peer: NodeId, channel: Channel) {
        self.hub.clone().serve(peer, channel).await;
    }

    /// See [`Devices::counts`].
    pub(crate) fn counts(&self) -> [u64; 3] {
        self.state.lock().devices.counts()
    }

    pub(crate) fn hub_users(&self) -> usize {
        self.hub.user_count()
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
        new_users.into_iter().for_each(|user| state.hubs.watch(user));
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
            state.hubs.watch(user);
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
                state.hubs.unwatch(&user);
            }
        }
        session.lower_watches(state.watchers.requested_by(session.number).len());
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
            state.hubs.unwatch(&user);
        }
        self.wakeup.notify_one();
    }

    /// Handles timeouts. Called about once a second.
    pub(crate) fn tick(&self) {
        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        state.watchers.tick(now_ms);
        state.ended.expire(now_ms);
        while state.moved.front().is_some_and(|(due_ms, ..)| *due_ms <= now_ms)
            && let Some((_, hub, user)) = state.moved.pop_front()
        {
            let has_returned = state.hubs.ring().hub_of(&user) == Some(&hub);
            if !has_returned || state.devices.published(&user).is_none() {
                state.hubs.report_to(&hub, (user, Presence::UNKNOWN, None));
            }
        }
        let sample = state.watchers.shown().take(accuracy::SAMPLE);
        accuracy::count(sample.map(|(user, shown, is_assumed)| {
            let is_live = state.hubs.has_stream_for(user) && !is_assumed;
            accuracy::judge(shown, is_live, state.devices.published(user), now_ms)
        }));
        self.answered.notify_waiters();
    }

    /// Resends all watched presence to a session that has dropped updates.
    pub(crate) fn resend(&self, session: &Session) {
        self.state.lock().watchers.resend(session);
    }
}

/// The client of this region's hubs.
impl link::HubClient for Presences {
    fn on_ring(&self, ring: Ring) {
        // The watches would be lost without a hub, and this edge is always one at least.
        if ring.hubs.is_empty() {
            return;
        }
        let due_ms = self.now_ms() + hub::RECONNECT_GRACE.as_millis() as u64;
        let State { devices, hubs, moved, .. } = &mut *self.state.lock();
        let previous = hubs.set_ring(ring);
        for update in devices.reported() {
            let former = previous.hub_of(&update.0);
            if former != hubs.ring().hub_of(&update.0) {
                moved.extend(former.map(|hub| (due_ms, hub.clone(), update.0.clone())));
                hubs.report(update);
            }
        }
    }

    fn begin_stream(&self, hub: &NodeId, writer: Arc<Notify>) {
        let State { devices, hubs, .. } = &mut *self.state.lock();
        hubs.begin_stream(hub, writer, devices.reported());
    }

    fn with_outgoing<T>(&self, access: impl FnOnce(&mut Outgoing) -> T) -> T {
        access(&mut self.state.lock().hubs)
    }

    fn on_changed(&self, hub: &NodeId, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>) {
        let mut state = self.state.lock();
        let State { hubs, watchers, .. } = &mut *state;
        for (number, privacy) in privacy {
            if let Some(user) = hubs.user(hub, number).filter(|user| !self.is_erased(user)) {
                watchers.set_privacy(user, privacy);
            }
        }
        for (number, presence) in users {
            if let Some(user) = hubs.user(hub, number) {
                // A hub may not know of the erasure yet.
                let presence = if self.is_erased(user) { Presence::UNKNOWN } else { presence };
                watchers.on_changed(user, presence);
            }
        }
        self.answered.notify_waiters();
    }
}
