//! The same limits over all edges of a region. Each edge counts by itself and lets pass at once; once
//! a second it [tells](crate::region) what each user has taken, and hears who has taken too much
//! over all edges. They wait until that is paid for. So a user with sessions at several edges has
//! the burst of each, once, and not more of it in the long run.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use wire::{TenantId, UserId};

/// Users who are counted at once. Full: what others ask is counted by this edge alone.
const ACCOUNTS_MAX: usize = 100_000;

/// Whose it is, none: the whole tenant's; and what is counted.
pub(crate) type Key = (TenantId, Option<UserId>, &'static str);

/// What somebody has taken since the region was told.
pub(crate) struct Usage {
    pub(crate) key: Key,
    pub(crate) count: u32,
}

/// See the module.
pub(crate) struct RegionalRates {
    /// There is no other edge in the region: nothing is counted here.
    is_alone: AtomicBool,
    accounts: Mutex<HashMap<Key, Account>>,
}

#[derive(Default)]
struct Account {
    /// Not told yet.
    taken: u32,
    refused_until: Option<Instant>,
}

impl Default for RegionalRates {
    fn default() -> Self {
        Self { is_alone: AtomicBool::new(true), accounts: Mutex::default() }
    }
}

impl RegionalRates {
    fn accounts(&self) -> MutexGuard<'_, HashMap<Key, Account>> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_alone(&self, is_alone: bool) {
        if self.is_alone.swap(is_alone, Ordering::Relaxed) != is_alone {
            self.accounts().clear();
        }
    }

    /// Counts what the edge itself would let pass.
    ///
    /// # Errors
    /// With the time after which it would be taken.
    pub(super) fn take(
        &self,
        tenant: &TenantId,
        user: Option<&UserId>,
        kind: &'static str,
        count: u32,
    ) -> Result<(), Duration> {
        if self.is_alone.load(Ordering::Relaxed) {
            return Ok(());
        }
        let key = (tenant.clone(), user.cloned(), kind);
        let mut accounts = self.accounts();
        if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&key) {
            return Ok(());
        }
        let account = accounts.entry(key).or_default();
        let wait = account.refused_until.map(|until| until.duration_since(Instant::now()));
        match wait.filter(|wait| !wait.is_zero()) {
            Some(wait) => Err(wait),
            None => {
                account.taken = account.taken.saturating_add(count);
                Ok(())
            }
        }
    }

    /// What the region is to be told now.
    pub(crate) fn taken(&self) -> Vec<Usage> {
        let now = Instant::now();
        let mut accounts = self.accounts();
        let taken = accounts.iter_mut().filter(|(_, account)| account.taken > 0);
        let taken = taken.map(|(key, account)| Usage {
            key: key.clone(),
            count: std::mem::take(&mut account.taken),
        });
        let taken = taken.collect();
        accounts.retain(|_, account| account.refused_until.is_some_and(|until| until > now));
        taken
    }

    /// Refuses more of it for so long.
    pub(crate) fn refuse(&self, key: Key, wait: Duration) {
        if !wait.is_zero() {
            let until = Instant::now() + wait;
            self.accounts().entry(key).or_default().refused_until = Some(until);
        }
    }
}
