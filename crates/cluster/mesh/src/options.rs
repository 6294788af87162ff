//! Mesh configuration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use net::Net;
use tasks::clock;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use wire::NodeId;
use wire::offers::Offers;
use wire::stream::WorldDigests;

use crate::admission::Admission;
use crate::ca::Identity;

/// Options for [`crate::Mesh::start`].
#[derive(Clone)]
pub struct MeshOptions {
    /// This node's id, which must match its certificate.
    pub node: NodeId,
    /// The node's certificate, private key and trusted authorities.
    pub identity: Identity,
    /// The UDP address to listen on. Port 0 selects a free port.
    pub bind: SocketAddr,
    /// The address that peers should dial. Defaults to the bound address.
    pub advertise: Option<SocketAddr>,
    /// The network used to open sockets.
    pub net: Arc<dyn Net>,
    /// Seed peers, which are dialed indefinitely. Further peers come from gossip and
    /// [`crate::Mesh::add_peer`].
    pub peers: Vec<(NodeId, SocketAddr)>,
    /// Identifies this run of the node, and must grow with every restart. [`MeshOptions::new`] uses
    /// the wall clock in milliseconds.
    pub incarnation: u64,
    /// Secret for QUIC stateless resets, which let peers detect a restart on the same port
    /// immediately. It must stay the same across restarts. If `None`, it is derived from the
    /// private key.
    pub secret: Option<[u8; 32]>,
    /// Seed for jitter, connection ids and the gossip protocol's random choices.
    pub seed: u64,
    /// Failure detection timings.
    pub timings: Timings,
    /// The allowlist and revocation list. By default, any node with a valid certificate is
    /// admitted.
    pub admission: Admission,
    /// The world that this node announces. Nodes with different founding values are rejected.
    pub world: WorldDigests,
    /// The services to announce.
    pub offers: Offers,
}

impl MeshOptions {
    /// Creates options with the documented defaults, no peers, and the wall clock as both
    /// incarnation and seed.
    #[must_use]
    pub fn new(node: NodeId, identity: Identity, bind: SocketAddr, net: Arc<dyn Net>) -> Self {
        let now = clock::unix_time();
        Self {
            node,
            identity,
            bind,
            advertise: None,
            net,
            peers: Vec::new(),
            incarnation: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            secret: None,
            seed: u64::try_from(now.as_nanos() & u128::from(u64::MAX)).unwrap_or_default(),
            timings: Timings::default(),
            admission: Admission::default(),
            world: WorldDigests::default(),
            offers: Offers::default(),
        }
    }
}

/// Failure detection timings. All nodes of a mesh must use the same values.
#[derive(Clone, Debug)]
pub struct Timings {
    /// Timings of the per-region gossip pool. By default a dead node is declared down after about 2
    /// s: up to two probe periods until it is probed, one until the probe fails, and then the
    /// suspicion timeout.
    pub region: PoolTimings,
    /// Timings of the mesh-wide gossip pool, for regions up to 350 ms apart. By default probing
    /// detects a dead node after about 4 s, but its silent links usually reveal it sooner.
    pub wide: PoolTimings,
    /// Interval between keep-alive packets on an idle link.
    pub keep_alive: Duration,
    /// Interval between checks for silent links and nodes.
    pub health_check: Duration,
    /// Interval between reports of unchanged links to each peer. Reports expire after 4 s.
    pub link_report: Duration,
    /// Silence after which a link is unhealthy, so that new channels prefer another route. Must be
    /// more than twice `keep_alive`.
    pub link_silent: Duration,
    /// Grace period before a node whose links are all silent is declared down. Must exceed the
    /// longest round trip. It is multiplied for a link that has stalled repeatedly.
    pub silence_grace: Duration,
    /// Silence after which a link is lost and its channels break.
    pub link_idle: Duration,
    /// Timeout of one dial.
    pub dial: Duration,
    /// Initial delay before redialing a node. Doubles with each failure, with jitter.
    pub redial_min: Duration,
    /// Maximum delay before redialing a node.
    pub redial_max: Duration,
    /// Aligns the periodic timers of nodes that share a process, so that their heartbeats share
    /// packets and wake-ups. A large mesh leaves it unset, because it would cause bursts.
    pub origin: Option<Instant>,
}

/// Timings of one gossip pool. In a pool of a few dozen nodes, a dead node is declared down after
/// at most about 2 x `probe_period` + `probe_period` + `suspicion`.
#[derive(Clone, Debug)]
pub struct PoolTimings {
    /// Interval at which each node probes one other node, after a change or a link problem.
    pub probe_period: Duration,
    /// Timeout of a direct probe, after which three other members probe the node indirectly. Must
    /// exceed the longest round trip.
    pub probe_rtt: Duration,
    /// Time that a suspect has to refute the suspicion.
    pub suspicion: Duration,
    /// Interval between gossip rounds.
    pub gossip: Duration,
}

impl Timings {
    /// Returns a timer that ticks immediately, and then once per `period`, aligned with the origin.
    #[must_use]
    pub fn interval(&self, period: Duration) -> Interval {
        let mut interval =
            tokio::time::interval_at(self.origin.unwrap_or_else(Instant::now), period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }

    /// Like [`Timings::interval`], for periodic frames on a link. The timers of its two ends are one
    /// keep-alive interval apart, so that their frames replace keep-alives instead of adding packets.
    /// That works best if `period` is an even multiple of that interval.
    #[must_use]
    pub fn heartbeats(&self, from: &NodeId, to: &NodeId, period: Duration) -> Interval {
        let lead = if from < to { self.keep_alive } else { Duration::ZERO };
        let origin = self.origin.and_then(|origin| origin.checked_sub(lead));
        Self { origin, ..self.clone() }.interval(period)
    }

    /// Returns timings that use little CPU and detect failures slowly, for a mesh in which no node
    /// can take over from another.
    #[must_use]
    pub fn without_failover() -> Self {
        let defaults = Self::default();
        let pool = PoolTimings {
            probe_period: Duration::from_secs(5),
            probe_rtt: Duration::from_secs(2),
            suspicion: Duration::from_secs(5),
            ..defaults.region
        };
        Self {
            region: pool.clone(),
            wide: pool,
            keep_alive: Duration::from_secs(2),
            health_check: Duration::from_millis(750),
            link_report: Duration::from_millis(3750),
            link_silent: Duration::from_secs(6),
            link_idle: Duration::from_secs(10),
            ..defaults
        }
    }
}

impl Default for Timings {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            region: PoolTimings {
                probe_period: ms(400),
                probe_rtt: ms(150),
                suspicion: ms(900),
                gossip: ms(100),
            },
            wide: PoolTimings {
                probe_period: ms(900),
                probe_rtt: ms(350),
                suspicion: ms(1500),
                gossip: ms(150),
            },
            keep_alive: ms(300),
            health_check: ms(200),
            link_report: ms(1200),
            link_silent: ms(750),
            silence_grace: ms(400),
            link_idle: ms(3000),
            dial: ms(3000),
            redial_min: ms(100),
            redial_max: ms(2000),
            origin: None,
        }
    }
}
