//! The soft state of a region: what its edges tell each other about their sessions, and can do
//! without.
//!
//! | what | who asks |
//! |---|---|
//! | [sessions](SessionEntry) and when each device was last seen | the gate, `GET /v1/devices` |
//! | [token buckets](Charge), so that a user's limits hold over all edges | the edge's rates |
//! | [pages](PageKey) of recent history, after many sessions came back at once | the backfill |
//!
//! There is a [contract](SoftState), kept by [Redis](redis) and [in this process](in_process), and
//! one [suite](conformance) for both. Each zone has a state of its own, and so may have a server of
//! its own: [`Regional`] gives it out.
//!
//! All of it may vanish at any moment, and every call may fail. Whoever asks goes on without an
//! answer, and repeats what it had told: sessions are registered again before their entries end. A
//! [circuit](guarded) that opens keeps a server that does not answer from slowing anybody down.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod conformance;
mod contract;
pub mod guarded;
pub mod in_process;
pub mod redis;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use wire::{RegionId, ZoneId};

pub use contract::{
    Beat, Charge, Device, EdgeRun, LONGEST_WAIT, PAGE_BYTES_MAX, PAGE_TTL, PAGES_MAX, PageKey,
    RUN_TTL, SEEN_DEVICES_MAX, SEEN_TTL, SESSION_TTL, SESSIONS_MAX, SessionEntry, SoftState,
    Unavailable, UserKey,
};
pub use guarded::Guarded;
pub use in_process::InProcess;
pub use redis::{OptionsError, Redis, RedisOptions, RedisTls};

/// The soft state of a region, zone by zone; cheap to clone.
#[derive(Clone, Default)]
pub struct Regional {
    servers: BTreeMap<ZoneId, Arc<dyn SoftState>>,
    /// Of the zones without a server.
    here: Arc<Mutex<BTreeMap<ZoneId, Arc<InProcess>>>>,
}

impl Regional {
    /// Everything in this process: shared by those who hold a clone.
    #[must_use]
    pub fn in_process() -> Self {
        Self::default()
    }

    /// The same, but with a Redis for each of these zones.
    ///
    /// # Errors
    /// When an address or a certificate is none. No server is asked yet.
    pub fn with_redis(
        mut self,
        region: RegionId,
        servers: BTreeMap<ZoneId, RedisOptions>,
    ) -> Result<Self, OptionsError> {
        for (zone, options) in servers {
            let name = options.name.clone();
            let redis = Guarded::new(Redis::new(region, zone, options)?, name);
            self.servers.insert(zone, Arc::new(redis));
        }
        Ok(self)
    }

    /// That of a zone.
    #[must_use]
    pub fn zone(&self, zone: ZoneId) -> Arc<dyn SoftState> {
        if let Some(server) = self.servers.get(&zone) {
            return server.clone();
        }
        let mut here = self.here.lock().unwrap_or_else(PoisonError::into_inner);
        here.entry(zone).or_default().clone()
    }
}
