//! Handles requests for conversations that a shard owner does not serve, and the watchers of
//! conversations that move away.
//!
//! The owner may redirect only after the conversation has arrived at its destination and the new
//! location is confirmed. Until then, requests wait, unless the destination has agreed to hold
//! them (H3).

use std::collections::{BTreeMap, BTreeSet};

use wire::change::Home;
use wire::{ConversationId, ShardId, Slot};

/// Maximum number of arrivals tracked while they await replication. Beyond that, the slot to wait
/// for is determined again on each request.
const ARRIVALS_MAX: usize = 4_096;

/// The action to take for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirect {
    /// The request waits until [`Redirects::recheck`] returns its conversation.
    Wait,
    /// The request waits until the conversation is reloaded. If `begin` is true, the caller must
    /// start the reload.
    Reload { begin: bool },
    /// The request is redirected to this home.
    To(Home),
}

/// The redirects of one shard in one term.
#[derive(Clone, Debug, Default)]
pub struct Redirects {
    /// Conversations with requests that are waiting for a redirect.
    waiting: BTreeSet<ConversationId>,
    /// Conversations whose location is unconfirmed and that will be reloaded.
    unconfirmed: BTreeSet<ConversationId>,
    /// Conversations that have moved out but whose watchers have not been notified, each with its
    /// destination and a slot after its `MovedOut`.
    departing: BTreeMap<ConversationId, (Home, Slot)>,
    /// Moves whose acknowledgement waits for full replication: (conversation, move) -> the slot
    /// that every region must reach.
    arrivals: BTreeMap<(ConversationId, u64), Slot>,
}

impl Redirects {
    /// Handles a request at shard `shard` for a conversation whose home is `home`.
    /// `may_redirect` is true if the move has finished. `is_confirmed` is true if losing a
    /// region can no longer undo the move.
    pub fn on_request(
        &mut self,
        id: ConversationId,
        shard: ShardId,
        home: Home,
        may_redirect: bool,
        is_confirmed: bool,
    ) -> Redirect {
        // The conversation is moving to this shard, or is not known to have arrived in the other
        // one.
        if home.shard == shard || !may_redirect {
            self.waiting.insert(id);
            return Redirect::Wait;
        }
        if !is_confirmed {
            return Redirect::Reload { begin: self.unconfirmed.insert(id) };
        }
        Redirect::To(home)
    }

    /// Records that reloading a conversation has finished or failed.
    pub fn on_reloaded(&mut self, id: &ConversationId) {
        self.unconfirmed.remove(id);
    }

    /// Records that `MovedOut` was committed before slot `before`.
    pub fn on_departed(&mut self, id: ConversationId, to: Home, before: Slot) {
        self.departing.insert(id, (to, before));
    }

    /// Re-evaluates the pending moves after a possible arrival. Returns the conversations whose
    /// watchers must now be redirected, and those whose waiting requests must be retried.
    pub fn recheck(
        &mut self,
        may_redirect: impl Fn(&ConversationId, Slot) -> bool,
    ) -> (Vec<(ConversationId, Home)>, BTreeSet<ConversationId>) {
        let mut arrived = Vec::new();
        self.departing.retain(|id, (to, before)| {
            let is_pending = !may_redirect(id, *before);
            if !is_pending {
                arrived.push((*id, *to));
            }
            is_pending
        });
        (arrived, std::mem::take(&mut self.waiting))
    }

    /// Returns whether the arrival of move `generation` is replicated in every region.
    ///
    /// `before` is the slot that replication must reach. The value from the first call is kept, so
    /// that retries do not raise the target. `reached` returns whether the replication watermark
    /// has reached a slot.
    pub fn is_replicated(
        &mut self,
        id: ConversationId,
        generation: u64,
        before: Slot,
        reached: impl FnOnce(Slot) -> bool,
    ) -> bool {
        let before = *self.arrivals.entry((id, generation)).or_insert(before);
        let is_replicated = reached(before);
        if is_replicated || self.arrivals.len() > ARRIVALS_MAX {
            self.arrivals.remove(&(id, generation));
        }
        is_replicated
    }
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ZoneId};

    use super::*;

    fn shard(home: u16) -> ShardId {
        ShardId { zone: ZoneId(1), home: RegionId(home), durability: Durability::Region, n: 0 }
    }

    fn id() -> ConversationId {
        ConversationId { kind: ConversationKind::Group, shard: shard(1), unique: [1; 16] }
    }

    fn to(region: u16) -> Home {
        Home { generation: 1, shard: shard(region) }
    }

    #[test]
    fn a_request_waits_until_it_may_be_redirected_and_is_retried_once() {
        let mut redirects = Redirects::default();
        assert_eq!(redirects.on_request(id(), shard(1), to(2), false, true), Redirect::Wait);
        assert_eq!(redirects.on_request(id(), shard(1), to(1), true, true), Redirect::Wait);
        let (_, waiting) = redirects.recheck(|_, _| false);
        assert_eq!(waiting, BTreeSet::from([id()]));
        assert!(redirects.recheck(|_, _| true).1.is_empty());
        assert_eq!(redirects.on_request(id(), shard(1), to(2), true, true), Redirect::To(to(2)));
    }

    #[test]
    fn an_unconfirmed_location_has_one_reload_at_a_time() {
        let mut redirects = Redirects::default();
        let request =
            |redirects: &mut Redirects| redirects.on_request(id(), shard(1), to(2), true, false);
        assert_eq!(request(&mut redirects), Redirect::Reload { begin: true });
        assert_eq!(request(&mut redirects), Redirect::Reload { begin: false });
        redirects.on_reloaded(&id());
        assert_eq!(request(&mut redirects), Redirect::Reload { begin: true });
    }

    #[test]
    fn watchers_are_notified_once_and_only_after_arrival() {
        let mut redirects = Redirects::default();
        redirects.on_departed(id(), to(2), Slot(7));
        assert!(redirects.recheck(|_, before| before < Slot(7)).0.is_empty());
        assert_eq!(redirects.recheck(|_, before| before == Slot(7)).0, [(id(), to(2))]);
        assert!(redirects.recheck(|_, _| true).0.is_empty());
    }

    #[test]
    fn an_arrival_waits_for_the_slot_given_in_the_first_request() {
        let mut redirects = Redirects::default();
        assert!(!redirects.is_replicated(id(), 1, Slot(5), |slot| slot <= Slot(4)));
        assert!(redirects.is_replicated(id(), 1, Slot(9), |slot| slot <= Slot(5)));
        assert!(
            !redirects.is_replicated(id(), 1, Slot(9), |slot| slot <= Slot(5)),
            "the stored target is dropped once reached"
        );
    }
}
