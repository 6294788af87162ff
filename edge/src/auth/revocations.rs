//! The [revoked tokens](wire::revocation) of each active tenant, and the first use of tokens that
//! are dated in the future.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use auth::{Claims, TokenKind};
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use wire::revocation::Cutoffs;
use wire::{Subject, TenantId, UserId};

use super::erased::ErasedUsers;

const POSTDATED_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");

pub(crate) struct Revocations {
    /// Each entry has a task that polls it.
    pub(super) tenants: RwLock<HashMap<TenantId, Arc<TenantRevocations>>>,
    /// Notified when a poll has raised a cutoff. It has one listener.
    pub(crate) raised: Notify,
    /// When each token was first presented, if that was before its `iat`.
    postdated: Mutex<LruCache<u64, u64>>,
    hasher: RandomState,
}

#[derive(Default)]
pub(super) struct TenantRevocations {
    users: RwLock<HashMap<Subject, Arc<Cutoffs>>>,
    pub(super) is_loaded: watch::Sender<bool>,
    pub(super) is_used: AtomicBool,
}

impl Revocations {
    pub(super) fn new() -> Self {
        Self {
            tenants: RwLock::default(),
            raised: Notify::new(),
            postdated: Mutex::new(LruCache::sparse(POSTDATED_MAX)),
            hasher: RandomState::new(),
        }
    }

    /// Returns the known revocations of a user.
    pub(crate) fn of(&self, tenant: &TenantId, user: &UserId) -> Option<Arc<Cutoffs>> {
        let tenants = self.tenants.read();
        let users = tenants.get(tenant)?.users.read();
        if users.is_empty() {
            return None;
        }
        users.get(&Subject::of(tenant, user)).cloned()
    }

    /// Applies a stored revocation ahead of the next poll. An inactive tenant's first poll has it.
    pub(crate) fn insert(&self, tenant: &TenantId, new: Cutoffs) {
        if let Some(list) = self.tenants.read().get(tenant) {
            list.merge(new);
        }
    }

    /// Drops the cutoffs of erased users, whose tokens are all rejected.
    pub(crate) fn forget_erased(&self, erased: &ErasedUsers) {
        let tenants = self.tenants.read().clone();
        for (tenant, list) in tenants {
            let erasures = erased.of(&tenant);
            // Requests continue during the scan, which needs only the read lock.
            let subjects: Vec<Subject> =
                list.users.read().keys().filter(|it| erasures.contains(it)).cloned().collect();
            for subject in subjects {
                list.users.write().remove(&subject);
            }
        }
    }

    /// Replaces the roles of an account's token if they have changed since it was issued.
    pub(crate) fn update_roles(&self, claims: &mut Claims) {
        if let Some(known_ms) = claims.roles_ms
            && let Some(cutoffs) = self.of(&claims.tenant, &claims.user)
            && let Some((changed_ms, roles)) = cutoffs.roles_after(known_ms)
        {
            claims.roles.clone_from(roles);
            claims.roles_ms = Some(*changed_ms);
        }
    }

    /// Dates a token no later than its first use at this edge. Otherwise, a token from a provider
    /// whose clock is fast could outlive a later revocation.
    pub(crate) fn correct_date(&self, claims: &mut Claims, now_ms: u64) {
        // The date of an account's token identifies its login.
        if claims.roles_ms.is_some() {
            return;
        }
        let Claims { tenant, user, device, exp_ms, issued, kind, .. } = claims;
        let mut postdated = self.postdated.lock();
        let is_postdated = issued.user_ms > now_ms;
        if *kind == TokenKind::Stream || (!is_postdated && postdated.is_empty()) {
            return;
        }
        let key = self.hasher.hash_one((&*tenant, &*user, &*device, *exp_ms, issued.user_ms));
        if is_postdated {
            postdated.get_or_insert(key, || now_ms);
        }
        if let Some(&seen_ms) = postdated.get(&key) {
            issued.user_ms = seen_ms;
            if device.is_some() {
                issued.device_ms = seen_ms;
            }
        }
    }
}

impl TenantRevocations {
    /// Returns whether a cutoff has risen. None ever falls, so a stale response revives no token.
    pub(super) fn merge(&self, new: Cutoffs) -> bool {
        let mut users = self.users.write();
        let known = users.get(&new.subject).map(Arc::as_ref);
        let merged = new.merged(known);
        let has_risen = known != Some(&merged);
        if has_risen {
            users.insert(merged.subject.clone(), Arc::new(merged));
        }
        has_risen
    }
}

#[cfg(test)]
mod tests {
    use wire::revocation::TokenRevocation;

    use super::*;

    #[test]
    fn an_erasure_drops_only_that_users_cutoffs() {
        let (revocations, erased) = (Revocations::new(), ErasedUsers::default());
        let tenant = TenantId::new("demo").unwrap();
        revocations.tenants.write().insert(tenant.clone(), Arc::default());
        let users = ["ann", "bob"].map(|name| UserId::new(name).unwrap());
        for user in &users {
            let revocation = TokenRevocation::new(Subject::of(&tenant, user), None, 1);
            revocations.insert(&tenant, revocation.into());
        }
        erased.insert(&tenant, &users[0]);
        revocations.forget_erased(&erased);
        assert_eq!(users.map(|user| revocations.of(&tenant, &user).is_some()), [false, true]);
    }
}
