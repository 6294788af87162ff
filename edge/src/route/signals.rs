//! Outgoing signals: typing indicators and receipts. They use the same links as commands, and are
//! dropped first when a queue is full.

mod receipts;

use std::time::Instant;

use limits::fair_queue::FairQueue;
use wire::command::Actor;
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::{ConversationId, TenantId, UserId};

use receipts::Receipts;

/// Maximum number of queued transient signals per link. On overflow, the newest signal of the
/// heaviest user in the heaviest tenant is dropped.
const WAITING_MAX: usize = 256;

/// The signals queued for the owner of one shard.
pub(crate) struct Outgoing {
    transient: FairQueue<TenantId, UserId, ToOwner>,
    receipts: Receipts,
}

impl Default for Outgoing {
    fn default() -> Self {
        Self { transient: FairQueue::new(WAITING_MAX, usize::MAX), receipts: Receipts::default() }
    }
}

impl Outgoing {
    /// Returns the number of queued signals other than receipts, and the limit.
    pub(super) fn usage(&self) -> (usize, usize) {
        (self.transient.len(), WAITING_MAX)
    }

    pub(crate) fn push(&mut self, actor: Actor, conversation: ConversationId, signal: Signal) {
        let sender = (actor.tenant.clone(), actor.user.clone());
        self.transient.push(sender, ToOwner::Signal { actor, conversation, signal }, 1);
        if self.transient.shed(|_| true).is_some() {
            telemetry::queue::dropped("edge_signals");
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
    }

    /// Queues a receipt of the session with the given number, or of an HTTP request.
    pub(crate) fn push_receipt(
        &mut self,
        session: Option<u64>,
        actor: &Actor,
        conversation: ConversationId,
        signal: Signal,
    ) {
        if !self.receipts.push(session, actor, conversation, signal) {
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
    }

    /// Takes the signals that are due. Unless `with_receipts` is set, receipts stay queued and are
    /// coalesced.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        with_receipts: bool,
    ) -> impl Iterator<Item = ToOwner> + use<> {
        let receipts = if with_receipts { self.receipts.take(now) } else { Vec::new() };
        let transient: Vec<_> = std::iter::from_fn(|| self.transient.pop()).collect();
        transient.into_iter().chain(receipts)
    }

    /// Returns whether receipts may become due without another push.
    pub(crate) fn has_receipts(&self) -> bool {
        !self.receipts.is_empty()
    }

    /// Starts a new stream, possibly to another owner.
    pub(crate) fn begin_stream(&mut self) {
        self.receipts.begin_stream();
    }

    /// Removes the receipts of a conversation that has moved to another shard.
    pub(crate) fn take_receipts(&mut self, conversation: &ConversationId) -> Receipts {
        self.receipts.take_conversation(conversation)
    }

    /// Adds receipts that were taken from another link.
    pub(crate) fn put_receipts(&mut self, taken: Receipts) {
        self.receipts.put(taken);
    }
}
