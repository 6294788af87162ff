//! Limits what HTTP requests hold while they are open: a slot each, the memory of their bodies,
//! and the connections that their users keep alive.
//!
//! The listener attaches [`RequestPermits`] to every request and authentication fills them, so the
//! limits apply to all routes. Only a request that holds a slot protects its connection from
//! eviction. The slots add up to seven eighths of the connection limit, so the edge can always
//! accept another connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use limits::{Capacity, Exhausted, Pacer, Pool, PoolPermit, Usage};
use parking_lot::Mutex;
use telemetry::queue;
use tokio::sync::Notify;
use topology::world::TenantLimits;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use super::addresses::prefix_of;
use super::connections::{Connection, OpenRequest, Protection};
use super::pacing::now;
use super::rates::rate_limited;
use crate::options::Limits;

/// Maximum number of open requests without a token, such as media transfers, per address.
const ANONYMOUS_PER_ADDRESS: usize = 256;
/// Retry delay for a client that has too many open requests.
const RETRY: Duration = Duration::from_secs(1);
/// The sustained rate at which a client's rejections are sent.
const REJECTIONS_PER_SECOND: u64 = 50;
/// The burst tolerance of that rate.
const REJECTION_BURST: Duration = Duration::from_secs(2);
const REJECTION_DELAY_MAX: Duration = Duration::from_secs(2);
/// A rejection by a service has crossed the mesh, and counts as this many by the edge.
const SERVICE_REJECTION_WEIGHT: usize = 10;

/// Whom a request is charged to within its tenant. Clients without a token share the tenant `None`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Holder {
    User(UserId),
    Address(IpAddr),
}

type RequestPool = Pool<Option<TenantId>, Holder>;
type RequestPermit = PoolPermit<Option<TenantId>, Holder>;

/// Request extension: the route opens a session instead of making an ordinary request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpensSession {
    /// The session leaves HTTP and frees its connection slot.
    Upgraded,
    /// The session lasts as long as the request.
    OverHttp,
}

/// The pools of all HTTP requests of an edge.
pub(crate) struct RequestPools {
    requests: RequestPool,
    sessions: RequestPool,
    bodies: RequestPool,
    keep_alive: Pool<TenantId, UserId>,
    rejections: Pacer<(Option<TenantId>, Holder)>,
    limit_loopback: bool,
}

impl RequestPools {
    pub(crate) fn new(limits: &Limits) -> Arc<Self> {
        let connections = limits.http_connections;
        Arc::new(Self {
            requests: queue::pool(
                "edge_http_requests",
                Pool::evicting(Capacity::new((connections / 8 * 3).max(2))),
            ),
            sessions: queue::pool(
                "edge_http_sessions",
                Pool::evicting(Capacity::new((connections / 2).max(1))),
            ),
            bodies: queue::pool(
                "edge_body_bytes",
                Pool::evicting(Capacity::new(limits.body_memory_bytes)),
            ),
            // An idle connection is evicted when its slot is needed, so there is no total.
            keep_alive: Pool::reserving(Capacity::new(usize::MAX)),
            rejections: Pacer::new(REJECTION_BURST).with_delay_max(REJECTION_DELAY_MAX),
            limit_loopback: limits.limit_loopback,
        })
    }

    /// Forgets the clients that have had no recent rejections.
    pub(super) fn evict_expired(&self) {
        self.rejections.evict_expired(now());
    }

    /// Returns the usage of each pool, with its metric label.
    pub(crate) fn usage(&self) -> [(&'static str, Usage); 3] {
        [
            ("requests", self.requests.usage()),
            ("http_sessions", self.sessions.usage()),
            ("body_bytes", self.bodies.usage()),
        ]
    }
}

/// Request extension: what a request holds until its response is complete.
pub(crate) struct RequestPermits {
    /// The client's IPv4 address or IPv6 /64.
    pub(crate) address: IpAddr,
    pools: Arc<RequestPools>,
    connection: Arc<Connection>,
    /// Whether the connection is a proxy's, and therefore belongs to no user.
    is_shared: bool,
    held: Mutex<Held>,
    is_responding: AtomicBool,
    evicted: Notify,
    /// Whether the request was evicted during its response on a shared connection.
    is_aborted: AtomicBool,
    /// Woken when `is_aborted` is set.
    responder: AtomicWaker,
    _open: OpenRequest,
}

struct Held {
    tenant: Option<TenantId>,
    holder: Holder,
    slot: Option<(RequestPermit, Protection)>,
    body: Option<RequestPermit>,
    /// The holder's own limit of open requests.
    requests_max: usize,
    rejection_weight: usize,
}

impl RequestPermits {
    /// Records the start of a request from `address`.
    pub(crate) fn begin(
        pools: &Arc<RequestPools>,
        connection: &Arc<Connection>,
        address: IpAddr,
        is_shared: bool,
    ) -> Arc<Self> {
        let address = prefix_of(address);
        let holder = Holder::Address(address);
        Arc::new(Self {
            address,
            pools: pools.clone(),
            connection: connection.clone(),
            is_shared,
            held: Mutex::new(Held {
                tenant: None,
                holder,
                slot: None,
                body: None,
                requests_max: ANONYMOUS_PER_ADDRESS,
                rejection_weight: 1,
            }),
            is_responding: AtomicBool::new(false),
            evicted: Notify::new(),
            is_aborted: AtomicBool::new(false),
            responder: AtomicWaker::new(),
            _open: connection.begin_request(),
        })
    }

    /// Charges the request and its connection to a user. `check_rate` runs before a slot is taken,
    /// so that a request over the rate limit evicts nobody.
    ///
    /// # Errors
    /// The error of `check_rate`, `rate_limited` if the user holds too many slots, and `overloaded`
    /// if none is free.
    pub(crate) fn admit_user(
        self: &Arc<Self>,
        actor: &Actor,
        limits: &TenantLimits,
        session: Option<OpensSession>,
        check_rate: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let (requests_max, sessions_max) =
            (limits.open_requests_per_user as usize, limits.sessions_per_user as usize);
        if !self.is_shared {
            self.connection.keep_alive(|| {
                let (tenant, user) = (actor.tenant.clone(), actor.user.clone());
                let max = requests_max.saturating_add(sessions_max);
                self.pools.keep_alive.try_acquire_within(tenant, user, 1, max).ok()
            });
        }
        let mut held = self.held.lock();
        (held.tenant, held.holder) = (Some(actor.tenant.clone()), Holder::User(actor.user.clone()));
        held.requests_max = requests_max;
        check_rate()?;
        match session {
            None => self
                .acquire_slot(&mut held, &self.pools.requests, requests_max)
                .map_err(|bound| if self.is_flooding(&held) { Exhausted::User } else { bound })
                .map_err(|bound| refusal(bound, "open", "open requests")),
            Some(OpensSession::OverHttp) => self
                .acquire_slot(&mut held, &self.pools.sessions, sessions_max)
                .map_err(|bound| refusal(bound, "session", "sessions")),
            Some(OpensSession::Upgraded) => Ok(()),
        }
    }

    /// Charges a request without a token to its address.
    pub(crate) fn admit_anonymous(self: &Arc<Self>) -> Result<(), Refusal> {
        let mut held = self.held.lock();
        let is_exempt = !self.pools.limit_loopback
            && matches!(held.holder, Holder::Address(address) if address.is_loopback());
        let max = if is_exempt { usize::MAX } else { ANONYMOUS_PER_ADDRESS };
        self.acquire_slot(&mut held, &self.pools.requests, max)
            .map_err(|bound| refusal(bound, "open", "open requests"))
    }

    fn acquire_slot(
        self: &Arc<Self>,
        held: &mut Held,
        pool: &RequestPool,
        max: usize,
    ) -> Result<(), Exhausted> {
        if held.slot.is_none() {
            let permit =
                pool.try_acquire_within(held.tenant.clone(), held.holder.clone(), 1, max)?;
            self.watch(&permit);
            held.slot = Some((permit, self.connection.protect()));
        }
        Ok(())
    }

    /// Records that the buffered body now takes `bytes`.
    pub(crate) fn hold_body(self: &Arc<Self>, bytes: usize) -> Result<(), Refusal> {
        let refused = |bound| refusal(bound, "open", "request bodies");
        let mut held = self.held.lock();
        if let Some(permit) = &held.body {
            return permit.try_resize(bytes).map_err(refused);
        }
        let permit = self.pools.bodies.try_acquire(held.tenant.clone(), held.holder.clone(), bytes);
        let permit = permit.map_err(refused)?;
        self.watch(&permit);
        held.body = Some(permit);
        Ok(())
    }

    /// Ends the request when the permit is evicted. The callback runs while another request holds
    /// its own lock, so it must not take this one's.
    fn watch(self: &Arc<Self>, permit: &RequestPermit) {
        let request = Arc::downgrade(self);
        permit.on_evicted(move || {
            let Some(request) = request.upgrade() else { return };
            request.evicted.notify_one();
            if request.is_responding.load(Ordering::SeqCst) {
                request.abort_response();
            }
        });
    }

    /// Ends a response that has begun. A shared connection stays open for its other users.
    fn abort_response(&self) {
        if self.is_shared {
            self.is_aborted.store(true, Ordering::SeqCst);
            self.responder.wake();
        } else {
            self.connection.close();
        }
    }

    /// Returns whether the response body must fail. If not, `waker` is woken when it must.
    pub(crate) fn is_response_aborted(&self, waker: &Waker) -> bool {
        self.responder.register(waker);
        self.is_aborted.load(Ordering::SeqCst)
    }

    /// Resolves with the error to send if the request is evicted before it has a response.
    pub(crate) async fn evicted(&self) -> Refusal {
        self.evicted.notified().await;
        if self.is_flooding(&self.held.lock()) {
            return refusal(Exhausted::User, "open", "open requests");
        }
        let detail = "the request was evicted in favour of a client that holds less; retry later";
        Refusal::new(ErrorCode::Overloaded, detail)
    }

    /// Returns whether the client holds so much of a full pool that the edge is not to blame.
    fn is_flooding(&self, held: &Held) -> bool {
        self.pools.requests.held_by(&held.tenant, &held.holder) > held.requests_max / 4
    }

    /// Records that the request is forwarded to a service.
    pub(crate) fn mark_forwarded(&self) {
        self.held.lock().rejection_weight = SERVICE_REJECTION_WEIGHT;
    }

    /// Releases everything that a rejected request holds. Returns how long to delay the response,
    /// which slows down a client that retries at once. Otherwise its connections would crowd out
    /// those of others before the edge knows whose they are.
    pub(crate) fn reject(&self) -> Option<Duration> {
        let mut held = self.held.lock();
        (held.slot, held.body) = (None, None);
        let client = (held.tenant.clone(), held.holder.clone());
        self.pools.rejections.reserve(client, held.rejection_weight, REJECTIONS_PER_SECOND, now())
    }

    /// Releases the body. From now on, an eviction aborts the response.
    pub(crate) fn begin_response(&self) {
        let mut held = self.held.lock();
        held.body = None;
        self.is_responding.store(true, Ordering::SeqCst);
        drop(held.slot.take_if(|(permit, _)| permit.is_evicted()));
    }
}

fn refusal(bound: Exhausted, kind: &'static str, resource: &str) -> Refusal {
    match bound {
        Exhausted::User => rate_limited(RETRY, kind, resource),
        Exhausted::Tenant | Exhausted::Total => {
            metrics::counter!("hearth_edge_overloaded_total").increment(1);
            Refusal::new(ErrorCode::Overloaded, format!("this edge has too many {resource}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use futures_util::task::noop_waker_ref;

    use super::*;
    use crate::admission::connections::Connections;

    #[tokio::test]
    async fn rejections_release_their_slots_and_only_a_flood_of_them_is_delayed() {
        let pools = RequestPools::new(&Limits::default());
        let connection = Connections::new(1).acquire().await;
        let reject = |user: &str| {
            let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new(user).unwrap());
            let request = RequestPermits::begin(&pools, &connection, [127, 0, 0, 1].into(), false);
            let actor = Actor { tenant, user, device: None };
            request.admit_user(&actor, &TenantLimits::default(), None, || Ok(())).unwrap();
            let delay = request.reject();
            assert_eq!(pools.requests.usage().held, 0);
            delay
        };
        assert!((0..100).all(|_| reject("mallory").is_none()));
        assert!((0..10_000).any(|_| reject("mallory").is_some()));
        assert_eq!(reject("ann"), None);
    }

    #[tokio::test]
    async fn a_request_over_the_rate_limit_takes_no_slot() {
        let pools = RequestPools::new(&Limits::default());
        let connection = Connections::new(1).acquire().await;
        let request = RequestPermits::begin(&pools, &connection, [127, 0, 0, 1].into(), false);
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new("ann").unwrap());
        let actor = Actor { tenant, user, device: None };
        let check_rate = || Err(Refusal::new(ErrorCode::RateLimited, "too many requests"));
        assert!(request.admit_user(&actor, &TenantLimits::default(), None, check_rate).is_err());
        assert_eq!(pools.requests.usage().held, 0);
    }

    #[tokio::test]
    async fn only_the_evicted_request_of_a_flooding_user_is_rate_limited() {
        for (per_user, code) in [(24, ErrorCode::RateLimited), (2, ErrorCode::Overloaded)] {
            let pools = RequestPools::new(&Limits { http_connections: 64, ..Limits::default() });
            let connection = Connections::new(1).acquire().await;
            let admit = |n: usize| {
                let user = UserId::new(format!("user-{}", n / per_user)).unwrap();
                let actor = Actor { tenant: TenantId::new("t").unwrap(), user, device: None };
                let request =
                    RequestPermits::begin(&pools, &connection, [127, 0, 0, 1].into(), true);
                request.admit_user(&actor, &TenantLimits::default(), None, || Ok(())).unwrap();
                request
            };
            // The pool has 24 slots.
            let requests: Vec<_> = (0..=24).map(admit).collect();
            let evicted = requests.iter().filter_map(|it| it.evicted().now_or_never());
            assert_eq!(evicted.map(|it| it.code).collect::<Vec<_>>(), [code]);
        }
    }

    #[tokio::test]
    async fn aborting_a_response_closes_only_an_unshared_connection() {
        let pools = RequestPools::new(&Limits::default());
        for is_shared in [false, true] {
            let connection = Connections::new(1).acquire().await;
            let request =
                RequestPermits::begin(&pools, &connection, [127, 0, 0, 1].into(), is_shared);
            request.abort_response();
            assert_eq!(request.is_response_aborted(noop_waker_ref()), is_shared);
            assert_eq!(connection.evicted().now_or_never().is_none(), is_shared);
        }
    }
}
