//! The state of one direct connection to a peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Connection;
use tasks::clock;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::NodeId;
use wire::offers::Offers;
use wire::stream::{Hello, WorldDigests};

use crate::loss::Loss;
use crate::path::{Path, Paths};
use crate::silence_clock::SilenceClock;
use crate::wall_clock::signed_difference;
use crate::{codes, routes};

/// Minimum time that a superseded link stays open, because the peer may be opening a channel on it.
const RETIRE_GRACE: Duration = Duration::from_secs(2);

/// A connection to an authenticated peer that has completed the hello exchange.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) peer: NodeId,
    pub(crate) connection: Connection,
    /// The link id chosen by the dialer.
    pub(crate) id: u64,
    /// Whether the node with the smaller id dialed this link.
    pub(crate) dialled_by_smaller: bool,
    /// The peer's incarnation.
    pub(crate) incarnation: u64,
    /// The services that the peer runs.
    pub(crate) offers: Offers,
    /// When this node dials a replacement because a certificate is about to expire, in Unix
    /// seconds.
    pub(crate) replace_at: Mutex<Option<u64>>,
    /// The world that the peer last reported.
    world: Mutex<WorldDigests>,
    /// The peer's wall clock minus ours, in milliseconds. `None` until the peer reports its time.
    clock_difference: Mutex<Option<i64>>,
    pub(crate) silence: Mutex<SilenceClock>,
    pub(crate) path: Arc<Path>,
    pub(crate) loss: Mutex<Loss>,
    /// The sent bytes that have been added to the metrics.
    pub(crate) counted_bytes: AtomicU64,
    healthy: AtomicBool,
    recently_active: AtomicBool,
    uses: AtomicUsize,
    unused: Notify,
}

impl Link {
    pub(crate) fn new(
        peer: NodeId,
        connection: Connection,
        id: u64,
        dialled_by_smaller: bool,
        hello: &Hello,
        paths: &Paths,
    ) -> Self {
        Self {
            peer,
            path: paths.track(connection.remote_address()),
            connection,
            id,
            dialled_by_smaller,
            incarnation: hello.incarnation,
            offers: hello.offers.clone(),
            replace_at: Mutex::default(),
            world: Mutex::new(hello.world.clone()),
            clock_difference: Mutex::default(),
            silence: Mutex::new(SilenceClock::new(Instant::now())),
            loss: Mutex::new(Loss::new(Instant::now())),
            counted_bytes: AtomicU64::new(0),
            healthy: AtomicBool::new(true),
            recently_active: AtomicBool::new(true),
            uses: AtomicUsize::new(0),
            unused: Notify::new(),
        }
    }

    /// Returns the world that the peer last reported.
    pub(crate) fn world(&self) -> WorldDigests {
        self.world.lock().clone()
    }

    /// Records that the peer's world has changed.
    pub(crate) fn set_world(&self, world: WorldDigests) {
        *self.world.lock() = world;
    }

    /// Returns the peer's wall clock minus ours, in milliseconds.
    pub(crate) fn clock_difference(&self) -> Option<i64> {
        *self.clock_difference.lock()
    }

    /// Adjusts the clock offset after the local clock has jumped by `jump_ms` milliseconds.
    pub(crate) fn on_clock_jump(&self, jump_ms: i64) {
        let mut difference = self.clock_difference.lock();
        *difference = difference.map(|difference| difference.saturating_sub(jump_ms));
    }

    /// Records the peer's reported time, assuming that it was sent half a round trip ago.
    pub(crate) fn set_clock(&self, peer_ms: u64) {
        let one_way = u64::try_from(self.rtt().as_millis() / 2).unwrap_or_default();
        let difference = signed_difference(peer_ms.saturating_add(one_way), clock::unix_ms());
        *self.clock_difference.lock() = Some(difference);
    }

    /// Returns whether the link is open and has received a packet recently.
    pub(crate) fn is_healthy(&self) -> bool {
        self.healthy.load(Ordering::Acquire) && self.connection.close_reason().is_none()
    }

    /// Sets the flag and returns its previous value.
    pub(crate) fn set_healthy(&self, healthy: bool) -> bool {
        self.healthy.swap(healthy, Ordering::AcqRel)
    }

    /// Like `is_healthy`, but expires one health check earlier: before a node that was cut off
    /// since the last packet could be declared dead.
    pub(crate) fn is_recently_active(&self) -> bool {
        self.recently_active.load(Ordering::Acquire) && self.connection.close_reason().is_none()
    }

    /// Sets the flag and returns its previous value.
    pub(crate) fn set_recently_active(&self, recently_active: bool) -> bool {
        self.recently_active.swap(recently_active, Ordering::AcqRel)
    }

    /// Returns the smoothed round-trip time.
    pub(crate) fn rtt(&self) -> Duration {
        self.connection.rtt()
    }

    /// Returns the fraction of datagrams that are lost in the worse direction.
    pub(crate) fn worst_loss(&self) -> f64 {
        let loss = self.loss.lock();
        loss.inbound().max(loss.outbound())
    }

    /// See [`routes::cost`].
    pub(crate) fn cost(&self) -> Duration {
        routes::cost(self.rtt(), self.worst_loss())
    }

    /// Marks the link as in use until the returned guard is dropped.
    pub(crate) fn hold(self: &Arc<Self>) -> LinkGuard {
        self.uses.fetch_add(1, Ordering::AcqRel);
        LinkGuard(self.clone())
    }

    /// Waits until the link is no longer in use.
    pub(crate) async fn wait_unused(&self) {
        loop {
            let became_unused = self.unused.notified();
            tokio::pin!(became_unused);
            became_unused.as_mut().enable();
            if self.uses.load(Ordering::Acquire) == 0 {
                return;
            }
            became_unused.await;
        }
    }

    /// Closes a superseded link once it is no longer in use.
    pub(crate) async fn retire(self: Arc<Self>) {
        tokio::time::sleep(RETIRE_GRACE).await;
        self.wait_unused().await;
        self.connection.close(codes::SUPERSEDED, b"superseded");
    }
}

/// A guard that marks a link as in use.
#[derive(Debug)]
pub(crate) struct LinkGuard(Arc<Link>);

impl LinkGuard {
    pub(crate) fn peer(&self) -> &NodeId {
        &self.0.peer
    }
}

impl Drop for LinkGuard {
    fn drop(&mut self) {
        if self.0.uses.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.unused.notify_waiters();
        }
    }
}
