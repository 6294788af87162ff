//! The state that the edges of a region share through the [region cache](region_cache): open
//! sessions, live edges and rate-limit usage. Updates reach the other edges within about a second.
//!
//! The edge works without the cache. While it is unavailable, each edge enforces the limits
//! locally, and republishes its state afterwards.

mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use region_cache::{EdgeRun, RegionCache, SessionEntry, SessionLimit, SoftState, UserKey};
use topology::ServeDecision;
use wire::command::Actor;
use wire::{TenantId, ZoneId};

use crate::admission::Admission;
use crate::admission::rates::device_type;
use crate::client::Session;
use crate::client::registry::Registry;
use crate::env::Env;
pub(crate) use sync::run;

/// Maximum number of unpublished session starts, and of ends. A dropped start is published by the
/// periodic refresh within about half a minute; a session whose end is dropped expires from the
/// cache.
const UNPUBLISHED_MAX: usize = 16_384;

pub(crate) struct Region {
    /// Identifies this run of this edge.
    run: EdgeRun,
    env: Arc<Env>,
    admission: Arc<Admission>,
    sessions: Arc<Registry>,
    /// The zones that this edge may serve.
    zones: BTreeMap<ZoneId, Zone>,
    unpublished: Mutex<Unpublished>,
}

/// The regional state of one zone.
struct Zone {
    state: Arc<dyn SoftState>,
    /// The live edges as of the last heartbeat.
    live_edges: Mutex<Arc<BTreeSet<EdgeRun>>>,
}

/// Session starts and ends that have not been written to the cache.
#[derive(Default)]
struct Unpublished {
    opened: Vec<SessionEntry>,
    ended: Vec<SessionEntry>,
}

impl Region {
    pub(crate) fn new(
        env: &Arc<Env>,
        admission: &Arc<Admission>,
        sessions: &Arc<Registry>,
        regional: &RegionCache,
    ) -> Arc<Self> {
        let Env { node, world, .. } = &**env;
        let served = world.zones.iter().map(|zone| zone.id);
        let served =
            served.filter(|zone| world.edge_serves(node.region, *zone) == ServeDecision::Yes);
        let zone = |id| {
            let is_inside = world.zones_of(node.region).any(|zone| zone.id == id);
            let state = if is_inside { regional.zone(id) } else { regional.transit_zone(id) };
            (id, Zone { state, live_edges: Mutex::default() })
        };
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

    /// Returns the region cache for a tenant's zone.
    pub(crate) fn state(&self, tenant: &TenantId) -> Option<Arc<dyn SoftState>> {
        self.zone(tenant).map(|zone| zone.state.clone())
    }

    /// Returns the number of live edges, including this one, or 0 if the cache is unavailable.
    pub(crate) fn edges(&self) -> usize {
        self.zones.values().map(|zone| zone.live_edges.lock().len()).max().unwrap_or(0)
    }

    /// Builds a session's cache entry. A generated device ID is omitted.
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

    /// Registers a session if its user is below the limit of `max` across all edges. Admits the
    /// session if the cache is unavailable.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        actor: &Actor,
        (number, since_ms): (u64, u64),
        max: SessionLimit,
    ) -> Option<Registration> {
        let session = self.entry(actor, (number, since_ms), actor.device.is_some());
        let Some(zone) = self.zone(&actor.tenant) else { return Some(Registration(None)) };
        let live_edges = zone.live_edges.lock().clone();
        if live_edges.len() < 2 {
            // There is no other edge, so the local count is complete.
            return Some(Registration(None));
        }
        // Create the guard before the call, so that cancellation also removes the entry.
        let registration = Registration(Some((self.clone(), session.clone())));
        let is_admitted = zone.state.admit(&session, max, &live_edges).await.unwrap_or(true);
        is_admitted.then_some(registration)
    }

    /// Queues the start of a session for publication.
    pub(crate) fn note_opened(&self, session: &Session) {
        let mut unpublished = self.unpublished.lock();
        if unpublished.opened.len() < UNPUBLISHED_MAX {
            unpublished.opened.push(self.entry_of(session));
        }
    }

    /// Queues the end of a session for publication.
    pub(crate) fn note_ended(&self, session: &Session) {
        self.queue_ended(self.entry_of(session));
    }

    fn queue_ended(&self, session: SessionEntry) {
        let mut unpublished = self.unpublished.lock();
        if unpublished.ended.len() < UNPUBLISHED_MAX {
            unpublished.ended.push(session);
        }
    }

    fn entry_of(&self, session: &Session) -> SessionEntry {
        self.entry(&session.actor, (session.number, session.started_ms), session.has_device_id)
    }
}

/// The regional registration of a session that has not begun yet. Dropping it removes the entry.
pub(crate) struct Registration(Option<(Arc<Region>, SessionEntry)>);

impl Registration {
    /// Keeps the entry, because the session has begun.
    pub(crate) fn commit(mut self) {
        self.0 = None;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some((region, session)) = self.0.take() {
            region.queue_ended(session);
        }
    }
}
