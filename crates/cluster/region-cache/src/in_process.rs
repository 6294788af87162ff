//! In-memory soft state, used by `hearth up`, by the simulator, and for zones without a Redis
//! server.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use limits::WeightedLru;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use tasks::clock::unix_time;
use wire::{ConversationId, DeviceId, TenantId, UserId};

use crate::contract::{
    Charge, Device, EdgeRun, HeartbeatResponse, LONGEST_WAIT, PAGE_BYTES_MAX, PAGE_TTL, PAGES_MAX,
    PageKey, RUN_TTL, SEEN_DEVICES_MAX, SEEN_TTL, SESSION_TTL, SESSIONS_MAX, SessionEntry,
    SessionLimit, SoftState, Unavailable, UserFilter, UserKey,
};

/// Maximum number of users whose devices are remembered. Beyond it, the least recently seen users
/// are evicted.
const SEEN_USERS: NonZeroUsize = NonZeroUsize::new(100_000).expect("the value is non-zero");
/// Maximum number of token buckets. Beyond it, the least recently used bucket is evicted, which is
/// equivalent to refilling it.
const BUCKETS: NonZeroUsize = NonZeroUsize::new(100_000).expect("the value is non-zero");
/// Maximum total size of cached pages in bytes. Beyond it, the pages of the least recently read
/// conversation are evicted.
const ALL_PAGES_BYTES: usize = 32 * 1024 * 1024;
const CLOCK_SKEW: Duration = Duration::from_secs(150);

/// A [`SoftState`] held in the memory of this process.
pub struct InProcess(Mutex<State>);

struct State {
    /// The latest time observed. It goes back only by more than [`CLOCK_SKEW`], because each
    /// simulated edge has its own clock.
    now: Duration,
    /// Each user's sessions with their expiry times.
    sessions: BTreeMap<UserKey, BTreeMap<SessionEntry, Duration>>,
    seen: LruCache<UserKey, BTreeMap<Option<DeviceId>, Duration>>,
    seen_ttl: Duration,
    buckets: LruCache<BucketKey, Bucket>,
    runs: BTreeMap<EdgeRun, Duration>,
    pages: WeightedLru<(TenantId, ConversationId), Pages>,
}

type BucketKey = (TenantId, Option<UserId>, &'static str);

#[derive(Default)]
struct Bucket {
    full_at: Duration,
    /// The key names a user, so a bucket is dropped after `seen_ttl` even if it has not refilled.
    charged_at: Duration,
}

/// The cached pages of one conversation.
struct Pages {
    until: Duration,
    pages: BTreeMap<String, Bytes>,
}

impl Pages {
    fn bytes(&self) -> usize {
        self.pages.values().map(Bytes::len).sum()
    }
}

impl Default for InProcess {
    fn default() -> Self {
        Self::new(SEEN_TTL)
    }
}

impl InProcess {
    pub(crate) fn new(seen_ttl: Duration) -> Self {
        Self(Mutex::new(State {
            now: Duration::ZERO,
            sessions: BTreeMap::new(),
            seen: LruCache::sparse(SEEN_USERS),
            seen_ttl,
            buckets: LruCache::sparse(BUCKETS),
            runs: BTreeMap::new(),
            pages: WeightedLru::new(ALL_PAGES_BYTES),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock();
        let now = unix_time();
        state.now = if state.now > now + CLOCK_SKEW { now } else { state.now.max(now) };
        state
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn remove_where<K: Clone + Eq + Hash, V>(cache: &mut LruCache<K, V>, matches: impl Fn(&K) -> bool) {
    let keys: Vec<K> =
        cache.iter().map(|(key, _)| key).filter(|key| matches(key)).cloned().collect();
    for key in keys {
        cache.pop(&key);
    }
}

impl State {
    fn register(&mut self, session: &SessionEntry) {
        self.touch_device(session);
        let expiry = self.now + SESSION_TTL;
        let sessions = self.sessions.entry(session.user.clone()).or_default();
        sessions.insert(session.clone(), expiry);
        if sessions.len() > SESSIONS_MAX {
            let first = sessions.iter().min_by_key(|(_, expiry)| **expiry);
            if let Some(first) = first.map(|(session, _)| session.clone()) {
                sessions.remove(&first);
            }
        }
    }

    fn touch_device(&mut self, session: &SessionEntry) {
        let now = self.now;
        let devices = self.seen.get_or_insert_mut(session.user.clone(), BTreeMap::new);
        devices.insert(session.device.clone(), now);
        if devices.len() > SEEN_DEVICES_MAX {
            let first = devices.iter().min_by_key(|(_, seen)| **seen);
            if let Some(first) = first.map(|(device, _)| device.clone()) {
                devices.remove(&first);
            }
        }
    }

    fn open_sessions(&mut self, user: &UserKey) -> Vec<SessionEntry> {
        let now = self.now;
        let sessions = self.sessions.get(user).into_iter().flatten();
        sessions.filter(|(_, expiry)| **expiry > now).map(|(session, _)| session.clone()).collect()
    }

    fn seen_devices(&self, user: &UserKey) -> Vec<(Option<DeviceId>, Duration)> {
        let seen = self.seen.peek(user).into_iter().flatten();
        let recent = seen.filter(|(_, seen)| **seen + self.seen_ttl > self.now);
        recent.map(|(device, seen)| (device.clone(), *seen)).collect()
    }

    fn charge(&mut self, charge: &Charge) -> Duration {
        let Charge { tenant, user, kind, cost, burst } = charge;
        let now = self.now;
        let key = (tenant.clone(), user.clone(), *kind);
        let Bucket { full_at, charged_at } = self.buckets.get_or_insert_mut(key, Bucket::default);
        *charged_at = now;
        let burst_end = now + *burst;
        *full_at = ((*full_at).max(now) + *cost).min(burst_end + LONGEST_WAIT);
        full_at.saturating_sub(burst_end)
    }

    /// Removes expired runs, sessions, devices, buckets and pages.
    fn evict_expired(&mut self) {
        let now = self.now;
        self.runs.retain(|_, expiry| *expiry > now);
        self.sessions.retain(|_, sessions| {
            sessions.retain(|_, expiry| *expiry > now);
            !sessions.is_empty()
        });
        while let Some((_, devices)) = self.seen.peek_lru()
            && devices.values().all(|seen| *seen + self.seen_ttl <= now)
        {
            self.seen.pop_lru();
        }
        while let Some((_, bucket)) = self.buckets.peek_lru()
            && bucket.full_at.min(bucket.charged_at + self.seen_ttl) <= now
        {
            self.buckets.pop_lru();
        }
        while self.pages.peek_lru().is_some_and(|pages| pages.until <= now) {
            self.pages.pop_lru();
        }
    }
}

#[boxed_async]
impl SoftState for InProcess {
    async fn heartbeat(&self, run: &EdgeRun) -> Result<HeartbeatResponse, Unavailable> {
        let mut state = self.state();
        let expiry = state.now + RUN_TTL;
        state.runs.insert(run.clone(), expiry);
        state.evict_expired();
        Ok(HeartbeatResponse { live_runs: state.runs.keys().cloned().collect::<BTreeSet<_>>() })
    }

    async fn admit(
        &self,
        session: &SessionEntry,
        limit: SessionLimit,
        live_runs: &BTreeSet<EdgeRun>,
    ) -> Result<bool, Unavailable> {
        let mut state = self.state();
        let (mut others, mut same_type) = (0, 0);
        for other in state.open_sessions(&session.user).iter() {
            if other != session && live_runs.contains(&other.run) {
                others += 1;
                same_type += u32::from(other.device_type == session.device_type);
            }
        }
        let is_admitted = others < limit.per_user && same_type < limit.per_device_type;
        if is_admitted {
            state.register(session);
        }
        Ok(is_admitted)
    }

    async fn register(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        let mut state = self.state();
        sessions.iter().for_each(|session| state.register(session));
        Ok(())
    }

    async fn unregister(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        let mut state = self.state();
        for session in sessions {
            let now = state.now;
            let devices = state.seen.get_mut(&session.user);
            if let Some(seen) = devices.and_then(|devices| devices.get_mut(&session.device)) {
                *seen = now;
            }
            if let Some(existing) = state.sessions.get_mut(&session.user) {
                existing.remove(session);
            }
        }
        Ok(())
    }

    async fn sessions(&self, user: &UserKey) -> Result<Vec<SessionEntry>, Unavailable> {
        Ok(self.state().open_sessions(user))
    }

    async fn devices(&self, user: &UserKey) -> Result<Vec<Device>, Unavailable> {
        let seen = self.state().seen_devices(user).into_iter();
        let named = seen.filter_map(|(device, seen)| {
            Some(Device { device: device?, last_seen_ms: millis(seen) })
        });
        let mut devices: Vec<_> = named.collect();
        devices.sort_by_key(|device| std::cmp::Reverse(device.last_seen_ms));
        Ok(devices)
    }

    async fn remove_device(&self, user: &UserKey, device: &DeviceId) -> Result<(), Unavailable> {
        if let Some(devices) = self.state().seen.peek_mut(user) {
            devices.remove(&Some(device.clone()));
        }
        Ok(())
    }

    async fn last_seen(&self, users: &[UserKey]) -> Result<Vec<Option<u64>>, Unavailable> {
        let state = self.state();
        let last = |user| state.seen_devices(user).into_iter().map(|(_, seen)| millis(seen)).max();
        Ok(users.iter().map(last).collect())
    }

    async fn charge(&self, charges: &[Charge]) -> Result<Vec<Duration>, Unavailable> {
        let mut state = self.state();
        Ok(charges.iter().map(|charge| state.charge(charge)).collect())
    }

    async fn page(&self, key: &PageKey) -> Result<Option<Bytes>, Unavailable> {
        let mut state = self.state();
        let now = state.now;
        let pages = state.pages.get(&(key.tenant.clone(), key.conversation));
        let pages = pages.filter(|pages| pages.until > now);
        Ok(pages.and_then(|pages| pages.pages.get(&key.page).cloned()))
    }

    async fn put_page(&self, key: &PageKey, page: Bytes) -> Result<(), Unavailable> {
        if page.len() > PAGE_BYTES_MAX {
            return Ok(());
        }
        let mut state = self.state();
        let now = state.now;
        let cache_key = (key.tenant.clone(), key.conversation);
        let existing = state.pages.pop(&cache_key);
        let is_reusable = |existing: &Pages| {
            existing.until > now
                && (existing.pages.len() < PAGES_MAX || existing.pages.contains_key(&key.page))
        };
        let mut pages = existing
            .filter(is_reusable)
            .unwrap_or_else(|| Pages { until: now + PAGE_TTL, pages: BTreeMap::new() });
        pages.pages.insert(key.page.clone(), page);
        let bytes = pages.bytes();
        state.pages.put(cache_key, pages, bytes);
        Ok(())
    }

    async fn purge(&self, users: UserFilter<'_>) -> Result<(), Unavailable> {
        let mut state = self.state();
        state.sessions.retain(|user, _| !users(user));
        remove_where(&mut state.seen, users);
        remove_where(&mut state.buckets, |(tenant, user, _)| {
            user.clone().is_some_and(|user| users(&UserKey { tenant: tenant.clone(), user }))
        });
        state.pages.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TRANSIT_SEEN_TTL;
    use crate::tests::session;

    #[test]
    fn only_a_region_inside_the_zone_remembers_a_user_after_two_minutes() {
        for (ttl, remembered) in [(SEEN_TTL, 1), (TRANSIT_SEEN_TTL, 0)] {
            let cache = InProcess::new(ttl);
            let mut state = cache.state();
            state.register(&session("demo"));
            let (UserKey { tenant, user }, hour) =
                (session("demo").user, Duration::from_secs(3_600));
            state.charge(&Charge {
                tenant,
                user: Some(user),
                kind: "members",
                cost: hour,
                burst: hour,
            });
            for expected in [(1, 1, 1), (0, remembered, remembered)] {
                state.now += Duration::from_secs(59);
                state.evict_expired();
                assert_eq!((state.sessions.len(), state.seen.len(), state.buckets.len()), expected);
            }
        }
    }
}
