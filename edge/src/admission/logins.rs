//! Queues the calls that present a password or a refresh token. They wait at the edge, where the
//! [request pools](super::requests) bound their number, so that they hold few mesh channels.
//!
//! Addresses take turns. Those with an earlier success share half of a tenant's turns, however many
//! addresses a flood uses.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use limits::{FairPermit, FairSemaphore};
use lru::LruCache;
use parking_lot::Mutex;
use telemetry::queue;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

const PASSWORD_CALLS_MAX: usize = 6;
const REFRESH_CALLS_MAX: usize = 24;
/// The shortest turn of a call that grants nothing, which is about the time of a password hash.
/// Those that need no hash would otherwise run as fast as a flood from many addresses makes them.
pub(crate) const TURN_MIN: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(30);
const FAMILIAR_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");

/// A tenant, and whether the address is familiar.
type Class = (TenantId, bool);

/// Refreshes have their own queue, so that they never wait for password hashes.
#[derive(Clone, Copy)]
pub(crate) enum Credential {
    Password,
    RefreshToken,
}

pub(crate) struct LoginQueues {
    passwords: FairSemaphore<Class, IpAddr>,
    refreshes: FairSemaphore<Class, IpAddr>,
    familiar: Mutex<LruCache<u64, ()>>,
    hasher: RandomState,
}

impl LoginQueues {
    pub(super) fn new() -> Self {
        Self {
            passwords: queue::fair_semaphore("edge_logins", PASSWORD_CALLS_MAX),
            refreshes: queue::fair_semaphore("edge_logins", REFRESH_CALLS_MAX),
            familiar: Mutex::new(LruCache::sparse(FAMILIAR_MAX)),
            hasher: RandomState::new(),
        }
    }

    /// Waits for a turn, or returns `overloaded`. Cancel safe.
    pub(crate) async fn acquire(
        &self,
        credential: Credential,
        tenant: &TenantId,
        address: IpAddr,
    ) -> Result<FairPermit<Class, IpAddr>, Refusal> {
        let semaphore = match credential {
            Credential::Password => &self.passwords,
            Credential::RefreshToken => &self.refreshes,
        };
        let is_familiar = self.familiar.lock().contains(&self.hasher.hash_one((tenant, address)));
        let turn = semaphore.acquire((tenant.clone(), is_familiar), address);
        tokio::time::timeout(WAIT_MAX, turn).await.map_err(|_| {
            queue::dropped("edge_logins");
            Refusal::new(ErrorCode::Overloaded, "too many users are signing in; retry later")
        })
    }

    pub(crate) fn record_success(&self, tenant: &TenantId, address: IpAddr) {
        self.familiar.lock().put(self.hasher.hash_one((tenant, address)), ());
    }
}
