//! Watch requests to the shard owner, and the handling of their responses.

use wire::{Epoch, UserId};

use super::Watched;
use crate::delivery::subscriber::Waiting;
use crate::delivery::{ChangePosition, Deliverable, Effect, StartAt, Subscriber};
use crate::edge_cursor::EdgeCursor;

/// The parameters of a watch request to the shard owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    pub after_ver: Option<u64>,
    /// The epoch of the change `after_ver`.
    pub after_epoch: Option<Epoch>,
    /// Users whose membership the owner must check, sorted.
    pub users: Vec<UserId>,
    /// Whether more users remain to be checked.
    pub more: bool,
}

impl<S: Subscriber, E: Deliverable> Watched<S, E> {
    /// Builds watch request `rid`, which includes at most `limit` users.
    pub fn build_request(&mut self, rid: u64, limit: usize) -> WatchRequest {
        let start = self.cursor.as_ref().map(EdgeCursor::last).or_else(|| self.first_start());
        let after_ver = start.filter(|_| !self.established);
        self.established = true;
        if self.cursor.is_none() {
            self.cursor = after_ver.map(|ver| EdgeCursor::after(ver, None));
        }
        let after_epoch =
            self.cursor.as_ref().filter(|_| after_ver.is_some()).and_then(EdgeCursor::epoch);
        let is_unsent = |waiting: &&mut Waiting<S>| {
            waiting.request_id.is_none()
                && matches!(waiting.from, StartAt::Now { .. })
                && !waiting.awaits_leave()
        };
        let mut unsent = self.waiting.iter_mut().filter(is_unsent);
        let mut users = Vec::new();
        for waiting in unsent.by_ref().take(limit) {
            waiting.request_id = Some(rid);
            users.push(waiting.client.user().clone());
        }
        let more = unsent.next().is_some();
        users.sort_unstable();
        users.dedup();
        WatchRequest { after_ver, after_epoch, users, more }
    }

    /// Returns the start of the first watch: the earliest position requested by a pending
    /// subscriber.
    fn first_start(&self) -> Option<u64> {
        let start = |waiting: &Waiting<S>| match waiting.from {
            StartAt::After(ver) => Some(ver),
            StartAt::Now { .. } => None,
        };
        self.waiting.iter().filter_map(start).min()
    }

    /// Handles the owner's response to watch request `rid`. `is_member` reports the membership of
    /// the users in that request.
    pub fn on_response(
        &mut self,
        rid: u64,
        head: ChangePosition,
        head_epoch: Option<Epoch>,
        is_member: impl Fn(&UserId) -> bool,
    ) -> Vec<Effect<S>> {
        let cursor = self.cursor.get_or_insert_with(|| EdgeCursor::after(head.ver, head_epoch));
        // Changes also arrive through a relay and may overtake the response. That is not the case
        // if the head has a newer epoch: then the changes delivered here were lost with a region.
        let is_ahead = head.ver < cursor.last()
            && head_epoch.zip(cursor.epoch()).is_some_and(|(head, last)| head <= last);
        let cursor = cursor.last();
        self.head_ver = head.ver;
        if head.ver == cursor {
            self.position.get_or_insert(head);
        }
        self.awaited_head = head_epoch.filter(|_| self.position.is_none()).map(|it| (head, it));
        let mut effects = Vec::new();
        for mut waiting in self.take_waiting(rid) {
            waiting.client.on_response();
            // A subscriber added by `join` was a member at that point. A later removal arrives as a
            // change of the conversation.
            if matches!(waiting.from, StartAt::Now { .. }) && !is_member(waiting.client.user()) {
                match waiting.readds.after(0) {
                    Some(ver) => waiting.from = StartAt::After(ver),
                    None => {
                        effects.push(Effect::Detached(waiting.client));
                        continue;
                    }
                }
            }
            // A backfill may encounter a removal that precedes the current membership.
            if let StartAt::Now { at_ver } = waiting.from
                && (3..=head.ver).contains(&at_ver)
            {
                waiting.readds.insert(at_ver - 1);
            }
            // A user who was a member at the head may have been removed since, so replay the later
            // changes.
            if is_ahead && let StartAt::Now { at_ver } = waiting.from {
                waiting.from = StartAt::After(head.ver.max(at_ver.saturating_sub(1)));
            }
            // The replay from another subscriber's floor may precede this user's membership.
            if cursor < self.replayed_ver
                && let StartAt::Now { at_ver } = waiting.from
            {
                self.replayed_ver = self.replayed_ver.max(head.ver);
                waiting.from = StartAt::After(head.ver.max(at_ver.saturating_sub(1)));
            }
            effects.extend(self.subscribe(waiting, cursor, Some(head)));
        }
        self.pause_pending(&mut effects);
        self.release_recent();
        effects
    }

    /// Returns the subscribers waiting for the response to watch request `rid`.
    pub fn waiting_for(&self, rid: u64) -> impl Iterator<Item = &S> {
        self.waiting
            .iter()
            .filter(move |waiting| waiting.request_id == Some(rid))
            .map(|it| &it.client)
    }

    /// Removes and returns the pending subscribers affected by the response to watch request `rid`.
    fn take_waiting(&mut self, rid: u64) -> Vec<Waiting<S>> {
        let is_affected = |waiting: &mut Waiting<S>| {
            waiting.request_id == Some(rid) || matches!(waiting.from, StartAt::After(_))
        };
        self.waiting.extract_if(.., is_affected).collect()
    }

    /// Handles a response that the conversation does not exist, by detaching the affected
    /// subscribers.
    pub fn on_not_found(&mut self, rid: u64) -> Vec<Effect<S>> {
        let detached = self.take_waiting(rid).into_iter().map(|mut waiting| {
            waiting.client.on_response();
            Effect::Detached(waiting.client)
        });
        detached.collect()
    }

    /// Handles a temporary failure of watch request `rid`. The request must be sent again.
    pub fn retry_later(&mut self, rid: u64) {
        let affected = self.waiting.iter_mut().filter(|waiting| waiting.request_id == Some(rid));
        affected.for_each(|waiting| waiting.request_id = None);
        self.established = false;
    }
}
