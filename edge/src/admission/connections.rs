//! The HTTP connection limit. At the limit, a new connection evicts the oldest unauthenticated
//! connection, or else the longest-idle one. An authenticated connection with a request in progress
//! is never evicted, so a flood of unauthenticated connections mostly evicts itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::Context;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::addresses::Unauthenticated;

/// Maximum number of requests on a connection that never authenticates.
const UNAUTHENTICATED_REQUESTS_MAX: u32 = 32;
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
}

#[derive(Default)]
struct State {
    counter: u64,
    slots: BTreeMap<u64, Slot>,
    /// The evictable connections, next victim first.
    eviction_order: BTreeSet<(Evictable, u64, u64)>,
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
    /// Notified when the connection reaches [`UNAUTHENTICATED_REQUESTS_MAX`].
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

impl Connections {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let low_priority = Semaphore::new(1);
        Arc::new(Self { max, state: Mutex::default(), freed: Notify::new(), low_priority })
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
            let (reason, _, number) = state.eviction_order.pop_first()?;
            if let Some(slot) = state.slots.remove(&number) {
                slot.evicted.cancel();
            }
            state.record_eviction(reason);
        }
        state.counter += 1;
        let (number, evicted) = (state.counter, CancellationToken::new());
        let evictable = (Evictable::Unauthenticated, number);
        state.eviction_order.insert((evictable.0, evictable.1, number));
        state.slots.insert(number, Slot { evictable: Some(evictable), evicted: evicted.clone() });
        metrics::gauge!("hearth_edge_http_connections").set(as_f64(state.slots.len()));
        drop(state);
        Some(Arc::new(Connection {
            connections: self.clone(),
            number,
            evicted,
            authenticated: AtomicBool::new(false),
            unauthenticated: Mutex::default(),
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
        }
        if let Some(reason) = evictable {
            slot.evictable = Some((reason, since));
            self.eviction_order.insert((reason, since, number));
        }
    }

    fn record_eviction(&mut self, reason: Evictable) {
        let kind = match reason {
            Evictable::Unauthenticated => "unproven",
            Evictable::Idle => "idle",
        };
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

    /// Records that a request on this connection presented a valid token.
    pub(crate) fn mark_authenticated(&self) {
        if !self.authenticated.swap(true, Ordering::Relaxed) {
            self.connections.state.lock().set_evictable(self.number, None);
            if let Some(unauthenticated) = self.unauthenticated.lock().take() {
                unauthenticated.mark_authenticated();
            }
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

    /// Waits until a request may be handled. Requests of unauthenticated and throttled connections
    /// pass one at a time, and all other ready tasks run between two of them. Cancel safe.
    pub(crate) async fn wait_for_priority(&self) {
        if !self.is_authenticated() || self.throttled.load(Ordering::Relaxed) {
            // The semaphore is never closed.
            let _permit = self.connections.low_priority.acquire().await;
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether the connection has made too many unauthenticated requests and must close
    /// after this response.
    pub(crate) fn is_exhausted(&self) -> bool {
        let is_exhausted =
            !self.is_authenticated() && self.requests() >= UNAUTHENTICATED_REQUESTS_MAX;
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
            self.connections.state.lock().set_evictable(self.number, None);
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
        let connection = &self.0;
        if connection.open_requests.fetch_sub(1, Ordering::AcqRel) != 1 {
            return;
        }
        connection.reader.wake();
        if connection.is_authenticated() {
            connection
                .connections
                .state
                .lock()
                .set_evictable(connection.number, Some(Evictable::Idle));
            connection.connections.freed.notify_one();
        }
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
    async fn an_authenticated_connection_is_not_evicted_during_a_request() {
        let connections = Connections::new(1);
        let busy = connections.try_acquire().unwrap();
        busy.mark_authenticated();
        let (one, other) = (busy.begin_request(), busy.begin_request());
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
