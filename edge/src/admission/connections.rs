//! The HTTP connection limit. At the limit, a new connection evicts the oldest unauthenticated
//! connection, or else the longest-idle one. A connection with an [admitted request](super::requests)
//! is not evicted here, so a flood of unauthenticated connections mostly evicts itself. New
//! connections start out unauthenticated, so idle ones go first while those are few.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::Context;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use limits::PoolPermit;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wire::{TenantId, UserId};

use super::addresses::Unauthenticated;
use super::credits::Credits;

/// Maximum number of requests on a connection that never authenticates.
const UNAUTHENTICATED_REQUESTS_MAX: u32 = 32;
/// Unauthenticated connections may keep `1 / UNAUTHENTICATED_SHARE` of the slots.
const UNAUTHENTICATED_SHARE: usize = 8;
/// Minimum interval between eviction warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The slots of all HTTP connections.
pub(crate) struct Connections {
    max: usize,
    state: Mutex<State>,
    /// Notified when a slot becomes free or evictable.
    freed: Notify,
    /// Serializes the requests of unauthenticated and throttled connections.
    low_priority: Semaphore,
    /// Spent to bypass `low_priority`.
    request_credits: Credits,
    /// Spent to accept another connection without yielding.
    pub(crate) accept_credits: Credits,
}

#[derive(Default)]
struct State {
    counter: u64,
    slots: BTreeMap<u64, Slot>,
    /// The evictable connections, next victim first.
    eviction_order: BTreeSet<(Evictable, u64, u64)>,
    /// The number of unauthenticated connections in `eviction_order`.
    unauthenticated: usize,
    /// Evictions since the last warning.
    evicted: u64,
    last_warned_at: Option<Instant>,
}

struct Slot {
    evictable: Option<(Evictable, u64)>,
    evicted: CancellationToken,
}

/// Why a connection may be evicted, in order of eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    Unauthenticated,
    Idle,
}

/// An HTTP connection, from accept until it closes or is upgraded.
pub(crate) struct Connection {
    connections: Arc<Connections>,
    number: u64,
    evicted: CancellationToken,
    authenticated: AtomicBool,
    /// Counts the connection against its address until it authenticates.
    unauthenticated: Mutex<Option<Unauthenticated>>,
    /// Counts the connection against its first user.
    keep_alive: Mutex<Option<PoolPermit<TenantId, UserId>>>,
    /// Whether that user already has too many connections.
    is_surplus: AtomicBool,
    /// The number of [`Protection`]s.
    protections: AtomicU32,
    /// Notified when the connection may serve no further request.
    exhausted: Notify,
    /// Whether the last response was a 429.
    throttled: AtomicBool,
    /// Requests whose response is not complete.
    open_requests: AtomicU32,
    /// Total number of requests.
    requests: AtomicU32,
    /// Requests received since the client last paused.
    pipelined: AtomicU32,
    /// Woken when the last open request completes.
    reader: AtomicWaker,
}

/// Marks a request as in progress until dropped.
pub(crate) struct OpenRequest(Arc<Connection>);

/// Keeps a connection from being evicted until dropped.
pub(crate) struct Protection(Arc<Connection>);

impl Connections {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let low_priority = Semaphore::new(1);
        let connections = Arc::new(Self {
            max,
            state: Mutex::default(),
            freed: Notify::new(),
            low_priority,
            request_credits: Credits::default(),
            accept_credits: Credits::default(),
        });
        telemetry::queue::track("edge_connections", &connections, |it| {
            (it.state.lock().slots.len(), it.max)
        });
        connections
    }

    /// Waits for a slot and acquires it. Cancel safe.
    pub(crate) async fn acquire(self: &Arc<Self>) -> Arc<Connection> {
        loop {
            if let Some(connection) = self.try_acquire() {
                return connection;
            }
            self.freed.notified().await;
        }
    }

    fn try_acquire(self: &Arc<Self>) -> Option<Arc<Connection>> {
        let mut state = self.state.lock();
        if state.slots.len() >= self.max {
            let first_idle = state.eviction_order.range((Evictable::Idle, 0, 0)..).next();
            let are_few = state.unauthenticated < self.max / UNAUTHENTICATED_SHARE;
            let (reason, _, number) =
                *first_idle.filter(|_| are_few).or(state.eviction_order.first())?;
            state.set_evictable(number, None);
            if let Some(slot) = state.slots.remove(&number) {
                slot.evicted.cancel();
            }
            state.record_eviction(reason);
        }
        state.counter += 1;
        let (number, evicted) = (state.counter, CancellationToken::new());
        state.slots.insert(number, Slot { evictable: None, evicted: evicted.clone() });
        state.set_evictable(number, Some(Evictable::Unauthenticated));
        metrics::gauge!("hearth_edge_http_connections").set(as_f64(state.slots.len()));
        drop(state);
        Some(Arc::new(Connection {
            connections: self.clone(),
            number,
            evicted,
            authenticated: AtomicBool::new(false),
            unauthenticated: Mutex::default(),
            keep_alive: Mutex::default(),
            is_surplus: AtomicBool::new(false),
            protections: AtomicU32::new(0),
            exhausted: Notify::new(),
            throttled: AtomicBool::new(false),
            open_requests: AtomicU32::new(0),
            requests: AtomicU32::new(0),
            pipelined: AtomicU32::new(0),
            reader: AtomicWaker::new(),
        }))
    }
}

fn as_f64(n: usize) -> f64 {
    f64::from(u32::try_from(n).unwrap_or(u32::MAX))
}

impl State {
    fn set_evictable(&mut self, number: u64, evictable: Option<Evictable>) {
        self.counter += 1;
        let since = self.counter;
        let Some(slot) = self.slots.get_mut(&number) else { return };
        if let Some((reason, since)) = slot.evictable.take() {
            self.eviction_order.remove(&(reason, since, number));
            self.unauthenticated -= usize::from(reason == Evictable::Unauthenticated);
        }
        if let Some(reason) = evictable {
            slot.evictable = Some((reason, since));
            self.eviction_order.insert((reason, since, number));
            self.unauthenticated += usize::from(reason == Evictable::Unauthenticated);
        }
    }

    fn record_eviction(&mut self, reason: Evictable) {
        let kind = match reason {
            Evictable::Unauthenticated => "unauthenticated",
            Evictable::Idle => "idle",
        };
        telemetry::queue::dropped("edge_connections");
        metrics::counter!("hearth_edge_connections_evicted_total", "kind" => kind).increment(1);
        self.evicted += 1;
        if self.last_warned_at.is_none_or(|warned_at| warned_at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(
                connections = self.slots.len() + 1,
                evicted = self.evicted,
                "connection limit reached, evicting unauthenticated and idle connections"
            );
            (self.evicted, self.last_warned_at) = (0, Some(Instant::now()));
        }
    }
}

impl Connection {
    /// Resolves when the connection has lost its slot and must close.
    pub(crate) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Closes the connection.
    pub(crate) fn close(&self) {
        self.evicted.cancel();
    }

    /// Protects the connection from eviction while an admitted request is open.
    pub(crate) fn protect(self: &Arc<Self>) -> Protection {
        self.protections.fetch_add(1, Ordering::Relaxed);
        self.requeue();
        Protection(self.clone())
    }

    /// Moves the connection to the end of the eviction order, or out of it if it is protected.
    fn requeue(&self) {
        let mut state = self.connections.state.lock();
        let reason =
            if self.is_authenticated() { Evictable::Idle } else { Evictable::Unauthenticated };
        let is_evictable = self.protections.load(Ordering::Relaxed) == 0;
        state.set_evictable(self.number, is_evictable.then_some(reason));
        drop(state);
        if is_evictable {
            self.connections.freed.notify_one();
        }
    }

    /// Counts the connection against a user unless it is counted already. If `acquire` returns
    /// `None`, the connection closes after the current response.
    pub(crate) fn keep_alive(
        &self,
        acquire: impl FnOnce() -> Option<PoolPermit<TenantId, UserId>>,
    ) {
        let mut permit = self.keep_alive.lock();
        if permit.is_none() {
            *permit = acquire();
            self.is_surplus.store(permit.is_none(), Ordering::Relaxed);
        }
    }

    /// Records that a request on this connection presented a valid token.
    pub(crate) fn mark_authenticated(&self) {
        if !self.authenticated.swap(true, Ordering::Relaxed) {
            self.requeue();
            if let Some(unauthenticated) = self.unauthenticated.lock().take() {
                unauthenticated.mark_authenticated();
            }
        }
    }

    /// Records a request with which a client measures its distance to the edge.
    pub(crate) fn mark_measuring(&self) {
        if let Some(unauthenticated) = &mut *self.unauthenticated.lock() {
            unauthenticated.mark_measuring();
        }
    }

    /// Attaches the per-address permit, which is released on authentication.
    pub(crate) fn set_unauthenticated(&self, unauthenticated: Option<Unauthenticated>) {
        *self.unauthenticated.lock() = unauthenticated;
    }

    /// Records whether the last response was a 429.
    pub(crate) fn set_throttled(&self, is_throttled: bool) {
        self.throttled.store(is_throttled, Ordering::Relaxed);
    }

    /// Records an upgrade, which earns [`Credits`] if it was authenticated.
    pub(crate) fn mark_upgraded(&self) {
        if self.is_authenticated() {
            self.connections.request_credits.earn();
            self.connections.accept_credits.earn();
        }
    }

    /// Waits until a request may be handled. Requests of unauthenticated and throttled connections
    /// pass one at a time, and all other ready tasks run between two of them, unless an
    /// unauthenticated one can spend one of the [`Credits`]. Cancel safe.
    pub(crate) async fn wait_for_priority(&self) {
        let may_bypass = || self.is_authenticated() || self.connections.request_credits.spend();
        if self.throttled.load(Ordering::Relaxed) || !may_bypass() {
            // The semaphore is never closed.
            let _permit = self.connections.low_priority.acquire().await;
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether the connection must close after this response, because it has made too many
    /// unauthenticated requests or its user has too many connections.
    pub(crate) fn is_exhausted(&self) -> bool {
        let is_exhausted = self.is_surplus.load(Ordering::Relaxed)
            || !self.is_authenticated() && self.requests() >= UNAUTHENTICATED_REQUESTS_MAX;
        if is_exhausted {
            self.exhausted.notify_one();
        }
        is_exhausted
    }

    /// Resolves once [`Self::is_exhausted`] has returned true.
    pub(crate) async fn exhausted(&self) {
        self.exhausted.notified().await;
    }

    /// Records the start of a request.
    pub(crate) fn begin_request(self: &Arc<Self>) -> OpenRequest {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.pipelined.fetch_add(1, Ordering::Relaxed);
        let first = self.open_requests.fetch_add(1, Ordering::Relaxed) == 0;
        if first && self.is_authenticated() {
            self.requeue();
        }
        OpenRequest(self.clone())
    }

    /// Returns the total number of requests.
    pub(crate) fn requests(&self) -> u32 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns whether a request is in progress.
    pub(crate) fn is_busy(&self) -> bool {
        self.open_requests.load(Ordering::Relaxed) > 0
    }

    /// Returns the number of requests received since the client last paused.
    pub(crate) fn pipelined(&self) -> u32 {
        self.pipelined.load(Ordering::Relaxed)
    }

    /// Records that the client has no more input pending.
    pub(crate) fn reset_pipelined(&self) {
        self.pipelined.store(0, Ordering::Relaxed);
    }

    /// Wakes the task when the last open request completes.
    pub(crate) fn wake_when_idle(&self, cx: &Context<'_>) {
        self.reader.register(cx.waker());
    }

    fn is_authenticated(&self) -> bool {
        self.authenticated.load(Ordering::Relaxed)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.connections.state.lock();
        state.set_evictable(self.number, None);
        state.slots.remove(&self.number);
        metrics::gauge!("hearth_edge_http_connections").set(as_f64(state.slots.len()));
        drop(state);
        self.connections.freed.notify_one();
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if self.0.open_requests.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.reader.wake();
        }
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        self.0.protections.fetch_sub(1, Ordering::Relaxed);
        self.0.requeue();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn is_evicted(connection: &Connection) -> bool {
        connection.evicted.is_cancelled()
    }

    #[test]
    fn the_oldest_unauthenticated_connection_is_evicted_before_the_longest_idle_one() {
        let connections = Connections::new(3);
        let [first, second, third] = [(); 3].map(|()| connections.try_acquire().unwrap());
        first.mark_authenticated();
        let fourth = connections.try_acquire().unwrap();
        assert!(is_evicted(&second) && !is_evicted(&first) && !is_evicted(&third));
        // The evicted connection closes. Its slot has already been reassigned.
        drop(second);
        for idle in [&fourth, &third, &first] {
            idle.mark_authenticated();
            drop(idle.begin_request());
        }
        let fifth = connections.try_acquire().unwrap();
        assert!(is_evicted(&fourth) && !is_evicted(&third) && !is_evicted(&first));
        let sixth = connections.try_acquire().unwrap();
        assert!(
            is_evicted(&fifth) && !is_evicted(&third),
            "unauthenticated connections evict each other"
        );
        drop(sixth);
        assert_eq!(connections.state.lock().slots.len(), 2);
    }

    #[test]
    fn idle_connections_cannot_make_new_ones_evict_each_other() {
        let connections = Connections::new(16);
        let idle = [(); 16].map(|()| connections.try_acquire().unwrap());
        idle.iter().for_each(|connection| connection.mark_authenticated());
        let new = [(); 3].map(|()| connections.try_acquire().unwrap());
        assert_eq!(idle.iter().filter(|connection| is_evicted(connection)).count(), 2);
        assert_eq!(new.each_ref().map(|connection| is_evicted(connection)), [true, false, false]);
    }

    #[tokio::test]
    async fn each_admitted_session_lets_one_new_connection_bypass_the_queue() {
        let connections = Connections::new(3);
        let [session, throttled, new] = [(); 3].map(|()| connections.try_acquire().unwrap());
        let bypasses = |connection: &Connection| {
            (0..5).filter_map(|_| connection.wait_for_priority().now_or_never()).count()
        };
        throttled.set_throttled(true);
        session.mark_upgraded();
        assert_eq!(bypasses(&new), 0, "an upgrade without a token earns nothing");
        session.mark_authenticated();
        session.mark_upgraded();
        assert_eq!((bypasses(&throttled), bypasses(&new)), (0, 1));
    }

    #[tokio::test]
    async fn a_throttled_connection_has_low_priority_until_a_request_succeeds() {
        let connections = Connections::new(1);
        let user = connections.try_acquire().unwrap();
        user.mark_authenticated();
        let _permit = connections.low_priority.acquire().await;
        for is_throttled in [false, true, false] {
            user.set_throttled(is_throttled);
            assert_eq!(user.wait_for_priority().now_or_never().is_none(), is_throttled);
        }
    }

    #[tokio::test]
    async fn an_authenticated_connection_is_not_evicted_during_an_admitted_request() {
        let connections = Connections::new(1);
        let busy = connections.try_acquire().unwrap();
        busy.mark_authenticated();
        let (one, other) = (busy.protect(), busy.protect());
        assert!(connections.try_acquire().is_none());
        drop(one);
        assert!(connections.try_acquire().is_none());
        let waiting = tokio::spawn({
            let connections = connections.clone();
            async move { connections.acquire().await }
        });
        tokio::task::yield_now().await;
        drop(other);
        waiting.await.unwrap();
        assert!(is_evicted(&busy));
        drop(busy);
        assert!(
            connections.state.lock().slots.is_empty()
                && connections.state.lock().eviction_order.is_empty()
        );
    }
}
