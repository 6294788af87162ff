//! Delivers the rest of each membership before its [`Event::Left`], even if it ended while the
//! client was offline. The edge sends one membership for each `sync` that lists it in `ended`.

use std::collections::BTreeMap;

use wire::ConversationId;
use wire::client::event::LeftPayload;
use wire::client::request::SyncAfter;

use super::Service;
use crate::events::Event;
use crate::options::Read;
use crate::order::MessageOrder;

#[derive(Default)]
pub(super) struct Endings {
    /// The `ver` of each removal in the last listing.
    listed: BTreeMap<ConversationId, u64>,
    /// The conversations that this session requests as a former member, each with the number of the
    /// last request before that.
    pub(super) requested: BTreeMap<ConversationId, u64>,
    /// The removals that wait for earlier messages.
    waiting: BTreeMap<ConversationId, LeftPayload>,
}

impl Endings {
    /// Returns the `ended` field of a `sync`.
    pub(super) fn among(&self, after: &BTreeMap<ConversationId, SyncAfter>) -> Vec<ConversationId> {
        after.keys().copied().filter(|id| self.requested.contains_key(id)).collect()
    }

    fn listed_ver(&self, id: ConversationId) -> u64 {
        self.listed.get(&id).copied().unwrap_or(0)
    }
}

impl Service {
    pub(super) fn on_left_listed(&mut self, listed: &BTreeMap<ConversationId, u64>) {
        self.events.position().on_left_listed(listed);
        self.endings.listed.clone_from(listed);
        for &id in listed.keys() {
            self.request_next_membership(id);
        }
    }

    /// Requests a listed membership that has not been delivered, unless one is in progress.
    fn request_next_membership(&mut self, id: ConversationId) {
        let ver = self.events.position().left_ver(id);
        let is_followed = self.events.position().seq(id).is_some();
        if ver < self.endings.listed_ver(id)
            && !is_followed
            && !self.endings.requested.contains_key(&id)
        {
            self.endings.requested.insert(id, self.next_id);
            self.orders.insert(id, MessageOrder::new(id.shard.durability, None));
            self.pending_changes.insert(id, ver);
        }
    }

    /// Handles `not_a_member`, and returns whether to repeat the `sync` as a former member.
    pub(super) fn retry_as_former(&mut self, id: ConversationId, request: u64) -> bool {
        if self.options.read == Read::Acks || id.is_encrypted() {
            return false;
        }
        let is_followed = self.orders.contains_key(&id) || self.changes.contains_key(&id);
        if !is_followed || request > *self.endings.requested.entry(id).or_insert(self.next_id) {
            return false;
        }
        if let Some(order) = self.orders.get_mut(&id).filter(|order| order.is_verifying()) {
            order.request_ended();
            self.pending_syncs.insert(id);
        }
        true
    }

    /// Ends a membership whose rest the edge cannot send.
    pub(super) fn abandon_membership(&mut self, id: ConversationId) {
        let mut position = self.events.position();
        let delivered = position.changes(id).map_or(position.left_ver(id), |it| it.ver);
        position.leave(id, delivered.max(self.endings.listed_ver(id)));
        drop(position);
        self.endings.requested.remove(&id);
        self.leave(id);
    }

    pub(super) fn on_left(&mut self, id: ConversationId, left: LeftPayload) {
        self.endings.waiting.insert(id, left);
        if self.options.read == Read::Acks || id.is_encrypted() {
            self.leave(id);
        } else if !self.endings.requested.contains_key(&id) {
            self.leave_if_complete(id);
        }
    }

    /// Ends the previous membership before the join at `ver`.
    pub(super) fn before_join(&mut self, id: ConversationId, ver: u64) {
        self.leave(id);
        if ver > self.endings.listed_ver(id) && self.endings.requested.remove(&id).is_some() {
            self.stop_following(id);
        }
    }

    pub(super) fn leave_if_complete(&mut self, id: ConversationId) {
        let has_messages = self.orders.get(&id).is_none_or(MessageOrder::is_complete);
        if has_messages && !self.pending_changes.contains_key(&id) {
            self.leave(id);
        }
    }

    /// Delivers the waiting removal, if there is one.
    fn leave(&mut self, id: ConversationId) {
        let Some(LeftPayload { ver, by, .. }) = self.endings.waiting.remove(&id) else { return };
        self.stop_following(id);
        self.endings.requested.remove(&id);
        self.events.position().leave(id, ver);
        self.emit(Event::Left { conversation: id, by });
        self.request_next_membership(id);
    }

    fn stop_following(&mut self, id: ConversationId) {
        self.orders.remove(&id);
        self.events.position().remove(id);
        self.pending_syncs.remove(&id);
        self.pending_changes.remove(&id);
        self.changes.remove(&id);
    }
}
