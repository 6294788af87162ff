//! The possible steps, and the invariants checked after each.

use std::rc::Rc;

use hearth_conversation::edge_cursor::{EdgeCursor, Next};
use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::{Mover, Offer, supersedes};
use hearth_conversation::sequencer::{Conversation, Decision, Outcome};
use wire::Durability;
use wire::change::{Change, Event, Home, MovedIn};
use wire::codec::Unknown;
use wire::command::MeshCommand;
use wire::{Epoch, Position, Slot};

use super::state::{Cached, SHARDS, Shard, State, ann, client_msg_id, id, index, send, shard_id};
use super::table::{Frame, Table};
use super::{Action, Mutant, Replicated, Steps, World};
use crate::search::Step;

type StepResult = Result<State, String>;

impl World {
    pub(super) fn all_steps(&self, state: &State, found: &mut Steps) {
        for at in 0..SHARDS {
            self.owner_steps(state, at, found);
            self.fault_steps(state, at, found);
            if self.bounds.edge && state.edge.contacted & (1 << at) != 0 {
                self.deliveries(state, at, found);
            }
        }
        for offer in &state.offers {
            let action = Action::Offer { n: offer.generation, to: index(offer.to) };
            push(found, action, self.on_offer(state, *offer));
        }
        for step in found.iter_mut() {
            if let Ok(state) = &mut step.to {
                self.settle(state);
            }
        }
    }

    fn is_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn is_forking(&self) -> bool {
        self.bounds.durability == Durability::Region
    }

    /// Performs the background work of the drivers: reports progress to each mover and sends its
    /// offers.
    fn settle(&self, state: &mut State) {
        if !self.bounds.late_offers {
            let shards = &state.shards;
            state.offers.retain(|offer| {
                shards[index(offer.from)].mover.offers().any(|open| open == *offer)
            });
        }
        for shard in &mut state.shards {
            let reached = match self.mutant {
                Some(Mutant::NoWaitForProjection) => shard.committed,
                Some(Mutant::OfferBeforeReplication) => shard.projected,
                _ if self.is_forking() => shard.replicated,
                _ => shard.projected,
            };
            shard.mover.set_readable(Slot(reached as u64));
            for offer in shard.mover.offers() {
                if let Err(at) = state.offers.binary_search(&offer) {
                    state.offers.insert(at, offer);
                }
            }
        }
    }

    fn owner_steps(&self, state: &State, at: usize, found: &mut Steps) {
        let shard = &state.shards[at];
        if state.edge.contacted & (1 << at) != 0 {
            for message in 0..self.bounds.messages {
                push(found, Action::Send(message, at), self.on_send(state, message, at));
            }
        }
        if state.moves > 0 {
            for to in (0..SHARDS).filter(|to| *to != at) {
                push(found, Action::Move { from: at, to }, self.on_move(state, at, to));
            }
        }
        if !shard.all_committed() {
            let mut to = state.clone();
            let committed = self.commit(&mut to, at);
            found.push(Step { action: Action::Commit(at), to: committed.map(|()| to) });
        }
        if shard.projected < shard.committed {
            for seen_everywhere in [true, false] {
                if seen_everywhere || self.is_forking() {
                    let mut to = state.clone();
                    let projected = self.project(&mut to, at, seen_everywhere).map(|()| to);
                    found.push(Step {
                        action: Action::Project { shard: at, seen_everywhere },
                        to: projected,
                    });
                }
            }
        }
        if self.is_forking() && shard.replicated < shard.projected {
            let mut to = state.clone();
            let frame = shard.log[shard.replicated].clone();
            to.shards[at].replicated += 1;
            to.shards.iter_mut().for_each(|shard| Rc::make_mut(&mut shard.view).project(&frame));
            found.push(Step { action: Action::Replicate(at), to: Ok(to) });
        }
    }

    /// Returns the owner's cached conversation, loading it from the projections if necessary.
    fn open(&self, state: &State, at: usize) -> Rc<Cached> {
        let shard = &state.shards[at];
        shard
            .cached
            .clone()
            .unwrap_or_else(|| self.load_cached(state, at, &shard.view, shard.start))
    }

    fn load_cached(
        &self,
        state: &State,
        at: usize,
        table: &Table,
        away_before: Slot,
    ) -> Rc<Cached> {
        let loaded = self.read(state, at, table);
        let context = state.shards[at].context(at, self.bounds.durability);
        Cached::new(loaded, away_before, context, self.bounds.messages)
    }

    /// Loads the conversation like a core, without trusting rows of frames that were lost with a
    /// region.
    fn read(&self, state: &State, at: usize, table: &Table) -> Conversation {
        let (id, rows) = (id(self.bounds.durability), table.load());
        let location = rows.location(id);
        let authority = location.validating_shard();
        let is_elsewhere = location.arrived && index(authority) != at;
        let trusted = !self.is_forking() || is_elsewhere || self.is_mutant(Mutant::LostRowsTrusted);
        if trusted || rows.is_valid(id, &state.shards[index(authority)].starts) {
            return Conversation::load(id, rows);
        }
        let starts = (0..SHARDS)
            .map(|n| (shard_id(n, self.bounds.durability), state.shards[n].starts.clone()))
            .collect();
        let mut replayed = Conversation::empty(id);
        replayed.replay(&table.changes(), &starts);
        replayed
    }

    fn on_send(&self, state: &State, message: usize, at: usize) -> Option<StepResult> {
        let cached = self.open(state, at);
        let (shard, conversation) = (&state.shards[at], &cached.conversation);
        let mut entry = None;
        if conversation.needs_dedupe_lookup(&ann(), &send(message))
            && !self.is_mutant(Mutant::DedupeFromMemoryOnly)
        {
            entry = shard.view.dedupe_entry(&client_msg_id(message)).filter(|entry| {
                match self.mutant {
                    Some(Mutant::DedupeRowsNotValidated) => true,
                    Some(Mutant::DedupeUsesLocalEpochStarts) => shard.starts.owns(entry.at),
                    _ => conversation.is_entry_valid(entry, &shard.starts),
                }
            });
        }
        let context = shard.context(at, self.bounds.durability);
        match conversation.decide(context, &ann(), send(message), entry.as_ref()) {
            Decision::Commit(changes) => {
                let mut to = state.clone();
                self.append(&mut to, at, cached.clone(), changes);
                Some(Ok(to))
            }
            // The response is sent once all earlier decisions have committed. Until then, the
            // request can be treated as not having arrived.
            Decision::AlreadyApplied(Outcome::Ack(ack)) if shard.all_committed() => {
                let mut to = state.clone();
                to.shards[at].cached = Some(cached.clone());
                Some(self.acknowledge(&mut to, message, ack.seq).map(|()| to))
            }
            Decision::Moved(placement) if shard.all_committed() => {
                let may_redirect =
                    shard.mover.may_redirect(&id(self.bounds.durability), cached.away_before);
                // If the conversation is moving to this shard, the request waits here for it.
                let is_incoming = placement.shard == shard_id(at, self.bounds.durability);
                if (!may_redirect || is_incoming) && !self.is_mutant(Mutant::RedirectTooEarly) {
                    return None;
                }
                let left_in_this_term = cached.away_before > shard.start;
                if !left_in_this_term
                    && !cached.conversation.location().is_confirmed()
                    && !self.is_mutant(Mutant::UnconfirmedRedirect)
                {
                    // The conversation is reloaded on the next request.
                    return None;
                }
                let mut to = state.clone();
                to.shards[at].cached = Some(cached.clone());
                self.on_redirect(&mut to, placement);
                Some(Ok(to))
            }
            Decision::AlreadyApplied(_) | Decision::Moved(_) => None,
            other => Some(Err(format!("unexpected decision for a send: {other:?}"))),
        }
    }

    fn on_move(&self, state: &State, at: usize, to_shard: usize) -> Option<StepResult> {
        let cached = self.open(state, at);
        let context = state.shards[at].context(at, self.bounds.durability);
        let command = MeshCommand::Move { to: shard_id(to_shard, self.bounds.durability) };
        match cached.conversation.decide(context, &ann(), command, None) {
            Decision::Commit(changes) => {
                let mut to = state.clone();
                to.moves -= 1;
                self.append(&mut to, at, cached, changes);
                Some(Ok(to))
            }
            Decision::Moved(_) => None,
            other => Some(Err(format!("unexpected decision for a move: {other:?}"))),
        }
    }

    fn on_offer(&self, state: &State, offer: Offer) -> Option<StepResult> {
        let at = index(offer.to);
        let cached = self.open(state, at);
        let context = state.shards[at].context(at, self.bounds.durability);
        let command = MeshCommand::AcceptTransfer {
            generation: offer.generation,
            ver: offer.ver,
            from: offer.from,
            epoch: Default::default(),
        };
        match cached.conversation.decide(context, &ann(), command, None) {
            Decision::AlreadyApplied(_) if self.is_mutant(Mutant::MoveGenerationIgnored) => {
                Some(Ok(self.force_accept(state, offer, at)))
            }
            Decision::AlreadyApplied(_) => self.on_offer_reply(state, offer, at),
            Decision::NeedsReload if self.is_mutant(Mutant::NoWaitForProjection) => {
                Some(Ok(self.force_accept(state, offer, at)))
            }
            Decision::NeedsReload => {
                let fresh =
                    self.load_cached(state, at, &state.shards[at].view, state.shards[at].start);
                match fresh.conversation.admit(context, offer) {
                    Decision::Commit(changes) => {
                        let mut to = state.clone();
                        self.append(&mut to, at, fresh, changes);
                        Some(Ok(to))
                    }
                    Decision::AlreadyApplied(_) => self.on_offer_reply(state, offer, at),
                    // The offer will be retried.
                    Decision::Reject(_) => None,
                    other => Some(Err(format!("unexpected decision for an offer: {other:?}"))),
                }
            }
            other => Some(Err(format!("unexpected decision for an offer: {other:?}"))),
        }
    }

    /// Delivers the response to an offer, if it can be sent yet and has any effect.
    fn on_offer_reply(&self, state: &State, offer: Offer, at: usize) -> Option<StepResult> {
        let (source, shard) = (index(offer.from), &state.shards[at]);
        let arrived = |frame: &Rc<Frame>| matches!(&frame.change().event, Event::MovedIn(moved) if moved.here.generation == offer.generation);
        let in_every_region = !self.is_forking()
            || self.is_mutant(Mutant::OffersStopBeforeReplication)
            || shard.log.iter().position(arrived).is_none_or(|slot| slot < shard.replicated);
        let open = state.shards[source].mover.offers().any(|open| open == offer);
        if !open || !shard.all_committed() {
            return None;
        }
        let mut to = state.clone();
        let mover = &mut to.shards[source].mover;
        mover.on_arrived(offer.conversation, offer.generation);
        if in_every_region {
            mover.transfer_accepted(offer.conversation, offer.generation);
        }
        Some(Ok(to))
    }

    /// Mutants only: accepts an offer without checking the readable rows, apart from heads and
    /// members.
    fn force_accept(&self, state: &State, offer: Offer, at: usize) -> State {
        let fresh = self.load_cached(state, at, &Table::from_frames(&state.history), Slot(0));
        let conversation = &fresh.conversation;
        let moved = MovedIn {
            here: Home { generation: offer.generation, shard: offer.to },
            from: offer.from,
            epoch_base: conversation.last_epoch(),
            tenures: conversation.location().tenures.clone(),
            followed_ms: None,
        };
        let change = Change {
            conversation: offer.conversation,
            ver: conversation.head_ver() + 1,
            epoch: Epoch(conversation.last_epoch().0 + state.shards[at].epoch.0),
            ts_ms: conversation.last_ts_ms() + 1,
            event: Event::MovedIn(moved),
        };
        let mut to = state.clone();
        self.append(&mut to, at, fresh, vec![change]);
        to
    }

    /// Applies decided changes on top of all earlier ones and appends them to the log, uncommitted.
    fn append(&self, to: &mut State, at: usize, cached: Rc<Cached>, changes: Vec<Change>) {
        let shard = &mut to.shards[at];
        let mut cached = (*cached).clone();
        for change in changes {
            let change = self.mutated(change, shard, at);
            let position = shard.next();
            let mut applied = change.clone();
            if let Event::MovedOut(_) = &change.event {
                cached.away_before = position.slot.next();
                if self.is_mutant(Mutant::SendAcceptedAfterMoveOut) {
                    applied.event = Event::Unknown(Unknown::new(99, bytes::Bytes::new()));
                }
            }
            cached
                .conversation
                .apply(&applied, position)
                .expect("a change applies to the state on which it was decided");
            let log = LogFrame {
                epoch: position.epoch,
                slot: position.slot,
                ts_ms: change.ts_ms,
                changes: vec![change.into()],
                receipts: vec![],
            };
            shard.log.push(Frame::new(log, self.is_mutant(Mutant::StampedByPosition)));
        }
        let context = shard.context(at, self.bounds.durability);
        shard.cached = Some(Cached::new(
            cached.conversation,
            cached.away_before,
            context,
            self.bounds.messages,
        ));
        if self.is_mutant(Mutant::OfferBeforeCommit) {
            let last = shard.log.last().expect("just appended").clone();
            shard.mover.on_frame(&last.log);
            shard.mover.set_readable(last.log.slot.next());
            to.shards.iter_mut().for_each(|shard| Rc::make_mut(&mut shard.view).project(&last));
            let offers: Vec<Offer> = to.shards[at].mover.offers().collect();
            to.offers.extend(offers);
            to.offers.sort_unstable();
            to.offers.dedup();
        }
    }

    fn mutated(&self, mut change: Change, shard: &Shard, at: usize) -> Change {
        let context = shard.context(at, self.bounds.durability);
        if let Event::MovedIn(moved) = &mut change.event {
            match self.mutant {
                Some(Mutant::EpochReset) => moved.epoch_base = Epoch(0),
                Some(Mutant::EpochOnlyIncremented) => {
                    moved.epoch_base =
                        Epoch((moved.epoch_base.0 + 1).saturating_sub(context.epoch.0));
                }
                Some(Mutant::TimestampNotMonotonic) => change.ts_ms = context.now_ms,
                _ => return change,
            }
            change.epoch = Epoch(moved.epoch_base.0 + context.epoch.0);
        }
        change
    }

    /// Commits a shard's next frame and checks that its change continues the conversation's
    /// history.
    fn commit(&self, to: &mut State, at: usize) -> Result<(), String> {
        let shard = &mut to.shards[at];
        let frame = shard.log[shard.committed].clone();
        shard.committed += 1;
        shard.mover.on_frame(&frame.log);
        let (change, head) = (frame.change(), to.head());
        if change.ver != head.ver + 1 {
            return Err(format!(
                "ver {} of shard {at} is committed after ver {}",
                change.ver, head.ver
            ));
        }
        if change.epoch < head.epoch || change.ts_ms < head.ts_ms {
            return Err(format!("ver {}: the epoch or the time decreases", change.ver));
        }
        let arrives = matches!(change.event, Event::MovedIn(_));
        if arrives && (change.epoch <= head.epoch || change.ts_ms <= head.ts_ms) {
            return Err(format!(
                "ver {}: the epoch or the time does not increase with the move",
                change.ver
            ));
        }
        if let Some(lost) = to.lost.iter().find(|lost| lost.change().epoch >= change.epoch) {
            return Err(format!(
                "the epoch of ver {} is not higher than that of lost ver {}",
                change.ver,
                lost.change().ver
            ));
        }
        let message = message_of(change);
        if message.is_some() && to.history.iter().any(|other| message_of(other.change()) == message)
        {
            return Err(format!("message {message:?} is committed twice"));
        }
        to.history.push(frame.clone());
        match (&frame.change().event, message) {
            (Event::Message(sent), Some(message)) => self.acknowledge(to, message, sent.seq),
            _ => Ok(()),
        }
    }

    fn acknowledge(&self, to: &mut State, message: usize, seq: u64) -> Result<(), String> {
        let committed = to.history.iter().find(|frame| message_of(frame.change()) == Some(message));
        let actual = committed.and_then(|frame| match &frame.change().event {
            Event::Message(message) => Some(message.seq),
            _ => None,
        });
        if actual != Some(seq) {
            return Err(format!(
                "message {message} is acknowledged as seq {seq} but has seq {actual:?}"
            ));
        }
        to.acked[message] = Some(seq);
        Ok(())
    }

    fn project(&self, to: &mut State, at: usize, seen_everywhere: bool) -> Result<(), String> {
        let shard = &mut to.shards[at];
        let frame = shard.log[shard.projected].clone();
        shard.projected += 1;
        for (n, shard) in to.shards.iter_mut().enumerate() {
            if seen_everywhere || n == at {
                Rc::make_mut(&mut shard.view).project(&frame);
            }
        }
        let all = to.shards.iter().all(|shard| shard.projected == shard.committed);
        let by_position = self.is_mutant(Mutant::StampedByPosition);
        if all
            && !self.is_forking()
            && !by_position
            && !to.shards[at].view.same_rows(&Table::from_frames(&to.history))
        {
            return Err("the projected rows differ from the committed changes".into());
        }
        if all && by_position {
            let loaded = Conversation::load(id(self.bounds.durability), to.shards[at].view.load());
            if loaded.head_ver() != to.head().ver {
                return Err(format!(
                    "the head is ver {} but is read as {}",
                    to.head().ver,
                    loaded.head_ver()
                ));
            }
        }
        Ok(())
    }

    fn fault_steps(&self, state: &State, at: usize, found: &mut Steps) {
        let shard = &state.shards[at];
        if state.crashes > 0 {
            for keeps in 0..=shard.log.len() - shard.committed {
                let mut to = state.clone();
                to.crashes -= 1;
                let taken = self.take_over(&mut to, at, keeps).map(|()| to);
                found.push(Step { action: Action::Takeover { shard: at, keeps }, to: taken });
            }
        }
        if state.forks > 0 {
            for cut in shard.replicated..shard.log.len() {
                for replicated in [Replicated::Nothing, Replicated::Sends, Replicated::Rows] {
                    let forked = self.fork(state, at, cut, replicated);
                    found.push(Step {
                        action: Action::Fork { shard: at, cut, replicated },
                        to: forked,
                    });
                }
            }
        }
    }

    fn take_over(&self, to: &mut State, at: usize, keeps: usize) -> Result<(), String> {
        let end = to.shards[at].committed + keeps;
        to.shards[at].log.truncate(end);
        while !to.shards[at].all_committed() {
            self.commit(to, at)?;
        }
        // The tail is projected before the new term starts serving.
        while to.shards[at].projected < end {
            self.project(to, at, !self.is_forking())?;
        }
        self.begin_term(&mut to.shards[at], at);
        Ok(())
    }

    fn begin_term(&self, shard: &mut Shard, at: usize) {
        shard.epoch = shard.epoch.next();
        shard.start = Slot(shard.log.len() as u64);
        shard.starts.insert(shard.epoch, shard.start);
        shard.cached = None;
        let mut cursor = shard.mover.cursor();
        if self.is_mutant(Mutant::MoveNotResumedAfterTakeover) {
            cursor = Position { epoch: shard.epoch, slot: shard.start };
        }
        // A cursor beyond the truncation point rewinds to it.
        cursor.slot = cursor.slot.min(shard.start);
        shard.mover = Mover::new(shard_id(at, self.bounds.durability), Some(cursor));
        for frame in &shard.log[shard.mover.next_slot().0 as usize..] {
            shard.mover.on_frame(&frame.log);
        }
    }

    fn fork(&self, state: &State, at: usize, cut: usize, replicated: Replicated) -> StepResult {
        let mut to = state.clone();
        to.forks -= 1;
        let truncated = to.shards[at].log.split_off(cut);
        let committed = to.shards[at].committed.saturating_sub(cut).min(truncated.len());
        let projected = to.shards[at].projected.saturating_sub(cut).min(truncated.len());
        for frame in truncated[..committed].iter().rev() {
            let change = frame.change();
            if to.head() != change {
                return Err(format!(
                    "the fork truncates ver {}, but ver {} depends on it",
                    change.ver,
                    to.head().ver
                ));
            }
            to.history.pop();
            to.lost.push(frame.clone());
            if let Some(message) = message_of(change) {
                to.acked[message] = None;
            }
        }
        if let Some(placement) = to.edge.placement.filter(|placement| placement.generation > 0) {
            let is_move = |frame: &Rc<Frame>| matches!(&frame.change().event, Event::MovedOut(out) if out.to == placement);
            if !to.history.iter().any(is_move) {
                return Err(format!(
                    "an edge was redirected to {placement:?}, which never took effect"
                ));
            }
        }
        // The rows replicated to every region, plus the surviving frames of this shard.
        let others = to.shards.iter().enumerate().filter(|(n, _)| *n != at);
        let frames =
            others.flat_map(|(_, shard)| &shard.log[..shard.replicated]).chain(&to.shards[at].log);
        let mut view = Table::from_frames(frames);
        for frame in &truncated[..projected] {
            let views =
                to.shards.iter_mut().map(|shard| Rc::make_mut(&mut shard.view)).chain([&mut view]);
            match replicated {
                Replicated::Nothing => {}
                Replicated::Sends => views.for_each(|view| view.project_sends(frame)),
                Replicated::Rows => views.for_each(|view| view.project(frame)),
            }
        }
        to.shards[at].committed = to.shards[at].committed.min(cut);
        while !to.shards[at].all_committed() {
            self.commit(&mut to, at)?;
        }
        let shard = &mut to.shards[at];
        shard.projected = cut;
        shard.replicated = shard.replicated.min(cut);
        shard.view = Rc::new(view);
        self.begin_term(shard, at);
        Ok(to)
    }

    fn on_redirect(&self, to: &mut State, placement: Home) {
        let edge = &mut to.edge;
        if supersedes(placement, edge.placement) {
            edge.placement = Some(placement);
            edge.contacted |= 1 << index(placement.shard);
            if self.is_mutant(Mutant::EdgeSkipsToHead) {
                edge.cursor = EdgeCursor::after(to.history.len() as u64, None);
            }
        }
    }

    fn deliveries(&self, state: &State, at: usize, found: &mut Steps) {
        let shard = &state.shards[at];
        for frame in &shard.log[..shard.committed] {
            let (ver, epoch) = (frame.change().ver, frame.change().epoch);
            if ver <= state.edge.cursor.last() {
                continue;
            }
            let mut to = state.clone();
            let vers = match to.edge.cursor.offer(ver, epoch, ver) {
                _ if self.is_mutant(Mutant::DeliveryByArrival) => {
                    to.edge.cursor = EdgeCursor::after(ver, None);
                    vec![ver]
                }
                Next::Deliver(vers) => vers,
                Next::Stale | Next::Hole { .. } => vec![],
                // Reported below as a duplicate delivery, since committed changes are never lost in
                // this configuration.
                Next::Forked(ver) => vec![ver],
            };
            let delivered = vers.into_iter().try_for_each(|ver| {
                let before = std::mem::replace(&mut to.edge.delivered, ver);
                if ver == before + 1 {
                    Ok(())
                } else {
                    Err(format!("ver {ver} is delivered after ver {before}"))
                }
            });
            found.push(Step {
                action: Action::Deliver { from: at, ver },
                to: delivered.map(|()| to),
            });
        }
    }

    /// Returns whether all sends are acknowledged, all moves are complete, and the edge uses the
    /// right shard and has delivered everything.
    pub(super) fn is_done(&self, state: &State) -> bool {
        let settled = |shard: &Shard| {
            shard.projected == shard.log.len()
                && shard.mover.cursor().slot.0 as usize == shard.log.len()
        };
        let acked = state.acked.iter().all(Option::is_some);
        let location = state.history.iter().rev().find_map(|frame| match &frame.change().event {
            Event::MovedOut(_) => Some(None),
            Event::MovedIn(moved) => Some(Some(moved.here)),
            _ => None,
        });
        // Only the shard must match. The edge may never have learned that the conversation left its
        // original shard and returned.
        let edge_shard = state
            .edge
            .placement
            .map_or(shard_id(0, self.bounds.durability), |placement| placement.shard);
        let home_shard = match location {
            None => Some(shard_id(0, self.bounds.durability)),
            Some(here) => here.map(|here| here.shard),
        };
        let found = home_shard == Some(edge_shard);
        let delivered = !self.bounds.edge || state.edge.delivered == state.history.len() as u64;
        acked && found && delivered && state.shards.iter().all(settled)
    }
}

fn message_of(change: &Change) -> Option<usize> {
    let Event::Message(message) = &change.event else { return None };
    message.draft.client_msg_id.as_str()[1..].parse().ok()
}

fn push(found: &mut Steps, action: Action, result: Option<StepResult>) {
    found.extend(result.map(|to| Step { action, to }));
}
