//! The possible steps of a claimant.

use std::rc::Rc;

use bytes::Bytes;
use hearth_conversation::log::LogRow;
use hearth_conversation::shard::{
    Cas, Claimant, FastTakeover, FenceMode, Nonce, Op, OpResult, Takeover, TakeoverError, Term,
    Votes,
};
use wire::stream::{Promise, Vote, VoteRequest};
use wire::{Durability, NodeId, Position, RegionId, Slot};

use super::term::Item;
use super::{
    Actor, Kind, Mutant, Rows, SLOTS_MAX, Serving, State, Stored, Successors, World, ZONE, bit,
    positions,
};

fn node() -> NodeId {
    "r1/core/1".parse().unwrap()
}

fn serving(term: Term) -> Serving {
    Serving { end: term.start, term: Rc::new(term), opening: 0, unrecorded: None, checkpoint: None }
}

fn page(rows: Rows, from: Slot) -> Vec<(Position, Bytes)> {
    let mut page: Vec<_> = positions(rows).filter(|at| at.slot >= from).collect();
    page.sort_by_key(|at| (at.slot, at.epoch));
    page.into_iter().map(|at| (at, Bytes::new())).collect()
}

impl State {
    fn untrimmed(&self, rows: Rows) -> Rows {
        positions(rows).filter(|at| at.slot >= self.trimmed).map(bit).sum()
    }

    /// Returns every set of rows that a read may find in addition to the `certain` ones.
    fn optional_rows(&self, certain: Rows) -> impl Iterator<Item = Rows> + use<> {
        let all = self.issued_rows & !certain;
        std::iter::successors(Some(all), move |subset| Some(subset.checked_sub(1)? & all))
    }

    fn with_actor(&self, index: usize, actor: Actor) -> Self {
        let mut to = self.clone();
        to.actors[index] = actor;
        to.sites.iter_mut().for_each(|site| site.promised[index] = None);
        to
    }
}

impl World {
    fn claimant(&self, actor: usize) -> Claimant {
        let reading =
            Claimant::untimed(Nonce(actor as u128 + 1), RegionId(1), Durability::MultiRegion);
        match self.actors[actor] {
            Kind::Read => reading,
            Kind::Fast | Kind::Full => {
                Claimant { fence_mode: FenceMode::Votes(self.voters()), ..reading }
            }
        }
    }

    pub(super) fn begin_claim(&self, state: &State, actor: usize) -> Successors {
        let claimant = self.claimant(actor);
        let next = if self.actors[actor] == Kind::Fast {
            let marks = state.sites[ZONE].stored.checkpoint;
            FastTakeover::new(&state.lease, &claimant).map(|it| Actor::Fast(Rc::new(it), marks))
        } else {
            Some(Actor::Full(Rc::new(Takeover::from_lease(&state.lease, claimant).unwrap())))
        };
        next.map(|next| ("read the lease", Ok(state.with_actor(actor, next)))).into_iter().collect()
    }

    pub(super) fn fast_steps(
        &self,
        state: &State,
        actor: usize,
        machine: &FastTakeover,
        marks: Option<Position>,
    ) -> Successors {
        self.prepare(state, actor, &machine.prepare(), |votes| {
            let Some(opening) = machine.resolve(&node(), &votes, [marks; 2]) else {
                let full = Takeover::from_lease(machine.observed(), self.claimant(actor)).unwrap();
                let next = if self.retries { Actor::Full(Rc::new(full)) } else { Actor::Gone };
                return Ok(state.with_actor(actor, next));
            };
            let at = opening.term.committed();
            let mut to = state.with_actor(
                actor,
                Actor::Serving(Serving {
                    opening: opening.requests.iter().map(|it| Item::of(it).bit()).sum(),
                    unrecorded: Some(Rc::new((machine.observed().clone(), opening.recorded))),
                    ..serving(opening.term)
                }),
            );
            to.issued_openings |= bit(at);
            Ok(to)
        })
    }

    /// Prepares one more region or, with a majority, passes every possible result to `resolve`.
    fn prepare(
        &self,
        state: &State,
        actor: usize,
        request: &VoteRequest,
        resolve: impl Fn(Votes) -> Result<State, String>,
    ) -> Successors {
        let VoteRequest::Prepare { epoch, bids, from } = *request else { unreachable!() };
        let is_fenced = |site: usize| {
            !self.has(Mutant::TailReadBeforeFence) || state.sites[site].stored.fence >= epoch
        };
        let (done, open): (Vec<_>, Vec<_>) = (1..state.sites.len())
            .partition(|&it| state.sites[it].promised[actor].is_some() && is_fenced(it));
        if done.len() >= self.voters().majority() {
            let promised =
                done.iter().map(|&it| **state.sites[it].promised[actor].as_ref().unwrap());
            let results = self.possible_votes(state, &promised.collect::<Vec<_>>(), from);
            return results.into_iter().map(|votes| ("resolve", resolve(votes))).collect();
        }
        let prepare_in = |site: usize| {
            let mut to = state.clone();
            let site = &mut to.sites[site];
            let stored = &mut site.stored;
            let reads_early =
                self.has(Mutant::TailReadBeforeFence) && site.promised[actor].is_none();
            if !reads_early && !self.has(Mutant::HandoverWithoutFence) {
                stored.fence =
                    if self.has(Mutant::FenceNotMax) { epoch } else { epoch.max(stored.fence) };
            }
            for (register, bid) in stored.bids.iter_mut().zip(bids.into_iter().flatten()) {
                *register = Some(bid).max(register.filter(|_| !self.has(Mutant::BidsIgnored)));
            }
            // A full takeover ignores these values, so they would only multiply the states.
            let relevant =
                Stored { rows: stored.rows, opening: stored.opening, ..Stored::default() };
            site.promised[actor].get_or_insert(Rc::new(if bids.is_some() {
                *stored
            } else {
                relevant
            }));
            ("prepare a region", Ok(to))
        };
        open.into_iter().map(prepare_in).collect()
    }

    /// Returns the promises, with every combination of unfinished writes added to the first.
    fn possible_votes(&self, state: &State, promised: &[Stored], from: Option<Slot>) -> Vec<Votes> {
        let vote = |Stored { fence, rows, opening, checkpoint, bids }, extra: Rows| {
            let rows = page(
                state.untrimmed(rows) | extra,
                from.unwrap_or(checkpoint.unwrap_or_default().slot),
            );
            let opening = opening.filter(|_| !self.has(Mutant::OpeningIgnored));
            Vote {
                fence,
                promise: Promise { bids, opening, checkpoint, rows, until: Slot(SLOTS_MAX) },
            }
        };
        let first = promised[0];
        let mut firsts = vec![first];
        if from.is_some() {
            let newer = positions(state.issued_openings).map(Some).filter(|it| *it > first.opening);
            firsts.extend(newer.map(|opening| Stored { opening, ..first }));
        } else if state.sites[ZONE].stored.checkpoint > first.checkpoint {
            firsts.push(Stored { checkpoint: state.sites[ZONE].stored.checkpoint, ..first });
        }
        let certain = state.untrimmed(promised.iter().fold(0, |rows, it| rows | it.rows));
        let mut results = Vec::new();
        for (first, extra) in
            firsts.iter().flat_map(|it| state.optional_rows(certain).map(move |rows| (it, rows)))
        {
            let others = promised[1..].iter().map(|it| vote(*it, 0));
            results.push(
                (1..).map(RegionId).zip([vote(*first, extra)].into_iter().chain(others)).collect(),
            );
        }
        results
    }

    pub(super) fn full_steps(&self, state: &State, actor: usize, machine: &Takeover) -> Successors {
        let advance = |to: &State, result| self.advance(to, actor, machine, result);
        let (mut to, zone) = (state.clone(), state.sites[ZONE].stored);
        let (name, written) = match machine.next().unwrap() {
            Op::ReadLease => {
                return vec![(
                    "read the lease",
                    advance(state, OpResult::Lease((*state.lease).clone())),
                )];
            }
            Op::WriteFence { epoch } => {
                to.sites[ZONE].stored.fence = epoch.max(zone.fence);
                return vec![("write the fence", advance(&to, OpResult::Fenced))];
            }
            Op::ReadMarks { .. } => {
                let marks =
                    OpResult::Marks { checkpoint: zone.checkpoint, committed: zone.checkpoint };
                return vec![("read the marks", advance(state, marks))];
            }
            Op::ReadTail { from, .. } => {
                let certain = state.untrimmed(zone.rows);
                let read = |extra: Rows| {
                    let rows = page(certain | extra, from).into_iter();
                    advance(
                        state,
                        OpResult::Tail(rows.map(|(at, frame)| LogRow { at, frame }).collect()),
                    )
                };
                return state
                    .optional_rows(certain)
                    .map(|extra| ("read the tail", read(extra)))
                    .collect();
            }
            Op::Vote { voters, .. } if self.has(Mutant::PreviousVotersIgnored) => {
                let promise = Promise { until: Slot(SLOTS_MAX), ..Promise::default() };
                let empty = |region| (region, Vote { promise: promise.clone(), ..Vote::default() });
                return vec![(
                    "skip the regions",
                    advance(state, OpResult::Votes(voters.regions().map(empty).collect())),
                )];
            }
            Op::Vote { request, .. } => {
                return self.prepare(state, actor, &request, |votes| {
                    advance(state, OpResult::Votes(votes))
                });
            }
            Op::Rewrite { rows } => {
                to.sites[ZONE].stored.rows |= rows.iter().map(|row| bit(row.at)).sum::<Rows>();
                return vec![("rewrite", advance(&to, OpResult::Rewritten))];
            }
            Op::Claim { observed, nonce, fence_mode } => {
                ("claim", state.lease.claimed(observed, &node(), nonce, fence_mode))
            }
            Op::Seal { epoch, nonce, start } => {
                ("seal", state.lease.sealed_at(Durability::MultiRegion, epoch, nonce, start))
            }
            Op::SwapLease { observed, next } => {
                ("seal", state.lease.is_unchanged_since(&observed).then_some(*next))
            }
            Op::ReadCores { .. } | Op::WaitUntil { .. } | Op::RevokeCores { .. } => {
                unreachable!("no term has a timed lease")
            }
        };
        let cas = OpResult::Cas(if written.is_some() { Cas::Applied } else { Cas::Refused });
        to.lease = written.map_or(to.lease, Rc::new);
        let results = [cas].into_iter().chain(self.retries.then_some(OpResult::Unknown));
        results.map(|result| (name, advance(&to, result))).collect()
    }

    fn advance(
        &self,
        state: &State,
        actor: usize,
        machine: &Takeover,
        result: OpResult,
    ) -> Result<State, String> {
        let mut machine = machine.clone();
        let next = match machine.on(result) {
            Err(TakeoverError::Superseded { .. }) => Actor::Gone,
            // A successor may have trimmed the log.
            Err(TakeoverError::LogTruncated { .. })
                if state.lease.nonce != self.claimant(actor).nonce =>
            {
                Actor::Gone
            }
            Err(error) => return Err(error.to_string()),
            Ok(()) if machine.next().is_some() => Actor::Full(Rc::new(machine)),
            Ok(()) => Actor::Serving(serving(machine.finished().ok_or("the takeover is stuck")?)),
        };
        Ok(state.with_actor(actor, next))
    }
}
