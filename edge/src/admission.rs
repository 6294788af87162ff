//! Admission control: decides whether this edge accepts a connection, session or request, given
//! data residency, per-address and per-user limits, memory and current load.

pub(crate) mod addresses;
pub(crate) mod connections;
pub(crate) mod counted_stream;
pub(crate) mod handshakes;
pub(crate) mod min_rate;
pub(crate) mod page_memory;
pub(crate) mod rates;
pub(crate) mod residency;
pub(crate) mod shedding;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use limits::{ByteRateLimiter, KeyedSemaphore, Permit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wire::command::Actor;
use wire::{ErrorCode, TenantId, UserId};

use crate::env::Env;
use crate::problem::Refused;
use addresses::{AddressLimiter, AddressPermit, LimitExceeded};
use handshakes::{HandshakeLimiter, HandshakePermit};
use page_memory::{PageBudget, Reservation};
use rates::{DeviceGroup, RateLimits, RequestKind, device_type};
use shedding::Shedding;

/// Retry delay for a client that has reached a session limit.
const SESSIONS_RETRY: Duration = Duration::from_secs(5);

/// Retry delay for an address with too many unauthenticated connections. It is short because other
/// users behind the address release their permits as soon as they authenticate.
const UNAUTHENTICATED_RETRY: Duration = Duration::from_secs(5);

/// Smaller frames cost less than their system call, and are exempt from the byte-rate limit.
pub(crate) const LARGE_FRAME_BYTES: usize = 4 * 1024;
/// How far a user's large frames may run ahead of the byte rate.
const LARGE_FRAME_BURST: Duration = Duration::from_millis(8);

/// The kind of endpoint, which determines the accepted tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `GET /v1/stream`, which accepts identity and stream tokens.
    Stream,
    /// Every other endpoint. Only identity tokens are accepted.
    Api,
}

pub(crate) struct Admission {
    env: Arc<Env>,
    pub(crate) addresses: Arc<AddressLimiter>,
    pub(crate) rates: RateLimits,
    pub(crate) page_memory: PageBudget,
    pub(crate) shedding: Arc<Shedding>,
    /// The runtime is fair to tasks, so without this limit a user with 200 sessions would get 200
    /// times the CPU share of a user with one.
    large_frames: ByteRateLimiter<(TenantId, UserId)>,
    device_sessions: KeyedSemaphore<DeviceGroup>,
    /// Sessions over plain HTTP occupy a connection slot, so they may take at most half of the
    /// slots.
    http_sessions: Arc<Semaphore>,
    handshakes: Arc<HandshakeLimiter>,
    draining: AtomicBool,
}

impl Admission {
    pub(crate) fn new(env: &Arc<Env>, shedding: Arc<Shedding>) -> Arc<Self> {
        let limits = &env.limits;
        Arc::new(Self {
            env: env.clone(),
            addresses: AddressLimiter::new(limits),
            rates: RateLimits::new(&env.world),
            page_memory: PageBudget::new(limits.page_memory_bytes),
            shedding,
            large_frames: ByteRateLimiter::new(LARGE_FRAME_BURST),
            device_sessions: KeyedSemaphore::default(),
            http_sessions: Arc::new(Semaphore::new(limits.http_connections / 2)),
            handshakes: HandshakeLimiter::new(limits.starting, Instant::now()),
            draining: AtomicBool::new(false),
        })
    }

    /// Admits a request of an authenticated user.
    ///
    /// # Errors
    /// `forbidden`, `wrong_zone`, `draining` or `rate_limited`, checked in this order.
    pub(crate) fn admit(&self, actor: &Actor, endpoint: Endpoint) -> Result<(), Refused> {
        residency::check(&self.env, endpoint, &actor.tenant)?;
        if self.is_draining() {
            let alternatives = residency::alternatives(&self.env, &actor.tenant);
            let refused =
                Refused::new(ErrorCode::Draining, "this edge is draining; connect to another edge");
            return Err(refused.retry_after_ms(1_000).alternatives(alternatives));
        }
        if endpoint == Endpoint::Api {
            self.rates.acquire(actor, RequestKind::Request)?;
        }
        Ok(())
    }

    /// Returns the maximum number of sessions per user and device type.
    pub(crate) fn sessions_max(&self, tenant: &TenantId) -> u32 {
        self.rates.limits(tenant).sessions_per_device_type.into()
    }

    /// Checks the session limits without acquiring anything. `open` is the edge's session count.
    pub(crate) fn check_session(&self, actor: &Actor, open: usize) -> Result<(), Refused> {
        if !self
            .device_sessions
            .is_available(&DeviceGroup::for_actor(actor), self.sessions_max(&actor.tenant))
        {
            return Err(too_many_sessions(actor));
        }
        if open >= self.env.limits.sessions {
            return Err(overloaded());
        }
        Ok(())
    }

    /// Acquires the permits for a new session. `open` is the edge's session count.
    pub(crate) fn acquire_session(
        &self,
        actor: &Actor,
        open: usize,
    ) -> Result<(Permit<DeviceGroup>, HandshakePermit), Refused> {
        let device = self
            .device_sessions
            .try_acquire(DeviceGroup::for_actor(actor), self.sessions_max(&actor.tenant));
        let device = device.ok_or_else(|| too_many_sessions(actor))?;
        if open >= self.env.limits.sessions {
            return Err(overloaded());
        }
        let handshake = self.handshakes.try_acquire(Instant::now()).map_err(|wait| {
            metrics::counter!("hearth_edge_starts_put_off_total").increment(1);
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            Refused::new(ErrorCode::Overloaded, "too many clients are connecting; retry later")
                .retry_after_ms(wait_ms)
        })?;
        Ok((device, handshake))
    }

    /// Releases the device permit that a session [forgot](Permit::forget) when it began.
    pub(crate) fn release_session(&self, actor: &Actor) {
        self.device_sessions.release(&DeviceGroup::for_actor(actor));
    }

    /// Acquires the additional permit of a session that stays on its HTTP connection.
    pub(crate) fn acquire_http_session(&self) -> Result<OwnedSemaphorePermit, Refused> {
        self.http_sessions.clone().try_acquire_owned().map_err(|_| overloaded())
    }

    /// Counts a session against the client address that a proxy forwarded.
    pub(crate) fn acquire_address(&self, address: IpAddr) -> Result<AddressPermit, Refused> {
        self.addresses.connect(address).map_err(|LimitExceeded| {
            rates::rate_limited(SESSIONS_RETRY, "address", "sessions from one address").into()
        })
    }

    /// Charges a large frame, inbound or outbound, to its user. Returns when the frame may be
    /// processed, or `None` if that is now.
    pub(crate) fn reserve_frame(&self, actor: &Actor, bytes: usize) -> Option<Instant> {
        let rate = self.rates.frame_bytes_per_second(&actor.tenant);
        let user = (actor.tenant.clone(), actor.user.clone());
        self.large_frames.reserve(user, bytes, rate, Instant::now().into_std()).map(Into::into)
    }

    /// Waits until the user may fetch a history page of up to `bytes`. Cancel safe.
    pub(crate) async fn reserve_page(&self, actor: &Actor, bytes: usize) -> Option<Reservation> {
        let rate = self.rates.history_bytes_per_second(&actor.tenant);
        self.page_memory.reserve(actor, bytes, rate).await
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.draining.store(is_draining, Ordering::Relaxed);
    }

    /// Evicts the short-lived address and byte-rate state. Called once a second.
    pub(crate) fn evict_expired(&self) {
        self.addresses.evict_expired();
        self.large_frames.evict_expired(Instant::now().into_std());
    }
}

fn overloaded() -> Refused {
    Refused::new(ErrorCode::Overloaded, "too many sessions").retry_after_ms(1_000)
}

pub(crate) fn too_many_sessions(actor: &Actor) -> Refused {
    let kind = device_type(actor.device.as_ref());
    let resource = format!("sessions for this user on devices of type \"{kind}\"");
    rates::rate_limited(SESSIONS_RETRY, "session", &resource).into()
}

pub(crate) fn too_many_unauthenticated() -> Refused {
    let resource = "unauthenticated connections from one address";
    rates::rate_limited(UNAUTHENTICATED_RETRY, "stranger", resource).into()
}
