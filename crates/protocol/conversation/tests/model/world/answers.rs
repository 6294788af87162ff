//! Answers: rejections and other responses that an owner derives from its state without a commit.
//!
//! **Invariant.** An answer is never sent if a successor had already acknowledged a row when it was
//! decided. The client may have seen that row, and the answer may contradict it.

use super::{Action, Actor, Mutant, State, Steps, World};
use crate::search::Step;

/// The answers of one owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Answers {
    decided: u64,
    /// The number of answers that were decided before any successor acknowledged a row.
    current: u64,
}

impl World {
    pub(super) fn initial_answers(&self) -> Vec<Answers> {
        let actors = if self.bounds.answers == 0 { 0 } else { self.bounds.claimants };
        vec![Answers::default(); actors]
    }

    pub(super) fn answer_steps(&self, state: &State, actor: usize, found: &mut Steps) {
        if state.answers.get(actor).is_none_or(|answers| answers.decided == self.bounds.answers) {
            return;
        }
        let mut to = state.clone();
        let Actor::Owner { owner, .. } = &mut to.actors[actor] else { return };
        // The owner of the last epoch has no successor, so its answers cannot be stale. With timed
        // leases they are still needed for the goal, because expired owners are removed.
        let is_last = owner.epoch().0 == self.bounds.epochs;
        if is_last && self.bounds.reduced && self.bounds.timed.is_none() {
            return;
        }
        let is_stale = state.committed.iter().flatten().any(|epoch| *epoch > owner.epoch());
        let answers = &mut to.answers[actor];
        answers.decided += 1;
        answers.current += u64::from(!is_stale);
        owner.on_answers(answers.decided);
        found.push(Step { action: Action::DecideAnswer(actor), to: Ok(to) });
    }

    /// Turns a step from `from` into a violation if it sends a stale answer.
    pub(super) fn check_answers(&self, from: &State, step: &mut Step<State, Action>) {
        let Ok(to) = &step.to else { return };
        let stale = to.answers.iter().enumerate().find_map(|(actor, answers)| {
            let Actor::Owner { owner, reads, .. } = &to.actors[actor] else { return None };
            let has_read = matches!(
                &from.actors[actor],
                Actor::Owner { reads: before, .. } if before.len() > reads.len()
            );
            let sends_all = self.mutant == Some(Mutant::AnswerWithoutCheck)
                || (self.mutant == Some(Mutant::AnswerJoinsEarlierRead) && has_read);
            let sent = if sends_all { answers.decided } else { owner.confirmed_answers() };
            (sent > answers.current).then(|| owner.epoch())
        });
        if let Some(epoch) = stale {
            step.to = Err(format!("epoch {} answered from stale state", epoch.0));
        }
    }
}

impl State {
    pub(super) fn has_confirmed_answer(&self) -> bool {
        self.actors.iter().any(
            |actor| matches!(actor, Actor::Owner { owner, .. } if owner.confirmed_answers() > 0),
        )
    }
}
