//! The in-memory cache of preview responses, bounded in bytes. When it is full, the user who adds an
//! entry loses those beyond their share. Then the tenant that holds the most loses its least recently
//! used entries.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use service::Cache;
use service::pools::WeightedLru;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::{TenantId, UserId};

/// Upper estimate of the size of an entry without its body.
const ENTRY_BYTES: usize = 256;
/// A user's share of a full cache is its size divided by this.
const USER_SHARES: usize = 16;
const LOCKS_MAX: usize = 1_024;

pub(super) struct Responses {
    bytes_max: usize,
    tenants: Mutex<HashMap<TenantId, Share>>,
    /// The lock of a key is held while it is loaded.
    locks: Cache<String, Arc<tokio::sync::Mutex<()>>>,
}

struct Share {
    entries: WeightedLru<String, Entry>,
}

struct Entry {
    body: Bytes,
    expires: Instant,
    loaded_by: UserId,
}

impl Entry {
    fn size(&self) -> usize {
        self.body.len() + ENTRY_BYTES
    }
}

impl Share {
    /// Keeps only the most recently used `bytes_max` of the entries that `user` loaded.
    fn trim(&mut self, user: &UserId, bytes_max: usize) {
        let (mut bytes, mut excess) = (0, Vec::new());
        for (key, entry) in self.entries.iter().filter(|(_, entry)| entry.loaded_by == *user) {
            bytes += entry.size();
            excess.extend((bytes > bytes_max).then(|| key.clone()));
        }
        for key in excess {
            self.entries.pop(&key);
        }
    }
}

impl Responses {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, tenants: Mutex::default(), locks: Cache::new(LOCKS_MAX, Duration::MAX) }
    }

    /// Returns the cached body, or runs `load`, which returns a body and its lifetime. Concurrent
    /// requests share one load. Cancel safe.
    pub(super) async fn get(
        &self,
        tenant: &TenantId,
        user: &UserId,
        key: String,
        load: impl Future<Output = Result<(Bytes, Duration), Refusal>>,
    ) -> Result<Bytes, Refusal> {
        let lock = self.locks.get(key.clone(), async { Ok(Arc::default()) }).await?;
        let _guard = lock.lock().await;
        if let Some(body) = self.cached(tenant, &key) {
            return Ok(body);
        }
        let (body, ttl) = load.await?;
        // The copy has no spare capacity, so its length is its size.
        self.insert(tenant, user, key, Bytes::copy_from_slice(&body), ttl);
        Ok(body)
    }

    pub(super) fn clear(&self) {
        self.tenants.lock().clear();
    }

    fn cached(&self, tenant: &TenantId, key: &str) -> Option<Bytes> {
        let mut tenants = self.tenants.lock();
        let Entry { body, expires, .. } = tenants.get_mut(tenant)?.entries.get(key)?;
        (Instant::now() < *expires).then(|| body.clone())
    }

    fn insert(&self, tenant: &TenantId, user: &UserId, key: String, body: Bytes, ttl: Duration) {
        let entry = Entry { body, expires: Instant::now() + ttl, loaded_by: user.clone() };
        let mut tenants = self.tenants.lock();
        let used: usize = tenants.values().map(|share| share.entries.weight()).sum();
        let is_full = used + entry.size() > self.bytes_max;
        // The bound applies to the sum of all shares.
        let empty = || Share { entries: WeightedLru::new(usize::MAX) };
        let own = tenants.entry(tenant.clone()).or_insert_with(empty);
        let size = entry.size();
        own.entries.put(key, entry, size);
        if is_full {
            own.trim(user, self.bytes_max / USER_SHARES);
        }
        while tenants.values().map(|share| share.entries.weight()).sum::<usize>() > self.bytes_max
            && let Some(largest) = tenants.values_mut().max_by_key(|share| share.entries.weight())
        {
            largest.entries.pop_lru();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(n: u32) -> UserId {
        UserId::new(format!("user-{n}")).unwrap()
    }

    #[test]
    fn an_entry_survives_another_users_flood() {
        let (cache, ttl) = (Responses::new(32 * ENTRY_BYTES), Duration::from_secs(3_600));
        let tenant = TenantId::new("demo").unwrap();
        for n in 0..100 {
            cache.insert(&tenant, &user(n.min(1)), n.to_string(), Bytes::new(), ttl);
        }
        let kept = ["0", "1", "99"].map(|key| cache.cached(&tenant, key).is_some());
        assert_eq!(kept, [true, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_survives_another_tenants_flood_until_it_expires() {
        let (cache, ttl) = (Responses::new(32 * ENTRY_BYTES), Duration::from_secs(60));
        let [quiet, busy] = ["quiet", "busy"].map(|name| TenantId::new(name).unwrap());
        cache.insert(&quiet, &user(0), "a".into(), Bytes::new(), ttl);
        for n in 0..100 {
            cache.insert(&busy, &user(n), n.to_string(), Bytes::new(), ttl);
        }
        assert_eq!((0..100).filter_map(|n| cache.cached(&busy, &n.to_string())).count(), 31);
        assert!(cache.cached(&quiet, "a").is_some());
        tokio::time::advance(ttl).await;
        assert!(cache.cached(&quiet, "a").is_none());
    }
}
