//! Handles conversations that move out of or into this shard (rules M1-M6 of
//! [`conversation::moving`]): redirects for requests, transfer offers from other shards, and
//! notifications for watchers. The rules for redirects are in [`conversation::moving::redirects`].

use std::collections::BTreeSet;

use conversation::moving::Offer;
use conversation::moving::redirects::{Redirect, Redirects};
use conversation::sequencer::{Conversation, Decision};
use wire::change::Home;
use wire::command::{Answer, MeshCommand};
use wire::{ConversationId, ShardId, Slot};

use super::decide::{Decider, ReplyTo, transfer_not_ready};
use super::entry::Entry;
use super::moves::Moves;
use crate::replication::watermark::ReplicationWatermark;
use shard_client::system_actor;

/// A transfer offer and the destination of its reply.
pub(super) struct PendingOffer {
    pub(super) offer: Offer,
    pub(super) to: ReplyTo,
}

/// The state of the moves into and out of one shard during one term.
pub(super) struct Relocation {
    moves: Moves,
    watermark: ReplicationWatermark,
    redirects: Redirects,
}

impl Relocation {
    pub(super) fn new(moves: Moves, watermark: ReplicationWatermark) -> Self {
        Self { moves, watermark, redirects: Redirects::default() }
    }

    /// Returns how to redirect a request for this conversation, or `None` if it is served here.
    pub(super) fn redirect(&mut self, entry: &Entry, local_shard: ShardId) -> Option<Redirect> {
        let elsewhere = entry.conversation.check_served_by(local_shard).err()?;
        let id = entry.conversation.id();
        let may_redirect = self.moves.may_redirect(&id, entry.moved_before);
        let confirmed = entry.is_location_confirmed();
        Some(self.redirects.on_request(id, local_shard, elsewhere, may_redirect, confirmed))
    }

    /// Returns whether every region has the slots before `slot`. If not, this can be retried.
    pub(super) fn is_behind_watermark(&self, slot: Slot) -> bool {
        self.watermark.wait_for(slot)
    }

    pub(super) fn watermark(&self) -> ReplicationWatermark {
        self.watermark.clone()
    }

    pub(super) fn reloaded(&mut self, id: &ConversationId) {
        self.redirects.on_reloaded(id);
    }

    /// Records that `MovedOut` was committed before the slot `before`. Watchers are notified once
    /// the conversation has arrived at its new shard.
    pub(super) fn departed(&mut self, id: ConversationId, to: Home, before: Slot) {
        self.redirects.on_departed(id, to, before);
        self.moves.request_update();
    }

    /// Resolves when a pending redirect may have become possible. Cancel safe.
    pub(super) async fn updates(&mut self) {
        self.moves.updates().await;
    }

    /// See [`Redirects::recheck`].
    pub(super) fn poll_pending(
        &mut self,
    ) -> (Vec<(ConversationId, Home)>, BTreeSet<ConversationId>) {
        let moves = &self.moves;
        self.redirects.recheck(|id, before| moves.may_redirect(id, before))
    }

    /// Replies to an offer if the conversation is known to be in this shard. Otherwise returns the
    /// offer, which must then be decided on the state in the store, because memory alone cannot
    /// prove that the conversation is not here.
    pub(super) fn reply_if_local(
        &mut self,
        decider: &mut Decider,
        entry: Option<&Entry>,
        offer: PendingOffer,
    ) -> Option<PendingOffer> {
        let Some(entry) = entry else { return Some(offer) };
        let Offer { generation: n, ver, from, .. } = offer.offer;
        let command = MeshCommand::AcceptTransfer { generation: n, ver, from };
        let conversation = &entry.conversation;
        let decision = conversation.decide(decider.context(), &system_actor(), command, None);
        let Decision::AlreadyApplied(decided) = decision else { return Some(offer) };
        let answer = conversation.answer(decided, decider.region, None);
        let answer = self.with_replication(entry, offer.offer, answer);
        decider.reply(entry, offer.to, Ok(answer));
        None
    }

    /// Accepts an offered conversation after it has been loaded, unless it has arrived in the
    /// meantime. `entry` is its previous in-memory state, which is replaced.
    pub(super) fn accept(
        &mut self,
        decider: &mut Decider,
        entry: &mut Option<Entry>,
        offer: PendingOffer,
        loaded: Conversation,
    ) {
        let offer = self.reply_if_local(decider, entry.as_ref(), offer);
        let Some(PendingOffer { offer, to }) = offer else { return };
        let is_projected = entry.as_ref().is_none_or(Entry::is_fully_projected);
        if !is_projected || decider.pending.is_backed_up() {
            return to.reply(Err(transfer_not_ready()));
        }
        let decision = loaded.admit(decider.context(), offer);
        let entry = entry.insert(Entry::new(loaded, decider.pending.committed()));
        let outcome = decider.outcome(entry, decision, None);
        let outcome = outcome.map(|answer| self.with_replication(entry, offer, answer));
        decider.reply(entry, to, outcome);
    }

    /// Adds to the reply to an accepted offer whether the arrival has been replicated to every
    /// region, for shards where the acknowledgement does not imply that (M5).
    fn with_replication(&mut self, entry: &Entry, offer: Offer, answer: Answer) -> Answer {
        let Answer::TransferAccepted { everywhere: false } = answer else { return answer };
        let before = entry.last_slot.map_or(entry.moved_before, Slot::next);
        let watermark = &self.watermark;
        let reached = |slot| watermark.wait_for(slot);
        let everywhere =
            self.redirects.is_replicated(offer.conversation, offer.generation, before, reached);
        Answer::TransferAccepted { everywhere }
    }
}
