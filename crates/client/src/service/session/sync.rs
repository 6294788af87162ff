//! Requests missing messages from the edge and delivers the responses.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use wire::client::event::{Envelope, ErrorPayload, MessagePayload, SyncDonePayload};
use wire::client::request::{Request, RequestBody, SyncAfter};
use wire::{ConversationId, ErrorCode};

use super::SessionState;
use crate::changes::SyncOutcome;
use crate::events::Event;
use crate::order::MessageOrder;
use crate::service::Service;

/// Maximum number of conversations per `sync`. Kept small to limit the cost of a rejection.
const BATCH_MAX: usize = 64;
/// Delay before a gap is requested again.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The `sync` requests of one session.
pub(super) struct Syncs {
    /// The cursors of each outstanding request, by request number.
    open: HashMap<u64, BTreeMap<ConversationId, SyncAfter>>,
    pub(super) not_before: Instant,
    batch: usize,
    /// The number of the request that is a `resume`, if any.
    resume: Option<u64>,
}

impl Syncs {
    pub(super) fn new(now: Instant) -> Self {
        Self { open: HashMap::new(), not_before: now, batch: BATCH_MAX, resume: None }
    }

    pub(super) fn are_open(&self) -> bool {
        !self.open.is_empty()
    }
}

impl Service {
    /// Returns whether anything is missing and the event queue has room for it.
    pub(super) fn may_sync(&self) -> bool {
        let is_whole = self.pending_syncs.is_empty() && self.pending_changes.is_empty();
        !is_whole && !self.starved
    }

    /// Builds the `resume` frame that opens a follow-up session. It ends the previous session, on
    /// any edge, and requests the missed messages.
    pub(super) fn next_resume(&mut self, live: &mut SessionState) -> Option<Request> {
        let ticket = live.ticket.take()?;
        let after = if self.starved { BTreeMap::new() } else { self.missing(live.syncs.batch) };
        let id = self.draw_id();
        live.syncs.resume = Some(id);
        live.syncs.open.insert(id, after.clone());
        Some(Request { id: Some(format!("s{id}")), body: RequestBody::Resume { ticket, after } })
    }

    /// Returns the sync cursors of at most `most` conversations, and marks them as requested.
    fn missing(&mut self, most: usize) -> BTreeMap<ConversationId, SyncAfter> {
        let mut after = BTreeMap::new();
        while after.len() < most {
            let Some(conversation) = self.pending_syncs.pop_first() else { break };
            if let Some(seq) =
                self.orders.get_mut(&conversation).and_then(|order| order.request_repair())
            {
                after.insert(conversation, SyncAfter::Seq(seq));
            }
        }
        // A request has only one cursor per conversation, and messages take priority over changes.
        self.pending_changes.retain(|conversation, ver| {
            let waits = after.len() >= most || after.contains_key(conversation);
            if !waits {
                after.insert(*conversation, SyncAfter::Ver(*ver));
            }
            waits
        });
        after
    }

    /// Builds the next `sync` request, if anything is missing and the backoff has expired.
    pub(super) fn next_sync(&mut self, live: &mut SessionState, now: Instant) -> Option<Request> {
        if !self.may_sync() || now < live.syncs.not_before {
            return None;
        }
        let after = self.missing(live.syncs.batch);
        if after.is_empty() {
            return None;
        }
        let id = self.draw_id();
        live.syncs.open.insert(id, after.clone());
        Some(Request { id: Some(format!("s{id}")), body: RequestBody::Sync { after } })
    }

    /// Handles `sync.done`, which confirms that all messages up to the given heads have been sent.
    pub(super) fn sync_done(
        &mut self,
        id: Option<u64>,
        done: &SyncDonePayload,
        live: &mut SessionState,
    ) {
        let asked = id.and_then(|id| live.syncs.open.remove(&id)).unwrap_or_default();
        for (conversation, after) in asked {
            let by_ver = matches!(after, SyncAfter::Ver(_));
            let head = done.heads.get(&conversation).copied();
            self.settle(conversation, |order| order.finish_repair(head));
            if let (Some(seq), Some(ver)) = (head, done.vers.get(&conversation)) {
                self.changes_answered(conversation, (seq, *ver), by_ver);
            }
        }
        if !self.pending_syncs.is_empty() {
            live.syncs.not_before = Instant::now() + RETRY_BACKOFF;
        }
    }

    /// Requests or delivers a conversation's missed non-message changes. Does nothing while
    /// messages are still missing.
    fn changes_answered(
        &mut self,
        conversation: ConversationId,
        (head_seq, head_ver): (u64, u64),
        by_ver: bool,
    ) {
        if self.pending_syncs.contains(&conversation) {
            return;
        }
        match self.changes.entry(conversation).or_default().answered(head_seq, head_ver, by_ver) {
            SyncOutcome::RequestChanges(after_ver) => {
                self.pending_changes.insert(conversation, after_ver);
            }
            SyncOutcome::Complete { changes, is_truncated } => {
                if is_truncated {
                    self.emit(Event::Outdated { conversation });
                }
                changes.into_iter().for_each(|change| self.emit(change));
            }
        }
    }

    /// Handles a rejected `sync`. Transient failures are retried later. A permanent failure drops
    /// only the conversation that caused it.
    pub(super) fn sync_refused(
        &mut self,
        id: u64,
        envelope: &Envelope<()>,
        error: &ErrorPayload,
        live: &mut SessionState,
    ) {
        let about = envelope.conversation_id.as_deref().and_then(|text| text.parse().ok());
        // A rejected `resume` immediately falls back to a `sync`.
        let is_resume = live.syncs.resume == Some(id) && about.is_none();
        let retry = is_resume || error.code.is_retryable() || error.code == ErrorCode::Internal;
        let asked = match about {
            // The other conversations in this `sync` are unaffected.
            Some(conversation) => {
                let asked = live.syncs.open.get_mut(&id);
                let after = asked.and_then(|asked| asked.remove(&conversation));
                after.map(|after| (conversation, after)).into_iter().collect()
            }
            None => live.syncs.open.remove(&id).unwrap_or_default(),
        };
        if !retry && asked.len() == 1 {
            for conversation in asked.keys() {
                self.orders.remove(conversation);
                self.changes.remove(conversation);
            }
            self.emit(Event::Error(error.clone()));
            return;
        }
        if !retry {
            live.syncs.batch = 1;
        }
        for (conversation, after) in asked {
            match after {
                SyncAfter::Seq(_) => self.settle(conversation, |order| order.retry_repair()),
                SyncAfter::Ver(ver) => drop(self.pending_changes.insert(conversation, ver)),
            }
        }
        let pause = error.retry_after_ms.map_or(RETRY_BACKOFF, Duration::from_millis);
        let pause = if retry && !is_resume { pause } else { Duration::ZERO };
        live.syncs.not_before = Instant::now() + pause;
    }

    /// Applies `what` to a conversation's message order and delivers any messages that become
    /// deliverable.
    pub(super) fn settle(
        &mut self,
        conversation: ConversationId,
        what: impl FnOnce(&mut MessageOrder<Box<MessagePayload>>),
    ) {
        let Some(order) = self.orders.get_mut(&conversation) else { return };
        what(order);
        while let Some((seq, message)) = order.pop() {
            if self.events.push(Event::Message { conversation, message }).is_err() {
                order.put_back(seq);
                // The message is requested again once the reader has made room.
                self.starved = true;
                self.pending_syncs.insert(conversation);
                return;
            }
        }
        if order.needs_repair() {
            self.pending_syncs.insert(conversation);
        }
    }
}
