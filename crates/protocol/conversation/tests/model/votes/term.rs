//! The possible steps of a term, and the rows that its owner and its voters can show.

use std::rc::Rc;

use bytes::Bytes;
use hearth_conversation::shard::owner::Appended;
use hearth_conversation::shard::votes::confirms;
use hearth_conversation::shard::{AckBy, Learner, Owner, Term, Votes};
use wire::stream::{Vote, VoteRequest};
use wire::{Position, RegionId, Slot};

use super::{Actor, Mutant, Rows, SLOTS_MAX, Serving, State, Stored, Successors, World, ZONE, bit};

/// The subject of a vote.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Item {
    /// An adopted row, or a frame of the term.
    Row(Slot),
    Opening,
    Checkpoint,
}

impl Item {
    pub(super) fn of(request: &VoteRequest) -> Self {
        match request {
            VoteRequest::Append { at, .. } => Self::Row(at.slot),
            VoteRequest::Open(_) => Self::Opening,
            VoteRequest::Checkpoint(_) | VoteRequest::Fence | VoteRequest::Prepare { .. } => {
                unreachable!("not part of an opening")
            }
        }
    }

    pub(super) fn bit(self) -> u8 {
        1 << match self {
            Self::Row(slot) => slot.0,
            Self::Opening => SLOTS_MAX,
            Self::Checkpoint => SLOTS_MAX + 1,
        }
    }
}

impl Serving {
    fn row(&self, slot: Slot) -> Position {
        Position { epoch: self.term.starts.owner_of(slot).unwrap(), slot }
    }

    fn rows_before(&self, end: Slot) -> Rows {
        (0..end.0).map(|slot| bit(self.row(Slot(slot)))).sum()
    }

    fn own_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (self.term.start.0..self.end.0).map(Slot)
    }

    fn opening_items(&self) -> impl Iterator<Item = Item> {
        let all = (0..SLOTS_MAX).map(|slot| Item::Row(Slot(slot))).chain([Item::Opening]);
        all.filter(|item| self.opening & item.bit() != 0)
    }

    fn written(&self, mut stored: Stored, item: Item) -> Stored {
        let mark = |slot| Position { epoch: self.term.epoch, slot };
        match item {
            Item::Row(slot) => stored.rows |= bit(self.row(slot)),
            Item::Opening => stored.opening = stored.opening.max(Some(mark(self.term.start))),
            Item::Checkpoint => {
                stored.checkpoint = stored.checkpoint.max(self.checkpoint.map(mark))
            }
        }
        stored
    }

    fn is_written(&self, stored: Stored, item: Item) -> bool {
        self.written(stored, item) == stored
    }
}

impl World {
    fn ack_by(&self, serving: &Serving) -> AckBy {
        if self.has(Mutant::CommitWithoutVotes) && serving.opening == 0 {
            AckBy::Fence
        } else {
            serving.term.ack_by
        }
    }

    /// Returns the votes for an item, and a rejection from each other region that is fenced.
    fn votes(&self, state: &State, actor: usize, serving: &Serving, item: Item) -> Votes {
        let epoch = serving.term.epoch;
        let has_voted = |site: &super::Site| {
            site.voted[actor] & item.bit() != 0 && serving.is_written(site.stored, item)
        };
        let is_forged = self.has(Mutant::OneVoteSuffices) && state.sites[1..].iter().any(has_voted);
        let regions = (1..).map(RegionId).zip(&state.sites[1..]);
        let responses = regions.filter_map(|(region, site)| {
            let rejection = Some(site.stored.fence).filter(|fence| *fence > epoch);
            let fence = (has_voted(site) || is_forged).then_some(epoch).or(rejection)?;
            Some((region, Vote { fence, ..Vote::default() }))
        });
        responses.collect()
    }

    fn is_accepted(&self, state: &State, actor: usize, serving: &Serving, item: Item) -> bool {
        self.voters().accept(serving.term.epoch, &self.votes(state, actor, serving, item))
    }

    pub(super) fn is_open(&self, state: &State, actor: usize, serving: &Serving) -> bool {
        serving.opening_items().all(|item| {
            let is_exempt = self.has(Mutant::OpeningWithoutRows) && item != Item::Opening;
            (item == Item::Opening || serving.is_written(state.sites[ZONE].stored, item))
                && (is_exempt || self.is_accepted(state, actor, serving, item))
        })
    }

    /// Reports all favourable results to a new owner, and returns how far it acknowledges.
    fn acknowledged(&self, state: &State, actor: usize, serving: &Serving) -> Slot {
        let (zone, epoch, ack_by) = (&state.sites[ZONE], serving.term.epoch, self.ack_by(serving));
        let mut owner = Owner::new(&Term { ack_by, ..Term::clone(&serving.term) });
        for slot in serving.own_slots() {
            let item = Item::Row(slot);
            owner.append(Bytes::new()).unwrap();
            if serving.is_written(zone.stored, item)
                && (ack_by != AckBy::Fence || zone.voted[actor] & item.bit() != 0)
            {
                owner.on_append(slot, Appended::Durable).unwrap();
            }
            for (region, vote) in self.votes(state, actor, serving, item) {
                // A rejection may be delayed forever.
                if owner.clone().on_vote(slot, region, vote.fence).is_ok() {
                    owner.on_vote(slot, region, vote.fence).unwrap();
                }
            }
        }
        if let Some(read) = owner.start_fence_read() {
            owner.on_fence(read, Some(epoch)).unwrap();
        }
        owner.take_voted();
        owner.committed().slot
    }

    /// Returns the rows that the term can show, after checking that those which the owner treats
    /// as committed are at the zone's quorum. Adds the mark of its voters to `marks`.
    pub(super) fn shown(
        &self,
        state: &State,
        actor: usize,
        serving: &Serving,
        marks: &mut Vec<Position>,
    ) -> Result<Rows, String> {
        let skips_wait =
            self.has(Mutant::FramesShownBeforeOpening) && serving.end > serving.term.start;
        if !skips_wait && !self.is_open(state, actor, serving) {
            let is_early = self.has(Mutant::AdoptedShownBeforeOpening);
            return Ok(if is_early { serving.rows_before(serving.term.start) } else { 0 });
        }
        let mut shown = serving.rows_before(self.acknowledged(state, actor, serving));
        if shown & !state.sites[ZONE].stored.rows != 0 {
            return Err("an acknowledged row is not at the zone's quorum".into());
        }
        let mut learner = Learner::new(self.voters());
        learner.on_committed(serving.term.committed());
        for slot in serving.own_slots() {
            for (region, vote) in self.votes(state, actor, serving, Item::Row(slot)) {
                learner.on_vote(serving.row(slot), region, vote.fence);
            }
            if self.has(Mutant::RowShownPastHole)
                && self.is_accepted(state, actor, serving, Item::Row(slot))
            {
                shown |= bit(serving.row(slot));
            }
        }
        marks.push(learner.committed());
        Ok(shown | serving.rows_before(learner.committed().slot))
    }

    /// Checks that a reader outside the owner finds every frame that an edge can acknowledge (V7,
    /// V8). It has the lease row, the zone's quorum, and any majority of that row's voters.
    pub(super) fn check_early_acks(&self, state: &State, marks: &[Position]) -> Result<(), String> {
        let is_confirmed = |at: &Position| {
            let ignores_epoch = self.has(Mutant::AckConfirmedByLaterTerm);
            marks.iter().any(|mark| if ignores_epoch { mark > at } else { confirms(*mark, *at) })
        };
        let voters = state.lease.voters().filter(|_| !self.has(Mutant::ReaderIgnoresVoters));
        for actor in &state.actors {
            let Actor::Serving(serving) = actor else { continue };
            if serving.unrecorded.is_some() && !self.has(Mutant::EarlyAckBeforeRecord) {
                continue;
            }
            for at in serving.own_slots().map(|slot| serving.row(slot)).filter(is_confirmed) {
                let lacks = |site: &super::Site| site.stored.rows & bit(at) == 0;
                let lacking = state.sites[1..].iter().filter(|site| lacks(site)).count();
                let is_found =
                    !lacks(&state.sites[ZONE]) || voters.is_some_and(|it| lacking < it.majority());
                if !is_found || !state.lease.starts.owns(at) || state.shown & bit(at) == 0 {
                    return Err(format!("an edge has acknowledged {at:?}, but a reader misses it"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn term_steps(&self, state: &State, actor: usize, serving: &Serving) -> Successors {
        let mut found = self.vote_steps(state, actor, serving);
        let mut step = |name, change: &dyn Fn(&mut State, &mut Serving)| {
            let (mut to, mut serving) = (state.clone(), serving.clone());
            change(&mut to, &mut serving);
            to.actors[actor] = Actor::Serving(serving);
            found.push((name, Ok(to)));
        };
        let is_open = self.is_open(state, actor, serving);
        if serving.end.0 < self.slots {
            step("append", &|to, serving| {
                to.issued_rows |= bit(serving.row(serving.end));
                serving.end = serving.end.next();
            });
        }
        if let Some((observed, recorded)) = serving.unrecorded.as_deref()
            && is_open
            && state.lease.is_unchanged_since(observed)
        {
            step("record", &|to, serving| {
                (to.lease, serving.unrecorded) = (Rc::new(recorded.clone()), None)
            });
        }
        let may_mark =
            serving.unrecorded.is_none() || (is_open && self.has(Mutant::MarksBeforeRecord));
        if self.trims
            && may_mark
            && serving.checkpoint.is_none()
            && let acked @ Slot(1..) = self.acknowledged(state, actor, serving)
        {
            step("write the checkpoint", &|to, serving| {
                serving.checkpoint = Some(acked);
                to.sites[ZONE].stored = serving.written(to.sites[ZONE].stored, Item::Checkpoint);
            });
        }
        if let Some(checkpoint) = serving.checkpoint.filter(|slot| *slot > state.trimmed)
            && state.lease.epoch == serving.term.epoch
            && (state.lease.voters().is_none()
                || self.has(Mutant::TrimWithoutVotes)
                || self.is_accepted(state, actor, serving, Item::Checkpoint))
        {
            step("trim", &|to, _| to.trimmed = checkpoint);
        }
        found
    }

    /// Writes one item at one site. Writes that no decision waits for are omitted, because they
    /// only make it certain that a claimant finds what it may find anyway.
    fn vote_steps(&self, state: &State, actor: usize, serving: &Serving) -> Successors {
        let mut found = Successors::new();
        let items = serving.opening_items().chain(serving.own_slots().map(Item::Row));
        for item in items.chain(serving.checkpoint.map(|_| Item::Checkpoint)) {
            let is_voting = self.ack_by(serving) != AckBy::Fence;
            let needs_votes = is_voting && !self.is_accepted(state, actor, serving, item);
            for (index, site) in state.sites.iter().enumerate() {
                let has_voted = site.voted[actor] & item.bit() != 0;
                let is_voter = if index == ZONE { !is_voting } else { needs_votes };
                let votes = is_voter && !has_voted && site.stored.fence <= serving.term.epoch;
                let is_awaited = index == ZONE
                    && is_voting
                    && item != Item::Opening
                    && (!needs_votes || self.has(Mutant::OpeningWithoutRows));
                if !votes && (!(is_awaited || has_voted) || serving.is_written(site.stored, item)) {
                    continue;
                }
                let mut to = state.clone();
                to.sites[index].voted[actor] |= u8::from(votes) * item.bit();
                if !(votes && self.has(Mutant::FenceReadBeforeWrite)) {
                    to.sites[index].stored = serving.written(site.stored, item);
                }
                found.push((if votes { "vote" } else { "write" }, Ok(to)));
            }
        }
        found
    }
}
