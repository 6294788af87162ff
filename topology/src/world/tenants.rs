//! The list of a world's tenants, with an index by name.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use wire::TenantId;

use super::Tenant;

/// Tenants in file order. Cheap to clone: the list is copied on write.
#[derive(Clone, Debug)]
pub struct Tenants {
    list: Arc<Vec<Tenant>>,
    derived: Arc<Derived>,
}

/// Computed on first use, and discarded when the list changes.
#[derive(Debug, Default)]
struct Derived {
    positions: OnceLock<BTreeMap<TenantId, usize>>,
    digest: OnceLock<u64>,
}

impl Tenants {
    pub(super) fn by_id(&self, id: &TenantId) -> Option<&Tenant> {
        let index = || self.iter().map(|tenant| tenant.id.clone()).zip(0..).collect();
        self.get(*self.derived.positions.get_or_init(index).get(id)?)
    }

    pub(super) fn cached_digest(&self, compute: fn(&[Tenant]) -> u64) -> u64 {
        *self.derived.digest.get_or_init(|| compute(self))
    }
}

impl From<Vec<Tenant>> for Tenants {
    fn from(list: Vec<Tenant>) -> Self {
        Self { list: Arc::new(list), derived: Arc::default() }
    }
}

impl PartialEq for Tenants {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl Deref for Tenants {
    type Target = Vec<Tenant>;

    fn deref(&self) -> &Vec<Tenant> {
        &self.list
    }
}

impl DerefMut for Tenants {
    fn deref_mut(&mut self) -> &mut Vec<Tenant> {
        self.derived = Arc::default();
        Arc::make_mut(&mut self.list)
    }
}

impl<'a> IntoIterator for &'a Tenants {
    type Item = &'a Tenant;
    type IntoIter = std::slice::Iter<'a, Tenant>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use crate::World;

    #[test]
    fn a_change_rebuilds_the_index_of_that_copy_only() {
        let world = World::default_world();
        let [first, second] = [0, 1].map(|index| &world.tenants[index]);
        assert_eq!(world.tenant(&second.id), Some(second));
        let mut changed = world.clone();
        changed.tenants.remove(0);
        assert_eq!([first, second].map(|it| changed.tenant(&it.id)), [None, Some(second)]);
        assert_eq!(world.tenant(&first.id), Some(first));
    }
}
