//! Signals: what members tell each other in passing. They travel beside the changes of a
//! conversation, over the same links, and are the first to go when something is full (DESIGN 3.11).

mod receipts;

use std::collections::VecDeque;
use std::time::Instant;

use wire::ConversationId;
use wire::command::Actor;
use wire::signal::Signal;
use wire::stream::ToOwner;

use receipts::Receipts;

/// Signals that wait for one link. The oldest go first.
const WAITING_MAX: usize = 256;

/// Signals on their way to the owner of one shard.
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

    /// Takes a receipt of a session, by its number.
    pub(crate) fn push_receipt(
        &mut self,
        (session, actor): (u64, &Actor),
        conversation: ConversationId,
        signal: Signal,
    ) {
        if !self.receipts.push(session, actor, conversation, signal) {
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
    }

    /// Those that are due. `with_receipts`: otherwise these wait, and only the last of each counts.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        with_receipts: bool,
    ) -> impl Iterator<Item = ToOwner> + use<> {
        let receipts = if with_receipts { self.receipts.take(now) } else { Vec::new() };
        std::mem::take(&mut self.transient).into_iter().chain(receipts)
    }

    /// Whether there may be something to send later, without another push.
    pub(crate) fn has_receipts(&self) -> bool {
        !self.receipts.is_empty()
    }

    /// Begins a stream, perhaps to another owner.
    pub(crate) fn begin_stream(&mut self) {
        self.receipts.begin_stream();
    }

    /// Takes out the receipts of a conversation that is in another shard.
    pub(crate) fn take_receipts(&mut self, conversation: &ConversationId) -> Receipts {
        self.receipts.take_conversation(conversation)
    }

    /// Takes them in, at the link of that shard.
    pub(crate) fn put_receipts(&mut self, taken: Receipts) {
        self.receipts.put(taken);
    }
}
