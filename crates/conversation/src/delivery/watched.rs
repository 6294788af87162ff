//! Delivery state of one conversation watched by an edge: which subscriber receives which change.
//!
//! Every change is delivered once, in `ver` order. A subscriber is *paused* when its outbox is full
//! or when it requests changes that it missed. A backfill then sends it changes from history until
//! it can rejoin the live events, without gaps or duplicates.

mod pausing;
mod requests;

use std::collections::VecDeque;

use wire::Epoch;

pub use self::requests::WatchRequest;
use super::subscriber::{State, Subscription, Waiting};
use super::{
    ChangePosition, Delivered, Effect, Outboxes, Pushed, StartAt, Subscriber, SubscriberId,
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
    place: Option<ChangePosition>,
    /// The last `ver` reported by the owner. That change is readable and will arrive on the feed.
    head_ver: u64,
    subscribers: Vec<Subscription<S>>,
    waiting: Vec<Waiting<S>>,
    /// Approximate number of ended subscribers that have not been removed yet.
    ended: usize,
    /// The most recent changes, buffered while any subscriber is paused.
    recent: Option<VecDeque<E>>,
    /// Whether the conversation is watched on the current stream. Further watch requests on that
    /// stream only check more users.
    established: bool,
}

impl<S, E> Default for Watched<S, E> {
    fn default() -> Self {
        Self {
            cursor: None,
            place: None,
            head_ver: 0,
            subscribers: Vec::new(),
            waiting: Vec::new(),
            ended: 0,
            recent: None,
            established: false,
        }
    }
}

impl<S: Subscriber, E: Delivered> Watched<S, E> {
    fn position(&self, id: SubscriberId) -> Option<usize> {
        self.subscribers.iter().position(|subscriber| subscriber.who.id() == id)
    }

    /// Returns the subscribers that currently receive live events.
    pub fn live(&self) -> impl Iterator<Item = &S> {
        let live = self.subscribers.iter().filter(|subscriber| subscriber.state == State::Live);
        live.map(|subscriber| &subscriber.who)
    }

    /// Returns the `ver` of the last delivered change, or `None` until the conversation's position
    /// is known.
    #[must_use]
    pub fn last(&self) -> Option<u64> {
        self.cursor.as_ref().map(EdgeCursor::last)
    }

    /// Returns the epoch of the last delivered change, if known.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.cursor.as_ref().and_then(EdgeCursor::epoch)
    }

    /// Returns the position up to which the matching subscribers have seen every change, and after
    /// which they have seen none. Returns `None` unless there is at least one such subscriber and
    /// all of them are live.
    #[must_use]
    pub fn seen_by(&self, is_one: impl Fn(&S) -> bool) -> Option<(ChangePosition, Epoch)> {
        let cursor = self.cursor.as_ref()?;
        let mut theirs = self.subscribers.iter().filter(|it| is_one(&it.who)).peekable();
        theirs.peek()?;
        let place = self.place.filter(|place| place.ver == cursor.last())?;
        theirs.all(|it| it.state == State::Live).then_some((place, cursor.epoch()?))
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
    pub fn add_pending(&mut self, who: S, at_ver: u64) {
        self.waiting.push(Waiting::new(who, StartAt::Now { at_ver }));
    }

    /// Adds a subscriber whose user became a member with the change after `ver`.
    pub fn join(&mut self, mut who: S, ver: u64) -> Vec<Effect<S>> {
        let Some(cursor) = self.cursor.as_ref().map(EdgeCursor::last) else {
            self.waiting.push(Waiting::new(who, StartAt::After(ver)));
            return Vec::new();
        };
        who.answered();
        let waiting = Waiting::new(who, StartAt::After(ver));
        self.subscribe(waiting, cursor, None).into_iter().collect()
    }

    /// Activates a pending subscriber. `head` is the position in the owner's response, if any.
    fn subscribe(
        &mut self,
        waiting: Waiting<S>,
        cursor: u64,
        head: Option<ChangePosition>,
    ) -> Option<Effect<S>> {
        let Waiting { who, from, readds, pause, .. } = waiting;
        let (state, backfill) = match from {
            StartAt::Now { at_ver } if at_ver > cursor + 1 => (State::After(at_ver - 1), None),
            StartAt::After(ver) if ver > cursor => (State::After(ver), None),
            StartAt::After(ver) if ver < cursor => {
                self.recent.get_or_insert_default();
                // A pending `sync` sends the messages up to this seq.
                let have =
                    head.filter(|head| head.ver == ver).unwrap_or(ChangePosition { ver, seq: 0 });
                (State::Paused, Some(Effect::Backfill { to: who.clone(), have, overflow: None }))
            }
            StartAt::Now { .. } | StartAt::After(_) => (State::Live, None),
        };
        if self.subscribers.is_empty() {
            // Most conversations, including every user stream, have a single subscriber per edge.
            self.subscribers.reserve_exact(1);
        }
        let pause = pause && state != State::Paused;
        self.subscribers.push(Subscription {
            who,
            state,
            readds,
            pause,
            forks: Vec::new(),
            ahead: None,
        });
        backfill
    }

    /// Records that a subscriber's user was re-added after `ver`. The preceding removal may not
    /// have been delivered yet.
    pub fn note_readd(&mut self, id: SubscriberId, ver: u64) {
        let subscribed = self.subscribers.iter_mut().find(|known| known.who.id() == id);
        let readds = match subscribed {
            Some(subscriber) => Some(&mut subscriber.readds),
            None => {
                let waiting = self.waiting.iter_mut().find(|known| known.who.id() == id);
                waiting.map(|waiting| &mut waiting.readds)
            }
        };
        if let Some(readds) = readds {
            readds.note(ver);
        }
    }

    /// Records that a subscriber has ended. Ended subscribers are removed in batches, because
    /// scanning on every call would be quadratic when thousands disconnect at once.
    pub fn note_ended(&mut self) {
        self.ended += 1;
        if self.ended * 2 >= self.subscribers.len() + self.waiting.len() {
            self.ended = 0;
            self.subscribers.retain(|subscriber| !subscriber.who.has_ended());
            self.waiting.retain(|waiting| !waiting.who.has_ended());
            self.subscribers.shrink_to(self.subscribers.len() * 2);
            self.forget_recent();
        }
    }

    /// Handles a backfill having sent change `ver`, which removes the subscriber's user. Returns
    /// the position after which the user is a member again. If there is none, removes the
    /// subscriber and returns `None`.
    pub fn remove(&mut self, id: SubscriberId, ver: u64) -> Option<ChangePosition> {
        let at = self.position(id)?;
        let readd = self.subscribers[at].readds.after(ver);
        if readd.is_none() {
            self.subscribers.swap_remove(at);
            self.forget_recent();
        }
        readd.map(|ver| ChangePosition { ver, seq: 0 })
    }

    fn forget_recent(&mut self) {
        let is_paused = |subscriber: &Subscription<S>| subscriber.state == State::Paused;
        if self.recent.is_some() && !self.subscribers.iter().any(is_paused) {
            self.recent = None;
        }
    }

    /// Resets the watch state for a new stream to the owner, on which the conversation must be
    /// watched again.
    pub fn begin_stream(&mut self) {
        self.established = false;
        self.waiting.iter_mut().for_each(|waiting| waiting.asked = None);
        if let Some(cursor) = &mut self.cursor {
            // The new watch replays the missing changes.
            cursor.retry();
        }
    }

    /// Records that the owner has stopped sending live changes. The next watch request includes the
    /// position to resume from.
    pub fn note_lagged(&mut self) {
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
        let mut known = cursor.epoch();
        match cursor.offer(event.ver(), event.epoch(), event) {
            Next::Forked(event) => {
                self.go_back(&event, &mut effects);
                self.deliver(event, outboxes, &mut effects);
            }
            Next::Deliver(events) => {
                for event in events {
                    let epoch = event.epoch();
                    if known.is_none_or(|known| known < epoch) {
                        self.begin_term(&event);
                    }
                    known = Some(epoch);
                    self.deliver(event, outboxes, &mut effects);
                }
            }
            Next::Stale => {}
            Next::Hole { after_ver, ask } => {
                effects.extend(ask.then_some(Effect::Hole { after_ver }));
            }
        }
        effects
    }

    /// Rewinds to just before `event`, the first change that replaces history lost with a region.
    /// No subscriber has received any of the replacement yet.
    fn go_back(&mut self, event: &E, effects: &mut Vec<Effect<S>>) {
        let ver = event.ver() - 1;
        let known = event.seqs().map(|seqs| ChangePosition { ver, seq: seqs.before });
        let to = known.unwrap_or(ChangePosition { ver, seq: 0 });
        self.place = known;
        self.head_ver = ver;
        if let Some(recent) = &mut self.recent {
            recent.clear();
        }
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::After(from) => subscriber.state = State::After(ver.min(from)),
                State::Paused => subscriber.note_term(to, event.epoch()),
                State::Live | State::Gone => {}
            }
        }
        for waiting in &mut self.waiting {
            if let StartAt::After(from) = &mut waiting.from {
                *from = ver.min(*from);
            }
        }
        effects.push(Effect::Forked { after_ver: ver });
    }

    /// Handles `event` being the first change of a later term. If a backfill has sent a subscriber
    /// changes of an older term beyond this point, those changes were lost with a region.
    fn begin_term(&mut self, event: &E) {
        let (ver, epoch) = (event.ver() - 1, event.epoch());
        let known = event.seqs().map(|seqs| seqs.before).or(self.place.map(|place| place.seq));
        let before = ChangePosition { ver, seq: known.unwrap_or(0) };
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::Paused => subscriber.note_term(before, epoch),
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
        let known_before = seqs.map(|seqs| seqs.before).or(self.place.map(|place| place.seq));
        let before = ChangePosition { ver: ver - 1, seq: known_before.unwrap_or(0) };
        let after =
            seqs.map(|seqs| seqs.after).or(known_before).map(|seq| ChangePosition { ver, seq });
        self.place = after;
        self.head_ver = self.head_ver.max(ver);
        let (mut is_paused, mut is_gone) = (false, false);
        for subscriber in &mut self.subscribers {
            match subscriber.state {
                State::Paused => {
                    is_paused = true;
                    continue;
                }
                State::Gone => continue,
                State::After(from) if ver <= from => continue,
                State::After(_) => (subscriber.state, subscriber.ahead) = (State::Live, None),
                State::Live => {}
            }
            if subscriber.pause && known_before.is_some() {
                (subscriber.pause, subscriber.state) = (false, State::Paused);
                is_paused = true;
                let to = subscriber.who.clone();
                effects.push(Effect::Backfill { to, have: before, overflow: None });
                continue;
            }
            match outboxes.push(&subscriber.who, &event) {
                Pushed::Queued if event.removes(subscriber.who.user()) => {
                    match subscriber.readds.after(ver) {
                        Some(readd) => subscriber.state = State::After(readd),
                        None => {
                            effects.push(Effect::Detached(subscriber.who.clone()));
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
                    let to = subscriber.who.clone();
                    effects.push(Effect::Backfill { to, have: before, overflow });
                }
            }
        }
        if is_gone {
            self.subscribers.retain(|subscriber| subscriber.state != State::Gone);
        }
        if is_paused {
            let recent = self.recent.get_or_insert_default();
            recent.push_back(event);
            if recent.len() > RECENT_MAX {
                recent.pop_front();
            }
        }
    }

    /// Marks everything up to the owner's head as delivered. Used only by tests, to verify that a
    /// checker detects this bug.
    #[doc(hidden)]
    pub fn skip_to(&mut self, head: ChangePosition, epoch: Option<Epoch>) {
        if self.cursor.as_ref().is_some_and(|cursor| cursor.last() < head.ver) {
            (self.cursor, self.place) = (Some(EdgeCursor::after(head.ver, epoch)), Some(head));
        }
    }
}
