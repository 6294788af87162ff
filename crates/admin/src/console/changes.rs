//! Derives events from the difference between two observations of one node. No other code has to
//! emit events, and a change that is reverted before the next observation produces none.

use std::collections::BTreeSet;

use topology::World;
use wire::{NodeId, RegionId};

use super::report::{Event, Link, Observation, Shard, State};

/// Two consecutive observations of one node.
pub(super) struct Changes<'a> {
    pub(super) world: &'a World,
    pub(super) node: &'a NodeId,
    pub(super) before: &'a Observation,
    pub(super) now: &'a Observation,
    /// The regions in which this node has previously seen a member. Only these can be reported as
    /// returned.
    pub(super) met: &'a BTreeSet<RegionId>,
    /// Whether a term was fenced between the two observations.
    pub(super) fenced: bool,
}

impl Changes<'_> {
    /// Returns the events. The caller sets their timestamps.
    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        self.members(&mut events);
        events.extend(self.now.links.iter().filter_map(|link| self.link(link)));
        self.failovers(&mut events);
        self.shards(&mut events);
        events.extend(self.drain());
        events
    }

    fn event(&self, kind: &str, region: RegionId, text: String) -> Event {
        Event::new(kind, self.world.region_name(region), text)
    }

    fn members(&self, events: &mut Vec<Event>) {
        for node in self.before.members.symmetric_difference(&self.now.members) {
            let how = if self.now.members.contains(node) { "up" } else { "down" };
            let text = format!("{} is {how}", self.world.name_of(node));
            events.push(self.event(&format!("node.{how}"), node.region, text));
        }
        for &region in self.met {
            let lives = |seen: &Observation| seen.members.iter().any(|node| node.region == region);
            let (kind, what) = match (lives(self.before), lives(self.now)) {
                (true, false) => ("region.lost", "is lost: none of its nodes responds"),
                (false, true) => ("region.returned", "is back"),
                (true, true) | (false, false) => continue,
            };
            let text = format!("{} {what}", self.world.region_name(region));
            events.push(self.event(kind, region, text));
        }
    }

    fn link(&self, link: &Link) -> Option<Event> {
        let way = |link: &Link| (link.rtt_us.is_some(), link.relayed_via);
        let before = self.before.links.iter().find(|before| before.to == link.to)?;
        if way(before) == way(link) || !self.met.contains(&link.to) {
            return None;
        }
        let name = |region| self.world.region_name(region);
        let (kind, how) = match way(link) {
            (_, Some(via)) => ("link.relayed", format!("relayed via {}", name(via))),
            (true, None) => ("link.up", "up".to_owned()),
            (false, None) => ("link.down", "down".to_owned()),
        };
        let text =
            format!("the link from {} to {} is {how}", name(self.node.region), name(link.to));
        Some(self.event(kind, link.to, text))
    }

    fn failovers(&self, events: &mut Vec<Event>) {
        for decision in self.before.failed_over.symmetric_difference(&self.now.failed_over) {
            let (_, region) = *decision;
            let way = if self.now.failed_over.contains(decision) { "over" } else { "back" };
            let text = format!("{} is failed {way}", self.world.region_name(region));
            events.push(self.event("failover.decided", region, text));
        }
    }

    fn shards(&self, events: &mut Vec<Event>) {
        let mut record_event = |kind, term: &Shard, what: &str| {
            let text = format!("{} {what} {}", self.world.name_of(self.node), term.shard);
            let (shard, epoch) = (Some(term.shard.to_string()), Some(term.epoch));
            events.push(Event { shard, epoch, ..self.event(kind, term.shard.home, text) });
        };
        for ended in self.before.served().filter(|term| same_term(self.now, term).is_none()) {
            if self.fenced {
                record_event("shard.fenced", ended, "was fenced out of");
            } else {
                record_event("shard.handed-over", ended, "has handed over");
            }
        }
        for term in self.now.served() {
            let before = same_term(self.before, term);
            if before.is_none() {
                record_event("shard.claimed", term, "has claimed");
            }
            let forks_before = before.map_or(0, |before| before.forks);
            if term.forks > forks_before {
                record_event(
                    "salvage.pending",
                    term,
                    "is waiting to salvage the lost region's changes to",
                );
            } else if term.forks < forks_before {
                record_event("salvage.done", term, "has salvaged");
            }
        }
    }

    fn drain(&self) -> Option<Event> {
        let before = Some(self.before.state).filter(|before| *before != self.now.state)?;
        let (kind, what) = match self.now.state {
            State::Draining | State::Ending => ("drain.started", "started draining"),
            State::Drained => ("drain.done", "is drained"),
            State::Serving if before.is_leaving() => ("drain.cancelled", "stopped draining"),
            State::Serving | State::Starting => return None,
        };
        Some(self.event(
            kind,
            self.node.region,
            format!("{} {what}", self.world.name_of(self.node)),
        ))
    }
}

fn same_term<'a>(seen: &'a Observation, term: &Shard) -> Option<&'a Shard> {
    seen.served().find(|other| (other.shard, other.epoch) == (term.shard, term.epoch))
}
