//! The soft state of a region: session data that its edges share but can operate without.
//!
//! | data | used by |
//! |---|---|
//! | [sessions](SessionEntry) and the last-seen time of each device | session admission, `GET /v1/devices` |
//! | [token buckets](Charge), so that a user's rate limits apply across all edges | the edge's rate limiter |
//! | [pages](PageKey) of recent history, for when many sessions reconnect at once | backfill |
//!
//! The [contract](SoftState) is implemented by [Redis](redis) and [in memory](in_process), and one
//! [conformance suite](conformance) tests both. Each zone has its own state and may therefore have
//! its own server. [`RegionCache`] provides the state of each zone.
//!
//! The state may be lost at any moment, and every call may fail. Callers continue without a
//! response and write their data again periodically: sessions are re-registered before their
//! entries expire. A [circuit](guarded) opens after repeated failures, so that an unresponsive
//! server does not slow callers down.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod conformance;
mod contract;
pub mod guarded;
pub mod in_process;
pub mod redis;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use wire::{RegionId, ZoneId};

pub use contract::{
    Charge, Device, EdgeRun, HeartbeatResponse, LONGEST_WAIT, PAGE_BYTES_MAX, PAGE_TTL, PAGES_MAX,
    PageKey, RUN_TTL, SEEN_DEVICES_MAX, SEEN_TTL, SESSION_TTL, SESSIONS_MAX, SessionEntry,
    SessionLimit, SoftState, TRANSIT_SEEN_TTL, Unavailable, UserFilter, UserKey,
};
pub use guarded::Guarded;
pub use in_process::InProcess;
pub use redis::{OptionsError, Redis, RedisOptions, RedisTls};

/// The soft state of a region, by zone. Cheap to clone.
#[derive(Clone, Default)]
pub struct RegionCache {
    servers: BTreeMap<ZoneId, Arc<dyn SoftState>>,
    /// In-memory state of the zones without a server.
    local: Arc<Mutex<BTreeMap<ZoneId, Arc<InProcess>>>>,
}

impl RegionCache {
    /// Creates a state that keeps all zones in memory. Clones share it.
    #[must_use]
    pub fn in_process() -> Self {
        Self::default()
    }

    /// Uses Redis for each of the given zones. Does not connect yet.
    ///
    /// # Errors
    /// Fails if an address or a certificate is invalid.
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

    /// Returns the state of a zone.
    #[must_use]
    pub fn zone(&self, zone: ZoneId) -> Arc<dyn SoftState> {
        if let Some(server) = self.servers.get(&zone) {
            return server.clone();
        }
        let mut local = self.local.lock();
        local.entry(zone).or_default().clone()
    }

    /// Returns the state of a zone that does not include this region. It is always held in memory,
    /// and forgets a user after [`TRANSIT_SEEN_TTL`].
    #[must_use]
    pub fn transit_zone(&self, zone: ZoneId) -> Arc<dyn SoftState> {
        let mut local = self.local.lock();
        local.entry(zone).or_insert_with(|| Arc::new(InProcess::new(TRANSIT_SEEN_TTL))).clone()
    }
}
