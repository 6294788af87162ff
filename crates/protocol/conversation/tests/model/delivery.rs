//! A model of delivery at an edge, with changing owners, a feed that drops changes, the loss of a
//! region, and clients that may stop reading. The edge runs the production rules.
//!
//! **The owner** holds the log. Losing a region removes the last messages, and a new epoch
//! continues in their place.
//!
//! **The driver** is a small version of the one in `edge`: it watches the conversation, offers
//! incoming changes, fills holes and runs backfills. Each mutant is a driver with one bug. A client
//! may subscribe late, while changes arrive through a relay, so that changes and the owner's
//! response can overtake each other.
//!
//! **Invariants.** A client that follows docs/reference/protocol.md receives every change once and
//! in order, and none from outside its membership. Once nothing is in flight, it has exactly the
//! contents of the log.

mod floors;
mod memberships;
mod settling;

use std::collections::VecDeque;

use hearth_conversation::delivery::{
    ChangePosition, Deliverable, Effect, Outboxes, Progress, Pushed, RejoinOutcome, Seqs,
    Subscriber, SubscriberId, Watched,
};
use wire::{Epoch, UserId};

use crate::format_trace;
use crate::search::{self, Model, Outcome, Step};

/// Limits on the size of the state space.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    changes: usize,
    clients: usize,
    /// Maximum numbers of region losses, re-adds, broken streams, and changes dropped by the feed.
    faults: [u8; 4],
    /// Whether the first client subscribes late.
    is_late: bool,
}

const LOSSES: usize = 0;
const READDS: usize = 1;
const BREAKS: usize = 2;
const DROPS: usize = 3;

/// A deliberate bug in the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// Treats every change up to the owner's head as already delivered.
    SkipsToHead,
    /// Does not report a re-add, so the removal that arrives later detaches the client.
    ReaddDetaches,
    /// Watches again without sending its last epoch, so the owner never reports a fork.
    NoRewindOnFork,
    /// Keeps a pending hole when the stream breaks, so a different owner may fill it.
    HoleKeptAcrossStreams,
    /// Treats a response that a change has overtaken as current.
    StaleResponseAsCurrent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct TestChange {
    ver: u64,
    epoch: u64,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Message,
    Adds,
    Removes,
}

impl Deliverable for TestChange {
    fn ver(&self) -> u64 {
        self.ver
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.epoch)
    }

    fn seqs(&self) -> Option<Seqs> {
        Some(Seqs { before: self.ver - 1, after: self.ver })
    }

    fn adds(&self, user: &UserId) -> bool {
        self.kind == Kind::Adds && *user == user_id(0)
    }

    /// Only the first user is ever removed.
    fn removes(&self, user: &UserId) -> bool {
        self.kind == Kind::Removes && *user == user_id(0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TestSubscriber(u64, UserId);

impl Subscriber for TestSubscriber {
    fn id(&self) -> SubscriberId {
        SubscriberId(self.0)
    }

    fn user(&self) -> &UserId {
        &self.1
    }

    fn has_ended(&self) -> bool {
        false
    }
}

fn user_id(id: u64) -> UserId {
    UserId::new(format!("u{id}")).unwrap()
}

fn who(id: usize) -> TestSubscriber {
    TestSubscriber(id as u64, user_id(id as u64))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    /// The ver and epoch of the head in the owner's response for this client.
    start: Option<(u64, u64)>,
    received: Vec<TestChange>,
    has_room: bool,
    is_removed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Clients {
    list: Vec<Client>,
    violation: Option<String>,
}

impl Outboxes<TestSubscriber, TestChange> for Clients {
    fn push(&mut self, to: &TestSubscriber, event: &TestChange) -> Pushed {
        let client = &mut self.list[to.0 as usize];
        if !std::mem::take(&mut client.has_room) {
            return Pushed::Full;
        }
        if let Err(error) = client.receive(to.0, event) {
            self.violation = Some(error);
        }
        Pushed::Queued
    }
}

impl Client {
    fn receive(&mut self, id: u64, event: &TestChange) -> Result<(), String> {
        // The change after which the client started was lost with a region, along with all later
        // ones.
        let is_lost = |(ver, epoch)| {
            let has_no_earlier = self.received.first().is_none_or(|first| first.ver > ver);
            has_no_earlier && event.ver <= ver && event.epoch > epoch
        };
        if self.start.is_some_and(is_lost) {
            self.start = Some((event.ver - 1, event.epoch));
            self.received.clear();
        }
        if let Some(at) = self.received.iter().position(|got| got.ver >= event.ver) {
            if self.received[at].epoch >= event.epoch {
                return Err(format!(
                    "client {id} received {event:?} but already had {:?}",
                    self.received[at]
                ));
            }
            self.received.truncate(at);
            self.is_removed = self
                .received
                .iter()
                .rev()
                .find(|got| got.kind != Kind::Message)
                .is_some_and(|got| id == 0 && got.kind == Kind::Removes);
        }
        let is_own = id == 0;
        if let Some(last) = self.received.last()
            && !(is_own && event.kind == Kind::Adds)
            && event.ver != last.ver + 1
        {
            return Err(format!("client {id} received {event:?} after {last:?}"));
        }
        let start = self.start.filter(|_| self.received.is_empty());
        if start.is_some_and(|(ver, _)| event.ver > ver + 1)
            && !(is_own && event.kind == Kind::Adds)
        {
            return Err(format!(
                "client {id} first received {event:?} but should start after {start:?}"
            ));
        }
        if self.received.last().is_some_and(|last| last.epoch > event.epoch) {
            return Err(format!("client {id}: the epoch decreases at {event:?}"));
        }
        match event.kind {
            Kind::Adds if is_own => self.is_removed = false,
            _ if self.is_removed => {
                return Err(format!("client {id} received {event:?} while not a member"));
            }
            Kind::Removes if is_own => self.is_removed = true,
            Kind::Adds | Kind::Removes | Kind::Message => {}
        }
        self.received.push(*event);
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    log: Vec<TestChange>,
    epoch: u64,
    faults: [u8; 4],
    watched: Watched<TestSubscriber, TestChange>,
    feed: VecDeque<TestChange>,
    streaming: bool,
    /// A change was dropped, and no later change has revealed the gap yet.
    dropped: bool,
    hole: Option<u64>,
    /// The owner's in-flight response for a late client.
    response: Option<(ChangePosition, Epoch)>,
    clients: Clients,
    backfills: Vec<Option<Progress>>,
    subscribed: Vec<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The owner commits a message.
    Commit,
    /// The owner removes the first user and adds them again.
    RemoveAndReadd,
    /// The edge receives the next change from the feed.
    Receive,
    /// The feed drops its next change.
    DropChange,
    /// The edge fetches the changes that it missed from the owner.
    FillHole,
    /// The stream from the owner breaks, and everything in flight on it is lost.
    BreakStream,
    /// The edge opens a new stream, and the owner replays the changes that the edge lacks.
    Watch,
    /// The late client subscribes, and the owner's response is now in flight.
    Subscribe,
    /// The edge receives the owner's response for the late client.
    ReceiveResponse,
    /// A region is lost, and the log keeps only this many changes.
    LoseRegion(usize),
    /// This client reads from its outbox, which makes room for one more change.
    ClientReads(usize),
    /// This client's backfill delivers one change or rejoins the live feed.
    Backfill(usize),
    /// If nothing is in flight, checks that the clients are up to date with the log.
    CheckIfIdle,
}

struct Edge {
    bounds: Bounds,
    mutant: Option<Mutant>,
}

impl Model for Edge {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let count = self.bounds.clients;
        let mut watched = Watched::default();
        let late = usize::from(self.bounds.is_late);
        (late..count).for_each(|id| watched.add_pending(who(id), 0));
        let client = Client { has_room: true, ..Client::default() };
        let mut state = State {
            log: vec![TestChange { ver: 1, epoch: 1, kind: Kind::Message }],
            epoch: 1,
            faults: self.bounds.faults,
            watched,
            feed: VecDeque::new(),
            streaming: false,
            dropped: false,
            hole: None,
            response: None,
            clients: Clients { list: vec![client; count], violation: None },
            backfills: vec![None; count],
            subscribed: (0..count).map(|id| id >= late).collect(),
        };
        self.watch(&mut state);
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let clients = 0..self.bounds.clients;
        let has_room = |more: usize| state.log.len() + more <= self.bounds.changes;
        let fault = |kind: usize| state.faults[kind] > 0;
        let mut actions = vec![Action::CheckIfIdle];
        let mut enable = |enabled: bool, action: Action| actions.extend(enabled.then_some(action));
        enable(has_room(1), Action::Commit);
        enable(has_room(2) && fault(READDS), Action::RemoveAndReadd);
        enable(!state.feed.is_empty(), Action::Receive);
        // Only the first change after a fork reveals the fork, and a stream never drops changes
        // during a replay.
        let may_drop = fault(DROPS) && state.epoch == 1;
        enable(!state.feed.is_empty() && may_drop, Action::DropChange);
        enable(state.hole.is_some() && state.streaming, Action::FillHole);
        enable(state.streaming && fault(BREAKS), Action::BreakStream);
        enable(!state.streaming, Action::Watch);
        let is_unsubscribed = state.clients.list[0].start.is_none() && !state.subscribed[0];
        enable(state.streaming && is_unsubscribed, Action::Subscribe);
        enable(state.response.is_some(), Action::ReceiveResponse);
        let is_message = |change: &&TestChange| change.kind == Kind::Message && change.ver > 1;
        let messages = state.log.iter().rev().take_while(is_message).count();
        for lost in 1..=messages {
            enable(fault(LOSSES), Action::LoseRegion(state.log.len() - lost));
        }
        for id in clients {
            enable(!state.clients.list[id].has_room, Action::ClientReads(id));
            enable(state.backfills[id].is_some(), Action::Backfill(id));
        }
        for action in actions {
            let mut to = state.clone();
            let result = self.step(&mut to, action);
            let to = match (result, to.clients.violation.take()) {
                (Err(error), _) | (Ok(()), Some(error)) => Err(error),
                (Ok(()), None) => Ok(to),
            };
            if to.as_ref() != Ok(state) {
                found.push(Step { action, to });
            }
        }
    }

    /// The log is full and every client has received it.
    fn is_goal(&self, state: &State) -> bool {
        state.log.len() == self.bounds.changes && state.is_idle() && state.check().is_ok()
    }
}

impl State {
    fn head(&self) -> ChangePosition {
        let ver = self.log.last().map_or(0, |last| last.ver);
        ChangePosition { ver, seq: ver }
    }

    fn apply(&mut self, effects: Vec<Effect<TestSubscriber>>) {
        for effect in effects {
            match effect {
                Effect::Backfill { to, position: have, .. } => {
                    self.backfills[to.0 as usize] = Some(Progress::from(have));
                }
                Effect::Detached(subscriber) => self.subscribed[subscriber.0 as usize] = false,
                Effect::Hole { after_ver } => self.hole = Some(after_ver),
                Effect::Forked { .. } => {}
            }
        }
    }

    /// Records the owner's response for all subscribed clients.
    fn begin(&mut self, head: ChangePosition, epoch: Epoch) {
        for (client, _) in self.clients.list.iter_mut().zip(&self.subscribed).filter(|it| *it.1) {
            client.start.get_or_insert((head.ver, epoch.0));
        }
    }

    fn offer(&mut self, change: TestChange) {
        let effects = self.watched.offer(change, &mut self.clients);
        self.apply(effects);
    }

    fn commit(&mut self, kind: Kind) {
        let change = TestChange { ver: self.head().ver + 1, epoch: self.epoch, kind };
        self.log.push(change);
        if self.streaming {
            self.feed.push_back(change);
        }
    }

    /// Returns whether nothing is in flight.
    fn is_idle(&self) -> bool {
        self.streaming
            && !self.dropped
            && self.feed.is_empty()
            && self.hole.is_none()
            && self.response.is_none()
            && self.backfills.iter().all(Option::is_none)
    }

    /// Checks the invariants that apply when nothing is in flight.
    fn check(&self) -> Result<(), String> {
        for (id, client) in self.clients.list.iter().enumerate() {
            let Some(start) = client.start else { continue };
            let Some(last) = self.log.last().filter(|last| (last.ver, last.epoch) != start) else {
                continue;
            };
            if client.is_removed || client.received.last() != Some(last) {
                return Err(format!("client {id} does not have {last:?}"));
            }
            if let Some(lost) = client.received.iter().find(|got| !self.log.contains(got)) {
                return Err(format!("client {id} still has the lost change {lost:?}"));
            }
        }
        Ok(())
    }
}

impl Edge {
    fn step(&self, state: &mut State, action: Action) -> Result<(), String> {
        match action {
            Action::CheckIfIdle if state.is_idle() => state.check()?,
            Action::CheckIfIdle => {}
            Action::Commit => state.commit(Kind::Message),
            Action::RemoveAndReadd => {
                state.faults[READDS] -= 1;
                self.readd(state);
            }
            Action::Receive => {
                let change = state.feed.pop_front().unwrap();
                state.dropped = false;
                state.offer(change);
            }
            Action::DropChange => {
                state.faults[DROPS] -= 1;
                state.dropped = true;
                state.feed.pop_front();
            }
            Action::FillHole => self.fill_hole(state),
            Action::BreakStream => {
                state.faults[BREAKS] -= 1;
                self.break_stream(state);
            }
            Action::Watch => self.watch(state),
            Action::Subscribe => {
                state.subscribed[0] = true;
                // The user stream has reported the `ver` at which the user was added.
                let added = state.log.iter().rfind(|change| change.kind == Kind::Adds);
                state.watched.add_pending(who(0), added.map_or(0, |change| change.ver));
                state.watched.build_request(1, 10);
                state.response = Some((state.head(), Epoch(state.log.last().unwrap().epoch)));
            }
            Action::ReceiveResponse => self.respond(state),
            Action::LoseRegion(kept) => {
                state.faults[LOSSES] -= 1;
                self.break_stream(state);
                state.log.truncate(kept);
                state.epoch += 1;
                state.commit(Kind::Message);
            }
            Action::ClientReads(id) => state.clients.list[id].has_room = true,
            Action::Backfill(id) => self.backfill(state, id),
        }
        Ok(())
    }

    /// Removes the first user and adds them again. Their user stream reports the re-add before the
    /// conversation delivers either change.
    fn readd(&self, state: &mut State) {
        state.commit(Kind::Removes);
        state.commit(Kind::Adds);
        let before = state.head().ver - 1;
        if !state.subscribed[0] && state.clients.list[0].start.is_none() {
            return;
        }
        if state.subscribed[0] {
            if self.mutant != Some(Mutant::ReaddDetaches) {
                state.watched.record_readd(SubscriberId(0), before);
            }
        } else {
            state.subscribed[0] = true;
            let effects = state.watched.join(who(0), before);
            state.apply(effects);
        }
    }

    fn break_stream(&self, state: &mut State) {
        state.feed.clear();
        (state.streaming, state.dropped, state.response) = (false, false, None);
        if self.mutant != Some(Mutant::HoleKeptAcrossStreams) {
            state.hole = None;
        }
        state.watched.begin_stream();
    }

    fn watch(&self, state: &mut State) {
        let request = state.watched.build_request(0, 10);
        let (head, epoch) = (state.head(), state.log.last().map(|last| Epoch(last.epoch)));
        if self.mutant == Some(Mutant::SkipsToHead) {
            state.watched.skip_to(head, epoch);
        }
        let effects = state.watched.on_response(0, head, epoch, |_| true);
        state.begin(head, epoch.unwrap_or_default());
        state.apply(effects);
        if let Some(after) = request.after_ver {
            let after_epoch =
                request.after_epoch.filter(|_| self.mutant != Some(Mutant::NoRewindOnFork));
            let is_received = |change: &&TestChange| {
                change.ver <= after && after_epoch.is_none_or(|epoch| change.epoch <= epoch.0)
            };
            let after = state.log.iter().rfind(is_received).map_or(0, |change| change.ver);
            state.feed = state.log.iter().filter(|change| change.ver > after).copied().collect();
        }
        state.streaming = true;
    }

    fn respond(&self, state: &mut State) {
        let Some((mut head, epoch)) = state.response.take() else { return };
        state.begin(head, epoch);
        if self.mutant == Some(Mutant::StaleResponseAsCurrent) {
            head.ver = state.watched.last().unwrap().max(head.ver);
        }
        let effects = state.watched.on_response(1, head, Some(epoch), |_| true);
        state.apply(effects);
    }

    fn fill_hole(&self, state: &mut State) {
        let Some(after) = state.hole.take() else { return };
        for change in state.log.clone().into_iter().filter(|change| change.ver > after) {
            state.offer(change);
        }
        state.hole = state.watched.retry_hole();
    }

    /// Performs one step of a backfill: rejoins the live feed or delivers one change.
    fn backfill(&self, state: &mut State, id: usize) {
        let Some(mut progress) = state.backfills[id].take() else { return };
        let subscriber = SubscriberId(id as u64);
        match state.watched.rejoin(subscriber, &mut progress, &mut state.clients) {
            RejoinOutcome::Live { .. } => return,
            RejoinOutcome::Gone => {
                state.subscribed[id] = false;
                return;
            }
            RejoinOutcome::Missing => {}
        }
        let next = state.log.iter().find(|change| change.ver > progress.position().ver).copied();
        if let Some(change) = next
            && (!progress.admit(&change, &user_id(id as u64))
                || state.clients.push(&who(id), &change) == Pushed::Queued)
        {
            progress
                .record_sent(ChangePosition { ver: change.ver, seq: change.ver }, change.epoch());
            if change.removes(&user_id(id as u64)) {
                match state.watched.remove(subscriber, change.ver) {
                    Some(readd) => progress.record_absent(readd.ver),
                    None => {
                        state.subscribed[id] = false;
                        return;
                    }
                }
            }
        }
        state.backfills[id] = Some(progress);
    }
}

fn bounds(changes: usize, clients: usize, faults: [u8; 4]) -> Bounds {
    Bounds { changes, clients, faults, is_late: false }
}

/// Returns the bounds for a single client that subscribes late.
fn late(changes: usize, faults: [u8; 4]) -> Bounds {
    Bounds { is_late: true, ..bounds(changes, 1, faults) }
}

fn assert_safe(bounds: Bounds) {
    let outcome = search::search(&Edge { bounds, mutant: None }, 20_000_000);
    let Outcome { states, steps, depth, goals, violation } = outcome;
    println!("{bounds:?}: {states} states, {steps} steps, depth {depth}");
    if let Some(violation) = violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(goals > 0, "no goal state was reached");
}

fn assert_caught(mutant: Mutant, bounds: Bounds) {
    let outcome = search::search(&Edge { bounds, mutant: Some(mutant) }, 20_000_000);
    let violation = outcome
        .violation
        .unwrap_or_else(|| panic!("{mutant:?} was not caught in {} states", outcome.states));
    println!("{mutant:?}: {}\n{}", violation.message, format_trace(&violation.trace));
}

#[test]
fn two_clients_receive_everything_despite_a_broken_stream_and_a_drop() {
    assert_safe(bounds(4, 2, [0, 0, 1, 1]));
}

#[test]
fn a_client_receives_everything_across_a_readd() {
    assert_safe(bounds(5, 1, [0, 1, 1, 1]));
}

#[test]
fn a_client_receives_everything_despite_a_region_loss() {
    assert_safe(bounds(4, 1, [1, 0, 1, 1]));
    assert_safe(bounds(5, 1, [1, 1, 0, 0]));
    assert_safe(bounds(4, 1, [2, 0, 0, 0]));
}

#[test]
fn a_late_client_receives_everything_when_changes_overtake_the_response() {
    assert_safe(late(5, [0, 1, 1, 1]));
    assert_safe(late(4, [1, 0, 1, 0]));
}

#[test]
fn treating_an_overtaken_response_as_current_is_detected() {
    assert_caught(Mutant::StaleResponseAsCurrent, late(4, [0, 0, 0, 0]));
}

#[test]
fn a_skipped_ver_is_detected() {
    assert_caught(Mutant::SkipsToHead, bounds(4, 1, [0, 0, 1, 0]));
}

#[test]
fn a_readd_that_detaches_is_detected() {
    assert_caught(Mutant::ReaddDetaches, bounds(4, 1, [0, 1, 0, 0]));
}

#[test]
fn failing_to_rewind_after_a_fork_is_detected() {
    assert_caught(Mutant::NoRewindOnFork, bounds(4, 1, [1, 0, 0, 0]));
}

#[test]
fn filling_a_hole_from_a_diverged_owner_is_detected() {
    assert_caught(Mutant::HoleKeptAcrossStreams, bounds(4, 1, [1, 0, 0, 1]));
}
