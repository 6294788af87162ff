//! Subscribers that are greeted before the shard owner has responded.
//!
//! Such a subscriber has a *floor*: a change that was committed before its `hello`, according to
//! this edge's feed or a replica. It receives every later change, which may include a few from just
//! before `hello`. The floor and the listed membership can both be out of date, so it receives
//! nothing until the owner confirms that membership, or the user's stream reports that it ended
//! after the floor.

use wire::{Epoch, UserId};

use super::Watched;
use crate::delivery::subscriber::Floor;
use crate::delivery::{ChangePosition, Deliverable, Effect, StartAt, Subscriber, SubscriberId};
use crate::edge_cursor::EdgeCursor;

impl<S: Subscriber, E: Deliverable> Watched<S, E> {
    pub(super) fn waiting_index_of(&self, id: SubscriberId) -> Option<usize> {
        self.waiting.iter().rposition(|waiting| waiting.client.id() == id)
    }

    /// Returns whether a pending subscriber may need the changes that are being delivered.
    pub(super) fn has_floors(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.floor.is_some())
    }

    /// Gives a pending subscriber a floor. `stored` is the last change that a replica has. Returns
    /// whether the cursor starts there, in which case the watch must be sent again.
    pub fn set_floor(
        &mut self,
        id: SubscriberId,
        joined_seq: u64,
        stored: Option<(u64, Epoch)>,
    ) -> bool {
        let Some(index) = self.waiting_index_of(id) else { return false };
        let StartAt::Now { at_ver } = self.waiting[index].from else { return false };
        let is_seed = self.cursor.is_none();
        let cursor = self.cursor.get_or_insert_with(|| match stored {
            // With the epoch, the owner detects a floor that was lost with a region.
            Some((ver, epoch)) if ver >= at_ver => EdgeCursor::after(ver, Some(epoch)),
            Some(_) | None => EdgeCursor::after(at_ver, None),
        });
        let ver = cursor.last().max(at_ver.saturating_sub(1));
        self.waiting[index].floor = Some(Floor { ver, joined_seq, has_ended: false });
        if is_seed {
            (self.seed, self.established) = (Some(ver), false);
        }
        is_seed
    }

    /// Applies the owner's response to the subscribers with a floor. Call it before
    /// [`Self::on_response`]. `is_earlier` is true if the head was committed before the cursor was
    /// started. `joined_seq` returns `None` for a user who is not a member.
    pub fn confirm_floors(
        &mut self,
        rid: u64,
        (head, head_epoch): (ChangePosition, Option<Epoch>),
        is_earlier: bool,
        joined_seq: impl Fn(&UserId) -> Option<u64>,
    ) {
        if let Some(seed) = self.seed.take().filter(|seed| Some(*seed) == self.last()) {
            let has_nothing_newer =
                head.ver <= seed && self.epoch().is_none_or(|epoch| head_epoch <= Some(epoch));
            if is_earlier || has_nothing_newer {
                self.move_floors(head.ver, head_epoch);
            }
            self.replayed_ver = head.ver;
        }
        for waiting in self.waiting.iter_mut().filter(|it| it.request_id == Some(rid)) {
            let Some(floor) = waiting.floor.take() else { continue };
            let joined_seq = joined_seq(waiting.client.user());
            // Even if this is another membership, it includes every message after the floor.
            if joined_seq.is_some_and(|seq| seq <= floor.joined_seq) {
                // A backfill may encounter a removal that precedes the current membership.
                if let StartAt::Now { at_ver: at_ver @ 3.. } = waiting.from {
                    waiting.readds.insert(at_ver - 1);
                }
                waiting.from = StartAt::After(floor.ver);
            } else if let Some(readd) = waiting.readds.after(0) {
                waiting.from = StartAt::After(readd);
            } else if joined_seq.is_some() || head.ver > floor.ver {
                waiting.client.on_response();
                waiting.request_id = None;
                waiting.floor = Some(Floor { has_ended: true, ..floor });
            }
        }
    }

    /// Moves the cursor and all floors to the owner's head, unless a join needs the earlier changes.
    fn move_floors(&mut self, ver: u64, epoch: Option<Epoch>) {
        let has_join = self.waiting.iter().any(|it| matches!(it.from, StartAt::After(_)));
        if has_join || !self.subscribers.is_empty() {
            return;
        }
        self.cursor = Some(EdgeCursor::after(ver, epoch));
        for waiting in &mut self.waiting {
            if let (StartAt::Now { at_ver }, Some(floor)) = (waiting.from, &mut waiting.floor) {
                floor.ver = ver.max(at_ver.saturating_sub(1));
            }
        }
    }

    /// Handles the report of a user's stream that the change `ver` has removed them.
    pub fn record_leave(&mut self, id: SubscriberId, ver: u64) -> Vec<Effect<S>> {
        let Some(index) = self.waiting_index_of(id) else { return Vec::new() };
        let waiting = &self.waiting[index];
        // Other subscribers were not attached because of the membership that has ended.
        if !matches!(waiting.from, StartAt::Now { at_ver } if (1..ver).contains(&at_ver)) {
            return Vec::new();
        }
        match waiting.floor.filter(|floor| floor.ver < ver) {
            Some(floor) => self.start_after(index, floor.ver),
            None => vec![Effect::Detached(self.waiting.remove(index).client)],
        }
    }

    /// Activates a subscriber with a floor, whose user is known to be a member after `ver`.
    pub(super) fn start_after(&mut self, index: usize, ver: u64) -> Vec<Effect<S>> {
        let cursor = self.last().expect("a floor starts the cursor");
        let mut waiting = self.waiting.remove(index);
        waiting.client.on_response();
        waiting.from = StartAt::After(ver);
        self.subscribe(waiting, cursor, None).into_iter().collect()
    }
}
