//! The possible steps of a claimant.

use hearth_conversation::shard::{Cas, Op, OpResult, Takeover, TakeoverError};
use wire::{Epoch, Slot};

use super::{
    Action, Actor, Mutant, PendingWrite, QUORUM, READS, State, Steps, World, bit, frame, log_rows,
    nonce, subsets,
};
use crate::search::Step;

impl World {
    pub(super) fn claimant_steps(
        &self,
        state: &State,
        actor: usize,
        machine: &Takeover,
        found: &mut Steps,
    ) {
        let Some(op) = machine.next() else { return };
        match op {
            Op::ReadLease => {
                let mut lease = state.lease.clone();
                let mut to = state.clone();
                if self.mutant == Some(Mutant::StartsReadBeforeClaim)
                    && let Actor::Claimant { early_starts, .. } = &mut to.actors[actor]
                {
                    lease.starts = early_starts.get_or_insert(lease.starts).clone();
                }
                if self.mutant == Some(Mutant::PreviousFenceModeIgnored)
                    && let Some(acting) = &mut lease.acting
                {
                    acting.fence_mode = self.fence_mode(actor);
                }
                let to = self.advance(to, actor, OpResult::Lease(lease));
                found.push(Step { action: Action::ReadLease(actor), to });
            }
            Op::ReadCores { .. } => self.read_cores(state, actor, found),
            Op::WaitUntil { until } => {
                if self.mutant == Some(Mutant::TailReadBeforeLeaseExpiry)
                    && let Actor::Claimant { early_tail: None, .. } = &state.actors[actor]
                {
                    self.read_tail(state, actor, Slot(0), found);
                    return;
                }
                self.wait(state, actor, until, found);
            }
            Op::RevokeCores { heartbeats, .. } => {
                self.revoke_cores(state, actor, &heartbeats, found)
            }
            Op::Claim { observed, .. } => {
                if observed.0 >= self.bounds.epochs {
                    return;
                }
                let mut to = state.clone();
                let cas = match to.lease.claimed(
                    observed,
                    &self.nodes[actor],
                    nonce(actor),
                    self.fence_mode(actor),
                ) {
                    Some(claimed) => {
                        to.lease = claimed;
                        Cas::Applied
                    }
                    None => Cas::Refused,
                };
                found.push(Step {
                    action: Action::Claim(actor),
                    to: self.advance(to, actor, OpResult::Cas(cas)),
                });
                let to = state.with_pending(actor, PendingWrite::Claim { observed });
                found.push(Step {
                    action: Action::ClaimUnknown(actor),
                    to: self.advance(to, actor, OpResult::Unknown),
                });
            }
            Op::WriteFence { epoch } => self.write_fence(state, actor, epoch, found),
            Op::ReadMarks { .. } => self.read_marks(state, actor, found),
            Op::ReadTail { from, .. } => self.read_tail(state, actor, from, found),
            Op::Rewrite { rows } => {
                if self.mutant == Some(Mutant::NoRewrite) {
                    let to = self.advance(state.clone(), actor, OpResult::Rewritten);
                    found.push(Step { action: Action::RewriteTail(actor), to });
                    return;
                }
                let mut states = vec![state.clone()];
                for row in &rows {
                    assert_eq!(row.frame, frame(row.at), "a row is rewritten unchanged");
                    states = states.iter().flat_map(|world| world.with_durable(row.at)).collect();
                }
                for to in states {
                    let to = self.advance(to, actor, OpResult::Rewritten);
                    found.push(Step { action: Action::RewriteTail(actor), to });
                }
            }
            Op::Vote { .. } | Op::SwapLease { .. } => unreachable!("no term of this model votes"),
            Op::Seal { epoch, start, .. } => {
                let mut to = state.clone();
                let cas = self.seal(&mut to, actor, epoch, start);
                let to =
                    to.check_starts().and_then(|to| self.advance(to, actor, OpResult::Cas(cas)));
                found.push(Step { action: Action::Seal(actor), to });
                let to = state.with_pending(actor, PendingWrite::Seal { epoch, start });
                found.push(Step {
                    action: Action::SealUnknown(actor),
                    to: self.advance(to, actor, OpResult::Unknown),
                });
            }
        }
    }

    fn write_fence(&self, state: &State, actor: usize, epoch: Epoch, found: &mut Steps) {
        if self.mutant == Some(Mutant::TailReadBeforeFence)
            && let Actor::Claimant { early_tail: None, .. } = &state.actors[actor]
        {
            self.read_tail(state, actor, Slot(0), found);
            return;
        }
        if !self.uses_fence() {
            let to = self.advance(state.clone(), actor, OpResult::Fenced);
            found.push(Step { action: Action::WriteFence(actor), to });
            return;
        }
        let level = epoch.0 as u8;
        for (one, two) in [(0, 1), (0, 2), (1, 2)] {
            let mut to = state.clone();
            to.fences |= 1 << level;
            for replica in [one, two] {
                let fence = &mut to.replicas[replica].fence;
                *fence = if self.mutant == Some(Mutant::FenceNotMax) {
                    level
                } else {
                    level.max(*fence)
                };
            }
            found.push(Step {
                action: Action::WriteFence(actor),
                to: self.advance(to, actor, OpResult::Fenced),
            });
        }
    }

    /// Reads the progress marks, yielding either their current values or the values from an earlier
    /// read.
    fn read_marks(&self, state: &State, actor: usize, found: &mut Steps) {
        let mut to = state.clone();
        let Actor::Claimant { checkpoint_ahead, .. } = &mut to.actors[actor] else { return };
        for mark in [checkpoint_ahead.take(), state.checkpoint] {
            let marks = OpResult::Marks { checkpoint: mark, committed: mark };
            let to = self.advance(to.clone(), actor, marks);
            found.push(Step { action: Action::ReadCheckpointAndCommitMark(actor), to });
        }
    }

    /// Reads the tail from one replica. The quorum read completes with the second replica.
    fn read_tail(&self, state: &State, actor: usize, from: Slot, found: &mut Steps) {
        if let Actor::Claimant { machine, early_tail: Some(early), .. } = &state.actors[actor]
            && matches!(machine.next(), Some(Op::ReadTail { .. }))
        {
            let to = self.advance(state.clone(), actor, OpResult::Tail(log_rows(*early, from)));
            found.push(Step { action: Action::ReadTailFromReplica(actor), to });
            return;
        }
        let read_bit = 1u64 << (actor * READS);
        let queried =
            state.replicas.iter().filter(|replica| replica.queried & read_bit != 0).count();
        for (index, replica) in
            state.replicas.iter().enumerate().filter(|(_, replica)| replica.queried & read_bit == 0)
        {
            for arrived in subsets(state.rows & !replica.rows) {
                let mut to = state.clone();
                to.replicas[index].rows |= arrived;
                to.replicas[index].queried |= read_bit;
                let Actor::Claimant { tail, early_tail, machine, .. } = &mut to.actors[actor]
                else {
                    continue;
                };
                *tail |= to.replicas[index].rows;
                let to = if queried + 1 < QUORUM {
                    Ok(to)
                } else {
                    let rows = std::mem::take(tail);
                    if matches!(machine.next(), Some(Op::WriteFence { .. } | Op::WaitUntil { .. }))
                    {
                        *early_tail = Some(rows);
                    }
                    for replica in &mut to.replicas {
                        replica.queried &= !read_bit;
                    }
                    let early = early_tail.is_some();
                    if early {
                        Ok(to)
                    } else {
                        self.advance(to, actor, OpResult::Tail(log_rows(rows, from)))
                    }
                };
                found.push(Step { action: Action::ReadTailFromReplica(actor), to });
            }
        }
    }

    /// Passes a result to the state machine and immediately issues the writes that it requests.
    /// Issuing a write early only adds possible behaviors.
    pub(super) fn advance(
        &self,
        mut to: State,
        actor: usize,
        result: OpResult,
    ) -> Result<State, String> {
        let Actor::Claimant { machine, early_tail, checkpoint_ahead, .. } = &mut to.actors[actor]
        else {
            return Ok(to);
        };
        match machine.on(result) {
            Ok(()) => {}
            Err(TakeoverError::Superseded { .. } | TakeoverError::Untimed { .. }) => {
                to.actors[actor] = Actor::Gone;
                return Ok(to);
            }
            Err(error) => return Err(error.to_string()),
        }
        for op in machine.concurrent_ops() {
            match op {
                Op::WriteFence { .. } if self.mutant == Some(Mutant::TailReadBeforeFence) => {}
                Op::WriteFence { epoch } => to.fences |= u8::from(self.uses_fence()) << epoch.0,
                Op::ReadMarks { .. } => *checkpoint_ahead = to.checkpoint,
                other => return Err(format!("the model cannot perform {other:?} early")),
            }
        }
        match machine.next() {
            Some(Op::WriteFence { epoch })
                if early_tail.is_some() || self.mutant != Some(Mutant::TailReadBeforeFence) =>
            {
                to.fences |= u8::from(self.uses_fence()) << epoch.0;
            }
            Some(Op::Rewrite { rows }) if self.mutant != Some(Mutant::NoRewrite) => {
                to.rows |= rows.iter().fold(0, |rows, row| rows | 1 << bit(row.at));
            }
            Some(Op::ReadMarks { .. }) if self.bounds.reduced && !self.bounds.checkpoints => {
                machine
                    .on(OpResult::Marks { checkpoint: None, committed: None })
                    .map_err(|error| error.to_string())?;
            }
            None => {
                let term = machine
                    .clone()
                    .finished()
                    .ok_or("the takeover ended without losing or finishing")?;
                to.begin_term(actor, &term, self.bounds)?;
            }
            _ => {}
        }
        Ok(to)
    }
}
