//! A model of backups and restores (B1-B4), with one conversation and two shards.
//!
//! It runs the production rules for claims, client-visible epochs, the choice of an era, and a
//! client's check of its position. Any backup can be restored at any time, also repeatedly, and a
//! backup may precede the conversation or the second shard's first claim. Takeovers and moves are
//! atomic here, because the other models check their steps.

use hearth_conversation::moving::Location;
use hearth_conversation::restore::{UNRECORDED_TERMS_MAX, epoch_to_move_max, next_era};
use hearth_conversation::shard::{FenceMode, Lease, Nonce};
use wire::{Durability, Epoch, Era, RegionId, Restore, ShardId, ZoneId};

use crate::search::{Model, Step, search};

const STEPS_MAX: u64 = 8;
const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// Claims continue from the restored lease, as after copying a data directory back.
    EpochsNotRaised,
    /// The era is derived from the backups alone.
    EarlierRestoresIgnored,
    /// A shard that was never claimed starts at epoch 1.
    NewShardNotRaised,
    /// A move adds whole epochs, including the floor of the era.
    MoveAddsFloor,
    /// A conversation may move at any epoch.
    MovesUnbounded,
    /// A client is reset only if it is beyond the head.
    OnlyHeadCompared,
    /// A client is assumed to have every change of the eras before its own.
    OtherBackupsIgnored,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Send,
    Move,
    /// As many takeovers of both shards as an era allows for.
    Churn,
    Backup,
    Restore(usize),
}

/// A message's epoch and its time, which also identifies it.
type Message = (Epoch, u64);

/// The contents of a backup.
#[derive(Clone, Default, Hash)]
struct Data {
    leases: [Epoch; 2],
    shard: usize,
    base: Epoch,
    history: Vec<Message>,
}

#[derive(Clone, Default, Hash)]
struct State {
    now: u64,
    data: Data,
    restore: Restore,
    is_claimed: [bool; 2],
    has_churned: bool,
    /// The time and content of each backup, and whether it has been restored.
    backups: Vec<(u64, Data, bool)>,
    /// The history of each abandoned era. A client may have any prefix of it.
    abandoned: Vec<(Era, Vec<Message>)>,
}

struct Restoring(Option<Mutant>);

impl Restoring {
    fn is(&self, mutant: Mutant) -> bool {
        self.0 == Some(mutant)
    }

    fn claim(&self, state: &mut State, shard: usize) -> Epoch {
        if !std::mem::replace(&mut state.is_claimed[shard], true) {
            let row = Lease { epoch: state.data.leases[shard], ..Lease::default() };
            let is_skipped = self.is(Mutant::EpochsNotRaised)
                || (self.is(Mutant::NewShardNotRaised) && row.epoch == Epoch(0));
            let observed = row.clone().in_era(if is_skipped { Era(0) } else { state.restore.era });
            let node = "r1/core/1".parse().unwrap();
            let claim = |row: &Lease| row.claimed(observed.epoch, &node, Nonce(1), FenceMode::Read);
            let claimed = claim(&row).unwrap();
            assert_eq!(claim(&claimed), None, "two claimants have the same epoch");
            state.data.leases[shard] = claimed.epoch;
        }
        state.data.leases[shard]
    }

    fn visible_epoch(&self, state: &mut State) -> Epoch {
        let (shard, epoch_base) = (state.data.shard, state.data.base);
        let epoch = self.claim(state, shard);
        if self.is(Mutant::MoveAddsFloor) {
            return Epoch(epoch_base.0 + epoch.0);
        }
        Location { epoch_base, ..Location::initial(SHARD) }.visible_epoch(epoch)
    }

    fn restore(&self, state: &mut State, index: usize) {
        let highest = state.backups.iter().flat_map(|(_, data, _)| data.leases).max().unwrap();
        let last = if self.is(Mutant::EarlierRestoresIgnored) { Era(0) } else { state.restore.era };
        let others = state.backups.iter().enumerate().filter(|(n, it)| *n != index && it.2);
        let shared_until_ms = others.map(|(_, it)| it.0).min();
        state.abandoned.push((state.restore.era, state.data.history.clone()));
        state.restore = Restore {
            era: next_era(highest, last).unwrap(),
            shared_until_ms: shared_until_ms.filter(|_| !self.is(Mutant::OtherBackupsIgnored)),
        };
        state.backups[index].2 = true;
        state.data = state.backups[index].1.clone();
        (state.is_claimed, state.has_churned) = ([false; 2], false);
    }

    fn apply(&self, mut state: State, action: Action) -> Result<State, String> {
        state.now += 1;
        match action {
            Action::Send => {
                let epoch = self.visible_epoch(&mut state);
                let mut issued = state.abandoned.iter().flat_map(|(_, history)| history);
                if issued.any(|(old, _)| *old >= epoch) {
                    return Err(format!("{epoch:?} is not above the epochs before the restore"));
                }
                if epoch <= state.data.base || Era::of(epoch) != state.restore.era {
                    return Err(format!("{epoch:?} has not risen, or has left its era"));
                }
                state.data.history.push((epoch, state.now));
            }
            Action::Move => {
                let epoch = self.visible_epoch(&mut state);
                if epoch <= epoch_to_move_max(state.restore.era) || self.is(Mutant::MovesUnbounded)
                {
                    (state.data.base, state.data.shard) = (epoch, 1 - state.data.shard);
                }
            }
            Action::Churn => {
                let epochs = [0, 1].map(|shard| self.claim(&mut state, shard));
                state.data.leases = epochs.map(|epoch| Epoch(epoch.0 + UNRECORDED_TERMS_MAX));
                state.has_churned = true;
            }
            Action::Backup => state.backups.push((state.now, state.data.clone(), false)),
            Action::Restore(index) => self.restore(&mut state, index),
        }
        self.check_clients(&state).map(|()| state)
    }

    /// A client that keeps its position must have the current history up to there.
    fn check_clients(&self, state: &State) -> Result<(), String> {
        let current = &state.data.history;
        for (era, old) in &state.abandoned {
            for (n, (epoch, ts_ms)) in current.iter().enumerate().take(old.len()) {
                let is_kept = self.is(Mutant::OnlyHeadCompared)
                    || state.restore.is_shared(*era, *epoch, *ts_ms);
                if is_kept && old[..=n] != current[..=n] {
                    return Err(format!("a client of {era:?} diverges at seq {}", n + 1));
                }
            }
        }
        Ok(())
    }
}

impl Model for Restoring {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State::default()
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        if state.now == STEPS_MAX {
            return;
        }
        let mut actions = vec![Action::Send, Action::Move];
        actions.extend((!state.has_churned).then_some(Action::Churn));
        actions.extend((state.backups.len() < 2).then_some(Action::Backup));
        actions.extend((0..state.backups.len()).map(Action::Restore));
        let step = |action| Step { action, to: self.apply(state.clone(), action) };
        found.extend(actions.into_iter().map(step));
    }

    fn is_goal(&self, state: &State) -> bool {
        state.abandoned.len() >= 2 && state.data.base > Epoch(0) && !state.data.history.is_empty()
    }
}

#[test]
fn no_order_of_backups_moves_and_restores_reuses_an_epoch_or_misleads_a_client() {
    let outcome = search(&Restoring(None), 1_000_000);
    println!("{} states", outcome.states);
    assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
}

#[test]
fn each_mutant_of_restoring_is_caught() {
    for mutant in [
        Mutant::EpochsNotRaised,
        Mutant::EarlierRestoresIgnored,
        Mutant::NewShardNotRaised,
        Mutant::MoveAddsFloor,
        Mutant::MovesUnbounded,
        Mutant::OnlyHeadCompared,
        Mutant::OtherBackupsIgnored,
    ] {
        let violation = search(&Restoring(Some(mutant)), 1_000_000).violation;
        println!("{mutant:?}: {violation:?}");
        assert!(violation.is_some(), "{mutant:?} was not caught");
    }
}
