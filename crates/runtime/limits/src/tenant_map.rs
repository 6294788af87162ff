use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::pool::leaves_room;

/// Like an [`ExpiringMap`](crate::ExpiringMap), but shared between tenants `T` in the manner of a
/// [reserving pool](crate::Pool::reserving): one tenant can fill at most eight ninths of it.
///
/// The map never drops a live entry, so it is safe for replay protection.
pub struct TenantMap<T, K, V> {
    entries: Mutex<Entries<T, K, V>>,
    capacity: usize,
}

struct Entries<T, K, V> {
    tenants: BTreeMap<T, BTreeMap<K, V>>,
    len: usize,
}

impl<T: Ord, K: Ord, V> TenantMap<T, K, V> {
    /// Creates a map that holds at most `capacity` keys.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { entries: Mutex::new(Entries { tenants: BTreeMap::new(), len: 0 }), capacity }
    }

    /// Calls `update` on the entry of `key`, inserting `init()` first if there is none. Returns
    /// `None` if the key is new and the tenant has no room. Both closures run under the map's lock.
    pub fn update<R>(
        &self,
        (tenant, key): (T, K),
        init: impl FnOnce() -> V,
        update: impl FnOnce(&mut V) -> R,
    ) -> Option<R> {
        let Entries { tenants, len } = &mut *self.entries.lock();
        let own = tenants.entry(tenant).or_default();
        if let Some(value) = own.get_mut(&key) {
            return Some(update(value));
        }
        if !leaves_room(own.len(), self.capacity - *len) {
            return None;
        }
        *len += 1;
        Some(update(own.entry(key).or_insert_with(init)))
    }

    /// Calls `visit` on an existing entry, under the map's lock.
    pub fn with<R>(&self, tenant: &T, key: &K, visit: impl FnOnce(&mut V) -> R) -> Option<R> {
        self.entries.lock().tenants.get_mut(tenant)?.get_mut(key).map(visit)
    }

    /// Removes the entries for which `is_expired` returns true.
    pub fn evict(&self, mut is_expired: impl FnMut(&mut V) -> bool) {
        let Entries { tenants, len } = &mut *self.entries.lock();
        tenants.retain(|_, own| {
            own.retain(|_, value| !is_expired(value));
            !own.is_empty()
        });
        *len = tenants.values().map(BTreeMap::len).sum();
    }

    /// The number of keys, including expired ones that have not been evicted yet.
    pub fn len(&self) -> usize {
        self.entries.lock().len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_leaves_room_for_others_and_keeps_its_entries() {
        let map = TenantMap::new(81);
        let fill =
            |tenant| (0..99).filter_map(|key| map.update((tenant, key), || tenant, |_| ())).count();
        assert_eq!(["a", "b", "c", "d", "a"].map(fill), [72, 8, 1, 0, 72]);
        map.evict(|tenant| *tenant == "a");
        assert_eq!((map.len(), fill("d")), (9, 64));
    }
}
