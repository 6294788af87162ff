//! Reconstructs the takeover after a fault from the logs of the nodes.

use std::fmt;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{Deployment, Node};

/// A point in time, with the length of each node's log at that time.
#[derive(Debug)]
pub struct Trace {
    started: SystemTime,
    marks: Vec<u64>,
}

/// A takeover of a shard.
#[derive(Clone, Debug)]
pub struct Takeover {
    /// Name of the new owner, such as `us-east/core/1`.
    pub new_owner: String,
    /// Time until the new owner marked the last failed node as down. `None` if it took over without
    /// detecting a failure.
    pub detected: Option<Duration>,
    /// Time until the takeover completed.
    pub took: Duration,
    /// The part of the takeover between its first and last store request.
    pub claim: Duration,
}

impl Deployment {
    /// Starts a trace at the current time.
    #[must_use]
    pub fn trace(&self) -> Trace {
        Trace { started: SystemTime::now(), marks: self.nodes.iter().map(Node::log_mark).collect() }
    }

    /// Returns the first takeover of `shard` since the trace started. `dead` lists the names of the
    /// failed or paused nodes, such as `eu-west/core/1`.
    #[must_use]
    pub fn takeover(&self, trace: &Trace, shard: &str, dead: &[String]) -> Option<Takeover> {
        let takeovers = self.nodes.iter().zip(&trace.marks).filter_map(|(node, &mark)| {
            let lines = node.logged_since(mark);
            let index = lines.iter().position(|line| {
                line["message"] == "took over the shard" && mentions_shard(line, shard)
            })?;
            let down = |line: &&Value| {
                line["message"] == "node is down"
                    && line["peer"]
                        .as_str()
                        .is_some_and(|peer| dead.iter().any(|dead| dead == peer))
            };
            Some(Takeover {
                new_owner: node.name.clone(),
                detected: lines[..index].iter().rfind(down).and_then(|line| trace.elapsed(line)),
                took: trace.elapsed(&lines[index])?,
                claim: Duration::from_millis(lines[index]["took_ms"].as_u64()?),
            })
        });
        takeovers.min_by_key(|takeover| takeover.took)
    }

    /// Returns whether `node` has logged, since the trace started, that it was fenced off from
    /// `shard`.
    #[must_use]
    pub fn has_logged_fencing(&self, trace: &Trace, node: &Node, shard: &str) -> bool {
        let index = self.nodes.iter().position(|known| known.name == node.name);
        let mark = index.and_then(|index| trace.marks.get(index)).copied().unwrap_or_default();
        let is_fenced = |line: &Value| {
            line["message"].as_str().is_some_and(|message| message.starts_with("fenced"))
                && mentions_shard(line, shard)
        };
        node.logged_since(mark).iter().any(is_fenced)
    }
}

impl Trace {
    fn elapsed(&self, line: &Value) -> Option<Duration> {
        let timestamp = OffsetDateTime::parse(line["timestamp"].as_str()?, &Rfc3339).ok()?;
        SystemTime::from(timestamp).duration_since(self.started).ok()
    }
}

/// Returns whether a log entry refers to `shard`, in its own fields or in those of an enclosing
/// span.
fn mentions_shard(line: &Value, shard: &str) -> bool {
    let spans = line["spans"].as_array().into_iter().flatten().chain([&line["span"]]);
    line["shard"] == shard || spans.into_iter().any(|span| span["shard"] == shard)
}

impl fmt::Display for Takeover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { new_owner, detected, took, claim } = self;
        match detected {
            Some(detected) => write!(f, "detected after {detected:.2?}, ")?,
            None => f.write_str("no failure detected, ")?,
        }
        write!(f, "taken over by {new_owner} after {took:.2?} (claim: {claim:.2?})")
    }
}
