//! The queued events of one client, in lanes by priority. When space runs out, typing is dropped
//! first, then presence, then receipts. Messages are never dropped: one that does not fit is
//! rejected, and the session falls behind.

use std::collections::{BTreeSet, VecDeque};

use wire::ConversationId;
use wire::client::request::SyncAfter;

use super::Lane;
use super::encoded::Encoded;
use super::memory::Load;
use super::{Pushed, Queued};
use crate::options::Limits;

/// The capacity of an outbox.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub(crate) events: usize,
    /// An empty outbox accepts one event of any size.
    pub(crate) bytes: usize,
}

impl Bound {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self { events: limits.outbox_events, bytes: limits.outbox_bytes }
    }
}

/// The number of lanes whose events may be dropped.
const LOSSY: usize = 3;

/// Allocates nothing while empty.
#[derive(Default)]
pub(super) struct Lanes {
    messages: VecDeque<Queued>,
    /// The receipt, presence and typing lanes.
    lossy: Option<Box<[VecDeque<Queued>; LOSSY]>>,
    events: usize,
    bytes: usize,
    /// Whether a presence event was dropped, so that the client's view is stale.
    lost_presence: bool,
    /// Set until the response to an announced `sync` is queued. The lossy lanes wait too.
    held: Option<Box<Held>>,
}

/// The changes that wait for the response to an announced `sync`.
#[derive(Default)]
struct Held {
    /// The conversations that the client has named. Their changes are part of the response.
    named: BTreeSet<ConversationId>,
    events: VecDeque<Queued>,
}

/// The index of the presence lane in `lossy`.
const PRESENCE: usize = 1;

impl Lanes {
    pub(super) fn push(&mut self, lane: Lane, event: Queued, bound: Bound) -> Pushed {
        let len = event.frame.len();
        let keep = match lane {
            Lane::Messages => 0,
            Lane::Receipts => 1,
            Lane::Presence => 2,
            Lane::Typing => LOSSY,
        };
        while !self.has_room(len, bound) {
            if !self.shed(keep) {
                return self.reject(lane);
            }
        }
        self.events += 1;
        self.bytes += len;
        let is_held =
            lane == Lane::Messages && event.conversation.is_some_and(|id| self.holds(&id));
        match &mut self.held {
            Some(held) if is_held => held.events.push_back(event),
            Some(_) | None => self.queue(lane).push_back(event),
        }
        Pushed::Queued
    }

    /// Starts holding back the events of all conversations.
    pub(super) fn hold(&mut self) {
        self.held = Some(Box::default());
    }

    pub(super) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    pub(super) fn holds(&self, conversation: &ConversationId) -> bool {
        self.held.as_ref().is_some_and(|held| !held.named.contains(conversation))
    }

    /// Stops holding back the changes of these conversations.
    pub(super) fn admit(&mut self, conversations: impl Iterator<Item = ConversationId>) {
        let Some(held) = &mut self.held else { return };
        held.named.extend(conversations);
        for event in std::mem::take(&mut held.events) {
            let is_named = event.conversation.is_some_and(|id| held.named.contains(&id));
            let queue = if is_named { &mut self.messages } else { &mut held.events };
            queue.push_back(event);
        }
    }

    /// Reverses [`Self::admit`] for future changes. Those already queued keep their place.
    pub(super) fn hold_again(&mut self, conversation: &ConversationId) {
        if let Some(held) = &mut self.held {
            held.named.remove(conversation);
        }
    }

    /// Stops holding back events.
    pub(super) fn release(&mut self) {
        self.messages.extend(self.held.take().into_iter().flat_map(|held| held.events));
    }

    /// Returns the conversation of each queued change.
    pub(super) fn conversations(&self) -> impl Iterator<Item = ConversationId> {
        let held = self.held.iter().flat_map(|held| &held.events);
        self.messages.iter().chain(held).filter_map(|event| event.conversation)
    }

    pub(super) fn changes_mut(&mut self) -> impl Iterator<Item = &mut Queued> {
        let held = self.held.iter_mut().flat_map(|held| &mut held.events);
        self.messages.iter_mut().chain(held)
    }

    /// Records that an event was not queued.
    pub(super) fn reject(&mut self, lane: Lane) -> Pushed {
        self.lost_presence |= lane == Lane::Presence;
        if lane == Lane::Messages { Pushed::Full } else { Pushed::Shed }
    }

    fn queue(&mut self, lane: Lane) -> &mut VecDeque<Queued> {
        let index = match lane {
            Lane::Messages => return &mut self.messages,
            Lane::Receipts => 0,
            Lane::Presence => PRESENCE,
            Lane::Typing => 2,
        };
        &mut self.lossy.get_or_insert_default()[index]
    }

    fn has_room(&self, len: usize, bound: Bound) -> bool {
        self.events == 0 || (self.events < bound.events && self.bytes + len <= bound.bytes)
    }

    /// Drops the oldest event of the lowest-priority lossy lane, sparing the first `keep` lanes.
    /// Returns false if there is no such event.
    fn shed(&mut self, keep: usize) -> bool {
        let Some(lossy) = &mut self.lossy else { return false };
        let lanes = lossy.iter_mut().enumerate().skip(keep).rev();
        let shed = lanes.filter_map(|(index, lane)| Some((index, lane.pop_front()?))).next();
        let (index, event) = shed.unzip();
        self.lost_presence |= index == Some(PRESENCE);
        self.record_removal(event).is_some()
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let event = match self.messages.pop_front() {
            Some(event) => Some(event),
            None if self.is_holding() => None,
            None => self.lossy.as_mut()?.iter_mut().find_map(VecDeque::pop_front),
        };
        let event = self.record_removal(event)?;
        Some(Queued { frame: event.frame.current(), ..event })
    }

    /// Drops all events of a lane.
    pub(super) fn clear(&mut self, lane: Lane) {
        for event in std::mem::take(self.queue(lane)) {
            self.record_removal(Some(event));
        }
    }

    pub(super) fn discard(&mut self, lane: Lane, frame: &Encoded) {
        let (queue, json) = (self.queue(lane), frame.json());
        let index = queue.iter().position(|event| event.frame.json() == json);
        let event = index.and_then(|index| queue.remove(index));
        self.record_removal(event);
        self.shrink();
    }

    fn record_removal(&mut self, event: Option<Queued>) -> Option<Queued> {
        if let Some(event) = &event {
            self.events -= 1;
            self.bytes -= event.frame.len();
        }
        event
    }

    pub(super) fn peek_len(&self) -> Option<usize> {
        let lossy =
            || self.lossy.as_ref().filter(|_| !self.is_holding())?.iter().find_map(VecDeque::front);
        self.messages.front().or_else(lossy).map(|event| event.frame.len())
    }

    pub(super) fn load(&self) -> Load {
        Load { events: self.events, bytes: self.bytes }
    }

    pub(super) fn is_half_empty(&self, bound: Bound) -> bool {
        if self.is_holding() {
            // The held events are sent only after the response, so they must not block it.
            let bytes: usize = self.messages.iter().map(|event| event.frame.len()).sum();
            return self.messages.len() <= bound.events / 2 && bytes <= bound.bytes / 2;
        }
        self.events <= bound.events / 2 && self.bytes <= bound.bytes / 2
    }

    /// Removes the events that a `sync` from `after` will resend.
    pub(super) fn withdraw(&mut self, conversation: &ConversationId, after: SyncAfter) {
        let Self { messages, events, bytes, .. } = self;
        messages.retain(|event| {
            let is_later = match after {
                SyncAfter::Seq(seq) => event.seq > seq,
                // Every queued event arrived after the client connected.
                SyncAfter::Ver(_) => true,
            };
            let is_withdrawn = event.conversation.as_ref() == Some(conversation) && is_later;
            if is_withdrawn {
                *events -= 1;
                *bytes -= event.frame.len();
            }
            !is_withdrawn
        });
    }

    /// Frees the queues if they are empty.
    pub(super) fn shrink(&mut self) {
        if self.events == 0 {
            *self = Self {
                lost_presence: self.lost_presence,
                held: self.held.take(),
                ..Self::default()
            };
        }
    }

    /// See [`Outbox::take_lost_presence`](super::Outbox::take_lost_presence).
    pub(super) fn take_lost_presence(&mut self) -> bool {
        self.events == 0 && std::mem::take(&mut self.lost_presence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Bound = Bound { events: 4, bytes: 100 };

    fn event(n: u8, len: usize) -> Queued {
        Queued { conversation: None, seq: 0, frame: Encoded::dummy(n, len) }
    }

    fn drain(lanes: &mut Lanes) -> Vec<u8> {
        std::iter::from_fn(|| lanes.pop()).map(|event| event.frame.websocket()[0]).collect()
    }

    #[test]
    fn a_conversation_that_is_held_again_sends_only_its_backfill_before_the_response() {
        use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let id = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        let change = |n| Queued { conversation: Some(id), seq: 0, frame: Encoded::dummy(n, 1) };
        let mut lanes = Lanes::default();
        lanes.hold();
        lanes.admit(std::iter::once(id));
        assert_eq!(lanes.push(Lane::Messages, change(1), BOUND), Pushed::Queued);
        lanes.hold_again(&id);
        assert_eq!(lanes.push(Lane::Messages, change(3), BOUND), Pushed::Queued);
        assert_eq!(lanes.push(Lane::Messages, event(2, 1), BOUND), Pushed::Queued);
        lanes.release();
        assert_eq!(drain(&mut lanes), [1, 2, 3]);
    }

    #[test]
    fn a_discarded_event_is_not_sent() {
        let mut lanes = Lanes::default();
        for n in 1..=3 {
            lanes.push(Lane::Receipts, event(n, 4), BOUND);
        }
        lanes.discard(Lane::Receipts, &Encoded::dummy(2, 4));
        assert_eq!(drain(&mut lanes), [1, 3]);
        assert_eq!((lanes.events, lanes.bytes), (0, 0));
    }

    #[test]
    fn higher_priority_events_are_sent_first() {
        let mut lanes = Lanes::default();
        for (n, lane) in
            [(4, Lane::Typing), (3, Lane::Presence), (2, Lane::Receipts), (1, Lane::Messages)]
        {
            assert_eq!(lanes.push(lane, event(n, 1), BOUND), Pushed::Queued);
        }
        assert_eq!(lanes.peek_len(), Some(1));
        assert_eq!(drain(&mut lanes), [1, 2, 3, 4]);
        assert_eq!((lanes.events, lanes.bytes), (0, 0));
    }

    #[test]
    fn typing_is_shed_first_then_presence_then_receipts_and_messages_never() {
        let mut lanes = Lanes::default();
        for (n, lane) in
            [(2, Lane::Receipts), (3, Lane::Presence), (4, Lane::Typing), (5, Lane::Typing)]
        {
            assert_eq!(lanes.push(lane, event(n, 1), BOUND), Pushed::Queued);
        }
        let mut remaining = Vec::new();
        for n in 10..14 {
            assert_eq!(lanes.push(Lane::Messages, event(n, 1), BOUND), Pushed::Queued);
            let lossy = lanes.lossy.iter().flat_map(|lossy| lossy.iter().flatten());
            remaining
                .push(lossy.map(|event| event.frame.clone().websocket()[0]).collect::<Vec<_>>());
        }
        assert_eq!(remaining, [vec![2, 3, 5], vec![2, 3], vec![2], vec![]]);
        assert_eq!(lanes.push(Lane::Messages, event(14, 1), BOUND), Pushed::Full);
        assert_eq!(lanes.push(Lane::Receipts, event(15, 1), BOUND), Pushed::Shed);
        assert_eq!(drain(&mut lanes), [10, 11, 12, 13]);
    }

    #[test]
    fn a_lossy_event_never_displaces_one_of_higher_priority() {
        let mut lanes = Lanes::default();
        for (n, lane) in
            [(1, Lane::Receipts), (2, Lane::Presence), (3, Lane::Presence), (4, Lane::Presence)]
        {
            assert_eq!(lanes.push(lane, event(n, 1), BOUND), Pushed::Queued);
        }
        assert_eq!(lanes.push(Lane::Typing, event(5, 1), BOUND), Pushed::Shed);
        assert_eq!(lanes.push(Lane::Presence, event(6, 1), BOUND), Pushed::Shed);
        assert_eq!(lanes.push(Lane::Receipts, event(7, 1), BOUND), Pushed::Queued);
        assert_eq!(drain(&mut lanes), [1, 7, 3, 4]);
    }

    #[test]
    fn bytes_are_bounded_too_and_one_event_always_fits() {
        let mut lanes = Lanes::default();
        assert_eq!(lanes.push(Lane::Messages, event(1, 1_000), BOUND), Pushed::Queued);
        assert_eq!(lanes.push(Lane::Messages, event(2, 1), BOUND), Pushed::Full);
        assert!(!lanes.is_half_empty(BOUND));
        lanes.pop();
        lanes.shrink();
        assert!(lanes.is_half_empty(BOUND));
        assert_eq!(lanes.push(Lane::Typing, event(3, 90), BOUND), Pushed::Queued);
        assert_eq!(
            lanes.push(Lane::Messages, event(4, 20), BOUND),
            Pushed::Queued,
            "sheds by bytes"
        );
        assert_eq!(drain(&mut lanes), [4]);
    }
}
