//! A user who is removed and added repeatedly, while the feed, their own stream and a backfill each
//! lag by any amount. They may also connect late, and then sync from the start.
//!
//! **Invariant.** The client receives exactly the changes of its user's memberships, in order.

use std::collections::VecDeque;

use hearth_conversation::delivery::{
    ChangePosition, Effect, Outboxes, Progress, Pushed, RejoinOutcome, SubscriberId, Watched,
};
use wire::Epoch;

use super::{Kind, TestChange, TestSubscriber, user_id, who};
use crate::format_trace;
use crate::search::{self, Model, Step};

const CHANGES: usize = 7;
const ID: SubscriberId = SubscriberId(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// A note overtakes the previous one, which the user's stream then ignores.
    NotesOvertake,
    /// The backfill of a join reads with the user's current rights, and skips what it is refused.
    BackfillAsUser,
    /// After a removal, a backfill continues at the next join that the session knows of.
    JumpsToKnownJoin,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Received(Vec<u64>);

impl Outboxes<TestSubscriber, TestChange> for Received {
    fn push(&mut self, _: &TestSubscriber, change: &TestChange) -> Pushed {
        self.0.push(change.ver);
        Pushed::Queued
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    log: Vec<TestChange>,
    /// The versions that the client must receive.
    expected: Vec<u64>,
    received: Received,
    is_removed: bool,
    last_join_ver: u64,
    is_connected: bool,
    is_subscribed: bool,
    feed: VecDeque<TestChange>,
    /// The membership changes that the user's stream has yet to report.
    notes: VecDeque<TestChange>,
    watched: Watched<TestSubscriber, TestChange>,
    backfill: Option<Progress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Commit(Kind),
    Connect,
    ReceiveChange,
    ReceiveNote,
    OvertakeNote,
    Backfill,
}

struct Memberships(Option<Mutant>);

impl Model for Memberships {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State::default();
        state.commit(Kind::Message);
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let has_room = state.log.len() < CHANGES;
        let toggle = if state.is_removed { Kind::Adds } else { Kind::Removes };
        let actions = [
            (has_room, Action::Commit(Kind::Message)),
            (has_room, Action::Commit(toggle)),
            (!state.is_connected && !state.is_removed, Action::Connect),
            (!state.feed.is_empty(), Action::ReceiveChange),
            (!state.notes.is_empty(), Action::ReceiveNote),
            (state.notes.len() > 1 && self.0 == Some(Mutant::NotesOvertake), Action::OvertakeNote),
            (state.backfill.is_some(), Action::Backfill),
        ];
        for (_, action) in actions.into_iter().filter(|(is_enabled, _)| *is_enabled) {
            let mut to = state.clone();
            match action {
                Action::Commit(kind) => to.commit(kind),
                Action::Connect => to.connect(),
                Action::ReceiveChange => to.receive_change(),
                Action::ReceiveNote => to.receive_note(),
                Action::OvertakeNote => _ = to.notes.pop_front(),
                Action::Backfill => to.backfill = to.advance_backfill(self.0),
            }
            found.push(Step { action, to: to.checked() });
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        state.log.len() == CHANGES && state.is_idle()
    }
}

impl State {
    fn commit(&mut self, kind: Kind) {
        let change = TestChange { ver: self.log.len() as u64 + 1, epoch: 1, kind };
        self.log.push(change);
        if kind == Kind::Adds {
            (self.is_removed, self.last_join_ver) = (false, change.ver);
        }
        if !self.is_removed {
            self.expected.push(change.ver);
        }
        self.is_removed |= kind == Kind::Removes;
        if self.is_connected {
            self.feed.push_back(change);
            self.notes.extend((kind != Kind::Message).then_some(change));
        }
    }

    fn connect(&mut self) {
        (self.is_connected, self.is_subscribed) = (true, true);
        let ver = self.log.len() as u64;
        self.watched.add_pending(who(0), self.last_join_ver);
        self.watched.build_request(0, 1);
        self.watched.on_response(0, ChangePosition { ver, seq: ver }, Some(Epoch(1)), |_| true);
        self.watched.pause(ID);
        self.backfill = Some(Progress::default());
    }

    fn receive_change(&mut self) {
        let effects = self.watched.offer(self.feed.pop_front().unwrap(), &mut self.received);
        self.apply(effects);
    }

    fn receive_note(&mut self) {
        let Some(join) = self.notes.pop_front().filter(|note| note.kind == Kind::Adds) else {
            return;
        };
        if std::mem::replace(&mut self.is_subscribed, true) {
            assert_eq!(self.watched.record_readd(ID, join.ver - 1), []);
            return;
        }
        let effects = self.watched.join(who(0), join.ver - 1);
        self.apply(effects);
    }

    fn apply(&mut self, effects: Vec<Effect<TestSubscriber>>) {
        for effect in effects {
            match effect {
                Effect::Backfill { position, .. } => self.backfill = Some(Progress::from(position)),
                Effect::Detached(_) => self.is_subscribed = false,
                Effect::Hole { .. } | Effect::Forked { .. } => unreachable!("the feed is reliable"),
            }
        }
    }

    /// Rejoins the live feed or handles one change. Returns `None` when the backfill has ended.
    fn advance_backfill(&mut self, mutant: Option<Mutant>) -> Option<Progress> {
        let mut progress = self.backfill.take()?;
        let outcome = self.watched.rejoin(ID, &mut progress, &mut self.received);
        if outcome != RejoinOutcome::Missing {
            self.is_subscribed = outcome != RejoinOutcome::Gone;
            return None;
        }
        if mutant == Some(Mutant::BackfillAsUser) && self.is_removed {
            let ver = self.last_join_ver.saturating_sub(1).max(progress.position().ver);
            progress.record_sent(ChangePosition { ver, seq: ver }, Epoch(1));
        }
        let change = self.log[progress.position().ver as usize];
        if progress.admit(&change, &user_id(0)) {
            self.received.0.push(change.ver);
        }
        progress.record_sent(ChangePosition { ver: change.ver, seq: change.ver }, Epoch(1));
        if change.kind == Kind::Removes {
            let readd = self.watched.remove(ID, change.ver);
            self.is_subscribed = readd.is_some();
            progress.record_absent(readd?.ver);
            if mutant == Some(Mutant::JumpsToKnownJoin) {
                progress.skip_absence();
            }
        }
        Some(progress)
    }

    fn is_idle(&self) -> bool {
        self.is_connected
            && self.feed.is_empty()
            && self.notes.is_empty()
            && self.backfill.is_none()
    }

    fn checked(self) -> Result<Self, String> {
        let Self { expected, received: Received(received), .. } = &self;
        if !expected.starts_with(received) || (self.is_idle() && expected != received) {
            return Err(format!("received {received:?} instead of {expected:?}"));
        }
        Ok(self)
    }
}

#[test]
fn a_client_receives_exactly_the_changes_of_its_memberships() {
    let outcome = search::search(&Memberships(None), 1_000_000);
    if let Some(violation) = outcome.violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(outcome.goals > 0, "no goal state was reached");
}

#[test]
fn skipping_a_membership_is_detected() {
    for mutant in [Mutant::NotesOvertake, Mutant::BackfillAsUser, Mutant::JumpsToKnownJoin] {
        let outcome = search::search(&Memberships(Some(mutant)), 1_000_000);
        assert!(outcome.violation.is_some(), "{mutant:?} was not caught");
    }
}
