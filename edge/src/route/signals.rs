//! Outgoing signals: typing indicators and receipts. They use the same links as commands, and are
//! dropped first when a queue is full.

mod receipts;

use std::collections::VecDeque;
use std::time::Instant;

use wire::ConversationId;
use wire::command::Actor;
use wire::signal::Signal;
use wire::stream::ToOwner;

use receipts::Receipts;

/// Maximum number of queued transient signals per link. The oldest is dropped on overflow.
const WAITING_MAX: usize = 256;

/// The signals queued for the owner of one shard.
#[derive(Default)]
pub(crate) struct Outgoing {
    transient: VecDeque<ToOwner>,
    receipts: Receipts,
}

impl Outgoing {
    pub(crate) fn push(&mut self, actor: Actor, conversation: ConversationId, signal: Signal) {
        if self.transient.len() == WAITING_MAX {
            self.transient.pop_front();
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
        self.transient.push_back(ToOwner::Signal { actor, conversation, signal });
    }

    /// Queues a receipt of the session with the given number, or of an HTTP request.
    pub(crate) fn push_receipt(
        &mut self,
        (session, actor): (Option<u64>, &Actor),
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
        std::mem::take(&mut self.transient).into_iter().chain(receipts)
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
