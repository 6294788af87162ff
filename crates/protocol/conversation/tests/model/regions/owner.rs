//! The possible steps of an owner: serving, releasing the shard and salvaging.

use std::time::Duration;

use hearth_conversation::log::LogRow;
use hearth_conversation::shard::owner::Appended;
use hearth_conversation::shard::renewal::LeaseGrant;
use hearth_conversation::shard::salvage::{SalvageOp, SalvageResult};
use hearth_conversation::shard::{Cas, Salvage, Uptime};
use wire::{Epoch, Position, Slot};

use super::{Action, Actor, Mutant, Serving, State, Steps, World, bit, frame, nonce, site};
use crate::search::Step;

impl World {
    pub(super) fn owner_steps(
        &self,
        state: &State,
        actor: usize,
        serving: &Serving,
        found: &mut Steps,
    ) {
        for message in 1..=self.bounds.messages as u8 {
            // Stranded messages are salvaged before new sends are handled, as in the shard's single
            // task.
            if !state.acked[usize::from(message) - 1] && serving.stranded.is_empty() {
                self.send(state, actor, message, found);
            }
        }
        self.durable(state, actor, serving, found);
        self.acknowledge(state, actor, serving, found);
        self.salvage(state, actor, serving, found);
        if self.bounds.releases {
            let mut to = state.clone();
            let end = to.serving(actor).and_then(|serving| serving.owner.release());
            if let Some(end) = end.filter(|_| state.lease.released.is_none()) {
                to.actors[actor] = Actor::Gone;
                to.lease = to
                    .lease
                    .released_at(serving.owner.epoch(), nonce(actor), end)
                    .unwrap_or(to.lease);
                found.push(Step { action: Action::Release(actor), to: Ok(to) });
            }
        }
    }

    /// A client sends a message or retries it.
    fn send(&self, state: &State, actor: usize, message: u8, found: &mut Steps) {
        match self.dedupe_source(state, actor, message) {
            // The client gets its response when the earlier send is acknowledged.
            DedupeSource::InFlight => {}
            DedupeSource::Tail => self.already_sent(state, actor, message, found),
            DedupeSource::Store => {
                for at in self.dedupe_lookups(state, self.bounds.claimants[actor], message) {
                    if self.is_valid_entry(state, actor, at) {
                        self.already_sent(state, actor, message, found);
                    } else if let Some(to) = state.appended(self, actor, message) {
                        found.push(Step { action: Action::Append(actor, message), to: Ok(to) });
                    }
                }
            }
        }
    }

    /// Returns whether a dedupe row is valid according to the epoch starts (R4).
    fn is_valid_entry(&self, state: &State, actor: usize, entry: Option<Position>) -> bool {
        let Actor::Owner(serving) = &state.actors[actor] else { return false };
        let trusted = self.mutant == Some(Mutant::DedupeRowsNotValidated);
        entry.is_some_and(|at| trusted || serving.starts.owns(at))
    }

    fn already_sent(&self, state: &State, actor: usize, message: u8, found: &mut Steps) {
        let Actor::Owner(serving) = &state.actors[actor] else { return };
        // No response is sent until all earlier decisions are acknowledged.
        if serving.owner.in_flight() == 0 {
            let mut to = state.clone();
            to.acked[usize::from(message) - 1] = true;
            found.push(Step {
                action: Action::AcknowledgeDuplicate(actor, message),
                to: to.check_no_loss(),
            });
        }
    }

    fn dedupe_source(&self, state: &State, actor: usize, message: u8) -> DedupeSource {
        let Actor::Owner(serving) = &state.actors[actor] else { return DedupeSource::Store };
        let has_message = |at: Position| state.content[bit(at)] == message;
        let epoch = serving.owner.epoch();
        if (serving.start.0..serving.owner.next_slot().0)
            .any(|slot| has_message(Position { epoch, slot: Slot(slot) }))
        {
            return DedupeSource::InFlight;
        }
        let owned = |slot: u64| {
            serving.starts.owner_of(Slot(slot)).map(|epoch| Position { epoch, slot: Slot(slot) })
        };
        let in_tail = (0..serving.start.0).filter_map(owned).any(has_message);
        if in_tail && !self.bounds.forgetful { DedupeSource::Tail } else { DedupeSource::Store }
    }

    fn durable(&self, state: &State, actor: usize, serving: &Serving, found: &mut Steps) {
        let (epoch, site) = (serving.owner.epoch(), self.bounds.claimants[actor]);
        let next = serving.owner.next_slot().0;
        let first = (next - serving.owner.in_flight() as u64..next)
            .map(|slot| Position { epoch, slot: Slot(slot) })
            .find(|&at| {
                serving
                    .owner
                    .clone()
                    .on_append(at.slot, Appended::Unknown)
                    .is_ok_and(|retry| retry.is_some())
            });
        let Some(at) = first else { return };
        let mut to = state.clone();
        to.sites[site].durable |= 1 << bit(at);
        if let Some(serving) = to.serving(actor) {
            serving.owner.on_append(at.slot, Appended::Durable).expect("the term has not ended");
        }
        found.push(Step { action: Action::AppendDurable(actor, at.slot.0), to: Ok(to) });
    }

    /// Reads the fence in the owner's region, and then the clock.
    fn acknowledge(&self, state: &State, actor: usize, serving: &Serving, found: &mut Steps) {
        let mut reading = serving.owner.clone();
        let (Some(ticket), store) =
            (reading.start_fence_read(), &state.sites[self.bounds.claimants[actor]])
        else {
            return;
        };
        let core = &state.cores[actor];
        let unchecked = self.bounds.bad_clock || self.mutant == Some(Mutant::NoLeaseCheck);
        let grant = LeaseGrant { incarnation: nonce(actor), until: Uptime(Duration::from_secs(1)) };
        let now = if core.expired && !unchecked { grant.until } else { Uptime::default() };
        for level in (0..=self.bounds.epochs).filter(|&level| {
            level == u64::from(store.fence)
                || (level > u64::from(store.fence) && store.fences & (1 << level) != 0)
        }) {
            let level = if self.mutant == Some(Mutant::NoLocalFence) { 0 } else { level };
            let (mut to, mut owner) = (state.clone(), reading.clone());
            let Ok(none) = owner.on_fence(ticket.clone(), Some(Epoch(level))) else {
                to.actors[actor] = Actor::Gone;
                found.push(Step { action: Action::StopOnFence(actor), to: Ok(to) });
                continue;
            };
            assert!(none.is_empty(), "the fence alone acknowledges nothing");
            let Some(read) = owner.start_clock_read() else { continue };
            let acked = owner.on_clock(read, now, Some(grant)).expect("the term has not ended");
            if acked.is_empty() {
                continue;
            }
            let committed = owner.committed();
            if let Some(serving) = to.serving(actor) {
                serving.owner = owner;
            }
            let to = acked
                .map(|slot| Position { epoch: committed.epoch, slot: Slot(slot) })
                .try_fold(to, |to, at| to.acknowledged(self, at));
            let to = to.map(|mut to| {
                to.publish(committed);
                to
            });
            found.push(Step { action: Action::Acknowledge(actor), to });
        }
    }

    fn salvage(&self, state: &State, actor: usize, serving: &Serving, found: &mut Steps) {
        if serving.forks.is_empty() {
            return;
        }
        let op = serving.salvage.as_ref().and_then(Salvage::next);
        let mut to = state.clone();
        match op {
            Some(SalvageOp::WriteFence { region, epoch }) => {
                let old = &mut to.sites[site(region)];
                if self.mutant != Some(Mutant::OldRegionNotFenced) {
                    old.fence = old.fence.max(epoch.0 as u8);
                }
                let required = if self.mutant == Some(Mutant::SalvageReadsOneReplica) {
                    0
                } else {
                    old.durable
                };
                if let Some(serving) = to.serving(actor) {
                    serving.required = required;
                }
                found.push(Step {
                    action: Action::FenceOldRegion(actor),
                    to: to.advance_salvage(actor, SalvageResult::Fenced),
                });
            }
            Some(SalvageOp::ReadOld { from, .. }) => {
                for rows in state.possible_reads(from, &serving.forks[0].old, serving.required) {
                    let mut to =
                        state.clone().advance_salvage(actor, SalvageResult::OldRows(rows.clone()));
                    if let Some(serving) = to.as_mut().ok().and_then(|to| to.serving(actor)) {
                        serving.stranded =
                            rows.iter().rev().map(|row: &LogRow| row.frame[0]).collect();
                    }
                    found.push(Step { action: Action::ReadOldRegion(actor), to });
                }
            }
            Some(SalvageOp::Recover { .. }) => self.recover(state, actor, serving, found),
            Some(SalvageOp::Close { fork, epoch, nonce }) => {
                let closed = to.lease.closed(epoch, nonce, fork);
                let cas = if closed.is_some() { Cas::Applied } else { Cas::Refused };
                to.lease = closed.unwrap_or(to.lease);
                let to = to
                    .advance_salvage(actor, SalvageResult::Cas(cas))
                    .and_then(State::check_no_loss);
                found.push(Step { action: Action::CloseFork(actor), to });
            }
            Some(SalvageOp::ReadLease) => {
                let lease = to.lease.clone();
                found.push(Step {
                    action: Action::CloseFork(actor),
                    to: to.advance_salvage(actor, SalvageResult::Lease(lease)),
                });
            }
            None => {}
        }
    }

    fn recover(&self, state: &State, actor: usize, serving: &Serving, found: &mut Steps) {
        let Some(&message) = serving.stranded.last() else {
            let early = self.mutant == Some(Mutant::ForkClosedBeforeCommit);
            if serving.owner.in_flight() == 0 || early {
                let to = state.clone().advance_salvage(actor, SalvageResult::Recovered);
                found.push(Step { action: Action::FinishSalvageBatch(actor), to });
            }
            return;
        };
        let action = Action::SalvageMessage(actor, message);
        let mut popped = state.clone();
        if let Some(serving) = popped.serving(actor) {
            serving.stranded.pop();
        }
        let skip_dedupe = self.mutant == Some(Mutant::NoDedupeInSalvage);
        let lookups = match self.dedupe_source(state, actor, message) {
            _ if skip_dedupe => vec![None],
            DedupeSource::InFlight | DedupeSource::Tail => {
                return found.push(Step { action, to: Ok(popped) });
            }
            DedupeSource::Store => {
                self.dedupe_lookups(state, self.bounds.claimants[actor], message)
            }
        };
        for at in lookups {
            if self.is_valid_entry(state, actor, at) && !skip_dedupe {
                found.push(Step { action, to: Ok(popped.clone()) });
            } else if let Some(to) = popped.appended(self, actor, message) {
                found.push(Step { action, to: Ok(to) });
            }
        }
    }
}

/// The source from which an owner learns whether a message was already sent.
enum DedupeSource {
    /// The message was sent in this term.
    InFlight,
    /// The message is in the tail that the term started with.
    Tail,
    Store,
}

impl State {
    pub(super) fn serving(&mut self, actor: usize) -> Option<&mut Serving> {
        match &mut self.actors[actor] {
            Actor::Owner(serving) => Some(serving),
            _ => None,
        }
    }

    fn appended(&self, world: &World, actor: usize, message: u8) -> Option<Self> {
        let mut to = self.clone();
        let serving = to.serving(actor)?;
        if serving.owner.next_slot().0 >= world.bounds.slots {
            return None;
        }
        let row = serving.owner.append(frame(message)).ok()?;
        to.content[bit(row.at)] = message;
        Some(to)
    }

    /// Passes a result to the salvage, and starts the next salvage once this one is complete.
    fn advance_salvage(mut self, actor: usize, result: SalvageResult) -> Result<Self, String> {
        let Some(serving) = self.serving(actor) else { return Ok(self) };
        let Some(salvage) = &mut serving.salvage else { return Ok(self) };
        if salvage.on(result).is_err() {
            // Another owner will continue the salvage.
            (serving.salvage, serving.forks) = (None, Vec::new());
        } else if salvage.is_closed() {
            serving.forks.remove(0);
            serving.salvage = None;
            self.start_salvage(actor);
        }
        Ok(self)
    }

    pub(super) fn start_salvage(&mut self, actor: usize) {
        let term = match &self.actors[actor] {
            Actor::Owner(serving) => serving.clone(),
            _ => return,
        };
        let Some(fork) = term.forks.first().cloned() else { return };
        if let Some(serving) = self.serving(actor) {
            serving.salvage = Some(Salvage::new(term.owner.epoch(), nonce(actor), fork));
        }
    }
}
