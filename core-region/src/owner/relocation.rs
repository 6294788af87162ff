//! Handles conversations that move out of or into this shard (rules M1-M6 of
//! [`conversation::moving`]): redirects for requests, transfer offers from other shards, and
//! notifications for watchers. The rules for redirects are in [`conversation::moving::redirects`].

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use conversation::log::LogFrame;
use conversation::moving::Offer;
use conversation::moving::redirects::{Redirect, Redirects};
use conversation::sequencer::{Conversation, Decision};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use wire::change::{Event, Home, Recorded};
use wire::command::{Answer, ExpectedTransfer, MeshCommand};
use wire::{ConversationId, Durability, Epoch, NodeRole, ShardId, Slot};

use super::decide::{Decider, ReplyTo, transfer_not_ready};
use super::entry::Entry;
use super::moves::Moves;
use crate::replication::watermark::ReplicationWatermark;
use shard_client::{Response, ShardClient, system_actor};

/// Maximum time for which the destination of an announced move waits for the offer.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of that time in which the source redirects early. The rest covers a takeover of the source.
const EARLY_REDIRECT_PERIOD: Duration = Duration::from_secs(1);

/// A request that announces a move. Its result is for [`Relocation::on_announced`].
pub(super) type Announcement = BoxFuture<'static, (ConversationId, Option<Hold>)>;

/// The agreement of a destination to hold the requests of a conversation that has yet to arrive.
pub(super) struct Hold {
    home: Home,
    until: Instant,
}

/// A transfer offer and the destination of its reply.
pub(super) struct PendingOffer {
    pub(super) offer: Offer,
    /// The epoch of the term that sent the offer.
    pub(super) epoch: Epoch,
    pub(super) to: ReplyTo,
}

/// The state of the moves into and out of one shard during one term.
pub(super) struct Relocation {
    moves: Moves,
    watermark: ReplicationWatermark,
    redirects: Redirects,
    shard_client: ShardClient,
    holds: HashMap<ConversationId, Hold>,
}

impl Relocation {
    pub(super) fn new(
        moves: Moves,
        watermark: ReplicationWatermark,
        shard_client: ShardClient,
    ) -> Self {
        let (redirects, holds) = Default::default();
        Self { moves, watermark, redirects, shard_client, holds }
    }

    /// Announces the moves in a frame that was just launched to their destinations (H3). `run`
    /// must poll each request.
    pub(super) fn announce(&self, frame: &LogFrame, from: ShardId, run: impl Fn(Announcement)) {
        if from.durability != Durability::MultiRegion {
            return;
        }
        for change in &frame.changes {
            let Event::MovedOut(out) = &change.event else { continue };
            let (id, home, client) = (change.conversation, out.to, self.shard_client.clone());
            let command = MeshCommand::ExpectTransfer(ExpectedTransfer {
                generation: home.generation,
                from,
                epoch: frame.epoch,
                unprojected: *self.watermark.watermark().borrow()..frame.slot.next(),
            });
            let until = Instant::now() + EARLY_REDIRECT_PERIOD;
            run(Box::pin(async move {
                let response = timeout_at(until, client.request(home.shard, id, command)).await;
                let is_held = matches!(response, Ok(Response::Answered(Ok(_))));
                (id, is_held.then_some(Hold { home, until }))
            }));
        }
    }

    pub(super) fn on_announced(&mut self, id: ConversationId, hold: Option<Hold>) {
        let now = Instant::now();
        self.holds.retain(|_, hold| now < hold.until);
        self.holds.extend(hold.map(|hold| (id, hold)));
    }

    /// Returns how to redirect a request for this conversation, or `None` if it is served here.
    pub(super) fn redirect(
        &mut self,
        entry: &Entry,
        local_shard: ShardId,
        requester: NodeRole,
    ) -> Option<Redirect> {
        let elsewhere = entry.conversation.check_served_by(local_shard).err()?;
        let id = entry.conversation.id();
        // Other nodes take a redirect as proof that the conversation has arrived.
        let is_held = requester == NodeRole::Edge && self.is_held(entry, local_shard);
        let may_redirect = is_held || self.moves.may_redirect(&id, entry.moved_before);
        let confirmed = entry.is_location_confirmed();
        Some(self.redirects.on_request(id, local_shard, elsewhere, may_redirect, confirmed))
    }

    /// Returns whether the conversation has left, and its destination holds its requests (H3).
    pub(super) fn is_held(&self, entry: &Entry, local_shard: ShardId) -> bool {
        let Err(elsewhere) = entry.conversation.check_served_by(local_shard) else { return false };
        let hold = self.holds.get(&entry.conversation.id());
        entry.committed_ver == entry.conversation.head_ver()
            && hold.is_some_and(|it| it.home == elsewhere && Instant::now() < it.until)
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
        let command = MeshCommand::AcceptTransfer { generation: n, ver, from, epoch: offer.epoch };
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
        let Some(PendingOffer { offer, to, .. }) = offer else { return };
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

/// Returns the conversations that these changes move to another shard.
pub(super) fn moved_out(changes: &[Recorded]) -> Vec<ConversationId> {
    let moves = changes.iter().filter(|change| matches!(change.event, Event::MovedOut(_)));
    moves.map(|change| change.conversation).collect()
}
