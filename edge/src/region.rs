//! What the edges of this region tell each other, through its [soft state](regional): which sessions
//! are open, which edges live, how much users have asked. From the [gate](crate::gate) and the
//! [session](crate::session); to the other edges, a second later.
//!
//! The edge does not depend on any of it. While the state does not answer, each edge counts for
//! itself, and afterwards it tells again what is missing.

mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use region_cache::{EdgeRun, Regional, SessionEntry, SoftState, UserKey};
use topology::{Serve, World};
use wire::command::Actor;
use wire::{NodeId, TenantId, ZoneId};

use crate::rates::device_type;
use crate::session::state::Session;
pub(crate) use turn::run;

/// Sessions that wait to be told of. Full: one that was opened is told of with its neighbours within
/// half a minute; one that has ended is forgotten by itself.
const NEWS_MAX: usize = 16_384;

/// See the module.
pub(crate) struct Region {
    /// This edge, since its start.
    run: EdgeRun,
    world: Arc<World>,
    /// Those whose tenants it may serve.
    zones: BTreeMap<ZoneId, Zone>,
    news: Mutex<News>,
}

/// What is known of a zone here.
struct Zone {
    state: Arc<dyn SoftState>,
    /// The edges that live, as told with the last beat.
    living: Mutex<Arc<BTreeSet<EdgeRun>>>,
}

/// Sessions that the others have not been told of.
#[derive(Default)]
struct News {
    opened: Vec<SessionEntry>,
    ended: Vec<SessionEntry>,
}

impl Zone {
    fn living(&self) -> MutexGuard<'_, Arc<BTreeSet<EdgeRun>>> {
        self.living.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Region {
    pub(crate) fn new(node: &NodeId, world: &Arc<World>, regional: &Regional) -> Self {
        let served = world.zones.iter().map(|zone| zone.id);
        let served = served.filter(|zone| world.edge_serves(node.region, *zone) == Serve::Yes);
        let zone = |id| (id, Zone { state: regional.zone(id), living: Mutex::default() });
        Self {
            run: EdgeRun { edge: node.clone(), number: rand::random() },
            zones: served.map(zone).collect(),
            world: world.clone(),
            news: Mutex::default(),
        }
    }

    fn zone(&self, tenant: &TenantId) -> Option<&Zone> {
        self.zones.get(&self.world.tenancy(tenant)?.zone)
    }

    /// The soft state for a tenant's users.
    pub(crate) fn state(&self, tenant: &TenantId) -> Option<Arc<dyn SoftState>> {
        self.zone(tenant).map(|zone| zone.state.clone())
    }

    /// How many edges live, with this one. 0: nobody says.
    pub(crate) fn edges(&self) -> usize {
        self.zones.values().map(|zone| zone.living().len()).max().unwrap_or(0)
    }

    /// Whether this is the session's own edge.
    pub(crate) fn is_here(&self, session: &SessionEntry) -> bool {
        session.run == self.run
    }

    /// How the others know a session. Its device may have no name.
    fn entry(&self, actor: &Actor, (number, since_ms): (u64, u64), is_named: bool) -> SessionEntry {
        let Actor { tenant, user, device } = actor;
        SessionEntry {
            user: UserKey { tenant: tenant.clone(), user: user.clone() },
            device: device.clone().filter(|_| is_named),
            device_type: device_type(device.as_ref()).to_owned(),
            run: self.run.clone(),
            number,
            since_ms,
        }
    }

    /// Whether the user may open one more session, with those at other edges counted. When nobody
    /// can say, they may.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        actor: &Actor,
        (number, since_ms): (u64, u64),
        most: u32,
    ) -> Option<Registration> {
        let session = self.entry(actor, (number, since_ms), actor.device.is_some());
        let Some(zone) = self.zone(&actor.tenant) else { return Some(Registration(None)) };
        let living = zone.living().clone();
        if living.len() < 2 {
            // The edge itself has counted all that there are.
            return Some(Registration(None));
        }
        // Before the question: whoever stops waiting leaves nothing behind.
        let registration = Registration(Some((self.clone(), session.clone())));
        let is_admitted = zone.state.admit(&session, most, &living).await.unwrap_or(true);
        is_admitted.then_some(registration)
    }

    /// A session has begun.
    pub(crate) fn note_opened(&self, session: &Session) {
        let mut news = self.news();
        if news.opened.len() < NEWS_MAX {
            news.opened.push(self.entry_of(session));
        }
    }

    /// A session has ended.
    pub(crate) fn note_ended(&self, session: &Session) {
        self.note_gone(self.entry_of(session));
    }

    fn note_gone(&self, session: SessionEntry) {
        let mut news = self.news();
        if news.ended.len() < NEWS_MAX {
            news.ended.push(session);
        }
    }

    fn entry_of(&self, session: &Session) -> SessionEntry {
        self.entry(&session.actor, (session.number, session.since_ms), session.is_named)
    }

    fn news(&self) -> MutexGuard<'_, News> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The others count a session that is about to begin. Dropped, they are told that it does not.
pub(crate) struct Registration(Option<(Arc<Region>, SessionEntry)>);

impl Registration {
    /// It has begun.
    pub(crate) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some((region, session)) = self.0.take() {
            region.note_gone(session);
        }
    }
}
