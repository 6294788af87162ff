//! Requests missing messages from the edge and delivers the responses.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use wire::client::event::{
    Envelope, ErrorPayload, Listing, MessagePayload, SyncDonePayload, SyncResetPayload,
};
use wire::client::request::{Request, RequestBody, SyncAfter};
use wire::{ConversationId, ErrorCode};

use super::{SessionState, late};
use crate::changes::SyncOutcome;
use crate::events::Event;
use crate::options::Read;
use crate::order::MessageOrder;
use crate::service::Service;

/// Maximum number of conversations per `sync`. Kept small to limit the cost of a rejection.
const BATCH_MAX: usize = 64;
/// Delay before a gap is requested again.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// Bounds of the growing delay before an incomplete listing is requested again.
const LIST_DELAY_MIN: Duration = Duration::from_millis(500);
const LIST_DELAY_MAX: Duration = Duration::from_secs(30);

/// The `sync` requests of one session.
pub(super) struct Syncs {
    /// The cursors of each outstanding request, by request number.
    outstanding: HashMap<u64, BTreeMap<ConversationId, SyncAfter>>,
    pub(super) not_before: Instant,
    batch: usize,
    /// The number of the request that is a `resume`, if any.
    resume: Option<u64>,
    /// Whether the session must still send a request that the edge accepts, even an empty one. The
    /// first response lists the user's other conversations.
    pub(super) needs_opening: bool,
    has_response: bool,
    /// Whether the edge has listed every conversation with its head.
    pub(super) is_listed: bool,
    /// When to send a request for another listing, if the last one was incomplete.
    pub(super) list_at: Option<Instant>,
    list_delay: Duration,
}

impl Syncs {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            outstanding: HashMap::new(),
            not_before: now,
            batch: BATCH_MAX,
            resume: None,
            needs_opening: true,
            has_response: false,
            is_listed: false,
            list_at: None,
            list_delay: LIST_DELAY_MIN,
        }
    }

    /// Brings the next listing forward, because a home has started to respond.
    pub(super) fn list_soon(&mut self) {
        self.list_at = self.list_at.map(|at| at.min(Instant::now() + LIST_DELAY_MIN));
    }

    pub(super) fn has_outstanding(&self) -> bool {
        !self.outstanding.is_empty()
    }
}

impl Service {
    /// Returns whether anything is missing and the event queue has room for it.
    pub(super) fn may_sync(&self) -> bool {
        let is_caught_up = self.pending_syncs.is_empty() && self.pending_changes.is_empty();
        !is_caught_up && !self.events_full
    }

    /// Builds the frame that opens a session and requests the missed messages. In a follow-up
    /// session it is a `resume`, which also ends the previous session, on any edge. It is repeated
    /// as a `sync` while the listing in its response is incomplete.
    pub(super) fn next_opening(
        &mut self,
        state: &mut SessionState,
        now: Instant,
    ) -> Option<Request> {
        if state.syncs.list_at.is_some_and(|at| at <= now) {
            state.syncs.list_delay = LIST_DELAY_MAX.min(state.syncs.list_delay * 3 / 2);
            state.syncs.list_at = Some(now + state.syncs.list_delay);
            state.syncs.needs_opening = true;
        }
        if now < state.syncs.not_before || !std::mem::take(&mut state.syncs.needs_opening) {
            return None;
        }
        let after =
            if self.events_full { BTreeMap::new() } else { self.take_cursors(state.syncs.batch) };
        let id = self.allocate_id();
        state.syncs.outstanding.insert(id, after.clone());
        let body = match state.ticket.take() {
            Some(ticket) => {
                state.syncs.resume = Some(id);
                RequestBody::Resume { ticket, after, epochs: BTreeMap::new() }
            }
            None => self.sync_body(after, state),
        };
        Some(Request { id: Some(format!("s{id}")), body })
    }

    /// The client finds the fork of a restore itself, so its cursors are of the session's era.
    fn sync_body(
        &self,
        after: BTreeMap<ConversationId, SyncAfter>,
        state: &SessionState,
    ) -> RequestBody {
        let era = Some(state.restore.era).filter(|era| era.0 > 0);
        RequestBody::Sync { ended: self.endings.among(&after), after, epochs: BTreeMap::new(), era }
    }

    /// Returns the sync cursors of at most `limit` conversations, and marks them as requested.
    fn take_cursors(&mut self, limit: usize) -> BTreeMap<ConversationId, SyncAfter> {
        // Such a client skips the messages in the response, so it would never catch up.
        if self.options.read == Read::Acks {
            self.pending_syncs.clear();
            self.pending_changes.clear();
        }
        let mut after = BTreeMap::new();
        while after.len() < limit {
            let Some(conversation) = self.pending_syncs.pop_first() else { break };
            if let Some(seq) =
                self.orders.get_mut(&conversation).and_then(|order| order.request_repair())
            {
                after.insert(conversation, SyncAfter::Seq(seq));
            }
        }
        // A request has only one cursor per conversation, and messages take priority over changes.
        self.pending_changes.retain(|conversation, ver| {
            let deferred = after.len() >= limit || after.contains_key(conversation);
            if !deferred {
                after.insert(*conversation, SyncAfter::Ver(*ver));
            }
            deferred
        });
        after
    }

    /// Builds the next `sync` request, if anything is missing and the backoff has expired.
    pub(super) fn next_sync(&mut self, state: &mut SessionState, now: Instant) -> Option<Request> {
        if !self.may_sync() || now < state.syncs.not_before {
            return None;
        }
        let after = self.take_cursors(state.syncs.batch);
        if after.is_empty() {
            return None;
        }
        let id = self.allocate_id();
        state.syncs.outstanding.insert(id, after.clone());
        Some(Request { id: Some(format!("s{id}")), body: self.sync_body(after, state) })
    }

    /// Handles `sync.done`, which confirms that all messages up to the given heads have been sent.
    pub(super) fn on_sync_done(
        &mut self,
        id: Option<u64>,
        done: &SyncDonePayload,
        state: &mut SessionState,
    ) {
        let requested = id.and_then(|id| state.syncs.outstanding.remove(&id)).unwrap_or_default();
        for (conversation, after) in requested {
            let by_ver = matches!(after, SyncAfter::Ver(_));
            let head = done.heads.get(&conversation).copied();
            self.update_order(conversation, |order| order.finish_repair(head));
            if let (Some(seq), Some(ver)) = (head, done.vers.get(&conversation)) {
                self.on_changes_synced(conversation, (seq, *ver), by_ver);
            }
            if !state.syncs.outstanding.values().any(|it| it.contains_key(&conversation)) {
                self.leave_if_complete(conversation);
            }
        }
        if !self.pending_syncs.is_empty() {
            state.syncs.not_before = Instant::now() + RETRY_BACKOFF;
        }
        state.syncs.has_response = true;
        if self.options.read != Read::Acks
            && let Some(listing) = &done.listing
        {
            state.syncs.is_listed = listing.is_complete();
            state.syncs.list_at =
                (!listing.is_complete()).then(|| Instant::now() + state.syncs.list_delay);
            self.on_listing(&done.unknown, listing, state);
        }
    }

    /// Follows the conversations that began or received messages since the client's position.
    fn on_listing(
        &mut self,
        heads: &BTreeMap<ConversationId, u64>,
        listing: &Listing,
        state: &mut SessionState,
    ) {
        let start = self.first_session.unwrap_or_default();
        let missed = self
            .events
            .position()
            .on_listing(heads, listing, start, |id| self.orders.contains_key(id));
        let since_ms = self.events.position().since_ms().unwrap_or(start.at_ms);
        let starts = late::starts(self.http.clone(), missed.late, since_ms);
        let forks = late::forks(self.http.clone(), missed.stale, state.restore);
        state.late_starts = Box::pin(futures_util::stream::select(starts, forks));
        for (conversation, head_seq) in missed.discovered {
            self.emit(Event::Discovered { conversation, head_seq });
        }
        for (conversation, after) in missed.behind {
            self.inputs.follows.add(conversation, after);
        }
        self.follow();
        if let Some(left) = &listing.left {
            self.on_left_listed(left);
        }
        self.emit(Event::Listed);
    }

    /// Handles `sync.reset`: the edge cannot continue from the requested position.
    pub(super) fn on_sync_reset(&mut self, conversation: ConversationId, reset: &SyncResetPayload) {
        if let Some(first_seq) = reset.first_seq {
            self.emit(Event::Expired { conversation, first_seq });
            self.update_order(conversation, |order| order.expire_before(first_seq));
        }
        if reset.reason.as_deref() != Some(SyncResetPayload::AHEAD) {
            if let Some(changes) = self.changes.get_mut(&conversation) {
                changes.mark_truncated();
            }
            return;
        }
        if let Some(order) = self.orders.get_mut(&conversation) {
            // The search for a fork also finds replaced messages before the head.
            if order.is_verifying() {
                return;
            }
            order.rewind_to(reset.head_seq);
            self.events.position().limit(conversation, reset.head_seq);
        }
        self.changes.remove(&conversation);
        self.emit(Event::Outdated { conversation });
    }

    /// Requests or delivers a conversation's missed non-message changes. Does nothing while
    /// messages are still missing.
    fn on_changes_synced(
        &mut self,
        conversation: ConversationId,
        (head_seq, head_ver): (u64, u64),
        by_ver: bool,
    ) {
        if self.pending_syncs.contains(&conversation) {
            return;
        }
        match self.changes.entry(conversation).or_default().on_sync_done(head_seq, head_ver, by_ver)
        {
            SyncOutcome::RequestChanges(after_ver) => {
                self.pending_changes.insert(conversation, after_ver);
            }
            SyncOutcome::Complete { changes, is_truncated } => {
                if is_truncated {
                    self.emit(Event::Outdated { conversation });
                }
                changes.into_iter().for_each(|change| self.emit(change));
                self.save_changes(conversation);
            }
        }
    }

    /// Handles a rejected `sync`. Transient failures are retried later. A permanent failure drops
    /// only the conversation that caused it.
    pub(super) fn on_sync_rejected(
        &mut self,
        id: u64,
        envelope: &Envelope<()>,
        error: &ErrorPayload,
        state: &mut SessionState,
    ) {
        let failed_id = envelope.conversation_id.as_deref().and_then(|text| text.parse().ok());
        // A rejected `resume` immediately falls back to a `sync`.
        let is_resume = state.syncs.resume == Some(id) && failed_id.is_none();
        let is_former = failed_id.is_some_and(|conversation: ConversationId| {
            error.code == conversation.non_member_code() && self.retry_as_former(conversation, id)
        });
        let retry = is_resume
            || error.code.is_retryable()
            || error.code == ErrorCode::Internal
            || is_former;
        state.syncs.needs_opening |= retry && failed_id.is_none() && !state.syncs.has_response;
        let requested = match failed_id {
            // The other conversations in this `sync` are unaffected.
            Some(conversation) => {
                let requested = state.syncs.outstanding.get_mut(&id);
                let after = requested.and_then(|requested| requested.remove(&conversation));
                after.map(|after| (conversation, after)).into_iter().collect()
            }
            None => state.syncs.outstanding.remove(&id).unwrap_or_default(),
        };
        if !retry && requested.len() == 1 {
            for conversation in requested.keys() {
                self.orders.remove(conversation);
                self.changes.remove(conversation);
                if matches!(error.code, ErrorCode::NotAMember | ErrorCode::NotFound) {
                    self.abandon_membership(*conversation);
                }
            }
            self.emit(Event::Error(error.clone()));
            return;
        }
        if !retry {
            state.syncs.batch = 1;
        }
        for (conversation, after) in requested {
            match after {
                SyncAfter::Seq(_) => self.update_order(conversation, |order| order.retry_repair()),
                SyncAfter::Ver(ver) => drop(self.pending_changes.insert(conversation, ver)),
            }
        }
        let pause = error.retry_after_ms.map_or(RETRY_BACKOFF, Duration::from_millis);
        let pause = if retry && !is_resume { pause } else { Duration::ZERO };
        state.syncs.not_before = Instant::now() + pause;
    }

    /// Applies `update` to a conversation's message order and delivers any messages that become
    /// deliverable.
    pub(super) fn update_order(
        &mut self,
        conversation: ConversationId,
        update: impl FnOnce(&mut MessageOrder<Box<MessagePayload>>),
    ) {
        let Some(order) = self.orders.get_mut(&conversation) else { return };
        update(order);
        while let Some((seq, message)) = order.pop() {
            if self.events.push(Event::Message { conversation, message }).is_err() {
                order.put_back(seq);
                // The message is requested again once the reader has made room.
                self.events_full = true;
                self.pending_syncs.insert(conversation);
                return;
            }
        }
        if order.needs_repair() {
            self.pending_syncs.insert(conversation);
        }
    }
}
