//! Applies the rate limits across all edges of a region. Each edge admits requests from its local
//! buckets, [reports](crate::region) the usage once a second, and learns which users are over the
//! regional limit and for how long. A user with sessions at several edges therefore gets each
//! edge's burst once, but no higher sustained rate.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use wire::{TenantId, UserId};

/// Maximum number of tracked accounts. Beyond it, only the local limits apply.
const ACCOUNTS_MAX: usize = 100_000;

/// The tenant, the user (`None` for the whole tenant) and the kind of request.
pub(crate) type Key = (TenantId, Option<UserId>, &'static str);

/// The usage of one account since the last report.
pub(crate) struct Usage {
    pub(crate) key: Key,
    pub(crate) count: u32,
}

pub(crate) struct RegionalRates {
    /// Set when the region has no other edge, which disables tracking.
    is_alone: AtomicBool,
    accounts: Mutex<HashMap<Key, Account>>,
}

#[derive(Default)]
struct Account {
    /// Usage that has not been reported yet.
    unreported: u32,
    blocked_until: Option<Instant>,
}

impl Default for RegionalRates {
    fn default() -> Self {
        Self { is_alone: AtomicBool::new(true), accounts: Mutex::default() }
    }
}

impl RegionalRates {
    pub(crate) fn set_alone(&self, is_alone: bool) {
        if self.is_alone.swap(is_alone, Ordering::Relaxed) != is_alone {
            self.accounts.lock().clear();
        }
    }

    /// Records usage that the local limits have admitted.
    ///
    /// # Errors
    /// Returns the retry delay if the account is over the regional limit.
    pub(super) fn acquire(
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
        let mut accounts = self.accounts.lock();
        if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&key) {
            return Ok(());
        }
        let account = accounts.entry(key).or_default();
        let wait = account.blocked_until.map(|until| until.duration_since(Instant::now()));
        match wait.filter(|wait| !wait.is_zero()) {
            Some(wait) => Err(wait),
            None => {
                account.unreported = account.unreported.saturating_add(count);
                Ok(())
            }
        }
    }

    /// Takes the usage to report, and evicts the accounts that are not blocked.
    pub(crate) fn drain_usage(&self) -> Vec<Usage> {
        let now = Instant::now();
        let mut accounts = self.accounts.lock();
        let usage = accounts.iter_mut().filter(|(_, account)| account.unreported > 0);
        let usage = usage.map(|(key, account)| Usage {
            key: key.clone(),
            count: std::mem::take(&mut account.unreported),
        });
        let usage = usage.collect();
        accounts.retain(|_, account| account.blocked_until.is_some_and(|until| until > now));
        usage
    }

    /// Blocks an account for `wait`.
    pub(crate) fn block(&self, key: Key, wait: Duration) {
        if !wait.is_zero() {
            let until = Instant::now() + wait;
            self.accounts.lock().entry(key).or_default().blocked_until = Some(until);
        }
    }
}
