//! The cached suspension list of each tenant.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use serde::Deserialize;
use shard_client::table_copy::TableCopy;
use tokio::sync::OnceCell;
use wire::command::Refusal;
use wire::{ErrorCode, Subject, TenantId, UserId};

/// Each entry has a task that polls it.
#[derive(Default)]
pub(crate) struct Suspensions(RwLock<HashMap<TenantId, Arc<TenantSuspensions>>>);

#[derive(Default)]
pub(super) struct TenantSuspensions {
    list: RwLock<List>,
    /// The deactivated users of that list.
    pub(super) deactivated: RwLock<HashSet<UserId>>,
    /// Set when a list has been loaded.
    pub(super) first_poll: OnceCell<()>,
    is_used: AtomicBool,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct List {
    pub(super) version: u64,
    pub(super) users: TableCopy<UserId, Suspension>,
}

#[derive(Clone, Deserialize)]
pub(super) struct Suspension {
    reason: String,
    until_ms: Option<u64>,
    #[serde(default)]
    deactivated: bool,
}

impl Suspensions {
    /// Looks up a tenant and marks it as used.
    pub(super) fn find(&self, tenant: &TenantId) -> Option<Arc<TenantSuspensions>> {
        let tenants = self.0.read();
        let suspended = tenants.get(tenant)?;
        suspended.is_used.store(true, Ordering::Relaxed);
        Some(suspended.clone())
    }

    /// Adds a tenant and calls `start`, unless a concurrent request has already added it.
    pub(super) fn add(
        &self,
        tenant: &TenantId,
        start: impl FnOnce(Arc<TenantSuspensions>),
    ) -> Arc<TenantSuspensions> {
        let mut tenants = self.0.write();
        let suspended = tenants.entry(tenant.clone()).or_insert_with(|| {
            let suspended = Arc::<TenantSuspensions>::default();
            start(suspended.clone());
            suspended
        });
        suspended.clone()
    }

    /// Removes a tenant that has not been used since the previous call. Returns whether it was
    /// removed.
    pub(super) fn evict_if_unused(&self, tenant: &TenantId) -> bool {
        let mut tenants = self.0.write();
        let is_used =
            tenants.get(tenant).is_some_and(|it| it.is_used.swap(false, Ordering::Relaxed));
        !is_used && tenants.remove(tenant).is_some()
    }
}

impl TenantSuspensions {
    pub(super) fn list(&self) -> List {
        self.list.read().clone()
    }

    /// Replaces the list. Returns whether the new list has any entries.
    pub(super) fn replace(&self, list: List) -> bool {
        let has_users = !list.users.is_empty();
        let deactivated = list.users.entries().filter(|(_, it)| it.deactivated);
        *self.deactivated.write() = deactivated.map(|(user, _)| user.clone()).collect();
        *self.list.write() = list;
        has_users
    }

    /// Checks a user. Timed suspensions expire here, without a poll.
    pub(super) fn check(
        &self,
        tenant: &TenantId,
        user: &UserId,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.list.read().check(tenant, user, now_ms)
    }
}

impl List {
    /// See [`TenantSuspensions::check`].
    pub(super) fn check(
        &self,
        tenant: &TenantId,
        user: &UserId,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if self.users.is_empty() {
            return Ok(());
        }
        // A restore lists a user by subject if its backup does not have their id.
        let by_subject = || {
            let placeholder = format!("{}{}", UserId::ERASED, Subject::of(tenant, user));
            self.users.get(&UserId::new(placeholder).ok()?)
        };
        let suspension = self.users.get(user).or_else(by_subject);
        match suspension.filter(|it| it.until_ms.is_none_or(|ms| now_ms < ms)) {
            Some(Suspension { reason, .. }) => {
                Err(Refusal::new(ErrorCode::Forbidden, format!("you are suspended: {reason}")))
            }
            None => Ok(()),
        }
    }
}
