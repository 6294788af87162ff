//! Pausing a subscriber for a backfill, and resuming live delivery afterwards.

use std::collections::VecDeque;

use super::Watched;
use crate::delivery::subscriber::State;
use crate::delivery::{
    ChangePosition, Deliverable, Effect, Outboxes, Pause, Progress, Pushed, RejoinOutcome,
    Subscriber, SubscriberId,
};
use crate::edge_cursor::EdgeCursor;

impl<S: Subscriber, E: Deliverable> Watched<S, E> {
    /// Pauses live delivery to a subscriber so that it can be sent the changes it missed. Returns
    /// `None` if it is not subscribed.
    pub fn pause(&mut self, id: SubscriberId) -> Option<Pause> {
        let Some(index) = self.index_of(id) else {
            let waiting = self.waiting.iter_mut().find(|waiting| waiting.client.id() == id)?;
            waiting.pause_pending = true;
            return Some(Pause::Pending);
        };
        let subscriber = &mut self.subscribers[index];
        match (subscriber.state, self.position) {
            (State::Paused, _) => Some(Pause::Already),
            (state, Some(position)) if state.is_live_at(position.ver) => {
                (subscriber.pause_pending, subscriber.state) = (false, State::Paused);
                self.recent.get_or_insert_default();
                Some(Pause::At(position))
            }
            // The seq at the subscriber's start position becomes known with its first change.
            (State::Live | State::After(_), _) => {
                subscriber.pause_pending = true;
                Some(Pause::Pending)
            }
            (State::Gone, _) => None,
        }
    }

    /// Pauses the subscribers with a pending pause whose position is now known.
    pub(super) fn pause_pending(&mut self, effects: &mut Vec<Effect<S>>) {
        let Some(position) = self.position else { return };
        for subscriber in &mut self.subscribers {
            if subscriber.pause_pending && subscriber.state.is_live_at(position.ver) {
                (subscriber.pause_pending, subscriber.state) = (false, State::Paused);
                self.recent.get_or_insert_default();
                let to = subscriber.client.clone();
                effects.push(Effect::Backfill { to, position, overflow: None });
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
    ) -> RejoinOutcome {
        let (Some(index), Some(cursor)) =
            (self.index_of(id), self.cursor.as_ref().map(EdgeCursor::last))
        else {
            return RejoinOutcome::Gone;
        };
        let subscriber = &mut self.subscribers[index];
        if let Some(to) = subscriber.take_resume_at(progress) {
            *progress = Progress::from(to);
        }
        // The feed has yet to deliver that term. Rejoining now would deliver its changes twice.
        let last_epoch = self.cursor.as_ref().and_then(EdgeCursor::epoch);
        if last_epoch.is_some_and(|last_epoch| progress.is_beyond(last_epoch)) {
            return RejoinOutcome::Missing;
        }
        let mut position = progress.position();
        let recent = self.recent.as_ref();
        let first = recent.and_then(VecDeque::front).map(Deliverable::ver);
        if position.ver < cursor && first.is_none_or(|first| first > position.ver + 1) {
            return RejoinOutcome::Missing;
        }
        let mut removed = false;
        for event in recent.into_iter().flatten() {
            if event.ver() <= position.ver {
                continue;
            }
            // If the backfill has reached a later term, the buffered change was lost in a fork.
            let is_lost = progress.is_beyond(event.epoch());
            if is_lost {
                return RejoinOutcome::Missing;
            }
            let is_member = progress.admit(event, subscriber.client.user());
            if !is_member || progress.has_change(event.ver(), event.seqs()) {
                outboxes.skip(&subscriber.client, event);
            } else if outboxes.push(&subscriber.client, event) == Pushed::Full {
                return RejoinOutcome::Missing;
            }
            let seq = event.seqs().map_or(position.seq, |seqs| seqs.after);
            position = ChangePosition { ver: event.ver(), seq };
            if progress.stops_at(event, subscriber.client.user()) {
                match subscriber.readds.after(event.ver()) {
                    Some(readd) => progress.record_absent(readd),
                    None => removed = true,
                }
            }
            progress.record_sent(position, event.epoch());
            if removed {
                break;
            }
        }
        if removed {
            self.subscribers.swap_remove(index);
            self.release_recent();
            return RejoinOutcome::Gone;
        }
        if position.ver < self.head_ver || progress.is_behind_client() {
            // The owner or the client has reported changes that have not arrived yet.
            return RejoinOutcome::Missing;
        }
        let position = progress.skip_absence();
        let is_ahead = position.ver > cursor;
        subscriber.state = if is_ahead { State::After(position.ver) } else { State::Live };
        subscriber.ahead = is_ahead.then(|| Box::new(progress.clone()));
        self.release_recent();
        RejoinOutcome::Live { head: position }
    }
}
