//! Who is there (DESIGN 3.5). An edge owns the presence of its sessions; it tells the presence hub
//! of its region, and asks it about the users whom its sessions watch.
//!
//! ```text
//! session -> edge -> hub of its region -> hub of another region -> edge -> session
//! ```
//!
//! The rules stand in `conversation::presence`; here are the streams, the clock and the sessions.
//! What is lost with a stream or a node is said again on the next stream, so there is nothing to
//! repair.

mod audience;
mod hub;
mod link;
mod place;
mod resume;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use conversation::presence::devices::{self, Told};
use conversation::presence::ended::EndedSessions;
use conversation::presence::{Devices, Presence, Privacy, Subscription, TenantUser};
use mesh::{Channel, Mesh};
use tasks::Tasks;
use tasks::clock::unix_ms;
use tokio::sync::Notify;
use topology::World;
use wire::command::{Actor, Refusal};
use wire::stream::ToPresenceHub;
use wire::{ErrorCode, NodeId, RegionId, UserId};

use crate::session::outbox::Bound;
use crate::session::state::Session;
use audience::{Audience, TooMany};
use hub::HubService;

/// See the module.
pub(crate) struct Presences {
    state: Mutex<State>,
    /// There is something to tell the hub, or to ask it.
    work: Arc<Notify>,
    hub: Arc<HubService>,
    started: Instant,
    world: Arc<World>,
    region: RegionId,
}

struct State {
    devices: Devices,
    audience: Audience,
    asked: Subscription,
    /// What the hub is still to be told.
    untold: VecDeque<Told>,
    /// The hub has heard of everybody who is here.
    has_told_all: bool,
    ended: EndedSessions,
    /// By the number of the session.
    resuming: HashMap<u64, resume::Resuming>,
}

fn name_of(actor: &Actor) -> TenantUser {
    (actor.tenant.clone(), actor.user.clone())
}

impl Presences {
    pub(crate) fn start(
        node: &NodeId,
        world: &Arc<World>,
        mesh: &Mesh,
        bound: Bound,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let state = State {
            devices: Devices::default(),
            audience: Audience::new(bound),
            asked: Subscription::default(),
            untold: VecDeque::new(),
            has_told_all: false,
            ended: EndedSessions::default(),
            resuming: HashMap::new(),
        };
        let hub = HubService::start(node.clone(), world.clone(), mesh.clone(), tasks);
        let (state, work) = (Mutex::new(state), Arc::<Notify>::default());
        let presences = Arc::new(Self {
            state,
            work: work.clone(),
            hub,
            started: Instant::now(),
            world: world.clone(),
            region: node.region,
        });
        let link = link::run(mesh.clone(), node.region, presences.clone(), work);
        tasks.spawn_until_stop("presence", link);
        presences
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Another edge, or this one, asks the hub that this edge may be.
    pub(crate) async fn serve(&self, peer: NodeId, channel: Channel) {
        self.hub.clone().serve(peer, channel).await;
    }

    /// See [`Devices::counts`].
    pub(crate) fn counts(&self) -> [u64; 3] {
        self.lock().devices.counts()
    }

    /// A session has begun.
    pub(crate) fn begin(&self, session: &Session) {
        let (now_ms, user) = (self.now_ms(), name_of(&session.actor));
        let mut state = self.lock();
        state.devices.come(&user, session.number, now_ms);
        if let Some(allowed) = session.allowed() {
            state.devices.allow(&user, allowed.privacy.clone(), now_ms);
        }
        self.work.notify_one();
    }

    /// It is known what the user of a session lets others see, and whom they do not want to see.
    pub(crate) fn allow(&self, session: &Session) {
        let Some(allowed) = session.allowed() else { return };
        let (now_ms, user) = (self.now_ms(), name_of(&session.actor));
        let mut state = self.lock();
        if state.devices.has(&user) {
            state.devices.allow(&user, allowed.privacy.clone(), now_ms);
            self.work.notify_one();
        }
        state.audience.look_again(session);
    }

    /// A user has changed it, perhaps without a session anywhere.
    pub(crate) fn allow_away(&self, actor: &Actor, privacy: Privacy) {
        let now_ms = self.now_ms();
        self.lock().devices.allow(&name_of(actor), Arc::new(privacy), now_ms);
        self.work.notify_one();
    }

    /// A device says how it wants its user to be seen.
    pub(crate) fn set(&self, session: &Session, presence: Presence) {
        let now = (self.now_ms(), unix_ms());
        let mut state = self.lock();
        if let Some(said) = state.resuming.get_mut(&session.number) {
            said.has_set_state = true;
        }
        state.devices.set(&name_of(&session.actor), session.number, presence, now);
        self.work.notify_one();
    }

    /// A client asks for these users.
    ///
    /// # Errors
    /// When it would watch too many: nothing has changed then.
    pub(crate) fn watch(&self, session: &Arc<Session>, users: Vec<UserId>) -> Result<(), Refusal> {
        let now_ms = self.now_ms();
        let mut state = self.lock();
        let ask = state.audience.watch(session, users, now_ms).map_err(|TooMany| {
            let most = wire::limits::PRESENCE_WATCHES;
            Refusal::new(ErrorCode::TooLarge, format!("a session watches at most {most} users"))
        })?;
        ask.into_iter().for_each(|user| state.asked.watch(user));
        self.work.notify_one();
        Ok(())
    }

    /// A session has a direct conversation with this user.
    pub(crate) fn meet(&self, session: &Arc<Session>, user: UserId) {
        let now_ms = self.now_ms();
        let mut state = self.lock();
        if session.outbox.is_closed() {
            return;
        }
        if let Some(user) = state.audience.meet(session, user, now_ms) {
            state.asked.watch(user);
            self.work.notify_one();
        }
    }

    /// The inverse of [`Presences::watch`].
    pub(crate) fn unwatch(&self, session: &Session, users: &[UserId]) {
        let mut state = self.lock();
        if let Some(said) = state.resuming.get_mut(&session.number) {
            let room = wire::limits::PRESENCE_WATCHES - said.unwatched.len();
            said.unwatched.extend(users.iter().take(room).cloned());
        }
        for user in users {
            if let Some(user) = state.audience.unwatch(session, user) {
                state.asked.unwatch(&user);
            }
        }
        self.work.notify_one();
    }

    /// A session has ended.
    pub(crate) fn end(&self, session: &Session) {
        let now = (self.now_ms(), unix_ms());
        let mut state = self.lock();
        let user = name_of(&session.actor);
        if let Some(device) = state.device(&user, session.number) {
            let expires_ms = now.0 + self.kept_ms(&session.actor.tenant);
            state.ended.keep(user.clone(), session.ticket, device, expires_ms);
        }
        state.resuming.remove(&session.number);
        state.devices.leave(&user, session.number, now);
        for user in state.audience.end(session) {
            state.asked.unwatch(&user);
        }
        self.work.notify_one();
    }

    /// About once a second.
    pub(crate) fn tick(&self) {
        let now_ms = self.now_ms();
        let mut state = self.lock();
        state.audience.tick(now_ms);
        state.ended.expire(now_ms);
    }

    /// A session was too slow for some changes, and has room again.
    pub(crate) fn repeat(&self, session: &Session) {
        self.lock().audience.repeat(session);
    }
}

/// Asks and tells the hub of this edge's own region.
impl link::Asks for Presences {
    fn begin_stream(&self) {
        let mut state = self.lock();
        state.asked.begin_stream();
        state.untold = state.devices.told().collect();
        state.has_told_all = false;
    }

    fn frames(&self) -> Result<Vec<ToPresenceHub>, Option<Duration>> {
        let now_ms = self.now_ms();
        let mut state = self.lock();
        let due = state.devices.take_due(now_ms);
        state.untold.extend(due);
        let mut frames = Vec::new();
        if !state.untold.is_empty() || !state.has_told_all {
            let is_all = !state.has_told_all;
            frames.push(devices::tell(&mut state.untold, is_all));
            state.has_told_all |= state.untold.is_empty();
        }
        frames.extend(state.asked.frame());
        if frames.is_empty() {
            let due = state.devices.next_due_ms();
            return Err(due.map(|due| Duration::from_millis(due.saturating_sub(now_ms))));
        }
        Ok(frames)
    }

    fn heard(&self, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>) {
        let mut state = self.lock();
        let State { asked, audience, .. } = &mut *state;
        for (number, privacy) in privacy {
            if let Some(user) = asked.user(number) {
                audience.allow(user, privacy);
            }
        }
        for (number, presence) in users {
            if let Some(user) = asked.user(number) {
                audience.heard(user, presence);
            }
        }
    }
}
