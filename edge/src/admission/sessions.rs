//! Limits the sessions of an edge and the presence watches that they hold.

use std::sync::Arc;
use std::time::Duration;

use limits::{Capacity, Exhausted, KeyedSemaphore, Permit, Pool, PoolPermit, Usage};
use telemetry::queue;
use topology::world::TenantLimits;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use super::rates::{DeviceGroup, device_type, rate_limited};
use crate::options::Limits;

/// Retry delay for a client that has reached a session limit.
pub(super) const SESSIONS_RETRY: Duration = Duration::from_secs(5);

pub(crate) struct SessionPools {
    sessions: Pool<TenantId, UserId>,
    devices: KeyedSemaphore<DeviceGroup>,
    /// A watch cannot be revoked, because the protocol has no frame to report that.
    watches: Pool<TenantId, UserId>,
}

/// What a session holds until it ends.
pub(crate) struct SessionPermit {
    pools: Arc<SessionPools>,
    slot: PoolPermit<TenantId, UserId>,
    _device: Permit<DeviceGroup>,
    watches: Option<PoolPermit<TenantId, UserId>>,
    watches_max: usize,
}

impl SessionPools {
    pub(super) fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            sessions: queue::pool("edge_sessions", Pool::evicting(Capacity::new(limits.sessions))),
            devices: KeyedSemaphore::default(),
            watches: queue::pool(
                "edge_presence_watches",
                Pool::reserving(Capacity::new(limits.presence_watches)),
            ),
        })
    }

    /// Checks that [`Self::acquire`] would succeed, without evicting anyone.
    pub(super) fn check(&self, actor: &Actor, limits: &TenantLimits) -> Result<(), Refusal> {
        let devices_max = limits.sessions_per_device_type.into();
        if !self.devices.is_available(&DeviceGroup::for_actor(actor), devices_max) {
            return Err(too_many_of_device_type(actor));
        }
        let max = limits.sessions_per_user as usize;
        self.sessions.check_one(&actor.tenant, &actor.user, max).map_err(refusal)
    }

    /// Acquires the permit of a new session. A full edge evicts a session of the largest holder.
    pub(super) fn acquire(
        self: &Arc<Self>,
        actor: &Actor,
        limits: &TenantLimits,
    ) -> Result<SessionPermit, Refusal> {
        let devices_max = limits.sessions_per_device_type.into();
        let device = self.devices.try_acquire(DeviceGroup::for_actor(actor), devices_max);
        let device = device.ok_or_else(|| too_many_of_device_type(actor))?;
        let (tenant, user) = (actor.tenant.clone(), actor.user.clone());
        let max = limits.sessions_per_user as usize;
        let slot = self.sessions.try_acquire_within(tenant, user, 1, max).map_err(refusal)?;
        let watches_max = limits.presence_watches_per_user as usize;
        Ok(SessionPermit { pools: self.clone(), slot, _device: device, watches: None, watches_max })
    }

    /// Returns the usage of each pool, with its metric label.
    pub(crate) fn usage(&self) -> [(&'static str, Usage); 2] {
        [("sessions", self.sessions.usage()), ("presence_watches", self.watches.usage())]
    }

    /// Returns the number of sessions of each tenant that has any.
    pub(crate) fn by_tenant(&self) -> Vec<(TenantId, usize)> {
        self.sessions.held_by_tenants()
    }
}

impl SessionPermit {
    /// Calls `close` when the session must make room for another user's.
    pub(crate) fn on_evicted(&self, close: impl FnOnce() + Send + 'static) {
        self.slot.on_evicted(close);
    }

    /// Records that the session watches `count` users. Lowering the count always succeeds.
    pub(crate) fn hold_watches(&mut self, actor: &Actor, count: usize) -> Result<(), Refusal> {
        let max = self.watches_max;
        let result = match &self.watches {
            Some(permit) => permit.try_resize_within(count, max),
            None => {
                let (tenant, user) = (actor.tenant.clone(), actor.user.clone());
                let permit = self.pools.watches.try_acquire_within(tenant, user, count, max);
                permit.map(|permit| self.watches = Some(permit))
            }
        };
        result.map_err(|bound| match bound {
            Exhausted::User => {
                let detail = format!("the sessions of a user can watch at most {max} users in all");
                Refusal::new(ErrorCode::QuotaExceeded, detail)
            }
            Exhausted::Tenant | Exhausted::Total => {
                Refusal::new(ErrorCode::Overloaded, "this edge has too many presence watches")
            }
        })
    }
}

fn refusal(bound: Exhausted) -> Refusal {
    match bound {
        Exhausted::User => too_many_sessions(),
        Exhausted::Tenant | Exhausted::Total => {
            Refusal::new(ErrorCode::Overloaded, "too many sessions")
        }
    }
}

pub(crate) fn too_many_sessions() -> Refusal {
    rate_limited(SESSIONS_RETRY, "session", "sessions for this user")
}

fn too_many_of_device_type(actor: &Actor) -> Refusal {
    let kind = device_type(actor.device.as_ref());
    let resource = format!("sessions for this user on devices of type \"{kind}\"");
    rate_limited(SESSIONS_RETRY, "session", &resource)
}
