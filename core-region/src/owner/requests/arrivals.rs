//! Loads the conversations that move into this shard, while their requests wait.

use conversation::moving::Offer;
use conversation::sequencer::Conversation;
use wire::command::{Answer, ExpectedTransfer, MeshCommand, Refusal};
use wire::{ConversationId, ErrorCode, ShardId};

use super::Requests;
use crate::input::Holder;
use crate::owner::backlog::overloaded;
use crate::owner::cache::EarlyLoad;
use crate::owner::decide::ReplyTo;
use crate::owner::dispatch::Dispatch;
use crate::owner::entry::Entry;
use crate::owner::load::Loaded;
use crate::owner::queued::QueuedRequest;
use crate::owner::relocation::PendingOffer;

/// Maximum number of announced moves that wait for their offers. Further ones are not loaded early.
const EXPECTED_MAX: usize = 64;

impl Requests {
    /// Handles a command for which [`MeshCommand::is_transfer`] is true.
    pub(in crate::owner) fn on_transfer(
        &mut self,
        id: ConversationId,
        command: &MeshCommand,
        to: ReplyTo,
        dispatch: &mut Dispatch,
    ) {
        if let MeshCommand::ExpectTransfer(transfer) = command {
            to.reply(self.expect(id, transfer.clone(), dispatch));
        } else if let MeshCommand::AcceptTransfer { generation, ver, from, epoch } = *command {
            let offer =
                Offer { conversation: id, generation, ver, from, to: dispatch.decider.shard };
            self.on_offer(PendingOffer { offer, epoch, to }, dispatch);
        }
    }

    /// Rejects the requests that wait for a move into a shard that is full. They block its other
    /// conversations, and their offer may be stuck behind the requests for those.
    #[allow(clippy::result_large_err, reason = "the queue requires this signature")]
    pub(in crate::owner) fn shed_awaiting_arrival(&mut self, shard: ShardId) {
        let reject = |QueuedRequest { input, .. }| {
            input.request.rid().inspect(|rid| input.from.reply(*rid, Err(overloaded())));
            Ok(())
        };
        for slot in self.cache.slots().filter(|slot| slot.awaits_arrival(shard)) {
            while slot.queue.serve_first(reject) {
                self.waiting -= 1;
            }
        }
    }

    /// Starts to load a conversation before its offer arrives, and holds its requests (H3).
    fn expect(
        &mut self,
        id: ConversationId,
        transfer: ExpectedTransfer,
        dispatch: &Dispatch,
    ) -> Result<Answer, Refusal> {
        let must_keep = |entry: &mut Entry| {
            let location = entry.conversation.location();
            location.serves(dispatch.decider.shard)
                || location.placement.generation >= transfer.generation
                || !entry.is_fully_projected()
        };
        if self.expected >= EXPECTED_MAX || self.cache.entry(&id).is_some_and(must_keep) {
            return Err(Refusal::new(
                ErrorCode::Conflict,
                "the conversation cannot be loaded early",
            ));
        }
        self.expected += 1;
        let slot = self.cache.reset(id);
        let generation = Some(transfer.generation);
        let (reads, offer) = dispatch.loader.load_expected(id, slot.queue.head_ticket(), transfer);
        slot.entry = None;
        slot.early = Some(Box::new(EarlyLoad { reads, generation, offer: Some(offer) }));
        Ok(Answer::Noted)
    }

    /// Replies to an offer directly if possible, and otherwise loads the conversation first.
    fn on_offer(&mut self, mut offer: PendingOffer, dispatch: &mut Dispatch) {
        let id = offer.offer.conversation;
        if let Some(early) = self.cache.peek(&id).and_then(|slot| slot.early.as_mut())
            && early.generation == Some(offer.offer.generation)
            && let Some(load) = early.offer.take()
        {
            let Err(too_late) = load.send(offer) else { return };
            offer = too_late;
        }
        let entry = self.cache.entry(&id).map(|entry| &*entry);
        let Dispatch { relocation, decider, loader, .. } = dispatch;
        if let Some(offer) = relocation.reply_if_local(decider, entry, offer) {
            loader.load_offered(offer);
        }
    }

    /// Handles the completed load of a conversation whose move was announced.
    pub(super) fn on_expected_loaded(
        &mut self,
        id: ConversationId,
        ticket: u64,
        offer: Option<PendingOffer>,
        loaded: Loaded,
        dispatch: &mut Dispatch,
    ) {
        self.expected -= 1;
        if let Some(slot) = self.cache.peek(&id).filter(|slot| slot.queue.has_issued(ticket)) {
            slot.early = None;
            match (loaded, offer) {
                (Ok(loaded), Some(offer)) => self.accept(offer, *loaded, dispatch),
                (loaded, offer) => {
                    self.on_loaded(id, loaded, dispatch);
                    offer.into_iter().for_each(|offer| offer.to.reply(Err(unreadable())));
                }
            }
            self.cache.remove_if_nonexistent(&id);
        } else if let Some(offer) = offer {
            // Another offer or announcement has replaced the queue.
            self.on_offer(offer, dispatch);
        }
    }

    /// Handles the completed load of an offered conversation.
    pub(super) fn on_offer_loaded(
        &mut self,
        offer: PendingOffer,
        loaded: Loaded,
        dispatch: &mut Dispatch,
    ) {
        // An empty result means that the conversation was never created, as far as this region can
        // see.
        let Some(loaded) = loaded.ok().filter(|loaded| loaded.head_ver() > 0) else {
            return offer.to.reply(Err(unreadable()));
        };
        self.cache.reset(offer.offer.conversation);
        self.accept(offer, *loaded, dispatch);
    }

    fn accept(&mut self, offer: PendingOffer, loaded: Conversation, dispatch: &mut Dispatch) {
        let id = offer.offer.conversation;
        let (slot, _) = self.cache.slot(id);
        dispatch.relocation.accept(&mut dispatch.decider, &mut slot.entry, offer, loaded);
        if slot.entry.is_some() {
            slot.queue.tickets().for_each(|ticket| dispatch.start_lookups(id, slot, ticket));
        } else if slot.queue.is_empty() {
            self.cache.remove(&id);
        } else {
            dispatch.loader.load(id, Holder::default(), None);
        }
    }
}

fn unreadable() -> Refusal {
    let message = "the offered conversation cannot be read here yet; try again";
    Refusal::new(ErrorCode::HomeUnavailable, message)
}
