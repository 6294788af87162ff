//! What a node tells a console, as JSON. Unknown fields are skipped and missing ones have defaults,
//! so two versions understand each other.
//!
//! A report names no author: it counts for the node that was asked. It is untrusted until
//! [`Report::confine`] has cut it to its bounds and to what that node can know.

use std::collections::BTreeSet;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use topology::World;
use topology::placement::FailedOver;
use wire::{NodeId, NodeRole, RegionId, ShardId, ZoneId};

use super::histogram::Histogram;

/// Samples in one report, and events. A console asks again for the rest.
pub(super) const PAGE: usize = 128;
/// Events that are kept of each node.
pub(super) const EVENTS_MAX: usize = 1_024;
/// Samples are kept for so many seconds.
pub(super) const HISTORY_S: usize = 900;
/// For so many of them they keep their latencies by home.
pub(super) const LATENCY_S: usize = 60;
/// Reasons of one node, and error codes of one sample.
pub(super) const LIST_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 64;
const TEXT_CHARS_MAX: usize = 512;

/// The question of a console: how far it has read the records of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Cursor {
    /// Tells the starts of a node apart. The numbers below count within one.
    pub(super) started_ms: u64,
    pub(super) event: u64,
    pub(super) sample: u64,
}

/// The answer: how the node stands, and its records after the cursor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub(super) now: Observation,
    #[serde(deserialize_with = "page")]
    pub(super) events: Vec<Event>,
    #[serde(deserialize_with = "page")]
    pub(super) samples: Vec<Sample>,
    pub(super) next: Cursor,
}

/// How a node stands at one moment, in its own eyes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Observation {
    pub version: String,
    pub state: State,
    pub ready: bool,
    pub reasons: Vec<String>,
    /// Of an edge.
    pub sessions: Option<u64>,
    /// Of an edge, in reports only: counting looks at every user.
    pub presence: Option<Presence>,
    /// The nodes that live, itself included. Only its own events need them.
    #[serde(skip)]
    pub members: BTreeSet<NodeId>,
    /// One for each other region.
    pub links: Vec<Link>,
    /// Those that it claims or serves.
    pub shards: Vec<Shard>,
    pub followers: Vec<Follower>,
    pub failed_over: FailedOver,
}

/// What a node does for others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It is not there yet.
    #[default]
    Starting,
    /// It takes work.
    Serving,
    /// It gives away what it has.
    Draining,
    /// It has nothing any more, and takes nothing.
    Drained,
    /// The process ends.
    Ending,
}

impl State {
    /// Whether it gives away what it has, or has done so.
    #[must_use]
    pub fn is_leaving(self) -> bool {
        matches!(self, Self::Draining | Self::Drained | Self::Ending)
    }
}

/// Users of an edge, by how others see them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Presence {
    pub online: u64,
    pub away: u64,
    pub dnd: u64,
}

/// The best of a node's links to another region.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Link {
    pub to: RegionId,
    /// None: no direct link is up.
    pub rtt_us: Option<u32>,
    pub relayed_via: Option<RegionId>,
}

impl Link {
    /// Lower is better: direct by round trip, then relayed, then down.
    #[must_use]
    pub fn rank(&self) -> (u32, bool) {
        (self.rtt_us.unwrap_or(u32::MAX), self.relayed_via.is_none())
    }
}

/// A shard at the core that claims or serves it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Shard {
    pub shard: ShardId,
    pub stage: Stage,
    pub epoch: u64,
    /// The highest slot acknowledged.
    pub committed: Option<u64>,
    /// The highest slot projected.
    pub projected: Option<u64>,
    pub forks: usize,
    /// When this stage of this epoch was first seen. The recorder fills it in.
    pub since_ms: Option<u64>,
}

/// What a core does for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    Claiming,
    Serving,
    HandingOver,
}

/// How far a region has a single-region shard that another one serves.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Follower {
    pub shard: ShardId,
    /// Acknowledged frames that are not here yet.
    pub lacks: u64,
    pub last_ts_ms: Option<u64>,
}

/// Something that a node has seen or done. `docs/console.md` lists the kinds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    pub(super) kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) epoch: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) order: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waited_ms: Option<u64>,
    pub(super) text: String,
}

impl Event {
    pub(super) fn new(kind: &str, region: String, text: String) -> Self {
        Self { kind: kind.to_owned(), region: Some(region), text, ..Self::default() }
    }
}

/// One second of one node, or the sum over all nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sample {
    /// Its end, seconds since 1970.
    pub(super) at_s: u64,
    pub(super) sessions: u64,
    pub(super) deliveries: u64,
    pub(super) behind: u64,
    /// Frames that the slowest follower lacks.
    pub(super) lag: u64,
    #[serde(skip_serializing_if = "Histogram::is_empty")]
    pub(super) commit: Histogram,
    #[serde(skip_serializing_if = "Histogram::is_empty")]
    pub(super) ack: Histogram,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) refused: Vec<(String, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) ack_by_home: Vec<(String, Histogram)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) deliver_by_home: Vec<(String, Histogram)>,
}

impl Report {
    /// Whether the node may have more records.
    pub(super) fn is_full(&self) -> bool {
        self.events.len() >= PAGE || self.samples.len() >= PAGE
    }

    /// Drops what is beyond the bounds, and what `author` is in no position to say.
    pub(super) fn confine(&mut self, author: &NodeId, world: &World, now_ms: u64) {
        self.now.confine(author, world);
        let is_core = author.role == NodeRole::Core;
        let of_cores = ["shard.", "salvage.", "failover."];
        self.events.retain(|it| is_core || !of_cores.iter().any(|kind| it.kind.starts_with(kind)));
        for event in &mut self.events {
            event.at_ms = event.at_ms.min(now_ms);
            let names = event.region.iter_mut().chain(&mut event.shard).chain([&mut event.kind]);
            names.for_each(|name| shorten(name, NAME_CHARS_MAX));
            shorten(&mut event.text, TEXT_CHARS_MAX);
        }
        for sample in &mut self.samples {
            sample.refused.truncate(LIST_MAX);
            sample.refused.iter_mut().for_each(|(code, _)| shorten(code, NAME_CHARS_MAX));
            for by_home in [&mut sample.ack_by_home, &mut sample.deliver_by_home] {
                by_home.retain(|(home, _)| !is_core && world.region_by_name(home).is_some());
            }
            if !is_core {
                (sample.commit, sample.lag) = Default::default();
            }
        }
    }
}

impl Observation {
    /// The shards in which it has a term.
    pub(super) fn served(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.stage != Stage::Claiming)
    }

    fn confine(&mut self, author: &NodeId, world: &World) {
        shorten(&mut self.version, NAME_CHARS_MAX);
        self.reasons.truncate(LIST_MAX);
        self.reasons.iter_mut().for_each(|reason| shorten(reason, TEXT_CHARS_MAX));
        self.links.truncate(world.regions.len());
        let is_core_of = |zone: ZoneId| {
            author.role == NodeRole::Core && world.zones_of(author.region).any(|own| own.id == zone)
        };
        let may_have = |shard: &ShardId| is_core_of(shard.zone) && world.has_shard(shard);
        let (mut served, mut followed) = (BTreeSet::new(), BTreeSet::new());
        self.shards.retain(|it| may_have(&it.shard) && served.insert(it.shard));
        self.followers.retain(|it| may_have(&it.shard) && followed.insert(it.shard));
        self.failed_over.retain(|(zone, home)| is_core_of(*zone) && world.region(*home).is_some());
    }
}

/// Builds one page at most. A frame full of `{}` would else take sixty times its size.
fn page<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<Vec<T>, D::Error> {
    let entries = Vec::<&RawValue>::deserialize(from)?.into_iter().take(PAGE);
    entries.map(|entry| serde_json::from_str(entry.get()).map_err(D::Error::custom)).collect()
}

/// Copies, so that the memory of a long text is freed.
fn shorten(text: &mut String, chars_max: usize) {
    *text = text.chars().filter(|c| !c.is_control()).take(chars_max).collect();
}
