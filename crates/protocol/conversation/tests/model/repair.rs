//! Checks the embedded store's incremental repair (decision 0046): once no write is in flight and no
//! replica is marked as behind, the replicas are equal.
//!
//! This is a transcription of `store/src/embedded/replicated.rs` and `Shared::repair`, which are
//! tied to files and threads. A replica is a list of cells, and an index is a sequence number.

use crate::search::{Model, Step};

const REPLICAS: usize = 2;
const CELLS: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    RoundIgnoresWritesInFlight,
    RoundIgnoresBehind,
    /// A round reads the sequence numbers after it has listed the writes in flight.
    PointsReadLast,
    RepairOvertakesWrites,
    PointsSurviveReopen,
    PointsSurviveReboot,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Write,
    /// A cell reaches a replica.
    Arrive(u8, usize),
    Miss(u8, usize),
    /// The next step of the thread that runs the rounds.
    Round,
    StartRepair(usize),
    FinishRepair(usize),
    Crash,
    /// The replica loses its last cell, which was not synced.
    Reopen(usize),
    Reboot(usize),
}

#[derive(Clone, Default, Hash)]
struct Replica {
    cells: Vec<u8>,
    /// One bit for each cell that is on its way here.
    in_flight: u8,
    is_behind: bool,
}

#[derive(Clone, Hash)]
struct Round {
    sent: Vec<usize>,
    /// The writes to wait for, once they have been listed.
    awaited: Option<u8>,
}

#[derive(Clone, Default, Hash)]
struct State {
    replicas: Vec<Replica>,
    written: u8,
    faults: u8,
    points: Option<Vec<usize>>,
    round: Option<Round>,
    /// The replica under repair, and the writes that the repair waits for.
    repair: Option<(usize, u8)>,
}

impl State {
    fn in_flight(&self) -> u8 {
        self.replicas.iter().fold(0, |all, replica| all | replica.in_flight)
    }

    fn is_behind(&self) -> bool {
        self.replicas.iter().any(|replica| replica.is_behind)
    }

    fn seqnos(&self) -> Vec<usize> {
        self.replicas.iter().map(|replica| replica.cells.len()).collect()
    }

    fn store(&mut self, cell: u8, replica: usize) {
        if !self.replicas[replica].cells.contains(&cell) {
            self.replicas[replica].cells.push(cell);
        }
    }

    fn copy_recent(&mut self, to: usize) {
        for from in 0..self.replicas.len() {
            let since = self.points.as_ref().map_or(0, |points| points[from]);
            for cell in self.replicas[from].cells.clone().into_iter().skip(since) {
                self.store(cell, to);
            }
        }
    }

    fn crash(&mut self) {
        self.replicas.iter_mut().for_each(|it| (it.in_flight, it.is_behind) = (0, true));
        (self.round, self.repair) = (None, None);
        self.faults += 1;
    }

    fn check(self) -> Result<Self, String> {
        let is_settled = self.in_flight() == 0 && !self.is_behind() && self.repair.is_none();
        let is_everywhere = |cell| self.replicas.iter().all(|it| it.cells.contains(cell));
        if is_settled && !self.replicas.iter().flat_map(|it| &it.cells).all(is_everywhere) {
            return Err("the replicas differ, and no repair is due".into());
        }
        Ok(self)
    }
}

struct Repair {
    faults_max: u8,
    mutant: Option<Mutant>,
}

impl Repair {
    fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn advance_round(&self, state: &mut State) {
        state.round = match state.round.take() {
            None => Some(Round { sent: state.seqnos(), awaited: None }),
            Some(Round { sent, awaited: None }) => {
                Some(Round { sent, awaited: Some(state.in_flight()) })
            }
            Some(Round { sent, awaited: Some(awaited) })
                if (awaited & state.in_flight() == 0
                    || self.has(Mutant::RoundIgnoresWritesInFlight))
                    && (!state.is_behind() || self.has(Mutant::RoundIgnoresBehind)) =>
            {
                state.points =
                    Some(if self.has(Mutant::PointsReadLast) { state.seqnos() } else { sent });
                None
            }
            waiting => waiting,
        };
    }

    fn step(&self, mut state: State, action: Action) -> State {
        match action {
            Action::Write => {
                state.replicas.iter_mut().for_each(|it| it.in_flight |= 1 << state.written);
                state.written += 1;
            }
            Action::Arrive(cell, replica) => {
                state.replicas[replica].in_flight ^= 1 << cell;
                state.store(cell, replica);
            }
            Action::Miss(cell, replica) => {
                state.replicas[replica].in_flight ^= 1 << cell;
                state.replicas[replica].is_behind = true;
            }
            Action::Round => self.advance_round(&mut state),
            Action::StartRepair(replica) => {
                state.replicas[replica].is_behind = false;
                state.repair = Some((replica, state.in_flight()));
            }
            Action::FinishRepair(replica) => {
                state.copy_recent(replica);
                state.repair = None;
            }
            Action::Crash => state.crash(),
            Action::Reopen(replica) => {
                state.replicas[replica].cells.pop();
                state.replicas[replica].is_behind = true;
                state.points.take_if(|_| !self.has(Mutant::PointsSurviveReopen));
                state.round = None;
                state.faults += 1;
            }
            Action::Reboot(replica) => {
                state.replicas[replica].cells.pop();
                state.points.take_if(|_| !self.has(Mutant::PointsSurviveReboot));
                state.crash();
            }
        }
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let (may_fail, is_idle) = (state.faults < self.faults_max, state.repair.is_none());
        let mut actions = vec![
            (Action::Write, state.written < CELLS),
            (Action::Round, is_idle),
            (Action::Crash, may_fail),
        ];
        if let Some((replica, awaited)) = state.repair {
            let is_ready =
                awaited & state.in_flight() == 0 || self.has(Mutant::RepairOvertakesWrites);
            actions.push((Action::FinishRepair(replica), is_ready));
        }
        for (index, replica) in state.replicas.iter().enumerate() {
            for cell in (0..CELLS).filter(|cell| replica.in_flight & (1 << cell) != 0) {
                actions.extend([
                    (Action::Arrive(cell, index), true),
                    (Action::Miss(cell, index), true),
                ]);
            }
            actions.push((Action::StartRepair(index), is_idle && replica.is_behind));
            actions.push((Action::Reopen(index), is_idle && may_fail));
            actions.push((Action::Reboot(index), may_fail));
        }
        actions
            .into_iter()
            .filter_map(|(action, is_enabled)| is_enabled.then_some(action))
            .collect()
    }
}

impl Model for Repair {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State { replicas: vec![Replica::default(); REPLICAS], ..State::default() }
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        for action in self.actions(state) {
            found.push(Step { action, to: self.step(state.clone(), action).check() });
        }
    }

    /// A repair after a fault skips a cell.
    fn is_goal(&self, state: &State) -> bool {
        state.faults > 0
            && state.repair.is_some()
            && state.points.as_ref().is_some_and(|it| it[0] > 0)
    }
}

#[test]
fn an_incremental_repair_leaves_the_replicas_equal() {
    let mutants = [
        Mutant::RoundIgnoresWritesInFlight,
        Mutant::RoundIgnoresBehind,
        Mutant::PointsReadLast,
        Mutant::RepairOvertakesWrites,
        Mutant::PointsSurviveReopen,
        Mutant::PointsSurviveReboot,
    ];
    let faults_max = if crate::is_full_run() { 3 } else { 1 };
    crate::assert_only_mutants_fail(|mutant| Repair { faults_max, mutant }, &mutants);
}
