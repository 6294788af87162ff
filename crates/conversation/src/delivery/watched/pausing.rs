//! Pausing a subscriber for a backfill, and resuming live delivery afterwards.

use std::collections::VecDeque;

use super::Watched;
use crate::delivery::subscriber::State;
use crate::delivery::{
    ChangePosition, Delivered, Effect, Outboxes, Pause, Progress, Pushed, Rejoined, Subscriber,
    SubscriberId,
};
use crate::edge_cursor::EdgeCursor;

impl<S: Subscriber, E: Delivered> Watched<S, E> {
    /// Pauses live delivery to a subscriber so that it can be sent the changes it missed. Returns
    /// `None` if it is not subscribed.
    pub fn pause(&mut self, id: SubscriberId) -> Option<Pause> {
        let Some(at) = self.position(id) else {
            let waiting = self.waiting.iter_mut().find(|waiting| waiting.who.id() == id)?;
            waiting.pause = true;
            return Some(Pause::Pending);
        };
        let subscriber = &mut self.subscribers[at];
        match (subscriber.state, self.place) {
            (State::Paused, _) => Some(Pause::Already),
            (state, Some(place)) if state.is_live_at(place.ver) => {
                (subscriber.pause, subscriber.state) = (false, State::Paused);
                self.recent.get_or_insert_default();
                Some(Pause::At(place))
            }
            // The seq at the subscriber's start position becomes known with its first change.
            (State::Live | State::After(_), _) => {
                subscriber.pause = true;
                Some(Pause::Pending)
            }
            (State::Gone, _) => None,
        }
    }

    /// Pauses the subscribers with a pending pause whose position is now known.
    pub(super) fn pause_pending(&mut self, effects: &mut Vec<Effect<S>>) {
        let Some(have) = self.place else { return };
        for subscriber in &mut self.subscribers {
            if subscriber.pause && subscriber.state.is_live_at(have.ver) {
                (subscriber.pause, subscriber.state) = (false, State::Paused);
                self.recent.get_or_insert_default();
                let to = subscriber.who.clone();
                effects.push(Effect::Backfill { to, have, overflow: None });
            }
        }
    }

    /// Tries to resume live delivery to a paused subscriber, first queueing the buffered changes
    /// that arrived during the backfill. Updates `progress` accordingly.
    pub fn rejoin(
        &mut self,
        id: SubscriberId,
        progress: &mut Progress,
        outboxes: &mut impl Outboxes<S, E>,
    ) -> Rejoined {
        let (Some(at), Some(cursor)) =
            (self.position(id), self.cursor.as_ref().map(EdgeCursor::last))
        else {
            return Rejoined::Gone;
        };
        let subscriber = &mut self.subscribers[at];
        if let Some(to) = subscriber.take_resume_at(progress) {
            *progress = Progress::from(to);
        }
        // The feed has yet to deliver that term. Rejoining now would deliver its changes twice.
        let known = self.cursor.as_ref().and_then(EdgeCursor::epoch);
        if known.is_some_and(|known| progress.is_beyond(known)) {
            return Rejoined::Missing;
        }
        let mut have = progress.have();
        let recent = self.recent.as_ref();
        let first = recent.and_then(VecDeque::front).map(Delivered::ver);
        if have.ver < cursor && first.is_none_or(|first| first > have.ver + 1) {
            return Rejoined::Missing;
        }
        let mut gone = false;
        for event in recent.into_iter().flatten() {
            if event.ver() <= have.ver {
                continue;
            }
            // If the backfill has reached a later term, the buffered change was lost in a fork.
            let is_lost = progress.is_beyond(event.epoch());
            if is_lost {
                return Rejoined::Missing;
            }
            let is_known = progress.has_message(event.seqs());
            if !is_known && outboxes.push(&subscriber.who, event) == Pushed::Full {
                return Rejoined::Missing;
            }
            let seq = event.seqs().map_or(have.seq, |seqs| seqs.after);
            have = ChangePosition { ver: event.ver(), seq };
            if event.removes(subscriber.who.user()) {
                match subscriber.readds.after(event.ver()) {
                    Some(readd) => have.ver = readd,
                    None => gone = true,
                }
            }
            progress.brought(have, event.epoch());
            if gone {
                break;
            }
        }
        if gone {
            self.subscribers.swap_remove(at);
            self.forget_recent();
            return Rejoined::Gone;
        }
        if have.ver < self.head_ver || progress.is_short() {
            // The owner or the client has reported changes that have not arrived yet.
            return Rejoined::Missing;
        }
        let is_ahead = have.ver > cursor;
        subscriber.state = if is_ahead { State::After(have.ver) } else { State::Live };
        subscriber.ahead = is_ahead.then(|| Box::new(progress.clone()));
        self.forget_recent();
        Rejoined::Live { head: have }
    }
}
