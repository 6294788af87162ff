//! The open sessions of this edge.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Session;

/// The number of independently locked stripes.
pub(crate) const STRIPES: usize = 32;

#[derive(Default)]
pub(crate) struct Registry {
    stripes: [Mutex<HashMap<u64, Arc<Session>>>; STRIPES],
    count: AtomicUsize,
}

impl Registry {
    fn stripe(&self, index: usize) -> parking_lot::MutexGuard<'_, HashMap<u64, Arc<Session>>> {
        self.stripes[index % STRIPES].lock()
    }

    pub(crate) fn insert(&self, session: &Arc<Session>) {
        self.stripe(session.number as usize).insert(session.number, session.clone());
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, session: &Session) {
        if self.stripe(session.number as usize).remove(&session.number).is_some() {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Returns the sessions of stripe `index % STRIPES`.
    pub(crate) fn stripe_sessions(&self, index: usize) -> Vec<Arc<Session>> {
        self.stripe(index).values().cloned().collect()
    }

    /// Calls `visit` on each session of one stripe, holding that stripe's lock.
    pub(crate) fn for_each_in(&self, index: usize, visit: impl FnMut(&Arc<Session>)) {
        self.stripe(index).values().for_each(visit);
    }

    pub(crate) fn find(&self, number: u64) -> Option<Arc<Session>> {
        self.stripe(number as usize).get(&number).cloned()
    }

    pub(crate) fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns a snapshot of all sessions.
    pub(crate) fn all(&self) -> Vec<Arc<Session>> {
        (0..STRIPES)
            .flat_map(|index| self.stripe(index).values().cloned().collect::<Vec<_>>())
            .collect()
    }
}
