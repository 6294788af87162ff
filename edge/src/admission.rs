//! Admission control: decides whether this edge accepts a connection, session or request, given
//! data residency, per-address and per-user limits, memory and current load.

pub(crate) mod addresses;
pub(crate) mod connections;
pub(crate) mod counted_stream;
mod credits;
pub(crate) mod handshakes;
pub(crate) mod logins;
pub(crate) mod min_rate;
pub(crate) mod pacing;
pub(crate) mod page_memory;
pub(crate) mod rates;
pub(crate) mod requests;
pub(crate) mod residency;
pub(crate) mod sessions;
pub(crate) mod shedding;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use region_cache::SessionLimit;
use tokio::time::Instant;
use topology::world::TenantLimits;
use wire::command::Actor;
use wire::{ErrorCode, TenantId};

use crate::env::Env;
use crate::problem::Refused;
use addresses::{AddressLimiter, AddressPermit, LimitExceeded};
use handshakes::{HandshakeLimiter, HandshakePermit};
use logins::LoginQueues;
use pacing::{Paced, Pacing};
use page_memory::{PageBudget, Reservation};
use rates::{RateLimits, RequestKind};
use requests::{OpensSession, RequestPermits, RequestPools};
use residency::Residency;
use sessions::{SESSIONS_RETRY, SessionPermit, SessionPools};
use shedding::Shedding;

/// Retry delay for an address with too many unauthenticated connections. It is short because other
/// users behind the address release their permits as soon as they authenticate.
const UNAUTHENTICATED_RETRY: Duration = Duration::from_secs(5);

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
    pub(crate) residency: Arc<Residency>,
    pub(crate) rates: RateLimits,
    pub(crate) logins: LoginQueues,
    pub(crate) page_memory: PageBudget,
    pub(crate) shedding: Arc<Shedding>,
    pacing: Pacing,
    pub(crate) requests: Arc<RequestPools>,
    pub(crate) sessions: Arc<SessionPools>,
    handshakes: Arc<HandshakeLimiter>,
    draining: AtomicBool,
}

impl Admission {
    pub(crate) fn new(env: &Arc<Env>, shedding: Arc<Shedding>) -> Arc<Self> {
        let limits = &env.limits;
        Arc::new(Self {
            env: env.clone(),
            addresses: AddressLimiter::new(limits),
            residency: Residency::new(env.clone()),
            rates: RateLimits::new(&env.world),
            logins: LoginQueues::new(),
            page_memory: PageBudget::new(limits.page_memory_bytes),
            shedding,
            pacing: Pacing::new(),
            requests: RequestPools::new(limits),
            sessions: SessionPools::new(limits),
            handshakes: HandshakeLimiter::new(limits.handshakes_max, Instant::now()),
            draining: AtomicBool::new(false),
        })
    }

    /// Admits a request of an authenticated user.
    ///
    /// # Errors
    /// `forbidden`, `wrong_zone`, `draining`, then `rate_limited` or `overloaded`.
    pub(crate) fn admit(
        &self,
        actor: &Actor,
        endpoint: Endpoint,
        request: &http::Extensions,
    ) -> Result<(), Refused> {
        self.residency.check(endpoint, &actor.tenant)?;
        self.check_serving(&actor.tenant)?;
        let session = request.get::<OpensSession>().copied();
        let kind = if session.is_some() { RequestKind::Connect } else { RequestKind::Request };
        let check_rate = || self.rates.acquire(actor, kind);
        let Some(permits) = request.get::<Arc<RequestPermits>>() else {
            return Ok(check_rate()?);
        };
        Ok(permits.admit_user(actor, &self.limits_of(actor), session, check_rate)?)
    }

    /// Redirects clients while this edge is draining, or is isolated and knows a better one.
    fn check_serving(&self, tenant: &TenantId) -> Result<(), Refused> {
        let is_draining = self.is_draining();
        if !is_draining && !self.env.is_isolated() {
            return Ok(());
        }
        let alternatives = residency::alternatives(&self.env, tenant);
        let message = if is_draining {
            "this edge is draining; connect to another edge"
        } else if alternatives.is_empty() {
            return Ok(());
        } else {
            "this edge cannot reach any core; connect to another edge"
        };
        let refused = Refused::new(ErrorCode::Draining, message);
        Err(refused.retry_after_ms(1_000).alternatives(alternatives))
    }

    pub(crate) fn limits_of(&self, actor: &Actor) -> TenantLimits {
        let limits = self.rates.limits(&actor.tenant);
        if actor.is_backend() {
            limits.for_app()
        } else if actor.user.is_bot() {
            limits.for_bots()
        } else {
            limits
        }
    }

    /// Returns the maximum number of sessions of a user.
    pub(crate) fn sessions_max(&self, tenant: &TenantId) -> SessionLimit {
        let limits = self.rates.limits(tenant);
        let per_device_type = limits.sessions_per_device_type.into();
        SessionLimit { per_device_type, per_user: limits.sessions_per_user }
    }

    /// Checks the session limits without acquiring anything.
    pub(crate) fn check_session(&self, actor: &Actor) -> Result<(), Refused> {
        Ok(self.sessions.check(actor, &self.rates.limits(&actor.tenant))?)
    }

    /// Acquires the permits for a new session.
    pub(crate) fn acquire_session(
        &self,
        actor: &Actor,
    ) -> Result<(SessionPermit, HandshakePermit), Refused> {
        // Check first and acquire last, so that a rejected session evicts nobody.
        self.check_session(actor)?;
        let handshake =
            self.handshakes.try_acquire(&actor.tenant, Instant::now()).map_err(|wait| {
                telemetry::queue::dropped("edge_handshakes");
                metrics::counter!("hearth_edge_handshakes_deferred_total").increment(1);
                let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
                Refused::new(ErrorCode::Overloaded, "too many clients are connecting; retry later")
                    .retry_after_ms(wait_ms)
            })?;
        Ok((self.sessions.acquire(actor, &self.rates.limits(&actor.tenant))?, handshake))
    }

    /// Counts a session against the client address that a proxy forwarded.
    pub(crate) fn acquire_address(&self, address: IpAddr) -> Result<AddressPermit, Refused> {
        self.addresses.connect(address).map_err(|LimitExceeded| {
            rates::rate_limited(SESSIONS_RETRY, "address", "sessions from one address").into()
        })
    }

    /// Charges work to its user. Returns how long it must wait, or `None` if it may start now.
    pub(crate) fn reserve(&self, actor: &Actor, work: Paced, units: usize) -> Option<Duration> {
        // The backend's rate limit admits only the burst of one second.
        if actor.is_backend() {
            return None;
        }
        self.pacing.reserve(actor, &self.limits_of(actor), work, units)
    }

    /// Charges work to its user and waits until it may start. Cancelling does not refund it.
    pub(crate) async fn pace(&self, actor: &Actor, work: Paced, units: usize) {
        if let Some(delay) = self.reserve(actor, work, units) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Waits until the user may fetch a history page of up to `bytes`. Cancel safe.
    pub(crate) async fn reserve_page(&self, actor: &Actor, bytes: usize) -> Option<Reservation> {
        let rate = self.rates.history_bytes_per_second(actor);
        self.page_memory.reserve(actor, bytes, rate).await
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.draining.store(is_draining, Ordering::Relaxed);
    }

    /// Evicts the short-lived address and pacing state. Called once a second.
    pub(crate) fn evict_expired(&self) {
        self.addresses.evict_expired();
        self.requests.evict_expired();
        self.pacing.evict_expired();
    }
}

pub(crate) fn too_many_unauthenticated() -> Refused {
    let resource = "unauthenticated connections from one address";
    rates::rate_limited(UNAUTHENTICATED_RETRY, "unauthenticated", resource).into()
}
