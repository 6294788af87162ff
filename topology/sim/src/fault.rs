//! Fault definitions. A scenario file or a seed schedules the faults, and [`crate::inject`] injects
//! them.

use topology::World;
use topology::region_change::Direction;
use wire::{NodeId, RegionId};

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduledFault {
    /// Start time in virtual milliseconds after the load starts.
    pub at_ms: u64,
    /// Duration in milliseconds. If `None`, the fault lasts until the quiet period.
    pub for_ms: Option<u64>,
    pub fault: Fault,
}

/// A fault. Each variant describes the effect of its start and of its end.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// Kills a process (SIGKILL) and restarts it at the end. Its kernel keeps running, so TCP peers
    /// receive a reset. QUIC peers receive nothing.
    Kill { node: NodeId },
    /// Powers off a machine and restarts it at the end. It sends nothing, not even a TCP reset.
    PowerLoss { node: NodeId },
    /// Pauses a process (SIGSTOP) and resumes it at the end. Its kernel keeps receiving packets.
    Pause { node: NodeId },
    /// Changes the rate of a node's wall and monotonic clocks, and makes its wall clock jump. At
    /// the end the rate returns to 1, but the offset persists.
    Clock {
        node: NodeId,
        /// Clock seconds per true second. A rate above 1 is fast.
        rate: f64,
        /// Jump of the wall clock in milliseconds.
        jump_ms: i64,
    },
    /// Isolates a core from the mesh but not from the store, as a wrong certificate or a firewall
    /// would. The core is reconnected at the end.
    Isolate { node: NodeId },
    /// Drops a core's connection to the store, so that each operation times out. The core still
    /// reaches its peers.
    NoStore { node: NodeId },
    /// Delays a core's store operations, at most until the fault ends.
    SlowStore {
        node: NodeId,
        delay_ms: u64,
        /// If not zero, only appends and projections of more bytes are delayed.
        above_bytes: usize,
    },
    /// Makes a node repeatedly gossip that all other nodes are dead, draining or restarted, as an
    /// attacker with its key could.
    FalseGossip { node: NodeId },
    /// Drains a node, which hands over its shards or redirects its clients. The node returns to
    /// service at the end.
    Drain { node: NodeId },
    /// Kills all nodes and the replica of a region at once. At the end the replica restarts with
    /// its data, and the nodes restart.
    LoseRegion { region: RegionId },
    /// Fails over a live or lost region with `--accept-loss`, retrying the command until it
    /// succeeds. The region is failed back at the end.
    FailOver { region: RegionId },
    /// Adds a joining region or removes an active one, after any earlier change has finished. It is
    /// not undone at the end.
    ChangeRegion { region: RegionId, direction: Direction },
    /// Drains all nodes of a region. They return to service at the end.
    DrainRegion { region: RegionId },
    /// Partitions two regions. The partition heals at the end.
    Cut { a: RegionId, b: RegionId, direction: CutDirection, traffic: CutTraffic },
    /// Drops a fraction of the datagrams between two regions. The world's loss rate is restored at
    /// the end.
    Loss {
        a: RegionId,
        b: RegionId,
        /// Probability that a datagram is dropped, from 0 to 1.
        share: f64,
    },
    /// Delays every packet between two regions. The world's delay is restored at the end.
    Delay {
        a: RegionId,
        b: RegionId,
        /// Additional one-way delay in milliseconds.
        extra_ms: u64,
    },
    /// Stops a region's store replica while its nodes keep running. The replica restarts with its
    /// data at the end.
    ReplicaDown {
        region: RegionId,
        /// Whether the whole machine loses power, so that only a prefix of the unsynced data
        /// survives.
        power_loss: bool,
    },
    /// Slows every disk sync of a region's replica.
    SlowDisk {
        region: RegionId,
        /// Duration of each sync in milliseconds.
        sync_ms: u64,
    },
    /// Applies a fraction of the writes to a region's replica long after the writer has timed out.
    LateWrites {
        region: RegionId,
        /// Fraction of writes affected, from 0 to 1.
        share: f64,
        /// Delay of these writes in milliseconds.
        delay_ms: u64,
    },
    /// Drops a fraction of the writes to a region's replica, so that the replicas diverge.
    Diverge {
        region: RegionId,
        /// Fraction of writes affected, from 0 to 1.
        share: f64,
    },
    /// Makes each client of a region disconnect repeatedly and reconnect to another edge.
    Flap {
        /// The region of the clients.
        region: RegionId,
        /// Interval between reconnects in milliseconds.
        every_ms: u64,
    },
    /// Restarts all nodes gracefully, one at a time. The fault ends when the last node has restarted.
    RollingRestart,
}

/// The directions that a partition blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CutDirection {
    /// Packets are dropped in both directions.
    Both,
    /// Only packets from `a` to `b` are dropped.
    #[serde(rename = "one")]
    AToB,
}

/// The traffic that a partition blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CutTraffic {
    /// Traffic of nodes, clients and store replicas.
    All,
    /// Traffic of nodes and clients. The store's replicas still reach each other.
    Mesh,
    /// Only traffic between the store's replicas.
    Store,
}

impl Fault {
    /// Returns a human-readable description. The text is part of the run's hash.
    #[must_use]
    pub fn describe(&self, world: &World) -> String {
        let name = |region: &RegionId| world.region_name(*region);
        match self {
            Self::Kill { node } => format!("crash of {node}"),
            Self::PowerLoss { node } => format!("power loss on {node}"),
            Self::Pause { node } => format!("pause of {node}"),
            Self::Clock { node, rate, jump_ms } => {
                format!("clock skew on {node}: rate {rate}, jump of {jump_ms} ms")
            }
            Self::Isolate { node } => format!("isolation of {node} from the mesh"),
            Self::NoStore { node } => format!("loss of the store on {node}"),
            Self::SlowStore { node, delay_ms, above_bytes: 0 } => {
                format!("store operations of {node} delayed by {delay_ms} ms")
            }
            Self::SlowStore { node, delay_ms, above_bytes } => {
                format!("writes of {node} above {above_bytes} bytes delayed by {delay_ms} ms")
            }
            Self::FalseGossip { node } => format!("false gossip from {node}"),
            Self::Drain { node } => format!("drain of {node}"),
            Self::LoseRegion { region } => format!("loss of region {}", name(region)),
            Self::FailOver { region } => format!("failover of region {}", name(region)),
            Self::ChangeRegion { region, direction } => match direction {
                Direction::Add => format!("addition of region {}", name(region)),
                Direction::Remove => format!("removal of region {}", name(region)),
            },
            Self::DrainRegion { region } => format!("drain of region {}", name(region)),
            Self::Cut { a, b, direction, traffic } => {
                let kind = match traffic {
                    CutTraffic::All => "partition",
                    CutTraffic::Mesh => "mesh partition",
                    CutTraffic::Store => "store partition",
                };
                let (a, b) = (name(a), name(b));
                match direction {
                    CutDirection::Both => format!("{kind} between {a} and {b}"),
                    CutDirection::AToB => format!("one-way {kind} from {a} to {b}"),
                }
            }
            Self::Loss { a, b, share } => {
                format!("{:.0} % packet loss between {} and {}", share * 100.0, name(a), name(b))
            }
            Self::Delay { a, b, extra_ms } => {
                format!("{extra_ms} ms extra delay between {} and {}", name(a), name(b))
            }
            Self::ReplicaDown { region, power_loss: false } => {
                format!("crash of the {} replica", name(region))
            }
            Self::ReplicaDown { region, power_loss: true } => {
                format!("power loss on the {} replica", name(region))
            }
            Self::SlowDisk { region, sync_ms } => {
                format!("slow disk on the {} replica: {sync_ms} ms per sync", name(region))
            }
            Self::LateWrites { region, share, delay_ms } => format!(
                "{:.0} % of writes to the {} replica delayed by {delay_ms} ms",
                share * 100.0,
                name(region)
            ),
            Self::Diverge { region, share } => {
                format!("{:.0} % of writes to the {} replica dropped", share * 100.0, name(region))
            }
            Self::Flap { region, every_ms } => {
                format!("client reconnects in {} every {every_ms} ms", name(region))
            }
            Self::RollingRestart => "rolling restart of all nodes".into(),
        }
    }

    /// Returns whether this fault isolates a core or makes a node send false gossip.
    #[must_use]
    pub fn is_membership_fault(&self) -> bool {
        matches!(self, Self::Isolate { .. } | Self::FalseGossip { .. })
    }

    /// Returns whether this fault affects only the store or the connections to it.
    #[must_use]
    pub fn is_store_fault(&self) -> bool {
        matches!(
            self,
            Self::NoStore { .. }
                | Self::SlowStore { .. }
                | Self::ReplicaDown { .. }
                | Self::SlowDisk { .. }
                | Self::LateWrites { .. }
                | Self::Diverge { .. }
                | Self::Cut { traffic: CutTraffic::Store, .. }
        )
    }

    /// Returns the affected regions. An empty list means all regions.
    #[must_use]
    pub fn regions(&self) -> Vec<RegionId> {
        match self {
            Self::Kill { node }
            | Self::PowerLoss { node }
            | Self::Pause { node }
            | Self::Clock { node, .. }
            | Self::Isolate { node }
            | Self::NoStore { node }
            | Self::SlowStore { node, .. }
            | Self::FalseGossip { node }
            | Self::Drain { node } => vec![node.region],
            Self::LoseRegion { region }
            | Self::FailOver { region }
            | Self::ChangeRegion { region, .. }
            | Self::DrainRegion { region }
            | Self::ReplicaDown { region, .. }
            | Self::SlowDisk { region, .. }
            | Self::LateWrites { region, .. }
            | Self::Diverge { region, .. }
            | Self::Flap { region, .. } => vec![*region],
            Self::Cut { a, b, .. } | Self::Loss { a, b, .. } | Self::Delay { a, b, .. } => {
                vec![*a, *b]
            }
            Self::RollingRestart => Vec::new(),
        }
    }
}
