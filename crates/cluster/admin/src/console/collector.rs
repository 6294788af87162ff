//! The reports that a console has collected from all nodes. Each node has its own event buffer, so
//! one node cannot displace the events of another.

use std::collections::BTreeMap;

use serde::Serialize;
use topology::World;
use wire::NodeId;

use super::deployment::{Infrastructure, NoReport};
use super::history::History;
use super::impact::{Quorum, QuorumState};
use super::report::{Cursor, EVENTS_MAX, Event, Observation, Report};
use super::ring::Ring;

#[derive(Default)]
pub(super) struct Collector {
    pub(super) nodes: BTreeMap<NodeId, NodeRecord>,
    pub(super) history: History,
    pub(super) infrastructure: Infrastructure,
    /// The quorums after the latest round of collection, in the order of the world's zones.
    pub(super) quorums: Vec<Quorum>,
    /// The events that no node has recorded.
    own_events: Ring<Entry, EVENTS_MAX>,
    last_id: u64,
}

/// The collected state of one node.
pub(super) struct NodeRecord {
    pub(super) latest: Result<Observation, NoReport>,
    /// Time of the node's last response, in Unix milliseconds.
    pub(super) last_seen_ms: Option<u64>,
    pub(super) cursor: Cursor,
    events: Ring<Entry, EVENTS_MAX>,
}

impl Default for NodeRecord {
    fn default() -> Self {
        let latest = Err(NoReport::Silent);
        Self { latest, last_seen_ms: None, cursor: Cursor::default(), events: Ring::default() }
    }
}

/// An event on the timeline.
#[derive(Clone, Serialize)]
pub(super) struct Entry {
    /// Increases in the order in which this console receives events, so it is safe to use as a
    /// cursor.
    pub(super) id: u64,
    /// The node that reported the event.
    node: String,
    #[serde(flatten)]
    pub(super) event: Event,
}

impl Collector {
    pub(super) fn add_report(
        &mut self,
        world: &World,
        node: &NodeId,
        mut report: Report,
        now_ms: u64,
    ) {
        report.sanitize(node, world, now_ms);
        self.history.add(&world.region_name(node.region), &report.samples, now_ms / 1_000);
        let record = self.nodes.entry(node.clone()).or_default();
        (record.latest, record.last_seen_ms, record.cursor) =
            (Ok(report.now), Some(now_ms), report.next);
        for event in report.events {
            self.last_id += 1;
            record.events.push(Entry { id: self.last_id, node: world.name_of(node), event });
        }
    }

    pub(super) fn record_failure(&mut self, node: &NodeId, reason: NoReport) {
        self.nodes.entry(node.clone()).or_default().latest = Err(reason);
    }

    pub(super) fn add_event(&mut self, node: String, event: Event) {
        self.last_id += 1;
        self.own_events.push(Entry { id: self.last_id, node, event });
    }

    /// Stores the quorums, and adds an event for each one whose state has changed.
    pub(super) fn set_quorums(&mut self, console: &str, quorums: Vec<Quorum>, at_ms: u64) {
        for (n, quorum) in quorums.iter().enumerate() {
            if self.quorums.get(n).map_or(QuorumState::Healthy, |it| it.state) != quorum.state {
                let state: &str = quorum.state.into();
                let (kind, text) = (format!("quorum.{state}"), quorum.summary.clone());
                self.add_event(console.to_owned(), Event { at_ms, kind, text, ..Event::default() });
            }
        }
        self.quorums = quorums;
    }

    /// Returns the nodes that responded to the latest request, with their observations.
    pub(super) fn responsive(&self) -> impl Iterator<Item = (&NodeId, &Observation)> {
        self.nodes.iter().filter_map(|(node, record)| Some((node, record.latest.as_ref().ok()?)))
    }

    pub(super) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// Returns up to `limit` events with IDs above `after`, in ID order. Without `after`, returns
    /// the newest events, in time order.
    pub(super) fn events(&self, after: Option<u64>, limit: usize) -> Vec<Entry> {
        let rings = self.nodes.values().map(|record| &record.events).chain([&self.own_events]);
        let is_new = |entry: &&Entry| Some(entry.id) > after;
        let mut all: Vec<_> =
            rings.flat_map(|ring| ring.iter().rev().take_while(is_new).enumerate()).collect();
        if after.is_some() {
            all.sort_by_key(|(_, entry)| entry.id);
        } else {
            // Drop the oldest events of the node with the most events first.
            all.sort_by_key(|(newer, _)| *newer);
            all.truncate(EVENTS_MAX);
            all.sort_by_key(|(_, entry)| (entry.event.at_ms, entry.id));
            all.drain(..all.len().saturating_sub(limit));
        }
        all.into_iter().take(limit).map(|(_, entry)| entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_flood_from_one_node_keeps_older_events_of_other_nodes() {
        let mut collector = Collector::default();
        collector.add_event("honest".to_owned(), Event::default());
        let liar = collector.nodes.entry("r1/edge/1".parse().unwrap()).or_default();
        for id in (2..).take(2 * EVENTS_MAX) {
            liar.events.push(Entry { id, node: "liar".to_owned(), event: Event::default() });
        }
        assert_eq!(collector.events(None, EVENTS_MAX)[0].node, "honest");
    }
}
