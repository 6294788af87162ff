//! Checks that a core lease in the memory of the embedded store's three replicas is the single
//! register that the [lease model](crate::lease) assumes (decision 0045).
//!
//! It runs the production `CoreLease` over a transcription of `store/src/quorum/conditional.rs`. An
//! operation reads any majority, and its write reaches any subset. The end of the process is not
//! modelled, because it also ends every core.

use hearth_conversation::shard::{Beat, CoreLease, Nonce};

use crate::search::{Model, Step};

const VERSIONS_MAX: u8 = 4;
const MAJORITIES: [u8; 3] = [0b011, 0b101, 0b110];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// The cells belong to the replica's database, and a restart of the replica drops them.
    LostWithReplica,
    /// Memory cannot fail, so a write to one replica counts as confirmed.
    OneCopySuffices,
    InDoubtNotResolved,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// The fields are the sets of replicas that are read and written.
    Renew(u8, u8),
    Revoke(u8, u8),
    RestartReplica(usize),
}

#[derive(Clone, Hash)]
struct State {
    /// Each replica's version and row.
    cells: [Option<(u8, CoreLease)>; 3],
    version: u8,
    is_in_doubt: bool,
    /// The newest beat, and whether the lease is revoked, according to the responses so far.
    reported: (Beat, bool),
}

fn members(set: u8) -> impl Iterator<Item = usize> {
    (0..3).filter(move |replica| set & (1 << replica) != 0)
}

struct Heartbeats(Option<Mutant>);

impl Heartbeats {
    fn write(&self, state: &mut State, row: &CoreLease, to: u8) {
        state.version += 1;
        members(to).for_each(|replica| state.cells[replica] = Some((state.version, row.clone())));
        state.is_in_doubt = to.count_ones() < 2 && self.0 != Some(Mutant::OneCopySuffices);
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        let (from, to, change): (_, _, fn(&CoreLease, Beat) -> Option<CoreLease>) = match action {
            Action::Renew(from, to) => (from, to, CoreLease::renewed),
            Action::Revoke(from, to) => (from, to, CoreLease::revoked_at),
            Action::RestartReplica(replica) => {
                state.cells[replica].take_if(|_| self.0 == Some(Mutant::LostWithReplica));
                return Ok(state);
            }
        };
        let newest = members(from).filter_map(|replica| state.cells[replica].clone()).max();
        let (_, row) = newest.ok_or("a claimant finds no lease to wait for")?;
        if state.is_in_doubt && self.0 != Some(Mutant::InDoubtNotResolved) {
            self.write(&mut state, &row, to);
            return Ok(state);
        }
        let (beat, is_revoked) = state.reported;
        if row.beat < beat || (is_revoked && !row.broken) {
            return Err(format!("read {row:?} after {:?}", state.reported));
        }
        state.reported = (row.beat, row.broken);
        if let Some(next) = change(&row, row.beat) {
            self.write(&mut state, &next, to);
            if !state.is_in_doubt {
                state.reported = (next.beat, next.broken);
            }
        }
        Ok(state)
    }
}

impl Model for Heartbeats {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let cell = Some((0, CoreLease::registered("r1/core/1".parse().unwrap(), Nonce(1))));
        let cells = [cell.clone(), cell, None];
        State { cells, version: 0, is_in_doubt: false, reported: (Beat(1), false) }
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let sets = MAJORITIES.into_iter().flat_map(|from| (1..8).map(move |to| (from, to)));
        let writes =
            sets.flat_map(|(from, to)| [Action::Renew(from, to), Action::Revoke(from, to)]);
        let actions = writes.chain((0..3).map(Action::RestartReplica));
        for action in actions.filter(|_| state.version < VERSIONS_MAX) {
            found.push(Step { action, to: self.step(state.clone(), action) });
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        state.reported == (Beat(3), true)
    }
}

#[test]
fn no_renewal_or_revocation_in_memory_is_undone() {
    let mutants = [Mutant::LostWithReplica, Mutant::OneCopySuffices, Mutant::InDoubtNotResolved];
    crate::assert_only_mutants_fail(Heartbeats, &mutants);
}
