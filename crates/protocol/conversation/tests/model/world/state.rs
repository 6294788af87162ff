//! State transitions and invariant checks.

use hearth_conversation::log::LogRow;
use hearth_conversation::shard::{Owner, Term};
use wire::{Epoch, Position, Slot};

use super::{
    Actor, Bounds, PendingWrite, QUORUM, READS, Replica, Rows, State, bit, frame, log_rows, nonce,
};

impl State {
    pub(super) fn with_pending(&self, actor: usize, pending: PendingWrite) -> Self {
        let mut to = self.clone();
        let pending = (actor as u8, pending);
        if !to.pending.contains(&pending) {
            to.pending.push(pending);
            to.pending.sort_unstable();
        }
        to
    }

    /// Returns every state in which this row has reached a quorum.
    pub(super) fn with_durable(&self, at: Position) -> Vec<Self> {
        let row = 1 << bit(at);
        let has = |replica: &Replica| replica.rows & row != 0;
        if self.replicas.iter().filter(|replica| has(replica)).count() >= QUORUM {
            return vec![self.clone()];
        }
        let mut states = Vec::new();
        for (one, two) in [(0, 1), (0, 2), (1, 2)] {
            // The quorum includes any replica that already has the row. Whether the third replica
            // has it is decided when that replica is read.
            if (0..3).all(|index| index == one || index == two || !has(&self.replicas[index])) {
                let mut to = self.clone();
                to.rows |= row;
                to.replicas[one].rows |= row;
                to.replicas[two].rows |= row;
                states.push(to);
            }
        }
        states
    }

    pub(super) fn begin_term(
        &mut self,
        actor: usize,
        term: &Term,
        bounds: Bounds,
    ) -> Result<(), String> {
        for (slot, committed) in self
            .committed
            .iter()
            .enumerate()
            .map(|(slot, committed)| (Slot(slot as u64), committed))
        {
            let Some(epoch) = *committed else { continue };
            let at = Position { epoch, slot };
            let kept = if slot < term.checkpoint {
                term.starts.owns(at)
            } else {
                term.tail.iter().any(|row| row.at == at && row.frame == frame(at))
            };
            if !kept || slot >= term.start {
                return Err(format!(
                    "{at:?} was committed and is not in the log of epoch {}",
                    term.epoch.0
                ));
            }
        }
        for row in &term.tail {
            self.commit(row.at)?;
        }
        self.actors[actor] =
            Actor::Owner { owner: Owner::new(term), reads: Vec::new(), durable: 0 };
        self.on_term_start(actor);
        // A frame that never arrives is equivalent to one that was never appended, so appending all
        // frames at once loses no behavior. The exception is an owner that releases the shard,
        // which requires that no append is pending.
        if bounds.reduced && !bounds.releases() {
            for _ in term.start.0..bounds.slots {
                self.append(actor);
            }
        }
        Ok(())
    }

    pub(super) fn append(&mut self, actor: usize) {
        let Actor::Owner { owner, .. } = &mut self.actors[actor] else { return };
        let at = Position { epoch: owner.epoch(), slot: owner.next_slot() };
        let row = owner.append(frame(at)).expect("the term has not ended");
        assert_eq!(row, LogRow { at, frame: frame(at) });
        self.rows |= 1 << bit(at);
    }

    pub(super) fn fence_read(
        mut self,
        actor: usize,
        index: usize,
        fence: Epoch,
    ) -> Result<Self, String> {
        let Actor::Owner { owner, reads, durable } = &mut self.actors[actor] else {
            return Ok(self);
        };
        let read = reads.remove(index);
        let epoch = owner.epoch();
        let slots: Vec<u64> = match read.ticket {
            Some(ticket) => match owner.on_fence(ticket, Some(fence)) {
                Ok(acked) => acked.collect(),
                Err(_) => return Ok(self.stop(actor)),
            },
            // The mutant applies its own rule for what may be acknowledged.
            None if fence > epoch => return Ok(self.stop(actor)),
            None => (0..8).filter(|slot| read.id & (1 << slot) != 0).collect(),
        };
        *durable &= !slots.iter().fold(0, |mask, slot| mask | 1 << slot);
        self.acknowledged(epoch, slots)
    }

    pub(super) fn acknowledged(
        mut self,
        epoch: Epoch,
        slots: impl IntoIterator<Item = u64>,
    ) -> Result<Self, String> {
        for slot in slots.into_iter().map(Slot) {
            self.commit(Position { epoch, slot })?;
        }
        Ok(self)
    }

    /// Mutant only: acknowledges every durable slot, regardless of order.
    pub(super) fn acknowledge_at_once(mut self, actor: usize) -> Result<Self, String> {
        let Actor::Owner { owner, durable, .. } = &mut self.actors[actor] else { return Ok(self) };
        let (epoch, slots) = (owner.epoch(), std::mem::take(durable));
        self.acknowledged(epoch, (0..8).filter(|slot| slots & (1 << slot) != 0))
    }

    fn stop(mut self, actor: usize) -> Self {
        self.actors[actor] = Actor::Gone;
        for replica in &mut self.replicas {
            replica.queried &= !(((1u64 << READS) - 1) << (actor * READS));
        }
        self
    }

    fn commit(&mut self, at: Position) -> Result<(), String> {
        let committed = &mut self.committed[at.slot.0 as usize];
        match committed {
            Some(epoch) if *epoch != at.epoch => {
                return Err(format!(
                    "slot {} was committed by epoch {} and by {}",
                    at.slot.0, epoch.0, at.epoch.0
                ));
            }
            _ => *committed = Some(at.epoch),
        }
        if self.lease.starts.owns(at) {
            Ok(())
        } else {
            Err(format!("{at:?} is acknowledged but void"))
        }
    }

    /// Checks that every committed row is valid according to the epoch starts, which consumers rely
    /// on.
    pub(super) fn check_starts(self) -> Result<Self, String> {
        for (slot, epoch) in self.committed.iter().enumerate() {
            let Some(epoch) = *epoch else { continue };
            let at = Position { epoch, slot: Slot(slot as u64) };
            if !self.lease.starts.owns(at) {
                return Err(format!(
                    "{at:?} was committed but is void according to the epoch starts"
                ));
            }
        }
        Ok(self)
    }

    /// Discards state that can no longer be observed, so that states which differ only in those
    /// parts are merged.
    pub(super) fn reduce(&mut self, bounds: Bounds) {
        // Rows at or past the start of a newer epoch are void for every actor that can still seal
        // or serve.
        let void = log_rows(Rows::MAX, Slot(0)).iter().fold(0, |void, row| {
            let newer = self
                .lease
                .starts
                .iter()
                .any(|(epoch, start)| epoch > row.at.epoch && start <= row.at.slot);
            if newer { void | 1 << bit(row.at) } else { void }
        });
        self.rows &= !void;
        // Drop conditional writes whose condition can never hold again.
        let Self { lease, pending, incarnations, .. } = self;
        pending.retain(|(actor, pending)| match pending {
            PendingWrite::Claim { observed } => *observed == lease.epoch,
            PendingWrite::Seal { epoch, .. } => {
                *epoch == lease.epoch && lease.nonce == nonce(usize::from(*actor)) && !lease.sealed
            }
            PendingWrite::Renew { from } => {
                incarnations[usize::from(*actor)].beat == *from
                    && !incarnations[usize::from(*actor)].revoked
            }
            PendingWrite::Revoke { incarnation, beat } => {
                incarnations[usize::from(*incarnation)].beat == *beat
                    && !incarnations[usize::from(*incarnation)].revoked
            }
            PendingWrite::Release { epoch, .. } => {
                *epoch == lease.epoch && lease.released.is_none()
            }
        });
        // An owner that has acknowledged every slot takes no further steps.
        let slots = self.committed.len() as u64;
        for actor in &mut self.actors {
            match actor {
                Actor::Claimant { tail, .. } => *tail &= !void,
                Actor::Owner { owner, reads, .. }
                    if owner.committed().slot.0 == slots
                        && reads.is_empty()
                        && bounds.answers == 0
                        && !bounds.releases() =>
                {
                    *actor = Actor::Gone;
                }
                _ => {}
            }
        }
        // A fence that does not exceed any actor's epoch has no effect.
        let low = self.actors.iter().filter_map(|actor| match actor {
            Actor::Claimant { machine, .. } => Some(machine.epoch().unwrap_or(lease.epoch)),
            Actor::Owner { owner, .. } => Some(owner.epoch()),
            Actor::Gone => None,
        });
        let low = low.min().map_or(u8::MAX, |epoch| epoch.0 as u8);
        for replica in &mut self.replicas {
            replica.rows &= !void;
            if replica.fence <= low {
                replica.fence = 0;
            }
        }
        self.fences &= u8::MAX.checked_shl(u32::from(low) + 1).unwrap_or(0);
    }
}
