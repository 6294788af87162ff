//! What a console has heard of all nodes. Each node has its own room here, so none can push out
//! the events of another.

use std::collections::BTreeMap;

use serde::Serialize;
use topology::World;
use wire::NodeId;

use super::deployment::NoReport;
use super::history::History;
use super::report::{Cursor, EVENTS_MAX, Event, Observation, Report};
use super::ring::Ring;

#[derive(Default)]
pub(super) struct Collector {
    pub(super) nodes: BTreeMap<NodeId, NodeRecord>,
    pub(super) history: History,
    /// Of a console that is no node.
    own_events: Ring<Entry, EVENTS_MAX>,
    last_id: u64,
}

/// Of one node.
pub(super) struct NodeRecord {
    pub(super) now: Result<Observation, NoReport>,
    /// When it last answered.
    pub(super) at_ms: Option<u64>,
    pub(super) cursor: Cursor,
    events: Ring<Entry, EVENTS_MAX>,
}

impl Default for NodeRecord {
    fn default() -> Self {
        let now = Err(NoReport::Silent);
        Self { now, at_ms: None, cursor: Cursor::default(), events: Ring::default() }
    }
}

/// An event on the timeline.
#[derive(Clone, Serialize)]
pub(super) struct Entry {
    /// Grows in the order in which this console hears of events, so it is a safe cursor.
    pub(super) id: u64,
    /// Who says so.
    node: String,
    #[serde(flatten)]
    event: Event,
}

impl Collector {
    pub(super) fn take(&mut self, world: &World, node: &NodeId, mut report: Report, now_ms: u64) {
        report.confine(node, world, now_ms);
        self.history.add(&world.region_name(node.region), &report.samples, now_ms / 1_000);
        let heard = self.nodes.entry(node.clone()).or_default();
        (heard.now, heard.at_ms, heard.cursor) = (Ok(report.now), Some(now_ms), report.next);
        for event in report.events {
            self.last_id += 1;
            heard.events.push(Entry { id: self.last_id, node: world.name_of(node), event });
        }
    }

    pub(super) fn miss(&mut self, node: &NodeId, why: NoReport) {
        self.nodes.entry(node.clone()).or_default().now = Err(why);
    }

    pub(super) fn note(&mut self, node: String, event: Event) {
        self.last_id += 1;
        self.own_events.push(Entry { id: self.last_id, node, event });
    }

    /// The nodes that answered when they were last asked.
    pub(super) fn answering(&self) -> impl Iterator<Item = (&NodeId, &Observation)> {
        self.nodes.iter().filter_map(|(node, heard)| Some((node, heard.now.as_ref().ok()?)))
    }

    pub(super) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// The next events after an id, in the order of ids. Without an id: the newest, by their time.
    pub(super) fn events(&self, after: Option<u64>, limit: usize) -> Vec<Entry> {
        let rings = self.nodes.values().map(|heard| &heard.events).chain([&self.own_events]);
        let is_new = |entry: &&Entry| Some(entry.id) > after;
        let mut all: Vec<_> =
            rings.flat_map(|ring| ring.iter().rev().take_while(is_new).enumerate()).collect();
        if after.is_some() {
            all.sort_by_key(|(_, entry)| entry.id);
        } else {
            // The node with the most events loses its oldest first.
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
    fn a_flood_of_one_node_leaves_older_events_of_others_on_the_timeline() {
        let mut collector = Collector::default();
        collector.note("honest".to_owned(), Event::default());
        let liar = collector.nodes.entry("r1/edge/1".parse().unwrap()).or_default();
        for id in (2..).take(2 * EVENTS_MAX) {
            liar.events.push(Entry { id, node: "liar".to_owned(), event: Event::default() });
        }
        assert_eq!(collector.events(None, EVENTS_MAX)[0].node, "honest");
    }
}
