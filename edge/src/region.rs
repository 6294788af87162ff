//! What the edges of this region tell each other, through its [soft state](regional): which sessions
//! are open, which edges live, how much users have asked. From the [gate](crate::gate) and the
//! [session](crate::session); to the other edges, a second later.
//!
//! The edge does not depend on any of it. While the state does not answer, each edge counts for
//! itself, and afterwards it tells again what is missing.

mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use region_cache::{EdgeRun, Regional, SessionEntry, SoftState, UserKey};
use topology::Serve;
use wire::command::Actor;
use wire::{TenantId, ZoneId};

use crate::admission::Admission;
use crate::admission::rates::device_type;
use crate::client::Session;
use crate::client::registry::Registry;
use crate::env::Env;
pub(crate) use sync::run;

/// Sessions that wait to be told of. Full: one that was opened is told of with its neighbours within
/// half a minute; one that has ended is forgotten by itself.
const UNPUBLISHED_MAX: usize = 16_384;

/// See the module.
pub(crate) struct Region {
    /// This edge, since its start.
    run: EdgeRun,
    env: Arc<Env>,
    admission: Arc<Admission>,
    sessions: Arc<Registry>,
    /// Those whose tenants it may serve.
    zones: BTreeMap<ZoneId, Zone>,
    unpublished: Mutex<Unpublished>,
}

/// What is known of a zone here.
struct Zone {
    state: Arc<dyn SoftState>,
    /// The edges that live, as told with the last beat.
    live_edges: Mutex<Arc<BTreeSet<EdgeRun>>>,
}

/// Sessions that the others have not been told of.
#[derive(Default)]
struct Unpublished {
    opened: Vec<SessionEntry>,
    ended: Vec<SessionEntry>,
}

impl Zone {
    fn live_edges(&self) -> MutexGuard<'_, Arc<BTreeSet<EdgeRun>>> {
        self.live_edges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Region {
    pub(crate) fn new(
        env: &Arc<Env>,
        admission: &Arc<Admission>,
        sessions: &Arc<Registry>,
        regional: &Regional,
    ) -> Arc<Self> {
        let Env { node, world, .. } = &**env;
        let served = world.zones.iter().map(|zone| zone.id);
        let served = served.filter(|zone| world.edge_serves(node.region, *zone) == Serve::Yes);
        let zone = |id| (id, Zone { state: regional.zone(id), live_edges: Mutex::default() });
        Arc::new(Self {
            run: EdgeRun { edge: node.clone(), number: rand::random() },
            zones: served.map(zone).collect(),
            env: env.clone(),
            admission: admission.clone(),
            sessions: sessions.clone(),
            unpublished: Mutex::default(),
        })
    }

    fn zone(&self, tenant: &TenantId) -> Option<&Zone> {
        self.zones.get(&self.env.world.tenancy(tenant)?.zone)
    }

    /// The soft state for a tenant's users.
    pub(crate) fn state(&self, tenant: &TenantId) -> Option<Arc<dyn SoftState>> {
        self.zone(tenant).map(|zone| zone.state.clone())
    }

    /// How many edges live, with this one. 0: nobody says.
    pub(crate) fn edges(&self) -> usize {
        self.zones.values().map(|zone| zone.live_edges().len()).max().unwrap_or(0)
    }

    /// Whether this is the session's own edge.
    pub(crate) fn is_here(&self, session: &SessionEntry) -> bool {
        session.run == self.run
    }

    /// How the others know a session. Its device may have no name.
    fn entry(
        &self,
        actor: &Actor,
        (number, since_ms): (u64, u64),
        has_device_id: bool,
    ) -> SessionEntry {
        let Actor { tenant, user, device } = actor;
        SessionEntry {
            user: UserKey { tenant: tenant.clone(), user: user.clone() },
            device: device.clone().filter(|_| has_device_id),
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
        max: u32,
    ) -> Option<Registration> {
        let session = self.entry(actor, (number, since_ms), actor.device.is_some());
        let Some(zone) = self.zone(&actor.tenant) else { return Some(Registration(None)) };
        let live_edges = zone.live_edges().clone();
        if live_edges.len() < 2 {
            // The edge itself has counted all that there are.
            return Some(Registration(None));
        }
        // Before the question: whoever stops waiting leaves nothing behind.
        let registration = Registration(Some((self.clone(), session.clone())));
        let is_admitted = zone.state.admit(&session, max, &live_edges).await.unwrap_or(true);
        is_admitted.then_some(registration)
    }

    /// A session has begun.
    pub(crate) fn note_opened(&self, session: &Session) {
        let mut unpublished = self.unpublished();
        if unpublished.opened.len() < UNPUBLISHED_MAX {
            unpublished.opened.push(self.entry_of(session));
        }
    }

    /// A session has ended.
    pub(crate) fn note_ended(&self, session: &Session) {
        self.note_gone(self.entry_of(session));
    }

    fn note_gone(&self, session: SessionEntry) {
        let mut unpublished = self.unpublished();
        if unpublished.ended.len() < UNPUBLISHED_MAX {
            unpublished.ended.push(session);
        }
    }

    fn entry_of(&self, session: &Session) -> SessionEntry {
        self.entry(&session.actor, (session.number, session.since_ms), session.has_device_id)
    }

    fn unpublished(&self) -> MutexGuard<'_, Unpublished> {
        self.unpublished.lock().unwrap_or_else(PoisonError::into_inner)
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
