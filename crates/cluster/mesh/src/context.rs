//! State shared by a node's mesh tasks. This module starts no tasks of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quinn::{Endpoint, TransportConfig};
use rand::Rng;
use rand::rngs::StdRng;
use tasks::{Backoff, Tasks};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wire::NodeId;
use wire::offers::Offers;
use wire::stream::{Purpose, WorldDigests};

use crate::admission::Admission;
use crate::channel::Channel;
use crate::gossip_handle::GossipHandle;
use crate::membership::Membership;
use crate::options::Timings;
use crate::path::Paths;
use crate::peer_feedback::PeerFeedback;
use crate::peer_table::PeerTable;
use crate::sampler::Sampler;
use crate::tls::Tls;
use crate::wall_clock::WallClock;

/// Maximum number of incoming channels, including loopback channels, waiting to be accepted.
/// Further channels are reset as busy.
///
/// After a change of membership, every peer opens a channel for each shard at once. A core that
/// waits for a handover takes the shard by force if its channel is reset.
pub(crate) const ACCEPT_QUEUE: usize = 16_384;
/// The same for service calls, and for console requests.
pub(crate) const CALL_QUEUE: usize = 256;
/// Maximum number of channels that this node relays concurrently. Further channels are reset as
/// busy.
pub(crate) const RELAYED_MAX: usize = 1024;

/// An incoming channel with its peer and purpose.
pub(crate) type Arrival = (NodeId, Purpose, Channel);

/// The reasons for which this node announces that it is draining.
#[derive(Clone, Copy, Default)]
pub(crate) struct Draining {
    pub(crate) is_requested: bool,
    pub(crate) has_stepped_down: bool,
}

impl Draining {
    pub(crate) fn is_announced(self) -> bool {
        self.is_requested || self.has_stepped_down
    }
}

pub(crate) struct NodeContext {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    /// The services that this node runs.
    pub(crate) offers: Offers,
    /// The address advertised to peers.
    pub(crate) addr: SocketAddr,
    pub(crate) timings: Timings,
    /// The current allowlist and revocation list.
    pub(crate) admission: RwLock<Arc<Admission>>,
    /// The digest and founding values of this node's world.
    pub(crate) world: watch::Sender<WorldDigests>,
    /// The wall clock, checked against the peers' clocks.
    pub(crate) wall_clock: WallClock,
    /// Recent reports from peers that this node is dead or superseded.
    pub(crate) peer_feedback: PeerFeedback,
    /// Rate limiter for log lines about rejections.
    pub(crate) refusals: Mutex<Sampler>,
    /// Replaced when the certificate is renewed, so read it again for every handshake.
    pub(crate) tls: RwLock<Arc<Tls>>,
    pub(crate) transport: Arc<TransportConfig>,
    pub(crate) endpoint: Endpoint,
    pub(crate) net: Arc<dyn net::Net>,
    pub(crate) peers: Arc<PeerTable>,
    pub(crate) paths: Paths,
    pub(crate) gossip: GossipHandle,
    pub(crate) draining: watch::Sender<Draining>,
    pub(crate) membership: watch::Receiver<Arc<Membership>>,
    pub(crate) arrivals: mpsc::Sender<Arrival>,
    /// A separate queue, so that console requests cannot crowd out message traffic.
    pub(crate) report_arrivals: mpsc::Sender<Arrival>,
    pub(crate) call_arrivals: mpsc::Sender<Arrival>,
    pub(crate) relays: Arc<Semaphore>,
    pub(crate) rng: Mutex<StdRng>,
    /// Tracks the open ends of loopback channels.
    pub(crate) loopbacks: TaskTracker,
    pub(crate) tasks: Tasks,
    /// Cancelled when the node stops.
    pub(crate) stop: CancellationToken,
}

impl NodeContext {
    /// Returns the current certificate and trusted authorities.
    pub(crate) fn tls(&self) -> Arc<Tls> {
        self.tls.read().clone()
    }

    /// Returns the current allowlist and revocation list.
    pub(crate) fn admission(&self) -> Arc<Admission> {
        self.admission.read().clone()
    }

    /// Returns whether the rate limit allows logging another rejection.
    pub(crate) fn should_log_refusal(&self) -> bool {
        self.refusals.lock().take()
    }

    /// Spawns a task that is dropped when the node stops.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tasks.spawn_until_stop(name, task);
    }

    /// Returns whether `node` is draining.
    pub(crate) fn is_draining(&self, node: &NodeId) -> bool {
        self.membership.borrow().nodes.get(node).is_some_and(|state| state.draining)
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().random()
    }

    /// Returns a random duration between half of `pause` and `pause`, so that nodes do not act in
    /// lockstep.
    pub(crate) fn jitter(&self, pause: Duration) -> Duration {
        let share = self.rng.lock().random_range(0.5..1.0);
        pause.mul_f64(share)
    }

    /// Returns the next delay of `backoff`, using the node's seeded random number generator.
    pub(crate) fn next_pause(&self, backoff: &mut Backoff) -> Duration {
        backoff.next_pause_with(&mut *self.rng.lock())
    }

    /// Queues an incoming channel to be accepted. Rejects it if its purpose is unknown or the queue
    /// is full.
    pub(crate) fn enqueue_incoming(&self, arrival: Arrival) {
        if let (peer, Purpose::Unknown(unknown), _) = &arrival {
            let kind = unknown.kind;
            tracing::warn!(node = %self.node, %peer, kind, "rejecting a channel with an unknown purpose");
            return arrival.2.refuse(crate::codes::PURPOSE);
        }
        let queue = if arrival.1 == Purpose::Report {
            &self.report_arrivals
        } else if arrival.1 == Purpose::Service {
            &self.call_arrivals
        } else {
            &self.arrivals
        };
        if let Err(error) = queue.try_send(arrival) {
            telemetry::queue::dropped("mesh_accept");
            let (peer, purpose, channel) = error.into_inner();
            tracing::warn!(node = %self.node, %peer, ?purpose, "accept queue is full, rejecting a channel");
            channel.refuse(crate::codes::BUSY);
        }
    }
}
