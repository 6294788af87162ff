//! A model of scrubs that race with writes, with each other, with late projections and with a fork.
//!
//! | race | mutant |
//! |---|---|
//! | a send lands behind the walk | `MemberNotRemoved` |
//! | a scrub runs ahead of the watermark | `NoWaitAtStart` |
//! | half of a scrub survives a fork | `NoWaitBetweenPasses`, `ScrubsNotSalvaged` |
//! | two scrubs, or a scrub and an edit, rewrite one row | `ReadsBeforeProjection`, `CacheKept` |
//! | a zombie projects an old frame | `LastWriteWins` |

mod index;
mod properties;
mod rules;
mod shard;
mod targets;

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use hearth_conversation::projection::{Kind, MessageRow, StampedRow, project};
use hearth_conversation::scrub::Horizon;
use hearth_conversation::sequencer::Conversation;
use wire::change::Event;
use wire::command::{Amendment, Command, Edit, MeshCommand, ScrubTarget, UserCommand};
use wire::{ConversationKind, Epoch};

use self::shard::{Rows, Shard, amend, draft, user, write};
use crate::search::{Model, Step, search};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    MemberNotRemoved,
    NoWaitAtStart,
    NoWaitBetweenPasses,
    ScrubsNotSalvaged,
    ReadsBeforeProjection,
    CacheKept,
    LastWriteWins,
}

struct Scenario {
    shard: Shard,
    targets: Vec<ScrubTarget>,
    /// A request that may arrive at any time.
    request: (&'static str, Command),
    /// No row may contain this once the scrubs are complete.
    marker: &'static str,
    may_fork: bool,
    mutant: Option<Mutant>,
}

#[derive(Clone)]
struct State {
    shard: Shard,
    cursors: Vec<Option<Bytes>>,
    horizon: Option<Horizon>,
    /// The number of frames that every region has, and the state after them.
    replicated: (usize, Conversation),
    has_requested: bool,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let horizon = self.horizon.as_ref().map(|horizon| horizon.ver);
        (&self.shard.rows, self.shard.epoch, &self.cursors, horizon).hash(hasher);
        (self.replicated.0, self.has_requested).hash(hasher);
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Scrub(usize),
    Request,
    Replicate,
    /// Loses the unreplicated frames, except for one row that a scrub wrote.
    Fork(usize),
    ProjectLate,
}

impl State {
    fn rows_of(&self, frames: usize) -> Rows {
        let mut rows = Rows::default();
        self.shard.log[..frames].iter().flat_map(project).for_each(|row| rows.put(row));
        rows
    }

    /// Returns the unreplicated writes of scrubs to the rows that a replay reads.
    fn endangered(&self) -> Vec<StampedRow> {
        let lost = self.shard.log[self.replicated.0..].iter();
        let scrubs = lost.filter(|frame| matches!(frame.changes[0].event, Event::Scrubbed(_)));
        let rows = scrubs.flat_map(project);
        rows.filter(|row| [Kind::Change, Kind::Message].contains(&row.id.kind)).collect()
    }
}

impl Scenario {
    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn scrub(&self, state: &mut State, index: usize) {
        let Some(cursor) = state.cursors[index].clone() else { return };
        let (shard, context) = (&state.shard, state.shard.context());
        let scrub = shard.resume(&self.targets[index], &cursor);
        let removal = shard.owner.remove_before_scrub(context, &scrub, &[]);
        let step = if let Some(step) = removal.filter(|_| !self.is(Mutant::MemberNotRemoved)) {
            step
        } else {
            let horizon = state.horizon.take().filter(|it| it.ver >= scrub.required_ver());
            let horizon = horizon.unwrap_or_else(|| shard.owner.horizon());
            state.horizon = Some(horizon.clone());
            let skip =
                if cursor.is_empty() { Mutant::NoWaitAtStart } else { Mutant::NoWaitBetweenPasses };
            let may_wait = self.may_fork && scrub.needs_replication() && !self.is(skip);
            if may_wait && shard.epoch == Epoch(1) && state.replicated.1.head_ver() < horizon.ver {
                return;
            }
            let mut page = shard.rows.page(shard.id, &scrub);
            if self.is(Mutant::ReadsBeforeProjection) {
                page.messages = state.rows_of(shard.log.len() - 1).all::<MessageRow>();
            }
            shard.owner.decide_scrub(context, &scrub, &horizon, &page)
        };
        state.cursors[index] = step.next;
        if !step.changes.is_empty() {
            if !self.is(Mutant::CacheKept) {
                state.shard.owner.clear_messages();
            }
            state.shard.commit(step.changes, Vec::new());
        }
    }

    fn fork(&self, state: &mut State, survivor: usize) -> Result<(), String> {
        let (frames, before) = state.replicated.clone();
        state.shard.rows = state.rows_of(frames);
        let survivor = state.endangered().swap_remove(survivor);
        let shard = &mut state.shard;
        shard.rows.put(survivor);
        let lost = shard.log.split_off(frames);
        (shard.owner, shard.epoch) = (shard.replayed(before.head_ver()), Epoch(2));
        let visible =
            |it: &Conversation| (it.head_ver(), it.members().clone(), it.entries("", None, 9));
        if visible(&shard.owner) != visible(&before) {
            return Err(format!("the replay gives {:?}", visible(&shard.owner)));
        }
        for change in lost.iter().flat_map(|frame| &frame.changes) {
            if !self.is(Mutant::ScrubsNotSalvaged)
                && let Some(change) = shard.owner.recover(shard.context(), change, None, u64::MAX)
            {
                shard.commit(vec![change], Vec::new());
            }
        }
        (state.horizon, state.has_requested) = (None, true);
        Ok(())
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        match action {
            Action::Scrub(index) => self.scrub(&mut state, index),
            Action::Request => {
                state.has_requested = true;
                state.shard.try_run(self.request.0, self.request.1.clone());
            }
            Action::Replicate => {
                state.replicated = (state.shard.log.len(), state.shard.owner.clone())
            }
            Action::Fork(survivor) => self.fork(&mut state, survivor)?,
            Action::ProjectLate => {
                for mut row in self.shard.log.iter().flat_map(project) {
                    if self.is(Mutant::LastWriteWins) {
                        row.stamp.epoch = Epoch(9);
                    }
                    state.shard.rows.put(row);
                }
            }
        }
        let found = if self.is_goal(&state) { state.shard.rows.find(self.marker) } else { vec![] };
        if found.is_empty() { Ok(state) } else { Err(format!("the marker is in {found:?}")) }
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        assert_ne!(self.shard.rows.find(self.marker), []);
        let (shard, cursors) = (self.shard.clone(), vec![Some(Bytes::new()); self.targets.len()]);
        let replicated = (shard.log.len(), shard.owner.clone());
        State { shard, cursors, horizon: None, replicated, has_requested: false }
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let mut actions: Vec<Action> = (0..self.targets.len()).map(Action::Scrub).collect();
        actions.extend((!state.has_requested).then_some(Action::Request));
        actions.extend(self.is_goal(state).then_some(Action::ProjectLate));
        if self.may_fork && state.shard.epoch == Epoch(1) {
            actions.push(Action::Replicate);
            actions.extend((0..state.endangered().len()).map(Action::Fork));
        }
        for action in actions {
            found.push(Step { action, to: self.step(state.clone(), action) });
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        state.cursors.iter().all(Option::is_none)
    }
}

/// A member is erased while they send.
fn erasure() -> Scenario {
    let mut shard = Shard::group(ConversationKind::Group, &["ann", "gone"]);
    shard.run("gone", UserCommand::Send(draft("m-1", "secret", &[])));
    let request = ("gone", UserCommand::Send(draft("m-2", "secret", &[])).into());
    let targets = vec![ScrubTarget::User(user("gone"))];
    Scenario { shard, targets, request, marker: "gone", may_fork: true, mutant: None }
}

fn withdrawal() -> Scenario {
    Scenario {
        targets: vec![ScrubTarget::Contributions(user("gone"))],
        marker: "secret",
        ..erasure()
    }
}

/// Two users are erased from a message that is being edited.
fn mentions() -> Scenario {
    let mut shard = Shard::group(ConversationKind::Group, &["ann"]);
    shard.run("ann", UserCommand::Send(draft("m", "x", &["gone-1", "gone-2"])));
    shard.run("ann", UserCommand::Pin { seq: 1, pinned: true });
    let edit = Edit { keeps_mentions: true, ..draft("e", "y", &[]).into() };
    let request = ("ann", amend("e", 1, Amendment::Edit(edit)).into());
    let targets = ["gone-1", "gone-2"].map(|name| ScrubTarget::User(user(name))).into();
    Scenario { shard, targets, request, may_fork: false, ..erasure() }
}

/// A deleted key is scrubbed while another is overwritten.
fn table() -> Scenario {
    let mut shard = Shard::new(ConversationKind::Registry, [1; 16]);
    for command in [write("gone", Some("1"), 1), write("gone", None, 2), write("k", Some("1"), 3)] {
        shard.run("ann", command);
    }
    let targets = vec![ScrubTarget::Superseded { after_ver: 0 }];
    Scenario { shard, targets, request: ("ann", write("k", Some("2"), 4).into()), ..erasure() }
}

fn closed() -> Scenario {
    let mut scenario = Scenario { targets: vec![ScrubTarget::Everything], ..erasure() };
    scenario.shard.run("erased:", MeshCommand::Close);
    scenario
}

#[test]
fn a_scrub_completes_and_damages_nothing_in_every_order() {
    // A closed group's members do not matter, so its replay is not compared.
    let closed = Scenario { may_fork: false, ..closed() };
    for scenario in [erasure(), withdrawal(), mentions(), table(), closed] {
        let outcome = search(&scenario, 100_000);
        println!("{} states", outcome.states);
        assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
    }
}

#[test]
fn each_mutant_of_scrubbing_is_caught() {
    for (mutant, scenario, symptom) in [
        (Mutant::MemberNotRemoved, withdrawal(), "marker"),
        (Mutant::NoWaitAtStart, table(), "replay"),
        (Mutant::NoWaitBetweenPasses, table(), "replay"),
        (Mutant::NoWaitBetweenPasses, erasure(), "replay"),
        (Mutant::ScrubsNotSalvaged, erasure(), "Dedupe"),
        (Mutant::ReadsBeforeProjection, mentions(), "marker"),
        (Mutant::CacheKept, mentions(), "marker"),
        (Mutant::LastWriteWins, mentions(), "marker"),
    ] {
        let violation = search(&Scenario { mutant: Some(mutant), ..scenario }, 100_000).violation;
        assert!(
            violation.as_ref().is_some_and(|it| it.message.contains(symptom)),
            "{mutant:?}: {violation:?}"
        );
    }
}
