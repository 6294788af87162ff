//! The possible steps of an owner.

use hearth_conversation::log::LogRow;
use hearth_conversation::shard::Owner;
use hearth_conversation::shard::owner::Appended;
use wire::{Epoch, Position, Slot};

use super::{Action, Actor, Mutant, QUORUM, READS, Read, State, Steps, World, frame};
use crate::search::Step;

impl World {
    pub(super) fn owner_steps(
        &self,
        state: &State,
        actor: usize,
        owner: &Owner,
        reads: &[Read],
        durable: u8,
        found: &mut Steps,
    ) {
        let epoch = owner.epoch();
        let next = owner.next_slot();
        if next.0 < self.bounds.slots {
            let mut to = state.clone();
            to.append(actor);
            found.push(Step { action: Action::Append(actor), to: Ok(to) });
        }
        for slot in (next.0 - owner.in_flight() as u64..next.0).map(Slot) {
            let at = Position { epoch, slot };
            // After an unknown outcome, the owner retries the same frame in the same slot, unless
            // it is already known to be durable.
            let retry =
                owner.clone().on_append(slot, Appended::Unknown).expect("the term has not ended");
            if retry.is_none() || durable & (1 << slot.0) != 0 {
                continue;
            }
            assert_eq!(retry, Some(LogRow { at, frame: frame(at) }));
            for mut to in state.with_durable(at) {
                if let Actor::Owner { owner, durable, .. } = &mut to.actors[actor] {
                    owner.on_append(slot, Appended::Durable).expect("the term has not ended");
                    if self.mutant == Some(Mutant::AcksOutOfOrder) {
                        *durable |= 1 << slot.0;
                    }
                }
                found.push(Step { action: Action::AppendDurable(actor, slot.0), to: Ok(to) });
            }
        }
        if owner.ack_by().uses_timed_lease() {
            self.clock_steps(state, actor, found);
        } else {
            self.start_fence_read(state, actor, durable, found);
        }
        if self.bounds.timed.is_some_and(|timed| timed.releases) {
            self.release_steps(state, actor, found);
        }
        for (index, read) in reads.iter().enumerate() {
            self.read_fence(state, actor, index, read.id, found);
        }
        if self.bounds.checkpoints && state.checkpoint < Some(owner.committed()) {
            let mut to = state.clone();
            to.checkpoint = Some(owner.committed());
            found.push(Step { action: Action::WriteCheckpoint(actor), to: Ok(to) });
        }
    }

    fn start_fence_read(&self, state: &State, actor: usize, durable: u8, found: &mut Steps) {
        let mut to = state.clone();
        let Actor::Owner { owner, reads, .. } = &mut to.actors[actor] else { return };
        let read = if self.mutant == Some(Mutant::AcksOutOfOrder) {
            let id = usize::from(durable);
            if durable == 0 || reads.iter().any(|read| read.id == id) {
                return;
            }
            Read { id, ticket: None, max_fence: 0 }
        } else {
            let Some(ticket) = owner.start_fence_read() else { return };
            // Concurrent reads cover different slots, so the number of durable slots distinguishes
            // them.
            Read {
                id: reads.iter().map(|read| read.id).max().unwrap_or(0) + 1,
                ticket: Some(ticket),
                max_fence: 0,
            }
        };
        reads.push(read);
        let (index, id) = (reads.len() - 1, reads[reads.len() - 1].id);
        let action = Action::StartFenceRead(actor);
        if self.mutant == Some(Mutant::NoFenceRead) {
            found.push(Step { action, to: to.fence_read(actor, index, Epoch(0)) });
        } else if self.bounds.reduced {
            // A read that started earlier, when fewer slots were durable, would only acknowledge
            // less.
            self.read_fence(&to, actor, index, id, found);
        } else {
            found.push(Step { action, to: Ok(to) });
        }
    }

    /// Reads the fence from one replica. The quorum read completes with the second replica.
    fn read_fence(&self, state: &State, actor: usize, index: usize, id: usize, found: &mut Steps) {
        assert!(id < READS);
        let read_bit = 1u64 << (actor * READS + id);
        let queried =
            state.replicas.iter().filter(|replica| replica.queried & read_bit != 0).count();
        for (at, replica) in
            state.replicas.iter().enumerate().filter(|(_, replica)| replica.queried & read_bit == 0)
        {
            let arrives = |level: &u8| {
                let is_higher = *level > replica.fence || self.mutant == Some(Mutant::FenceNotMax);
                *level == replica.fence || (is_higher && state.fences & (1 << level) != 0)
            };
            for level in (0..=self.bounds.epochs as u8).filter(arrives) {
                let mut to = state.clone();
                to.replicas[at].fence = level;
                to.replicas[at].queried |= read_bit;
                let Actor::Owner { reads, .. } = &mut to.actors[actor] else { continue };
                let max_fence = level.max(reads[index].max_fence);
                reads[index].max_fence = max_fence;
                let to = if queried + 1 < QUORUM {
                    Ok(to)
                } else {
                    for replica in &mut to.replicas {
                        replica.queried &= !read_bit;
                    }
                    to.fence_read(actor, index, Epoch(u64::from(max_fence)))
                };
                found.push(Step { action: Action::ReadFenceFromReplica(actor), to });
            }
        }
    }
}
