//! The outcome of a run: invariant violations and recovery statistics. This is plain data, which
//! [`crate::report`] renders.

use serde::Serialize;

/// The result of a run. All times are virtual milliseconds after the start of the load.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Outcome {
    /// Name of the scenario.
    pub scenario: String,
    pub about: String,
    /// Name of the world.
    pub world: String,
    /// The seed, which determines the run together with the scenario and the build.
    pub seed: u64,
    /// Hash of all network traffic, client observations and faults, as 16 hexadecimal digits.
    pub hash: String,
    /// Total simulated time, including startup and convergence.
    pub virtual_ms: u64,
    /// Real CPU time in milliseconds. Not part of the hash.
    pub cpu_ms: u64,
    /// Whether all invariants held.
    pub held: bool,
    /// The invariant violations in chronological order.
    pub broken: Vec<Violation>,
    /// The world's regions.
    pub regions: Vec<RegionInfo>,
    /// The links between the world's regions.
    pub links: Vec<LinkInfo>,
    pub faults: Vec<FaultSpan>,
    /// The impact of each region loss or drain.
    pub incidents: Vec<Incident>,
    /// Latency statistics for each region's clients.
    pub clients: Vec<RegionClients>,
    /// Statistics for each second of the load.
    pub seconds: Vec<Second>,
    /// Totals of the run.
    pub counts: Counts,
    /// Events in chronological order. The list is bounded and keeps the latest events.
    pub timeline: Vec<Entry>,
}

/// An invariant violation.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Violation {
    /// Name of the invariant, such as `lost` or `not-converged`.
    pub invariant: String,
    /// Time of detection.
    pub at_ms: u64,
    /// Description of the violation.
    pub what: String,
}

/// A region of the world.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RegionInfo {
    pub name: String,
    /// Latitude in degrees north.
    pub lat: f64,
    /// Longitude in degrees east.
    pub lon: f64,
    /// The zones that store data in this region.
    pub zones: Vec<String>,
    /// Number of cores.
    pub cores: u16,
    /// Number of edges.
    pub edges: u16,
}

/// The link between two regions.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinkInfo {
    /// Name of the region at one end.
    pub a: String,
    pub b: String,
    pub delay_ms: f64,
}

/// An injected fault with its actual start and end.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct FaultSpan {
    /// Description of the fault.
    pub what: String,
    /// The affected regions. An empty list means all regions.
    pub regions: Vec<String>,
    /// Whether the fault affected the link between the two `regions` rather than the regions
    /// themselves.
    pub is_link: bool,
    /// Start time.
    pub from_ms: u64,
    /// End time.
    pub to_ms: u64,
}

/// The impact of a region's loss or drain.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Incident {
    pub region: String,
    /// Either `lost` or `drained`.
    pub kind: String,
    pub from_ms: u64,
    /// Time at which the region returned, if it did.
    pub to_ms: Option<u64>,
    /// Time until every live core in the other regions had detected the outage, or `None` if some
    /// never did.
    pub detection_ms: Option<u64>,
    /// Time from detection until other regions served all of its multi-region shards, or `None` if
    /// they never did.
    pub takeover_ms: Option<u64>,
    /// The impact on each durability class.
    pub classes: Vec<ClassIncident>,
}

/// The impact on the conversations of one durability class that have their home in the region.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClassIncident {
    /// `region` or `multi-region`, followed by the zone if the world has several.
    pub durability: String,
    /// Longest wait for an ack during the incident, or `None` if nothing was sent.
    pub pause_ms: Option<u64>,
    /// Peak number of unacknowledged messages.
    pub backlog: u64,
    /// Number of acknowledged messages that had no replica outside the region when it was lost.
    /// They are recovered when the region returns.
    pub at_risk: u64,
    /// Measured recovery point: the age of the oldest message at risk at the time of the loss, or 0
    /// if there was none.
    pub rpo_ms: u64,
    /// Measured recovery time: from the loss until the first ack of a message sent after it, or
    /// `None` if there was no such ack.
    pub rto_ms: Option<u64>,
}

/// Latency statistics for one region's clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RegionClients {
    pub region: String,
    /// Send-to-ack latency of messages sent before the first fault, during the faults and after the
    /// last one.
    pub latency: Vec<Latency>,
    /// Longest wait for an ack.
    pub longest_pause_ms: u64,
    /// Number of lost sessions.
    pub reconnects: u64,
}

/// A summary of send-to-ack latencies in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Latency {
    /// `before`, `during` or `after`.
    pub phase: String,
    /// Number of samples.
    pub count: u64,
    /// Median.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
    /// Maximum.
    pub max_ms: f64,
}

/// Statistics for one second of the run.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Second {
    pub at_ms: u64,
    /// Number of messages sent.
    pub sent: u64,
    /// Number of acks received.
    pub acked: u64,
    /// Median latency of these acks.
    pub p50_ms: f64,
    /// Maximum latency of these acks.
    pub max_ms: f64,
    /// Number of unacknowledged sends at the end of the second.
    pub waiting: u64,
}

/// Totals of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Messages sent, excluding retries.
    pub sent: u64,
    /// Messages acknowledged.
    pub acked: u64,
    /// Messages resent after their ack.
    pub resent: u64,
    /// Membership changes that received a response.
    pub edits: u64,
    /// Acknowledged group renames.
    pub agreed: u64,
    /// Message edits, deletions and reactions.
    pub amended: u64,
    /// History pages read.
    pub reads: u64,
    /// Messages delivered to clients.
    pub delivered: u64,
    /// Sessions lost.
    pub reconnects: u64,
    /// Number of terms, excluding the first term of each shard.
    pub takeovers: u64,
    /// Moves that `follow_members` has started.
    pub automatic_moves: u64,
    /// Messages that were stored only in a lost region and recovered when it returned.
    pub recovered: u64,
    /// UDP datagrams and TCP segments sent.
    pub packets: u64,
    /// Acknowledged messages that an observer should have received but did not.
    pub lost: u64,
    /// Sends that were stored as two messages, and messages that were delivered twice.
    pub duplicated: u64,
    /// Messages whose order or content was inconsistent.
    pub reordered: u64,
    /// Sequence numbers that an observer should have received but did not.
    pub gaps: u64,
}

/// One event in the timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Entry {
    pub at_ms: u64,
    /// The source of the event, such as `r1/core/1`, `ann` or `simulator`.
    pub who: String,
    pub what: String,
}
