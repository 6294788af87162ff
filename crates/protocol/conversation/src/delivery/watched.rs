//! Delivery state of one conversation watched by an edge: which subscriber receives which change.
//!
//! Every change is delivered once, in `ver` order. A subscriber is *paused* when its outbox is full
//! or when it requests changes that it missed. A backfill then sends it changes from history until
//! it can rejoin the live events, without gaps or duplicates.

mod floors;
mod pausing;
mod requests;

use std::collections::VecDeque;

use wire::Epoch;

pub use self::requests::WatchRequest;
use super::subscriber::{State, Subscription, Waiting};
use super::{
    ChangePosition, Deliverable, Effect, Outboxes, Pushed, StartAt, Subscriber, SubscriberId,
};
use crate::edge_cursor::{EdgeCursor, Next};

/// Number of recent changes buffered for paused subscribers, so that the last step of a backfill
/// needs no request to the owner.
const RECENT_MAX: usize = 256;

/// The subscribers and delivery position of one conversation at an edge.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Watched<S, E> {
    /// `None` until the conversation's position is known.
    cursor: Option<EdgeCursor<E>>,
    /// The position of the cursor. `None` while the seq at that position is unknown.
    position: Option<ChangePosition>,
    /// The owner's head, if the position is unknown until the cursor reaches it.
    awaited_head: Option<(ChangePosition, Epoch)>,
    /// The start of the cursor, if that is a [floor](floors) and the owner has not responded yet.
    seed: Option<u64>,
    /// The changes up to this `ver` are replayed only for the subscribers that have a floor.
    replayed_ver: u64,
    /// The last `ver` reported by the owner. That change is readable and will arrive on the feed.
    head_ver: u64,
    subscribers: Vec<Subscription<S>>,
    waiting: Vec<Waiting<S>>,
    /// Approximate number of ended subscribers that have not been removed yet.
    ended: usize,
    /// The most recent changes, buffered while any subscriber is paused or has a floor.
    recent: Option<VecDeque<E>>,
    /// Whether the conversation is watched on the current stream. Further watch requests on that
    /// stream only check more users.
    established: bool,
}

impl<S, E> Default for Watched<S, E> {
    fn default() -> Self {
        Self {
            cursor: None,
            position: None,
            awaited_head: None,
            seed: None,
            replayed_ver: 0,
            head_ver: 0,
            subscribers: Vec::new(),
            waiting: Vec::new(),
            ended: 0,
            recent: None,
            established: false,
        }
    }
}

impl<S: Subscriber, E: Deliverable> Watched<S, E> {
    fn index_of(&self, id: SubscriberId) -> Option<usize> {
        self.subscribers.iter().position(|subscriber| subscriber.client.id() == id)
    }

    /// Returns the subscribers that currently receive live events.
    pub fn live(&self) -> impl Iterator<Item = &S> {
        let live = self.subscribers.iter().filter(|subscriber| subscriber.state == State::Live);
        live.map(|subscriber| &subscriber.client)
    }

    /// Returns all subscribers, including pending ones.
    pub fn all(&self) -> impl Iterator<Item = &S> {
        let pending = self.waiting.iter().map(|waiting| &waiting.client);
        self.subscribers.iter().map(|subscriber| &subscriber.client).chain(pending)
    }

    /// Returns the subscribers that a backfill is catching up.
    pub fn paused(&self) -> impl Iterator<Item = &S> {
        let paused = self.subscribers.iter().filter(|subscriber| subscriber.state == State::Paused);
        paused.map(|subscriber| &subscriber.client)
    }

    /// Returns the `ver` of the last delivered change, or `None` until the conversation's position
    /// is known.
    #[must_use]
    pub fn last(&self) -> Option<u64> {
        self.cursor.as_ref().map(EdgeCursor::last)
    }

    /// Returns the seq of the last delivered message, if known.
    #[must_use]
    pub fn last_seq(&self) -> Option<u64> {
        self.position.map(|position| position.seq)
    }

    /// Returns the last `ver` that the owner has reported or that was delivered.
    #[must_use]
    pub fn head_ver(&self) -> u64 {
        self.head_ver
    }

    /// Returns the seq of the last delivered message, or 0 if that is not known. Returns `None`
    /// unless the owner has confirmed that the subscriber's user is a member.
    #[must_use]
    pub fn seq_for(&self, id: SubscriberId) -> Option<u64> {
        self.index_of(id).map(|_| self.position.map_or(0, |position| position.seq))
    }

    /// Returns the epoch of the last delivered change, if known.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.cursor.as_ref().and_then(EdgeCursor::epoch)
    }

    /// Returns the position up to which the matching subscribers have seen every change, and after
    /// which they have seen none. Returns `None` unless there is at least one such subscriber and
    /// all of them are live. The epoch is 0 if the watch started after a known `ver`, as that of a
    /// user stream does, and no change has arrived since.
    #[must_use]
    pub fn seen_by(&self, predicate: impl Fn(&S) -> bool) -> Option<(ChangePosition, Epoch)> {
        let cursor = self.cursor.as_ref()?;
        let mut matching = self.subscribers.iter().filter(|it| predicate(&it.client)).peekable();
        matching.peek()?;
        let position = self.position.filter(|position| position.ver == cursor.last())?;
        matching
            .all(|it| it.state == State::Live)
            .then_some((position, cursor.epoch().unwrap_or_default()))
    }

    /// Returns whether the conversation has no subscribers, including pending ones.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.subscribers.is_empty() && self.waiting.is_empty()
    }

    /// Returns whether the conversation has no cursor yet, so its position must be requested from
    /// the owner.
    #[must_use]
    pub fn is_unwatched(&self) -> bool {
        self.cursor.is_none()
    }

    /// Returns whether a watch request has been sent on the current stream.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.established
    }

    /// Adds a subscriber for future changes. It stays pending until the owner confirms that the
    /// user is a member.
    pub fn add_pending(&mut self, client: S, at_ver: u64) {
        self.waiting.push(Waiting::new(client, StartAt::Now { at_ver }));
    }

    /// Adds a subscriber whose user became a member with the change after `ver`.
    pub fn join(&mut self, mut client: S, ver: u64) -> Vec<Effect<S>> {
        let Some(cursor) = self.cursor.as_ref().map(EdgeCursor::last) else {
            self.waiting.push(Waiting::new(client, StartAt::After(ver)));
            return Vec::new();
        };
        client.on_response();
        let waiting = Waiting::new(client, StartAt::After(ver));
        self.subscribe(waiting, cursor, None).into_iter().collect()
    }

    /// Activates a pending subscriber. `head` is the position in the owner's response, if any.
    fn subscribe(
        &mut self,
        waiting: Waiting<S>,
        cursor: u64,
        head: Option<ChangePosition>,
    ) -> Option<Effect<S>> {
        let Waiting { client, from, readds, pause_pending: pause, .. } = waiting;
        let (state, backfill) = match from {
            StartAt::Now { at_ver } if at_ver > cursor + 1 => (State::After(at_ver - 1), None),
            StartAt::After(ver) if ver > cursor => (State::After(ver), None),
            StartAt::After(ver) if ver < cursor => {
                self.recent.get_or_insert_default();
                // A pending `sync` sends the messages up to this seq.
                let position =
                    head.filter(|head| head.ver == ver).unwrap_or(ChangePosition { ver, seq: 0 });
                (
                    State::Paused,
                    Some(Effect::Backfill { to: client.clone(), position, overflow: None }),
                )
            }
            StartAt::Now { .. } | StartAt::After(_) => (State::Live, None),
        };
        if self.subscribers.is_empty() {
            // Most conversations, including every user stream, have a single subscriber per edge.
            self.subscribers.reserve_exact(1);
        }
        let pause = pause && state != State::Paused;
        self.subscribers.push(Subscription {
            client,
            state,
            readds,
            pause_pending: pause,
            forks: Vec::new(),
            ahead: None,
        });
        backfill
    }

    /// Records that a subscriber's user was re-added after `ver`. The preceding removal may not
    /// have been delivered yet.
    pub fn record_readd(&mut self, id: SubscriberId, ver: u64) -> Vec<Effect<S>> {
        if let Some(index) = self.index_of(id) {
            self.subscribers[index].readds.insert(ver);
        } else if let Some(index) = self.waiting_index_of(id) {
            self.waiting[index].readds.insert(ver);
            if self.waiting[index].awaits_leave() {
                return self.start_after(index, ver);
            }
        }
        Vec::new()
    }

    /// Records that a subscriber has ended. Ended subscribers are removed in batches, because
    /// scanning on every call would be quadratic when thousands disconnect at once.
    pub fn record_ended(&mut self) {
        self.ended += 1;
        if self.ended * 2 >= self.subscribers.len() + self.waiting.len() {
            self.ended = 0;
            self.subscribers.retain(|subscriber| !subscriber.client.has_ended());
            self.waiting.retain(|waiting| !waiting.client.has_ended());
            self.subscribers.shrink_to(self.subscribers.len() * 2);
            self.release_recent();
        }
    }

    /// Handles a backfill having sent change `ver`, which removes the subscriber's user. Returns
    /// the position after which the user is a member again. If there is none, removes the
    /// subscriber and returns `None`.
    pub fn remove(&mut self, id: SubscriberId, ver: u64) -> Option<ChangePosition> {
        let index = self.index_of(id)?;
        let readd = self.subscribers[index].readds.after(ver);
        if readd.is_none() {
            self.subscribers.swap_remove(index);
            self.release_recent();
        }
        readd.map(|ver| ChangePosition { ver, seq: 0 })
    }

    fn release_recent(&mut self) {
        let is_paused = |subscriber: &Subscription<S>| subscriber.state == State::Paused;
        if self.recent.is_some() && !self.subscribers.iter().any(is_paused) && !self.has_floors() {
            self.recent = None;
        }
    }

    /// Resets the watch state for a new stream to the owner, on which the conversation must be
    /// watched again.
    pub fn begin_stream(&mut self) {
        self.established = false;
        self.waiting.iter_mut().for_each(|waiting| waiting.request_id = None);
        if let Some(cursor) = &mut self.cursor {
            // The new watch replays the missing changes.
            cursor.retry();
        }
    }

    /// Records that the owner has stopped sending live changes. The next watch request includes the
    /// position to resume from.
    pub fn record_lagged(&mut self) {
        self.established = false;
    }

    /// Handles the completion or failure of a request for missing changes. If a gap remains,
    /// returns the `ver` that precedes it.
    pub fn retry_hole(&mut self) -> Option<u64> {
        self.cursor.as_mut()?.retry()
    }

    /// Handles a change received from the owner.
    pub fn offer(&mut self, event: E, outboxes: &mut impl Outboxes<S, E>) -> Vec<Effect<S>> {
        let mut effects = Vec::new();
        let Some(cursor) = &mut self.cursor else { return effects };
        let mut last_epoch = cursor.epoch();
        match cursor.offer(event.ver(), event.epoch(), event) {
            Next::Forked(event) => {
                self.rewind(&event, &mut effects);
                self.deliver(event, outboxes, &mut effects);
            }
            Next::Deliver(events) => {
                for event in events {
                    let epoch = event.epoch();
                    if last_epoch.is_none_or(|last_epoch| last_epoch < epoch) {
                        self.begin_term(&event);
                    }
                    last_epoch = Some(epoch);
                    self.deliver(event, outboxes, &mut effects);
                }
            }
            Next::Stale => {}
            Next::Hole { after_ver, request: ask } => {
                effects.extend(ask.then_some(Effect::Hole { after_ver }));
            }
        }
        effects
    }

    /// Rewinds to just before `event`, the first change that replaces history lost with a region.
    /// No subscriber has received any of the replacement yet.
    fn rewind(&mut self, event: &E, effects: &mut Vec<Effect<S>>) {
        let ver = event.ver() - 1;
        let position = event.seqs().map(|seqs| ChangePosition { ver, seq: seqs.before });
        let to = position.unwrap_or(ChangePosition { ver, seq: 0 });
        self.position = position;
        (self.head_ver, self.replayed_ver) = (ver, 0);
        if let Some(recent) = &mut self.recent {
            recent.clear();
        }
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::After(from) => subscriber.state = State::After(ver.min(from)),
                State::Paused => subscriber.record_term(to, event.epoch()),
                State::Live | State::Gone => {}
            }
        }
        for waiting in &mut self.waiting {
            if let StartAt::After(from) = &mut waiting.from {
                *from = ver.min(*from);
            }
            if let Some(floor) = &mut waiting.floor {
                floor.ver = ver.min(floor.ver);
            }
        }
        effects.push(Effect::Forked { after_ver: ver });
    }

    /// Handles `event` being the first change of a later term. If a backfill has sent a subscriber
    /// changes of an older term beyond this point, those changes were lost with a region.
    fn begin_term(&mut self, event: &E) {
        let (ver, epoch) = (event.ver() - 1, event.epoch());
        let seq =
            event.seqs().map(|seqs| seqs.before).or(self.position.map(|position| position.seq));
        let before = ChangePosition { ver, seq: seq.unwrap_or(0) };
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::Paused => subscriber.record_term(before, epoch),
                State::After(_) => {
                    let ahead = subscriber.ahead.as_ref();
                    if ahead.is_some_and(|ahead| ahead.last_before(epoch) > ver) {
                        (subscriber.state, subscriber.ahead) = (State::Live, None);
                    }
                }
                State::Live | State::Gone => {}
            }
        }
    }

    /// Delivers the next change to all live subscribers.
    fn deliver(
        &mut self,
        event: E,
        outboxes: &mut impl Outboxes<S, E>,
        effects: &mut Vec<Effect<S>>,
    ) {
        let ver = event.ver();
        let seqs = event.seqs();
        let seq_before =
            seqs.map(|seqs| seqs.before).or(self.position.map(|position| position.seq));
        let before = ChangePosition { ver: ver - 1, seq: seq_before.unwrap_or(0) };
        let after =
            seqs.map(|seqs| seqs.after).or(seq_before).map(|seq| ChangePosition { ver, seq });
        let awaited = self.awaited_head.take_if(|(head, _)| head.ver <= ver);
        let awaited = awaited.filter(|(head, epoch)| (head.ver, *epoch) == (ver, event.epoch()));
        self.position = after.or(awaited.map(|(head, _)| head));
        self.head_ver = self.head_ver.max(ver);
        let (mut is_paused, mut is_gone) = (false, false);
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::Paused => {
                    is_paused = true;
                    continue;
                }
                State::Gone => continue,
                State::After(from) if ver <= from => {
                    outboxes.skip(&subscriber.client, &event);
                    if ver == from && ver <= self.replayed_ver && subscriber.ahead.is_none() {
                        subscriber.state = State::Live;
                    }
                    continue;
                }
                State::After(_) => (subscriber.state, subscriber.ahead) = (State::Live, None),
                State::Live => {}
            }
            if subscriber.pause_pending && seq_before.is_some() {
                (subscriber.pause_pending, subscriber.state) = (false, State::Paused);
                is_paused = true;
                let to = subscriber.client.clone();
                effects.push(Effect::Backfill { to, position: before, overflow: None });
                continue;
            }
            match outboxes.push(&subscriber.client, &event) {
                Pushed::Queued if event.removes(subscriber.client.user()) => {
                    match subscriber.readds.after(ver) {
                        Some(readd) => subscriber.state = State::After(readd),
                        None => {
                            effects.push(Effect::Detached(subscriber.client.clone()));
                            subscriber.state = State::Gone;
                            is_gone = true;
                        }
                    }
                }
                Pushed::Queued => {}
                Pushed::Full => {
                    is_paused = true;
                    subscriber.state = State::Paused;
                    let overflow = Some(after.map_or(before.seq, |after| after.seq));
                    let to = subscriber.client.clone();
                    effects.push(Effect::Backfill { to, position: before, overflow });
                }
            }
        }
        if is_gone {
            self.subscribers.retain(|subscriber| subscriber.state != State::Gone);
        }
        if let Some(recent) = &mut self.recent
            && let Some(replaced) = recent.iter().rposition(|it| event.replaces_text_of(it))
        {
            // The buffer must be contiguous. Backfills read these changes from history instead,
            // which has only the current text.
            recent.drain(..=replaced);
        }
        if is_paused || self.has_floors() {
            let recent = self.recent.get_or_insert_default();
            recent.push_back(event);
            if recent.len() > RECENT_MAX {
                recent.pop_front();
            }
        } else {
            self.recent = None;
        }
    }

    /// Marks everything up to the owner's head as delivered. Used only by tests, to verify that a
    /// checker detects this bug.
    #[doc(hidden)]
    pub fn skip_to(&mut self, head: ChangePosition, epoch: Option<Epoch>) {
        if self.cursor.as_ref().is_some_and(|cursor| cursor.last() < head.ver) {
            (self.cursor, self.position) = (Some(EdgeCursor::after(head.ver, epoch)), Some(head));
        }
    }
}
