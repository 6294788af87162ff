//! A client that is greeted before the owner has responded. The replica's copies of the conversation
//! and of the user's stream may each be out of date by any amount.
//!
//! **Invariant.** Besides those of the parent module: once nothing is in flight, the client has every
//! change of its user's memberships that was committed after `hello`.

use hearth_conversation::delivery::{ChangePosition, SubscriberId, Watched};
use wire::Epoch;

use super::{Action, Client, Clients, Edge, Kind, State, TestChange, bounds, who};
use crate::format_trace;
use crate::search::{self, Model, Step};

const ID: SubscriberId = SubscriberId(0);

/// A deliberate bug in the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// Starts at the owner's head, whenever that was committed.
    StartsAtHead,
    /// Believes the replica that the user is a member.
    TrustsListing,
    /// Does not report the leaves in the user's stream.
    IgnoresLeaves,
    /// Omits the epoch of the replica's position.
    FloorWithoutEpoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Greeted {
    edge: State,
    /// The log at the time of `hello`.
    at_hello: Option<Vec<TestChange>>,
    /// The user's stream has reported the changes up to this one.
    noted_ver: u64,
    /// Whether another client was watching the conversation before.
    is_watched: bool,
    /// The owner's in-flight response, as its log.
    response: Option<Vec<TestChange>>,
    /// Whether the watch must be sent.
    is_dirty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Commit(Kind),
    /// The replica has this many changes of the conversation, and the notes up to this `ver`.
    Hello(usize, u64),
    /// The user's stream reports the next join or leave.
    Note,
    /// The owner receives the watch.
    Watch,
    Respond,
    Edge(Action),
}

struct Early {
    changes: usize,
    losses: u8,
    is_watched: bool,
    mutant: Option<Mutant>,
}

/// Returns the change that began the user's membership at the end of `log`, if they are a member.
fn joined(log: &[TestChange]) -> Option<u64> {
    let last = log.iter().rfind(|change| change.kind != Kind::Message);
    last.map_or(Some(1), |last| (last.kind == Kind::Adds).then_some(last.ver))
}

fn head(log: &[TestChange]) -> (ChangePosition, Option<Epoch>) {
    let last = log.last().unwrap();
    (ChangePosition { ver: last.ver, seq: last.ver }, Some(Epoch(last.epoch)))
}

impl Early {
    fn edge(&self) -> Edge {
        Edge { bounds: bounds(self.changes, 1, [self.losses, 0, 0, 0]), mutant: None }
    }

    fn step(&self, state: &mut Greeted, event: Event) -> Result<(), String> {
        let edge = &mut state.edge;
        match event {
            Event::Commit(kind) => edge.commit(kind),
            Event::Hello(stored, noted_ver) => {
                (state.at_hello, state.noted_ver) = (Some(edge.log.clone()), noted_ver);
                if let Some(at_ver) = joined(&edge.log[..noted_ver as usize]) {
                    let has_epoch = self.mutant != Some(Mutant::FloorWithoutEpoch);
                    let epoch = |it: &TestChange| Epoch(if has_epoch { it.epoch } else { 9 });
                    let stored = edge.log[..stored].last().map(|it| (it.ver, epoch(it)));
                    edge.watched.add_pending(who(0), at_ver);
                    edge.watched.set_floor(ID, at_ver, stored);
                    (edge.subscribed[0], state.is_dirty) = (true, true);
                }
            }
            Event::Note => {
                let note = state.next_note().unwrap();
                state.noted_ver = note.ver;
                state.is_dirty |= self.note(&mut state.edge, note);
            }
            Event::Watch => {
                let request = edge.watched.build_request(0, 10);
                if let Some(after) = request.after_ver {
                    let is_common = |it: &&TestChange| {
                        it.ver <= after && request.after_epoch.is_none_or(|e| it.epoch <= e.0)
                    };
                    let common = edge.log.iter().rfind(is_common).map_or(0, |it| it.ver);
                    edge.feed = edge.log[common as usize..].iter().copied().collect();
                }
                (edge.streaming, state.is_dirty) = (true, false);
                state.response = Some(edge.log.clone());
            }
            Event::Respond => {
                let log = state.response.take().unwrap();
                let is_earlier = state.at_hello.as_ref() == Some(&log)
                    || self.mutant == Some(Mutant::StartsAtHead);
                let joined =
                    joined(&log).or((self.mutant == Some(Mutant::TrustsListing)).then_some(1));
                let (head, epoch) = head(&log);
                edge.watched.confirm_floors(0, (head, epoch), is_earlier, |_| joined);
                let effects = edge.watched.on_response(0, head, epoch, |_| joined.is_some());
                edge.apply(effects);
            }
            Event::Edge(action) => {
                self.edge().step(edge, action)?;
                if matches!(action, Action::LoseRegion(_)) {
                    (state.response, state.is_dirty) = (None, true);
                }
            }
        }
        state.edge.clients.violation.take().map_or_else(|| state.check(), Err)
    }

    /// Returns whether the watch must be sent.
    fn note(&self, edge: &mut State, note: TestChange) -> bool {
        let effects = match note.kind {
            Kind::Adds if edge.subscribed[0] => edge.watched.record_readd(ID, note.ver - 1),
            Kind::Adds => {
                edge.subscribed[0] = true;
                edge.watched.join(who(0), note.ver - 1)
            }
            Kind::Removes if self.mutant != Some(Mutant::IgnoresLeaves) => {
                edge.watched.record_leave(ID, note.ver)
            }
            Kind::Removes | Kind::Message => Vec::new(),
        };
        edge.apply(effects);
        edge.watched.is_unwatched() && edge.subscribed[0]
    }
}

impl Greeted {
    fn next_note(&self) -> Option<TestChange> {
        let mut later = self.edge.log.iter().filter(|change| change.ver > self.noted_ver);
        later.find(|change| change.kind != Kind::Message).copied()
    }

    fn is_idle(&self) -> bool {
        let is_responded = !self.is_dirty && self.response.is_none();
        self.at_hello.is_some()
            && is_responded
            && self.next_note().is_none()
            && (self.edge.is_idle() || !self.edge.streaming)
    }

    fn check(&self) -> Result<(), String> {
        let (log, received) = (&self.edge.log, &self.edge.clients.list[0].received);
        let may_see = |change: &TestChange| {
            change.kind == Kind::Adds || joined(&log[..change.ver as usize - 1]).is_some()
        };
        if let Some(change) = received.iter().find(|it| log.contains(it) && !may_see(it)) {
            return Err(format!("the client received {change:?} while not a member"));
        }
        let Some(at_hello) = self.at_hello.as_ref().filter(|_| self.is_idle()) else {
            return Ok(());
        };
        let mut promised = log.iter().filter(|it| !at_hello.contains(it) && may_see(it));
        match promised.find(|change| !received.contains(change)) {
            Some(change) => Err(format!("the client has missed {change:?}")),
            None => Ok(()),
        }
    }
}

impl Model for Early {
    type State = Greeted;
    type Action = Event;

    fn start(&self) -> Greeted {
        let client = Client { has_room: true, ..Client::default() };
        let clients = Clients { list: vec![client], violation: None };
        let mut edge = State { clients, subscribed: vec![false], ..self.edge().start() };
        (edge.watched, edge.streaming) = (Watched::default(), self.is_watched);
        if self.is_watched {
            let (head, epoch) = head(&edge.log);
            edge.watched.build_request(0, 10);
            edge.watched.on_response(0, head, epoch, |_| true);
        }
        let is_watched = self.is_watched;
        Greeted { edge, at_hello: None, noted_ver: 0, is_watched, response: None, is_dirty: false }
    }

    fn steps(&self, state: &Greeted, found: &mut Vec<Step<Greeted, Event>>) {
        let (edge, mut events) = (&state.edge, Vec::new());
        let mut enable = |enabled: bool, event: Event| events.extend(enabled.then_some(event));
        let (count, is_greeted) = (edge.log.len(), state.at_hello.is_some());
        let toggle = if joined(&edge.log).is_some() { Kind::Removes } else { Kind::Adds };
        enable(count < self.changes, Event::Commit(Kind::Message));
        enable(count < self.changes && self.losses == 0, Event::Commit(toggle));
        for (stored, noted) in (0..=count).flat_map(|a| (1..=count).map(move |b| (a, b))) {
            enable(!is_greeted, Event::Hello(stored, noted as u64));
        }
        enable(is_greeted && state.next_note().is_some(), Event::Note);
        enable(state.is_dirty && state.response.is_none(), Event::Watch);
        enable(state.response.is_some(), Event::Respond);
        // Only a relay delivers changes before the response.
        let may_receive = state.is_watched || state.response.is_none();
        enable(!edge.feed.is_empty() && may_receive, Event::Edge(Action::Receive));
        enable(edge.hole.is_some(), Event::Edge(Action::FillHole));
        enable(!edge.clients.list[0].has_room, Event::Edge(Action::ClientReads(0)));
        enable(edge.backfills[0].is_some(), Event::Edge(Action::Backfill(0)));
        for kept in 1..count {
            enable(edge.faults[super::LOSSES] > 0, Event::Edge(Action::LoseRegion(kept)));
        }
        for action in events {
            let mut to = state.clone();
            let to = self.step(&mut to, action).map(|()| to);
            if to.as_ref() != Ok(state) {
                found.push(Step { action, to });
            }
        }
    }

    fn is_goal(&self, state: &Greeted) -> bool {
        state.is_idle() && state.edge.clients.list[0].received.len() == self.changes - 1
    }
}

fn violation(model: &Early) -> Option<String> {
    let outcome = search::search(model, 20_000_000);
    let found = outcome.violation.map(|it| format!("{}\n{}", it.message, format_trace(&it.trace)));
    assert!(found.is_some() || outcome.goals > 0, "no goal state was reached");
    found
}

#[test]
fn a_client_that_is_greeted_early_receives_what_follows_and_nothing_else() {
    for (is_watched, losses) in [(false, 0), (true, 0), (false, 1), (true, 1)] {
        let model = Early { changes: 5 - usize::from(losses), losses, is_watched, mutant: None };
        if let Some(violation) = violation(&model) {
            panic!("watched: {is_watched}, losses: {losses}: {violation}");
        }
    }
}

#[test]
fn every_mistake_with_a_floor_is_detected() {
    use Mutant::{FloorWithoutEpoch, IgnoresLeaves, StartsAtHead, TrustsListing};
    for mutant in [StartsAtHead, TrustsListing, IgnoresLeaves, FloorWithoutEpoch] {
        let losses = u8::from(mutant == FloorWithoutEpoch);
        let model = Early { changes: 4, losses, is_watched: false, mutant: Some(mutant) };
        assert!(violation(&model).is_some(), "{mutant:?} was not caught");
    }
}
