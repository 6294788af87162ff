//! Queues the requests of a shard per conversation and serves them in order. A request is served
//! immediately if nothing is ahead of it. The rules of a queue are in
//! [`conversation::request_queue`].

mod arrivals;

use std::collections::VecDeque;

use wire::{ConversationId, ConversationKind, NodeRole};

use super::cache::{CacheSlot, ConversationCache, EarlyLoad};
use super::commit::batch::Pending;
use super::dedupe_lookup::DedupeLookups;
use super::dispatch::{Dispatch, refuse_unreadable};
use super::early_reads::EarlyReads;
use super::entry::Entry;
use super::load::{Fetched, Loaded, Loader};
use super::queued::QueuedRequest;
use crate::input::{Holder, Input};

/// Maximum number of requests served for one conversation before moving on to the next.
const REQUESTS_PER_TURN: usize = 16;

/// The queued requests of one term, and their conversations.
pub(super) struct Requests {
    pub(super) cache: ConversationCache,
    /// Conversations whose first request may be ready to be served.
    runnable: VecDeque<ConversationId>,
    /// Like `runnable`, for user streams, which have lower priority.
    runnable_streams: VecDeque<ConversationId>,
    waiting: usize,
    /// The number of announced moves into this shard that are being loaded.
    expected: usize,
}

impl Requests {
    pub(super) fn new(cache: ConversationCache) -> Self {
        let runnable = VecDeque::new();
        let runnable_streams = VecDeque::new();
        Self { cache, runnable, runnable_streams, waiting: 0, expected: 0 }
    }

    /// Returns the number of queued requests across all conversations.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Serves or queues a new request for a conversation.
    #[allow(clippy::result_large_err, reason = "the error moves the request into its queue")]
    pub(super) fn submit(&mut self, id: ConversationId, input: Input, dispatch: &mut Dispatch) {
        let pending = &dispatch.decider.pending;
        let is_note = id.kind == ConversationKind::User && input.request.is_command();
        let must_queue = if is_note { !pending.accepts_notes() } else { pending.is_backed_up() };
        let (slot, is_known) = self.cache.slot(id);
        if !is_known {
            dispatch.loader.load(id, input.request.holder(), None);
        }
        let CacheSlot { entry, queue, .. } = slot;
        let serve = match entry {
            Some(entry) if !must_queue => Some(|request| dispatch.try_serve(entry, request)),
            Some(_) | None => None,
        };
        if !queue.submit(QueuedRequest::new(input), serve) {
            return;
        }
        self.waiting += 1;
        let ticket = queue.tickets().end - 1;
        dispatch.start_lookups(id, slot, ticket);
        // This request may be redirected although an earlier one has to wait.
        let shard = dispatch.decider.shard;
        let is_away =
            slot.entry.as_ref().is_some_and(|it| it.conversation.check_served_by(shard).is_err());
        if (must_queue || is_away) && slot.queue.mark_listed() {
            self.run_queue(id).push_back(id);
        }
    }

    /// Queues a request before the term has started.
    pub(super) fn submit_early(
        &mut self,
        id: ConversationId,
        input: Input,
        reads: &EarlyReads,
        loader: &Loader,
        lookups: &mut DedupeLookups,
    ) {
        let (slot, is_known) = self.cache.slot(id);
        if !is_known {
            let early = EarlyLoad { reads: reads.clone(), generation: None, offer: None };
            slot.early = Some(Box::new(early));
            loader.load(id, input.request.holder(), Some(reads.clone()));
        }
        let ticket = slot.queue.tickets().end;
        slot.queue.submit(QueuedRequest::new(input), None::<fn(_) -> _>);
        self.waiting += 1;
        loader.push(lookups.request(id, slot, ticket));
    }

    fn run_queue(&mut self, id: ConversationId) -> &mut VecDeque<ConversationId> {
        if id.kind == ConversationKind::User {
            &mut self.runnable_streams
        } else {
            &mut self.runnable
        }
    }

    /// Serves ready requests round-robin across conversations until a frame is full. Then serves
    /// the requests of user streams until they have used their share of the frame.
    pub(super) fn serve_runnable(&mut self, dispatch: &mut Dispatch) {
        while !dispatch.decider.pending.is_backed_up()
            && let Some(id) = self.runnable.pop_front()
        {
            self.serve_batch(id, dispatch, Pending::is_backed_up);
        }
        while dispatch.decider.pending.accepts_notes()
            && let Some(id) = self.runnable_streams.pop_front()
        {
            self.serve_batch(id, dispatch, |pending| !pending.accepts_notes());
        }
    }

    #[allow(clippy::result_large_err, reason = "the error moves the request into its queue")]
    fn serve_batch(
        &mut self,
        id: ConversationId,
        dispatch: &mut Dispatch,
        should_stop: impl Fn(&Pending) -> bool,
    ) {
        let Some(slot) = self.cache.peek(&id) else { return };
        slot.queue.mark_unlisted();
        let CacheSlot { entry: Some(entry), queue, .. } = slot else { return };
        let mut served = 0;
        let mut is_preempted = false;
        while !is_preempted && queue.serve_first(|request| dispatch.try_serve(entry, request)) {
            served += 1;
            is_preempted = served == REQUESTS_PER_TURN || should_stop(&dispatch.decider.pending);
        }
        // A service's request waits for the end of the move, which must not delay the edges.
        if !is_preempted && dispatch.relocation.is_held(entry, dispatch.decider.shard) {
            served += queue.serve_any(|queued| {
                let Input { from, request, .. } = &queued.input;
                if from.peer().role == NodeRole::Edge && request.rid().is_some() {
                    dispatch.try_serve(entry, queued.reset_lookup())
                } else {
                    Err(queued.reset_lookup())
                }
            });
        }
        let is_rescheduled = is_preempted && queue.mark_listed();
        let first = slot.queue.head_ticket();
        dispatch.start_lookups(id, slot, first);
        self.waiting -= served;
        if is_rescheduled {
            self.run_queue(id).push_back(id);
        }
        let may_be_created =
            matches!(id.kind, ConversationKind::Direct | ConversationKind::Registry);
        if may_be_created && id.shard == dispatch.decider.shard {
            self.cache.keep_for_creation(id);
        } else {
            self.cache.remove_if_nonexistent(&id);
        }
    }

    /// Handles a completed store read.
    pub(super) fn on_fetched(&mut self, fetched: Fetched, dispatch: &mut Dispatch) {
        let id = match fetched {
            Fetched::Conversation { id, loaded } => {
                self.on_loaded(id, loaded, dispatch);
                id
            }
            Fetched::Offered { offer, loaded } => {
                let id = offer.offer.conversation;
                self.on_offer_loaded(offer, loaded, dispatch);
                id
            }
            Fetched::Expected { id, ticket, offer, loaded } => {
                self.on_expected_loaded(id, ticket, offer, loaded, dispatch);
                id
            }
            Fetched::Announced { id, hold } => {
                dispatch.relocation.on_announced(id, hold);
                id
            }
            Fetched::Reloaded { id, loaded } => {
                self.on_reloaded(id, loaded, dispatch);
                id
            }
            Fetched::RecentlyActive(ids) => return self.prefetch(ids, &dispatch.loader),
            Fetched::LookupResult(found) => {
                let id = found.id;
                let slot = self.cache.peek(&id);
                dispatch.lookups.on_result(slot, found);
                id
            }
            Fetched::Preloaded(found) => {
                let id = found.id;
                let slot = self.cache.peek(&id).filter(|slot| slot.queue.has_issued(found.ticket));
                let entry = slot.and_then(|slot| slot.entry.as_mut());
                dispatch.preloads.on_result(entry, found, dispatch.decider.now_ms);
                id
            }
            Fetched::Conflicts(found) => {
                let id = found.id;
                dispatch.conflicts.on_result(self.cache.peek(&id), *found);
                id
            }
            Fetched::Page(found) => {
                let id = found.id;
                dispatch.scrubs.on_result(self.cache.entry(&id), *found);
                id
            }
            Fetched::Message(found) => {
                let id = found.id;
                dispatch.messages.on_result(self.cache.peek(&id), *found);
                id
            }
        };
        self.cache.measure(&id);
        self.make_runnable(id);
    }

    fn prefetch(&mut self, ids: impl IntoIterator<Item = ConversationId>, loader: &Loader) {
        for id in ids {
            let (_, is_known) = self.cache.slot(id);
            if !is_known {
                loader.load(id, Holder::default(), None);
            }
        }
    }

    fn on_loaded(&mut self, id: ConversationId, loaded: Loaded, dispatch: &mut Dispatch) {
        let Some(slot) = self.cache.peek(&id) else { return };
        // A move was announced during this load, and has a load of its own.
        if slot.is_announced() {
            return;
        }
        slot.early = None;
        match loaded {
            // The conversation was transferred from another shard during the load.
            Ok(_) if slot.entry.is_some() => {}
            Ok(mut conversation) => {
                conversation.expire_dedupe(dispatch.decider.now_ms);
                let committed = dispatch.decider.pending.committed();
                slot.entry = Some(Entry::new(*conversation, committed));
                for ticket in slot.queue.tickets() {
                    dispatch.start_lookups(id, slot, ticket);
                }
            }
            Err(error) => {
                tracing::error!(%error, conversation = %id, "failed to load a conversation");
                self.waiting -= slot.queue.len();
                for request in slot.queue.drain() {
                    refuse_unreadable(&request.input, "failed to load the conversation");
                }
                self.cache.remove(&id);
            }
        }
    }

    /// Handles the completed reload of a conversation whose location was unconfirmed.
    fn on_reloaded(&mut self, id: ConversationId, loaded: Loaded, dispatch: &mut Dispatch) {
        dispatch.relocation.reloaded(&id);
        let committed = dispatch.decider.pending.committed();
        let Some(entry) = self.cache.entry(&id) else { return };
        if let Ok(loaded) = loaded
            && entry.is_fully_projected()
            && !entry.is_location_confirmed()
        {
            self.cache.reset(id).entry = Some(Entry::new(*loaded, committed));
        }
    }

    /// Schedules a conversation whose queued requests may now be ready.
    pub(super) fn make_runnable(&mut self, id: ConversationId) {
        if let Some(slot) = self.cache.peek(&id)
            && slot.queue.mark_listed()
        {
            self.run_queue(id).push_back(id);
        }
    }
}
