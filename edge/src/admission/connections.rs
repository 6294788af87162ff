//! The places of HTTP connections. When all are taken, a new connection takes the place of one that
//! has not shown a good token yet, the oldest first, and else of the one that has been idle for the
//! longest. A connection whose user waits for an answer keeps its place. So strangers push out each
//! other, and no user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::addresses::Unauthenticated;

/// Requests on a connection that never shows a good token. Then it ends.
const UNAUTHENTICATED_REQUESTS_MAX: u32 = 32;
/// One line of the log at most for each of these.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// All connections that speak HTTP.
pub(crate) struct Connections {
    max: usize,
    state: Mutex<State>,
    /// A place is free, or may be taken.
    freed: Notify,
    /// Whose turn it is among the requests of strangers, and of users who were told to slow down.
    low_priority: Semaphore,
}

#[derive(Default)]
struct State {
    counter: u64,
    slots: BTreeMap<u64, Slot>,
    /// Those that give way, the first one first.
    eviction_order: BTreeSet<(Evictable, u64, u64)>,
    /// Since the last line of the log.
    evicted: u64,
    logged: Option<Instant>,
}

struct Slot {
    evictable: Option<(Evictable, u64)>,
    evicted: CancellationToken,
}

/// Why a connection gives way to a new one; these go in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    Unauthenticated,
    Idle,
}

/// One connection, from its accept until it ends or becomes a session.
pub(crate) struct Connection {
    connections: Arc<Connections>,
    number: u64,
    evicted: CancellationToken,
    /// It has shown a good token.
    authenticated: AtomicBool,
    /// As such it counts for its address until then.
    unauthenticated: Mutex<Option<Unauthenticated>>,
    /// It has asked too much without a good token.
    exhausted: Notify,
    /// Its last answer told it to slow down.
    throttled: AtomicBool,
    /// Requests without a complete answer.
    open: AtomicU32,
    /// Requests so far.
    requests: AtomicU32,
    /// Requests that came before the client had waited for an answer.
    pipelined: AtomicU32,
    /// Who looks at the connection again when no request is open any more.
    reader: AtomicWaker,
}

/// A request that is being answered.
pub(crate) struct OpenRequest(Arc<Connection>);

impl Connections {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let low_priority = Semaphore::new(1);
        Arc::new(Self { max, state: Mutex::default(), freed: Notify::new(), low_priority })
    }

    /// Waits for a place and takes it. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>) -> Arc<Connection> {
        loop {
            if let Some(connection) = self.try_take() {
                return connection;
            }
            self.freed.notified().await;
        }
    }

    fn try_take(self: &Arc<Self>) -> Option<Arc<Connection>> {
        let mut state = self.lock();
        if state.slots.len() >= self.max {
            let (why, _, number) = state.eviction_order.pop_first()?;
            if let Some(slot) = state.slots.remove(&number) {
                slot.evicted.cancel();
            }
            state.note_evicted(why);
        }
        state.counter += 1;
        let (number, evicted) = (state.counter, CancellationToken::new());
        let evictable = (Evictable::Unauthenticated, number);
        state.eviction_order.insert((evictable.0, evictable.1, number));
        state.slots.insert(number, Slot { evictable: Some(evictable), evicted: evicted.clone() });
        metrics::gauge!("hearth_edge_http_connections").set(count(state.slots.len()));
        drop(state);
        Some(Arc::new(Connection {
            connections: self.clone(),
            number,
            evicted,
            authenticated: AtomicBool::new(false),
            unauthenticated: Mutex::default(),
            exhausted: Notify::new(),
            throttled: AtomicBool::new(false),
            open: AtomicU32::new(0),
            requests: AtomicU32::new(0),
            pipelined: AtomicU32::new(0),
            reader: AtomicWaker::new(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count(n: usize) -> f64 {
    f64::from(u32::try_from(n).unwrap_or(u32::MAX))
}

impl State {
    fn set(&mut self, number: u64, evictable: Option<Evictable>) {
        self.counter += 1;
        let since = self.counter;
        let Some(slot) = self.slots.get_mut(&number) else { return };
        if let Some((why, since)) = slot.evictable.take() {
            self.eviction_order.remove(&(why, since, number));
        }
        if let Some(why) = evictable {
            slot.evictable = Some((why, since));
            self.eviction_order.insert((why, since, number));
        }
    }

    fn note_evicted(&mut self, why: Evictable) {
        let kind = match why {
            Evictable::Unauthenticated => "unproven",
            Evictable::Idle => "idle",
        };
        metrics::counter!("hearth_edge_connections_evicted_total", "kind" => kind).increment(1);
        self.evicted += 1;
        if self.logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(
                connections = self.slots.len() + 1,
                evicted = self.evicted,
                "all places for connections are taken; new ones take the places of unproven and \
                 idle ones"
            );
            (self.evicted, self.logged) = (0, Some(Instant::now()));
        }
    }
}

impl Connection {
    /// Resolves when its place is another's: it must end.
    pub(crate) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// A request on it has shown a good token.
    pub(crate) fn mark_authenticated(&self) {
        if !self.authenticated.swap(true, Ordering::Relaxed) {
            self.connections.lock().set(self.number, None);
            if let Some(unauthenticated) = self.unauthenticated().take() {
                unauthenticated.mark_authenticated();
            }
        }
    }

    /// It counts for its address until it has shown a good token.
    pub(crate) fn set_unauthenticated(&self, unauthenticated: Option<Unauthenticated>) {
        *self.unauthenticated() = unauthenticated;
    }

    fn unauthenticated(&self) -> MutexGuard<'_, Option<Unauthenticated>> {
        self.unauthenticated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether its last answer told it to slow down.
    pub(crate) fn set_throttled(&self, is_throttled: bool) {
        self.throttled.store(is_throttled, Ordering::Relaxed);
    }

    /// Waits until a request may be looked at. Those of strangers and of throttled connections have
    /// one turn for all of them, and everybody else who has something to do comes between two of
    /// them. Cancel safe.
    pub(crate) async fn wait_turn(&self) {
        if !self.is_authenticated() || self.throttled.load(Ordering::Relaxed) {
            // Never closed.
            let _turn = self.connections.low_priority.acquire().await;
            tokio::task::yield_now().await;
        }
    }

    /// Whether it has asked so much without a good token that it must end after this answer.
    pub(crate) fn is_exhausted(&self) -> bool {
        let is_exhausted =
            !self.is_authenticated() && self.requests() >= UNAUTHENTICATED_REQUESTS_MAX;
        if is_exhausted {
            self.exhausted.notify_one();
        }
        is_exhausted
    }

    /// Resolves when [`Self::is_exhausted`] has said so.
    pub(crate) async fn exhausted(&self) {
        self.exhausted.notified().await;
    }

    /// A request has begun.
    pub(crate) fn request(self: &Arc<Self>) -> OpenRequest {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.pipelined.fetch_add(1, Ordering::Relaxed);
        let first = self.open.fetch_add(1, Ordering::Relaxed) == 0;
        if first && self.is_authenticated() {
            self.connections.lock().set(self.number, None);
        }
        OpenRequest(self.clone())
    }

    /// Requests so far.
    pub(crate) fn requests(&self) -> u32 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Whether a request is being answered.
    pub(crate) fn is_busy(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// Requests that came since the client last waited.
    pub(crate) fn pipelined(&self) -> u32 {
        self.pipelined.load(Ordering::Relaxed)
    }

    /// The client has sent nothing more: it waits.
    pub(crate) fn note_waiting(&self) {
        self.pipelined.store(0, Ordering::Relaxed);
    }

    /// Wakes the task when no request is open any more.
    pub(crate) fn wake_when_idle(&self, cx: &Context<'_>) {
        self.reader.register(cx.waker());
    }

    fn is_authenticated(&self) -> bool {
        self.authenticated.load(Ordering::Relaxed)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.connections.lock();
        state.set(self.number, None);
        state.slots.remove(&self.number);
        metrics::gauge!("hearth_edge_http_connections").set(count(state.slots.len()));
        drop(state);
        self.connections.freed.notify_one();
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let connection = &self.0;
        if connection.open.fetch_sub(1, Ordering::AcqRel) != 1 {
            return;
        }
        connection.reader.wake();
        if connection.is_authenticated() {
            connection.connections.lock().set(connection.number, Some(Evictable::Idle));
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
    fn a_new_connection_takes_the_place_of_the_oldest_unproven_one_then_of_the_longest_idle() {
        let all = Connections::new(3);
        let [first, second, third] = [(); 3].map(|()| all.try_take().unwrap());
        first.mark_authenticated();
        let fourth = all.try_take().unwrap();
        assert!(is_evicted(&second) && !is_evicted(&first) && !is_evicted(&third));
        // The evicted one ends; its place was given away already.
        drop(second);
        for idle in [&fourth, &third, &first] {
            idle.mark_authenticated();
            drop(idle.request());
        }
        let fifth = all.try_take().unwrap();
        assert!(is_evicted(&fourth) && !is_evicted(&third) && !is_evicted(&first));
        let sixth = all.try_take().unwrap();
        assert!(is_evicted(&fifth) && !is_evicted(&third), "strangers push out each other");
        drop(sixth);
        assert_eq!(all.lock().slots.len(), 2);
    }

    #[tokio::test]
    async fn a_throttled_user_waits_among_the_strangers_until_a_request_is_served() {
        let all = Connections::new(1);
        let user = all.try_take().unwrap();
        user.mark_authenticated();
        let _permit = all.low_priority.acquire().await;
        for is_throttled in [false, true, false] {
            user.set_throttled(is_throttled);
            assert_eq!(user.wait_turn().now_or_never().is_none(), is_throttled);
        }
    }

    #[tokio::test]
    async fn one_whose_user_waits_for_an_answer_keeps_its_place_until_it_is_there() {
        let all = Connections::new(1);
        let busy = all.try_take().unwrap();
        busy.mark_authenticated();
        let (one, other) = (busy.request(), busy.request());
        assert!(all.try_take().is_none());
        drop(one);
        assert!(all.try_take().is_none());
        let waiting = tokio::spawn({
            let all = all.clone();
            async move { all.take().await }
        });
        tokio::task::yield_now().await;
        drop(other);
        waiting.await.unwrap();
        assert!(is_evicted(&busy));
        drop(busy);
        assert!(all.lock().slots.is_empty() && all.lock().eviction_order.is_empty());
    }
}
