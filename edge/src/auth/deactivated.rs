//! The deactivated accounts of each tenant, from its [list of suspensions](super::suspensions).

use std::collections::{HashMap, HashSet};

use conversation::presence::TenantUser;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use wire::{Subject, TenantId, UserId};

#[derive(Default)]
pub(crate) struct DeactivatedUsers {
    /// A tenant without such accounts has no entry.
    tenants: RwLock<HashMap<TenantId, HashMap<Subject, UserId>>>,
    /// The accounts whose change has not been announced yet.
    changed: Mutex<HashSet<TenantUser>>,
    has_changed: Notify,
}

impl DeactivatedUsers {
    pub(crate) fn contains(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.has_any(tenant) && self.contains_subject(tenant, &Subject::of(tenant, user))
    }

    pub(crate) fn contains_subject(&self, tenant: &TenantId, subject: &Subject) -> bool {
        self.tenants.read().get(tenant).is_some_and(|users| users.contains_key(subject))
    }

    pub(crate) fn list(&self, tenant: &TenantId) -> Vec<UserId> {
        self.tenants.read().get(tenant).into_iter().flat_map(HashMap::values).cloned().collect()
    }

    pub(crate) fn count(&self, tenant: &TenantId) -> usize {
        self.tenants.read().get(tenant).map_or(0, HashMap::len)
    }

    pub(crate) fn has_any(&self, tenant: &TenantId) -> bool {
        self.tenants.read().contains_key(tenant)
    }

    /// Waits for the next accounts that are deactivated or reactivated. It has one caller.
    pub(crate) async fn changes(&self) -> HashSet<TenantUser> {
        self.has_changed.notified().await;
        std::mem::take(&mut *self.changed.lock())
    }

    pub(super) fn replace(&self, tenant: &TenantId, users: HashSet<UserId>) {
        let by_subject = users.iter().map(|user| (Subject::of(tenant, user), user.clone()));
        let new: HashMap<_, _> = by_subject.collect();
        let old = if new.is_empty() {
            self.tenants.write().remove(tenant)
        } else {
            self.tenants.write().insert(tenant.clone(), new)
        };
        let old: HashSet<UserId> = old.unwrap_or_default().into_values().collect();
        let changed = old.symmetric_difference(&users).map(|user| (tenant.clone(), user.clone()));
        self.changed.lock().extend(changed);
        self.has_changed.notify_one();
    }
}
