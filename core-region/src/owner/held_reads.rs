//! Holds queries and receipts while their conversation has messages in flight. A voter may have
//! delivered those messages already (V4), and the client must not find them missing here.
//!
//! The requests wait outside their conversation's queue, so they never delay a send.

use std::collections::BTreeMap;

use limits::{Capacity, Pool, PoolPermit};
use wire::command::{Query, Refusal};
use wire::signal::Signal;
use wire::{ErrorCode, Slot, TenantId, UserId};

use super::commit::batch::Pending;
use super::entry::Entry;
use crate::input::{Input, OwnerRequest};

/// Maximum number of held requests. Those beyond a user's share are treated as in a stall.
const HELD_MAX: usize = 4_096;

type Permit = PoolPermit<Option<TenantId>, Option<UserId>>;

struct Held {
    input: Input,
    /// The first `seq` in flight, if that message may have been acknowledged (V7).
    acked_seq: Option<u64>,
    _permit: Permit,
}

pub(super) struct HeldReads {
    /// The requests by the slot that they wait for.
    held: BTreeMap<Slot, Vec<Held>>,
    shares: Pool<Option<TenantId>, Option<UserId>>,
}

impl Default for HeldReads {
    fn default() -> Self {
        Self { held: BTreeMap::new(), shares: Pool::reserving(Capacity::new(HELD_MAX)) }
    }
}

impl HeldReads {
    /// Holds a request for this conversation, or returns it if it need not wait.
    pub(super) fn hold(&mut self, input: Input, entry: &Entry, pending: &Pending) -> Option<Input> {
        let may_be_ahead =
            if let OwnerRequest::Signal { signal: Signal::Receipt { seq, .. }, .. } = input.request
            {
                seq > entry.committed_seq
            } else {
                matches!(input.request, OwnerRequest::Query { .. })
            };
        let has_messages = entry.conversation.head_seq() > entry.committed_seq;
        let end = entry.last_slot.map_or(Slot(0), Slot::next).min(pending.next_launch());
        if !may_be_ahead || !has_messages || end <= pending.committed() {
            return Some(input);
        }
        let acked_seq =
            (entry.provisional_seq > entry.committed_seq).then_some(entry.committed_seq + 1);
        let holder = input.request.holder();
        let Ok(permit) = self.shares.try_acquire(holder.tenant, holder.user, 1) else {
            return if_may_be_stale(input, acked_seq);
        };
        self.held.entry(end).or_default().push(Held { input, acked_seq, _permit: permit });
        None
    }

    /// Removes the requests that wait only for slots before `committed`.
    pub(super) fn release(&mut self, committed: Slot) -> Vec<Input> {
        let due = self.held.extract_if(..=committed, |_, _| true);
        due.flat_map(|(_, inputs)| inputs).map(|held| held.input).collect()
    }

    /// Removes the queries because commits have stalled, and returns those that may be stale.
    pub(super) fn give_up(&mut self) -> Vec<Input> {
        let is_query = |held: &mut Held| matches!(held.input.request, OwnerRequest::Query { .. });
        let queries = self.held.values_mut().flat_map(|inputs| inputs.extract_if(.., is_query));
        queries.filter_map(|held| if_may_be_stale(held.input, held.acked_seq)).collect()
    }
}

/// Rejects a query with which a client catches up, because a stale head would make the client skip
/// a message or start over. Also rejects a page that could lack an acknowledged message.
/// Returns any other request.
fn if_may_be_stale(input: Input, acked_seq: Option<u64>) -> Option<Input> {
    let OwnerRequest::Query { rid, ref query, .. } = input.request else { return Some(input) };
    let catches_up = matches!(
        query,
        Query::Changes { .. } | Query::ChangesOf { .. } | Query::History { after: Some(_), .. }
    );
    let lacks_ack = matches!(
        query,
        Query::History { before, .. } | Query::Thread { before, .. } | Query::Threads { before, .. }
            if acked_seq.is_some_and(|seq| before.is_none_or(|before| seq < before))
    );
    if !catches_up && !lacks_ack {
        return Some(input);
    }
    let message = "the newest messages are still being committed; try again";
    input.from.reply(rid, Err(Refusal::new(ErrorCode::HomeUnavailable, message)));
    None
}
