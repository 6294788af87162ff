//! The possible steps of a claimant.

use hearth_conversation::log::LogRow;
use hearth_conversation::shard::{
    Beat, Cas, CoreLease, FenceMode, Lease, Op, OpResult, Owner, Takeover, TakeoverError, Term,
    Uptime,
};
use wire::{Durability, Epoch, Position, RegionId, Slot};

use super::{
    Action, Actor, Mutant, SLOTS_MAX, Serving, State, Steps, World, bit, nonce, region, site,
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
        let at = self.bounds.claimants[actor];
        match machine.next() {
            Some(Op::ReadLease) => self.read_lease(state, actor, found),
            Some(Op::ReadCores { region }) => {
                let result = OpResult::Cores {
                    leases: self.cores(state, actor, region),
                    replied_at: Uptime::default(),
                };
                found.push(Step {
                    action: Action::ReadCoreLeases(actor),
                    to: self.advance(state.clone(), actor, result),
                });
            }
            Some(Op::WaitUntil { until }) => {
                let to = self.advance(state.clone(), actor, OpResult::Clock(until));
                let to = to.and_then(|to| self.revoke_cores(to, actor));
                found.push(Step { action: Action::WaitAndRevoke(actor), to });
            }
            Some(Op::Claim { observed, .. }) if observed.0 < self.bounds.epochs => {
                let mut to = state.clone();
                let claimed =
                    to.lease.claimed(observed, &self.nodes[actor], nonce(actor), FenceMode::Lease);
                let cas = if claimed.is_some() { Cas::Applied } else { Cas::Refused };
                to.lease = claimed.unwrap_or(to.lease);
                if self.mutant == Some(Mutant::UnsealedClaimSetsRegion)
                    && cas == Cas::Applied
                    && let Some(acting) = &mut to.lease.acting
                {
                    acting.region = region(at);
                }
                found.push(Step {
                    action: Action::Claim(actor),
                    to: self.advance(to, actor, OpResult::Cas(cas)),
                });
            }
            Some(Op::WriteFence { epoch }) => {
                let mut to = state.clone();
                to.sites[at].fence = to.sites[at].fence.max(epoch.0 as u8);
                found.push(Step {
                    action: Action::WriteFence(actor),
                    to: self.advance(to, actor, OpResult::Fenced),
                });
            }
            Some(Op::ReadMarks { cross_region }) => {
                let matters = cross_region && state.lease.released.is_none();
                for committed in if matters { state.marks_in_flight() } else { vec![None] } {
                    let marks = OpResult::Marks { checkpoint: None, committed };
                    found.push(Step {
                        action: Action::ReadCommitMark(actor),
                        to: self.advance(state.clone(), actor, marks),
                    });
                }
            }
            Some(Op::ReadTail { from, .. }) => {
                let Actor::Claimant { required, starts, .. } = &state.actors[actor] else { return };
                for rows in state.possible_reads(from, starts, *required) {
                    let to = self.advance(state.clone(), actor, OpResult::Tail(rows));
                    found.push(Step { action: Action::ReadTail(actor), to });
                }
            }
            Some(Op::Rewrite { rows }) => {
                let mut to = state.clone();
                to.sites[at].durable |= rows.iter().fold(0, |set, row| set | 1 << bit(row.at));
                found.push(Step {
                    action: Action::RewriteTail(actor),
                    to: self.advance(to, actor, OpResult::Rewritten),
                });
            }
            Some(Op::Vote { .. } | Op::SwapLease { .. }) => {
                unreachable!("no term of this model votes")
            }
            Some(Op::Seal { epoch, start, .. }) => {
                let to = self.seal(state, actor, epoch, start);
                found.push(Step { action: Action::Seal(actor), to });
            }
            _ => {}
        }
    }

    fn read_lease(&self, state: &State, actor: usize, found: &mut Steps) {
        let mut to = state.clone();
        let Actor::Claimant { listed, .. } = &mut to.actors[actor] else { return };
        if self.mutant == Some(Mutant::CoresListedBeforeLeaseRead) && listed.is_none() {
            let registered = state.cores.iter().enumerate().filter(|(_, core)| core.registered);
            *listed = Some(registered.fold(0, |listed, (actor, _)| listed | 1 << actor));
            to.cores[actor].registered = true;
            found.push(Step { action: Action::ListCores(actor), to: Ok(to) });
            return;
        }
        to.cores[actor].registered = true;
        let mut lease = state.lease.clone();
        if self.mutant == Some(Mutant::ReleasedEndIgnored) {
            lease.released = lease.released.map(|_| Slot(0));
        }
        found.push(Step {
            action: Action::ReadLease(actor),
            to: self.advance(to, actor, OpResult::Lease(lease)),
        });
    }

    fn cores(&self, state: &State, actor: usize, region: RegionId) -> Vec<CoreLease> {
        let listed = match &state.actors[actor] {
            Actor::Claimant { listed, .. } => *listed,
            _ => None,
        };
        let only_owner = self.mutant == Some(Mutant::OnlyCurrentLeaseRevoked);
        let cores = state.cores.iter().zip(&self.nodes).enumerate();
        let in_region = cores.filter(|(index, (core, node))| {
            core.registered
                && node.region == region
                && listed.is_none_or(|listed| listed & (1 << index) != 0)
                && !(only_owner && state.lease.owner.as_ref() != Some(*node))
        });
        in_region
            .map(|(index, (core, node))| CoreLease {
                node: node.clone(),
                incarnation: nonce(index),
                beat: Beat(1),
                broken: core.revoked,
            })
            .collect()
    }

    /// Ends the wait and revokes the observed leases. None was renewed, so all of them have
    /// expired.
    fn revoke_cores(&self, mut to: State, actor: usize) -> Result<State, String> {
        let Actor::Claimant { machine, .. } = &to.actors[actor] else { return Ok(to) };
        let Some(Op::RevokeCores { heartbeats, .. }) = machine.next() else {
            return Err("the claimant waited but has no leases to revoke".into());
        };
        for (incarnation, _) in heartbeats {
            let core = &mut to.cores[incarnation.0 as usize - 1];
            (core.expired, core.revoked) = (true, true);
        }
        self.advance(to, actor, OpResult::Cas(Cas::Applied))
    }

    fn seal(&self, state: &State, actor: usize, epoch: Epoch, end: Slot) -> Result<State, String> {
        let mut to = state.clone();
        let start = if self.mutant == Some(Mutant::SealAtCommitMark) {
            self.highest_mark(state, actor).max(end)
        } else {
            end
        };
        match to.lease.sealed_at(Durability::Region, epoch, nonce(actor), start) {
            Some(sealed) => {
                let before = std::mem::replace(&mut to.lease, sealed);
                self.advance(to, actor, OpResult::Cas(Cas::Applied))?
                    .begin_term(self, actor, &before, start)
            }
            None => self.advance(to, actor, OpResult::Cas(Cas::Refused)),
        }
    }

    /// Returns the highest committed mark, limited to the slots that are still valid.
    fn highest_mark(&self, state: &State, actor: usize) -> Slot {
        let forks = state
            .lease
            .remote_term(Durability::Region, region(self.bounds.claimants[actor]))
            .is_some();
        let highest = state.marks_in_flight().into_iter().flatten().max();
        highest.filter(|_| forks).map_or(Slot(0), |mark| state.lease.starts.bound(mark))
    }

    /// Passes a result to the state machine and immediately issues the writes that it requests.
    /// Issuing a write early only adds possible behaviors.
    pub(super) fn advance(
        &self,
        mut to: State,
        actor: usize,
        result: OpResult,
    ) -> Result<State, String> {
        let at = self.bounds.claimants[actor];
        let Actor::Claimant { machine, required, starts, .. } = &mut to.actors[actor] else {
            return Ok(to);
        };
        if let OpResult::Lease(lease) = &result {
            starts.clone_from(&lease.starts);
        }
        match machine.on(result) {
            Ok(()) => {}
            Err(TakeoverError::Superseded { .. }) => {
                to.actors[actor] = Actor::Gone;
                return Ok(to);
            }
            Err(error) => return Err(error.to_string()),
        }
        match machine.next() {
            Some(Op::WriteFence { epoch }) => to.sites[at].fences |= 1 << epoch.0,
            // This is the earliest point at which the tail read can be issued.
            Some(Op::ReadMarks { .. }) => *required = to.sites[at].durable,
            _ => {}
        }
        Ok(to)
    }
}

impl State {
    pub(super) fn marks_in_flight(&self) -> Vec<Option<Position>> {
        let slots = SLOTS_MAX + 1;
        let mark = |n: u64| Position { epoch: Epoch(n / slots + 1), slot: Slot(n % slots) };
        let marks = (0..32).filter(|n| self.marks & (1 << n) != 0).map(|n| Some(mark(n)));
        std::iter::once(None).chain(marks).collect()
    }

    pub(super) fn publish(&mut self, mark: Position) {
        self.marks |= 1 << ((mark.epoch.0 - 1) * (SLOTS_MAX + 1) + mark.slot.0);
    }

    /// Starts a term. `before` is the lease row before the seal.
    fn begin_term(
        mut self,
        world: &World,
        actor: usize,
        before: &Lease,
        start: Slot,
    ) -> Result<Self, String> {
        let Actor::Claimant { machine, .. } = &self.actors[actor] else { return Ok(self) };
        let term = machine.clone().finished().ok_or("the takeover sealed but did not finish")?;
        let term = Term { start, ..term };
        if term.forks != self.lease.forks && world.mutant != Some(Mutant::SealAtCommitMark) {
            return Err("the state machine and the lease row disagree about the forks".into());
        }
        self.check_term_start(world, before, &term)?;
        let at = site(world.nodes[actor].region);
        for LogRow { at: position, .. } in &term.tail {
            self.committed |= 1 << bit(*position);
            self.project(world, Some(at), *position);
        }
        self.publish(term.committed());
        self.actors[actor] = Actor::Owner(Box::new(Serving {
            owner: Owner::new(&term),
            start,
            starts: term.starts,
            forks: term.forks,
            salvage: None,
            required: 0,
            stranded: Vec::new(),
        }));
        self.start_salvage(actor);
        Ok(self)
    }

    /// Writes the dedupe row for the message at `position`. If `at` is given, the write becomes
    /// durable in that region.
    pub(super) fn project(&mut self, world: &World, at: Option<usize>, position: Position) {
        let message = usize::from(self.content[bit(position)]) - 1;
        self.dedupe[message] |= 1 << bit(position);
        if let Some(at) = at {
            let durable = &mut self.sites[at].dedupe[message];
            let older =
                durable.checked_sub(1).map(|bit| world.rank(super::position(usize::from(bit))));
            if older.is_none_or(|older| older < world.rank(position)) {
                *durable = bit(position) as u8 + 1;
            }
        }
    }
}
