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

    /// Dates a token no later than its first use at this edge. Otherwise, a token from a provider
    /// whose clock is fast could outlive a later revocation.
    pub(crate) fn correct_date(&self, claims: &mut Claims, now_ms: u64) {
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
